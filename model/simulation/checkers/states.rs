//! Compares the state of an actor with an earlier one, and with its own log. The model checker does both after each step.

use std::collections::BTreeMap;

use synod_paxos::State;

use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::endpoint::Place;
use crate::model::simulation::cluster::turn::Turn;
use crate::model::simulation::failure::{Failure, fail};

/// The least number of turns between two checks. A check takes as long as the log is, so they become ever rarer.
const MIN_INTERVAL: u64 = 32;

#[derive(Debug, Default)]
pub struct StateChecker {
    /// The state of each role at its last check, and the number of the turn for the next one.
    last: BTreeMap<Place, (State, u64)>,
}

impl StateChecker {
    pub(super) fn check(&mut self, cluster: &Cluster, turn: &Turn) -> Result<(), Failure> {
        if turn.number == 0 {
            self.last.remove(&turn.place);
        }
        let role = cluster.role_at(turn.place);
        let Some(state) = role.state() else { return Ok(()) };
        let last = self.last.get(&turn.place);
        let is_due = last.is_none_or(|(_, due)| turn.number >= *due);
        if !is_due || state.as_leader().is_some() && !cluster.settings.program.can_be_copied() {
            return Ok(());
        }
        let follows = last.map_or(Ok(()), |(before, _)| state.follows(before));
        if let Err(words) = follows.and_then(|()| state.replay()) {
            fail!("at {}, {words}", role.party);
        }
        let due = turn.number + MIN_INTERVAL + turn.number / 3;
        self.last.insert(turn.place, (state.clone(), due));
        Ok(())
    }
}
