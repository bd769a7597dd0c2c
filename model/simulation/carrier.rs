//! Judges the hosts as a network: an actor may hear only what another actor has sent.
//!
//! A batch means the same as one message for each decree, so it may arrive in parts. A trim point may arrive
//! [lowered](crate::host::replication::shared). Chosen decrees and snapshots may come from the sender's disk; the judge of steps
//! compares them with the votes.
//!
//! News of members is judged in the same way: a host may know only a stage that some actor has reached.

use std::hash::BuildHasher;

use rustc_hash::{FxBuildHasher, FxHashMap, FxHashSet};
use stateright::actor::Id;

use super::Failure;
use super::trimming::Trimming;
use crate::membership::Stage;
use crate::membership::party::Party;
use crate::paxos::{Instance, Message, State};
use crate::wire::me::Me;

/// The messages of some steps of one actor.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    heard: Vec<(Id, Message)>,
    sent: Vec<Message>,
}

fn is_judged(message: &Message) -> bool {
    !message.is_of_clients()
        && !matches!(message.parts().1, Message::Chosen { .. } | Message::Snapshot(_))
}

impl Traffic {
    pub(super) fn hear(&mut self, from: Id, message: &Message) {
        if is_judged(message) {
            self.heard.push((from, message.clone()));
        }
    }

    pub(super) fn send(&mut self, message: &Message) {
        if is_judged(message) && self.sent.last() != Some(message) {
            self.sent.push(message.clone());
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Carrier {
    sent: FxHashSet<u64>,
    /// The highest trim point that each role has sent in each epoch.
    trimmed: FxHashMap<(Id, u32), Instance>,
    /// The latest stage of any actor.
    reached: Stage,
    trimming: Trimming,
}

impl Carrier {
    /// Looks at a role after its turn, before the messages of this turn are judged.
    pub(super) fn see(&mut self, host: &Me, actor: &State) -> Result<(), Failure> {
        self.trimming.see(host, actor);
        self.judge_stage(host, actor)
    }

    /// Operators switch former members off once a host says that their epoch is released.
    fn judge_stage(&mut self, host: &Me, actor: &State) -> Result<(), Failure> {
        let own = match actor {
            State::Leader(leader)
                if leader.stance().ballot().is_some()
                    && is_learner(host, leader.epoch().number) =>
            {
                return Err(Failure::new(format!("{} is a learner, and campaigns", host.name())));
            }
            State::Leader(leader) => (leader.epoch().number, leader.is_released()),
            State::Acceptor(acceptor) => (acceptor.epoch().number, false),
            State::Client(_) => return Ok(()),
        };
        self.reached = self.reached.max(own).max((0, true));
        let (by, (epoch, is_released)) = (host.party(), host.membership().stage());
        let news = if is_released { "is released" } else { "has begun" };
        let early = || format!("the host of {by} knows before any actor that epoch {epoch} {news}");
        ((epoch, is_released) <= self.reached).then_some(()).ok_or_else(|| Failure::new(early()))
    }

    /// Takes the messages of this role out of `traffic`.
    pub(super) fn judge(&mut self, by: Id, traffic: &mut Traffic) -> Result<(), Failure> {
        for message in traffic.sent.drain(..) {
            if let (epoch, Message::Trimmed { until }) = message.parts() {
                self.trimming.judge(by, epoch, *until)?;
                let highest = self.trimmed.entry((by, epoch)).or_default();
                *highest = (*until).max(*highest);
            }
            self.sent.extend(hashes(by, &message));
        }
        traffic.heard.drain(..).try_for_each(|(from, message)| {
            let was_sent = match message.parts() {
                (epoch, Message::Trimmed { until }) => {
                    self.trimmed.get(&(from, epoch)) >= Some(until)
                }
                _ => hashes(from, &message).all(|hash| self.sent.contains(&hash)),
            };
            let (from, by) = (Party::of(from), Party::of(by));
            let forged =
                || format!("{by} hears what {from} has never sent: {:.200}", message.to_string());
            was_sent.then_some(()).ok_or_else(|| Failure::new(forged()))
        })
    }
}

fn is_learner(host: &Me, epoch: u32) -> bool {
    let members = host.membership();
    members.epoch.number == epoch
        && members.active().any(|it| it.is_learner && it.party == host.party())
}

/// A request's name stands for its command here.
fn hashes(from: Id, message: &Message) -> impl Iterator<Item = u64> {
    let (epoch, inner) = message.parts();
    let run =
        if let Message::Accept(run) | Message::Accepted(run) = inner { Some(run) } else { None };
    let decrees = run.into_iter().flat_map(move |run| {
        let names = run.first.number(run.decrees.iter().map(|it| it.map(|command| command.id)));
        names.map(move |name| FxBuildHasher.hash_one((from, epoch, run.ballot, name)))
    });
    decrees.chain(run.is_none().then(|| FxBuildHasher.hash_one((from, message))))
}
