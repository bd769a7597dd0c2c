//! The parts of a model's states as numbers, and the steps between them.
//!
//! A state is a row of numbers: each actor's local configuration, each actor's mailbox, a mailbox for addressees that
//! do not exist, the history, and the message that a duplicating network delivered last. The steps are exactly those of
//! Stateright's `ActorModel`. A handler runs twice for each pair of local configuration and event, and never again.

mod rows;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use rustc_hash::FxHashMap;
use stateright::actor::{
    Actor, ActorModel, ActorModelAction, Command, Envelope, Id, LossyNetwork, Network, Out,
    is_no_op, is_no_op_with_timer,
};

pub(super) use self::rows::envelopes;
use super::{Checkable, History};
use crate::engine::universe::Within;
use crate::engine::weight::{ENTRY, Index, Scale};

pub(super) type Action<A> =
    ActorModelAction<<A as Actor>::Msg, <A as Actor>::Timer, <A as Actor>::Random>;

const NO_MESSAGE: u32 = u32::MAX;

/// What makes a step happen, with numbers in place of the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Event {
    Drop(u32),
    Deliver(u32),
    /// One of the events that a local configuration causes by itself: a timer, a choice, a crash or a recovery.
    Own {
        local: u32,
        place: u32,
    },
}

/// Why the steps from a state are not all known.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// Two runs of a handler gave different results.
    Fickle,
    Full,
}

/// A value that is compared by `PartialEq`, which is all that Stateright asks of states.
#[derive(Debug, Hash, PartialEq)]
struct Same<T>(T);

impl<T: PartialEq> Eq for Same<T> {}

/// Everything that a state holds about one actor.
struct Local<A: Actor> {
    actor: usize,
    state: Arc<A::State>,
    timers: BTreeSet<A::Timer>,
    /// Each step copies this map, so the alternatives are shared.
    choices: BTreeMap<String, Arc<[A::Random]>>,
    storage: Option<A::Storage>,
    is_down: bool,
}

impl<A: Checkable> Local<A> {
    fn key(&self) -> impl Debug + Hash + PartialEq {
        (self.actor, &self.state, &self.timers, &self.choices, &self.storage, self.is_down)
    }

    /// The number of this configuration's own events. The last one is its crash, or else its recovery.
    fn events(&self) -> usize {
        self.timers.len() + self.choices.values().map(|all| all.len()).sum::<usize>() + 1
    }

    fn event(&self, mut place: usize) -> Action<A> {
        let actor = Id::from(self.actor);
        if let Some(timer) = self.timers.iter().nth(place) {
            return Action::<A>::Timeout(actor, timer.clone());
        }
        place -= self.timers.len();
        for (key, all) in &self.choices {
            if let Some(random) = all.get(place).cloned() {
                return Action::<A>::SelectRandom { actor, key: key.clone(), random };
            }
            place -= all.len();
        }
        if self.is_down { Action::<A>::Recover(actor) } else { Action::<A>::Crash(actor) }
    }
}

impl<A: Checkable> PartialEq for Local<A> {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl<A: Checkable> Eq for Local<A> {}

impl<A: Checkable> Debug for Local<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.key().fmt(f)
    }
}

impl<A: Checkable> Hash for Local<A> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.key().hash(hasher);
    }
}

/// What an actor does in a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Reaction {
    local: u32,
    /// The list of the messages that it sends.
    sends: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Duplicating,
    Once,
    Ordered,
}

pub(super) struct Tables<'m, A: Checkable, C, H: History> {
    model: &'m ActorModel<A, C, H>,
    within: Option<&'m Within<A>>,
    kind: Kind,
    locals: Index<Local<A>>,
    messages: Index<Envelope<A::Msg>>,
    /// Lists of messages. A mailbox is sorted by message or, in an ordered network, stably by channel.
    lists: Index<Box<[u32]>>,
    histories: Index<Same<H>>,
    /// `None` if the event is no step: it changes nothing, or leaves the boundary.
    reactions: FxHashMap<(u32, Event), Option<Reaction>>,
    /// The messages of a step, as a list for each mailbox.
    parcels: FxHashMap<u32, Box<[(usize, u32)]>>,
    added: FxHashMap<(u32, u32), u32>,
    removed: FxHashMap<(u32, u32), u32>,
    /// The history after a message has come in (true) or has gone out.
    recorded: FxHashMap<(u32, u32, bool), u32>,
    pub(super) scale: Scale,
    /// The bytes that the tables may take. [`Tables::steps`] stops there.
    pub(super) room: usize,
    /// The event that is being tried, for the report of a panic.
    pub(super) trying: Option<Event>,
}

