//! Draws what a cluster is used for: its state machine, its features, and its clients.

use std::time::Duration;

use fastrand::Rng;
use synod_machine::kv::MAX_ENTRY;

use super::{Application, Theme};
use crate::env::buggify::{Buggify, Site};
use crate::model::lab::chaos::workload::Workload;
use crate::model::simulation::clients::Load;
use crate::model::simulation::clients::client::Pace;
use crate::model::simulation::clients::commands::Mix;
use crate::model::simulation::cluster::keys::Holder;
use crate::model::simulation::cluster::machines::{Features, Program};
use crate::model::simulation::cluster::settings::{SLOW_SYNC, Settings};
use crate::model::simulation::random::{magnitude, micros, one_in, one_of};
use crate::storage::journal::segment::segment_for;

/// The time for which most clients wait for an answer while there are faults.
pub(super) const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause of the probe if snapshots come early. Each long fault then sees a new snapshot.
pub(super) const BRISK_PAUSE: Duration = Duration::from_millis(40);

/// The clients of a run send about this many bytes at the most, so that no single run takes long.
const MAX_BYTES: u64 = 1 << 20;

/// The keys of clients that try what they must not. A tenant gets furthest, so it counts twice.
const INTRUDERS: [Holder; 5] =
    [Holder::Tenant, Holder::Tenant, Holder::Reader, Holder::Forger, Holder::Nobody];

/// Adds the features to the settings of a cluster, and returns its load.
pub(super) fn draw(
    random: &mut Rng,
    theme: Theme,
    cluster: &mut Settings,
    application: Option<&Application>,
) -> Load {
    cluster.has_keys = random.bool();
    cluster.has_readers = application.is_some() || random.bool();
    if !one_in(random, 5) {
        cluster.limits.snapshot = magnitude(random, 200, 50_000);
    }
    if one_in(random, 12) {
        cluster.store_limit = Some(magnitude(random, 100, 10_000));
    }
    let backup_pause = Duration::from_millis(if theme == Theme::Duel { 100 } else { 2_000 });
    let probe_pause = if has_early_snapshots(cluster) { BRISK_PAUSE } else { Pace::PROBE.pause };
    let mut load = Load {
        clients: if theme == Theme::Duel {
            random.usize(2..=4)
        } else {
            magnitude(random, 1, 12) as usize
        },
        pace: draw_pace(random, theme),
        mix: Mix::default(),
        probe_pause: (theme != Theme::Duel && random.bool()).then_some(probe_pause),
        has_stranger: one_in(random, 8),
        intruder: None,
        has_forger: one_in(random, 5),
        forger_garbles: false,
        // A user's workload may depend on the answers to its commands.
        has_application: application.is_none() && one_in(random, 4),
        backup_pause: one_in(random, 3).then_some(backup_pause),
        has_flaky_backups: false,
        has_watcher: one_in(random, 3),
        has_operator: one_in(random, 3),
        has_learners: cluster.has_spares() && !one_in(random, 3),
        first_change: None,
        surge: None,
        // The tool takes a member that is very slow for one that is down.
        has_reckless_administrator: theme == Theme::Storms
            && !cluster.has_spares()
            && cluster.quorums.is_none()
            && cluster.slowest_sync() < SLOW_SYNC,
    };
    match application {
        Some(application) => {
            cluster.program = Program::Given(application.workload.machine());
            cluster.past = 0;
            load.mix.own = Some(application.workload.clone());
        }
        None => draw_store(random, theme, cluster, &mut load),
    }
    let largest = match application {
        Some(application) => application.workload.machine().largest_command(),
        None => load.mix.largest_command(),
    };
    cluster.segment = cluster.segment.max(segment_for(largest));
    let mean_size = load.mix.mean_size().max(1) as u64;
    load.pace.commands = load.pace.commands.min(MAX_BYTES / mean_size / load.clients as u64);
    cluster.buggify = draw_rare_branches(random, cluster, &load);
    load
}

