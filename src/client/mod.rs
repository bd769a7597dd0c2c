//! Clients of a cluster. A [`Client`] sends one request at a time, and a [`SharedClient`] sends many at a time.
//!
//! Each request has a unique name. A client sends a request again under the same name until the cluster answers, and
//! the cluster applies the request only once. Reads need no log entry, and are linearizable too.

pub mod admin;
pub mod backup;
pub mod census;
pub mod change;
mod confirmation;
#[cfg(any(feature = "operator", feature = "simulator"))]
pub mod cursor;
pub mod driver;
pub mod health;
pub mod introduction;
mod links;
pub mod net;
pub mod status_client;

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::str::FromStr;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};

use smallvec::SmallVec;
use synod_base::queue_map::QueueMap;
use synod_paxos::{
    ClientId, Handle, Instance, Invariants, LeaderId, Outcome, Rejected, RequestId, Session,
    StoreFull, Term, Unknown, holds,
};
use thiserror::Error;

use self::driver::{ClientError, Driver, EndedRequest, SessionKey};
use self::net::Net;
use crate::config::ClusterConfig;
use crate::env::LONGEST;
use crate::wire::keys::Access;

/// The outcome of a read that the cluster answers only through the log.
const NO_QUERY: Outcome = Outcome::Unknown(Unknown::Forgotten);

/// A client that sends one request at a time.
///
/// A [`Client`] has no thread of its own: it sends and receives only while one of its methods runs. For many
/// requests at a time, or for async code, take a [`SharedClient`].
///
/// # Example
///
/// ```no_run
/// use std::time::Duration;
///
/// use synod::{Client, ClusterConfig, KvCommand, Outcome};
///
/// let config = ClusterConfig::from_bytes(&std::fs::read("local/cluster.toml")?)?;
/// let mut client = Client::new(&config)?;
/// let put = KvCommand::Put { key: b"colour".to_vec(), value: b"blue".to_vec() };
/// match client.propose(&put.encode()?, Duration::from_secs(5))? {
///     Outcome::Done(done) => println!("applied at {}", done.instance),
///     Outcome::Rejected(why) => println!("never applied: {why}"),
///     Outcome::Unknown(why) => println!("may be applied: {why}"),
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Client {
    driver: Driver,
    session: SessionKey,
    reads: SessionKey,
    last: Option<RequestId>,
    full: Option<StoreFull>,
}

impl Client {
    /// Creates a client of this cluster, with an id that no other client has.
    pub fn new(config: &ClusterConfig) -> Result<Self, ClientError> {
        Client::over(Arc::new(Net::new(config)?), config)
    }

    #[doc(hidden)]
    pub fn over(net: Arc<Net>, config: &ClusterConfig) -> Result<Self, ClientError> {
        let mut driver = Driver::new(net, config);
        let session = driver.new_session()?;
        let reads = driver.new_session()?;
        Ok(Client { driver, session, reads, last: None, full: None })
    }

    /// Proposes a command, and waits at most `within` for the outcome.
    pub fn propose(&mut self, command: &[u8], within: Duration) -> Result<Outcome, ClientError> {
        self.driver.net().may_send(command)?;
        let deadline = self.driver.now() + within.min(LONGEST);
        let handle = self.driver.propose(self.session, command.into(), deadline)?;
        self.wait(self.session, handle)
    }

    /// Like [`propose`](Self::propose), for a command that changes nothing. If the state machine can answer it as a
    /// [`query`](crate::StateMachine::query), it needs no log entry and no disk. It still sees all commands that were
    /// answered before. The instance and the position in its outcome are those of the next command.
    pub fn read(&mut self, command: &[u8], within: Duration) -> Result<Outcome, ClientError> {
        let now = self.driver.now();
        let deadline = now + within.min(LONGEST);
        let handle = self.driver.read(now, self.reads, command.into(), deadline)?;
        match self.wait(self.reads, handle)? {
            NO_QUERY => {
                self.propose(command, deadline.saturating_duration_since(self.driver.now()))
            }
            outcome => Ok(outcome),
        }
    }

