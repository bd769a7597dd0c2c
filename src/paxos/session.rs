//! The core of a client: one session with the cluster, without I/O.
//!
//! The caller passes in requests, messages and timeouts. Each call adds actions to [`Asking`], and
//! the caller carries them out. This module makes all decisions of a client.
//!
//! A request waits until the session has a lease and room in its window. The request gets its name
//! when it is first sent, and keeps the name when it is sent again, so its command is applied at
//! most once.
//!
//! **Architecture invariant: no two requests have the same name.** A resent request keeps its name
//! and its content.
//!
//! **Architecture invariant: a sent request counts as rejected only if no leader can have taken
//! it.** If one leader refuses a request, another may still have an earlier copy.

use std::collections::VecDeque;
use std::sync::Arc;

use synod_base::queue_map::QueueMap;
use thiserror::Error;

use super::executor::Done;
use super::invariants::{Invariants, holds};
use super::limits::{LARGEST_COMMAND, MAX_COMMAND};
use super::message::{ClientId, Command, Instance, LeaderId, Message, Refusal, RequestId};
use super::pieces::INCOMPLETE;
use super::rules::{PAXOS, Rules};
use super::term::Term;

/// What a client knows about the outcome of its request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    /// The command was applied once, with this result.
    Done(Done),
    /// The command was not applied, and never will be.
    Rejected(Rejected),
    /// The command may have been applied once, or may still be applied.
    Unknown(Unknown),
}

/// The reason why a command will never be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Error)]
#[non_exhaustive]
pub enum Rejected {
    /// The command has more than 10 MiB, or more than the state machine
    /// [takes](crate::StateMachine::largest_command).
    #[error("the command is too large")]
    TooLarge,
    /// The log has its maximum number of instances, and does not contain the command.
    #[error("the history is full")]
    HistoryFull,
    /// The client gave up before it sent the command, because no leader had answered.
    #[error(
        "no leader has answered, so nobody has taken it on; members are down, or refuse the key"
    )]
    Unreachable,
    /// The client gave up before it sent the command: leaders had answered, but none of them was a
    /// primary that could open a session.
    #[error("nobody is primary, so nobody has taken it on; too many members may be down")]
    NoPrimary,
    /// The client gave up before it sent the command, because too many of its earlier requests were
    /// unanswered.
    #[error("earlier requests were not answered, so it was not sent")]
    NoRoom,
    /// The state machine does not [accept](crate::StateMachine::accepts) the command, so it has not reached the log.
    #[error("the state machine cannot decode the command")]
    Malformed,
    /// The command was conditional on a [`Term`] that is over.
    #[error("the term of the command is over: the cluster has elected a primary since")]
    Deposed,
}

/// The reason why the outcome of a request is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Error)]
pub enum Unknown {
    /// The client gave up after it had sent the command.
    #[error("nobody has answered in time: it may have been done, or may yet be")]
    Silence,
    /// The leaders no longer remember the client, or no longer have the answer: see
    /// [`Limits::lease`](super::Limits::lease).
    #[error(
        "the cluster does not remember it any more: it may have been done, and will not be done from \
         now on"
    )]
    Forgotten,
}

/// What a client does after a refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AfterRefusal {
    Settled(Outcome),
    /// The client sends the request again later.
    Later,
    /// The client sends the command again under another name, which is correct only if the command
    /// was never applied.
    Anew,
}

impl Refusal {
    /// What the client does after this refusal.
    ///
    /// After `Expired` the outcome is always `Unknown`, because an earlier copy of the request may
    /// have arrived while the session was still open, and may have been applied. Even a request
    /// that was sent only once may have earlier copies, because the network may repeat messages. The
    /// same is true after `StoreFull`.
    pub(super) fn verdict(self) -> AfterRefusal {
        AfterRefusal::Settled(match self {
            Refusal::TooLarge => Outcome::Rejected(Rejected::TooLarge),
            Refusal::HistoryFull => Outcome::Rejected(Rejected::HistoryFull),
            Refusal::Malformed => Outcome::Rejected(Rejected::Malformed),
            Refusal::Deposed => Outcome::Rejected(Rejected::Deposed),
            Refusal::Expired | Refusal::Forgotten => Outcome::Unknown(Unknown::Forgotten),
            Refusal::StoreFull(_) => Outcome::Unknown(Unknown::Silence),
            Refusal::Overloaded | Refusal::WindowExceeded => return AfterRefusal::Later,
        })
    }
}

