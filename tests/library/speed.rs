//! Tests that what makes a put cheap costs no progress. Whole members run in virtual time.

use std::time::Duration;

use super::cuts::cluster;
use super::elections::under_load;
use crate::model::lab::chaos::verdict::Told;
use crate::model::simulation::mutants::ShellFault;
use crate::model::simulation::scenario::{Fault, Planned, Scenario, Time};
use crate::model::simulation::{Options, Report, Simulator};

const BEGINS: Time = Duration::from_millis(1500);

/// Members with quick disks, and a put every millisecond. The fault begins at [`BEGINS`].
fn run(size: usize, fault: Fault, lasts: Duration, options: &Options) -> Report {
    let mut busy = under_load(cluster(size), 1.0, BEGINS + Duration::from_millis(1200));
    busy.machines.iter_mut().for_each(|machine| machine.sync = Duration::from_micros(100));
    busy.uses.plain_store = true;
    let faults = vec![Planned { at: BEGINS, lasts, fault }];
    let report = Simulator::default().run(&Scenario { faults, ..busy }, options);
    assert!(report.failure.is_none(), "{:?}", report.failure);
    report
}

fn has_election(report: &Report) -> bool {
    report.primaries.iter().any(|(at, _)| *at >= BEGINS)
}

/// The longest time that a put has taken, of those that were open when the fault began or came soon after.
fn longest(report: &Report) -> Duration {
    let during = BEGINS.as_nanos() as u64..(BEGINS + Duration::from_millis(200)).as_nanos() as u64;
    let done = report.exchanges.iter().filter(|it| matches!(it.told, Told::Done(_)));
    let puts = done.filter(|it| it.answered > during.start && it.asked < during.end);
    let took: Vec<u64> = puts.map(|it| it.answered - it.asked).collect();
    assert!(took.len() > 100, "{took:?}");
    Duration::from_nanos(took.into_iter().max().unwrap())
}

/// One sync of an acceptor takes a second. At the primary, the reader of the leader's socket is in that sync. A put may
/// then wait 3 ms three times: until it is read, until the own vote is late, and until the third vote is read.
#[test]
fn a_disk_that_stalls_stops_neither_heartbeats_nor_puts() {
    let stall = |member, options: &Options| {
        run(3, Fault::Slow(member, Duration::from_secs(1)), Duration::from_millis(10), options)
    };
    for member in 0..3 {
        let report = stall(member, &Options::default());
        assert!(!has_election(&report), "{member}: {:?}", report.primaries);
        assert!(longest(&report) < Duration::from_millis(12), "{member}: {:?}", longest(&report));
    }
    let held = Options::default().with_fault(ShellFault::HeldInVisit);
    assert!((0..3).any(|member| has_election(&stall(member, &held))));
}

/// Whichever quorum the primary has asked first, no put waits for the resend timer, which takes 20 ms.
#[test]
fn a_follower_that_falls_silent_delays_no_put_for_long() {
    for size in [3, 9] {
        let mut followers = 0;
        for member in 0..size {
            let links = (0..size).filter(|other| *other != member).map(|other| (member, other));
            let report = run(
                size,
                Fault::Cut(links.collect(), 100),
                Duration::from_secs(1),
                &Options::default(),
            );
            if !has_election(&report) {
                assert!(
                    longest(&report) < Duration::from_millis(10),
                    "{member}: {:?}",
                    longest(&report)
                );
                followers += 1;
            }
        }
        assert_eq!(followers, size - 1);
    }
}
