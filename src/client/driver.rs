//! Connects client sessions to the network.
//!
//! Any number of sessions share one socket. The driver sends the messages of all sessions, passes answers to them, runs
//! their timers, and reports the outcomes.
//!
//! One thread calls [`turn`](Driver::turn) in a loop. The driver sends and receives only while [`turn`](Driver::turn)
//! runs. All clients are built on it, so all have the same flow control. A request passes these stages:
//!
//! | stage | the request waits there until |
//! | --- | --- |
//! | [`backlog`] | the sessions have fewer bytes than the [`window`], and its own can send another request |
//! | [`Session`] | it has a lease and a name |
//! | [`flow`] | the window has room, and the primary wants it; or, once it is sent, until there is evidence of its loss |
//! | [`frames`] | the socket has room |
//!
//! **Architecture invariant: the driver reads what has arrived before it fires a timer.** An answer makes a retry
//! needless, and a client that only retried would never learn that.
//!
//! **Architecture invariant: only [`Session`] decides what a client concludes from an answer or from silence.** The
//! driver only measures how long it has waited, so the model checks the logic of `synod put`.

mod backlog;
mod flow;
mod frames;
mod invariants;
mod retry_timeout;
mod window;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use synod_base::queue_map::QueueMap;
use synod_base::table::Table;
use synod_paxos::{
    Asking, Handle, LeaderId, Message, Outcome, Refusal, Rejected, RequestId, Session, Settled,
    StoreFull, Term,
};
use thiserror::Error;

use self::backlog::{Backlog, NewRequest};
use self::flow::{Flow, Offer, PerKind, REQUEST_OVERHEAD};
use self::frames::{Envelope, Frames};
use self::retry_timeout::{RetryTimeout, SHORTEST_RETRY};
use super::net::{Inbox, Net};
use crate::config::ClusterConfig;
use crate::env::buggify::{Limit, Site};
use crate::env::{LONGEST, earlier};
use crate::membership::party::Party;
use crate::wire::notice::Notice;
use crate::wire::receipt::Receipt;
use crate::wire::{Kind, Opened, WireError};

/// The idle time after which a session gives up its lease. A request sent under an expired lease has an unknown
/// outcome. An idle session gives up its lease before the lease can expire: a lease lasts 30 seconds, unless other
/// clients fill the leaders' memory. A new lease costs one round trip.
const IDLE: Limit<Duration> =
    Limit::new(Duration::from_secs(1), Site::ShortIdleness, Duration::from_millis(1));

/// A failover takes at most about this many election timeouts. Clients back off only after that.
const FAILOVER_ELECTIONS: u32 = 4;

/// The first handle of a request that has waited in the backlog. Sessions never give such high handles.
const FIRST_BACKLOG_HANDLE: u64 = 3 << 62;

/// The reason why a client cannot send a request.
#[derive(Debug, Error)]
pub enum ClientError {
    /// The operating system refused to send or receive, or the client's key does not allow the request.
    #[error("{}: {}", blame(.0), .0)]
    Network(#[from] io::Error),
    /// The command cannot be encoded.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// Too many requests have no outcome yet.
    #[error(
        "not taken on, as {requests} requests with {bytes} bytes are unanswered: wait for some of them"
    )]
    Full {
        /// The number of requests without an outcome.
        requests: usize,
        /// The total size of the commands that have no outcome yet, in bytes.
        bytes: usize,
    },
    /// No leader has reserved a name for the request.
    #[error("no name was given: {0}")]
    Unnamed(Rejected),
    /// The client's thread has ended with this error.
    #[error("the client has ended: {0}")]
    Ended(String),
}

/// [`ClientError`] is released and cannot gain a variant, so the refusal of a key is an `io::Error` without a code.
pub(super) fn blame(error: &io::Error) -> &'static str {
    let is_of_key =
        error.kind() == io::ErrorKind::PermissionDenied && error.raw_os_error().is_none();
    if is_of_key { "not allowed" } else { "cannot use the network" }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionKey(usize);

/// A request with its outcome.
#[derive(Debug)]
pub struct EndedRequest {
    pub session: SessionKey,
    pub settled: Settled,
    /// The time from the proposal of the command to its outcome.
    pub(crate) took: Duration,
    /// The reason why the command was refused, if the store is full.
    pub(crate) full: Option<StoreFull>,
}

