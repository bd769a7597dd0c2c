//! The largest systems that were exhausted, and those that only random walks explore.

use synod_paxos::Timer::{Election, Handover, Heartbeat, Idle, Resend, Snapshot};

use super::applications::{NO_CAMPAIGN, REACHED, WHOLE, to_second};
use super::members::{CHOSEN, CLOSE, crash_of, founded};
use super::*;
use crate::application::{self, Kept};
use crate::system::Close;

/// Finds the system with this name. The function also finds systems that serve only for measurements.
pub fn measured_system(name: &str) -> Option<&'static System> {
    let measured = || GRID.iter().map(|point| &point.system);
    systems().chain(&LARGEST).chain(measured()).find(|system| system.name == name)
}

/// The largest systems that were exhausted. They are checked only if they are named.
pub static LARGEST: [System; 3] = [
    MEMBER_CRASHES,
    System {
        name: "five-acceptors-crashes",
        about: "two leaders ask five acceptors, with heartbeats, refusals, and two crashes of any acceptors",
        bounds: Bounds {
            leaders: &[elector(&[1, 2, 3, 4, 5], 1), elector(&[1, 2, 3, 4, 5], 1)],
            acceptors: 5,
            crashes: Crashes { who: &["A1", "A2", "A3", "A4", "A5"], total: 2 },
            ..REDUCED
        },
        also: &["a command is chosen", "a primary steps down", "a recovered acceptor votes"],
        states: 1_466_084_214_058_405,
        effort: Effort::Minutes,
        ..SYSTEM
    },
    System {
        name: "two-rounds-refused-all",
        about: "two rounds each, heartbeats and refusals; each leader asks each acceptor",
        bounds: Bounds {
            leaders: &[elector(&[1, 2, 3], 1), elector(&[1, 2, 3], 1)],
            rounds: 2,
            ..REDUCED
        },
        also: &["a command is chosen", "two primaries at once", "a primary steps down"],
        states: 35_449_226_804_052_537,
        effort: Effort::Minutes,
        ..SYSTEM
    },
];

const RESTLESS: LeaderBounds = LeaderBounds {
    ticks: &[],
    start: Start::Follow,
    asks: &[1, 2, 3],
    commands: 1,
    timers: &[Timer::Election, Timer::Heartbeat, Timer::Resend],
    joins: true,
    pieces_of: None,
    successors: &[],
    takes_over: false,
};

/// The properties to check in addition to all properties of kind `Always`.
const LOOKED_FOR: [&str; 6] = [
    "a command is chosen",
    "a request is answered",
    "a primary steps down",
    "a recovered acceptor votes",
    "what was chosen stays chosen",
    "clients see one order",
];

const WALKED: System = System { also: &LOOKED_FOR, left_out: &[], effort: Effort::Never, ..SYSTEM };

