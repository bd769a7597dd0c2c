//! The checksum of frames and of files: CRC-32.

use std::sync::LazyLock;

use crc32fast::Hasher;

/// A new hasher asks what the processor can do, which costs as much as a short frame.
static EMPTY: LazyLock<Hasher> = LazyLock::new(Hasher::new);

/// The checksum of these parts, in this order.
#[inline]
pub fn crc(parts: &[&[u8]]) -> u32 {
    let mut hasher = EMPTY.clone();
    parts.iter().for_each(|part| hasher.update(part));
    hasher.finalize()
}
