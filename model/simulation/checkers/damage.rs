//! Checks that damage to a journal never goes unnoticed. A role that lost votes without knowing would break agreement.

use fastrand::Rng;

use crate::model::simulation::cluster::disk::Disk;
use crate::model::simulation::failure::{Failure, fail};
use crate::model::simulation::faults::mistakes::damage_journal;
use crate::storage::journal::disk::inspect;

const COPIES: usize = 3;

/// Damages copies of a disk. Each must be refused, or have all records: the damaged file may be of no use any more.
pub(super) fn check(disk: &Disk, random: &mut Rng) -> Result<(), Failure> {
    for _ in 0..COPIES {
        let copy = disk.copy();
        damage_journal(&copy, random);
        let Ok(damaged) = inspect(&copy) else { continue };
        let sound = inspect(&disk.copy()).map_err(Failure::new)?;
        if damaged.recovered.storage != sound.recovered.storage {
            fail!(
                "a damaged journal of {} is read without an error, and has other records",
                sound.member
            );
        }
    }
    Ok(())
}
