//! The side of a role that gets decrees. It turns references back into messages, and tells their sender what it has.
//!
//! A reference to decrees that the member lacks is a lost message.

use std::cmp::Reverse;

use smallvec::SmallVec;
use stateright::actor::Id;
use synod_paxos::limits::PAGE;
use synod_paxos::{Batch, Message, Setup, State};

use super::proposals::join;
use super::shared::{Common, Shared};
use crate::host::outbox::Shipments;
use crate::wire::log::{LogMessage, Position, Probe, Reference};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Receiver {
    /// The probes of this turn. Their answers must follow the votes for the earlier proposals.
    probes: Vec<(Id, Probe)>,
}

impl Receiver {
    /// Returns the messages for the actor that this one stands for.
    pub fn receive(
        &mut self,
        from: Id,
        message: LogMessage,
        state: &State,
        shared: &Shared,
    ) -> SmallVec<Message, 1> {
        match (message, state) {
            (LogMessage::Whole(message), _) => SmallVec::from([message]),
            (LogMessage::Accept(ballot, reference), State::Acceptor(_)) => {
                restore(&reference, shared, |batch| Message::Accept(Batch { ballot, ..batch }))
            }
            (LogMessage::Chosen(reference), State::Leader(_)) => {
                restore(&reference, shared, |batch| {
                    let until = batch.end();
                    Message::Chosen { first: batch.first, decrees: batch.decrees, until }
                })
            }
            (LogMessage::Accepted(votes), State::Leader(leader))
                if votes.epoch == leader.epoch().number =>
            {
                let open = leader.proposed(votes.ballot, votes.instances).into_iter();
                open.map(|batch| Message::Accepted(batch).in_epoch(votes.epoch)).collect()
            }
            (LogMessage::Probe(probe), _) => {
                if self.probes.last() != Some(&(from, probe)) {
                    self.probes.push((from, probe));
                }
                SmallVec::new()
            }
            _ => SmallVec::new(),
        }
    }

    /// Lowers an acceptor's [trim point](Common::trim_point) until its own member has the snapshot.
    pub fn hold_back(message: &mut Message, state: &State, shared: &Shared) {
        if let (epoch, &Message::Trimmed { until }) = message.parts()
            && let State::Acceptor(acceptor) = state
        {
            let until = shared.lock().trim_point(until, acceptor);
            *message = Message::Trimmed { until }.in_epoch(epoch);
        }
    }

    /// Moves the votes and the requests for decrees from `messages` to `out`, and adds the answers to probes.
    pub fn route(
        &mut self,
        messages: &mut Vec<(Id, Message)>,
        (state, setup): (&State, Option<&Setup>),
        common: &mut Common,
        out: &mut Shipments,
    ) {
        let mut requests = Vec::new();
        messages.retain(|(to, message)| {
            match message.parts() {
                (epoch, Message::Accepted(batch)) => {
                    common.proposals.add(epoch, batch);
                    out.live.push((*to, LogMessage::Accepted(Reference::of(epoch, batch))));
                }
                (epoch, Message::CatchUp { from, until }) => {
                    requests.push((*to, epoch, *from, *until));
                }
                _ => return true,
            }
            false
        });
        common.follow(state);
        let holdings = |epoch, from| {
            LogMessage::Holdings(common.proposals.holdings(epoch, from, common.has_both_roles()))
        };

        // The heartbeats that have waited during a slow turn all cause requests from the same instances on.
        requests
            .sort_unstable_by_key(|&(to, epoch, from, until)| (to, epoch, from, Reverse(until)));
        requests.dedup_by_key(|&mut (to, epoch, from, _)| (to, epoch, from));
        for same_peer in requests.chunk_by(|one, next| (one.0, one.1) == (next.0, next.1)) {
            if let Some(&(to, epoch, first, _)) = same_peer.first() {
                out.live.push((to, holdings(epoch, first)));
            }
            for &(to, epoch, from, until) in same_peer {
                let request = Message::CatchUp { from, until }.in_epoch(epoch);
                out.live.push((to, LogMessage::Whole(request)));
            }
        }

        for (to, probe) in self.probes.drain(..) {
            let mut position = None;
            if let Some((leader, setup)) = state.as_leader().zip(setup) {
                let end = leader.learner().backlog_end();
                out.live.push((to, holdings(leader.epoch().number, end)));
                position = Some(Position { end, has_room: leader.has_room_for_decrees(setup) });
            }
            out.live.push((to, LogMessage::Answer(probe, position)));
        }
    }
}

fn restore(
    reference: &Reference,
    shared: &Shared,
    to_message: impl Fn(Batch) -> Message,
) -> SmallVec<Message, 1> {
    let common = shared.lock();
    let batches = join(common.proposals.get(reference), PAGE);
    batches.map(|batch| to_message(batch).in_epoch(reference.epoch)).collect()
}
