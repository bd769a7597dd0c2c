//! Assigns small integers to the actors, messages and states of a system, and computes the steps of the actors.
//!
//! An actor's **core** is its local state, its timers, its storage, and whether the actor is down. The core of an actor
//! does not include the messages that the actor has sent. Cores are discovered during the search: a core gets its
//! number when a step first reaches it.
//!
//! A handler runs once for each pair of stimulus and local state, and the engine keeps the result. From the result of a
//! handler, [`Universe::outcomes`] derives what happens if the actor crashes within the step.

use std::borrow::Cow;
use std::hash::{BuildHasher, Hash};
use std::iter::successors;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Instant;

use rustc_hash::{FxBuildHasher, FxHashMap};
use stateright::actor::{Actor, Command, Id, Out};
use thiserror::Error;

use super::symmetry::Symmetry;
use super::weight::{ENTRY, Index, MOST_ALIKE, Scale};

/// An actor that the engine can explore. The engine must be able to compare and hash the actor's states and storages.
pub trait CheckableActor: Actor<State: Eq + Hash, Storage: Eq + Hash> {}

impl<A: Actor<State: Eq + Hash, Storage: Eq + Hash>> CheckableActor for A {}

/// The id of an actor's core. Each actor numbers its own cores from 0.
pub type CoreId = u32;

/// The id of a message together with its sender and its addressee.
pub type MessageId = u32;

pub type SetId = u32;

pub const NOTHING: SetId = 0;

/// True for the local states that are inside a boundary. A step that leads out of it does not happen.
pub type Within<A> = Arc<dyn Fn(Id, &<A as Actor>::State) -> bool + Send + Sync>;

/// Returns the storage after a save, given the storage before it. Without such a function, a save replaces the storage.
pub type Append<A> =
    fn(Option<&<A as Actor>::Storage>, &<A as Actor>::Storage) -> <A as Actor>::Storage;

/// The maximum number of actors. Decision diagrams store the number of an actor in a single byte, which limits the
/// number of actors.
pub const MOST_ACTORS: usize = 128;
const MOST_CORES: usize = 1 << 24;
/// The maximum number of distinct timers of one actor. The engine uses one bit of a 32-bit integer for each timer.
const MOST_TIMERS: usize = 32;

/// The input that causes one step of an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Stimulus {
    Recover,
    Hear(MessageId),
    /// The timer with this number fires.
    Fire(u32),
    Crash,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Outcome {
    pub core: CoreId,
    pub sent: SetId,
}

/// A core: the state of one actor without the messages that it has sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LocalState {
    /// The id of the local state, or `None` while the actor is down.
    state: Option<u32>,
    /// One bit for each timer, set while the timer is running.
    timers: u32,
    storage: Option<u32>,
    /// The storage as it was before the actor's last save, if the actor has saved anything since its start. The engine
    /// keeps the older storage only if a crash can undo the last save.
    replaced: Option<Option<u32>>,
    crashes: u8,
}

/// A command of an actor, with ids in place of the command's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    Save(u32),
    Send(MessageId),
    Set(u32),
    Cancel(u32),
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Reaction {
    state: u32,
    /// The handler's commands, in the order in which the machine performs them.
    effects: Box<[Effect]>,
}

struct Table<A: Actor> {
    states: Index<A::State>,
    timers: Index<A::Timer>,
    storages: Index<A::Storage>,
    /// The storage after a save, indexed by the storage before and by what is saved.
    appended: FxHashMap<(Option<u32>, u32), u32>,
    cores: Index<LocalState>,
    /// The results of handlers, indexed by stimulus and local state. The result of an actor's start is indexed by the
    /// actor's storage instead of a local state. `None` is a step that leaves the boundary.
    reactions: FxHashMap<(Stimulus, Option<u32>), Option<Reaction>>,
    alone: FxHashMap<CoreId, Box<[Outcome]>>,
    hears: FxHashMap<(CoreId, MessageId), Box<[Outcome]>>,
    inbox: Vec<MessageId>,
}

