//! Lets the application that embeds a member read that member's state machine directly.
//!
//! A **reader** is a handle that the application holds. It places an **order** (a request for a read-only view of the
//! state machine) at the [`Desk`], a queue that the leader's thread empties. Orders that the leader fills together
//! share one view. An order with a [`Visitor`] gets no view: the visitor reads the state on the leader's thread, so a state
//! in memory is not cloned.
//!
//! For a linearizable view, this service submits a [local read](synod_paxos::leader::local_reads), which works like
//! Raft's ReadIndex. One local read is in flight at a time, and it serves all orders that were placed before it began.
//!
//! The primary announces commits at once only to followers that have lately sent it a read. So while a follower has
//! readers, it also submits a local read now and then without any order.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use synod_paxos::machine::AnyView;
use synod_paxos::{
    AnyStateMachine, Ballot, Command, Context, Instance, Invariants, RequestId, Stance, holds,
};

use crate::env::bell::wake;
use crate::env::buggify::{Limit, Site};
use crate::host::events::Said;
use crate::host::outbox::{Input, Outbox};
use crate::host::view::{Soundness, View};
use crate::storage::disk_machine::{OnDisk, Place};

/// An unanswered local read (like Raft's ReadIndex request) is first retried after this timeout. The timeout doubles
/// with each retry.
const FIRST_RETRY_TIMEOUT: Limit<Duration> =
    Limit::new(Duration::from_millis(50), Site::HastyReaders, Duration::from_millis(1));

/// The longest time between two retries of an unanswered local read (like Raft's ReadIndex request).
const MAX_RETRY_TIMEOUT: Duration = Duration::from_millis(800);

/// Spaces out the sweeps that drop abandoned read requests. If a sweep leaves `n` requests, the next sweep comes after
/// `n + SWEEP_SLACK` new ones. So sweeping takes constant time per request.
const SWEEP_SLACK: Limit = Limit::new(1024, Site::HastyReaders, 1);

/// The primary announces commits at once only to followers that have lately sent it a read request. So a follower whose
/// application reads its state directly sends such a request at least this often.
const REMINDER_INTERVAL: Duration = Duration::from_secs(1);

/// How recent the state machine must be when the application reads it.
#[derive(Clone, Copy, Debug)]
pub enum Wanted {
    /// The state must include all commands before this log position.
    Until(Instance),
    /// The state must include every command that any member had applied when the read began. The read is then
    /// linearizable.
    Current,
}

/// What the application gets for a read: a read-only view of the state machine, the first log position that the view
/// does not include, and the cluster's time. For a state machine on disk, the last field keeps its directory from being
/// deleted.
pub type Delivery = (AnyView, Instance, Duration, Option<Arc<Place>>);

/// Why the application gets no read-only view of the state machine.
#[derive(Clone, Debug)]
pub enum Failure {
    /// The leader has stopped.
    Ended,
    /// This member's state machine has diverged from those of the other members.
    Differs,
    /// The state machine has failed to create a view, with this error message.
    Machine(String),
    /// The order's visitor has panicked.
    Panicked,
}

/// A function of the application that reads the state: the machine itself, or the view of one on disk. Its result takes the
/// place of a view. After `None`, it is called again once the log has grown.
pub struct Visitor(pub Box<Visit>);

type Visit = dyn FnMut(&dyn Any, Context) -> Option<AnyView> + Send;

impl fmt::Debug for Visitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Visitor")
    }
}

/// The application's request for a read-only view of the state machine. The leader's thread stores the result later.
/// Both sides hold the request in an `Arc`, and the application abandons the request by dropping its `Arc`.
#[derive(Debug, Default)]
pub struct Order(Mutex<OrderState>);

#[derive(Debug, Default)]
struct OrderState {
    visitor: Option<Visitor>,
    result: Option<Filled>,
    /// Wakes the task that waits for `result`, once `result` is set.
    waker: Option<Waker>,
}

type Filled = Result<Delivery, Failure>;

impl Order {
    /// Returns the result of this read request, if the leader has stored one. Otherwise registers `waker`, to be woken
    /// when the result is stored.
    pub fn poll(&self, waker: &Waker) -> Poll<Filled> {
        let mut state = lock(&self.0);
        if let Some(result) = &state.result {
            return Poll::Ready(result.clone());
        }
        state.waker = Some(waker.clone());
        Poll::Pending
    }

