//! Holds the Paxos actor (the logic of one leader or acceptor) and its state, and feeds it inputs. No other part of the
//! host calls the actor.
//!
//! The actor's writes, messages and timers are only queued in the outbox, so this file does no I/O for the actor.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Instant;

use stateright::actor::{Id, Out};
use synod_paxos::{Message, State, Storage, Timer};

use super::actor::HostedActor;
use super::clients::repeated_reads::RepeatedReads;
use super::events::Heard;
use super::invariants::Saved;
use super::liveness::keep_alive::KeepAlive;
use super::liveness::time_slice::TimeSlice;
use super::machine::lag::Lag;
use super::outbox::{Effect, Input, Outbox};
use super::stop::Stop;
use super::view::View;
use crate::env::Environment;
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
    /// The writes, messages and timers from the actor's start. They are held back until this role is admitted to the
    /// protocol; `None` from then on.
    held: Option<Vec<Effect>>,
    lag: Lag,
    saved: Saved,
    slice: Arc<TimeSlice>,
    repeated_reads: RepeatedReads,
    pub keep_alive: Arc<KeepAlive>,
}

impl<A: HostedActor> Core<A> {
    /// Starts the Paxos actor from the records that it saved before this start.
    pub fn start(
        mut actor: A,
        me: Me,
        storage: &Option<Storage>,
        mut recorder: Recorder,
        keep_alive: Arc<KeepAlive>,
        environment: Environment,
    ) -> Self {
        let slice = Arc::new(TimeSlice::new(&environment, Arc::clone(&keep_alive)));
        actor.set_budget(slice.clone());
        let mut out = Out::new();
        recorder.start(storage.as_ref());
        let state = Cow::Owned(actor.on_start(me.id(), storage, &mut out));
        recorder.note(out.iter());
        let held = Some(out.into_iter().collect());
        let saved = Saved::new(storage.as_ref());
        let now = environment.now();
        Core {
            actor,
            state,
            me,
            environment,
            now,
            recorder,
            held,
            lag: Lag::default(),
            saved,
            slice,
            repeated_reads: RepeatedReads::default(),
            keep_alive,
        }
    }

