//! Tests that whole members report what keeps them from progress, and nothing else. `.ci/scenarios BUILD alerts` follows each such
//! finding to the log, to `synod status` and to its alert.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Poll, Waker};
use std::time::Duration;

use synod_machine::kv::KvCommand;
use synod_paxos::{Command, Message};

use super::script::{MILLI, NO_SNAPSHOTS, SECOND, Script, members, three_with};
use crate::fixtures::common::first_request;
use crate::fixtures::machines::salted;
use crate::host::machine::readers::{Failure, Wanted};
use crate::model::simulation::cluster::machines::Program;
use crate::model::simulation::cluster::settings::{Machine, Settings, Uplink};
use crate::status::{Report, RoleFinding};
use crate::storage::snapshots::Transfer;
use crate::*;

/// Three members with these salts. The first is primary.
fn salted_with(salts: [u64; 3], snapshot: u64) -> Script {
    salt(Script::new(three_with(3, snapshot, salted(0))), salts)
}

fn salted_with_readers(salts: [u64; 3], snapshot: u64) -> Script {
    let mut settings = three_with(3, snapshot, salted(0));
    settings.has_readers = true;
    salt(Script::new(settings), salts)
}

fn salt(mut cluster: Script, salts: [u64; 3]) -> Script {
    for (member, salt) in salts.into_iter().enumerate() {
        cluster.start_with_machine(member, salted(salt));
    }
    cluster.elect(0);
    assert!(cluster.ask(b"first").is_some());
    cluster
}

/// Returns what the leader of this member reports, apart from good news.
fn findings_of(cluster: &mut Script, member: usize) -> Vec<RoleFinding> {
    let findings = cluster.reports(member).into_iter().find_map(|report| match report {
        Report::Noticed(noticed) => Some(noticed.findings),
        _ => None,
    });
    let mut findings = findings.expect("the leader answers");
    findings.retain(|finding| finding.state > HealthState::Healthy);
    findings
}

/// The findings of these members' leaders, such as "n3 behind/stuck".
fn findings(cluster: &mut Script, members: &[usize]) -> Vec<String> {
    let mut all = Vec::new();
    for member in members {
        for finding in findings_of(cluster, *member) {
            all.push(format!("n{} {}/{}", member + 1, finding.about, finding.name));
        }
    }
    all
}

const ALL: &[usize] = &[0, 1, 2];
const NONE: [&str; 0] = [];

#[test]
fn a_member_behind_a_narrow_link_says_so_until_it_has_caught_up() {
    let mut cluster = salted_with([0; 3], NO_SNAPSHOTS);
    for kind in [RoleKind::Leader, RoleKind::Acceptor] {
        cluster.narrow_link(2, kind, 1000);
    }
    assert!(cluster.ask(&[0; 2000]).is_some());
    cluster.pass(4 * SECOND);
    assert_eq!(findings(&mut cluster, ALL), NONE);
    cluster.pass(2 * SECOND);
    assert_eq!(findings(&mut cluster, ALL), ["n3 behind/stuck"]);
    assert!(findings_of(&mut cluster, 2)[0].words.contains("large packets"));
    cluster.narrow.clear();
    cluster.pass(500 * MILLI);
    assert_eq!(findings(&mut cluster, ALL), NONE);
}

#[test]
fn a_member_that_catches_up_from_below_the_trim_point_for_long_reports_nothing() {
    let mut settings = Settings { has_quic: true, ..members(3) };
    settings.machines[2] = Machine::LEADER;
    settings.limits.snapshot = 100_000;
    settings.network.uplink = Some(Uplink { megabits_per_second: 5, queue: 50 * MILLI });
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    cluster.kill(2);
    for key in 0..200_u16 {
        let put = KvCommand::Put { key: key.to_be_bytes().into(), value: vec![0; 30_000] };
        assert!(cluster.ask(&put.encode().unwrap()).is_some());
    }
    cluster.start(2);
    // The first question waits for a handshake.
    cluster.reports(2);
    cluster.pass(SECOND);
    cluster.reports(2);
    let mut lacks_trimmed_for = Duration::ZERO;
    let deadline = cluster.now() + 120 * SECOND;
    while cluster.members[2].leader().is_none_or(|leader| leader.executor().count() < 200) {
        let before = cluster.now();
        assert!(before < deadline, "the member does not catch up");
        assert_eq!(findings(&mut cluster, &[2]), NONE);
        let leader = cluster.leader(2);
        if leader.learner().first_unchosen() < leader.snapshots().trimmed() {
            lacks_trimmed_for += cluster.now() - before;
        }
    }
    assert!(
        lacks_trimmed_for > 6 * SECOND,
        "it must take longer than a member may be stuck: {lacks_trimmed_for:?}"
    );
}

