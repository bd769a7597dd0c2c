//! Systems whose acceptors correct their votes for proposals that have lost.

use synod_paxos::Switch::{AcceptorRepair, Audits, BroadcastCommits, DistinguishedLearner, Nacks};
use synod_paxos::{Quorums, Timer};

use super::{BASIC, REDUCED, SYSTEM, campaigner};
use crate::system::{Bounds, LeaderBounds, System};

const AUDITED: Bounds = Bounds {
    reductions: BASIC.with(&[DistinguishedLearner, AcceptorRepair, Audits]).without(&[Nacks]),
    ..REDUCED
};

const RIGHT: &str = "all votes can still become right";

/// A leader that campaigns at once, and then sends heartbeats.
const fn beating(asks: &'static [u8], commands: u64) -> LeaderBounds {
    LeaderBounds { timers: &[Timer::Heartbeat], ..campaigner(asks, commands) }
}

pub(super) static AUDIT: [System; 2] = [
    System {
        name: "vote-beyond-the-log",
        about: "an acceptor has a vote that the next primary has not found, and nobody has a command",
        bounds: Bounds {
            leaders: &[campaigner(&[1], 1), beating(&[1, 2], 0)],
            acceptors: 2,
            quorums: &Quorums::Sizes { phase1: 1, phase2: 2 },
            ..AUDITED
        },
        also: &["a command is chosen", RIGHT],
        states: 8_605,
        ..SYSTEM
    },
    System {
        name: "lost-vote",
        about: "an acceptor's vote loses to a second leader's command, and a third leader finds that chosen",
        bounds: Bounds {
            leaders: &[beating(&[1, 2], 1), campaigner(&[2, 3], 1), beating(&[1, 2, 3], 0)],
            page: 1,
            reductions: AUDITED.reductions.with(&[BroadcastCommits]),
            ..AUDITED
        },
        also: &["a command is chosen", RIGHT],
        states: 1_957_811_604,
        ..SYSTEM
    },
];