    #[inline]
    pub fn view(&self) -> View<'_> {
        let leader = self.state.as_leader().zip(self.actor.leader_setup());
        View {
            now: self.now,
            environment: &self.environment,
            me: &self.me,
            state: &self.state,
            setup: leader.map(|(state, first)| state.current_setup(first)),
            is_admitted: self.held.is_none(),
            lag: &self.lag,
        }
    }

    /// Stops the actor, and returns its state. A state machine on disk first saves its last replies, for clients that
    /// retry their requests.
    pub fn into_state(self) -> State {
        if let Some(leader) = self.state.as_leader()
            && let own = leader.executor().machine()
            // Save nothing if the log has activated a newer version of the state machine than this program has. The
            // machine has applied no command since then, so the replies in the client sessions are empty.
            && own.knows(own.active()).is_ok()
            && let Some(machine) = OnDisk::of(own)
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

    /// Releases the writes, messages and timers that were held back since the actor's start. If `has_disk` is true,
    /// also turns on the check that each promise and vote is saved before it is sent.
    pub fn on_admitted(&mut self, has_disk: bool, outbox: &mut Outbox) {
        if let Some(held) = self.held.take() {
            self.saved.is_kept |= has_disk;
            outbox.add(held);
        }
    }

    /// Returns true if the Paxos actor may handle this message from the sender `src`.
    pub fn admits(&self, src: Id, message: &Message) -> bool {
        // An acceptor ignores messages that were sent under a membership from before it joined. In that membership its id
        // belonged to another acceptor, and it must not vote in that acceptor's place.
        let is_own = self.state.as_leader().is_some() || Some(message.parts().0) >= self.me.since;
        is_own && self.actor.admits(src, message)
    }

    pub fn step(&mut self, input: Input<'_>, outbox: &mut Outbox) {
        let earlier_reads = self.unanswered_reads();
        let Core { actor, state, recorder, repeated_reads, .. } = self;
        let mut out = Out::new();
        match input {
            Input::Own(command) => {
                self.step(Input::Requests(self.me.id(), &[command.view()]), outbox);
                return;
            }
            // Handle the requests one at a time if the debug recording needs the effects of each request, or if a request
            // may have to be dropped as the duplicate of a read.
            Input::Requests(src, requests)
                if requests.len() > 1 && (recorder.is_on() || repeated_reads.is_on()) =>
            {
                for request in requests.chunks(1) {
                    self.step(Input::Requests(src, request), outbox);
                }
                return;
            }
            Input::Requests(src, [request]) if repeated_reads.is_copy(src, request.id) => return,
            Input::Requests(src, requests) => {
                if let Some(request) = requests.first() {
                    recorder.hear_request(src, *request);
                }
                actor.on_requests(state, src, requests, &mut out);
            }
            Input::Message(src, message) => {
                match Heard::of(&message) {
                    Heard::Request(id) if repeated_reads.is_copy(src, id) => return,
                    Heard::Heartbeat(end) => self.lag.on_heartbeat(end),
                    _ => {}
                }
                recorder.hear(src, &message);
                actor.on_admitted(state, src, message, &mut out);
            }
            // A member that is told to stop applies no more committed commands. It applies them after its next start.
            Input::Timer(Timer::Apply) if self.keep_alive.is_stopping() => return,
            Input::Timer(timer) => {
                recorder.time_out(timer);
                actor.on_timeout(self.me.id(), state, &timer, &mut out);
            }
        }
        if let Some(interruption) = self.slice.end_step() {
            recorder.interrupt(interruption);
        }
        recorder.note(out.iter());
        outbox.messages.reserve(out.len());
        outbox.add(out);
        outbox.answered_reads += earlier_reads.saturating_sub(self.unanswered_reads()) as u64;
    }

    #[inline]
    fn unanswered_reads(&self) -> usize {
        self.state.as_leader().map_or(0, |leader| leader.unanswered(true).0)
    }

    /// Fails if the host must stop before it sends the queued messages. That is the case if the state machine has
    /// failed, if it is too old for the log, or if a message depends on a ballot that is not saved.
    pub fn check_before_commit(&mut self, outbox: &Outbox) -> Result<(), Stop> {
        if let Some(leader) = self.state.as_leader() {
            let machine = leader.executor().machine();
            machine.knows(machine.active())?;
            if let Some(machine) = OnDisk::of(machine) {
                // No reply may be sent before the state machine has stored the commands that it has applied.
                if machine.is_in_batch() {
                    self.keep_alive.begin_work(self.now);
                    machine.finish_batch();
                }
                self.keep_alive.end_work();
                if let Some(error) = machine.failure() {
                    return Err(Stop::Machine(error.to_owned()));
                }
                // A snapshot may just have replaced the state machine. Make sure that a restart opens the new one.
                machine.keep();
            }
        }
        if self.environment.checks_invariants() {
            self.saved.add(&outbox.records);
            for (_, message) in &outbox.messages {
                self.saved.covers(message).map_err(Stop::Broken)?;
            }
        }
        Ok(())
    }

    /// Writes the actor's latest inputs and effects to the debug recording (`synod node --record`). Must be called
    /// after the journal is synced, and before the messages are sent.
    pub fn on_saved(&mut self, has_diverged: bool) {
        // Stop recording after a change of membership, or after the state machine has diverged from its peers'. The
        // rest could not be replayed: a replay knows only the initial membership, and does not know which inputs a
        // diverged leader ignores.
        if has_diverged || self.me.membership().epoch.number > 0 {
            self.recorder.stop_recording();
        } else if self.held.is_none() {
            self.recorder.end_turn();
        }
    }

    pub fn end_turn(&mut self) -> Result<(), Stop> {
        let is_slow = self.slice.end_turn(self.now) && self.view().is_primary();
        self.repeated_reads.end_turn(if is_slow { self.state.as_leader() } else { None });
        if let Some(leader) = self.state.as_leader() {
            self.lag.look(leader, self.now);
        }
        if cfg!(debug_assertions) {
            self.saved.checks.check(&self.state).map_err(Stop::Broken)?;
        }
        Ok(())
    }
}
