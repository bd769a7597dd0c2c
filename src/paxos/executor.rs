//! Applies the chosen commands in order, each at most once.
//!
//! # Sessions
//!
//! Leaders remember the requests of each client in a session, so that a repeated request is not applied again. The
//! number of sessions and their size in bytes are limited.
//!
//! **Architecture invariant: what a leader forgets depends only on the log, and on limits that all members share.** So
//! all leaders forget the same things at the same instance. (Ongaro's dissertation on Raft, 6.3: servers diverge if
//! they do not agree on when a session expires.)
//!
//! A lease lasts a number of instances, and also [some time](super::log_time). It begins at an instance that the
//! client asks the primary for, so a very old request cannot open an expired session again.
//!
//! | what is forgotten | when | then |
//! | --- | --- | --- |
//! | a client | a lease after its last command | it needs a new name |
//! | an answer | a lease after its command was applied | the request counts as acknowledged |
//! | a reply, the oldest first | when all replies together exceed [`Limits::reply_bytes`] | the answer stays, without the reply |

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_base::queue_map::QueueMap;
use synod_base::table::Table;

use super::epoch::Epoch;
use super::invariants::{Invariants, holds};
use super::leader::snapshot::Snapshot;
use super::limits::{Limits, MAX_COMMAND, REMEMBERED};
use super::log_time::LogTime;
use super::machine::{Answer, AnyStateMachine, Checkpointed, Context, Panic};
use super::message::{ClientId, CommandRef, Instance, Message, Refusal, RequestId, StoreFull};
use super::payload::Payload;
use super::pieces::{INCOMPLETE, Joined, Pieces};
use super::rules::Rules;
use super::term::{LogTerm, Term};

/// What a session remembers of a conditional command that has had no effect. No real reply is too long at this length.
const DEPOSED: Answer = Answer::TooLong(1);

/// The state machine, the instances of the applied commands, and the client sessions.
///
/// The executor's state depends only on the chosen decrees and on limits that all members share, so all leaders that
/// have executed the same decrees have the same state.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Executor {
    /// The number of applied commands that were trimmed from the log.
    before: u64,
    /// The instances of the applied commands that are still in the log.
    applied: Vec<Instance>,
    sessions: Sessions,
    machine: Checkpointed,
    /// The epoch that decides the next instance.
    epoch: Epoch,
}

impl Executor {
    pub fn new(machine: AnyStateMachine) -> Self {
        Executor { machine: Checkpointed::new(machine), ..Executor::default() }
    }

    pub fn epoch(&self) -> &Epoch {
        &self.epoch
    }

    /// Returns the [term](super::term) of the log.
    pub fn term(&self) -> Option<Term> {
        self.sessions.term.0
    }

    pub fn machine(&self) -> &AnyStateMachine {
        self.machine.machine()
    }

    /// The last panics of the state machine, in order, and the total number of panics.
    pub fn panics(&self) -> (&[Panic], u64) {
        self.machine.panics()
    }

    /// The instances of the applied commands, in order, except trimmed instances.
    pub fn applied(&self) -> &[Instance] {
        &self.applied
    }

    /// The total number of applied commands, including trimmed ones.
    pub fn count(&self) -> u64 {
        self.before + self.applied.len() as u64
    }

    pub(super) fn after(snapshot: &Snapshot) -> Self {
        let Snapshot { applied, sessions, machine, epoch, .. } = snapshot;
        let mut machine = Checkpointed::at(Arc::clone(machine), snapshot.until);
        machine.set_time(Instance(0), sessions.time.now());
        Executor {
            before: *applied,
            applied: Vec::new(),
            sessions: sessions.clone(),
            machine,
            epoch: epoch.clone(),
        }
    }

    /// A snapshot of the state after all decrees below `until`.
    pub(super) fn snapshot(&mut self, until: Instance, rules: &Rules) -> Snapshot {
        let machine = self.machine.take(self.applied.len());
        let sessions = (rules.sessions_kept)(&self.sessions);
        Snapshot {
            until,
            applied: self.count(),
            sessions,
            machine,
            epoch: (rules.epoch_kept)(&self.epoch),
        }
    }

