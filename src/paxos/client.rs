//! The client as an actor for the model checker: a [`Session`] that sends the requests of a script.

use std::collections::BTreeSet;
use std::sync::Arc;

use stateright::actor::Id;

use super::message::{ClientId, Message, RequestId};
use super::node::{Step, Timer};
use super::session::{Asking, Outcome, Session, Settled};
use super::setup::Setup;
use super::term::Term;

/// The fixed configuration of a client.
#[derive(Clone, Debug)]
pub struct Client {
    /// The session before the first request.
    pub session: Session,
    pub script: Script,
    pub setup: Arc<Setup>,
}

/// The requests that a client makes.
#[derive(Clone, Debug, Default)]
pub struct Script {
    pub commands: u64,
    /// The payloads of the commands. If there are more commands than payloads, the payload of each
    /// remaining command is the number of that command, in decimal.
    pub payloads: Vec<Arc<[u8]>>,
    /// Whether the client closes its session and pauses before each command after the first.
    pub rests: bool,
    /// The requests that the client sent before a restart and now resumes. The sequence number of
    /// each request is also the number of its command.
    pub resumes: Vec<RequestId>,
    /// The reads that follow the commands, each after a pause.
    pub reads: Vec<Arc<[u8]>>,
    /// Whether the reads are local ones.
    pub reads_locally: bool,
    /// The term on which the commands are conditional.
    pub term: Option<Term>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    pub(super) session: Session,
    /// The number of commands and reads so far.
    asked: u64,
    outcomes: BTreeSet<Settled>,
}

impl State {
    pub fn outcomes(&self) -> &BTreeSet<Settled> {
        &self.outcomes
    }

    /// The number of requests with an outcome.
    pub fn answered(&self) -> u64 {
        self.outcomes.len() as u64
    }

    /// The number of outcomes that are not [`Outcome::Done`].
    pub fn refused(&self) -> u64 {
        let done = |settled: &&Settled| matches!(settled.outcome, Outcome::Done(_));
        self.answered() - self.outcomes.iter().filter(done).count() as u64
    }
}

impl Script {
    fn payload(&self, number: u64) -> Arc<[u8]> {
        let given = self.payloads.get(number as usize).cloned();
        given.unwrap_or_else(|| number.to_string().into_bytes().into())
    }
}

impl Client {
    /// Creates a client that has a lease from the start. The client proposes `commands` commands,
    /// with at most `window` of them unanswered at a time.
    pub fn new(
        number: u128,
        first: super::message::LeaderId,
        commands: u64,
        window: u64,
        setup: Arc<Setup>,
    ) -> Self {
        let session = Session::new(number, first, setup.members.leaders().len(), window);
        let script = Script { commands, ..Script::default() };
        Client { session: session.open_from_the_start(), script, setup }
    }

    pub(super) fn name(&self) -> String {
        ClientId::original(self.session.number()).to_string()
    }

    /// Whether `number` is the client's own number, or the number in the name of a request that the
    /// client resumes.
    pub(super) fn goes_by(&self, number: u128) -> bool {
        let earlier = |id: &RequestId| id.client.number == number;
        self.session.number() == number || self.script.resumes.iter().any(earlier)
    }

    pub(super) fn on_start(&self, step: &mut Step) -> State {
        let session = self.session.clone();
        let mut state = State { session, asked: 0, outcomes: BTreeSet::new() };
        self.ask(&mut state, step, |state, asking| {
            for id in &self.script.resumes {
                state.session.resume(*id, self.script.payload(id.sequence), asking);
            }
            let at_first = if self.script.rests { 1 } else { u64::MAX };
            self.propose(state, at_first, asking);
        });
        if state.session.is_idle() && !self.script.reads.is_empty() {
            step.set(Timer::Idle);
        }
        state
    }

    /// Proposes the next commands of the script, at most `most` of them.
    fn propose(&self, state: &mut State, most: u64, asking: &mut Asking) {
        let until = self.script.commands.min(state.asked.saturating_add(most));
        while state.asked < until {
            state.session.propose_in(self.script.term, self.script.payload(state.asked), asking);
            state.asked += 1;
        }
    }

    pub(super) fn on_message(&self, state: &mut State, src: Id, message: Message, step: &mut Step) {
        let Some(from) = self.setup.members.leader_at(src) else { return };
        self.ask(state, step, |state, asking| state.session.on_message(from, message, asking));
    }

    pub(super) fn on_timeout(&self, state: &mut State, timer: Timer, step: &mut Step) {
        if timer == Timer::GiveUp {
            step.set(Timer::GiveUp);
        }
        self.ask(state, step, |state, asking| match timer {
            Timer::Retry => state.session.on_retry(asking),
            Timer::GiveUp => {
                let oldest = state.session.oldest();
                if let Some(handle) = oldest {
                    state.session.give_up(handle, asking);
                }
            }
            Timer::Idle => {
                state.session.close(asking);
                let read = state.asked.checked_sub(self.script.commands);
                match read.and_then(|read| self.script.reads.get(read as usize)) {
                    Some(query) if self.script.reads_locally => {
                        state.session.read_locally(query, asking);
                        state.asked += 1;
                    }
                    Some(query) => {
                        state.session.read(Arc::clone(query), asking);
                        state.asked += 1;
                    }
                    None => self.propose(state, 1, asking),
                }
            }
            _ => {}
        });
    }

    /// Passes an input to the session, and adds the session's effects to the step.
    fn ask(&self, state: &mut State, step: &mut Step, input: impl FnOnce(&mut State, &mut Asking)) {
        let mut asking = Asking::by(step.rules);
        let was_idle = state.session.is_idle();
        input(state, &mut asking);
        let Asking { sends, settled, retry, .. } = asking;
        for (leader, message) in sends {
            if let Some(id) = self.setup.members.leader(leader) {
                step.send(id, message);
            }
        }
        state.outcomes.extend(settled);
        match retry {
            Some(true) => step.set(Timer::Retry),
            Some(false) => step.cancel(Timer::Retry),
            None => {}
        }
        match (was_idle, state.session.is_idle()) {
            (true, false) => step.set(Timer::GiveUp),
            (false, true) => {
                step.cancel(Timer::GiveUp);
                if state.asked < self.script.commands + self.script.reads.len() as u64 {
                    step.set(Timer::Idle);
                }
            }
            _ => {}
        }
    }
}
