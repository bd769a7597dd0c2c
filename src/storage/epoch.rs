//! The last epoch that a role has heard of, in a file beside its journal.

use std::io;

use synod_base::codec;
use synod_base::codec::checksum::crc;
use synod_paxos::limits::MAX_DATAGRAM;

use super::journal::identity::EPOCH;
use crate::env::folder::Folder;
use crate::membership::Membership;

/// Writes the file `epoch`: a CRC-32, then the epoch and `is_released`, encoded by the codec.
pub fn save(membership: &Membership, folder: &mut dyn Folder) -> io::Result<()> {
    let body = codec::to_vec(&(&membership.epoch, membership.is_released), MAX_DATAGRAM)
        .map_err(io::Error::other)?;
    folder.replace(EPOCH, &[&crc(&[&body]).to_le_bytes()[..], &body].concat())
}

/// Reads the file `epoch`. A missing or damaged file gives `None`, and the role asks the other members.
pub fn load(folder: &dyn Folder) -> Option<Membership> {
    let bytes = folder.read(EPOCH, MAX_DATAGRAM).ok()?;
    let (checksum, mut body) = bytes.split_first_chunk()?;
    let is_intact = *checksum == crc(&[body]).to_le_bytes();
    let (epoch, is_released) = codec::take(&mut body).ok().filter(|_| is_intact)?;
    Membership::of(&epoch, is_released)
}
