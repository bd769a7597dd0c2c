//! Counts campaigns, and checks that leaders do not campaign against each other needlessly.

use std::collections::BTreeSet;

use synod_paxos::{Ballot, Message};

use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::links::Noise;
use crate::model::simulation::cluster::settings::SLOW_SYNC;
use crate::model::simulation::cluster::turn::Turn;
use crate::model::simulation::failure::{Failure, fail};

/// The maximum number of campaigns after the last fault. Several leaders may campaign at the same time, and that may
/// happen a few times in a row.
const MAX_LATE_CAMPAIGNS: usize = 8;

#[derive(Debug, Default)]
pub struct ElectionChecker {
    /// Each leader that has become primary, with the time.
    pub primaries: Vec<(Time, Ballot)>,
    /// The rounds of the campaigns since the last [`restart_count`](Self::restart_count).
    late_rounds: BTreeSet<u32>,
    /// The highest ballot so far.
    highest: Ballot,
    /// The time at which its campaign began, if no fault has been present since.
    undisturbed_campaign: Option<Time>,
}

impl ElectionChecker {
    pub(super) fn check(&mut self, cluster: &Cluster, turn: &Turn) -> Result<(), Failure> {
        if let (None, Some(ballot)) = (turn.before.leads, turn.after.leads) {
            self.primaries.push((cluster.now(), ballot));
        }
        let Some(leader) = cluster.role_at(turn.place).leader() else { return Ok(()) };
        if turn.before.round == turn.after.round {
            return Ok(());
        }
        self.late_rounds.insert(turn.after.round);
        let Some(ballot) = leader.stance().ballot() else { return Ok(()) };
        if let Some(began) = self.undisturbed_campaign
            && ballot.leader != self.highest.leader
            && !is_asked_to_take_over(turn)
        {
            self.check_challenge(cluster, ballot, cluster.now() - began)?;
        }
        if ballot > self.highest {
            self.highest = ballot;
            self.undisturbed_campaign = is_undisturbed(cluster).then_some(cluster.now());
        }
        Ok(())
    }

    /// Checks a campaign that begins this time `after` the one with the highest ballot. A leader that has heard of that
    /// one must leave it an election timeout.
    fn check_challenge(
        &self,
        cluster: &Cluster,
        ballot: Ballot,
        after: Time,
    ) -> Result<(), Failure> {
        let network = cluster.settings.network;
        // The candidate saves its round first, and the challenger may be saving something too.
        // Each of the two may also be in the middle of a slow command.
        let busy = 8 * cluster.settings.slowest_sync() + 2 * cluster.settings.slowest_apply();
        let queued = network.uplink.map_or(Time::ZERO, |uplink| uplink.queue);
        let heard_after = queued + network.delay + network.jitter + busy;
        let timeout =
            cluster.config.timing.election.as_ref().map_or(Time::ZERO, |range| range.start);
        if (heard_after + Time::from_millis(10)..timeout).contains(&after) {
            fail!(
                "{ballot} campaigns only {after:.3?} after {}, of which it must know",
                self.highest
            );
        }
        Ok(())
    }

    /// Must be called when a fault begins. Any campaign may be its consequence.
    pub fn on_fault(&mut self) {
        self.undisturbed_campaign = None;
    }

    /// Forgets the campaigns so far, because faults or changes of members explain them.
    pub fn restart_count(&mut self) {
        self.late_rounds.clear();
    }

    pub fn late_campaigns(&self) -> usize {
        self.late_rounds.len()
    }

    pub fn check_count(&self) -> Result<(), Failure> {
        if self.late_campaigns() > MAX_LATE_CAMPAIGNS {
            fail!("{} campaigns since the last fault", self.late_campaigns());
        }
        Ok(())
    }
}

/// A new primary hands over at once if its log is too long, and its last snapshot has failed. That fault may be over.
fn is_asked_to_take_over(turn: &Turn) -> bool {
    let mut heard = turn.traffic.heard.iter();
    heard.any(|(_, message)| matches!(message.parts().1, Message::Handover { .. }))
}

/// Returns true if every leader hears of a campaign at once, and no administrator changes the members.
fn is_undisturbed(cluster: &Cluster) -> bool {
    cluster.links.noise == Noise::default()
        && cluster.links.faulty().next().is_none()
        && !cluster.settings.has_spares()
        && cluster.settings.slowest_sync() < SLOW_SYNC
        && cluster.all_are_admitted()
        && cluster.members.iter().all(|member| member.is_sound(cluster.now()))
}
