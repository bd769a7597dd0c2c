//! The specification is a transition system in first-order logic, with its invariant and its safety properties.
//!
//! A state of the specification is a structure, whose relations record everything that was sent and learned so far. The
//! relations of a state only grow, since a message may be delivered at any time, any number of times, in any order, or
//! never. Loss, duplication, delay and reordering of messages need no separate steps in the specification. Crashes need
//! no separate steps, since volatile memory is not part of the specification's state. After a crash, an actor must
//! still send only true statements, and `model/paxos/refinement` checks that the real actors do so.
//!
//! The deletion of old votes needs no separate step, because a promise may omit instances. The relation `tells` lists
//! the instances on which a promise reports. If an acceptor has deleted its votes in an instance, its promises no
//! longer report on this instance, and the specification allows such promises. An acceptor must not claim that it has
//! never voted in an instance whose votes it has deleted, and the guard "no vote is left out" forbids this claim.
//!
//! | file | what it holds |
//! | --- | --- |
//! | `vocabulary` | sorts, relations and variables |
//! | `actions` | the actions, with their guards |
//! | `invariant` | axioms, invariant, safety |
//! | `faults` | faulty versions of the specification, for which the proof must fail |

pub(super) mod actions;
#[cfg(feature = "prover")]
pub mod faults;
pub(super) mod invariant;
pub mod vocabulary;

use std::collections::BTreeSet;

