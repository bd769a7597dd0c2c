//! Remembers which log entries, pieces of snapshots and large replies are **under way**, which means that QUIC is still
//! carrying them. Drops the repetitions of such messages.
//!
//! Paxos repeats any message that is not answered in time. But QUIC already retransmits lost packets, and queues what a slow
//! link cannot take yet. So a repetition would only wait behind its original, and delay the next answer further.
//!
//! To Paxos, a dropped repetition is just a lost message. The transport gives up on what it cannot deliver, so nothing stays
//! under way for long. A message that is repeated often enough is therefore sent again in the end.
//!
//! An **instance** is a position in the log. It is **chosen** once a quorum of acceptors has voted for its entry. An
//! **epoch** is a version of the membership. The **primary** is the elected leader. A **commit** is one call of
//! `Host::commit`, which saves and sends all that is in the outbox.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::spans::span;
use synod_paxos::{
    Answer, Ballot, Batch, Done, Instance, Invariants, Message, RequestId, Timer, holds,
};

use super::outbox::{Outbox, Parcel, To};
use super::view::View;
use crate::membership::party::Party;
use crate::net::quic::{MIN_PACKET, Ticket, Transit};
use crate::storage::snapshots::Transfer;

/// After a message has arrived, it still counts as under way for this time plus two round trips. The peer may have asked
/// for the message again just before it arrived.
const LINGER: Duration = Duration::from_millis(20);

/// How often the round-trip times to the peers are read from the transport.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// The cap on a measured round-trip time. A longer time means that the peer was stalled, not that the network is slow.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(500);

/// While QUIC is still carrying a primary's oldest proposal in a stream, the primary waits this much longer before it
/// counts the proposal as stalled.
const STREAM_GRACE: Duration = Duration::from_millis(100);

/// If an acceptor has sent no vote for this long after a proposal, it may be down. The primary then no longer waits for
/// the proposals that are under way to that acceptor.
const MAX_WAIT_FOR_VOTE: Duration = Duration::from_secs(1);

/// The maximum number of shipments that are remembered for one peer. Further shipments are sent without being remembered,
/// so their repetitions are not dropped.
const MAX_SHIPMENTS: usize = 16 * 1024;

/// What a shipment carries. This determines whether its `positions` are instances or byte offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cargo {
    /// The instances that were proposed in this epoch, under this ballot.
    Proposed(u32, Ballot),
    /// The instances that were chosen in this epoch.
    Chosen(u32),
    /// The bytes of the snapshot that covers the log before this instance.
    Snapshot(Instance),
    /// The bytes of the reply to this request.
    Reply(RequestId),
}

impl Cargo {
    fn is_of_log(self) -> bool {
        matches!(self, Cargo::Proposed(..) | Cargo::Chosen(_))
    }
}

/// A range of log entries or of bytes that is under way to one peer.
#[derive(Debug)]
struct Shipment {
    cargo: Cargo,
    positions: Range<u64>,
    transit: Transit,
    /// When this shipment is forgotten; `None` while the transport is still carrying it.
    expires: Option<Instant>,
}

/// The state for one peer.
#[derive(Debug, Default)]
struct Route {
    round_trip: Duration,
    /// What is under way to the peer, oldest first.
    shipments: VecDeque<Shipment>,
    /// No log entry in `shipments` is at or beyond this position. Most new messages begin here, so they are known to be new
    /// without a search of `shipments`.
    log_end: u64,
    /// When the first proposal since the peer's last vote was sent.
    owes_vote_since: Option<Instant>,
    /// The ticket for the frames (batches of messages) of the current commit. The transport keeps the ticket while it
    /// carries these frames, and each shipment's `transit` shows when the transport has dropped it.
    ticket: Option<Ticket>,
    /// True if the current commit answers this acceptor's requests for proposals that it has missed.
    has_asked: bool,
    /// The last commit that has answered such requests.
    answer: Transit,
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

    /// Adds a shipment and returns true, unless its first position is already under way.
    fn add_if_new(&mut self, cargo: Cargo, positions: Range<u64>, now: Instant) -> bool {
        let is_new = self.find(cargo, positions.start).is_none();
        if is_new {
            self.add(cargo, positions, now);
        }
        is_new
    }

    /// Adds a shipment for the rest of `batch` after the proposals that are already under way, and returns that rest.
    ///
    /// A primary cuts its answers to an acceptor into other batches each time. If a batch were dropped whole, the next one
    /// would leave a gap behind it, and the acceptor would ask for all of them again.
    fn add_rest(&mut self, epoch: u32, batch: &Batch, now: Instant) -> Range<Instance> {
        let cargo = Cargo::Proposed(epoch, batch.ballot);
        let mut rest = numbers(batch.instances());
        if rest.start < self.log_end {
            for shipment in self.shipments.iter().filter(|it| it.cargo == cargo) {
                if shipment.positions.contains(&rest.start) {
                    rest.start = shipment.positions.end.min(rest.end);
                }
            }
        }
        if !rest.is_empty() {
            self.add(cargo, rest.clone(), now);
        }
        Instance(rest.start)..Instance(rest.end)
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
            // An election takes two round trips to the acceptors: the pre-vote, and then phase 1 of Paxos.
            Timer::Election => 2 * self.round_trip,
            Timer::Resend if self.is_proposal_in_stream => self.round_trip + STREAM_GRACE,
            Timer::Resend if awaits_acceptors => self.round_trip,
            _ => Duration::ZERO,
        }
    }
}