/// A closed system of actors, with everything that the search has discovered about it so far.
pub struct Universe<A: Actor> {
    actors: Vec<A>,
    faults: Faults,
    append: Option<Append<A>>,
    tables: Vec<Table<A>>,
    /// The sender, the addressee and the content of each message, and true for one that is [lost](Universe::lost).
    messages: Index<(usize, usize, A::Msg, bool)>,
    sets: Index<Box<[MessageId]>>,
    unions: FxHashMap<(SetId, SetId), SetId>,
    /// For the messages of each step: those to the first addressee, and the rest.
    splits: FxHashMap<SetId, (SetId, SetId)>,
    starts: Vec<Vec<Outcome>>,
    within: Option<Within<A>>,
    /// The memory that the tables take, and the most that they and a search may take.
    scale: Scale,
    most_bytes: usize,
    deadline: Option<Instant>,
    failure: Option<UniverseError>,
}

impl<A: CheckableActor> Universe<A> {
    pub fn new(actors: Vec<A>, faults: Faults) -> Result<Self, UniverseError> {
        Self::with_journals(actors, faults, None)
    }

    pub fn with_journals(
        actors: Vec<A>,
        faults: Faults,
        append: Option<Append<A>>,
    ) -> Result<Self, UniverseError> {
        if actors.len() > MOST_ACTORS {
            let (actor, most) = ("the system".to_owned(), MOST_ACTORS);
            return Err(UniverseError::TooMany { actor, what: "actors", most });
        }
        let mut universe = Universe {
            tables: actors.iter().map(|_| Table::new()).collect(),
            actors,
            faults,
            append,
            messages: Index::default(),
            sets: [Box::default()].into_iter().collect(),
            unions: FxHashMap::default(),
            splits: FxHashMap::default(),
            starts: Vec::new(),
            within: None,
            scale: Scale::default(),
            most_bytes: usize::MAX,
            deadline: None,
            failure: None,
        };
        for actor in 0..universe.actors.len() {
            let off =
                LocalState { state: None, timers: 0, storage: None, replaced: None, crashes: 0 };
            let starts = universe.start(actor, off);
            universe.starts.push(starts);
        }
        universe.healthy()?;
        Ok(universe)
    }

    /// Sets a boundary for later steps, and limits for the memory and the time of later searches on diagrams.
    pub fn bound(
        &mut self,
        within: Option<Within<A>>,
        most_bytes: usize,
        deadline: Option<Instant>,
    ) {
        (self.within, self.most_bytes, self.deadline) = (within, most_bytes, deadline);
    }

    /// True if a search may go on that takes this much memory of its own. Otherwise [`Universe::healthy`] says why not.
    pub fn has_room(&mut self, search: usize) -> bool {
        if self.scale.bytes + search > self.most_bytes {
            let cores = self.tables.iter().map(|table| table.cores.len()).enumerate();
            let (actor, cores) = cores.max_by_key(|(_, cores)| *cores).unwrap_or_default();
            self.fail::<()>(UniverseError::Full { actor, cores, messages: self.messages.len() });
        }
        if self.deadline.is_some_and(|it| Instant::now() >= it) {
            self.fail::<()>(UniverseError::Late);
        }
        if self.scale.is_crowded && self.most_bytes < usize::MAX {
            let (actor, what) = ("the system".to_owned(), "values with the same hash");
            self.fail::<()>(UniverseError::TooMany { actor, what, most: MOST_ALIKE });
        }
        self.failure.is_none()
    }

    pub fn most_bytes(&self) -> usize {
        self.most_bytes
    }

    pub fn bytes(&self) -> usize {
        self.scale.bytes
    }

    pub fn actors(&self) -> &[A] {
        &self.actors
    }

    /// The outcomes of an actor's start: the complete start, and each crash during the start.
    pub fn starts(&self, actor: usize) -> &[Outcome] {
        &self.starts[actor]
    }