    pub(super) fn forget(&mut self, until: Instance) {
        let forgotten = self.applied.partition_point(|at| *at < until);
        self.applied.drain(..forgotten);
        self.before += forgotten as u64;
        self.machine.forget(forgotten);
    }

    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// Checks that replaying the log gives the machine's state. The check takes as long as applying the commands did.
    pub(super) fn replay<'a>(
        &self,
        log: impl Fn(Instance) -> Option<CommandRef<'a>>,
    ) -> Invariants {
        self.machine.invariants(&self.applied, log)
    }

    /// Executes the command of the next instance. Removes expired sessions, and then applies the command unless it was
    /// applied before or its session has expired. The function `log` returns earlier commands, which are applied again
    /// if the state machine panics. Returns true if the command has closed the epoch.
    #[inline]
    pub(super) fn execute<'a>(
        &mut self,
        instance: Instance,
        command: CommandRef<'_>,
        log: impl Fn(Instance) -> Option<CommandRef<'a>>,
        Retention { lease, reply_bytes }: Retention,
        rules: &Rules,
    ) -> bool {
        if !command.is_for_machine() {
            return self.execute_own(instance, command, lease, rules);
        }
        if self.sessions.recent.front().is_some_and(|(oldest, _)| oldest.plus(lease) <= instance) {
            self.sessions.expire(instance, lease, rules);
        }
        let id = command.id;
        let position = self.count();
        let Sessions { clients, recent, reply_bytes: kept, time, pieces, term, .. } =
            &mut self.sessions;
        let session = match clients.get_mut(&id.client) {
            Some(session) => session,
            None if (rules.may_open)(id.client, instance, time.lease_at(instance, lease)) => {
                clients.entry(id.client).or_default()
            }
            None => return false,
        };
        if !(rules.is_new)(session.has(id.sequence)) {
            return false;
        }
        // The new reply takes over the memory of one that the client has acknowledged.
        let spare = session.answers.pop_below(&command.acknowledged).map(|done| done.answer);
        *kept -= spare.as_ref().map_or(0, Answer::reply_bytes);
        let machine = &mut self.machine;
        let before = &self.applied;
        let answer = match Payload::decode(command.payload) {
            Payload::Conditional(wanted, _) if !(rules.is_in_term)(wanted, term.0) => DEPOSED,
            Payload::Command(payload) | Payload::Conditional(_, payload) => {
                let command = CommandRef { payload, ..command };
                machine.apply(instance, command, before, log, spare, rules)
            }
            Payload::Piece(piece) if !(rules.is_piece)(piece.bytes.len()) => {
                machine.apply(instance, command, before, log, spare, rules)
            }
            Payload::Piece(piece) => match pieces.add(instance, piece, rules) {
                Joined::Whole(whole) => {
                    machine.apply_joined(instance, command, whole, before, log, rules)
                }
                Joined::NotYet => Answer::Reply([].into()),
                Joined::Incomplete => INCOMPLETE,
            },
        };
        if answer != DEPOSED {
            self.applied.push(instance);
        }
        *kept += answer.reply_bytes();
        *kept -= session.remember(command, Done { instance, position, answer });
        recent.push_back((instance, id));
        if *kept > reply_bytes {
            self.sessions.evict_replies(reply_bytes, rules);
        }
        false
    }

    /// Executes a tick, a takeover or a Close. Returns true if it has closed the epoch.
    fn execute_own(
        &mut self,
        instance: Instance,
        command: CommandRef<'_>,
        lease: u64,
        rules: &Rules,
    ) -> bool {
        if let Some(time) = command.time() {
            self.sessions.tick(instance, time, lease);
            if let Some(stamp) = command.stamp() {
                self.sessions.time.set_stamp(instance, stamp, command.id.client.lease_start);
            }
            self.machine.set_time(instance, self.sessions.time.now());
        } else if let Some(term) = command.takes_over() {
            self.sessions.term = LogTerm(Some((rules.term_after)(self.term(), term)));
        } else if command.is_close()
            && let Some(next) = (rules.closes)(&self.epoch, instance, command.payload)
        {
            self.epoch = next;
            return true;
        }
        false
    }

    /// The reply to a request. Returns `None` if the request was not applied, or if its answer is forgotten.
    #[inline(always)]
    pub fn reply(&self, id: RequestId) -> Option<Message> {
        let done = self.sessions.answer(id)?;
        if done.answer == DEPOSED {
            return Some(Message::Refused { id, reason: Refusal::Deposed });
        }
        Some(Message::Reply { id, done: done.clone() })
    }

    /// Asks the state machine for the answer to a read. `end` is the end of the log, and `reply` a buffer.
    #[inline]
    pub(super) fn query(
        &self,
        read: CommandRef<'_>,
        end: Instance,
        reply: &mut Vec<u8>,
    ) -> Option<Answer> {
        let time = Duration::from_millis(read.read_time().max(self.sessions.time.now()));
        self.machine().query(Context::new(end, time), read.payload, reply)
    }

    /// The message that answers a request after its command was chosen and executed.
    #[inline]
    pub fn verdict(&self, id: RequestId) -> Message {
        self.reply(id).unwrap_or_else(|| {
            let reason = if self.forgotten(id) { Refusal::Forgotten } else { Refusal::Expired };
            Message::Refused { id, reason }
        })
    }

    /// Whether the request was applied or counts as acknowledged.
    #[inline]
    pub fn has(&self, id: RequestId) -> bool {
        self.sessions.clients.get(&id.client).is_some_and(|session| session.has(id.sequence))
    }

    fn forgotten(&self, id: RequestId) -> bool {
        id.sequence < self.sessions.acknowledged(id.client)
    }

    /// Checks whether this leader may accept a command from a client. If the leader accepts the command, the command
    /// can be chosen only at `instance` or later. [`Refusal::WindowExceeded`] is reliable only if this leader has
    /// executed all chosen decrees.
    #[inline]
    pub fn admit(
        &self,
        command: CommandRef<'_>,
        instance: Instance,
        limits: &Limits,
        rules: &Rules,
    ) -> Result<(), Refusal> {
        let client = command.id.client;
        if command.payload.len() > MAX_COMMAND {
            self.admit_large(command)?;
        }
        let session = self.sessions.clients.get(&client);
        if session.is_some_and(|session| command.id.sequence < session.acknowledged) {
            return Err(Refusal::Forgotten);
        }
        // The lease may start at an instance that this leader has not reached yet.
        let first = instance.max(client.lease_start);
        let lease = || self.sessions.time.lease_at(first, limits.lease);
        if session.is_none() && !(rules.may_open)(client, first, lease()) {
            return Err(Refusal::Expired);
        }
        // Clients acknowledge answers in later commands, so `acknowledged` may be a whole window
        // behind. A client without a session continues the sequence of an earlier session.
        let known = session.map(|session| session.acknowledged);
        let acknowledged = known.unwrap_or(command.acknowledged);
        let reach = acknowledged.saturating_add(limits.client_window.saturating_mul(2));
        let unanswered = command.id.sequence.checked_sub(command.acknowledged);
        if command.id.sequence >= reach || unanswered.is_none_or(|u| u >= limits.client_window) {
            return Err(Refusal::WindowExceeded);
        }
        Ok(())
    }

    /// A refusal is final, so it waits until the state machine has its newest version, which may take more.
    #[cold]
    fn admit_large(&self, command: CommandRef<'_>) -> Result<(), Refusal> {
        let machine = self.machine();
        if command.is_reserved() {
            Err(Refusal::TooLarge)
        } else if Payload::decode(command.payload).size() <= machine.largest_command() {
            Ok(())
        } else if machine.active() < machine.version() {
            Err(Refusal::Overloaded)
        } else {
            Err(Refusal::TooLarge)
        }
    }

    /// Checks that the state machine accepts a client's command, and that there is memory for what it may add.
    /// `must_wait` says whether the log, to which every command adds, must become shorter first.
    pub(crate) fn takes(&self, payload: &[u8], must_wait: bool, limit: u64) -> Result<(), Refusal> {
        let command = Payload::decode(payload).command();
        if command.is_some_and(|command| !self.machine().accepts(command)) {
            return Err(Refusal::Malformed);
        }
        let bytes = self.machine().footprint();
        if bytes >= limit && command.is_none_or(|command| self.machine().may_grow(command)) {
            return Err(Refusal::StoreFull(StoreFull { bytes, limit, is_quota: false }));
        }
        if must_wait { Err(Refusal::Overloaded) } else { Ok(()) }
    }
}

