//! Draws whether a cluster has QUIC, and then its certificates, the rate of its links, and who cannot be dialled.

use std::time::Duration;

use fastrand::Rng;

use crate::model::simulation::clients::Load;
use crate::model::simulation::cluster::keys::Holder;
use crate::model::simulation::cluster::settings::{Settings, Uplink};
use crate::model::simulation::faults::fault::Planned;
use crate::model::simulation::random::{magnitude, one_in, one_of};

pub(super) fn draw(random: &mut Rng, cluster: &mut Settings, load: &Load, faults: &[Planned]) {
    cluster.has_quic = random.bool();
    if !cluster.has_quic {
        return;
    }
    if random.bool() {
        cluster.network.uplink = Some(Uplink {
            megabits_per_second: magnitude(random, 10, 1000) as u32,
            queue: Duration::from_millis(one_of(random, &[5, 20, 50])),
        });
    }
    // A certificate allows all or nothing.
    let needs_keys = matches!(load.intruder, Some(Holder::Tenant | Holder::Reader));
    cluster.has_certificates = cluster.has_keys && !needs_keys && random.bool();
    // A change of members is refused unless all can dial the new address, and a member with another file is nobody's peer.
    let stays = !cluster.has_spares() && !faults.iter().any(|planned| planned.fault.is_mistake());
    // Its peers keep dialling where they expect it, and those bytes would count as waste of the surge.
    let is_measured = load.surge.as_ref().is_some_and(|surge| surge.is_checked);
    if stays && one_in(random, 3) {
        let member = random.usize(..cluster.machines.len());
        cluster.displaced = (!is_measured).then_some(member);
    }
}
