//! The systems to check, and the bounds that they have in common.
//!
//! | file | what it holds |
//! | --- | --- |
//! | this file | shared bounds; systems to measure growth; systems that only random walks explore |
//! | `members` | systems with a member's settings, in which every pair of features meets |
//! | `protocol` | leaders and acceptors: campaigns, crashes, quorums, promises in pages, announced campaigns |
//! | `clients` | clients that retry, give up or are forgotten; leaders that make snapshots |
//! | `epochs` | members that change |
//! | `reads` | reads without a log entry |
//! | `contact` | leaders that hear no quorum |
//! | `audit` | acceptors that correct their votes |

/// The properties that a system without clients leaves out, and these too.
macro_rules! no_clients_and {
    ($($more:expr),+ $(,)?) => {{
        use super::NO_CLIENTS as ALL;
        &[ALL[0], ALL[1], ALL[2], ALL[3], ALL[4], $($more),+]
    }};
}

mod audit;
mod clients;
mod contact;
mod epochs;
mod members;
mod protocol;
mod reads;

pub use self::protocol::LARGEST;
use super::system::{Bounds, ClientBounds, Crashes, Effort, LeaderBounds, LeftOut, System};
use crate::paxos::Switch::{
    AcceptorRepair, Audits, Batching, Blocks, BroadcastCommits, Candidacies, DistinguishedLearner,
    Nacks, QuorumChecks,
};
use crate::paxos::limits::MOST_READS;
use crate::paxos::{LeaderId, Quorums, Reductions, Start, Timer};

/// All systems that the checker explores completely, but for [`LARGEST`].
pub fn systems() -> impl Iterator<Item = &'static System> {
    let first = protocol::SMALL.iter().chain(&protocol::FULL).chain(&clients::SESSIONS);
    first
        .chain(&protocol::UPKEEP)
        .chain(&clients::SNAPSHOTS)
        .chain(&epochs::EPOCHS)
        .chain(&reads::READS)
        .chain(&contact::CONTACT)
        .chain(&audit::AUDIT)
        .chain(&members::MEMBERS)
}

pub fn system(name: &str) -> Option<&'static System> {
    systems().find(|system| system.name == name)
}

/// Finds the system with this name. The function also finds systems that serve only for measurements.
pub fn measured_system(name: &str) -> Option<&'static System> {
    let measured = || GRID.iter().map(|point| &point.system);
    systems().chain(&LARGEST).chain(measured()).find(|system| system.name == name)
}

/// A leader that campaigns at once, submits its own commands, and has no timers.
pub(super) const fn campaigner(asks: &'static [u8], commands: u64) -> LeaderBounds {
    LeaderBounds { start: Start::Campaign, asks, commands, ticks: &[], timers: &[], joins: false }
}

/// A leader that campaigns when no heartbeat comes. When this leader is the primary, it sends heartbeats to the other
/// leaders.
pub(super) const fn elector(asks: &'static [u8], commands: u64) -> LeaderBounds {
    let timers = &[Timer::Election, Timer::Heartbeat];
    LeaderBounds { start: Start::Follow, asks, commands, ticks: &[], timers, joins: false }
}

/// A leader that begins as a member does. It proposes in blocks, and has no commands of its own.
pub(crate) const fn follower(asks: &'static [u8], timers: &'static [Timer]) -> LeaderBounds {
    LeaderBounds { start: Start::Follow, asks, commands: 0, ticks: &[], timers, joins: true }
}

/// A leader that proposes in blocks, and campaigns at each start, as after a handover.
pub(crate) const fn founder(asks: &'static [u8], commands: u64) -> LeaderBounds {
    LeaderBounds { joins: true, ..campaigner(asks, commands) }
}

/// The default of a system: three acceptors and one instance, with a member's settings.
pub(crate) const BASE: Bounds = Bounds {
    leaders: &[],
    acceptors: 3,
    quorums: &Quorums::Majority,
    machine: None,
    instances: 1,
    window: u64::MAX,
    waiting: usize::MAX,
    client_window: u64::MAX,
    lease: u64::MAX,
    reply_bytes: u64::MAX,
    snapshot: u64::MAX,
    rounds: 1,
    reductions: Reductions::NONE,
    patience: 1,
    page: usize::MAX,
    pages: 1,
    polls: 1,
    waiting_reads: 1,
    clients: &[],
    crashes: Crashes::NONE,
    epochs: None,
};

