//! Tests that a stall of all disks costs nothing once it is over.

use std::time::Duration;

use super::script::{MILLI, SECOND, Script, members};
use crate::model::simulation::clients::client::Pace;
use crate::model::simulation::cluster::settings::{Settings, Timing};

const TIMINGS: [Timing; 2] = [Timing::Default, Timing::Tolerant];

/// Starts three members that get 20 requests a second, up to this number.
fn busy(timing: Timing, commands: u64) -> Script {
    let mut cluster = Script::new(Settings { timing, ..members(3) });
    cluster.add_client(Pace { at_once: 64, commands, pause: 100 * MILLI, ..Pace::PROBE });
    cluster
}

/// Leaders sync every two seconds. So the start of a stall decides whether the primary gives up, or is held up itself.
#[test]
fn puts_go_on_within_a_second_after_a_stall() {
    for timing in TIMINGS {
        for begins in [SECOND, SECOND * 5 / 2] {
            for lasts in [SECOND, SECOND * 3 / 2, 3 * SECOND, 5 * SECOND] {
                let mut cluster = busy(timing, u64::MAX);
                cluster.pass(begins);
                cluster.stall(lasts);
                let took = cluster.put();
                let case = format!("{timing:?}, {begins:?}, {lasts:?}");
                assert!((lasts..lasts + SECOND).contains(&took), "{case}: {took:?}");
                cluster.pass(SECOND);
                let ends = begins + lasts;
                let held = cluster.done().filter(|(asked, _)| *asked < ends + SECOND / 5);
                assert!(held.map(|(_, done)| done).max() < Some(ends + SECOND));
                cluster.finish();
            }
        }
    }
}

#[test]
fn a_deaf_primary_is_replaced_soon_right_after_one_slow_sync() {
    let mut cluster = Script::new(members(3));
    for _ in 0..3 {
        cluster.put();
    }
    cluster.stall(3 * SECOND);
    assert!(cluster.put() >= 3 * SECOND);
    let primary = cluster.primary();
    cluster.deafen(primary);
    let took = cluster.put();
    assert!(took < 2 * SECOND, "{took:?}");
    assert!(!cluster.leader(primary).is_current());
}

/// Returns how long a put takes after the primary has lost its power, and after it has gone deaf.
fn outages(prepare: impl Fn() -> Script) -> [Duration; 2] {
    [false, true].map(|is_deaf| {
        let mut cluster = prepare();
        let primary = cluster.primary();
        let elections = cluster.elections().len();
        if is_deaf {
            cluster.deafen(primary);
        } else {
            cluster.power_off(primary, 0.5);
        }
        let took = cluster.put();
        assert!(cluster.elections().len() > elections, "the primary has stayed");
        took
    })
}

/// The clients send this number of commands.
fn outages_do_not_depend_on_an_earlier_stall(timing: Timing, commands: u64) {
    let outages_after = |stall: Duration, rest: Duration| {
        outages(|| {
            let mut cluster = busy(timing, commands);
            cluster.pass(2 * SECOND);
            cluster.stall(stall);
            cluster.pass(stall + rest);
            cluster
        })
    };
    // Election timeouts are random, so one run says little about what is usual.
    let mut usual = [Duration::ZERO; 2];
    for tenths in 10..15 {
        for (mean, outage) in
            usual.iter_mut().zip(outages_after(Duration::ZERO, SECOND * tenths / 10))
        {
            *mean += outage / 5;
        }
    }
    for stall in [SECOND, 3 * SECOND, 5 * SECOND] {
        for (later, usual) in outages_after(stall, 30 * SECOND).into_iter().zip(usual) {
            assert!(later <= usual.mul_f64(1.5), "after {stall:?}: {later:?}, usually {usual:?}");
        }
    }
}

/// The last requests come during the stall.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn half_a_minute_after_a_stall_an_idle_cluster_replaces_its_primary_as_usual() {
    for timing in TIMINGS {
        outages_do_not_depend_on_an_earlier_stall(timing, 50);
    }
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn half_a_minute_after_a_stall_a_busy_cluster_replaces_its_primary_as_usual() {
    for timing in TIMINGS {
        outages_do_not_depend_on_an_earlier_stall(timing, u64::MAX);
    }
}

