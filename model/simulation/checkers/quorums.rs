//! Finds the quorums that are sound and connected, and since when they have been.
//!
//! A quorum is a set of members that has enough acceptors for both phases, and a majority of the leaders. It needs that
//! majority because each trimmed decree is only in the snapshots of a majority. While members change, the set must be a
//! quorum of each epoch that is not released.

use std::collections::BTreeMap;

use crate::membership::{MemberRole, Membership};
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::links::{CLIENTS, Noise};
use crate::model::simulation::cluster::member::Member;

/// A network connects its machines if it loses or corrupts fewer commands in 1,000 than this.
const MAX_LOST: usize = 50;

/// It must also deliver fewer datagrams in 1,000 late than this.
const MAX_LATE: u32 = 20;

/// A set of members, with one bit for each.
type Set = usize;

#[derive(Debug)]
pub struct Quorums {
    /// The number of packets that the largest command takes.
    packets: usize,
    /// The epochs whose quorums are needed.
    memberships: BTreeMap<u32, Membership>,
    /// For each member, since when it has been sound and connected to the clients.
    sound_since: Vec<Option<Time>>,
    /// For each two members, since when the links between them have been intact.
    linked_since: Vec<Vec<Option<Time>>>,
    /// For each member, since when it has been in the oldest sound quorum. It is empty if it is outdated.
    in_quorum_since: Vec<Option<Time>>,
}

impl Quorums {
    pub(super) fn new(cluster: &Cluster, largest_command: usize) -> Self {
        let count = cluster.members.len();
        Quorums {
            packets: 1 + largest_command / cluster.settings.network.mtu,
            memberships: BTreeMap::from([(0, cluster.config.founding())]),
            sound_since: vec![None; count],
            linked_since: vec![vec![None; count]; count],
            in_quorum_since: Vec::new(),
        }
    }

    /// Notes what is sound now. It must be called whenever a fault has begun or ended.
    pub(super) fn observe(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        let mut has_changed = self.follow_memberships(cluster);
        if has_changed {
            self.sound_since.fill(None);
        }
        let mut update = |since: &mut Option<Time>, holds: bool| {
            if since.is_some() != holds {
                *since = holds.then_some(now);
                has_changed = true;
            }
        };

        let faulty: Vec<_> = cluster.links.faulty().collect();
        let are_linked =
            |one, other| !faulty.contains(&(one, other)) && !faulty.contains(&(other, one));
        let Noise { lost, corrupted, late, .. } = cluster.links.noise;
        let is_quiet = (lost + corrupted) as usize * self.packets < MAX_LOST && late < MAX_LATE;
        // The first start of a member needs answers from more peers than a quorum has.
        let may_found = faulty.is_empty() && cluster.listed().all(|member| member.is_sound(now));
        for (number, member) in cluster.members.iter().enumerate() {
            let may_serve = if cluster.has_begun { member.was_admitted } else { may_found };
            let is_sound =
                may_serve && is_quiet && member.is_sound(now) && are_linked(number, CLIENTS);
            let since = &mut self.sound_since[number];
            if since.is_some_and(|since| since < member.started_at) {
                update(since, false);
            }
            update(since, is_sound);
            for (other, since) in self.linked_since[number][..number].iter_mut().enumerate() {
                update(since, are_linked(number, other));
            }
        }
        if has_changed {
            self.in_quorum_since.clear();
        }
    }

    /// Returns true if other epochs are needed now.
    fn follow_memberships(&mut self, cluster: &Cluster) -> bool {
        let mut has_changed = false;
        for me in cluster.roles().filter_map(|role| role.me()) {
            let membership = me.membership();
            let epoch = membership.epoch.number;
            let oldest = self.memberships.keys().next().copied().unwrap_or_default();
            if epoch > oldest && (membership.is_released || !self.memberships.contains_key(&epoch))
            {
                self.memberships.insert(epoch, membership.clone());
                if membership.is_released {
                    self.memberships = self.memberships.split_off(&epoch);
                }
                has_changed = true;
            }
        }
        has_changed
    }

    /// Returns since when this member has been in one and the same sound quorum; `None` if it is in none.
    pub(super) fn since(&mut self, cluster: &Cluster, member: usize) -> Option<Time> {
        if self.in_quorum_since.is_empty() {
            self.in_quorum_since = self.search(cluster);
        }
        self.in_quorum_since[member]
    }

    /// Tries all sets of members.
    fn search(&self, cluster: &Cluster) -> Vec<Option<Time>> {
        let count = cluster.members.len();
        let needs: Vec<(Set, usize)> =
            self.memberships.values().flat_map(|membership| needs(cluster, membership)).collect();
        let mut oldest: Vec<Option<Time>> = vec![None; count];
        // Each set is a smaller one with one more member, which has the highest number.
        let mut set_since = vec![Some(Time::ZERO)];
        for set in 1..1_usize << count {
            let added = set.ilog2() as usize;
            let rest = set - (1 << added);
            let links = members_of(rest).map(|other| self.linked_since[added][other]);
            let mut parts = [set_since[rest], self.sound_since[added]].into_iter().chain(links);
            let since = parts.try_fold(Time::ZERO, |latest, since| Some(latest.max(since?)));
            set_since.push(since);
            let has = |(group, least): &(Set, usize)| (set & group).count_ones() as usize >= *least;
            if let Some(since) = since
                && needs.iter().all(has)
            {
                for member in members_of(set) {
                    oldest[member] = Some(oldest[member].map_or(since, |other| other.min(since)));
                }
            }
        }
        oldest
    }
}

fn members_of(set: Set) -> impl Iterator<Item = usize> {
    (0..set.bit_width() as usize).filter(move |member| set >> member & 1 == 1)
}

/// Returns the members with the acceptors of an epoch and those with its leaders, each with the number that is needed.
fn needs(cluster: &Cluster, membership: &Membership) -> [(Set, usize); 2] {
    let runs = |member: &Member, listed: &MemberRole| {
        let mut roles = member.roles.iter().filter_map(|role| role.me());
        roles.any(|me| me.party() == listed.party && me.since == Some(listed.since))
    };
    let set_of = |listed: &MemberRole| {
        cluster
            .members
            .iter()
            .position(|member| runs(member, listed))
            .map_or(0, |member| 1 << member)
    };
    let (phase1, phase2) = membership.sizes();
    [
        (membership.acceptors().map(set_of).sum(), phase1.max(phase2)),
        (membership.electable().map(set_of).sum(), membership.electable().count() / 2 + 1),
    ]
}