#[test]
fn a_primary_whose_proposals_reach_no_quorum_says_so() {
    let mut cluster = salted_with([0; 3], NO_SNAPSHOTS);
    for member in ALL {
        cluster.narrow_link(*member, RoleKind::Acceptor, 1000);
    }
    for _ in 0..80 {
        for member in ALL {
            cluster.send(*member, &first_request(1, &[0; 2000]));
        }
        cluster.pass(100 * MILLI);
    }
    assert!(!cluster.answers().iter().any(|answer| matches!(answer, Message::Reply { .. })));
    let found = findings(&mut cluster, ALL);
    assert!(found.iter().any(|finding| finding.ends_with("writes/undecided")), "{found:?}");
    cluster.narrow.clear();
    assert!(cluster.ask(b"small").is_some());
    cluster.pass(500 * MILLI);
    assert_eq!(findings(&mut cluster, ALL), NONE);
}

#[test]
fn a_leader_without_a_primary_says_so() {
    let mut cluster = salted_with([0; 3], NO_SNAPSHOTS);
    cluster.kill(0);
    cluster.kill(1);
    cluster.pass(6 * SECOND);
    assert_eq!(findings(&mut cluster, &[2]), ["n3 primary/none"]);
    cluster.start_with_machine(1, salted(0));
    cluster.pass(2 * SECOND);
    assert_eq!(findings(&mut cluster, &[1, 2]), NONE);
}

#[test]
fn a_leader_whose_snapshots_fail_says_so() {
    let mut cluster = salted_with([0; 3], 1000);
    cluster.members[2].roles[0].disk.fill(true);
    assert!(cluster.ask(&[0; 1100]).is_some());
    cluster.pass(500 * MILLI);
    assert_eq!(findings(&mut cluster, ALL), ["n3 snapshots/failing"]);
    cluster.members[2].roles[0].disk.fill(false);
    cluster.pass(10 * SECOND);
    assert_eq!(findings(&mut cluster, ALL), NONE);
}

#[test]
fn the_leader_whose_state_differs_is_named_until_it_is_fixed() {
    for odd in [0, 2] {
        let mut salts = [1; 3];
        salts[odd] = 2;
        let mut cluster = salted_with_readers(salts, NO_SNAPSHOTS);
        cluster.pass(2500 * MILLI);
        assert_eq!(findings(&mut cluster, ALL), NONE);
        assert!(cluster.ask(b"toss").is_some());
        cluster.pass(2500 * MILLI);
        assert_eq!(findings(&mut cluster, ALL), [format!("n{} state/differs", odd + 1)]);
        assert_eq!(
            serving(&mut cluster, ALL),
            Vec::from_iter((0..3).filter(|member| *member != odd))
        );
        assert!(cluster.ask(b"the others serve").is_some());
        assert_ne!(cluster.primary(), odd);
        cluster.start_with_machine(odd, salted(1));
        cluster.pass(2500 * MILLI);
        assert_eq!(findings(&mut cluster, ALL), NONE);
        assert_eq!(serving(&mut cluster, ALL), ALL);
        cluster.elect(odd);
    }
}

/// Returns those of these members that give views and backups. Each must give both, or refuse both.
fn serving(cluster: &mut Script, members: &[usize]) -> Vec<usize> {
    let mut serving = Vec::new();
    for &member in members {
        let order = cluster.order_view(member, Wanted::Until(Instance(0)));
        let backup = cluster.exchange(member, &Transfer::Want(Instance(0)));
        match (order.poll(Waker::noop()), &backup[..]) {
            (Poll::Ready(Ok(_)), [Transfer::Soon | Transfer::Offer { .. }]) => serving.push(member),
            (Poll::Ready(Err(Failure::Differs)), [Transfer::Failed(_)]) => {}
            other => panic!("n{} gives {other:?}", member + 1),
        }
    }
    serving
}

