//! The specification of the chain of epochs: whoever the members are, all leaders apply one log, and a release loses
//! none of it.
//!
//! It knows nothing of ballots. Each epoch is a Paxos of its own, for which [`spec`](super::spec) proves agreement, and
//! the guard of "decide" is that theorem. The theorem needs all roles of an epoch to agree on its members, and
//! "one epoch a number" shows that they do. Both hold together by induction over the steps of a run.

use super::limit::Limit;
use super::logic::{Element, Formula, Relation, Sort, Var, equal, exists, forall};
use super::spec::actions::{action, adds, adds_one, guard};
use super::spec::invariant::named;
use super::spec::vocabulary::{EARLIER, I, INSTANCE, J, K, V, VALUE, W};
use super::spec::{Action, Named, Specification};

/// The sort of epochs. An epoch has a number, a first instance, and members.
pub const EPOCH: Sort = Sort("epoch");
pub const LEADER: Sort = Sort("leader");
/// The sort of majorities of leaders.
pub const MAJORITY: Sort = Sort("majority");

/// The maximum number of elements of each sort in countermodels.
const SMALL: [(Sort, Element); 5] =
    [(EPOCH, 3), (INSTANCE, 3), (VALUE, 2), (LEADER, 2), (MAJORITY, 2)];

/// `first(i)`: `i` is instance 0.
static FIRST: Relation = Relation::new("first", &[INSTANCE]);
/// `next(i, j)`: `j` is the instance after `i`.
static NEXT: Relation = Relation::new("next", &[INSTANCE, INSTANCE]);
/// `older(e, f)`: epoch `e` has a lower number than epoch `f`.
static OLDER: Relation = Relation::new("older", &[EPOCH, EPOCH]);
/// `founding(e)`: `e` is epoch 0.
static FOUNDING: Relation = Relation::new("founding", &[EPOCH]);
/// `leads(e, i, v, f)`: applying `v` at `i` in epoch `e` leads to epoch `f`, which is `e` unless `v` closes it.
static LEADS: Relation = Relation::new("leads", &[EPOCH, INSTANCE, VALUE, EPOCH]);
/// `of(s, e)`: `s` is a majority of the leaders of epoch `e`.
static OF: Relation = Relation::new("of", &[MAJORITY, EPOCH]);
static AMONG: Relation = Relation::infix("among", "∈", &[LEADER, MAJORITY]);

/// `decided(e, i, v)`: a leader has learned that epoch `e` has chosen `v` in instance `i`. It may be void.
pub static DECIDED: Relation = Relation::new("decided", &[EPOCH, INSTANCE, VALUE]);
/// `at(e, i)`: a leader has applied everything before `i`, and was then in epoch `e`. Snapshots copy such states.
static AT: Relation = Relation::new("at", &[EPOCH, INSTANCE]);
static APPLIED: Relation = Relation::new("applied", &[EPOCH, INSTANCE, VALUE]);
/// `done(i)`: something was applied at `i`. It keeps the invariant in the decidable fragment.
static DONE: Relation = Relation::new("done", &[INSTANCE]);
/// `kept(l, i)`: leader `l` has a snapshot on disk that covers instance `i`.
static KEPT: Relation = Relation::new("kept", &[LEADER, INSTANCE]);
/// `released(e, i)`: by the trim point `i` of epoch `e`, acceptors may delete all older epochs.
static RELEASED: Relation = Relation::new("released", &[EPOCH, INSTANCE]);

pub const E: Var = Var::new("e", EPOCH);
const F: Var = Var::new("f", EPOCH);
const G: Var = Var::new("g", EPOCH);
const L: Var = Var::new("l", LEADER);
const S: Var = Var::new("s", MAJORITY);
const T: Var = Var::new("t", MAJORITY);

const RULES: &str = "src/paxos/rules.rs";

pub fn chain() -> Specification {
    Specification {
        title: "the chain of epochs",
        base: None,
        fixed: vec![&EARLIER, &FIRST, &NEXT, &OLDER, &FOUNDING, &LEADS, &OF, &AMONG],
        state: vec![&DECIDED, &AT, &APPLIED, &DONE, &KEPT, &RELEASED],
        axioms: [of_instances(), of_epochs()].concat(),
        also: vec![named(
            "no instance is before itself",
            "the order of instances is strict",
            forall([I], !EARLIER.of([I, I])),
        )],
        actions: [of_the_log(), of_the_release()].concat(),
        invariant: invariant(),
        safety: safety(),
        limit: Limit::default(),
        small: &SMALL,
    }
}

