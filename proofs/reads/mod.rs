//! The proof that reads are linearizable: a read sees every instance that was decided before it began, and only instances
//! that are decided before it is answered.
//!
//! It adds the steps of a read to the specification of Paxos, whose actions go on meanwhile. An answer names the end of the
//! log that it shows, so "a read sees instance `i`" means that this end is after `i`.

#[cfg(feature = "prover")]
pub(super) mod faults;

use super::logic::{Element, Formula, Relation, Sort, Var, equal, exists, forall};
use super::spec::actions::{action, adds, adds_one, guard};
use super::spec::invariant::named;
use super::spec::vocabulary::*;
use super::spec::{Action, Guard, Named, Specification, paxos};

pub const READ: Sort = Sort("read");
pub const R: Var = Var::new("r", READ);
/// A second phase-2 quorum.
const S: Var = Var::new("s", QUORUM2);

/// `began(r)`: a client has sent the read `r`.
pub static BEGAN: Relation = Relation::new("began", &[READ]);
/// `precedes(r, x, i, v, q)`: when `r` began, all of `q` had voted for `v` in `i` under `x`.
static PRECEDES: Relation = Relation::new("precedes", &[READ, BALLOT, INSTANCE, VALUE, QUORUM2]);
/// `polled(r, b, k)`: the primary of `b` has given `r` the read index `k`.
pub static POLLED: Relation = Relation::new("polled", &[READ, BALLOT, INSTANCE]);
/// `confirmed(n, r, b)`: acceptor `n` has told the primary of `b` that it has no higher ballot, and this counts for `r`.
pub static CONFIRMED: Relation = Relation::new("confirmed", &[NODE, READ, BALLOT]);
/// `cleared(r, k)`: some leader knows that the log before `k` is enough for `r`.
pub static CLEARED: Relation = Relation::new("cleared", &[READ, INSTANCE]);
/// `answered(r, k)`: a leader has answered `r` from its state after the log before `k`.
static ANSWERED: Relation = Relation::new("answered", &[READ, INSTANCE]);

/// The maximum number of elements of each sort in countermodels.
const SMALL: [(Sort, Element); 7] =
    [(NODE, 2), (BALLOT, 2), (INSTANCE, 3), (VALUE, 1), (QUORUM1, 2), (QUORUM2, 2), (READ, 1)];

const RULES: &str = "src/paxos/rules.rs";
const ELECTION: &str = "src/paxos/leader/election.rs";
const READS: &str = "src/paxos/leader/reads.rs";
const LOCAL_READS: &str = "src/paxos/leader/local_reads.rs";

pub fn reads() -> Specification {
    let mut reads = Specification::on_top_of(paxos(), "reads");
    reads.fixed.push(&EARLIER);
    reads.state.extend([&BEGAN, &PRECEDES, &POLLED, &CONFIRMED, &CLEARED, &ANSWERED]);
    reads.also.push(named(
        "no index is earlier than itself",
        "the order of instances is strict",
        forall([I], !EARLIER.of([I, I])),
    ));
    Specification {
        axioms: vec![named(
            "a longer log has more",
            "what is earlier than an instance is earlier than each that is not earlier than that one",
            forall(
                [I, J, K],
                (EARLIER.of([I, J]) & !EARLIER.of([K, J])).implies(EARLIER.of([I, K])),
            ),
        )],
        actions: [vec![begin(), poll(), confirm(), clear()], of_the_index()].concat(),
        invariant: [of_ballots(), of_indexes()].concat(),
        safety: safety(),
        small: &SMALL,
        ..reads
    }
}

fn safety() -> Vec<Named> {
    let is_chosen = forall([N], MEMBER2.of([N, Q]).implies(VOTED.of([N, X, I, V])));
    vec![
        named(
            "reads see what is decided",
            "a read sees each instance that was decided when it began, at the primary or at any other leader",
            sees(ANSWERED.of([R, K])),
        ),
        named(
            "reads see nothing else",
            "each instance that an answer shows is decided, so every later read sees it too",
            shows_only(exists([X, V, Q], is_chosen)),
        ),
    ]
}

