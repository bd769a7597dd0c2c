//! Flow control: decides when the requests of a socket's sessions are sent, and which of them are sent again.
//!
//! A session offers each unanswered request again at each retry. To the session, this module is a network that delays
//! and drops those copies, so it cannot change an outcome. It has three rules:
//!
//! 1. Requests wait in order while the [window](super::window) is full, or the primary has asked for a pause.
//! 2. A request is repeated only on evidence of its loss: the primary has answered something that was sent later, or
//!    another leader is primary now. Each further repetition waits longer.
//! 3. If nobody answers, the client looks for the primary with a **probe**: it asks all leaders for the end of the log,
//!    which concerns no state machine. Only a primary answers, and only after all that it has proposed before. So the
//!    answer is the evidence for rule 2. A client with just a few small requests sends these instead, which costs no
//!    more and saves a round trip.

use std::collections::BTreeMap;
use std::collections::hash_map::Entry;
use std::time::{Duration, Instant};

use ahash::AHashMap;
use synod_paxos::{Command, Invariants, LeaderId, RequestId, holds};

use super::backlog::NewRequest;
use super::window::Window;
use super::{SessionKey, Wait};
use crate::wire::receipt::Receipt;

/// A request counts as its payload plus this many bytes.
pub(super) const REQUEST_OVERHEAD: usize = 64;

/// While its unanswered requests have at most this many bytes, a client repeats them instead of sending probes.
const MAX_BLIND_BYTES: usize = 4 << 10;

/// The pause before a repetition doubles at most this often.
const MAX_DOUBLINGS: u32 = 3;

/// The sequence number of a probe is this plus its number. No session ever counts so far.
const FIRST_PROBE: u64 = 1 << 62;

/// Why a session offers a request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Offer {
    /// The request is new or was redirected, or it is the client's way to look for the primary.
    Needed,
    /// The session's retry timer has expired. A repetition needs evidence, and at least this pause since the last copy.
    IfLost(Duration),
}

/// A request that a session has sent, and that has no answer yet.
#[derive(Debug)]
struct Flight {
    session: SessionKey,
    command: Command,
    /// Where the last copy went, or where the next will go.
    leader: LeaderId,
    /// The request's place in the order of all sends, when it was first offered. An answer may be to any copy, so it
    /// is evidence only about what was sent before this.
    number: u64,
    /// The copy that is under way; `None` while the request is queued.
    copy: Option<SentCopy>,
    losses: u32,
}

#[derive(Clone, Copy, Debug)]
struct SentCopy {
    /// The copy's place in the order of all sends.
    number: u64,
    /// The back-off counts from this time: when the copy was sent, or when the primary expects to answer it.
    since: Instant,
    /// The value of [`Window::delivered`] when the copy was sent.
    delivered: u64,
}

impl Flight {
    fn bytes(&self) -> usize {
        self.command.payload.len() + REQUEST_OVERHEAD
    }
}

/// Commands and reads have a lane each, so that neither waits for the other.
#[derive(Debug, Default)]
struct Lane {
    window: Window,
    /// The requests that wait to be sent, by their numbers.
    queue: BTreeMap<u64, RequestId>,
    /// The end of the pause for which the primary has asked.
    paused_until: Option<Instant>,
}

impl Lane {
    fn may_send(&self, now: Instant) -> bool {
        self.window.has_room() && self.paused_until.is_none_or(|until| until <= now)
    }

    fn send(&mut self, flight: &mut Flight, number: u64, now: Instant) {
        self.window.in_flight += flight.bytes();
        flight.copy = Some(SentCopy { number, since: now, delivered: self.window.delivered });
    }

    /// Takes a request out of the window or out of the queue.
    fn remove(&mut self, flight: &mut Flight) {
        match flight.copy.take() {
            Some(_) => self.window.in_flight -= flight.bytes(),
            None => _ = self.queue.remove(&flight.number),
        }
    }

    fn requeue(&mut self, flight: &mut Flight) {
        self.remove(flight);
        self.queue.insert(flight.number, flight.command.id);
    }
}

/// A value for commands, and one for reads.
#[derive(Debug, Default)]
pub(super) struct PerKind<T> {
    pub(super) commands: T,
    pub(super) reads: T,
}

impl<T> PerKind<T> {
    pub(super) fn get(&self, is_read: bool) -> &T {
        if is_read { &self.reads } else { &self.commands }
    }

    pub(super) fn get_mut(&mut self, is_read: bool) -> &mut T {
        if is_read { &mut self.reads } else { &mut self.commands }
    }
}

