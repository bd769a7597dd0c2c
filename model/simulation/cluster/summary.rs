//! A few numbers of a role's state. Two summaries show what a turn has done.

use synod_paxos::{Ballot, Instance, Stance, State};

/// The fields that belong to the other kind of role are 0.
#[derive(Clone, Copy, Debug, Default)]
pub struct Summary {
    pub epoch: u32,
    pub round: u32,
    /// The ballot of a primary.
    pub leads: Option<Ballot>,
    /// The number of a primary's proposals that are not chosen yet.
    pub open: usize,
    /// The number of a primary's reads that have no answer yet.
    pub reads: usize,
    /// The first instance whose decree a leader does not know.
    pub chosen: Instance,
    /// The end of a leader's last durable snapshot.
    pub kept: Instance,
    /// True if a leader's state machine on disk has commands that its log still lacks.
    pub is_machine_ahead: bool,
    /// The version that is active in a leader's state machine.
    pub version: u32,
    pub promised: Ballot,
    pub trimmed: Instance,
    /// The first instance at which an acceptor has no vote.
    pub voted: Instance,
}

impl Summary {
    pub fn of(state: &State) -> Self {
        match state {
            State::Leader(leader) => Summary {
                epoch: leader.epoch().number,
                round: leader.round(),
                leads: match leader.stance() {
                    stance @ Stance::Primary(_) => stance.ballot(),
                    _ => None,
                },
                open: leader.open_blocks(),
                reads: leader.unanswered(true).0,
                chosen: leader.learner().first_unchosen(),
                kept: leader.snapshots().kept_until(),
                is_machine_ahead: leader
                    .executor()
                    .machine()
                    .is_ahead_of(leader.learner().first_unchosen()),
                version: leader.executor().machine().active(),
                ..Summary::default()
            },
            State::Acceptor(acceptor) => Summary {
                epoch: acceptor.epoch().number,
                promised: acceptor.promised(),
                trimmed: acceptor.trimmed(),
                voted: acceptor.first_missing(),
                ..Summary::default()
            },
            State::Client(_) => Summary::default(),
        }
    }

    /// Returns true if a role that has restarted with this summary lacks something that was durable `before`.
    pub fn lacks(&self, before: &Summary) -> bool {
        if self.round < before.round || self.kept < before.kept {
            return true;
        }
        // A leader finds its epoch again in the log.
        let is_acceptor = before.promised > Ballot::default() || before.voted > Instance(0);
        let is_behind = self.promised < before.promised
            || self.trimmed < before.trimmed
            || self.voted < before.voted;
        is_acceptor && (self.epoch < before.epoch || self.epoch == before.epoch && is_behind)
    }
}
