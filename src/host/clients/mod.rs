//! Keeps any one client from overloading a leader or starving the other clients.
//!
//! The leader serves requests in the order in which it gets them. So the host limits the requests in flight: those that
//! the leader has taken and not yet answered. This limit is the **window**. Further requests wait in a queue that
//! treats all clients alike. To the protocol, the queue looks like a network that delays and loses messages.
//!
//! A client says how long it will wait. The primary refuses at once a request that it does not expect to answer by then,
//! and says in a [`Receipt`] when to come back. It never proposes a queued request whose client has given up.
//!
//! | module | contents |
//! | --- | --- |
//! | this file | which requests pass and which wait; the rate limit on new sessions |
//! | [`waiting`] | the fair queue |
//! | [`window`] | the size of the window in bytes |
//! | [`service_rate`] | the size of the window if the state machine is slow |
//! | [`forecast`] | when a request will be answered |
//! | [`quota`] | the limits on what a client may write to the key-value store |

pub mod backlog;
mod forecast;
mod quota;
pub mod repeated_reads;
pub mod replies;
mod service_rate;
mod waiting;
pub mod wide_clients;
mod window;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ahash::{AHashMap, AHashSet};
use stateright::actor::Id;
use synod_paxos::limits::MOST_READS;
use synod_paxos::log_time::LEASE_TIME;
use synod_paxos::{CommandRef, Instance, Invariants, RequestId, Timer};

use self::forecast::Forecast;
pub use self::quota::within_quota;
use self::service_rate::ServiceRate;
use self::waiting::Waiting;
pub use self::waiting::WaitingRequest;
use self::window::Window;
use super::outbox::{Outbox, TimerOrder};
use super::view::View;
use crate::env::buggify::{Buggify, Limit, Site};
use crate::membership::party::Party;
use crate::net::shares::Amount;
use crate::wire::keys::Quota;
use crate::wire::receipt::Receipt;

/// The lowest limit on a leader's unanswered commands. It applies even if the leader is configured to propose fewer
/// commands at a time. The leader then queues or refuses the excess itself.
const MIN_WINDOW: Limit = Limit::new(1024, Site::NarrowWindow, 1);

/// Once a leader has this many unanswered reads, further reads are queued before they reach the leader.
const MAX_READS: Limit = Limit::new(MOST_READS, Site::NarrowWindow, 2);

/// A client that already has requests in the queue may add another only if it would wait there for at most this time, or
/// for at most its predicted time in flight. Further commands should wait at the client: if an unsent command times out,
/// the client can tell its caller that it was not applied. A client with nothing in the queue may wait for its whole
/// timeout, so that many clients are served in order.
const MAX_QUEUE_TIME: Limit<Duration> =
    Limit::new(Duration::from_millis(200), Site::ShortQueue, Duration::ZERO);

/// The primary confirms with a receipt that it has taken a request only if the answer will take at least this long. The
/// receipt keeps the client from resending the request, which it would not do sooner anyway.
const MIN_RECEIPT_WAIT: Limit<Duration> =
    Limit::new(Duration::from_millis(20), Site::NarrowWindow, Duration::ZERO);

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
    /// When the current turn began, the first log position that was not applied then, and the number of applied commands.
    turn: Option<(Instant, Instance, u64)>,
    /// How long the last turn has taken.
    last_turn: Duration,
    /// The number of reads that were answered in earlier turns.
    answered_reads: u64,
    /// New commands must stay below this log position, while followers have a long [backlog](self::backlog) to apply.
    held_back_at: Option<Instance>,
    /// When the current period of the rate limit on new sessions ends. The counts in `opened` are then reset.
    period_ends: Option<Instant>,
    /// How many sessions each client machine has asked to open in the current period.
    opened: AHashMap<IpAddr, u64>,
}

/// The client that has sent a frame of requests.
#[derive(Clone, Copy, Debug)]
pub struct Sender<'a> {
    pub id: Id,
    pub quota: Option<&'a Arc<Quota>>,
    /// How long the client will wait for the answers; `None` if it does not say, and so gets no receipts.
    pub timeout: Option<Duration>,
}

