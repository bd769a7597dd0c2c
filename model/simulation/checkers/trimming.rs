//! Checks trim points: the log may be trimmed only below the snapshots of a majority of the leaders.

use rustc_hash::FxHashMap;
use stateright::actor::Id;
use synod_paxos::{Instance, LeaderId, Roster, leader};

use crate::membership::party::Party;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::failure::{Failure, fail};
use crate::wire::me::Me;

#[derive(Debug, Default)]
pub struct TrimChecker {
    /// The end of the last durable snapshot that each leader has had.
    kept: FxHashMap<Id, Instance>,
    /// The leaders of each epoch that a leader has entered, without learners.
    leaders: FxHashMap<u32, Vec<Id>>,
    /// The highest trim point that is known to be right.
    highest: Instance,
}

impl TrimChecker {
    pub(super) fn new(cluster: &Cluster) -> Self {
        // A majority has the backup with which the cluster begins, even before it starts.
        TrimChecker { highest: cluster.past.skipped().end, ..TrimChecker::default() }
    }

    pub(super) fn observe(&mut self, me: &Me, leader: &leader::State) {
        let epoch = leader.epoch();
        self.leaders.entry(epoch.number).or_insert_with(|| match epoch.roster() {
            Some(Roster { leaders, learners, .. }) => {
                let electable =
                    leaders.iter().filter(|own| !learners.contains(&LeaderId(own.place)));
                electable.map(|leader| leader.id).collect()
            }
            None => me.membership().electable().filter_map(|role| role.party.id()).collect(),
        });
        let kept = self.kept.entry(me.id()).or_default();
        *kept = leader.snapshots().kept_until().max(*kept);
    }

    /// Checks a trim point that a role sends. Only the first to send it must have seen the snapshots.
    pub(super) fn check(&mut self, by: Id, epoch: u32, until: Instance) -> Result<(), Failure> {
        if until <= self.highest {
            return Ok(());
        }
        self.highest = until;
        let leaders = self.leaders.get(&epoch).map_or(&[][..], Vec::as_slice);
        let having = leaders.iter().filter(|leader| self.kept.get(leader) >= Some(&until)).count();
        if 2 * having <= leaders.len() {
            fail!(
                "{} trims below {until}, and only {having} of {} leaders have a snapshot of that",
                Party::of(by),
                leaders.len()
            );
        }
        Ok(())
    }
}
