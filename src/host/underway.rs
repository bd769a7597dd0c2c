//! Remembers which log entries, pieces of snapshots and large replies QUIC is still carrying, and drops their repetitions.
//!
//! The protocol repeats whatever is not answered in time. QUIC also repeats what it has lost, and queues what a slow link
//! cannot take yet. Each repetition would wait behind its original, and make the next answer later still.
//!
//! To the protocol, a dropped repetition is a lost message. Nothing is under way for long, because the transport gives up
//! what it cannot deliver. So a message that is repeated often enough does get sent.
//!
//! Plain datagrams are never under way: they are sent at once, or lost.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use stateright::actor::Id;

use super::outbox::{Outbox, Parcel, To};
use super::view::View;
use crate::membership::party::Party;
use crate::net::quic::{MIN_PACKET, Ticket, Transit};
use crate::paxos::spans::span;
use crate::paxos::{
    Answer, Ballot, Batch, Done, Instance, Invariants, Message, RequestId, Timer, holds,
};
use crate::storage::snapshots::Transfer;

/// What has arrived still counts for this time and two round trips, because a request for it may have crossed it.
const LINGER: Duration = Duration::from_millis(20);

/// How often the transport is asked for its round trips.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// A longer round trip is that of a peer that was held up, and not of the network.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(500);

/// While its oldest proposal is in a stream, a primary waits this much longer before it counts that as a stall.
const STREAM_GRACE: Duration = Duration::from_millis(100);

/// An acceptor that has owed votes for this long and has sent none may be gone. Nobody waits for its proposals then.
const MAX_WAIT_FOR_VOTE: Duration = Duration::from_secs(1);

/// The number of shipments to one peer that are remembered. Repetitions of further ones are sent.
const MAX_SHIPMENTS: usize = 16 * 1024;

/// What a range of positions refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cargo {
    /// The instances that were proposed in this epoch, under this ballot.
    Proposed(u32, Ballot),
    /// The instances that were chosen in this epoch.
    Chosen(u32),
    /// The bytes of the snapshot with this end.
    Snapshot(Instance),
    /// The bytes of the reply to this request.
    Reply(RequestId),
}

impl Cargo {
    fn is_of_log(self) -> bool {
        matches!(self, Cargo::Proposed(..) | Cargo::Chosen(_))
    }
}

#[derive(Debug)]
struct Shipment {
    cargo: Cargo,
    positions: Range<u64>,
    transit: Transit,
    /// Set once the transport is done with it.
    expires: Option<Instant>,
}

/// The way to one peer that is reached by QUIC.
#[derive(Debug, Default)]
struct Route {
    round_trip: Duration,
    /// The oldest comes first.
    shipments: VecDeque<Shipment>,
    /// The highest end of any log entries in `shipments`. Most messages begin there, and so need no search.
    log_end: u64,
    /// When the first proposal since the peer's last vote was sent.
    owes_vote_since: Option<Instant>,
    /// Goes with the frames of the current commit.
    ticket: Option<Ticket>,
}

impl Route {
    fn is_voting(&self, now: Instant) -> bool {
        self.owes_vote_since.is_none_or(|since| now < since + MAX_WAIT_FOR_VOTE)
    }

    fn find(&self, cargo: Cargo, position: u64) -> Option<&Shipment> {
        if position >= self.log_end && cargo.is_of_log() {
            return None;
        }
        self.shipments.iter().rfind(|it| it.cargo == cargo && it.positions.contains(&position))
    }

    fn add(&mut self, cargo: Cargo, positions: Range<u64>, now: Instant) {
        if cargo.is_of_log() {
            self.log_end = self.log_end.max(positions.end);
        }
        if matches!(cargo, Cargo::Proposed(..)) {
            self.owes_vote_since.get_or_insert(now);
        }
        if self.shipments.len() < MAX_SHIPMENTS {
            let transit = self.ticket.get_or_insert_default().watch();
            self.shipments.push_back(Shipment { cargo, positions, transit, expires: None });
        }
    }

    /// Adds a shipment, unless its beginning is under way. Returns false if it is.
    fn add_if_new(&mut self, cargo: Cargo, positions: Range<u64>, now: Instant) -> bool {
        let is_new = self.find(cargo, positions.start).is_none();
        if is_new {
            self.add(cargo, positions, now);
        }
        is_new
    }

    fn expire(&mut self, now: Instant) {
        let expires = now + 2 * self.round_trip + LINGER;
        self.shipments.retain_mut(|shipment| {
            if shipment.transit.is_over() {
                now < *shipment.expires.get_or_insert(expires)
            } else {
                true
            }
        });
    }
}

