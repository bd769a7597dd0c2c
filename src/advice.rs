//! Lets a message advise what the running program can do. A program that starts its members in a way of its own has
//! other commands than `synod node` and `synod member`.

use std::fmt::Display;
use std::sync::OnceLock;

/// What a message advises an operator to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Remedy {
    /// Bring this member back with a new disk. It is about to end, so the words for this may take seconds to find.
    Rejoin,
    /// Give a new disk to the member that the message names.
    ReplaceDisk,
    /// Start a member that is being added, where it reaches the others.
    CompleteJoin,
    /// Let the cluster add this member, which has started. The words follow "It waits for".
    AwaitAddition,
    /// Get a new cluster going, whose founders wait for each other.
    CompleteFounding,
    /// Go on although too few members answer.
    RegainQuorum,
    /// Tell the members of a new address.
    Move,
    /// Listen at all addresses of the machine.
    ListenEverywhere,
    /// Give keys to a cluster that has none, and whose members other machines can reach.
    MakeKeys,
    /// Name the page of the manual that tells how to recover.
    RecoveryPage,
    /// Bring the cluster's file up to date after a change of members. The words are empty if nobody needs to.
    RenewFile,
}

pub(crate) type Adviser = dyn Fn(Remedy) -> String + Send + Sync;

pub(crate) static ADVISER: OnceLock<Box<Adviser>> = OnceLock::new();

/// Returns the program's own words for a remedy, or else those for synod's commands.
pub(crate) fn advice(remedy: Remedy, usual: impl Display) -> String {
    ADVISER.get().map_or_else(|| usual.to_string(), |adviser| adviser(remedy))
}

/// Advises a member to listen at all addresses, as a part of a sentence.
pub(crate) fn listen_everywhere() -> String {
    advice(
        Remedy::ListenEverywhere,
        "write bind = \"::\" beside the member's address in the file, so that it listens everywhere",
    )
}
