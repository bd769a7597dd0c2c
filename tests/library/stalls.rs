//! Tests that a stall of all disks costs nothing once it is over. Whole members run in virtual time.

use std::time::Duration;

use super::cuts::cluster;
use super::elections::under_load;
use crate::config::sample::TOLERANT_TIMING;
use crate::model::lab::chaos::verdict::Told;
use crate::model::simulation::scenario::{Fault, Planned, Scenario, Time};
use crate::model::simulation::{Options, Report, Simulator};

/// The timing of a file that names none, and that of a new cluster of machines.
const TIMINGS: [&str; 2] = ["", TOLERANT_TIMING];
const BEGINS: Time = Duration::from_secs(2);
const SECOND: Duration = Duration::from_secs(1);

/// Three members that get 20 requests a second until this time.
fn busy(timing: &str, until: Time) -> Scenario {
    let mut scenario = under_load(cluster(3), 50.0, until);
    scenario.file.settings = format!("[timing]\n{timing}");
    scenario.uses.plain_store = true;
    scenario
}

fn stall(lasts: Duration) -> Planned {
    Planned { at: BEGINS, lasts, fault: Fault::Stall }
}

fn run(scenario: &Scenario) -> Report {
    let report = Simulator::default().run(scenario, &Options::default());
    assert!(report.failure.is_none(), "{:?}: {scenario:?}", report.failure);
    report
}

/// The time at which each request was asked, and the time at which it was done.
fn done(report: &Report) -> impl Iterator<Item = (Time, Time)> {
    let done = report.exchanges.iter().filter(|it| matches!(it.told, Told::Done(_)));
    done.map(|it| (Duration::from_nanos(it.asked), Duration::from_nanos(it.answered)))
}

/// Returns how long after the end of this stall all puts are done that came during it, or right after it.
fn resumes_after(timing: &str, at: Time, lasts: Duration) -> Duration {
    let ends = at + lasts;
    let faults = vec![Planned { at, lasts, fault: Fault::Stall }];
    let report = run(&Scenario { faults, ..busy(timing, ends + SECOND) });
    let longest = report.exchanges.iter().map(|it| it.answered - it.asked).max().unwrap();
    assert!(Duration::from_nanos(longest) > lasts / 3, "no put was held up");
    let first = done(&report).filter(|(asked, _)| *asked < ends + SECOND / 5);
    first.map(|(_, done)| done.saturating_sub(ends)).max().unwrap()
}

/// Leaders sync every two seconds. So the start of a stall decides whether the primary gives up, or is held up itself.
#[test]
fn puts_go_on_within_a_second_after_a_stall() {
    for timing in TIMINGS {
        for at in [SECOND, SECOND * 5 / 2] {
            for lasts in [SECOND, SECOND * 3 / 2, 3 * SECOND, 5 * SECOND] {
                let pause = resumes_after(timing, at, lasts);
                assert!(pause < SECOND, "{timing:?}, {lasts:?} from {at:?}: {pause:?}");
            }
        }
    }
}

fn crash(member: usize) -> Fault {
    Fault::Power(vec![member])
}

fn deafness(member: usize) -> Fault {
    Fault::Cut((0..3).filter(|other| *other != member).map(|other| (other, member)).collect(), 100)
}

/// Lets the primary fail at the end of this scenario, once in each way. Returns how long clients then go unserved.
fn outages(scenario: &Scenario) -> [Duration; 2] {
    let (_, ballot) = *run(scenario).primaries.last().unwrap();
    [crash, deafness].map(|failure| {
        let mut scenario = scenario.clone();
        scenario.faults.push(Planned::until_served(failure(ballot.leader.0.into()), scenario.calm));
        let report = run(&scenario);
        assert!(report.primaries.last().unwrap().0 > scenario.calm, "the primary has stayed");
        let later = done(&report).filter(|(asked, _)| *asked >= scenario.calm);
        later.map(|(_, done)| done - scenario.calm).max().unwrap()
    })
}