    /// Sends an earlier request again under its old name, and returns its outcome. If the cluster has not applied the
    /// command before, it applies the command now. The cluster never applies the command twice.
    ///
    /// The request may come from another client, even from a process that has ended. The argument `command` must be the
    /// command of the earlier request. If the cluster has forgotten the request, its outcome is unknown and stays
    /// unknown.
    pub fn ask_again(
        &mut self,
        request: RequestId,
        command: &[u8],
        within: Duration,
    ) -> Result<Outcome, ClientError> {
        self.driver.net().may_send(command)?;
        let deadline = self.driver.now() + within.min(LONGEST);
        let handle = self.driver.resume(self.session, (request, command.into()), deadline)?;
        self.wait(self.session, handle)
    }

    /// Reserves a name for a new request, without sending a command.
    ///
    /// Save the name, then send the command with [`ask_again`](Self::ask_again). If this program or the cluster crashes
    /// before the outcome is known, send the command again under the same name: the cluster applies it only once. A
    /// reserved name is valid for one [`lease`](synod_paxos::Limits::lease).
    pub fn name(&mut self, within: Duration) -> Result<RequestId, ClientError> {
        self.driver.net().may(Access::Writer)?;
        let deadline = self.driver.now() + within.min(LONGEST);
        let (session, handle) = self.driver.name(deadline)?;
        loop {
            while let Some((key, named, id)) = self.driver.next_named() {
                if (key, named) == (session, handle) {
                    return Ok(id);
                }
            }
            while let Some(EndedRequest { session: key, settled, .. }) = self.driver.next_ended() {
                if let Outcome::Rejected(reason) = settled.outcome
                    && (key, settled.handle) == (session, handle)
                {
                    return Err(ClientError::Unnamed(reason));
                }
            }
            self.driver.turn(self.driver.now() + LONGEST)?;
        }
    }

    fn wait(&mut self, session: SessionKey, handle: Handle) -> Result<Outcome, ClientError> {
        (self.last, self.full) = (None, None);
        loop {
            while let Some(EndedRequest { session: key, settled, full, .. }) =
                self.driver.next_ended()
            {
                if (key, settled.handle) == (session, handle) {
                    (self.last, self.full) = (settled.id, full);
                    return Ok(settled.outcome);
                }
            }
            self.driver.turn(self.driver.now() + LONGEST)?;
        }
    }

    /// The name of the last request, or `None` if the client never sent this request. Any client can pass the name to
    /// [`ask_again`](Self::ask_again).
    pub fn last_request(&self) -> Option<RequestId> {
        self.last
    }

    /// The reason why the cluster has refused the last command, if its store is full.
    pub fn store_full(&self) -> Option<StoreFull> {
        self.full
    }

    /// The leader to which the client sends its requests.
    pub fn leader(&self) -> LeaderId {
        let session =
            if self.last.is_some_and(|id| id.is_read()) { self.reads } else { self.session };
        self.driver.session(session).map(Session::leader).unwrap_or_default()
    }

    /// Describes a process that answered at the address of a leader but is not that leader. Returns `None` if no
    /// such process has answered.
    pub fn stranger(&self) -> Option<&str> {
        self.driver.stranger()
    }

    /// Lists the configured hosts whose addresses are unknown now. Returns `None` if all addresses are known.
    pub fn without_address(&self) -> Option<String> {
        let hosts = self.driver.net().without_address();
        (!hosts.is_empty()).then(|| format!("no address is known of {}", hosts.join(", ")))
    }
}

/// The name of a request as text, so that people and scripts can send the request again.
///
/// The name of a request has three parts: the first instance of the client's lease, the client's number in hexadecimal,
/// and the sequence number of the request, such as `120-4f3a9c…-0`. Only the exact printed form of a name can be
/// parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestName(pub RequestId);

/// The error for a text that is not the name of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "no name of a request: it is as it was printed, such as 120-4f3a9c0b7d21e8564f3a9c0b7d21e856-0"
)]
pub struct NoRequestName;

