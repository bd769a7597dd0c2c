//! Finds the pairs of marks that some state has together, in one pass over a diagram.

use rustc_hash::FxHashMap;

use super::Symbolic;
use crate::engine::diagram::{EMPTY, END, Node};
use crate::engine::universe::{CheckableActor, CoreId, MessageId, Universe};

/// A set of marks, with one bit for each. A state has the marks of its cores and of its sent messages.
pub type Marks = u32;

/// For each mark, the marks that some state has together with it.
type Pairs = [Marks; Marks::BITS as usize];

impl<A: CheckableActor> Symbolic<'_, A> {
    pub fn pairs(
        &self,
        states: Node,
        of_core: impl Fn(&Universe<A>, usize, CoreId) -> Marks,
        of_message: impl Fn(&Universe<A>, MessageId) -> Marks,
    ) -> Pairs {
        let (universe, mut known) = (&*self.universe, FxHashMap::default());
        let mut marks = |actor: Option<usize>, value| {
            *known.entry((actor, value)).or_insert_with(|| match actor {
                Some(actor) => of_core(universe, actor, value),
                None => universe
                    .members(value)
                    .iter()
                    .fold(0, |all, it| all | of_message(universe, *it)),
            })
        };
        self.pairs_below(states, &mut marks, &mut FxHashMap::default())
    }

    /// `marks` gets a core with its actor, or a set of messages.
    fn pairs_below(
        &self,
        states: Node,
        marks: &mut impl FnMut(Option<usize>, u32) -> Marks,
        known: &mut FxHashMap<Node, Pairs>,
    ) -> Pairs {
        let mut pairs = Pairs::default();
        if states == EMPTY || states == END {
            return pairs;
        }
        if let Some(known) = known.get(&states) {
            return *known;
        }
        let variable = self.diagram.variable(states);
        let actor =
            variable.addressee().is_none().then(|| self.order[usize::from(variable.block())]);
        for (value, child) in self.diagram.edges(states) {
            let (own, below) = (marks(actor, *value), self.pairs_below(*child, marks, known));
            let any_below = below.iter().fold(0, |all, row| all | row);
            for (mark, (row, below)) in pairs.iter_mut().zip(below).enumerate() {
                *row |= match (own >> mark & 1 == 1, below) {
                    (true, _) => own | any_below,
                    (false, 0) => 0,
                    (false, _) => own | below,
                };
            }
        }
        known.insert(states, pairs);
        pairs
    }
}
