//! Tests that what makes a put cheap costs no progress.

use std::time::Duration;

use super::script::{MILLI, SECOND, Script, members, scenario};
use crate::model::simulation::Options;
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::mutants::ShellFault;

const BEGINS: Time = Duration::from_millis(1500);

/// Runs members with quick disks and a request every millisecond, until [`BEGINS`].
fn busy(size: usize, options: Options) -> Script {
    let mut settings = members(size);
    for machine in &mut settings.machines {
        machine.sync = Duration::from_micros(100);
    }
    let mut cluster = Script::of(&scenario(settings), options);
    cluster.add_load(MILLI);
    cluster.pass(BEGINS);
    cluster
}

fn has_election(cluster: &Script) -> bool {
    cluster.elections().iter().any(|(at, _)| *at >= BEGINS)
}

/// Returns the longest time that a request has taken, of those that were open at [`BEGINS`] or came soon after.
fn longest(cluster: &Script) -> Duration {
    let during =
        cluster.done().filter(|(asked, done)| *done > BEGINS && *asked < BEGINS + 200 * MILLI);
    let took: Vec<Duration> = during.map(|(asked, done)| done - asked).collect();
    assert!(took.len() > 100, "{took:?}");
    took.into_iter().max().unwrap()
}

/// One sync of an acceptor takes a second. At the primary, the reader of the leader's socket is in that sync. A put may
/// then wait 3 ms three times: until it is read, until the own vote is late, and until the third vote is read.
#[test]
fn a_disk_that_stalls_stops_neither_heartbeats_nor_puts() {
    let stall = |member, delay, options| {
        let mut cluster = busy(3, options);
        cluster.pass(delay);
        cluster.slow_down(member, SECOND);
        cluster.pass(10 * MILLI);
        cluster.speed_up(member);
        cluster.pass(1200 * MILLI);
        cluster.finish();
        cluster
    };
    // Not every sync is on the reader's thread. The mutant shows when the stall must begin to hit one that is.
    let held = Options::default().with_fault(ShellFault::HeldInVisit);
    let primary = busy(3, Options::default()).primary();
    let mut delays = (0..5).map(|step| step * 2 * MILLI);
    let delay = delays.find(|delay| has_election(&stall(primary, *delay, held))).unwrap();
    for member in 0..3 {
        let cluster = stall(member, delay, Options::default());
        assert!(!has_election(&cluster), "{member}: {:?}", cluster.elections());
        assert!(longest(&cluster) < 12 * MILLI, "{member}: {:?}", longest(&cluster));
    }
}

/// Whichever quorum the primary has asked first, no put waits for the resend timer, which takes 20 ms.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn a_follower_that_falls_silent_delays_no_put_for_long() {
    for size in [3, 9] {
        let mut cluster = busy(size, Options::default());
        let primary = cluster.primary();
        for follower in (0..size).filter(|member| *member != primary) {
            let mut cluster = busy(size, Options::default());
            cluster.mute(follower);
            cluster.pass(SECOND);
            assert!(!has_election(&cluster), "{follower}: {:?}", cluster.elections());
            assert!(longest(&cluster) < 10 * MILLI, "{follower}: {:?}", longest(&cluster));
        }
    }
}
