//! The private modules, for this project's own tests. They link the library that is already built, and so are outside it.
//!
//! The build for unit tests leaves this module out, so that the compiler can tell which code is dead.

macro_rules! open {
    ($($module:ident)*) => {
        $(pub mod $module {
            pub use crate::$module::*;
        })*
    };
}

open!(client config demo env host load member membership model net status storage system wire);

pub use synod_paxos::{
    Ballot, ClientId, Command, Decree, Instance, LeaderId, Record, RequestId, Vote,
};

/// The whole command line, with all subcommands.
pub fn command() -> clap::Command {
    crate::cli::command()
}
