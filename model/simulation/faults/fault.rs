//! The kinds of faults, and the moments at which they can aim.

use std::fmt;
use std::time::Duration;

use synod_paxos::Message;

use crate::model::lab::chaos::plan::Mistake;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::disk::Flakiness;
use crate::model::simulation::cluster::endpoint::messages_in;
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::links::{Link, Noise};
use crate::model::simulation::cluster::turn::Turn;
use crate::storage::snapshots::Transfer;
use crate::wire::Kind;

/// A fault of a simulated run. Members are numbered as in the file of all machines.
#[derive(Clone, Debug)]
pub enum Fault {
    /// Kills a member's process after its disk has handled this number of further system calls.
    Kill(usize, usize),
    /// Shuts a member down in good order.
    Stop(usize),
    /// Cuts the power of these members. They may lose any part of their unsynced data.
    Power(Vec<usize>),
    /// Cuts the power of these members for an instant.
    Reboot(Vec<usize>),
    /// Restarts a member, and kills the new process too, after this number of system calls.
    KillInStart(usize, usize),
    Pause(usize),
    /// Lets these links lose this percentage of their datagrams.
    Cut(Vec<Link>, u32),
    Noise(Noise),
    /// Sends this number of random datagrams to each role of a member, all at the same time.
    Flood(usize, usize),
    /// Sets the time that each sync of a member takes.
    Slow(usize, Duration),
    /// No sync of any disk returns before the fault ends.
    Stall,
    Full(usize),
    /// The disk of a member has room for everything but snapshots.
    NoSnapshots(usize),
    /// The next sync of each disk of a member fails.
    Fail(usize),
    /// Some system calls on the disks of a member fail, and others succeed.
    Flaky(usize, Flakiness),
    /// Damages a journal of a member that is down: flips a bit, or cuts or deletes a file. An operator then restores it.
    DamageJournal(usize),
    /// Flips a bit in a snapshot file of a member, for good.
    DamageSnapshot(usize),
    /// An operator starts a second process of a running member.
    Twice(usize),
    Mistake(usize, Mistake),
    /// A member would start without the newest version of the state machine.
    OldProgram(usize),
    /// An operator restarts a member with a program that lacks the newest version of the state machine.
    RollBack(usize),
    /// All keys are replaced, on one machine after the other.
    RotateKeys,
    /// The state machine of a member fails at every put, until an operator restarts the member.
    Panics(usize),
    /// The wall clock of a member is ahead by this many milliseconds.
    Step(usize, i64),
}

impl Fault {
    pub fn kind(&self) -> &'static str {
        match self {
            Fault::Kill(..) | Fault::Stop(_) => "processes killed or stopped",
            Fault::KillInStart(..) => "processes killed while they start",
            Fault::Power(_) | Fault::Reboot(_) => "power cuts",
            Fault::Pause(_) => "processes paused",
            Fault::Cut(..) => "links cut",
            Fault::Noise(_) => "noise on all links",
            Fault::Flood(..) => "floods of noise",
            Fault::Slow(..) => "disks slow for a while",
            Fault::Stall => "all disks stalled",
            Fault::Full(_) | Fault::NoSnapshots(_) | Fault::Fail(_) => "disks full or failing",
            Fault::Flaky(..) => "flaky disks",
            Fault::DamageJournal(_) => "damaged journals",
            Fault::DamageSnapshot(_) => "damaged snapshots",
            Fault::Twice(_) | Fault::Mistake(..) => "operators' mistakes",
            Fault::OldProgram(_) | Fault::RollBack(_) => "old programs",
            Fault::RotateKeys => "changes of keys",
            Fault::Panics(_) => "panics at one member",
            Fault::Step(..) => "clocks that jump",
        }
    }

    /// Returns true if the member must refuse to start with its files or its options.
    pub fn is_mistake(&self) -> bool {
        matches!(self, Fault::Mistake(..) | Fault::DamageJournal(_))
    }

    /// Returns the same fault with the members 0 and `member` exchanged.
    pub(super) fn aimed_at(&self, member: usize) -> Fault {
        let aim = |other: usize| match other {
            0 => member,
            _ if other == member => 0,
            _ => other,
        };
        match self {
            Fault::Kill(own, calls) => Fault::Kill(aim(*own), *calls),
            Fault::Stop(own) => Fault::Stop(aim(*own)),
            Fault::Power(all) => Fault::Power(all.iter().copied().map(aim).collect()),
            Fault::Reboot(all) => Fault::Reboot(all.iter().copied().map(aim).collect()),
            Fault::KillInStart(own, calls) => Fault::KillInStart(aim(*own), *calls),
            Fault::Pause(own) => Fault::Pause(aim(*own)),
            Fault::Cut(links, percent) => Fault::Cut(
                links.iter().map(|(from, to)| (aim(*from), aim(*to))).collect(),
                *percent,
            ),
            Fault::Slow(own, sync) => Fault::Slow(aim(*own), *sync),
            Fault::Full(own) => Fault::Full(aim(*own)),
            Fault::NoSnapshots(own) => Fault::NoSnapshots(aim(*own)),
            Fault::DamageSnapshot(own) => Fault::DamageSnapshot(aim(*own)),
            Fault::RollBack(own) => Fault::RollBack(aim(*own)),
            Fault::Panics(own) => Fault::Panics(aim(*own)),
            other => other.clone(),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Planned {
    pub at: Time,
    /// After this time the fault is undone, and a member that it has brought down starts again.
    pub lasts: Duration,
    pub fault: Fault,
    /// The fault waits for this moment, and then hits the member that has it in place of member 0.
    pub trigger: Option<Moment>,
    /// True if the fault outlasts its time, until the other members have served the last requests.
    pub stays: bool,
}

impl Planned {
    pub fn new(at: Time, lasts: Duration, fault: Fault) -> Self {
        Planned { at, lasts, fault, trigger: None, stays: false }
    }

    pub fn ends_at(&self) -> Time {
        self.at + self.lasts
    }
}

impl fmt::Display for Planned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Planned { at, lasts, fault, .. } = self;
        write!(f, "{:.3} s, for {:.3} s: {fault:?}", at.as_secs_f64(), lasts.as_secs_f64())
    }
}

