//! Carries the log between members, so that each decree crosses the network once for each of them.
//!
//! | module | contents |
//! | --- | --- |
//! | [`sender`] | decides what a leader sends to each peer |
//! | [`cursor`] | how far one peer is, and what is on its way |
//! | [`thrift`] | which cursors may lag |
//! | [`transfers`] | sends snapshot files, with the same cursor |
//! | [`receiver`] | turns references back into messages, and answers probes |
//! | [`proposals`], [`shared`] | the proposals that the two roles of a member share |
//! | [`neighbour`] | the link in memory between those two |
//! | [`relays`] | when a follower reads through another one |

pub mod cursor;
pub mod neighbour;
pub mod proposals;
mod ranges;
pub mod receiver;
pub mod relays;
pub mod sender;
pub mod shared;
pub mod thrift;
pub mod transfers;

use std::ops::Range;
use std::time::Instant;

use smallvec::SmallVec;
use stateright::actor::Id;
use synod_paxos::{Instance, Invariants, Message, Setup, State, leader};

use self::cursor::Window;
use self::receiver::Receiver;
use self::sender::{Context, Sender, Settings};
use self::shared::Shared;
use self::thrift::Thrift;
use super::outbox::Outbox;
use super::view::View;
use crate::env::buggify::{Limit, Site};
use crate::membership::party::Party;
use crate::wire::log::LogMessage;

/// The values of the [`Settings`] with these names.
const ACCEPTOR_LAG: Limit = Limit::new(64 << 10, Site::EarlyProposals, 256);
const FOLLOWER_LAG: Limit = Limit::new(128 << 10, Site::EarlyAnnouncements, 128);
const JOINED_BYTES: Limit = Limit::new(8 << 10, Site::ShortJoins, 256);
const RANGES: Limit = Limit::new(32, Site::OneVoteRange, 1);
const PATIENCE: Limit<u8> = Limit::new(16, Site::HastyFollowers, 1);

#[derive(Debug)]
pub struct Peers {
    receiver: Receiver,
    /// `None` for an acceptor, and until a leader's first commit.
    sender: Option<Sender>,
    thrift: Thrift,
    shared: Shared,
}

impl Peers {
    /// Creates the service for an actor that has started in this state.
    pub fn new(shared: Shared, state: &State) -> Self {
        if let State::Acceptor(acceptor) = state {
            shared.lock().proposals.add_votes(acceptor);
        }
        Peers { receiver: Receiver::default(), sender: None, thrift: Thrift::default(), shared }
    }

    pub fn deadline(&self, view: View<'_>) -> Option<Instant> {
        let (sender, leader) = self.sender.as_ref().zip(view.leader())?;
        if sender.can_pull(leader) { Some(view.now) } else { self.thrift.deadline() }
    }

    /// Handles a message of a peer's host, and returns those for the actor that it stands for.
    pub fn receive(
        &mut self,
        from: Id,
        message: LogMessage,
        view: View<'_>,
    ) -> SmallVec<Message, 1> {
        if let Some(sender) = &mut self.sender {
            sender.on_log_message(from, &message, &mut self.thrift, view.now);
        }
        self.receiver.receive(from, message, view.state, &self.shared)
    }

    /// Looks at a message before the actor gets it. Returns false if that must not get it.
    #[inline]
    pub fn hear(&mut self, from: Id, message: &mut Message, view: View<'_>) -> bool {
        let Some((sender, leader)) = self.sender.as_mut().zip(view.leader()) else {
            Receiver::hold_back(message, view.state, &self.shared);
            return true;
        };
        sender.on_message(from, message, (leader, &mut self.thrift), view.now)
    }

    /// See [`Sender::pull`].
    pub fn pull(&mut self, view: View<'_>, out: &mut Outbox) {
        if let Some((sender, leader)) = self.sender.as_mut().zip(view.leader()) {
            sender.pull(leader, &mut out.inputs);
        }
    }

    /// See [`Sender::wanted_by`].
    pub fn wanted_by(&self, leader: Id) -> Option<Range<Instance>> {
        self.sender.as_ref()?.wanted_by(leader)
    }

    /// Takes the actor's messages about the log out of the outbox, and puts in those that leave now.
    pub fn route(&mut self, view: View<'_>, out: &mut Outbox) {
        let Outbox { messages, shipments, is_urgent, digest_at, .. } = out;
        // These answer the commands that the host has submitted.
        let own_id = view.me.id();
        messages.retain(|(to, _)| *to != own_id);
        let mut common = self.shared.lock();
        if let Some((leader, setup)) = view.leader().zip(view.setup) {
            let proposals = &mut common.proposals;
            let thrift = &mut self.thrift;
            let mut context = Context { leader, proposals, thrift, now: view.now };
            let epoch = leader.epoch().number;
            if let Some(earlier) = self.sender.take_if(|sender| sender.epoch() != epoch) {
                earlier.finish(&mut context, shipments);
            }
            let sender = self.sender.get_or_insert_with(|| {
                *context.thrift = new_thrift(leader, setup, view);
                new_sender(leader, setup, view)
            });
            if let Some(at) = digest_at.take() {
                sender.stop_at(at);
            }
            sender.route(messages, std::mem::take(is_urgent), &mut context, shipments);
        }
        self.receiver.route(messages, (view.state, view.setup), &mut common, shipments);
    }

    pub fn invariants(&self) -> Invariants {
        self.sender.as_ref().map_or(Ok(()), Sender::invariants)
    }
}

/// Returns the acceptor in the same member as a leader. The members of an epoch that the host has left are unknown.
fn acceptor_of(id: Id, leader: &leader::State, view: View<'_>) -> Option<Id> {
    let membership = view.membership();
    if membership.epoch.number != leader.epoch().number {
        return None;
    }
    let role = membership.active().find(|role| role.party == Party::of(id))?;
    membership.acceptors().find(|acceptor| acceptor.member == role.member)?.party.id()
}

fn new_sender(leader: &leader::State, setup: &Setup, view: View<'_>) -> Sender {
    let settings = Settings {
        live: Window::of(setup.capacities.open_bytes),
        bulk: Window::of(setup.limits.under_way()),
        acceptor_lag: view.limit(ACCEPTOR_LAG),
        follower_lag: view.limit(FOLLOWER_LAG),
        joined_bytes: view.limit(JOINED_BYTES),
        ranges: view.limit(RANGES),
        patience: view.limit(PATIENCE),
    };
    Sender::new(view.me.id(), (leader, setup), |id| acceptor_of(id, leader, view), settings)
}

fn new_thrift(leader: &leader::State, setup: &Setup, view: View<'_>) -> Thrift {
    let acceptors = setup.members.acceptors();
    let (_, quorum) = setup.members.quorums().sizes(acceptors.len());
    Thrift::new(acceptors.iter().copied(), acceptor_of(view.me.id(), leader, view), quorum)
}
