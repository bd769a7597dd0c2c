//! Lets new connections wait for their turn, so that handshakes take only a part of a member's time.
//!
//! A handshake costs as much as a hundred puts. If a thousand clients connected at once and were all served at once, the
//! primary would miss its heartbeats. So handshakes begin one at a time, with pauses between them. Other members go
//! first, and the other machines take turns.
//!
//! Who has not authenticated costs little. Once a few handshakes wait, a new one must first show that it gets packets at
//! its address. That needs no memory here (RFC 9000, section 8.1.2).

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use quinn_proto::Incoming;
use synod_paxos::{Invariants, holds};

/// The number of handshakes that may wait. Each takes about 4 KB.
const MAX_WAITING: usize = 4096;

/// From this number of waiting or unfinished handshakes on, addresses are validated first. That also tells
/// a client at once that the member is alive.
const VALIDATE_FROM: usize = 8;

/// The pause after a handshake has begun is as long as that work, within these bounds. The work may only seem long,
/// because the thread had to wait for a processor.
const MIN_PAUSE: Duration = Duration::from_micros(500);
const MAX_PAUSE: Duration = Duration::from_millis(2);

/// If a handshake begins late, the next pauses are shorter by up to this time. On a busy machine, only one would begin
/// each time that the thread gets a processor.
const MAX_LATENESS: Duration = Duration::from_millis(20);

/// Who takes turns with whom. An address only decides the order, so it may be forged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Source {
    /// An address that this socket has dialled itself.
    Member(SocketAddr),
    Machine(IpAddr),
}

#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) incoming: Incoming,
    pub(super) since: Instant,
}

#[derive(Debug)]
pub(super) struct Handshakes {
    /// Invariant: no queue is empty.
    queues: BTreeMap<Source, VecDeque<Waiting>>,
    /// The sources of `queues`, in the order of their next turns.
    turns: VecDeque<Source>,
    /// Invariant: this is the total length of `queues`.
    len: usize,
    /// No handshake begins before this time.
    paused_until: Instant,
}

impl Handshakes {
    pub(super) fn new(now: Instant) -> Self {
        Handshakes { queues: BTreeMap::new(), turns: VecDeque::new(), len: 0, paused_until: now }
    }

    /// Returns true if a new handshake needs a validated address, while this many have begun and not finished.
    pub(super) fn needs_validation(&self, unfinished: usize) -> bool {
        self.len + unfinished >= VALIDATE_FROM
    }

    /// Queues a handshake, or gives it back if there is no room.
    pub(super) fn push(&mut self, waiting: Waiting, source: Source) -> Option<Incoming> {
        // A source may take only as much as it leaves free, so a few machines cannot lock out the others.
        let own = self.queues.get(&source).map_or(0, VecDeque::len);
        if own >= MAX_WAITING - self.len {
            return Some(waiting.incoming);
        }
        if self.len == 0 {
            self.paused_until = self.paused_until.max(waiting.since);
        }
        match (own, source) {
            (0, Source::Member(_)) => self.turns.push_front(source),
            (0, Source::Machine(_)) => self.turns.push_back(source),
            _ => {}
        }
        self.queues.entry(source).or_default().push_back(waiting);
        self.len += 1;
        None
    }

    /// Returns when the next handshake may begin; `None` if none waits.
    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.len > 0 { Some(self.paused_until) } else { None }
    }

    /// Removes the handshake whose turn is next.
    pub(super) fn pop(&mut self) -> Option<Waiting> {
        let source = self.turns.pop_front()?;
        let queue = self.queues.get_mut(&source)?;
        let next = queue.pop_front()?;
        if queue.is_empty() {
            self.queues.remove(&source);
        } else {
            self.turns.push_back(source);
        }
        self.len -= 1;
        Some(next)
    }

    /// Begins the pause after the work on a handshake.
    ///
    /// Lost time is not made up for while the socket has unread datagrams. A client whose first packet gets no quick
    /// answer dials all members, again and again, and they would never catch up with that.
    pub(super) fn pause(&mut self, work_began: Instant, now: Instant, has_unread: bool) {
        let pause = now.saturating_duration_since(work_began).clamp(MIN_PAUSE, MAX_PAUSE);
        let lateness = work_began.saturating_duration_since(self.paused_until).min(MAX_LATENESS);
        self.paused_until = if has_unread { now + pause } else { now + pause - lateness };
    }

    pub(super) fn invariants(&self) -> Invariants {
        let len: usize = self.queues.values().map(VecDeque::len).sum();
        holds(len == self.len && len <= MAX_WAITING, "too many handshakes wait")?;
        holds(self.turns.len() == self.queues.len(), "a handshake never gets its turn")
    }
}
