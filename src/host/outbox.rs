//! Collects what the Paxos actor and the services (such as gossip) want done: records to save, messages to send, and timers
//! to set.
//!
//! The outbox does no I/O. The host carries out its contents in batches, so that many inputs share one disk sync.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use stateright::actor::{self, Id};
use synod_paxos::{
    Command, CommandRef, Instance, Invariants, Message, Record, Storage, Timer, holds,
};

use super::membership::handshake::Handshake;
use super::view::View;
use crate::env::buggify::{Limit, Site};
use crate::env::counters::Counters;
use crate::membership::party::Party;
use crate::status::{Report, StatusRequest};
use crate::storage::snapshots::Transfer;
use crate::wire::gossip::GossipMessage;
use crate::wire::introduction::Introduction;
use crate::wire::log::LogMessage;
use crate::wire::notice::Notice;
use crate::wire::receipt::Receipt;

/// If more Paxos messages and receipts than this are queued, the host sends them before it handles the next datagram.
/// Otherwise memory could run out: one datagram may contain tens of thousands of requests.
const MAX_MESSAGES: Limit = Limit::new(16 * 1024, Site::SmallOutbox, 2);
/// The same limit for messages outside Paxos. It is lower because one datagram may ask for a megabyte of them.
const MAX_PARCELS: Limit = Limit::new(256, Site::SmallOutbox, 1);

/// An event for the Paxos actor to handle.
#[derive(Debug)]
pub enum Input<'a> {
    /// A received message and its sender, who must be [allowed](super::HostedActor::admits) to send it. A snapshot that was
    /// fetched from a peer also reaches the actor in this form.
    Message(Id, Message),
    /// Requests of a client. They borrow their bytes from the datagram.
    Requests(Id, &'a [CommandRef<'a>]),
    /// A command that this leader has generated itself, such as a change of membership. No client has sent it.
    Own(Command),
    Timer(Timer),
}

pub type Effect = actor::Command<Message, Timer, (), Storage>;

/// An outgoing message that is not part of Paxos, such as gossip or a status report. Paxos uses [`Message`].
#[derive(Debug, PartialEq)]
pub enum Parcel {
    StatusRequest(StatusRequest),
    Report(Report),
    Handshake(Handshake),
    /// A handshake that refuses the journal of this role. It goes to where the role has called from, because a copy of a
    /// member runs at another address than the member.
    Refusal(Id, Handshake),
    Gossip(GossipMessage),
    Notice(Party, Notice),
    Introduction(Introduction),
    Transfer(Transfer),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum To {
    Id(Id),
    /// For answers to senders that are not in the membership.
    Origin(Origin),
}

/// Where a frame has come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    pub address: SocketAddr,
    pub channel: u16,
}

impl From<SocketAddr> for Origin {
    fn from(address: SocketAddr) -> Self {
        Origin { address, channel: 0 }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimerOrder {
    /// Restarts the timer with a random duration from this range. The host extends the duration if disks are slow.
    Set(Range<Duration>),
    /// Starts the timer with this duration, unless it is already running.
    Start(Duration),
    Cancel,
}

/// The messages of the log that leave at the next commit. Those in one list keep their order.
#[derive(Debug, Default)]
pub struct Shipments {
    /// New proposals, and all answers.
    pub live: Vec<(Id, LogMessage)>,
    /// What must not delay those: chosen decrees, and missed proposals.
    pub bulk: Vec<(Id, LogMessage)>,
}

impl Shipments {
    pub fn is_empty(&self) -> bool {
        self.live.is_empty() && self.bulk.is_empty()
    }
}

/// Counters of a leader's clients, for the metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    /// How often a client's requests were dropped because the client had used up its fair share of the leader's
    /// capacity.
    pub beyond_share: u64,
    /// How many requests this leader has refused because it had no time for them.
    pub refused: u64,
}

#[derive(Debug, Default)]
pub struct Outbox {
    /// The inputs that services have queued for the Paxos actor. The actor handles them before the next datagram.
    pub inputs: VecDeque<Input<'static>>,
    pub records: Vec<Record>,
    /// True if an empty entry must be appended to the journal, to record that this leader or acceptor has started. With
    /// that entry, peers can distinguish the journal from any copy that was made before the start.
    pub marks_start: bool,
    /// The duration of a disk sync that a service has made outside the journal. It counts toward the disk's latency.
    pub synced: Option<Duration>,
    pub messages: Vec<(Id, Message)>,
    pub shipments: Shipments,
    pub receipts: Vec<(Id, Receipt)>,
    /// True if no peer may lag after the next commit.
    pub is_urgent: bool,
    /// The position at which the followers are asked for a digest.
    pub digest_at: Option<Instance>,
    pub parcels: Vec<(To, Parcel)>,
    /// The latest instruction for each timer. If a timer is set several times before the outbox is emptied, only the
    /// last one counts.
    pub timers: BTreeMap<Timer, TimerOrder>,
    pub counters: Arc<Counters>,
    pub tally: Tally,
    /// The number of reads that this leader has answered since its start.
    pub answered_reads: u64,
}

impl Outbox {
    /// Queues the writes, messages and timer changes that the Paxos actor has produced.
    #[inline]
    pub fn add(&mut self, effects: impl IntoIterator<Item = Effect>) {
        for effect in effects {
            match effect {
                Effect::Save(Storage(records)) => {
                    // A snapshot and its state machine have their own files, which are already durable.
                    let is_for_journal = |record: &Record| {
                        !matches!(record, Record::Snapshot(_) | Record::Machine(_))
                    };
                    self.records.extend(records.into_iter().filter(is_for_journal));
                }
                Effect::Send(to, message) => self.messages.push((to, message)),
                // This timer makes a leader go on applying committed commands. Do not restart it if it is running: if each
                // message did, the timer of a busy leader would never fire.
                Effect::SetTimer(Timer::Apply, after) => {
                    self.timers.insert(Timer::Apply, TimerOrder::Start(after.start));
                }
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

    pub fn answer(&mut self, to: impl Into<Origin>, parcel: Parcel) {
        self.parcels.push((To::Origin(to.into()), parcel));
    }

    /// Counts and logs a received message that is dropped because its sender is not allowed to send it now.
    pub fn reject(&self, from: Party, what: &impl Debug) {
        tracing::debug!(%from, ?what, "rejected");
        self.counters.rejected.add(1);
    }

    /// Fires the timers that were set with a duration of zero, by queueing them as inputs for the Paxos actor.
    pub fn fire_immediate_timers(&mut self) {
        let is_immediate = |_: &Timer, order: &mut _| matches!(order, TimerOrder::Set(after) if after.end.is_zero());
        let immediate = self.timers.extract_if(.., is_immediate);
        self.inputs.extend(immediate.map(|(timer, _)| Input::Timer(timer)));
    }

    #[inline]
    pub fn is_full(&self, view: View<'_>) -> bool {
        self.messages.len() + self.receipts.len() > view.limit(MAX_MESSAGES)
            || self.parcels.len() > view.limit(MAX_PARCELS)
    }

    /// Checks that the outbox is empty after a turn. Anything left could wait for ever, because
    /// it does not wake the host.
    pub fn invariants(&self) -> Invariants {
        holds(self.inputs.is_empty(), "an input is left for the next turn")?;
        let is_committed = self.is_empty() && self.shipments.is_empty() && !self.marks_start;
        holds(is_committed, "an effect is left for the next turn")
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
            && self.messages.is_empty()
            && self.receipts.is_empty()
            && self.parcels.is_empty()
            && self.timers.is_empty()
    }
}
