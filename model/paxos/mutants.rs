//! Mutants are versions of the protocol with a single fault, which the checks must detect.
//!
//! Each mutant replaces one or two rules of [`PAXOS`], or the model of the disk. Each mutant is a
//! separate [`Rulebook`], and the rulebook is part of a node's type, so the runtime cannot run a node with a fault. The
//! mutants are grouped by the origin of their faults; see [`ORIGINS`].

use std::borrow::Cow;

use synod_checker::engine::universe::DiskModel;
use synod_paxos::executor::Sessions;
use synod_paxos::leader::command_queue::CommandQueue;
use synod_paxos::leader::promise_pages::PromisePages;
use synod_paxos::learner::Learner;
use synod_paxos::limits::MAX_COMMAND;
use synod_paxos::pieces::Pieces;
use synod_paxos::spans::ALL;
use synod_paxos::{
    AcceptorId, AcceptorSet, Adopted, AfterRefusal, Answer, Batch, Block, Decree, Done, Epoch,
    Executor, Instance, LeaderId, Limits, Message, Outcome, PAXOS, Record, Refusal, Rejected,
    RequestId, Retention, Rulebook, Rules, Stance, Storage, Unknown, Vote, leader,
};

use super::error::CheckError;

pub type Origin = (&'static str, &'static [Mutant]);

pub static ORIGINS: [Origin; 11] = [
    ("The program of 2009 that this project rebuilds had them", &ORIGINAL),
    ("Disks and restarts do this to whoever trusts them", &CRASHES),
    ("Shortcuts that are easily taken", &SHORTCUTS),
    ("What clients are told, and what is remembered of them", &CLIENTS),
    ("Snapshots, and votes that are dropped", &SNAPSHOTS),
    ("Members that come and go", &EPOCHS),
    ("Reads without a log entry", &READS),
    ("Leaders that send, and hear nothing", &CONTACT),
    ("Votes that have lost, on the last disk", &AUDIT),
    ("What applications need", &APPLICATIONS),
    ("Leaders that do nothing wrong, and do not get on", &PROGRESS),
];

pub fn mutants() -> impl Iterator<Item = &'static Mutant> {
    ORIGINS.iter().flat_map(|(_, mutants)| *mutants)
}

/// Whether the steps of a mutant deviate from the proved specification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strays {
    /// The fault endangers agreement, so some step of the mutant violates the specification.
    Yes,
    /// Some step of a read violates the specification of reads. Only the explicit back end sees that.
    InReads,
    /// No step violates the specification, because the fault only misuses a log on which all members agree, or stops
    /// the log from growing.
    No,
    /// The fault is in the use of snapshots. The mutant's system has too many steps to check each step separately.
    Unseen,
    /// The fault is in a client. The specification does not restrict clients, so there is nothing to check. A system
    /// with a client that retries also has too many states to check its steps.
    OfClient,
    /// The fault is between two epochs, and the specification of Paxos describes only one.
    OfEpochs,
}

/// A mutant, with the system and the property that must detect its fault.
#[derive(Debug)]
pub struct Mutant {
    pub name: &'static str,
    pub fault: &'static str,
    pub rules: Rules,
    /// The model of the disk. Some mutants have their fault in the model of the disk instead of the protocol's rules.
    pub machine: DiskModel,
    pub system: &'static str,
    pub property: &'static str,
    pub strays: Strays,
}

/// The protocol without any fault. The definition of a mutant changes some fields, and copies all other fields from
/// `SOUND`.
pub const SOUND: Mutant = Mutant {
    name: "",
    fault: "",
    rules: PAXOS,
    machine: DiskModel::Sound,
    system: "",
    property: "",
    strays: Strays::No,
};

impl Mutant {
    pub fn misnamed(&self, missing: &'static str) -> CheckError {
        CheckError::Misnamed { mutant: self.name, missing }
    }
}

impl Rulebook for &'static Mutant {
    fn rules(&self) -> &Rules {
        &self.rules
    }
}

pub fn mutant(name: &str) -> Option<&'static Mutant> {
    mutants().find(|mutant| mutant.name == name)
}