fn of_instances() -> Vec<Named> {
    let up_to_i = || EARLIER.of([K, I]) | equal(K, I);
    vec![
        named(
            "instances are in a row",
            "of two instances, one comes first",
            forall([I, J], EARLIER.of([I, J]) | EARLIER.of([J, I]) | equal(I, J)),
        ),
        named(
            "nothing is skipped",
            "an instance comes before its next one, and no other is between them",
            forall(
                [I, J],
                NEXT.of([I, J]).implies(
                    EARLIER.of([I, J]) & forall([K], EARLIER.of([K, J]).implies(up_to_i())),
                ),
            ),
        ),
        named(
            "the first is first",
            "no instance comes before the first",
            forall([I, J], FIRST.of([I]).implies(!EARLIER.of([J, I]))),
        ),
        named(
            "one predecessor",
            "no two instances have the same next one",
            forall([I, J, K], (NEXT.of([I, K]) & NEXT.of([J, K])).implies(equal(I, J))),
        ),
    ]
}

fn of_epochs() -> Vec<Named> {
    vec![
        named(
            "numbers are ordered",
            "being older is a strict order",
            forall([E], !OLDER.of([E, E]))
                & forall(
                    [E, F, G],
                    (OLDER.of([E, F]) & OLDER.of([F, G])).implies(OLDER.of([E, G])),
                ),
        ),
        named(
            "one founding",
            "all roles have the same founders",
            forall([E, F], (FOUNDING.of([E]) & FOUNDING.of([F])).implies(equal(E, F))),
        ),
        named(
            "the log decides",
            "the next epoch depends only on the epoch, the instance and the value",
            forall(
                [E, I, V, F, G],
                (LEADS.of([E, I, V, F]) & LEADS.of([E, I, V, G])).implies(equal(F, G)),
            ),
        ),
        named(
            "numbers grow",
            "a Close leads to an epoch with a higher number",
            forall([E, I, V, F], LEADS.of([E, I, V, F]).implies(equal(E, F) | OLDER.of([E, F]))),
        ),
        named(
            "majorities meet",
            "two majorities of an epoch's leaders have a leader in common",
            forall(
                [E, S, T],
                (OF.of([S, E]) & OF.of([T, E]))
                    .implies(exists([L], AMONG.of([L, S]) & AMONG.of([L, T]))),
            ),
        ),
    ]
}

fn agrees() -> Formula {
    forall([W], DECIDED.of([E, I, W]).implies(equal(V, W)))
}

fn of_the_log() -> Vec<Action> {
    let from_nothing = guard(
        "it begins with the founders",
        "a leader without a snapshot begins at the first instance, in epoch 0",
        &[(RULES, "epoch_kept: Epoch::clone")],
        FOUNDING.of([E]) & FIRST.of([I]),
    );
    let agreement = guard(
        "agreement in an epoch",
        "no other value was learned there in this epoch, which the specification of Paxos proves",
        &[
            (RULES, "counts_in: |epoch, own| epoch == own"),
            (RULES, "begins_with: |_state, _epoch| Storage::default()"),
            (RULES, "serves: |epoch, released| epoch >= released"),
        ],
        agrees(),
    );
    vec![
        action(
            "found",
            "a leader starts with an empty log",
            &[E, I],
            vec![from_nothing],
            vec![adds_one(&AT, [E, I])],
        ),
        action(
            "decide",
            "a leader learns what an epoch has chosen",
            &[E, I, V],
            vec![agreement],
            vec![adds_one(&DECIDED, [E, I, V])],
        ),
        apply(),
    ]
}

fn apply() -> Action {
    let guards = vec![
        guard(
            "it has come there",
            "the leader has applied all earlier instances, and they have led to this epoch",
            &[("src/paxos/leader/learning.rs", "'log: for (first, decrees) in learner.blocks(")],
            AT.of([E, I]),
        ),
        guard(
            "its own epoch has decided",
            "what an earlier epoch has chosen in this instance is void",
            &[(RULES, "void: Learner::end_at")],
            DECIDED.of([E, I, V]),
        ),
        guard(
            "the value says who is next",
            "only a Close of this epoch leads to another one",
            &[("src/paxos/executor.rs", "(rules.closes)(&self.epoch, instance, command.payload)")],
            LEADS.of([E, I, V, F]),
        ),
        guard(
            "it goes on with the next instance",
            "an epoch begins right after its Close",
            &[("src/paxos/epoch.rs", "begin: instance.next()")],
            NEXT.of([I, J]),
        ),
    ];
    let changes = vec![adds_one(&APPLIED, [E, I, V]), adds_one(&DONE, [I]), adds_one(&AT, [F, J])];
    action("apply", "a leader applies the next value", &[E, I, V, F, J], guards, changes)
}

