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
    /// The number of leaders in each epoch, without learners.
    leaders: FxHashMap<u32, usize>,
    highest: Instance,
}

impl Trimming {
    pub(super) fn see(&mut self, host: &Me, actor: &State) {
        let State::Leader(leader) = actor else { return };
        let members = host.membership();
        self.leaders.entry(members.epoch.number).or_insert_with(|| members.electable().count());
        let kept = self.kept.entry(host.id()).or_default();
        *kept = leader.snapshots().kept_until().max(*kept);
    }

    /// Judges a trim point that a role sends. Only the first to send it must have seen the snapshots.
    pub(super) fn judge(&mut self, by: Id, epoch: u32, until: Instance) -> Result<(), Failure> {
        if until <= self.highest {
            return Ok(());
        }
        self.highest = until;
        let having = self.kept.values().filter(|kept| **kept >= until).count();
        match self.leaders.get(&epoch) {
            Some(all) if 2 * having <= *all => Err(Failure::new(format!(
                "{} trims below {until}, and only {having} of {all} leaders have a snapshot of that",
                Party::of(by)
            ))),
            _ => Ok(()),
        }
    }
}
