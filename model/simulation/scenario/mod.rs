//! All that a seed decides before a run begins: the cluster, its load, and its faults.
//!
//! A seed has a [`Theme`], which decides where the run spends its time. Features are drawn apart from that, so every seed
//! may have every feature.

mod coincidence;
mod features;
mod flaky_disks;
pub mod hardware;
pub mod shrinking;
pub mod steering;
mod surge;
pub mod timeline;
mod transport;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use synod_paxos::Limits;

use self::coincidence::Coincidence;
use super::checkers::Expectations;
use super::clients::Load;
use super::clients::workload::AnyWorkload;
use super::cluster::environment::Time;
use super::cluster::machines::Program;
use super::cluster::settings::{SLOW_SYNC, Settings, Timing};
use super::faults::fault::{Fault, Planned};
use super::random::one_in;
use crate::env::buggify::Buggify;

#[derive(Clone, Debug)]
pub struct Scenario {
    /// All random choices during the run follow from it too.
    pub seed: u64,
    pub theme: Theme,
    pub cluster: Settings,
    pub load: Load,
    pub faults: Vec<Planned>,
    /// The time at which the cluster has had some rest after its last fault, apart from those that stay.
    pub healed_at: Time,
    /// The queries by which the states of a user's machine are compared; `None` for the key-value store.
    pub queries: Option<Arc<[Vec<u8>]>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Theme {
    /// Groups of faults, with rests between them.
    Storms,
    /// A short run in which each primary is soon deposed, at an awkward moment. Most bugs of Paxos show only where a
    /// ballot overtakes another one while messages of both are under way.
    Duel,
    /// The network is so slow, and the log so long, that a campaign takes longer than the election timeout.
    FarApart,
    /// Wall clocks step, and nothing keeps leaders from hearing each other. So durations must stay as they are.
    Clocks,
}

/// A user's state machine with its workload, in place of the key-value store.
#[derive(Clone, Debug)]
pub struct Application {
    pub workload: AnyWorkload,
    pub queries: Arc<[Vec<u8>]>,
}

impl Scenario {
    pub fn draw(seed: u64) -> Self {
        Scenario::draw_for(seed, None)
    }

    pub fn draw_for(seed: u64, application: Option<&Application>) -> Self {
        let random = &mut Rng::with_seed(seed);
        // `--shard` selects runs by these remainders.
        let changes_members = seed % 3 == 2;
        let theme = if seed % 6 == 1 || changes_members && one_in(random, 10) {
            Theme::Duel
        } else if one_in(random, 14) {
            Theme::FarApart
        } else if !changes_members && one_in(random, 10) {
            Theme::Clocks
        } else {
            Theme::Storms
        };
        let mut cluster = hardware::draw(random, theme, changes_members);
        let mut load = features::draw(random, theme, &mut cluster, application);
        hardware::draw_processors(random, &mut cluster, &mut load);
        let coincidence = Coincidence::of(seed, theme, &cluster, &load);
        if let Some(coincidence) = coincidence {
            coincidence.prepare(random, &mut cluster, &mut load);
        }
        let (mut faults, healed_at) = timeline::draw(random, theme, coincidence, &cluster, &load);
        if theme != Theme::Duel && !one_in(random, 4) {
            load.pace.bursts = timeline::bursts(random, &faults);
        }
        // A Close has no room for the many quorums of more acceptors.
        cluster.names_quorums =
            cluster.quorums.is_some() && cluster.founding_acceptors() <= 5 && random.bool();
        // A replay would rightly object to files that it has not seen written.
        let changes_files = |planned: &Planned| {
            planned.fault.is_mistake() || matches!(planned.fault, Fault::DamageSnapshot(_))
        };
        cluster.records &= cluster.past == 0 && !faults.iter().any(changes_files);
        transport::draw(random, &mut cluster, &load, &faults);
        // synod-etcd's members have both.
        cluster.has_one_port = one_in(random, if cluster.has_certificates { 2 } else { 6 });
        load.forger_garbles = load.has_forger && one_in(random, 3);
        if matches!(theme, Theme::Storms | Theme::Duel) && coincidence.is_none() {
            flaky_disks::draw(random, &mut cluster, &mut load, &mut faults);
        }
        let queries = application.map(|application| Arc::clone(&application.queries));
        Scenario { seed, theme, cluster, load, faults, healed_at, queries }
    }

    pub fn has(&self, is_it: impl Fn(&Fault) -> bool) -> bool {
        self.faults.iter().any(|planned| is_it(&planned.fault))
    }

