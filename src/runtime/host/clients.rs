//! Gives each client a bounded part of a leader: of its window, its sessions and its store.
//!
//! The leader serves requests in the order in which it gets them. So the host passes on only what fits into the window,
//! and keeps the rest in a fair queue. To the protocol, this is a network that delays and loses messages.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ahash::{AHashMap, AHashSet};
use stateright::actor::{Id, Out};

use super::window::Window;
use super::{Effects, Host, HostedActor};
use crate::machine::kv::KvStore;
use crate::paxos::limits::{MOST_READS, PENDING_BYTES};
use crate::paxos::log_time::LEASE_TIME;
use crate::paxos::{Command, CommandRef, Message, Refusal, RequestId, StoreFull, leader};
use crate::runtime::identity::Party;
use crate::runtime::journal::Journal;
use crate::runtime::keys::Quota;
use crate::runtime::pump::Datagram;
use crate::runtime::requests;
use crate::runtime::shares::{Amount, FairQueue};
use crate::runtime::udp::Transport;
use crate::runtime::wire::{Opened, WireError};

/// The requests that wait in the host. One sender can have half of them.
const WAITING: Amount = Amount { items: 32 * 1024, bytes: 2 * PENDING_BYTES };

/// The work for a request apart from its payload, as a number of bytes.
const REQUEST: usize = 256;

/// With a shorter window, a leader gets so many requests all the same, and its own limits apply.
const LEAST_WINDOW: usize = 1024;

/// The size of the replies that all open reads are expected to have. Sending them must not delay a heartbeat.
const REPLY_BYTES: usize = 2 << 20;

/// What a sender may ask in one turn apart from requests, as a number of leases. A page costs as much as many leases.
const QUESTIONS: usize = 4096;
pub(super) const PAGE_COST: usize = 128;

/// The period for which the new sessions of each machine are counted, in milliseconds.
const PERIOD: u64 = 250;

/// The number of sessions that a machine may open in a period, however short the lease.
const LEAST_OPENED: u64 = 1024;

#[derive(Debug)]
pub(super) struct Clients {
    waiting: FairQueue<Id, (Command, Option<Arc<Quota>>)>,
    /// The names of the waiting requests, so that their repetitions take no room.
    names: AHashSet<RequestId>,
    window: Window,
    /// The start of this turn, and the number of requests that the leader has got in it.
    turn: (Instant, usize),
    /// What each sender has spent of [`QUESTIONS`] in this turn.
    spent: AHashMap<Id, usize>,
    /// The size of recent replies to reads. It rises at once, and falls slowly.
    reply: usize,
    /// The start of this period, and the number of sessions that each machine has opened in it.
    opened: (Instant, AHashMap<IpAddr, u64>),
    /// The number of times that something was dropped because their sender had used up its share.
    pub(super) dropped: u64,
}

impl Clients {
    pub(super) fn new(now: Instant) -> Self {
        Clients {
            waiting: FairQueue::new(WAITING),
            names: AHashSet::new(),
            window: Window::default(),
            turn: (now, 0),
            spent: AHashMap::new(),
            reply: 0,
            opened: (now, AHashMap::new()),
            dropped: 0,
        }
    }

    pub(super) fn begin_turn(&mut self, now: Instant) {
        self.turn = (now, 0);
        self.spent.clear();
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

    #[inline]
    pub(super) fn send(&mut self, message: &Message) {
        if let Message::Reply { id, done } = message
            && id.is_read()
        {
            let fallen = self.reply - self.reply.div_ceil(1024);
            self.reply = fallen.max(done.answer.reply_bytes() as usize);
        }
    }
}

/// What a leader can take now.
struct Room {
    /// Repeated and refused requests take no place in the window, but they cost time.
    requests: usize,
    commands: usize,
    reads: usize,
    bytes: usize,
}

impl Room {
    /// Returns false if the request does not fit.
    #[inline]
    fn take(&mut self, request: CommandRef<'_>) -> bool {
        let places = if request.id.is_read() { &mut self.reads } else { &mut self.commands };
        let fits = self.requests > 0 && *places > 0 && self.bytes > 0;
        if fits {
            (self.requests, *places) = (self.requests - 1, *places - 1);
            self.bytes = self.bytes.saturating_sub(request.payload.len());
        }
        fits
    }
}

impl Quota {
    /// Why a leader must not take this request; `None` if it may.
    fn refuses(&self, request: CommandRef<'_>, leader: &leader::State) -> Option<StoreFull> {
        let (id, executor) = (request.id, leader.executor());
        // A follower only redirects. A repeated request gets the answer to the first.
        if id.is_read()
            || leader.stance().ballot().is_none()
            || executor.has(id)
            || leader.is_pending(id)
        {
            return None;
        }
        let (machine, prefix) = (executor.machine(), self.prefix.as_bytes());
        let store = machine.downcast_ref::<KvStore>();
        let Some(store) = store.filter(|_| KvStore::writes_only(prefix, request.payload)) else {
            return Some(StoreFull::FORBIDDEN);
        };
        let bytes = store.footprint_of(prefix);
        (bytes >= self.bytes && machine.may_grow(request.payload))
            .then_some(StoreFull { bytes, limit: self.bytes })
    }
}

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    /// The room after so many requests in a turn.
    fn room(&self, requests: usize) -> Room {
        let window = self.actor.leader_setup().map_or(0, |setup| setup.limits.window as usize);
        let window = window.max(LEAST_WINDOW);
        let load = self.state.as_leader().map(leader::State::load).unwrap_or_default();
        Room {
            requests: window.saturating_sub(requests),
            commands: window.saturating_sub(load.commands),
            reads: MOST_READS
                .min(REPLY_BYTES / self.clients.reply.max(1))
                .saturating_sub(load.reads),
            bytes: self.clients.window.bytes.saturating_sub(load.bytes),
        }
    }

