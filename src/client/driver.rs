//! Connects client sessions to the network.
//!
//! Any number of sessions share one socket. The driver sends the messages of all sessions, passes answers to them, runs
//! their timers, and reports the outcomes.
//!
//! One thread calls [`turn`](Driver::turn) in a loop. The driver sends and receives only while [`turn`](Driver::turn)
//! runs.
//!
//! **Architecture invariant: only [`Session`] decides what a client concludes from an answer or from silence.** The
//! driver only measures how long it has waited, so the model checks the logic of `synod put`.

mod invariants;
mod retry_timeout;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use thiserror::Error;

use self::retry_timeout::{RetryTimeout, SHORTEST_RETRY};
use super::net::{Inbox, Net};
use crate::config::ClusterConfig;
use crate::env::buggify::{Limit, Site};
use crate::membership::party::Party;
use crate::paxos::{
    Asking, Handle, LeaderId, Message, Outcome, PieceSettings, Refusal, Rejected, RequestId,
    Session, Settled, StoreFull,
};
use crate::queue_map::QueueMap;
use crate::table::Table;
use crate::wire::notice::Notice;
use crate::wire::{Frame, Kind, Opened, Width, WireError};

/// The idle time after which a session gives up its lease. A request sent under an expired lease has an unknown
/// outcome. An idle session gives up its lease before the lease can expire: a lease lasts 30 seconds, unless other
/// clients fill the leaders' memory. A new lease costs one round trip.
const IDLE: Limit<Duration> =
    Limit::new(Duration::from_secs(1), Site::ShortIdleness, Duration::from_millis(1));

/// See [`PieceSettings::at_once`].
const PIECES_AT_ONCE: Limit = Limit::new(PieceSettings::USUAL.at_once, Site::OnePiece, 1);

/// After a retry, frames are [narrow](Width) for this time, because the network may lose datagrams.
const WARY: Duration = Duration::from_secs(2);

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
pub(crate) struct SessionKey(usize);

/// A request with its outcome.
#[derive(Debug)]
pub(crate) struct EndedRequest {
    pub(crate) session: SessionKey,
    pub(crate) settled: Settled,
    /// The time from the proposal of the command to its outcome.
    pub(crate) took: Duration,
    /// The reason why the command was refused, if the store is full.
    pub(crate) full: Option<StoreFull>,
}

/// Client sessions that share one socket.
#[derive(Debug)]
pub(crate) struct Driver {
    net: Arc<Net>,
    inbox: Inbox,
    retry_timeout: RetryTimeout,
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
    frames: OpenFrames,
    /// The time from which frames are wide again.
    wary_until: Option<Instant>,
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

impl Driver {
    pub(crate) fn new(net: Arc<Net>, config: &ClusterConfig) -> Self {
        let least = config.timing.retry.as_ref().map_or(Duration::from_millis(100), |r| r.start);
        let retry_timeout = RetryTimeout::new(least, net.now());
        Driver {
            net,
            inbox: Inbox::default(),
            retry_timeout,
            window: config.limits.client_window,
            sessions: Vec::new(),
            numbers: Table::default(),
            resumed: BTreeMap::new(),
            alarms: BTreeSet::new(),
            frames: OpenFrames::default(),
            wary_until: None,
            ended: VecDeque::new(),
            named: VecDeque::new(),
            naming: Vec::new(),
            stranger: None,
            asking: Asking::default(),
        }
    }

    /// Opens a session for a new client. The session sends its first request to the first leader with a known address.
    pub(crate) fn new_session(&mut self) -> io::Result<SessionKey> {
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
        let buggify = self.net.environment().buggify();
        let pieces = PieceSettings {
            at_once: buggify.limit(PIECES_AT_ONCE),
            loses_pieces: buggify.has(Site::LostPieces),
        };
        Ok(Session::new(number, first, leaders, self.window).with_piece_settings(pieces))
    }

    /// The session with this key. Returns `None` if the key belongs to another driver.
    pub(crate) fn session(&self, key: SessionKey) -> Option<&Session> {
        self.sessions.get(key.0).map(|driven| &driven.session)
    }

    pub(crate) fn stranger(&self) -> Option<&str> {
        self.stranger.as_deref()
    }

    pub(crate) fn net(&self) -> &Net {
        &self.net
    }

    pub(crate) fn now(&self) -> Instant {
        self.net.now()
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.alarms.first().map(|(at, _)| *at)
    }

