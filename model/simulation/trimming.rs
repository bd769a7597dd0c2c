//! Judges trim points: the log may be trimmed only below the snapshots of a majority of the leaders.

use rustc_hash::FxHashMap;
use stateright::actor::Id;

use super::Failure;
use crate::membership::party::Party;
use crate::paxos::{Instance, State};
use crate::wire::me::Me;

#[derive(Debug, Default)]
pub(super) struct Trimming {
    /// The end of the last durable snapshot that each leader has had.
    kept: FxHashMap<Id, Instance>,
    /// The leaders of each epoch that a host has learned of, without learners.
    leaders: FxHashMap<u32, Vec<Id>>,
    highest: Instance,
}

impl Trimming {
    pub(super) fn see(&mut self, host: &Me, actor: &State) {
        let State::Leader(leader) = actor else { return };
        let members = host.membership();
        let leaders = || members.electable().filter_map(|it| it.party.id()).collect();
        self.leaders.entry(members.epoch.number).or_insert_with(leaders);
        let kept = self.kept.entry(host.id()).or_default();
        *kept = leader.snapshots().kept_until().max(*kept);
    }

    /// Judges a trim point that a role sends. Only the first to send it must have seen the snapshots.
    pub(super) fn judge(&mut self, by: Id, epoch: u32, until: Instance) -> Result<(), Failure> {
        if until <= self.highest {
            return Ok(());
        }
        // A host may learn of an epoch after its actor. The next heartbeat repeats the trim point.
        let Some(leaders) = self.leaders.get(&epoch) else { return Ok(()) };
        self.highest = until;
        let having = leaders.iter().filter(|it| self.kept.get(it) >= Some(&until)).count();
        let (by, all) = (Party::of(by), leaders.len());
        let early = || {
            format!(
                "{by} trims below {until}, and only {having} of {all} leaders have a snapshot of that"
            )
        };
        (2 * having > all).then_some(()).ok_or_else(|| Failure::new(early()))
    }
}
