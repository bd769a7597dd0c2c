//! `synod` is a replicated log with Multi-Paxos. Leaders and acceptors are Stateright actors: the code that runs over
//! UDP is also the code that is model-checked.
//!
//! To embed `synod`, implement [`StateMachine`], read a [`ClusterConfig`], start each [`Member`], and send commands
//! with a [`Client`] or a [`SharedClient`]. [`StatusClient::check_up`] reports the health of the cluster, and
//! [`Backup`] saves its state. A [`Change`] adds, removes or replaces a member.
//!
//! The feature `check` adds the model checker for your state machine. The feature `lab` adds experiments on clusters,
//! and `operator` adds the commands for members and clients. `full`, the default, adds all of it.
//! `docs/architecture.md` describes the parts of the project.
//!
//! # A state machine in a cluster
//!
//! ```
#![doc = include_str!("../examples/embedded.rs")]
//! ```

// With fewer features, some items are unused.
#![cfg_attr(not(feature = "full"), allow(dead_code, unused_imports))]
#![cfg_attr(
    not(test),
    warn(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)
)]

#[cfg(feature = "operator")]
pub mod cli;
/// Checks your state machine in all states that a small cluster can reach. The checked cluster runs the same actors as
/// a real cluster. [`ActorCheck`](check::ActorCheck) checks any other Stateright actors on the same engine.
#[cfg(feature = "check")]
pub mod check {
    /// The types around [`ActorCheck`].
    pub mod actors {
        pub use crate::model::actors::{
            Checkable, End, Error, History, Outcome, Part, Replayed, Report, Run, Verdict,
        };
    }
    pub use crate::model::actors::ActorCheck;
    pub use crate::model::custom::{
        Applied, Check, CheckFailed, CheckReport, CheckVerdict, Checked,
    };
    pub use crate::model::explorer::{
        ExploreError, ReplayedRun, ReplayedRunError, Violation, replay_run,
    };
}
#[cfg(not(target_family = "wasm"))]
mod cluster;
mod codec;
#[cfg(feature = "operator")]
mod demo;
#[cfg(feature = "operator")]
mod gateway;
#[cfg(feature = "full")]
#[doc(hidden)]
pub mod internals;
#[cfg(feature = "lab")]
#[path = "../model/lab/mod.rs"]
pub mod lab;
#[cfg(any(feature = "operator", feature = "lab"))]
mod load;
mod machine;
#[cfg(feature = "check")]
#[path = "../model/mod.rs"]
mod model;
/// The answers that the explorer gives to its web page, in JSON.
#[cfg(feature = "page")]
#[doc(hidden)]
pub mod page {
    pub use crate::model::explorer::reply;
}
mod paxos;
#[cfg(feature = "check")]
#[path = "../proofs/mod.rs"]
mod proof;
mod queue_map;
#[cfg(not(target_family = "wasm"))]
mod runtime;
#[cfg(all(feature = "check", feature = "lab"))]
#[path = "../model/simulation/mod.rs"]
mod simulation;
#[cfg(not(target_family = "wasm"))]
mod system;
mod table;
#[cfg(feature = "operator")]
mod tcp;
#[cfg(all(test, feature = "full"))]
#[path = "../tests/library/mod.rs"]
mod tests;
mod text;

#[cfg(not(target_family = "wasm"))]
pub use cluster::{
    backup::{Backup, BackupError},
    census::{ListedMember, ListedRole, MemberList, RoleState},
    change::{Change, ChangeError},
    client::{
        Client, MOST_BYTES, MOST_REQUESTS, NoRequestName, Pending, RequestName, SharedClient,
    },
    config::{Address, ClusterConfig, ConfigError, MemberConfig},
    driver::ClientError,
    events::Event,
    health::{Finding, Health, State as HealthState, judge},
    member::{Conditions, FailedRole, Member, MemberError, RoleKind, RunningRole},
    rescue::{RescueError, Rescued},
    status_client::{Checkup, Endpoint, Found, StatusClient, StatusError, VersionError},
};
pub use machine::Machine;
pub use machine::batch::{KvCondition, KvExpiry, KvOperation, KvResult, MAX_BATCH};
pub use machine::kv::{KvCommand, KvReply, KvStore, MAX_ENTRY, TooLong};
pub use paxos::{
    AcceptorId, Answer, AnyStateMachine, Ballot, ClientId, Context, Decree, Done, Instance,
    LeaderId, Limits, Outcome, Quorums, Rejected, RequestId, RestoreError, StateMachine, StoreFull,
    Timing, Unknown,
};
#[cfg(not(target_family = "wasm"))]
pub use runtime::{
    host::HostError,
    identity::ClusterId,
    journal::disk::Recovered,
    pump::End,
    run::{Ended, Running},
    status::{
        AcceptorStatus, Counters, Counts, LeaderStatus, Noticed, RoleStatus, SlowDisk, Status,
        StoreStatus,
    },
};
