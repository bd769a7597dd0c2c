//! Submits the commands that a primary proposes by itself, and not for a client.
//!
//! The protocol has no clock, so the host creates these commands and gives them to the leader:
//!
//! - A [**tick**](synod_paxos::log_time) writes the [cluster's time](steady) into the log. While keys have timers,
//!   some ticks also carry a **stamp** with [the time of these timers](timer_clock).
//! - A [**due command**](crate::StateMachine::due) is one that the state machine asks for at a
//!   certain time, for example to expire keys.
//! - A [**takeover**](synod_paxos::term) begins the term of a new primary.
//! - An [**election command**](crate::StateMachine::elected) tells the state machine which member
//!   has become primary.
//! - An [**activation**](rollout) switches all leaders to a new version of the state machine.

pub mod clock_file;
mod rollout;
mod steady;
mod timer_clock;

use std::time::Duration;

use stateright::actor::Id;
use synod_paxos::limits::MAX_COMMAND;
use synod_paxos::log_time::{RESOLUTION, tick_interval};
use synod_paxos::machine::LEAST_DUE;
use synod_paxos::machine::timer_lag::with_timer_lag;
use synod_paxos::{Command, Instance, Invariants, RequestId, Stance, Term, Timer, holds};

use self::clock_file::ClockFile;
use self::rollout::Rollout;
use self::steady::{Now, SteadyClock};
use self::timer_clock::TimerClock;
use crate::env::Environment;
use crate::env::rate_limit::RateLimit;
use crate::host::outbox::{Input, Outbox, Parcel};
use crate::host::view::View;
use crate::membership::names::Names;
use crate::membership::party::Party;
use crate::status::{ClockConcerns, Clocks, Report, StatusRequest, offset_in_words};

/// To find out whether the state machine has any deadline at all, such as a key that will expire, the primary asks
/// which commands would be due this far in the future.
const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The service that creates the commands which a primary proposes without a client, such as the expiry of keys. Its
/// time fields use the clock that the cluster shares, in milliseconds since 1970.
#[derive(Debug)]
pub struct Submitter {
    clock: SteadyClock,
    timer_clock: TimerClock,
    rollout: Rollout,
    /// The end of the log when this leader last created a tick.
    last_tick_end: Instance,
    /// The time that this leader wrote into its last tick.
    last_tick_time: u64,
    /// The time of reads, as it was when no command was waiting.
    read_time: u64,
    /// The id of the last submitted command that the state machine itself had scheduled, or of a later stamp.
    last_due_id: RequestId,
    /// When the state machine's scheduled commands (such as key expiry) were last submitted; 0 if more may follow
    /// without a pause.
    last_due_time: u64,
    /// How many bytes of scheduled commands (such as key expiry) to request from the state machine next. At 0, one
    /// command is requested.
    due_bytes: usize,
    /// The round of this leader's last election campaign, to detect when a new campaign begins.
    campaign_round: u32,
    /// The command that tells the state machine that this member was elected; `None` once the command is applied.
    election_command: Option<Command>,
    warnings: RateLimit,
}

/// Returns true if this member is a follower, and believes that `peer` is the primary.
fn follows(peer: Party, view: View<'_>) -> bool {
    let stance = view.leader().map(|leader| leader.stance());
    matches!(stance, Some(Stance::Follower(Some(primary))) if Party::Leader(*primary) == peer)
}

impl Submitter {
    pub fn new(environment: &Environment, file: Option<ClockFile>) -> Self {
        Submitter {
            clock: SteadyClock::new(Now::of(environment), file),
            timer_clock: TimerClock::default(),
            rollout: Rollout::default(),
            last_tick_end: Instance(0),
            last_tick_time: 0,
            read_time: 0,
            last_due_id: RequestId::default(),
            last_due_time: 0,
            due_bytes: 0,
            campaign_round: 0,
            election_command: None,
            warnings: RateLimit::default(),
        }
    }

    pub fn forget_former_members(&mut self, view: View<'_>) {
        self.clock.retain_peers(|peer| view.has_role(peer));
        self.rollout.retain_peers(|peer| view.has_role(peer));
    }

    pub fn invariants(&self, view: View<'_>) -> Invariants {
        let mut peers = self.clock.peers().chain(self.rollout.peers());
        let are_members = peers.all(|peer| view.has_role(peer));
        holds(are_members, "the clock or the version of a former member is kept")
    }