    pub fn expectations(&self) -> Expectations {
        let is_surge_checked = self.load.surge.as_ref().is_some_and(|surge| surge.is_checked);
        Expectations {
            queries: self.queries.clone(),
            largest_command: self.load.mix.largest_command(),
            steady_surge: is_surge_checked.then_some(surge::STEADY),
        }
    }

    /// Returns the conditions of this run, in words.
    pub fn kinds(&self) -> BTreeSet<&'static str> {
        let mut kinds = BTreeSet::new();
        let mut add = |conditions: &[(&'static str, bool)]| {
            kinds.extend(conditions.iter().filter(|(_, holds)| *holds).map(|(kind, _)| *kind));
        };
        add(&self.kinds_of_cluster());
        add(&self.kinds_of_load());
        for planned in &self.faults {
            add(&[
                (planned.fault.kind(), true),
                ("faults aimed at a moment", planned.trigger.is_some()),
                ("faults that stay", planned.stays),
            ]);
            if let Fault::Noise(noise) = planned.fault {
                add(&[
                    ("datagrams lost", noise.lost > 0),
                    ("datagrams repeated", noise.repeated > 0),
                    ("datagrams late by up to 2 s", noise.late > 0),
                    ("datagrams changed on their way", noise.corrupted > 0),
                ]);
            }
        }
        kinds
    }

    fn kinds_of_cluster(&self) -> Vec<(&'static str, bool)> {
        let cluster = &self.cluster;
        let founders = cluster.founders();
        let features = cluster.program.features();
        vec![
            ("one or two members", founders.len() < 3),
            ("more than three members", founders.len() > 3),
            ("leaders and acceptors apart", !founders[0].has_acceptor),
            ("quorums other than majorities", cluster.quorums.is_some()),
            ("quorums by name", cluster.names_quorums),
            ("a history", cluster.past > 0 && !cluster.begins_with_backup),
            ("a start from a backup", cluster.begins_with_backup),
            ("snapshots", cluster.limits.snapshot < Limits::default().snapshot),
            ("disks with syncs over 50 ms", cluster.slowest_sync() > SLOW_SYNC),
            ("state machines that take time", !cluster.slowest_apply().is_zero()),
            ("round trips over 10 ms", cluster.network.delay > Duration::from_millis(5)),
            ("the timing of real machines", cluster.timing == Timing::Tolerant),
            ("keys", cluster.has_keys),
            ("QUIC", cluster.has_quic),
            ("a member that cannot be dialled, at new addresses", cluster.displaced.is_some()),
            ("certificates in place of keys", cluster.has_certificates),
            ("one port for both roles", cluster.has_one_port),
            ("links with a rate", cluster.network.uplink.is_some()),
            ("a quota that gets full", cluster.quota < u64::MAX),
            ("a store that gets full", cluster.store_limit.is_some()),
            ("a state machine that reads the time", features.reads_time),
            ("a new version of the state machine", features.has_versions),
            ("a state machine without reads", matches!(cluster.program, Program::Minimal)),
            ("a state machine on disk", features.on_disk),
            ("a state machine that is its own snapshot", features.can_sync),
            ("readers at members", cluster.has_readers),
            ("rare branches on purpose", cluster.buggify != Buggify::NONE),
            ("recordings", cluster.records),
            ("changes of members", cluster.has_spares()),
            ("only clocks that jump", self.theme == Theme::Clocks),
            ("duels of primaries", self.theme == Theme::Duel),
        ]
    }

    fn kinds_of_load(&self) -> Vec<(&'static str, bool)> {
        let load = &self.load;
        vec![
            ("values over 1,000 bytes", load.mix.value > 1_000),
            ("large commands", load.mix.has_large),
            ("locks that expire", load.mix.has_locks),
            ("clients that give up soon", load.pace.timeout < features::CLIENT_TIMEOUT),
            ("a client that writes all the time", load.probe_pause.is_some()),
            ("ten times the load that can be done", load.surge.is_some()),
            ("a client of another cluster", load.has_stranger),
            ("a client that must not write", load.intruder.is_some()),
            ("a client that poses as a member", load.has_forger),
            ("frames that cannot be decoded", load.forger_garbles),
            ("tasks that share a client", load.has_application),
            ("backups", load.backup_pause.is_some()),
            ("a watcher", load.has_watcher),
            ("an operator's tools", load.has_operator),
            ("changes that must be refused", load.has_reckless_administrator),
            ("learners and handovers", load.has_learners),
        ]
    }
}
