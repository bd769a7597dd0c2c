//! Checks what the proof of progress assumes of the network: what an actor sends again and again is handled.
//!
//! Between two actors stand two hosts, which drop what is under way, put off what can wait, and send references in place of
//! decrees. So this checker looks at the actors themselves. While both members are sound, and their links lose nothing, a
//! message must not be repeated for half the [bound on progress](super::progress::bound) without being heard once. The
//! time does not count in which it waits in line: older messages of its kind still arrive, as fast as the link takes them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use stateright::actor::Id;
use synod_paxos::Instance;

use super::progress::bound;
use crate::membership::party::Party;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::links::Noise;
use crate::model::simulation::cluster::member::Standing;
use crate::model::simulation::cluster::role::Role;
use crate::model::simulation::cluster::turn::Turn;
use crate::model::simulation::cluster::watched::Repetition;
use crate::model::simulation::failure::{Failure, fail};
use crate::model::simulation::repeatable::Repeatable;

/// A message counts as sent again and again from this many times on.
const MIN_TIMES: u32 = 10;

/// The messages of one kind from one actor to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Channel {
    from: Id,
    to: Id,
    epoch: u32,
    kind: Repeatable,
}

#[derive(Debug)]
struct Unheard {
    first_sent: Time,
    /// The first copy may be lost, so this is when it has got into the line.
    first_repeated: Time,
    /// When it was first repeated, or when a fault or an older message has last stood in its way.
    since: Time,
    last_sent: Time,
    /// How often it was sent since then, and in all.
    times: u32,
    total: u32,
}

#[derive(Debug, Default)]
pub struct DeliveryChecker {
    /// The messages that were sent and not heard, by their first instance.
    unheard: BTreeMap<(Channel, Instance), Unheard>,
    /// When the oldest message was sent that each channel has delivered since the last check.
    oldest_heard: BTreeMap<Channel, Time>,
    /// The kinds of which a message was heard only after it had been repeated.
    pub heard_late: BTreeSet<Repeatable>,
}

impl DeliveryChecker {
    pub(super) fn observe(&mut self, turn: &Turn, now: Time) {
        for Repetition { peer, is_heard, epoch, kind, instances } in &turn.traffic.repeatable {
            let (from, to) = if *is_heard { (*peer, turn.by) } else { (turn.by, *peer) };
            let channel = Channel { from, to, epoch: *epoch, kind: *kind };
            if *is_heard {
                self.on_heard(channel, instances, now);
            } else {
                self.on_sent(channel, instances.start, now);
            }
        }
    }

    fn on_sent(&mut self, channel: Channel, first: Instance, now: Time) {
        let new = Unheard {
            first_sent: now,
            first_repeated: now,
            since: now,
            last_sent: now,
            times: 0,
            total: 0,
        };
        let unheard = self.unheard.entry((channel, first)).or_insert(new);
        unheard.last_sent = now;
        unheard.times += 1;
        unheard.total += 1;
        // Nobody has looked for faults in the way of a message that was sent only once.
        if unheard.total == 2 {
            unheard.first_repeated = now;
            unheard.since = now;
        }
    }

    fn on_heard(&mut self, channel: Channel, instances: &Range<Instance>, now: Time) {
        let covered = (channel, instances.start)..(channel, instances.end);
        for (_, unheard) in self.unheard.extract_if(covered, |_, _| true) {
            self.heard_late.extend((unheard.total > 1).then_some(channel.kind));
            let oldest = self.oldest_heard.entry(channel).or_insert(now);
            *oldest = unheard.first_sent.min(*oldest);
        }
    }

    /// Must be called at each [interval](super::progress::INTERVAL), and whenever a fault has begun or ended.
    pub fn check(&mut self, cluster: &Cluster) -> Result<(), Failure> {
        let must_arrive = |channel, first| must_arrive(cluster, channel, first);
        self.check_waits(cluster.now(), bound(cluster) / 2, must_arrive)
    }

    fn check_waits(
        &mut self,
        now: Time,
        limit: Duration,
        must_arrive: impl Fn(Channel, Instance) -> bool,
    ) -> Result<(), Failure> {
        self.unheard.retain(|_, unheard| now < unheard.last_sent + limit);
        let oldest_heard = std::mem::take(&mut self.oldest_heard);
        for (&(channel, first), unheard) in self.unheard.iter_mut().filter(|(_, it)| it.total > 1) {
            let is_in_line =
                oldest_heard.get(&channel).is_some_and(|it| *it < unheard.first_repeated);
            if is_in_line || !must_arrive(channel, first) {
                (unheard.since, unheard.times) = (now, 0);
            } else if unheard.times >= MIN_TIMES && unheard.last_sent > unheard.since + limit {
                let (from, to) = (Party::of(channel.from), Party::of(channel.to));
                fail!(
                    "{to} never hears a {:?} at {first}, which {from} has sent {} times on a sound link since {:.3?}",
                    channel.kind,
                    unheard.times,
                    unheard.since
                );
            }
        }
        Ok(())
    }
}

/// Returns the role that runs as this actor, if it is admitted, and its member is sound and in this epoch.
fn sound_role(cluster: &Cluster, actor: Id, epoch: u32) -> Option<&Role> {
    let members = cluster.members.iter();
    let sound = members.filter(|it| it.standing == Standing::Listed && it.is_sound(cluster.now()));
    sound.flat_map(|member| &member.roles).find(|role| {
        role.is_admitted()
            && role.me().is_some_and(|me| me.id() == actor && me.membership().epoch.number == epoch)
    })
}

fn must_arrive(cluster: &Cluster, channel: Channel, first: Instance) -> bool {
    let Channel { from, to, epoch, kind } = channel;
    let ends = sound_role(cluster, from, epoch).zip(sound_role(cluster, to, epoch));
    let Some((sender, receiver)) = ends else { return false };
    let (one, other) = (cluster.member_at(sender.place), cluster.member_at(receiver.place));
    let is_cut = cluster.links.faulty().any(|link| link == (one, other) || link == (other, one));
    // The proof needs no vote and no answer for an instance that the leader knows.
    let is_needless = matches!(kind, Repeatable::Vote | Repeatable::Answer)
        && receiver.leader().is_some_and(|leader| leader.learner().knows(first));
    let is_lossy =
        cluster.links.noise != Noise::default() || cluster.narrow.contains_key(&receiver.place);
    !is_cut && !is_lossy && !is_needless
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One message is repeated from second 1 on, and another arrives each second until the 15th. Returns the second in which
    /// the checker objects.
    fn fails_at(are_others_older: bool) -> Option<u64> {
        let channel =
            Channel { from: Id::from(0), to: Id::from(1), epoch: 0, kind: Repeatable::Answer };
        let mut checker = DeliveryChecker::default();
        checker.on_sent(channel, Instance(0), Time::ZERO);
        if are_others_older {
            (1..=15).for_each(|other| checker.on_sent(channel, Instance(other), Time::ZERO));
        }
        (1..100).find(|&second| {
            let now = Time::from_secs(second);
            checker.on_sent(channel, Instance(0), now);
            if second <= 15 {
                checker.on_sent(channel, Instance(second), now);
                checker.on_heard(channel, &(Instance(second)..Instance(second + 1)), now);
            }
            checker.check_waits(now, Duration::from_secs(20), |_, _| true).is_err()
        })
    }

    #[test]
    fn a_message_may_wait_for_older_ones_and_not_for_newer_ones() {
        assert_eq!(fails_at(false), Some(22));
        assert_eq!(fails_at(true), Some(36));
    }
}
