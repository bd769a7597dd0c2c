//! Tests of the proof. The built-in prover proves every obligation, without an installed solver. Every part of the
//! specification is needed. The searches for proofs and for counterexamples agree.

mod smt;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::LazyLock;

use synod_proofs::countermodel::Explanation;
use synod_proofs::ground::{Outcome, Problem, Proof, ProofError, prove};
use synod_proofs::limit::carries_over;
use synod_proofs::logic::{
    Formula, Relation, Sort, Structure, Valuation, Var, equal, exists, forall,
};
use synod_proofs::obligation::{Moment, Obligation};
use synod_proofs::progress::progress;
use synod_proofs::sensitivity::{Row, Without, sensitivity};
use synod_proofs::spec::SMALL;
use synod_proofs::spec::faults::faults;
use synod_proofs::spec::vocabulary::*;
use synod_proofs::spec::{Action, Change, Effect, paxos, specifications};

fn proof(obligation: &Obligation) -> (Problem, Proof) {
    let problem = Problem::new(obligation);
    match prove(&problem) {
        Ok(Outcome::Proved(proof)) => (problem, proof),
        other => panic!("{obligation}: {other:?}"),
    }
}

#[test]
fn every_obligation_is_proved() {
    for obligation in specifications().iter().flat_map(|it| it.obligations()) {
        let (problem, proof) = proof(&obligation);
        assert!(problem.is_stratified(), "{obligation}");
        assert_eq!(proof.check(&problem), Ok(()), "{obligation}");
    }
}

/// In each changed proof, something is missing or wrong.
#[test]
fn the_proof_checker_refuses_wrong_proofs() {
    let mut learned = 0;
    for obligation in paxos().obligations() {
        let (problem, proof) = proof(&obligation);
        for place in 0..proof.instances.len() {
            let mut less = proof.clone();
            less.instances.remove(place);
            less.learned.clear();
            assert_eq!(less.check(&problem), Err(ProofError::NoContradiction), "{obligation}");
            let mut other = proof.clone();
            let one = other.instances.iter().find_map(|i| i.values.first().cloned()).unwrap();
            other.instances[place].values.push(one);
            assert_eq!(other.check(&problem), Err(ProofError::NoInstance(place)), "{obligation}");
            let mut none = proof.clone();
            none.instances[place].clause = problem.clauses.len();
            assert_eq!(none.check(&problem), Err(ProofError::NoInstance(place)), "{obligation}");
        }
        for place in 0..proof.learned.len() {
            let mut more = proof.clone();
            more.learned[place] = vec![1_000_000];
            assert_eq!(more.check(&problem), Err(ProofError::NoLesson(place)), "{obligation}");
            learned += 1;
        }
    }
    assert!(learned > 0, "no proof needs a lesson");
}

/// A variable cannot be replaced by a value of another sort.
#[test]
fn instances_are_well_sorted() {
    let paxos = paxos();
    let obligation = paxos.obligations().into_iter().find(|o| o.holds == "agreement").unwrap();
    let (problem, proof) = proof(&obligation);
    let sort = |place: usize, value: usize| problem.sort_of(&proof.instances[place].values[value]);
    let values = (0..proof.instances.len())
        .flat_map(|place| (0..proof.instances[place].values.len()).map(move |v| (place, v)));
    let places: Vec<(usize, usize)> = values.collect();
    let mut swapped = 0;
    for (place, value) in &places {
        let other = places.iter().find(|(p, v)| sort(*p, *v) != sort(*place, *value)).unwrap();
        let mut wrong = proof.clone();
        wrong.instances[*place].values[*value] = proof.instances[other.0].values[other.1].clone();
        assert_eq!(wrong.check(&problem), Err(ProofError::NoInstance(*place)));
        swapped += 1;
    }
    assert!(swapped > 20);
}

/// For each action, some state satisfies the invariant, allows the action, and changes when the action happens.
#[test]
fn every_action_can_happen() {
    for (whole, action) in
        specifications().iter().flat_map(|it| std::iter::repeat(it).zip(&it.actions))
    {
        let idle = whole.idle(action);
        let countermodel =
            idle.countermodel(whole.small).unwrap_or_else(|| panic!("{} cannot", action.name));
        assert_eq!(action.unmet(&countermodel.structure, &countermodel.values), None);
        let after = action.perform(&countermodel.structure, &countermodel.values);
        assert_ne!(after, countermodel.structure, "{}", action.name);
        for part in whole.invariant.iter().chain(&whole.safety) {
            let mut values = countermodel.values.clone();
            assert!(after.satisfies(&part.formula, &mut values), "{}", action.name);
        }
    }
}

