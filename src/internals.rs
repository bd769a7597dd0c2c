//! Internal items for this project's own tests, which write journals by hand.

pub use crate::env::folder::Directory;
pub use crate::paxos::{
    Ballot, ClientId, Command, Decree, Instance, LeaderId, Record, RequestId, Vote,
};
pub use crate::storage::journal::Journal;
pub use crate::storage::journal::disk::{DiskJournal, create};
pub use crate::storage::journal::identity::{JournalId, Label as Identity};
pub use crate::storage::journal::segment::SMALLEST_SEGMENT;

/// The whole command line, with all subcommands.
pub fn command() -> clap::Command {
    crate::cli::command()
}
