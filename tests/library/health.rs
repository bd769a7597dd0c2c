//! Tests that whole members report what keeps them from progress, and nothing else. `.ci/alerts` follows each such
//! finding to the log, to `synod status` and to its alert.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::unlike::Lab;
use crate::paxos::{Command, Message};
use crate::*;

/// Adds up the lengths of commands. At "toss" it adds its own `salt`, which is no part of its state.
#[derive(Clone, Default)]
struct Salted {
    sum: u64,
    salt: u64,
    digests: Arc<AtomicUsize>,
}

impl StateMachine for Salted {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        self.sum += if command == b"toss" { self.salt } else { command.len() as u64 };
        Vec::new()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.sum.to_le_bytes().to_vec()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        Ok(Salted { sum: u64::from_le_bytes(snapshot.try_into().unwrap()), ..Salted::default() })
    }

    fn digest(&self) -> Option<u64> {
        self.digests.fetch_add(1, Relaxed);
        Some(self.sum)
    }
}

fn salted(salt: u64) -> Salted {
    Salted { salt, ..Salted::default() }
}

/// Three members with these salts. The first is primary.
fn cluster(salts: [u64; 3], snapshot: u64) -> Lab {
    let mut lab = Lab::new(3, snapshot);
    for (member, salt) in salts.into_iter().enumerate() {
        lab.start(member, salted(salt));
    }
    lab.elect(0);
    assert!(lab.ask(b"first").is_some());
    lab
}

/// The findings of these members' leaders, such as "n3 behind/stuck".
fn findings(lab: &mut Lab, members: &[usize]) -> Vec<String> {
    let mut all = Vec::new();
    for member in members {
        for finding in lab.findings(*member) {
            all.push(format!("n{} {}/{}", member + 1, finding.about, finding.name));
        }
    }
    all
}

const ALL: &[usize] = &[0, 1, 2];
const NONE: [&str; 0] = [];

#[test]
fn a_member_behind_a_narrow_link_says_so_until_it_has_caught_up() {
    let mut lab = cluster([0; 3], u64::MAX);
    for kind in [RoleKind::Leader, RoleKind::Acceptor] {
        lab.narrow.insert(kind.party(2), 1000);
    }
    assert!(lab.ask(&[0; 2000]).is_some());
    lab.pass(4000);
    assert_eq!(findings(&mut lab, ALL), NONE);
    lab.pass(2000);
    assert_eq!(findings(&mut lab, ALL), ["n3 behind/stuck"]);
    assert!(lab.findings(2)[0].words.contains("`datagram`"));
    lab.narrow.clear();
    lab.pass(500);
    assert_eq!(findings(&mut lab, ALL), NONE);
}

#[test]
fn a_primary_whose_proposals_reach_no_quorum_says_so() {
    let mut lab = cluster([0; 3], u64::MAX);
    for member in ALL {
        lab.narrow.insert(RoleKind::Acceptor.party(*member), 1000);
    }
    for _ in 0..4 {
        assert_eq!(lab.ask(&[0; 2000]), None);
    }
    let found = findings(&mut lab, ALL);
    assert!(found.iter().any(|finding| finding.ends_with("writes/undecided")), "{found:?}");
    lab.narrow.clear();
    assert!(lab.ask(b"small").is_some());
    lab.pass(500);
    assert_eq!(findings(&mut lab, ALL), NONE);
}

#[test]
fn a_leader_without_a_primary_says_so() {
    let mut lab = cluster([0; 3], u64::MAX);
    lab.stop(0);
    lab.stop(1);
    lab.pass(6000);
    assert_eq!(findings(&mut lab, &[2]), ["n3 primary/none"]);
    lab.start(1, salted(0));
    lab.pass(2000);
    assert_eq!(findings(&mut lab, &[1, 2]), NONE);
}

#[test]
fn a_leader_whose_snapshots_fail_says_so() {
    let mut lab = cluster([0; 3], 1000);
    lab.leaders_disk(2).fill(true);
    assert!(lab.ask(&[0; 1100]).is_some());
    lab.pass(500);
    assert_eq!(findings(&mut lab, ALL), ["n3 snapshots/failing"]);
    lab.leaders_disk(2).fill(false);
    lab.pass(10_000);
    assert_eq!(findings(&mut lab, ALL), NONE);
}

#[test]
fn the_leader_whose_state_differs_is_named_until_it_is_fixed() {
    for odd in [0, 2] {
        let mut salts = [1; 3];
        salts[odd] = 2;
        let mut lab = cluster(salts, u64::MAX);
        lab.pass(2500);
        assert_eq!(findings(&mut lab, ALL), NONE);
        assert!(lab.ask(b"toss").is_some());
        lab.pass(2500);
        assert_eq!(findings(&mut lab, ALL), [format!("n{} state/differs", odd + 1)]);
        assert!(lab.ask(b"it still serves").is_some());
        lab.start(odd, salted(1));
        lab.pass(2500);
        assert_eq!(findings(&mut lab, ALL), NONE);
    }
}

#[test]
fn two_leaders_that_differ_both_say_so() {
    let mut lab = cluster([1, 2, 1], u64::MAX);
    lab.stop(2);
    assert!(lab.ask(b"toss").is_some());
    lab.pass(4500);
    assert_eq!(findings(&mut lab, &[0, 1]), ["n1 state/differs", "n2 state/differs"]);
}

#[test]
fn an_idle_cluster_computes_no_digests_but_compares_a_leader_that_restarts() {
    let mut lab = cluster([0; 3], u64::MAX);
    assert!(lab.ask(b"toss").is_some());
    let machine = salted(7);
    let digests = Arc::clone(&machine.digests);
    lab.pass(2500);
    lab.start(2, machine);
    lab.pass(2500);
    assert_eq!(findings(&mut lab, ALL), ["n3 state/differs"]);
    let computed = digests.load(Relaxed);
    lab.pass(5000);
    assert_eq!(digests.load(Relaxed), computed);
}

#[test]
fn states_are_compared_while_commands_never_pause() {
    let mut lab = cluster([1, 1, 2], u64::MAX);
    let before = lab.leader(0).unwrap().executor().count();
    for sequence in 0..2500 {
        let id = RequestId { client: ClientId::original(2), sequence };
        let acknowledged = sequence.saturating_sub(20);
        lab.send(0, &Message::Request(Command { id, acknowledged, payload: b"toss"[..].into() }));
        lab.pass(1);
    }
    assert!(lab.leader(0).unwrap().executor().count() > before + 2400);
    assert_eq!(findings(&mut lab, ALL), ["n3 state/differs"]);
}