/// The queue and the counts for one kind of request: either commands or reads.
#[derive(Debug, Default)]
struct Lane {
    waiting: Waiting,
    window: Window,
    rate: ServiceRate,
    /// The number of requests that bypassed the queue in this turn. Duplicates and refused requests cost the leader time,
    /// but never count as in flight, so the window alone would let any number of them through. `Clients::room` therefore
    /// caps this count too: at `MAX_READS` for reads, and at the maximum number of unanswered commands for commands.
    passed: usize,
    /// The sender and the first request id of each frame in this turn. A
    /// second frame with the same pair is a resend.
    first_requests: AHashSet<(Id, RequestId)>,
}

impl Lane {
    fn new(buggify: Buggify) -> Self {
        Lane { waiting: Waiting::new(buggify), window: Window::new(buggify), ..Lane::default() }
    }

    fn invariants(&self) -> Invariants {
        self.waiting.invariants()?;
        self.window.invariants()
    }

    /// Records that a turn has served `served` requests in the time `work`.
    fn end_turn(&mut self, served: u64, work: Duration, now: Instant) {
        self.rate.add(served, work, self.window.round_trip.get(), now);
    }

    /// Predicts how long a request stays in flight if it is the last of `requests` that are in flight.
    fn time_in_flight(&self, requests: usize) -> Duration {
        self.window.round_trip.get().max(self.rate.time_for(requests))
    }

    fn begin_turn(&mut self, now: Instant) {
        self.rate.expire(now);
        self.passed = 0;
        self.first_requests.clear();
    }

