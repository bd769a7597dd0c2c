//! Gives each client a bounded part of a leader: of its window, its turns, its sessions and its store.
//!
//! The leader serves requests in the order in which it gets them. So the host passes on only what fits into the window,
//! and keeps the rest in a fair queue. To the protocol, this is a network that delays and loses messages.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use ahash::{AHashMap, AHashSet};
use stateright::actor::{Id, Out};

use super::waiting::Waiting;
use super::window::Window;
use super::{Effects, Host, HostedActor};
use crate::machine::kv::KvStore;
use crate::paxos::limits::{MOST_READS, WINDOW_BYTES};
use crate::paxos::log_time::LEASE_TIME;
use crate::paxos::{CommandRef, Message, Refusal, RequestId, StoreFull, leader};
use crate::runtime::identity::Party;
use crate::runtime::journal::Journal;
use crate::runtime::keys::Quota;
use crate::runtime::pump::Datagram;
use crate::runtime::requests;
use crate::runtime::udp::Transport;
use crate::runtime::wire::{Opened, WireError};

/// With a shorter window, a leader gets so many commands all the same, and its own limits apply.
const LEAST_WINDOW: usize = 1024;

/// What a sender may ask in one turn apart from requests, as a number of leases. A page costs as much as many leases.
const QUESTIONS: usize = 4096;
pub(super) const PAGE_COST: usize = 128;

/// The period for which the new sessions of each machine are counted, in milliseconds.
const PERIOD: u64 = 250;

/// The number of sessions that a machine may open in a period, however short the lease.
const LEAST_OPENED: u64 = 1024;

#[derive(Debug)]
pub(super) struct Clients {
    /// Commands and reads have separate room, so that neither waits for the other.
    commands: Line,
    reads: Line,
    window: Window,
    least_window: usize,
    /// The start of this turn.
    now: Instant,
    /// What each sender has spent of [`QUESTIONS`] in this turn.
    spent: AHashMap<Id, usize>,
    /// The start of this period, and the number of sessions that each machine has opened in it.
    opened: (Instant, AHashMap<IpAddr, u64>),
    /// The number of times that something was dropped because its sender had used up its share.
    pub(super) dropped: u64,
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

impl Clients {
    pub(super) fn new(now: Instant) -> Self {
        let (commands, reads, window, spent) = Default::default();
        Clients {
            commands,
            reads,
            window,
            least_window: LEAST_WINDOW,
            now,
            spent,
            opened: (now, AHashMap::new()),
            dropped: 0,
        }
    }

    #[cfg(all(feature = "check", feature = "lab"))]
    pub(super) fn narrow(&mut self) {
        (self.least_window, self.commands.waiting) = (1, Waiting::short(8));
    }

    pub(super) fn begin_turn(&mut self, now: Instant) {
        self.now = now;
        self.commands.begin_turn();
        self.reads.begin_turn();
        self.spent.clear();
    }

    pub(super) fn window_bytes(&self) -> usize {
        self.window.bytes
    }

    fn line(&mut self, is_read: bool) -> &mut Line {
        if is_read { &mut self.reads } else { &mut self.commands }
    }