/// Mutants that repeat the faults of a teaching implementation of Paxos from 2009.
pub static ORIGINAL: [Mutant; 12] = [
    Mutant {
        name: "swapped-ballot-order",
        fault: "an acceptor compares ballots by leader and then by round when it votes",
        rules: Rules {
            may_accept: |promised, asked| {
                (asked.leader, asked.round) >= (promised.leader, promised.round)
            },
            ..PAXOS
        },
        system: "comeback",
        property: "one value per instance",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "stale-accept",
        fault: "an acceptor votes under a ballot although it has promised a higher one",
        rules: Rules { may_accept: |_, _| true, ..PAXOS },
        system: "dueling",
        property: "one value per instance",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "promise-reports-wrong-ballot",
        fault: "a promise reports a vote under the ballot promised, not the one it was cast under",
        rules: Rules { reported_ballot: |_, promised| promised, ..PAXOS },
        system: "three-ballots",
        property: "only what is chosen is learned",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "only-last-promise-counts",
        fault: "a leader looks only at the votes in the promise that completes the quorum",
        rules: Rules { adopt: adopt_last, ..PAXOS },
        system: "dueling",
        property: "one value per instance",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "duplicate-votes-count",
        fault: "a leader counts answers, not the acceptors that sent them",
        rules: Rules { count: count_answers, ..PAXOS },
        system: "dueling",
        property: "only what is chosen is learned",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "amnesia",
        fault: "an acceptor comes back from a crash with an empty disk",
        rules: Rules { recall: |_| Cow::default(), ..PAXOS },
        system: "acceptor-crash",
        property: "one value per instance",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "ballot-reuse",
        fault: "a leader that comes back from a crash counts its rounds from the start",
        rules: Rules { last_round: |_| 0, ..PAXOS },
        system: "leader-crash",
        property: "one value per instance",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "lost-command",
        fault: "each older value that phase 1 forces costs the leader a waiting command",
        rules: Rules {
            still_waiting: |waiting, forced| {
                (PAXOS.still_waiting)(waiting, forced);
                forced.keys().for_each(|_| _ = waiting.pop_front());
            },
            ..PAXOS
        },
        system: "dueling",
        property: "no request is forgotten",
        strays: Strays::No,
        ..SOUND
    },
    Mutant {
        name: "double-decide",
        fault: "a command that phase 1 forces is proposed again in a new instance, and applied again",
        rules: Rules { still_waiting: |_, _| {}, is_new: |_| true, ..PAXOS },
        system: "retry",
        property: "nothing is applied twice",
        strays: Strays::No,
        ..SOUND
    },
    Mutant {
        name: "no-op-is-a-value",
        fault: "the no-op is the integer 0, which is also a command",
        rules: Rules { is_noop: |payload| payload == b"0", ..PAXOS },
        system: "retry",
        property: "every chosen command is applied",
        strays: Strays::No,
        ..SOUND
    },
    Mutant {
        name: "silent-reject",
        fault: "an acceptor that refuses says nothing",
        rules: Rules { refusal: |_, _| None, ..PAXOS },
        system: "progress",
        property: "every command can still be chosen",
        strays: Strays::No,
        ..SOUND
    },
    Mutant {
        name: "late-gap",
        fault: "a new primary repairs from instance 1 on, and stops one short",
        rules: Rules { gaps: |first, end| first.0.max(1)..end.0.saturating_sub(1), ..PAXOS },
        system: "gap",
        property: "no gap is left",
        strays: Strays::No,
        ..SOUND
    },
];

pub static CRASHES: [Mutant; 4] = [
    Mutant {
        name: "send-before-save",
        fault: "a machine sends what a step asks for, and saves afterwards",
        rules: PAXOS,
        machine: DiskModel::SendsFirst,
        system: "acceptor-crashes",
        property: "one value per instance",
        strays: Strays::Yes,
    },
    Mutant {
        name: "last-save-lost",
        fault: "a disk loses what was saved last when its machine crashes",
        rules: PAXOS,
        machine: DiskModel::LosesLastSave,
        system: "acceptor-crashes",
        property: "one value per instance",
        strays: Strays::Yes,
    },
    Mutant {
        name: "promise-forgotten",
        fault: "an acceptor that comes back from a crash remembers its votes, but not its promise",
        rules: Rules { recall: recall_votes, ..PAXOS },
        system: "acceptor-crashes",
        property: "one value per instance",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "no-phase-one-after-crash",
        fault: "a leader that comes back from a crash proposes without asking for promises",
        rules: Rules {
            may_propose: |members, promised, ballot| ballot.round > 1 || members.phase1(promised),
            ..PAXOS
        },
        system: "leader-crashes",
        property: "one value per instance",
        strays: Strays::Yes,
        ..SOUND
    },
];

