//! Systems with clients, and systems in which leaders make snapshots and acceptors trim their votes.
//!
//! The network may repeat any message at any time, so the cluster may execute a request long after the client has given
//! it up.

use synod_paxos::Switch::{DistinguishedLearner, Nacks};
use synod_paxos::log_time::LEASE_TIME;
use synod_paxos::{Quorums, Start, Timer};

use super::{
    ALONE, BASIC, CLIENT, NONE_BIND, NONE_FINAL, NONE_OVER, NONE_REJECTED, NONE_TRUE, NONE_UNKNOWN,
    REDUCED, RETRYING, SYSTEM, campaigner, elector,
};
use crate::system::{Bounds, ClientBounds, Crashes, LeaderBounds, System};

/// Bounds with a single acceptor, so that one vote is enough to choose a decree.
const ONE: Bounds =
    Bounds { acceptors: 1, reductions: BASIC.with(&[DistinguishedLearner]), ..REDUCED };

/// A leader that campaigns at once, and submits no commands itself.
const FIRST: LeaderBounds = campaigner(&[1], 0);

const COMES_LATE: Bounds = Bounds {
    leaders: &[campaigner(&[1], 1), FIRST],
    instances: 3,
    clients: &[ClientBounds {
        is_original: false,
        timers: &[Timer::Retry, Timer::GiveUp],
        ..CLIENT
    }],
    ..ONE
};

const ASKED: &str = "a request is answered";
const REJECTED: &str = "a request is rejected";
const UNKNOWN: &str = "an outcome is unknown";
const LATE: &str = "a client that came late is served";

