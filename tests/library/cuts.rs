//! Tests that a majority that can talk serves, whichever member is cut off, and in whichever direction. Whole members
//! run in virtual time.

use std::time::Duration;

use super::elections::{scenario, under_load};
use crate::model::lab::chaos::plan::{File, FileMember};
use crate::model::lab::chaos::verdict::Told;
use crate::model::paxos::mutants::mutant;
use crate::model::simulation::scenario::{Fault, Planned, Scenario, Time};
use crate::model::simulation::{Options, Report, Simulator};

const BEGINS: Time = Duration::from_secs(2);
const ENDS: Time = Duration::from_secs(7);
const WITHIN: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
enum Cut {
    Inbound,
    Outbound,
    /// In both directions, from the next member only.
    OnePeer,
}

pub(super) fn cluster(size: usize) -> Scenario {
    let member = |n: u16| FileMember {
        name: format!("n{n}"),
        leader: Some(7000 + n),
        acceptor: Some(8000 + n),
    };
    let usual = scenario(size, 0.25, |_| 1.0);
    let file = File { members: (1..=size as u16).map(member).collect(), ..usual.file.clone() };
    Scenario { file, machines: usual.machines[..size].to_vec(), calm: ENDS + WITHIN, ..usual }
}

fn run(cluster: &Scenario, member: usize, cut: Cut, options: &Options) -> Report {
    let size = cluster.file.members.len();
    let (others, next) = ((0..size).filter(|other| *other != member), (member + 1) % size);
    let links = match cut {
        Cut::Inbound => others.map(|other| (other, member)).collect(),
        Cut::Outbound => others.map(|other| (member, other)).collect(),
        Cut::OnePeer => vec![(member, next), (next, member)],
    };
    let fault = Planned { at: BEGINS, lasts: ENDS - BEGINS, fault: Fault::Cut(links, 100) };
    Simulator::default().run(&Scenario { faults: vec![fault], ..cluster.clone() }, options)
}

/// Only a primary that has lost its quorum is replaced, once and soon. Its return deposes nobody.
fn judge(report: &Report, member: usize, cut: Cut) -> Result<(), String> {
    let (before, since): (Vec<_>, Vec<_>) = report.primaries.iter().partition(|it| it.0 < BEGINS);
    let was_primary = before.last().is_some_and(|(_, it)| usize::from(it.leader.0) == member);
    let is_right = match was_primary && !matches!(cut, Cut::OnePeer) {
        true => !since.is_empty() && since.iter().all(|(at, _)| *at < BEGINS + WITHIN),
        false => since.is_empty(),
    };
    let done = report.exchanges.iter().filter(|it| matches!(it.told, Told::Done(_)));
    let mut times: Vec<u64> = done.map(|it| it.answered).collect();
    times.sort_unstable();
    let pause = times.windows(2).map(|two| two[1] - two[0]).max().map(Duration::from_nanos);
    match is_right && report.failure.is_none() && pause < Some(WITHIN) {
        true => Ok(()),
        false => Err(format!("{:?}, pause {pause:?}, {:?}", report.primaries, report.failure)),
    }
}

/// The cases that end badly with these rules.
fn failures(cluster: &Scenario, cuts: &[Cut], options: &Options) -> Vec<String> {
    let members = 0..cluster.file.members.len();
    let cases = members.flat_map(|member| cuts.iter().map(move |cut| (member, *cut)));
    let failures = cases.filter_map(|(member, cut)| {
        let words = judge(&run(cluster, member, cut, options), member, cut).err()?;
        Some(format!("member {member}, {cut:?}: {words}"))
    });
    failures.collect()
}

#[test]
fn the_others_serve_whoever_is_cut_off() {
    for idle in [3, 5].map(cluster) {
        for cluster in [under_load(idle.clone(), 20.0, idle.calm), idle] {
            let cuts = [Cut::Inbound, Cut::Outbound, Cut::OnePeer];
            let failures = failures(&cluster, &cuts, &Options::default());
            assert!(failures.is_empty(), "{:?}\n{}", cluster.load, failures.join("\n"));
        }
    }
}

#[test]
fn both_checks_of_the_quorum_are_needed() {
    for name in ["deaf-primary-stays", "deaf-follower-campaigns"] {
        let options = Options::default().with_rules(&mutant(name).unwrap().rules);
        assert!(!failures(&cluster(3), &[Cut::Inbound], &options).is_empty(), "{name}");
    }
}

/// Each member in turn is cut off in both directions, so one of them is a primary whose last proposals lose. The simulator
/// judges the backups meanwhile, and the votes at the end.
#[test]
fn a_deposed_primary_spoils_no_backup_and_keeps_no_vote_that_has_lost() {
    let mut busy = under_load(cluster(3), 100.0, BEGINS + WITHIN);
    // The next primary would give the commands of a single client the same instances.
    (busy.load.clients, busy.backups) = (5, Some(0));
    let failure = |options: &Options| {
        (0..3).find_map(|member| {
            let others = (0..3).filter(|other| *other != member);
            let links = others.flat_map(|other| [(member, other), (other, member)]).collect();
            let fault = Planned { at: BEGINS, lasts: WITHIN, fault: Fault::Cut(links, 100) };
            let scenario = Scenario { faults: vec![fault], ..busy.clone() };
            Simulator::default().run(&scenario, options).failure.map(|failure| failure.what)
        })
    };
    assert_eq!(failure(&Options::default()), None);
    let found = failure(&Options::default().with_rules(&mutant("lost-vote-stays").unwrap().rules));
    assert!(found.as_ref().is_some_and(|what| what.contains("that has lost")), "{found:?}");
}
