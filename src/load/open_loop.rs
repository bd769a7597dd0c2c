//! A load that sends at a fixed rate, whether or not the cluster keeps up.
//!
//! A closed loop slows down with the cluster, so it cannot show overload. This load is one client with the limits of a
//! [`SharedClient`](crate::SharedClient): a request that is due while these are reached is not done.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ahash::AHashMap;
use hdrhistogram::Histogram;
use synod_paxos::limits::LARGEST_COMMAND;
use synod_paxos::{Outcome, Rejected};

use super::{Latency, Load, LoadError, LoadReport, Outcomes};
use crate::client::driver::{ClientError, Driver, EndedRequest};
use crate::client::net::Net;
use crate::client::{MOST_BYTES, MOST_REQUESTS};
use crate::config::ClusterConfig;
use crate::wire::keys::Access;

/// Requests that are due within this time are sent together. The load would otherwise spin at high rates.
const TICK: Duration = Duration::from_millis(1);

/// Sends `load.commands` requests, `rate` each second. Calls `progress` with the number of those that were due.
pub fn run_open_loop(
    load: &Load,
    rate: u32,
    config: &ClusterConfig,
    progress: impl Fn(u64),
) -> Result<LoadReport, LoadError> {
    let mut buffer = Vec::new();
    let length = load.command(0, LARGEST_COMMAND, &mut buffer)?.len();
    let max_open = MOST_REQUESTS.min(MOST_BYTES / length);
    let net = Net::wakeable(config).map_err(ClientError::from)?;
    net.may(if load.reads { Access::Reader } else { Access::Writer }).map_err(ClientError::from)?;
    let mut driver = Driver::new(Arc::new(net), config);
    let session = driver.new_session().map_err(ClientError::from)?;

    let start = driver.now();
    let due_at = |number: u64| start + Duration::from_secs_f64(number as f64 / f64::from(rate));
    let mut tally = Tally::new(start)?;
    // When each request without an outcome was due.
    let mut open = AHashMap::new();
    let mut next = 0;
    while next < load.commands || !open.is_empty() {
        let now = driver.now();
        let due = ((now - start).as_secs_f64() * f64::from(rate)) as u64 + 1;
        let due = due.clamp(next, load.commands);
        let taken = (due - next).min((max_open - open.len()) as u64);
        for number in next..next + taken {
            let command = load.command(number, LARGEST_COMMAND, &mut buffer)?;
            let deadline = due_at(number) + load.patience;
            let handle = match load.reads {
                true => driver.read(now, session, command, deadline)?,
                false => driver.propose_at(now, session, None, command, deadline)?,
            };
            open.insert(handle, due_at(number));
        }
        tally.outcomes.rejected += due - next - taken;
        next = due;
        progress(due);

        let until = if next < load.commands { due_at(next) } else { now + load.patience };
        driver.turn(until.max(now + TICK))?;
        let now = driver.now();
        while let Some(ended) = driver.next_ended() {
            if let Some(due_at) = open.remove(&ended.settled.handle) {
                tally.count(&ended, due_at, now);
            }
        }
    }
    Ok(tally.report(start))
}

struct Tally {
    outcomes: Outcomes,
    latency: Histogram<u64>,
    last_done_at: Instant,
    /// Why the last request has failed, unless it has only run out of time.
    refused: Option<String>,
}

impl Tally {
    fn new(start: Instant) -> Result<Self, LoadError> {
        let latency = Histogram::new_with_bounds(1, 3_600_000_000, 3)?;
        Ok(Tally { outcomes: Outcomes::default(), latency, last_done_at: start, refused: None })
    }

    fn count(&mut self, ended: &EndedRequest, due_at: Instant, now: Instant) {
        self.outcomes.count(&ended.settled.outcome);
        match (&ended.settled.outcome, ended.full) {
            (Outcome::Done(_), _) => {
                let took = now.saturating_duration_since(due_at);
                self.latency.saturating_record(took.as_micros() as u64);
                self.last_done_at = now;
            }
            (_, Some(full)) => self.refused = Some(full.to_string()),
            (Outcome::Rejected(Rejected::NoRoom) | Outcome::Unknown(_), None) => {}
            (Outcome::Rejected(why), None) => self.refused = Some(why.to_string()),
        }
    }

    fn report(self, start: Instant) -> LoadReport {
        let seconds = (self.last_done_at - start).as_secs_f64();
        LoadReport {
            clients: 1,
            sockets: 1,
            done: self.outcomes.done,
            not_done: self.outcomes.rejected,
            unknown: self.outcomes.unknown,
            not_asked: 0,
            refused: self.refused,
            seconds,
            commands_per_s: self.outcomes.done as f64 / seconds.max(1e-9),
            latency_us: Latency::of(&self.latency),
        }
    }
}