/// How much longer a leader's timers run because of the network.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NetworkDelay {
    /// The time within which a quorum of acceptors can answer.
    round_trip: Duration,
    is_proposal_in_stream: bool,
}

impl NetworkDelay {
    pub(super) fn extension(self, timer: Timer, awaits_acceptors: bool) -> Duration {
        match timer {
            // A campaign asks the acceptors twice.
            Timer::Election => 2 * self.round_trip,
            Timer::Resend if self.is_proposal_in_stream => self.round_trip + STREAM_GRACE,
            Timer::Resend if awaits_acceptors => self.round_trip,
            _ => Duration::ZERO,
        }
    }
}

#[derive(Debug, Default)]
pub struct Underway {
    /// Empty on an acceptor, which sends no log entries, and while frames are plain datagrams.
    routes: BTreeMap<Id, Route>,
    quorum_round_trip: Duration,
    refresh_at: Option<Instant>,
    /// When `routes` were last cleared of what has expired.
    expired_at: Option<Instant>,
}

impl Underway {
    /// Forgets what has arrived. `round_trip` returns `None` for a peer that gets plain datagrams.
    #[inline]
    pub(super) fn update(&mut self, round_trip: impl Fn(Id) -> Option<Duration>, view: View<'_>) {
        if self.refresh_at <= Some(view.now) && view.leader().is_some() {
            self.refresh(round_trip, view);
        }
        // A busy primary commits far more often, and has hundreds of shipments.
        if !self.routes.is_empty() && self.expired_at.is_none_or(|at| view.now >= at + LINGER / 4) {
            self.expired_at = Some(view.now);
            for route in self.routes.values_mut() {
                route.expire(view.now);
            }
        }
    }

    fn refresh(&mut self, round_trip: impl Fn(Id) -> Option<Duration>, view: View<'_>) {
        self.refresh_at = Some(view.now + REFRESH_INTERVAL);
        let membership = view.membership();
        let own_role = membership.roles.iter().find(|role| role.party == view.me.party());
        let mut before = std::mem::take(&mut self.routes);
        for role in &membership.roles {
            // The roles of one member reach each other in memory.
            if own_role.is_none_or(|own| own.member != role.member)
                && let Some(id) = role.party.id()
                && let Some(measured) = round_trip(id)
            {
                let route = before.remove(&id).unwrap_or_default();
                self.routes.insert(id, Route { round_trip: measured.min(MAX_ROUND_TRIP), ..route });
            }
        }
        before.retain(|to, route| Party::of(*to) == Party::Client && !route.shipments.is_empty());
        self.routes.append(&mut before);
        let to_acceptor = |party: Party| Some(self.routes.get(&party.id()?)?.round_trip);
        let mut round_trips: Vec<Duration> = membership
            .acceptors()
            .map(|acceptor| to_acceptor(acceptor.party).unwrap_or_default())
            .collect();
        round_trips.sort_unstable();
        let (phase1, phase2) = membership.sizes();
        let slowest_needed = round_trips.get(phase1.max(phase2).saturating_sub(1));
        self.quorum_round_trip = slowest_needed.copied().unwrap_or_default();
    }

    pub(super) fn is_by_quic(&self, to: Id) -> bool {
        self.routes.contains_key(&to)
    }

    /// Returns true if an acceptor's vote for a batch is worth waiting for, because the batch is under way to it.
    pub fn is_vote_near(&self, acceptor: Id, epoch: u32, batch: &Batch, now: Instant) -> bool {
        let Some(route) = self.routes.get(&acceptor) else { return false };
        route.is_voting(now)
            && route.find(Cargo::Proposed(epoch, batch.ballot), batch.first.0).is_some()
    }

    #[inline]
    pub(super) fn on_votes(&mut self, acceptor: Id) {
        if let Some(route) = self.routes.get_mut(&acceptor) {
            route.owes_vote_since = None;
        }
    }

    /// Drops the log entries that are under way from the outbox, and notes that the others are from now on.
    #[inline]
    pub(super) fn drop_repeated_entries(&mut self, out: &mut Outbox, now: Instant) {
        if self.routes.is_empty() {
            return;
        }
        for (to, reference) in &out.references {
            if let (Party::Leader(_), Some(route)) = (Party::of(*to), self.routes.get_mut(to)) {
                route.add(
                    Cargo::Chosen(reference.epoch),
                    numbers(reference.instances.clone()),
                    now,
                );
            }
        }
        out.messages.retain(|(to, message)| {
            let Some(route) = self.routes.get_mut(to) else { return true };
            let (cargo, instances) = match message.parts() {
                (epoch, Message::Accept(batch)) => {
                    (Cargo::Proposed(epoch, batch.ballot), batch.first..batch.end())
                }
                (epoch, Message::Chosen { first, decrees, .. }) => {
                    (Cargo::Chosen(epoch), span(*first, decrees))
                }
                _ => return true,
            };
            route.add_if_new(cargo, numbers(instances), now)
        });
    }

