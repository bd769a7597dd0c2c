//! Limits the number of commands or reads in flight by the rate at which the state machine serves them.
//!
//! The [window in bytes](super::window) would admit thousands of small commands. If each takes 10 ms to apply, the last
//! would wait for most of a minute, and a proposed command cannot be dropped once its client has given up.

use std::time::{Duration, Instant};

use crate::env::recent::Recent;

/// The lowest limit on the requests in flight. With two, the state machine serves one while the acceptors handle the next.
const MIN_REQUESTS: usize = 2;

/// The limit before the first measurement. Any request may be slow, so it is low, and doubles with each quick measurement.
const FIRST_REQUESTS: usize = 16;

/// The limit admits as many requests as the state machine can serve in this time plus three quarters of a round trip (the
/// time for which a request is in flight). The round trip itself includes the time to serve those requests. So the work
/// in flight settles where `work = BASE_WORK + 3/4 * work`: at four times this duration, or more if the network or the
/// disks are slow.
const BASE_WORK: Duration = Duration::from_millis(25);

/// A measurement of the time per request ends once it covers this much work.
const SAMPLE_WORK: Duration = Duration::from_millis(20);
/// A measurement also ends once it covers this many requests, or as many as may be in flight.
const SAMPLE_REQUESTS: usize = 1024;

/// The estimate is forgotten if no request is served for this long.
const MAX_AGE: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct ServiceRate {
    /// The limit on the requests in flight.
    pub(super) max_requests: usize,
    time_per_request: Recent,
    /// The work in the running measurement: the total duration of those turns (iterations of the event loop) that have
    /// served requests.
    work: Duration,
    /// The number of requests served in the running measurement.
    requests: usize,
    served_at: Option<Instant>,
}

impl Default for ServiceRate {
    fn default() -> Self {
        ServiceRate {
            max_requests: FIRST_REQUESTS,
            time_per_request: Recent::default(),
            work: Duration::ZERO,
            requests: 0,
            served_at: None,
        }
    }
}

impl ServiceRate {
    /// Estimates how long it takes to serve this many requests.
    pub(super) fn time_for(&self, requests: usize) -> Duration {
        self.time_per_request.get().saturating_mul(u32::try_from(requests).unwrap_or(u32::MAX))
    }

    /// Returns true if so many requests in flight leave the state machine no pause before further ones can arrive.
    pub(super) fn is_busy_with(&self, requests: usize) -> bool {
        self.time_for(requests) >= BASE_WORK
    }

    /// Forgets an old estimate. A high limit stays, so that a burst after a pause takes no further round trips.
    pub(super) fn expire(&mut self, now: Instant) {
        if self.served_at.is_some_and(|at| now >= at + MAX_AGE) {
            let max_requests = self.max_requests.max(FIRST_REQUESTS);
            *self = ServiceRate { max_requests, ..ServiceRate::default() };
        }
    }

    /// Records that a turn has served `requests` in the time `work`. `round_trip` is the time for which a request is in
    /// flight.
    pub(super) fn add(
        &mut self,
        requests: u64,
        work: Duration,
        round_trip: Duration,
        now: Instant,
    ) {
        if requests == 0 {
            return;
        }
        let requests = usize::try_from(requests).unwrap_or(usize::MAX);
        self.served_at = Some(now);
        self.work += work;
        self.requests = self.requests.saturating_add(requests);
        if self.work >= SAMPLE_WORK || self.requests >= self.max_requests.min(SAMPLE_REQUESTS) {
            self.resize(round_trip);
        }
    }

    fn resize(&mut self, round_trip: Duration) {
        let work = std::mem::take(&mut self.work);
        let requests = std::mem::take(&mut self.requests);
        self.time_per_request.add(work.div_f64(requests as f64));
        let allowed_work = BASE_WORK + round_trip * 3 / 4;
        let fitting = allowed_work.div_duration_f64(self.time_per_request.get()) as usize;
        // At most double the limit. Otherwise a few quick requests among slow ones would let thousands in.
        self.max_requests = fitting.min(self.max_requests.saturating_mul(2)).max(MIN_REQUESTS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: Duration = Duration::from_millis(1);

    /// A primary that always has as many commands in flight as it may, and applies one in each turn.
    struct Primary {
        rate: ServiceRate,
        now: Instant,
    }

    impl Primary {
        fn new() -> Self {
            Primary { rate: ServiceRate::default(), now: Instant::now() }
        }

        /// Returns the limit after so many commands of this duration, with this round trip to the acceptors.
        fn apply(&mut self, commands: usize, each: Duration, network: Duration) -> usize {
            for _ in 0..commands {
                let round_trip = network.max(each * self.rate.max_requests.min(4096) as u32);
                self.now += each;
                self.rate.add(1, each, round_trip, self.now);
            }
            self.rate.max_requests
        }
    }

    #[test]
    fn slow_commands_get_a_short_window_unless_the_network_needs_more() {
        assert!((7..=10).contains(&Primary::new().apply(100, 10 * MILLI, MILLI)));
        assert!((20..=30).contains(&Primary::new().apply(100, 10 * MILLI, 300 * MILLI)));
        assert_eq!(Primary::new().apply(100, 2000 * MILLI, MILLI), MIN_REQUESTS);
        assert!(Primary::new().apply(5000, MILLI / 200, MILLI) > 4096);
    }

    #[test]
    fn one_slow_command_does_not_count_and_a_slow_period_is_forgotten() {
        let mut primary = Primary::new();
        primary.apply(5000, MILLI / 200, MILLI);
        assert!(primary.apply(1, 5000 * MILLI, MILLI) > 4096);

        assert_eq!(primary.apply(100, 2000 * MILLI, MILLI), MIN_REQUESTS);
        assert_eq!(primary.apply(2, MILLI / 200, MILLI), 4);
        assert!(primary.apply(5000, MILLI / 200, MILLI) > 4096);
    }

    #[test]
    fn a_pause_keeps_a_high_limit_and_raises_a_low_one_to_the_first() {
        let mut primary = Primary::new();
        let high = primary.apply(5000, MILLI / 200, MILLI);
        primary.rate.expire(primary.now + MAX_AGE);
        assert_eq!(primary.rate.max_requests, high);

        primary.apply(100, 2000 * MILLI, MILLI);
        primary.rate.expire(primary.now + MAX_AGE);
        assert_eq!(primary.rate.max_requests, FIRST_REQUESTS);
        assert_eq!(primary.rate.time_for(1), Duration::ZERO);
    }
}
