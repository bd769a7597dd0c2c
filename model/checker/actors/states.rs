//! Visits the states of a user's model one by one, breadth first.
//!
//! One thread computes steps, which are looked up in tables. All threads judge the new states, because the model's
//! closures take most of the time. States are compared whole, not by fingerprints, and only `max_time` makes a result
//! depend on timing.

use std::any::Any;
use std::hash::BuildHasher;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::thread;
use std::time::{Duration, Instant};

use hashbrown::hash_table::{Entry, HashTable};
use indexmap::IndexSet;
use rustc_hash::{FxBuildHasher, FxHashMap};
use stateright::Expectation;
use stateright::actor::ActorModelState;
use synod_base::text::grouped;

use super::fairness::{DutyOf, States, duty, without_goal};
use super::property::{Condition, FactObserver};
use super::report::{End, Error, Finding, LATE, Report};
use super::run::{self, name, words};
use super::tables::{Action, Event, Stop, Tables};
use super::{ActorCheck, Checkable, History};
use crate::engine::observe::{FactsId, Monitor};

/// The number of new states after which they are judged.
const BATCH: usize = 1 << 14;
/// The least number of states for which a thread is worth starting.
const SHARE: usize = 256;

/// All states that were found, in the order of their distance from the start.
struct Rows {
    width: usize,
    rows: Vec<u32>,
    /// For each state, the state from which it was reached first.
    parents: Vec<u32>,
    numbers: HashTable<u32>,
    /// The expanded states of a duplicating network, one for all that differ only in the last message.
    delivered: HashTable<u32>,
}

impl Rows {
    fn len(&self) -> usize {
        self.parents.len()
    }

    fn get(&self, state: usize) -> &[u32] {
        &self.rows[state * self.width..][..self.width]
    }

    fn find(&self, row: &[u32]) -> Option<usize> {
        let found =
            self.numbers.find(FxBuildHasher.hash_one(row), |it| self.get(*it as usize) == row);
        found.map(|state| *state as usize)
    }

    /// Adds a state unless it is known. Returns the bytes of a new row.
    fn add(&mut self, row: &[u32], parent: usize) -> usize {
        let Rows { width, rows, parents, numbers, .. } = self;
        let get = |state: &u32| &rows[*state as usize * *width..][..*width];
        let entry = numbers.entry(
            FxBuildHasher.hash_one(row),
            |it| get(it) == row,
            |it| FxBuildHasher.hash_one(get(it)),
        );
        let Entry::Vacant(new) = entry else { return 0 };
        new.insert(parents.len() as u32);
        rows.extend_from_slice(row);
        parents.push(parent as u32);
        size_of_val(row)
    }

    /// False if an earlier state differs from this one only in the last message. Each delivery replaces that message,
    /// so both states have the same deliveries to the same states.
    fn has_new_deliveries(&mut self, state: usize) -> bool {
        let Rows { width, rows, delivered, .. } = self;
        let get = |state: &u32| &rows[*state as usize * *width..][..*width - 1];
        let (own, hash) = (state as u32, |state: &u32| FxBuildHasher.hash_one(get(state)));
        *delivered.entry(hash(&own), |it| get(it) == get(&own), hash).or_insert(own).get() == own
    }

    fn bytes(&self) -> usize {
        let tables = self.numbers.allocation_size() + self.delivered.allocation_size();
        size_of_val(&*self.rows) + size_of_val(&*self.parents) + tables
    }
}

/// What the search knows about one property.
struct Watched<'c, A: Checkable, H> {
    facts: Option<Monitor<A, FactObserver<'c, A, H>>>,
    known: [Vec<Option<FactsId>>; 3],
    /// The first state that violates an `Always` property, or satisfies a `Sometimes` property.
    found: Option<usize>,
    has_judged: bool,
    /// For an `Eventually` property, whether each state satisfies it.
    satisfied: Vec<bool>,
}

struct Search<'c, A: Checkable, C, H: History> {
    check: &'c ActorCheck<A, C, H>,
    tables: Tables<'c, A, C, H>,
    start: ActorModelState<A, H>,
    rows: Rows,
    /// For each judged state, whether it is within the model's boundary.
    inside: Vec<bool>,
    /// The number of states whose steps have been taken.
    expanded: usize,
    watched: Vec<Watched<'c, A, H>>,
    threads: usize,
    duties: IndexSet<DutyOf<A>, FxBuildHasher>,
    duty_of: FxHashMap<Event, u32>,
    deadline: Option<Instant>,
    /// The state that is being expanded or judged, for the report of a panic.
    at: usize,
}