    /// Returns the [`Context::time`](crate::Context::time) that a command would get if it were proposed now.
    pub fn time(&self, view: View<'_>) -> Duration {
        self.clock.time(view.now)
    }

    /// Returns the cluster's time, in milliseconds since 1970.
    fn millis(&self, view: View<'_>) -> u64 {
        self.clock.time(view.now).as_millis() as u64
    }

    /// Returns the time for a client's read, in milliseconds since 1970; `None` if the state machine reads no time.
    ///
    /// No later command may get an earlier time, or a read could show a lease as expired which that command still finds held.
    /// The next command may get a tick that is a little old, and one that waits has its tick already. While commands wait,
    /// their ticks move the time of reads on.
    pub fn read_time(&mut self, view: View<'_>) -> Option<u64> {
        let leader = view.leader()?;
        if !leader.executor().machine().reads_time() {
            return None;
        }
        if leader.unanswered(false).0 == 0 {
            self.read_time = self.millis(view).saturating_sub(RESOLUTION);
        }
        Some(self.read_time)
    }

    /// Periodically moves the cluster's shared time towards this machine's wall clock, and saves the offset between the
    /// two. Also asks the other members for their clock readings.
    pub fn keep_time(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = view.leader() else { return };
        if !self.clock.is_check_due(view.now) {
            return;
        }
        let now = Now::of(view.environment);
        let name = view.me.name();
        let machine = leader.executor().machine();
        // Keep the cluster's time at or above the last time in the log, which never goes back. Otherwise the state
        // machine would see time stand still, and its timeouts would last too long.
        let min_time = if machine.reads_time() {
            Duration::from_millis(leader.executor().sessions().time.now())
        } else {
            Duration::ZERO
        };
        // A jump of the cluster's time would shorten or lengthen running timeouts. So allow a jump only on an
        // up-to-date primary whose state machine neither reads the time nor has any deadline.
        let may_jump = |time: Duration| {
            let far_future = time.saturating_add(CENTURY).as_millis() as u64;
            leader.is_current() && !machine.reads_time() && machine.due(far_future, 1).is_empty()
        };
        if let Some(step) = self.clock.check(now, min_time, may_jump) {
            let step = offset_in_words(step);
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
        if view.is_admitted
            && let Some(question) = self.clock.poll(view.is_primary(), now)
        {
            for peer in view.other_leader_ids() {
                out.send(peer, Parcel::StatusRequest(StatusRequest::Clocks(question)));
            }
        }
    }

    /// Returns this member's clock readings in answer to a request from `to`, or `None` until peers have admitted this
    /// member after its start. If `to` is the primary, also asks `to` for its own readings.
    pub fn answer(
        &mut self,
        to: Id,
        question: u64,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Option<Report> {
        if !view.is_admitted {
            return None;
        }
        let now = Now::of(view.environment);
        if follows(Party::of(to), view)
            && let Some(own_question) = self.clock.ask_back(question, now)
        {
            out.send(to, Parcel::StatusRequest(StatusRequest::Clocks(own_question)));
        }
        let mut clocks = self.clock.answer(question, view.is_primary(), now);
        // A client asks in order to tell how long a key has left.
        if Party::of(to) == Party::Client
            && let Some(millis) = self.timer_clock.millis(view.now)
        {
            clocks.time = Some(Duration::from_millis(millis));
        }
        Some(Report::Clocks(clocks))
    }

    pub fn on_report(&mut self, from: Party, report: &Report, view: View<'_>) {
        match report {
            Report::Clocks(clocks) => self.on_clocks(from, *clocks, view),
            Report::Versions(Some(versions)) => self.rollout.on_version(from, versions.newest),
            _ => {}
        }
    }

    /// Handles the clock readings of the peer `from`. Logs a warning when the peer's wall clock begins or ceases to
    /// disagree with this machine's.
    fn on_clocks(&mut self, from: Party, clocks: Clocks, view: View<'_>) {
        let is_from_primary = follows(from, view);
        let now = Now::of(view.environment);
        let words = match self.clock.on_answer(from, is_from_primary, clocks, now) {
            None => return,
            Some(0) => "agrees with this one again".to_owned(),
            Some(by) => {
                format!("is {} this one: see whether both machines run NTP", offset_in_words(by))
            }
        };
        let name = view.me.name();
        let other = Names::of(view.membership()).party(from);
        tracing::warn!(event = "clock", role = name, "{name}: the clock of {other} {words}");
    }

    pub fn concerns(&self, view: View<'_>) -> ClockConcerns {
        self.clock.concerns(Now::of(view.environment))
    }

    /// Submits the commands that the primary itself needs now, such as key expiry, so that they are proposed together
    /// with the clients' commands. `window` is the limit on the clients' bytes in flight.
    pub fn poll(&mut self, window: usize, view: View<'_>, out: &mut Outbox) {
        self.rollout.poll(view, out);
        self.submit_due(window, view, out);
        self.tick_for_leases(view, out);
    }

    /// Returns true if keys have timers, or if the state machine wants a command within this time. No deadline announces
    /// either: the primary looks in each turn.
    pub fn is_due_within(&self, time: Duration, view: View<'_>) -> bool {
        let Some(leader) = view.leader() else { return false };
        let then = (self.time(view) + time).as_millis() as u64;
        self.timer_clock.millis(view.now).is_some()
            || !leader.executor().machine().due(then, 1).is_empty()
    }

    /// Returns the commands that this leader must propose first if it wins the election campaign that it has just
    /// begun. Returns `None` if no new campaign has begun.
    ///
    /// The commands begin its term, activate a new version of the state machine, and tell that who was elected. A
    /// candidate queues commands in order of arrival, so these commands come before any client's.
    #[inline]
    pub fn on_campaign(&mut self, view: View<'_>) -> Option<Vec<Command>> {
        let leader = view.leader()?;
        if leader.round() == self.campaign_round {
            return None;
        }
        self.campaign_round = leader.round();
        self.election_command = None;
        let ballot = leader.stance().ballot()?;
        let role_name = view.me.name();
        let term = Term::new(leader.epoch().number, ballot);
        let mut commands = vec![Command::takeover(term, view.end())];
        commands.extend(self.rollout.activation(view));
        let member_name = role_name.split('/').next()?;
        if let Some(payload) = leader.executor().machine().elected(member_name) {
            let elected = Command::elected(&payload, ballot, view.end());
            self.election_command = Some(elected.clone());
            commands.extend(self.tick_for_own(view));
            commands.push(elected);
        }
        Some(commands)
    }

    /// Resubmits the command that tells the state machine of this primary's election, if that command is neither
    /// applied nor pending. Returns true as long as the command is not applied.
    fn ensure_election_command(&mut self, view: View<'_>, out: &mut Outbox) -> bool {
        let Some(leader) = view.leader() else { return false };
        let Some(command) = &mut self.election_command else { return false };
        // Look for the command itself, not just for its session: the command of an earlier election may have opened the
        // same session.
        if leader.executor().has(command.id) {
            self.election_command = None;
            return false;
        }
        if !leader.is_pending(command.id) {
            // The command was probably refused because its session had expired. A session's lifetime counts from a log
            // position, and a lagging candidate picks one that is too old. Retry from the current end of the log.
            command.id.client.lease_start = view.end();
            let elected = command.clone();
            if let Some(tick) = self.tick_for_own(view) {
                out.submit(Input::Own(tick));
            }
            out.submit(Input::Own(elected));
        }
        true
    }

    /// Creates a tick: a command that writes the cluster's current time into the log.
    fn tick(&mut self, view: View<'_>) -> Command {
        // Reads must not fall back to an old time while this tick waits.
        self.read_time(view);
        let time = self.millis(view);
        self.last_tick_end = view.end();
        self.last_tick_time = time;
        let mut tick = Command::tick(time, view.end());
        // Use the time as the sequence number. With equal numbers, this command would be taken for a duplicate of an
        // earlier tick that is still pending.
        tick.id.sequence = time;
        tick.acknowledged = time;
        tick
    }

    /// Creates a tick, to go before a command that the state machine has asked for. Returns
    /// `None` if the state machine does not read the time.
    ///
    /// Without the tick, that command would see the time of the last client command. In an idle cluster, that may be
    /// long ago.
    fn tick_for_own(&mut self, view: View<'_>) -> Option<Command> {
        let reads_time = view.leader()?.executor().machine().reads_time();
        if reads_time { Some(self.tick(view)) } else { None }
    }

    /// Submits a tick if the log has grown enough since the last one.
    /// The expiry of client sessions needs these ticks. A tick only accompanies other commands, so
    /// that an idle cluster writes nothing.
    fn tick_for_leases(&mut self, view: View<'_>, out: &mut Outbox) {
        let will_propose = out.timers.contains_key(&Timer::Propose) || !out.inputs.is_empty();
        if !will_propose {
            return;
        }
        let (Some(leader), Some(setup)) = (view.leader(), view.setup) else { return };
        let Some(interval) = tick_interval(setup.limits.lease) else { return };
        let last_applied_tick = leader.executor().sessions().time.last_tick().unwrap_or_default();
        if view.end() >= last_applied_tick.max(self.last_tick_end).plus(interval) {
            out.submit(Input::Own(self.tick(view)));
        }
    }

    /// Submits a tick ahead of a client's commands, if the state machine reads the time and
    /// the last tick is old.
    ///
    /// Call just before handing the commands to the leader. Any earlier, the tick would take the capacity that the
    /// commands are waiting for.
    pub fn tick_for_machine(&mut self, view: View<'_>, out: &mut Outbox) {
        if let Some(leader) = view.leader()
            && leader.stance().ballot().is_some()
            && leader.executor().machine().reads_time()
            && self.millis(view).abs_diff(self.last_tick_time) >= RESOLUTION
        {
            out.submit(Input::Own(self.tick(view)));
        }
    }

    /// Submits a tick with this time of the timers, or one that ends the stamps. Due commands wait for it.
    fn submit_stamp(&mut self, millis: Option<u64>, view: View<'_>, out: &mut Outbox) {
        let tick = self.tick(view).stamped(millis);
        if let Some(millis) = millis {
            self.timer_clock.on_proposed(millis, view);
        }
        self.last_due_id = tick.id;
        out.submit(Input::Own(tick));
    }

    /// Asks the state machine which commands are due now, such as the expiry of keys, and submits them as one group.
    /// Does nothing while the previous group is pending or very recent.
    ///
    /// `window` is the limit on the clients' bytes in flight. Each group may be twice as large as the previous one, up
    /// to `2 * window` bytes. Clients add at most `window` bytes while a group is pending, so expiry keeps up with the
    /// clients.
    pub fn submit_due(&mut self, window: usize, view: View<'_>, out: &mut Outbox) {
        let Some(leader) = view.leader() else { return };
        self.timer_clock.follow(view);
        if !leader.is_current() || leader.is_pending(self.last_due_id) {
            return;
        }
        let time = self.millis(view);
        let awaits_election_command = self.ensure_election_command(view, out);
        if awaits_election_command || time.abs_diff(self.last_due_time) < RESOLUTION {
            return;
        }
        // A due command may start a timeout. A successor that still had the old time would end it early or late.
        if self.clock.is_settling(view.now) {
            return;
        }
        let timer_time = self.timer_clock.millis(view.now).unwrap_or(time);
        let lag = time.checked_signed_diff(timer_time).unwrap_or_default();
        let max_bytes = self.due_bytes.clamp(1, 2 * window);
        let (due, has_timers) =
            with_timer_lag(lag, || leader.executor().machine().due(time, max_bytes));
        // A state machine that has commands of its own may not have asked its store, which may still have timers.
        let is_store_asked = has_timers || due.is_empty();
        if is_store_asked && self.timer_clock.is_stamp_due(has_timers, view) {
            self.submit_stamp(has_timers.then_some(timer_time), view, out);
            return;
        }
        let bytes: usize = due.iter().map(|payload| payload.len().max(LEAST_DUE)).sum();
        self.due_bytes = 2 * bytes;
        if due.is_empty() {
            return;
        }
        // After a large group of commands, more are probably due. Skip the usual pause, or that backlog would grow.
        let is_large = bytes > MAX_COMMAND / 4;
        self.last_due_time = if is_large { 0 } else { time };
        if let Some(tick) = self.tick_for_own(view) {
            out.submit(Input::Own(tick));
        }
        for (sequence, payload) in (0..).zip(due) {
            let mut command = Command::due(&payload, view.end());
            // Number the commands, or they would be taken for duplicates of each other. Each command also acknowledges
            // the replies to the earlier ones, so that members do not store replies that nobody reads.
            command.id.sequence = sequence;
            command.acknowledged = sequence;
            self.last_due_id = command.id;
            out.submit(Input::Own(command));
        }
    }
}
