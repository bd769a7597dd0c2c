//! Lets a message advise what the running program can do. A program without synod's command line has only the library's
//! calls, and one that starts its members in a way of its own has other commands than `synod node` and `synod member`.

use std::fmt::Display;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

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

static HAS_COMMAND_LINE: AtomicBool = AtomicBool::new(false);

/// Notes that this program has synod's command line.
pub(crate) fn use_command_line() {
    HAS_COMMAND_LINE.store(true, Ordering::Relaxed);
}

/// Returns the words with synod's commands if this program has them, and otherwise those with the library's calls.
pub(crate) fn either(command_line: impl Display, library: impl Display) -> String {
    if HAS_COMMAND_LINE.load(Ordering::Relaxed) {
        command_line.to_string()
    } else {
        library.to_string()
    }
}

/// The library's way to bring a member back with a new disk, as a part of a sentence.
pub(crate) const REJOIN: &str = "start it on an empty folder, by `ClusterBuilder::start` or after `Member::join`, and call `Member::ask_to_join`";

/// Advises to start a member with an empty folder, as a part of a sentence.
pub(crate) fn replace_disk() -> String {
    advice(
        Remedy::ReplaceDisk,
        either("empty its data directory, and start it with --join", REJOIN),
    )
}

/// Names the way to ask for the cluster's health.
pub(crate) fn status() -> String {
    either("`synod status`", "`Admin::check_up`")
}

/// Names the way to make a change of members that would be refused.
pub(crate) fn force() -> String {
    either("--force", "`Change::forced`")
}

/// Names the file that has the current members.
pub(crate) fn current_file() -> String {
    either(
        "the file that `synod member list --file` prints",
        "the configuration from `Admin::members`",
    )
}

/// Names the list of keys.
pub(crate) fn list_of_keys() -> String {
    either("`synod auth list`", "the key file")
}

/// Returns the program's own words for a remedy, or else the usual ones.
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
