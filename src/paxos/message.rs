//! Ballots, instances, commands, votes, and the messages that carry them.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::block::{Block, BlockBuilder};
use super::epoch::Epoch;
use super::executor::Done;
use super::leader::snapshot::Snapshot;
use super::limits::PAGE;
use super::spans::places;
use super::term::Term;

/// The index of a leader among the cluster's leaders, counted from 0. Leaders are displayed as
/// `L1`, `L2` and so on.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct LeaderId(pub u16);

impl LeaderId {
    /// The place of a leader that is not a member in its epoch.
    pub(crate) const NOBODY: LeaderId = LeaderId(u16::MAX);
}

impl fmt::Display for LeaderId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "L{}", u32::from(self.0) + 1)
    }
}

/// A proposal number. Ballots are ordered by round and then by leader, so no two leaders ever use
/// the same ballot ("Paxos Made Simple", sections 2.2 and 2.5).
///
/// Round 0 belongs to no leader: [`Ballot::NONE`] is below every ballot that a leader can use.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot {
    /// The round, counted from 1. A leader uses a new round for each campaign.
    pub round: u32,
    /// The only leader that proposes under this ballot.
    pub leader: LeaderId,
}

impl Ballot {
    /// The ballot of an acceptor that has promised nothing yet, which is below every ballot that a
    /// leader can use.
    pub const NONE: Ballot = Ballot { round: 0, leader: LeaderId(0) };

    /// Returns the lowest ballot of `leader` that is above the ballot `seen` and in a later round
    /// than `used`.
    ///
    /// `used` is the last round that the leader has ever used, even before a restart, so no ballot
    /// is used twice. Returns `None` if there is no later round.
    pub fn next(leader: LeaderId, used: u32, seen: Ballot) -> Option<Ballot> {
        let round = used.checked_add(1)?.max(seen.round);
        let ballot = Ballot { round, leader };
        if ballot > seen {
            return Some(ballot);
        }
        Some(Ballot { round: round.checked_add(1)?, leader })
    }
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Ballot::NONE {
            return f.write_str("none");
        }
        write!(f, "{}.{}", self.round, self.leader)
    }
}

impl fmt::Debug for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A position in the replicated log, counted from 0. Paxos decides each instance independently.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Instance(pub u64);

impl Instance {
    /// The instance after this one.
    pub fn next(self) -> Instance {
        self.plus(1)
    }

    /// The instance that is `distance` instances after this one, or the last possible instance.
    pub fn plus(self, distance: u64) -> Instance {
        Instance(self.0.saturating_add(distance))
    }

    /// Pairs each item with an instance, in order, starting with this instance. A forged message may
    /// name the last possible instance, from which a range such as `first..` would overflow.
    pub fn number<T>(
        self,
        items: impl IntoIterator<Item = T>,
    ) -> impl Iterator<Item = (Instance, T)> {
        (0..).zip(items).map(move |(offset, item)| (self.plus(offset), item))
    }
}

impl fmt::Display for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The name of a client. Two clients must never have the same name.
///
/// Each leader keeps a session for each client. A session ends
/// [`Limits::lease`](super::Limits::lease) instances after the client's last command. A client can
/// open a session only within its first lease, which begins at the instance `lease_start`. An
/// expired session is never opened again, so none of its commands is applied a second time.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ClientId {
    /// The instance at which the client's first lease starts: the end of the log at the time when
    /// the client got its name, or an earlier instance.
    pub lease_start: Instance,
    /// Distinguishes clients that have the same `lease_start`. A running client chooses 128 random
    /// bits as its number.
    pub number: u128,
}

impl ClientId {
    /// A client whose lease starts at instance 0.
    pub const fn original(number: u128) -> Self {
        ClientId { lease_start: Instance(0), number }
    }
}

impl fmt::Display for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number {
            CLOCK => f.write_str("clock"),
            CLOSER => f.write_str("Close"),
            SUCCESSOR => f.write_str("takeover"),
            number => write!(f, "C{}", number.saturating_add(1)),
        }
    }
}

/// The name of a request. All copies of a request have the same name, whichever leader they are
/// sent to.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    /// The client that sent the request.
    pub client: ClientId,
    /// The number of this request among the requests of its client, counted from 0.
    pub sequence: u64,
}

/// A read needs no session, so its name has this in the place of a lease.
const NO_LEASE: Instance = Instance(u64::MAX);

