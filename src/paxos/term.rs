//! Terms, which let a command count only while its primary is the last one in the log.
//!
//! A primary may have been deposed without knowing it. Its commands may also be found much later, in the votes of a
//! minority. So no leader can tell whether a command comes too late: only the log can.
//!
//! Each new primary first proposes a **takeover** with its term. The highest takeover so far is the term of the log. A
//! [conditional command](super::payload) is applied only if it names that term.
//!
//! **Architecture invariant: the term of the log depends only on the log, and never goes back.**

use std::fmt;
use std::hash::{Hash, Hasher};

use serde::{Deserialize, Serialize};

use super::leader::{self, Stance};
use super::message::{Ballot, LeaderId};

/// The reign of one primary: its ballot, and the epoch in which that ballot counts. A later primary of the same cluster has a
/// higher term.
///
/// A member that is elected again gets a new term, and so does the primary after a change of members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Term {
    epoch: u32,
    ballot: Ballot,
}

impl Term {
    #[doc(hidden)]
    pub const fn new(epoch: u32, ballot: Ballot) -> Self {
        Term { epoch, ballot }
    }

    /// Returns the number of the epoch, which each change of members raises.
    pub fn epoch(self) -> u32 {
        self.epoch
    }

    /// Returns the ballot under which the primary was elected.
    pub fn ballot(self) -> Ballot {
        self.ballot
    }

    /// Encodes the term for the log. This format never changes.
    pub(super) fn encode(self) -> Vec<u8> {
        let Ballot { round, leader } = self.ballot;
        [&self.epoch.to_le_bytes()[..], &round.to_le_bytes(), &leader.0.to_le_bytes()].concat()
    }

    /// Returns the term with which these bytes begin, and the rest of them.
    pub(super) fn decode(bytes: &[u8]) -> Option<(Term, &[u8])> {
        let (epoch, rest) = bytes.split_first_chunk()?;
        let (round, rest) = rest.split_first_chunk()?;
        let (leader, rest) = rest.split_first_chunk()?;
        let leader = LeaderId(u16::from_le_bytes(*leader));
        let ballot = Ballot { round: u32::from_le_bytes(*round), leader };
        Some((Term::new(u32::from_le_bytes(*epoch), ballot), rest))
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of epoch {}", self.ballot, self.epoch)
    }
}

impl leader::State {
    /// Returns the term of the applied log, if it is that of the leader which this one takes for the primary.
    pub fn term_of_primary(&self) -> Option<Term> {
        let term = self.executor().term()?;
        let is_of_primary = match self.stance() {
            Stance::Follower(primary) => *primary == Some(term.ballot.leader),
            Stance::Candidate(_) => false,
            stance @ Stance::Primary(_) => stance.ballot() == Some(term.ballot),
        };
        (is_of_primary && term.epoch == self.epoch().number).then_some(term)
    }
}

/// The term of a log; `None` before its first takeover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogTerm(pub Option<Term>);

/// A log without a takeover adds nothing to a hash. Stored recordings contain such hashes.
impl Hash for LogTerm {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        if let Some(term) = self.0 {
            term.hash(hasher);
        }
    }
}
