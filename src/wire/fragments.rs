//! Splits a frame into fragments if the frame is too large for one datagram on the network path, and reassembles the
//! fragments.
//!
//! The operating system would split a large datagram into IP fragments, which many networks drop, so the sender itself
//! splits a large frame into fragments. Each fragment is a frame of its own with the same header, and the receiver
//! reassembles the original frame. The body of a fragment has this format:
//!
//! ```text
//! 0..8    the name of the frame (u64): a number that the sender uses for no frame with other fragments
//! 8       the number of the fragment, from 0
//! 9       the number of fragments of the frame, at least 2
//! 10..    bytes of the frame
//! ```
//!
//! A frame that lacks a fragment counts as lost, and the protocol sends its messages again if necessary. On a lossy link,
//! or in a burst that overflows the receiver's queue, no copy may ever arrive whole. So a frame is named by its contents,
//! and each copy fills the gaps of those before it. A reassembled frame must pass the same checks as any other frame.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::slice::Chunks;
use std::time::{Duration, Instant};

use synod_paxos::limits::MAX_DATAGRAM;
use synod_paxos::{Invariants, holds};

use super::authenticator::OVERHEAD;
use super::{HEADER, Kind, Opened, WIDE_DATAGRAMS, WireError, is_fragment, write_checksum};
use crate::env::buggify::{Buggify, Limit, Site};
use crate::env::folder::SLOWEST;

/// The number of bytes in a fragment before the bytes of the original frame.
pub(super) const PREFIX: usize = HEADER + 10;

/// The smallest value that can be set as the maximum size of a datagram, in bytes. Every IPv4 link can carry datagrams
/// of this size (RFC 791).
pub const LEAST_PATH: usize = 512;

/// The number of fragments fits into one byte, even for the largest frame and the smallest limit.
const _: () = assert!(MAX_DATAGRAM.div_ceil(LEAST_PATH - OVERHEAD - PREFIX) <= u8::MAX as usize);

/// The maximum number of incomplete frames at the same time.
pub const MOST: usize = 256;
const MAX_FRAMES: Limit = Limit::new(MOST, Site::FewAssemblies, 64);

/// The maximum size of the fragments of all incomplete frames together, in bytes. With the room that is reserved for
/// their rest, it is [`MOST`] times [`MAX_DATAGRAM`].
pub const MOST_BYTES: usize = 4 << 20;

/// The time after which the receiver gives up an incomplete frame. The receiver waits twice as long as the longest disk
/// sync, because the sender may save records between two fragments.
pub const LONGEST: Duration = Duration::from_secs(2 * SLOWEST.as_secs());

/// The rest of a frame that is younger than this is probably still under way.
const YOUNG: Duration = Duration::from_millis(100);

/// A frame that is sent in fragments.
#[derive(Debug)]
pub struct Cut<'a> {
    /// The first bytes of each fragment, without its checksum and its number.
    prefix: [u8; PREFIX],
    pieces: Chunks<'a, u8>,
}

impl<'a> Cut<'a> {
    /// Each fragment has at most `path` bytes.
    pub fn new(frame: &'a [u8], path: usize) -> Result<Self, WireError> {
        let piece_size = path.max(LEAST_PATH - OVERHEAD) - PREFIX;
        let pieces = frame.chunks(piece_size);
        let count = u8::try_from(pieces.len()).map_err(|_| WireError::TooLarge(frame.len()))?;
        let header: &[u8; HEADER] = frame.first_chunk().ok_or(WireError::Short(frame.len()))?;
        let mut prefix = [0; PREFIX];
        prefix[..HEADER].copy_from_slice(header);
        prefix[4..6].copy_from_slice(&Kind::Fragment.name());
        prefix[HEADER..PREFIX - 2].copy_from_slice(&name_of(frame, piece_size));
        prefix[PREFIX - 1] = count;
        Ok(Cut { prefix, pieces })
    }

