//! The page `/metrics`, with etcd's names.
//!
//! It has a metric of etcd only if synod-etcd has the thing that it measures. The member's own metrics follow, under
//! their names, so that one address serves both sets of alerts.

pub mod calls;
mod member;
pub mod operations;
pub mod page;
mod process;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use synod::MetricsReader;

use self::page::{Histogram, Kind, Page};
use crate::options::Version;

/// What a front counts. Those of calls are in [`calls`].
pub struct Metrics {
    member: MetricsReader,
    started_at: SystemTime,
    pub leader_changes: Counter,
    pub healthy_probes: Counter,
    pub failed_probes: Counter,
    pending_proposals: AtomicU64,
    pub failed_proposals: Counter,
    /// `None` until the member has caught up after its start.
    store: Mutex<Option<StoreFigures>>,
    /// The round trips to each other member, by its name.
    round_trips: Mutex<BTreeMap<String, Histogram>>,
}

#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub const fn new() -> Self {
        Counter(AtomicU64::new(0))
    }

    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Relaxed);
    }

    fn get(&self) -> f64 {
        self.0.load(Relaxed) as f64
    }
}

/// What the metrics say about the store. A scrape takes no view, which it might have to wait for.
#[derive(Clone, Copy, Debug)]
pub struct StoreFigures {
    pub bytes: u64,
    pub keys: u64,
    pub applied: u64,
    pub revision: i64,
    pub compacted: i64,
}

#[derive(Clone, Copy, Debug)]
pub struct WatchFigures {
    pub streams: usize,
    pub watchers: usize,
    /// The watchers that have not examined all changes.
    pub behind: usize,
}

/// What a front knows at the moment of a scrape.
pub struct Standing<'a> {
    /// The labels that name the cluster and the member in synod's own metrics.
    pub names: [(&'a str, &'a str); 2],
    pub member_id: u64,
    /// The id of the primary, or zero.
    pub primary: u64,
    pub is_learner: bool,
    pub quota: u64,
    pub version: Version,
    /// Whether the times of calls are wanted.
    pub is_extensive: bool,
    pub watches: WatchFigures,
    /// Returns the id of the member with a name.
    pub id_of: &'a dyn Fn(&str) -> u64,
}

/// Counts a proposal as pending until it is dropped, and then as failed unless the cluster has answered it.
pub struct PendingProposal<'a> {
    metrics: &'a Metrics,
    pub is_answered: bool,
}

