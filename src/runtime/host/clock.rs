//! The commands that bring a primary's clock into the log: [ticks](crate::paxos::log_time), and what the state machine
//! says is [due](crate::StateMachine::due).

use super::{Effects, Host, HostedActor};
use crate::paxos::limits::MAX_COMMAND;
use crate::paxos::log_time::{RESOLUTION, tick_interval};
use crate::paxos::machine::LEAST_DUE;
use crate::paxos::{Command, Instance, Message, RequestId, Timer};
use crate::runtime::journal::Journal;
use crate::runtime::udp::Transport;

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
        self.environment.since_1970().as_millis() as u64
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