pub(super) fn search<A: Checkable, C: Sync, H: History>(
    check: &ActorCheck<A, C, H>,
) -> Result<Report, Error> {
    let mut search = Search::new(check)?;
    let end = match catch_unwind(AssertUnwindSafe(|| search.explore())) {
        Ok(end) => end?,
        Err(panic) => return Err(Error::panicked(&*panic, search.steps_so_far())),
    };
    let states = search.inside.iter().filter(|inside| **inside).count() as u128;
    let findings = (0..check.properties.len()).map(|place| search.finding(place));
    let findings = findings.collect::<Result<_, _>>()?;
    Ok(Report::new(check, states, search.bytes(), end, findings))
}

impl<'c, A: Checkable, C: Sync, H: History> Search<'c, A, C, H> {
    fn new(check: &'c ActorCheck<A, C, H>) -> Result<Self, Error> {
        let (mut tables, start) =
            (Tables::new(&check.model, check.within.as_ref()), run::start(check)?);
        let mut rows = Rows {
            width: tables.width(),
            rows: Vec::new(),
            parents: Vec::new(),
            numbers: HashTable::new(),
            delivered: HashTable::new(),
        };
        rows.add(&tables.row(&start), 0);
        let watched = check.properties.iter().map(|property| Watched {
            facts: property.observer(None).map(Monitor::new),
            known: Default::default(),
            found: None,
            has_judged: false,
            satisfied: Vec::new(),
        });
        let (watched, inside) = (watched.collect(), Vec::new());
        let threads = thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let (duties, duty_of, deadline) =
            (IndexSet::default(), FxHashMap::default(), check.deadline());
        Ok(Search {
            check,
            tables,
            start,
            rows,
            inside,
            expanded: 0,
            watched,
            threads,
            duties,
            duty_of,
            deadline,
            at: 0,
        })
    }

    fn is_late(&self) -> bool {
        self.deadline.is_some_and(|it| Instant::now() >= it)
    }

    fn bytes(&self) -> usize {
        let facts = self.watched.iter().flat_map(|it| &it.facts).map(Monitor::bytes).sum::<usize>();
        self.rows.bytes() + self.tables.bytes() + facts + self.inside.len()
    }

    fn is_full(&self) -> bool {
        self.bytes() > self.check.most_bytes || self.rows.len() > i32::MAX as usize
    }

    fn explore(&mut self) -> Result<End, Error> {
        let (mut row, mut next) = (vec![0; self.rows.width], vec![0; self.rows.width]);
        let (mut depth, mut layer_end, mut told) = (0, 1, Instant::now());
        loop {
            self.judge();
            if let Some(end) = self.early_end(depth) {
                return Ok(end);
            }
            if told.elapsed() >= Duration::from_secs(1) {
                (self.check.progress)(self.inside.len() as u128);
                told = Instant::now();
            }
            if self.expanded == layer_end {
                (depth, layer_end) = (depth + 1, self.rows.len());
            }
            if depth == self.check.most_steps && self.inside[self.expanded..].contains(&true) {
                return Ok(End::Steps(depth));
            }
            while self.expanded < layer_end
                && self.rows.len() < self.inside.len() + BATCH
                && !self.is_full()
                && !self.is_late()
            {
                self.at = self.expanded;
                match self.expand(&mut row, &mut next) {
                    Err(Stop::Fickle) => {
                        return Err(Error::NotDeterministic { steps: self.steps_so_far() });
                    }
                    Err(Stop::Full) => break,
                    Ok(()) if self.tables.scale.is_crowded => return Err(Error::WeakHash),
                    Ok(()) => {}
                }
                self.expanded += 1;
            }
        }
    }

    /// Adds the successors of the current state, if it is within the boundary. The arguments are buffers for two rows.
    fn expand(&mut self, row: &mut [u32], next: &mut [u32]) -> Result<(), Stop> {
        if !self.inside[self.at] {
            return Ok(());
        }
        row.copy_from_slice(self.rows.get(self.at));
        let delivers = !self.tables.duplicates() || self.rows.has_new_deliveries(self.at);
        self.tables.room = self.tables.bytes() + self.check.most_bytes.saturating_sub(self.bytes());
        self.tables.steps(row, delivers, next, |_, next| self.rows.add(next, self.at))
    }

