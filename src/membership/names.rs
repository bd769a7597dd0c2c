//! The members' names, for display.

use std::fmt;

use serde::Serialize;
use synod_paxos::{Ballot, Decree, Instance, LeaderId};
use synod_paxos::{Record, Vote};

use super::Membership;
use super::party::Party;

/// Replaces the protocol's names by the members' names from the configuration file, for display: for example `L2` by
/// `n2`, and the ballot `3.L2` by `3.n2`. A role without a configured name keeps the protocol's name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names(Vec<(Party, String)>);

impl Names {
    pub fn of(membership: &Membership) -> Self {
        Names(membership.roles.iter().map(|role| (role.party, role.member.clone())).collect())
    }

    pub fn party(&self, party: Party) -> String {
        let named = self.0.iter().find(|(other, _)| *other == party);
        named.map_or_else(|| party.to_string(), |(_, name)| name.clone())
    }

    pub fn leader(&self, leader: LeaderId) -> String {
        self.party(Party::Leader(leader))
    }

    /// A ballot with the name of its leader; `None` for [`Ballot::NONE`].
    pub fn ballot(&self, ballot: Ballot) -> Option<NamedBallot> {
        let Ballot { round, leader } = ballot;
        (ballot != Ballot::NONE).then(|| NamedBallot { round, leader: self.leader(leader) })
    }

    /// A ballot as text, such as "3.n2", or "none" for [`Ballot::NONE`].
    pub fn ballot_in_words(&self, ballot: Ballot) -> String {
        self.ballot(ballot).map_or_else(|| ballot.to_string(), |ballot| ballot.to_string())
    }

    /// A record for display, with one item for each of its votes.
    pub fn records(&self, record: &Record) -> Vec<NamedRecord> {
        let voted = |Vote { instance, ballot, decree }| NamedRecord::Voted {
            instance,
            ballot: self.ballot(ballot),
            decree: Decree::shown(decree.view()),
        };
        match record {
            Record::Round(round) => vec![NamedRecord::Round(*round)],
            Record::Promised(ballot) => {
                vec![NamedRecord::Promised(self.ballot(*ballot))]
            }
            Record::Voted(_) | Record::VotedBatch(_) => record.votes().map(voted).collect(),
            Record::Trimmed(until) => vec![NamedRecord::Trimmed(*until)],
            Record::Machine(_) => Vec::new(),
            Record::Snapshot(snapshot) => vec![NamedRecord::Snapshot(snapshot.until)],
            Record::In(_, inner) => self.records(inner),
            Record::Began(epoch) => {
                vec![NamedRecord::Began { epoch: epoch.number, at: epoch.begin }]
            }
            Record::Released(epoch) => vec![NamedRecord::Released(*epoch)],
        }
    }
}

/// A ballot with the name of its leader, for display.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NamedBallot {
    pub round: u32,
    /// The name of the leader that owns the ballot.
    pub leader: String,
}

impl fmt::Display for NamedBallot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.round, self.leader)
    }
}

/// A record with the names of leaders, for display.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum NamedRecord {
    /// A leader has started to use this round.
    Round(u32),
    Promised(Option<NamedBallot>),
    Voted {
        /// The instance for which the acceptor has voted.
        instance: Instance,
        /// The ballot under which the acceptor has voted.
        ballot: Option<NamedBallot>,
        /// The decree for which the acceptor has voted.
        decree: Decree,
    },
    /// An acceptor has deleted its votes before this instance.
    Trimmed(Instance),
    /// A leader has a snapshot of the history before this instance.
    Snapshot(Instance),
    /// An acceptor has begun this epoch.
    Began {
        epoch: u32,
        at: Instance,
    },
    /// An acceptor has deleted all epochs before this one.
    Released(u32),
}

impl fmt::Display for NamedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |ballot: &Option<NamedBallot>| {
            ballot.as_ref().map_or_else(|| Ballot::NONE.to_string(), NamedBallot::to_string)
        };
        match self {
            NamedRecord::Round(round) => write!(f, "round {round}"),
            NamedRecord::Promised(ballot) => write!(f, "promised {}", shown(ballot)),
            NamedRecord::Voted { instance, ballot, decree } => {
                write!(f, "voted in {instance} under {} for {decree}", shown(ballot))
            }
            NamedRecord::Trimmed(until) => write!(f, "trimmed below {until}"),
            NamedRecord::Snapshot(until) => write!(f, "snapshot of all below {until}"),
            NamedRecord::Began { epoch, at } => write!(f, "began epoch {epoch} at {at}"),
            NamedRecord::Released(epoch) => write!(f, "released all before epoch {epoch}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::AcceptorId;

    use super::*;
    use crate::membership::identity::{ClusterId, ClusterIdentity, Founder};

    #[test]
    fn leaders_and_acceptors_have_the_names_in_the_file() {
        let member =
            |(name, leader, acceptor)| Founder { name: String::from(name), leader, acceptor };
        let members = [("east", true, false), ("store", false, true), ("west", true, true)];
        let names = Names::of(&Membership::from(&ClusterIdentity {
            id: ClusterId(1),
            name: "test".to_owned(),
            machine: "kv".to_owned(),
            lease: 1,
            reply_bytes: 1,
            quorums: (2, 1),
            begins: None,
            members: members.map(member).to_vec(),
        }));
        let ballot = Ballot { round: 3, leader: LeaderId(1) };
        assert_eq!(names.ballot_in_words(ballot), "3.west");
        assert_eq!(names.ballot_in_words(Ballot::NONE), "none");
        assert_eq!(names.party(Party::Acceptor(AcceptorId(0))), "store");
        assert_eq!(names.leader(LeaderId(2)), "L3", "the file has two leaders");
        assert_eq!(names.records(&Record::Promised(ballot))[0].to_string(), "promised 3.west");
        assert_eq!(Names::default().ballot_in_words(ballot), "3.L2");
    }
}