    /// Replaces the initial state, so that each actor starts with the given core and the given sent messages. Later
    /// searches begin in this new initial state.
    pub fn begin_with(&mut self, state: impl Iterator<Item = Outcome>) {
        let mut start = |Outcome { core, sent }| {
            vec![Outcome { core, sent: self.sent(self.members(sent).to_vec()) }]
        };
        self.starts = state.map(&mut start).collect();
    }

    /// Returns a stand-in for a message that the network has lost. Observers see it as sent, and nobody can hear it.
    pub fn lost(&mut self, message: MessageId) -> MessageId {
        let (from, to, text) = self.message(message);
        let lost = (from, to, text.clone(), true);
        self.scale.number(&mut self.messages, lost)
    }

    fn is_lost(&self, message: MessageId) -> bool {
        self.messages[message as usize].3
    }

    /// Returns the sender, the addressee and the content of a message.
    pub fn message(&self, message: MessageId) -> (usize, usize, &A::Msg) {
        let (from, to, text, _) = &self.messages[message as usize];
        (*from, *to, text)
    }

    pub fn inbox(&self, to: usize) -> &[MessageId] {
        &self.tables[to].inbox
    }

    pub fn append(&self) -> Option<Append<A>> {
        self.append
    }

    pub fn machine(&self) -> DiskModel {
        self.faults.machine
    }

    pub fn crash_budget(&self) -> u8 {
        self.faults.total
    }

    pub fn crashes(&self, actor: usize, core: CoreId) -> u8 {
        self.tables[actor].cores[core as usize].crashes
    }

    /// Returns an error if the engine cannot check the actors, for example because an actor panicked. After an error,
    /// some steps may be missing, so callers must not use any result of the search.
    pub fn healthy(&self) -> Result<(), UniverseError> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Returns the local state and the storage in a core. The local state is `None` while the actor is down.
    pub fn view(&self, actor: usize, core: CoreId) -> (Option<&A::State>, Option<&A::Storage>) {
        let table = &self.tables[actor];
        let LocalState { state, storage, .. } = &table.cores[core as usize];
        let state = state.map(|state| &table.states[state as usize]);
        (state, storage.map(|storage| &table.storages[storage as usize]))
    }

    /// Returns the storage that a crash would restore, or `None` if a crash cannot undo the last save. The result
    /// `Some(None)` means that the restored storage is empty.
    pub fn replaced(&self, actor: usize, core: CoreId) -> Option<Option<&A::Storage>> {
        let table = &self.tables[actor];
        let older = table.cores[core as usize].replaced?;
        Some(older.map(|storage| &table.storages[storage as usize]))
    }

    pub fn timers(&self, actor: usize, core: CoreId) -> impl Iterator<Item = &A::Timer> {
        let table = &self.tables[actor];
        let set = table.cores[core as usize].timers;
        let timers = (0..).zip(&table.timers).filter(move |(number, _)| set & (1 << number) != 0);
        timers.map(|(_, timer)| timer)
    }

    pub fn members(&self, set: SetId) -> &[MessageId] {
        &self.sets[set as usize]
    }

    pub fn set(&mut self, mut messages: Vec<MessageId>) -> SetId {
        messages.sort_unstable();
        messages.dedup();
        self.scale.list(&mut self.sets, messages)
    }

    /// Splits the messages of a step by addressee, in the order of the addressees.
    pub fn by_addressee(&self, sent: SetId) -> impl Iterator<Item = (usize, SetId)> {
        let parts = successors(self.first_addressee(sent), |(_, rest)| self.first_addressee(*rest));
        parts.map(|(part, _)| (self.message(self.members(part)[0]).1, part))
    }

    /// Splits the messages of a step into those to the first addressee and the rest; `None` if there is no message.
    pub fn first_addressee(&self, sent: SetId) -> Option<(SetId, SetId)> {
        (sent != NOTHING).then(|| self.splits[&sent])
    }

    /// Returns the set of the messages that a step sends.
    pub fn sent(&mut self, mut messages: Vec<MessageId>) -> SetId {
        let all = self.set(messages.clone());
        let mut sent = all;
        while sent != NOTHING && !self.splits.contains_key(&sent) {
            let addressee = |message: &MessageId| self.message(*message).1;
            let first = messages.iter().map(addressee).min();
            let (part, rest) = messages.iter().partition(|it| Some(addressee(it)) == first);
            messages = rest;
            let split = (self.set(part), self.set(messages.clone()));
            self.splits.insert(sent, split);
            sent = split.1;
        }
        all
    }

