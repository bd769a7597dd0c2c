//! Tests which writes are admitted when more arrive than can be done.

use std::sync::Arc;
use std::time::Duration;

use synod_etcd::front::admission::Admission;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

const MILLI: Duration = Duration::from_millis(1);
const TIMEOUT: Duration = Duration::from_secs(1);
const BYTES: u32 = 32 << 10;

#[derive(Debug, PartialEq)]
enum Outcome {
    Surplus,
    TimedOut,
    AdmittedAfter(Duration),
}

/// Offers writes at this interval. One is admitted at a time, and takes 10 ms.
async fn offer(admission: &Arc<Admission>, count: usize, interval: Duration) -> Vec<Outcome> {
    let mut calls = JoinSet::new();
    for _ in 0..count {
        let admission = Arc::clone(admission);
        calls.spawn(async move {
            let began = Instant::now();
            if admission.is_surplus(TIMEOUT) {
                return Outcome::Surplus;
            }
            let Some(_permit) = admission.admit(BYTES, TIMEOUT).await else {
                return Outcome::TimedOut;
            };
            let waited = began.elapsed();
            sleep(10 * MILLI).await;
            Outcome::AdmittedAfter(waited)
        });
        sleep(interval).await;
    }
    calls.join_all().await
}

fn admitted_within(outcomes: &[Outcome], time: Duration) -> usize {
    outcomes
        .iter()
        .filter(|it| matches!(it, Outcome::AdmittedAfter(waited) if *waited <= time))
        .count()
}

#[tokio::test(start_paused = true)]
async fn a_burst_that_can_be_done_in_time_is_admitted_whole() {
    let outcomes = offer(&Arc::new(Admission::new(BYTES as usize)), 80, MILLI).await;
    assert_eq!(admitted_within(&outcomes, TIMEOUT), 80);
    assert!(admitted_within(&outcomes, TIMEOUT / 4) < 40, "most must have lost their places");
}

#[tokio::test(start_paused = true)]
async fn under_overload_fresh_writes_are_admitted_and_most_others_are_refused_at_once() {
    let admission = Arc::new(Admission::new(BYTES as usize));
    let outcomes = offer(&admission, 5000, MILLI).await;
    assert!(admitted_within(&outcomes, TIMEOUT / 4) >= 450);
    assert!(outcomes.iter().filter(|it| **it == Outcome::Surplus).count() > 3500);
    assert_eq!(offer(&admission, 1, MILLI).await, [Outcome::AdmittedAfter(Duration::ZERO)]);
}