/// The result of an applied command, as its client receives it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Done {
    /// The instance of the command. If the command was chosen in several instances, this field contains the first of
    /// them.
    pub instance: Instance,
    /// The number of commands that were applied before this one.
    pub position: u64,
    /// The answer of the state machine.
    pub answer: Answer,
}

/// The part of [`Limits`] that limits how much leaders remember about clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The number of instances for which leaders remember a client. Leaders remember a client for this many instances
    /// after its last command, and an answer for this many instances after the answered command.
    pub lease: u64,
    /// The maximum size of all remembered replies together, in bytes.
    pub reply_bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Session {
    /// Requests below this sequence number count as acknowledged.
    acknowledged: u64,
    /// The instance of the client's last applied command.
    last: Instance,
    /// The remembered answers, by sequence number.
    answers: QueueMap<u64, Done>,
}

impl Session {
    /// Whether the request was applied or counts as acknowledged.
    #[inline]
    fn has(&self, sequence: u64) -> bool {
        sequence < self.acknowledged || self.answers.get(&sequence).is_some()
    }

    /// Adds the answer to a command. Returns the total size of the replies that are forgotten now, in bytes.
    #[inline]
    fn remember(&mut self, command: CommandRef<'_>, done: Done) -> u64 {
        self.last = done.instance;
        let replaced = self.answers.insert(command.id.sequence, done);
        replaced.map_or(0, |done| done.answer.reply_bytes())
            + self.acknowledge(command.acknowledged)
    }

    /// Forgets an answer, and returns the size of its reply in bytes.
    fn forget(&mut self, sequence: u64) -> u64 {
        self.answers.remove(&sequence).map_or(0, |done| done.answer.reply_bytes())
    }