#[derive(Debug, Default)]
pub(super) struct Flow {
    flights: AHashMap<RequestId, Flight>,
    /// The total size of `flights`.
    bytes: usize,
    lanes: PerKind<Lane>,
    /// The last number that a request, a copy or a probe has got.
    last_number: u64,
    /// The highest number of any request or probe that was answered.
    answered: u64,
    /// The leader that has last acted as primary, and when.
    primary: Option<(LeaderId, Instant)>,
    probed_at: Option<Instant>,
}

/// Sending.
impl Flow {
    /// Returns how many bytes of new reads or commands the sessions may have; zero while earlier ones are queued.
    #[inline]
    pub(super) fn capacity(&mut self, is_read: bool, now: Instant) -> usize {
        let lane = self.lanes.get_mut(is_read);
        if !lane.queue.is_empty() {
            return 0;
        }
        lane.window.expire(now);
        lane.window.bytes
    }

    /// Takes a request that a session wants to send. Returns true if the caller must send it now. Otherwise it is
    /// dropped, or comes back from [`next`](Self::next). `is_full` says that the socket has no room for this leader.
    #[inline]
    pub(super) fn offer(
        &mut self,
        (session, leader, command): (SessionKey, LeaderId, &Command),
        offer: Offer,
        is_full: bool,
        now: Instant,
    ) -> bool {
        let lane = self.lanes.get_mut(command.id.is_read());
        let Entry::Vacant(entry) = self.flights.entry(command.id) else {
            self.repeat(command.id, leader, offer, now);
            return false;
        };
        self.last_number += 1;
        let number = self.last_number;
        let command = command.clone();
        let flight =
            entry.insert(Flight { session, command, leader, number, copy: None, losses: 0 });
        self.bytes += flight.bytes();
        let is_sent = lane.queue.is_empty() && lane.may_send(now) && !is_full;
        if is_sent {
            lane.send(flight, number, now);
        } else {
            lane.queue.insert(number, flight.command.id);
        }
        is_sent
    }

    fn repeat(&mut self, id: RequestId, leader: LeaderId, offer: Offer, now: Instant) {
        let Some(flight) = self.flights.get_mut(&id) else { return };
        let lane = self.lanes.get_mut(id.is_read());
        if let (Offer::IfLost(pause), Some(copy)) = (offer, flight.copy) {
            if self.primary.is_none_or(|(primary, _)| primary != leader) {
                return;
            }
            if flight.leader == leader {
                let pause = pause * (1 << flight.losses.min(MAX_DOUBLINGS));
                if self.answered <= copy.number || now < copy.since + pause {
                    return;
                }
                flight.losses += 1;
                lane.window.on_loss(copy.delivered);
            }
        }
        flight.leader = leader;
        lane.requeue(flight);
    }

    /// Returns a queued request that the caller must send now.
    pub(super) fn next(
        &mut self,
        is_full: impl Fn(LeaderId) -> bool,
        now: Instant,
    ) -> Option<(SessionKey, LeaderId, Command)> {
        for lane in [&mut self.lanes.reads, &mut self.lanes.commands] {
            lane.paused_until.take_if(|until| *until <= now);
            if let Some((_, id)) = lane.queue.first_key_value()
                && lane.may_send(now)
                && let Some(flight) = self.flights.get_mut(id)
                && !is_full(flight.leader)
            {
                lane.queue.pop_first();
                self.last_number += 1;
                lane.send(flight, self.last_number, now);
                return Some((flight.session, flight.leader, flight.command.clone()));
            }
        }
        None
    }

    /// Returns when a pause ends for which requests wait.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let lanes = [&self.lanes.reads, &self.lanes.commands];
        lanes
            .iter()
            .filter(|lane| !lane.queue.is_empty())
            .filter_map(|lane| lane.paused_until)
            .min()
    }

    /// See [`Window::on_late_request`].
    pub(super) fn on_late_request(&mut self, request: &NewRequest) {
        let window = &mut self.lanes.get_mut(request.is_read).window;
        window.on_late_request(request.payload.len() + REQUEST_OVERHEAD);
    }

    /// See [`Window::on_response_time`].
    pub(super) fn on_response_time(&mut self, wait: &Wait, took: Duration) {
        let timeout = wait.deadline.saturating_duration_since(wait.asked_at);
        self.lanes.get_mut(wait.is_read).window.on_response_time(wait.bytes, took, timeout);
    }

    /// Forgets a request that its session has settled.
    pub(super) fn forget(&mut self, id: RequestId) {
        if let Some(mut flight) = self.flights.remove(&id) {
            self.bytes -= flight.bytes();
            self.lanes.get_mut(id.is_read()).remove(&mut flight);
        }
    }

    /// Returns all requests that have no answer yet, each with its session, in no order.
    pub(super) fn unanswered(&self) -> impl Iterator<Item = (SessionKey, RequestId)> {
        self.flights.iter().map(|(id, flight)| (flight.session, *id))
    }
}

