//! Gives each client a bounded part of a leader: of its window, its turns, its sessions and its store.
//!
//! The leader serves requests in the order in which it gets them. So the host passes on only what fits into the window,
//! and keeps the rest in a fair queue. To the protocol, this is a network that delays and loses messages.

mod waiting;
mod window;

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ahash::{AHashMap, AHashSet};
use stateright::actor::Id;

use self::waiting::{Waiting, WaitingRequest};
use self::window::Window;
use super::outbox::{Outbox, TimerOrder};
use super::view::View;
use crate::env::buggify::{Buggify, Limit, Site};
use crate::machine::kv::KvStore;
use crate::paxos::limits::{MOST_READS, WINDOW_BYTES};
use crate::paxos::log_time::LEASE_TIME;
use crate::paxos::{CommandRef, Invariants, Message, Refusal, RequestId, StoreFull, Timer, leader};
use crate::wire::keys::Quota;

/// With a shorter window, a leader gets so many commands all the same, and its own limits apply.
const MIN_WINDOW: Limit = Limit::new(1024, Site::NarrowWindow, 1);

/// The number of unanswered reads from which further ones wait.
const MAX_READS: Limit = Limit::new(MOST_READS, Site::NarrowWindow, 2);

/// The number of open blocks that keep acceptors busy: they save one while the next is on its way.
const BUSY: usize = 2;
/// The longest time for which a command waits for others. It matters where a round trip takes longer.
const LINGER: Duration = Duration::from_millis(1);

/// The period for which the new sessions of each machine are counted, in milliseconds.
const PERIOD: u64 = 250;

/// The number of sessions that a machine may open in a period, however short the lease.
const MIN_OPENED: Limit<u64> = Limit::new(1024, Site::FewOpens, 8);

#[derive(Debug, Default)]
pub struct Clients {
    /// Commands and reads have separate room, so that neither waits for the other.
    commands: Line,
    reads: Line,
    window: Window,
    /// The end of this period, and the number of sessions that each machine has opened in it.
    period_ends: Option<Instant>,
    opened: AHashMap<IpAddr, u64>,
}

#[derive(Debug, Default)]
struct Line {
    waiting: Waiting,
    /// The number of requests that the leader has got in this turn. Repeated and refused ones take no place in the
    /// window, but they cost time.
    passed: usize,
    /// The first request of each frame in this turn.
    firsts: AHashSet<(Id, RequestId)>,
}

impl Line {
    fn begin_turn(&mut self) {
        self.passed = 0;
        self.firsts.clear();
    }

    /// Whether a frame that begins with this request may go to the leader without waiting.
    ///
    /// While a leader stalls, clients repeat their requests many times, and each repetition would get a reply. So a
    /// repeated frame takes the way through the queue, which keeps each request once.
    fn is_open_to(&mut self, src: Id, first: RequestId) -> bool {
        self.waiting.is_empty() && self.firsts.insert((src, first))
    }
}

/// What a leader can take now. The last request may exceed the bytes.
struct Room {
    requests: usize,
    bytes: usize,
}

impl Room {
    fn is_left(&self) -> bool {
        self.requests > 0 && self.bytes > 0
    }

    /// Returns false if there is no room left.
    #[inline]
    fn take(&mut self, payload: &[u8]) -> bool {
        let is_left = self.is_left();
        self.requests = self.requests.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(payload.len());
        is_left
    }
}

impl Quota {
    /// Why a leader must not take this request; `None` if it may.
    fn refuses(&self, request: CommandRef<'_>, leader: &leader::State) -> Option<StoreFull> {
        let (id, executor) = (request.id, leader.executor());
        if id.is_read() {
            return None;
        }
        let (machine, prefix) = (executor.machine(), self.prefix.as_bytes());
        let is_own = self.client_number(id.client.number) == id.client.number
            && KvStore::writes_only(prefix, request.payload);
        let Some(store) = machine.downcast_ref::<KvStore>().filter(|_| is_own) else {
            return Some(StoreFull::FORBIDDEN);
        };
        // A follower only redirects. A repeated request gets the answer to the first.
        let is_new =
            leader.stance().ballot().is_some() && !executor.has(id) && !leader.is_pending(id);
        let bytes = store.footprint_of(prefix);
        (is_new && bytes >= self.bytes && machine.may_grow(request.payload)).then_some(StoreFull {
            bytes,
            limit: self.bytes,
            is_quota: true,
        })
    }
}

/// Refuses the requests that a quota does not allow, and returns the others. A refusal leaves the outcome unknown, so
/// it is safe for a repeated request too.
#[inline]
pub fn within_quota<'a>(
    src: Id,
    requests: &'a [CommandRef<'a>],
    quota: Option<&Quota>,
    view: View<'_>,
    out: &mut Outbox,
) -> Cow<'a, [CommandRef<'a>]> {
    let Some((quota, leader)) = quota.zip(view.leader()) else { return requests.into() };
    let is_allowed = |request: &CommandRef<'_>| {
        let refusal = quota.refuses(*request, leader).map(Refusal::StoreFull);
        out.messages
            .extend(refusal.map(|reason| (src, Message::Refused { id: request.id, reason })));
        refusal.is_none()
    };
    requests.iter().copied().filter(is_allowed).collect()
}

