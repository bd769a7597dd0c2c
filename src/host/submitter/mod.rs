//! Submits what a primary proposes by itself: [ticks](crate::paxos::log_time) with the cluster's [time](steady), what
//! the state machine says is [due](crate::StateMachine::due) or wants to hear of an
//! [election](crate::StateMachine::elected), and [new versions](rollout) of the state machine.

pub mod clock_file;
mod rollout;
mod steady;

use std::time::Duration;

use stateright::actor::Id;

use self::clock_file::ClockFile;
use self::rollout::Rollout;
use self::steady::{Now, SteadyClock};
use super::outbox::{Input, Outbox, Parcel};
use super::view::View;
use crate::env::Environment;
use crate::env::rate_limit::RateLimit;
use crate::membership::names::Names;
use crate::membership::party::Party;
use crate::paxos::limits::MAX_COMMAND;
use crate::paxos::log_time::{RESOLUTION, tick_interval};
use crate::paxos::machine::LEAST_DUE;
use crate::paxos::{Command, Instance, Invariants, RequestId, Stance, Timer, holds};
use crate::status::{ClockConcerns, Clocks, Report, StatusRequest, offset_in_words};

/// If nothing is due even this much later, nothing waits for the time.
const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Times are in milliseconds since 1970.
#[derive(Debug)]
pub struct Submitter {
    clock: SteadyClock,
    rollout: Rollout,
    /// The end of the log at the last tick, and its time.
    tick: (Instance, u64),
    /// The last command that was due, and its time unless the next one may follow at once.
    due: (RequestId, u64),
    /// The bytes of due commands that may be submitted next; 0 stands for one command.
    due_bytes: usize,
    /// The round of the last campaign, and the state machine's command about it until that is applied.
    campaign: (u32, Option<Command>),
    warnings: RateLimit,
}

fn follows(leader: Party, view: View<'_>) -> bool {
    let stance = view.leader().map(|it| it.stance());
    matches!(stance, Some(Stance::Follower(Some(primary))) if Party::Leader(*primary) == leader)
}

impl Submitter {
    pub fn new(environment: &Environment, file: Option<ClockFile>) -> Self {
        let (rollout, tick, due, due_bytes, campaign, warnings) = Default::default();
        let clock = SteadyClock::new(Now::of(environment), file);
        Submitter { clock, rollout, tick, due, due_bytes, campaign, warnings }
    }

    pub(super) fn forget_former_members(&mut self, view: View<'_>) {
        self.clock.retain_peers(|peer| view.has_role(peer));
        self.rollout.retain_peers(|peer| view.has_role(peer));
    }

    pub(super) fn invariants(&self, view: View<'_>) -> Invariants {
        let mut peers = self.clock.peers().chain(self.rollout.peers());
        let are_members = peers.all(|peer| view.has_role(peer));
        holds(are_members, "the clock or the version of a former member is kept")
    }

    fn millis(&self, view: View<'_>) -> u64 {
        self.clock.time(view.now).as_millis() as u64
    }

    /// Compares the cluster's time with the wall clock, and asks the other leaders for theirs.
    pub(super) fn keep_time(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = view.leader().filter(|_| self.clock.must_look(view.now)) else { return };
        let (now, executor, name) = (Now::of(view.environment), leader.executor(), view.me.name());
        let (machine, logged) = (executor.machine(), executor.sessions().time.now());
        // The time of the log never goes back, and a state machine that reads it counts its durations from there.
        let least = Duration::from_millis(if machine.reads_time() { logged } else { 0 });
        let may_jump = |time: Duration| {
            let late = time.saturating_add(CENTURY).as_millis() as u64;
            leader.is_current() && !machine.reads_time() && machine.due(late, 1).is_empty()
        };
        if let Some(step) = self.clock.look(now, least, may_jump).map(offset_in_words) {
            let words = format!(
                "its clock has stepped, and is {step} where it was. Durations stay as they are"
            );
            tracing::warn!(event = "clock", role = name, "{name}: {words}");
        }
        if let Err(error) = self.clock.save()
            && self.warnings.allows(view.now)
        {
            tracing::warn!("{name}: cannot save the cluster's time: {error}");
        }
        if view.takes_part
            && let Some(question) =
                self.clock.poll(view.is_primary(), now).map(StatusRequest::Clocks)
        {
            view.other_leader_ids().for_each(|to| out.send(to, Parcel::StatusRequest(question)));
        }
    }

