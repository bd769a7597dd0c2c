//! Estimates how long a client should wait for an answer before it asks another leader.

use std::time::{Duration, Instant};

use synod_paxos::{Invariants, holds};

/// The maximum time between two retries, as a multiple of the minimum.
const LONGEST_RETRY: u64 = 20;

/// The minimum time between two retries.
pub(super) const SHORTEST_RETRY: Duration = Duration::from_millis(1);

/// If no answer comes for this time, the client is idle or the cluster stalls.
const PAUSE: Duration = Duration::from_millis(500);

/// A new request does not inherit an estimate that is older than this.
const MAX_AGE: Duration = Duration::from_secs(10);

/// Once a silence has outlasted a failover, retries are further apart by this fraction of the rest of the silence, up
/// to [`MAX_BACK_OFF`]. So clients do not flood a cluster that is down, and still notice soon that it is back.
const BACK_OFF_DIVISOR: u32 = 16;
const MAX_BACK_OFF: Duration = Duration::from_millis(200);

/// The time after which a client asks another leader. This time grows with the response time, so that clients do not
/// overload a slow cluster.
#[derive(Debug)]
pub(super) struct RetryTimeout {
    /// Both times are in nanoseconds, because dividing a `Duration` is slow.
    least: u64,
    /// The smoothed response time, in which each new measurement has a weight of one eighth, as in RFC 6298.
    answer: u64,
    /// The response time that a receipt or a handshake has announced since the last answer, or 0.
    announced: u64,
    /// The time of the first retry since the primary was last heard.
    silent_since: Option<Instant>,
    /// The time of the last answer.
    answered_at: Instant,
    /// The end of the last stall.
    resumed_at: Instant,
}

impl RetryTimeout {
    /// Creates a timeout that is never shorter than `least`.
    pub(super) fn new(least: Duration, now: Instant) -> Self {
        let least = least.as_nanos() as u64;
        RetryTimeout {
            least,
            answer: least / 2,
            announced: 0,
            silent_since: None,
            answered_at: now,
            resumed_at: now,
        }
    }

    /// Notes that a request has been answered now, after this time.
    #[inline]
    pub(super) fn observe(&mut self, took: Duration, asked_at: Instant, now: Instant) {
        let before = std::mem::replace(&mut self.answered_at, now);
        self.announced = 0;
        self.silent_since = None;
        // All requests that have waited through one stall are one measurement.
        if asked_at < self.resumed_at {
            return;
        }
        let sample = (took.as_nanos() as u64).min(self.longest());
        self.answer = self.answer / 8 * 7 + sample / 8;
        if now != before && now.saturating_duration_since(before) >= PAUSE {
            // With so few answers, a slow time that is over would take minutes to fade.
            self.answer = self.answer.min(sample.max(self.least / 2));
            if took >= PAUSE {
                self.resumed_at = now;
            }
        }
    }

    /// Notes that the primary asks the client to wait.
    pub(super) fn on_receipt(&mut self, wait: Duration) {
        self.announced = wait.as_nanos() as u64;
        self.silent_since = None;
    }

    /// Notes how long a handshake has waited behind others. The first answer of so busy a member will be late too.
    pub(super) fn on_handshake_wait(&mut self, waited: Duration) {
        self.announced = self.announced.max(waited.as_nanos() as u64);
    }

    /// Limits a wait for which the primary asks to the longest timeout, because the primary may fail at any time.
    pub(super) fn limit(&self, wait: Duration) -> Duration {
        wait.min(Duration::from_nanos(self.longest()))
    }

    /// Notes a retry at which no primary is known. Returns the least time until the next one, given how long a
    /// failover may take.
    pub(super) fn back_off(&mut self, failover: Duration, now: Instant) -> Duration {
        let silence = now.saturating_duration_since(*self.silent_since.get_or_insert(now));
        MAX_BACK_OFF.min(silence.saturating_sub(failover) / BACK_OFF_DIVISOR)
    }