impl<'m, A: Checkable, C, H: History> Tables<'m, A, C, H> {
    pub(super) fn new(model: &'m ActorModel<A, C, H>, within: Option<&'m Within<A>>) -> Self {
        let kind = match model.init_network {
            Network::UnorderedDuplicating(..) => Kind::Duplicating,
            Network::UnorderedNonDuplicating(_) => Kind::Once,
            Network::Ordered(_) => Kind::Ordered,
        };
        Tables {
            model,
            within,
            kind,
            locals: Index::default(),
            messages: Index::default(),
            lists: [Box::default()].into_iter().collect(),
            histories: Index::default(),
            reactions: FxHashMap::default(),
            parcels: FxHashMap::default(),
            added: FxHashMap::default(),
            removed: FxHashMap::default(),
            recorded: FxHashMap::default(),
            scale: Scale::default(),
            room: usize::MAX,
            trying: None,
        }
    }

    fn actors(&self) -> usize {
        self.model.actors.len()
    }

    /// The place in a row of the mailbox of a message.
    fn mailbox_of(&self, message: u32) -> usize {
        self.actors() + usize::from(self.messages[message as usize].dst).min(self.actors())
    }

    /// The place in a row of the history. The last message follows it.
    fn history(&self) -> usize {
        2 * self.actors() + 1
    }

    pub(super) fn duplicates(&self) -> bool {
        self.kind == Kind::Duplicating
    }

    pub(super) fn width(&self) -> usize {
        self.history() + 2
    }

    pub(super) fn bytes(&self) -> usize {
        let steps = self.reactions.len() + self.added.len() + self.removed.len();
        self.scale.bytes + (steps + 2 * self.parcels.len() + self.recorded.len()) * ENTRY
    }

    /// The actor with the most local configurations, with their number; and the numbers of messages and histories.
    pub(super) fn sizes(&self) -> ((usize, usize), usize, usize) {
        let mut locals = vec![0; self.actors()];
        self.locals.iter().for_each(|local| locals[local.actor] += 1);
        let most = locals.into_iter().enumerate().max_by_key(|(_, locals)| *locals);
        (most.unwrap_or_default(), self.messages.len(), self.histories.len())
    }

    /// The most messages that have waited for one actor.
    pub(super) fn fullest(&self) -> usize {
        self.added.values().map(|list| self.lists[*list as usize].len()).max().unwrap_or(0)
    }

    fn message(&mut self, envelope: Envelope<A::Msg>) -> u32 {
        self.scale.number(&mut self.messages, envelope)
    }

    fn list(&mut self, messages: Vec<u32>) -> u32 {
        self.scale.list(&mut self.lists, messages)
    }

    pub(super) fn action(&self, event: Event) -> Action<A> {
        match event {
            Event::Drop(message) => Action::<A>::Drop(self.messages[message as usize].clone()),
            Event::Deliver(message) => {
                let Envelope { src, dst, msg } = self.messages[message as usize].clone();
                Action::<A>::Deliver { src, dst, msg }
            }
            Event::Own { local, place } => self.locals[local as usize].event(place as usize),
        }
    }