/// Starts three members, and lets them toss and compare their digests.
fn tossed(salts: [u64; 3], snapshot: u64) -> Script {
    let mut cluster = salted_with_readers(salts, snapshot);
    assert!(cluster.ask(b"toss").is_some());
    cluster.pass(2500 * MILLI);
    cluster
}

#[test]
fn an_outvoted_leader_stays_out_after_a_restart_until_it_has_the_state_of_the_others() {
    let mut cluster = tossed([1, 1, 2], 1);
    for _ in 0..5 {
        assert!(cluster.ask(b"trims the log").is_some());
    }
    cluster.kill(0);
    cluster.kill(1);
    cluster.start_with_machine(2, salted(1));
    cluster.pass(100 * MILLI);
    assert!(serving(&mut cluster, &[2]).is_empty(), "no peer has admitted it yet");

    cluster.start_with_machine(0, salted(1));
    assert!(cluster.ask(b"its acceptor makes the quorum").is_some());
    cluster.pass(5 * SECOND);
    assert_eq!(serving(&mut cluster, &[0, 2]), [0], "its snapshot has the difference");

    cluster.kill(2);
    cluster.remove_snapshots(2);
    cluster.start_with_machine(2, salted(1));
    cluster.pass(2500 * MILLI);
    assert_eq!(serving(&mut cluster, &[0, 2]), [0, 2]);
    cluster.elect(2);
}

#[test]
fn without_a_majority_for_one_digest_all_serve_and_none_is_healthy() {
    let mut cluster = tossed([1, 2, 3], NO_SNAPSHOTS);
    assert_eq!(serving(&mut cluster, ALL), ALL);
    assert_eq!(
        findings(&mut cluster, ALL),
        ["n1 state/differs", "n2 state/differs", "n3 state/differs"]
    );
}

#[test]
fn two_of_five_leaders_outvote_nobody() {
    let mut settings = members(5);
    settings.has_readers = true;
    settings.program = Program::Given(AnyStateMachine::new(salted(1)));
    let mut cluster = Script::new(settings);
    cluster.start_with_machine(2, salted(2));
    cluster.elect(0);
    cluster.kill(3);
    cluster.kill(4);
    assert!(cluster.ask(b"toss").is_some());
    cluster.pass(4500 * MILLI);
    assert_eq!(serving(&mut cluster, ALL), ALL);
    assert_eq!(
        findings(&mut cluster, ALL),
        ["n1 state/differs", "n2 state/differs", "n3 state/differs"]
    );
}

#[test]
fn two_leaders_that_differ_both_say_so() {
    let mut cluster = salted_with([1, 2, 1], NO_SNAPSHOTS);
    cluster.kill(2);
    assert!(cluster.ask(b"toss").is_some());
    cluster.pass(4500 * MILLI);
    assert_eq!(findings(&mut cluster, &[0, 1]), ["n1 state/differs", "n2 state/differs"]);
}

#[test]
fn an_idle_cluster_computes_no_digests_but_compares_a_leader_that_restarts() {
    let mut cluster = salted_with([0; 3], NO_SNAPSHOTS);
    assert!(cluster.ask(b"toss").is_some());
    let machine = salted(7);
    let digests = Arc::clone(&machine.digests);
    cluster.pass(2500 * MILLI);
    cluster.start_with_machine(2, machine);
    cluster.pass(2500 * MILLI);
    assert_eq!(findings(&mut cluster, ALL), ["n3 state/differs"]);
    let computed = digests.load(Relaxed);
    cluster.pass(5 * SECOND);
    assert_eq!(digests.load(Relaxed), computed);
}

#[test]
fn states_are_compared_while_commands_never_pause() {
    let mut cluster = salted_with([1, 1, 2], NO_SNAPSHOTS);
    let before = cluster.leader(0).executor().count();
    for sequence in 0..2500 {
        let id = RequestId { client: ClientId::original(2), sequence };
        let acknowledged = sequence.saturating_sub(20);
        cluster
            .send(0, &Message::Request(Command { id, acknowledged, payload: b"toss"[..].into() }));
        cluster.pass(MILLI);
    }
    assert!(cluster.leader(0).executor().count() > before + 2400);
    assert_eq!(findings(&mut cluster, ALL), ["n3 state/differs"]);
}
