//! Tests that elections end, even with a long log, a slow network or slow disks.
//!
//! The command `SYNOD_GRID=1 cargo test --release --test library elections -- --nocapture grid` tests up to 20,000 instances,
//! and prints a table of the results.

use std::time::Duration;

use synod_paxos::{Limits, Timing};

use super::script::{MILLI, SECOND, Script, scenario};
use crate::host::liveness::disk_latency::ELECTION_SYNCS;
use crate::model::simulation::Options;
use crate::model::simulation::cluster::links::Noise;
use crate::model::simulation::cluster::settings::{Machine, Settings};
use crate::model::simulation::scenario::Scenario;
use crate::storage::journal::segment::SEGMENT;

fn millis(millis: f64) -> Duration {
    Duration::from_secs_f64(millis / 1000.0)
}

/// Returns the settings for this number of leaders and three acceptors, each on a machine of its own. `sync` returns the
/// duration of a sync of each machine, in milliseconds.
fn apart(leaders: usize, one_way: f64, sync: impl Fn(usize) -> f64) -> Settings {
    let mut settings =
        Settings::new([vec![Machine::LEADER; leaders], vec![Machine::ACCEPTOR; 3]].concat());
    settings.network.delay = millis(one_way);
    for (number, machine) in settings.machines.iter_mut().enumerate() {
        machine.sync = millis(sync(number));
    }
    settings
}

/// Starts a cluster with a history. The first acceptor has all its votes, the second lacks those at multiples of `gap`,
/// and the third has none and is down.
fn with_history(seed: u64, mut settings: Settings, history: u64, gap: u64) -> Script {
    let last = settings.machines.len() - 1;
    settings.past = history;
    settings.machines[last - 1].vote_gap = gap;
    settings.machines[last].vote_gap = 1;
    let mut cluster = Script::of(&Scenario { seed, ..scenario(settings) }, Options::default());
    cluster.kill(last);
    cluster
}

/// How many votes of the first acceptor the second acceptor lacks. The third acceptor is down.
#[derive(Clone, Copy, Debug)]
enum Missing {
    One,
    /// The second acceptor lacks every tenth vote.
    Some,
    All,
}

/// The time that a leader needs to fetch all votes in phase 1. The leader first requests one page of votes, then two at
/// a time, then four, and so on.
fn transfer(history: u64, one_way: Duration) -> Duration {
    /// The size of an old vote, in bytes.
    const VOTE: u64 = 100;
    let limits = Limits::default();
    let pages = history * VOTE / limits.page as u64;
    let growing = u64::from(limits.pages.ilog2());
    let questions = 1 + growing.min(pages) + pages / u64::from(limits.pages);
    one_way * 2 * questions as u32
}

struct Cell {
    history: u64,
    one_way: f64,
    sync: f64,
    missing: Missing,
    leaders: usize,
}

/// The maximum number of election timeouts until there is a primary, not counting the transfer of votes. A timeout is
/// the longest time that a leader waits for a heartbeat, including the disk syncs of a quorum and the delay of
/// messages.
const TIMEOUTS: f64 = 3.0;
/// The number of disk syncs when five members start for the first time, and save which members they have met.
const FIRST_START: u32 = 10;
/// The maximum number of rounds that an election may take.
const CAMPAIGNS: u32 = 3;

impl Cell {
    fn timeout(&self) -> Duration {
        let longest = Timing::default().election.unwrap().end;
        longest + millis(self.sync) * ELECTION_SYNCS + millis(self.one_way) * 4
    }

    /// Runs until there is a primary. Returns the time that this took, and the number of rounds.
    fn run(&self) -> (Duration, u32) {
        let Cell { history, one_way, sync, missing, leaders } = *self;
        let gap = match missing {
            Missing::One => history.max(1),
            Missing::Some => 10,
            Missing::All => 1,
        };
        // Each change of a segment takes syncs, and the simulator's usual segments are tiny.
        let settings = Settings { segment: SEGMENT, ..apart(leaders, one_way, |_| sync) };
        let mut cluster = with_history(1, settings, history, gap);
        cluster.pass(transfer(history, millis(one_way)) + self.timeout() * 4);
        cluster.start(leaders + 2);
        cluster.finish();
        let (at, ballot) = cluster.elections()[0];
        (at, ballot.round - u32::from(history > 0))
    }
}