/// Mutants that take a wrong shortcut when they count promises or votes, or when they send several things at once.
pub static SHORTCUTS: [Mutant; 10] = [
    Mutant {
        name: "quorums-that-do-not-meet",
        fault: "one promise is enough to propose",
        rules: Rules { may_propose: |_, promised, _| !promised.is_empty(), ..PAXOS },
        system: "passive",
        property: "one value per instance",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "one-vote-is-enough",
        fault: "a learner takes a decree to be chosen once one acceptor has voted for it",
        rules: Rules { is_chosen: |_, voters| !voters.is_empty(), ..PAXOS },
        system: "passive",
        property: "only what is chosen is learned",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "catch-up-trusts-votes",
        fault: "a leader that is asked for what was chosen adds what was voted for",
        rules: Rules { page: page_of_votes, ..PAXOS },
        system: "catch-up",
        property: "only what is chosen is learned",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "part-of-a-promise-counts",
        fault: "a leader takes a promise to be whole once the first of its pages has come",
        rules: Rules { is_whole: |pages, _, _| pages.has_news(), ..PAXOS },
        system: "pages",
        property: "one value per instance",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "runs-over-gaps",
        fault: "a leader joins proposals to a run although an instance between them is decided",
        rules: Rules { continues: |end, instance| end <= instance, ..PAXOS },
        system: "runs",
        property: "one value per instance",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "part-of-a-run",
        fault: "an acceptor votes for the first decree of a run, and tells of all",
        rules: Rules { votes: |run| Batch { decrees: run.decrees.slice(0..1), ..*run }, ..PAXOS },
        system: "gathered",
        property: "memory never goes back",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "run-one-too-far",
        fault: "an acceptor takes a run to begin one instance later",
        rules: Rules { votes: votes_one_too_far, ..PAXOS },
        system: "runs",
        property: "one value per ballot",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "outvoted-proposes-again",
        fault: "a primary proposes a chosen decree where it has proposed another one before",
        rules: Rules { proposes_chosen: |_| true, ..PAXOS },
        system: "outvoted",
        property: "one value per ballot",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "block-half-applied",
        fault: "a leader applies only the first half of a chosen block",
        rules: Rules { executed: |block| block.slice(0..block.len().div_ceil(2)), ..PAXOS },
        system: "gathered",
        property: "every chosen command is applied",
        strays: Strays::No,
        ..SOUND
    },
    Mutant {
        name: "answer-from-lost-block",
        fault: "a deposed primary answers from the blocks that it has proposed",
        rules: Rules { abandoned: answer_as_proposed, ..PAXOS },
        system: "redirected",
        property: "done is chosen and applied",
        strays: Strays::No,
        ..SOUND
    },
];