    fn early_end(&self, depth: usize) -> Option<End> {
        let mut each = self.check.properties.iter().zip(&self.watched);
        let failed = each
            .any(|(it, watched)| it.expectation == Expectation::Always && watched.found.is_some());
        if self.expanded == self.rows.len() {
            Some(End::Exhausted)
        } else if self.watched.iter().all(|it| it.found.is_some())
            || failed && self.check.stops_at_failure
        {
            Some(End::Decided)
        } else if self.is_full() {
            let ((actor, locals), messages, histories) = self.tables.sizes();
            let [depth, locals, messages, fullest, histories] =
                [depth, locals, messages, self.tables.fullest(), histories].map(grouped);
            Some(End::Memory(format!(
                "steps so far: {depth}; states of {}: {locals}; distinct messages: {messages}; messages that wait \
                 for one actor: {fullest}; histories: {histories}",
                name(&self.check.model, actor.into())
            )))
        } else {
            self.is_late().then_some(End::Time)
        }
    }

    /// Judges all states that are new.
    fn judge(&mut self) {
        self.tables.trying = None;
        let new = self.inside.len()..self.rows.len();
        let open: Vec<bool> = self.watched.iter().map(|it| it.found.is_none()).collect();
        let judge = Judge {
            check: self.check,
            tables: &self.tables,
            rows: &self.rows,
            start: &self.start,
            open: &open,
        };
        let answers =
            judge.in_parallel(new.clone(), self.threads).unwrap_or_else(|(state, panic)| {
                self.at = state;
                resume_unwind(panic)
            });
        for (state, answers) in new.zip(answers.chunks(1 + open.len())) {
            self.at = state;
            self.inside.push(answers[0]);
            let each = self.check.properties.iter().zip(&mut self.watched).zip(&answers[1..]);
            for ((property, watched), is_true) in each.filter(|((_, it), _)| it.found.is_none()) {
                let is_wanted = answers[0]
                    && watched.facts.as_mut().map_or(*is_true == property.wanted(), |watch| {
                        let facts =
                            self.tables.facts(self.rows.get(state), watch, &mut watched.known);
                        let judged = watch.judged(facts);
                        watched.has_judged |= judged.is_something();
                        judged.is_found()
                    });
                match property.expectation {
                    Expectation::Eventually => watched.satisfied.push(is_wanted),
                    _ => watched.found = is_wanted.then_some(state),
                }
            }
        }
    }

    /// The steps from an expanded state to states within the boundary.
    fn successors(&mut self, state: usize) -> Vec<(Event, usize)> {
        let (mut all, mut next) = (Vec::new(), vec![0; self.rows.width]);
        // These steps are in the tables, so the tables need not grow. A state at a limit may have more steps.
        self.tables.room = self.tables.bytes();
        let _ = self.tables.steps(self.rows.get(state), true, &mut next, |event, next| {
            all.extend(self.rows.find(next).map(|next| (event, next)));
            0
        });
        all.retain(|(_, next)| self.inside.get(*next) != Some(&false));
        all
    }

    /// The actions that lead from the start to a state.
    fn actions(&mut self, mut state: usize) -> Vec<Action<A>> {
        let mut actions = Vec::new();
        while state != 0 {
            let before = self.rows.parents[state] as usize;
            let step = self.successors(before).into_iter().find(|(_, next)| *next == state);
            actions.extend(step.map(|(event, _)| self.tables.action(event)));
            state = before;
        }
        actions.reverse();
        actions
    }

    /// The run to the state that is being looked at, and the step that is being tried there.
    fn steps_so_far(&mut self) -> Vec<String> {
        let last = self.tables.trying.map(|event| self.tables.action(event));
        let actions = self.actions(self.at);
        actions.into_iter().chain(last).map(|action| words(&self.check.model, &action)).collect()
    }

    fn finding(&mut self, place: usize) -> Result<Finding, Error> {
        let Watched { found, has_judged, ref facts, .. } = self.watched[place];
        let actions = if self.check.properties[place].expectation == Expectation::Eventually {
            match self.without_goal(place) {
                Ok(actions) => actions,
                Err(finding) => return Ok(finding),
            }
        } else if let Some(state) = found {
            self.actions(state)
        } else {
            return Ok(Finding::None { has_judged: has_judged || facts.is_none() });
        };
        let run = run::confirm(self.check, place, &actions)?;
        run.map(Finding::Run).ok_or_else(|| run::not_repeated(self.check, &actions))
    }

