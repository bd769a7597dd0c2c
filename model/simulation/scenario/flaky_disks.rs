//! Draws disks on which single system calls fail, beside the other faults of a run.

use fastrand::Rng;

use crate::env::buggify::{Buggify, Site};
use crate::model::simulation::clients::Load;
use crate::model::simulation::cluster::disk::{Call, Flakiness};
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::settings::Settings;
use crate::model::simulation::faults::fault::{Fault, Planned};
use crate::model::simulation::random::{magnitude, one_in, one_of, up_to};

pub(super) fn draw(
    random: &mut Rng,
    cluster: &mut Settings,
    load: &mut Load,
    faults: &mut Vec<Planned>,
) {
    // These faults need all other members.
    let needs_others =
        |planned: &Planned| planned.fault.is_mistake() || matches!(planned.fault, Fault::Panics(_));
    if !one_in(random, 6) || faults.iter().any(needs_others) {
        return;
    }
    let passing = faults.iter().filter(|planned| !planned.stays);
    let end: Time = passing.map(Planned::ends_at).max().unwrap_or_default();
    for member in 0..cluster.machines.len() {
        if random.bool() {
            let at = up_to(random, end / 2);
            let lasts = if random.bool() { end - at } else { up_to(random, end - at) };
            faults.push(Planned::new(at, lasts, Fault::Flaky(member, draw_flakiness(random))));
        }
    }
    faults.sort_by_key(|planned| planned.at);
    load.has_flaky_backups = true;
    // The states of most runs are too small for increments, which take other calls than full snapshots.
    if random.bool() {
        cluster.buggify = Buggify::of(cluster.buggify.sites().chain([Site::SmallIncrements]));
    }
    // A replay would not meet the same errors.
    cluster.records = false;
}

/// If every kind of call can fail, a task seldom gets as far as its syncs.
fn draw_flakiness(random: &mut Rng) -> Flakiness {
    let only = (!one_in(random, 3))
        .then(|| one_of(random, &[Call::Read, Call::Read, Call::Write, Call::Sync, Call::Sync]));
    let percent = if only.is_some() { random.u32(10..60) } else { magnitude(random, 1, 30) as u32 };
    Flakiness { only, percent, spares_journal: !one_in(random, 4) }
}