    /// Does the same for the pieces of snapshots, and for the replies that need several packets. These also go to
    /// clients, which have a route only while something is under way to them.
    #[inline]
    pub(super) fn drop_repeated_answers(
        &mut self,
        out: &mut Outbox,
        round_trip: impl Fn(Id) -> Option<Duration>,
        now: Instant,
    ) {
        let mut add_if_new = |to: Id, cargo: Cargo, first: u64, bytes: &[u8]| {
            let Some(measured) = round_trip(to) else { return true };
            let route = self.routes.entry(to).or_default();
            route.round_trip = measured.min(MAX_ROUND_TRIP);
            route.add_if_new(cargo, first..first + bytes.len() as u64, now)
        };
        out.parcels.retain(|parcel| match parcel {
            (To::Id(to), Parcel::Transfer(Transfer::Piece { until, at, bytes })) => {
                add_if_new(*to, Cargo::Snapshot(*until), *at, bytes)
            }
            _ => true,
        });
        out.messages.retain(|(to, message)| match message.parts().1 {
            Message::Reply { id, done: Done { answer: Answer::Reply(bytes), .. } }
                if bytes.len() > MIN_PACKET =>
            {
                add_if_new(*to, Cargo::Reply(*id), 0, bytes)
            }
            _ => true,
        });
    }

    /// Returns the ticket for the frames of this commit to a peer, if they have anything that must not be repeated.
    #[inline]
    pub(super) fn ticket(&self, to: Id) -> Option<Ticket> {
        self.routes.get(&to)?.ticket.clone()
    }

    /// Leaves the tickets to the transport, once it has got all frames of a commit.
    #[inline]
    pub(super) fn on_sent(&mut self) {
        for route in self.routes.values_mut() {
            route.ticket = None;
        }
    }

    #[inline]
    pub(super) fn network_delay(&self, view: View<'_>) -> NetworkDelay {
        if self.routes.is_empty() {
            return NetworkDelay::default();
        }
        let ballot = view.leader().and_then(|leader| leader.stance().ballot());
        let is_proposal_in_stream = ballot.is_some_and(|ballot| {
            let cargo = Cargo::Proposed(view.membership().epoch.number, ballot);
            let voters = self.routes.values().filter(|route| route.is_voting(view.now));
            let mut copies = voters.filter_map(|it| it.find(cargo, view.end().0));
            copies.any(|shipment| !shipment.transit.is_over())
        });
        NetworkDelay { round_trip: self.quorum_round_trip, is_proposal_in_stream }
    }

    pub(super) fn invariants(&self) -> Invariants {
        for route in self.routes.values() {
            holds(route.shipments.len() <= MAX_SHIPMENTS, "too many shipments are remembered")?;
            holds(route.ticket.is_none(), "the host keeps a shipment under way for ever")?;
        }
        Ok(())
    }
}

fn numbers(instances: Range<Instance>) -> Range<u64> {
    instances.start.0..instances.end.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::ClientId;

    #[test]
    fn a_large_reply_is_repeated_only_after_it_has_arrived() {
        let (client, now) = (Id::from(1), Instant::now());
        let mut underway = Underway::default();
        let is_sent = |underway: &mut Underway, sequence: u64, size: usize| {
            let id = RequestId { client: ClientId::original(1), sequence };
            let answer = Answer::Reply(vec![0; size].into());
            let done = Done { instance: Instance(0), position: 0, answer };
            let mut out = Outbox::default();
            out.messages.push((client, Message::Reply { id, done }));
            underway.drop_repeated_answers(&mut out, |_| Some(Duration::ZERO), now);
            !out.messages.is_empty()
        };
        let wait = |underway: &mut Underway| {
            for time in [now, now + LINGER] {
                underway.routes.values_mut().for_each(|route| route.expire(time));
            }
        };
        assert!(is_sent(&mut underway, 0, 5000));
        let ticket = underway.ticket(client).unwrap();
        underway.on_sent();
        wait(&mut underway);
        assert!(!is_sent(&mut underway, 0, 5000));
        assert!(is_sent(&mut underway, 1, 5000), "this reply is to another request");
        assert!(is_sent(&mut underway, 2, 10) && is_sent(&mut underway, 2, 10));
        drop(ticket);
        wait(&mut underway);
        assert!(is_sent(&mut underway, 0, 5000));
    }
}
