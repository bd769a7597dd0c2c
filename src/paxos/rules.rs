//! The rules that safety and progress depend on. Each rule is one small function, and its comment
//! gives its source.
//!
//! The rules are in one place so that a reader can compare them with the papers, and so that the
//! model checker can show what happens if a rule is wrong.
//!
//! **Architecture invariant: a host cannot run a mutant.** The [`Rulebook`] is part of a node's
//! type, and hosts accept only that of [`PAXOS`].

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use std::sync::Arc;

use super::acceptor;
use super::block::Block;
use super::epoch::{DiskId, Epoch, Participant, Roster};
use super::executor::{Executor, Retention, Sessions};
use super::leader::command_queue::CommandQueue;
use super::leader::promise_pages::{PageRequest, PromisePages};
use super::leader::snapshot::{KnownSnapshots, Snapshot};
use super::leader::{Stance, State};
use super::learner::Learner;
use super::limits::Limits;
use super::log_time::LogTime;
use super::machine::{Answer, AnyStateMachine};
use super::message::{
    Ballot, Batch, ClientId, CommandRef, Decree, Instance, LeaderId, Message, Refusal, RequestId,
    Vote,
};
use super::payload::Payload;
use super::quorum::{AcceptorId, AcceptorSet, Members};
use super::session::{AfterRefusal, Outcome, Rejected, Unknown};
use super::storage::{Record, Storage};
use super::term::Term;

/// The highest vote reported in each instance during phase 1.
pub type Adopted = BTreeMap<Instance, (Ballot, Decree)>;

type Bytes = Arc<[u8]>;