#[derive(Debug, Default)]
pub struct Underway {
    /// Empty on an acceptor, which sends no log entries.
    routes: BTreeMap<Id, Route>,
    quorum_round_trip: Duration,
    refresh_at: Option<Instant>,
    /// When expired shipments were last removed from `routes`.
    expired_at: Option<Instant>,
}

impl Underway {
    /// Updates the round-trip times, and forgets the shipments that have expired.
    #[inline]
    pub(super) fn update(&mut self, round_trip: impl Fn(Id) -> Option<Duration>, view: View<'_>) {
        if self.refresh_at <= Some(view.now) && view.leader().is_some() {
            self.refresh(round_trip, view);
        }
        // Do not scan the shipments at every commit: a busy primary commits very often, and has hundreds of shipments.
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
            // Skip this member's own leader and acceptor: they reach each other in memory.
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

    /// Returns true if the piece at this offset of the snapshot that ends at `until` is under way to `to`.
    pub(super) fn has_piece(&self, to: Id, until: Instance, at: u64) -> bool {
        self.routes.get(&to).is_some_and(|route| route.find(Cargo::Snapshot(until), at).is_some())
    }

    /// Returns true if it is worth waiting for the vote of `acceptor` on `batch`: the batch is under way to the acceptor,
    /// and the acceptor has not stopped voting.
    pub fn is_vote_near(&self, acceptor: Id, epoch: u32, batch: &Batch, now: Instant) -> bool {
        let Some(route) = self.routes.get(&acceptor) else { return false };
        route.is_voting(now)
            && route.find(Cargo::Proposed(epoch, batch.ballot), batch.first.0).is_some()
    }

    /// Returns true if the caller must drop this message: an acceptor asks for proposals that it has missed, while the
    /// last answer is still under way.
    ///
    /// An acceptor asks at each heartbeat. On a slow link, the answers would fill the queue, and new proposals would wait
    /// behind them for seconds.
    #[inline]
    pub(super) fn is_too_early(&mut self, from: Id, message: &Message) -> bool {
        let (Message::CatchUp { .. }, Party::Acceptor(_)) = (message.parts().1, Party::of(from))
        else {
            return false;
        };
        let Some(route) = self.routes.get_mut(&from) else { return false };
        route.has_asked |= route.answer.is_over();
        !route.has_asked
    }

    #[inline]
    pub(super) fn on_votes(&mut self, acceptor: Id) {
        if let Some(route) = self.routes.get_mut(&acceptor) {
            route.owes_vote_since = None;
        }
    }

    /// Drops from the outbox the log entries that are already under way, and records the remaining ones as under way.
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
        out.messages.retain_mut(|(to, message)| {
            let Some(route) = self.routes.get_mut(to) else { return true };
            match message.parts() {
                (epoch, Message::Accept(batch)) => {
                    let rest = route.add_rest(epoch, batch, now);
                    if rest.start > batch.first {
                        let Some(rest) = batch.part(rest) else { return false };
                        *message = Message::Accept(rest).in_epoch(epoch);
                    }
                    true
                }
                (epoch, Message::Chosen { first, decrees, .. }) => {
                    route.add_if_new(Cargo::Chosen(epoch), numbers(span(*first, decrees)), now)
                }
                _ => true,
            }
        });
    }

    /// Records the pieces of snapshots in the outbox as under way. None of them is a repetition, because a leader does not
    /// read a piece for which [`has_piece`](Self::has_piece) is true.
    #[inline]
    pub(super) fn add_pieces(
        &mut self,
        out: &Outbox,
        round_trip: impl Fn(Id) -> Option<Duration>,
        now: Instant,
    ) {
        for parcel in &out.parcels {
            if let (To::Id(to), Parcel::Transfer(Transfer::Piece { until, at, bytes })) = parcel
                && let Some(measured) = round_trip(*to)
            {
                let positions = *at..at + bytes.len() as u64;
                self.route(*to, measured).add(Cargo::Snapshot(*until), positions, now);
            }
        }
    }

    /// Drops from the outbox the large replies (those that need several packets) that are already under way, and records
    /// the remaining ones as under way.
    #[inline]
    pub(super) fn drop_repeated_replies(
        &mut self,
        out: &mut Outbox,
        round_trip: impl Fn(Id) -> Option<Duration>,
        now: Instant,
    ) {
        out.messages.retain(|(to, message)| match message.parts().1 {
            Message::Reply { id, done: Done { answer: Answer::Reply(bytes), .. } }
                if bytes.len() > MIN_PACKET =>
            {
                let Some(measured) = round_trip(*to) else { return true };
                self.route(*to, measured).add_if_new(Cargo::Reply(*id), 0..bytes.len() as u64, now)
            }
            _ => true,
        });
    }