    /// Returns false, and counts a drop, if this sender has had its share of the turn.
    pub(super) fn may_spend(&mut self, sender: Id, cost: usize) -> bool {
        let may = self.spent.get(&sender).is_none_or(|spent| *spent < QUESTIONS);
        if !may {
            self.dropped += 1;
        } else if cost > 0 {
            *self.spent.entry(sender).or_default() += cost;
        }
        may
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

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    /// The room for reads or for commands, after so many of them in this turn.
    fn room(&self, is_read: bool, passed: usize) -> Room {
        let window = self.actor.leader_setup().map_or(0, |setup| setup.limits.window as usize);
        let (most, most_bytes) = match is_read {
            true => (MOST_READS, WINDOW_BYTES),
            false => (window.max(self.clients.least_window), self.clients.window.bytes),
        };
        let (open, bytes) =
            self.state.as_leader().map(|it| it.unanswered(is_read)).unwrap_or_default();
        Room {
            requests: most.saturating_sub(open.max(passed)),
            bytes: most_bytes.saturating_sub(bytes),
        }
    }

    /// Handles the messages of a client to a leader.
    pub(super) fn on_client(
        &mut self,
        (src, datagram): (Id, &Datagram),
        opened: &Opened<'_>,
        effects: &mut Effects,
    ) -> Result<(), WireError> {
        if let Some(requests) = requests::commands(opened.body()) {
            let runs = requests.chunk_by(|one, next| one.id.is_read() == next.id.is_read());
            runs.for_each(|run| self.on_requests((src, datagram), run, effects));
            return Ok(());
        }
        for message in opened.messages()? {
            match message {
                Message::Request(it) if !it.view().is_reserved() => {
                    self.on_requests((src, datagram), &[it.view()], effects)
                }
                Message::Open { .. } => {
                    if self.clients.may_spend(src, 1) && self.may_open(datagram.from.ip()) {
                        self.tell(src, message, effects);
                    }
                }
                _ => self.reject(Party::Client, &message),
            }
        }
        Ok(())
    }

    /// Passes requests to the leader, or lets them wait. Either all of them are reads, or none.
    fn on_requests(
        &mut self,
        (src, Datagram { quota, .. }): (Id, &Datagram),
        requests: &[CommandRef<'_>],
        effects: &mut Effects,
    ) {
        let Some(first) = requests.first().map(|it| it.id) else { return };
        let is_read = first.is_read();
        let line = self.clients.line(is_read);
        let (is_first, passed) = (line.is_open_to(src, first), line.passed);
        let mut room = self.room(is_read, passed);
        let fitting = requests.iter().take_while(|it| is_first && room.take(it.payload)).count();
        let (at_once, later) = requests.split_at(fitting);
        self.pass(src, at_once, quota.as_deref(), effects);
        let (now, leader) = (self.clients.now, self.state.as_leader());
        let line = self.clients.line(is_read);
        line.passed += fitting;
        let mut new =
            later.iter().filter(|it| !leader.is_some_and(|leader| leader.is_pending(it.id)));
        if !new.all(|request| line.waiting.push(src, *request, quota.as_ref(), now)) {
            self.clients.dropped += 1;
            self.clients.spent.insert(src, QUESTIONS);
        }
    }

    /// Passes waiting requests to the leader, as far as it has room.
    pub(super) fn serve_waiting(&mut self, effects: &mut Effects) {
        let now = self.clients.now;
        for (is_read, passed) in
            [(false, self.clients.commands.passed), (true, self.clients.reads.passed)]
        {
            let mut room = self.room(is_read, passed);
            while room.is_left()
                && let Some((src, (request, quota))) = self.clients.line(is_read).waiting.pop(now)
            {
                room.take(&request.payload);
                self.pass(src, &[request.view()], quota.as_deref(), effects);
            }
        }
        if let Some(leader) = self.state.as_leader() {
            self.clients.window.look(
                now,
                leader.learner().first_unchosen(),
                leader.unanswered(false),
            );
        }
    }

    /// A time in the past if a waiting request needs nothing but a turn.
    pub(super) fn serves_at(&self) -> Option<Instant> {
        let is_due =
            |is_read, line: &Line| !line.waiting.is_empty() && self.room(is_read, 0).is_left();
        (is_due(false, &self.clients.commands) || is_due(true, &self.clients.reads))
            .then_some(self.clients.now)
    }

    /// Passes requests to the leader: all at once, unless a quota or a recording needs the effects of each.
    fn pass(
        &mut self,
        src: Id,
        requests: &[CommandRef<'_>],
        quota: Option<&Quota>,
        effects: &mut Effects,
    ) {
        let together = if quota.is_some() || self.recorder.is_on() { 1 } else { usize::MAX };
        for requests in requests.chunks(together) {
            let Some(first) = requests.first() else { continue };
            let limited = quota.zip(self.state.as_leader());
            // A refusal is safe here, because it leaves the outcome unknown.
            if let Some(full) = limited.and_then(|(quota, leader)| quota.refuses(*first, leader)) {
                let reason = Refusal::StoreFull(full);
                effects.send(src, Message::Refused { id: first.id, reason });
                continue;
            }
            if !first.id.is_read() {
                self.tick_for_machine(effects);
            }
            let mut out = Out::new();
            self.recorder.hear_request(src, *first);
            self.actor.on_requests(&mut self.state, src, requests, &mut out);
            self.recorder.note(out.iter());
            effects.add(out);
        }
    }

    /// Counts a request for a lease. Once a quarter of the memory for sessions is used, a machine may open them only so
    /// fast that they take half of it.
    fn may_open(&mut self, machine: IpAddr) -> bool {
        let Some((leader, setup)) = self.state.as_leader().zip(self.actor.leader_setup()) else {
            return true;
        };
        let (lease, now) = (setup.limits.lease, self.clients.now);
        if leader.executor().sessions().clients() as u64 <= lease / 4 {
            return true;
        }
        let (since, opened) = &mut self.clients.opened;
        if now >= *since + Duration::from_millis(PERIOD) {
            (*since, *opened) = (now, AHashMap::new());
        }
        let opened = opened.entry(machine).or_default();
        *opened += 1;
        let may = *opened <= LEAST_OPENED.max(lease / 2 / (LEASE_TIME / PERIOD));
        self.clients.dropped += u64::from(!may);
        may
    }
}