    /// The number of fragments that are not written yet.
    pub fn left(&self) -> usize {
        self.pieces.len()
    }

    /// Appends the next fragment.
    pub fn write_next(&mut self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&self.prefix);
        out.extend_from_slice(self.pieces.next().unwrap_or_default());
        write_checksum(out.split_at_mut(start).1);
        self.prefix[PREFIX - 2] += 1;
    }
}

/// The frame's checksum would not do: a client can write values for which the checksums of two frames are equal.
fn name_of(frame: &[u8], piece_size: usize) -> [u8; 8] {
    let (mut hasher, mut name) = (blake3::Hasher::new(), [0; 8]);
    hasher.update(frame).update(&(piece_size as u64).to_le_bytes()).finalize_xof().fill(&mut name);
    name
}

/// All fragments of a frame.
#[cfg_attr(test, allow(dead_code, reason = "`tests/library` uses it"))]
pub fn cut(frame: &[u8], path: usize) -> Result<Vec<Vec<u8>>, WireError> {
    let mut cut = Cut::new(frame, path)?;
    let mut fragments = vec![Vec::new(); cut.left()];
    fragments.iter_mut().for_each(|fragment| cut.write_next(fragment));
    Ok(fragments)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fragment<'a> {
    name: u64,
    number: u8,
    count: u8,
    bytes: &'a [u8],
}

impl<'a> Fragment<'a> {
    fn read(opened: &Opened<'a>) -> Result<Self, WireError> {
        let fragment = || {
            let (name, rest) = opened.body.split_first_chunk::<8>()?;
            let ([number, count], bytes) = rest.split_first_chunk::<2>()?;
            let fragment =
                Fragment { name: u64::from_le_bytes(*name), number: *number, count: *count, bytes };
            (opened.kind == Kind::Fragment && number < count && *count > 1 && !bytes.is_empty())
                .then_some(fragment)
        };
        fragment().ok_or(WireError::Fragment)
    }
}

/// Reassembles frames from their fragments. The number, the size and the age of incomplete frames are limited. If a
/// limit is exceeded, a frame is given up.
#[derive(Debug, Default)]
pub struct Assembly {
    /// The incomplete frames, with the oldest first.
    frames: VecDeque<Incomplete>,
    bytes: usize,
    given_up: u64,
    buggify: Buggify,
}

#[derive(Debug)]
struct Incomplete {
    from: SocketAddr,
    name: u64,
    count: u8,
    since: Instant,
    /// The bytes of the fragments below the number `next`, which is the first that is missing.
    joined: Vec<u8>,
    next: u8,
    /// The fragments that have overtaken that one.
    early: BTreeMap<u8, Vec<u8>>,
    /// The total size of the fragments that have arrived, in bytes.
    bytes: usize,
}

impl Incomplete {
    fn invariants(&self) -> Invariants {
        let early: usize = self.early.values().map(Vec::len).sum();
        holds(self.joined.len() + early == self.bytes, "a frame has other bytes than are counted")?;
        let are_early = self.early.keys().all(|number| self.next < *number && *number < self.count);
        holds(self.next < self.count && are_early, "a fragment that could be joined still waits")
    }

    /// Returns the number of new bytes. A fragment may come twice. If its bytes differ, the checksum of the frame will be
    /// wrong.
    fn add(&mut self, &Fragment { number, bytes, .. }: &Fragment<'_>) -> usize {
        if number < self.next || self.early.contains_key(&number) {
            return 0;
        }
        if number > self.next {
            self.early.insert(number, bytes.to_vec());
        } else {
            // Only a small multiple of what has arrived, because the count may be a lie.
            let whole = bytes.len() * usize::from(self.count).min(4 * WIDE_DATAGRAMS);
            self.joined.reserve_exact(whole.min(MAX_DATAGRAM).saturating_sub(self.joined.len()));
            self.joined.extend_from_slice(bytes);
            self.next += 1;
            while let Some(early) = self.early.remove(&self.next) {
                self.joined.extend(early);
                self.next += 1;
            }
        }
        self.bytes += bytes.len();
        bytes.len()
    }
}