#[test]
fn an_action_that_cannot_happen_is_found() {
    let mut paxos = paxos();
    let learn = paxos.actions.iter_mut().find(|action| action.name == "learn").unwrap();
    let guard = learn.guards[0].clone();
    learn.guards[0].named.formula = !guard.named.formula.clone();
    learn.guards.push(guard);
    let learn = paxos.action("learn").unwrap();
    assert_eq!(paxos.idle(learn).countermodel(&SMALL), None);
}

/// The effects of all changes to the specification. The tests share this value, because computing it takes seconds.
static CHANGED: LazyLock<Vec<Row>> = LazyLock::new(|| sensitivity().unwrap());

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn nothing_can_be_left_out_and_every_fault_is_found() {
    for row in &*CHANGED {
        let first = row.fails.first().unwrap_or_else(|| panic!("{:?} is not needed", row.without));
        let Some((specification, countermodel)) = &row.countermodel else {
            panic!("{:?}: {first} has no small counterexample", row.without)
        };
        assert!(first.is_refuted_by(countermodel));
        let explanation = Explanation::new(specification, first, countermodel).to_string();
        assert!(explanation.contains("and yet"), "{explanation}");
        assert_eq!(explanation.contains("wrong for"), first.holds != "the leader is elected");
    }
    let all = specifications();
    let named: usize =
        all.iter().map(|it| it.axioms.len() + it.invariant.len() + it.limit.hypotheses.len()).sum();
    let guards: usize =
        all.iter().flat_map(|it| &it.actions).map(|action| action.guards.len()).sum();
    assert_eq!(CHANGED.len(), named + guards + faults().count());
}

/// That a lemma fails would not be enough: another argument might do without it.
#[test]
fn without_any_hypothesis_a_theorem_of_progress_is_false() {
    for hypothesis in progress().limit.hypotheses {
        let mut less = Without::Hypothesis(hypothesis.named.name).specification();
        let theorems = less.limit.lemmas.drain(..).filter(|lemma| lemma.is_theorem);
        less.limit.example = Some(!Formula::And(theorems.map(|it| it.named.formula).collect()));
        let run = less.no_run().unwrap().countermodel(less.small);
        assert!(run.is_some(), "{}", hypothesis.named.name);
    }
}

#[test]
fn the_hypotheses_have_a_model_and_contradictory_ones_have_none() {
    let mut progress = progress();
    assert!(progress.no_run().unwrap().countermodel(progress.small).is_some());
    let mut denial = progress.limit.hypotheses[0].clone();
    denial.named.formula = !progress.limit.lemmas[0].named.formula.clone();
    progress.limit.hypotheses.push(denial);
    progress.limit.lemmas.clear();
    assert_eq!(progress.no_run().unwrap().countermodel(progress.small), None);
}

/// The lemmas use the invariant as if the limit were a state.
#[test]
fn the_invariant_of_progress_holds_in_the_limit() {
    for part in progress().invariant {
        assert!(carries_over(&part.formula), "{}", part.name);
    }
    for change in progress().actions.iter().flat_map(|action| &action.changes) {
        assert_eq!(change.effect, Effect::Adds, "{} does not only grow", change.relation);
    }
    let is_unlearned = || forall([V], !LEARNED.of([I, V]));
    assert!(!carries_over(&exists([I], is_unlearned())));
    assert!(!carries_over(&forall([I], !is_unlearned()).implies(SUBMITTED.of([NOOP]))));
    assert!(!carries_over(&exists([I], forall([V], LEARNED.of([I, V])))));
}

#[test]
fn a_lemma_uses_only_what_stands_before_it() {
    let progress = progress();
    let obligations = progress.obligations();
    for lemma in &progress.limit.lemmas {
        let obligation = obligations.iter().find(|it| it.holds == lemma.named.name).unwrap();
        assert_eq!(obligation.hypotheses.len(), lemma.uses.len(), "{obligation}");
    }
}