    /// Marks the requests below a sequence number as acknowledged, and forgets their answers. Returns the total size of
    /// the forgotten replies in bytes.
    #[inline]
    fn acknowledge(&mut self, below: u64) -> u64 {
        self.acknowledged = self.acknowledged.max(below);
        let mut bytes = 0;
        while let Some(done) = self.answers.pop_below(&below) {
            bytes += done.answer.reply_bytes();
        }
        bytes
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Sessions {
    /// Invariant: each client's last command is in `recent`.
    clients: Table<ClientId, Session>,
    /// The requests that were applied within the last lease, oldest first. Acknowledged requests stay until a tick
    /// removes them. Invariant: there are at most as many entries as a lease has instances.
    recent: VecDeque<(Instance, RequestId)>,
    /// The number of entries at the front of `recent` whose replies were dropped.
    bare: usize,
    /// Invariant: this is the total size of all remembered replies, in bytes.
    reply_bytes: u64,
    /// Snapshot files store the time separately, because files of earlier versions do not have it.
    #[serde(skip)]
    pub time: LogTime,
    /// The same holds for these.
    #[serde(skip)]
    pub pieces: Pieces,
    /// And for this.
    #[serde(skip)]
    pub term: LogTerm,
}

impl Sessions {
    pub fn invariants(&self) -> Invariants {
        self.pieces.invariants()?;
        let in_order = self.recent.iter().is_sorted_by(|(one, _), (next, _)| one < next);
        holds(in_order && self.bare <= self.recent.len(), "recent requests are out of order")?;
        // Most entries of `recent` are not a client's last command, and have no remembered answer.
        let mut last: BTreeSet<_> =
            self.clients.sorted().map(|(client, it)| (*client, it.last)).collect();
        let mut kept: BTreeSet<RequestId> = self.answers().map(|(id, _)| id).collect();
        let asked = kept.iter().all(|id| id.sequence >= self.acknowledged(id.client));
        for (instance, id) in &self.recent {
            last.remove(&(id.client, *instance));
            kept.remove(id);
        }
        holds(last.is_empty(), "the last command of a client is not recent")?;
        let why = "an answer is kept that was acknowledged, or is not recent";
        holds(asked && kept.is_empty(), why)?;
        let by_sequence =
            |it: &Session| it.answers.iter().is_sorted_by(|(one, _), (next, _)| one < next);
        holds(self.clients.sorted().all(|(_, it)| by_sequence(it)), "answers are out of order")?;
        let bytes = self.answers().map(|(_, done)| done.answer.reply_bytes()).sum::<u64>();
        holds(bytes == self.reply_bytes, "the replies have another number of bytes")
    }

    pub fn clients(&self) -> usize {
        self.clients.len()
    }

    pub fn answers(&self) -> impl Iterator<Item = (RequestId, &Done)> {
        self.clients.sorted().flat_map(|(client, session)| {
            let named = |sequence| RequestId { client: *client, sequence };
            session.answers.iter().map(move |(sequence, done)| (named(*sequence), done))
        })
    }

    pub fn reply_bytes(&self) -> u64 {
        self.reply_bytes
    }

    pub fn remembers(&self, client: ClientId) -> bool {
        self.clients.get(&client).is_some()
    }

    /// The client's requests below this sequence number count as acknowledged. The sequence number is 0 if the client
    /// has no session.
    pub fn acknowledged(&self, client: ClientId) -> u64 {
        self.clients.get(&client).map_or(0, |session| session.acknowledged)
    }

    #[inline]
    pub fn answer(&self, id: RequestId) -> Option<&Done> {
        self.clients.get(&id.client)?.answers.get(&id.sequence)
    }

    /// Executes a tick, and removes the obsolete entries of `recent` if they make up at least half of it. Ticks are in
    /// the log, so all leaders have equally many entries, and run out of memory at the same instance.
    fn tick(&mut self, instance: Instance, time: u64, lease: u64) {
        self.time.tick(instance, time, lease);
        self.pieces.expire(instance, self.time.lease_at(instance, lease));
        if 2 * self.clients.sum(|session| session.answers.len().max(1)) > self.recent.len() {
            return;
        }
        let last_bare =
            self.bare.checked_sub(1).and_then(|last| self.recent.get(last)).map(|(at, _)| *at);
        let answered = self.answers().map(|(_, done)| done.instance);
        let needed: BTreeSet<Instance> =
            answered.chain(self.clients.sorted().map(|(_, it)| it.last)).collect();
        let mut needed = needed.iter().peekable();
        self.recent.retain(|(at, _)| needed.next_if_eq(&at).is_some());
        self.bare = self.recent.partition_point(|(at, _)| Some(*at) <= last_bare);
    }

    /// Forgets the answers and the clients whose lease has ended at this instance. To make room for the next command,
    /// the oldest entry is evicted once its lease has run out in instances, even if it has time left.
    fn expire(&mut self, instance: Instance, lease: u64, rules: &Rules) {
        while let Some((applied, id)) = self.recent.front().copied()
            && applied.plus(lease) <= instance
            && (self.recent.len() as u64 >= lease
                || applied.plus(self.time.lease_at(instance, lease)) <= instance)
        {
            (rules.release)(&mut self.time, applied.next());
            self.recent.pop_front();
            self.bare = self.bare.saturating_sub(1);
            let Some(session) = self.clients.get_mut(&id.client) else { continue };
            if session.last == applied {
                self.reply_bytes -= session.forget(id.sequence);
                self.clients.remove(&id.client);
            } else if session.acknowledged <= id.sequence {
                self.reply_bytes -= session.forget(id.sequence);
                let acknowledged = (rules.acknowledge_forgotten)(session.acknowledged, id.sequence);
                self.reply_bytes -= session.acknowledge(acknowledged);
            }
        }
    }

    /// Drops the oldest replies until the remaining replies have at most `reply_bytes` bytes
    /// together.
    fn evict_replies(&mut self, reply_bytes: u64, rules: &Rules) {
        while self.reply_bytes > reply_bytes
            && let Some((_, id)) = self.recent.get(self.bare).copied()
        {
            self.bare += 1;
            let Some(session) = self.clients.get_mut(&id.client) else { continue };
            let Some(done) = session.answers.get_mut(&id.sequence) else { continue };
            match (rules.without_reply)(&done.answer) {
                Some(answer) => {
                    self.reply_bytes -= done.answer.reply_bytes();
                    done.answer = answer;
                }
                None => self.reply_bytes -= session.forget(id.sequence),
            }
        }
    }
}

/// The maximum memory per entry of a hash table, in bytes. A table that has just grown uses 7 of 16 slots, and has one
/// more byte for each slot.
const fn in_table<K, V>() -> usize {
    (size_of::<(K, V)>() + 1) * 16 / 7
}

/// A `VecDeque` has at most twice as many slots as it needs, or four slots. The last term of this sum covers the two
/// counters of an `Arc`, and the rounding by the allocator.
const _: () = assert!(
    in_table::<ClientId, Session>()
        + 4 * size_of::<(u64, Done)>()
        + 2 * size_of::<(Instance, RequestId)>()
        + 48
        <= REMEMBERED
);

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::Command;
    use crate::limits::MAX_REPLY;
    use crate::machine::{RestoreError, StateMachine};
    use crate::rules::PAXOS;

    const CLIENT: ClientId = ClientId::original(1);
    const EVERYTHING: Retention = Retention { lease: u64::MAX, reply_bytes: u64::MAX };

    fn command(sequence: u64, acknowledged: u64) -> Command {
        let id = RequestId { client: CLIENT, sequence };
        Command { id, acknowledged, payload: [][..].into() }
    }

    /// An empty log, for tests in which no state machine panics.
    fn none(_: Instance) -> Option<CommandRef<'static>> {
        None
    }