impl fmt::Display for RequestName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RequestId { client: ClientId { lease_start, number }, sequence } = self.0;
        write!(f, "{lease_start}-{number:032x}-{sequence}")
    }
}

impl FromStr for RequestName {
    type Err = NoRequestName;

    fn from_str(text: &str) -> Result<Self, NoRequestName> {
        let read = || {
            let (lease_start, rest) = text.split_once('-')?;
            let (number, sequence) = rest.split_once('-')?;
            let lease_start = Instance(lease_start.parse().ok()?);
            let number = u128::from_str_radix(number, 16).ok()?;
            let client = ClientId { lease_start, number };
            Some(RequestName(RequestId { client, sequence: sequence.parse().ok()? }))
        };
        // A name with a digit missing would be the name of another request.
        read().filter(|name| name.to_string() == text).ok_or(NoRequestName)
    }
}

/// The maximum number of requests of a [`SharedClient`] that have no outcome yet.
pub const MOST_REQUESTS: usize = 8192;

/// The maximum total size of the commands that have no outcome yet, in bytes.
pub const MOST_BYTES: usize = 32 << 20;

/// A debug build checks the invariants of a [`SharedClient`] while it has at most this many requests under way.
const MAX_CHECKED: usize = 16;

/// The longest time for which requests gather. The system may round it up to a few milliseconds.
const GATHER: Duration = Duration::from_millis(1);

/// A client that many threads and tasks can share. All clones of a shared client are the same client.
///
/// ```no_run
/// # use std::time::Duration;
/// # use synod::{ClusterConfig, Outcome, SharedClient};
/// # async fn ask(config: ClusterConfig) -> Result<(), Box<dyn std::error::Error>> {
/// let (client, within) = (SharedClient::new(&config)?, Duration::from_secs(5));
/// let (first, second) = (client.submit(b"one", within)?, client.submit(b"two", within)?);
/// assert!(matches!(first.await, Outcome::Done(_))); // a task awaits it
/// assert!(matches!(second.wait(), Outcome::Done(_))); // a thread waits for it
/// # Ok(())
/// # }
/// ```
///
/// A shared client sends its requests from a thread of its own, which ends once the last clone is dropped and every
/// request has its outcome. Every request gets its outcome by its deadline.
#[derive(Clone, Debug)]
pub struct SharedClient(Arc<Owner>);

/// Closes the queue of requests when the last clone of the client is dropped.
#[derive(Debug)]
struct Owner(Arc<Queue>);

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.state().is_closed = true;
        self.0.net.wake();
    }
}

/// The queue of requests that the client's thread has not taken yet.
#[derive(Debug)]
struct Queue {
    net: Arc<Net>,
    state: Mutex<QueueState>,
}

#[derive(Debug, Default)]
struct QueueState {
    submissions: VecDeque<Submission>,
    /// The number of requests without an outcome, including those that the client's thread has already taken from the
    /// queue.
    requests: usize,
    /// The total size of the commands that have no outcome yet, in bytes.
    bytes: usize,
    /// True if the client's thread will soon look at the queue without another wake-up.
    is_woken: bool,
    /// See [`SharedClient::gather`].
    gathers: bool,
    /// True once the last clone of the client is dropped.
    is_closed: bool,
    /// The error that ended the client's thread.
    failure: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// With a term, the command is conditional.
    New(Option<Term>),
    /// The request was sent before under this name.
    Again(RequestId),
    Read,
}

#[derive(Debug)]
struct Submission {
    kind: Kind,
    command: Arc<[u8]>,
    deadline: Instant,
    settler: Settler,
}

impl SharedClient {
    /// Creates a client of this cluster, with an id that no other client has.
    pub fn new(config: &ClusterConfig) -> Result<Self, ClientError> {
        SharedClient::over(Arc::new(Net::wakeable(config)?), config)
    }