/// The rules of the protocol.
///
/// "PMS" is Lamport's "Paxos Made Simple". "PMMC" is van Renesse and Altinbuken's "Paxos Made
/// Moderately Complex". "Ongaro" is Ongaro's dissertation on Raft.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// Whether an acceptor may promise the ballot `asked` after it has promised the ballot
    /// `promised`. An acceptor may promise the same ballot again, so that a candidate can repeat
    /// its request (PMS 2.2, P1a).
    pub may_promise: fn(promised: Ballot, asked: Ballot) -> bool,
    /// Whether an acceptor may vote under the ballot `asked` after it has promised the ballot
    /// `promised` (PMS 2.2, P1a).
    pub may_accept: fn(promised: Ballot, asked: Ballot) -> bool,
    /// The answer of an acceptor that refuses the ballot `asked` (PMS 2.2, "inform the proposer").
    pub refusal: fn(asked: Ballot, promised: Ballot) -> Option<Message>,
    /// The ballot that a promise reports for a vote: the ballot under which the vote was cast, not
    /// a ballot that the acceptor has promised since (PMS 2.2, phase 1b).
    pub reported_ballot: fn(vote: &Vote, promised: Ballot) -> Ballot,
    /// Adds the votes that one acceptor reports. In each instance, the vote with the highest ballot
    /// among **all** promises counts (PMS 2.2, P2c).
    pub adopt: fn(adopted: &mut Adopted, votes: Vec<Vote>),
    /// Whether a promise is complete. The pages of a complete promise cover the instance `first`
    /// and all later instances, except those known to be chosen (PMS 2.2, phase 1b, and PMS 3, for
    /// all instances at once).
    pub is_whole: fn(pages: &PromisePages, first: Instance, learner: &Learner) -> bool,
    /// Whether a proposal for `instance` can be added to a batch: only if `instance` is `end`, the
    /// instance after the batch. Instances are decided independently, so proposals for consecutive
    /// instances can share a message (PMS 3).
    pub continues: fn(end: Instance, instance: Instance) -> bool,
    /// The votes that an acceptor casts for a batch: one vote for each decree (PMS 2.2, phase 2b).
    pub votes: fn(batch: &Batch) -> Batch,
    /// Adds an acceptor to the set of acceptors that have answered. A quorum is a set of acceptors,
    /// not a number of answers (PMS 2.2).
    pub count: fn(answered: &mut AcceptorSet, acceptor: AcceptorId),
    /// Whether a candidate may propose after these acceptors have promised its ballot. The
    /// acceptors must contain a phase-1 quorum (PMS 2.2, phase 2a).
    pub may_propose: fn(members: &Members, promised: AcceptorSet, ballot: Ballot) -> bool,
    /// Whether a decree is chosen after these acceptors have voted for it under one ballot. The
    /// acceptors must contain a phase-2 quorum (PMS 2.2, 2.3).
    pub is_chosen: fn(members: &Members, voters: AcceptorSet) -> bool,
    /// The decrees that a leader sends to members that have missed them. The leader sends only
    /// chosen decrees (PMS 2.3).
    pub page: fn(learner: &Learner, from: Instance, until: Instance, bytes: usize) -> Block,
    /// Whether a primary proposes chosen decrees again, to acceptors that have missed them. It
    /// stops once one of its proposals has lost to another decree, because a ballot proposes only
    /// one decree in each instance (PMS 2.2, "different proposals have different numbers").
    pub proposes_chosen: fn(is_outvoted: bool) -> bool,
    /// Whether an acceptor asks what became of a vote, once it hears of this primary. A proposal under
    /// an earlier ballot may have lost (PMS 2.2: an accepted proposal need not be chosen).
    pub doubts: fn(voted: Ballot, primary: Ballot) -> bool,
    /// The instance below which a primary tells acceptors that its proposals are chosen. A primary
    /// knows other decrees there if one of its proposals has lost (PMS 2.3).
    pub vouches: fn(chosen: Instance, is_outvoted: bool) -> Instance,
    /// The end of the instances that a primary fills, after an acceptor has asked for those below
    /// `asked`. A no-op replaces a vote that phase 1 has not found (PMS 3).
    pub fills: fn(end: u64, asked: Instance) -> u64,
    /// The first instance that a promise covers. A promise does not cover trimmed instances. The
    /// acceptor may have voted in a trimmed instance before it deleted its votes, so it must not
    /// claim that it has no vote in this instance (PMS 2.2, phase 1b).
    pub tells_from: fn(from: Instance, trimmed: Instance) -> Instance,
    /// The end of the snapshot that a leader announces. A leader announces only durable snapshots
    /// (PMS 2.5, "stable storage").
    pub kept: fn(&KnownSnapshots) -> Instance,
    /// The trim point: members may delete everything below it. `own` is the end of the primary's
    /// durable snapshot, and `others` contains the ends of the other leaders' durable snapshots.
    /// The primary and enough other leaders must have snapshots of everything below the trim point
    /// (PMMC 5.2, where acceptors delete what enough replicas have learned).
    pub trim_point: fn(members: &Members, own: Instance, others: &[Instance]) -> Instance,
    /// Whether a leader takes over a snapshot from another leader: only if the snapshot covers more
    /// instances than the leader knows.
    pub takes_on: fn(learner: &Learner, snapshot: &Snapshot) -> bool,
    /// The client sessions that a snapshot contains. A snapshot must contain all sessions: without
    /// a client's session, a repeated request of the client would be applied again (Ongaro 6.3).
    pub sessions_kept: fn(&Sessions) -> Sessions,
    /// The records that an acceptor restores after a crash: all records that it has saved (PMS 2.5,
    /// "stable storage").
    pub recall: fn(storage: Option<&Storage>) -> Cow<'_, Storage>,
    /// The last round that a leader used before a crash (PMS 2.5, "remembers in stable storage").
    pub last_round: fn(storage: Option<&Storage>) -> u32,
    /// The instances that a new primary must fill: all instances from its first unchosen instance
    /// to the last instance with votes (PMS 3, the gap 135 to 137).
    pub gaps: fn(first: Instance, end: Instance) -> Range<u64>,
    /// Removes the waiting commands that phase 1 has also found in votes, because the primary
    /// proposes these commands again anyway (PMMC, where the leader updates its proposals with
    /// `pmax`).
    pub still_waiting: fn(waiting: &mut CommandQueue, forced: &BTreeMap<Instance, Decree>),
    /// The decrees of a chosen block that a leader executes: all of them, in order (PMS 3).
    pub executed: fn(chosen: &Block) -> Block,
    /// Puts off the decrees from this instance on, for which a step has no budget. They are executed later, in order
    /// (PMS 3).
    pub defer: fn(learner: &mut Learner, from: Instance),
    /// What a leader that steps down tells the client of an unanswered request: only where to ask
    /// again. Another block may be chosen in the instances of the leader's proposal (PMS 3).
    pub abandoned: fn(state: &State, id: RequestId, primary: Option<LeaderId>) -> Message,
    /// Whether a command with this payload is taken for the no-op. None is: the no-op is a decree of its own (PMS 3).
    pub is_noop: fn(payload: &[u8]) -> bool,
    /// Whether a chosen command must be applied. A command is applied only the first time that it
    /// is chosen (PMMC, the replica's `perform`).
    pub is_new: fn(was_applied: bool) -> bool,
    /// Whether a client without a session may open a session at this instance: only within the
    /// client's first lease, so that an expired session is never opened again (Ongaro 6.3, where a
    /// client opens a session with a special command).
    pub may_open: fn(client: ClientId, instance: Instance, lease: u64) -> bool,
    /// Ends all leases that began before an instance, because the memory for sessions is full. A
    /// session that is forgotten early must not be opened again either (Ongaro 6.3).
    pub release: fn(time: &mut LogTime, before: Instance),
    /// The limits on how much leaders remember about clients. The limits are the same for primaries
    /// and followers, because all leaders must forget the same things (Ongaro 6.3: otherwise
    /// servers diverge).
    pub retention: fn(limits: &Limits, stance: &Stance) -> Retention,
    /// The acknowledged sequence number of a client, once the answer to one of its requests is
    /// forgotten. The forgotten request then counts as acknowledged, so that it is not applied
    /// again (Ongaro 6.3, where servers discard the answers that clients have acknowledged).
    pub acknowledge_forgotten: fn(acknowledged: u64, sequence: u64) -> u64,
    /// What remains of an answer when its reply is dropped. An answer without its reply still shows
    /// that the command was applied, so that the command is not applied again (PMMC, the replica's
    /// `perform`).
    pub without_reply: fn(&Answer) -> Option<Answer>,
    /// The answer to a request that was already applied. `None` if the request was not applied
    /// (PMMC, the replica's `perform`).
    pub answer: fn(executor: &Executor, id: RequestId) -> Option<Message>,
    /// Whether a client follows a redirect from the leader `from`. `asked` is the leader to which
    /// the client last sent the request. The client ignores late redirects from other leaders. Each
    /// would cause one more copy of the request, and copies would multiply if a round trip takes
    /// longer than the retry timer.
    pub sends_on: fn(from: LeaderId, asked: LeaderId) -> bool,
    /// What a client does after a refusal. The request counts as rejected only if no leader can
    /// have queued or proposed it (Herlihy and Wing 1990: an operation without a response may have
    /// taken effect).
    pub refused: fn(reason: Refusal) -> AfterRefusal,
    /// The outcome of a request that a client gives up. If the request was never sent, `unsent` is
    /// the reason.
    pub given_up: fn(unsent: Option<Rejected>) -> Outcome,
    /// The acknowledged sequence number that a request carries. `oldest` is the sequence number of
    /// the client's oldest unanswered request, which may be this request (Ongaro 6.3).
    pub acknowledges: fn(oldest: u64, sequence: u64) -> u64,
    /// The acknowledged sequence number of a request that is resumed after a restart. It covers
    /// only earlier requests that do not fit into the same window as the resumed one.
    pub resumed_acknowledges: fn(sequence: u64, window: u64) -> u64,
    /// The sequence number of a client's first request under its next lease. Sequence numbers do
    /// not start again at 0, so no two commands have the same name.
    pub sequence_of_next_lease: fn(next: u64) -> u64,
    /// The epoch that follows a Close at this instance. A Close that was meant for another epoch
    /// is a no-op, because the log alone must determine the members (PMS 3, last paragraph).
    pub closes: fn(epoch: &Epoch, instance: Instance, close: &[u8]) -> Option<Epoch>,
    /// Forgets what a closed epoch has chosen from the instance `end` on, because other members
    /// decide these instances (PMS 3).
    pub void: fn(learner: &mut Learner, end: Instance),
    /// The members whose answers count in a later epoch: those that its Close lists (PMS 3).
    pub members: fn(founders: &Members, roster: &Roster) -> Option<Members>,
    /// Whether a leader in the epoch `own` counts a message of an epoch that is not later. Ballots
    /// of different epochs have nothing to do with each other (PMS 2.2 holds for fixed acceptors).
    pub counts_in: fn(epoch: u32, own: u32) -> bool,
    /// Whether a seat belongs to the role that has started in this place with this disk. Another
    /// disk would not know the promises of the seat (PMS 2.5, "stable storage").
    pub is_named: fn(seat: &Participant, place: u16, disk: DiskId) -> bool,
    /// The records with which an acceptor begins an epoch: none. Its earlier votes are for
    /// proposals that no quorum of this epoch has made safe (PMS 2.2, P2c).
    pub begins_with: fn(state: &acceptor::State, epoch: &Epoch) -> Storage,
    /// Whether a trim point that the primary of an epoch announces releases all earlier epochs:
    /// only if it covers their last instance (PMMC 5.2).
    pub releases: fn(announced: Instance, epoch: &Epoch) -> bool,
    /// Whether an acceptor acts in an epoch. It has forgotten its promises in released epochs, so
    /// it never begins them again (PMS 2.5).
    pub serves: fn(epoch: u32, released: u32) -> bool,
    /// The epoch that a snapshot contains, because it replaces the Closes in the log (Ongaro 5.1).
    pub epoch_kept: fn(&Epoch) -> Epoch,
    /// The instance up to which a primary must apply the log before it answers a read. Whatever it has
    /// found in phase 1 or has proposed may be chosen, and known to others (Ongaro 6.4).
    pub read_index: fn(found: Instance, proposed: Instance) -> Instance,
    /// Whether an acceptor confirms a ballot for reads: only if it would vote under it (PMS 2.2, P1a).
    pub may_confirm: fn(promised: Ballot, asked: Ballot) -> bool,
    /// Whether an acceptor's answer counts for a poll: only if it was given after the poll began
    /// (Ongaro 6.4).
    pub confirms: fn(answered: (Ballot, u64), poll: (Ballot, u64)) -> bool,
    /// Whether these confirmations rule out a later primary. They must meet every phase-1 quorum (PMS 2.2).
    pub is_confirmed: fn(members: &Members, confirmed: AcceptorSet) -> bool,
    /// Whether a primary that hears only these acceptors stays primary. They must be enough to decide (Ongaro 6.2).
    pub may_lead: fn(members: &Members, heard: AcceptorSet) -> bool,
    /// Whether a follower that hears only these acceptors campaigns. They must be enough to elect it (Ongaro 9.6).
    pub may_campaign: fn(members: &Members, heard: AcceptorSet) -> bool,
    /// The answer to a waiting request once the history is full. The executor is asked first, because a snapshot that
    /// came while the request waited may contain it (Ongaro 6.3).
    pub beyond_history: fn(&Executor, &Learner, CommandRef<'_>, &Limits) -> Message,
    /// Whether a follower whose log ends at `end` answers a read for which the primary has named `index` (Ongaro 6.4).
    pub may_read: fn(end: Instance, index: Instance) -> bool,
    /// The read index with which a relay goes on when it is asked, given the one that it has for this read. Its own log
    /// may be stale, so only a primary's answer counts.
    pub relays_with: fn(Option<Instance>) -> Option<Instance>,
    /// Whether a follower whose log ends at `end` reads from its state machine. One on disk may have later commands
    /// after a restart, and an answer names the end of the log that it shows.
    pub is_readable: fn(&AnyStateMachine, end: Instance) -> bool,
    /// Whether a leader campaigns at all. A learner does not (PMS 2.3; Ongaro 4.2.1, "non-voting member").
    pub stands: fn(&Members, LeaderId) -> bool,
    /// Whether a leader's snapshot counts for the trim point. A learner may be switched off at any time.
    pub keeps_a_copy: fn(&Members, LeaderId) -> bool,
    /// Whether a primary steps down when it asks a successor: no, because that one may never campaign (Ongaro 3.10).
    pub resigns: fn() -> bool,
    /// The payload in which a client sends a command. One that looks like a stored piece gets a mark.
    pub payload_of: fn(command: Bytes, term: Option<Term>) -> Bytes,
    /// The term of the log after a takeover. That of an earlier primary may be chosen late, in an instance that its
    /// successors have not used (PMS 3).
    pub term_after: fn(before: Option<Term>, takeover: Term) -> Term,
    /// Whether a command that is conditional on the term `wanted` is applied (Burrows 2006, 2.4, Chubby's sequencers).
    pub is_in_term: fn(wanted: Term, of_log: Option<Term>) -> bool,
    /// Whether a decree counts as a piece of a large command, given its stride.
    pub is_piece: fn(stride: usize) -> bool,
    /// Whether a large command is applied, given the number of its pieces that have come, and of all its pieces.
    pub is_joined: fn(come: usize, all: usize) -> bool,
    /// Whether a state machine on disk has the command of this instance already. It has all below `applied` (Ongaro
    /// 3.8, where a persistent state machine keeps its last applied index).
    pub has_command: fn(instance: Instance, applied: Instance) -> bool,
    /// Whether a state machine on disk takes the place of the one in a snapshot, given where their commands end. It
    /// must not lack a command, because the log goes on after the snapshot (Ongaro 5.2).
    pub outlasts: fn(own: Instance, snapshots: Instance) -> bool,
    /// Whether the state machine of a snapshot is synced before the snapshot counts as durable. One that is its own
    /// snapshot must be, because nothing else has its commands once the log is trimmed (Ongaro 5.2).
    pub syncs_machine: fn(is_own_snapshot: bool) -> bool,
    /// The requests that a candidate repeats after a timeout: those for the pages that count as lost (PMS 2.1, where
    /// messages can be lost).
    pub asks_again: fn(&mut PromisePages, Instance, &Learner, u32) -> Vec<PageRequest>,
    /// Adds a page to a promise, whether or not it is the last one (PMS 3). Returns false if it has nothing new.
    pub takes_page: fn(&mut PromisePages, from: Instance, next: Option<Instance>) -> bool,
    /// Puts a new command at the end of the queue. Elsewhere it could keep older ones waiting for ever.
    pub enqueue: fn(waiting: &mut CommandQueue, command: CommandRef<'_>),
    /// The instance before which a primary proposes: the end of its window, whether or not new commands wait. Gaps must be
    /// filled, or nothing after them is applied (PMS 3).
    pub proposes_until: fn(window_end: Instance, waiting: usize) -> Instance,
    /// The Close for which a primary waits after it has asked a successor: the same as before. It goes on proposing, because
    /// the successor may never campaign (Ongaro 3.10).
    pub awaited_close: fn(before: Option<Instance>) -> Option<Instance>,
    /// The instances whose open proposals a primary repeats: all that were open at the last timeout, from the oldest on.
    pub resent: fn(stalled_below: Instance) -> Range<Instance>,
    /// Takes decrees out of the backlog, so that they are applied (PMS 3).
    pub resume: fn(learner: &mut Learner),
    /// Whether a primary sends its heartbeat to the other leaders. An idle one does too, or they might never learn its last
    /// decrees (PMS 2.3).
    pub beats: fn(is_idle: bool) -> bool,
    /// The instance up to which a leader catches up after a heartbeat: the end of the primary's log (PMS 2.3).
    pub catches_up_to: fn(chosen: Instance) -> Instance,
}

/// The correct rules of Paxos.
pub const PAXOS: Rules = Rules {
    may_promise: |promised, asked| asked >= promised,
    may_accept: |promised, asked| asked >= promised,
    refusal: |asked, promised| Some(Message::Nack { ballot: asked, promised }),
    reported_ballot: |vote, _promised| vote.ballot,
    adopt: adopt_highest,
    is_whole: |pages, first, learner| pages.missing(first, learner).is_none(),
    continues: |end, instance| end == instance,
    votes: Batch::clone,
    count: |answered, acceptor| answered.insert(acceptor),
    may_propose: |members, promised, _ballot| members.phase1(promised),
    is_chosen: Members::phase2,
    page: Learner::page,
    proposes_chosen: |is_outvoted| !is_outvoted,
    doubts: |voted, primary| voted < primary,
    vouches: |chosen, is_outvoted| if is_outvoted { Instance(0) } else { chosen },
    fills: |end, asked| end.max(asked.0),
    tells_from: |from, trimmed| from.max(trimmed),
    kept: KnownSnapshots::kept_until,
    trim_point,
    takes_on: |learner, snapshot| snapshot.until > learner.first_unchosen(),
    sessions_kept: Sessions::clone,
    recall: |storage| storage.map_or_else(Cow::default, Cow::Borrowed),
    last_round,
    gaps: |first, end| first.0..end.0,
    still_waiting,
    executed: Block::clone,
    defer: Learner::defer,
    abandoned: |_, id, primary| Message::Redirect { id, primary },
    is_noop: |_| false,
    is_new: |was_applied| !was_applied,
    may_open: |client, instance, lease| {
        client.lease_start <= instance && instance < client.lease_start.plus(lease)
    },
    release: LogTime::release,
    retention: |limits, _stance| Retention { lease: limits.lease, reply_bytes: limits.reply_bytes },
    acknowledge_forgotten: |acknowledged, sequence| acknowledged.max(sequence.saturating_add(1)),
    without_reply: |answer| Some(answer.without_reply()),
    answer: Executor::reply,
    sends_on: |from, asked| from == asked,
    refused: Refusal::verdict,
    given_up: |unsent| unsent.map_or(Outcome::Unknown(Unknown::Silence), Outcome::Rejected),
    acknowledges: |oldest, _sequence| oldest,
    resumed_acknowledges: |sequence, window| sequence.saturating_add(1).saturating_sub(window),
    sequence_of_next_lease: |next| next,
    closes: |epoch, instance, close| {
        Epoch::after(instance, close)
            .filter(|next| Some(next.number) == epoch.number.checked_add(1))
    },
    void: Learner::end_at,
    members: |_founders, roster| roster.members(),
    counts_in: |epoch, own| epoch == own,
    is_named: |seat, place, disk| {
        seat.disk == disk && (disk != DiskId::FOUNDER || seat.place == place)
    },
    begins_with: |_state, _epoch| Storage::default(),
    releases: |announced, epoch| announced >= epoch.begin,
    serves: |epoch, released| epoch >= released,
    epoch_kept: Epoch::clone,
    read_index: Instance::max,
    may_confirm: |promised, asked| asked >= promised,
    confirms: |answered, poll| answered.0 == poll.0 && answered.1 >= poll.1,
    is_confirmed: Members::phase2,
    may_lead: Members::phase2,
    may_campaign: Members::phase1,
    beyond_history,
    may_read: |end, index| index <= end,
    relays_with: |index| index,
    is_readable: |machine, end| !machine.is_ahead_of(end),
    stands: Members::is_electable,
    keeps_a_copy: Members::is_electable,
    resigns: || false,
    payload_of: Payload::encode,
    term_after: |before, takeover| before.map_or(takeover, |before| before.max(takeover)),
    is_in_term: |wanted, of_log| Some(wanted) == of_log,
    is_piece: |_| true,
    is_joined: |come, all| come == all,
    has_command: |instance, applied| instance < applied,
    outlasts: |own, snapshots| own >= snapshots,
    syncs_machine: |is_own_snapshot| is_own_snapshot,
    asks_again: PromisePages::on_timeout,
    takes_page: PromisePages::receive,
    enqueue: CommandQueue::push_back,
    proposes_until: |window_end, _waiting| window_end,
    awaited_close: |before| before,
    resent: |stalled_below| Instance(0)..stalled_below,
    resume: Learner::resume,
    beats: |_is_idle| true,
    catches_up_to: |chosen| chosen,
};

/// The rules of a node, as a type.
///
/// The runtime runs only nodes of type [`Paxos`], so no configuration, argument or environment
/// variable can select other rules.
pub trait Rulebook: Clone + Send + Sync + 'static {
    /// Whether all states satisfy the invariants under these rules.
    const IS_SOUND: bool = false;

    fn rules(&self) -> &Rules;
}

