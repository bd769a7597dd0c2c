//! Keeps any one client from overloading a leader or starving the other clients.
//!
//! The leader serves requests in the order in which it gets them. So the host limits the requests in flight: those that
//! the leader has taken and not yet answered. This limit is the **window**. Further requests wait in a queue that
//! treats all clients alike. To the protocol, the queue looks like a network that delays and loses messages.
//!
//! | module | contents |
//! | --- | --- |
//! | this file | which requests pass and which wait; the rate limit on new sessions |
//! | [`waiting`] | the fair queue |
//! | [`window`] | the size of the window for commands, in bytes |
//! | [`quota`] | the limits on what a client may write to the key-value store |

mod quota;
mod waiting;
mod window;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ahash::{AHashMap, AHashSet};
use stateright::actor::Id;

pub use self::quota::within_quota;
use self::waiting::Waiting;
pub use self::waiting::WaitingRequest;
use self::window::Window;
use super::outbox::{Outbox, TimerOrder};
use super::view::View;
use crate::env::buggify::{Buggify, Limit, Site};
use crate::paxos::limits::{MOST_READS, WINDOW_BYTES};
use crate::paxos::log_time::LEASE_TIME;
use crate::paxos::{CommandRef, Instance, Invariants, RequestId, Timer};
use crate::wire::keys::Quota;

/// The lowest limit on a leader's unanswered commands. It applies even if the leader is configured to propose fewer
/// commands at a time. The leader then queues or refuses the excess itself.
const MIN_WINDOW: Limit = Limit::new(1024, Site::NarrowWindow, 1);

/// Once a leader has this many unanswered reads, further reads are queued before they reach the leader.
const MAX_READS: Limit = Limit::new(MOST_READS, Site::NarrowWindow, 2);

/// The acceptors count as busy while this many proposed batches of commands are unacknowledged. Two are enough: an
/// acceptor saves one batch while the next is on its way.
const BUSY_BLOCKS: usize = 2;

/// While the acceptors are busy with earlier proposals, the primary collects new commands for at most this long before
/// it proposes them. The limit matters only where a round trip takes longer.
const LINGER: Duration = Duration::from_millis(1);

/// The rate limit on new sessions counts them for each client machine, in periods of this many milliseconds.
const PERIOD_MILLIS: u64 = 250;

/// A client machine may always open this many sessions within [`PERIOD_MILLIS`], however small the session table is.
const MIN_OPENS_PER_PERIOD: Limit<u64> = Limit::new(1024, Site::FewOpens, 8);

/// The service that decides which client requests a leader gets now, and queues the others.
#[derive(Debug, Default)]
pub struct Clients {
    /// Commands and reads have separate queues and limits, so that neither waits for the other.
    commands: Lane,
    reads: Lane,
    window: Window,
    /// The instance before which new commands must stay, while followers have a long [backlog](super::backlog).
    held_back_at: Option<Instance>,
    /// When the current period of the rate limit on new sessions ends. The counts in `opened` are then reset.
    period_ends: Option<Instant>,
    /// How many sessions each client machine has asked to open in the current period.
    opened: AHashMap<IpAddr, u64>,
}

/// The queue and the counts for one kind of request: either commands or reads.
#[derive(Debug, Default)]
struct Lane {
    waiting: Waiting,
    /// The number of requests that bypassed the queue in this iteration of the event loop. This count has a limit,
    /// because duplicates and refused requests cost time but never count as in flight.
    passed: usize,
    /// The sender and the first request id of each frame (packet of requests) in this iteration of the event loop. A
    /// second frame with the same pair is a resend.
    first_requests: AHashSet<(Id, RequestId)>,
}

impl Lane {
    fn begin_turn(&mut self) {
        self.passed = 0;
        self.first_requests.clear();
    }

    /// Returns true if a client's requests, which begin with `first`, may bypass the queue. They may if the queue is
    /// empty, and they have not already arrived in this iteration of the event loop.
    ///
    /// While a leader stalls, clients resend their requests many times, and each copy would get a reply. So copies go
    /// through the queue, which keeps each request only once.
    fn may_bypass_queue(&mut self, src: Id, first: RequestId) -> bool {
        self.waiting.is_empty() && self.first_requests.insert((src, first))
    }
}

/// How many more requests and bytes a leader can take now. As long as one byte is left, a request of any size fits.
struct Room {
    requests: usize,
    bytes: usize,
}

impl Room {
    fn is_left(&self) -> bool {
        self.requests > 0 && self.bytes > 0
    }

    /// Subtracts one request from the leader's remaining capacity. Returns false if no capacity was left for the
    /// request.
    #[inline]
    fn take(&mut self, payload: &[u8]) -> bool {
        let is_left = self.is_left();
        self.requests = self.requests.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(payload.len());
        is_left
    }
}