impl Drop for PendingProposal<'_> {
    fn drop(&mut self) {
        self.metrics.pending_proposals.fetch_sub(1, Relaxed);
        if !self.is_answered {
            self.metrics.failed_proposals.add(1);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Metrics {
    pub fn new(member: MetricsReader, started_at: SystemTime) -> Self {
        Metrics {
            member,
            started_at,
            leader_changes: Counter::new(),
            healthy_probes: Counter::new(),
            failed_probes: Counter::new(),
            pending_proposals: AtomicU64::new(0),
            failed_proposals: Counter::new(),
            store: Mutex::default(),
            round_trips: Mutex::default(),
        }
    }

    pub fn begin_proposal(&self) -> PendingProposal<'_> {
        self.pending_proposals.fetch_add(1, Relaxed);
        PendingProposal { metrics: self, is_answered: false }
    }

    pub fn set_store(&self, figures: StoreFigures) {
        *lock(&self.store) = Some(figures);
    }

    /// Adds the current round trip to each other member to its histogram.
    pub fn sample_round_trips(&self) {
        member::sample_round_trips(&self.member.read(), &mut lock(&self.round_trips));
    }

    /// Returns true if an acceptor owes this member answers.
    pub fn has_silent_peer(&self) -> bool {
        let samples = self.member.read();
        samples.iter().any(|sample| sample.name() == "synod_peer_up" && sample.value() == 0.0)
    }

    /// Returns how many of this member's roles take part in the cluster.
    pub fn admitted_roles(&self) -> usize {
        let samples = self.member.read();
        let of_roles = samples.iter().filter(|sample| sample.name() == "synod_takes_part");
        of_roles.filter(|sample| sample.value() == 1.0).count()
    }

    /// Returns true if this member's store differs from another's, and no majority shares it.
    pub fn state_differs(&self) -> bool {
        let samples = self.member.read();
        samples.iter().any(|sample| sample.name() == "synod_state_differs" && sample.value() == 1.0)
    }

    pub fn render(&self, standing: &Standing<'_>) -> String {
        let mut page = Page::default();
        self.write_server(&mut page, standing);
        self.write_store(&mut page, standing.quota);
        operations::write(&mut page);
        write_watches(&mut page, standing.watches);
        let samples = self.member.read();
        member::write_log(&mut page, &samples);
        member::write_peers(&mut page, &samples, &lock(&self.round_trips), standing.id_of);
        calls::write(&mut page, standing.is_extensive);
        process::write(&mut page, self.started_at);
        member::write_own(&mut page, &samples, &standing.names);
        page.into_text()
    }

    #[rustfmt::skip]
    fn write_server(&self, page: &mut Page, standing: &Standing<'_>) {
        let Standing { member_id, primary, is_learner, version, .. } = *standing;
        page.gauge("etcd_server_has_leader", "1 if there is a leader, and a quorum confirms reads", primary != 0);
        page.gauge("etcd_server_is_leader", "1 if this member is the leader", primary == member_id);
        page.gauge("etcd_server_is_learner", "1 if this member is a learner", is_learner);
        page.counter("etcd_server_leader_changes_seen_total", "Leaders that this member has learned of", self.leader_changes.get());
        page.gauge("etcd_server_proposals_pending", "Commands of this member that wait for the cluster", self.pending_proposals.load(Relaxed) as f64);
        page.counter("etcd_server_proposals_failed_total", "Commands that were refused for overload, or not answered in time", self.failed_proposals.get());
        page.counter("etcd_server_health_success", "Probes of /health that have passed", self.healthy_probes.get());
        page.counter("etcd_server_health_failures", "Probes of /health that have failed", self.failed_probes.get());
        for (name, help, label, value) in [
            ("etcd_server_id", "The id of this member", "server_id", format!("{member_id:x}")),
            ("etcd_server_version", "The version that clients are told", "server_version", version.to_string()),
            ("etcd_cluster_version", "The version of the cluster that clients are told", "cluster_version", version.major_and_minor()),
        ] {
            page.family(name, Kind::Gauge, help).sample(&[(label, &value)], 1.0);
        }
    }

    #[rustfmt::skip]
    fn write_store(&self, page: &mut Page, quota: u64) {
        page.gauge("etcd_server_quota_backend_bytes", "The size at which the store is full", quota as f64);
        let Some(StoreFigures { bytes, keys, applied, revision, compacted }) = *lock(&self.store) else { return };
        page.gauge("etcd_mvcc_db_total_size_in_bytes", "The size that the quota counts", bytes as f64);
        page.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "The same: free space in the file does not count", bytes as f64);
        page.gauge("etcd_server_proposals_applied_total", "Entries of the log that this member has applied", applied as f64);
        page.gauge("etcd_debugging_mvcc_keys_total", "The keys that exist", keys as f64);
        page.gauge("etcd_debugging_mvcc_current_revision", "The revision of the store", revision as f64);
        page.gauge("etcd_debugging_mvcc_compact_revision", "The revision of the last compaction", compacted.max(0) as f64);
    }
}

#[rustfmt::skip]
fn write_watches(page: &mut Page, WatchFigures { streams, watchers, behind }: WatchFigures) {
    page.gauge("etcd_debugging_mvcc_watch_stream_total", "Open streams of the service Watch", streams as f64);
    page.gauge("etcd_debugging_mvcc_watcher_total", "Watchers on all streams", watchers as f64);
    page.gauge("etcd_debugging_mvcc_slow_watcher_total", "Watchers that are behind the store", behind as f64);
}
