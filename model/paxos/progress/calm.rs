//! Lets a cluster run on from a state of a system, in calm: nobody crashes, and each message arrives before the next timer
//! runs out. All messages that were under way are lost.
//!
//! The calm passes in **rounds**. In a round, each leader's timers for heartbeats and resends run out once, and then the
//! election timers that nothing has restarted. After each round, a new client tries to write, and to read its write at
//! every leader. If it never can, the state is a dead end.
//!
//! This asks more than that some run leads on. A primary that sends heartbeats and proposes nothing is a dead end here,
//! because in calm nobody deposes it.

#![allow(clippy::indexing_slicing, reason = "the numbers come from the tables that they index")]

use std::collections::VecDeque;
use std::sync::Arc;

use indexmap::IndexSet;
use rustc_hash::{FxBuildHasher, FxHashMap};
use stateright::actor::Id;
use synod_checker::engine::observe::Judged;
use synod_paxos::{Command, Instance, Message, RequestId, Timer};

use super::unbounded::{CLIENT, CLIENT_NUMBER, Local, Unbounded, lock};

/// A primary that hears no quorum steps down after 24 resend timeouts, and a campaign after that may fail once.
const MAX_ROUNDS: usize = 40;

/// More steps than this without a timeout mean that messages cause each other for ever.
const MAX_STEPS: usize = 10_000;

/// The timers that run out at once, or as soon as a disk has written.
const PROMPT_TIMERS: [Timer; 3] = [Timer::Propose, Timer::Apply, Timer::Snapshot];

/// The number of each actor's state.
type States = Vec<u32>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Input {
    /// The message with this number arrives.
    Message(usize),
    Timer(Timer),
}

#[derive(Debug)]
struct Step {
    after: u32,
    /// The numbers of the messages that the actor sends.
    sent: Box<[usize]>,
    restarts_election_timer: bool,
}

/// What is known from earlier runs. Millions of states share most of their steps, and soon come to the same few states.
#[derive(Debug, Default)]
pub(super) struct Memo {
    /// Each message with its sender and its addressee.
    messages: IndexSet<(usize, usize, Message), FxBuildHasher>,
    steps: FxHashMap<(u32, Input), Step>,
    /// For each state of an actor, true if it is known that no prompt timer has an effect.
    is_at_rest: Vec<bool>,
    /// For the states after a first round, why the client is never served; `None` if it is.
    verdicts: FxHashMap<States, Option<String>>,
}

/// Judges the state in which the leaders and acceptors are, in the order of their ids.
pub(super) fn judge(locals: &[&Local]) -> Judged<String> {
    let Some(Local { cluster, .. }) = locals.first() else { return Judged::Nothing };
    // The explicit back end also asks about parts of a state.
    if locals.len() < cluster.actors() {
        return Judged::Nothing;
    }
    let mut run = Run {
        cluster,
        memo: &mut lock(&cluster.memo),
        leaders: cluster.leaders(),
        states: locals.iter().map(|local| local.number).collect(),
        in_flight: VecDeque::new(),
        is_waiting: vec![false; locals.len()],
        answers: Vec::new(),
    };
    match run.dead_end() {
        Some(why) => Judged::Found(format!("if all that is under way is lost here, {why}")),
        None => Judged::Clear,
    }
}

struct Run<'r> {
    cluster: &'r Arc<Unbounded>,
    memo: &'r mut Memo,
    /// The number of leaders, which have the first ids.
    leaders: usize,
    states: States,
    in_flight: VecDeque<usize>,
    /// For each actor, true if its election timer has not been restarted in this round.
    is_waiting: Vec<bool>,
    /// The numbers of the messages to the new client.
    answers: Vec<usize>,
}

