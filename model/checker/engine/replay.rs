//! Replays runs on the actors themselves, before any run is shown to the user.
//!
//! The replay does not use the tables that the search used, except for the texts of messages and timers. A fault in the
//! search's tables cannot produce a run that is impossible for the actors.

use std::borrow::Cow;

use stateright::actor::{Actor, Command, Id, Out};
use thiserror::Error;

use super::run::{Run, RunStep};
use super::universe::{Append, CheckableActor, DiskModel, Event, Universe};

/// The reason why the actors could not repeat a run. The cause is always a fault in the checking engine.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("the actors do not run so, which is a fault of the checking engine: step {step}: {why}")]
pub struct ReplayError {
    /// The number of the step that failed; the start is step 0.
    step: usize,
    why: &'static str,
}

#[derive(Debug)]
pub struct Replayed<A: Actor> {
    /// The actor's local state, or `None` while the actor is down.
    pub state: Option<A::State>,
    saves: Vec<A::Storage>,
    /// The number of saves that the actor had made when it last started.
    old_saves: usize,
    pub timers: Vec<A::Timer>,
}

impl<A: Actor> Replayed<A> {
    pub fn storage(&self) -> Option<&A::Storage> {
        self.saves.last()
    }
}

pub type Sent<A> = (usize, usize, <A as Actor>::Msg);

pub struct Replay<'a, A: Actor> {
    nodes: &'a [A],
    machine: DiskModel,
    append: Option<Append<A>>,
    pub actors: Vec<Replayed<A>>,
    /// All messages sent so far, in the order of sending. The list contains each message only once.
    pub sent: Vec<Sent<A>>,
}

impl<'a, A: CheckableActor> Replay<'a, A> {
    /// Replays a run. The function `each` is called once for the start, and once for each step. The arguments of `each`
    /// are the actor, the event, whether the actor crashed within the step, and the places in `sent` of the
    /// messages that the step has sent, whether for the first time or again.
    pub fn new(
        universe: &'a Universe<A>,
        run: &Run,
        mut each: impl FnMut(&Self, Option<(usize, Event<A>, bool)>, &[usize]),
    ) -> Result<Self, ReplayError> {
        let nodes = universe.actors();
        let machine = universe.machine();
        let down = || Replayed { state: None, saves: Vec::new(), old_saves: 0, timers: Vec::new() };
        let actors = nodes.iter().map(|_| down()).collect();
        let mut replay =
            Replay { nodes, machine, append: universe.append(), actors, sent: Vec::new() };
        let mut sent = Vec::new();
        for (actor, cut) in run.starts.iter().enumerate() {
            let done = replay.happen(actor, &Event::Recover, *cut);
            sent.extend(done.map_err(|why| ReplayError { step: 0, why })?);
        }
        each(&replay, None, &sent);
        for (number, RunStep { actor, stimulus, cut }) in (1..).zip(&run.steps) {
            let event = universe.describe(*actor, *stimulus);
            let done = replay.happen(*actor, &event, *cut);
            let sent = done.map_err(|why| ReplayError { step: number, why })?;
            each(&replay, Some((*actor, event, cut.is_some())), &sent);
        }
        Ok(replay)
    }

    /// Performs a step, and returns the places of the messages that it sends.
    fn happen(
        &mut self,
        actor: usize,
        event: &Event<A>,
        cut: Option<usize>,
    ) -> Result<Vec<usize>, &'static str> {
        let node = &self.nodes[actor];
        let (id, mut out) = (Id::from(actor), Out::new());
        let replayed = &mut self.actors[actor];
        let state = match (event, replayed.state.take()) {
            (Event::Crash, Some(_)) => {
                self.crash(actor);
                return Ok(Vec::new());
            }
            (Event::Recover, None) => {
                replayed.old_saves = replayed.saves.len();
                node.on_start(id, &replayed.saves.last().cloned(), &mut out)
            }
            (Event::Fire(timer), Some(state)) => {
                let set = replayed.timers.iter().position(|other| other == timer);
                replayed.timers.swap_remove(set.ok_or("that timer is not set")?);
                let mut state = Cow::Owned(state);
                node.on_timeout(id, &mut state, timer, &mut out);
                state.into_owned()
            }
            (Event::Hear(from, text), Some(state)) => {
                let sent = (usize::from(*from), actor, text.clone());
                if !self.sent.contains(&sent) {
                    return Err("that message was never sent");
                }
                let mut state = Cow::Owned(state);
                node.on_msg(id, &mut state, *from, text.clone(), &mut out);
                state.into_owned()
            }
            _ => return Err("the actor is down, or up already"),
        };
        self.actors[actor].state = Some(state);
        let mut commands: Vec<Command<_, _, _, _>> = out.into_iter().collect();
        let sends_first = self.machine == DiskModel::SendsFirst;
        commands.sort_by_key(|command| match command {
            Command::Save(_) => u8::from(sends_first),
            Command::Send(..) => u8::from(!sends_first),
            _ => 2,
        });
        commands
            .retain(|c| !matches!(c, Command::Send(to, _) if usize::from(*to) >= self.nodes.len()));
        let mut sent = Vec::new();
        for command in commands.into_iter().take(cut.unwrap_or(usize::MAX)) {
            if let Some(place) = self.perform(actor, command)
                && !sent.contains(&place)
            {
                sent.push(place);
            }
        }
        if cut.is_some() {
            self.crash(actor);
        }
        Ok(sent)
    }

    /// Performs a command. Returns the place of the message, if it sends one.
    fn perform(
        &mut self,
        actor: usize,
        command: Command<A::Msg, A::Timer, A::Random, A::Storage>,
    ) -> Option<usize> {
        let replayed = &mut self.actors[actor];
        match command {
            Command::Save(storage) => {
                let after = self.append.map(|append| append(replayed.saves.last(), &storage));
                replayed.saves.push(after.unwrap_or(storage));
            }
            Command::Send(to, text) => {
                let sent = (actor, usize::from(to), text);
                return self.sent.iter().position(|other| *other == sent).or_else(|| {
                    self.sent.push(sent);
                    Some(self.sent.len() - 1)
                });
            }
            Command::SetTimer(timer, _) if replayed.timers.contains(&timer) => {}
            Command::SetTimer(timer, _) => replayed.timers.push(timer),
            Command::CancelTimer(timer) => replayed.timers.retain(|other| *other != timer),
            Command::ChooseRandom(..) => {}
        }
        None
    }

    fn crash(&mut self, actor: usize) {
        let replayed = &mut self.actors[actor];
        replayed.state = None;
        replayed.timers.clear();
        if self.machine == DiskModel::LosesLastSave && replayed.saves.len() > replayed.old_saves {
            replayed.saves.pop();
        }
    }
}
