//! All that the actor and the services want done, until the next commit. The outbox does no IO.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use stateright::actor::{self, Id};

use super::handshake::Handshake;
use super::view::View;
use crate::env::buggify::{Limit, Site};
use crate::env::counters::Counters;
use crate::membership::party::Party;
use crate::paxos::{Command, CommandRef, Invariants, Message, Record, Storage, Timer, holds};
use crate::status::{Report, StatusRequest};
use crate::storage::snapshots::Transfer;
use crate::wire::gossip::GossipMessage;
use crate::wire::notice::Notice;
use crate::wire::reference::Reference;

/// Above these numbers, a turn commits before it handles the next datagram. A datagram may contain tens of thousands of
/// short requests, or ask for a megabyte, so the answers take more memory than the questions.
const MAX_MESSAGES: Limit = Limit::new(16 * 1024, Site::SmallOutbox, 2);
const MAX_PARCELS: Limit = Limit::new(256, Site::SmallOutbox, 1);

/// The cause of one step of the actor.
#[derive(Debug)]
pub enum Input<'a> {
    /// A message that the actor [admits](super::HostedActor::admits) from this sender, or a snapshot that was fetched.
    Message(Id, Message),
    /// Requests of a client, which still lie in their datagram.
    Requests(Id, &'a [CommandRef<'a>]),
    /// A command that a leader submits by itself.
    Own(Command),
    Timer(Timer),
}

pub type Effect = actor::Command<Message, Timer, (), Storage>;

/// The contents of a frame that is no part of the protocol. It gets its header only once the records are durable.
#[derive(Debug, PartialEq)]
pub enum Parcel {
    StatusRequest(StatusRequest),
    Report(Report),
    Handshake(Handshake),
    Gossip(GossipMessage),
    /// A gossip message that takes the way of the protocol's messages, to try it out.
    Probe(GossipMessage),
    Notice(Party, Notice),
    Transfer(Transfer),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum To {
    Id(Id),
    /// The source of a datagram whose sender may be unknown.
    Address(SocketAddr),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimerOrder {
    /// The timer runs out after a random time from this range, whatever was set before. Slow disks may extend it.
    Set(Range<Duration>),
    /// The timer runs out after this time, whatever was set before.
    SetExactly(Duration),
    /// The timer runs out after this time, unless it is running.
    Start(Duration),
    Cancel,
}

/// The counts that only metrics show. [`Counters`] cannot grow, because programs and older clients know its fields.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    /// The number of times that something was dropped because its sender had used up its share.
    pub beyond_share: u64,
}

#[derive(Debug, Default)]
pub struct Outbox {
    /// The inputs that services have submitted. The actor gets them before the next datagram.
    pub inputs: VecDeque<Input<'static>>,
    pub records: Vec<Record>,
    /// True if the journal must grow by an entry that says nothing.
    pub marks_start: bool,
    /// The duration of a sync that a service has made in the journal's folder.
    pub synced: Option<Duration>,
    pub messages: Vec<(Id, Message)>,
    pub references: Vec<(Id, Reference)>,
    /// True if no message may be delayed beyond this commit.
    pub is_urgent: bool,
    pub parcels: Vec<(To, Parcel)>,
    /// The last change of each timer. A turn may set the same timer many times, once for each message.
    pub timers: BTreeMap<Timer, TimerOrder>,
    pub counters: Arc<Counters>,
    pub tally: Tally,
}

impl Outbox {
    /// Adds the effects of a step.
    #[inline]
    pub fn add(&mut self, effects: impl IntoIterator<Item = Effect>) {
        for effect in effects {
            match effect {
                // Each snapshot has its own file, and is already durable.
                Effect::Save(Storage(records)) => self
                    .records
                    .extend(records.into_iter().filter(|it| !matches!(it, Record::Snapshot(_)))),
                Effect::Send(to, message) => self.messages.push((to, message)),
                Effect::SetTimer(it, after) => drop(self.timers.insert(it, TimerOrder::Set(after))),
                Effect::CancelTimer(it) => drop(self.timers.insert(it, TimerOrder::Cancel)),
                // The protocol makes no random choices.
                Effect::ChooseRandom(..) => {}
            }
        }
    }

    pub fn submit(&mut self, input: Input<'static>) {
        self.inputs.push_back(input);
    }

    pub fn send(&mut self, to: Id, parcel: Parcel) {
        self.parcels.push((To::Id(to), parcel));
    }

    pub fn answer(&mut self, to: SocketAddr, parcel: Parcel) {
        self.parcels.push((To::Address(to), parcel));
    }

    /// Counts something that its sender must not send, or not yet.
    pub fn reject(&self, from: Party, what: &impl Debug) {
        tracing::debug!(%from, ?what, "rejected");
        self.counters.rejected.add(1);
    }

    /// Turns the timers whose duration is zero into inputs.
    pub fn fire_immediate_timers(&mut self) {
        let is_immediate =
            |_: &Timer, it: &mut _| matches!(it, TimerOrder::Set(after) if after.end.is_zero());
        let immediate = self.timers.extract_if(.., is_immediate);
        self.inputs.extend(immediate.map(|(timer, _)| Input::Timer(timer)));
    }

    #[inline]
    pub fn is_full(&self, view: View<'_>) -> bool {
        self.messages.len() > view.limit(MAX_MESSAGES)
            || self.parcels.len() > view.limit(MAX_PARCELS)
    }

    /// Checks that a turn has left nothing behind, because nothing would cause the next turn.
    pub fn invariants(&self) -> Invariants {
        holds(self.inputs.is_empty(), "an input is left for the next turn")?;
        let is_committed = self.is_empty() && self.references.is_empty() && !self.marks_start;
        holds(is_committed, "an effect is left for the next turn")
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
            && self.messages.is_empty()
            && self.parcels.is_empty()
            && self.timers.is_empty()
    }
}