impl Clients {
    pub fn new(buggify: Buggify) -> Self {
        let lane = || Lane { waiting: Waiting::new(buggify), ..Lane::default() };
        Clients {
            commands: lane(),
            reads: lane(),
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

    pub fn hold_back(&mut self, at: Option<Instance>) {
        self.held_back_at = at;
    }

    pub fn window_bytes(&self) -> usize {
        self.window.bytes
    }

    fn lane(&mut self, is_read: bool) -> &mut Lane {
        if is_read { &mut self.reads } else { &mut self.commands }
    }

    /// Returns how many more reads (if `is_read`) or commands the leader can take now. `passed` is how many requests of
    /// that kind the leader has already been given in this iteration of the event loop.
    fn room(&self, is_read: bool, passed: usize, view: View<'_>) -> Room {
        let (max_requests, max_bytes) = if is_read {
            (view.limit(MAX_READS), WINDOW_BYTES)
        } else {
            let window = view.setup.map_or(0, |setup| setup.limits.window as usize);
            let followers =
                self.held_back_at.map_or(u64::MAX, |at| at.0.saturating_sub(view.end().0));
            let followers = usize::try_from(followers).unwrap_or(usize::MAX);
            (window.max(view.limit(MIN_WINDOW)).min(followers), self.window.bytes)
        };
        let (unanswered, unanswered_bytes) = match view.leader() {
            Some(leader) => leader.unanswered(is_read),
            None => (0, 0),
        };
        Room {
            requests: max_requests.saturating_sub(unanswered.max(passed)),
            bytes: max_bytes.saturating_sub(unanswered_bytes),
        }
    }

    /// Splits a client's requests into those that the leader gets at once, and those that must
    /// wait. `requests` must contain only reads, or only commands.
    pub fn split<'a, 'b>(
        &mut self,
        src: Id,
        requests: &'a [CommandRef<'b>],
        view: View<'_>,
    ) -> (&'a [CommandRef<'b>], &'a [CommandRef<'b>]) {
        let first = requests.first().map(|request| request.id).unwrap_or_default();
        let is_read = first.is_read();
        let lane = self.lane(is_read);
        if !lane.may_bypass_queue(src, first) {
            return (&[], requests);
        }
        let passed = lane.passed;
        let mut room = self.room(is_read, passed, view);
        let fitting = requests.iter().take_while(|request| room.take(request.payload)).count();
        self.lane(is_read).passed += fitting;
        requests.split_at(fitting)
    }

    /// Queues a client's requests, except those that the leader is already working on. If the client
    /// has used up its share of the queue, drops the remaining requests and returns false.
    pub fn keep(
        &mut self,
        src: Id,
        requests: &[CommandRef<'_>],
        quota: Option<&Arc<Quota>>,
        view: View<'_>,
    ) -> bool {
        for request in requests {
            if view.leader().is_some_and(|leader| leader.is_pending(request.id)) {
                continue;
            }
            let lane = self.lane(request.id.is_read());
            if !lane.waiting.push(src, *request, quota, view.now) {
                return false;
            }
        }
        true
    }

    /// Removes and returns as many queued requests as the leader can take now.
    pub fn release(&mut self, view: View<'_>) -> Vec<(Id, WaitingRequest)> {
        let mut released = Vec::new();
        for (is_read, passed) in [(false, self.commands.passed), (true, self.reads.passed)] {
            let mut room = self.room(is_read, passed, view);
            while room.is_left()
                && let Some((src, (request, quota))) = self.lane(is_read).waiting.pop(view.now)
            {
                room.take(&request.payload);
                released.push((src, (request, quota)));
            }
        }
        released
    }

    /// Updates the limit on the bytes in flight, and postpones the primary's next proposal while the acceptors are
    /// busy.
    ///
    /// Postponing lets more commands share one proposal, so batches grow with the load. The primary proposes the
    /// commands as soon as an earlier proposal is committed, or after [`LINGER`].
    pub fn pace(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = view.leader() else { return };
        let (commands, bytes) = leader.unanswered(false);
        self.window.update(view.now, view.end(), commands, bytes);
        if let Some(timer) = out.timers.get_mut(&Timer::Propose)
            && leader.open_blocks() >= BUSY_BLOCKS
        {
            *timer = TimerOrder::Start(LINGER);
        }
    }

    /// Returns the current time if the leader can take a queued request, so that the event loop runs again at once.
    /// Returns `None` otherwise.
    pub fn deadline(&self, view: View<'_>) -> Option<Instant> {
        let can_release = |is_read, lane: &Lane| {
            !lane.waiting.is_empty() && self.room(is_read, 0, view).is_left()
        };
        if can_release(false, &self.commands) || can_release(true, &self.reads) {
            Some(view.now)
        } else {
            None
        }
    }

    /// Counts a client machine's request to open a session. Returns false if that machine opens sessions too fast.
    ///
    /// The limit applies only once the session table is more than a quarter full. At the allowed rate, one machine
    /// fills half of the table before its first sessions can expire.
    pub fn may_open(&mut self, machine: IpAddr, view: View<'_>) -> bool {
        let (Some(leader), Some(setup)) = (view.leader(), view.setup) else { return true };
        // An idle session is kept for `lease` log entries. Opening a session takes one entry, so `lease` also serves as
        // the size of the session table.
        let table_size = setup.limits.lease;
        if leader.executor().sessions().clients() as u64 <= table_size / 4 {
            return true;
        }
        if self.period_ends <= Some(view.now) {
            self.period_ends = Some(view.now + Duration::from_millis(PERIOD_MILLIS));
            self.opened = AHashMap::new();
        }
        let opened = self.opened.entry(machine).or_default();
        *opened += 1;
        let periods_per_lease = LEASE_TIME / PERIOD_MILLIS;
        *opened <= view.limit(MIN_OPENS_PER_PERIOD).max(table_size / 2 / periods_per_lease)
    }
}
