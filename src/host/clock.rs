//! Keeps a leader's [time](super::steady), and submits the commands that bring it into the log:
//! [ticks](crate::paxos::log_time), and what the state machine says is [due](crate::StateMachine::due).

use std::time::{Duration, Instant};

use stateright::actor::Id;

use super::steady::Now;
use super::{Effects, Host, HostedActor};
use crate::membership::names::Names;
use crate::membership::party::Party;
use crate::net::udp::Transport;
use crate::paxos::limits::MAX_COMMAND;
use crate::paxos::log_time::{RESOLUTION, tick_interval};
use crate::paxos::machine::LEAST_DUE;
use crate::paxos::{Command, Instance, Message, RequestId, Stance, Timer};
use crate::status::{ClockConcerns, Clocks, Report, StatusRequest, offset_in_words};
use crate::storage::journal::Journal;

/// If nothing is due even this much later, nothing waits for the time.
const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);

/// What a host has last submitted. Times are in milliseconds since 1970.
#[derive(Debug, Default)]
pub(super) struct Submitted {
    /// The end of the log at the last tick, and its time.
    tick: (Instance, u64),
    /// The last command that was due, and its time unless the next one may follow at once.
    due: (RequestId, u64),
    /// The bytes of due commands that may be submitted next; 0 stands for one command.
    due_bytes: usize,
}

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    fn millis(&self) -> u64 {
        self.clock.time(self.environment.now()).as_millis() as u64
    }

    /// Compares the cluster's time with the wall clock, and asks the other leaders for theirs.
    pub(super) fn keep_time(&mut self, began: Instant) {
        let Some(leader) = self.state.as_leader().filter(|_| self.clock.must_look(began)) else {
            return;
        };
        let (now, executor) = (Now::of(&self.environment), leader.executor());
        let (machine, logged) = (executor.machine(), executor.sessions().time.now());
        // The time of the log never goes back, and a state machine that reads it counts its durations from there.
        let least = Duration::from_millis(if machine.reads_time() { logged } else { 0 });
        let may_jump = |time: Duration| {
            let late = time.saturating_add(CENTURY).as_millis() as u64;
            leader.is_current() && !machine.reads_time() && machine.due(late, 1).is_empty()
        };
        if let Some(step) = self.clock.look(now, least, may_jump) {
            let (name, step) = (self.me.name(), offset_in_words(step));
            let words = format!(
                "its clock has stepped, and is {step} where it was. Durations stay as they are"
            );
            tracing::warn!(event = "clock", role = name, "{name}: {words}");
        }
        if let Err(error) = self.clock.save()
            && self.warnings.allows(began)
        {
            tracing::warn!("{}: cannot save the cluster's time: {error}", self.me.name());
        }
        if self.takes_part()
            && let Some(question) = self.clock.poll(self.is_primary(), now)
        {
            let others = self.other_leaders().into_iter().filter_map(Party::id);
            others.for_each(|to| self.send_one(to, &StatusRequest::Clocks(question)));
        }
    }

    fn follows(&self, leader: Party) -> bool {
        let stance = self.state.as_leader().map(|it| it.stance());
        matches!(stance, Some(Stance::Follower(Some(primary))) if Party::Leader(*primary) == leader)
    }

    /// Answers a question about the clocks, and asks a primary in return.
    pub(super) fn clocks_report(&mut self, to: Id, question: u64) -> Option<Report> {
        self.state.as_leader().filter(|_| self.takes_part())?;
        let now = Now::of(&self.environment);
        if self.follows(Party::of(to))
            && let Some(question) = self.clock.ask_back(question, now)
        {
            self.send_one(to, &StatusRequest::Clocks(question));
        }
        Some(Report::Clocks(self.clock.answer(question, self.is_primary(), now)))
    }

    pub(super) fn on_clocks(&mut self, from: Party, clocks: Clocks) {
        let (sender, now) = ((from, self.follows(from)), Now::of(&self.environment));
        let Some(offset) = self.clock.hear(sender, clocks, now) else { return };
        let (name, other) = (self.me.name(), Names::of(self.membership()).party(from));
        let words = match offset {
            0 => "agrees with this one again".to_owned(),
            _ => format!(
                "is {} this one: see whether both machines run NTP",
                offset_in_words(offset)
            ),
        };
        tracing::warn!(event = "clock", role = name, "{name}: the clock of {other} {words}");
    }

    pub(super) fn clock_concerns(&self) -> ClockConcerns {
        let leader = self.state.as_leader();
        leader.map(|_| self.clock.concerns(Now::of(&self.environment))).unwrap_or_default()
    }

    fn tick(&mut self, end: Instance, effects: &mut Effects) {
        let time = self.millis();
        self.submitted.tick = (end, time);
        // Ticks that wait together need different names.
        let mut tick = Command::tick(time, end);
        (tick.id.sequence, tick.acknowledged) = (time, time);
        self.tell(self.id, Message::Request(tick), effects);
    }

    /// Adds a tick to the commands that a primary is about to propose, several times in each lease.
    pub(super) fn tick_for_leases(&mut self, effects: &mut Effects) {
        let leader =
            self.state.as_leader().filter(|_| effects.timers.contains_key(&Timer::Propose));
        let interval =
            self.actor.leader_setup().and_then(|setup| tick_interval(setup.limits.lease));
        let Some((leader, interval)) = leader.zip(interval) else { return };
        let last = leader.executor().sessions().time.last_tick().unwrap_or_default();
        let end = leader.learner().first_unchosen();
        if end >= last.max(self.submitted.tick.0).plus(interval) {
            self.tick(end, effects);
        }
    }

    /// Submits a tick before the commands of a client, if the state machine reads the time and the last tick is old.
    /// Requests that wait for room get none yet, because it would take that room.
    pub(super) fn tick_for_machine(&mut self, effects: &mut Effects) {
        if let Some(leader) = self.state.as_leader()
            && leader.stance().ballot().is_some()
            && leader.executor().machine().reads_time()
            && self.millis().abs_diff(self.submitted.tick.1) >= RESOLUTION
        {
            self.tick(leader.learner().first_unchosen(), effects);
        }
    }

    /// Submits the commands that are due, unless the last ones are pending or recent. A long command suggests that more
    /// is due, so no pause follows it, and the next round may have twice as many bytes.
    ///
    /// During one round, clients get at most one window of commands in. A round may have two windows, so it keeps up.
    pub(super) fn submit_due(&mut self, effects: &mut Effects) {
        let (last, then) = self.submitted.due;
        let Some(leader) =
            self.state.as_leader().filter(|it| it.is_current() && !it.is_pending(last))
        else {
            return;
        };
        let time = self.millis();
        if time.abs_diff(then) < RESOLUTION {
            return;
        }
        let most = self.submitted.due_bytes.clamp(1, 2 * self.clients.window_bytes());
        let (due, end) =
            (leader.executor().machine().due(time, most), leader.learner().first_unchosen());
        let bytes: usize = due.iter().map(|payload| payload.len().max(LEAST_DUE)).sum();
        self.submitted.due_bytes = 2 * bytes;
        for (sequence, payload) in (0..).zip(due) {
            let mut command = Command::due(&payload, end);
            // The commands of a round need different names, and nobody waits for their answers.
            (command.id.sequence, command.acknowledged) = (sequence, sequence);
            self.submitted.due = (command.id, if bytes > MAX_COMMAND / 4 { 0 } else { time });
            self.tell(self.id, Message::Request(command), effects);
        }
    }
}