fn of_the_release() -> Vec<Action> {
    let guards = vec![
        guard(
            "it reaches into the epoch",
            "the trim point covers the Close with which the epoch began",
            &[(RULES, "releases: |announced, epoch| announced >= epoch.begin")],
            AT.of([E, I]),
        ),
        guard(
            "they are its own leaders",
            "only the leaders of the new epoch count",
            &[(RULES, "members: |_founders, roster| roster.members()")],
            OF.of([S, E]),
        ),
        guard(
            "they have it on disk",
            "all of this majority have a durable snapshot up to the trim point",
            &[(RULES, "fn trim_point("), (RULES, "kept: KnownSnapshots::kept_until")],
            forall([L, J], (AMONG.of([L, S]) & EARLIER.of([J, I])).implies(KEPT.of([L, J]))),
        ),
    ];
    let kept = adds(&KEPT, [L, J], |[l, j]| equal(l, L) & EARLIER.of([j, I]));
    vec![
        action("keep", "a leader's snapshot becomes durable", &[L, I], Vec::new(), vec![kept]),
        action(
            "release",
            "acceptors delete all older epochs",
            &[E, I, S],
            guards,
            vec![adds_one(&RELEASED, [E, I])],
        ),
    ]
}

/// Every majority of the leaders of epoch `e` has a snapshot that covers instance `j`.
fn is_kept() -> Formula {
    forall([T], OF.of([T, E]).implies(exists([L], AMONG.of([L, T]) & KEPT.of([L, J]))))
}

fn invariant() -> Vec<Named> {
    vec![
        named(
            "each epoch agrees",
            "an epoch decides one value in an instance",
            forall([E, I, V], DECIDED.of([E, I, V]).implies(agrees())),
        ),
        named(
            "one epoch an instance",
            "all leaders reach an instance in the same epoch",
            forall([E, F, I], (AT.of([E, I]) & AT.of([F, I])).implies(equal(E, F))),
        ),
        named(
            "what is applied was decided",
            "a value is applied in the epoch of its instance, which has decided it",
            forall([E, I, V], APPLIED.of([E, I, V]).implies(AT.of([E, I]) & DECIDED.of([E, I, V]))),
        ),
        named(
            "what is done was applied",
            "the marker means what it says",
            forall([I], DONE.of([I]).implies(exists([E, V], APPLIED.of([E, I, V])))),
        ),
        named(
            "the log has no gaps",
            "all instances before a reached one are done",
            forall([E, I, J], (AT.of([E, J]) & EARLIER.of([I, J])).implies(DONE.of([I]))),
        ),
        named(
            "epochs follow from the log",
            "the epoch of an instance follows from what was applied just before",
            forall(
                [E, I, V, F, J],
                (APPLIED.of([E, I, V]) & NEXT.of([I, J]) & AT.of([F, J]))
                    .implies(LEADS.of([E, I, V, F])),
            ),
        ),
        named(
            "the founders come first",
            "the first instance belongs to epoch 0",
            forall([E, I], (AT.of([E, I]) & FIRST.of([I])).implies(FOUNDING.of([E]))),
        ),
        named(
            "epochs are in order",
            "a later instance belongs to the same epoch, or to one with a higher number",
            forall(
                [E, I, F, J],
                (AT.of([E, I]) & AT.of([F, J]) & EARLIER.of([I, J]))
                    .implies(equal(E, F) | OLDER.of([E, F])),
            ),
        ),
        named(
            "a release is covered",
            "a release lies in its epoch, and every majority of that epoch has everything before it",
            forall(
                [E, I],
                RELEASED
                    .of([E, I])
                    .implies(AT.of([E, I]) & forall([J], EARLIER.of([J, I]).implies(is_kept()))),
            ),
        ),
    ]
}

fn safety() -> Vec<Named> {
    vec![
        named(
            "one log",
            "no two values are applied in an instance, in whatever epochs",
            forall(
                [E, F, I, V, W],
                (APPLIED.of([E, I, V]) & APPLIED.of([F, I, W])).implies(equal(V, W) & equal(E, F)),
            ),
        ),
        named(
            "one epoch a number",
            "no two epochs begin under the same number, so the number in a message says who its members are",
            forall(
                [E, I, F, J],
                (AT.of([E, I]) & AT.of([F, J]))
                    .implies(equal(E, F) | OLDER.of([E, F]) | OLDER.of([F, E])),
            ),
        ),
        named(
            "a release loses nothing",
            "every majority of a released epoch's leaders has all that older epochs have applied",
            forall(
                [E, I, F, J, V],
                (RELEASED.of([E, I]) & OLDER.of([F, E]) & APPLIED.of([F, J, V])).implies(is_kept()),
            ),
        ),
    ]
}
