//! The durable state of a node, as a list of records.

use std::fmt;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::message::{Ballot, Instance, Run, Vote};
use super::snapshot::Snapshot;

/// One record of a node's durable state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Record {
    /// A leader is about to use this round, and never starts another campaign in this round or in a
    /// lower one.
    Round(u32),
    /// An acceptor has promised this ballot, and no longer votes under any lower ballot.
    Promised(Ballot),
    /// An acceptor has cast this vote. The vote replaces any earlier vote in the same instance.
    /// With the vote, the acceptor also promises the ballot of the vote.
    Voted(Vote),
    /// An acceptor has deleted its votes below this instance, and no longer reports anything about
    /// them.
    Trimmed(Instance),
    /// An acceptor has voted for each decree of this run, which means the same as one `Voted` for each.
    VotedRun(Run),
    /// A leader has made this snapshot, or has taken it over from another leader. Snapshots are not
    /// written to the journal, but to separate files.
    #[serde(skip)]
    Snapshot(Arc<Snapshot>),
}

impl Record {
    /// The votes in this record.
    pub fn votes(&self) -> impl Iterator<Item = Vote> {
        let (vote, run) = match self {
            Record::Voted(vote) => (Some(vote.clone()), None),
            Record::VotedRun(run) => (None, Some(run)),
            _ => (None, None),
        };
        vote.into_iter().chain(run.into_iter().flat_map(Run::votes))
    }

    /// The instance of the last vote in this record.
    pub fn last_vote(&self) -> Option<Instance> {
        match self {
            Record::Voted(vote) => Some(vote.instance),
            Record::VotedRun(run) => run.end().0.checked_sub(1).map(Instance),
            _ => None,
        }
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Record::Round(round) => write!(f, "round {round}"),
            Record::Promised(ballot) => write!(f, "promised {ballot}"),
            Record::Trimmed(until) => write!(f, "trimmed below {until}"),
            Record::Snapshot(snapshot) => snapshot.fmt(f),
            Record::VotedRun(run) => write!(f, "voted under {run}"),
            Record::Voted(Vote { instance, ballot, decree }) => {
                write!(f, "voted in {instance} under {ballot} for {decree}")
            }
        }
    }
}

/// A summary of all records except votes. The summary must be kept when the oldest records are
/// deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    round: Option<u32>,
    promised: Option<Ballot>,
    trimmed: Option<Instance>,
}

impl Standing {
    pub fn add(&mut self, record: &Record) {
        match record {
            Record::Round(round) => self.round = self.round.max(Some(*round)),
            Record::Promised(ballot)
            | Record::Voted(Vote { ballot, .. })
            | Record::VotedRun(Run { ballot, .. }) => {
                self.promised = self.promised.max(Some(*ballot));
            }
            Record::Trimmed(until) => self.trimmed = self.trimmed.max(Some(*until)),
            Record::Snapshot(_) => {}
        }
    }

    /// The instance below which votes are no longer needed, if there is one.
    pub fn trimmed(&self) -> Option<Instance> {
        self.trimmed
    }

    pub fn records(&self) -> Vec<Record> {
        let round = self.round.map(Record::Round).into_iter();
        let promised = self.promised.map(Record::Promised);
        round.chain(promised).chain(self.trimmed.map(Record::Trimmed)).collect()
    }
}

/// Records in the order in which they were saved. After a crash, a node restores its state from the
/// records of all its saves together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Storage(pub Vec<Record>);

impl Storage {
    /// The same records, with one [`Record::Voted`] for each vote.
    pub fn vote_by_vote(&self) -> Storage {
        let mut records = Vec::new();
        for record in &self.0 {
            match record {
                Record::VotedRun(run) => records.extend(run.votes().map(Record::Voted)),
                _ => records.push(record.clone()),
            }
        }
        Storage(records)
    }
}

/// Which records a node passes to its storage at each save.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Saving {
    /// Only the records that the step has added: the storage appends them, so the cost of a save
    /// does not grow with the log.
    Changes,
    /// All records, in a canonical form: they replace the contents of the storage. The model
    /// checker uses this variant, because it keeps only the last save and compares states.
    Everything,
    /// No records, so the node must not restart after a crash.
    Nothing,
}