    pub(crate) fn over(net: Arc<Net>, config: &ClusterConfig) -> Result<Self, ClientError> {
        let mut driver = Driver::new(Arc::clone(&net), config);
        let session = driver.new_session()?;
        let queue = Arc::new(Queue { net, state: Mutex::default() });
        let reads = driver.new_session()?;
        let worker = Worker {
            driver,
            session,
            reads,
            queue: Arc::clone(&queue),
            submissions: VecDeque::new(),
            waiting: QueueMap::default(),
            deadlines: BTreeSet::new(),
        };
        thread::Builder::new().name("synod-client".to_owned()).spawn(move || worker.run())?;
        Ok(SharedClient(Arc::new(Owner(queue))))
    }

    /// Lets new requests wait for the next answer while others are open, as in Nagle's algorithm. Requests that trickle
    /// in then share datagrams, blocks and syncs, which helps a server with many clients. A request waits for a few
    /// milliseconds at most, and not at all if it is alone.
    pub fn gather(&self) {
        self.0.0.state().gathers = true;
    }

    /// Proposes a command without waiting for the outcome. The returned [`Pending`] gets the outcome after the time
    /// `within` at the latest.
    ///
    /// If this method returns an error, the cluster never applies the command. The method returns an error if
    /// [`MOST_REQUESTS`] requests have no outcome yet, if the commands of these requests have [`MOST_BYTES`] bytes in
    /// total, or if the network has failed for good.
    pub fn submit(&self, command: &[u8], within: Duration) -> Result<Pending, ClientError> {
        self.0.0.submit(Kind::New(None), command, within)
    }

    /// Like [`submit`](Self::submit), for a command that is applied only while `term` is the last one in the log. Otherwise
    /// it is [`Rejected::Deposed`]. So no command of a primary's term is applied after one of a later term.
    ///
    /// The term comes from an [`Event`](crate::Event). [`ask_again`](Self::ask_again) cannot repeat such a request.
    pub fn submit_in(
        &self,
        term: Term,
        command: &[u8],
        within: Duration,
    ) -> Result<Pending, ClientError> {
        self.0.0.submit(Kind::New(Some(term)), command, within)
    }

    /// Like [`submit`](Self::submit), for a command that changes nothing: see [`Client::read`].
    pub fn read(&self, command: &[u8], within: Duration) -> Result<Pending, ClientError> {
        self.0.0.submit(Kind::Read, command, within)
    }

    /// Sends an earlier request again under its old name, like [`Client::ask_again`]. [`Pending::request`] and
    /// [`Client::name`] return the names of requests.
    pub fn ask_again(
        &self,
        request: RequestId,
        command: &[u8],
        within: Duration,
    ) -> Result<Pending, ClientError> {
        self.0.0.submit(Kind::Again(request), command, within)
    }
}