fn outages_do_not_depend_on_an_earlier_stall(timing: &str, is_idle: bool) {
    let outages_after = |faults: Vec<Planned>, pause: Duration| {
        let mut scenario = Scenario { faults, ..busy(timing, BEGINS + pause) };
        if is_idle {
            // The last requests come during the stall.
            scenario.load.commands = 50;
        }
        outages(&scenario)
    };
    // Election timeouts are random, so one run says little about what is usual.
    let mut usual = [Duration::ZERO; 2];
    for tenths in 10..15 {
        for (mean, outage) in usual.iter_mut().zip(outages_after(Vec::new(), SECOND * tenths / 10))
        {
            *mean += outage / 5;
        }
    }
    for lasts in [SECOND, 3 * SECOND, 5 * SECOND] {
        let later = outages_after(vec![stall(lasts)], lasts + 30 * SECOND);
        for (later, usual) in later.into_iter().zip(usual) {
            assert!(later <= usual.mul_f64(1.5), "after {lasts:?}: {later:?}, usually {usual:?}");
        }
    }
}

#[test]
fn half_a_minute_after_a_stall_an_idle_cluster_replaces_its_primary_as_usual() {
    for timing in TIMINGS {
        outages_do_not_depend_on_an_earlier_stall(timing, true);
    }
}

#[test]
fn half_a_minute_after_a_stall_a_busy_cluster_replaces_its_primary_as_usual() {
    for timing in TIMINGS {
        outages_do_not_depend_on_an_earlier_stall(timing, false);
    }
}

/// Several syncs in a row take three seconds, so they are no outliers. Nobody writes afterwards.
#[test]
fn disks_that_were_slow_for_a_while_are_measured_again() {
    let lasts = 15 * SECOND;
    let slow = |member| Planned { at: BEGINS, lasts, fault: Fault::Slow(member, 3 * SECOND) };
    let mut scenario = busy("", BEGINS + lasts + 10 * SECOND);
    scenario.load.commands = 50;
    scenario.faults = (0..3).map(slow).collect();
    let outages = outages(&scenario);
    assert!(outages.iter().all(|outage| *outage < SECOND), "{outages:?}");
}

/// The pauses between requests are longer than any measurement counts.
#[test]
fn disks_that_stay_slow_keep_their_primary_through_long_pauses() {
    for millis in [300, 5_000] {
        let mut scenario = under_load(cluster(3), 40_000.0, 100 * SECOND);
        scenario.uses.plain_store = true;
        for machine in &mut scenario.machines {
            machine.sync = Duration::from_millis(millis);
        }
        let primaries = run(&scenario).primaries;
        assert_eq!(primaries.len(), 1, "{millis} ms: {primaries:?}");
    }
}

#[test]
fn disks_that_become_slow_for_good_elect_and_serve() {
    for timing in TIMINGS {
        // Clients give up after ten seconds.
        for sync in [SECOND / 2, 3 * SECOND] {
            let ends = BEGINS + 30 * sync;
            let slow =
                |member| Planned { at: BEGINS, lasts: ends, fault: Fault::Slow(member, sync) };
            let mut scenario = busy(timing, BEGINS + ends);
            scenario.load.at_once = 2;
            scenario.faults = (0..3).map(slow).collect();
            let report = run(&scenario);
            let settled = BEGINS + 15 * sync;
            let served = done(&report).filter(|(_, done)| (settled..ends).contains(done)).count();
            let elections = report.primaries.iter().filter(|(at, _)| (settled..ends).contains(at));
            let case = format!("{timing:?}, {sync:?}: {served} done, {:?}", report.primaries);
            assert!(served > 0 && elections.count() == 0, "{case}");
        }
    }
}

/// Each member in turn stands still for 0.4 s, and then two of them.
#[test]
fn the_timing_of_new_clusters_outlasts_short_pauses() {
    let elections = |timing| {
        let pause = |(second, member)| Planned {
            at: second * SECOND,
            lasts: Duration::from_millis(400),
            fault: Fault::Pause(member),
        };
        let pauses = [(2, 0), (3, 1), (4, 2), (5, 0), (5, 1), (6, 1), (6, 2), (7, 0), (7, 2)];
        let faults = pauses.map(pause).to_vec();
        let primaries = run(&Scenario { faults, ..busy(timing, 8 * SECOND) }).primaries;
        assert!(primaries[0].0 < SECOND, "the first election is late: {primaries:?}");
        primaries.len()
    };
    assert!(elections("") > 1);
    assert_eq!(elections(TOLERANT_TIMING), 1);
}
