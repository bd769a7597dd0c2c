//! The files of a role.

pub mod disk_machine;
pub mod epoch;
pub mod history_hash;
pub mod journal;
pub mod recording;
pub mod snapshots;
