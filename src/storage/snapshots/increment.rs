//! An increment is a file with the chosen decrees between two snapshots of a leader.
//!
//! A full snapshot and the increments after it give the state of a later snapshot. So that snapshot costs what has
//! changed, and members need not keep the log in memory until the next full one. A leader also reads its increments for
//! other leaders that have missed these decrees.
//!
//! ```text
//! file  = "syni", version (u32), chunks, table, number of chunks (u32)
//! table = for each chunk, its first instance (u64) and its size in bytes (u64)
//! chunk = CRC-32 of the cluster's digest and the rest of the chunk (u32), then the first instance and a block of
//!         decrees, both encoded by the codec, and in a [history](super::history) its applied instances
//! ```
//!
//! All numbers are little-endian.

use std::io;
use std::ops::Range;

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_base::codec;
use synod_base::codec::checksum::crc;
use synod_paxos::limits::MAX_FRAME;
use synod_paxos::spans::{ALL, Spans, places, span};
use synod_paxos::{Block, Instance};

use super::snapshot_dir::{SnapshotDir, SnapshotError, read};
use crate::env::buggify::{Limit, Site};
use crate::env::folder::Folder;
use crate::membership::identity::ClusterDigest;

pub const PREFIX: &str = "increment-";
const MAGIC: &[u8; 4] = b"syni";
/// Increments came with version 4 of snapshots.
const VERSION: u32 = 4;
/// The number of bytes before the first chunk.
const HEAD: u64 = 8;
/// A chunk ends once its decrees have this many bytes, at the latest.
const CHUNK: usize = 256 << 10;
/// Its last decree may be a large one.
const MAX_CHUNK: usize = 2 * CHUNK + MAX_FRAME;
/// The number of chunks into which even a short increment is divided.
const MIN_CHUNKS: Limit = Limit::new(1, Site::ShortChunks, 3);
/// The maximum number of chunks in a file that is read. They would have 256 GiB.
const MOST_CHUNKS: u32 = 1 << 20;

/// The file name of the increment with these instances.
pub(super) fn name(instances: &Range<Instance>) -> String {
    name_after(PREFIX, instances)
}

pub(super) fn name_after(prefix: &str, instances: &Range<Instance>) -> String {
    format!("{prefix}{:020}-{:020}", instances.start.0, instances.end.0)
}

/// The instances of the increment with this file name; `None` if the file is not an increment.
pub fn instances(name: &str) -> Option<Range<Instance>> {
    instances_after(PREFIX, name)
}

pub(super) fn instances_after(prefix: &str, name: &str) -> Option<Range<Instance>> {
    let (first, end) = name.strip_prefix(prefix)?.split_once('-')?;
    let instances = Instance(first.parse().ok()?)..Instance(end.parse().ok()?);
    (name_after(prefix, &instances) == name).then_some(instances)
}

/// Encodes consecutive decrees as an increment, and passes its bytes to `write` part by part. Each chunk ends with the
/// `note` about its instances.
pub(super) fn write<N: Serialize>(
    dir: &SnapshotDir,
    decrees: &Spans,
    note: impl Fn(Range<Instance>) -> N,
    write: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let cluster = dir.cluster.digest();
    let most = CHUNK.min(decrees.size() / dir.buggify().limit(MIN_CHUNKS));
    let (mut first, mut table) = (decrees.first().unwrap_or_default(), Vec::new());
    write([*MAGIC, VERSION.to_le_bytes()].as_flattened())?;
    let mut chunk = Vec::new();
    while Some(first) < decrees.end() {
        let block = decrees.page(first..ALL.end, most);
        chunk.clear();
        codec::encode(&(first, &block, note(span(first, &block))), usize::MAX, &mut chunk)
            .map_err(io::Error::other)?;
        write(&crc(&[&cluster.0, &chunk]).to_le_bytes())?;
        write(&chunk)?;
        table.push([first.0, 4 + chunk.len() as u64].map(u64::to_le_bytes));
        first = span(first, &block).end;
    }
    write(&[table.as_flattened().as_flattened(), &(table.len() as u32).to_le_bytes()].concat())
}

/// Reads the decrees from this instance to the end of its chunk, and the chunk's note. The result has at least one
/// decree.
pub(super) fn read_from<N: DeserializeOwned>(
    (folder, name): (&dyn Folder, &str),
    cluster: ClusterDigest,
    from: Instance,
) -> Result<(Block, N), SnapshotError> {
    use SnapshotError::Damaged;
    let number = |bytes: &[u8]| bytes.try_into().ok().map(u32::from_le_bytes);
    let version =
        read(folder, name, 0, HEAD)?.strip_prefix(MAGIC).and_then(number).ok_or(Damaged)?;
    if version > VERSION {
        return Err(SnapshotError::of_unknown_version(version));
    }
    let end = folder.length(name)?.saturating_sub(4);
    let count = number(&read(folder, name, end, end + 4)?);
    let count = count.filter(|count| *count <= MOST_CHUNKS).ok_or(Damaged)?;
    let table = read(folder, name, end.checked_sub(16 * u64::from(count)).ok_or(Damaged)?, end)?;
    let rows =
        table.as_chunks().0.as_chunks().0.iter().map(|row: &[_; 2]| row.map(u64::from_le_bytes));
    let rows = rows.take_while(|[first, _]| *first <= from.0);
    let offsets = rows
        .fold((HEAD, HEAD), |(_, start), [_, size]| (start, start + size.min(MAX_CHUNK as u64)));
    let chunk = read(folder, name, offsets.0, offsets.1)?;
    let (checksum, chunk) = chunk.split_first_chunk().ok_or(Damaged)?;
    if *checksum != crc(&[&cluster.0, chunk]).to_le_bytes() {
        return Err(Damaged);
    }
    let (first, block, note): (Instance, Block, N) = codec::decode(chunk, usize::MAX)?;
    let rest = block.slice(places(first, &(from..ALL.end)));
    span(first, &block).contains(&from).then_some((rest, note)).ok_or(Damaged)
}