    /// Drops the application's function and its result on the calling thread, so that they do not live as long as the order.
    pub fn abandon(&self) {
        let state = std::mem::take(&mut *lock(&self.0));
        drop(state);
    }

    fn fill(&self, result: Filled) {
        let mut state = lock(&self.0);
        state.result = Some(result);
        let waker = state.waker.take();
        // Unlock before waking: a waker may call `poll` at once, and would then deadlock on this mutex.
        drop(state);
        if let Some(waker) = waker {
            wake(waker);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The queue through which the application's threads ask the leader's thread for read-only views of the state machine.
#[derive(Debug, Default)]
pub struct Desk {
    inner: Mutex<Inner>,
    /// True while read requests are queued. The leader checks this flag to avoid taking the lock.
    has_orders: AtomicBool,
    /// Each read handle of the application holds a clone. So the reference count tells the leader whether any handle
    /// exists.
    pub token: Arc<()>,
}

#[derive(Debug, Default)]
struct Inner {
    orders: Vec<(Wanted, Arc<Order>)>,
    /// True once the leader has stopped. New read requests then fail at once.
    is_closed: bool,
    /// Wakes the leader's event loop, so that it notices new read requests.
    pump: Option<Waker>,
}

impl Desk {
    /// Queues a request for a read-only view of the state machine, and wakes the leader. The caller polls the returned
    /// [`Order`] for the result.
    pub fn order(&self, wanted: Wanted, visitor: Option<Visitor>) -> Arc<Order> {
        let order = Arc::new(Order(Mutex::new(OrderState { visitor, ..OrderState::default() })));
        let mut inner = lock(&self.inner);
        if inner.is_closed {
            order.fill(Err(Failure::Ended));
            return order;
        }
        inner.orders.push((wanted, Arc::clone(&order)));
        let had_orders = self.has_orders.swap(true, Ordering::SeqCst);
        if !had_orders && let Some(pump) = &inner.pump {
            pump.wake_by_ref();
        }
        order
    }

    pub fn set_waker(&self, pump: Waker) {
        lock(&self.inner).pump = Some(pump);
    }

    fn take(&self) -> Vec<(Wanted, Arc<Order>)> {
        let mut inner = lock(&self.inner);
        self.has_orders.store(false, Ordering::SeqCst);
        std::mem::take(&mut inner.orders)
    }
}

/// A local read (like Raft's ReadIndex request) that has not been answered yet.
#[derive(Debug)]
struct Read {
    id: RequestId,
    /// The application's requests that this ReadIndex round serves: those made before the round began. Later requests
    /// must not be added, because the answer could miss commands that were applied in between.
    orders: Vec<Arc<Order>>,
    /// The highest ballot that this member had seen when this read was last submitted. A higher ballot
    /// may mean a new primary, so the read is then retried at once.
    seen: Ballot,
    retry_timeout: Duration,
    retries_at: Instant,
}

/// The service that gives the application in the same process read-only views of a member's state machine.
#[derive(Debug, Default)]
pub struct Readers {
    pub desk: Arc<Desk>,
    /// The read requests that wait for the state machine to catch up. Each is answered once the log is applied up to
    /// its key in this map.
    waiting: BTreeMap<Instance, Vec<Arc<Order>>>,
    /// The linearizable read requests that wait for the next ReadIndex round to begin.
    gathered: Vec<Arc<Order>>,
    read: Option<Read>,
    next_read_id: RequestId,
    /// When a follower next sends the primary a read that no request needs. Such reads remind the primary that the
    /// application reads from this follower, so commits must be passed on without delay.
    reminds_at: Option<Instant>,
    /// How many more read requests may arrive before `sweep` drops those that the application has abandoned.
    sweeps_in: usize,
}

impl Readers {
    /// Creates the service. `number` becomes part of the id of each read request. Every start of every member needs a
    /// different number, or the answer to an old read could be taken for the answer to a new one.
    pub fn new(number: u128) -> Self {
        let mut readers = Readers::default();
        readers.next_read_id = RequestId::of_read(number, 0);
        readers
    }

    pub fn deadline(&self, view: View<'_>) -> Option<Instant> {
        let may_read = view.is_admitted && self.read.is_none() && !self.gathered.is_empty();
        if may_read || self.desk.has_orders.load(Ordering::SeqCst) {
            return Some(view.now);
        }
        self.read.as_ref().map(|read| read.retries_at)
    }

    /// Collects the application's new read requests. Then starts a ReadIndex round (a "local read") if one is needed,
    /// or retries the running round if it has timed out.
    pub fn poll(&mut self, view: View<'_>, out: &mut Outbox) {
        if self.desk.has_orders.load(Ordering::SeqCst) {
            self.take_orders();
            if self.sweeps_in == 0 {
                self.sweep(view);
            }
        }
        let Some(leader) = view.leader() else { return };
        if !view.is_admitted {
            return;
        }
        if self.read.is_none()
            && (!self.gathered.is_empty() || self.is_reminder_due(leader.stance(), view.now))
        {
            self.begin_read(leader.seen(), view);
        }
        let Some(read) = &mut self.read else { return };
        if read.seen != leader.seen() {
            read.seen = leader.seen();
            read.retry_timeout = view.limit(FIRST_RETRY_TIMEOUT);
            read.retries_at = view.now;
        }
        if read.retries_at <= view.now {
            read.retries_at = view.now + read.retry_timeout;
            read.retry_timeout = MAX_RETRY_TIMEOUT.min(2 * read.retry_timeout);
            out.submit(Input::Own(Command::local_read(read.id, &[])));
        }
    }

    /// Returns true if this member is a follower, the application holds a read handle, and the primary has not been
    /// sent a new read for [`REMINDER_INTERVAL`].
    fn is_reminder_due(&self, stance: &Stance, now: Instant) -> bool {
        let has_readers = Arc::strong_count(&self.desk.token) > 1;
        has_readers && matches!(stance, Stance::Follower(Some(_))) && self.reminds_at <= Some(now)
    }

    /// Creates one ReadIndex request for all waiting linearizable reads. The caller must submit that request.
    fn begin_read(&mut self, seen: Ballot, view: View<'_>) {
        self.read = Some(Read {
            id: self.next_read_id,
            orders: std::mem::take(&mut self.gathered),
            seen,
            retry_timeout: view.limit(FIRST_RETRY_TIMEOUT),
            retries_at: view.now,
        });
        self.next_read_id.sequence += 1;
        self.reminds_at = Some(view.now + REMINDER_INTERVAL);
    }

    fn take_orders(&mut self) {
        for (wanted, order) in self.desk.take() {
            self.sweeps_in = self.sweeps_in.saturating_sub(1);
            match wanted {
                Wanted::Until(end) => self.waiting.entry(end).or_default().push(order),
                Wanted::Current => self.gathered.push(order),
            }
        }
    }

    /// Drops the read requests that the application has abandoned. Otherwise they would pile up while no request can be
    /// answered, for example while the cluster has no primary.
    fn sweep(&mut self, view: View<'_>) {
        let mut left = 0;
        for orders in self.order_lists() {
            orders.retain(|order| Arc::strong_count(order) > 1);
            left += orders.len();
        }
        self.sweeps_in = left + view.limit(SWEEP_SLACK);
        self.waiting.retain(|_, orders| !orders.is_empty());
    }

    pub fn invariants(&self, soundness: Soundness, began: Instant, view: View<'_>) -> Invariants {
        let are_used = self.waiting.values().all(|orders| !orders.is_empty());
        holds(are_used, "an instance is kept for which no order waits")?;
        let end = applied_end(view);
        let is_due = self.waiting.first_key_value().is_some_and(|(until, _)| *until <= end);
        holds(!is_due || !soundness.covers(end), "an order that is due gets no view")?;
        let Some(read) = &self.read else { return Ok(()) };
        let is_id_used_up = read.id.sequence < self.next_read_id.sequence;
        holds(is_id_used_up, "the name of a local read is given again")?;
        let is_retried = began < read.retries_at && read.retries_at <= view.now + MAX_RETRY_TIMEOUT;
        holds(is_retried, "a local read is not repeated in time")
    }

    /// Returns every list in which this service keeps unanswered read requests.
    fn order_lists(&mut self) -> impl Iterator<Item = &mut Vec<Arc<Order>>> {
        let in_flight = self.read.as_mut().map(|read| &mut read.orders);
        self.waiting.values_mut().chain([&mut self.gathered]).chain(in_flight)
    }

    fn fail_all(&mut self, failure: &Failure) {
        for orders in self.order_lists() {
            for order in std::mem::take(orders) {
                order.fill(Err(failure.clone()));
            }
        }
        self.waiting.clear();
        self.read = None;
    }

    /// Answers each read request for which the state machine is now recent enough, with a read-only view of it. Fails
    /// all requests instead if the state machine has diverged from those of the other members.
    pub fn deliver(&mut self, soundness: Soundness, time: Duration, view: View<'_>, out: &Outbox) {
        if let Some(read) = self.read.take_if(|read| is_answered(read.id, view, out))
            && !read.orders.is_empty()
        {
            // The ReadIndex request is answered only once the local state is recent enough. So file its reads under log
            // position 0, where they wait for no further entry.
            self.waiting.entry(Instance(0)).or_default().extend(read.orders);
        }
        if soundness.differs() {
            self.fail_all(&Failure::Differs);
            return;
        }
        if self.waiting.is_empty() {
            return;
        }
        let Some(leader) = view.leader() else { return };
        let end = applied_end(view);
        // If the state machine has panicked, and the peers have not yet confirmed that theirs did the same, its state
        // may have diverged. The application must not read such a state.
        if !soundness.covers(end) {
            return;
        }
        let machine = leader.executor().machine();
        let mut moment = Moment { machine, end, time, shared: None };
        let mut later = Vec::new();
        for (_, orders) in self.waiting.extract_if(..=end, |_, _| true) {
            for order in orders.into_iter().filter(|order| Arc::strong_count(order) > 1) {
                match moment.serve(&order) {
                    Some(result) => order.fill(result),
                    None => later.push(order),
                }
            }
        }
        if !later.is_empty() {
            self.waiting.entry(end.next()).or_default().append(&mut later);
        }
    }
}

/// The state from which the orders that are due together are served.
struct Moment<'a> {
    machine: &'a AnyStateMachine,
    /// The first log position that the machine has not applied.
    end: Instance,
    time: Duration,
    /// The view, once an order has needed it.
    shared: Option<Filled>,
}

impl Moment<'_> {
    /// Returns the result of an order; `None` if its visitor waits for a later state.
    fn serve(&mut self, order: &Order) -> Option<Filled> {
        let Some(mut visitor) = lock(&order.0).visitor.take() else { return Some(self.view()) };
        let mut context = Context::new(self.end, self.time);
        context.version = self.machine.active();
        let on_disk = match self.machine.has_applied().map(|_| self.view()).transpose() {
            Ok(on_disk) => on_disk,
            Err(failure) => return Some(Err(failure)),
        };
        let state = on_disk.as_ref().map_or(self.machine.as_any(), |(view, ..)| &**view);
        let found = catch_unwind(AssertUnwindSafe(|| visitor.0(state, context)));
        // The application drops it, because its drop may panic or block.
        lock(&order.0).visitor = Some(visitor);
        match found {
            Ok(found) => Some(Ok((found?, self.end, self.time, None))),
            Err(_) => Some(Err(Failure::Panicked)),
        }
    }

    fn view(&mut self) -> Filled {
        let Moment { machine, end, time, .. } = *self;
        let create = || {
            let view = machine.view().map_err(Failure::Machine)?;
            Ok((view, end, time, OnDisk::of(machine).and_then(OnDisk::place)))
        };
        self.shared.get_or_insert_with(create).clone()
    }
}

/// Returns true if the outbox contains this member's reply to its own ReadIndex request `read_id`.
fn is_answered(read_id: RequestId, view: View<'_>, out: &Outbox) -> bool {
    out.messages.iter().any(|(to, message)| {
        *to == view.me.id() && matches!(Said::of(message).1, Said::Reply(id, _) if id == read_id)
    })
}

/// Returns the first log position that the state machine has not applied. After a restart, a state machine on disk may
/// be ahead of the member's log.
fn applied_end(view: View<'_>) -> Instance {
    let on_disk = view.leader().and_then(|leader| leader.executor().machine().has_applied());
    view.end().max(on_disk.unwrap_or_default())
}

impl Drop for Readers {
    fn drop(&mut self) {
        lock(&self.desk.inner).is_closed = true;
        self.take_orders();
        self.fail_all(&Failure::Ended);
    }
}