pub static CLIENTS: [Mutant; 15] = [
    Mutant {
        name: "evicted-sessions-open-again",
        fault: "a session that goes early, to save memory, may be opened again until its time has passed",
        rules: Rules { release: |_, _| {}, ..PAXOS },
        system: "ticks",
        property: "nothing is applied twice",
        strays: Strays::No,
        ..SOUND
    },
    Mutant {
        name: "expired-sessions-open-again",
        fault: "a client whose session has expired may open another under the same name",
        rules: Rules { may_open: |_, _, _| true, ..PAXOS },
        system: "expiry",
        property: "nothing is applied twice",
        strays: Strays::No,
        ..SOUND
    },
    Mutant {
        name: "answer-lost-with-its-reply",
        fault: "once a reply is not kept any more, nothing is known of its request",
        rules: Rules { without_reply: |_| None, ..PAXOS },
        system: "short-memory",
        property: "nothing is applied twice",
        strays: Strays::No,
        ..SOUND
    },
    Mutant {
        name: "forgotten-not-acknowledged",
        fault: "an answer is forgotten, and its request does not count as acknowledged",
        rules: Rules { acknowledge_forgotten: |acknowledged, _| acknowledged, ..PAXOS },
        system: "short-memory",
        property: "nothing is applied twice",
        strays: Strays::No,
        ..SOUND
    },
    Mutant {
        name: "only-primaries-keep-replies",
        fault: "a leader that is not primary keeps no replies, as nobody asks it",
        rules: Rules { retention: retention_of_primaries, ..PAXOS },
        system: "short-memory",
        property: "equal logs, equal histories",
        strays: Strays::No,
        ..SOUND
    },
    Mutant {
        name: "done-before-chosen",
        fault: "a leader answers a request when it takes it",
        rules: Rules { answer: answer_at_once, ..PAXOS },
        system: "redirected",
        property: "done is chosen and applied",
        strays: Strays::No,
        ..SOUND
    },
    Mutant {
        name: "expired-is-rejected",
        fault: "a client takes a request for rejected that was sent, because its session has expired",
        rules: Rules { refused: |reason| rejected_if(reason, Refusal::Expired), ..PAXOS },
        system: "expired",
        property: "rejected is never done",
        strays: Strays::OfClient,
        ..SOUND
    },
    Mutant {
        name: "forgotten-is-rejected",
        fault: "a client takes a request for rejected because its answer is forgotten",
        rules: Rules { refused: |reason| rejected_if(reason, Refusal::Forgotten), ..PAXOS },
        system: "short-memory",
        property: "rejected is never done",
        strays: Strays::OfClient,
        ..SOUND
    },
    Mutant {
        name: "overloaded-is-rejected",
        fault: "a client takes a request for rejected because one leader has too many",
        rules: Rules { refused: |reason| rejected_if(reason, Refusal::Overloaded), ..PAXOS },
        system: "overloaded",
        property: "rejected is never done",
        strays: Strays::OfClient,
        ..SOUND
    },
    Mutant {
        name: "expired-is-asked-again-under-a-new-name",
        fault: "told that its session has expired, a client asks for the same under its next lease",
        rules: Rules { refused: anew_if_expired, ..PAXOS },
        system: "expired",
        property: "nothing is applied twice",
        strays: Strays::OfClient,
        ..SOUND
    },
    Mutant {
        name: "given-up-is-rejected",
        fault: "a client takes a request for rejected because nobody has answered in time",
        rules: Rules {
            given_up: |unsent| Outcome::Rejected(unsent.unwrap_or(Rejected::NoPrimary)),
            ..PAXOS
        },
        system: "given-up",
        property: "rejected is never done",
        strays: Strays::OfClient,
        ..SOUND
    },
    Mutant {
        name: "never-sent-is-unknown",
        fault: "a client does not know that it has never sent a request",
        rules: Rules { given_up: |_| Outcome::Unknown(Unknown::Silence), ..PAXOS },
        system: "late",
        property: "unknown only if sent and not answered",
        strays: Strays::OfClient,
        ..SOUND
    },
    Mutant {
        name: "sequence-starts-anew",
        fault: "a client counts its requests from 0 under each lease",
        rules: Rules { sequence_of_next_lease: |_| 0, ..PAXOS },
        system: "rests",
        property: "nothing is applied twice",
        strays: Strays::OfClient,
        ..SOUND
    },
    Mutant {
        name: "unanswered-is-acknowledged",
        fault: "a request acknowledges all earlier ones, answered or not",
        rules: Rules { acknowledges: |_, sequence| sequence, ..PAXOS },
        system: "two-at-once",
        property: "only what has ended is acknowledged",
        strays: Strays::OfClient,
        ..SOUND
    },
    Mutant {
        name: "resumed-acknowledges-all",
        fault: "a request that is resumed acknowledges all earlier ones, which may be resumed too",
        rules: Rules { resumed_acknowledges: |sequence, _| sequence, ..PAXOS },
        system: "next-life",
        property: "only what has ended is acknowledged",
        strays: Strays::OfClient,
        ..SOUND
    },
];

pub static SNAPSHOTS: [Mutant; 7] = [
    Mutant {
        name: "trimmed-looks-empty",
        fault: "an acceptor that has dropped its votes promises as if it had never voted there",
        rules: Rules { tells_from: |from, _| from, ..PAXOS },
        system: "trimmed",
        property: "one value per instance",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "trimmed-counts-as-told",
        fault: "a candidate takes what an acceptor has dropped for empty, and proposes there",
        rules: Rules { is_whole: is_whole_but_for_trimmed, ..PAXOS },
        system: "trimmed",
        property: "one value per instance",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "trim-by-one",
        fault: "votes are dropped once one leader has a snapshot",
        rules: Rules { trim_point: |_, own, _| own, ..PAXOS },
        system: "trimmed",
        property: "what is trimmed is kept",
        strays: Strays::No,
        ..SOUND
    },
    Mutant {
        name: "trim-before-durable",
        fault: "a leader tells of its snapshot before that is on disk",
        rules: Rules {
            kept: |snapshots| {
                let saving = snapshots.saving().map(|saving| saving.until);
                saving.unwrap_or(snapshots.kept_until())
            },
            ..PAXOS
        },
        system: "trimmed",
        property: "what is trimmed is kept",
        strays: Strays::No,
        ..SOUND
    },
    Mutant {
        name: "sessions-left-out",
        fault: "a snapshot has the state machine, and not what is remembered of clients",
        rules: Rules { sessions_kept: |_| Sessions::default(), ..PAXOS },
        system: "remembered",
        property: "one answer per request",
        strays: Strays::Unseen,
        ..SOUND
    },
    Mutant {
        name: "snapshot-goes-back",
        fault: "a leader takes on a snapshot that is older than what it knows",
        rules: Rules { takes_on: |_, _| true, ..PAXOS },
        system: "taken-on",
        property: "what is trimmed is kept",
        strays: Strays::Unseen,
        ..SOUND
    },
    Mutant {
        name: "full-hides-done",
        fault: "a primary whose history is full rejects a waiting request, although a snapshot contains it",
        rules: Rules {
            beyond_history: |_, _, command, _| Message::Refused {
                id: command.id,
                reason: Refusal::HistoryFull,
            },
            ..PAXOS
        },
        system: "full-and-taken-on",
        property: "rejected is never done",
        strays: Strays::Unseen,
        ..SOUND
    },
];

