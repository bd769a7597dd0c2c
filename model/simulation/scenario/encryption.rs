//! Draws whether a cluster has QUIC, by its keys, its certificates or its version, and how fast its links are.

use std::time::Duration;

use fastrand::Rng;

use crate::model::simulation::clients::Load;
use crate::model::simulation::cluster::keys::Holder;
use crate::model::simulation::cluster::settings::{Settings, Uplink};
use crate::model::simulation::faults::fault::{Fault, Planned};
use crate::model::simulation::random::{magnitude, one_of};
use crate::net::quic::{FIRST_VERSION, MIN_PACKET};

pub(super) fn draw(random: &mut Rng, cluster: &mut Settings, faults: &[Planned]) {
    if !cluster.has_keys || cluster.network.mtu < MIN_PACKET || random.bool() {
        return;
    }
    let rotates = faults.iter().any(|planned| matches!(planned.fault, Fault::RotateKeys));
    if rotates && random.bool() {
        cluster.encrypted_from = Some(1);
        return;
    }
    cluster.encrypted_from = Some(0);
    // Plain datagrams have no congestion control, so only these runs can have a link that is full.
    if random.bool() {
        cluster.network.uplink = Some(Uplink {
            megabits_per_second: magnitude(random, 10, 1000) as u32,
            queue: Duration::from_millis(one_of(random, &[5, 20, 50])),
        });
    }
    if random.bool() {
        cluster.encrypted_from = None;
        cluster.id = cluster.id.with_first_version(FIRST_VERSION);
    }
}

pub(super) fn draw_certificates(random: &mut Rng, cluster: &mut Settings, load: &Load) {
    // A certificate allows all or nothing.
    let needs_keys = matches!(load.intruder, Some(Holder::Tenant | Holder::Reader));
    let is_encrypted = cluster.encrypted_from == Some(0) || cluster.begins_with_quic();
    if is_encrypted && !needs_keys && random.bool() {
        cluster.has_certificates = true;
        cluster.encrypted_from = Some(0);
    }
}