use self::vocabulary::{BALLOT, INSTANCE, NODE, QUORUM1, QUORUM2, VALUE};
use super::limit::Limit;
use super::logic::{Element, Formula, Relation, Sort, Var};
use super::logic::{Structure, Valuation};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named {
    pub name: &'static str,
    /// The meaning of the formula, in one sentence.
    pub words: &'static str,
    pub formula: Formula,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Guard {
    pub named: Named,
    /// The places in the code that enforce the condition, each given by the path of a file and the text of a line in
    /// this file.
    pub upheld: &'static [(&'static str, &'static str)],
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub relation: &'static Relation,
    /// The variables in the formula `of` that stand for the relation's arguments.
    pub vars: Vec<Var>,
    pub effect: Effect,
    /// The change adds or removes exactly the tuples for which this formula is true.
    pub of: Formula,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Adds,
    Drops,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Action {
    pub name: &'static str,
    pub words: &'static str,
    pub parameters: Vec<Var>,
    /// The relations that represent the contents of a promise. Like the values of the action's parameters, these
    /// contents can be chosen freely.
    pub claims: Vec<&'static Relation>,
    pub guards: Vec<Guard>,
    /// The changes that the action makes, which all happen at the same time.
    pub changes: Vec<Change>,
}

/// A transition system, with the properties to prove. In the initial state, none of the state's relations holds between
/// any elements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Specification {
    pub title: &'static str,
    /// The specification to which this one adds relations and actions. Its invariant is given here, because these actions
    /// change none of its relations. Its actions must preserve this invariant too.
    pub base: Option<Box<Specification>>,
    /// The relations that never change.
    pub fixed: Vec<&'static Relation>,
    pub state: Vec<&'static Relation>,
    pub axioms: Vec<Named>,
    /// Additional axioms that only make countermodels realistic, and that no proof may use.
    pub also: Vec<Named>,
    pub actions: Vec<Action>,
    /// The inductive invariant, which is a conjunction that each action preserves.
    pub invariant: Vec<Named>,
    /// The safety properties that follow from the invariant.
    pub safety: Vec<Named>,
    pub limit: Limit,
    /// The maximum number of elements of each sort in countermodels.
    pub small: &'static [(Sort, Element)],
}

/// The maximum number of elements of each sort in countermodels of changed specifications.
pub const SMALL: [(Sort, Element); 6] =
    [(NODE, 3), (BALLOT, 3), (INSTANCE, 1), (VALUE, 2), (QUORUM1, 2), (QUORUM2, 2)];

/// All specifications. No name of an action or a formula occurs in two, but for those of guards.
#[cfg(feature = "prover")]
pub fn specifications() -> [Specification; 5] {
    use super::{chain, progress, reads};
    [paxos(), chain::chain(), reads::reads(), progress::highest_ballot(), progress::progress()]
}

pub fn paxos() -> Specification {
    Specification {
        title: "agreement",
        base: None,
        fixed: vocabulary::FIXED.to_vec(),
        state: vocabulary::STATE.to_vec(),
        axioms: invariant::axioms(),
        also: invariant::also(),
        actions: actions::actions(),
        invariant: invariant::invariant(),
        safety: invariant::safety(),
        limit: Limit::default(),
        small: &SMALL,
    }
}

impl Specification {
    /// Returns a specification that adds nothing to its base yet.
    pub fn on_top_of(base: Specification, title: &'static str) -> Self {
        Specification {
            title,
            axioms: Vec::new(),
            actions: Vec::new(),
            invariant: Vec::new(),
            safety: Vec::new(),
            base: Some(Box::new(base.clone())),
            ..base
        }
    }

    /// The axioms, with those of the base.
    #[cfg(feature = "prover")]
    pub fn all_axioms(&self) -> impl Iterator<Item = &Named> {
        self.base.iter().flat_map(|base| &base.axioms).chain(&self.axioms)
    }

    /// The axioms and the invariant, with those of the base.
    #[cfg(feature = "prover")]
    pub fn given(&self) -> impl Iterator<Item = &Named> {
        let of_base = self.base.iter().flat_map(|base| &base.invariant);
        self.all_axioms().chain(of_base).chain(&self.invariant)
    }

    /// The actions, with those of the base.
    pub fn all_actions(&self) -> impl Iterator<Item = &Action> {
        self.base.iter().flat_map(|base| &base.actions).chain(&self.actions)
    }

    /// Finds the first formal error that would change the meaning of the proof. A formal error is either a relation
    /// whose arguments have the wrong sorts, or a free variable. Apart from an action's own parameters, only
    /// [`vocabulary::NOOP`] may be a free variable.
    pub fn ill_formed(&self) -> Option<String> {
        let parts = [&self.axioms, &self.also, &self.invariant, &self.safety].into_iter().flatten();
        let parts = parts.chain(self.limit.formulas());
        let parts = parts.map(|part| (part.name, &part.formula, Vec::new()));
        let guards = self.actions.iter().flat_map(|action| {
            let guard = |guard: &'_ Guard| (guard.named.name, guard.named.formula.clone());
            action.guards.iter().map(guard).map(|(name, f)| (name, f, action.parameters.clone()))
        });
        let changes = self.actions.iter().flat_map(|action| {
            let change = |change: &Change| {
                let vars = [&action.parameters[..], &change.vars].concat();
                let relates = Formula::Holds(change.relation, change.vars.clone());
                (action.name, relates & change.of.clone(), vars)
            };
            action.changes.iter().map(change)
        });
        let parts = parts.map(|(name, formula, free)| (name, formula.clone(), free));
        parts.chain(guards).chain(changes).find_map(|(name, formula, free)| {
            let bound = |var: &Var| *var == vocabulary::NOOP || free.contains(var);
            if let Some(var) = formula.constants().into_iter().find(|var| !bound(var)) {
                return Some(format!("nothing binds {var} in '{name}'"));
            }
            (!formula.is_well_sorted()).then(|| format!("'{name}' relates things of other sorts"))
        })
    }

    pub fn action(&self, name: &str) -> Option<&Action> {
        self.all_actions().find(|action| action.name == name)
    }
}

impl Change {
    /// Creates the statement that the relation holds between the variables `args` after the change. The argument `held`
    /// is the statement that the relation held between the variables `args` before the change.
    pub fn after(&self, held: &Formula, args: &[Var]) -> Formula {
        let value = |var| {
            let place = self.vars.iter().position(|other| *other == var);
            place.and_then(|place| args.get(place)).copied().unwrap_or(var)
        };
        let of = self.of.with(&value);
        match self.effect {
            Effect::Adds => held.clone() | of,
            Effect::Drops => held.clone() & !of,
        }
    }
}

impl Action {
    /// Returns the weakest precondition of `formula` for this action (Dijkstra, "Guarded commands", 1975). The action's
    /// parameters are constants in the result. All changes are made at the same time, so each change depends only on
    /// the state before the action.
    pub fn before(&self, formula: &Formula) -> Formula {
        let vars = self.changes.iter().flat_map(|change| &change.vars).chain(&self.parameters);
        let mut used = vars.map(|var| var.index).max().unwrap_or(0);
        let apart = |change: &Change| Change { of: change.of.apart(&mut used), ..change.clone() };
        let changes: Vec<Change> = self.changes.iter().map(apart).collect();
        formula.apart(&mut used).where_holds(&|relation, args| {
            let changes = changes.iter().filter(|change| change.relation == relation);
            changes.fold(None, |held, change| {
                let held = held.unwrap_or_else(|| Formula::Holds(relation, args.to_vec()));
                Some(change.after(&held, args))
            })
        })
    }

    /// The first guard of the action that is false in this state, or `None` if the action is possible.
    pub fn unmet(&self, state: &Structure, values: &Valuation) -> Option<&Guard> {
        let met = |guard: &Guard| state.satisfies(&guard.named.formula, &mut values.clone());
        self.guards.iter().find(|guard| !met(guard))
    }

    pub fn perform(&self, state: &Structure, values: &Valuation) -> Structure {
        let mut after = state.clone();
        for change in &self.changes {
            let sorts = change.relation.sorts;
            let changed = state.all(sorts).into_iter().filter(|tuple| {
                let mut values = values.clone();
                values.extend(change.vars.iter().copied().zip(tuple.iter().copied()));
                state.satisfies(&change.of, &mut values)
            });
            let now: BTreeSet<_> = after.tuples(change.relation).map(<[_]>::to_vec).collect();
            let changed = changed.collect();
            let tuples = match change.effect {
                Effect::Adds => &now | &changed,
                Effect::Drops => &now - &changed,
            };
            after.set(change.relation, tuples);
        }
        after
    }
}
