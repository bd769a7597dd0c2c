//! The relations and variables of the proof of progress. "The leader" is the one whose ballot stays the highest.

pub use crate::chain::LEADER;
use crate::logic::{Relation, Var};
pub use crate::spec::vocabulary::{
    EARLIER, I, INSTANCE, J, K, MEMBER1, MEMBER2, N, NODE, P, Q, QUORUM1, QUORUM2, V, VALUE,
};

/// Two commands.
pub const C: Var = Var::new("c", VALUE);
pub const D: Var = Var::new("d", VALUE);
/// Another leader.
pub const L: Var = Var::new("l", LEADER);

/// The leader has become primary.
pub static PRIMARY: Relation = Relation::new("primary", &[]);
/// `gap(i)`: `i` may have votes under earlier ballots, so no new command goes there.
pub static GAP: Relation = Relation::new("gap", &[INSTANCE]);
/// `opened(i)`: the leader has proposed something in `i`.
pub static OPENED: Relation = Relation::new("opened", &[INSTANCE]);
/// `assigned(i, c)`: the leader has proposed `c` in `i`, or must do so because phase 1 has found it there.
pub static ASSIGNED: Relation = Relation::new("assigned", &[INSTANCE, VALUE]);
/// `knows(i)`: the leader knows what is chosen in `i`.
pub static KNOWS: Relation = Relation::new("knows", &[INSTANCE]);
/// `chosen(i, v)`: the leader knows that `v` is chosen in `i`.
pub static CHOSEN: Relation = Relation::new("chosen", &[INSTANCE, VALUE]);
/// `executed(i)`: the leader has applied the decree of `i`.
pub static EXECUTED: Relation = Relation::new("executed", &[INSTANCE]);
/// `taken(c)`: the leader has put `c` into its queue.
pub static TAKEN: Relation = Relation::new("taken", &[VALUE]);
/// `ahead(c, d)`: `c` was taken before `d`.
pub static AHEAD: Relation = Relation::new("ahead", &[VALUE, VALUE]);
/// `dequeued(c)`: `c` waits no more.
pub static DEQUEUED: Relation = Relation::new("dequeued", &[VALUE]);
/// `settled(c)`: `c` needs no proposal. The leader has applied it, or has forgotten it, or its client has given it up, or it
/// is a tick of the clock that a later one replaces.
pub static SETTLED: Relation = Relation::new("settled", &[VALUE]);
/// `skipped(c)`: `c` has left the queue without an instance.
pub static SKIPPED: Relation = Relation::new("skipped", &[VALUE]);
/// `yields(c, i)`: `i` was opened before `c` was taken, or for a command ahead of `c`.
pub static YIELDS: Relation = Relation::new("yields", &[VALUE, INSTANCE]);

pub static STATE: [&Relation; 13] = [
    &PRIMARY, &GAP, &OPENED, &ASSIGNED, &KNOWS, &CHOSEN, &EXECUTED, &TAKEN, &AHEAD, &DEQUEUED,
    &SETTLED, &SKIPPED, &YIELDS,
];

/// `up(n)`: from some time on, acceptor `n` runs, is admitted, has a disk that works, and is connected to the leader.
pub static UP: Relation = Relation::new("up", &[NODE]);
/// `reaches(l)`: the same for another leader, whose state machine has not diverged.
pub static REACHES: Relation = Relation::new("reaches", &[LEADER]);
/// `refuses(n)`: `n` ever promises a higher ballot.
pub static REFUSES: Relation = Relation::new("refuses", &[NODE]);
/// `defects(l)`: `l` ever sees a higher ballot.
pub static DEFECTS: Relation = Relation::new("defects", &[LEADER]);
/// `trims(n, i)`: `n` ever deletes its vote in `i`.
pub static TRIMS: Relation = Relation::new("trims", &[NODE, INSTANCE]);
/// `complete(n)`: the leader ever has the whole promise of `n`.
pub static COMPLETE: Relation = Relation::new("complete", &[NODE]);
/// `lacks(n, i)`: from some time on, the first page that the candidate lacks of the promise of `n` begins at `i`.
pub static LACKS: Relation = Relation::new("lacks", &[NODE, INSTANCE]);
/// `counted(n, i)`: the leader ever counts the vote of `n` for its proposal in `i`.
pub static COUNTED: Relation = Relation::new("counted", &[NODE, INSTANCE]);
/// `ends(i)`: `i` is the first instance that the leader never applies.
pub static ENDS: Relation = Relation::new("ends", &[INSTANCE]);
/// `learns(l, i)`: from some time on, `l` knows what is chosen in `i`, or has a snapshot beyond it.
pub static LEARNS: Relation = Relation::new("learns", &[LEADER, INSTANCE]);
/// `stops(l, i)`: `i` is the first instance that `l` never learns.
pub static STOPS: Relation = Relation::new("stops", &[LEADER, INSTANCE]);

/// A kind of message between the leader and a peer, about an instance.
#[derive(Debug)]
pub struct Traffic {
    /// Such a message is sent again and again.
    pub sent: Relation,
    /// Such a message is handled again and again.
    pub heard: Relation,
}

const fn with_acceptor(sent: &'static str, heard: &'static str) -> Traffic {
    let sorts = &[NODE, INSTANCE];
    Traffic { sent: Relation::new(sent, sorts), heard: Relation::new(heard, sorts) }
}

const fn with_leader(sent: &'static str, heard: &'static str) -> Traffic {
    let sorts = &[LEADER, INSTANCE];
    Traffic { sent: Relation::new(sent, sorts), heard: Relation::new(heard, sorts) }
}

/// A `Prepare` for the page that begins at the instance.
pub static PREPARE: Traffic = with_acceptor("prepare_sent", "prepare_heard");
/// A `Promise` with that page.
pub static PROMISE: Traffic = with_acceptor("promise_sent", "promise_heard");
/// An `Accept` with the leader's proposal in the instance.
pub static ACCEPT: Traffic = with_acceptor("accept_sent", "accept_heard");
/// An `Accepted` for that proposal.
pub static VOTE: Traffic = with_acceptor("vote_sent", "vote_heard");
/// A `Heartbeat` that says that the instance is chosen.
pub static HEARTBEAT: Traffic = with_leader("heartbeat_sent", "heartbeat_heard");
/// A `CatchUp` that begins at the instance.
pub static QUESTION: Traffic = with_leader("question_sent", "question_heard");
/// A `Chosen` that begins at the instance, or a `Snapshot` that covers it.
pub static ANSWER: Traffic = with_leader("answer_sent", "answer_heard");

pub static OF_THE_RUN: [&Relation; 25] = [
    &UP,
    &REACHES,
    &REFUSES,
    &DEFECTS,
    &TRIMS,
    &COMPLETE,
    &LACKS,
    &COUNTED,
    &ENDS,
    &LEARNS,
    &STOPS,
    &PREPARE.sent,
    &PREPARE.heard,
    &PROMISE.sent,
    &PROMISE.heard,
    &ACCEPT.sent,
    &ACCEPT.heard,
    &VOTE.sent,
    &VOTE.heard,
    &HEARTBEAT.sent,
    &HEARTBEAT.heard,
    &QUESTION.sent,
    &QUESTION.heard,
    &ANSWER.sent,
    &ANSWER.heard,
];
