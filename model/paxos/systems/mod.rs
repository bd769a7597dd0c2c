//! The systems to check, and the bounds that they have in common.
//!
//! | file | what it holds |
//! | --- | --- |
//! | this file | shared bounds |
//! | `members` | systems with a member's settings, in which the features of the protocol meet in pairs |
//! | `applications` | more of them: local reads, learners, a named successor, pieces, a state machine on disk |
//! | `combinations` | more of them, in which those five meet each other and all other features |
//! | `protocol` | leaders and acceptors: campaigns, crashes, quorums, promises in pages, announced campaigns |
//! | `clients` | clients that retry, give up or are forgotten; leaders that make snapshots |
//! | `epochs` | members that change |
//! | `reads` | reads without a log entry |
//! | `contact` | leaders that hear no quorum |
//! | `audit` | acceptors that correct their votes |
//! | `large` | the largest systems, and those that only random walks explore |
//! | `growth` | systems that measure how the number of states grows |

/// The properties that a system without clients leaves out, and these too.
macro_rules! no_clients_and {
    ($($more:expr),+ $(,)?) => {{
        use super::NO_CLIENTS as ALL;
        &[ALL[0], ALL[1], ALL[2], ALL[3], ALL[4], $($more),+]
    }};
}

mod applications;
mod audit;
mod clients;
mod combinations;
mod contact;
mod epochs;
mod growth;
mod large;
mod members;
mod protocol;
mod reads;

use synod_paxos::Switch::Nacks;
use synod_paxos::Switch::{
    AcceptorRepair, Audits, Batching, Blocks, BroadcastCommits, Candidacies, DistinguishedLearner,
    QuorumChecks,
};
use synod_paxos::limits::MOST_READS;
use synod_paxos::{LeaderId, Quorums, Reductions, Start, Timer};

pub use self::{
    growth::{GRID, Point},
    large::{LARGE, LARGEST, measured_system},
};
use super::system::{Bounds, ClientBounds, Crashes, Effort, LeaderBounds, LeftOut, System};

/// All systems that the checker explores completely, but for the largest.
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
        .chain(&applications::APPLICATIONS)
        .chain(&combinations::COMBINATIONS)
}

pub fn system(name: &str) -> Option<&'static System> {
    systems().find(|system| system.name == name)
}

/// The cluster that lives on the explorer's first page. Only runs of it are judged.
pub static LIVE: System = System {
    name: "cluster",
    about: "three members with a member's settings, and a client",
    bounds: Bounds {
        leaders: &[follower(&[1, 2, 3], &[Timer::Election, Timer::Heartbeat, Timer::Resend]); 3],
        instances: 60,
        rounds: 1000,
        patience: 10,
        clients: &[ClientBounds { commands: 30, timers: &[Timer::Retry, Timer::Idle], ..CLIENT }],
        crashes: Crashes { who: &["L1", "L2", "L3", "A1", "A2", "A3"], total: 200 },
        ..BASE
    },
    also: &["what was chosen stays chosen", "clients see one order"],
    left_out: &[],
    effort: Effort::Never,
    ..SYSTEM
};

/// A leader that campaigns at once, submits its own commands, and has no timers.
pub(super) const fn campaigner(asks: &'static [u8], commands: u64) -> LeaderBounds {
    LeaderBounds { start: Start::Campaign, commands, joins: false, ..follower(asks, &[]) }
}

/// A leader that campaigns when no heartbeat comes. When this leader is the primary, it sends heartbeats to the other
/// leaders.
pub(super) const fn elector(asks: &'static [u8], commands: u64) -> LeaderBounds {
    let timers = &[Timer::Election, Timer::Heartbeat];
    LeaderBounds { commands, joins: false, ..follower(asks, timers) }
}

/// A leader that begins as a member does. It proposes in blocks, and has no commands of its own.
pub const fn follower(asks: &'static [u8], timers: &'static [Timer]) -> LeaderBounds {
    LeaderBounds {
        start: Start::Follow,
        asks,
        commands: 0,
        ticks: &[],
        timers,
        joins: true,
        pieces_of: None,
        successors: &[],
        takes_over: false,
    }
}

/// A leader that proposes in blocks, and campaigns at each start, as after a handover.
pub const fn founder(asks: &'static [u8], commands: u64) -> LeaderBounds {
    LeaderBounds { joins: true, ..campaigner(asks, commands) }
}

/// The default of a system: three acceptors and one instance, with a member's settings.
pub const BASE: Bounds = Bounds {
    leaders: &[],
    acceptors: 3,
    quorums: &Quorums::Majority,
    machine: None,
    tally: None,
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
    answer: None,
    polls: 1,
    waiting_reads: 1,
    clients: &[],
    crashes: Crashes::NONE,
    epochs: None,
};

/// Paxos with refusals, in which all leaders learn from the votes.
pub const BASIC: Reductions = Reductions::NONE.without(&[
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
pub const REDUCED: Bounds =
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
    reads_locally: false,
    works_for: None,
    at_once: 1,
    timers: &[],
    is_original: true,
    resumes: &[],
};

pub(super) const RETRYING: ClientBounds = ClientBounds { timers: &[Timer::Retry], ..CLIENT };