/// Identifies a request to the caller. No handle is used twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Handle(pub u64);

/// The first handle for requests that do not use a sequence number of this client.
const APART: u64 = 1 << 63;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Settled {
    pub handle: Handle,
    /// The name under which the request was sent; `None` if it was never sent.
    pub id: Option<RequestId>,
    pub outcome: Outcome,
}

/// The actions that a session requests from its caller.
#[derive(Debug)]
pub struct Asking<'a> {
    pub rules: &'a Rules,
    /// The messages to send, in this order.
    pub sends: Vec<(LeaderId, Message)>,
    /// The requests that now have an outcome. Each request is reported once.
    pub settled: Vec<Settled>,
    /// The names that [`Session::name`] has reserved. Each name is reported once.
    pub named: Vec<(Handle, RequestId)>,
    /// `Some(true)` restarts the retry timer, and `Some(false)` cancels it.
    pub retry: Option<bool>,
}

impl<'a> Asking<'a> {
    pub fn by(rules: &'a Rules) -> Self {
        Asking { rules, sends: Vec::new(), settled: Vec::new(), named: Vec::new(), retry: None }
    }
}

impl Default for Asking<'_> {
    fn default() -> Self {
        Asking::by(&PAXOS)
    }
}

/// The lease under which the client sends requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Lease {
    /// There is no lease, and no request waits for a lease.
    Closed,
    /// The client has asked a leader for a lease. Invariant: at least one request is waiting.
    Opening {
        /// Whether a leader has answered that it cannot give a lease.
        answered: bool,
        /// Whether the client asked for the lease before the last retry.
        overdue: bool,
        /// The leader that the client asked last.
        asked: LeaderId,
    },
    /// The client has a lease that starts at this instance.
    Held(Instance),
}

/// A request that was sent and is not answered yet. All copies of a request are equal, because two
/// different commands with the same name could both be chosen.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Sent {
    handle: Handle,
    acknowledged: u64,
    payload: Arc<[u8]>,
    /// Whether the request was sent before the last retry.
    overdue: bool,
    /// The leader to which the request was last sent.
    asked: LeaderId,
    /// Why a read has failed if it is given up now; `None` for a command, whose outcome is unknown.
    unread: Option<Rejected>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Session {
    /// The client's number. No other client may have the same number, and a client takes a new
    /// number when it restarts.
    number: u128,
    /// The maximum number of sequence numbers from the oldest unanswered request to the newest
    /// request, under one lease.
    window: u64,
    lease: Lease,
    /// Leases that start before this instance have ended, and the client does not accept them
    /// again.
    floor: Instance,
    /// The instance after the last command that the client knows to be done.
    done_until: Instance,
    /// True once a leader has refused a command for good, or the client has given one up. The log
    /// may never see its sequence number, so the client must not go on under a lease that the log
    /// has seen, or may yet see.
    has_skipped: bool,
    /// The next handle, which is also the sequence number of its request. Invariant: this number
    /// only grows, even under a new lease, so no two requests have the same client number and
    /// sequence number.
    next: u64,
    /// The number of requests that do not use a sequence number of this client, because they are
    /// reads, were resumed or were refused at once. They have separate handles: ordinary handles
    /// would leave gaps in the sequence numbers, and a leader refuses a request whose sequence
    /// number is far ahead.
    apart: u64,
    /// The requests that were never sent, in order. An entry without a command only reserves a
    /// name.
    waiting: VecDeque<(Handle, Option<Arc<[u8]>>)>,
    sent: QueueMap<RequestId, Sent>,
    route: Route,
}

impl Session {
    /// Creates a closed session for the client with this number. The cluster has `leaders` leaders,
    /// and the client asks the leader `first` first.
    pub fn new(number: u128, first: LeaderId, leaders: usize, window: u64) -> Self {
        let leaders = u16::try_from(leaders).unwrap_or(u16::MAX);
        Session {
            number,
            window: window.max(1),
            lease: Lease::Closed,
            floor: Instance(0),
            done_until: Instance(0),
            has_skipped: false,
            next: 0,
            apart: 0,
            waiting: VecDeque::new(),
            sent: QueueMap::default(),
            route: Route::new(leaders, first),
        }
    }

