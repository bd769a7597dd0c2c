//! The time for which the client of the current call still waits. Writes that it has given up must not crowd out others.

use std::time::Duration;

use synod::ClusterConfig;
use tokio::time::Instant;

/// How long a request waits for the cluster with etcd's default for elections.
const MIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(7);

/// A write may outlast its call by this time, so that the call ends with `DeadlineExceeded`, as at etcd.
const GRACE: Duration = Duration::from_millis(20);

tokio::task_local! {
    static DEADLINE: Option<Instant>;
}

/// Returns how long a request waits for the cluster. As at etcd, that is two elections and five seconds.
pub(super) fn request_timeout(config: &ClusterConfig) -> Duration {
    let election = config.timing.election.as_ref().map_or(Duration::ZERO, |range| range.start);
    MIN_REQUEST_TIMEOUT.max(2 * election + Duration::from_secs(5))
}

/// Runs a call whose client waits for `timeout`, if it has said so.
pub fn with_timeout<F: Future>(
    timeout: Option<Duration>,
    call: F,
) -> impl Future<Output = F::Output> {
    // A longer timeout cannot shorten a write, and might overflow the clock.
    let timeout = timeout.filter(|timeout| *timeout < Duration::from_hours(24));
    DEADLINE.scope(timeout.map(|timeout| Instant::now() + timeout), call)
}

fn time_left() -> Option<Duration> {
    let deadline = DEADLINE.try_with(|deadline| *deadline).ok()??;
    Some(deadline.saturating_duration_since(Instant::now()))
}

/// Returns how long a write may wait to be admitted. If it could wait until its deadline, every write in a long queue
/// would be admitted too late.
pub(super) fn time_for_admission(limit: Duration) -> Duration {
    part_for_admission(time_left(), limit)
}

/// The same for a call that has this time left.
pub(super) fn part_for_admission(left: Option<Duration>, limit: Duration) -> Duration {
    left.map_or(limit, |left| limit.min(left / 3 * 2))
}

/// Returns how long a write may wait for the cluster.
pub(super) fn time_for_cluster(limit: Duration) -> Duration {
    time_left().map_or(limit, |left| limit.min(left + GRACE))
}
