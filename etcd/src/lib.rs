//! The parts of the program `synod-etcd`. They are public for its tests, and are no interface for other programs.
//!
//! A request comes in through [`http`], as a message of [`api`]. The [`front`] proposes writes to synod's log, which
//! applies them to the [`store`] on each member's disk. It answers reads and watches from views of its own member's store.
//! At the start, [`settings`] turns flags and variables into [`options`], [`peers`] founds or joins a cluster, and
//! [`endpoint`] starts the threads.
//! [`database`] converts between the store and etcd's snapshots, and [`metrics`] has the page for Prometheus.
//! [`check`] tries the settings and a snapshot before the switch from etcd.

pub mod api;
pub mod check;
pub mod client;
pub mod data_dir;
pub mod database;
pub mod endpoint;
pub mod front;
pub mod http;
pub mod import;
pub mod listeners;
pub mod log_outputs;
pub mod manual;
pub mod metrics;
pub mod options;
pub mod peers;
pub mod settings;
pub mod socket;
pub mod store;
mod systemd;
mod throttle;
pub mod tls;
pub mod url;

/// An error for the operator.
pub type Error = Box<dyn std::error::Error + Send + Sync>;
