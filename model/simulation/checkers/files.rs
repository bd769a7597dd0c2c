//! Checks that a leader deletes the files that it no longer needs, and that it offers its newest snapshot to its peers.

use std::collections::BTreeMap;

use synod_paxos::Instance;

use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::endpoint::{Place, messages_in};
use crate::model::simulation::cluster::turn::Turn;
use crate::model::simulation::failure::{Failure, fail};
use crate::storage::snapshots::{
    CHECKPOINT_PREFIX, INCREMENT_PREFIX, KEPT_CHECKPOINTS, PREFIX, Transfer, is_snapshot,
    is_temporary,
};

/// The last two full snapshots, and one that somebody fetches.
const MAX_FULL: usize = 3;

/// An increment, a compaction, a checkpoint, a fetched snapshot, and two backups.
const MAX_TEMPORARY: usize = 6;

#[derive(Debug, Default)]
pub struct FileChecker {
    /// The end of each leader's last full snapshot, when it has last saved any snapshot in this incarnation.
    last_full: BTreeMap<Place, u64>,
    /// For each leader with a damaged file, the end of the snapshot that it must offer in its next turn.
    to_offer: BTreeMap<Place, u64>,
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
            self.to_offer.remove(&turn.place);
        }
        // Decoding all datagrams is expensive, and an older snapshot does harm only if it is damaged.
        if cluster.members[cluster.member_at(turn.place)].has_damaged_snapshot {
            self.check_offers(cluster, turn)?;
        }
        self.check_deletions(cluster, turn)
    }

    fn check_offers(&mut self, cluster: &Cluster, turn: &Turn) -> Result<(), Failure> {
        let role = cluster.role_at(turn.place);
        let Some(leader) = role.leader() else { return Ok(()) };
        let names = role.disk.file_names();
        let newest = ends(&names, PREFIX).last().copied().unwrap_or_default();
        // The turn may have removed the damaged file.
        let least = Instance(newest.min(self.to_offer.remove(&turn.place).unwrap_or_default()));
        // A leader does not know yet of a file that it is saving, and may have dropped a fetched snapshot.
        if leader.snapshots().saving().is_none() && !role.disk.has_fetched() {
            self.to_offer.insert(turn.place, newest);
        }
        let to_peers = cluster.sending().iter().filter(|sent| cluster.is_role(sent.to));
        for transfer in messages_in(to_peers) {
            if let Transfer::Offer { until, .. } = transfer
                && until < least
            {
                fail!("{} offers its snapshot at {until}, and has one at {least}", role.party);
            }
        }
        Ok(())
    }

    fn check_deletions(&mut self, cluster: &Cluster, turn: &Turn) -> Result<(), Failure> {
        let role = cluster.role_at(turn.place);
        if role.disk.has_flaked() {
            // Old files stay if a listing, a sync or a removal fails. A later snapshot must make up for it.
            self.last_full.remove(&turn.place);
        }
        if turn.after.kept <= turn.before.kept {
            return Ok(());
        }
        if role.disk.has_ended() {
            // The process was killed in this turn, maybe between two deletions.
            return Ok(());
        }
        let names = role.disk.file_names();
        let full = ends(&names, PREFIX);
        if cluster.settings.program.features().can_sync {
            let keeps_old =
                !full.is_empty() || ends(&names, CHECKPOINT_PREFIX).len() > KEPT_CHECKPOINTS;
            if keeps_old && !role.disk.has_flaked() && !role.disk.has_failed_removal() {
                fail!("{} keeps files that nobody needs: {}", role.party, names.join(", "));
            }
        }
        let (Some(&oldest), Some(&newest)) = (full.first(), full.last()) else { return Ok(()) };
        let has_new_full =
            self.last_full.insert(turn.place, newest).is_some_and(|last| last < newest);

        let keeps_old = full.len() > MAX_FULL
            || ends(&names, INCREMENT_PREFIX).iter().any(|end| *end <= oldest)
            || ends(&names, CHECKPOINT_PREFIX).len() > KEPT_CHECKPOINTS;
        let temporary = names.iter().filter(|name| is_temporary(name)).count();
        let keeps_temporary = temporary > MAX_TEMPORARY && !role.disk.has_failed_removal();
        if has_new_full && keeps_old || keeps_temporary {
            fail!("{} keeps files that nobody needs: {}", role.party, names.join(", "));
        }
        Ok(())
    }
}