impl std::fmt::Display for Cell {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Cell { history, one_way, sync, missing, leaders } = self;
        write!(f, "{history:>9} {one_way:>7} {sync:>6} {missing:>8?} {leaders:>8}")
    }
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn grid() {
    let whole = std::env::var("SYNOD_GRID").is_ok();
    let histories: &[u64] = if whole { &[0, 1_000, 20_000] } else { &[0, 5_000] };
    let delays: &[f64] = if whole { &[0.25, 5.0, 50.0] } else { &[0.25, 50.0] };
    let syncs: &[f64] = if whole { &[0.0, 100.0, 500.0] } else { &[0.0, 500.0] };
    println!(
        "  history  one-way   sync  missing  leaders  rounds  primary at  transfer  timeouts beyond"
    );
    let mut wrong = Vec::new();
    for &history in histories {
        for &one_way in delays {
            for &sync in syncs {
                for missing in [Missing::One, Missing::Some, Missing::All] {
                    for leaders in [2, 3] {
                        let cell = Cell { history, one_way, sync, missing, leaders };
                        let ((at, rounds), transfer) =
                            (cell.run(), transfer(history, millis(one_way)));
                        let before = transfer + millis(sync) * FIRST_START;
                        let beyond =
                            at.saturating_sub(before).as_secs_f64() / cell.timeout().as_secs_f64();
                        let line = format!(
                            "{cell} {rounds:>7} {:>8} ms {:>6} ms {beyond:>10.1}",
                            at.as_millis(),
                            transfer.as_millis()
                        );
                        println!("{line}");
                        if beyond > TIMEOUTS || rounds > CAMPAIGNS {
                            wrong.push(line);
                        }
                    }
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Two leaders cannot reach each other, but both reach all acceptors. The test tries several loads.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn leaders_that_are_cut_off_from_one_another_do_not_take_turns() {
    for leaders in [2, 3] {
        for interval in [2 * MILLI, 300 * MILLI, 60 * SECOND] {
            let mut cluster = Script::new(apart(leaders, 0.25, |_| 0.0));
            cluster.add_load(interval);
            let links = cluster.separate(0, 1);
            cluster.pass(20 * SECOND);
            let asked = (19 * SECOND).div_duration_f64(interval) as usize;
            assert!(
                cluster.done().count() * 10 >= asked * 8,
                "{} of {asked}",
                cluster.done().count()
            );
            cluster.repair(&links);
            cluster.finish();
            assert!(
                cluster.elections().len() <= 3,
                "{leaders}, {interval:?}: {:?}",
                cluster.elections()
            );
        }
    }
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn slow_disks_depose_no_primary() {
    for sync in [100.0, 500.0] {
        for slow in [&[2][..], &[2, 3], &[2, 3, 4], &[0, 1, 2, 3, 4]] {
            for interval in [5 * MILLI, 2 * SECOND] {
                let mut cluster =
                    Script::new(apart(2, 0.25, |at| if slow.contains(&at) { sync } else { 0.0 }));
                cluster.add_load(interval);
                cluster.pass(30 * SECOND);
                cluster.finish();
                let case = format!("{slow:?}, {sync} ms, each {interval:?}");
                assert_eq!(cluster.elections().len(), 1, "{case}: {:?}", cluster.elections());
            }
        }
    }
}

/// Two fast acceptors have been the quorum. After the loss of one, leaders must wait for the slow third.
#[test]
fn a_fast_disk_that_is_gone_does_not_set_the_pace() {
    for leader in [0, 1] {
        let mut cluster = Script::new(apart(2, 0.25, |at| if at == 2 { 500.0 } else { 1.0 }));
        cluster.add_load(100 * MILLI);
        cluster.pass(10 * SECOND);
        cluster.stop(3);
        cluster.stop(leader);
        cluster.pass(15 * SECOND);
        let elections = cluster.elections().len();
        cluster.put();
        cluster.pass(15 * SECOND);
        assert_eq!(cluster.elections().len(), elections, "{:?}", cluster.elections());
    }
}

/// The network loses every tenth datagram, and a new leader must first learn a long log. Only a quarter of the pages
/// arrive whole, so the time depends on luck, and a single run would pass or fail by its seed alone. So the limit is
/// one for the median of seven runs, and none may take twice as long.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn a_leader_becomes_primary_though_pages_are_lost() {
    for one_way in [0.25, 50.0] {
        let limit = transfer(20_000, millis(one_way)) * 10 + 5 * SECOND;
        let elections = [1, 2, 3, 4, 5, 6, 7].map(|seed| {
            let mut cluster = with_history(seed, apart(2, one_way, |_| 0.0), 20_000, 20_000);
            cluster.links.noise = Noise { lost: 100, ..Noise::default() };
            cluster.until(|cluster| !cluster.elections().is_empty());
            cluster.elections()[0]
        });
        let quick = elections.iter().filter(|(at, ballot)| *at < limit && ballot.round <= 5);
        assert!(quick.count() >= 4, "{one_way} ms: {elections:?}");
        assert!(elections.iter().all(|(at, _)| *at < limit * 2), "{one_way} ms: {elections:?}");
    }
}

/// Nine leaders start at the same time. A message takes a third of the election timeout, and some messages are lost. So
/// a new primary must send a heartbeat at once.
#[test]
fn a_primary_far_away_is_heard_before_others_campaign() {
    for seed in 1..=4 {
        let mut settings = apart(9, 45.0, |_| 0.0);
        settings.network.jitter = 10 * MILLI;
        let mut cluster = Script::of(&Scenario { seed, ..scenario(settings) }, Options::default());
        cluster.links.noise = Noise { lost: 50, ..Noise::default() };
        cluster.pass(20 * SECOND);
        let (_, last) = cluster.elections().last().unwrap();
        assert!(last.round <= 4, "seed {seed}: {:?}", cluster.elections());
    }
}