impl RequestId {
    #[doc(hidden)]
    pub fn of_read(number: u128, sequence: u64) -> Self {
        RequestId { client: ClientId { lease_start: NO_LEASE, number }, sequence }
    }

    /// Whether the request is a read, which never enters the log.
    #[inline]
    pub fn is_read(&self) -> bool {
        self.client.lease_start == NO_LEASE
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_read() {
            write!(f, "{}#read{}", self.client, self.sequence)
        } else {
            write!(f, "{}#{}", self.client, self.sequence)
        }
    }
}

impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A client's command, which is applied only once.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Command {
    /// The request that carries this command.
    pub id: RequestId,
    /// The client has received the answers to all its requests below this sequence number, so
    /// leaders can forget these answers.
    pub acknowledged: u64,
    /// The input of the state machine, as a [`Payload`](crate::payload::Payload).
    #[serde(with = "crate::encoding::bytes")]
    pub payload: Arc<[u8]>,
}

/// The client number under which a primary activates a new version of the state machine. No other
/// client has this number.
const ACTIVATOR: u128 = u128::MAX;

/// The client number under which a primary proposes [ticks](super::log_time).
const CLOCK: u128 = u128::MAX - 1;

/// The client number under which a primary closes an [epoch](super::epoch).
const CLOSER: u128 = u128::MAX - 2;

/// The client number under which a primary proposes what the state machine says is due.
const ALARM: u128 = u128::MAX - 3;

/// The client number under which a new primary proposes its [takeover](super::term).
const SUCCESSOR: u128 = u128::MAX - 4;

/// A read acknowledges nothing. With this number in that field, it is [local](super::leader::local_reads).
const LOCAL: u64 = 1;

/// With this number, a follower asks another one to relay a local read. A higher one is the time of a read.
const RELAYED: u64 = 2;

/// With this bit in the sequence number of a tick, the lower bits are a [stamp](super::log_time::Stamp), or zero to end
/// the stamps.
const STAMPED: u64 = 1 << 62;

impl Command {
    /// A read that the leader which gets it answers from its own state. Without a query, the answer only names the end
    /// of the log.
    #[doc(hidden)]
    pub fn local_read(id: RequestId, query: &[u8]) -> Self {
        Command { id, acknowledged: LOCAL, payload: query.into() }
    }

    /// Asks another follower to name the end of the log for a local read.
    #[doc(hidden)]
    pub fn relayed_read(id: RequestId) -> Self {
        Command { id, acknowledged: RELAYED, payload: [].into() }
    }

    /// A tick with this time, in milliseconds since 1970. The log ends at `end`.
    #[doc(hidden)]
    pub fn tick(time: u64, end: Instance) -> Self {
        Command::own(CLOCK, end, &time.to_le_bytes())
    }

    /// Adds the time of the timers to a tick; `None` if no timer is left.
    #[doc(hidden)]
    pub fn stamped(self, time: Option<u64>) -> Self {
        let sequence = STAMPED | time.unwrap_or(0);
        Command { id: RequestId { sequence, ..self.id }, acknowledged: sequence, ..self }
    }

    /// The command that activates a version of the state machine. The log ends at `end`.
    pub fn activate(version: u32, end: Instance) -> Self {
        Command::own(ACTIVATOR, end, &version.to_le_bytes())
    }

    /// The Close with this encoded [`Roster`](super::Roster). The log ends at `end`.
    #[doc(hidden)]
    pub fn close(roster: &[u8], end: Instance) -> Self {
        Command::own(CLOSER, end, roster)
    }

    /// A command that is [due](super::StateMachine::due). The log ends at `end`.
    #[doc(hidden)]
    pub fn due(payload: &[u8], end: Instance) -> Self {
        Command::own(ALARM, end, payload)
    }

    /// The command that tells the state machine of the [election](super::StateMachine::elected) under this ballot. The
    /// log ends at `end`.
    #[doc(hidden)]
    pub fn elected(payload: &[u8], ballot: Ballot, end: Instance) -> Self {
        Command::own(ALARM, end, payload).under(ballot)
    }

    /// The command with which this [term](super::term) begins. The log ends at `end`.
    #[doc(hidden)]
    pub fn takeover(term: Term, end: Instance) -> Self {
        Command::own(SUCCESSOR, end, &term.encode()).under(term.ballot())
    }

