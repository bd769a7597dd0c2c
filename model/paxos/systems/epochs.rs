//! Systems whose members change.

use synod_paxos::Switch::{DistinguishedLearner, Nacks};
use synod_paxos::{Start, Timer};

use super::{ALONE, BASIC, NONE_REJECTED, NONE_UNKNOWN, REDUCED, RETRYING, SYSTEM, campaigner};
use crate::system::{Bounds, Close, Crashes, Epochs, LeaderBounds, LeftOut, System};

const DECIDES: &str = "the next epoch decides";
const BEGINS: &str = "the next epoch can begin";
const VOID: &str = "a void decree is chosen";

/// A leader needs one round for each epoch.
const ONE: Bounds = Bounds {
    acceptors: 1,
    instances: 2,
    rounds: 2,
    reductions: BASIC.with(&[DistinguishedLearner]).without(&[Nacks]),
    ..REDUCED
};

/// The first leader closes epoch 0 before it proposes anything else.
const CLOSE: Close = Close {
    by: &[1],
    after: 0,
    number: 1,
    leaders: &[1, 2],
    acceptors: &[1],
    lost: &[],
    learners: &[],
};

const fn founded(leaders: usize, acceptors: usize, closes: &'static [Close]) -> Option<Epochs> {
    Some(Epochs { leaders, acceptors, closes })
}

const REPLACED: Bounds = Bounds {
    leaders: &[campaigner(&[1, 3, 4], 1), campaigner(&[2, 3, 4], 1)],
    acceptors: 4,
    epochs: founded(2, 3, &[Close { by: &[1, 2], acceptors: &[1, 2, 4], ..CLOSE }]),
    ..ONE
};

const KEEPER: LeaderBounds =
    LeaderBounds { timers: &[Timer::Heartbeat, Timer::Snapshot], ..campaigner(&[1], 1) };
const FOLLOWER: LeaderBounds =
    LeaderBounds { start: Start::Follow, timers: &[Timer::Snapshot], ..campaigner(&[1], 0) };

/// Leaders make snapshots only at a Close.
const AT_CLOSE: u64 = u64::MAX - 1;

const RELEASED: Bounds = Bounds {
    leaders: &[KEEPER, FOLLOWER],
    rounds: 4,
    snapshot: AT_CLOSE,
    crashes: Crashes { who: &["L1", "L2", "A1"], total: 1 },
    epochs: founded(1, 1, &[CLOSE]),
    ..ONE
};

const SLEPT: Bounds = Bounds {
    leaders: &[KEEPER, FOLLOWER],
    instances: 3,
    rounds: 3,
    snapshot: AT_CLOSE,
    epochs: founded(2, 1, &[Close { leaders: &[1], ..CLOSE }, Close { number: 2, ..CLOSE }]),
    ..ONE
};

const ONE_LEADER: &[LeftOut] = no_clients_and![ALONE];