/// Draws the sites at which the product takes rare branches: none, a few, or many.
fn draw_rare_branches(random: &mut Rng, cluster: &Settings, load: &Load) -> Buggify {
    let share: f64 = one_of(random, &[0.0, 0.1, 0.25, 0.5]);
    let is_light = load.mix.largest_command() < 2_000 && cluster.past <= 100;
    let fits = |site: &Site| {
        let is_too_heavy = !is_light && site.needs_light_load();
        // With a slow sync for every few votes, or for each 4 KiB of a snapshot, no member could keep up.
        let splits_syncs =
            matches!(site, Site::OneEntryPerBatch | Site::SmallOutbox | Site::ShortSnapshotParts);
        let is_too_slow = splits_syncs && cluster.slowest_sync() > SLOW_SYNC;
        !(is_too_heavy || is_too_slow || cluster.records && site.is_of_protocol())
    };
    // Few runs have both a feature and a site that matters only with it, unless they are drawn together.
    let on_disk = cluster.program.features().on_disk;
    let share_of = |site: &Site| match site {
        Site::LostCheckpoints | Site::ShortSnapshotParts if on_disk => share.max(0.4),
        _ => share,
    };
    Buggify::of(Site::ALL.iter().copied().filter(fits).filter(|site| random.f64() < share_of(site)))
}

/// Draws the features that need the key-value store.
fn draw_store(random: &mut Rng, theme: Theme, cluster: &mut Settings, load: &mut Load) {
    let is_plain = one_in(random, 4);
    let is_minimal = !is_plain && theme != Theme::Clocks && one_in(random, 12);
    if is_plain {
        cluster.records = random.bool();
    } else if is_minimal {
        cluster.program = Program::Minimal;
    } else {
        let reads_time = one_in(random, 3);
        let has_versions = random.bool();
        let place = random.u8(..5);
        let features =
            Features { reads_time, has_versions, on_disk: place < 2, can_sync: place == 0 };
        cluster.program = Program::Fragile(features);
    }
    if cluster.past == 0 && one_in(random, 10) {
        cluster.past = magnitude(random, 1, 100);
        cluster.begins_with_backup = true;
    }
    if cluster.has_keys && is_plain && random.bool() {
        // Only the plain store has quotas.
        load.intruder = Some(Holder::Tenant);
        cluster.quota = magnitude(random, 100, 2_000);
    } else if cluster.has_keys && !one_in(random, 3) {
        load.intruder = Some(one_of(random, &INTRUDERS));
    }
    let is_duel = theme == Theme::Duel;
    load.mix = Mix {
        keys: magnitude(random, 1, if is_duel { 3 } else { 20 }),
        value: match random.u8(..8) {
            _ if is_duel => 0,
            0 => magnitude(random, 1_000, MAX_ENTRY as u64 - 64) as usize,
            1..4 => magnitude(random, 1, 1_000) as usize,
            _ => 0,
        },
        has_hostile: true,
        has_locks: theme == Theme::Clocks || !is_minimal && one_in(random, 3),
        // The other machines refuse such commands.
        has_large: one_in(random, if is_plain || is_minimal { 10 } else { 4 }),
        own: None,
    };
    cluster.has_stored_pieces = load.mix.has_large && cluster.past > 0;
}

fn draw_pace(random: &mut Rng, theme: Theme) -> Pace {
    // Some clients wait only about as long as a round trip or an election, so that they give up many requests.
    let timeout = if one_in(random, 6) { micros(random, 1_000, 1_000_000) } else { CLIENT_TIMEOUT };
    let lifetime = magnitude(random, 4, 200) as u32;
    let named = one_of(random, &[2, 8, 8]);
    if theme == Theme::Duel {
        let pause = Duration::from_millis(random.u64(20..100));
        return Pace {
            at_once: random.usize(1..=3),
            commands: 150,
            pause,
            timeout,
            lifetime,
            named,
            bursts: Vec::new(),
        };
    }
    Pace {
        at_once: magnitude(random, 1, 8) as usize,
        commands: if one_in(random, 10) { random.u64(1..20) } else { magnitude(random, 20, 400) },
        pause: micros(random, 100, 200_000),
        timeout,
        lifetime,
        named,
        bursts: Vec::new(),
    }
}

/// Returns true if a few seconds of the probe's commands lead to a snapshot.
pub(super) fn has_early_snapshots(cluster: &Settings) -> bool {
    cluster.limits.snapshot < 3_000
}