    /// Forgets an old estimate. Only a new request calls this: a client that is still waiting must not ask more often.
    pub(super) fn expire(&mut self, now: Instant) {
        self.announced = 0;
        self.silent_since = None;
        if self.answer > self.least / 2 && now >= self.answered_at + MAX_AGE {
            self.answer = self.least / 2;
        }
    }

    pub(super) fn invariants(&self) -> Invariants {
        holds(self.answer <= self.longest(), "the estimated response time exceeds its bound")
    }

    fn longest(&self) -> u64 {
        self.least.saturating_mul(LONGEST_RETRY)
    }

    /// The time until the next retry. The session resends its request at the second retry, so each retry takes half of
    /// the timeout. After the first leader has not answered, the session gives each of the next leaders less time,
    /// because one of them will soon be primary. The session always gives a leader enough time for one response.
    pub(super) fn until_retry(&self, is_sent_again: bool) -> Duration {
        let answer = self.answer.max(self.announced);
        let wait = answer.saturating_mul(2).clamp(self.least, self.longest());
        let turn = if is_sent_again { answer.clamp(wait / 4, wait / 2) } else { wait / 2 };
        Duration::from_nanos(turn).max(SHORTEST_RETRY)
    }

    /// The time until the next retry if the operating system refuses to send to the leader.
    pub(super) fn if_unreachable(&self) -> Duration {
        Duration::from_nanos(self.least / 20).max(SHORTEST_RETRY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn millis(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// A timeout of at least 40 ms, and its clock.
    struct Client {
        timeout: RetryTimeout,
        now: Instant,
    }

    impl Client {
        fn new() -> Self {
            let now = Instant::now();
            Client { timeout: RetryTimeout::new(millis(40), now), now }
        }

        /// Sends so many requests together, which are all answered after this time. Returns the time until a retry.
        fn ask(&mut self, requests: usize, took: u64) -> u128 {
            let asked_at = self.now;
            self.timeout.expire(asked_at);
            self.now += millis(took);
            (0..requests).for_each(|_| self.timeout.observe(millis(took), asked_at, self.now));
            self.timeout.until_retry(false).as_millis()
        }
    }

    #[test]
    fn a_leader_is_waited_for_twice_as_long_as_answers_take_within_bounds() {
        let mut client = Client::new();
        assert_eq!(client.ask(100, 1), 20, "never less than the least");
        assert!((99..=100).contains(&client.ask(100, 100)));
        assert!(client.ask(1, 3) > 80, "one answer changes little");
        let slow = (0..20).map(|_| client.ask(1, 12_000)).max();
        assert_eq!(slow, Some(400), "never more than the most");
        assert_eq!(client.timeout.until_retry(true), millis(400));
        assert_eq!(client.timeout.if_unreachable(), millis(2));
        let eager = RetryTimeout::new(Duration::ZERO, client.now);
        assert_eq!(eager.until_retry(false), SHORTEST_RETRY);
    }

    #[test]
    fn the_wait_for_a_handshake_lengthens_the_timeout_until_the_next_answer() {
        let mut client = Client::new();
        client.timeout.on_handshake_wait(millis(300));
        client.timeout.on_handshake_wait(Duration::ZERO);
        assert_eq!(client.timeout.until_retry(false), millis(300));
        client.timeout.observe(millis(1), client.now, client.now + millis(1));
        assert_eq!(client.timeout.until_retry(false), millis(20));
    }

    #[test]
    fn a_stall_counts_once_however_many_requests_it_holds_up() {
        assert_eq!(Client::new().ask(1000, 5000), Client::new().ask(1, 5000));
        assert!(Client::new().ask(1000, 5000) < 120);
    }

    #[test]
    fn a_slow_time_is_forgotten_though_few_requests_follow() {
        let slowed = || {
            let mut client = Client::new();
            assert!(client.ask(100, 300) > 290);
            client
        };
        let mut idle = slowed();
        idle.timeout.expire(idle.now + MAX_AGE);
        assert_eq!(idle.timeout.until_retry(false), millis(20));
        let mut rare = slowed();
        rare.now += PAUSE;
        assert_eq!(rare.ask(1, 1), 20);
    }
}