    /// Returns true if a client's requests, which begin with `first`, may bypass the queue. They may if the queue is
    /// empty, and they have not already arrived in this turn.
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
        Clients { commands: Lane::new(buggify), reads: Lane::new(buggify), ..Clients::default() }
    }

    pub fn invariants(&self) -> Invariants {
        self.commands.invariants()?;
        self.reads.invariants()
    }

    pub fn begin_turn(&mut self, view: View<'_>) {
        self.commands.begin_turn(view.now);
        self.reads.begin_turn(view.now);
        self.turn = Some((view.now, view.end(), applied_commands(view)));
    }

    /// Measures how fast the state machine has applied commands and answered reads in this turn.
    pub fn end_turn(&mut self, view: View<'_>, out: &Outbox) {
        let Some((began, end, commands)) = self.turn.take() else { return };
        let took = view.now.saturating_duration_since(began);
        self.last_turn = took;
        // A takeover or a no-op by itself would make a slow state machine look quick.
        if applied_commands(view) > commands {
            self.commands.end_turn(view.end().0.saturating_sub(end.0), took, view.now);
        }

        let reads = out.answered_reads - self.answered_reads;
        self.answered_reads = out.answered_reads;
        // The turn may have been long only because of slow commands, which must not lower the limit on reads. So charge
        // its time to the reads only if some of them were left unanswered for lack of time.
        let fall_behind = view
            .leader()
            .zip(view.setup)
            .is_some_and(|(leader, setup)| leader.has_ready_reads(setup));
        self.reads.end_turn(reads, if fall_behind { took } else { Duration::ZERO }, view.now);
    }

    pub fn hold_back(&mut self, at: Option<Instance>) {
        self.held_back_at = at;
    }

    pub fn window_bytes(&self) -> usize {
        self.commands.window.bytes
    }

    fn lane(&self, is_read: bool) -> &Lane {
        if is_read { &self.reads } else { &self.commands }
    }

    fn lane_mut(&mut self, is_read: bool) -> &mut Lane {
        if is_read { &mut self.reads } else { &mut self.commands }
    }

    /// Returns how many more reads (if `is_read`) or commands the leader can take now. `passed` is how many requests of
    /// that kind the leader has already been given in this turn.
    fn room(&self, is_read: bool, passed: usize, view: View<'_>) -> Room {
        let lane = self.lane(is_read);
        let max_requests = if is_read {
            max_reads(view)
        } else {
            let window = view.setup.map_or(0, |setup| setup.limits.window as usize);
            let followers =
                self.held_back_at.map_or(u64::MAX, |at| at.0.saturating_sub(view.end().0));
            let followers = usize::try_from(followers).unwrap_or(usize::MAX);
            window.max(view.limit(MIN_WINDOW)).min(followers)
        };
        let (unanswered, unanswered_bytes) = match view.leader() {
            Some(leader) => leader.unanswered(is_read),
            None => (0, 0),
        };
        let mut requests = max_requests.saturating_sub(unanswered.max(passed));
        // The speed of the state machine limits a candidate too, which proposes all that it has taken once it wins. A
        // follower just redirects the client.
        if view.leader().is_some_and(|leader| leader.stance().ballot().is_some()) {
            requests = requests.min(lane.rate.max_requests.saturating_sub(unanswered));
        }
        // Reads that members send for themselves skip this queue, but count as in flight. They could use up the limit for
        // ever, so allow one client read whenever none is in flight.
        if is_read && requests == 0 && passed == 0 && !has_read_of_client(view) {
            requests = 1;
        }
        Room { requests, bytes: lane.window.bytes.saturating_sub(unanswered_bytes) }
    }

    /// Predicts when the primary will answer a request that has `ahead` before it in the queue.
    fn forecast(&self, is_read: bool, ahead: Amount, view: View<'_>) -> Forecast {
        let lane = self.lane(is_read);
        let unanswered = view.leader().map_or(0, |leader| leader.unanswered(is_read).0);
        // Each round trip serves one window. A window is limited both in bytes and in requests, so count the windows
        // ahead by whichever limit gives more.
        let max_requests = match view.setup {
            Some(setup) if !is_read => setup.limits.window.max(1) as usize,
            _ => max_reads(view),
        };
        let windows = f64::max(
            ahead.bytes as f64 / lane.window.bytes as f64,
            ahead.items as f64 / max_requests as f64,
        );
        Forecast {
            unread: self.last_turn,
            queued: lane
                .window
                .round_trip
                .get()
                .mul_f64(windows)
                .max(lane.rate.time_for(ahead.items)),
            in_flight: lane.time_in_flight(unanswered + 1),
        }
    }

    /// Returns true if the requests in flight keep a primary's state machine busy for a while.
    fn is_busy(&self, is_read: bool, view: View<'_>) -> bool {
        let unanswered = view.leader().map_or(0, |leader| leader.unanswered(is_read).0);
        self.lane(is_read).rate.is_busy_with(unanswered) && view.is_primary()
    }

    /// Returns true if a request would be answered too late, even with nothing ahead of it in the queue.
    ///
    /// A primary that is not busy takes any request. Otherwise too long a forecast could refuse every request, and with
    /// none served, no new measurement would correct the forecast.
    fn is_too_busy_for(&self, is_read: bool, timeout: Duration, view: View<'_>) -> bool {
        self.is_busy(is_read, view)
            && !self.forecast(is_read, Amount::default(), view).is_within(timeout)
    }

    /// Splits a client's requests into those that the leader gets at once, and those that must
    /// wait. `requests` must contain only reads, or only commands.
    pub fn split<'a, 'b>(
        &mut self,
        sender: Sender<'_>,
        requests: &'a [CommandRef<'b>],
        view: View<'_>,
    ) -> (&'a [CommandRef<'b>], &'a [CommandRef<'b>]) {
        let first = requests.first().map(|request| request.id).unwrap_or_default();
        let is_read = first.is_read();
        let lane = self.lane_mut(is_read);
        if !lane.may_bypass_queue(sender.id, first) {
            return (&[], requests);
        }
        let passed = lane.passed;
        if sender.timeout.is_some_and(|timeout| self.is_too_busy_for(is_read, timeout, view)) {
            return (&[], requests);
        }
        let mut room = self.room(is_read, passed, view);
        let fitting = requests.iter().take_while(|request| room.take(request.payload)).count();
        self.lane_mut(is_read).passed += fitting;
        requests.split_at(fitting)
    }

    /// Tells a client which of its commands a slow primary is already working on, so that it stops repeating them.
    #[inline]
    pub fn confirm_pending(
        &self,
        sender: Sender<'_>,
        requests: &[CommandRef<'_>],
        view: View<'_>,
        out: &mut Outbox,
    ) {
        let Some(leader) = view.leader() else { return };
        let unanswered = leader.unanswered(false).0;
        if sender.timeout.is_none() || unanswered == 0 {
            return;
        }
        let wait = self.commands.time_in_flight(unanswered);
        if wait < view.limit(MIN_RECEIPT_WAIT) {
            return;
        }
        for request in requests.iter().filter(|request| leader.is_pending(request.id)) {
            out.receipts.push((sender.id, Receipt::taken(request.id, wait)));
        }
    }

    /// Queues or refuses a client's requests, except those that the leader is already working on. Returns false if the
    /// client has used up its share of the queue.
    pub fn keep(
        &mut self,
        sender: Sender<'_>,
        requests: &[CommandRef<'_>],
        view: View<'_>,
        out: &mut Outbox,
    ) -> bool {
        // Only a primary sends receipts, so a follower ignores the timeout. It empties its queue in the same turn, and a
        // receipt would tell the client to keep waiting at a member that is not the primary.
        let timeout = if view.is_primary() { sender.timeout } else { None };
        let mut has_share = true;
        for &request in requests {
            if view.leader().is_some_and(|leader| leader.is_pending(request.id)) {
                continue;
            }
            let is_read = request.id.is_read();
            let mut forecast = Forecast::default();
            let mut is_in_time = true;
            if let Some(timeout) = timeout {
                let ahead = self.lane(is_read).waiting.ahead_of(sender.id, request);
                forecast = self.forecast(is_read, ahead, view);
                is_in_time = self.may_wait(sender.id, request.id, forecast, timeout, view);
            }
            if is_in_time && has_share {
                has_share = self.lane_mut(is_read).waiting.push(sender, request, view.now);
            }
            if timeout.is_none() {
                continue;
            }
            if !is_in_time || !has_share {
                refuse(sender.id, request.id, forecast, out);
            } else if forecast.total() >= view.limit(MIN_RECEIPT_WAIT) {
                out.receipts.push((sender.id, Receipt::taken(request.id, forecast.total())));
            }
        }
        has_share
    }

    /// Returns true if a request with this forecast may wait in the queue.
    fn may_wait(
        &self,
        src: Id,
        id: RequestId,
        forecast: Forecast,
        timeout: Duration,
        view: View<'_>,
    ) -> bool {
        let waiting = &self.lane(id.is_read()).waiting;
        // The queue is often empty under overload, because refused clients pause. Their requests come back with little
        // time left.
        if waiting.is_empty() {
            return !self.is_too_busy_for(id.is_read(), timeout, view);
        }
        if waiting.contains(src, id) {
            return true;
        }
        let max_queue_time = view.limit(MAX_QUEUE_TIME).max(forecast.in_flight);
        let has_enough = waiting.has_requests_of(src) && forecast.queued > max_queue_time;
        !has_enough && forecast.is_within(timeout)
    }

    /// Removes and returns as many queued requests as the leader can take now.
    pub fn release(&mut self, view: View<'_>, out: &mut Outbox) -> Vec<(Id, WaitingRequest)> {
        let mut released = Vec::new();
        for (is_read, passed) in [(false, self.commands.passed), (true, self.reads.passed)] {
            if self.lane(is_read).waiting.is_empty() {
                continue;
            }
            let mut room = self.room(is_read, passed, view);
            let forecast = self.forecast(is_read, Amount::default(), view);
            let is_busy = self.is_busy(is_read, view);
            let waiting = &mut self.lane_mut(is_read).waiting;
            while room.is_left()
                && let Some((src, (request, quota), deadline)) = waiting.pop(view.now)
            {
                // The queue may have been slower than predicted. Refuse a request whose answer would now come too late,
                // if the state machine has other work.
                let time_left = deadline.at.saturating_duration_since(view.now);
                let is_late = deadline.is_stated && !forecast.is_within(time_left);
                if is_late && view.is_primary() && (is_busy || !waiting.is_empty()) {
                    refuse(src, request.id, forecast, out);
                    continue;
                }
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
        self.commands.window.update(view.now, view.end().0, commands, bytes);
        let (reads, bytes) = leader.unanswered(true);
        self.reads.window.update(view.now, out.answered_reads, reads, bytes);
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

/// The leader would refuse any reads beyond its own limit, so those wait in the queue too.
fn max_reads(view: View<'_>) -> usize {
    view.limit(MAX_READS).min(view.setup.map_or(MOST_READS, |setup| setup.reads))
}

fn applied_commands(view: View<'_>) -> u64 {
    view.leader().map_or(0, |leader| leader.executor().count())
}

fn has_read_of_client(view: View<'_>) -> bool {
    let mut reads = view.leader().into_iter().flat_map(|leader| leader.waiting_reads());
    reads.any(|(src, _)| Party::of(src) == Party::Client)
}

fn refuse(client: Id, id: RequestId, forecast: Forecast, out: &mut Outbox) {
    out.receipts.push((client, Receipt::refused(id, forecast.pause())));
    out.tally.refused += 1;
}
