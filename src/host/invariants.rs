//! Debug builds and simulations check that an actor says only what it has saved.

use crate::paxos::{Ballot, Batch, Checks, Invariants, Message, Record, Standing, Storage, holds};

/// The promises that are durable. A role may send a promise only if the promise is durable.
#[derive(Debug, Default)]
pub(super) struct Saved {
    /// True if the role saves its promises. In a demonstration, a role may keep everything in memory.
    pub(super) is_kept: bool,
    standing: Standing,
    pub(super) checks: Checks,
}

impl Saved {
    /// Starts with the records that the role found on disk.
    pub(super) fn new(storage: Option<&Storage>) -> Self {
        let mut saved = Saved::default();
        storage.into_iter().for_each(|storage| saved.add(&storage.0));
        saved
    }

    /// Adds records that become durable before the next messages are sent.
    pub(super) fn add(&mut self, records: &[Record]) {
        self.is_kept |= !records.is_empty();
        records.iter().for_each(|record| self.standing.add(record));
    }

    /// Checks that a message contains only promises that the role has saved.
    pub(super) fn covers(&self, message: &Message) -> Invariants {
        let (epoch, message) = message.parts();
        let is_promised =
            |ballot: Ballot| self.standing.promised(epoch).is_none_or(|it| ballot <= it);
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
    use super::*;
    use crate::paxos::{Decree, Instance, LeaderId, Vote};

    #[test]
    fn messages_need_saved_records() {
        let at = |round| Ballot { round, leader: LeaderId(0) };
        let promise = |ballot| {
            let (from, votes) = (Instance(0), Vec::new());
            Message::Promise { ballot, from, votes, next: None, end: None }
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
