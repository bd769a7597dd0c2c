//! Turns a state of the model into a row of numbers, and a row into a state or into facts.

use std::hash::Hash;
use std::iter::repeat_n;
use std::sync::Arc;

use stateright::actor::{ActorModelState, Envelope, Network, RandomChoices, Timers};

use super::{Kind, Local, NO_MESSAGE, Same, Tables};
use crate::actors::property::{FactObserver, Part};
use crate::actors::{Checkable, History};
use crate::engine::observe::{FactsId, Monitor, NO_FACTS, Observer};

impl<A: Checkable, C, H: History> Tables<'_, A, C, H> {
    /// Returns the row of a state.
    pub(in super::super) fn row(&mut self, state: &ActorModelState<A, H>) -> Vec<u32> {
        let mut row = vec![0; self.width()];
        for (actor, own) in state.actor_states.iter().enumerate() {
            let local = Local {
                actor,
                state: Arc::clone(own),
                timers: state.timers_set[actor].iter().cloned().collect(),
                choices: state.random_choices[actor]
                    .map
                    .iter()
                    .map(|(k, v)| (k.clone(), v[..].into()))
                    .collect(),
                storage: state.actor_storages[actor].clone(),
                is_down: state.crashed[actor],
            };
            row[actor] = self.scale.number(&mut self.locals, local);
        }
        let all = envelopes(&state.network).map(|it| self.message(it.to_cloned_msg())).collect();
        let all = self.list(all);
        self.post(&mut row, all);
        row[self.history()] = self.scale.number(&mut self.histories, Same(state.history.clone()));
        row[self.history() + 1] = match &state.network {
            Network::UnorderedDuplicating(_, Some(last)) => self.message(last.clone()),
            _ => NO_MESSAGE,
        };
        row
    }

    /// Changes a state, whose row is `from`, into the state of the row `to`. Only the parts that differ are copied.
    pub(in super::super) fn change(
        &self,
        state: &mut ActorModelState<A, H>,
        from: &[u32],
        to: &[u32],
    ) {
        let (actors, history) = (self.actors(), self.history());
        for place in (0..self.width()).filter(|place| from[*place] != to[*place]) {
            let new = to[place] as usize;
            if place < actors {
                let local = &self.locals[new];
                state.actor_states[place] = Arc::clone(&local.state);
                state.timers_set[place] = Timers::new();
                local
                    .timers
                    .iter()
                    .for_each(|timer| _ = state.timers_set[place].set(timer.clone()));
                let choices = local.choices.iter().map(|(key, all)| (key.clone(), all.to_vec()));
                state.random_choices[place] = RandomChoices { map: choices.collect() };
                state.actor_storages[place].clone_from(&local.storage);
                state.crashed[place] = local.is_down;
            } else if place < history {
                self.change_mailbox(
                    &mut state.network,
                    &self.lists[from[place] as usize],
                    &self.lists[new],
                );
            } else if place == history {
                state.history.clone_from(&self.histories[new].0);
            } else if let Network::UnorderedDuplicating(_, last) = &mut state.network {
                *last = self.messages.get_index(new).cloned();
            }
        }
    }

    fn change_mailbox(&self, network: &mut Network<A::Msg>, from: &[u32], to: &[u32]) {
        // A channel's queue is rebuilt as a whole. Elsewhere, the messages that both mailboxes begin with stay.
        let same = from.iter().zip(to).take_while(|(one, two)| one == two).count();
        let same = if self.kind == Kind::Ordered { 0 } else { same };
        let [old, new] =
            [from, to].map(|list| list[same..].iter().map(|it| &self.messages[*it as usize]));
        match network {
            Network::UnorderedDuplicating(all, _) => {
                old.for_each(|envelope| _ = all.remove(envelope));
                all.extend(new.cloned());
            }
            Network::UnorderedNonDuplicating(all) => {
                for envelope in old {
                    match all.get_mut(envelope) {
                        Some(copies @ 2..) => *copies -= 1,
                        _ => _ = all.remove(envelope),
                    }
                }
                new.for_each(|envelope| *all.entry(envelope.clone()).or_default() += 1);
            }
            Network::Ordered(all) => {
                old.for_each(|it| _ = all.remove(&(it.src, it.dst)));
                new.for_each(|it| {
                    all.entry((it.src, it.dst)).or_default().push_back(it.msg.clone())
                });
            }
        }
    }

    /// Returns the facts of a state. `known` has the facts of the locals, lists and histories that were seen before.
    pub(in super::super) fn facts(
        &self,
        row: &[u32],
        watch: &mut Monitor<A, FactObserver<'_, A, H>>,
        known: &mut [Vec<Option<FactsId>>; 3],
    ) -> FactsId {
        let (actors, mut all) = (self.actors(), NO_FACTS);
        for place in (0..2 * actors).chain([self.history()]) {
            let table = if place == self.history() { 2 } else { place / actors };
            let (known, part) = (&mut known[table], row[place] as usize);
            known.resize(known.len().max(part + 1), None);
            let more = *known[part].get_or_insert_with(|| {
                let observer = watch.observer();
                let facts = match table {
                    0 => {
                        let Local { actor, state, timers, storage, is_down, .. } =
                            &self.locals[part];
                        let state = (!is_down).then_some(&**state);
                        let timers: Vec<_> = timers.iter().cloned().collect();
                        observer.core(*actor, state, storage.as_ref(), &timers)
                    }
                    1 => {
                        let all = self.lists[part].iter().map(|it| &self.messages[*it as usize]);
                        all.flat_map(|it| observer.message(it.src.into(), it.dst.into(), &it.msg))
                            .collect()
                    }
                    _ => observer.facts.of(Part::History(&self.histories[part].0)),
                };
                watch.number(facts)
            });
            all = watch.union(all, more);
        }
        all
    }
}

/// All messages of a network, each as often as it is there. The messages of an ordered channel keep their order.
pub(in super::super) fn envelopes<M: Eq + Hash>(
    network: &Network<M>,
) -> impl Iterator<Item = Envelope<&M>> {
    fn borrowed<M>(Envelope { src, dst, msg }: &Envelope<M>) -> Envelope<&M> {
        Envelope { src: *src, dst: *dst, msg }
    }
    let all: Vec<_> = match network {
        Network::UnorderedDuplicating(all, _) => all.iter().map(borrowed).collect(),
        Network::UnorderedNonDuplicating(all) => {
            all.iter().flat_map(|(it, copies)| repeat_n(borrowed(it), *copies)).collect()
        }
        Network::Ordered(all) => all
            .iter()
            .flat_map(|(&(src, dst), queue)| {
                queue.iter().map(move |msg| Envelope { src, dst, msg })
            })
            .collect(),
    };
    all.into_iter()
}