/// Only then does the invariant of the base still hold.
#[test]
fn no_action_changes_the_relations_of_a_base() {
    for specification in specifications() {
        let Some(base) = &specification.base else { continue };
        for change in specification.actions.iter().flat_map(|action| &action.changes) {
            assert!(!base.state.contains(&change.relation), "{}", change.relation);
            assert!(specification.state.contains(&change.relation), "{}", change.relation);
        }
    }
}

#[test]
fn a_fault_reads_as_a_story() {
    let row = Without::Fault("stale-accept").row().unwrap();
    let (specification, countermodel) = row.countermodel.unwrap();
    let explanation = Explanation::new(&specification, &row.fails[0], &countermodel).to_string();
    let expected = "  there are   b1; i1; n1; p1 = {n1}; q1 = {n1}; v1
  said so far proposed(b1, i1, v1), left(n1, b1), abstained(n1, b1, i1, b1)
  then        an acceptor votes (accept)
  where       b = b1, i = i1, n = n1, v = v1
  afterwards  + voted(n1, b1, i1, v1)
  and yet     whoever says that it has abstained from a ballot has not voted under it
  wrong for   n = n1, b = b1, i = i1, x = b1, v = v1, in  ";
    assert!(explanation.starts_with(expected), "{explanation}");
}

/// Actions add facts, but never remove any.
#[test]
fn relations_only_grow() {
    for action in specifications().iter().flat_map(|it| &it.actions) {
        assert!(action.changes.iter().all(|change| change.effect == Effect::Adds));
    }
}

/// An unbound variable could be confused with a parameter of the same name, and then anything could be proved.
#[test]
fn an_ill_formed_specification_is_refused() {
    assert!(specifications().iter().all(|it| it.ill_formed().is_none()));
    let mut open = paxos();
    open.invariant[2].formula = VOTED.of([N, B, I, W]).implies(equal(W, V));
    assert_eq!(open.ill_formed().unwrap(), "nothing binds b in 'votes are for proposals'");
    let mut open = paxos();
    let guard = open.action("accept").unwrap().guards[0].clone();
    open.actions[0].guards.push(guard);
    assert_eq!(open.ill_formed().unwrap(), "nothing binds b in 'it was proposed'");
    let mut other = paxos();
    other.axioms[0].formula = forall([B, I], VOTED.of([B, B, I, NOOP]));
    let wrong = "'ballots are in a row' relates things of other sorts";
    assert_eq!(other.ill_formed().unwrap(), wrong);
    for fault in faults() {
        assert_eq!(fault.specification().ill_formed(), None, "{}", fault.name);
    }
}

/// Each change depends only on the state before the action, and not on the other changes.
#[test]
fn the_changes_of_an_action_are_made_at_once() {
    let mut paxos = paxos();
    let v = Var { index: 1, ..V };
    let change = |relation, effect, of| Change { relation, vars: vec![v], effect, of };
    let tells_all = exists([I], LEARNED.of([I, v]));
    paxos.actions = vec![Action {
        name: "both",
        words: "",
        parameters: vec![],
        claims: vec![],
        guards: vec![],
        changes: vec![
            change(&SUBMITTED, Effect::Adds, tells_all),
            Change {
                relation: &LEARNED,
                vars: vec![Var { index: 1, ..I }, v],
                effect: Effect::Drops,
                of: equal(v, v),
            },
            change(&SUBMITTED, Effect::Drops, equal(v, NOOP)),
        ],
    }];
    let nothing_submitted = forall([V], !SUBMITTED.of([V]));
    for learned in [vec![], vec![0], vec![1], vec![0, 1]] {
        let mut state = Structure::new(SMALL);
        for value in &learned {
            state.insert(&LEARNED, vec![0, *value]);
        }
        let mut values = vec![(NOOP, 0)];
        let before = paxos.actions[0].before(&nothing_submitted);
        let after = paxos.actions[0].perform(&state, &values);
        assert_eq!(state.satisfies(&before, &mut values), !learned.contains(&1), "{learned:?}");
        assert_eq!(after.satisfies(&nothing_submitted, &mut values), !learned.contains(&1));
    }
}

