//! Tests of members on disks whose system calls fail now and then.

use std::collections::BTreeSet;

use super::script::{MILLI, Script, members};
use crate::env::buggify::{Buggify, Site};
use crate::model::simulation::cluster::disk::{Call, Flakiness};
use crate::storage::snapshots::INCREMENT_PREFIX;

/// While a disk is flaky, the checkers cut the power of a copy whenever its leader counts a snapshot as durable.
#[test]
fn a_leader_relies_on_no_increment_whose_sync_has_failed() {
    let mut settings = members(3);
    settings.limits.snapshot = 500;
    settings.buggify = Buggify::of([Site::SmallIncrements, Site::EarlySnapshotRetries]);
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    let flakiness = Flakiness { only: Some(Call::Sync), percent: 20, spares_journal: true };
    cluster.set_flakiness(1, Some(flakiness));
    cluster.add_load(10 * MILLI);

    let mut unsynced = BTreeSet::new();
    // A compaction mostly follows at once, and its sync would hide the mistake. So it takes several failures.
    while unsynced.len() < 8 {
        cluster.until(|cluster| {
            let disk = &cluster.members[1].roles[0].disk;
            let durable = disk.cut_power(|_| false).file_names();
            let is_unsynced =
                |name: &String| name.starts_with(INCREMENT_PREFIX) && !durable.contains(name);
            disk.file_names().into_iter().filter(is_unsynced).any(|name| unsynced.insert(name))
        });
    }
    cluster.set_flakiness(1, None);
    cluster.finish();
}
