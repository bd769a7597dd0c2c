//! The report of a check: the verdict on each property, and how much the check has visited and judged.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use num_bigint::BigUint;
use serde::{Deserialize, Serialize};

use super::backend::Backend;
use super::features::Matrix;
use super::progress;
use super::properties::Property;
use super::system::System;
use super::trace::Trace;

#[derive(Debug)]
pub struct Report {
    pub system: &'static System,
    pub backend: Backend,
    pub states: BigUint,
    /// The number of states that the back end visited one by one, or `None` with decision diagrams. With symmetry
    /// reduction, the back end visits only one of several symmetric states.
    pub visited: Option<usize>,
    /// The number of steps taken, including steps that lead to known states, or `None` with decision diagrams.
    pub steps: Option<u64>,
    /// The number of steps that add facts; only set if the check judges steps. With decision diagrams, only the steps
    /// of acceptors are counted.
    pub judged: Option<u64>,
    /// The number of steps from the start to the most distant state.
    pub depth: Option<usize>,
    pub nodes: Option<usize>,
    pub peak_nodes: Option<usize>,
    /// The features that meet. Only checks of quick systems with a member's settings fill it, on decision diagrams.
    pub matrix: Matrix,
    pub elapsed: Duration,
    /// True if the back end visited every reachable state. A check that did not visit every reachable state proves
    /// nothing.
    pub complete: bool,
    pub outcomes: Vec<Outcome>,
}

#[derive(Debug)]
pub struct Outcome {
    pub property: &'static Property,
    pub verdict: Verdict,
    /// The number of states or steps in which the property had something to judge. With decision diagrams, this field
    /// counts distinct sets of facts. For details of the count, see
    /// [`Monitor::looked`](synod_checker::engine::observe::Monitor::looked).
    pub looked: u64,
    pub counterexample: Option<Trace>,
}

/// The verdict on a property of the protocol. The verdict `Holds` is only possible if the property had something to
/// judge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "verdict", content = "why")]
pub enum Verdict {
    #[serde(rename = "holds")]
    Holds,
    #[serde(rename = "fails")]
    Fails,
    /// The property had nothing to judge in any state, so the check shows nothing about the property.
    #[serde(rename = "vacuous")]
    Vacuous,
    /// The property had nothing to judge, as the definition of the system predicts. The text gives the reason why there
    /// was nothing to judge; see [`System::left_out`].
    #[serde(rename = "left out")]
    LeftOut(Cow<'static, str>),
    #[serde(rename = "not looked at")]
    NotLookedAt(Cow<'static, str>),
}

impl Verdict {
    pub fn is_failure(&self) -> bool {
        matches!(self, Verdict::Fails | Verdict::Vacuous)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Holds => f.write_str("holds"),
            Verdict::Fails => f.write_str("FAILS"),
            Verdict::Vacuous => f.write_str("VACUOUS: there is nothing for it to judge"),
            Verdict::LeftOut(why) => write!(f, "left out: {why}"),
            Verdict::NotLookedAt(why) => write!(f, "not looked at: {why}"),
        }
    }
}

impl Outcome {
    pub fn new(
        system: &System,
        property: &'static Property,
        holds: bool,
        looked: u64,
        counterexample: Option<Trace>,
    ) -> Self {
        let listed = system.left_out.iter().find(|left_out| left_out.property == property.name);
        let left_out = listed.map(|it| it.why).or(progress::why_left_out(property, &system.bounds));
        let verdict = match (holds, looked, left_out) {
            (false, ..) => Verdict::Fails,
            (true, 0, Some(why)) => Verdict::LeftOut(why.into()),
            (true, 0, None) => Verdict::Vacuous,
            (true, ..) => Verdict::Holds,
        };
        Outcome { property, verdict, looked, counterexample }
    }

    pub(super) fn not_looked_at(property: &'static Property, why: &'static str) -> Self {
        let verdict = Verdict::NotLookedAt(why.into());
        Outcome { property, verdict, looked: 0, counterexample: None }
    }
}

impl Report {
    pub(super) fn new(system: &'static System, backend: Backend, states: BigUint) -> Self {
        Report {
            system,
            backend,
            states,
            visited: None,
            steps: None,
            judged: None,
            depth: None,
            nodes: None,
            peak_nodes: None,
            matrix: Matrix::default(),
            elapsed: Duration::ZERO,
            complete: true,
            outcomes: Vec::new(),
        }
    }

    /// True if the check visited every state, found the expected number of states, and found no property that fails.
    /// Each property must also have had something to judge, unless the definition of the system leaves the property
    /// out.
    pub fn passes(&self) -> bool {
        let fails = |outcome: &Outcome| outcome.verdict.is_failure();
        self.complete && self.as_expected() && !self.outcomes.iter().any(fails)
    }

    pub fn expected(&self) -> Option<BigUint> {
        match self.backend {
            Backend::Stateright => self.system.stock.map(BigUint::from),
            Backend::Explicit | Backend::Symmetry | Backend::Symbolic => {
                Some(BigUint::from(self.system.states))
            }
        }
    }

    pub fn as_expected(&self) -> bool {
        self.expected().as_ref() == Some(&self.states)
    }
}