#[test]
fn the_weakest_precondition_holds_exactly_if_the_formula_holds_afterwards() {
    let paxos = paxos();
    let mut random = fastrand::Rng::with_seed(7);
    let (mut held, mut broken) = (0, 0);
    for _ in 0..300 {
        let mut state = Structure::new(SMALL);
        let claims = paxos.actions.iter().flat_map(|action| &action.claims);
        for relation in paxos.fixed.iter().chain(&paxos.state).chain(claims) {
            for tuple in state.all(relation.sorts) {
                if random.u8(..8) == 0 {
                    state.insert(relation, tuple);
                }
            }
        }
        for action in &paxos.actions {
            let mut values: Valuation = vec![(NOOP, 0)];
            for parameter in &action.parameters {
                values.push((*parameter, random.u8(state.elements(parameter.sort))));
            }
            let after = action.perform(&state, &values);
            for part in paxos.invariant.iter().chain(&paxos.safety) {
                let is = after.satisfies(&part.formula, &mut values.clone());
                let was = state.satisfies(&action.before(&part.formula), &mut values.clone());
                assert_eq!(is, was, "{} and {}", action.name, part.name);
                if is { held += 1 } else { broken += 1 }
            }
        }
    }
    assert!(held > 1000 && broken > 1000, "{held} {broken}");
}

/// In the fragment that the prover can decide, the choice of an element never depends on elements of the same sort.
#[test]
fn a_formula_outside_the_fragment_is_noticed() {
    let mut paxos = paxos();
    paxos.axioms[0].formula = forall([X], exists([B], BELOW.of([X, B])));
    let mut all = paxos.obligations().into_iter();
    assert!(!all.any(|obligation| Problem::new(&obligation).is_stratified()));
}

#[test]
fn every_guard_names_lines_of_the_code_that_are_there() {
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    for guard in
        specifications().iter().flat_map(|it| &it.actions).flat_map(|action| &action.guards)
    {
        assert!(!guard.upheld.is_empty(), "{}", guard.named.name);
        for (file, line) in guard.upheld {
            let text = std::fs::read_to_string(root.join(file)).unwrap();
            let lines = text.lines().filter(|other| other.contains(line)).count();
            assert_eq!(lines, 1, "'{line}' in {file}, for '{}'", guard.named.name);
        }
    }
}

#[test]
fn names_are_used_once() {
    let all = specifications();
    let mut names: Vec<&str> = faults().map(|fault| fault.name).collect();
    for it in &all {
        let parts = it.axioms.iter().chain(&it.invariant).chain(&it.safety);
        names.extend(parts.chain(it.limit.formulas()).map(|part| part.name));
        names.extend(it.actions.iter().map(|action| action.name));
    }
    assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
    for action in all.iter().flat_map(|it| &it.actions) {
        let names: BTreeSet<_> = action.guards.iter().map(|guard| guard.named.name).collect();
        assert_eq!(names.len(), action.guards.len());
    }
    let sorts: BTreeSet<_> = SMALL.iter().map(|(sort, _)| *sort).collect();
    assert!(sorts.is_superset(&BTreeSet::from([NODE, BALLOT, VALUE])));
}

/// For each part of the invariant, the table in `proofs/README.md` lists the guards that the part needs, and the code
/// for these guards.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn the_readme_says_which_guard_upholds_what() {
    let mut table = "| part of the invariant | without this guard it fails | which stands on |\n\
                     | --- | --- | --- |\n"
        .to_owned();
    let paxos = paxos();
    for part in &paxos.invariant {
        for action in &paxos.actions {
            for guard in &action.guards {
                let without = Without::Guard(action.name, guard.named.name);
                let row = CHANGED.iter().find(|row| row.without == without).unwrap();
                if row.fails.iter().any(|obligation| obligation.holds == part.name) {
                    let lines = guard.upheld.iter().map(|(file, line)| format!("{file}: `{line}`"));
                    let lines = lines.collect::<Vec<_>>().join("<br>").replace('|', "\\|");
                    let (action, guard) = (action.name, guard.named.name);
                    table += &format!("| {} | {action}: {guard} | {lines} |\n", part.name);
                }
            }
        }
    }
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    let readme = std::fs::read_to_string(root.join("proofs/README.md")).unwrap();
    assert!(readme.contains(&table), "the table in proofs/README.md should be\n\n{table}");
    let unguarded: Vec<&str> = paxos.invariant.iter().map(|part| part.name).collect();
    let unguarded = unguarded.into_iter().filter(|name| !table.contains(&format!("| {name} |")));
    assert_eq!(unguarded.collect::<Vec<_>>(), ["promises bind", "abstentions are final"]);
}