    /// Gives the command a name that no command of another ballot has.
    fn under(self, ballot: Ballot) -> Self {
        let sequence = 1 << 48 | u64::from(ballot.round) << 16 | u64::from(ballot.leader.0);
        Command { id: RequestId { sequence, ..self.id }, acknowledged: sequence, ..self }
    }

    fn own(number: u128, lease_start: Instance, payload: &[u8]) -> Self {
        let client = ClientId { lease_start, number };
        Command { id: RequestId { client, sequence: 0 }, acknowledged: 0, payload: payload.into() }
    }

    #[inline]
    #[doc(hidden)]
    pub fn view(&self) -> CommandRef<'_> {
        CommandRef { id: self.id, acknowledged: self.acknowledged, payload: &self.payload }
    }
}

/// A [`Command`] whose payload is borrowed, usually from a [`Block`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandRef<'a> {
    pub id: RequestId,
    pub acknowledged: u64,
    pub payload: &'a [u8],
}

impl CommandRef<'_> {
    /// Whether only a primary may submit this command.
    #[inline]
    pub fn is_reserved(&self) -> bool {
        matches!(self.id.client.number, SUCCESSOR | ALARM | CLOSER | CLOCK | ACTIVATOR)
    }

    #[inline]
    pub fn is_close(&self) -> bool {
        self.id.client.number == CLOSER
    }

    #[inline]
    pub fn is_local_read(&self) -> bool {
        self.id.is_read() && matches!(self.acknowledged, LOCAL | RELAYED)
    }

    pub fn is_relayed_read(&self) -> bool {
        self.id.is_read() && self.acknowledged == RELAYED
    }

    /// True for a local read that wants only the end of the log, and nothing of the state machine.
    #[inline]
    pub fn asks_only_index(&self) -> bool {
        self.is_local_read() && self.payload.is_empty()
    }

    /// Gives a client's read the cluster's time, in milliseconds since 1970. A local read stays as it is.
    pub fn read_at(self, millis: u64) -> Self {
        if self.is_local_read() {
            return self;
        }
        CommandRef { acknowledged: millis.max(RELAYED + 1), ..self }
    }

    /// Returns the time that [`read_at`](Self::read_at) has given to a read, or else 0.
    pub fn read_time(&self) -> u64 {
        if self.acknowledged > RELAYED { self.acknowledged } else { 0 }
    }

    /// False for ticks, takeovers and Closes, which only the executor reads.
    pub fn is_for_machine(&self) -> bool {
        !matches!(self.id.client.number, SUCCESSOR | CLOSER | CLOCK)
    }

    /// Returns the term of a takeover; `None` for all other commands.
    #[inline]
    pub fn takes_over(&self) -> Option<Term> {
        if self.id.client.number != SUCCESSOR {
            return None;
        }
        Term::decode(self.payload).map(|(term, _)| term)
    }

    pub fn to_command(self) -> Command {
        Command { id: self.id, acknowledged: self.acknowledged, payload: self.payload.into() }
    }

    /// The version of the state machine that this command activates; `None` for all other commands.
    #[inline]
    pub fn activates(&self) -> Option<u32> {
        let version = || self.payload.try_into().map_or(0, u32::from_le_bytes);
        (self.id.client.number == ACTIVATOR).then(version)
    }

    /// The time of a tick; `None` for all other commands.
    #[inline]
    pub fn time(&self) -> Option<u64> {
        let time = || self.payload.try_into().map_or(0, u64::from_le_bytes);
        (self.id.client.number == CLOCK).then(time)
    }

    /// Returns what [`Command::stamped`] has added to a tick; `None` for a plain tick.
    pub(crate) fn stamp(&self) -> Option<Option<u64>> {
        let time = self.id.sequence.checked_sub(STAMPED)?;
        Some((time > 0).then_some(time))
    }
}

/// A borrowed [`Decree`]; `None` is the no-op.
pub type DecreeRef<'a> = Option<CommandRef<'a>>;

/// The [size](Decree::size) of a decree without its payload. The places of snapshots and the digests
/// of histories depend on it, so it never changes.
pub(super) const DECREE: usize = 54;

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.id, f)
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.id, f)
    }
}

/// The value that is chosen in an instance.
///
/// The no-op is not a command: no client can send it, and no payload is equal to it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Decree {
    /// The no-op, which fills a gap and changes nothing.
    Noop,
    /// A client's command.
    Command(Command),
}

impl Decree {
    /// The command, unless this is the no-op.
    pub fn command(&self) -> Option<&Command> {
        match self {
            Decree::Noop => None,
            Decree::Command(command) => Some(command),
        }
    }