    /// Handles the messages of a client to a leader.
    pub(super) fn on_client(
        &mut self,
        (src, datagram): (Id, &Datagram),
        opened: &Opened<'_>,
        effects: &mut Effects,
    ) -> Result<(), WireError> {
        self.tick_for_machine(effects);
        if let Some(requests) = requests::commands(opened.body()) {
            self.on_requests((src, datagram), &requests, effects);
            return Ok(());
        }
        for message in opened.messages()? {
            match message {
                Message::Request(it) if !it.view().is_reserved() => {
                    self.on_requests((src, datagram), &[it.view()], effects)
                }
                Message::Open { .. }
                    if !(self.clients.may_spend(src, 1) && self.may_open(datagram.from.ip())) => {}
                Message::Open { .. } => self.tell(src, message, effects),
                _ => self.reject(Party::Client, &message),
            }
        }
        Ok(())
    }

    /// Passes requests to the leader, or lets them wait.
    fn on_requests(
        &mut self,
        (src, datagram): (Id, &Datagram),
        requests: &[CommandRef<'_>],
        effects: &mut Effects,
    ) {
        let (mut room, is_first) =
            (self.room(self.clients.turn.1), self.clients.waiting.front().is_none());
        let fitting = requests.iter().take_while(|it| is_first && room.take(**it)).count();
        let (now, later) = requests.split_at(fitting);
        self.clients.turn.1 += fitting;
        // A recording needs the effects of each single request.
        if datagram.quota.is_some() || self.recorder.is_on() {
            now.iter()
                .for_each(|it| self.pass(src, it.to_command(), datagram.quota.as_deref(), effects));
        } else {
            let mut out = Out::new();
            self.actor.on_requests(&mut self.state, src, now, &mut out);
            effects.add(out);
        }
        let Clients { waiting, names, spent, dropped, .. } = &mut self.clients;
        for request in later {
            if names.contains(&request.id)
                || self.state.as_leader().is_some_and(|it| it.is_pending(request.id))
            {
                continue;
            }
            let kept = || (request.to_command(), datagram.quota.clone());
            if !waiting.push(src, REQUEST + request.payload.len(), kept) {
                *dropped += 1;
                spent.insert(src, QUESTIONS);
                break;
            }
            names.insert(request.id);
        }
    }

    /// Passes waiting requests to the leader, as far as it has room.
    pub(super) fn serve_waiting(&mut self, effects: &mut Effects) {
        let mut room = self.room(self.clients.turn.1);
        while self.clients.waiting.front().is_some_and(|(it, _)| room.take(it.view()))
            && let Some((src, (request, quota))) = self.clients.waiting.pop()
        {
            self.clients.names.remove(&request.id);
            self.pass(src, request, quota.as_deref(), effects);
        }
        if let Some(leader) = self.state.as_leader() {
            let (load, chosen) = (leader.load(), leader.learner().first_unchosen());
            self.clients.window.look(self.clients.turn.0, chosen, (load.commands, load.bytes));
        }
    }

    /// A time in the past if the next waiting request needs nothing but a turn.
    pub(super) fn serves_at(&self) -> Option<Instant> {
        let (next, _) = self.clients.waiting.front()?;
        self.room(0).take(next.view()).then_some(self.clients.turn.0)
    }

    /// A refusal is safe here, because it leaves the outcome unknown.
    fn pass(&mut self, src: Id, request: Command, quota: Option<&Quota>, effects: &mut Effects) {
        match quota
            .zip(self.state.as_leader())
            .and_then(|(it, leader)| it.refuses(request.view(), leader))
        {
            Some(full) => effects
                .send(src, Message::Refused { id: request.id, reason: Refusal::StoreFull(full) }),
            None => self.tell(src, Message::Request(request), effects),
        }
    }

    /// Counts a request for a lease. Once a quarter of the memory for sessions is used, a machine may open them only so
    /// fast that they take half of it.
    fn may_open(&mut self, machine: IpAddr) -> bool {
        let Some((leader, setup)) = self.state.as_leader().zip(self.actor.leader_setup()) else {
            return true;
        };
        let (lease, (now, _)) = (setup.limits.lease, self.clients.turn);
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