// Faulty rules that need more than a single expression.

fn adopt_last(adopted: &mut Adopted, votes: Vec<Vote>) {
    adopted.clear();
    (PAXOS.adopt)(adopted, votes);
}

fn count_answers(answered: &mut AcceptorSet, _from: AcceptorId) {
    let absent = (0..).map(AcceptorId).find(|acceptor| !answered.contains(*acceptor));
    answered.insert(absent.unwrap_or_default());
}

fn retention_of_primaries(limits: &Limits, stance: &Stance) -> Retention {
    let retention = (PAXOS.retention)(limits, stance);
    match stance {
        Stance::Primary(_) => retention,
        Stance::Candidate(_) | Stance::Follower(_) => Retention { reply_bytes: 0, ..retention },
    }
}

fn recall_votes(storage: Option<&Storage>) -> Cow<'_, Storage> {
    let mut recalled = (PAXOS.recall)(storage);
    let Storage(records) = recalled.to_mut();
    records.retain(|record| !matches!(record, Record::Promised(_)));
    recalled
}

fn page_of_votes(learner: &Learner, from: Instance, _: Instance, _: usize) -> Block {
    let decree = |instance| {
        let voted = || learner.voted(instance).last().map(|(_, decree)| decree);
        learner.get(instance).or_else(voted).map(Decree::copy_of)
    };
    (from.0..learner.end().0).map(Instance).map_while(decree).collect()
}

fn answer_at_once(executor: &Executor, id: RequestId) -> Option<Message> {
    let position = executor.applied().len() as u64;
    let done = Done { instance: Instance(position), position, answer: Answer::TooLong(0) };
    (PAXOS.answer)(executor, id).or(Some(Message::Reply { id, done }))
}

fn answer_as_proposed(state: &leader::State, id: RequestId, primary: Option<LeaderId>) -> Message {
    let open = state.proposed(state.stance().ballot().unwrap_or_default(), ALL);
    let is_it = |vote: &Vote| vote.decree.command().is_some_and(|command| command.id == id);
    let Some(Vote { instance, .. }) = open.iter().flat_map(Batch::votes).find(is_it) else {
        return (PAXOS.abandoned)(state, id, primary);
    };
    let (position, answer) = (state.executor().count(), Answer::TooLong(0));
    Message::Reply { id, done: Done { instance, position, answer } }
}

fn rejected_if(reason: Refusal, wrong: Refusal) -> AfterRefusal {
    if reason == wrong {
        return AfterRefusal::Settled(Outcome::Rejected(Rejected::HistoryFull));
    }
    (PAXOS.refused)(reason)
}

fn anew_if_expired(reason: Refusal) -> AfterRefusal {
    if reason == Refusal::Expired { AfterRefusal::Anew } else { (PAXOS.refused)(reason) }
}

fn votes_one_too_far(run: &Batch) -> Batch {
    Batch { first: run.first.next(), ..run.clone() }
}

/// True if the acceptor's pages are complete from some instance on, even if pages for earlier instances are missing.
fn is_whole_but_for_trimmed(pages: &PromisePages, first: Instance, learner: &Learner) -> bool {
    let told_from = pages.first().map_or(first, |page| page.max(first));
    pages.missing(told_from, learner).is_none()
}