impl Assembly {
    pub fn new(buggify: Buggify) -> Self {
        Assembly { buggify, ..Assembly::default() }
    }

    /// Adds a fragment that arrived from this address. Returns the whole frame if this fragment completes it.
    pub fn add(
        &mut self,
        from: SocketAddr,
        opened: &Opened<'_>,
        now: Instant,
    ) -> Result<Option<Vec<u8>>, WireError> {
        let fragment = Fragment::read(opened)?;
        self.give_up_the_old(now);
        let place = self.place(from, &fragment, now);
        let Some(frame) = self.frames.get_mut(place) else { return Ok(None) };
        if frame.count != fragment.count || frame.bytes + fragment.bytes.len() > MAX_DATAGRAM {
            return Err(WireError::Fragment);
        }
        self.bytes += frame.add(&fragment);
        if frame.next < frame.count {
            self.keep_within_bounds(now);
            return Ok(None);
        }
        let Some(frame) = self.frames.remove(place) else { return Ok(None) };
        self.bytes -= frame.bytes;
        let whole = frame.joined;
        // Fragments of fragments are not allowed.
        if is_fragment(&whole) { Err(WireError::Fragment) } else { Ok(Some(whole)) }
    }

    pub fn invariants(&self) -> Invariants {
        let bytes: usize = self.frames.iter().map(|frame| frame.bytes).sum();
        holds(bytes == self.bytes, "the parts of frames have another size than is counted")?;
        let is_within = self.frames.len() <= self.buggify.limit(MAX_FRAMES) && bytes <= MOST_BYTES;
        holds(is_within, "too many frames are incomplete")?;
        // Only the newest frame is examined, so that the check stays cheap on a network that loses much.
        self.frames.back().map_or(Ok(()), Incomplete::invariants)
    }

    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// The number of frames that were given up because fragments were missing.
    pub fn given_up(&self) -> u64 {
        self.given_up
    }

    fn place(&mut self, from: SocketAddr, fragment: &Fragment<'_>, now: Instant) -> usize {
        let Fragment { name, count, .. } = *fragment;
        let is_it = |frame: &Incomplete| (frame.from, frame.name) == (from, name);
        self.frames.iter().rposition(is_it).unwrap_or_else(|| {
            let (since, (joined, next, early, bytes)) = (now, Default::default());
            self.frames.push_back(Incomplete {
                from,
                name,
                count,
                since,
                joined,
                next,
                early,
                bytes,
            });
            self.frames.len() - 1
        })
    }

    pub fn give_up_the_old(&mut self, now: Instant) {
        while self.frames.front().is_some_and(|frame| now.duration_since(frame.since) > LONGEST) {
            self.give_up(0);
        }
    }

    fn keep_within_bounds(&mut self, now: Instant) {
        while self.frames.len() > self.buggify.limit(MAX_FRAMES) || self.bytes > MOST_BYTES {
            // If a link mixes the fragments of too many frames, and the oldest always gave way, none would be completed,
            // however often they were sent. The newest must stay too, in case the others have lost a fragment.
            let are_young = self.frames.front().is_some_and(|frame| now < frame.since + YOUNG);
            self.give_up(if are_young { self.frames.len() / 2 } else { 0 });
        }
    }