impl Queue {
    fn state(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn submit(&self, kind: Kind, command: &[u8], within: Duration) -> Result<Pending, ClientError> {
        if kind != Kind::Read {
            self.net.may_send(command)?;
        }
        let deadline = self.net.now() + within.min(LONGEST);
        let (settler, pending) = request();
        let mut state = self.state();
        if let Some(reason) = &state.failure {
            return Err(ClientError::Ended(reason.clone()));
        }
        if state.requests >= MOST_REQUESTS || state.bytes + command.len() > MOST_BYTES {
            return Err(ClientError::Full { requests: state.requests, bytes: state.bytes });
        }
        state.requests += 1;
        state.bytes += command.len();
        state.submissions.push_back(Submission {
            kind,
            command: command.into(),
            deadline,
            settler,
        });
        let is_woken = std::mem::replace(&mut state.is_woken, true);
        drop(state);
        if !is_woken {
            self.net.wake();
        }
        Ok(pending)
    }

    /// Moves the queued requests to `submissions`. Returns whether no more requests will follow, and whether they will
    /// gather without waking the client's thread.
    fn take(&self, submissions: &mut VecDeque<Submission>) -> (bool, bool) {
        let mut state = self.state();
        submissions.append(&mut state.submissions);
        state.is_woken = state.gathers && state.requests > 0;
        (state.is_closed, state.is_woken)
    }

    /// Frees the capacity that a finished request held, given the size of its command in bytes.
    fn release(&self, bytes: usize) {
        let mut state = self.state();
        state.requests = state.requests.saturating_sub(1);
        state.bytes = state.bytes.saturating_sub(bytes);
    }
}

struct Worker {
    driver: Driver,
    session: SessionKey,
    reads: SessionKey,
    queue: Arc<Queue>,
    submissions: VecDeque<Submission>,
    /// For each request, the callers that wait for its outcome. A request has several callers if it was submitted again
    /// before its outcome was known.
    waiting: QueueMap<(SessionKey, Handle), SmallVec<Submission, 1>>,
    /// The deadlines of all callers that have submitted an earlier request again. The driver repeats a request until
    /// the last deadline of its callers.
    deadlines: BTreeSet<(Instant, Handle)>,
}

/// If the thread panics, say in the waker of a task, no request is left without an outcome.
impl Drop for Worker {
    fn drop(&mut self) {
        self.queue.state().failure.get_or_insert_with(|| "its thread has panicked".to_owned());
        self.queue.take(&mut self.submissions);
    }
}

impl Worker {
    fn run(mut self) {
        if let Err(error) = self.work() {
            tracing::error!(%error, "a shared client ends");
            self.queue.state().failure = Some(error.to_string());
            self.queue.take(&mut self.submissions);
            for Submission { settler, .. } in self.submissions.drain(..) {
                settler.settle(None, Outcome::Rejected(Rejected::Unreachable));
            }
            if let Err(error) = self.driver.give_up() {
                tracing::debug!(%error, "some outcomes stay unknown");
            }
            self.settle();
        }
    }

    /// Sends requests and receives answers until the queue is closed and each request has its outcome.
    fn work(&mut self) -> Result<(), ClientError> {
        loop {
            let (is_closed, gathers) = self.queue.take(&mut self.submissions);
            let now = self.driver.now();
            while let Some(submission) = self.submissions.pop_front() {
                self.ask(submission, now)?;
            }
            if is_closed && self.waiting.is_empty() {
                return Ok(());
            }
            let until = now + if gathers { GATHER } else { LONGEST };
            self.driver.turn(self.deadlines.first().map_or(until, |(at, _)| until.min(*at)))?;
            self.settle();
            self.expire();
            // The check takes as long as there are requests, and a leak is still there when few are left.
            if self.waiting.len() <= MAX_CHECKED {
                debug_assert_eq!(self.invariants(), Ok(()));
            }
        }
    }

    /// Checks that the queue counts exactly the requests that have no outcome.
    fn invariants(&self) -> Invariants {
        let state = self.queue.state();
        let taken = self.waiting.values().flatten().chain(&self.submissions);
        let mut requests = 0;
        let mut bytes = 0;
        for submission in taken.chain(&state.submissions) {
            requests += 1;
            bytes += submission.command.len();
        }
        holds((requests, bytes) == (state.requests, state.bytes), "requests are miscounted")?;
        holds(requests <= MOST_REQUESTS && bytes <= MOST_BYTES, "too many requests are taken")?;
        drop(state);
        self.driver.invariants()
    }

    fn ask(&mut self, submission: Submission, now: Instant) -> Result<(), ClientError> {
        let (command, deadline) = (Arc::clone(&submission.command), submission.deadline);
        let request = match submission.kind {
            Kind::New(term) => {
                (self.session, self.driver.propose_at(now, self.session, term, command, deadline)?)
            }
            Kind::Read => (self.reads, self.driver.read(now, self.reads, command, deadline)?),
            Kind::Again(id) => {
                let handle = self.driver.resume(self.session, (id, command), deadline)?;
                self.deadlines.insert((deadline, handle));
                (self.session, handle)
            }
        };
        let mut callers = self.waiting.remove(&request).unwrap_or_default();
        callers.push(submission);
        self.waiting.insert(request, callers);
        Ok(())
    }

