//! Logs and measures what a role does. It only reads.

mod disk_watch;
mod drops;
mod finding_log;
pub mod meter;
mod monitor;
mod progress;
mod state_size;

use std::time::{Duration, Instant};

use stateright::actor::Id;

use self::disk_watch::DiskWatch;
use self::drops::Drops;
use self::finding_log::FindingLog;
use self::meter::{LastReading, Meter, Reading};
use self::monitor::Monitor;
use self::progress::{Progress, Signs};
use self::state_size::StateSize;
use super::disk_latency::DiskLatency;
use super::outbox::{Input, Tally};
use super::view::View;
use crate::env::counters::Counters;
use crate::env::rate_limit::RateLimit;
use crate::membership::MemberRole;
use crate::membership::party::Party;
use crate::net::udp::Network;
use crate::paxos::{AcceptorId, Invariants, Message, Panic, Timer};
use crate::status::{Noticed, RoleFinding, RoleStatus, StoreStatus};
use crate::storage::journal::JournalStats;

/// The shortest time between two readings, and between two checks of progress. A role has a turn at least once a second.
const EVERY: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub struct Telemetry {
    monitor: Monitor,
    meter: Meter,
    drops: Drops,
    disk_watch: DiskWatch,
    progress: Progress,
    state_size: StateSize,
    /// The result of the last check of progress.
    findings: Vec<RoleFinding>,
    finding_log: FindingLog,
    checks_at: Instant,
    /// The number of panics of the state machine at the end of the last turn.
    panics: u64,
    warnings: RateLimit,
    /// Where readings are left; `None` if nobody looks.
    pub last_reading: Option<LastReading>,
    reads_at: Instant,
}

impl Telemetry {
    pub(super) fn new(election: Option<Duration>, network: Network, view: View<'_>) -> Self {
        Telemetry {
            monitor: Monitor::new(view.me),
            meter: Meter::default(),
            drops: Drops::new(network, view.now),
            disk_watch: DiskWatch::new(election),
            progress: Progress::new(election, network.datagram, view.now),
            state_size: StateSize::default(),
            findings: Vec::new(),
            finding_log: FindingLog::default(),
            checks_at: view.now,
            panics: view.leader().map_or(0, |it| it.executor().panics().1),
            warnings: RateLimit::default(),
            last_reading: None,
            reads_at: view.now,
        }
    }

    /// A role has sent something, and so owes no message.
    pub(super) fn on_answer(&mut self, from: Party) {
        self.monitor.on_answer(from);
    }

    #[inline]
    pub(super) fn on_input(&mut self, input: &Input<'_>, view: View<'_>) {
        match input {
            Input::Message(src, it) => self.monitor.hear(Party::of(*src), it.parts().1, view.now),
            Input::Timer(Timer::Resend) => self.monitor.on_resend(view.now),
            _ => {}
        }
    }

    pub(super) fn on_messages(&mut self, messages: &[(Id, Message)], view: View<'_>) {
        self.monitor.follow(view.membership());
        for (to, message) in messages {
            self.monitor.send(*to, message.parts().1, view.now);
            self.meter.send(*to, message.parts().1, view.now);
        }
    }

    pub(super) fn on_sync(&mut self, took: Duration, latency: &DiskLatency, view: View<'_>) {
        self.meter.totals.syncs.add(took, 1);
        if let Some(words) = self.disk_watch.look(latency, view.now) {
            tracing::warn!(event = "disk", role = view.me.name(), "{}: {words}", view.me.name());
        }
    }

    /// `replays` is true if the turn may have applied commands from before the start.
    pub(super) fn end_turn(&mut self, replays: bool, view: View<'_>) {
        let Some(leader) = view.leader() else { return };
        self.monitor.look(leader, view.lag.behind(view.end()), view.now);
        self.meter.on_applied(view.end(), view.now);
        let (last, count) = leader.executor().panics();
        if std::mem::replace(&mut self.panics, count) < count && self.warnings.allows(view.now) {
            let (name, last) =
                (view.me.name(), last.last().map_or(String::new(), Panic::to_string));
            match replays {
                true => {
                    tracing::info!("{name}: applies earlier commands again, and as before, {last}")
                }
                false => tracing::error!("{name}: {last}; {count} panics so far"),
            }
        }
    }

