//! The actor with its state. Nothing else calls the actor, and this file sends nothing.

use std::borrow::Cow;
use std::time::Instant;

use stateright::actor::{Id, Out};

use super::actor::HostedActor;
use super::invariants::Saved;
use super::lag::Lag;
use super::outbox::{Effect, Input, Outbox};
use super::stop::Stop;
use super::view::View;
use crate::env::Environment;
use crate::paxos::{Message, State, Storage};
use crate::storage::disk_machine::OnDisk;
use crate::storage::recording::Recorder;
use crate::wire::me::Me;

#[derive(Debug)]
pub struct Core<A> {
    pub actor: A,
    state: Cow<'static, State>,
    pub me: Me,
    environment: Environment,
    now: Instant,
    recorder: Recorder,
    /// The effects of the actor's start, until the role takes part.
    held: Option<Vec<Effect>>,
    lag: Lag,
    saved: Saved,
}

impl<A: HostedActor> Core<A> {
    /// Starts the actor with the records that it saved before.
    pub fn start(
        actor: A,
        me: Me,
        storage: &Option<Storage>,
        mut recorder: Recorder,
        environment: Environment,
    ) -> Self {
        let mut out = Out::new();
        recorder.start(storage.as_ref());
        let state = Cow::Owned(actor.on_start(me.id(), storage, &mut out));
        recorder.note(out.iter());
        let (held, saved) = (Some(out.into_iter().collect()), Saved::new(storage.as_ref()));
        let (now, lag) = (environment.now(), Lag::default());
        Core { actor, state, me, environment, now, recorder, held, lag, saved }
    }

    #[inline]
    pub fn view(&self) -> View<'_> {
        View {
            now: self.now,
            environment: &self.environment,
            me: &self.me,
            state: &self.state,
            setup: self.actor.leader_setup(),
            takes_part: self.held.is_none(),
            lag: &self.lag,
        }
    }

    /// Ends the role in good order.
    pub fn into_state(self) -> State {
        if let Some(leader) = self.state.as_leader()
            && let Some(machine) = OnDisk::of(leader.executor().machine())
            && let Err(error) =
                machine.save_answers(leader.executor().sessions(), self.view().end())
        {
            tracing::warn!(
                "{}: cannot save the replies to the last commands: {error}",
                self.me.name()
            );
        }
        self.state.into_owned()
    }

    pub fn read_clock(&mut self) -> Instant {
        self.now = self.environment.now();
        self.now
    }

    /// Releases the effects of the start, once the role is admitted. `has_disk` says whether it must save its promises.
    pub fn take_part(&mut self, has_disk: bool, outbox: &mut Outbox) {
        if let Some(held) = self.held.take() {
            self.saved.is_kept |= has_disk;
            outbox.add(held);
        }
    }

    /// Whether the actor takes this message from the network.
    pub fn admits(&self, src: Id, message: &Message) -> bool {
        // Before its first epoch, the place of an acceptor belonged to another disk.
        let is_own = self.state.as_leader().is_some() || Some(message.parts().0) >= self.me.since;
        is_own && self.actor.admits(src, message)
    }

    pub fn step(&mut self, input: Input<'_>, outbox: &mut Outbox) {
        let (actor, state, recorder) = (&self.actor, &mut self.state, &mut self.recorder);
        let mut out = Out::new();
        match input {
            Input::Own(command) => {
                return self.step(Input::Requests(self.me.id(), &[command.view()]), outbox);
            }
            // A recording needs the effects of each request.
            Input::Requests(src, all @ [_, _, ..]) if recorder.is_on() => {
                return all.chunks(1).for_each(|one| self.step(Input::Requests(src, one), outbox));
            }
            Input::Requests(src, requests) => {
                requests.first().into_iter().for_each(|it| recorder.hear_request(src, *it));
                actor.on_requests(state, src, requests, &mut out);
            }
            Input::Message(src, message) => {
                self.lag.hear(&message);
                recorder.hear(src, &message);
                actor.on_admitted(state, src, message, &mut out);
            }
            Input::Timer(timer) => {
                recorder.time_out(timer);
                actor.on_timeout(self.me.id(), state, &timer, &mut out);
            }
        }
        recorder.note(out.iter());
        outbox.messages.reserve(out.len());
        outbox.add(out);
    }

    /// Fails if the outbox must not be committed.
    pub fn vet(&mut self, outbox: &Outbox) -> Result<(), Stop> {
        if let Some(leader) = self.state.as_leader() {
            let machine = leader.executor().machine();
            machine.knows(machine.active())?;
            if let Some(machine) = OnDisk::of(machine) {
                machine.failure().map_or(Ok(()), |words| Err(Stop::Machine(words.to_owned())))?;
                machine.keep();
            }
        }
        if self.environment.checks_invariants() {
            self.saved.add(&outbox.records);
            let mut messages = outbox.messages.iter();
            messages.try_for_each(|(_, it)| self.saved.covers(it)).map_err(Stop::Broken)?;
        }
        Ok(())
    }

    /// Writes the recording, after the records have become durable and before the messages are sent.
    ///
    /// A replay knows only the founders, and would pass on the messages that a leader ignores once it `differs`.
    pub fn on_saved(&mut self, differs: bool) {
        if differs || self.me.membership().epoch.number > 0 {
            self.recorder.stop_recording();
        } else if self.held.is_none() {
            self.recorder.end_turn();
        }
    }

    pub fn end_turn(&mut self) -> Result<(), Stop> {
        self.state.as_leader().into_iter().for_each(|leader| self.lag.look(leader, self.now));
        match cfg!(debug_assertions) {
            true => self.saved.checks.check(&self.state).map_err(Stop::Broken),
            false => Ok(()),
        }
    }
}
