//! Everything about a whole cluster: its configuration file, its members, its clients and its health.

pub mod backup;
pub mod census;
pub mod change;
pub mod client;
pub mod config;
mod confirmation;
pub(crate) mod cursor;
pub mod driver;
pub mod events;
pub mod health;
pub mod key_file;
mod key_watch;
mod later;
pub mod member;
mod memory;
pub(crate) mod net;
pub mod rescue;
mod resolver;
pub(crate) mod sample;
pub mod status_client;
mod stopped;