/// Several syncs in a row take three seconds, so they are no outliers. Nobody writes afterwards.
#[test]
fn two_seconds_after_the_last_slow_sync_a_primary_is_replaced_as_usual() {
    let sync = 3 * SECOND;
    // The disks recover at different points between two measurements.
    for seconds in [15, 17, 18, 20] {
        let outages = outages(|| {
            let mut cluster = busy(Timing::Default, 50);
            cluster.pass(2 * SECOND);
            for member in 0..3 {
                cluster.slow_down(member, sync);
            }
            cluster.pass(seconds * SECOND);
            for member in 0..3 {
                cluster.speed_up(member);
            }
            // A turn that has begun may still make two slow syncs.
            cluster.pass(2 * sync + 2 * SECOND);
            cluster
        });
        assert!(outages.iter().all(|outage| *outage < SECOND), "{seconds}: {outages:?}");
    }
}

/// The leaders still take the disks for slow. They must not wait for acceptors that say nothing.
#[test]
fn right_after_several_slow_syncs_a_primary_is_replaced_within_three_seconds() {
    let sync = 5 * SECOND;
    let outages = outages(|| {
        let mut cluster = busy(Timing::Default, u64::MAX);
        cluster.pass(2 * SECOND);
        for member in 0..3 {
            cluster.slow_down(member, sync);
        }
        cluster.pass(12 * sync);
        for member in 0..3 {
            cluster.speed_up(member);
        }
        cluster
            .until(|cluster| cluster.members.iter().all(|member| member.is_sound(cluster.now())));
        cluster
    });
    assert!(outages.iter().all(|outage| *outage < 3 * SECOND), "{outages:?}");
}

/// The pauses between requests are longer than any measurement counts.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn disks_that_stay_slow_keep_their_primary_through_long_pauses() {
    for sync in [300 * MILLI, 5 * SECOND] {
        let mut settings = members(3);
        for machine in &mut settings.machines {
            machine.sync = sync;
        }
        let mut cluster = Script::new(settings);
        for _ in 0..2 {
            cluster.put();
            cluster.pass(40 * SECOND);
        }
        cluster.finish();
        assert_eq!(cluster.elections().len(), 1, "{sync:?}: {:?}", cluster.elections());
    }
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn disks_that_become_slow_for_good_elect_and_serve() {
    for timing in TIMINGS {
        for sync in [SECOND / 2, 3 * SECOND] {
            let mut cluster = Script::new(Settings { timing, ..members(3) });
            cluster.add_client(Pace { at_once: 2, pause: 100 * MILLI, ..Pace::PROBE });
            cluster.pass(2 * SECOND);
            for member in 0..3 {
                cluster.slow_down(member, sync);
            }
            cluster.pass(15 * sync);
            let served = cluster.done().count();
            let elections = cluster.elections().len();
            cluster.pass(14 * sync);
            let case = format!("{timing:?}, {sync:?}: {:?}", cluster.elections());
            assert!(cluster.done().count() > served, "{case}");
            assert_eq!(cluster.elections().len(), elections, "{case}");
        }
    }
}

/// Each member in turn stands still for 0.4 s, and then two of them.
#[test]
fn the_timing_of_new_clusters_outlasts_short_pauses() {
    let elections = |timing| {
        let mut cluster = busy(timing, u64::MAX);
        cluster.pass(SECOND);
        assert!(!cluster.elections().is_empty(), "the first election is late");
        for paused in [&[0][..], &[1], &[2], &[0, 1], &[1, 2], &[0, 2]] {
            cluster.pass(600 * MILLI);
            for member in paused {
                cluster.pause(*member);
            }
            cluster.pass(400 * MILLI);
            for member in paused {
                cluster.resume(*member);
            }
        }
        cluster.finish();
        cluster.elections().len()
    };
    assert!(elections(Timing::Default) > 1);
    assert_eq!(elections(Timing::Tolerant), 1);
}
