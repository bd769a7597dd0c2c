//! Checks that a leader deletes the files that it no longer needs.

use std::collections::BTreeMap;

use crate::env::folder::Folder;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::endpoint::Place;
use crate::model::simulation::cluster::turn::Turn;
use crate::model::simulation::failure::{Failure, fail};
use crate::storage::snapshots::{PREFIX, is_snapshot, is_temporary};

/// The last two full snapshots, and one that somebody fetches.
const MAX_FULL: usize = 3;

const MAX_CHECKPOINTS: usize = 2;

/// An increment, a compaction, a checkpoint, a fetched snapshot, and two backups.
const MAX_TEMPORARY: usize = 6;

#[derive(Debug, Default)]
pub struct FileChecker {
    /// The end of each leader's last full snapshot, when it has last saved any snapshot in this incarnation.
    last_full: BTreeMap<Place, u64>,
}

/// Returns the last instance in the name of each durable file with this prefix, in order.
fn ends(names: &[String], prefix: &str) -> Vec<u64> {
    let own = names.iter().filter(|name| name.starts_with(prefix) && is_snapshot(name));
    own.filter_map(|name| name.rsplit('-').next()?.parse().ok()).collect()
}

impl FileChecker {
    pub(super) fn check(&mut self, cluster: &Cluster, turn: &Turn) -> Result<(), Failure> {
        if turn.number == 0 {
            // The last process may have ended before it could delete some files.
            self.last_full.remove(&turn.place);
        }
        if turn.after.kept <= turn.before.kept {
            return Ok(());
        }
        let role = cluster.role_at(turn.place);
        let names = role.disk.names().map_err(Failure::new)?;
        let full = ends(&names, PREFIX);
        let (Some(&oldest), Some(&newest)) = (full.first(), full.last()) else { return Ok(()) };
        let has_new_full =
            self.last_full.insert(turn.place, newest).is_some_and(|last| last < newest);

        let keeps_old = full.len() > MAX_FULL
            || ends(&names, "increment-").iter().any(|end| *end <= oldest)
            || ends(&names, "checkpoint-").len() > MAX_CHECKPOINTS + 1;
        let temporary = names.iter().filter(|name| is_temporary(name)).count();
        if has_new_full && keeps_old || temporary > MAX_TEMPORARY {
            fail!("{} keeps files that nobody needs: {}", role.party, names.join(", "));
        }
        Ok(())
    }
}