    /// Returns the union of two sets, or `None` if no state has ever had that set.
    pub fn known_union(&self, one: SetId, two: SetId) -> Option<SetId> {
        if two == NOTHING {
            return Some(one);
        }
        self.unions.get(&(one.min(two), one.max(two))).copied().or_else(|| {
            let mut all = [one, two].map(|set| self.members(set)).concat();
            all.sort_unstable();
            all.dedup();
            self.sets.get_index_of(&*all).map(|set| set as SetId)
        })
    }

    pub fn union(&mut self, one: SetId, two: SetId) -> SetId {
        if one == two || two == NOTHING {
            return one;
        }
        if one == NOTHING {
            return two;
        }
        let key = (one.min(two), one.max(two));
        if let Some(known) = self.unions.get(&key) {
            return *known;
        }
        let all = [one, two].map(|set| self.members(set)).concat();
        let union = self.set(all);
        self.unions.insert(key, union);
        self.scale.bytes += ENTRY;
        union
    }

    /// Returns the outcomes of all steps that an actor can take without a message: timers, crashes and recovery.
    pub fn alone(&mut self, actor: usize, core: CoreId) -> &[Outcome] {
        if !self.tables[actor].alone.contains_key(&core) {
            let stimuli = self.own_stimuli(actor, core).into_iter();
            let outcomes = stimuli.flat_map(|stimulus| self.outcomes(actor, core, stimulus));
            let outcomes = steps(core, outcomes.collect());
            self.tables[actor].alone.insert(core, outcomes);
            self.scale.bytes += 2 * ENTRY;
        }
        self.tables[actor].alone.get(&core).map_or(&[], |outcomes| outcomes)
    }

    /// Returns the outcomes of delivering a message to its addressee.
    pub fn hear(&mut self, core: CoreId, message: MessageId) -> &[Outcome] {
        let actor = self.messages[message as usize].1;
        if !self.tables[actor].hears.contains_key(&(core, message)) {
            let outcomes = self.outcomes(actor, core, Stimulus::Hear(message));
            let outcomes = steps(core, outcomes);
            self.tables[actor].hears.insert((core, message), outcomes);
            self.scale.bytes += 2 * ENTRY;
        }
        self.tables[actor].hears.get(&(core, message)).map_or(&[], |outcomes| outcomes)
    }

    /// Like [`Universe::alone`], but `None` if the engine has not tried these steps yet.
    pub fn known_alone(&self, actor: usize, core: CoreId) -> Option<&[Outcome]> {
        self.tables[actor].alone.get(&core).map(|outcomes| &**outcomes)
    }

    /// Like [`Universe::hear`], but `None` if the engine has not tried this delivery yet.
    pub fn known_hear(&self, core: CoreId, message: MessageId) -> Option<&[Outcome]> {
        let actor = self.messages[message as usize].1;
        self.tables[actor].hears.get(&(core, message)).map(|outcomes| &**outcomes)
    }

    pub fn own_stimuli(&self, actor: usize, core: CoreId) -> Vec<Stimulus> {
        let core = &self.tables[actor].cores[core as usize];
        if core.state.is_none() {
            return vec![Stimulus::Recover];
        }
        let timers = (0..MOST_TIMERS as u32).filter(|t| core.timers & (1 << t) != 0);
        let crash = (core.crashes < self.faults.most(actor)).then_some(Stimulus::Crash);
        timers.map(Stimulus::Fire).chain(crash).collect()
    }