    /// An upper bound on the encoded size, in bytes.
    pub fn size(&self) -> usize {
        Decree::size_of(self.view())
    }

    #[inline]
    #[doc(hidden)]
    pub fn size_of(decree: DecreeRef<'_>) -> usize {
        DECREE + decree.map_or(0, |command| command.payload.len())
    }

    #[inline]
    #[doc(hidden)]
    pub fn view(&self) -> DecreeRef<'_> {
        self.command().map(Command::view)
    }

    /// The decree as users see it. What does not reach their state machine is a no-op.
    #[doc(hidden)]
    pub fn shown(decree: DecreeRef<'_>) -> Self {
        Decree::copy_of(decree.filter(CommandRef::is_for_machine))
    }

    #[doc(hidden)]
    pub fn copy_of(decree: DecreeRef<'_>) -> Self {
        decree.map_or(Decree::Noop, |command| Decree::Command(command.to_command()))
    }
}

impl fmt::Display for Decree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Decree::Noop => f.write_str("no-op"),
            Decree::Command(command) => command.fmt(f),
        }
    }
}

impl fmt::Debug for Decree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// An acceptor's vote for a decree, in one instance and under one ballot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Vote {
    /// The instance in which the acceptor has voted.
    pub instance: Instance,
    /// The ballot under which the vote was cast.
    pub ballot: Ballot,
    /// The decree for which the acceptor has voted.
    pub decree: Decree,
}

/// Decrees for consecutive instances under one ballot. One message can propose a whole batch, or
/// report the votes for it. A message with a batch means the same as a separate message for each
/// decree.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Batch {
    pub ballot: Ballot,
    /// The instance of the first decree.
    pub first: Instance,
    /// The decrees, of which there is at least one.
    pub decrees: Block,
}

impl Batch {
    pub fn of(Vote { instance, ballot, decree }: Vote) -> Self {
        Batch { ballot, first: instance, decrees: Block::from_iter([decree]) }
    }

    pub fn end(&self) -> Instance {
        self.first.plus(self.decrees.len() as u64)
    }

    pub fn instances(&self) -> Range<Instance> {
        self.first..self.end()
    }

    /// The part of this batch that is within these instances; `None` if there is no such part.
    pub fn part(&self, within: Range<Instance>) -> Option<Batch> {
        let decrees = self.decrees.slice(places(self.first, &within));
        let batch = Batch { ballot: self.ballot, first: self.first.max(within.start), decrees };
        Some(batch).filter(|batch| !batch.decrees.is_empty())
    }

    fn proposals(&self) -> impl Iterator<Item = (Instance, Decree)> {
        self.first.number(self.decrees.decrees())
    }

    /// Returns one vote for each decree, in order.
    pub fn votes(&self) -> impl Iterator<Item = Vote> {
        let ballot = self.ballot;
        self.proposals().map(move |(instance, decree)| Vote { instance, ballot, decree })
    }

    /// Whether the batch has decrees and all its instances are below `end`.
    pub(super) fn is_within(&self, end: u64) -> bool {
        let room = end.saturating_sub(self.first.0);
        !self.decrees.is_empty() && self.decrees.len() as u64 <= room
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.ballot.fmt(f)?;
        let separators = [" "].into_iter().chain(std::iter::repeat(", "));
        self.proposals().zip(separators).try_for_each(|((instance, decree), separator)| {
            write!(f, "{separator}at {instance}: {decree}")
        })
    }
}

/// Joins decrees for consecutive instances under the same ballot into batches. Each batch has at most
/// `bytes` bytes, or has a single decree.
pub(super) struct BatchesBuilder {
    bytes: usize,
    continues: fn(Instance, Instance) -> bool,
    full: Vec<Batch>,
    /// The ballot and the first instance of the decrees in `block`, if there are any.
    head: Option<(Ballot, Instance)>,
    block: BlockBuilder,
}

impl BatchesBuilder {
    pub(super) fn new(
        bytes: usize,
        continues: fn(Instance, Instance) -> bool,
        block: BlockBuilder,
    ) -> Self {
        BatchesBuilder { bytes, continues, full: Vec::new(), head: None, block }
    }