/// What the leaders say.
impl Flow {
    #[inline]
    pub(super) fn on_reply(&mut self, from: LeaderId, id: RequestId, now: Instant) {
        let Some(mut flight) = self.flights.remove(&id) else { return };
        let lane = self.lanes.get_mut(id.is_read());
        self.bytes -= flight.bytes();
        lane.window.on_answer(flight.bytes(), now);
        lane.remove(&mut flight);
        // A late answer of another leader says nothing about what was sent to this one.
        if flight.leader == from {
            self.answered = self.answered.max(flight.number);
            self.primary = Some((from, now));
        }
    }

    /// Obeys a receipt, whose wait the caller has limited to `wait`. Returns false if the receipt is outdated.
    pub(super) fn on_receipt(
        &mut self,
        from: LeaderId,
        receipt: Receipt,
        wait: Duration,
        now: Instant,
    ) -> bool {
        let Some(flight) = self.flights.get_mut(&receipt.id) else { return false };
        let Some(copy) = &mut flight.copy else { return false };
        if flight.leader != from {
            return false;
        }
        self.primary = Some((from, now));
        if receipt.is_taken {
            copy.since = now + wait;
        } else {
            let lane = self.lanes.get_mut(receipt.id.is_read());
            lane.requeue(flight);
            lane.window.on_refusal();
            lane.paused_until = Some(now + wait);
        }
        true
    }

    /// Notes that a leader has said that it is not primary, or that it cannot be reached.
    pub(super) fn on_not_primary(&mut self, leader: LeaderId) {
        self.primary.take_if(|(primary, _)| *primary == leader);
    }

    /// Returns the leader that has acted as primary within `timeout`. If there is none, forgets the last one.
    pub(super) fn primary(&mut self, timeout: Duration, now: Instant) -> Option<LeaderId> {
        self.primary.take_if(|(_, heard_at)| now >= *heard_at + timeout);
        self.primary.map(|(primary, _)| primary)
    }
}

/// Looking for the primary.
impl Flow {
    /// Returns true if the unanswered requests are too large to be repeated without evidence.
    pub(super) fn needs_probes(&self) -> bool {
        self.bytes > MAX_BLIND_BYTES
    }

    /// Returns a probe in the name of the client with this number, unless one was sent within `interval`.
    pub(super) fn probe(
        &mut self,
        client: u128,
        interval: Duration,
        now: Instant,
    ) -> Option<Command> {
        if self.probed_at.is_some_and(|at| now < at + interval) {
            return None;
        }
        self.probed_at = Some(now);
        self.last_number += 1;
        let id = RequestId::of_read(client, FIRST_PROBE + self.last_number);
        Some(Command::local_read(id, &[]))
    }

    /// Handles a reply or a refusal. Returns true if it answers a probe, and is news.
    #[inline]
    pub(super) fn on_probe_answer(&mut self, from: LeaderId, id: RequestId, now: Instant) -> bool {
        let Some(number) = id.sequence.checked_sub(FIRST_PROBE) else { return false };
        let is_news = id.is_read() && self.answered < number && number <= self.last_number;
        if is_news {
            self.answered = number;
            self.primary = Some((from, now));
        }
        is_news
    }

    pub(super) fn invariants(&self) -> Invariants {
        let bytes: usize = self.flights.values().map(Flight::bytes).sum();
        holds(bytes == self.bytes, "the unanswered bytes are miscounted")?;
        for is_read in [false, true] {
            let lane = self.lanes.get(is_read);
            let own = self.flights.values().filter(|flight| flight.command.id.is_read() == is_read);
            let (sent, queued): (Vec<_>, Vec<_>) = own.partition(|flight| flight.copy.is_some());
            let in_flight: usize = sent.into_iter().map(Flight::bytes).sum();
            holds(in_flight == lane.window.in_flight, "the bytes in flight are miscounted")?;
            let is_queued = |flight: &&Flight| lane.queue.contains_key(&flight.number);
            let are_queued = queued.len() == lane.queue.len() && queued.iter().all(is_queued);
            holds(are_queued, "a request is neither in flight nor queued, or is both")?;
        }
        Ok(())
    }
}