    /// Returns the possible outcomes of a stimulus. If the actor may crash, there is a separate outcome for a crash
    /// after each command of the step. The outcome of the complete step comes last.
    pub fn outcomes(&mut self, actor: usize, core: CoreId, stimulus: Stimulus) -> Vec<Outcome> {
        let mut before = self.tables[actor].cores[core as usize].clone();
        match (stimulus, before.state) {
            (Stimulus::Crash, _) => {
                let core = self.number(actor, self.crashed(&before));
                return core.map(|core| Outcome { core, sent: NOTHING }).into_iter().collect();
            }
            (Stimulus::Recover, None) => return self.start(actor, before),
            (Stimulus::Recover, Some(_)) | (_, None) => return Vec::new(),
            (Stimulus::Fire(timer), Some(_)) => before.timers &= !(1 << timer),
            (Stimulus::Hear(message), _) if self.is_lost(message) => return Vec::new(),
            (Stimulus::Hear(_), Some(_)) => {}
        }
        let reaction = self.react(actor, stimulus, before.state);
        reaction.map_or_else(Vec::new, |reaction| self.perform(actor, before, &reaction))
    }

    /// The numbers of the timers that a step starts or restarts. The step must have been taken.
    pub fn timers_started(&self, actor: usize, core: CoreId, stimulus: Stimulus) -> Vec<u32> {
        let table = &self.tables[actor];
        let LocalState { state, storage, .. } = table.cores[core as usize];
        let key = (stimulus, if stimulus == Stimulus::Recover { storage } else { state });
        let effects = table.reactions.get(&key).into_iter().flatten().flat_map(|it| &it.effects);
        effects
            .filter_map(|it| if let Effect::Set(timer) = it { Some(*timer) } else { None })
            .collect()
    }

    fn start(&mut self, actor: usize, before: LocalState) -> Vec<Outcome> {
        let reaction = self.react(actor, Stimulus::Recover, before.storage);
        reaction.map_or_else(Vec::new, |reaction| self.perform(actor, before, &reaction))
    }

    pub fn describe(&self, actor: usize, stimulus: Stimulus) -> Event<A> {
        match stimulus {
            Stimulus::Recover => Event::Recover,
            Stimulus::Crash => Event::Crash,
            Stimulus::Fire(timer) => Event::Fire(self.tables[actor].timers[timer as usize].clone()),
            Stimulus::Hear(message) => {
                let (from, _, text, _) = self.messages[message as usize].clone();
                Event::Hear(Id::from(from), text)
            }
        }
    }

    /// A hash that depends only on the content of the stimulus, not on the ids in this universe.
    pub fn fingerprint(&self, actor: usize, stimulus: Stimulus) -> u64 {
        match stimulus {
            Stimulus::Recover => 0,
            Stimulus::Crash => 1,
            Stimulus::Fire(timer) => {
                FxBuildHasher.hash_one(&self.tables[actor].timers[timer as usize])
            }
            Stimulus::Hear(message) => FxBuildHasher.hash_one(self.message(message)),
        }
    }

    fn perform(&mut self, actor: usize, mut core: LocalState, reaction: &Reaction) -> Vec<Outcome> {
        let may_crash = core.crashes < self.faults.most(actor) && !self.faults.at_once;
        let (mut after, mut sent) = (Vec::new(), Vec::new());
        for effect in &reaction.effects {
            match *effect {
                Effect::Save(storage) => {
                    if self.faults.machine == DiskModel::LosesLastSave && may_crash {
                        core.replaced = Some(core.storage);
                    }
                    core.storage = Some(self.saved(actor, core.storage, storage));
                }
                Effect::Send(message) => sent.push(message),
                Effect::Set(timer) => core.timers |= 1 << timer,
                Effect::Cancel(timer) => core.timers &= !(1 << timer),
            }
            if may_crash {
                let (down, sent) =
                    (self.number(actor, self.crashed(&core)), self.sent(sent.clone()));
                after.extend(down.map(|core| Outcome { core, sent }));
            }
        }
        core.state = Some(reaction.state);
        if self.faults.at_once {
            core.crashes = 0;
        }
        let (whole, sent) = (self.number(actor, core), self.sent(sent));
        after.extend(whole.map(|core| Outcome { core, sent }));
        after
    }