    /// Reports all outcomes that are known by now.
    fn settle(&mut self) {
        while let Some(EndedRequest { session, settled, full, .. }) = self.driver.next_ended() {
            for caller in self.waiting.remove(&(session, settled.handle)).unwrap_or_default() {
                match caller.kind {
                    Kind::Read if settled.outcome == NO_QUERY => {
                        self.submissions.push_back(Submission { kind: Kind::New(None), ..caller });
                        continue;
                    }
                    Kind::Again(_) => _ = self.deadlines.remove(&(caller.deadline, settled.handle)),
                    Kind::Read | Kind::New(_) => {}
                }
                self.queue.release(caller.command.len());
                if full.is_some() {
                    caller.settler.0.state().full = full;
                }
                caller.settler.settle(settled.id, settled.outcome.clone());
            }
        }
    }

    /// Reports an unknown outcome to the callers whose deadlines have passed, even if other callers still wait for the
    /// same request.
    fn expire(&mut self) {
        let now = self.driver.now();
        while let Some((at, handle)) = self.deadlines.first().copied()
            && at <= now
        {
            self.deadlines.pop_first();
            let Some(callers) = self.waiting.get_mut(&(self.session, handle)) else { continue };
            while let Some(late) = callers.iter().position(|caller| caller.deadline <= now) {
                let caller = callers.remove(late);
                self.queue.release(caller.command.len());
                let id = if let Kind::Again(id) = caller.kind { Some(id) } else { None };
                caller.settler.settle(id, Outcome::Unknown(Unknown::Silence));
            }
        }
    }
}

/// A request of a [`SharedClient`] whose outcome may not be known yet.
///
/// A thread can wait for the outcome with [`wait`](Pending::wait), and a task with `.await` under any async runtime.
/// Dropping this value does not cancel the request.
#[derive(Debug)]
#[must_use = "the outcome is lost if this is dropped"]
pub struct Pending(Arc<Slot>);

/// Holds the outcome of a request, and wakes all threads and tasks that wait for the outcome.
#[derive(Debug, Default)]
struct Slot {
    state: Mutex<SlotState>,
    has_ended: Condvar,
}

#[derive(Debug, Default)]
struct SlotState {
    end: Option<(Option<RequestId>, Outcome)>,
    full: Option<StoreFull>,
    waker: Option<Waker>,
    /// True if a thread waits. Notifying costs a system call even if none does.
    has_sleeper: bool,
}

impl Slot {
    fn state(&self) -> MutexGuard<'_, SlotState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn settle(&self, id: Option<RequestId>, outcome: Outcome) {
        let mut state = self.state();
        if state.end.is_none() {
            state.end = Some((id, outcome));
            let (waker, has_sleeper) = (state.waker.take(), state.has_sleeper);
            drop(state);
            if has_sleeper {
                self.has_ended.notify_all();
            }
            waker.into_iter().for_each(Waker::wake);
        }
    }
}

/// The side of a request that reports the outcome. If a settler is dropped without a report, the outcome is unknown.
#[derive(Debug)]
struct Settler(Arc<Slot>);

impl Settler {
    fn settle(self, id: Option<RequestId>, outcome: Outcome) {
        self.0.settle(id, outcome);
    }
}

impl Drop for Settler {
    fn drop(&mut self) {
        self.0.settle(None, Outcome::Unknown(Unknown::Silence));
    }
}

/// Creates the two sides of a request: one reports the outcome, and the other waits for it.
fn request() -> (Settler, Pending) {
    let slot = Arc::new(Slot::default());
    (Settler(Arc::clone(&slot)), Pending(slot))
}

impl Pending {
    /// Blocks until the outcome is known, or until the deadline of the request.
    pub fn wait(&self) -> Outcome {
        let mut state = self.0.state();
        loop {
            match &state.end {
                Some((_, outcome)) => return outcome.clone(),
                None => {
                    state.has_sleeper = true;
                    let waited = self.0.has_ended.wait(state);
                    state = waited.unwrap_or_else(PoisonError::into_inner);
                }
            }
        }
    }

    /// The reason why the cluster has refused the command, if its store is full.
    pub fn store_full(&self) -> Option<StoreFull> {
        self.0.state().full
    }