    /// Answers a question about the clocks, and asks a primary in return.
    pub(super) fn answer(
        &mut self,
        to: Id,
        question: u64,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Option<Report> {
        let now = view.takes_part.then(|| Now::of(view.environment))?;
        if follows(Party::of(to), view)
            && let Some(question) = self.clock.ask_back(question, now)
        {
            out.send(to, Parcel::StatusRequest(StatusRequest::Clocks(question)));
        }
        Some(Report::Clocks(self.clock.answer(question, view.is_primary(), now)))
    }

    pub(super) fn on_report(&mut self, from: Party, report: &Report, view: View<'_>) {
        match report {
            Report::Clocks(clocks) => self.on_clocks(from, *clocks, view),
            Report::Versions(Some(versions)) => self.rollout.hear(from, versions.newest),
            _ => {}
        }
    }

    fn on_clocks(&mut self, from: Party, clocks: Clocks, view: View<'_>) {
        let heard = self.clock.hear(from, follows(from, view), clocks, Now::of(view.environment));
        let words = match heard {
            None => return,
            Some(0) => "agrees with this one again".to_owned(),
            Some(by) => {
                format!("is {} this one: see whether both machines run NTP", offset_in_words(by))
            }
        };
        let (name, other) = (view.me.name(), Names::of(view.membership()).party(from));
        tracing::warn!(event = "clock", role = name, "{name}: the clock of {other} {words}");
    }

    pub(super) fn concerns(&self, view: View<'_>) -> ClockConcerns {
        self.clock.concerns(Now::of(view.environment))
    }

    /// Adds to the commands that a primary is about to propose. `window` is the clients' window, in bytes.
    pub(super) fn poll(&mut self, window: usize, view: View<'_>, out: &mut Outbox) {
        self.rollout.poll(view, out);
        self.submit_due(window, view, out);
        self.tick_for_leases(view, out);
    }

    /// If the leader has just begun a campaign, returns the commands that activate a new version, and that tell the state
    /// machine of the election. A candidate proposes its commands in order, so these come first.
    #[inline]
    pub(super) fn on_campaign(&mut self, view: View<'_>) -> Option<Vec<Command>> {
        let leader = view.leader().filter(|leader| leader.round() != self.campaign.0)?;
        self.campaign = (leader.round(), None);
        let (ballot, name) = (leader.stance().ballot()?, view.me.name());
        let mut commands = Vec::from_iter(self.rollout.activation(view));
        if let Some(payload) = leader.executor().machine().elected(name.split('/').next()?) {
            let elected = Command::elected(&payload, ballot, view.end());
            self.campaign.1 = Some(elected.clone());
            commands.extend(self.tick_for_own(view));
            commands.push(elected);
        }
        Some(commands)
    }

    /// True until the state machine has heard of this primary. A candidate that was far behind has given that command a
    /// lease that has ended, so it is submitted again.
    fn must_tell_of_election(&mut self, view: View<'_>, out: &mut Outbox) -> bool {
        let Some((leader, command)) = view.leader().zip(self.campaign.1.as_mut()) else {
            return false;
        };
        let sessions = leader.executor().sessions();
        if sessions.remembers(command.id.client) {
            self.campaign.1 = None;
        } else if !leader.is_pending(command.id) {
            command.id.client.lease_start = view.end();
            let elected = command.clone();
            out.inputs.extend(self.tick_for_own(view).map(Input::Own));
            out.submit(Input::Own(elected));
        }
        self.campaign.1.is_some()
    }

    fn tick(&mut self, view: View<'_>) -> Command {
        let time = self.millis(view);
        self.tick = (view.end(), time);
        // Ticks that wait together need different names.
        let mut tick = Command::tick(time, view.end());
        (tick.id.sequence, tick.acknowledged) = (time, time);
        tick
    }

    /// The tick that goes before commands which the state machine has asked for, if it reads the time. In an idle
    /// cluster, they would otherwise get the time of the last client's command.
    fn tick_for_own(&mut self, view: View<'_>) -> Option<Command> {
        let reads_time = view.leader()?.executor().machine().reads_time();
        reads_time.then(|| self.tick(view))
    }

    /// Adds a tick to other commands, several times in each lease.
    fn tick_for_leases(&mut self, view: View<'_>, out: &mut Outbox) {
        let proposes = out.timers.contains_key(&Timer::Propose) || !out.inputs.is_empty();
        let interval = view.setup.and_then(|setup| tick_interval(setup.limits.lease));
        let Some((leader, interval)) = view.leader().filter(|_| proposes).zip(interval) else {
            return;
        };
        let last = leader.executor().sessions().time.last_tick().unwrap_or_default();
        if view.end() >= last.max(self.tick.0).plus(interval) {
            out.submit(Input::Own(self.tick(view)));
        }
    }

    /// Submits a tick before the commands of a client, if the state machine reads the time and the last tick is old.
    /// Requests that wait for room get none yet, because it would take that room.
    pub(super) fn tick_for_machine(&mut self, view: View<'_>, out: &mut Outbox) {
        if let Some(leader) = view.leader()
            && leader.stance().ballot().is_some()
            && leader.executor().machine().reads_time()
            && self.millis(view).abs_diff(self.tick.1) >= RESOLUTION
        {
            out.submit(Input::Own(self.tick(view)));
        }
    }

    /// Submits the commands that are due, unless the last ones are pending or recent. A long command suggests that more
    /// is due, so no pause follows it, and the next round may have twice as many bytes.
    ///
    /// During one round, clients get at most one window of commands in. A round may have two windows, so it keeps up.
    pub(super) fn submit_due(&mut self, window: usize, view: View<'_>, out: &mut Outbox) {
        let (last, then) = self.due;
        let Some(leader) = view.leader().filter(|it| it.is_current() && !it.is_pending(last))
        else {
            return;
        };
        let time = self.millis(view);
        if self.must_tell_of_election(view, out) || time.abs_diff(then) < RESOLUTION {
            return;
        }
        let due = leader.executor().machine().due(time, self.due_bytes.clamp(1, 2 * window));
        let bytes: usize = due.iter().map(|payload| payload.len().max(LEAST_DUE)).sum();
        self.due_bytes = 2 * bytes;
        if !due.is_empty() {
            out.inputs.extend(self.tick_for_own(view).map(Input::Own));
        }
        for (sequence, payload) in (0..).zip(due) {
            let mut command = Command::due(&payload, view.end());
            // The commands of a round need different names, and nobody waits for their answers.
            (command.id.sequence, command.acknowledged) = (sequence, sequence);
            self.due = (command.id, if bytes > MAX_COMMAND / 4 { 0 } else { time });
            out.submit(Input::Own(command));
        }
    }
}
