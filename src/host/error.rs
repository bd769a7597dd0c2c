//! Why a role has stopped.

use std::io;

use thiserror::Error;

use crate::advice::{REJOIN, Remedy, advice, either};
use crate::storage::journal::disk;

/// The error with which a leader or an acceptor has stopped.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum HostError {
    /// The journal could not make a record durable.
    #[error("cannot save, so nothing more is sent: {0}{remedy}", remedy = remedy(.0))]
    Journal(#[source] io::Error),
    /// A state machine on disk has failed, or has panicked. The text says how.
    #[error(
        "the state machine has failed: {0}. If the cause is local, such as a full disk, mend it and start the member again. If all \
         members stop at the same command, start a program that can apply it"
    )]
    Machine(String),
    /// The program has violated one of its own invariants, which only debug builds and simulations check.
    #[error("this is a fault of the program, so nothing more is sent: {0}")]
    Broken(&'static str),
    /// The program is older than the version that the cluster runs. The text names both.
    #[error("{0}")]
    Outdated(String),
    /// A peer remembers a different journal for this role.
    #[error(
        "{member} has run before with another journal ({peer} remembers it): its disk is lost, and so is what it \
         promised, so it must not vote again. {advice}",
        advice = put_back()
    )]
    Lost {
        /// The name of the role that has run before.
        member: String,
        /// The name of the role that remembers a different journal.
        peer: String,
    },
    /// A change of members has removed this role, or has given it another disk.
    #[error(
        "{member} {fate} in epoch {epoch} or before. {advice}",
        fate = if *is_replaced { "has got another disk" } else { "was removed from the cluster" },
        advice = advice(
            Remedy::Rejoin,
            either(
                "Switch the machine off, or empty its data directory and start it with --join",
                format_args!("Switch the machine off, or {REJOIN}")
            )
        )
    )]
    Removed {
        /// The name of the role.
        member: String,
        /// The first epoch without this disk that the role has heard of.
        epoch: u32,
        /// True if that epoch has a role of the same name.
        is_replaced: bool,
    },
    /// A peer remembers more entries than this role's journal has.
    #[error(
        "{member} began with a journal of {found} entries, and {peer} remembers that it had {remembered}: \
         this is an older copy, such as a backup, and the promises made since are missing in it, so it must \
         not vote again. {advice}",
        advice = put_back()
    )]
    WentBack {
        /// The name of the role whose journal is an older copy.
        member: String,
        /// The name of the peer that remembers more entries.
        peer: String,
        /// The number of entries that the peer remembers.
        remembered: u64,
        /// The number of entries that the journal had at the start.
        found: u64,
    },
}

fn put_back() -> String {
    advice(
        Remedy::Rejoin,
        either(
            "If you still have its latest data directory, put that back. If not, start it with --join on an empty one, and \
             say `synod member replace`. If most members run from older copies, say `synod recover` with the newest. See \
             docs/recovery.md",
            format_args!(
                "If you still have its latest data directory, put that back. If not, {REJOIN}. If most members run from older \
                 copies, read the newest with `Rescued`. See docs/recovery.md"
            ),
        ),
    )
}

/// What an operator can do after an error of the journal, as the end of a sentence.
fn remedy(error: &io::Error) -> &'static str {
    match disk::advice(error) {
        "" => ". Mend the disk, then start the member again",
        advice => advice,
    }
}

/// Returns an error with the same kind, code and text.
pub(crate) fn copy_io_error(error: &io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(code) => io::Error::from_raw_os_error(code),
        None => io::Error::new(error.kind(), error.to_string()),
    }
}

impl HostError {
    pub(crate) fn copy(&self) -> Self {
        match *self {
            HostError::Journal(ref error) => HostError::Journal(copy_io_error(error)),
            HostError::Machine(ref words) => HostError::Machine(words.clone()),
            HostError::Broken(words) => HostError::Broken(words),
            HostError::Outdated(ref words) => HostError::Outdated(words.clone()),
            HostError::Lost { ref member, ref peer } => {
                HostError::Lost { member: member.clone(), peer: peer.clone() }
            }
            HostError::Removed { ref member, epoch, is_replaced } => {
                HostError::Removed { member: member.clone(), epoch, is_replaced }
            }
            HostError::WentBack { ref member, ref peer, remembered, found } => {
                HostError::WentBack {
                    member: member.clone(),
                    peer: peer.clone(),
                    remembered,
                    found,
                }
            }
        }
    }

    /// True if the member may be started again. False if the other members refuse the member's journal, or if the
    /// program has a fault.
    #[doc(alias = "is transient")]
    pub fn may_pass(&self) -> bool {
        match self {
            HostError::Journal(_) | HostError::Machine(_) => true,
            HostError::Broken(_)
            | HostError::Outdated(_)
            | HostError::Lost { .. }
            | HostError::Removed { .. }
            | HostError::WentBack { .. } => false,
        }
    }
}
