//! Chooses the steps of the living cluster: timers run as long as a member's do, and a message takes a few milliseconds.
//!
//! A member is a leader and an acceptor, which are killed, paused and cut off together.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexSet;
use rustc_hash::{FxBuildHasher, FxHashMap};
use synod_checker::engine::run::{LocalConfiguration, RunStep};
use synod_checker::engine::universe::{CoreId, Event, MessageId, Outcome, Stimulus};
use synod_paxos::{Timer, Timing};

use super::{Act, Flight, Time};
use crate::explorer::position::Position;

const MEMBERS: usize = 3;
/// The leaders come first, then the acceptors.
const CLIENT: usize = 2 * MEMBERS;

/// The time of a message. Two of them are shorter than a leader waits before it sends again.
const DELAY: std::ops::Range<Time> = 6000..8000;

/// A time, and a number that keeps equal times in order.
type Due = (Time, u64);

#[derive(Clone, Copy)]
enum Input {
    Act(Act),
    Step(usize, Stimulus),
}

pub(super) struct World {
    pub at: Position,
    pub now: Time,
    inputs: BTreeMap<Due, Input>,
    scheduled: u64,
    /// For each running timer of an actor, when it was started and when it runs out.
    timers: BTreeMap<(usize, u32), (Time, Due)>,
    /// For each paused member, what waits for it.
    paused: BTreeMap<usize, Vec<(usize, Stimulus)>>,
    cuts: BTreeSet<(usize, usize)>,
    /// The number of commands that wait until the client is idle.
    commands: usize,
    random: fastrand::Rng,
    /// The states of the run, from its start.
    path: IndexSet<Vec<LocalConfiguration>, FxBuildHasher>,
    outcomes: FxHashMap<(usize, CoreId, Stimulus), Option<Outcome>>,
}

fn member(actor: usize) -> Option<usize> {
    (actor < CLIENT).then_some(actor % MEMBERS)
}

fn link(one: usize, other: usize) -> (usize, usize) {
    (one.min(other), one.max(other))
}

impl World {
    pub fn new(at: Position, acts: &[(Time, Act)]) -> Self {
        let mut world = World {
            path: IndexSet::from_iter([at.state.clone()]),
            at,
            now: 0,
            inputs: BTreeMap::new(),
            scheduled: 0,
            timers: BTreeMap::new(),
            paused: BTreeMap::new(),
            cuts: BTreeSet::new(),
            commands: 0,
            random: fastrand::Rng::with_seed(1),
            outcomes: FxHashMap::default(),
        };
        for (actor, own) in world.at.state.clone().into_iter().enumerate() {
            let sent = own.sent.iter().flat_map(|it| world.at.universe.members(*it));
            world.send(sent.copied().collect(), Time::MAX, &mut Vec::new());
            world.running(actor).into_iter().for_each(|it| world.start_timer(actor, it));
        }
        acts.iter().for_each(|(time, act)| _ = world.schedule(*time, Input::Act(*act)));
        world
    }

    pub fn next_time(&self) -> Option<Time> {
        self.inputs.first_key_value().map(|((time, _), _)| *time)
    }

    pub fn elections(&self) -> Vec<Option<(Time, Time)>> {
        let of = |leader| {
            let (since, (until, _)) =
                self.timers.get(&(leader, self.number(leader, Timer::Election)?))?;
            Some((*since, *until))
        };
        (0..MEMBERS).map(of).collect()
    }

    /// Handles the next input, and notes the messages that are still on their way at `from`. Returns true if the run has
    /// come to a new state.
    pub fn step(&mut self, from: Time, flights: &mut Vec<Flight>) -> bool {
        let Some(((time, _), input)) = self.inputs.pop_first() else { return false };
        self.now = time;
        let is_new = match input {
            Input::Step(actor, stimulus) => self.take(actor, stimulus, from, flights),
            Input::Act(act) => {
                self.obey(act);
                false
            }
        };
        let idle =
            self.number(CLIENT, Timer::Idle).filter(|it| !self.timers.contains_key(&(CLIENT, *it)));
        if let Some(idle) = idle.filter(|_| self.commands > 0) {
            self.commands -= 1;
            self.set(CLIENT, idle, 0);
        }
        is_new
    }

    fn obey(&mut self, act: Act) {
        let roles = |member: usize| {
            (member < MEMBERS).then(|| [member, member + MEMBERS]).into_iter().flatten()
        };
        match act {
            Act::Send => self.commands += 1,
            Act::Kill(member) => {
                self.paused.remove(&member);
                self.at_once(roles(member).map(|it| (it, Stimulus::Crash)));
            }
            Act::Start(member) => self.at_once(roles(member).map(|it| (it, Stimulus::Recover))),
            Act::Pause(member) => _ = self.paused.entry(member).or_default(),
            Act::Resume(member) => {
                let waiting = self.paused.remove(&member).into_iter().flatten();
                let (timers, others): (Vec<_>, Vec<_>) =
                    waiting.partition(|(_, it)| matches!(it, Stimulus::Fire(_)));
                // As in a member, messages come before timers, and may restart them.
                self.at_once(others);
                for (actor, stimulus) in timers {
                    if let Stimulus::Fire(timer) = stimulus {
                        self.set(actor, timer, 0);
                    }
                }
            }
            Act::Cut(one, other) => _ = self.cuts.insert(link(one, other)),
            Act::Mend(one, other) => _ = self.cuts.remove(&link(one, other)),
        }
    }