    /// Proposes a command in a session. At the deadline, the session gives up the request.
    pub(crate) fn propose(
        &mut self,
        key: SessionKey,
        payload: Arc<[u8]>,
        deadline: Instant,
    ) -> Result<Handle, ClientError> {
        self.propose_at(self.now(), key, payload, deadline)
    }

    /// Like [`propose`](Self::propose), for callers that read the clock once for many commands.
    pub(crate) fn propose_at(
        &mut self,
        now: Instant,
        key: SessionKey,
        payload: Arc<[u8]>,
        deadline: Instant,
    ) -> Result<Handle, ClientError> {
        // An idle session gives up its old lease before it sends the command.
        if self.sessions.get(key.0).is_some_and(|driven| driven.alarm.is_some_and(|at| at <= now)) {
            self.run_timers()?;
        }
        self.begin(key, now, deadline, |session, asking| session.propose(payload, asking))
    }

    /// Sends a read, in a session that proposes nothing.
    pub(crate) fn read(
        &mut self,
        now: Instant,
        key: SessionKey,
        query: Arc<[u8]>,
        deadline: Instant,
    ) -> Result<Handle, ClientError> {
        self.begin(key, now, deadline, |session, asking| session.read(query, asking))
    }

    /// Sends a request of an earlier client again, under the old name of the request. If this session is already
    /// waiting for the answer to the request, the handle is that of the waiting request, and the later deadline counts.
    pub(crate) fn resume(
        &mut self,
        key: SessionKey,
        (id, payload): (RequestId, Arc<[u8]>),
        deadline: Instant,
    ) -> Result<Handle, ClientError> {
        let now = self.run_timers()?;
        self.begin(key, now, deadline, |session, asking| session.resume(id, payload, asking))
    }

    /// Starts to reserve a name for a new request, and returns the session that reserves the name. If the session has
    /// no name by the deadline, it gives up and reports an outcome instead.
    ///
    /// Each new request acknowledges the client's earlier requests, and the cluster then forgets their answers. So each
    /// reserved name gets its own client, and no later request can acknowledge it.
    pub(crate) fn name(&mut self, deadline: Instant) -> Result<(SessionKey, Handle), ClientError> {
        let (key, now) = (self.naming_session()?, self.now());
        Ok((key, self.begin(key, now, deadline, |session, asking| session.name(asking))?))
    }