    /// The number of the duty that an event does, or 0.
    fn duty(&mut self, event: Event) -> u32 {
        *self.duty_of.entry(event).or_insert_with(|| {
            duty::<A>(self.tables.action(event))
                .map_or(0, |it| self.duties.insert_full(it).0 as u32 + 1)
        })
    }

    /// Returns a run that never satisfies an `Eventually` property, or else what is known.
    fn without_goal(&mut self, place: usize) -> Result<Vec<Action<A>>, Finding> {
        let satisfied = std::mem::take(&mut self.watched[place].satisfied);
        // A search that has used up its time still gets a small graph.
        self.deadline = self.deadline.map(|it| it.max(Instant::now() + self.check.most_time / 8));
        let steps = without_goal(self, &satisfied).map_err(Finding::Unknown)?;
        let (mut actions, mut state) = (Vec::new(), 0);
        for (duty, after) in steps.ok_or(Finding::Always)? {
            let mut all = self.successors(state).into_iter();
            let step = all.find(|(event, next)| *next == after && self.duty(*event) == duty);
            actions.extend(step.map(|(event, _)| self.tables.action(event)));
            state = after;
        }
        Ok(actions)
    }
}

impl<A: Checkable, C: Sync, H: History> States for Search<'_, A, C, H> {
    fn steps(&mut self, state: usize) -> Option<Vec<(u32, usize)>> {
        let all = (state < self.expanded).then(|| self.successors(state))?;
        Some(all.into_iter().map(|(event, after)| (self.duty(event), after)).collect())
    }

    fn limit(&self, bytes: usize) -> Option<&'static str> {
        if self.is_late() {
            return Some(LATE);
        }
        // A search that has filled its memory still gets a small graph, which has the shortest runs.
        let room =
            self.check.most_bytes.saturating_sub(self.bytes()).max(self.check.most_bytes / 8);
        (bytes > room).then_some("the search for a cycle reached the memory limit")
    }
}

/// Evaluates the model's closures, on any thread.
struct Judge<'s, A: Checkable, C, H: History> {
    check: &'s ActorCheck<A, C, H>,
    tables: &'s Tables<'s, A, C, H>,
    rows: &'s Rows,
    start: &'s ActorModelState<A, H>,
    /// Which properties are still undecided.
    open: &'s [bool],
}

/// For each state, whether it is within the boundary, and then the value of each closure; or the state of a panic.
type Answers = Result<Vec<bool>, (usize, Box<dyn Any + Send>)>;

impl<A: Checkable, C: Sync, H: History> Judge<'_, A, C, H> {
    fn in_parallel(&self, states: Range<usize>, threads: usize) -> Answers {
        let share = states.len().div_ceil(threads).max(SHARE);
        let from = |first: usize| self.answers(first..states.end.min(first + share));
        thread::scope(|scope| {
            let start =
                |first| (first, thread::Builder::new().spawn_scoped(scope, move || from(first)));
            let others: Vec<_> = states.clone().step_by(share).skip(1).map(start).collect();
            let mut all = from(states.start)?;
            for (first, other) in others {
                all.extend(match other {
                    Ok(other) => other.join().map_err(|panic| (first, panic))??,
                    Err(_) => from(first)?,
                });
            }
            Ok(all)
        })
    }

    fn answers(&self, states: Range<usize>) -> Answers {
        let model = &self.check.model;
        let (mut state, mut now, mut answers) = (self.start.clone(), 0, Vec::new());
        let judged = catch_unwind(AssertUnwindSafe(|| {
            for next in states {
                self.tables.change(&mut state, self.rows.get(now), self.rows.get(next));
                now = next;
                let inside = (model.within_boundary)(&model.cfg, &state);
                answers.push(inside);
                answers.extend(self.check.properties.iter().zip(self.open).map(|(it, open)| {
                    matches!(it.condition, Condition::Closure(holds) if inside && *open && holds(model, &state))
                }));
            }
        }));
        judged.map(|()| answers).map_err(|panic| (now, panic))
    }
}
