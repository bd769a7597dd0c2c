//! The sorts, relations and variables of the specification. The table in `src/paxos/lib.rs` maps the terms of the
//! specification to the code, and `model/paxos/refinement` derives their values from the running actors.

use crate::logic::{Relation, Sort, Var};

/// The sort of acceptors.
pub const NODE: Sort = Sort("node");
/// The sort of phase 1 quorums, which are sets of acceptors whose promises allow a leader to propose.
pub const QUORUM1: Sort = Sort("quorum1");
/// The sort of phase 2 quorums, which are sets of acceptors whose votes choose a value.
pub const QUORUM2: Sort = Sort("quorum2");
/// The sort of ballots, which are proposal numbers.
pub const BALLOT: Sort = Sort("ballot");
/// The sort of instances, which are positions in the history.
pub const INSTANCE: Sort = Sort("instance");
/// The sort of values, which are decrees: commands and the no-op.
pub const VALUE: Sort = Sort("value");

/// `x < b`: ballot `x` is lower than ballot `b`.
pub static BELOW: Relation = Relation::infix("below", "<", &[BALLOT, BALLOT]);
/// `i < j`: instance `i` comes before instance `j`. Agreement does not depend on this order.
pub static EARLIER: Relation = Relation::infix("before", "<", &[INSTANCE, INSTANCE]);
/// `n ∈ p`: acceptor `n` belongs to phase 1 quorum `p`.
pub static MEMBER1: Relation = Relation::infix("member1", "∈", &[NODE, QUORUM1]);
/// `n ∈ q`: acceptor `n` belongs to phase 2 quorum `q`.
pub static MEMBER2: Relation = Relation::infix("member2", "∈", &[NODE, QUORUM2]);

/// `submitted(v)`: a client has submitted the command `v`.
pub static SUBMITTED: Relation = Relation::new("submitted", &[VALUE]);
/// `proposed(b, i, v)`: a leader has sent an `Accept` message that proposes value `v` in instance `i` under ballot `b`.
pub static PROPOSED: Relation = Relation::new("proposed", &[BALLOT, INSTANCE, VALUE]);
/// `promised(n, b)`: acceptor `n` has sent a `Promise` message for ballot `b`. A promise is binding in all instances,
/// even in instances on which the promise does not report.
pub static PROMISED: Relation = Relation::new("promised", &[NODE, BALLOT]);
/// `left(n, x)`: acceptor `n` has promised a higher ballot than `x`, and therefore no longer votes under `x`.
pub static LEFT: Relation = Relation::new("left", &[NODE, BALLOT]);
/// `reported(n, b, i, x, v)`: the promise of acceptor `n` for ballot `b` reports a vote for `v` in instance `i` under
/// ballot `x`.
pub static REPORTED: Relation = Relation::new("reported", &[NODE, BALLOT, INSTANCE, BALLOT, VALUE]);
/// `abstained(n, b, i, x)`: the promise of acceptor `n` for ballot `b` reports that `n` has not voted in instance `i`
/// under ballot `x`.
pub static ABSTAINED: Relation = Relation::new("abstained", &[NODE, BALLOT, INSTANCE, BALLOT]);
/// `voted(n, b, i, v)`: acceptor `n` has sent an `Accepted` message with this vote, or a promise that reports this
/// vote.
pub static VOTED: Relation = Relation::new("voted", &[NODE, BALLOT, INSTANCE, VALUE]);
/// `learned(i, v)`: some leader has at some time known that value `v` is chosen in instance `i`, even if the leader has
/// crashed since.
pub static LEARNED: Relation = Relation::new("learned", &[INSTANCE, VALUE]);

/// `tells(i)`: the promise reports on instance `i`.
pub static TELLS: Relation = Relation::new("tells", &[INSTANCE]);
/// `report(i, x, v)`: the promise reports a vote for `v` in instance `i` under ballot `x`.
pub static REPORT: Relation = Relation::new("report", &[INSTANCE, BALLOT, VALUE]);
/// `abstain(i, x)`: the promise reports that the acceptor has not voted in instance `i` under ballot `x`.
pub static ABSTAIN: Relation = Relation::new("abstain", &[INSTANCE, BALLOT]);

/// The relations that never change.
pub static FIXED: [&Relation; 3] = [&BELOW, &MEMBER1, &MEMBER2];
pub static STATE: [&Relation; 8] =
    [&SUBMITTED, &PROPOSED, &PROMISED, &LEFT, &REPORTED, &ABSTAINED, &VOTED, &LEARNED];

/// The no-op, which is the decree that fills gaps in the history. Leaders can propose the no-op although no client has
/// submitted it.
pub const NOOP: Var = Var::new("noop", VALUE);

pub const N: Var = Var::new("n", NODE);
pub const M: Var = Var::new("m", NODE);
pub const P: Var = Var::new("p", QUORUM1);
pub const Q: Var = Var::new("q", QUORUM2);
pub const B: Var = Var::new("b", BALLOT);
pub const X: Var = Var::new("x", BALLOT);
pub const Y: Var = Var::new("y", BALLOT);
pub const I: Var = Var::new("i", INSTANCE);
pub const J: Var = Var::new("j", INSTANCE);
pub const K: Var = Var::new("k", INSTANCE);
pub const V: Var = Var::new("v", VALUE);
pub const W: Var = Var::new("w", VALUE);

/// The name under which an element of a sort is displayed; the argument is the element's number.
pub fn name(sort: Sort, number: usize) -> String {
    let letter = match sort {
        NODE => "n",
        QUORUM1 => "p",
        QUORUM2 => "q",
        BALLOT => "b",
        Sort(name) => name.get(..1).unwrap_or_default(),
    };
    format!("{letter}{}", number + 1)
}
