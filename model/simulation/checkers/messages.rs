//! Checks the hosts as a network: an actor may hear only what another actor has sent.
//!
//! A batch means the same as one message for each decree, so it may arrive in parts, and so may a request for
//! decrees. A trim point may arrive
//! [lowered](crate::host::peers::shared). Chosen decrees and snapshots may come from the sender's disk; the
//! checker of steps compares them with the votes.
//!
//! News of members is checked in the same way: a host may know only of an epoch or a release that some actor has reached.

use std::collections::BTreeMap;
use std::hash::BuildHasher;

use rustc_hash::{FxBuildHasher, FxHashMap, FxHashSet};
use stateright::actor::Id;
use synod_paxos::{Instance, Message, State};

use super::trimming::TrimChecker;
use crate::membership::Stage;
use crate::membership::party::Party;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::turn::Turn;
use crate::model::simulation::cluster::watched::Traffic;
use crate::model::simulation::failure::{Failure, fail};
use crate::wire::me::Me;

#[derive(Debug)]
pub struct MessageChecker {
    /// The [`hashes`] of all messages that were sent.
    sent: FxHashSet<u64>,
    /// The highest trim point that each role has sent in each epoch.
    trimmed: FxHashMap<(Id, u32), Instance>,
    /// The instances that each role has asked for in each epoch: the highest end for each start.
    asked: FxHashMap<(Id, u32), BTreeMap<Instance, Instance>>,
    /// The latest epoch of any actor, and whether an actor has released the earlier ones.
    reached: Stage,
    trimming: TrimChecker,
}

impl MessageChecker {
    pub(super) fn new(cluster: &Cluster) -> Self {
        MessageChecker {
            sent: FxHashSet::default(),
            trimmed: FxHashMap::default(),
            asked: FxHashMap::default(),
            reached: (0, true),
            trimming: TrimChecker::new(cluster),
        }
    }

    pub(super) fn check_turn(&mut self, cluster: &Cluster, turn: &Turn) -> Result<(), Failure> {
        let role = cluster.role_at(turn.place);
        if let (Some(me), Some(state)) = (role.me(), role.state()) {
            if let State::Leader(leader) = state {
                self.trimming.observe(me, leader);
            }
            self.check_membership(me, state)?;
        }
        self.check_traffic(turn.by, &turn.traffic)
    }

    /// Operators switch former members off once a host says that their epoch is released.
    fn check_membership(&mut self, me: &Me, state: &State) -> Result<(), Failure> {
        let own = match state {
            State::Leader(leader) => {
                if leader.stance().ballot().is_some() && is_learner(me, leader.epoch().number) {
                    fail!("{} is a learner, and campaigns", me.name());
                }
                (leader.epoch().number, leader.is_released())
            }
            State::Acceptor(acceptor) => (acceptor.epoch().number, false),
            State::Client(_) => return Ok(()),
        };
        self.reached = self.reached.max(own);
        let (epoch, is_released) = me.membership().stage();
        if (epoch, is_released) > self.reached {
            let news = if is_released { "is released" } else { "has begun" };
            fail!("the host of {} knows before any actor that epoch {epoch} {news}", me.party());
        }
        Ok(())
    }

    pub fn check_traffic(&mut self, by: Id, traffic: &Traffic) -> Result<(), Failure> {
        for message in &traffic.sent {
            if let (epoch, Message::Trimmed { until }) = message.parts() {
                self.trimming.check(by, epoch, *until)?;
                let highest = self.trimmed.entry((by, epoch)).or_default();
                *highest = (*until).max(*highest);
            }
            if let (epoch, Message::CatchUp { from, until }) = message.parts() {
                let end = self.asked.entry((by, epoch)).or_default().entry(*from).or_default();
                *end = (*until).max(*end);
            }
            self.sent.extend(hashes(by, message));
        }
        for (from, message) in &traffic.heard {
            let was_sent = match message.parts() {
                (epoch, Message::Trimmed { until }) => {
                    self.trimmed.get(&(*from, epoch)) >= Some(until)
                }
                (epoch, Message::CatchUp { from: first, until }) => {
                    let asked = self.asked.get(&(*from, epoch)).into_iter();
                    asked.flat_map(|asked| asked.range(..=first).rev()).any(|(_, end)| until <= end)
                }
                _ => hashes(*from, message).all(|hash| self.sent.contains(&hash)),
            };
            if !was_sent {
                let words = message.to_string();
                fail!(
                    "{} hears what {} has never sent: {words:.200}",
                    Party::of(by),
                    Party::of(*from)
                );
            }
        }
        Ok(())
    }
}

fn is_learner(me: &Me, epoch: u32) -> bool {
    let membership = me.membership();
    membership.epoch.number == epoch
        && membership.active().any(|role| role.is_learner && role.party == me.party())
}

/// Returns a hash of a message, or of each decree of a batch. A request's name stands for its command.
fn hashes(from: Id, message: &Message) -> impl Iterator<Item = u64> {
    let (epoch, inner) = message.parts();
    let batch = match inner {
        Message::Accept(batch) | Message::Accepted(batch) => Some(batch),
        _ => None,
    };
    let decrees = batch.into_iter().flat_map(move |batch| {
        let names = batch.decrees.iter().map(|decree| decree.map(|command| command.id));
        let numbered = batch.first.number(names);
        numbered.map(move |name| FxBuildHasher.hash_one((from, epoch, batch.ballot, name)))
    });
    decrees.chain(batch.is_none().then(|| FxBuildHasher.hash_one((from, message))))
}