/// This holds of each instance `i` that an answer shows.
fn shows_only(conclusion: Formula) -> Formula {
    forall([R, K, I], (ANSWERED.of([R, K]) & EARLIER.of([I, K])).implies(conclusion))
}

fn precedes() -> Formula {
    PRECEDES.of([R, X, I, V, Q])
}

/// If this holds of the read `r` and the instance `k`, then all that was decided when `r` began is before `k`.
fn sees(premise: Formula) -> Formula {
    forall([R, K, X, I, V, Q], (premise & precedes()).implies(EARLIER.of([I, K])))
}

fn begin() -> Action {
    let is_new = guard(
        "its name is new",
        "no two reads have the same name",
        &[("src/paxos/session.rs", "fn send_read(")],
        !BEGAN.of([R]),
    );
    let decided = adds(&PRECEDES, [R, X, I, V, Q], |[r, x, i, v, q]| {
        equal(r, R) & forall([N], MEMBER2.of([N, q]).implies(VOTED.of([N, x, i, v])))
    });
    let changes = vec![adds_one(&BEGAN, [R]), decided];
    action("begin a read", "a client sends a read", &[R], vec![is_new], changes)
}

fn has_begun(upheld: &'static [(&'static str, &'static str)]) -> Guard {
    guard("the read has begun", "this step comes after the read has arrived", upheld, BEGAN.of([R]))
}

fn poll() -> Action {
    let index = &[(RULES, "read_index: Instance::max"), (ELECTION, "learner.end().max(voted)")];
    let has_no_votes = forall([X], BELOW.of([X, B]).implies(ABSTAINED.of([N, B, I, X])));
    let is_free = forall([N], MEMBER1.of([N, P]).implies(has_no_votes));
    let guards = vec![
        has_begun(&[(READS, "if reads.gathered > 0 {")]),
        guard(
            "the index is after phase 1",
            "from the index on, a phase-1 quorum has promised that it has no votes under lower ballots",
            index,
            forall([I], EARLIER.of([I, K]) | is_free),
        ),
        guard(
            "the index is after its proposals",
            "the primary has proposed nothing from the index on",
            index,
            forall([I, V], PROPOSED.of([B, I, V]).implies(EARLIER.of([I, K]))),
        ),
    ];
    let changes = vec![adds_one(&POLLED, [R, B, K])];
    action("poll", "a primary notes the read index", &[R, B, K, P], guards, changes)
}

fn confirm() -> Action {
    let guards = vec![
        has_begun(&[(RULES, "confirms: |answered, poll|")]),
        guard(
            "it has no higher ballot",
            "an acceptor confirms a ballot only if it would vote under it",
            &[(RULES, "may_confirm: |promised, asked| asked >= promised")],
            !LEFT.of([N, B]),
        ),
    ];
    let changes = vec![adds_one(&CONFIRMED, [N, R, B])];
    action("confirm", "an acceptor answers a poll", &[N, R, B], guards, changes)
}

/// The log before `k` has at least as much as some log that is enough for the read.
fn is_enough(upheld: &'static [(&'static str, &'static str)]) -> Guard {
    guard(
        "it has reached the index",
        "this end of the log is not before an index that is cleared for the read",
        upheld,
        CLEARED.of([R, J]) & !EARLIER.of([K, J]),
    )
}

fn clear() -> Action {
    let guards = vec![
        guard(
            "it has polled",
            "the index is that of a poll for this read",
            &[(READS, "index: (rules.read_index)(primary.end, primary.next),")],
            POLLED.of([R, B, K]),
        ),
        guard(
            "a quorum has confirmed",
            "all of a phase-2 quorum have confirmed the ballot of that poll",
            &[(RULES, "is_confirmed: Members::phase2")],
            forall([N], MEMBER2.of([N, S]).implies(CONFIRMED.of([N, R, B]))),
        ),
    ];
    action(
        "clear",
        "a primary finds that it was still primary when the read began",
        &[R, B, K, S],
        guards,
        vec![adds_one(&CLEARED, [R, K])],
    )
}

