//! Tests which writes are admitted when more arrive than can be done.

use std::time::Duration;

use synod_etcd::front::admission::Admission;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

const MILLI: Duration = Duration::from_millis(1);
const TIMEOUT: Duration = Duration::from_secs(1);
const SMALL: usize = 4 << 10;
const LARGE: usize = 32 << 10;

#[derive(Debug, PartialEq)]
enum Outcome {
    RefusedUnread,
    TimedOut,
    AdmittedAfter(Duration),
}

#[derive(Clone, Copy)]
struct Load {
    count: usize,
    bytes: usize,
    interval: Duration,
    /// The time to read each write, and the time that the cluster needs for it.
    reading: Duration,
    in_cluster: Duration,
}

/// Ten times what is done if one write is admitted at a time.
const OVERLOAD: Load = Load {
    count: 5000,
    bytes: LARGE,
    interval: MILLI,
    reading: Duration::ZERO,
    in_cluster: Duration::from_millis(10),
};

fn one_at_a_time() -> Admission {
    Admission::new(1)
}

async fn write(admission: Admission, load: Load) -> Outcome {
    let Some(ticket) = admission.expect(TIMEOUT) else { return Outcome::RefusedUnread };
    sleep(load.reading).await;
    drop(ticket);
    let began = Instant::now();
    let Some(permit) = admission.admit(load.bytes, TIMEOUT).await else {
        return Outcome::TimedOut;
    };
    let waited = began.elapsed();
    sleep(load.in_cluster).await;
    permit.done();
    Outcome::AdmittedAfter(waited)
}

async fn offer(admission: &Admission, load: Load) -> Vec<Outcome> {
    let mut calls = Vec::new();
    for _ in 0..load.count {
        calls.push(tokio::spawn(write(admission.clone(), load)));
        sleep(load.interval).await;
    }
    let mut outcomes = Vec::new();
    for call in calls {
        outcomes.push(call.await.unwrap());
    }
    outcomes
}

fn admitted_within(outcomes: &[Outcome], time: Duration) -> usize {
    outcomes
        .iter()
        .filter(|it| matches!(it, Outcome::AdmittedAfter(waited) if *waited <= time))
        .count()
}

#[tokio::test(start_paused = true)]
async fn a_slight_overload_that_ends_in_time_fails_no_write() {
    let outcomes =
        offer(&one_at_a_time(), Load { count: 300, interval: 8 * MILLI, ..OVERLOAD }).await;
    assert_eq!(admitted_within(&outcomes, TIMEOUT), 300);
    assert!(admitted_within(&outcomes, TIMEOUT / 4) < 150, "a queue must have formed");
}

#[tokio::test(start_paused = true)]
async fn large_writes_are_refused_unread_and_those_that_are_read_are_done() {
    let admission = one_at_a_time();
    let outcomes = offer(&admission, Load { reading: 50 * MILLI, ..OVERLOAD }).await;
    assert!(admitted_within(&outcomes, TIMEOUT) >= 500);
    // At first, the rate is not known.
    let later = &outcomes[2000..];
    assert!(later.contains(&Outcome::RefusedUnread) && !later.contains(&Outcome::TimedOut));
    assert_eq!(write(admission, OVERLOAD).await, Outcome::AdmittedAfter(Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn clients_that_come_back_at_once_are_not_made_to_come_more_often() {
    // A tenth more than can be admitted in time.
    let clients = (TIMEOUT.div_duration_f64(OVERLOAD.in_cluster) * 1.1) as usize;
    let admission = one_at_a_time();
    let end = Instant::now() + 20 * TIMEOUT;
    let mut calls = JoinSet::new();
    for _ in 0..clients {
        let admission = admission.clone();
        calls.spawn(async move {
            let mut outcomes = Vec::new();
            while Instant::now() < end {
                outcomes.push(write(admission.clone(), Load { bytes: SMALL, ..OVERLOAD }).await);
            }
            outcomes
        });
    }
    let outcomes: Vec<_> = calls.join_all().await.into_iter().flatten().collect();
    let refused = outcomes.len() - admitted_within(&outcomes, TIMEOUT);
    assert!((1..outcomes.len() / 8).contains(&refused), "{refused} of {}", outcomes.len());
}

#[tokio::test(start_paused = true)]
async fn in_a_flood_of_small_writes_the_newest_go_first() {
    let outcomes = offer(&one_at_a_time(), Load { bytes: SMALL, ..OVERLOAD }).await;
    assert!(admitted_within(&outcomes, 10 * MILLI) >= 450);
    assert!(outcomes.contains(&Outcome::TimedOut) && !outcomes.contains(&Outcome::RefusedUnread));
}

#[tokio::test(start_paused = true)]
async fn writes_that_wait_for_an_election_are_all_done_after_it() {
    let admission = one_at_a_time();
    offer(&admission, Load { count: 200, interval: Duration::ZERO, in_cluster: MILLI, ..OVERLOAD })
        .await;
    let stalled = write(admission.clone(), Load { in_cluster: 900 * MILLI, ..OVERLOAD });
    let load = Load { count: 200, interval: 10 * MILLI, in_cluster: MILLI, ..OVERLOAD };
    let (_, outcomes) = tokio::join!(stalled, offer(&admission, load));
    assert_eq!(admitted_within(&outcomes, TIMEOUT), 200);
    assert!(admitted_within(&outcomes, TIMEOUT / 2) < 200, "some must have waited");
}

#[tokio::test(start_paused = true)]
async fn clients_that_stall_before_their_values_keep_out_nobody() {
    let admission = one_at_a_time();
    let _stalled: Vec<_> = (0..1000).map(|_| admission.expect(TIMEOUT).unwrap()).collect();
    let outcomes = offer(&admission, Load { count: 100, interval: 9 * MILLI, ..OVERLOAD }).await;
    assert_eq!(admitted_within(&outcomes, TIMEOUT), 100);
    assert!(admitted_within(&outcomes, 20 * MILLI) < 50, "a queue must have formed");
}
