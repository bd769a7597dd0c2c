//! Symmetry reduction, based on permutations of actors. A permutation changes only the names of actors.
//!
//! States that permutations of actors map to one another form an orbit. The explicit search visits one state of each
//! orbit.

use rustc_hash::FxHashMap;
use stateright::actor::Actor;

use super::explicit::states::{Layout, Word};
use super::local_states::{LocalStateId, LocalStates, State};
use super::run::LocalConfiguration;
use super::universe::{CheckableActor, CoreId, SetId, Universe};

/// Applies permutations of actors to states, storages and messages. The argument `places` contains the new place of
/// each actor, indexed by the actor's old place.
///
/// Symmetry reduction is only correct if properties and steps do not depend on the names of the permuted actors. If the
/// actors of a state are permuted, the steps from this state must be permuted in the same way. Steps that a crash
/// interrupts must be permuted in the same way as complete steps.
pub trait Symmetry<A: Actor> {
    /// All permutations of the group, starting with the identity.
    fn group(&self) -> Vec<Vec<usize>>;

    fn state(&self, state: &A::State, places: &[usize]) -> A::State;

    fn storage(&self, storage: &A::Storage, places: &[usize]) -> A::Storage;

    fn message(&self, message: &A::Msg, places: &[usize]) -> A::Msg;
}

struct Element {
    places: Vec<usize>,
    cores: FxHashMap<(usize, CoreId), CoreId>,
    sets: FxHashMap<SetId, SetId>,
}

pub(super) struct Group<'s, A: Actor> {
    symmetry: &'s dyn Symmetry<A>,
    elements: Vec<Element>,
}

impl<'s, A: CheckableActor> Group<'s, A> {
    pub(super) fn new(symmetry: &'s dyn Symmetry<A>) -> Self {
        let element =
            |places| Element { places, cores: FxHashMap::default(), sets: FxHashMap::default() };
        Group { symmetry, elements: symmetry.group().into_iter().map(element).collect() }
    }

    pub(super) fn order(&self) -> usize {
        self.elements.len()
    }

    pub(super) fn place(&self, element: usize, actor: usize) -> usize {
        self.elements[element].places[actor]
    }

    /// Returns the image of an actor's local configuration under a permutation. The image is a local configuration of
    /// the actor at the new place.
    pub(super) fn image(
        &mut self,
        universe: &mut Universe<A>,
        element: usize,
        actor: usize,
        local_state: &LocalConfiguration,
    ) -> LocalConfiguration {
        let Element { places, cores, sets } = &mut self.elements[element];
        let symmetry = self.symmetry;
        let core = *cores
            .entry((actor, local_state.core))
            .or_insert_with(|| universe.core_image(actor, local_state.core, places, symmetry));
        let mut sent = local_state.sent.clone();
        for (to, set) in local_state.sent.iter().enumerate() {
            let image = sets.entry(*set);
            sent[places[to]] = *image.or_insert_with(|| universe.set_image(*set, places, symmetry));
        }
        LocalConfiguration { core, sent }
    }
}

/// A permutation of actors, with the new place of each actor and the images of the actor's local configurations.
struct Way {
    places: Vec<usize>,
    images: Vec<Vec<LocalStateId>>,
}

/// All permutations of the group except the identity.
pub(super) struct Images(Vec<Way>);

impl Images {
    pub(super) fn new<A: CheckableActor>(group: Option<&Group<'_, A>>, actors: usize) -> Self {
        let Some(group) = group else { return Images(Vec::new()) };
        let way = |element| {
            let places = (0..actors).map(|actor| group.place(element, actor)).collect();
            Way { places, images: vec![Vec::new(); actors] }
        };
        Images((1..group.order()).map(way).collect())
    }

    /// Computes the images of all local configurations under all permutations. An image may itself be a new local
    /// configuration, so the function repeats the computation until all images are known.
    pub(super) fn complete<A: CheckableActor>(
        &mut self,
        universe: &mut Universe<A>,
        local_states: &mut LocalStates,
        group: &mut Group<'_, A>,
    ) {
        loop {
            let mut new = false;
            for (element, way) in (1..).zip(&mut self.0) {
                for (actor, images) in way.images.iter_mut().enumerate() {
                    for id in images.len()..local_states.len(actor) {
                        let local_state = local_states.get(actor, id as LocalStateId).clone();
                        let image = group.image(universe, element, actor, &local_state);
                        images.push(local_states.number(universe, way.places[actor], image));
                        new = true;
                    }
                }
            }
            if !new {
                return;
            }
        }
    }

    /// Returns the lowest image of a state, and the number of distinct images (the size of the state's orbit).
    pub(super) fn lowest<W: Word>(&self, layout: &Layout, word: W) -> (W, u64) {
        if self.0.is_empty() {
            return (word, 1);
        }
        let state = layout.state(word);
        let (mut lowest, mut same) = (word, 1);
        let mut image = state.clone();
        for way in &self.0 {
            way.apply(&state, &mut image);
            let other: W = layout.pack(&image);
            lowest = lowest.min(other);
            same += u64::from(other == word);
        }
        // Each image results from the same number of permutations (orbit-stabiliser theorem).
        (lowest, (self.0.len() as u64 + 1) / same)
    }

    /// Returns the lowest image of a state that is given as a list of ids, not as a machine word. The lowest list of
    /// ids and the lowest machine word may belong to different images.
    pub(super) fn lowest_state(&self, state: &[LocalStateId]) -> Vec<LocalStateId> {
        let mut lowest = state.to_vec();
        let mut image = state.to_vec();
        for way in &self.0 {
            way.apply(state, &mut image);
            if image < lowest {
                lowest.clone_from(&image);
            }
        }
        lowest
    }

    /// Returns the image of `state` under the permutation that maps `from` to `to`, or `None` if there is no such
    /// permutation.
    pub(super) fn along(&self, from: &State, to: &State, state: &State) -> Option<State> {
        if from == to {
            return Some(state.clone());
        }
        let mut image = from.clone();
        let way = self.0.iter().find(|way| {
            way.apply(from, &mut image);
            image == *to
        })?;
        way.apply(state, &mut image);
        Some(image)
    }
}

impl Way {
    fn apply(&self, state: &[LocalStateId], image: &mut [LocalStateId]) {
        for (actor, id) in state.iter().enumerate() {
            image[self.places[actor]] = self.images[actor][*id as usize];
        }
    }
}
