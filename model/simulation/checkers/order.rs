//! Checks that no new command overtakes one that waits at a leader, as the proof of progress assumes.
//!
//! The [bound on progress](super::progress) cannot show that. Commands wait only while the window is full, and then any
//! work counts as service.

use std::collections::BTreeMap;

use synod_paxos::{Ballot, RequestId};

use super::steps::StepChecker;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::endpoint::Place;
use crate::model::simulation::cluster::turn::Turn;
use crate::model::simulation::failure::{Failure, fail};

#[derive(Debug, Default)]
pub struct OrderChecker {
    /// The ballot of each leader after its last turn, with the command at the front of its queue.
    fronts: BTreeMap<Place, (Ballot, RequestId)>,
}

impl OrderChecker {
    /// Must be called before `steps` sees the turn.
    pub(super) fn check(
        &mut self,
        cluster: &Cluster,
        turn: &Turn,
        steps: &StepChecker,
    ) -> Result<(), Failure> {
        let before = self.fronts.remove(&turn.place);
        let role = cluster.role_at(turn.place);
        let Some(leader) = role.leader() else { return Ok(()) };
        let Some((ballot, front)) = leader.stance().ballot().zip(leader.queued().next()) else {
            return Ok(());
        };
        self.fronts.insert(turn.place, (ballot, front));

        let Some((earlier_ballot, oldest)) = before else { return Ok(()) };
        // A command whose proposal is outvoted goes back to the front. So only a command that nobody has proposed counts.
        let has_proposed = turn.steps.iter().any(|step| !step.said.is_empty());
        let mut submitted = turn.steps.iter().flat_map(|step| &step.submitted);
        if earlier_ballot == ballot
            && oldest != front
            && !has_proposed
            && submitted.any(|command| command.id == front && !steps.was_submitted(command))
            && leader.queued().any(|command| command == oldest)
        {
            fail!("{front} overtakes {oldest} in the queue of {}", role.party);
        }
        Ok(())
    }
}
