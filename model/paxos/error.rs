//! The errors that stop a check.

use synod_checker::engine::replay::ReplayError;
use synod_checker::engine::universe::UniverseError;
use synod_paxos::MembersError;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum CheckError {
    #[error("the system cannot be built: {0}")]
    Members(#[from] MembersError),
    #[error(transparent)]
    Universe(#[from] UniverseError),
    #[error(transparent)]
    Replay(#[from] ReplayError),
    #[error("the run that was found for '{0}' does not show it: a fault of the checking engine")]
    NotShown(&'static str),
    /// An actor panicked, but Stateright does not report in which state.
    #[error("an actor of system '{0}' panicked while stock Stateright checked it")]
    Panicked(&'static str),
    #[error("the search for '{0}' ended before every state was visited: a fault of the engine")]
    Unfinished(&'static str),
    #[error("mutant '{mutant}' names '{missing}', which does not exist")]
    Misnamed {
        mutant: &'static str,
        /// The name of the missing system or property.
        missing: &'static str,
    },
    #[error(
        "the acceptors of system '{0}' are not alike: some are asked, or may crash, and others not, \
         or a leader may crash between sending to one and to another"
    )]
    NotAlike(&'static str),
    #[error("stock Stateright cannot run mutant '{0}', whose machine is at fault; use a back end")]
    NotInStock(&'static str),
    #[error(
        "stock Stateright does not look at steps, so it cannot hold '{0}' to the specification, or \
         check its progress; use a back end"
    )]
    StepsInStock(&'static str),
}