/// A moment of a role. Most are over too quickly for a fault at a random time to hit them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    Campaign,
    /// A leader has become primary.
    Election,
    /// A leader is primary.
    Leading,
    /// A leader is being asked to take over.
    Handover,
    Promise,
    /// A primary has proposed something that is not chosen yet.
    Proposal,
    /// A primary has taken a read.
    Read,
    /// A primary has answered a client's first read. A tool takes that answer as proof that the leader knows the whole log.
    Confirmation,
    /// A leader has learned a decree.
    Choice,
    /// A leader's snapshot has become durable.
    Snapshot,
    Trim,
    /// A role has entered another epoch.
    Epoch,
    /// A new version has become active in a leader's state machine.
    Activation,
    /// A leader has sent a chunk of a snapshot to another leader.
    Chunk,
    /// A role has sent a frame of this kind to another member.
    Frame(Kind),
    /// A role has sent a frame of this kind to a client.
    Answer(Kind),
}

impl Moment {
    pub const ALL: [Moment; 11] = {
        use Moment::*;
        [
            Campaign, Election, Leading, Handover, Promise, Proposal, Read, Choice, Snapshot, Trim,
            Epoch,
        ]
    };

    /// The moments that come only now and then, in the middle of an exchange with several steps.
    pub const RARE: [Moment; 10] = [
        Moment::Handover,
        Moment::Snapshot,
        Moment::Trim,
        Moment::Epoch,
        Moment::Frame(Kind::Transfer),
        Moment::Frame(Kind::Handshake),
        Moment::Frame(Kind::Gossip),
        Moment::Answer(Kind::Transfer),
        Moment::Answer(Kind::Gossip),
        Moment::Answer(Kind::Report),
    ];

    /// Returns the member that has this moment with this turn, if any.
    pub(super) fn member_in(self, cluster: &Cluster, turn: &Turn) -> Option<usize> {
        let Turn { before, after, .. } = turn;
        let is_now = match self {
            Moment::Handover => {
                let successor = turn.traffic.successor?;
                let mut roles = cluster.listed_roles();
                let role = roles.find(|role| role.me().is_some_and(|me| me.id() == successor))?;
                return Some(cluster.member_at(role.place));
            }
            Moment::Campaign => before.round < after.round,
            Moment::Election => before.leads.is_none() && after.leads.is_some(),
            Moment::Leading => after.leads.is_some(),
            Moment::Promise => before.promised < after.promised,
            Moment::Proposal => before.open < after.open,
            Moment::Read => before.reads < after.reads,
            Moment::Confirmation => {
                let is_first_read = |message: &Message| {
                    matches!(message, Message::Reply { id, .. } | Message::Refused { id, .. }
                        if id.is_read() && id.sequence == 0)
                };
                before.reads > after.reads
                    && messages_in(cluster.sending()).iter().any(is_first_read)
            }
            Moment::Choice => before.chosen < after.chosen,
            Moment::Snapshot => before.kept < after.kept,
            Moment::Trim => before.trimmed < after.trimmed,
            Moment::Epoch => before.epoch < after.epoch,
            Moment::Activation => before.version < after.version,
            Moment::Chunk => {
                let is_chunk = |transfer: &Transfer| matches!(transfer, Transfer::Chunk { .. });
                cluster.is_sending(Kind::Transfer, false)
                    && messages_in(cluster.sending()).iter().any(is_chunk)
            }
            Moment::Frame(kind) => cluster.is_sending(kind, false),
            Moment::Answer(kind) => cluster.is_sending(kind, true),
        };
        is_now.then(|| cluster.member_at(turn.place))
    }
}
