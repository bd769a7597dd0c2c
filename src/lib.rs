//! `synod` is a replicated log with Multi-Paxos. Leaders and acceptors are Stateright actors: the code that runs over
//! UDP is also the code that is model-checked.
//!
//! Each member of a cluster has an **acceptor**, which votes, and a **leader**, which applies the log to its copy of the
//! state machine. Followers are leaders too: the one that proposes is the **primary**.
//!
//! # Where to begin
//!
//! | to | take | and then |
//! | --- | --- | --- |
//! | run a member | [`Member`], with a [`ClusterConfig`] | [`Events`], [`Certificates`] |
//! | send commands | [`Client`], or [`SharedClient`] for many threads and tasks | [`Outcome`]; [`KvCommand`] and [`KvOperation`] for the key-value store |
//! | write a state machine | [`StateMachine`], or [`DiskMachine`] for a state on disk | [`AnyStateMachine`], [`Context`] |
//! | read the state of your own member | [`Member::reader`] | [`Reader`] |
//! | watch health | [`StatusClient::check_up`], [`Member::metrics`] | [`Reporter`] for findings and metrics of your own |
//! | change the members | [`Change`] | [`Member::join`], [`MemberList`] |
//! | back up | [`Backup`] | [`Rescued`] for the state on a stopped member's disk |
//! | give your program synod's command line | `cli::Application` | the feature `operator` |
//! | test your state machine | `lab::Simulation`, `check::Check` | the feature `full` |
//!
//! The default feature `full` adds the command line and all checks. Members and clients need no feature.
//! `docs/embedding.md` in the repository is the guide to this library.
//!
//! # A state machine in a cluster
//!
//! ```
#![doc = include_str!("../examples/embedded.rs")]
//! ```

// On docs.rs, each item shows the feature that it needs.
#![cfg_attr(docsrs, feature(doc_cfg), doc(auto_cfg(hide(target_family = "wasm"))))]
// Architecture invariant: outside its tests, `src` has no `unwrap`, `expect`, `panic` or indexing.
#![cfg_attr(
    not(test),
    warn(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)
)]
// Features select modules, public items, and code that needs an optional crate or module. All other items are always
// compiled, so only `full`, which has all their callers, can tell which of them are dead.
#![cfg_attr(not(feature = "full"), allow(dead_code))]
// The browser has no runtime, for which the protocol exports some names.
#![cfg_attr(target_family = "wasm", allow(unused_imports))]

#[cfg(not(target_family = "wasm"))]
mod advice;
#[cfg(not(target_family = "wasm"))]
mod bounded;
#[cfg(feature = "operator")]
pub mod cli;
/// Checks your state machine in all states that a small cluster can reach. The checked cluster runs the same code as
/// a real cluster.
///
/// [`ActorCheck`](check::ActorCheck) checks any Stateright actors on the same engine.
#[cfg(feature = "check")]
pub mod check {
    /// The types around [`ActorCheck`].
    pub mod actors {
        pub use crate::model::checker::actors::{
            Checkable, End, Error, History, Outcome, Part, Replayed, Report, Run, Verdict,
        };
    }
    pub use crate::model::checker::actors::ActorCheck;
    pub use crate::model::explorer::{
        ExploreError, ReplayedRun, ReplayedRunError, Violation, replay_run,
    };
    pub use crate::model::paxos::custom::{
        Applied, Check, CheckFailed, CheckReport, CheckVerdict, Checked,
    };
}
#[cfg(not(target_family = "wasm"))]
mod client;
mod codec;
#[cfg(not(target_family = "wasm"))]
mod compat;
#[cfg(not(target_family = "wasm"))]
mod config;
#[cfg(feature = "operator")]
mod demo;
#[cfg(not(target_family = "wasm"))]
mod env;
#[cfg(feature = "operator")]
mod gateway;
#[cfg(not(target_family = "wasm"))]
mod host;
#[cfg(feature = "full")]
#[doc(hidden)]
pub mod internals;
/// Experiments on clusters of real processes, and with the feature `full` on simulated ones. They use the product as its
/// users do.
#[cfg(feature = "lab")]
pub mod lab {
    pub use crate::model::lab::*;
    #[cfg(feature = "full")]
    pub use crate::model::simulation::own::{Simulation, SimulationFailure, SimulationReport};
}
#[cfg(any(feature = "operator", feature = "lab"))]
mod load;
mod machine;
#[cfg(not(target_family = "wasm"))]
mod member;
#[cfg(not(target_family = "wasm"))]
mod membership;
#[cfg(any(feature = "check", feature = "lab"))]
#[path = "../model/mod.rs"]
mod model;
#[cfg(not(target_family = "wasm"))]
mod net;
#[cfg(not(target_family = "wasm"))]
mod read_ahead;
#[cfg(not(target_family = "wasm"))]
mod status;
#[cfg(not(target_family = "wasm"))]
mod storage;
#[cfg(not(target_family = "wasm"))]
mod wire;
/// The answers that the explorer gives to its web page, in JSON.
#[cfg(feature = "page")]
#[doc(hidden)]
pub mod page {
    pub use crate::model::explorer::questions::reply;
}
mod paxos;
#[cfg(feature = "check")]
#[path = "../proofs/mod.rs"]
mod proof;
mod queue_map;
#[cfg(not(target_family = "wasm"))]
mod system;
mod table;
#[cfg(feature = "operator")]
mod tcp;
#[cfg(all(test, feature = "full"))]
#[path = "../tests/library/mod.rs"]
mod tests;
mod text;
pub mod types;
#[cfg(any(feature = "operator", feature = "check"))]
mod web;

#[cfg(not(target_family = "wasm"))]
pub use self::{
    client::backup::{Backup, BackupError},
    client::census::{ListedMember, ListedRole, MemberList, RoleState},
    client::change::{Change, ChangeError},
    client::driver::ClientError,
    client::health::{Finding, Health, State as HealthState, judge},
    client::status_client::{Checkup, Endpoint, Found, StatusClient, StatusError, VersionError},
    client::{
        Client, MOST_BYTES, MOST_REQUESTS, NoRequestName, Pending, RequestName, SharedClient,
    },
    compat::{Address, HostError},
    config::{ClusterConfig, ConfigError, MemberConfig},
    env::counters::{Counters, Counts},
    host::reporter::{Metric, MetricError, Reporter},
    member::events::{Event, Events},
    member::metrics::{MetricSample, MetricsReader},
    member::reader::{Look, LookError, Reader, Seen},
    member::rescue::{OwnDisk, RescueError, Rescued},
    member::run::{Ended, Running},
    member::{Conditions, FailedRole, Member, MemberError, RunningRole},
    membership::identity::ClusterId,
    membership::party::RoleKind,
    net::pump::End,
    status::{AcceptorStatus, LeaderStatus, Noticed, RoleStatus, SlowDisk, Status, StoreStatus},
    storage::disk_machine::{DiskError, DiskMachine},
    storage::journal::disk::Recovered,
    wire::certificates::Certificates,
};
pub use machine::Machine;
pub use machine::batch::{KvCondition, KvExpiry, KvOperation, KvResult, MAX_BATCH};
pub use machine::kv::{KvCommand, KvReply, KvStore, MAX_ENTRY, TooLong};
pub use paxos::limits::MAX_JOINED as LARGEST_COMMAND;
pub use paxos::{
    AcceptorId, Answer, AnyStateMachine, Ballot, ClientId, Context, Decree, Done, Instance,
    LeaderId, Limits, Outcome, Quorums, Rejected, RequestId, RestoreError, StateMachine, StoreFull,
    Timing, Unknown,
};