    /// Returns the same session with a lease that starts at instance 0, for clients that exist from
    /// the start.
    pub fn open_from_the_start(self) -> Self {
        Session { lease: Lease::Held(Instance(0)), ..self }
    }

    pub fn number(&self) -> u128 {
        self.number
    }

    /// The name under which new requests are sent; `None` without a lease.
    pub fn client(&self) -> Option<ClientId> {
        match self.lease {
            Lease::Held(lease_start) => Some(ClientId { lease_start, number: self.number }),
            Lease::Closed | Lease::Opening { .. } => None,
        }
    }

    pub fn leader(&self) -> LeaderId {
        self.route.leader()
    }

    /// The members have changed, and all leaders have places below this number.
    pub fn set_leaders(&mut self, leaders: usize) {
        self.route.leaders = u16::try_from(leaders).unwrap_or(u16::MAX);
    }

    /// The session asks only the leaders with places below this number.
    pub fn leaders(&self) -> usize {
        self.route.leaders.into()
    }

    /// Whether all requests are answered.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.sent.is_empty()
    }

    /// Returns true if a request with this name was sent, and has no outcome yet.
    pub fn awaits(&self, id: RequestId) -> bool {
        self.sent.get(&id).is_some()
    }

    /// Returns the handle of a request that was sent.
    pub fn handle_of(&self, id: RequestId) -> Option<Handle> {
        Some(self.sent.get(&id)?.handle)
    }

    /// Returns the handles of the requests without an outcome, in no order.
    pub fn unsettled(&self) -> impl Iterator<Item = Handle> {
        let waiting = self.waiting.iter().map(|(handle, _)| *handle);
        waiting.chain(self.sent.values().map(|sent| sent.handle))
    }

    pub fn oldest(&self) -> Option<Handle> {
        self.unsettled().min()
    }

    #[inline]
    pub fn propose(&mut self, command: Arc<[u8]>, asking: &mut Asking) -> Handle {
        self.propose_in(None, command, asking)
    }

    /// Proposes a command. With a term, it is applied only while the log has that term.
    #[inline]
    pub fn propose_in(
        &mut self,
        term: Option<Term>,
        command: Arc<[u8]>,
        asking: &mut Asking,
    ) -> Handle {
        if command.len() > LARGEST_COMMAND {
            return self.refuse_too_large(asking);
        }
        let idle = self.is_idle();
        let handle = self.enqueue(Some((asking.rules.payload_of)(command, term)));
        self.go_on(idle, asking);
        handle
    }

    #[inline]
    fn enqueue(&mut self, payload: Option<Arc<[u8]>>) -> Handle {
        let handle = self.number_next();
        self.waiting.push_back((handle, payload));
        handle
    }

    /// Sends a read, which needs neither a lease nor room in the window. A session that reads is not
    /// idle, although its lease runs out. So a client reads in a session of its own.
    pub fn read(&mut self, query: Arc<[u8]>, asking: &mut Asking) -> Handle {
        if query.len() > MAX_COMMAND {
            return self.refuse_too_large(asking);
        }
        self.send_read(|id| Command { id, acknowledged: 0, payload: query }, asking)
    }

    /// Like [`read`](Self::read), from the state of whichever leader the client asks.
    pub fn read_locally(&mut self, query: &[u8], asking: &mut Asking) -> Handle {
        self.send_read(|id| Command::local_read(id, query), asking)
    }

    fn send_read(
        &mut self,
        read: impl FnOnce(RequestId) -> Command,
        asking: &mut Asking,
    ) -> Handle {
        let Command { id, acknowledged, payload } =
            read(RequestId::of_read(self.number, self.apart));
        let idle = self.is_idle();
        let handle = self.number_apart();
        self.send_new(id, handle, acknowledged, payload, asking);
        self.go_on(idle, asking);
        handle
    }

    /// Reserves a name for a later request. A caller can store the name, and then
    /// [resume](Self::resume) the request under this name. With a stored name, the caller can
    /// repeat the request safely, even after a crash.
    ///
    /// Another session must resume the request, because later requests of this session would
    /// acknowledge the resumed request.
    pub fn name(&mut self, asking: &mut Asking) -> Handle {
        let idle = self.is_idle();
        let handle = self.enqueue(None);
        self.go_on(idle, asking);
        handle
    }

    /// Repeats a request from before a restart, under its old name, and asks for its outcome. The
    /// command is applied unless it was applied before. An earlier copy of the request may have
    /// been sent, so the request is rejected only if no leader can have queued or proposed it.
    ///
    /// If the client's window has the same size as before, the repeated request acknowledges only
    /// requests that were already too old for that window. Leaders keep the answers to all requests
    /// that the client may still repeat.
    pub fn resume(&mut self, id: RequestId, command: Arc<[u8]>, asking: &mut Asking) -> Handle {
        if let Some(handle) = self.handle_of(id) {
            return handle;
        }
        if command.len() > LARGEST_COMMAND {
            return self.refuse_too_large(asking);
        }
        if id.client.number == self.number {
            self.next = self.next.max(id.sequence.saturating_add(1));
        }
        let idle = self.is_idle();
        let handle = self.number_apart();
        let acknowledged = (asking.rules.resumed_acknowledges)(id.sequence, self.window);
        let payload = (asking.rules.payload_of)(command, None);
        self.send_new(id, handle, acknowledged, payload, asking);
        self.go_on(idle, asking);
        handle
    }

    /// Stops waiting for the answer to a request. If the request was sent, its command may still be
    /// applied.
    ///
    /// Later requests are sent under a new lease, so they do not depend on this request. As long as
    /// the cluster does not answer, later requests are never sent, so it is certain that they are
    /// not applied. Under a new lease, sequence numbers that leaders have never seen do not count
    /// against the window.
    pub fn give_up(&mut self, handle: Handle, asking: &mut Asking) {
        let idle = self.is_idle();
        self.abandon(handle, asking);
        self.go_on(idle, asking);
    }

    /// Returns why a request that is given up now has never been sent.
    pub fn why_unsent(&self) -> Rejected {
        match self.lease {
            Lease::Held(_) => Rejected::NoRoom,
            Lease::Closed if self.waiting.is_empty() => Rejected::NoRoom,
            Lease::Opening { answered: true, .. } => Rejected::NoPrimary,
            Lease::Opening { .. } | Lease::Closed => Rejected::Unreachable,
        }
    }

    fn abandon(&mut self, handle: Handle, asking: &mut Asking) {
        let unsent = self.why_unsent();
        let place = self.waiting.iter().position(|(waiting, _)| *waiting == handle);
        let sent = self.sent.iter().find(|(_, sent)| sent.handle == handle).map(|(id, _)| *id);
        let client = if let Some(place) = place {
            self.waiting.remove(place);
            let outcome = (asking.rules.given_up)(Some(unsent));
            asking.settled.push(Settled { handle, id: None, outcome });
            self.client()
        } else {
            let unread = sent.and_then(|id| self.sent.get(&id)?.unread);
            if let Some(id) = sent {
                self.settle(id, (asking.rules.given_up)(unread), asking);
            }
            sent.map(|id| id.client)
        };
        // Leaders take the sequence numbers of the first two windows under any lease.
        let is_far = (self.window.saturating_mul(2) - 1..APART).contains(&handle.0);
        self.has_skipped |= is_far && (place.is_some() || sent.is_some());
        if let Some(client) = client {
            self.leave(client);
        }
    }

    /// Gives up the lease if all requests are answered. The next request opens a new lease. A
    /// client calls this function if it was idle for so long that its lease may have expired.
    pub fn close(&mut self, asking: &mut Asking) {
        if self.is_idle() {
            self.lease = Lease::Closed;
            self.next = (asking.rules.sequence_of_next_lease)(self.next);
        }
    }

    #[inline]
    pub fn on_message(&mut self, from: LeaderId, message: Message, asking: &mut Asking) {
        let idle = self.is_idle();
        match message {
            // A stored log has only some pieces under this name.
            Message::Reply { id, done } if done.answer == INCOMPLETE && self.is_large(id) => {
                self.settle(id, Outcome::Rejected(Rejected::NoRoom), asking);
            }
            Message::Reply { id, done } => self.settle(id, Outcome::Done(done), asking),
            Message::Redirect { id, primary } => self.on_redirect(from, id, primary, asking),
            Message::Refused { id, reason } => self.on_refused(id, reason, asking),
            Message::Opened(client) => self.on_opened(client),
            Message::NotOpened { number, primary } if number == self.number => {
                self.on_not_opened(from, primary, asking);
            }
            _ => {}
        }
        self.go_on(idle, asking);
    }

    /// Returns true for a request that version 0.1 would have sent in pieces.
    fn is_large(&self, id: RequestId) -> bool {
        self.sent.get(&id).is_some_and(|sent| sent.payload.len() > MAX_COMMAND)
    }

    /// The retry timer has expired. Requests that have been unanswered since the last retry go to
    /// the next leader.
    pub fn on_retry(&mut self, asking: &mut Asking) {
        self.retry(None, asking);
    }

    /// Like [`on_retry`](Self::on_retry), for a caller that knows which leader to ask. Any leader
    /// may get a copy of any request, so the choice cannot change an outcome.
    pub fn retry_at(&mut self, leader: LeaderId, asking: &mut Asking) {
        self.retry(Some(leader), asking);
    }

    fn retry(&mut self, leader: Option<LeaderId>, asking: &mut Asking) {
        if self.is_idle() {
            return;
        }
        let overdue = |sent: &(&RequestId, &Sent)| sent.1.overdue;
        let again: Vec<RequestId> = self.sent.iter().filter(overdue).map(|(id, _)| *id).collect();
        let open_again = matches!(self.lease, Lease::Opening { overdue: true, .. });
        match leader {
            Some(leader) => self.route.stay_with(leader),
            None => self.route.retry(open_again || !again.is_empty()),
        }
        if open_again {
            self.open(asking);
        }
        for id in again {
            self.send(id, asking);
        }
        for sent in self.sent.values_mut() {
            sent.overdue = true;
        }
        if let Lease::Opening { overdue, .. } = &mut self.lease {
            *overdue = true;
        }
        asking.retry = Some(true);
    }

    /// Checks that all handles differ, and that the client asks for a lease exactly when it needs
    /// one.
    pub fn invariants(&self) -> Invariants {
        let waits = !self.waiting.is_empty();
        holds(
            waits || !matches!(self.lease, Lease::Opening { .. }),
            "a lease is asked for, and nothing waits for it",
        )?;
        holds(!waits || self.lease != Lease::Closed, "a request waits, and no lease is asked for")?;
        let mut all: Vec<Handle> = self.unsettled().collect();
        holds(
            all.iter().all(|handle| handle.0 < self.next || handle.0 >= APART),
            "a request has a number that is still to be given",
        )?;
        all.sort_unstable();
        holds(all.is_sorted_by(|one, next| one < next), "two requests have one handle")
    }

    /// Checks that the session uses no sequence number again, and accepts no lease that has ended.
    pub fn follows(&self, before: &Session) -> Invariants {
        holds(self.next >= before.next, "numbers of requests are given again")?;
        holds(self.floor >= before.floor, "a lease that has ended is taken again")
    }

    fn number_next(&mut self) -> Handle {
        let handle = Handle(self.next);
        self.next = self.next.saturating_add(1);
        handle
    }

    fn number_apart(&mut self) -> Handle {
        let handle = Handle(APART.saturating_add(self.apart));
        self.apart = self.apart.saturating_add(1);
        handle
    }

    fn refuse_too_large(&mut self, asking: &mut Asking) -> Handle {
        let handle = self.number_apart();
        let outcome = Outcome::Rejected(Rejected::TooLarge);
        asking.settled.push(Settled { handle, id: None, outcome });
        handle
    }

    /// Reports the outcome of a request, unless the request already has an outcome.
    #[inline]
    fn settle(&mut self, id: RequestId, outcome: Outcome, asking: &mut Asking) {
        if let Some(Sent { handle, .. }) = self.sent.remove(&id) {
            if let Outcome::Done(done) = &outcome
                && !id.is_read()
            {
                self.done_until = self.done_until.max(done.instance.next());
            }
            asking.settled.push(Settled { handle, id: Some(id), outcome });
        }
    }

    /// Gives up the lease of the client name `client`. Returns false if the session no longer has
    /// this lease.
    fn leave(&mut self, client: ClientId) -> bool {
        let leaves = self.client() == Some(client);
        if leaves {
            self.lease = Lease::Closed;
        }
        leaves
    }

    fn on_refused(&mut self, id: RequestId, reason: Refusal, asking: &mut Asking) {
        if !self.awaits(id) {
            return;
        }
        if reason == Refusal::Expired && self.leave(id.client) {
            self.floor = id.client.lease_start.next();
        }
        // The log never sees this sequence number. After two windows of such gaps, leaders would refuse all later
        // requests under this lease as too far ahead.
        if matches!(reason, Refusal::StoreFull(_) | Refusal::TooLarge | Refusal::Malformed) {
            self.has_skipped = true;
            self.leave(id.client);
        }
        match (asking.rules.refused)(reason) {
            AfterRefusal::Settled(outcome) => self.settle(id, outcome, asking),
            AfterRefusal::Later => {}
            AfterRefusal::Anew => {
                let Some(sent) = self.sent.remove(&id) else { return };
                self.waiting.push_front((sent.handle, Some(sent.payload)));
            }
        }
    }

    fn on_redirect(
        &mut self,
        from: LeaderId,
        id: RequestId,
        primary: Option<LeaderId>,
        asking: &mut Asking,
    ) {
        let Some(Sent { asked, unread, .. }) = self.sent.get_mut(&id) else { return };
        *unread = unread.and(Some(Rejected::NoPrimary));
        if (asking.rules.sends_on)(from, *asked) && self.route.follow(from, primary) {
            self.send(id, asking);
        }
    }

    /// Accepts a new lease, unless it starts before the last lease. A lease with an earlier start
    /// comes from an old answer, or from a leader that had missed many decrees.
    fn on_opened(&mut self, client: ClientId) {
        let is_opening = matches!(self.lease, Lease::Opening { .. });
        let unanswered = self.sent.key_from(&RequestId { client, sequence: 0 });
        let is_used = client.lease_start < self.done_until
            || unanswered.is_some_and(|it| it.client == client);
        if self.has_skipped && is_used {
            return;
        }
        if is_opening && client.number == self.number && client.lease_start >= self.floor {
            self.floor = client.lease_start;
            self.lease = Lease::Held(client.lease_start);
        }
    }

    fn on_not_opened(&mut self, from: LeaderId, primary: Option<LeaderId>, asking: &mut Asking) {
        let Lease::Opening { answered, asked, .. } = &mut self.lease else { return };
        *answered = true;
        if (asking.rules.sends_on)(from, *asked) && self.route.follow(from, primary) {
            self.open(asking);
        }
    }

    /// Opens a session if requests wait, and sends the requests that may be sent. Keeps the retry
    /// timer running exactly while requests are unanswered.
    #[inline]
    fn go_on(&mut self, was_idle: bool, asking: &mut Asking) {
        if !self.waiting.is_empty() {
            self.send_waiting(asking);
        }
        match self.lease {
            Lease::Closed if !self.waiting.is_empty() => {
                let asked = self.route.leader();
                self.lease = Lease::Opening { answered: false, overdue: false, asked };
                self.open(asking);
            }
            Lease::Opening { .. } if self.waiting.is_empty() => self.lease = Lease::Closed,
            Lease::Held(_) | Lease::Closed | Lease::Opening { .. } => {}
        }
        if self.is_idle() {
            self.route.rest();
        }
        if was_idle != self.is_idle() {
            asking.retry = Some(was_idle);
        }
    }

    /// Gives names to the waiting requests that fit into the window, and sends them, if there is a lease.
    fn send_waiting(&mut self, asking: &mut Asking) {
        let Some(client) = self.client() else { return };
        while let Some((handle, _)) = self.waiting.front() {
            let id = RequestId { client, sequence: handle.0 };
            let first = RequestId { client, sequence: 0 };
            let oldest = self.sent.key_from(&first).map_or(id, |oldest| id.min(*oldest));
            let span = id.sequence - oldest.sequence;
            let Some((handle, payload)) = self.waiting.pop_front_if(|_| span < self.window) else {
                return;
            };
            let Some(payload) = payload else {
                asking.named.push((handle, id));
                continue;
            };
            let acknowledged = (asking.rules.acknowledges)(oldest.sequence, id.sequence);
            self.send_new(id, handle, acknowledged, payload, asking);
            if self.has_skipped && self.has_gap_after(handle) {
                self.leave(client);
                return;
            }
        }
    }

    /// Returns true if so many requests after this one were given up that leaders would refuse the next one as too far
    /// ahead, under the same lease.
    fn has_gap_after(&self, handle: Handle) -> bool {
        let next = self.waiting.front().map_or(self.next, |(next, _)| next.0);
        next.saturating_sub(handle.0) > self.window
    }

    #[inline]
    fn send_new(
        &mut self,
        id: RequestId,
        handle: Handle,
        acknowledged: u64,
        payload: Arc<[u8]>,
        asking: &mut Asking,
    ) {
        let asked = self.route.leader();
        let command = Command { id, acknowledged, payload: Arc::clone(&payload) };
        let unread = id.is_read().then_some(Rejected::Unreachable);
        self.sent.insert(id, Sent { handle, acknowledged, payload, overdue: false, asked, unread });
        asking.sends.push((asked, Message::Request(command)));
    }

    fn send(&mut self, id: RequestId, asking: &mut Asking) {
        let Some(Sent { acknowledged, payload, asked, .. }) = self.sent.get_mut(&id) else {
            return;
        };
        *asked = self.route.leader();
        let command = Command { id, acknowledged: *acknowledged, payload: Arc::clone(payload) };
        asking.sends.push((self.route.leader(), Message::Request(command)));
    }

    fn open(&mut self, asking: &mut Asking) {
        if let Lease::Opening { asked, .. } = &mut self.lease {
            *asked = self.route.leader();
        }
        asking.sends.push((self.route.leader(), Message::Open { number: self.number }));
    }
}

