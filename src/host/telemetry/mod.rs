//! Observes one role of a member, for the log, `synod status` and the metrics. It never influences the protocol.

mod disk_watch;
mod drops;
mod finding_log;
pub mod meter;
mod monitor;
mod progress;
pub mod reporter;
mod state_size;

use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::{Invariants, Message, Panic, Timer};

use self::disk_watch::DiskWatch;
use self::drops::Drops;
use self::finding_log::FindingLog;
use self::meter::{LastReading, Meter, Reading};
use self::monitor::Monitor;
use self::progress::{Progress, Signs};
use self::state_size::StateSize;
use super::events::Heard;
use super::liveness::disk_latency::DiskLatency;
use super::liveness::silence::{Change, Silence};
use super::outbox::{Input, Tally};
use super::view::View;
use crate::env::rate_limit::RateLimit;
use crate::membership::MemberRole;
use crate::membership::party::Party;
use crate::net::udp::Network;
use crate::status::{Noticed, RoleFinding, RoleStatus, StoreStatus};
use crate::storage::journal::JournalStats;

/// The minimum time between two updates of the metrics, and between two checks of whether the role is stuck. The actual
/// time can be up to a second, because an idle host wakes only that often.
const INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub struct Telemetry {
    monitor: Monitor,
    meter: Meter,
    drops: Drops,
    disk_watch: DiskWatch,
    progress: Progress,
    state_size: StateSize,
    /// The health problems that were found when the role was last checked for being stuck.
    findings: Vec<RoleFinding>,
    finding_log: FindingLog,
    checks_at: Instant,
    /// The state machine's total number of panics after the last turn.
    panics: u64,
    warnings: RateLimit,
    /// The slot from which another thread reads the values of the metrics; `None` if metrics are not served.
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
            progress: Progress::new(election, view.now),
            state_size: StateSize::default(),
            findings: Vec::new(),
            finding_log: FindingLog::default(),
            checks_at: view.now,
            panics: view.leader().map_or(0, |leader| leader.executor().panics().1),
            warnings: RateLimit::default(),
            last_reading: None,
            reads_at: view.now,
        }
    }

    #[inline]
    pub(super) fn on_input(&mut self, input: &Input<'_>, silence: &Silence, view: View<'_>) {
        match input {
            Input::Message(src, message) => {
                self.monitor.on_message(Party::of(*src), Heard::of(message), view.now)
            }
            Input::Timer(Timer::Resend) => self.monitor.on_resend(silence, view.now),
            _ => {}
        }
    }

    pub(super) fn on_sending(&mut self, messages: &[(Id, Message)], view: View<'_>) {
        self.monitor.follow(view.membership());
        for (to, message) in messages {
            self.meter.send(*to, message, view.now);
        }
    }

    pub(super) fn on_sync(&mut self, took: Duration, latency: &DiskLatency, view: View<'_>) {
        self.meter.totals.syncs.add(took, 1);
        if let Some(words) = self.disk_watch.look(latency, view.now) {
            tracing::warn!(event = "disk", role = view.me.name(), "{}: {words}", view.me.name());
        }
    }

    /// Logs what has changed for a leader in this turn. `replays` is true if the leader may
    /// still be replaying its log after a restart.
    pub(super) fn end_turn_of_leader(
        &mut self,
        replays: bool,
        silence: &Silence,
        changes: &[Change],
        view: View<'_>,
    ) {
        let Some(leader) = view.leader() else { return };
        self.monitor.log_stance(leader, silence, view.now);
        self.monitor.log_acceptors(silence, changes, view.now);
        self.monitor.log_catch_up(view.end(), view.lag.behind(view.end()), view.now);
        self.meter.on_applied(view.end(), view.now);

        let (recent, count) = leader.executor().panics();
        let has_new_panic = count > self.panics;
        self.panics = count;
        if has_new_panic && self.warnings.allows(view.now) {
            let name = view.me.name();
            let last = recent.last().map_or(String::new(), Panic::to_string);
            if replays {
                tracing::info!("{name}: applies earlier commands again, and as before, {last}");
            } else {
                tracing::error!("{name}: {last}; {count} panics so far");
            }
        }
    }

    pub(super) fn invariants(&self, silence: &Silence, view: View<'_>) -> Invariants {
        self.monitor.invariants(silence)?;
        self.meter.invariants(view)
    }

    pub(super) fn is_check_due(&self, now: Instant) -> bool {
        self.checks_at <= now
    }

    /// Checks whether this role is stuck, and logs any problems. Also logs the problems in `of_services`, which other
    /// parts of the host have found. `transfer` is the number of bytes done so far, if a snapshot is being fetched or
    /// restored.
    pub(super) fn check_progress(
        &mut self,
        transfer: Option<u64>,
        of_services: &[RoleFinding],
        silence: &Silence,
        view: View<'_>,
    ) {
        self.checks_at = view.now + INTERVAL;
        let signs = Signs {
            heartbeat: self.monitor.primary_heard,
            has_quorum: silence.has_quorum(),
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

    /// Warns if the operating system drops datagrams.
    pub(super) fn check_drops(&mut self, network: impl FnOnce() -> Network, view: View<'_>) {
        if let Some(words) = self.drops.look(network, view.now) {
            tracing::warn!(event = "drops", role = view.me.name(), "{}: {words}", view.me.name());
        }
    }

    pub(super) fn noticed(
        &self,
        latency: &DiskLatency,
        silence: &Silence,
        view: View<'_>,
    ) -> Noticed {
        Noticed {
            slow_disk: self.disk_watch.slow_disk(latency, view.now),
            silent: silence.silent(view.now),
            store: store(view),
            work: self.meter.totals.work(),
            findings: self.findings.clone(),
            ..Noticed::default()
        }
    }

    pub(super) fn is_reading_due(&self, now: Instant) -> bool {
        self.last_reading.is_some() && self.reads_at <= now
    }

    /// Publishes the current values of the metrics. If another thread is reading the previous values, skips the update
    /// instead of waiting.
    pub(super) fn publish_reading(
        &mut self,
        noticed: Noticed,
        journal: Option<JournalStats>,
        tally: Tally,
        silence: &Silence,
        view: View<'_>,
    ) {
        let Some(Ok(mut last)) = self.last_reading.as_ref().map(|last| last.try_lock()) else {
            return;
        };
        let membership = view.membership();
        let peer = |listed: &MemberRole| {
            let answers = noticed.silent.iter().all(|(id, _)| Party::Acceptor(*id) != listed.party);
            (listed.member.clone(), answers)
        };
        let own = membership.active().find(|listed| listed.party == view.me.party());
        let is_other = |listed: &&MemberRole| own.is_some_and(|own| own.member != listed.member);
        let others = membership.active().filter(is_other);
        *last = Some(Reading {
            at: view.now,
            takes_part: view.is_admitted,
            role: RoleStatus::of(view.state),
            peers: membership.acceptors().map(peer).collect(),
            others: others.map(|listed| (listed.party, listed.member.clone())).collect(),
            noticed,
            epoch: membership.epoch.number,
            versions: (membership.version, view.me.speaks),
            lag: view.lag.behind(view.end()),
            has_quorum: silence.has_quorum(),
            journal_bytes: journal.map_or(0, |stats| stats.bytes),
            tally,
            totals: self.meter.totals.clone(),
        });
        self.reads_at = view.now + INTERVAL;
    }
}

/// Returns the size of a leader's state machine and the limit on that size; `None` for an acceptor.
fn store(view: View<'_>) -> Option<StoreStatus> {
    view.leader().map(|leader| StoreStatus {
        bytes: leader.executor().machine().footprint(),
        limit: view.setup.map_or(u64::MAX, |setup| setup.store),
    })
}