    fn saved(&mut self, actor: usize, before: Option<u32>, save: u32) -> u32 {
        let (Some(append), table) = (self.append, &mut self.tables[actor]) else { return save };
        *table.appended.entry((before, save)).or_insert_with(|| {
            let before = before.map(|before| &table.storages[before as usize]);
            let after = append(before, &table.storages[save as usize]);
            self.scale.number(&mut table.storages, after)
        })
    }

    fn crashed(&self, core: &LocalState) -> LocalState {
        let storage = match self.faults.machine {
            DiskModel::LosesLastSave => core.replaced.unwrap_or(core.storage),
            DiskModel::Sound | DiskModel::SendsFirst => core.storage,
        };
        let crashes = core.crashes + 1;
        LocalState { state: None, timers: 0, storage, replaced: None, crashes }
    }

    fn number(&mut self, actor: usize, core: LocalState) -> Option<CoreId> {
        let (number, new) = self.tables[actor].cores.insert_full(core);
        self.scale.bytes += if new { 2 * ENTRY } else { 0 };
        if new && number >= MOST_CORES {
            return self.fail_too_many(actor, "cores", MOST_CORES);
        }
        Some(number as CoreId)
    }
}

/// Removes duplicate outcomes, and outcomes that change nothing.
fn steps(core: CoreId, mut outcomes: Vec<Outcome>) -> Box<[Outcome]> {
    outcomes.retain(|outcome| *outcome != Outcome { core, sent: NOTHING });
    outcomes.sort_unstable();
    outcomes.dedup();
    outcomes.into()
}

pub enum Event<A: Actor> {
    Recover,
    Crash,
    Fire(A::Timer),
    Hear(Id, A::Msg),
}

impl<A: Actor> Table<A> {
    fn new() -> Self {
        Table {
            states: Index::default(),
            timers: Index::default(),
            storages: Index::default(),
            appended: FxHashMap::default(),
            cores: Index::default(),
            reactions: FxHashMap::default(),
            alone: FxHashMap::default(),
            hears: FxHashMap::default(),
            inbox: Vec::new(),
        }
    }
}

impl<A: CheckableActor> Universe<A> {
    /// Returns the result of a handler. The argument `to` is the id of the actor's local state or, when the actor
    /// starts, the id of its storage. The engine runs each handler twice, and reports an error if the handler panics or
    /// if the two results differ.
    fn react(&mut self, actor: usize, stimulus: Stimulus, to: Option<u32>) -> Option<Reaction> {
        if let Some(known) = self.tables[actor].reactions.get(&(stimulus, to)) {
            return known.clone();
        }
        if !self.has_room(0) {
            return None;
        }
        let once = || self.handle(actor, stimulus, to);
        let twice = || {
            let (one, two) = (once(), once());
            (self.within.as_ref().is_none_or(|within| within(actor.into(), &one.0)), one, two)
        };
        let Ok((is_inside, one, two)) = catch_unwind(AssertUnwindSafe(twice)) else {
            let error = |actor, input| UniverseError::Panicked { actor, input };
            return self.fail_on(actor, stimulus, error);
        };
        let [one, two] = [one, two].map(|(state, out)| self.intern(actor, state, out));
        if one != two {
            let error = |actor, input| UniverseError::NotDeterministic { actor, input };
            return self.fail_on(actor, stimulus, error);
        }
        let reaction = is_inside.then_some(one?);
        self.scale.bytes += 2 * ENTRY + reaction.as_ref().map_or(0, |it| size_of_val(&*it.effects));
        self.tables[actor].reactions.insert((stimulus, to), reaction.clone());
        reaction
    }

    fn handle(&self, actor: usize, stimulus: Stimulus, to: Option<u32>) -> (A::State, Out<A>) {
        let (node, table, id) = (&self.actors[actor], &self.tables[actor], Id::from(actor));
        let mut out = Out::new();
        let Some(event) = (stimulus != Stimulus::Recover).then(|| self.describe(actor, stimulus))
        else {
            let saved = to.map(|storage| table.storages[storage as usize].clone());
            return (node.on_start(id, &saved, &mut out), out);
        };
        let local = &table.states[to.unwrap_or_default() as usize];
        let mut state = Cow::Borrowed(local);
        match event {
            Event::Hear(from, text) => node.on_msg(id, &mut state, from, text, &mut out),
            Event::Fire(timer) => node.on_timeout(id, &mut state, &timer, &mut out),
            Event::Recover | Event::Crash => {}
        }
        (state.into_owned(), out)
    }

