//! Judges trim points: the log may be trimmed only below the snapshots of a majority of the leaders.

use rustc_hash::FxHashMap;
use stateright::actor::Id;

use super::Failure;
use crate::membership::party::Party;
use crate::paxos::{Instance, LeaderId, Roster, State};
use crate::wire::me::Me;

#[derive(Debug, Default)]
pub(super) struct Trimming {
    /// The end of the last durable snapshot that each leader has had.
    kept: FxHashMap<Id, Instance>,
    /// The leaders of each epoch that a leader has entered, without learners.
    leaders: FxHashMap<u32, Vec<Id>>,
    highest: Instance,
}

impl Trimming {
    pub(super) fn see(&mut self, host: &Me, actor: &State) {
        let State::Leader(leader) = actor else { return };
        let epoch = leader.epoch();
        self.leaders.entry(epoch.number).or_insert_with(|| match epoch.roster() {
            Some(Roster { leaders, learners, .. }) => {
                let electable = leaders.iter().filter(|it| !learners.contains(&LeaderId(it.place)));
                electable.map(|it| it.id).collect()
            }
            None => host.membership().electable().filter_map(|it| it.party.id()).collect(),
        });
        let kept = self.kept.entry(host.id()).or_default();
        *kept = leader.snapshots().kept_until().max(*kept);
    }

    /// Judges a trim point that a role sends. Only the first to send it must have seen the snapshots.
    pub(super) fn judge(&mut self, by: Id, epoch: u32, until: Instance) -> Result<(), Failure> {
        if until <= self.highest {
            return Ok(());
        }
        let leaders = self.leaders.get(&epoch).map_or(&[][..], Vec::as_slice);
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