    pub(super) fn invariants(&self, view: View<'_>) -> Invariants {
        self.monitor.invariants(view.membership())?;
        self.meter.invariants(view)
    }

    pub(super) fn is_check_due(&self, now: Instant) -> bool {
        self.checks_at <= now
    }

    /// Checks the role's progress, and logs the result together with the findings of the services. `transfer` changes
    /// while a snapshot is being fetched or restored.
    pub(super) fn check(
        &mut self,
        transfer: Option<u64>,
        of_services: &[RoleFinding],
        view: View<'_>,
    ) {
        self.checks_at = view.now + EVERY;
        let signs = Signs {
            heartbeat: self.monitor.primary_heard,
            has_quorum: !self.monitor.quorum_lost,
            transfer,
            answered: self.meter.answered,
            overloaded: self.meter.overloaded,
            is_store_full: store(view).is_some_and(|store| store.bytes >= store.limit),
        };
        self.findings = self.progress.check(signs, view);
        self.findings.extend(self.state_size.finding(view));
        let all = [&self.findings, of_services].concat();
        self.finding_log.update(&view.me.name(), &all, view.now);
    }

    pub(super) fn look_at_drops(
        &mut self,
        network: impl FnOnce() -> Network,
        counters: &Counters,
        view: View<'_>,
    ) {
        for words in self.drops.look(network, counters.incomplete.get(), view.now) {
            tracing::warn!(event = "drops", role = view.me.name(), "{}: {words}", view.me.name());
        }
    }

    /// The silent acceptors, each with the time since its last answer, in seconds.
    pub(super) fn silent(&self, now: Instant) -> Vec<(AcceptorId, u64)> {
        self.monitor.silent(now)
    }

    pub(super) fn noticed(&self, latency: &DiskLatency, view: View<'_>) -> Noticed {
        Noticed {
            slow_disk: self.disk_watch.slow_disk(latency, view.now),
            silent: self.silent(view.now),
            store: store(view),
            work: self.meter.totals.work(),
            findings: self.findings.clone(),
            ..Noticed::default()
        }
    }

    pub(super) fn is_reading_due(&self, now: Instant) -> bool {
        self.last_reading.is_some() && self.reads_at <= now
    }

    /// Never waits for the thread that fetches the readings.
    pub(super) fn leave_reading(
        &mut self,
        noticed: Noticed,
        journal: Option<JournalStats>,
        tally: Tally,
        view: View<'_>,
    ) {
        let Some(Ok(mut last)) = self.last_reading.as_ref().map(|last| last.try_lock()) else {
            return;
        };
        let membership = view.membership();
        let peer = |listed: &MemberRole| {
            let answers = noticed.silent.iter().all(|(it, _)| Party::Acceptor(*it) != listed.party);
            (listed.member.clone(), answers)
        };
        *last = Some(Reading {
            at: view.now,
            takes_part: view.takes_part,
            role: RoleStatus::of(view.state),
            peers: membership.acceptors().map(peer).collect(),
            noticed,
            epoch: membership.epoch.number,
            versions: (membership.version, view.me.speaks),
            lag: view.lag.behind(view.end()),
            has_quorum: !self.monitor.quorum_lost,
            journal_bytes: journal.map_or(0, |stats| stats.bytes),
            tally,
            totals: self.meter.totals.clone(),
        });
        self.reads_at = view.now + EVERY;
    }
}

/// The size of a leader's state machine, and its limit.
fn store(view: View<'_>) -> Option<StoreStatus> {
    view.leader().map(|leader| StoreStatus {
        bytes: leader.executor().machine().footprint(),
        limit: view.setup.map_or(u64::MAX, |setup| setup.store),
    })
}