    fn at_once(&mut self, steps: impl IntoIterator<Item = (usize, Stimulus)>) {
        for (actor, stimulus) in steps {
            self.schedule(self.now, Input::Step(actor, stimulus));
        }
    }

    fn take(
        &mut self,
        actor: usize,
        stimulus: Stimulus,
        from: Time,
        flights: &mut Vec<Flight>,
    ) -> bool {
        if let Some(waiting) = member(actor).and_then(|it| self.paused.get_mut(&it)) {
            waiting.push((actor, stimulus));
            return false;
        }
        let Position { universe, state, run, .. } = &mut self.at;
        let Some(own) = state.get_mut(actor) else { return false };
        let is_possible = matches!(stimulus, Stimulus::Hear(_))
            || universe.own_stimuli(actor, own.core).contains(&stimulus);
        let whole =
            || is_possible.then(|| universe.outcomes(actor, own.core, stimulus).pop()).flatten();
        let Some(outcome) = *self.outcomes.entry((actor, own.core, stimulus)).or_insert_with(whole)
        else {
            return false;
        };
        let started = universe.timers_started(actor, own.core, stimulus);
        let sent = universe.members(outcome.sent).to_vec();
        *own = own.follow(universe, outcome.core, outcome.sent);

        run.steps.push(RunStep { actor, stimulus, cut: None });
        let (steps, is_new) = self.path.insert_full(state.clone());
        self.path.truncate(steps + 1);
        run.steps.truncate(steps);

        let running = self.running(actor);
        for (_, (_, due)) in
            self.timers.extract_if((actor, 0)..(actor + 1, 0), |(_, it), _| !running.contains(it))
        {
            self.inputs.remove(&due);
        }
        started
            .into_iter()
            .filter(|it| running.contains(it))
            .for_each(|it| self.start_timer(actor, it));
        self.send(sent, from, flights);
        is_new
    }

    fn send(&mut self, messages: Vec<MessageId>, shown: Time, flights: &mut Vec<Flight>) {
        for message in messages {
            let (from, to, text) = self.at.universe.message(message);
            let ends = member(from).zip(member(to));
            let is_local = ends.is_some_and(|(one, other)| one == other);
            let lost = ends.is_some_and(|(one, other)| self.cuts.contains(&link(one, other)));
            let arrives = self.now + if is_local { 0 } else { self.random.u64(DELAY) };
            if !is_local && arrives >= shown {
                flights.push(Flight {
                    from,
                    to,
                    sent: self.now,
                    arrives,
                    lost,
                    words: text.to_string(),
                });
            }
            if !lost {
                self.schedule(arrives, Input::Step(to, Stimulus::Hear(message)));
            }
        }
    }

    fn schedule(&mut self, time: Time, input: Input) -> Due {
        self.scheduled += 1;
        self.inputs.insert((time, self.scheduled), input);
        (time, self.scheduled)
    }

    /// The numbers of an actor's timers that are set.
    fn running(&self, actor: usize) -> Vec<u32> {
        let own = self.at.state.get(actor).into_iter();
        let stimuli = own.flat_map(|it| self.at.universe.own_stimuli(actor, it.core));
        stimuli
            .filter_map(|it| if let Stimulus::Fire(timer) = it { Some(timer) } else { None })
            .collect()
    }

    fn timer(&self, actor: usize, number: u32) -> Option<Timer> {
        match self.at.universe.describe(actor, Stimulus::Fire(number)) {
            Event::Fire(timer) => Some(timer),
            _ => None,
        }
    }

    /// The number of a timer, if it is set.
    fn number(&self, actor: usize, timer: Timer) -> Option<u32> {
        self.running(actor).into_iter().find(|it| self.timer(actor, *it) == Some(timer))
    }

    fn start_timer(&mut self, actor: usize, number: u32) {
        if let Some(range) = self.timer(actor, number).and_then(|it| Timing::default().of(it)) {
            let after =
                self.random.u64(range.start.as_micros() as Time..=range.end.as_micros() as Time);
            self.set(actor, number, after);
        }
    }

    fn set(&mut self, actor: usize, timer: u32, after: Time) {
        let due = self.schedule(self.now + after, Input::Step(actor, Stimulus::Fire(timer)));
        if let Some((_, before)) = self.timers.insert((actor, timer), (self.now, due)) {
            self.inputs.remove(&before);
        }
    }
}