/// Client sessions that share one socket.
#[derive(Debug)]
pub struct Driver {
    net: Arc<Net>,
    inbox: Inbox,
    retry_timeout: RetryTimeout,
    /// The time for which a cluster may be silent because it replaces its primary.
    failover: Duration,
    /// The maximum number of requests of a session that have no outcome yet.
    window: u64,
    sessions: Vec<Driven>,
    /// The session of each client, by the client's number.
    numbers: Table<u128, SessionKey>,
    /// For each resumed request of another client, the session that sends the request again.
    resumed: BTreeMap<RequestId, SessionKey>,
    /// For each session with a running timer, the time at which the driver next checks the session's timers. The driver
    /// may check the timers too early, but never too late.
    alarms: BTreeSet<(Instant, SessionKey)>,
    backlogs: PerKind<Backlog>,
    next_backlog_handle: u64,
    flow: Flow,
    frames: Frames,
    ended: VecDeque<EndedRequest>,
    named: VecDeque<(SessionKey, Handle, RequestId)>,
    /// The sessions that reserve names for requests.
    naming: Vec<SessionKey>,
    /// Describes a process that answered at the address of a leader but is not that leader.
    stranger: Option<String>,
    /// The protocol rules of all sessions, and the outputs of the session that is handling an input. While no session
    /// is handling an input, there are no outputs.
    pub(crate) asking: Asking<'static>,
}

#[derive(Debug)]
struct Driven {
    session: Session,
    timers: Timers,
    alarm: Option<Instant>,
    /// True if the operating system refused to send the session's last message.
    is_cut_off: bool,
}

impl Driven {
    /// Returns when the caller of this request gives up.
    fn deadline_of(&self, id: RequestId) -> Option<Instant> {
        Some(self.timers.waits.get(&self.session.handle_of(id)?)?.deadline)
    }
}

/// How the driver treats the outputs of one step of a session.
#[derive(Clone, Copy, Debug)]
struct Occasion {
    /// Why the session offers requests in this step.
    offer: Offer,
    /// The least time until the next retry.
    back_off: Duration,
}

impl Occasion {
    const USUAL: Occasion = Occasion { offer: Offer::Needed, back_off: Duration::ZERO };
}

impl Driver {
    pub fn new(net: Arc<Net>, config: &ClusterConfig) -> Self {
        let least = config.timing.retry.as_ref().map_or(Duration::from_millis(100), |r| r.start);
        let retry_timeout = RetryTimeout::new(least, net.now());
        let election = config.timing.election.as_ref().map_or(Duration::ZERO, |range| range.end);
        Driver {
            net,
            inbox: Inbox::default(),
            retry_timeout,
            failover: election.saturating_mul(FAILOVER_ELECTIONS),
            window: config.limits.client_window,
            sessions: Vec::new(),
            numbers: Table::default(),
            resumed: BTreeMap::new(),
            alarms: BTreeSet::new(),
            backlogs: PerKind::default(),
            next_backlog_handle: FIRST_BACKLOG_HANDLE,
            flow: Flow::default(),
            frames: Frames::default(),
            ended: VecDeque::new(),
            named: VecDeque::new(),
            naming: Vec::new(),
            stranger: None,
            asking: Asking::default(),
        }
    }

    /// Opens a session for a new client. The session sends its first request to the first leader with a known address.
    pub fn new_session(&mut self) -> io::Result<SessionKey> {
        let (session, key) = (self.session_of_a_new_client()?, SessionKey(self.sessions.len()));
        self.numbers.insert(session.number(), key);
        let timers = Timers::default();
        self.sessions.push(Driven { session, timers, alarm: None, is_cut_off: false });
        Ok(key)
    }

    fn session_of_a_new_client(&self) -> io::Result<Session> {
        let (number, leaders) = (self.net.client_number()?, self.net.leaders());
        let all = (0..leaders as u16).map(LeaderId);
        let first = all.into_iter().find(|leader| self.net.knows(Party::Leader(*leader)));
        let first = first.unwrap_or_default();
        Ok(Session::new(number, first, leaders, self.window))
    }

    /// The session with this key. Returns `None` if the key belongs to another driver.
    pub fn session(&self, key: SessionKey) -> Option<&Session> {
        self.sessions.get(key.0).map(|driven| &driven.session)
    }

    pub fn stranger(&self) -> Option<&str> {
        self.stranger.as_deref()
    }

    pub(crate) fn net(&self) -> &Net {
        &self.net
    }

    pub fn now(&self) -> Instant {
        self.net.now()
    }