pub(super) static EPOCHS: [System; 13] = [
    System {
        name: "closed",
        about: "a Close is chosen beyond a gap, and a rival gets a command chosen above it, which is void",
        bounds: Bounds {
            leaders: &[campaigner(&[1], 1), campaigner(&[1], 1)],
            instances: 3,
            epochs: founded(2, 1, &[Close { after: 1, ..CLOSE }]),
            ..ONE
        },
        also: &[DECIDES, VOID],
        states: 2_493,
        ..SYSTEM
    },
    System {
        name: "void-and-snapshot",
        about: "a leader knows a void decree, and goes on from a snapshot of the next epoch",
        bounds: Bounds {
            leaders: &[KEEPER, LeaderBounds { timers: &[Timer::Snapshot], ..KEEPER }],
            acceptors: 1,
            instances: 3,
            rounds: 3,
            snapshot: 1,
            crashes: Crashes { who: &["L1"], total: 1 },
            epochs: founded(2, 1, &[Close { after: 1, ..CLOSE }]),
            ..REDUCED
        },
        also: &[DECIDES, VOID, "a leader goes on from a snapshot"],
        states: 51_587_565_550,
        ..SYSTEM
    },
    System {
        name: "replaced",
        about: "A4 takes the place of A3, while two leaders compete in both epochs",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2, 3, 4], 1), campaigner(&[1, 2, 3, 4], 1)],
            ..REPLACED
        },
        also: &[DECIDES, BEGINS],
        states: 429_717_280,
        ..SYSTEM
    },
    System {
        name: "replaced-and-crash",
        about: "the same with two acceptors for each leader, and a leader that crashes must find the Close again",
        bounds: Bounds { rounds: 4, crashes: Crashes { who: &["L1"], total: 1 }, ..REPLACED },
        also: &[DECIDES, BEGINS],
        states: 13_814_295,
        ..SYSTEM
    },
    System {
        name: "two-closes",
        about: "two leaders want different acceptors next, none of which is a founder",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2, 3], 1), campaigner(&[1, 2, 3], 1)],
            acceptors: 3,
            instances: 3,
            epochs: founded(
                2,
                1,
                &[
                    Close { after: 1, acceptors: &[2], ..CLOSE },
                    Close { by: &[2], acceptors: &[3], ..CLOSE },
                ],
            ),
            ..ONE
        },
        also: &[DECIDES, VOID],
        states: 3_215,
        ..SYSTEM
    },
    System {
        name: "grown",
        about: "one acceptor becomes two, which may crash, and ask for the beginning if they have missed it",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2], 1), campaigner(&[1, 2], 1)],
            acceptors: 2,
            crashes: Crashes { who: &["A1", "A2"], total: 1 },
            epochs: founded(2, 1, &[Close { by: &[1, 2], acceptors: &[1, 2], ..CLOSE }]),
            reductions: ONE.reductions.with(&[Nacks]),
            ..ONE
        },
        also: &[DECIDES, BEGINS],
        states: 4_123_949,
        ..SYSTEM
    },
    System {
        name: "old-disk",
        about: "A3 is given a new disk, and its old disk comes back and hears everything",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2, 3], 1)],
            acceptors: 3,
            epochs: founded(
                1,
                3,
                &[Close { leaders: &[1], acceptors: &[1, 2, 3], lost: &[3], ..CLOSE }],
            ),
            ..ONE
        },
        also: &[DECIDES, BEGINS],
        left_out: ONE_LEADER,
        states: 3_544,
        ..SYSTEM
    },
    System {
        name: "removed-primary",
        about: "all members are exchanged at once, and either leader may crash while the log is handed over",
        bounds: Bounds {
            leaders: &[
                campaigner(&[1, 2], 1),
                LeaderBounds {
                    start: Start::Follow,
                    timers: &[Timer::Election],
                    ..campaigner(&[2], 1)
                },
            ],
            acceptors: 2,
            crashes: Crashes { who: &["L1", "L2"], total: 1 },
            epochs: founded(1, 1, &[Close { leaders: &[2], acceptors: &[2], ..CLOSE }]),
            ..ONE
        },
        also: &[DECIDES, BEGINS],
        states: 577,
        ..SYSTEM
    },
    System {
        name: "released",
        about: "a leader joins, both save the state, and the acceptor deletes the old epoch; anybody may crash",
        bounds: RELEASED,
        also: &[DECIDES, BEGINS, "an acceptor trims"],
        states: 48_620,
        ..SYSTEM
    },
    System {
        name: "released-and-crashes",
        about: "the same with two crashes",
        bounds: Bounds { rounds: 6, crashes: Crashes { total: 2, ..RELEASED.crashes }, ..RELEASED },
        also: &[DECIDES, BEGINS, "an acceptor trims"],
        states: 1_530_702,
        ..SYSTEM
    },
    System {
        name: "slept",
        about: "three epochs, of which a leader misses the second, and catches up by the log or by a snapshot",
        bounds: SLEPT,
        also: &[DECIDES, BEGINS, "an acceptor trims"],
        states: 301_907,
        ..SYSTEM
    },
    System {
        name: "slept-and-crash",
        about: "the same, and anybody may crash in any epoch, before or after the acceptor trims",
        bounds: Bounds { rounds: 6, crashes: RELEASED.crashes, ..SLEPT },
        also: &[DECIDES, BEGINS, "an acceptor trims"],
        states: 41_172_000,
        ..SYSTEM
    },
    System {
        name: "across",
        about: "a client asks one leader and then the other, before, during and after a Close",
        bounds: Bounds {
            leaders: &[campaigner(&[1], 0), campaigner(&[1], 0)],
            instances: 3,
            clients: &[RETRYING],
            epochs: founded(2, 1, &[Close { by: &[2], ..CLOSE }]),
            ..ONE
        },
        also: &[DECIDES, "a request is answered"],
        left_out: &[NONE_REJECTED, NONE_UNKNOWN],
        states: 6_050,
        ..SYSTEM
    },
];
