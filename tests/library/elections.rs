//! Tests that elections end, even with a long log, a slow network or slow disks. Whole members run in virtual time.
//!
//! The command `SYNOD_GRID=1 cargo test --release --lib elections -- --nocapture grid` tests up to 20,000 instances,
//! and prints a table of the results.

use std::time::Duration;

use crate::host::disk_latency::ELECTION_SYNCS;
use crate::member::run::QUEUE;
use crate::membership::identity::ClusterId;
use crate::model::lab::chaos::plan::{File, FileMember};
use crate::model::simulation::scenario::{Fault, Load, Machine, Network, Planned, Scenario, Time};
use crate::model::simulation::{Options, Report, Simulator};
use crate::paxos::*;
use crate::storage::journal::segment::SMALLEST_SEGMENT;

fn millis(millis: f64) -> Duration {
    Duration::from_secs_f64(millis / 1000.0)
}

/// Creates a scenario with this number of leaders and three acceptors, each as a member of its own. The function `sync`
/// returns the duration of a disk sync for each member, in milliseconds.
pub(super) fn scenario(leaders: usize, one_way: f64, sync: impl Fn(usize) -> f64) -> Scenario {
    let leader = |n: usize| FileMember {
        name: format!("l{n}"),
        leader: Some(7000 + n as u16),
        acceptor: None,
    };
    let acceptor = |n: usize| FileMember {
        name: format!("a{n}"),
        leader: None,
        acceptor: Some(8000 + n as u16),
    };
    let members: Vec<_> = (1..=leaders).map(leader).chain((1..=3).map(acceptor)).collect();
    let machine = |at| Machine { drift: 0, sync: millis(sync(at)) };
    let (delay, mtu) = (millis(one_way), 65_507);
    Scenario {
        spares: Vec::new(),
        own: None,
        seed: leaders as u64,
        machines: (0..members.len()).map(machine).collect(),
        file: File { id: ClusterId(7), members, quorums: None, settings: String::new() },
        network: Network { delay, mtu, ..Network::default() },
        load: Load {
            clients: 0,
            at_once: 1,
            commands: 0,
            rest: Duration::ZERO,
            keys: 3,
            value: 0,
            locks: false,
        },
        has_stranger: false,
        backups: None,
        uses: Default::default(),
        faults: Vec::new(),
        calm: Duration::ZERO,
        segment: 8 * SMALLEST_SEGMENT,
        queue: QUEUE,
        past: 0,
        gaps: Vec::new(),
    }
}

/// Runs a scenario, and checks that the run has no failure.
fn run(scenario: &Scenario) -> Report {
    let report = Simulator::default().run(scenario, &Options::default());
    assert!(report.failure.is_none(), "{:?}: {scenario:?}", report.failure);
    report
}

fn lasting(fault: Fault, lasts: Time) -> Planned {
    Planned { at: Time::ZERO, lasts, fault }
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
        let calm = transfer(history, millis(one_way)) + self.timeout() * 4;
        let scenario = Scenario {
            past: history,
            gaps: vec![0, gap, 1],
            faults: vec![lasting(Fault::Stop(leaders + 2), calm)],
            calm,
            ..scenario(leaders, one_way, |_| sync)
        };
        let (at, ballot) = run(&scenario).primaries[0];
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

/// Adds clients to a scenario for a limited time. The clients send a request at each interval `every`, in milliseconds.
pub(super) fn under_load(scenario: Scenario, every: f64, lasting: Duration) -> Scenario {
    let load = Load {
        clients: 1,
        at_once: 64,
        commands: u64::MAX,
        rest: 2 * millis(every),
        ..scenario.load
    };
    Scenario { load, calm: lasting, ..scenario }
}

/// Two leaders cannot reach each other, but both reach all acceptors. The test tries several loads.
#[test]
fn leaders_that_are_cut_off_from_one_another_do_not_take_turns() {
    for leaders in [2, 3] {
        for every in [2.0, 300.0, 60_000.0] {
            let calm = Duration::from_secs(20);
            let mut scenario = under_load(scenario(leaders, 0.25, |_| 0.0), every, calm);
            scenario.faults = vec![lasting(Fault::Cut(vec![(0, 1), (1, 0)], 100), calm)];
            let report = run(&scenario);
            assert!(report.primaries.len() <= 3, "{leaders}, {every} ms: {:?}", report.primaries);
            // After the first command that panics, the primary waits a second for the leader that it cannot reach.
            let asked = (19_000.0 / every) as u64;
            assert!(report.commands * 10 >= asked * 8, "{} of {asked}", report.commands);
        }
    }
}

#[test]
fn slow_disks_depose_no_primary() {
    for sync in [100.0, 500.0] {
        for slow in [&[2][..], &[2, 3], &[2, 3, 4], &[0, 1, 2, 3, 4]] {
            for every in [5.0, 2000.0] {
                let scenario = scenario(2, 0.25, |at| if slow.contains(&at) { sync } else { 0.0 });
                let report = run(&under_load(scenario, every, Duration::from_secs(30)));
                let case = format!("{slow:?}, {sync} ms, each {every} ms");
                assert_eq!(report.primaries.len(), 1, "{case}: {:?}", report.primaries);
            }
        }
    }
}

/// Two fast acceptors have been the quorum. After the loss of one, leaders must wait for the slow third.
#[test]
fn a_fast_disk_that_is_gone_does_not_set_the_pace() {
    let [lost, back] = [10, 40].map(Duration::from_secs);
    let mut scenario =
        under_load(scenario(2, 0.25, |at| if at == 2 { 500.0 } else { 1.0 }), 100.0, back);
    let stop = |member, lasts| Planned { at: lost, lasts, fault: Fault::Stop(member) };
    for leader in [0, 1] {
        scenario.faults = vec![stop(3, back - lost), stop(leader, back - lost)];
        let primaries = run(&scenario).primaries;
        assert!(primaries.iter().all(|(at, _)| *at < (lost + back) / 2), "{primaries:?}");
    }
}

/// The network loses every tenth datagram, and a new leader must first learn a long log.
#[test]
fn a_leader_becomes_primary_though_pages_are_lost() {
    for one_way in [0.25, 50.0] {
        let calm = transfer(20_000, millis(one_way)) * 10 + Duration::from_secs(5);
        let scenario = scenario(2, one_way, |_| 0.0);
        let scenario = Scenario {
            network: Network { lost: 100, ..scenario.network },
            past: 20_000,
            gaps: vec![0, 20_000, 1],
            faults: vec![lasting(Fault::Stop(4), calm)],
            calm,
            ..scenario
        };
        let (at, ballot) = run(&scenario).primaries[0];
        assert!(at < calm && ballot.round <= 5, "{one_way} ms: {ballot} at {at:?}");
    }
}

/// Nine leaders start at the same time. A message takes a third of the election timeout, and some messages are lost. So
/// a new primary must send a heartbeat at once.
#[test]
fn a_primary_far_away_is_heard_before_others_campaign() {
    for seed in 1..=4 {
        let scenario = scenario(9, 45.0, |_| 0.0);
        let network = Network { jitter: millis(10.0), lost: 50, ..scenario.network };
        let calm = Duration::from_secs(20);
        let report = run(&Scenario { seed, network, calm, ..scenario });
        let rounds = report.primaries.last().map(|(_, ballot)| ballot.round);
        assert!(rounds <= Some(4), "seed {seed}: {:?}", report.primaries);
    }
}