impl Clients {
    pub fn new(buggify: Buggify) -> Self {
        let line = || Line { waiting: Waiting::new(buggify), ..Line::default() };
        Clients {
            commands: line(),
            reads: line(),
            window: Window::new(buggify),
            ..Clients::default()
        }
    }

    pub fn invariants(&self) -> Invariants {
        self.commands.waiting.invariants()?;
        self.reads.waiting.invariants()?;
        self.window.invariants()
    }

    pub fn begin_turn(&mut self) {
        self.commands.begin_turn();
        self.reads.begin_turn();
    }

    pub fn window_bytes(&self) -> usize {
        self.window.bytes
    }

    fn line(&mut self, is_read: bool) -> &mut Line {
        if is_read { &mut self.reads } else { &mut self.commands }
    }

    /// The room for reads or for commands, after so many of them in this turn.
    fn room(&self, is_read: bool, passed: usize, view: View<'_>) -> Room {
        let window = view.setup.map_or(0, |setup| setup.limits.window as usize);
        let (most, most_bytes) = match is_read {
            true => (view.limit(MAX_READS), WINDOW_BYTES),
            false => (window.max(view.limit(MIN_WINDOW)), self.window.bytes),
        };
        let (open, bytes) = view.leader().map(|it| it.unanswered(is_read)).unwrap_or_default();
        Room {
            requests: most.saturating_sub(open.max(passed)),
            bytes: most_bytes.saturating_sub(bytes),
        }
    }

    /// Splits requests into those that the leader gets at once, and those that must wait. Either all of them are reads,
    /// or none.
    pub fn split<'a, 'b>(
        &mut self,
        src: Id,
        requests: &'a [CommandRef<'b>],
        view: View<'_>,
    ) -> (&'a [CommandRef<'b>], &'a [CommandRef<'b>]) {
        let first = requests.first().map(|it| it.id).unwrap_or_default();
        let is_read = first.is_read();
        let line = self.line(is_read);
        let (is_first, passed) = (line.is_open_to(src, first), line.passed);
        let mut room = self.room(is_read, passed, view);
        let fitting = requests.iter().take_while(|it| is_first && room.take(it.payload)).count();
        self.line(is_read).passed += fitting;
        requests.split_at(fitting)
    }

    /// Lets requests wait. Returns false if their sender has used up its share of the queue.
    pub fn keep(
        &mut self,
        src: Id,
        requests: &[CommandRef<'_>],
        quota: Option<&Arc<Quota>>,
        view: View<'_>,
    ) -> bool {
        let mut new = requests
            .iter()
            .filter(|it| !view.leader().is_some_and(|leader| leader.is_pending(it.id)));
        new.all(|it| self.line(it.id.is_read()).waiting.push(src, *it, quota, view.now))
    }

    /// Removes the waiting requests for which the leader has room.
    pub fn release(&mut self, view: View<'_>) -> Vec<(Id, WaitingRequest)> {
        let mut released = Vec::new();
        for (is_read, passed) in [(false, self.commands.passed), (true, self.reads.passed)] {
            let mut room = self.room(is_read, passed, view);
            while room.is_left()
                && let Some((src, request)) = self.line(is_read).waiting.pop(view.now)
            {
                room.take(&request.0.payload);
                released.push((src, request));
            }
        }
        released
    }

    /// Adjusts the window, and lets new commands wait while the acceptors are busy, so that blocks grow with the load.
    /// The primary proposes them as soon as a block is decided, or after [`LINGER`].
    pub fn pace(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = view.leader() else { return };
        let (commands, bytes) = leader.unanswered(false);
        self.window.look(view.now, view.end(), commands, bytes);
        if let Some(timer) =
            out.timers.get_mut(&Timer::Propose).filter(|_| leader.open_blocks() >= BUSY)
        {
            *timer = TimerOrder::Start(LINGER);
        }
    }

    /// A time in the past if a waiting request needs nothing but a turn.
    pub fn deadline(&self, view: View<'_>) -> Option<Instant> {
        let is_due = |is_read, line: &Line| {
            !line.waiting.is_empty() && self.room(is_read, 0, view).is_left()
        };
        (is_due(false, &self.commands) || is_due(true, &self.reads)).then_some(view.now)
    }

    /// Counts a request for a lease. Once a quarter of the memory for sessions is used, a machine may open them only so
    /// fast that they take half of it.
    pub fn may_open(&mut self, machine: IpAddr, view: View<'_>) -> bool {
        let Some((leader, setup)) = view.leader().zip(view.setup) else { return true };
        let lease = setup.limits.lease;
        if leader.executor().sessions().clients() as u64 <= lease / 4 {
            return true;
        }
        if self.period_ends <= Some(view.now) {
            self.period_ends = Some(view.now + Duration::from_millis(PERIOD));
            self.opened = AHashMap::new();
        }
        let opened = self.opened.entry(machine).or_default();
        *opened += 1;
        *opened <= view.limit(MIN_OPENED).max(lease / 2 / (LEASE_TIME / PERIOD))
    }
}