    /// Lets a session begin a request, which is given up at the deadline.
    #[inline]
    fn begin(
        &mut self,
        key: SessionKey,
        now: Instant,
        deadline: Instant,
        request: impl FnOnce(&mut Session, &mut Asking) -> Handle,
    ) -> Result<Handle, ClientError> {
        let mut handle = Handle(0);
        self.step(key, now, |session, asking| {
            handle = request(session, asking);
            Some((handle, deadline))
        })?;
        Ok(handle)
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

    pub(crate) fn give_up(&mut self) -> Result<(), ClientError> {
        let now = self.now();
        for key in (0..self.sessions.len()).map(SessionKey) {
            let waited_for = self.sessions.get(key.0).map(|driven| driven.timers.waited_for());
            for handle in waited_for.unwrap_or_default() {
                self.on_due(key, now, Due::GiveUp(handle))?;
            }
        }
        Ok(())
    }

    /// The next request whose outcome is known, in the order in which outcomes arrived.
    pub(crate) fn next_ended(&mut self) -> Option<EndedRequest> {
        self.ended.pop_front()
    }

    /// Sends the queued messages, waits for one datagram until the time `until`, and runs the timers that are due. If a
    /// request already has its outcome, the driver does not wait for a datagram.
    pub(crate) fn turn(&mut self, until: Instant) -> Result<(), ClientError> {
        let now = self.run_timers()?;
        self.flush(now);
        if !self.ended.is_empty() || !self.named.is_empty() {
            return Ok(());
        }
        let until = self.deadline().map_or(until, |at| until.min(at));
        if let Some(datagram) = self.net.receive_once(&mut self.inbox, until)? {
            self.on_datagram(&datagram.opened())?;
        }
        self.run_timers().map(drop)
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
        if opened.kind == Kind::Gossip
            && let Ok(gossip) = opened.message()
        {
            self.net.follow(&gossip);
            let leaders = self.net.leaders();
            self.sessions.iter_mut().for_each(|driven| driven.session.set_leaders(leaders));
            // The next frames need a new header.
            self.flush(now);
            self.frames = OpenFrames::default();
        }
        for message in opened.messages().unwrap_or_default() {
            let Some(key) = self.session_for(&message) else { continue };
            let full = match &message {
                Message::Refused { reason: Refusal::StoreFull(full), .. } => Some(*full),
                _ => None,
            };
            let ended = self.ended.len();
            self.step(key, now, |session, asking| {
                session.on_message(from, message, asking);
                None
            })?;
            if full.is_some() {
                self.ended.iter_mut().skip(ended).for_each(|ended| ended.full = full);
            }
        }
        Ok(())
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
    fn step(
        &mut self,
        key: SessionKey,
        now: Instant,
        input: impl FnOnce(&mut Session, &mut Asking<'_>) -> Option<(Handle, Instant)>,
    ) -> Result<(), ClientError> {
        let Some(driven) = self.sessions.get_mut(key.0) else { return Ok(()) };
        let (was_idle, asking) = (driven.session.is_idle(), &mut self.asking);
        if let Some((handle, deadline)) = input(&mut driven.session, asking) {
            driven.timers.wait(handle, now, deadline);
            if was_idle {
                self.retry_timeout.expire(now);
            }
        }
        let is_sent_again = !was_idle && !asking.sends.is_empty();
        let width = if self.wary_until.is_some() { Width::Narrow } else { Width::Wide };
        let queued = asking.sends.iter().try_for_each(|(leader, message)| {
            if let Message::Request(command) = message
                && command.id.client.number != driven.session.number()
            {
                self.resumed.insert(command.id, key);
            }
            self.frames.push(&self.net, key, *leader, message, width)
        });
        asking.sends.clear();
        queued?;
        asking.settled.reverse();
        while let Some(settled) = asking.settled.pop() {
            let since = driven.timers.end(settled.handle).unwrap_or(now);
            let took = now.saturating_duration_since(since);
            if let Outcome::Done(_) = &settled.outcome {
                self.retry_timeout.observe(took, since, now);
            }
            if !self.resumed.is_empty() {
                settled.id.and_then(|id| self.resumed.remove(&id));
            }
            self.ended.push_back(EndedRequest { session: key, settled, took, full: None });
        }
        for (handle, id) in asking.named.iter().copied() {
            driven.timers.end(handle);
            self.named.push_back((key, handle, id));
        }
        asking.named.clear();
        if let Some(is_set) = asking.retry.take() {
            let wait = || match driven.is_cut_off {
                true => self.retry_timeout.if_unreachable(),
                false if self.net.environment().happens(Site::HastyRetries, 0.25) => SHORTEST_RETRY,
                false => self.retry_timeout.until_retry(is_sent_again),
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

    fn arm(&mut self, key: SessionKey) {
        let Some(driven) = self.sessions.get_mut(key.0) else { return };
        let Some(next) = driven.timers.next() else { return };
        if driven.alarm.is_none_or(|alarm| next < alarm) {
            let before = driven.alarm.replace(next);
            before.map(|before| self.alarms.remove(&(before, key)));
            self.alarms.insert((next, key));
        }
    }

    /// Runs all timers that are due. Returns the current time, so that callers need not read the clock again.
    fn run_timers(&mut self) -> Result<Instant, ClientError> {
        let now = self.now();
        self.wary_until.take_if(|until| *until <= now);
        while let Some((at, key)) = self.alarms.first().copied()
            && at <= now
        {
            self.alarms.pop_first();
            while let Some(driven) = self.sessions.get_mut(key.0)
                && let Some(due) = driven.timers.take_due(now)
            {
                self.on_due(key, now, due)?;
            }
            if let Some(driven) = self.sessions.get_mut(key.0) {
                driven.alarm.take().map(|alarm| self.alarms.remove(&(alarm, key)));
            }
            self.arm(key);
        }
        Ok(now)
    }

    fn on_due(&mut self, key: SessionKey, now: Instant, due: Due) -> Result<(), ClientError> {
        if due == Due::Retry {
            self.wary_until = Some(now + WARY);
        }
        self.step(key, now, |session, asking| {
            match due {
                Due::Retry => session.on_retry(asking),
                Due::GiveUp(handle) => session.give_up(handle, asking),
                Due::Close => session.close(asking),
            }
            None
        })
    }

    /// Sends all queued messages. If a leader cannot be reached, the sessions with messages to this leader retry soon.
    fn flush(&mut self, now: Instant) {
        let mut cut_off = Vec::new();
        let (sessions, retry_timeout) = (&mut self.sessions, &self.retry_timeout);
        self.frames.flush(&self.net, |key, is_sent| {
            let Some(driven) = sessions.get_mut(key.0) else { return };
            match (std::mem::replace(&mut driven.is_cut_off, !is_sent), is_sent) {
                (_, false) => {
                    driven.timers.hurry(now + retry_timeout.if_unreachable());
                    cut_off.push(key);
                }
                (true, true) => driven.timers.postpone(now + retry_timeout.until_retry(true)),
                (false, true) => {}
            }
        });
        cut_off.into_iter().for_each(|key| self.arm(key));
    }
}

/// Messages that wait to be sent, collected in one frame for each leader.
#[derive(Debug, Default)]
struct OpenFrames(BTreeMap<LeaderId, Outgoing>);

#[derive(Debug)]
struct Outgoing {
    frame: Frame,
    /// The sessions whose messages are in the frame.
    from: Vec<SessionKey>,
    /// False if the operating system refused to send a frame to this leader.
    is_sent: bool,
}

impl OpenFrames {
    /// Adds a message to the leader's frame, and sends the frame if it is full.
    fn push(
        &mut self,
        net: &Net,
        from: SessionKey,
        leader: LeaderId,
        message: &Message,
        width: Width,
    ) -> Result<(), WireError> {
        let to = Party::Leader(leader);
        let new = || Outgoing {
            frame: Frame::new(net.header(to), net.bundle(width)),
            from: Vec::new(),
            is_sent: true,
        };
        let outgoing = self.0.entry(leader).or_insert_with(new);
        outgoing.from.push(from);
        outgoing.frame.set_bundle(net.bundle(width));
        if let Some(full) = outgoing.frame.push(message)? {
            outgoing.is_sent &= net.send(to, &full);
        }
        Ok(())
    }

    /// Sends the frames to all leaders. Calls `sent` for each session with a message in these frames. The second
    /// argument of `sent` is false if the operating system refused to send a frame to the session's leader.
    fn flush(&mut self, net: &Net, mut sent: impl FnMut(SessionKey, bool)) {
        for (leader, Outgoing { frame, from, is_sent }) in &mut self.0 {
            if let Some(bytes) = frame.finish() {
                *is_sent &= net.send(Party::Leader(*leader), &bytes);
            }
            from.drain(..).for_each(|session| sent(session, *is_sent));
            *is_sent = true;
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
    /// Invariant: this set contains exactly the deadlines in `waits`, sorted by time.
    deadlines: QueueMap<(Instant, Handle), ()>,
    /// The requests of the session that have no outcome yet.
    waits: QueueMap<Handle, Wait>,
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    since: Instant,
    deadline: Instant,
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

    /// Records the start and the deadline of a request. If the request is already waiting, because it was submitted
    /// again, its start stays the same, and the later deadline counts.
    fn wait(&mut self, handle: Handle, since: Instant, deadline: Instant) {
        let (since, deadline) = match self.waits.get(&handle).copied() {
            Some(before) => (self.end(handle).unwrap_or(since), before.deadline.max(deadline)),
            None => (since, deadline),
        };
        self.waits.insert(handle, Wait { since, deadline });
        self.deadlines.insert((deadline, handle), ());
    }

    /// Removes a request from the timers, and returns the time at which the request started.
    fn end(&mut self, handle: Handle) -> Option<Instant> {
        let Wait { since, deadline } = self.waits.remove(&handle)?;
        self.deadlines.remove(&(deadline, handle));
        Some(since)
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
            self.end(handle);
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
        timers.wait(Handle(1), at(0), at(7));
        timers.wait(Handle(2), at(0), at(4));
        timers.wait(Handle(2), at(3), at(6));
        timers.wait(Handle(2), at(3), at(5));
        timers.wait(Handle(3), at(0), at(1));
        assert_eq!(timers.end(Handle(3)), Some(at(0)));
        assert_eq!(timers.end(Handle(3)), None);
        assert_eq!((timers.next(), timers.take_due(at(4))), (Some(at(5)), None));
        let due: Vec<Due> = std::iter::from_fn(|| timers.take_due(at(6))).collect();
        assert_eq!(due, [Due::GiveUp(Handle(2)), Due::Retry]);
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