    #[inline]
    pub(super) fn push(&mut self, instance: Instance, ballot: Ballot, decree: DecreeRef<'_>) {
        let fits = self.block.size() + Decree::size_of(decree) <= self.bytes;
        let continues = self.head.is_some_and(|(under, first)| {
            under == ballot && (self.continues)(first.plus(self.block.len() as u64), instance)
        });
        if !(fits && continues) {
            self.close();
            self.head = Some((ballot, instance));
        }
        self.block.push(decree);
    }

    fn close(&mut self) {
        if let Some((ballot, first)) = self.head.take() {
            self.full.push(Batch { ballot, first, decrees: self.block.finish() });
        }
    }

    pub(super) fn finish(mut self) -> Vec<Batch> {
        self.close();
        self.full
    }
}

/// Passes all these decrees to a [`BatchesBuilder`].
pub(super) fn batches<'a>(
    decrees: impl IntoIterator<Item = (Instance, Ballot, DecreeRef<'a>)>,
    bytes: usize,
    continues: fn(Instance, Instance) -> bool,
) -> Vec<Batch> {
    let mut batches = BatchesBuilder::new(bytes, continues, BlockBuilder::default());
    for (instance, ballot, decree) in decrees {
        batches.push(instance, ballot, decree);
    }
    batches.finish()
}

/// Joins votes into batches of at most one page, in the same order.
pub fn runs_of<'a>(votes: impl IntoIterator<Item = &'a Vote>) -> Vec<Batch> {
    let votes = votes.into_iter().map(|vote| (vote.instance, vote.ballot, vote.decree.view()));
    batches(votes, PAGE, |end, instance| end == instance)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// The command is larger than the state machine takes.
    TooLarge,
    /// Too many commands are waiting at the leader. The client should try again.
    Overloaded,
    /// The client has too many unanswered requests, or the sequence number of this request is
    /// outside the client's window.
    WindowExceeded,
    /// The client's session has expired, or its first lease is over. The command may have been
    /// applied before. The command will not be applied from now on, provided that the client's
    /// lease really starts at the `lease_start` in its name. The client can send the command again
    /// under a new name, but the command may then be applied twice.
    Expired,
    /// The leader no longer remembers the answer. Either the client has acknowledged the answer, or
    /// a whole lease has passed since this request or a later request of the client was applied.
    /// The command may have been applied before, but will not be applied from now on.
    Forgotten,
    /// The log has its maximum number of instances, and does not contain this request.
    HistoryFull,
    /// The state machine has reached the primary's limit, and the command may make the state larger.
    StoreFull(StoreFull),
    /// The state machine does not [accept](crate::StateMachine::accepts) the command.
    Malformed,
    /// The command is conditional, and the log had another [term](super::term) when it was chosen.
    Deposed,
}

/// The refusal of a command because the state machine has reached its maximum size at the primary.
///
/// The outcome of the request is [`Unknown::Silence`](super::Unknown::Silence). The command may still be applied if an
/// earlier copy of the request has already arrived, or arrives once there is room.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Error,
)]
pub struct StoreFull {
    /// The size of the state machine, in bytes.
    pub bytes: u64,
    /// The maximum size of the state machine, in bytes: see `store` under `[limits]` in the
    /// cluster's file.
    pub limit: u64,
    /// True if both numbers are those of the quota of the client's key. Outside its prefix, the limit is 0.
    pub is_quota: bool,
}

impl StoreFull {
    /// The command would write outside the prefix of its client's key, where the client has no room at all.
    #[doc(hidden)]
    pub const FORBIDDEN: Self = StoreFull { bytes: 0, limit: 0, is_quota: true };
}

impl fmt::Display for StoreFull {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            StoreFull::FORBIDDEN => {
                f.write_str("this client may write only below the prefix of its key")
            }
            StoreFull { bytes, limit, is_quota: true } => write!(
                f,
                "the entries below this client's prefix have {bytes} bytes, and its quota is {limit}: delete some, or raise \
                 `quota` in the cluster.keys of all members"
            ),
            StoreFull { bytes, limit, is_quota: false } => write!(
                f,
                "the store is full, with {bytes} bytes and a limit of {limit}: delete keys, or raise `store` under [limits] in \
                 the cluster.toml of all members, if they have the memory, and restart them one after the other"
            ),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Refusal::StoreFull(full) => return full.fmt(f),
            Refusal::TooLarge => "the command is too large",
            Refusal::Overloaded => "too many commands are waiting; try again",
            Refusal::WindowExceeded => "the client has too many requests unanswered",
            Refusal::Expired => "the client's session has expired",
            Refusal::Forgotten => "what became of the request is not remembered any more",
            Refusal::HistoryFull => "the history is full",
            Refusal::Malformed => "the state machine cannot decode the command",
            Refusal::Deposed => "the term of the command is over",
        })
    }
}