    /// The name of the request, under which any client can send the request again. Returns `None` if the outcome is not
    /// known yet, or if the client never sent the request.
    pub fn request(&self) -> Option<RequestId> {
        self.0.state().end.as_ref().and_then(|(id, _)| *id)
    }
}

impl Future for Pending {
    type Output = Outcome;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Outcome> {
        let mut state = self.0.state();
        if let Some((_, outcome)) = &state.end {
            return Poll::Ready(outcome.clone());
        }
        match &mut state.waker {
            Some(waker) => waker.clone_from(context.waker()),
            None => state.waker = Some(context.waker().clone()),
        }
        Poll::Pending
    }
}

#[cfg_attr(test, allow(dead_code, reason = "`tests/library` uses it"))]
impl SharedClient {
    /// A weak reference that can no longer be upgraded once the client's thread has ended.
    #[doc(hidden)]
    pub fn thread(&self) -> std::sync::Weak<impl Sized + use<>> {
        Arc::downgrade(&self.0.0)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn poll(pending: &mut Pending, count: &Arc<Count>) -> Poll<Outcome> {
        Pin::new(pending).poll(&mut Context::from_waker(&Waker::from(Arc::clone(count))))
    }

    #[test]
    fn only_the_task_that_polled_last_is_woken_and_once() {
        let (settler, mut pending) = request();
        let (first, last) = (Arc::new(Count::default()), Arc::new(Count::default()));
        assert!(poll(&mut pending, &first).is_pending() && poll(&mut pending, &last).is_pending());
        assert_eq!(pending.request(), None);
        let outcome = Outcome::Rejected(Rejected::TooLarge);
        settler.settle(Some(RequestId::default()), outcome.clone());
        let woken = [&first, &last].map(|count| count.0.load(Ordering::SeqCst));
        assert_eq!(woken, [0, 1]);
        assert_eq!(poll(&mut pending, &first), Poll::Ready(outcome.clone()));
        assert_eq!((pending.wait(), pending.request()), (outcome, Some(RequestId::default())));
    }

    #[test]
    fn an_outcome_that_nobody_will_ever_tell_is_unknown() {
        let (settler, pending) = request();
        drop(settler);
        assert_eq!(pending.wait(), Outcome::Unknown(Unknown::Silence));
    }

    #[test]
    fn no_request_waits_for_a_thread_that_has_panicked() {
        struct Panics;
        impl Wake for Panics {
            fn wake(self: Arc<Self>) {
                panic!("a fault of the caller");
            }
        }
        let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let file = ClusterConfig::sample("silent", 1, silent.local_addr().unwrap().port());
        let client = SharedClient::new(&file.unwrap().parse().unwrap()).unwrap();
        let (other, waker) = (client.read(b"", LONGEST).unwrap(), Waker::from(Arc::new(Panics)));
        let submit = || client.read(b"", Duration::from_millis(5)).unwrap();
        while Pin::new(&mut submit()).poll(&mut Context::from_waker(&waker)).is_ready() {}
        assert_eq!(other.wait(), Outcome::Unknown(Unknown::Silence));
        assert_matches!(client.read(b"", LONGEST), Err(ClientError::Ended(_)));
    }

    #[test]
    fn names_are_read_as_they_are_written_and_nothing_else_is() {
        for (lease_start, number, sequence) in
            [(0, 0, 0), (120, 0x4f3a, 7), (u64::MAX, !0, u64::MAX)]
        {
            let client = ClientId { lease_start: Instance(lease_start), number };
            let name = RequestName(RequestId { client, sequence });
            assert_eq!(name.to_string().parse(), Ok(name));
        }
        let number = "00000000000000000000000000004f3a";
        assert!(format!("1-{number}-0").parse::<RequestName>().is_ok());
        let bad = [
            "", "1", "1-4f3a-0", "C5#0", "+1-{}-0", "1-{}-", "1-{}0-0", "1-{}-0-0", "01-{}-0",
            " 1-{}-0",
        ];
        for text in bad.map(|bad| bad.replace("{}", number)) {
            assert_eq!(text.parse::<RequestName>(), Err(NoRequestName), "{text}");
        }
    }
}