    fn give_up(&mut self, place: usize) {
        let Some(frame) = self.frames.remove(place) else { return };
        self.bytes -= frame.bytes;
        self.given_up += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use proptest::prelude::*;
    use synod_paxos::{LeaderId, Message, RequestId};

    use super::*;
    use crate::membership::party::Party;
    use crate::wire::{Header, encode_one, open, seal};

    const HEADERS: Header =
        Header { to: Party::Leader(LeaderId(2)), entry_count: 7, ..Header::NOBODYS };

    fn at(port: u16) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, 1], port))
    }

    fn frame(length: usize) -> Vec<u8> {
        let payload = vec![0xa5; length.saturating_sub(HEADER + 64)];
        let command = synod_paxos::Command {
            id: RequestId::default(),
            acknowledged: 0,
            payload: payload.into(),
        };
        encode_one(HEADERS, &Message::Request(command)).unwrap()
    }

    fn add(assembly: &mut Assembly, from: u16, bytes: &[u8], now: Instant) -> Option<Vec<u8>> {
        assembly.add(at(from), &open(bytes).unwrap(), now).unwrap()
    }

    proptest! {
        #[test]
        fn fragments_are_reassembled_in_any_order_and_among_others(
            lengths in prop::collection::vec(200_usize..40_000, 1..6),
            path in LEAST_PATH..3000,
            seed in any::<u64>(),
        ) {
            let mut assembly = Assembly::default();
            let frames: Vec<Vec<u8>> = lengths.into_iter().map(frame).collect();
            let mut fragments: Vec<(u16, Vec<u8>)> = Vec::new();
            for (sender, frame) in (0..).zip(&frames) {
                let cut = cut(frame, path);
                let cut = if frame.len() <= path { vec![frame.clone()] } else { cut.unwrap() };
                prop_assert!(cut.iter().all(|fragment| fragment.len() <= path));
                fragments.extend(cut.into_iter().map(|fragment| (sender, fragment)));
            }
            fragments.sort_by_cached_key(|(_, fragment)| crc32fast::hash(&[&seed.to_le_bytes()[..], fragment].concat()));
            let now = Instant::now();
            let mut whole = vec![None; frames.len()];
            for (sender, fragment) in fragments {
                let opened = open(&fragment).unwrap();
                prop_assert_eq!(opened.header, HEADERS);
                whole[usize::from(sender)] = match opened.kind {
                    Kind::Fragment => {
                        let news = add(&mut assembly, sender, &fragment, now);
                        prop_assert!(news.is_none() || whole[usize::from(sender)].is_none());
                        news.or(whole[usize::from(sender)].take())
                    }
                    _ => Some(fragment),
                };
            }
            prop_assert_eq!(whole.into_iter().flatten().collect::<Vec<_>>(), frames);
            prop_assert_eq!((assembly.frames.len(), assembly.bytes, assembly.given_up()), (0, 0, 0));
        }
    }

    #[test]
    fn the_largest_frame_is_cut_for_the_smallest_path() {
        let frame = frame(32 * 1024 + HEADER + 64);
        for path in [0, LEAST_PATH, 1400, frame.len() - 1] {
            let fragments = cut(&frame, path).unwrap();
            assert!(fragments.iter().all(|fragment| fragment.len() <= path.max(LEAST_PATH)));
        }
    }

    #[test]
    fn missing_fragments_give_no_frame_and_repeated_fragments_count_once() {
        let (mut assembly, now) = (Assembly::default(), Instant::now());
        let fragments = cut(&frame(5000), 1400).unwrap();
        for fragment in fragments[1..].iter().chain(&fragments[1..]) {
            assert_eq!(add(&mut assembly, 1, fragment, now), None);
            assert_eq!(add(&mut assembly, 2, fragment, now), None, "another sender's");
        }
        assert!(add(&mut assembly, 1, &fragments[0], now).is_some());
        assert_eq!(assembly.frames.len(), 1);
    }

    #[test]
    fn impossible_fragments_are_errors_and_are_not_kept() {
        let (mut assembly, now) = (Assembly::default(), Instant::now());
        let fragment = |number, count, bytes: &[u8]| {
            let body = [&[0; HEADER + 8][..], &[number, count], bytes].concat();
            seal(Kind::Fragment, HEADERS, body).unwrap()
        };
        for bad in
            [fragment(0, 0, b"x"), fragment(0, 1, b"x"), fragment(2, 2, b"x"), fragment(0, 2, b"")]
        {
            assert_matches!(
                assembly.add(at(1), &open(&bad).unwrap(), now),
                Err(WireError::Fragment)
            );
        }
        let short = seal(Kind::Fragment, HEADERS, vec![0; HEADER + 3]).unwrap();
        assert!(assembly.add(at(1), &open(&short).unwrap(), now).is_err());
        assert!(assembly.add(at(1), &open(&frame(100)).unwrap(), now).is_err(), "no part");
        assert_eq!(assembly.frames.len(), 0);
        // Fragments of one frame that disagree about the number of fragments, or have more bytes in total than a
        // datagram can have.
        add(&mut assembly, 1, &fragment(0, 2, b"x"), now);
        assert!(assembly.add(at(1), &open(&fragment(1, 3, b"x")).unwrap(), now).is_err());
        let large = vec![0; MAX_DATAGRAM - PREFIX];
        add(&mut assembly, 2, &fragment(0, 3, &large), now);
        assert!(assembly.add(at(2), &open(&fragment(1, 3, &large)).unwrap(), now).is_err());
        // A fragment that is itself split into fragments.
        let inner = cut(&frame(4000), 1400).unwrap().remove(0);
        let [one, two] = <[_; 2]>::try_from(cut(&inner, 800).unwrap()).unwrap();
        add(&mut assembly, 3, &one, now);
        assert!(assembly.add(at(3), &open(&two).unwrap(), now).is_err());
        // A repeated fragment is not counted twice, even if its length has changed.
        add(&mut assembly, 2, &fragment(0, 3, b"short"), now);
        assert_eq!(assembly.bytes, large.len() + 1);
    }

    #[test]
    fn some_frames_are_completed_though_the_fragments_of_too_many_are_mixed() {
        let mut assembly = Assembly::default();
        let now = Instant::now();
        let halves = |number| cut(&frame(2000 + number), 1400).unwrap();
        let mut send_all = |half: usize| {
            let numbers = 0..2 * MOST;
            numbers.filter_map(|it| add(&mut assembly, 1, &halves(it)[half], now)).count()
        };
        assert_eq!(send_all(0), 0);
        assert!(send_all(1) >= MOST / 2);

        // Frames that have lost a fragment keep out no later one.
        send_all(0);
        assert!(halves(2 * MOST).iter().any(|half| add(&mut assembly, 1, half, now).is_some()));
    }

    /// The number, the size and the age of incomplete frames are limited.
    #[test]
    fn incomplete_frames_are_bounded() {
        let now = Instant::now();
        let half = |name: u64, bytes: usize| {
            let body = [&[0; HEADER][..], &name.to_le_bytes(), &[0, 2], &vec![1; bytes]].concat();
            seal(Kind::Fragment, HEADERS, body).unwrap()
        };
        let mut many = Assembly::default();
        for name in 0..MOST as u64 {
            add(&mut many, 1, &half(name, 1), now);
        }
        assert_eq!((many.frames.len(), many.given_up()), (MOST, 0));
        add(&mut many, 1, &half(MOST as u64, 1), now);
        assert_eq!((many.frames.len(), many.given_up()), (MOST, 1));

        let mut large = Assembly::default();
        let fit = MOST_BYTES / 60_000;
        for name in 0..2 * fit as u64 {
            add(&mut large, 1, &half(name, 60_000), now);
            assert!(large.bytes <= MOST_BYTES);
        }
        assert_eq!((large.frames.len(), large.given_up()), (fit, fit as u64));

        add(&mut large, 1, &half(1 << 40, 1), now + LONGEST);
        assert_eq!(large.frames.len(), fit + 1);
        add(&mut large, 1, &half(1 << 41, 1), now + LONGEST + Duration::from_millis(1));
        assert_eq!(large.frames.len(), 2);
    }
}
