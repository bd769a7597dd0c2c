//! Internal items for this project's own tests, which need temporary folders, write journals by hand, and run the pump under loom.

pub use crate::env::folder::Directory;
pub use crate::env::threads::{Fault, Lock, Native, Sleeper, Threads};
pub use crate::model::lab::cleanup::Scratch;
pub use crate::net::pump::door::{Door, GLANCE};
pub use crate::net::pump::{Pump, Received, Source, Turn};
pub use crate::paxos::{
    Ballot, ClientId, Command, Decree, Instance, LeaderId, Record, RequestId, Vote,
};
pub use crate::storage::journal::Journal;
pub use crate::storage::journal::disk::{DiskJournal, create};
pub use crate::storage::journal::identity::{JournalId, Label as Identity};
pub use crate::storage::journal::segment::SMALLEST_SEGMENT;
pub use crate::wire::datagram::Datagram;

/// The whole command line, with all subcommands.
pub fn command() -> clap::Command {
    crate::cli::command()
}
