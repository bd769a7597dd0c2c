//! Collects what the actor and the services want done: records to save, frames to send, and timers to set.
//!
//! The outbox does no I/O. The host empties it in a commit, so that many steps share one sync of the journal.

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

/// If the outbox has more messages or parcels, the host commits before it handles the next datagram. Otherwise memory
/// could run out: one datagram may contain tens of thousands of requests, or ask for a megabyte.
const MAX_MESSAGES: Limit = Limit::new(16 * 1024, Site::SmallOutbox, 2);
const MAX_PARCELS: Limit = Limit::new(256, Site::SmallOutbox, 1);

/// The cause of one step of the actor.
#[derive(Debug)]
pub enum Input<'a> {
    /// A message that the actor [admits](super::HostedActor::admits) from this sender, or a snapshot that was fetched.
    Message(Id, Message),
    /// Requests of a client. They borrow their bytes from the datagram.
    Requests(Id, &'a [CommandRef<'a>]),
    /// A command that comes from this leader's own services, and not from a client.
    Own(Command),
    Timer(Timer),
}

pub type Effect = actor::Command<Message, Timer, (), Storage>;

/// The contents of a frame that a service sends. Unlike a [`Message`], it is no part of the consensus protocol.
#[derive(Debug, PartialEq)]
pub enum Parcel {
    StatusRequest(StatusRequest),
    Report(Report),
    Handshake(Handshake),
    Gossip(GossipMessage),
    /// A gossip message that is sent from the same socket as the protocol's messages, to test whether those would arrive.
    Probe(GossipMessage),
    Notice(Party, Notice),
    Transfer(Transfer),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum To {
    Id(Id),
    /// The source address of a received datagram, for answers to senders that are not in the membership.
    Address(SocketAddr),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimerOrder {
    /// Restarts the timer with a random duration from this range. Slow disks may extend it.
    Set(Range<Duration>),
    /// Restarts the timer with this duration.
    SetExactly(Duration),
    /// Starts the timer with this duration, unless it is already running.
    Start(Duration),
    Cancel,
}

/// Further counters for the metrics. They cannot be fields of [`Counters`], whose format is released.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    /// The number of times that a client's requests were dropped because it had used up its fair share.
    pub beyond_share: u64,
}

#[derive(Debug, Default)]
pub struct Outbox {
    /// The inputs that services have submitted. The actor gets them before the next datagram.
    pub inputs: VecDeque<Input<'static>>,
    pub records: Vec<Record>,
    /// True if an empty entry must be added to the journal. Peers then notice a copy of the journal from before this start.
    pub marks_start: bool,
    /// The duration of a sync that a service has made on the journal's disk. It counts toward the disk's latency.
    pub synced: Option<Duration>,
    pub messages: Vec<(Id, Message)>,
    pub references: Vec<(Id, Reference)>,
    /// True if the messages that were held back to save traffic must be sent in this commit too.
    pub is_urgent: bool,
    pub parcels: Vec<(To, Parcel)>,
    /// The last order for each timer. A turn may set the same timer many times, and only the last counts.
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
                Effect::Save(Storage(records)) => {
                    // A snapshot does not go into the journal. It has its own file, which is already durable.
                    let is_for_journal = |record: &Record| !matches!(record, Record::Snapshot(_));
                    self.records.extend(records.into_iter().filter(is_for_journal));
                }
                Effect::Send(to, message) => self.messages.push((to, message)),
                Effect::SetTimer(timer, after) => {
                    self.timers.insert(timer, TimerOrder::Set(after));
                }
                Effect::CancelTimer(timer) => {
                    self.timers.insert(timer, TimerOrder::Cancel);
                }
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

    /// Counts and logs a received message that is dropped, because its sender must not send it, or not yet.
    pub fn reject(&self, from: Party, what: &impl Debug) {
        tracing::debug!(%from, ?what, "rejected");
        self.counters.rejected.add(1);
    }

    /// Turns the timers whose duration is zero into inputs.
    pub fn fire_immediate_timers(&mut self) {
        let is_immediate = |_: &Timer, order: &mut _| matches!(order, TimerOrder::Set(after) if after.end.is_zero());
        let immediate = self.timers.extract_if(.., is_immediate);
        self.inputs.extend(immediate.map(|(timer, _)| Input::Timer(timer)));
    }

    #[inline]
    pub fn is_full(&self, view: View<'_>) -> bool {
        self.messages.len() > view.limit(MAX_MESSAGES)
            || self.parcels.len() > view.limit(MAX_PARCELS)
    }

    /// Checks that the outbox is empty after a turn. What is left in it could wait for ever, as it causes no turn.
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