/// A message of the protocol. The table in [`crate`] shows what the papers call each
/// message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// Client to leader: asks for a command to be applied.
    Request(Command),
    /// Leader to client: the command was chosen and applied.
    Reply { id: RequestId, done: Done },
    /// Leader to client: this leader is not the primary.
    Redirect {
        id: RequestId,
        /// The leader that the sender believes to be primary, if any.
        primary: Option<LeaderId>,
    },
    /// Leader to client: the request is refused.
    Refused { id: RequestId, reason: Refusal },
    /// Phase 1a: asks the acceptor to promise `ballot` for the instance `from` and all later
    /// instances.
    Prepare {
        ballot: Ballot,
        from: Instance,
        /// The maximum number of pages of votes in the answer.
        pages: u32,
    },
    /// Phase 1b: the sender no longer votes under any ballot below `ballot`. The message carries
    /// one page of the sender's votes, starting at the instance `from`.
    Promise {
        ballot: Ballot,
        /// The first instance that this page covers.
        from: Instance,
        /// The votes of this page, in order of instances.
        votes: Vec<Vote>,
        /// The first instance of the next page; `None` if this page is the last.
        next: Option<Instance>,
        /// The first instance after the last page of this answer; `None` if there are no votes
        /// after that page. A candidate that knows the end of the answer can ask for more pages
        /// before the whole answer has come.
        end: Option<Instance>,
    },
    /// Phase 2a: asks the acceptor to vote for these decrees.
    Accept(Batch),
    /// Phase 2b: the sender has voted for these decrees.
    Accepted(Batch),
    /// The sender refuses a `Prepare` or an `Accept`, because it has promised a higher ballot.
    Nack {
        /// The ballot of the refused message.
        ballot: Ballot,
        /// The higher ballot that the sender has promised.
        promised: Ballot,
    },
    /// Candidate to other leaders: the sender's campaign has begun, or makes progress.
    Candidacy { ballot: Ballot },
    /// Primary to other leaders: the sender is about to stop. The other leaders can campaign at
    /// once, without waiting for the election timeout.
    Handover { ballot: Ballot },
    /// Primary to other leaders and to acceptors: the sender is alive. Acceptors forward this
    /// heartbeat to the other leaders, in case the primary cannot reach them.
    Heartbeat {
        ballot: Ballot,
        /// The first instance that the primary does not know to be chosen.
        chosen: Instance,
    },
    /// Leader to leader: asks for the decrees chosen in these instances. Acceptor to primary: asks
    /// for `Accept` messages for these instances.
    CatchUp {
        /// The first missing instance.
        from: Instance,
        /// The instance after the last missing instance.
        until: Instance,
    },
    /// Leader to leader: one page of chosen decrees.
    Chosen {
        /// The instance of the first decree.
        first: Instance,
        /// The decrees of consecutive instances.
        decrees: Block,
        /// The instance after the last requested instance. If the page ends before this instance,
        /// the receiver asks for the remaining decrees.
        until: Instance,
    },
    /// Client to leader: asks for a lease, under which it can send requests.
    Open { number: u128 },
    /// Primary to client: gives the client its name. The client's lease starts now.
    Opened(ClientId),
    /// Leader to client: the sender cannot give a lease. Only a primary that knows the end of the
    /// log can give a lease.
    NotOpened {
        number: u128,
        /// The leader that the sender believes to be primary, if any.
        primary: Option<LeaderId>,
    },
    /// Leader to primary: the sender has a durable snapshot. Primary to leader: the same, and the receiver should make one.
    Kept {
        /// The first instance that the snapshot does not cover.
        until: Instance,
    },
    /// Primary to all other members, and acceptor to candidate: enough leaders have snapshots of
    /// all instances below `until`. The sender may have deleted its votes and decrees below
    /// `until`.
    Trimmed { until: Instance },
    /// Leader to leader: a snapshot that replaces decrees that the sender has deleted. The runtime
    /// does not send the snapshot in a datagram: the receiver fetches it in pieces.
    Snapshot(#[serde(with = "crate::encoding::never")] Arc<Snapshot>),
    /// A message between the members of this epoch. Messages of epoch 0 have no such envelope.
    In(u32, #[serde(deserialize_with = "crate::encoding::inner")] Box<Message>),
    /// Leader to member: the sender has applied the Close with which this epoch begins.
    Begin(Epoch),
    /// Member to leader: asks for `Begin`.
    NotBegun,
    /// Leader to acceptors: asks whether a ballot still counts, before a primary answers [reads](super::leader::reads),
    /// or to [hear a quorum](super::leader::contact).
    Confirm { ballot: Ballot, poll: u64 },
    /// Acceptor to leader: the sender had promised no higher ballot when this poll arrived.
    Confirmed { ballot: Ballot, poll: u64 },
}

impl Message {
    /// Whether this message goes from or to a client. Such messages belong to no epoch.
    #[inline]
    pub fn is_of_clients(&self) -> bool {
        use Message::{NotOpened, Open, Opened, Redirect, Refused, Reply, Request};
        matches!(self, Request(_) | Reply { .. } | Redirect { .. } | Refused { .. })
            || matches!(self, Open { .. } | Opened(_) | NotOpened { .. })
    }

    pub(crate) fn answers_read(&self) -> bool {
        use Message::{Redirect, Refused, Reply};
        matches!(self, Reply { id, .. } | Redirect { id, .. } | Refused { id, .. } if id.is_read())
    }

    pub fn in_epoch(self, number: u32) -> Message {
        if number == 0 { self } else { Message::In(number, Box::new(self)) }
    }

    /// The number of the epoch, and the message without its envelope.
    #[inline]
    pub fn parts(&self) -> (u32, &Message) {
        if let Message::In(number, inner) = self { (*number, inner) } else { (0, self) }
    }

    pub fn into_parts(self) -> (u32, Message) {
        if let Message::In(number, inner) = self { (number, *inner) } else { (0, self) }
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Message::Request(command) => write!(f, "Request {command}"),
            Message::Reply { id, done: Done { instance, position, answer } } => {
                write!(f, "Reply {id} done at {instance} after {position}, with {answer}")
            }
            Message::Redirect { id, primary: Some(leader) } => {
                write!(f, "Redirect {id} to {leader}")
            }
            Message::Redirect { id, primary: None } => write!(f, "Redirect {id} to nobody known"),
            Message::Refused { id, reason } => write!(f, "Refused {id}: {reason}"),
            Message::Prepare { ballot, from, .. } => write!(f, "Prepare {ballot} from {from}"),
            Message::Promise { ballot, votes, next, .. } => {
                write!(f, "Promise {ballot}")?;
                write_votes(f, votes)?;
                next.map_or(Ok(()), |next| write!(f, ", more from {next}"))
            }
            Message::Accept(batch) => write!(f, "Accept {batch}"),
            Message::Accepted(batch) => write!(f, "Accepted {batch}"),
            Message::Nack { ballot, promised } => write!(f, "Nack {ballot}, promised {promised}"),
            Message::Candidacy { ballot } => write!(f, "Candidacy {ballot}"),
            Message::Handover { ballot } => write!(f, "Handover {ballot}"),
            Message::Heartbeat { ballot, chosen } => {
                write!(f, "Heartbeat {ballot}, chosen below {chosen}")
            }
            Message::CatchUp { from, until } => write!(f, "CatchUp {from}..{until}"),
            Message::Chosen { first, decrees, .. } => write!(f, "Chosen from {first}: {decrees:?}"),
            Message::Open { number } => write!(f, "Open {}", of(number)),
            Message::Opened(client) => write!(f, "Opened {client} from {}", client.lease_start),
            Message::NotOpened { number, primary: Some(leader) } => {
                write!(f, "NotOpened {}, but by {leader}", of(number))
            }
            Message::NotOpened { number, primary: None } => {
                write!(f, "NotOpened {}, by nobody known", of(number))
            }
            Message::Kept { until } => write!(f, "Kept below {until}"),
            Message::Trimmed { until } => write!(f, "Trimmed below {until}"),
            Message::Snapshot(snapshot) => write!(f, "Snapshot: {snapshot}"),
            Message::In(number, inner) => write!(f, "{inner} (epoch {number})"),
            Message::Begin(epoch) => write!(f, "Begin at {}", epoch.begin),
            Message::NotBegun => f.write_str("NotBegun"),
            Message::Confirm { ballot, poll } => write!(f, "Confirm {ballot}, poll {poll}"),
            Message::Confirmed { ballot, poll } => write!(f, "Confirmed {ballot}, poll {poll}"),
        }
    }
}

