//! Gives views of a leader's state machine to the readers in its own process.
//!
//! A reader leaves an order at the [`Desk`], and wakes the leader. All orders that are due in one commit share a view.
//! No code of a reader runs in the leader's turn.
//!
//! For the current state, the service submits a [local read](crate::paxos::leader::local_reads), as a client would. It
//! has one at a time, for all orders that came before it. While there are readers, it repeats one now and then. That
//! tells the primary to announce decrees to this leader at once.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use super::outbox::{Input, Outbox};
use super::view::{Soundness, View};
use crate::env::bell::wake;
use crate::env::buggify::{Limit, Site};
use crate::paxos::machine::AnyView;
use crate::paxos::{Ballot, Command, Instance, Invariants, Message, RequestId, Stance, holds};
use crate::storage::disk_machine::{OnDisk, Place};

/// The time after which a local read is repeated at first, and at the most.
const FIRST_PAUSE: Limit<Duration> =
    Limit::new(Duration::from_millis(50), Site::HastyReaders, Duration::from_millis(1));
const MAX_PAUSE: Duration = Duration::from_millis(800);

/// Abandoned orders are dropped after as many new orders as were left the last time, and this many more.
const SWEEP_SLACK: Limit = Limit::new(1024, Site::HastyReaders, 1);

/// The time between two local reads that no order needs.
const REMINDED: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
pub enum Wanted {
    /// A state that has all commands before this instance.
    Until(Instance),
    /// A state that has all commands that were applied anywhere before the order.
    Current,
}

/// A view, with the end of the log that it comes from, and with the folder of a state machine on disk.
pub type Delivery = (AnyView, Instance, Option<Arc<Place>>);

#[derive(Clone, Debug)]
pub enum Failure {
    Ended,
    Differs,
    Machine(String),
}

/// An order for a view. It is abandoned once only the service holds it.
#[derive(Debug, Default)]
pub struct Order(Mutex<(Option<Filled>, Option<Waker>)>);

type Filled = Result<Delivery, Failure>;

impl Order {
    pub fn poll(&self, waker: &Waker) -> Poll<Filled> {
        let (result, waiting) = &mut *lock(&self.0);
        result.clone().map(Poll::Ready).unwrap_or_else(|| {
            *waiting = Some(waker.clone());
            Poll::Pending
        })
    }

