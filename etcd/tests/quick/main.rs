//! The tests that each change must pass.

mod admission;
mod certificates;
mod check;
#[path = "../common/mod.rs"]
mod common;
mod compaction;
mod config_file;
mod connections;
mod database;
mod decoders;
mod disasters;
mod disk;
mod health;
mod import;
mod large;
mod like_etcd;
mod limits;
mod members;
mod metrics;
mod operation;
mod peer_certificates;
mod peer_keys;
mod permissions;
mod responses;
mod restore;
mod restored;
mod services;
mod settings;
mod sockets;
mod start;
mod store;
mod users;
mod watchers;