/// Systems with clients that retry requests, give up requests, send requests too late, are forgotten, or come back.
pub(super) static SESSIONS: [System; 13] = [
    System {
        name: "given-up",
        about: "a client gives requests up at any time, sent or not",
        bounds: Bounds {
            leaders: &[FIRST, FIRST],
            instances: 2,
            clients: &[ClientBounds {
                commands: 2,
                timers: &[Timer::Retry, Timer::GiveUp],
                ..CLIENT
            }],
            ..ONE
        },
        // Only a request that is given up ends the first lease here.
        also: &[ASKED, REJECTED, UNKNOWN, LATE],
        left_out: &[],
        states: 3_297_444,
        ..SYSTEM
    },
    System {
        name: "redirected",
        about: "two leaders take over from one another, and send a client to and fro",
        bounds: Bounds {
            leaders: &[elector(&[1], 0), elector(&[1], 0)],
            clients: &[ClientBounds { timers: &[Timer::Retry], ..CLIENT }],
            ..ONE
        },
        also: &[ASKED, "a primary steps down"],
        left_out: &[NONE_REJECTED, NONE_UNKNOWN],
        states: 51_860,
        ..SYSTEM
    },
    System {
        name: "overloaded",
        about: "one command may wait for a place in a window of one, and a client has three",
        bounds: Bounds {
            leaders: &[FIRST],
            instances: 3,
            window: 1,
            waiting: 1,
            clients: &[ClientBounds { commands: 3, at_once: 3, timers: &[Timer::Retry], ..CLIENT }],
            ..ONE
        },
        also: &[ASKED],
        left_out: &[
            NONE_REJECTED,
            NONE_UNKNOWN,
            ALONE,
            NONE_FINAL,
            NONE_TRUE,
            NONE_OVER,
            NONE_BIND,
        ],
        states: 11_109,
        ..SYSTEM
    },
    System {
        name: "too-many-at-once",
        about: "leaders take one request of a client at a time, and it has two",
        bounds: Bounds {
            leaders: &[FIRST, FIRST],
            client_window: 1,
            clients: &[ClientBounds {
                commands: 2,
                at_once: 2,
                timers: &[Timer::Retry, Timer::GiveUp],
                ..CLIENT
            }],
            ..ONE
        },
        also: &[ASKED, UNKNOWN],
        left_out: &[NONE_REJECTED],
        states: 50_968,
        ..SYSTEM
    },
    System {
        name: "full-history",
        about: "a client has two commands, and the history holds one",
        bounds: Bounds {
            leaders: &[FIRST, FIRST],
            clients: &[ClientBounds { commands: 2, at_once: 2, timers: &[Timer::Retry], ..CLIENT }],
            ..ONE
        },
        also: &[ASKED, REJECTED],
        left_out: &[NONE_UNKNOWN],
        states: 13_648,
        ..SYSTEM
    },
    System {
        name: "two-at-once",
        about: "a client has two requests under way, and gives up what takes too long",
        bounds: Bounds {
            leaders: &[FIRST],
            instances: 3,
            clients: &[ClientBounds {
                commands: 3,
                at_once: 2,
                timers: &[Timer::Retry, Timer::GiveUp],
                ..CLIENT
            }],
            ..ONE
        },
        also: &[ASKED, REJECTED, UNKNOWN],
        left_out: &[ALONE, NONE_FINAL, NONE_TRUE, NONE_OVER, NONE_BIND],
        states: 360_555,
        ..SYSTEM
    },
    System {
        name: "late",
        about: "a client comes late, asks for a lease, and gives up if it takes too long",
        bounds: COMES_LATE,
        also: &[ASKED, REJECTED, UNKNOWN, LATE],
        left_out: &[],
        states: 300_044,
        ..SYSTEM
    },
    System {
        name: "late-and-crash",
        about: "the same, and the first leader or the acceptor may crash while the lease is asked for or used",
        bounds: Bounds {
            rounds: 2,
            crashes: Crashes { who: &["L1", "A1"], total: 1 },
            ..COMES_LATE
        },
        also: &[ASKED, REJECTED, UNKNOWN, LATE],
        left_out: &[],
        states: 32_054_291,
        ..SYSTEM
    },
    System {
        name: "expiry-and-crash",
        about: "a client is forgotten after one instance, and asks again, while its leader may crash",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2], 0), campaigner(&[2, 3], 1)],
            acceptors: 3,
            instances: 3,
            rounds: 2,
            lease: 1,
            clients: &[RETRYING],
            crashes: Crashes { who: &["L1"], total: 1 },
            ..ONE
        },
        also: &[ASKED, "a session has expired", "two leaders have equal logs"],
        left_out: &[NONE_REJECTED],
        states: 16_077_032_078,
        ..SYSTEM
    },
    System {
        name: "expired",
        about: "two clients are each forgotten after one instance, and ask for other leases",
        bounds: Bounds {
            leaders: &[FIRST],
            instances: 4,
            lease: 1,
            clients: &[
                ClientBounds { commands: 2, timers: &[Timer::Retry], ..CLIENT },
                ClientBounds { commands: 2, ..CLIENT },
            ],
            ..ONE
        },
        also: &[ASKED, UNKNOWN, LATE, "a session has expired"],
        left_out: &[NONE_REJECTED, ALONE, NONE_FINAL, NONE_TRUE, NONE_OVER, NONE_BIND],
        states: 619_853,
        ..SYSTEM
    },
    System {
        name: "ticks",
        about: "time prolongs leases, until the memory is full or another primary's clock is ahead",
        bounds: Bounds {
            leaders: &[
                LeaderBounds { ticks: &[0], ..FIRST },
                LeaderBounds { commands: 1, ticks: &[LEASE_TIME], ..FIRST },
            ],
            instances: 4,
            lease: 1,
            clients: &[CLIENT, CLIENT],
            ..ONE
        },
        also: &[ASKED, UNKNOWN],
        left_out: &[],
        states: 1_181_881,
        ..SYSTEM
    },
    System {
        name: "rests",
        about: "a client lets its lease go between two requests, and asks for another",
        bounds: Bounds {
            leaders: &[campaigner(&[1], 1)],
            instances: 4,
            lease: 2,
            clients: &[ClientBounds {
                commands: 2,
                timers: &[Timer::Retry, Timer::GiveUp, Timer::Idle],
                ..CLIENT
            }],
            ..ONE
        },
        also: &[ASKED, REJECTED, UNKNOWN, LATE],
        left_out: &[ALONE, NONE_FINAL, NONE_TRUE, NONE_OVER, NONE_BIND],
        states: 31_564,
        ..SYSTEM
    },
    System {
        name: "next-life",
        about: "a client's next life asks what became of its requests, while they may still be under way",
        bounds: Bounds {
            leaders: &[FIRST],
            instances: 3,
            lease: 2,
            clients: &[
                ClientBounds { commands: 2, at_once: 2, ..CLIENT },
                ClientBounds {
                    commands: 0,
                    at_once: 2,
                    timers: &[Timer::Retry, Timer::GiveUp],
                    resumes: &[(0, 0), (0, 1)],
                    ..CLIENT
                },
            ],
            ..ONE
        },
        also: &[ASKED, UNKNOWN],
        left_out: &[NONE_REJECTED, ALONE, NONE_FINAL, NONE_TRUE, NONE_OVER, NONE_BIND],
        states: 6_677,
        ..SYSTEM
    },
];