    fn intern(&mut self, actor: usize, state: A::State, out: Out<A>) -> Option<Reaction> {
        let state = self.scale.number(&mut self.tables[actor].states, state);
        let mut effects = Vec::new();
        for command in out {
            effects.push(match command {
                Command::Save(storage) => {
                    Effect::Save(self.scale.number(&mut self.tables[actor].storages, storage))
                }
                // A message to an actor that does not exist is lost.
                Command::Send(to, _) if usize::from(to) >= self.actors.len() => continue,
                Command::Send(to, text) => Effect::Send(self.send(actor, usize::from(to), text)),
                Command::SetTimer(timer, _) => Effect::Set(self.timer(actor, timer)?),
                Command::CancelTimer(timer) => Effect::Cancel(self.timer(actor, timer)?),
                Command::ChooseRandom(..) => {
                    return self.fail(UniverseError::Random(self.name(actor)));
                }
            });
        }
        if self.faults.at_once {
            // No crash cuts the step, so the order of its messages means nothing, and may differ from run to run.
            effects
                .sort_by_key(|effect| if let Effect::Send(it) = effect { Some(*it) } else { None });
        }
        // Sorts the commands into the order in which the machine performs them. The sort is stable, so commands of the
        // same kind keep their order.
        let sends_first = self.faults.machine == DiskModel::SendsFirst;
        effects.sort_by_key(|effect| match effect {
            Effect::Save(_) => u8::from(sends_first),
            Effect::Send(_) => u8::from(!sends_first),
            Effect::Set(_) | Effect::Cancel(_) => 2,
        });
        Some(Reaction { state, effects: effects.into() })
    }

    fn send(&mut self, from: usize, to: usize, text: A::Msg) -> MessageId {
        let known = self.messages.len();
        let message = self.scale.number(&mut self.messages, (from, to, text, false));
        if self.messages.len() > known {
            self.tables[to].inbox.push(message);
        }
        message
    }

    fn timer(&mut self, actor: usize, timer: A::Timer) -> Option<u32> {
        let number = self.tables[actor].timers.insert_full(timer).0;
        if number >= MOST_TIMERS {
            return self.fail_too_many(actor, "timers", MOST_TIMERS);
        }
        Some(number as u32)
    }

    fn name(&self, actor: usize) -> String {
        let name = self.actors[actor].name();
        if name.is_empty() { format!("actor {actor}") } else { name }
    }

    fn fail_too_many<T>(&mut self, actor: usize, what: &'static str, most: usize) -> Option<T> {
        let actor = self.name(actor);
        self.fail(UniverseError::TooMany { actor, what, most })
    }

    fn fail_on<T>(
        &mut self,
        actor: usize,
        stimulus: Stimulus,
        error: fn(String, String) -> UniverseError,
    ) -> Option<T> {
        let input = match self.describe(actor, stimulus) {
            Event::Recover | Event::Crash => "start".to_owned(),
            Event::Fire(timer) => format!("timer {timer:?}"),
            Event::Hear(from, text) => format!("message {text:?} from {from:?}"),
        };
        self.fail(error(self.name(actor), input))
    }

    fn fail<T>(&mut self, error: UniverseError) -> Option<T> {
        self.failure.get_or_insert(error);
        None
    }
}