    /// Calls `each` with every step from a state, and the state after it. `each` returns the bytes that it has used.
    /// `next` is a buffer for that state. Deliveries are left out unless `delivers` is true.
    pub(super) fn steps(
        &mut self,
        row: &[u32],
        delivers: bool,
        next: &mut [u32],
        mut each: impl FnMut(Event, &[u32]) -> usize,
    ) -> Result<(), Stop> {
        let mut each = |tables: &mut Self, event, next: &[u32]| {
            tables.room = tables.room.saturating_sub(each(event, next));
            if tables.bytes() > tables.room { Err(Stop::Full) } else { Ok(()) }
        };
        let actors = self.actors();
        let loses = self.model.lossy_network == LossyNetwork::Yes;
        for mailbox in (actors..=2 * actors).filter(|_| delivers || loses) {
            let mut before = None;
            for place in 0..self.lists[row[mailbox] as usize].len() {
                let message = self.lists[row[mailbox] as usize][place];
                // Only the first of equal messages, or of the messages of an ordered channel, is offered.
                if before.replace(self.rank(message)) == Some(self.rank(message)) {
                    continue;
                }
                if loses {
                    next.copy_from_slice(row);
                    next[mailbox] = self.remove(row[mailbox], place);
                    each(self, Event::Drop(message), next)?;
                }
                let (actor, event) = (mailbox - actors, Event::Deliver(message));
                if delivers
                    && actor < actors
                    && let Some(reaction) = self.react(row[actor], event)?
                {
                    next.copy_from_slice(row);
                    match self.kind {
                        Kind::Duplicating => next[self.history() + 1] = message,
                        _ => next[mailbox] = self.remove(row[mailbox], place),
                    }
                    self.record(next, message, true)?;
                    self.perform(next, actor, reaction)?;
                    each(self, event, next)?;
                }
            }
        }
        let down = row[..actors].iter().filter(|it| self.locals[**it as usize].is_down).count();
        for (actor, local) in row[..actors].iter().copied().enumerate() {
            let own = &self.locals[local as usize];
            let may_not_crash = !own.is_down && down >= self.model.max_crashes;
            for place in 0..(own.events() - usize::from(may_not_crash)) as u32 {
                let event = Event::Own { local, place };
                if let Some(reaction) = self.react(local, event)? {
                    next.copy_from_slice(row);
                    self.perform(next, actor, reaction)?;
                    each(self, event, next)?;
                }
            }
        }
        self.trying = None;
        Ok(())
    }

    /// The key by which a mailbox is sorted.
    fn rank(&self, message: u32) -> (usize, usize) {
        if self.kind != Kind::Ordered {
            return (message as usize, 0);
        }
        let Envelope { src, dst, .. } = self.messages[message as usize];
        (src.into(), dst.into())
    }

    fn remove(&mut self, mailbox: u32, place: usize) -> u32 {
        if let Some(known) = self.removed.get(&(mailbox, place as u32)) {
            return *known;
        }
        let mut rest = self.lists[mailbox as usize].to_vec();
        rest.remove(place);
        let rest = self.list(rest);
        self.removed.insert((mailbox, place as u32), rest);
        rest
    }

    fn perform(
        &mut self,
        row: &mut [u32],
        actor: usize,
        Reaction { local, sends }: Reaction,
    ) -> Result<(), Stop> {
        row[actor] = local;
        for place in 0..self.lists[sends as usize].len() {
            self.record(row, self.lists[sends as usize][place], false)?;
        }
        self.post(row, sends);
        Ok(())
    }

    /// Puts a list of messages into their mailboxes.
    fn post(&mut self, row: &mut [u32], sends: u32) {
        if !self.parcels.contains_key(&sends) {
            let mut parcels = BTreeMap::<usize, Vec<u32>>::new();
            for message in &self.lists[sends as usize] {
                parcels.entry(self.mailbox_of(*message)).or_default().push(*message);
            }
            let parcels = parcels.into_iter().map(|(to, parcel)| (to, self.list(parcel))).collect();
            self.parcels.insert(sends, parcels);
        }
        for place in 0..self.parcels[&sends].len() {
            let (mailbox, parcel) = self.parcels[&sends][place];
            row[mailbox] = self.add(row[mailbox], parcel);
        }
    }

    fn add(&mut self, mailbox: u32, parcel: u32) -> u32 {
        if let Some(known) = self.added.get(&(mailbox, parcel)) {
            return *known;
        }
        let [there, new] = [mailbox, parcel].map(|list| &*self.lists[list as usize]);
        if self.duplicates() && new.iter().all(|message| there.binary_search(message).is_ok()) {
            return mailbox;
        }
        let mut all = [there, new].concat();
        all.sort_by_key(|message| self.rank(*message));
        if self.kind == Kind::Duplicating {
            all.dedup();
        }
        let all = self.list(all);
        self.added.insert((mailbox, parcel), all);
        all
    }