static EPOCHS: [Mutant; 12] = [
    Mutant {
        name: "applies-past-close",
        fault: "a leader keeps what the old epoch has chosen above its Close",
        rules: Rules { void: |_, _| {}, ..PAXOS },
        system: "closed",
        property: "one log through all epochs",
        strays: Strays::OfEpochs,
        ..SOUND
    },
    Mutant {
        name: "any-close-ends",
        fault: "a Close that was meant for another epoch ends this one",
        rules: Rules { closes: |_, instance, close| Epoch::after(instance, close), ..PAXOS },
        system: "closed",
        property: "one log through all epochs",
        strays: Strays::OfEpochs,
        ..SOUND
    },
    Mutant {
        name: "begins-at-close",
        fault: "the next epoch decides the instance of the Close once more",
        rules: Rules {
            closes: |epoch, begin, close| {
                Some(Epoch { begin, ..(PAXOS.closes)(epoch, begin, close)? })
            },
            ..PAXOS
        },
        system: "closed",
        property: "one log through all epochs",
        strays: Strays::OfEpochs,
        ..SOUND
    },
    Mutant {
        name: "old-messages-count",
        fault: "a leader counts promises and votes of an earlier epoch",
        rules: Rules { counts_in: |_, _| true, ..PAXOS },
        system: "closed",
        property: "only what is chosen is learned",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "void-votes-are-kept",
        fault: "an acceptor takes its votes above the Close into the next epoch",
        rules: Rules {
            begins_with: |state, epoch| {
                Storage(
                    state.votes().map(|vote| Record::Voted(vote).in_epoch(epoch.number)).collect(),
                )
            },
            ..PAXOS
        },
        system: "closed",
        property: "named disks begin an epoch empty",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "old-quorum-counts",
        fault: "a quorum of the founders decides in a later epoch",
        rules: Rules { members: |founders, _| Some(founders.clone()), ..PAXOS },
        system: "grown",
        property: "only what is chosen is learned",
        strays: Strays::Yes,
        ..SOUND
    },
    Mutant {
        name: "unnamed-disk-votes",
        fault: "a disk acts in its place although the epoch names another",
        rules: Rules { is_named: |seat, place, _| seat.place == place, ..PAXOS },
        system: "old-disk",
        property: "named disks begin an epoch empty",
        strays: Strays::OfEpochs,
        ..SOUND
    },
    Mutant {
        name: "released-at-once",
        fault: "an acceptor deletes the old epoch as soon as the next one speaks",
        rules: Rules { releases: |_, _| true, ..PAXOS },
        system: "released",
        property: "what is trimmed is kept",
        strays: Strays::OfEpochs,
        ..SOUND
    },
    Mutant {
        name: "only-founders-act",
        fault: "a disk that has joined never finds itself among the members",
        rules: Rules {
            is_named: |seat, place, disk| disk.0 == 0 && (PAXOS.is_named)(seat, place, disk),
            ..PAXOS
        },
        system: "removed-primary",
        property: "the next epoch can begin",
        strays: Strays::OfEpochs,
        ..SOUND
    },
    Mutant {
        name: "released-by-one",
        fault: "the old epoch is deleted once the primary alone has a snapshot",
        rules: Rules { trim_point: |_, own, _| own, ..PAXOS },
        system: "released",
        property: "what is trimmed is kept",
        strays: Strays::OfEpochs,
        ..SOUND
    },
    Mutant {
        name: "released-begins-again",
        fault: "a late message makes an acceptor begin a deleted epoch anew",
        rules: Rules { serves: |_, _| true, ..PAXOS },
        system: "slept",
        property: "memory never goes back",
        strays: Strays::OfEpochs,
        ..SOUND
    },
    Mutant {
        name: "snapshot-forgets-epoch",
        fault: "a snapshot does not say who the members are",
        rules: Rules { epoch_kept: |_| Epoch::default(), ..PAXOS },
        system: "released",
        property: "one log through all epochs",
        strays: Strays::OfEpochs,
        ..SOUND
    },
];

const STALE_READ: Mutant =
    Mutant { property: "reads see all that was applied", strays: Strays::InReads, ..SOUND };