impl<A: CheckableActor> Universe<A> {
    pub(super) fn core_image(
        &mut self,
        actor: usize,
        core: CoreId,
        places: &[usize],
        symmetry: &dyn Symmetry<A>,
    ) -> CoreId {
        let place = places[actor];
        let core = self.tables[actor].cores[core as usize].clone();
        let [from, to] = [actor, place];
        let state = core.state.map(|state| {
            let image = symmetry.state(&self.tables[from].states[state as usize], places);
            self.tables[to].states.insert_full(image).0 as u32
        });
        let mut stored = |storage: u32| {
            let image = symmetry.storage(&self.tables[from].storages[storage as usize], places);
            self.tables[to].storages.insert_full(image).0 as u32
        };
        let storage = core.storage.map(&mut stored);
        let replaced = core.replaced.map(|replaced| replaced.map(&mut stored));
        let mut timers = 0;
        for timer in (0..MOST_TIMERS as u32).filter(|timer| core.timers & (1 << timer) != 0) {
            let same = self.tables[from].timers[timer as usize].clone();
            timers |= self.timer(to, same).map_or(0, |timer| 1 << timer);
        }
        let image = LocalState { state, timers, storage, replaced, crashes: core.crashes };
        self.number(to, image).unwrap_or_default()
    }

    pub(super) fn set_image(
        &mut self,
        set: SetId,
        places: &[usize],
        symmetry: &dyn Symmetry<A>,
    ) -> SetId {
        let mut images = Vec::new();
        for message in self.members(set).to_vec() {
            let (from, to, text) = self.message(message);
            let (from, to, text) = (places[from], places[to], symmetry.message(text, places));
            images.push(self.send(from, to, text));
        }
        self.set(images)
    }
}

/// Which crashes may happen, and how the disk behaves in a crash.
///
/// A crash may happen before a step, after a step, or between any two commands of a step. A crash loses the actor's
/// volatile state, but not what the actor has saved and sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    pub crashes: Vec<u8>,
    pub total: u8,
    pub machine: DiskModel,
    /// True for crashes as Stateright has them: they happen between steps, any number of times, and `total` limits the
    /// actors that are down at once. Only the search on diagrams knows them.
    pub at_once: bool,
}

/// A model of how a machine and its disk behave. The model of the disk defines two things: in which order the machine
/// performs the commands of one step, and which saved data a crash loses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskModel {
    /// The machine saves first, then sends messages, then sets timers. With this model of the disk, no crash loses a
    /// save.
    #[default]
    Sound,
    /// The machine sends messages first, then saves, then sets timers.
    SendsFirst,
    /// Like [`DiskModel::Sound`], but a crash loses the last save.
    LosesLastSave,
}

impl Faults {
    pub const NONE: Faults =
        Faults { crashes: Vec::new(), total: 0, machine: DiskModel::Sound, at_once: false };

    pub fn most(&self, actor: usize) -> u8 {
        self.crashes.get(actor).copied().unwrap_or(0).min(self.total)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum UniverseError {
    #[error("the search reached the limit of time")]
    Late,
    #[error("{actor} is not deterministic: the same {input} led to two different outcomes")]
    NotDeterministic {
        actor: String,
        /// The input for which an actor's handler gave two different results.
        input: String,
    },
    #[error("{actor} panicked on {input}")]
    Panicked {
        actor: String,
        /// The input for which an actor's handler panicked.
        input: String,
    },
    /// The actor with this name makes random choices, which this engine does not explore.
    #[error("{0} makes a random choice, which the engine does not explore")]
    Random(String),
    #[error("{actor} has more than {most} {what}: bound the system more tightly")]
    TooMany {
        actor: String,
        /// The kind of item of which there are too many: actors, cores, timers or properties.
        what: &'static str,
        most: usize,
    },
    #[error(
        "a state takes {bits} bits, and words that hold states have {most}: bound the system more \
         tightly, or explore it on diagrams"
    )]
    TooWide {
        bits: u32,
        /// The number of bits that a machine word has.
        most: u32,
    },
    /// The search has used up its memory. `actor` has the most cores.
    #[error(
        "the memory limit is reached, with {cores} states of actor {actor} and {messages} messages"
    )]
    Full { actor: usize, cores: usize, messages: usize },
    /// The search found something, but could not trace the run back to the start.
    #[error("a run was found and lost again, which is a fault of the checking engine")]
    LostRun,
}
