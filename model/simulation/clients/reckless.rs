//! An administrator who tries only changes that the tool must refuse, so the members stay as they are.
//!
//! While members are down, or cut off from the primary, it tries to remove a sound one. The change is not forced, so the
//! tool must refuse it if the cluster would then stop, or would stop at the next failure although it would not now. At
//! other times it tries a change that makes no sense.

use std::time::Duration;

use fastrand::Rng;
use synod_paxos::Ballot;

use crate::client::census::Census;
use crate::client::change::{Change, Changing};
use crate::config::MemberConfig;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::keys::Holder;
use crate::model::simulation::cluster::links::{MAX_DELAY, Noise};
use crate::model::simulation::cluster::role::Role;
use crate::model::simulation::cluster::sockets::Socket;
use crate::model::simulation::failure::{Failure, fail};

/// A primary has noticed after this time that an acceptor does not answer.
pub const NOTICE_TIME: Duration = Duration::from_secs(3);

/// It is longer than the tool waits for members that do not answer.
const TIMEOUT: Duration = Duration::from_millis(1_200);

/// The time between two looks at the cluster, while no change is tried.
const INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub struct Reckless {
    pub(super) socket: Socket,
    random: Rng,
    outage: Option<Outage>,
    /// True if the outage has ended since the last turn, though an equal one may have begun.
    is_interrupted: bool,
    /// The time at which a change is tried if the outage lasts; `None` once it has been.
    tries_at: Option<Time>,
    /// Until this time, a late datagram may still arrive from a member that is lost.
    late_until: Time,
    ongoing: Option<(Change, Changing)>,
}

/// A cluster with a primary, in which each member is either lost or has no fault.
#[derive(Debug, PartialEq)]
struct Outage {
    ballot: Ballot,
    /// The members that are down, or cut off from the primary.
    lost: Vec<usize>,
    /// The time of each member's last start.
    starts: Vec<Time>,
}

impl Outage {
    fn of(cluster: &Cluster) -> Option<Self> {
        let Cluster { members, links, .. } = cluster;
        let primary = cluster.current_primary()?;
        let mut lost = Vec::new();
        for (number, member) in members.iter().enumerate() {
            let is_cut_off = links.is_cut((primary, number)) || links.is_cut((number, primary));
            if is_cut_off || !member.is_up() {
                lost.push(number);
            } else if !member.is_sound(cluster.now()) || !member.roles.iter().all(Role::is_admitted)
            {
                return None;
            }
        }
        let are_others_linked =
            links.faulty().all(|(from, to)| lost.contains(&from) || lost.contains(&to));
        if !are_others_linked || links.noise != Noise::default() {
            return None;
        }
        let ballot = members[primary].leader()?.stance().ballot()?;
        let starts = members.iter().map(|member| member.started_at).collect();
        Some(Outage { ballot, lost, starts })
    }

    /// Returns the members with an acceptor that the cluster cannot spare now.
    fn needed(&self, cluster: &Cluster) -> Vec<usize> {
        let mut ready: Vec<usize> = (0..cluster.members.len()).collect();
        ready.retain(|member| {
            cluster.members[*member].machine.has_acceptor && !self.lost.contains(member)
        });
        let all = cluster.settings.founding_acceptors();
        if ready.is_empty() || ready.len() == all {
            return Vec::new();
        }
        let spare = |ready: usize, all: usize| ready.checked_sub(all / 2 + 1);
        let before = spare(ready.len(), all);
        let after = spare(ready.len() - 1, all - 1);
        if after.is_none() || after == Some(0) && before > Some(0) { ready } else { Vec::new() }
    }

    fn senseless_change(&self, cluster: &Cluster, random: &mut Rng) -> Change {
        let sound = (0..cluster.members.len()).filter(|member| !self.lost.contains(member));
        let member = random.choice(sound.collect::<Vec<_>>()).unwrap_or_default();
        let member = &cluster.config.members[member];
        let nowhere = MemberConfig { leader: None, acceptor: None, ..member.clone() };
        match random.u8(..6) {
            0 => Change::remove("nobody"),
            1 => Change::hand_over("nobody"),
            2 => Change::add(member),
            3 => Change::add(&nowhere),
            4 => Change::add_learner(member),
            _ => Change::replace(&member.name),
        }
    }
}

impl Reckless {
    /// The cluster must have majorities, and nobody else may change its members.
    pub(super) fn new(cluster: &mut Cluster, random: Rng) -> Self {
        let socket = cluster.connect(Holder::Administrator);
        Reckless {
            socket,
            random,
            outage: None,
            is_interrupted: false,
            tries_at: None,
            late_until: Time::ZERO,
            ongoing: None,
        }
    }

    /// A member that is back for a moment may answer the tool, which then cannot know that it is lost again.
    pub(super) fn on_fault(&mut self, cluster: &Cluster) {
        self.is_interrupted |= self.outage.is_some() && Outage::of(cluster) != self.outage;
    }

    /// Does everything that is due, and returns the time of the next turn.
    pub(super) fn take_turn(&mut self, cluster: &Cluster) -> Result<Time, Failure> {
        let now = cluster.now();
        if cluster.links.noise.late > 0 {
            self.late_until = now + INTERVAL + MAX_DELAY;
        }
        let outage = Outage::of(cluster);
        if std::mem::take(&mut self.is_interrupted) || outage != self.outage {
            self.outage = outage;
            self.tries_at = Some(now.max(self.late_until) + NOTICE_TIME);
            self.ongoing = None;
        }
        if self.tries_at.take_if(|at| *at <= now).is_some() {
            self.begin(cluster)?;
        }
        while let Some((change, changing)) = &mut self.ongoing {
            let result = changing.turn(&mut |_| {});
            if changing.may_have_begun() {
                fail!("'{change}' is proposed, although it must be refused");
            }
            if !matches!(result, Ok(None)) {
                self.ongoing = None;
            } else if !self.socket.endpoint.has_news() {
                return Ok(self.socket.clock.until(changing.census.sends_at));
            }
        }
        self.socket.endpoint.discard_arrived();
        Ok(now + INTERVAL)
    }

    fn begin(&mut self, cluster: &Cluster) -> Result<(), Failure> {
        let Some(outage) = &self.outage else { return Ok(()) };
        let change = match self.random.choice(outage.needed(cluster)) {
            Some(member) => Change::remove(&cluster.members[member].name),
            None => outage.senseless_change(cluster, &mut self.random),
        };
        let config = &cluster.config;
        let census = Census::new(config, self.socket.net(config)).map_err(Failure::new)?;
        self.ongoing = Some((change.clone(), Changing::new(change, census, TIMEOUT)));
        Ok(())
    }
}