/// Bounds with a single acceptor, in which leaders make a snapshot after each decree.
const ONE_TRIMMED: Bounds =
    Bounds { acceptors: 1, snapshot: 1, reductions: BASIC.without(&[Nacks]), ..REDUCED };

/// Like [`ONE_TRIMMED`], but with two acceptors. Both acceptors must promise, but the vote of a single acceptor is
/// enough to choose a decree.
const TWO_TRIMMED: Bounds =
    Bounds { acceptors: 2, quorums: &Quorums::Sizes { phase1: 2, phase2: 1 }, ..ONE_TRIMMED };

/// A primary that makes snapshots, and tells the other leaders about them.
const KEEPER: LeaderBounds =
    LeaderBounds { timers: &[Timer::Heartbeat, Timer::Snapshot], ..campaigner(&[1], 1) };

/// A leader that makes snapshots, but never campaigns.
const FOLLOWER: LeaderBounds =
    LeaderBounds { start: Start::Follow, timers: &[Timer::Snapshot], ..campaigner(&[1], 0) };

/// A leader that may try to become primary at any time.
const SLEEPER: LeaderBounds =
    LeaderBounds { start: Start::Follow, timers: &[Timer::Election], ..campaigner(&[1], 1) };

/// Systems in which leaders make snapshots and acceptors trim their votes.
pub(super) static SNAPSHOTS: [System; 4] = [
    System {
        name: "trimmed",
        about: "two leaders have a snapshot and the acceptors drop their votes; a third one, which has slept, takes over",
        bounds: Bounds {
            leaders: &[
                LeaderBounds { asks: &[1, 2], ..KEEPER },
                LeaderBounds { asks: &[1, 2], ..FOLLOWER },
                LeaderBounds { asks: &[1, 2], ..SLEEPER },
            ],
            ..TWO_TRIMMED
        },
        also: &["a command is chosen", "an acceptor trims"],
        states: 396_344,
        ..SYSTEM
    },
    System {
        name: "taken-on",
        about: "a leader comes back with a snapshot alone, and the other one, which has missed what is in it, takes it on",
        bounds: Bounds {
            leaders: &[LeaderBounds { commands: 2, ..KEEPER }, FOLLOWER],
            instances: 3,
            rounds: 2,
            crashes: Crashes { who: &["L1"], total: 1 },
            ..ONE_TRIMMED
        },
        also: &["a command is chosen", "an acceptor trims", "a leader goes on from a snapshot"],
        states: 65_298_038,
        ..SYSTEM
    },
    System {
        name: "remembered",
        about: "a client asks again, and again, while its leader crashes and comes back with a snapshot alone",
        bounds: Bounds {
            leaders: &[
                LeaderBounds { commands: 0, ..KEEPER },
                LeaderBounds { asks: &[], ..FOLLOWER },
            ],
            instances: 2,
            rounds: 2,
            clients: &[RETRYING],
            crashes: Crashes { who: &["L1"], total: 1 },
            ..ONE_TRIMMED
        },
        also: &["a request is answered", "an acceptor trims"],
        left_out: &[NONE_REJECTED, NONE_UNKNOWN],
        states: 241_744,
        ..SYSTEM
    },
    System {
        name: "full-and-taken-on",
        about: "a candidate takes on a snapshot that contains its waiting request, and fills the history",
        bounds: Bounds {
            leaders: &[
                KEEPER,
                LeaderBounds { timers: &[Timer::Election, Timer::Snapshot], ..FOLLOWER },
            ],
            instances: 2,
            clients: &[ClientBounds { commands: 2, ..RETRYING }],
            ..ONE_TRIMMED
        },
        also: &[ASKED, REJECTED, "an acceptor trims"],
        left_out: &[NONE_UNKNOWN],
        states: 970_493_624,
        ..SYSTEM
    },
];