/// Systems that have too many states to visit them all, so only random walks explore them.
pub static LARGE: [System; 4] = [
    System {
        name: "everything",
        about: "three leaders, clients that retry, resending, small windows, crashes of everybody",
        bounds: Bounds {
            leaders: &[RESTLESS, RESTLESS, RESTLESS],
            instances: 5,
            window: 2,
            lease: 3,
            reply_bytes: 2,
            rounds: 4,
            clients: &[
                ClientBounds { commands: 2, ..RETRYING },
                ClientBounds { first: LeaderId(2), ..RETRYING },
            ],
            crashes: Crashes { who: &["L1", "L2", "L3", "A1", "A2", "A3"], total: 4 },
            ..REDUCED
        },
        ..WALKED
    },
    System {
        name: "everything-flexible",
        about: "the same with four acceptors, of which two choose",
        bounds: Bounds {
            leaders: &[
                LeaderBounds { asks: &[1, 2, 3, 4], ..RESTLESS },
                LeaderBounds { asks: &[1, 2, 3, 4], ..RESTLESS },
                LeaderBounds { asks: &[1, 2, 3, 4], ..RESTLESS },
            ],
            acceptors: 4,
            quorums: &Quorums::Sizes { phase1: 3, phase2: 2 },
            instances: 4,
            window: 2,
            rounds: 4,
            clients: &[ClientBounds { commands: 2, ..RETRYING }],
            crashes: Crashes { who: &["L1", "L2", "L3", "A1", "A2", "A3", "A4"], total: 4 },
            ..REDUCED
        },
        ..WALKED
    },
    System {
        name: "member-everything",
        about: "a member's settings, and all features but those for applications at once",
        bounds: EVERYTHING,
        also: &[
            "a request is answered",
            "the next epoch decides",
            "an acceptor trims",
            "a read sees a command",
            "what was chosen stays chosen",
            "clients see one order",
            "reads see all that was applied",
        ],
        ..WALKED
    },
    System {
        name: "member-everything-on-disk",
        about: "the same with local reads, a learner, a named successor, a large command and state machines on disk",
        bounds: Bounds {
            leaders: &[to_second(LEADER_OF_ALL), LEADER_OF_ALL, LEADER_OF_ALL],
            tally: Some(Kept::OnDisk),
            instances: 10,
            clients: &[
                ClientBounds { first: LeaderId(1), reads_locally: true, ..CLIENT_OF_ALL },
                ClientBounds { payloads: &[&application::LARGE], at_once: 2, ..CLIENT_OF_ALL },
            ],
            epochs: founded(2, 3, &[Close { learners: &[3], ..CLOSE_OF_ALL }]),
            ..EVERYTHING
        },
        also: &[
            "a request is answered",
            "the next epoch decides",
            "an acceptor trims",
            "a read sees a command",
            "what was chosen stays chosen",
            "reads see all that was applied",
            "a read shows the log up to its instance",
            NO_CAMPAIGN,
            REACHED,
            WHOLE,
        ],
        ..WALKED
    },
];

const ALL: &[u8] = &[1, 2, 3, 4];

const ELECTOR: LeaderBounds = LeaderBounds { commands: 1, ..follower(ALL, &[Election]) };

/// The largest system with a member's settings that was exhausted.
const MEMBER_CRASHES: System = System {
    name: "member-crashes",
    about: "two leaders with a member's settings are elected by four acceptors, and any acceptor crashes",
    bounds: Bounds {
        leaders: &[ELECTOR, ELECTOR],
        acceptors: 4,
        crashes: crash_of(&["A1", "A2", "A3", "A4"]),
        ..BASE
    },
    also: &[CHOSEN, "a primary steps down", "a recovered acceptor votes"],
    states: 1_836_542_281_465_041,
    effort: Effort::Minutes,
    ..SYSTEM
};

const LEADER_OF_ALL: LeaderBounds = LeaderBounds {
    commands: 1,
    ticks: &[0, 30_000],
    ..follower(ALL, &[Election, Heartbeat, Resend, Handover, Snapshot])
};

const CLIENT_OF_ALL: ClientBounds =
    ClientBounds { commands: 2, reads: 2, timers: &[Timer::Retry, Idle], ..CLIENT };

const CLOSE_OF_ALL: Close =
    Close { by: &[1, 2], after: 2, leaders: &[1, 2, 3], acceptors: &[1, 2, 4], ..CLOSE };

/// All features but those for applications at once, for random walks.
const EVERYTHING: Bounds = Bounds {
    leaders: &[LEADER_OF_ALL, LEADER_OF_ALL, LEADER_OF_ALL],
    acceptors: 4,
    instances: 8,
    window: 2,
    lease: 6,
    reply_bytes: 2,
    snapshot: 2,
    rounds: 6,
    page: 1,
    pages: 4,
    polls: 4,
    waiting_reads: 2,
    clients: &[CLIENT_OF_ALL, ClientBounds { at_once: 2, ..CLIENT_OF_ALL }],
    crashes: Crashes { who: &["L1", "L2", "L3", "A1", "A2", "A3", "A4"], total: 4 },
    epochs: founded(2, 3, &[CLOSE_OF_ALL]),
    ..BASE
};
