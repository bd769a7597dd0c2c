//! Systems whose leaders lead and campaign only while they hear a quorum.

use synod_paxos::Switch::{AcceptorRepair, Candidacies, DistinguishedLearner, QuorumChecks};
use synod_paxos::{Quorums, Start, Timer};

use super::members::{ONE, with};
use super::reads::{FRESH, NO_LOGS, ONE_LEARNS, RIVALS};
use super::{
    ALONE, BASIC, NONE_BIND, NONE_FINAL, NONE_OVER, NONE_TRUE, REDUCED, SYSTEM, campaigner, founder,
};
use crate::system::{Bounds, LeaderBounds, LeftOut, System};

const CHECKED: Bounds = Bounds {
    patience: 0,
    reductions: BASIC.with(&[DistinguishedLearner, Candidacies, AcceptorRepair, QuorumChecks]),
    ..REDUCED
};

const fn idle(property: &'static str) -> LeftOut {
    LeftOut { property, why: "the primary is idle, and proposes nothing" }
}

const IDLE: &[LeftOut] = no_clients_and![
    ALONE,
    idle("one value per instance"),
    idle("only what is chosen is learned"),
    idle("only what was submitted is chosen"),
    idle("one value per ballot"),
    idle("nothing is applied twice"),
    idle("every chosen command is applied"),
    idle("no gap is left"),
    idle("no request is forgotten"),
    idle("one value a ballot"),
    idle("nothing is made up"),
    idle("votes are for proposals"),
    idle("promises bind"),
    idle("abstentions are final"),
    idle("abstentions are true"),
    idle("reports are true"),
    idle("lower ballots are over"),
    idle("what is learned was chosen"),
    idle("one value is chosen"),
    idle("agreement"),
    idle("validity"),
    idle("proposals are explained"),
    idle("leaders propose as specified"),
    idle("acceptors vote as specified"),
    idle("leaders learn as specified"),
];

const fn of_ballots(property: &'static str) -> LeftOut {
    LeftOut { property, why: "only one leader campaigns, under one ballot" }
}

const ONE_BALLOT: &[LeftOut] = no_clients_and![
    NO_LOGS,
    of_ballots("promises bind"),
    of_ballots("abstentions are final"),
    of_ballots("abstentions are true"),
    of_ballots("lower ballots are over"),
];

/// A leader that begins as a follower, like a member.
const fn follower(asks: &'static [u8], commands: u64) -> LeaderBounds {
    let timers = &[Timer::Election, Timer::Resend];
    LeaderBounds { start: Start::Follow, timers, ..campaigner(asks, commands) }
}

pub(super) static CONTACT: [System; 4] = [
    System {
        name: "deaf-primary",
        about: "an idle primary hears two acceptors, which were enough to elect it, and needs all three to decide",
        bounds: Bounds {
            leaders: &[LeaderBounds {
                timers: &[Timer::Heartbeat, Timer::Resend],
                ..campaigner(&[1, 2], 0)
            }],
            quorums: &Quorums::Sizes { phase1: 2, phase2: 3 },
            ..CHECKED
        },
        also: &["a primary is elected", "a leader without a quorum steps down"],
        left_out: IDLE,
        states: 27,
        ..SYSTEM
    },
    System {
        name: "deaf-follower",
        about: "one leader hears two of three acceptors, and the other one only the third",
        bounds: Bounds { leaders: &[follower(&[1, 2], 1), follower(&[3], 0)], ..CHECKED },
        also: &["a command is chosen", "only who hears a quorum campaigns"],
        left_out: ONE_BALLOT,
        states: 28_533,
        ..SYSTEM
    },
    System {
        name: "checked-and-read",
        about: "a client reads from a deposed primary, to which answers to its check of the quorum are under way",
        bounds: Bounds {
            leaders: &[
                LeaderBounds { timers: &[Timer::Resend], ..campaigner(&[1], 0) },
                follower(&[1], 1),
            ],
            patience: 0,
            reductions: RIVALS.reductions.with(&[QuorumChecks]),
            ..RIVALS
        },
        also: &[FRESH, "a command is chosen"],
        left_out: ONE_LEARNS,
        states: 13_392,
        ..SYSTEM
    },
    System {
        name: "member-cut-off",
        about: "a primary that has heard a quorum stops hearing it",
        bounds: Bounds { leaders: &[with(&[Timer::Resend], founder(&[1], 1))], ..ONE },
        also: &["a command is chosen", "a primary can still lose its quorum"],
        left_out: no_clients_and![ALONE, NONE_BIND, NONE_FINAL, NONE_TRUE, NONE_OVER],
        states: 164,
        ..SYSTEM
    },
];
