//! Defines the back ends that explore states, and the kinds of check.

use super::properties::Kind;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    /// The checking engine, which visits states one by one.
    Explicit,
    /// The explicit search with symmetry reduction over acceptors.
    Symmetry,
    /// The checking engine, which represents sets of states by decision diagrams.
    Symbolic,
    /// Stateright's own actor model and checker.
    Stateright,
}

impl Backend {
    pub fn name(self) -> &'static str {
        match self {
            Backend::Explicit => "explicit",
            Backend::Symmetry => "alike",
            Backend::Symbolic => "symbolic",
            Backend::Stateright => "stock",
        }
    }

    /// Returns the reason why this back end cannot judge this kind of property, or `None` if the back end can judge
    /// this kind.
    pub(super) fn cannot_look_at(self, kind: Kind) -> Option<&'static str> {
        match (self, kind) {
            (Backend::Stateright, Kind::AlwaysWithHistory) => {
                Some("its states do not remember the way to them")
            }
            (Backend::Stateright, Kind::Eventually) => {
                Some("its own check of fair runs misses some")
            }
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Held {
    ToProperties,
    /// The system is checked against the proved specification; see [`refinement`](super::refinement).
    ToSpecification,
    /// The system is checked against what the proof of progress assumes, and for dead ends; see
    /// [`progress`](super::progress).
    ToProgress,
}