/// Chooses the leader to which the client sends its requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Route {
    leaders: u16,
    leader: LeaderId,
    /// The leader to which the last retry was sent. Redirects do not change this field, so retries
    /// reach every leader in turn, and wrong redirects cannot keep a client away from the primary.
    turn: LeaderId,
    /// Whether the client has followed a redirect since the last retry.
    redirected: bool,
    /// The leader that had not answered at the last retry.
    silent: Option<LeaderId>,
}

impl Route {
    fn new(leaders: u16, first: LeaderId) -> Self {
        Route { leaders, leader: first, turn: first, redirected: false, silent: None }
    }

    /// All requests are answered, so no leader counts as silent any more.
    fn rest(&mut self) {
        self.redirected = false;
        self.silent = None;
    }

    fn stay_with(&mut self, leader: LeaderId) {
        self.rest();
        self.leader = leader;
    }

    fn after(&self, leader: LeaderId) -> LeaderId {
        LeaderId((leader.0 + 1) % self.leaders.max(1))
    }

    fn leader(&self) -> LeaderId {
        self.leader
    }

    /// The retry timer has expired. If a request is overdue, the client asks the next leader.
    fn retry(&mut self, is_overdue: bool) {
        self.redirected = false;
        self.silent = is_overdue.then_some(self.leader);
        if is_overdue {
            self.turn = self.after(self.turn);
            self.leader = self.turn;
        }
    }

    /// A leader has redirected a request to the leader `hint`. Returns true if the client must send
    /// the request again.
    ///
    /// The client follows only one redirect between two retries, so that leaders that name each
    /// other do not keep the client busy. A redirect to the leader that was silent at the last
    /// retry may be outdated, so the client asks the next leader instead. If the next leader names
    /// the silent leader too, the silent leader is primary, and only a message was lost.
    fn follow(&mut self, from: LeaderId, hint: Option<LeaderId>) -> bool {
        if from != self.leader {
            // Another answer has already made the client ask a different leader.
            return true;
        }
        let is_news = |hint: &LeaderId| *hint != self.leader && hint.0 < self.leaders;
        let Some(hint) = hint.filter(|hint| !self.redirected && is_news(hint)) else {
            return false;
        };
        if self.silent.take_if(|silent| *silent == hint).is_some() {
            self.turn = self.after(self.leader);
            self.leader = self.turn;
        } else {
            self.leader = hint;
            self.redirected = true;
        }
        true
    }
}

#[cfg(test)]
mod tests;