    /// Returns when the driver needs a turn even if no datagram arrives.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        earlier(self.next_alarm(), earlier(self.flow.deadline(), self.frames.deadline()))
    }

    fn next_alarm(&self) -> Option<Instant> {
        earlier(self.alarms.first().map(|(at, _)| *at), self.backlog_deadline())
    }

    fn backlog_deadline(&self) -> Option<Instant> {
        earlier(self.backlogs.commands.deadline(), self.backlogs.reads.deadline())
    }

    /// Proposes a command in a session. At the deadline, the session gives up the request.
    pub fn propose(
        &mut self,
        key: SessionKey,
        payload: Arc<[u8]>,
        deadline: Instant,
    ) -> Result<Handle, ClientError> {
        self.propose_at(self.now(), key, None, payload, deadline)
    }

    /// Like [`propose`](Self::propose), for callers that read the clock once for many commands. With a term, the command
    /// is conditional.
    pub(crate) fn propose_at(
        &mut self,
        now: Instant,
        key: SessionKey,
        term: Option<Term>,
        payload: Arc<[u8]>,
        deadline: Instant,
    ) -> Result<Handle, ClientError> {
        self.submit(NewRequest {
            session: key,
            payload,
            is_read: false,
            term,
            asked_at: now,
            deadline,
        })
    }

    /// Sends a read, in a session that proposes nothing.
    pub(crate) fn read(
        &mut self,
        now: Instant,
        key: SessionKey,
        query: Arc<[u8]>,
        deadline: Instant,
    ) -> Result<Handle, ClientError> {
        let payload = query;
        self.submit(NewRequest {
            session: key,
            payload,
            is_read: true,
            term: None,
            asked_at: now,
            deadline,
        })
    }

    /// Gives a new request to its session, or keeps it in the backlog.
    #[inline]
    fn submit(&mut self, request: NewRequest) -> Result<Handle, ClientError> {
        let now = request.asked_at;
        if self.backlogs.get(request.is_read).is_empty()
            && self.has_room(request.is_read, now)
            && self.session_has_room(request.session, request.is_read)
        {
            return self.admit(request, None, now);
        }
        let handle = Handle(self.next_backlog_handle);
        self.next_backlog_handle += 1;
        self.backlogs.get_mut(request.is_read).push(handle, request);
        Ok(handle)
    }

    /// Returns true if the sessions may get another read, or another command.
    #[inline]
    fn has_room(&mut self, is_read: bool, now: Instant) -> bool {
        self.backlogs.get(is_read).admitted < self.flow.capacity(is_read, now)
    }

    /// Returns false if another request would only wait in this session. That sends in order, however little time is left.
    #[inline]
    fn session_has_room(&self, key: SessionKey, is_read: bool) -> bool {
        let open = self.sessions.get(key.0).map_or(0, |driven| driven.timers.waits.len());
        is_read || (open as u64) < self.window.max(1)
    }

    /// Gives a new request to its session. `alias` is the handle that its caller has got from the backlog.
    #[inline]
    fn admit(
        &mut self,
        request: NewRequest,
        alias: Option<Handle>,
        now: Instant,
    ) -> Result<Handle, ClientError> {
        let NewRequest { session: key, payload, is_read, term, asked_at, deadline } = request;
        let wait = Wait { alias, asked_at, is_read, ..Wait::new(now, deadline, payload.len()) };
        self.begin(key, wait, |session, asking| match is_read {
            true => session.read(payload, asking),
            false => session.propose_in(term, payload, asking),
        })
    }

    /// Sends a request of an earlier client again, under the old name of the request. If this session is already
    /// waiting for the answer to the request, the handle is that of the waiting request, and the later deadline counts.
    pub fn resume(
        &mut self,
        key: SessionKey,
        (id, payload): (RequestId, Arc<[u8]>),
        deadline: Instant,
    ) -> Result<Handle, ClientError> {
        // An earlier copy may have been applied, so the request must never end in the backlog as not applied.
        let wait = Wait::new(self.now(), deadline, payload.len());
        self.begin(key, wait, |session, asking| session.resume(id, payload, asking))
    }

    /// Starts to reserve a name for a new request, and returns the session that reserves the name. If the session has
    /// no name by the deadline, it gives up and reports an outcome instead.
    ///
    /// Each new request acknowledges the client's earlier requests, and the cluster then forgets their answers. So each
    /// reserved name gets its own client, and no later request can acknowledge it.
    pub(crate) fn name(&mut self, deadline: Instant) -> Result<(SessionKey, Handle), ClientError> {
        let key = self.naming_session()?;
        let wait = Wait::new(self.now(), deadline, 0);
        Ok((key, self.begin(key, wait, |session, asking| session.name(asking))?))
    }

    /// Lets a session begin a request, which is given up at the deadline. Returns the handle for the caller.
    #[inline]
    fn begin(
        &mut self,
        key: SessionKey,
        wait: Wait,
        request: impl FnOnce(&mut Session, &mut Asking) -> Handle,
    ) -> Result<Handle, ClientError> {
        let now = wait.admitted_at;
        let Some(driven) = self.sessions.get_mut(key.0) else { return Ok(Handle(0)) };
        // The driver may not have run for long. An idle session gives up its old lease before it sends the command.
        if driven.timers.close.take_if(|at| *at <= now).is_some() {
            driven.session.close(&mut self.asking);
        }
        let was_idle = driven.session.is_idle();
        if was_idle {
            self.retry_timeout.expire(now);
        }
        let handle = request(&mut driven.session, &mut self.asking);
        let alias = match driven.timers.wait(handle, wait) {
            Some(earlier) => earlier.alias,
            None => {
                self.backlogs.get_mut(wait.is_read).admitted += wait.bytes;
                wait.alias
            }
        };
        self.handle_outputs(key, was_idle, Occasion::USUAL, now)?;
        Ok(alias.unwrap_or(handle))
    }

    /// Finds or opens an idle session for a client that has not sent any request.
    fn naming_session(&mut self) -> io::Result<SessionKey> {
        let rests = |key: &&SessionKey| {
            self.sessions.get(key.0).is_some_and(|driven| driven.session.is_idle())
        };
        let Some(key) = self.naming.iter().find(rests).copied() else {
            let key = self.new_session()?;
            self.naming.push(key);
            return Ok(key);
        };
        let session = self.session_of_a_new_client()?;
        self.numbers.insert(session.number(), key);
        if let Some(driven) = self.sessions.get_mut(key.0) {
            let before = std::mem::replace(&mut driven.session, session);
            self.numbers.remove(&before.number());
        }
        Ok(key)
    }

    /// The next reserved name, with the session that reserved the name.
    pub(crate) fn next_named(&mut self) -> Option<(SessionKey, Handle, RequestId)> {
        self.named.pop_front()
    }

    pub fn give_up(&mut self) -> Result<(), ClientError> {
        let now = self.now();
        self.expire_backlogs(now + LONGEST, now);
        for key in (0..self.sessions.len()).map(SessionKey) {
            let waited_for = self.sessions.get(key.0).map(|driven| driven.timers.waited_for());
            for handle in waited_for.unwrap_or_default() {
                self.on_due(key, now, Due::GiveUp(handle))?;
            }
        }
        Ok(())
    }

    /// The next request whose outcome is known, in the order in which outcomes arrived.
    pub fn next_ended(&mut self) -> Option<EndedRequest> {
        self.ended.pop_front()
    }

    /// Sends the queued messages, waits for one datagram until the time `until`, and runs the timers that are due. If a
    /// request already has its outcome, or a timer was due, the driver does not wait for a datagram.
    pub fn turn(&mut self, until: Instant) -> Result<(), ClientError> {
        let now = self.now();
        let was_due = self.run_timers(now)?;
        self.transmit(if was_due { self.now() } else { now })?;
        // The reading before a timer may have used up a wake-up, so the caller must get to look for new work.
        if was_due || !self.ended.is_empty() || !self.named.is_empty() {
            return Ok(());
        }
        let until = self.deadline().map_or(until, |at| until.min(at));
        self.receive(until)?;
        self.run_timers(self.now()).map(drop)
    }

    fn receive(&mut self, until: Instant) -> Result<(), ClientError> {
        match self.net.receive_once(&mut self.inbox, until)? {
            Some(datagram) => self.on_datagram(&datagram.opened()),
            None => Ok(()),
        }
    }

    /// Passes the messages of a leader to the right sessions.
    fn on_datagram(&mut self, opened: &Opened<'_>) -> Result<(), ClientError> {
        if opened.kind == Kind::Notice {
            let notice = opened.message::<Notice>().ok();
            let words = notice.map(|it| it.in_words("a leader", self.net.me().cluster()));
            self.stranger = words.or(self.stranger.take());
        }
        let Party::Leader(from) = opened.header.from else { return Ok(()) };
        if !self.net.me().is_meant(&opened.header) {
            return Ok(());
        }
        let now = self.now();
        self.frames.on_answer(from, now);
        if opened.kind == Kind::Gossip
            && let Ok(gossip) = opened.message()
        {
            self.net.follow(&gossip);
            let leaders = self.net.leaders();
            self.sessions.iter_mut().for_each(|driven| driven.session.set_leaders(leaders));
            self.frames.renew_headers(&self.net, now);
        }
        if opened.kind == Kind::Receipts {
            self.frames.on_receipt(now);
            for receipt in opened.messages::<Receipt>().unwrap_or_default() {
                let wait = self.retry_timeout.limit(receipt.wait());
                if self.flow.on_receipt(from, receipt, wait, now) {
                    self.retry_timeout.on_receipt(wait);
                }
            }
        }
        for message in opened.messages().unwrap_or_default() {
            self.on_message(from, message, now)?;
        }
        Ok(())
    }

    #[inline]
    fn on_message(
        &mut self,
        from: LeaderId,
        message: Message,
        now: Instant,
    ) -> Result<(), ClientError> {
        let Some(key) = self.session_for(&message) else { return Ok(()) };
        let mut refused = None;
        let mut full = None;
        match message {
            Message::Reply { id, .. } | Message::Refused { id, .. }
                if self.flow.on_probe_answer(from, id, now) =>
            {
                self.retry_all(now);
                return Ok(());
            }
            Message::Reply { id, .. } => self.flow.on_reply(from, id, now),
            Message::Refused { id, reason } => {
                refused = Some(id);
                if let Refusal::StoreFull(store) = reason {
                    full = Some(store);
                }
            }
            Message::Redirect { .. } | Message::NotOpened { .. } => self.flow.on_not_primary(from),
            _ => {}
        }
        let ended = self.ended.len();
        self.step(key, Occasion::USUAL, now, |session, asking| {
            session.on_message(from, message, asking);
        })?;
        if let Some(id) = refused
            && !self.session(key).is_some_and(|session| session.awaits(id))
        {
            self.flow.forget(id);
        }
        if full.is_some() {
            self.ended.iter_mut().skip(ended).for_each(|ended| ended.full = full);
        }
        Ok(())
    }

    /// Lets the retry timers of all sessions expire now, because a probe has found the primary.
    fn retry_all(&mut self, now: Instant) {
        for index in 0..self.sessions.len() {
            if let Some(driven) = self.sessions.get_mut(index) {
                driven.timers.hurry(now);
            }
            self.arm(SessionKey(index));
        }
    }

    fn session_for(&self, message: &Message) -> Option<SessionKey> {
        let number = match message {
            Message::Reply { id, .. }
            | Message::Redirect { id, .. }
            | Message::Refused { id, .. } => match self.resumed.get(id) {
                Some(key) => return Some(*key),
                None => id.client.number,
            },
            Message::Opened(client) => client.number,
            Message::NotOpened { number, .. } => *number,
            _ => return None,
        };
        self.numbers.get(&number).copied()
    }

    /// Passes an input to a session, and handles the outputs.
    #[inline]
    fn step(
        &mut self,
        key: SessionKey,
        occasion: Occasion,
        now: Instant,
        input: impl FnOnce(&mut Session, &mut Asking<'_>),
    ) -> Result<(), ClientError> {
        let Some(driven) = self.sessions.get_mut(key.0) else { return Ok(()) };
        let was_idle = driven.session.is_idle();
        input(&mut driven.session, &mut self.asking);
        self.handle_outputs(key, was_idle, occasion, now)
    }

    fn handle_outputs(
        &mut self,
        key: SessionKey,
        was_idle: bool,
        occasion: Occasion,
        now: Instant,
    ) -> Result<(), ClientError> {
        let is_sent_again = !was_idle && !self.asking.sends.is_empty();
        if !self.asking.sends.is_empty() {
            self.offer_sends(key, occasion.offer, now)?;
        }
        self.asking.settled.reverse();
        while let Some(settled) = self.asking.settled.pop() {
            self.on_settled(key, settled, now);
        }
        let Some(driven) = self.sessions.get_mut(key.0) else { return Ok(()) };
        for (handle, id) in self.asking.named.drain(..) {
            if let Some(wait) = driven.timers.end(handle) {
                self.backlogs.get_mut(wait.is_read).admitted -= wait.bytes;
            }
            self.named.push_back((key, handle, id));
        }
        if let Some(is_set) = self.asking.retry.take() {
            let wait = || match driven.is_cut_off {
                true => self.retry_timeout.if_unreachable(),
                false if self.net.environment().happens(Site::HastyRetries, 0.25) => SHORTEST_RETRY,
                false => self.retry_timeout.until_retry(is_sent_again).max(occasion.back_off),
            };
            driven.timers.set_retry(is_set.then(|| now + wait()));
        }
        let is_at_rest = driven.session.is_idle() && driven.session.client().is_some();
        driven.timers.rest(is_at_rest, now, self.net.environment().buggify().limit(IDLE));
        if driven.alarm.is_none_or(|alarm| driven.timers.is_due_before(alarm)) {
            self.arm(key);
        }
        Ok(())
    }

    /// Passes the requests that a session wants to send to flow control, and sends its other messages.
    fn offer_sends(
        &mut self,
        key: SessionKey,
        offer: Offer,
        now: Instant,
    ) -> Result<(), WireError> {
        let Some(driven) = self.sessions.get(key.0) else { return Ok(()) };
        for (leader, message) in self.asking.sends.drain(..) {
            let mut deadline = driven.timers.last_deadline();
            if let Message::Request(command) = &message {
                if command.id.client.number != driven.session.number() {
                    self.resumed.insert(command.id, key);
                }
                let is_full = self.frames.is_full(leader);
                if !self.flow.offer((key, leader, command), offer, is_full, now) {
                    continue;
                }
                if self.frames.are_deadlines_exact(now) {
                    deadline = driven.deadline_of(command.id);
                }
            }
            let envelope = Envelope { from: key, to: leader, message: &message, deadline };
            self.frames.push(&self.net, envelope, now)?;
        }
        Ok(())
    }

    #[inline]
    fn on_settled(&mut self, key: SessionKey, mut settled: Settled, now: Instant) {
        let Some(driven) = self.sessions.get_mut(key.0) else { return };
        let Some(wait) = driven.timers.end(settled.handle) else { return };
        let backlog = self.backlogs.get_mut(wait.is_read);
        backlog.admitted -= wait.bytes;
        let mut took = now.saturating_duration_since(wait.admitted_at);
        if !backlog.is_empty() {
            self.flow.on_response_time(&wait, took);
        }
        if wait.deadline <= now && !matches!(settled.outcome, Outcome::Done(_)) {
            // Its answer would have taken longer. If only answers counted, a backlog whose requests all fail would
            // never learn that it sends them too late.
            backlog.observe(wait.admitted_at, 2 * took, now);
        }
        if let Outcome::Done(_) = &settled.outcome {
            self.retry_timeout.observe(took, wait.admitted_at, now);
            backlog.observe(wait.admitted_at, took, now);
        } else if let Some(id) = settled.id {
            self.flow.forget(id);
        }
        if !self.resumed.is_empty() {
            settled.id.and_then(|id| self.resumed.remove(&id));
        }
        if let Some(alias) = wait.alias {
            settled.handle = alias;
            took = now.saturating_duration_since(wait.asked_at);
        }
        self.ended.push_back(EndedRequest { session: key, settled, took, full: None });
    }

    fn arm(&mut self, key: SessionKey) {
        let Some(driven) = self.sessions.get_mut(key.0) else { return };
        let Some(next) = driven.timers.next() else { return };
        if driven.alarm.is_none_or(|alarm| next < alarm) {
            let before = driven.alarm.replace(next);
            before.map(|before| self.alarms.remove(&(before, key)));
            self.alarms.insert((next, key));
        }
    }

    /// If a timer is due, handles what has arrived, and then fires the timers that are still due. Returns false if no
    /// timer was due.
    #[inline]
    fn run_timers(&mut self, now: Instant) -> Result<bool, ClientError> {
        if self.next_alarm().is_none_or(|at| at > now) || !self.is_timer_due(now) {
            return Ok(false);
        }
        self.net.receive_arrived(&mut self.inbox)?;
        while !self.inbox.is_empty() {
            self.receive(now)?;
        }
        let now = self.now();
        self.expire_backlogs(now, now);
        while let Some((at, key)) = self.alarms.first().copied()
            && at <= now
        {
            while let Some(driven) = self.sessions.get_mut(key.0)
                && let Some(due) = driven.timers.take_due(now)
            {
                self.on_due(key, now, due)?;
            }
            self.rearm(key);
        }
        Ok(true)
    }

    /// Moves the alarms that have come too early. Returns true if a timer is really due.
    fn is_timer_due(&mut self, now: Instant) -> bool {
        while let Some((at, key)) = self.alarms.first().copied()
            && at <= now
        {
            let next = self.sessions.get(key.0).and_then(|driven| driven.timers.next());
            if next.is_some_and(|next| next <= now) {
                return true;
            }
            self.rearm(key);
        }
        self.backlog_deadline().is_some_and(|at| at <= now)
    }

    /// Sets the alarm of a session to its next timer, even if that is later.
    fn rearm(&mut self, key: SessionKey) {
        if let Some(alarm) = self.sessions.get_mut(key.0).and_then(|driven| driven.alarm.take()) {
            self.alarms.remove(&(alarm, key));
        }
        self.arm(key);
    }

    /// Ends the requests in the backlogs whose deadlines are not after `time`.
    fn expire_backlogs(&mut self, time: Instant, now: Instant) {
        for is_read in [false, true] {
            while let Some((handle, request)) = self.backlogs.get_mut(is_read).pop_expired(time) {
                let why =
                    self.session(request.session).map_or(Rejected::NoRoom, Session::why_unsent);
                self.ended.push_back(EndedRequest {
                    session: request.session,
                    settled: Settled { handle, id: None, outcome: Outcome::Rejected(why) },
                    took: now.saturating_duration_since(request.asked_at),
                    full: None,
                });
            }
        }
    }

    fn on_due(&mut self, key: SessionKey, now: Instant, due: Due) -> Result<(), ClientError> {
        match due {
            Due::Retry => self.retry(key, now),
            Due::GiveUp(handle) => self
                .step(key, Occasion::USUAL, now, |session, asking| session.give_up(handle, asking)),
            Due::Close => self.step(key, Occasion::USUAL, now, Session::close),
        }
    }

    /// Handles the retry timer of a session, by the rules of [`flow`].
    fn retry(&mut self, key: SessionKey, now: Instant) -> Result<(), ClientError> {
        let Some(driven) = self.sessions.get_mut(key.0) else { return Ok(()) };
        // That leader is busy with other handshakes. Dialling the next would only add to them.
        if let Some(waited) = self.net.handshake_wait(Party::Leader(driven.session.leader())) {
            self.retry_timeout.on_handshake_wait(waited);
            driven.timers.set_retry(Some(now + self.retry_timeout.until_retry(false)));
            return Ok(());
        }
        let pause = self.retry_timeout.until_retry(false);
        let primary = self.flow.primary(2 * pause, now);
        let needs_probe = primary.is_none() && self.flow.needs_probes();
        let mut occasion = Occasion { offer: Offer::IfLost(pause), back_off: Duration::ZERO };
        match primary {
            Some(primary) => driven.session.retry_at(primary, &mut self.asking),
            None if needs_probe => {
                driven.session.retry_at(driven.session.leader(), &mut self.asking)
            }
            None => {
                occasion.offer = Offer::Needed;
                driven.session.on_retry(&mut self.asking);
            }
        }
        let is_overdue = !self.asking.sends.is_empty();
        if is_overdue && primary.is_none() {
            occasion.back_off = self.retry_timeout.back_off(self.failover, now);
            if needs_probe {
                self.probe(key, occasion.back_off, now)?;
            }
        }
        self.handle_outputs(key, false, occasion, now)?;
        Ok(())
    }

    /// Asks all leaders who is primary, unless another session has just done so.
    fn probe(
        &mut self,
        key: SessionKey,
        back_off: Duration,
        now: Instant,
    ) -> Result<(), WireError> {
        let client = self.session(key).map_or(0, Session::number);
        let interval = self.retry_timeout.until_retry(true).max(back_off);
        let Some(probe) = self.flow.probe(client, interval, now) else { return Ok(()) };
        let message = Message::Request(probe);
        for leader in (0..self.net.leaders() as u16).map(LeaderId) {
            self.frames.send_probe(&self.net, leader, &message, now)?;
        }
        Ok(())
    }

    /// Sends all that may be sent now.
    fn transmit(&mut self, now: Instant) -> Result<(), ClientError> {
        self.frames.resume(&self.net, now);
        while let Some((key, to, command)) = self.flow.next(|to| self.frames.is_full(to), now) {
            let deadline =
                self.sessions.get(key.0).and_then(|driven| driven.deadline_of(command.id));
            let envelope =
                Envelope { from: key, to, message: &Message::Request(command), deadline };
            self.frames.push(&self.net, envelope, now)?;
        }
        for is_read in [true, false] {
            while !self.backlogs.get(is_read).is_empty()
                && self.has_room(is_read, now)
                && let Some((next, session)) = self.backlogs.get_mut(is_read).next(now)
                && self.session_has_room(session, is_read)
                && let Some((handle, request)) = self.backlogs.get_mut(is_read).remove(next)
            {
                if !self.backlogs.get(is_read).is_timely(&request, now) {
                    self.flow.on_late_request(&request);
                }
                self.admit(request, Some(handle), now)?;
            }
        }
        self.flush(now);
        Ok(())
    }

    /// Sends the open frames. If a leader cannot be reached, the sessions with messages to this leader retry soon.
    fn flush(&mut self, now: Instant) {
        let mut cut_off = Vec::new();
        let Driver { sessions, retry_timeout, flow, .. } = self;
        self.frames.flush(&self.net, now, |key, leader, is_refused| {
            let Some(driven) = sessions.get_mut(key.0) else { return };
            let was_cut_off = std::mem::replace(&mut driven.is_cut_off, is_refused);
            if is_refused {
                flow.on_not_primary(leader);
                driven.timers.hurry(now + retry_timeout.if_unreachable());
                cut_off.push(key);
            } else if was_cut_off {
                driven.timers.postpone(now + retry_timeout.until_retry(true));
            }
        });
        for key in cut_off {
            self.arm(key);
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Due {
    Retry,
    /// The deadline of this request has passed.
    GiveUp(Handle),
    /// The session has been idle for long enough to give up its lease.
    Close,
}

#[derive(Debug, Default)]
struct Timers {
    retry: Option<Instant>,
    close: Option<Instant>,
    /// Invariant: between two steps, this set contains exactly the deadlines in `waits`, sorted by time.
    deadlines: QueueMap<(Instant, Handle), ()>,
    /// The requests of the session that have no outcome yet.
    waits: QueueMap<Handle, Wait>,
}

/// A request that a session has.
#[derive(Clone, Copy, Debug)]
struct Wait {
    /// The handle that the caller knows, if the request has waited in the backlog.
    alias: Option<Handle>,
    asked_at: Instant,
    /// When the session has got the request.
    admitted_at: Instant,
    deadline: Instant,
    is_read: bool,
    /// What the request counts in [`Backlog::admitted`].
    bytes: usize,
}

impl Wait {
    /// Describes a command of this length that a session gets now.
    fn new(now: Instant, deadline: Instant, length: usize) -> Self {
        let bytes = length + REQUEST_OVERHEAD;
        Wait { alias: None, asked_at: now, admitted_at: now, deadline, is_read: false, bytes }
    }
}

impl Timers {
    fn set_retry(&mut self, at: Option<Instant>) {
        self.retry = at;
    }

    /// Makes the next retry happen no later than this time.
    fn hurry(&mut self, at: Instant) {
        self.retry = self.retry.map(|retry| retry.min(at));
    }

    /// Makes the next retry happen no earlier than this time.
    fn postpone(&mut self, at: Instant) {
        self.retry = self.retry.map(|retry| retry.max(at));
    }

    /// Starts to measure the idle time when the session becomes idle, and stops when the session is in use.
    fn rest(&mut self, is_at_rest: bool, now: Instant, time: Duration) {
        self.close = is_at_rest.then(|| self.close.unwrap_or(now + time));
    }

    /// Records a request. If it is already waiting, because it was submitted again, only the later deadline counts, and
    /// the earlier record is returned.
    #[inline]
    fn wait(&mut self, handle: Handle, mut wait: Wait) -> Option<Wait> {
        let earlier = self.end(handle);
        if let Some(earlier) = earlier {
            wait = Wait { deadline: earlier.deadline.max(wait.deadline), ..earlier };
        }
        self.waits.insert(handle, wait);
        self.deadlines.insert((wait.deadline, handle), ());
        earlier
    }

    /// Removes a request from the timers.
    #[inline]
    fn end(&mut self, handle: Handle) -> Option<Wait> {
        let wait = self.waits.remove(&handle)?;
        self.deadlines.remove(&(wait.deadline, handle));
        Some(wait)
    }

    /// Returns the time beyond which no caller of the session waits.
    fn last_deadline(&self) -> Option<Instant> {
        self.deadlines.last_key().map(|(deadline, _)| *deadline)
    }

    fn waited_for(&self) -> Vec<Handle> {
        self.waits.iter().map(|(handle, _)| *handle).collect()
    }

    #[inline]
    fn is_due_before(&self, time: Instant) -> bool {
        let deadline = self.deadlines.first_key().map(|(at, _)| *at);
        let is_before = |at: Option<Instant>| at.is_some_and(|at| at < time);
        is_before(self.retry) || is_before(self.close) || is_before(deadline)
    }

    fn next(&self) -> Option<Instant> {
        let deadline = self.deadlines.first_key().map(|(at, _)| *at);
        self.retry.into_iter().chain(self.close).chain(deadline).min()
    }

    /// Removes and returns a timer that is due; deadlines of requests come before retries.
    fn take_due(&mut self, now: Instant) -> Option<Due> {
        let is_due = |at: &mut Instant| *at <= now;
        if let Some((at, handle)) = self.deadlines.first_key().copied()
            && at <= now
        {
            self.deadlines.remove(&(at, handle));
            Some(Due::GiveUp(handle))
        } else if self.retry.take_if(is_due).is_some() {
            Some(Due::Retry)
        } else {
            self.close.take_if(is_due).map(|_| Due::Close)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_due_is_taken_once_and_nothing_before_its_time() {
        let (start, mut timers) = (Instant::now(), Timers::default());
        let at = |millis| start + Duration::from_millis(millis);
        assert_eq!((timers.next(), timers.take_due(at(9))), (None, None));
        timers.postpone(at(3));
        timers.set_retry(Some(at(2)));
        timers.postpone(at(9));
        timers.hurry(at(5));
        timers.hurry(at(6));
        for (handle, now, deadline) in [(1, 0, 7), (2, 0, 4), (2, 3, 6), (2, 3, 5), (3, 0, 1)] {
            timers.wait(Handle(handle), Wait::new(at(now), at(deadline), 0));
        }
        assert_eq!(timers.end(Handle(3)).map(|wait| wait.deadline), Some(at(1)));
        assert!(timers.end(Handle(3)).is_none());
        assert_eq!((timers.next(), timers.take_due(at(4))), (Some(at(5)), None));
        let due: Vec<Due> = std::iter::from_fn(|| timers.take_due(at(6))).collect();
        assert_eq!(due, [Due::GiveUp(Handle(2)), Due::Retry]);
        assert_eq!(timers.end(Handle(2)).map(|wait| wait.admitted_at), Some(at(0)));
        assert_eq!((timers.next(), timers.waited_for()), (Some(at(7)), vec![Handle(1)]));
    }

    #[test]
    fn a_lease_is_let_go_a_while_after_its_last_use() {
        let (start, mut timers) = (Instant::now(), Timers::default());
        let at = |millis| start + Duration::from_millis(millis);
        timers.rest(true, at(0), Duration::from_millis(10));
        timers.rest(true, at(5), Duration::from_millis(10));
        assert_eq!(timers.next(), Some(at(10)), "it counts from the first moment of rest");
        timers.rest(false, at(6), Duration::from_millis(10));
        assert_eq!(timers.next(), None);
        timers.rest(true, at(7), Duration::from_millis(10));
        assert_eq!((timers.take_due(at(16)), timers.take_due(at(17))), (None, Some(Due::Close)));
    }
}
