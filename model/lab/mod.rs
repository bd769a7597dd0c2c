//! Experiments on real clusters. The experiments use the product as its users do. The product does not depend on the
//! experiments.
//!
//! - `chaos` kills, pauses and cuts off members under load, and checks the answers to clients against the log.
//! - `bench` measures the throughput and the latency of clusters, and the cost of other quorum sizes.
//! - `burst` compares three ways to receive a burst of messages.
//! - `processes` and `member` run each member as a child process.
//! - `cleanup` ends child processes and removes temporary folders, however this process ends.

#[cfg(feature = "full")]
pub(crate) mod bench;
#[cfg(feature = "full")]
pub(crate) mod burst;
#[doc(hidden)]
pub mod chaos;
#[doc(hidden)]
pub mod cleanup;
pub(crate) mod member;
#[doc(hidden)]
pub mod processes;

pub use chaos::typed::TypedWorkload;
pub use chaos::verdict::{Exchange, Told, Verdict};
pub use chaos::workload::{StoreWorkload, Workload};
pub use chaos::{Chaos, Failover, Report};
pub use member::{Program, run_member};
pub use processes::{ExperimentError, ProcessError, Processes, free_ports};