    fn fill(&self, result: Filled) {
        let waiting = std::mem::replace(&mut *lock(&self.0), (Some(result), None)).1;
        waiting.into_iter().for_each(wake);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What readers and the leader share.
#[derive(Debug, Default)]
pub struct Desk {
    inner: Mutex<Inner>,
    has_orders: AtomicBool,
    /// Each reader holds a clone.
    pub token: Arc<()>,
}

#[derive(Debug, Default)]
struct Inner {
    orders: Vec<(Wanted, Arc<Order>)>,
    is_closed: bool,
    /// Makes the pump look at the leader's deadline again.
    pump: Option<Waker>,
}

impl Desk {
    pub fn order(&self, wanted: Wanted) -> Arc<Order> {
        let (order, mut inner) = (Arc::new(Order::default()), lock(&self.inner));
        if inner.is_closed {
            order.fill(Err(Failure::Ended));
            return order;
        }
        inner.orders.push((wanted, Arc::clone(&order)));
        if !self.has_orders.swap(true, Ordering::SeqCst) {
            inner.pump.iter().for_each(Waker::wake_by_ref);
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

/// A local read that has no answer yet.
#[derive(Debug)]
struct Read {
    id: RequestId,
    orders: Vec<Arc<Order>>,
    /// The highest ballot when it was last submitted. A new primary is asked at once.
    seen: Ballot,
    pause: Duration,
    repeats_at: Instant,
}

#[derive(Debug, Default)]
pub struct Readers {
    pub desk: Arc<Desk>,
    /// The orders that wait until the log has this end.
    waiting: BTreeMap<Instance, Vec<Arc<Order>>>,
    /// The orders that wait for the next local read.
    gathered: Vec<Arc<Order>>,
    read: Option<Read>,
    /// The name of the next local read.
    next: RequestId,
    reminds_at: Option<Instant>,
    /// The number of orders until abandoned ones are dropped.
    sweeps_in: usize,
}

impl Readers {
    /// No other start of any leader may have this number.
    pub fn new(number: u128) -> Self {
        let mut readers = Readers::default();
        readers.next = RequestId::of_read(number, 0);
        readers
    }

    pub(super) fn deadline(&self, view: View<'_>) -> Option<Instant> {
        let may_read = view.takes_part && self.read.is_none() && !self.gathered.is_empty();
        let is_due = may_read || self.desk.has_orders.load(Ordering::SeqCst);
        if is_due { Some(view.now) } else { self.read.as_ref().map(|read| read.repeats_at) }
    }

    /// Takes the new orders, and submits a local read if one is due.
    pub(super) fn poll(&mut self, view: View<'_>, out: &mut Outbox) {
        if self.desk.has_orders.load(Ordering::SeqCst) {
            self.take_orders();
            if self.sweeps_in == 0 {
                self.sweep(view);
            }
        }
        let Some(leader) = view.leader().filter(|_| view.takes_part) else { return };
        let reminds = || {
            Arc::strong_count(&self.desk.token) > 1
                && matches!(leader.stance(), Stance::Follower(Some(_)))
                && self.reminds_at <= Some(view.now)
        };
        if self.read.is_none() && (!self.gathered.is_empty() || reminds()) {
            let (id, orders) = (self.next, std::mem::take(&mut self.gathered));
            self.read = Some(Read {
                id,
                orders,
                seen: leader.seen(),
                pause: view.limit(FIRST_PAUSE),
                repeats_at: view.now,
            });
            (self.next.sequence, self.reminds_at) = (id.sequence + 1, Some(view.now + REMINDED));
        }
        let Some(read) = &mut self.read else { return };
        if std::mem::replace(&mut read.seen, leader.seen()) != leader.seen() {
            (read.pause, read.repeats_at) = (view.limit(FIRST_PAUSE), view.now);
        }
        if read.repeats_at <= view.now {
            (read.repeats_at, read.pause) = (view.now + read.pause, MAX_PAUSE.min(2 * read.pause));
            out.submit(Input::Own(Command::local_read(read.id, &[])));
        }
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

    /// Drops the orders that their readers have abandoned.
    fn sweep(&mut self, view: View<'_>) {
        let mut left = 0;
        for orders in self.lists() {
            orders.retain(|order| Arc::strong_count(order) > 1);
            left += orders.len();
        }
        self.sweeps_in = left + view.limit(SWEEP_SLACK);
        self.waiting.retain(|_, orders| !orders.is_empty());
    }

    pub(super) fn invariants(
        &self,
        soundness: Soundness,
        began: Instant,
        view: View<'_>,
    ) -> Invariants {
        let are_used = self.waiting.values().all(|orders| !orders.is_empty());
        holds(are_used, "an instance is kept for which no order waits")?;
        let applied = view.leader().and_then(|leader| leader.executor().machine().has_applied());
        let end = view.end().max(applied.unwrap_or_default());
        let is_due = self.waiting.first_key_value().is_some_and(|(until, _)| *until <= end);
        holds(!is_due || !soundness.covers(end), "an order that is due gets no view")?;
        let Some(read) = &self.read else { return Ok(()) };
        holds(read.id.sequence < self.next.sequence, "the name of a local read is given again")?;
        let is_repeated = began < read.repeats_at && read.repeats_at <= view.now + MAX_PAUSE;
        holds(is_repeated, "a local read is not repeated in time")
    }

    fn lists(&mut self) -> impl Iterator<Item = &mut Vec<Arc<Order>>> {
        let asked = self.read.iter_mut().map(|read| &mut read.orders);
        self.waiting.values_mut().chain([&mut self.gathered]).chain(asked)
    }

    fn fail_all(&mut self, failure: &Failure) {
        self.lists().flat_map(std::mem::take).for_each(|order| order.fill(Err(failure.clone())));
        (self.waiting, self.read) = Default::default();
    }

    /// Looks for the answer to the local read in the outbox, and fills the orders that are due.
    pub(super) fn deliver(&mut self, state: Soundness, view: View<'_>, out: &Outbox) {
        let is_answered = |read: &mut Read| {
            let mut own = out.messages.iter().filter(|(to, _)| *to == view.me.id());
            own.any(|(_, it)| matches!(it, Message::Reply { id, .. } if *id == read.id))
        };
        if let Some(Read { orders, .. }) =
            self.read.take_if(is_answered).filter(|it| !it.orders.is_empty())
        {
            self.waiting.entry(Instance(0)).or_default().extend(orders);
        }
        if state.differs().is_some() {
            return self.fail_all(&Failure::Differs);
        }
        let Some(leader) = view.leader().filter(|_| !self.waiting.is_empty()) else { return };
        let machine = leader.executor().machine();
        let end = view.end().max(machine.has_applied().unwrap_or_default());
        let mut delivery = None;
        for (_, orders) in self.waiting.extract_if(..=end, |_, _| state.covers(end)) {
            let place = || OnDisk::of(machine).and_then(OnDisk::place);
            let made = || machine.view().map(|it| (it, end, place())).map_err(Failure::Machine);
            let delivery = delivery.get_or_insert_with(made);
            orders.iter().for_each(|order| order.fill(delivery.clone()));
        }
    }
}

impl Drop for Readers {
    fn drop(&mut self) {
        lock(&self.desk.inner).is_closed = true;
        self.take_orders();
        self.fail_all(&Failure::Ended);
    }
}