/// The rulebook of every running node: [`PAXOS`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Paxos;

impl Rulebook for std::sync::Arc<Rules> {
    fn rules(&self) -> &Rules {
        self
    }
}

impl Rulebook for Paxos {
    const IS_SOUND: bool = true;

    fn rules(&self) -> &Rules {
        &PAXOS
    }
}

fn adopt_highest(adopted: &mut Adopted, votes: Vec<Vote>) {
    for vote in votes {
        let known = adopted.get(&vote.instance).map_or(Ballot::NONE, |(ballot, _)| *ballot);
        if vote.ballot > known {
            adopted.insert(vote.instance, (vote.ballot, vote.decree));
        }
    }
}

fn beyond_history(
    executor: &Executor,
    learner: &Learner,
    command: CommandRef<'_>,
    limits: &Limits,
) -> Message {
    let id = command.id;
    // A snapshot may have forgotten the request. What a leader has executed itself, it has answered.
    let has_snapshot = learner.trimmed() > Instance(0);
    let reason = match executor.admit(command, learner.first_unchosen(), limits, &PAXOS) {
        Err(reason @ (Refusal::Forgotten | Refusal::Expired)) if has_snapshot => reason,
        _ => Refusal::HistoryFull,
    };
    executor.reply(id).unwrap_or(Message::Refused { id, reason })
}

fn trim_point(members: &Members, own: Instance, others: &[Instance]) -> Instance {
    let mut others = others.to_vec();
    others.sort_unstable_by(|one, other| other.cmp(one));
    match members.copies().checked_sub(2) {
        None => own,
        Some(last) => own.min(others.get(last).copied().unwrap_or_default()),
    }
}

fn last_round(storage: Option<&Storage>) -> u32 {
    let records = storage.map_or(&[][..], |storage| &storage.0);
    let round = |record: &Record| match record {
        Record::Round(round) => Some(*round),
        _ => None,
    };
    records.iter().filter_map(round).max().unwrap_or(0)
}

fn still_waiting(waiting: &mut CommandQueue, forced: &BTreeMap<Instance, Decree>) {
    let ids: BTreeSet<_> = forced.values().filter_map(Decree::command).map(|c| c.id).collect();
    waiting.retain(|command| !ids.contains(&command.id));
}