fn of(number: &u128) -> ClientId {
    ClientId::original(*number)
}

fn write_votes(f: &mut fmt::Formatter<'_>, votes: &[Vote]) -> fmt::Result {
    if votes.is_empty() {
        return f.write_str(", no votes");
    }
    votes.iter().try_for_each(|v| write!(f, ", voted {} at {}: {}", v.ballot, v.instance, v.decree))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::PAXOS;
    use proptest::prelude::*;

    fn ballot(round: u32, leader: u16) -> Ballot {
        Ballot { round, leader: LeaderId(leader) }
    }

    #[test]
    fn ballots_are_ordered_by_round_and_then_by_leader() {
        assert!(ballot(1, 1) > ballot(1, 0));
        assert!(ballot(2, 0) > ballot(1, 1));
        assert!(Ballot::NONE < ballot(1, 0));
        assert_eq!(ballot(2, 0).to_string(), "2.L1");
    }

    /// The executor would take a command under an earlier name for a repetition.
    #[test]
    fn the_own_commands_of_primaries_have_names_of_their_own_and_need_no_answers() {
        let end = Instance(3);
        let commands = [
            Command::elected(&[], ballot(1, 0), end),
            Command::elected(&[], ballot(1, 1), end),
            Command::elected(&[], ballot(2, 0), end),
            Command::tick(9, end).stamped(None),
            Command::tick(9, end).stamped(Some(5)),
            Command::tick(9, end),
            Command::due(&[], end),
        ];
        for (place, command) in commands.iter().enumerate() {
            assert!(command.view().is_reserved() && !command.view().is_local_read());
            assert_eq!(command.acknowledged, command.id.sequence);
            assert!(
                commands[..place].iter().all(|earlier| earlier.id != command.id),
                "{command:?}"
            );
        }
    }

    #[test]
    fn rounds_that_have_run_out_give_no_ballot() {
        assert_eq!(Ballot::next(LeaderId(0), u32::MAX, Ballot::NONE), None);
        assert_eq!(Ballot::next(LeaderId(0), 3, ballot(u32::MAX, 0)), None);
    }

    proptest! {
        #[test]
        fn the_next_ballot_is_new_above_all_seen_and_the_lowest_such(
            me in 0u16..4, used in 0u32..9, round in 0u32..9, other in 0u16..4,
        ) {
            let seen = ballot(round, other);
            let next = Ballot::next(LeaderId(me), used, seen).unwrap();
            prop_assert!(next > seen && next.round > used);
            let lower = ballot(next.round - 1, me);
            prop_assert!(lower <= seen || lower.round <= used);
        }
    }

    proptest! {
        /// The batches contain exactly the proposals that were joined, and every batch is as long as
        /// possible.
        #[test]
        fn nothing_is_added_lost_or_moved(
            instances in proptest::collection::btree_set(0..20_u64, 0..20),
            most in 1..5_usize,
        ) {
            let (size, ballot) = (Decree::Noop.size(), Ballot::default());
            let proposals = instances.iter().map(|at| (Instance(*at), ballot, None));
            let joined = batches(proposals, most * size + size / 2, PAXOS.continues);
            let said = joined.iter().flat_map(Batch::votes).map(|vote| vote.instance.0);
            prop_assert_eq!(said.collect::<Vec<_>>(), instances.into_iter().collect::<Vec<_>>());
            prop_assert!(joined.iter().all(|batch| batch.decrees.len() <= most));
            for (one, next) in joined.iter().zip(joined.iter().skip(1)) {
                prop_assert!(one.end() < next.first || one.decrees.len() == most);
            }
        }
    }

    #[test]
    fn a_run_is_within_the_history_or_not() {
        let batch = |first, decrees| Batch {
            ballot: Ballot::default(),
            first: Instance(first),
            decrees: Block::from_iter(vec![Decree::Noop; decrees]),
        };
        let within = [batch(0, 1), batch(0, 3), batch(2, 1)];
        assert!(within.iter().all(|batch| batch.is_within(3)));
        let beyond =
            [batch(0, 0), batch(0, 4), batch(2, 2), batch(3, 1), batch(9, 1), batch(u64::MAX, 1)];
        assert!(!beyond.iter().any(|batch| batch.is_within(3)));
        assert!(!batch(u64::MAX, 1).is_within(u64::MAX));
    }
}