static READS: [Mutant; 6] = [
    Mutant {
        name: "deposed-primary-reads",
        fault: "a primary answers reads without asking whether it is still primary",
        rules: Rules { is_confirmed: |_, _| true, ..PAXOS },
        system: "deposed",
        ..STALE_READ
    },
    Mutant {
        name: "one-confirms",
        fault: "one acceptor is enough to confirm a primary",
        rules: Rules { is_confirmed: |_, confirmed| !confirmed.is_empty(), ..PAXOS },
        system: "deposed",
        ..STALE_READ
    },
    Mutant {
        name: "confirms-any-ballot",
        fault: "an acceptor confirms a ballot below its promise",
        rules: Rules { may_confirm: |_, _| true, ..PAXOS },
        system: "deposed",
        ..STALE_READ
    },
    Mutant {
        name: "old-poll-counts",
        fault: "the confirmation for an earlier read counts for a later one",
        rules: Rules { confirms: |answered, poll| answered.0 == poll.0, ..PAXOS },
        system: "read-twice",
        ..STALE_READ
    },
    Mutant {
        name: "old-ballot-confirms",
        fault: "a confirmation from before a restart counts",
        rules: Rules { confirms: |answered, poll| answered.1 >= poll.1, ..PAXOS },
        system: "read-and-crash",
        ..STALE_READ
    },
    Mutant {
        name: "read-overtakes-proposal",
        fault: "a read does not wait for open proposals, which others may have learned",
        rules: Rules { read_index: |found, _| found, ..PAXOS },
        system: "deposed-flexible",
        ..STALE_READ
    },
];

static CONTACT: [Mutant; 2] = [
    Mutant {
        name: "deaf-primary-stays",
        fault: "an idle primary goes on with its heartbeats, although it hears no quorum",
        rules: Rules { may_lead: |_, _| true, ..PAXOS },
        system: "deaf-primary",
        property: "a leader without a quorum steps down",
        ..SOUND
    },
    Mutant {
        name: "deaf-follower-campaigns",
        fault: "a follower campaigns, and so deposes the primary, although it hears no quorum",
        rules: Rules { may_campaign: |_, heard| !heard.is_empty(), ..PAXOS },
        system: "deaf-follower",
        property: "only who hears a quorum campaigns",
        ..SOUND
    },
];

static AUDIT: [Mutant; 2] = [
    Mutant {
        name: "lost-vote-stays",
        fault: "an acceptor never asks what became of its vote for an earlier primary",
        rules: Rules { doubts: |_, _| false, ..PAXOS },
        system: "vote-beyond-the-log",
        property: "all votes can still become right",
        ..SOUND
    },
    Mutant {
        name: "log-ends-before-vote",
        fault: "a primary leaves an instance free in which an acceptor has a vote for an earlier primary",
        rules: Rules { fills: |end, _| end, ..PAXOS },
        system: "vote-beyond-the-log",
        property: "all votes can still become right",
        ..SOUND
    },
];

const ON_DISK: Mutant = Mutant {
    system: "member-on-disk",
    property: "a machine has each command once",
    strays: Strays::Unseen,
    ..SOUND
};

