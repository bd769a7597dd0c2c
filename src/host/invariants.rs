//! Checks that a role (an acceptor or a leader) sends no message before the promise or ballot that the message depends on
//! is saved. A ballot is like Raft's term.
//!
//! Otherwise a crash could make an acceptor break its promise, or make a leader use one ballot twice. The check runs
//! only in debug builds and in simulations.

use synod_paxos::{Ballot, Batch, Checks, Invariants, Message, Record, Standing, Storage, holds};

/// Tracks which ballots a role has saved to disk, so that its outgoing messages can be checked against them.
#[derive(Debug, Default)]
pub(super) struct Saved {
    /// True if the role has a disk. If false, as in a demo that runs in memory, outgoing messages are not checked.
    pub(super) is_kept: bool,
    /// The highest ballots in the saved records.
    standing: Standing,
    /// Decides how often the invariants of the Paxos state are checked.
    pub(super) checks: Checks,
}

impl Saved {
    /// Starts with the records that the role found on disk.
    pub(super) fn new(storage: Option<&Storage>) -> Self {
        let mut saved = Saved::default();
        if let Some(Storage(records)) = storage {
            saved.add(records);
        }
        saved
    }

    /// Adds records that the host will sync to disk before it sends the next messages.
    pub(super) fn add(&mut self, records: &[Record]) {
        self.is_kept |= !records.is_empty();
        for record in records {
            self.standing.add(record);
        }
    }

    /// Checks that an outgoing message does not promise, accept or propose a higher ballot than the role has saved.
    pub(super) fn covers(&self, message: &Message) -> Invariants {
        let (epoch, message) = message.parts();
        let is_promised =
            |ballot: Ballot| self.standing.promised(epoch).is_none_or(|saved| ballot <= saved);
        let is_covered = match message {
            Message::Promise { ballot, .. } => is_promised(*ballot),
            Message::Accepted(batch) => is_promised(batch.ballot),
            Message::Prepare { ballot, .. }
            | Message::Accept(Batch { ballot, .. })
            | Message::Candidacy { ballot } => ballot.round <= self.standing.round(),
            _ => true,
        };
        holds(is_covered || !self.is_kept, "something is said that was not saved")
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::{Decree, Instance, LeaderId, Vote};

    use super::*;

    #[test]
    fn messages_need_saved_records() {
        let at = |round| Ballot { round, leader: LeaderId(0) };
        let promise = |ballot| Message::Promise {
            ballot,
            from: Instance(0),
            votes: Vec::new(),
            next: None,
            end: None,
        };
        let vote = |ballot| Vote { instance: Instance(0), ballot, decree: Decree::Noop };
        let mut saved = Saved::default();
        assert_eq!(saved.covers(&promise(at(1))), Ok(()), "in memory only");
        saved.add(&[Record::Promised(at(1)), Record::Round(3)]);
        let said = |saved: &Saved, message| saved.covers(&message).is_ok();
        assert!(said(&saved, promise(at(1))) && !said(&saved, promise(at(2))));
        assert!(!said(&saved, Message::Accepted(Batch::of(vote(at(2))))));
        saved.add(&[Record::Voted(vote(at(2)))]);
        assert!(said(&saved, Message::Accepted(Batch::of(vote(at(2))))));
        let candidacy = |round| Message::Candidacy { ballot: at(round) };
        assert!(said(&saved, candidacy(3)) && !said(&saved, candidacy(4)));
        let again = Saved::new(Some(&Storage(vec![Record::Round(4)])));
        assert!(said(&again, candidacy(4)) && !said(&again, candidacy(5)));
    }
}
