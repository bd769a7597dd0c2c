//! Systems with a client that reads without a log entry.

use synod_paxos::Switch::{Batching, DistinguishedLearner, Nacks};
use synod_paxos::{LeaderId, Quorums, Timer};

use super::{
    BASIC, CLIENT, NO_CLIENTS, NONE_FINAL, NONE_OVER, NONE_TRUE, REDUCED, SYSTEM, campaigner,
};
use crate::system::{Bounds, ClientBounds, Close, Crashes, Epochs, LeftOut, System};

pub(super) const FRESH: &str = "reads see all that was applied";
pub(super) const SEES: &str = "a read sees a command";
const CHOSEN: &str = "a command is chosen";

pub(super) const NO_LOGS: LeftOut =
    LeftOut { property: "equal logs, equal histories", why: "only one leader learns anything" };
pub(super) const ONE_LEARNS: &[LeftOut] = no_clients_and![NO_LOGS];

const FIRST_PROPOSES: &[LeftOut] = no_clients_and![NONE_FINAL, NONE_TRUE, NONE_OVER,];

/// Reads once, at any time, from the first leader.
const READER: ClientBounds =
    ClientBounds { commands: 0, reads: 1, timers: &[Timer::Idle], ..CLIENT };

/// The second leader writes, and nobody tells the first that it is deposed.
pub(super) const RIVALS: Bounds = Bounds {
    leaders: &[campaigner(&[1], 0), campaigner(&[1], 1)],
    acceptors: 1,
    clients: &[READER],
    reductions: BASIC.with(&[DistinguishedLearner]).without(&[Nacks]),
    ..REDUCED
};

pub(super) static READS: [System; 8] = [
    System {
        name: "deposed",
        about: "a client reads from a primary that may be deposed, and does not know it",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2], 0), campaigner(&[2, 3], 1)],
            acceptors: 3,
            polls: 2,
            ..RIVALS
        },
        also: &[FRESH, CHOSEN],
        left_out: ONE_LEARNS,
        states: 9_537,
        ..SYSTEM
    },
    System {
        name: "deposed-flexible",
        about: "the same if one of two acceptors elects, and both must vote; all leaders hear the votes",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2], 1), campaigner(&[2], 0)],
            acceptors: 2,
            quorums: &Quorums::Sizes { phase1: 1, phase2: 2 },
            reductions: RIVALS.reductions.without(&[DistinguishedLearner]),
            ..RIVALS
        },
        also: &[FRESH, SEES],
        states: 57_999,
        ..SYSTEM
    },
    System {
        name: "read-redirected",
        about: "a client reads from either leader, and the new primary must find what the old one has decided",
        bounds: Bounds {
            leaders: &[campaigner(&[1], 1), campaigner(&[1], 0)],
            clients: &[ClientBounds { timers: &[Timer::Idle, Timer::Retry], ..READER }],
            reductions: RIVALS.reductions.with(&[Nacks]),
            ..RIVALS
        },
        also: &[FRESH, SEES],
        left_out: FIRST_PROPOSES,
        states: 9_475,
        ..SYSTEM
    },
    System {
        name: "read-inherited",
        about: "a client reads from a new primary that has found more votes than its window holds",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2], 2), campaigner(&[2, 3], 0)],
            acceptors: 3,
            instances: 2,
            window: 1,
            clients: &[ClientBounds { first: LeaderId(1), ..READER }],
            ..RIVALS
        },
        also: &[FRESH, SEES],
        left_out: NO_CLIENTS,
        states: 335_385,
        ..SYSTEM
    },
    System {
        name: "read-twice",
        about: "a client reads twice, and old confirmations are still under way",
        bounds: Bounds { clients: &[ClientBounds { reads: 2, ..READER }], polls: 2, ..RIVALS },
        also: &[FRESH, CHOSEN],
        left_out: ONE_LEARNS,
        states: 511,
        ..SYSTEM
    },
    System {
        name: "reads-gathered",
        about: "two clients read, and one read may come while the poll for the other is under way",
        bounds: Bounds {
            clients: &[READER, READER],
            waiting_reads: 2,
            polls: 2,
            reductions: RIVALS.reductions.with(&[Batching]),
            ..RIVALS
        },
        also: &[FRESH, CHOSEN],
        left_out: ONE_LEARNS,
        states: 64_988,
        ..SYSTEM
    },
    System {
        name: "read-and-crash",
        about: "leaders crash between two reads, and count their polls anew",
        bounds: Bounds {
            rounds: 2,
            clients: &[ClientBounds { reads: 2, ..READER }],
            crashes: Crashes { who: &["L1", "L2"], total: 2 },
            ..RIVALS
        },
        also: &[FRESH, SEES],
        states: 17_430,
        ..SYSTEM
    },
    System {
        name: "read-across",
        about: "a client reads from the primary of a closed epoch, while another acceptor serves the next",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2], 1), campaigner(&[1, 2], 1)],
            acceptors: 2,
            instances: 2,
            rounds: 2,
            epochs: Some(Epochs {
                leaders: 2,
                acceptors: 1,
                closes: &[Close {
                    by: &[1],
                    after: 0,
                    number: 1,
                    leaders: &[1, 2],
                    acceptors: &[2],
                    lost: &[],
                    learners: &[],
                }],
            }),
            ..RIVALS
        },
        also: &[FRESH, SEES],
        states: 5_141,
        ..SYSTEM
    },
];