    fn record(&mut self, row: &mut [u32], message: u32, comes_in: bool) -> Result<(), Stop> {
        if size_of::<H>() == 0 {
            return Ok(());
        }
        let history = &mut row[self.history()];
        let key = (*history, message, comes_in);
        if let Some(known) = self.recorded.get(&key) {
            *history = *known;
            return Ok(());
        }
        let model = self.model;
        let record = if comes_in { model.record_msg_in } else { model.record_msg_out };
        let Envelope { src, dst, ref msg } = self.messages[message as usize];
        let once =
            || record(&model.cfg, &self.histories[*history as usize].0, Envelope { src, dst, msg });
        let after = once();
        if after != once() {
            return Err(Stop::Fickle);
        }
        *history =
            after.map_or(*history, |after| self.scale.number(&mut self.histories, Same(after)));
        self.recorded.insert(key, *history);
        Ok(())
    }

    fn react(&mut self, local: u32, event: Event) -> Result<Option<Reaction>, Stop> {
        self.trying = Some(event);
        if let Some(known) = self.reactions.get(&(local, event)) {
            return Ok(*known);
        }
        let reaction = self.handle(local, event);
        if reaction != self.handle(local, event) {
            return Err(Stop::Fickle);
        }
        self.reactions.insert((local, event), reaction);
        Ok(reaction)
    }

    fn handle(&mut self, local: u32, event: Event) -> Option<Reaction> {
        let before = &self.locals[local as usize];
        let Local { actor, mut is_down, .. } = *before;
        let (mut timers, mut choices) = (before.timers.clone(), before.choices.clone());
        let mut storage = before.storage.clone();
        let (node, id) = (&self.model.actors[actor], Id::from(actor));
        let (mut state, mut out) = (Cow::Borrowed(&*before.state), Out::new());
        match self.action(event) {
            Action::<A>::Deliver { src, msg, .. } if !is_down => {
                node.on_msg(id, &mut state, src, msg, &mut out);
                if is_no_op(&state, &out) && self.kind != Kind::Ordered {
                    return None;
                }
            }
            Action::<A>::Timeout(_, timer) => {
                node.on_timeout(id, &mut state, &timer, &mut out);
                if is_no_op_with_timer(&state, &out, &timer) {
                    return None;
                }
                timers.remove(&timer);
            }
            Action::<A>::SelectRandom { key, random, .. } => {
                node.on_random(id, &mut state, &random, &mut out);
                choices.remove(&key);
            }
            Action::<A>::Crash(_) => {
                (timers, choices, is_down) = (BTreeSet::new(), BTreeMap::new(), true)
            }
            Action::<A>::Recover(_) => {
                (state, is_down) = (Cow::Owned(node.on_start(id, &storage, &mut out)), false);
            }
            Action::<A>::Deliver { .. } | Action::<A>::Drop(_) => return None,
        }
        let state = match state {
            Cow::Borrowed(_) => Arc::clone(&before.state),
            Cow::Owned(state) => Arc::new(state),
        };
        if self.within.is_some_and(|within| !within(id, &state)) {
            return None;
        }
        let mut sends = Vec::new();
        for command in out {
            match command {
                Command::Send(dst, msg) => sends.push(self.message(Envelope { src: id, dst, msg })),
                Command::SetTimer(timer, _) => _ = timers.insert(timer),
                Command::CancelTimer(timer) => _ = timers.remove(&timer),
                Command::ChooseRandom(key, all) if all.is_empty() => _ = choices.remove(&key),
                Command::ChooseRandom(key, all) => _ = choices.insert(key, all.into()),
                Command::Save(saved) => storage = Some(saved),
            }
        }
        if size_of::<H>() == 0 {
            // Only a history sees the order of messages to different addressees, which a hash set may shuffle.
            sends.sort_by_key(|message| self.rank(*message));
        }
        let local = Local { actor, state, timers, choices, storage, is_down };
        Some(Reaction {
            local: self.scale.number(&mut self.locals, local),
            sends: self.list(sends),
        })
    }
}