fn of_the_index() -> Vec<Action> {
    let passes_on = &[
        (READS, "poll.index <= instance &&"),
        (LOCAL_READS, "answer(query.view(), end.max(index),"),
        (RULES, "relays_with: |index| index"),
    ];
    let answers = &[(READS, "poll.index <= instance &&"), (RULES, "may_read: |end, index|")];
    let has_log = guard(
        "it has the log",
        "the leader has learned each instance that its answer shows",
        &[
            (LOCAL_READS, "let end = learner.first_unchosen();"),
            (RULES, "void: Learner::end_at"),
            (RULES, "is_readable: |machine, end|"),
        ],
        forall([I], EARLIER.of([I, K]).implies(exists([V], LEARNED.of([I, V])))),
    );
    vec![
        action(
            "pass on",
            "a primary or a relay names an index to a follower",
            &[R, J, K],
            vec![is_enough(passes_on)],
            vec![adds_one(&CLEARED, [R, K])],
        ),
        action(
            "answer",
            "a leader answers from its state, which has the log before k",
            &[R, J, K],
            vec![is_enough(answers), has_log],
            vec![adds_one(&ANSWERED, [R, K])],
        ),
    ]
}

/// The part of the invariant that rules out higher ballots.
fn of_ballots() -> Vec<Named> {
    let has_left = || MEMBER2.of([N, S]) & LEFT.of([N, B]);
    let has_voted = forall([N], MEMBER2.of([N, Q]).implies(VOTED.of([N, X, I, V])));
    vec![
        named(
            "a proposal deposes",
            "once a ballot has a proposal, somebody in every phase-2 quorum has left all lower ballots",
            forall(
                [X, I, V],
                PROPOSED
                    .of([X, I, V])
                    .implies(forall([B, S], BELOW.of([B, X]).implies(exists([N], has_left())))),
            ),
        ),
        named(
            "what precedes was chosen",
            "only a read that has begun has anything before it, and a quorum has voted for that",
            forall([R, X, I, V, Q], precedes().implies(BEGAN.of([R]) & has_voted)),
        ),
        named(
            "nothing comes before its read",
            "a read has begun before it is polled, confirmed, cleared or answered",
            forall(
                [R, N, B, K],
                (POLLED.of([R, B, K])
                    | CONFIRMED.of([N, R, B])
                    | CLEARED.of([R, K])
                    | ANSWERED.of([R, K]))
                .implies(BEGAN.of([R])),
            ),
        ),
        named(
            "a deposed primary is not confirmed",
            "if a higher ballot had chosen anything when the read began, no quorum confirms a lower one for it",
            forall(
                [R, X, I, V, Q],
                precedes().implies(forall(
                    [B, S],
                    BELOW.of([B, X]).implies(exists([N], has_left() & !CONFIRMED.of([N, R, B]))),
                )),
            ),
        ),
    ]
}

fn of_indexes() -> Vec<Named> {
    vec![
        named(
            "an index covers its own ballot",
            "all that was chosen under the poll's ballot or a lower one, when the read began, is before the index",
            forall([B], sees(POLLED.of([R, B, K]) & !BELOW.of([B, X]))),
        ),
        named(
            "a cleared index covers all",
            "all that was chosen when the read began is before each index that is cleared for it",
            sees(CLEARED.of([R, K])),
        ),
        named(
            "an answer covers all",
            "the same holds for the end of the log that an answer shows",
            sees(ANSWERED.of([R, K])),
        ),
        named(
            "an answer shows what is learned",
            "some leader has learned each instance before that end",
            shows_only(exists([V], LEARNED.of([I, V]))),
        ),
    ]
}