const LOW: Sort = Sort("low");
const HIGH: Sort = Sort("high");
static ONE: Relation = Relation::new("one", &[LOW]);
static TWO: Relation = Relation::new("two", &[LOW, HIGH]);
static THREE: Relation = Relation::infix("three", "~", &[HIGH, HIGH]);

/// Creates a random formula with these variables, and with at most this depth.
fn formula(random: &mut fastrand::Rng, vars: &[Var], depth: u32) -> Formula {
    let pick = |random: &mut fastrand::Rng, sort| {
        let of_sort: Vec<Var> = vars.iter().copied().filter(|var| var.sort == sort).collect();
        of_sort[random.usize(..of_sort.len())]
    };
    if depth == 0 {
        return match random.u8(..4) {
            0 => ONE.of([pick(random, LOW)]),
            1 => TWO.of([pick(random, LOW), pick(random, HIGH)]),
            2 => THREE.of([pick(random, HIGH), pick(random, HIGH)]),
            _ => {
                let sort = *random.choice(&[LOW, HIGH]).unwrap();
                equal(pick(random, sort), pick(random, sort))
            }
        };
    }
    let part = |random: &mut fastrand::Rng| formula(random, vars, depth - 1);
    match random.u8(..4) {
        0 => !part(random),
        1 => part(random) & part(random),
        2 => part(random) | part(random),
        _ => part(random).implies(part(random)),
    }
}

/// Creates a random formula without free variables, in the fragment that the prover can decide.
fn closed_formula(random: &mut fastrand::Rng) -> Formula {
    let constants = [Var::new("c", LOW), Var::new("d", HIGH)];
    let (x, y) = (Var::new("x", LOW), Var::new("y", HIGH));
    let all = [constants[0], constants[1], x, y];
    let body = Box::new(formula(random, &all, 2));
    match random.u8(..5) {
        0 => Formula::Forall(vec![x, y], body),
        1 => Formula::Exists(vec![x, y], body),
        2 => Formula::Forall(vec![x], Box::new(Formula::Exists(vec![y], body))),
        3 => Formula::Exists(vec![y], Box::new(Formula::Forall(vec![x], body))),
        _ => Formula::Exists(vec![x], Box::new(Formula::Forall(vec![y], body))),
    }
}

/// The random formulas are small, so each false formula has a counterexample with few elements.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn a_formula_has_either_a_proof_or_a_counterexample() {
    let mut random = fastrand::Rng::with_seed(11);
    let (mut proved, mut wrong) = (0, 0);
    for _ in 0..1500 {
        let hypotheses: Vec<_> = (0..3).map(|_| ("known", closed_formula(&mut random))).collect();
        let goal = {
            // The prover negates the goal, and the negated goal must also be in the fragment.
            let body = Box::new(formula(
                &mut random,
                &[Var::new("c", LOW), Var::new("d", HIGH), Var::new("x", LOW)],
                2,
            ));
            Formula::Forall(vec![Var::new("x", LOW)], body)
        };
        let obligation = Obligation {
            moment: Moment::Always,
            holds: "goal",
            hypotheses,
            goal,
            also: Vec::new(),
        };
        let problem = Problem::new(&obligation);
        assert!(problem.is_stratified());
        let countermodel = obligation.countermodel(&[(LOW, 4), (HIGH, 4)]);
        match prove(&problem).unwrap() {
            Outcome::Proved(_) => {
                assert_eq!(countermodel, None, "{obligation:?}");
                proved += 1;
            }
            Outcome::HasModel => {
                assert!(countermodel.is_some(), "{obligation:?}");
                wrong += 1;
            }
            Outcome::GivenUp => panic!("{obligation:?}"),
        }
    }
    assert!(proved > 200 && wrong > 200, "{proved} proved, {wrong} wrong");
}