impl Run<'_> {
    fn dead_end(&mut self) -> Option<String> {
        if let Err(why) = self.pass_round(0) {
            return Some(why);
        }
        if let Some(known) = self.memo.verdicts.get(&self.states) {
            return known.clone();
        }
        let first = self.states.clone();
        let verdict = self.serve().err();
        self.memo.verdicts.insert(first, verdict.clone());
        verdict
    }

    fn serve(&mut self) -> Result<(), String> {
        let mut lack = String::new();
        for round in 1..MAX_ROUNDS {
            let number = CLIENT_NUMBER + round as u128;
            let written = self.write(number)?;
            self.pass_round(round)?;
            lack = match written {
                None => "no new command is chosen and answered".to_owned(),
                Some((primary, instance)) => match self.stale_reader(number, primary, instance)? {
                    Some(leader) => format!("{leader} answers no read with the new command"),
                    None => return Ok(()),
                },
            };
        }
        Err(format!("{lack} in {MAX_ROUNDS} rounds without faults or bounds: {}", self.stances()))
    }

    fn stances(&self) -> String {
        let stance = |number: &u32| {
            let subject = self.cluster.subject(*number);
            Some(format!("{} is {}", subject.name(), subject.leader()?.stance_name().0))
        };
        self.states.iter().filter_map(stance).collect::<Vec<_>>().join(", ")
    }

    fn pass_round(&mut self, round: usize) -> Result<(), String> {
        self.settle()?;
        self.is_waiting.fill(true);
        for leader in 0..self.leaders {
            for timer in [Timer::Heartbeat, Timer::Resend] {
                self.step(leader, Input::Timer(timer));
                self.settle()?;
            }
        }
        // Election timeouts are random, so no leader is always the first.
        for turn in 0..self.leaders {
            let leader = (round + turn) % self.leaders;
            if self.is_waiting[leader] {
                self.step(leader, Input::Timer(Timer::Election));
                self.settle()?;
            }
        }
        Ok(())
    }

    /// Lets a new client ask each leader for a lease, and send a command to one that grants it. Returns that leader and
    /// the instance of the command, if the client is told that it is done.
    fn write(&mut self, number: u128) -> Result<Option<(usize, Instance)>, String> {
        for leader in 0..self.leaders {
            let Some(Message::Opened(client)) = self.ask(leader, Message::Open { number })? else {
                continue;
            };
            let id = RequestId { client, sequence: 0 };
            let command = Command { id, acknowledged: 0, payload: b"0"[..].into() };
            if let Some(Message::Reply { done, .. }) =
                self.ask(leader, Message::Request(command))?
            {
                return Ok(Some((leader, done.instance)));
            }
        }
        Ok(None)
    }

    /// Reads at each leader of the primary's epoch. Returns the name of one that does not answer with this instance.
    fn stale_reader(
        &mut self,
        number: u128,
        primary: usize,
        written: Instance,
    ) -> Result<Option<String>, String> {
        let members = self.cluster.subject(self.states[primary]).members();
        for id in members.iter().flat_map(|members| members.leaders()) {
            let leader = usize::from(*id);
            let read = Command::local_read(RequestId::of_read(number, leader as u64), &[]);
            let answer = self.ask(leader, Message::Request(read))?;
            if !matches!(answer, Some(Message::Reply { done, .. }) if done.instance > written) {
                return Ok(Some(self.cluster.subject(self.states[leader]).name()));
            }
        }
        Ok(None)
    }

    /// Sends a message of the new client, and returns the last answer that comes before the next timeout.
    fn ask(&mut self, leader: usize, question: Message) -> Result<Option<Message>, String> {
        self.answers.clear();
        self.in_flight.push_back(self.memo.messages.insert_full((CLIENT, leader, question)).0);
        self.settle()?;
        Ok(self.answers.last().map(|answer| self.memo.messages[*answer].2.clone()))
    }

    /// Delivers messages in the order of their sending, and fires the prompt timers, until nothing more happens.
    fn settle(&mut self) -> Result<(), String> {
        for _ in 0..MAX_STEPS {
            if let Some(message) = self.in_flight.pop_front() {
                match self.memo.messages[message].1 {
                    CLIENT => self.answers.push(message),
                    to if to < self.states.len() => _ = self.step(to, Input::Message(message)),
                    // The clients of the system have gone.
                    _ => {}
                }
            } else if !self.fire_prompt_timers() {
                return Ok(());
            }
        }
        Err(format!("the actors take {MAX_STEPS} steps without a timeout, and come to no rest"))
    }

    /// Returns true if any of them was set.
    fn fire_prompt_timers(&mut self) -> bool {
        let mut has_fired = false;
        for leader in 0..self.leaders {
            let state = self.states[leader] as usize;
            if self.memo.is_at_rest.get(state) == Some(&true) {
                continue;
            }
            let effects = PROMPT_TIMERS.map(|timer| self.step(leader, Input::Timer(timer)));
            let known = &mut self.memo.is_at_rest;
            known.resize(known.len().max(state + 1), false);
            known[state] = !effects.contains(&true);
            has_fired |= !known[state];
        }
        has_fired
    }

    /// Returns true if the step has had any effect.
    fn step(&mut self, actor: usize, input: Input) -> bool {
        let before = self.states[actor];
        let Memo { messages, steps, .. } = &mut *self.memo;
        let step = steps.entry((before, input)).or_insert_with(|| {
            let mut subject = self.cluster.subject(before);
            let reaction = match input {
                Input::Timer(timer) => subject.fire(timer),
                Input::Message(number) => {
                    let (from, _, message) = &messages[number];
                    subject.hear(Id::from(*from), message.clone())
                }
            };
            let number = |(to, message)| messages.insert_full((actor, usize::from(to), message)).0;
            Step {
                after: subject.number(),
                sent: reaction.sent.into_iter().map(number).collect(),
                restarts_election_timer: reaction.restarts_election_timer,
            }
        });
        self.states[actor] = step.after;
        self.in_flight.extend(&step.sent);
        self.is_waiting[actor] &= !step.restarts_election_timer;
        step.after != before || !step.sent.is_empty()
    }
}
