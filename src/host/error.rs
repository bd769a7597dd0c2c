//! The errors that end a role.

use std::io;

use thiserror::Error;

use crate::paxos::Outdated;
use crate::storage::journal::disk::advice;

/// The reason why a host stopped its actor.
#[derive(Debug, Error)]
pub enum HostError {
    /// The journal could not make a record durable.
    #[error("cannot save, so nothing more is sent: {0}{remedy}", remedy = remedy(.0))]
    Journal(#[source] io::Error),
    /// The program has violated one of its own invariants, which only debug builds check, or it is older
    /// than the version that the cluster runs.
    #[error("{blame}{0}", blame = blame(.0))]
    Broken(&'static str),
    /// A peer remembers a different journal for this role, or an epoch has removed or replaced the role.
    #[error("{}", lost(member, peer))]
    Lost {
        /// The name of the role that has run before.
        member: String,
        /// The name of the role that remembers a different journal, or "epoch" and its number.
        peer: String,
    },
    /// A peer remembers more entries than this role's journal has.
    #[error(
        "{member} began with a journal of {found} entries, and {peer} remembers that it had {remembered}: \
         this is an older copy, such as a backup, and the promises made since are missing in it, so it must \
         not vote again. {PUT_BACK}"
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

const PUT_BACK: &str = "If you still have its latest data directory, put that back. If not, start it with --join on \
    an empty one, and say `synod member replace`. See docs/recovery.md";

fn blame(words: &str) -> &'static str {
    if words.starts_with("the cluster ") {
        ""
    } else {
        "this is a fault of the program, so nothing more is sent: "
    }
}

fn lost(member: &str, peer: &str) -> String {
    match peer.contains('/') {
        true => format!(
            "{member} has run before with another journal ({peer} remembers it): its disk is lost, and so is what it \
             promised, so it must not vote again. {PUT_BACK}"
        ),
        false => format!(
            "{member} was removed, or has got another disk: {peer} does not name this one, so it is refused. Switch the \
             machine off, or empty its data directory and start it with --join"
        ),
    }
}

/// What an operator can do after an error of the journal, as the end of a sentence.
fn remedy(error: &io::Error) -> &'static str {
    match advice(error) {
        "" => ". Mend the disk, then start the member again",
        advice => advice,
    }
}

/// `HostError` is a public exhaustive enum, so it cannot gain a variant.
impl From<Outdated> for HostError {
    fn from(outdated: Outdated) -> Self {
        // The role ends with this error, so each role leaks at most one text.
        HostError::Broken(outdated.to_string().leak())
    }
}

impl HostError {
    pub(super) fn unnamed(member: String, epoch: u32) -> Self {
        HostError::Lost { member, peer: format!("epoch {epoch}") }
    }

    pub(super) fn outdated(version: u8, speaks: u8) -> Self {
        let words = format!(
            "the cluster speaks version {version} of the protocol, and this program speaks up to {speaks}: start the \
             newer program"
        );
        HostError::Broken(words.leak())
    }

    /// True if the member may be started again. False if the other members refuse the member's journal, or if the
    /// program has a fault.
    pub fn may_pass(&self) -> bool {
        match self {
            HostError::Journal(_) => true,
            HostError::Broken(_) | HostError::Lost { .. } | HostError::WentBack { .. } => false,
        }
    }
}
