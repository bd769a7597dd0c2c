//! Cases that need several unlikely settings and faults at once. Independent draws would give each in hardly one run of
//! a thousand, so the seeds take turns at them. All else in such a run is drawn as usual.

use fastrand::Rng;

use super::features::BRISK_PAUSE;
use super::{Theme, surge};
use crate::env::buggify::{Buggify, Site};
use crate::model::simulation::clients::Load;
use crate::model::simulation::cluster::machines::{Features, Program};
use crate::model::simulation::cluster::settings::{SLOW_SYNC, Settings};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coincidence {
    /// A member misses a whole change of members. When it comes back, a quorum needs it, and there is no primary.
    MissedEpoch,
    /// The primary cannot save snapshots, until its log is too long for its memory.
    LogOutgrowsMemory,
    /// A candidate lags by more than a lease, so the command that tells the state machine of its election is refused.
    ExpiredElection,
    /// A [surge] comes before the first fault, so that nothing else can be the cause of waste.
    Surge,
    /// A surge comes while there are faults, and while members change.
    SurgeWithFaults,
}

impl Coincidence {
    /// Returns the case whose turn it is, if this cluster can have it.
    pub(super) fn of(seed: u64, theme: Theme, cluster: &Settings, load: &Load) -> Option<Self> {
        let is_quick = cluster.slowest_sync() < SLOW_SYNC && cluster.slowest_apply().is_zero();
        if theme != Theme::Storms || !is_quick || cluster.past > 100 || load.mix.own.is_some() {
            return None;
        }
        let founders = cluster.founders();
        let leaders = founders.iter().filter(|machine| machine.has_leader).count();
        let are_three = founders.len() == 3 && leaders == 3 && cluster.quorums.is_none();
        let is_near = cluster.network.delay.as_millis() < 5;
        match seed % 18 {
            8 if are_three && cluster.has_spares() => Some(Coincidence::MissedEpoch),
            4 if leaders >= 3 => Some(Coincidence::LogOutgrowsMemory),
            12 if matches!(cluster.program, Program::Fragile(_)) => {
                Some(Coincidence::ExpiredElection)
            }
            16 if is_near => Some(Coincidence::Surge),
            17 if is_near && seed % 36 == 17 => Some(Coincidence::SurgeWithFaults),
            _ => None,
        }
    }

    /// Changes the settings that the case needs. Its faults are in the [timeline](super::timeline).
    pub(super) fn prepare(self, random: &mut Rng, cluster: &mut Settings, load: &mut Load) {
        load.probe_pause = Some(BRISK_PAUSE);
        match self {
            Coincidence::Surge => {
                surge::draw(random, cluster, load);
                surge::isolate(cluster, load);
            }
            Coincidence::SurgeWithFaults => surge::draw(random, cluster, load),
            Coincidence::MissedEpoch => {
                load.first_change = Some(super::timeline::MISSED_CHANGE);
            }
            Coincidence::LogOutgrowsMemory => {
                cluster.buggify = Buggify::of(cluster.buggify.sites().chain([Site::LogSlack]));
                cluster.records = false;
                cluster.limits.snapshot = random.u64(500..2_000);
                cluster.store_limit = Some(random.u64(1_000..2_000));
                // A full store would refuse the writes that make the log grow.
                load.mix = load.mix.plain();
                load.mix.keys = random.u64(1..4);
            }
            Coincidence::ExpiredElection => {
                // Only this machine wants to hear of elections.
                let features = Features { on_disk: true, ..cluster.program.features() };
                cluster.program = Program::Fragile(features);
                let limits = &mut cluster.limits;
                limits.lease = random.u64(4..16);
                limits.window = limits.window.min(limits.lease);
                limits.client_window = limits.client_window.min(limits.lease);
                limits.snapshot = limits.snapshot.max(20_000);
            }
        }
    }
}