/// Paxos with refusals, in which all leaders learn from the votes.
pub(crate) const BASIC: Reductions = Reductions::NONE.without(&[
    DistinguishedLearner,
    BroadcastCommits,
    Candidacies,
    AcceptorRepair,
    Batching,
    Blocks,
    QuorumChecks,
    Audits,
]);

/// The default of systems with reductions. They give lessons and short counterexamples, and links name their steps.
pub(crate) const REDUCED: Bounds =
    Bounds { reductions: BASIC, patience: 10, waiting_reads: MOST_READS, ..BASE };

/// A system that has no clients, and that can be checked in seconds.
const SYSTEM: System = System {
    name: "",
    about: "",
    bounds: BASE,
    also: &[],
    left_out: NO_CLIENTS,
    states: 0,
    effort: Effort::Seconds,
    stock: None,
};

pub(super) const NO_CLIENTS: &[LeftOut; 5] = &[
    LeftOut { property: "done is chosen and applied", why: "no client sends a command" },
    LeftOut { property: "one answer per request", why: "no client sends a command" },
    LeftOut { property: "rejected is never done", why: "no client sends a command" },
    LeftOut { property: "unknown only if sent and not answered", why: "no client sends a command" },
    LeftOut { property: "only what has ended is acknowledged", why: "no client sends a command" },
];

const ALONE: LeftOut = LeftOut {
    property: "equal logs, equal histories",
    why: "there is no second leader to compare with",
};

const ONE_PROPOSES: &str = "only the first leader proposes anything: nobody asks another one, and what the \
                            acceptor has voted for is chosen";

/// A property that a system leaves out if its only proposing leader uses a single ballot.
const NONE_FINAL: LeftOut = LeftOut { property: "abstentions are final", why: ONE_PROPOSES };

const NONE_TRUE: LeftOut = LeftOut { property: "abstentions are true", why: ONE_PROPOSES };

const NONE_OVER: LeftOut = LeftOut { property: "lower ballots are over", why: ONE_PROPOSES };

/// A property that a system with a single ballot leaves out, since no ballot is lower than the promised ballot.
const NONE_BIND: LeftOut =
    LeftOut { property: "promises bind", why: "there is one ballot, and none below it" };

/// A property that a system leaves out if no leader refuses a request for good, and no client gives up a request.
const NONE_REJECTED: LeftOut = LeftOut {
    property: "rejected is never done",
    why: "no request is refused for good, and none is given up",
};

/// A property that a system leaves out if no client gives up a request, and no leader forgets an answer.
const NONE_UNKNOWN: LeftOut = LeftOut {
    property: "unknown only if sent and not answered",
    why: "no request is given up, and no answer is forgotten",
};

/// A client that has a lease from the start, sends one command, and waits for the answer.
pub(super) const CLIENT: ClientBounds = ClientBounds {
    first: LeaderId(0),
    commands: 1,
    payloads: &[],
    reads: 0,
    at_once: 1,
    timers: &[],
    is_original: true,
    resumes: &[],
};

pub(super) const RETRYING: ClientBounds = ClientBounds { timers: &[Timer::Retry], ..CLIENT };

#[derive(Debug)]
pub struct Point {
    pub dimension: &'static str,
    pub value: u32,
    /// The system that is measured for this value of the bound. For systems that serve only to measure growth, the
    /// expected number of states is not fixed.
    pub system: System,
}

const fn point(dimension: &'static str, value: u32, name: &'static str, bounds: Bounds) -> Point {
    let about = "one bound grows, all others stay";
    let (states, effort, stock) = (0, Effort::Minutes, None);
    let (also, left_out) = (&[], NO_CLIENTS);
    let system = System { name, about, bounds, also, left_out, states, effort, stock };
    Point { dimension, value, system }
}

