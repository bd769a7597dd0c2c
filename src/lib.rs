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
//! | write a state machine | [`TypedMachine`], or [`TypedDiskMachine`] for a state on disk | [`Typed`], [`Context`] |
//! | run a member | [`ClusterConfig::builder`] | [`Member`], [`SecretKey`], [`PemCertificates`] |
//! | send commands | [`Member::client`], and [`SharedClient::typed`] | [`TypedClient`], [`ProposeError`] |
//! | read the state of your own member | [`Member::reader`] | [`Reader`] |
//! | let only the primary work | [`Member::while_primary`] | [`Term`], [`Member::subscribe`] |
//! | change the members, back up, watch health | [`Member::admin`], [`Member::metrics`] | [`Change`]; [`Reporter`] for findings and metrics of your own; [`Rescued`] for the state on a stopped member's disk |
//! | work with bytes | [`StateMachine`], [`DiskMachine`], [`SharedClient`] or [`Client`] | [`Outcome`]; [`KvCommand`] and [`KvOperation`] for the key-value store |
//! | give your program synod's command line | `cli::Application` | the feature `operator` |
//! | test your state machine | `lab::Simulation`, `check::Check` | the feature `simulator` |
//!
//! The default feature `full` adds the command line and all checks. Members and clients need no feature.
//! `docs/embedding.md` in the repository is the guide to this library. [`types`] names what only occurs in fields,
//! results and errors.
//!
//! # A state machine in a cluster
//!
//! ```
#![doc = include_str!("../examples/embedded.rs")]
//! ```

// On docs.rs, each item shows the feature that it needs.
#![cfg_attr(docsrs, feature(doc_cfg))]
// `internals` exports everything, and is left out of these builds.
#![cfg_attr(any(doc, not(feature = "full")), warn(missing_docs))]
// Architecture invariant: outside its tests, `src` has no `unwrap`, `expect`, `panic` or indexing.
#![cfg_attr(
    not(test),
    warn(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)
)]
// Features select modules, public items, and code that needs an optional crate or module. All other items are always
// compiled, so only `full`, which has all their callers, can tell which of them are dead.
#![cfg_attr(not(feature = "full"), allow(dead_code))]

mod advice;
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
        pub use synod_checker::actors::{
            Checkable, End, Error, History, Outcome, Part, Replayed, Report, Run, Verdict,
        };
    }
    pub use synod_checker::actors::ActorCheck;
    pub use synod_systems::custom::{
        Applied, Check, CheckFailed, CheckReport, CheckVerdict, Checked,
    };
    pub use synod_systems::explorer::{
        ExploreError, ReplayedRun, ReplayedRunError, Violation, replay_run,
    };
}
mod client;
mod config;
#[cfg(feature = "operator")]
mod demo;
mod env;
#[cfg(feature = "operator")]
mod gateway;
mod host;
#[cfg(all(feature = "full", not(any(test, doc))))]
#[doc(hidden)]
pub mod internals;
/// Experiments on clusters of real processes, and with the feature `simulator` on simulated ones. They use the product as its
/// users do.
#[cfg(feature = "lab")]
pub mod lab {
    pub use crate::model::lab::*;
    #[cfg(feature = "simulator")]
    pub use crate::model::simulation::own::{Simulation, SimulationFailure, SimulationReport};
}
#[cfg(all(test, feature = "full"))]
#[path = "../tests/library/fixtures/mod.rs"]
#[expect(dead_code, reason = "the tests in `tests/library` use the rest")]
mod fixtures;
#[cfg(any(feature = "operator", feature = "lab"))]
mod load;
mod member;
mod membership;
#[cfg(feature = "lab")]
#[path = "../model/mod.rs"]
mod model;
mod net;
mod status;
mod storage;
mod system;
#[cfg(feature = "operator")]
mod tcp;
mod typed;
pub mod types;
#[cfg(feature = "operator")]
mod web;
mod wire;

pub use synod_machine::Machine;
pub use synod_machine::batch::{KvCondition, KvExpiry, KvOperation, KvResult, MAX_BATCH};
pub use synod_machine::kv::{KvCommand, KvReply, KvStore, MAX_ENTRY, TooLong};
pub use synod_paxos::limits::LARGEST_COMMAND;
pub use synod_paxos::{
    AcceptorId, Answer, AnyStateMachine, Ballot, ClientId, Context, Decree, Done, Instance,
    LeaderId, Limits, Outcome, Quorums, Rejected, RequestId, RestoreError, StateMachine, StoreFull,
    Term, Timing, Unknown,
};

pub use self::{
    client::admin::Admin,
    client::backup::{Backup, BackupError},
    client::census::{ListedMember, ListedRole, MemberList, RoleState},
    client::change::{Change, ChangeError},
    client::driver::ClientError,
    client::health::{Finding, Health, State as HealthState, judge},
    client::status_client::{Checkup, Endpoint, Found, StatusClient, StatusError, VersionError},
    client::{
        Client, MOST_BYTES, MOST_REQUESTS, NoRequestName, Pending, RequestName, SharedClient,
    },
    config::pem::PemCertificates,
    config::secret_key::SecretKey,
    config::{Address, ClusterConfig, ConfigError, MemberConfig},
    env::counters::{Counters, Counts},
    env::task::Task,
    host::error::HostError,
    host::telemetry::reporter::{Metric, MetricError, Reporter},
    member::builder::ClusterBuilder,
    member::events::{Event, Events},
    member::metrics::{MetricSample, MetricsReader},
    member::reader::{Look, LookError, Reader, Seen, Visit},
    member::rescue::{OwnDisk, RescueError, Rescued},
    member::run::{Ended, Running},
    member::{Conditions, FailedRole, Member, MemberError, RunningRole},
    membership::identity::ClusterId,
    membership::party::RoleKind,
    net::pump::End,
    status::{AcceptorStatus, LeaderStatus, Noticed, RoleStatus, SlowDisk, Status, StoreStatus},
    storage::disk_machine::{DiskError, DiskMachine, DiskSync, with_temporary_folder},
    storage::journal::disk::Recovered,
    typed::Typed,
    typed::client::{Proposal, ProposeError, TypedClient},
    typed::disk::TypedDiskMachine,
    typed::encoding::{EncodingError, decode, encode},
    typed::memory::TypedMachine,
    wire::certificates::Certificates,
};