    fn refusal(sequence: u64, reason: Refusal) -> Message {
        Message::Refused { id: command(sequence, 0).id, reason }
    }

    #[test]
    fn a_request_sent_again_gets_the_same_reply() {
        let mut executor = Executor::default();
        executor.execute(Instance(4), command(7, 0).view(), none, EVERYTHING, &PAXOS);
        executor.execute(Instance(5), command(8, 0).view(), none, EVERYTHING, &PAXOS);
        let (id, answer) = (command(8, 0).id, Answer::Reply([][..].into()));
        let done = Done { instance: Instance(5), position: 1, answer };
        assert_eq!(executor.reply(id), Some(Message::Reply { id, done }));
        executor.execute(Instance(6), command(8, 0).view(), none, EVERYTHING, &PAXOS);
        assert_eq!(executor.applied(), [4, 5].map(Instance));
        assert!(executor.has(command(7, 0).id) && !executor.has(command(9, 0).id));
    }

    #[test]
    fn replies_that_were_acknowledged_are_forgotten_but_never_applied_again() {
        let mut executor = Executor::default();
        for sequence in 0..5 {
            let next = command(sequence, sequence);
            executor.execute(Instance(sequence), next.view(), none, EVERYTHING, &PAXOS);
        }
        assert_eq!(executor.reply(command(3, 0).id), None);
        assert!(executor.has(command(3, 0).id));
        let limits = Limits::default();
        let refused = executor.admit(command(3, 0).view(), Instance(5), &limits, &PAXOS);
        assert_eq!(refused, Err(Refusal::Forgotten));
        assert_eq!(executor.verdict(command(3, 0).id), refusal(3, Refusal::Forgotten));
    }

    #[test]
    fn a_client_beyond_its_bounds_is_refused() {
        let limits = Limits { client_window: 2, lease: 8, ..Limits::default() };
        let executor = Executor::default();
        let admit =
            |command: Command, at| executor.admit(command.view(), Instance(at), &limits, &PAXOS);
        assert_eq!(admit(command(1, 0), 0), Ok(()));
        assert_eq!(admit(command(2, 0), 0), Err(Refusal::WindowExceeded));
        assert_eq!(admit(command(0, 1), 0), Err(Refusal::WindowExceeded));
        assert_eq!(admit(command(3, 2), 0), Ok(()));
        assert_eq!(admit(command(9, 8), 0), Ok(()), "it counts on from an earlier session");
        assert_eq!(admit(command(1, 0), 7), Ok(()));
        assert_eq!(admit(command(1, 0), 8), Err(Refusal::Expired));
        let late = ClientId { lease_start: Instance(9), number: 1 };
        let late = Command { id: RequestId { client: late, sequence: 0 }, ..command(0, 0) };
        assert_eq!(admit(late.clone(), 3), Ok(()), "a leader may have missed something");
        assert_eq!((admit(late.clone(), 16), admit(late, 17)), (Ok(()), Err(Refusal::Expired)));
        let payload = vec![0; MAX_COMMAND + 1].into();
        assert_eq!(admit(Command { payload, ..command(1, 0) }, 0), Err(Refusal::TooLarge));
    }

    /// A state machine that replies with as many bytes as the command says. Each byte of a reply is the number of
    /// commands applied so far.
    #[derive(Clone, Default)]
    struct Padding(u8);

    impl StateMachine for Padding {
        fn apply(&mut self, command: &[u8]) -> Vec<u8> {
            self.0 = self.0.wrapping_add(1);
            vec![self.0; u32::from_le_bytes(command.try_into().unwrap()) as usize]
        }

        fn snapshot(&self) -> Vec<u8> {
            vec![self.0]
        }

        fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
            Ok(Padding(snapshot[0]))
        }
    }

    fn id(client: u8, sequence: u64) -> RequestId {
        RequestId { client: ClientId::original(client.into()), sequence }
    }

    /// A command of a client, to which the state machine replies with `bytes` bytes.
    fn asked(client: u8, sequence: u64, bytes: usize) -> Command {
        let payload = (bytes as u32).to_le_bytes()[..].into();
        Command { id: id(client, sequence), acknowledged: 0, payload }
    }

    fn empty() -> Executor {
        Executor::new(AnyStateMachine::new(Padding::default()))
    }

    /// Executes these commands in consecutive instances, starting at 0.
    fn after(commands: &[Command], lease: u64, reply_bytes: u64) -> Executor {
        let mut history = empty();
        for (instance, command) in (0..).zip(commands) {
            let retention = Retention { lease, reply_bytes };
            history.execute(Instance(instance), command.view(), |_| None, retention, &PAXOS);
        }
        history
    }

    fn kept(history: &Executor, id: RequestId) -> Option<bool> {
        let done = history.sessions().answer(id)?;
        Some(matches!(done.answer, Answer::Reply(_)))
    }

    #[test]
    fn a_session_expires_a_lease_after_its_last_command() {
        let mut history = empty();
        let retention = Retention { lease: 5, reply_bytes: u64::MAX };
        let mut execute = |at, command: Command| {
            history.execute(Instance(at), command.view(), |_| None, retention, &PAXOS);
            let of_first = id(1, 0).client;
            (history.sessions().remembers(of_first), history.sessions().clients())
        };
        execute(3, asked(1, 0, 0));
        assert_eq!(execute(7, asked(1, 1, 0)), (true, 1), "the last instance of its lease");
        assert_eq!(execute(11, asked(2, 0, 0)), (true, 1), "another may open no session any more");
        assert_eq!(execute(12, asked(2, 0, 0)), (false, 0));
        assert_eq!(history.sessions().answers().count(), 0);
        let verdict = |sequence| history.verdict(id(1, sequence));
        let expired = |sequence| Message::Refused { id: id(1, sequence), reason: Refusal::Expired };
        assert_eq!((verdict(0), verdict(1)), (expired(0), expired(1)));
    }

    /// New commands do not make leaders remember old answers for longer. Forgotten requests count
    /// as acknowledged, and so do all earlier requests of the client.
    #[test]
    fn an_answer_is_forgotten_a_lease_after_its_command_and_never_applied_again() {
        let (lease, far) = (3, u64::MAX);
        let commands = [asked(1, 1, 1), asked(1, 2, 1), asked(1, 3, 1), asked(1, 4, 1)];
        let history = after(&commands[..3], lease, far);
        assert_eq!(
            (kept(&history, id(1, 1)), history.sessions().answers().count()),
            (Some(true), 3)
        );
        let history = after(&commands, lease, far);
        assert_eq!((kept(&history, id(1, 1)), history.sessions().answers().count()), (None, 3));
        assert_eq!(history.sessions().acknowledged(id(1, 0).client), 2);
        let late = [&commands[..], &[asked(1, 1, 1), asked(1, 0, 1)]].concat();
        let history = after(&late, lease, far);
        assert_eq!(history.applied(), [0, 1, 2, 3].map(Instance));
        let forgotten =
            |sequence| Message::Refused { id: id(1, sequence), reason: Refusal::Forgotten };
        assert_eq!([0, 1].map(|n| history.verdict(id(1, n))), [0, 1].map(forgotten));
    }

    /// The lease limits the number of answers of all clients together, in whatever order clients
    /// acknowledge them.
    #[test]
    fn no_more_answers_are_remembered_than_the_lease_has_instances() {
        let commands: Vec<Command> = (0..20).map(|sequence| asked(1, sequence, 1)).collect();
        // With a lease of one instance, no client could have a second command.
        for lease in 2..8 {
            let history = after(&commands, lease, u64::MAX);
            assert_eq!(history.sessions().answers().count() as u64, lease);
            assert_eq!(history.sessions().reply_bytes(), lease);
        }
    }

    /// Leaders drop no more replies than necessary. When a leader drops a reply, it keeps the rest
    /// of the answer.
    #[test]
    fn replies_beyond_their_bytes_are_let_go_oldest_first() {
        let commands = [asked(1, 0, 2), asked(2, 0, 0), asked(3, 0, 3), asked(4, 0, 1)];
        let kept = |bytes| {
            let history = after(&commands, 9, bytes);
            assert_eq!(history.sessions().answers().count(), 4);
            let kept = [1, 2, 3, 4].map(|client| kept(&history, id(client, 0)) == Some(true));
            (history.sessions().reply_bytes(), kept)
        };
        assert_eq!(kept(7), (6, [true; 4]));
        assert_eq!(kept(6), (6, [true; 4]));
        assert_eq!(kept(5), (4, [false, true, true, true]), "an empty reply costs nothing");
        assert_eq!(kept(4), (4, [false, true, true, true]));
        assert_eq!(kept(3), (1, [false, true, false, true]));
        assert_eq!(kept(1), (1, [false, true, false, true]));
        assert_eq!(kept(0), (0, [false, true, false, false]));
        let history = after(&[&commands[..], &commands[..1]].concat(), 9, 3);
        assert_eq!(history.applied().len(), 4, "it is known to be done");
        let done = Done { instance: Instance(0), position: 0, answer: Answer::NotKept(2) };
        assert_eq!(history.verdict(id(1, 0)), Message::Reply { id: id(1, 0), done });
    }

    /// The last reply is kept even if it has the maximum size and the limit leaves room for only
    /// one such reply.
    #[test]
    fn the_last_reply_is_kept_however_long_it_is() {
        for bytes in [MAX_REPLY - 1, MAX_REPLY] {
            let commands: Vec<Command> = (0..4).map(|client| asked(client, 0, bytes)).collect();
            for count in 1..=commands.len() {
                let history = after(&commands[..count], 9, MAX_REPLY as u64);
                assert_eq!(kept(&history, commands[count - 1].id), Some(true));
                assert_eq!(history.sessions().reply_bytes(), bytes as u64);
            }
        }
        let history = after(&[asked(1, 0, 1), asked(2, 0, MAX_REPLY + 1)], 9, MAX_REPLY as u64);
        let answer = history.sessions().answer(id(2, 0)).map(|done| done.answer.clone());
        assert_eq!(answer, Some(Answer::TooLong(MAX_REPLY as u64 + 1)));
        assert_eq!(kept(&history, id(1, 0)), Some(true), "what is not sent takes no room");
    }

    #[test]
    fn what_was_acknowledged_makes_room() {
        let second = Command { acknowledged: 1, ..asked(1, 1, 3) };
        let history = after(&[asked(1, 0, 3), asked(2, 0, 3), second], 9, 6);
        assert_eq!(kept(&history, id(1, 0)), None);
        assert_eq!((kept(&history, id(2, 0)), kept(&history, id(1, 1))), (Some(true), Some(true)));
    }

    #[test]
    fn the_default_limits_have_room_for_the_longest_reply_and_a_stated_ceiling() {
        let limits = Limits::default();
        assert!(limits.reply_bytes >= MAX_REPLY as u64);
        assert_eq!(limits.session_bytes(), 192 << 20);
        let endless = Limits { lease: u64::MAX, ..limits };
        assert_eq!(endless.session_bytes(), u64::MAX);
    }

    /// A simple reference implementation of the sessions: a plain list that is searched from end to
    /// end.
    #[derive(Default)]
    struct List {
        /// The remembered answers, in the order in which their commands were applied. Each entry contains the instance,
        /// the request, the size of the reply in bytes, and whether the reply is kept.
        answers: Vec<(Instance, RequestId, usize, bool)>,
        acknowledged: BTreeMap<ClientId, u64>,
        last: BTreeMap<ClientId, Instance>,
    }

    impl List {
        fn execute(&mut self, instance: Instance, command: &Command, retention: Retention) -> bool {
            let Retention { lease, reply_bytes } = retention;
            let old = |applied: Instance| applied.plus(lease) <= instance;
            for (_, id, ..) in self.answers.iter().filter(|(applied, ..)| old(*applied)) {
                let acknowledged = self.acknowledged.entry(id.client).or_default();
                *acknowledged = (*acknowledged).max(id.sequence + 1);
            }
            self.last.retain(|_, last| !old(*last));
            self.tidy();
            let (id, born) = (command.id, command.id.client.lease_start);
            let seen = self.answers.iter().any(|(_, known, ..)| *known == id);
            let low = self.acknowledged.get(&id.client).is_some_and(|low| id.sequence < *low);
            let young = born <= instance && instance < born.plus(lease);
            if seen || low || !(young || self.last.contains_key(&id.client)) {
                return false;
            }
            let bytes = u32::from_le_bytes(command.payload[..].try_into().unwrap()) as usize;
            self.answers.push((instance, id, bytes, bytes <= MAX_REPLY));
            self.last.insert(id.client, instance);
            let acknowledged = self.acknowledged.entry(id.client).or_default();
            *acknowledged = (*acknowledged).max(command.acknowledged);
            self.tidy();
            while self.reply_bytes() > reply_bytes {
                let oldest =
                    self.answers.iter_mut().find(|(_, _, bytes, kept)| *kept && *bytes > 0);
                oldest.unwrap().3 = false;
            }
            true
        }

        fn tidy(&mut self) {
            self.acknowledged.retain(|client, _| self.last.contains_key(client));
            self.answers.retain(|(_, id, ..)| {
                self.acknowledged.get(&id.client).is_some_and(|low| id.sequence >= *low)
            });
        }

        fn reply_bytes(&self) -> u64 {
            self.answers.iter().filter(|answer| answer.3).map(|answer| answer.2 as u64).sum()
        }

        fn agrees(&self, history: &Executor) -> bool {
            let in_list = self.answers.iter().map(|(applied, id, bytes, kept)| {
                (*id, (*applied, if *kept { *bytes as u64 } else { 0 }))
            });
            let in_history = history.sessions().answers();
            let in_history = in_history.map(|(id, d)| (id, (d.instance, d.answer.reply_bytes())));
            let low =
                |(client, low): (&ClientId, &u64)| history.sessions().acknowledged(*client) == *low;
            in_list.collect::<BTreeMap<_, _>>() == in_history.collect()
                && self.last.len() == history.sessions().clients()
                && self.acknowledged.iter().all(low)
        }
    }

    /// Generates commands of a few clients. The clients repeat requests, send requests out of
    /// order, and acknowledge answers at random.
    fn commands() -> impl Strategy<Value = (u64, Command)> {
        let bytes = prop_oneof![0usize..4, MAX_REPLY - 1..MAX_REPLY + 2];
        (1u64..3, 0u8..4, 0u64..6, 0u64..8, 0u64..8, bytes).prop_map(
            |(step, number, born, sequence, acknowledged, bytes)| {
                let client =
                    ClientId { lease_start: Instance(born / 3 * 8), number: number.into() };
                let command = asked(0, 0, bytes);
                let acknowledged = acknowledged.saturating_sub(4);
                (step, Command { id: RequestId { client, sequence }, acknowledged, ..command })
            },
        )
    }

    fn retentions() -> impl Strategy<Value = Retention> {
        let reply_bytes = prop_oneof![0u64..8, MAX_REPLY as u64 - 1..MAX_REPLY as u64 + 4];
        (1u64..12, reply_bytes).prop_map(|(lease, reply_bytes)| Retention { lease, reply_bytes })
    }

    /// Executes these commands, each `step` instances after the previous one. Returns the first
    /// fault: a command that was applied twice, a count that is wrong or too high, or a difference
    /// from the reference list.
    fn fault(stream: &[(u64, Command)], retention: Retention, rules: &Rules) -> Option<String> {
        let (mut history, mut list) = (empty(), List::default());
        let (mut instance, mut applied) = (Instance(0), BTreeSet::new());
        for (step, command) in stream {
            instance = instance.plus(*step);
            let before = history.applied().len();
            history.execute(instance, command.view(), |_| None, retention, rules);
            let new = history.applied().len() > before;
            if new && !applied.insert(command.id) {
                return Some(format!("{} is applied twice", command.id));
            }
            let Sessions { clients, recent, bare, reply_bytes, .. } = history.sessions();
            let answers = || history.sessions().answers();
            let counted: u64 = answers().map(|(_, done)| done.answer.reply_bytes()).sum();
            if *reply_bytes != counted || counted > retention.reply_bytes {
                return Some(format!("{counted} bytes, not {reply_bytes}"));
            }
            let most = [answers().count(), clients.len(), *bare].into_iter().max();
            if recent.len() as u64 > retention.lease || most > Some(recent.len()) {
                return Some(format!("{most:?} of {} within the lease", recent.len()));
            }
            if new != list.execute(instance, command, retention) || !list.agrees(&history) {
                return Some(format!("{:?} after {command} at {instance}", history.sessions()));
            }
        }
        None
    }

    #[test]
    fn faults_are_noticed() {
        let stream: Vec<(u64, Command)> =
            [asked(1, 0, 1), asked(1, 1, 1), asked(1, 2, 1), asked(1, 3, 1)]
                .into_iter()
                .chain([asked(1, 0, 1), asked(2, 0, 1)])
                .map(|command| (1, command))
                .collect();
        let retention = Retention { lease: 3, reply_bytes: 1 };
        let faulty = [
            Rules { without_reply: |_| None, ..PAXOS },
            Rules { without_reply: |answer| Some(answer.clone()), ..PAXOS },
            Rules { acknowledge_forgotten: |acknowledged, _| acknowledged, ..PAXOS },
            Rules { acknowledge_forgotten: |_, sequence| sequence + 2, ..PAXOS },
            Rules { may_open: |_, _, _| true, ..PAXOS },
            Rules { is_new: |_| true, ..PAXOS },
        ];
        assert_eq!(fault(&stream, retention, &PAXOS), None);
        for (number, rules) in faulty.iter().enumerate() {
            assert!(fault(&stream, retention, rules).is_some(), "fault {number} goes unnoticed");
        }
    }

    proptest! {
        /// No stream of commands causes a fault, and executing the same decrees twice gives equal
        /// states.
        #[test]
        fn what_is_remembered_is_bounded_and_a_function_of_what_is_chosen(
            stream in prop::collection::vec(commands(), 0..60),
            retention in retentions(),
        ) {
            prop_assert_eq!(fault(&stream, retention, &PAXOS), None);
            let [one, two] = [(), ()].map(|()| {
                let (mut history, mut instance) = (empty(), Instance(0));
                for (step, command) in &stream {
                    instance = instance.plus(*step);
                    history.execute(instance, command.view(), |_| None, retention, &PAXOS);
                }
                history
            });
            prop_assert_eq!(one, two);
        }

        /// Clients send their requests in order, each request one or more times. Every command is applied once and in
        /// order, and every client gets the replies to its commands.
        #[test]
        fn a_client_that_asks_in_turn_gets_each_reply(
            turns in prop::collection::vec((0u8..3, 0usize..9, 1usize..4), 1..40),
        ) {
            let (mut history, mut next) = (empty(), [0u64; 3]);
            let retention = Retention { lease: 200, reply_bytes: MAX_REPLY as u64 };
            let mut instance = Instance(0);
            for (client, bytes, times) in turns {
                let sequence = next[usize::from(client)];
                let command = Command { acknowledged: sequence, ..asked(client, sequence, bytes) };
                let before = history.applied().len();
                for _ in 0..times {
                    history.execute(instance, command.view(), |_| None, retention, &PAXOS);
                    instance = instance.next();
                }
                prop_assert_eq!(history.applied().len(), before + 1);
                prop_assert_eq!(kept(&history, command.id), Some(true));
                next[usize::from(client)] += 1;
            }
        }
    }

    #[test]
    fn broken_sessions_are_found() {
        let commands = [asked(1, 0, 5), asked(1, 1, 5), asked(2, 0, 5)];
        let sound = after(&commands, 100, 100).sessions().clone();
        let broken = |breaks: fn(&mut Sessions)| {
            let mut sessions = sound.clone();
            assert_eq!(sessions.invariants(), Ok(()));
            breaks(&mut sessions);
            sessions.invariants().unwrap_err()
        };
        assert!(broken(|it| it.recent.swap(0, 1)).contains("out of order"));
        assert!(broken(|it| it.bare = 4).contains("out of order"));
        assert!(broken(|it| it.recent.truncate(2)).contains("last command"));
        assert!(broken(|it| it.recent = it.recent.split_off(1)).contains("is not recent"));
        let acknowledges = |it: &mut Sessions| {
            it.clients.get_mut(&id(1, 0).client).unwrap().acknowledged = 1;
        };
        assert!(broken(acknowledges).contains("was acknowledged"));
        assert!(broken(|it| it.reply_bytes += 1).contains("number of bytes"));
    }
}