const ALL: &[u8] = &[1, 2, 3];
const ONE: LeaderBounds = campaigner(ALL, 1);
const AGAIN: LeaderBounds = LeaderBounds { timers: &[Timer::Election], ..ONE };
const QUIET: Bounds = Bounds { reductions: BASIC.without(&[Nacks]), ..REDUCED };
const TWO: Bounds = Bounds { leaders: &[ONE, ONE], ..QUIET };
const ACCEPTORS: &[&str] = &["A1", "A2", "A3"];

const fn with_acceptors(leaders: &'static [LeaderBounds], acceptors: u8) -> Bounds {
    Bounds { leaders, acceptors, ..QUIET }
}

const fn with_crashes(total: u8) -> Bounds {
    Bounds { crashes: Crashes { who: ACCEPTORS, total }, ..TWO }
}

/// Systems that serve to measure how the number of states, the time and the memory grow. Each system differs from the
/// central system in at most one bound. The central system has two leaders with one command each, three acceptors, one
/// round and no crashes.
pub static GRID: [Point; 16] = [
    point("leaders", 1, "leaders-1", Bounds { leaders: &[ONE], ..QUIET }),
    point("leaders", 2, "leaders-2", TWO),
    point("leaders", 3, "leaders-3", Bounds { leaders: &[ONE, ONE, ONE], ..QUIET }),
    point(
        "acceptors",
        2,
        "acceptors-2",
        with_acceptors(&[campaigner(&[1, 2], 1), campaigner(&[1, 2], 1)], 2),
    ),
    point("acceptors", 3, "acceptors-3", TWO),
    point(
        "acceptors",
        4,
        "acceptors-4",
        with_acceptors(&[campaigner(&[1, 2, 3, 4], 1), campaigner(&[1, 2, 3, 4], 1)], 4),
    ),
    point(
        "acceptors",
        5,
        "acceptors-5",
        with_acceptors(&[campaigner(&[1, 2, 3, 4, 5], 1), campaigner(&[1, 2, 3, 4, 5], 1)], 5),
    ),
    point("rounds", 1, "rounds-1", Bounds { leaders: &[AGAIN, AGAIN], acceptors: 3, ..QUIET }),
    point("rounds", 2, "rounds-2", Bounds { leaders: &[AGAIN, AGAIN], rounds: 2, ..QUIET }),
    point("commands", 0, "commands-0", Bounds { leaders: &[campaigner(ALL, 0), ONE], ..QUIET }),
    point("commands", 1, "commands-1", TWO),
    point(
        "commands",
        2,
        "commands-2",
        Bounds { leaders: &[campaigner(ALL, 2), ONE], instances: 2, ..QUIET },
    ),
    point("crashes", 0, "crashes-0", TWO),
    point("crashes", 1, "crashes-1", with_crashes(1)),
    point("crashes", 2, "crashes-2", with_crashes(2)),
    point("crashes", 3, "crashes-3", with_crashes(3)),
];

const RESTLESS: LeaderBounds = LeaderBounds {
    ticks: &[],
    start: Start::Follow,
    asks: &[1, 2, 3],
    commands: 1,
    timers: &[Timer::Election, Timer::Heartbeat, Timer::Resend],
    joins: true,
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

/// Systems that have too many states to visit them all, so only random walks explore them.
pub static LARGE: [System; 3] = [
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
        also: &LOOKED_FOR,
        left_out: &[],
        states: 0,
        effort: Effort::Never,
        stock: None,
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
        also: &LOOKED_FOR,
        left_out: &[],
        states: 0,
        effort: Effort::Never,
        stock: None,
    },
    System {
        name: "member-everything",
        about: "a member's settings, and all features at once",
        bounds: members::EVERYTHING,
        also: &[
            "a request is answered",
            "the next epoch decides",
            "an acceptor trims",
            "a read sees a command",
            "what was chosen stays chosen",
            "clients see one order",
            "reads see all that was applied",
        ],
        left_out: &[],
        states: 0,
        effort: Effort::Never,
        stock: None,
    },
];