    /// Returns the route to a receiver, which may be a client. A client has a route only while something is under way to it.
    fn route(&mut self, to: Id, round_trip: Duration) -> &mut Route {
        let route = self.routes.entry(to).or_default();
        route.round_trip = round_trip.min(MAX_ROUND_TRIP);
        route
    }

    /// Returns the ticket for the messages that are about to be sent to `to`; `None` if they have nothing new to track.
    /// The transport drops the ticket when it is done with these messages.
    #[inline]
    pub(super) fn ticket(&self, to: Id) -> Option<Ticket> {
        self.routes.get(&to)?.ticket.clone()
    }

    /// Takes out the heartbeats for the peers that also get log entries in this commit. They need frames of their own,
    /// without a ticket, so that they can overtake the entries on a congested link.
    #[inline]
    pub(super) fn take_heartbeats(&self, messages: &mut Vec<(Id, Message)>) -> Vec<(Id, Message)> {
        if self.routes.is_empty() {
            return Vec::new();
        }
        let is_beside_entries = |(to, message): &mut (Id, Message)| {
            matches!(message.parts().1, Message::Heartbeat { .. }) && self.ticket(*to).is_some()
        };
        messages.extract_if(.., is_beside_entries).collect()
    }

    /// Drops the host's copies of the tickets, after all frames of a commit were handed to the transport. A shipment is
    /// in transit for as long as any copy of its ticket exists.
    #[inline]
    pub(super) fn on_sent(&mut self) {
        for route in self.routes.values_mut() {
            let has_asked = std::mem::take(&mut route.has_asked);
            if let Some(ticket) = route.ticket.take().filter(|_| has_asked) {
                route.answer = ticket.watch();
            }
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
    use synod_paxos::{AcceptorId, ClientId, Decree};

    use super::*;

    #[test]
    fn only_a_heartbeat_beside_log_entries_is_taken_out() {
        let (busy, idle) = (Id::from(1), Id::from(2));
        let mut underway = Underway::default();
        underway.routes.extend([(busy, Route::default()), (idle, Route::default())]);
        let heartbeat =
            Message::Heartbeat { ballot: Ballot::NONE, chosen: Instance(1) }.in_epoch(1);
        let decrees = [Decree::Noop].into_iter().collect();
        let entries = Message::Chosen { first: Instance(0), decrees, until: Instance(1) };
        let mut out = Outbox::default();
        out.messages.push((busy, entries.clone()));
        out.messages.extend([(busy, heartbeat.clone()), (idle, heartbeat.clone())]);
        underway.drop_repeated_entries(&mut out, Instant::now());
        assert_eq!(underway.take_heartbeats(&mut out.messages), [(busy, heartbeat.clone())]);
        assert_eq!(out.messages, [(busy, entries), (idle, heartbeat)]);
    }

    #[test]
    fn each_proposal_is_sent_once_however_it_is_batched() {
        let acceptor = Id::from(1);
        let mut underway = Underway::default();
        underway.routes.insert(acceptor, Route::default());
        let accept = |instances: &Range<u64>| {
            let decrees = instances.clone().map(|_| Decree::Noop).collect();
            let batch = Batch { ballot: Ballot::NONE, first: Instance(instances.start), decrees };
            (acceptor, Message::Accept(batch).in_epoch(1))
        };
        let mut out = Outbox::default();
        out.messages.extend([0..4, 4..6, 0..6, 2..8, 5..7, 8..10].iter().map(accept));
        underway.drop_repeated_entries(&mut out, Instant::now());
        assert_eq!(out.messages, [0..4, 4..6, 6..8, 8..10].each_ref().map(accept));
    }

    #[test]
    fn an_acceptor_is_answered_again_only_after_the_last_answer_has_arrived() {
        let acceptor = Party::Acceptor(AcceptorId(0)).id().unwrap();
        let mut underway = Underway::default();
        underway.routes.insert(acceptor, Route::default());
        let propose = |underway: &mut Underway, first| {
            let decrees = [Decree::Noop].into_iter().collect();
            let batch = Batch { ballot: Ballot::NONE, first: Instance(first), decrees };
            let mut out = Outbox::default();
            out.messages.push((acceptor, Message::Accept(batch)));
            underway.drop_repeated_entries(&mut out, Instant::now());
            let ticket = underway.ticket(acceptor).unwrap();
            underway.on_sent();
            ticket
        };
        let request = Message::CatchUp { from: Instance(0), until: Instance(1) };
        let _new_proposal = propose(&mut underway, 5);
        for _ in 0..2 {
            assert!(!underway.is_too_early(acceptor, &request), "all of one commit are answered");
        }
        let answer = propose(&mut underway, 0);
        assert!(underway.is_too_early(acceptor, &request));
        drop(answer);
        assert!(!underway.is_too_early(acceptor, &request));
    }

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
            underway.drop_repeated_replies(&mut out, |_| Some(Duration::ZERO), now);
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