pub static APPLICATIONS: [Mutant; 16] = [
    Mutant {
        name: "backlog-skipped",
        fault: "a leader skips the commands for which a step has no time",
        rules: Rules { defer: |_, _| {}, ..PAXOS },
        system: "member-slow",
        property: "every chosen command is applied",
        strays: Strays::No,
        ..SOUND
    },
    Mutant {
        name: "follower-reads-early",
        fault: "a follower answers a confirmed read before it has applied the log up to there",
        rules: Rules { may_read: |_, _| true, ..PAXOS },
        system: "member-local-read",
        ..STALE_READ
    },
    Mutant {
        name: "relay-answers-at-once",
        fault: "a follower that should relay a read names the end of its own log",
        rules: Rules { relays_with: |_| Some(Instance(0)), ..PAXOS },
        system: "member-relayed-read",
        ..STALE_READ
    },
    Mutant {
        name: "learner-campaigns",
        fault: "a member that should only follow campaigns",
        rules: Rules { stands: |_, _| true, ..PAXOS },
        system: "member-learner",
        property: "a learner never campaigns",
        strays: Strays::OfEpochs,
        ..SOUND
    },
    Mutant {
        name: "learner-keeps-the-log",
        fault: "the snapshot of a learner counts for trimming, although it may be switched off",
        rules: Rules { keeps_a_copy: |_, _| true, ..PAXOS },
        system: "member-learner",
        property: "what is trimmed is kept",
        strays: Strays::OfEpochs,
        ..SOUND
    },
    Mutant {
        name: "resigns-early",
        fault: "a primary steps down before its successor has campaigned",
        rules: Rules { resigns: || true, ..PAXOS },
        system: "member-successor",
        property: "the next epoch can begin",
        strays: Strays::OfEpochs,
        ..SOUND
    },
    Mutant {
        name: "half-a-command",
        fault: "the last piece of a command is applied with whatever pieces have come",
        rules: Rules { is_joined: |_, _| true, ..PAXOS },
        system: "member-lost-piece",
        property: "half a command is never applied",
        ..SOUND
    },
    Mutant {
        name: "command-as-a-piece",
        fault: "a command that looks like a piece gets no mark",
        rules: Rules { payload_of: |command, _| command, ..PAXOS },
        system: "member-large-command",
        property: "rejected is never done",
        ..SOUND
    },
    Mutant {
        name: "piece-as-a-command",
        fault: "a piece with more than 32 KiB is applied as a command of its own",
        rules: Rules { is_piece: |stride| stride == MAX_COMMAND, ..PAXOS },
        system: "member-even-pieces",
        property: "half a command is never applied",
        ..SOUND
    },
    Mutant {
        name: "disk-ahead-applies-again",
        fault: "after a restart, a state machine on disk gets its last command once more",
        rules: Rules { has_command: |instance, applied| instance.next() < applied, ..PAXOS },
        ..ON_DISK
    },
    Mutant {
        name: "disk-behind-goes-on",
        fault: "a state machine on disk goes on after the snapshot, although it has lost commands from before",
        rules: Rules { outlasts: |_, _| true, ..PAXOS },
        ..ON_DISK
    },
    Mutant {
        name: "trim-before-sync",
        fault: "a state machine that is its own snapshot is not synced before the log is trimmed",
        rules: Rules { syncs_machine: |_| false, ..PAXOS },
        system: "member-own-snapshot",
        property: "what is trimmed is kept",
        ..ON_DISK
    },
    Mutant {
        name: "follower-reads-ahead",
        fault: "a follower answers a read from a state machine on disk that is ahead of its log",
        rules: Rules { is_readable: |_, _| true, ..PAXOS },
        system: "member-local-on-disk",
        property: "a read shows the log up to its instance",
        ..SOUND
    },
    Mutant {
        name: "pieces-left-out",
        fault: "a snapshot lacks the pieces that wait for the last one of their command",
        rules: Rules { sessions_kept: sessions_without_pieces, ..PAXOS },
        system: "member-pieces-on-disk",
        property: "one snapshot per instance",
        ..ON_DISK
    },
    Mutant {
        name: "any-term-will-do",
        fault: "a conditional command is applied once its term has begun, even if a later one has begun too",
        rules: Rules { is_in_term: |wanted, of_log| Some(wanted) <= of_log, ..PAXOS },
        system: "member-terms",
        property: "a deposed primary's work has no effect",
        ..SOUND
    },
    Mutant {
        name: "last-takeover-wins",
        fault: "the takeover that is chosen last gives the term, even if it is that of an earlier primary",
        rules: Rules { term_after: |_, takeover| takeover, ..PAXOS },
        system: "member-late-takeover",
        property: "a deposed primary's work has no effect",
        ..SOUND
    },
];

/// With `lost-command` and `late-gap`, these are the faults of the proof of progress, under the same names.
static PROGRESS: [Mutant; 5] = [
    Mutant {
        name: "newest-first",
        fault: "a primary proposes its newest command first",
        rules: Rules { enqueue: CommandQueue::push_front, ..PAXOS },
        system: "member-cut-off",
        property: "nobody overtakes",
        ..SOUND
    },
    Mutant {
        name: "only-the-newest-is-resent",
        fault: "a primary repeats only its newest proposal",
        rules: Rules { resent: |below| Instance(below.0.saturating_sub(1))..below, ..PAXOS },
        system: "member-cut-off",
        property: "a primary proposes again",
        ..SOUND
    },
    Mutant {
        name: "gaps-wait-for-commands",
        fault: "a primary fills its gaps only while a new command waits",
        rules: Rules {
            proposes_until: |end, waiting| if waiting > 0 { end } else { Instance(0) },
            ..PAXOS
        },
        system: "gap",
        property: "a gap is proposed",
        ..SOUND
    },
    Mutant {
        name: "idle-primary-is-silent",
        fault: "a primary sends heartbeats only while it has an open proposal",
        rules: Rules { beats: |is_idle| !is_idle, ..PAXOS },
        system: "member-local-read",
        property: "heartbeats go on",
        ..SOUND
    },
    Mutant {
        name: "idle-after-handover",
        fault: "a primary proposes nothing once it has asked a successor, even if that one never campaigns",
        rules: Rules { awaited_close: |_| Some(ALL.end), ..PAXOS },
        system: "member-failed-handover",
        property: "no dead end",
        strays: Strays::OfEpochs,
        ..SOUND
    },
];

fn sessions_without_pieces(sessions: &Sessions) -> Sessions {
    let mut kept = sessions.clone();
    kept.pieces = Pieces::default();
    kept
}
