//! Tags the datagrams of a socket, and drops those that are forged or replayed.
//!
//! ```text
//! 0..4    the id of the key
//! 4..6    "sk", in the place of a frame's kind
//! 6..14   a random number that names the sending socket
//! 14..22  the number of the datagram among those of this socket
//! 22..    a frame, whose header names the cluster, the sender and the addressee
//! last 16 keyed BLAKE3 of all bytes before
//! ```
//!
//! Safety does not depend on the filter for replays, which a restart empties: the protocol is checked with a network
//! that repeats any message at any time. The filter keeps replays from costing work, and from keeping a dead primary in
//! office.

use std::borrow::Cow;
use std::hash::Hash;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ahash::AHashMap;

use super::datagram::Datagram;
use super::fragments::Cut;
use super::keys::{Access, Key, KeyId, Keyring};

const MARK: [u8; 2] = *b"sk";
const TAG: usize = 16;

/// The number of bytes that a tag adds to a frame.
pub const OVERHEAD: usize = 22 + TAG;

/// The answer to a datagram without a valid tag. Anybody can forge it, so it is only logged.
pub const REFUSAL: &[u8] = b"\0\0\0\0sk?";

/// Why a datagram is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denied {
    /// It has no tag of a key that is valid here.
    Unauthenticated,
    Replayed,
}

#[derive(Debug)]
pub struct Authenticator {
    pub keyring: Arc<Keyring>,
    /// A client trusts no key that may do less than its own. A member answers each address with that address's key.
    pub is_member: bool,
    name: u64,
    sent: AtomicU64,
    memory: Mutex<Memory>,
}

#[derive(Debug, Default)]
struct Memory {
    /// Members have their own table, so that clients cannot crowd them out.
    members: Recent<(KeyId, u64), Window>,
    clients: Recent<(KeyId, u64), Window>,
    keys: Recent<SocketAddr, Option<KeyId>>,
}

impl Memory {
    fn windows(&mut self, access: Access) -> &mut Recent<(KeyId, u64), Window> {
        if access == Access::Member { &mut self.members } else { &mut self.clients }
    }
}

impl Authenticator {
    /// No other socket may have the same name.
    pub fn new(keyring: Arc<Keyring>, name: u64, is_member: bool) -> Self {
        Authenticator {
            keyring,
            is_member,
            name,
            sent: AtomicU64::new(0),
            memory: Mutex::default(),
        }
    }

    pub fn name(&self) -> u64 {
        self.name
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the key for a datagram to a member, or for an answer to this address; `None` for no tag. Fails if the frame
    /// must not be sent as a plain datagram.
    ///
    /// **Architecture invariant: at a socket that `has_quic`, an answer is readable only if a readable question has come
    /// from its address,** and no connection since. So an answer is lost if its connection is gone.
    pub fn key_for(&self, asker: Option<SocketAddr>, has_quic: bool) -> io::Result<Option<Key>> {
        let keys = self.keyring.read();
        let mut key = keys.own;
        if let Some(asker) = asker
            && !keys.valid.is_empty()
        {
            match self.memory().keys.get(&asker) {
                Some(used) => key = used.and_then(|id| keys.find(id).or(keys.own)),
                None if self.is_member && (has_quic || keys.has_encrypted_key()) => {
                    return Err(io::ErrorKind::NotConnected.into());
                }
                None => {}
            }
        }
        if key.map_or(keys.has_lost_encrypted_key, |key| key.is_encrypted) {
            return Err(io::ErrorKind::NotConnected.into());
        }
        Ok(key)
    }

    /// Forgets that plain datagrams have come from this address.
    pub fn forget(&self, asker: SocketAddr) {
        self.memory().keys.remove(&asker);
    }

    pub fn seal<'f>(&self, key: Option<Key>, frame: &'f [u8]) -> Cow<'f, [u8]> {
        if key.is_none() {
            return frame.into();
        }
        let mut bytes = Vec::with_capacity(frame.len() + OVERHEAD);
        self.append(key, &mut bytes, |out| out.extend_from_slice(frame));
        bytes.into()
    }

    /// Appends a datagram with the frame that `write` appends.
    fn append(&self, key: Option<Key>, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
        let Some(key) = key else { return write(out) };
        let (start, number) = (out.len(), self.sent.fetch_add(1, Ordering::Relaxed));
        out.extend_from_slice(&key.id);
        out.extend_from_slice(&MARK);
        out.extend_from_slice([self.name, number].map(u64::to_le_bytes).as_flattened());
        write(out);
        let tag = key.tag(out.split_at(start).1);
        out.extend_from_slice(tag.as_bytes().split_at(TAG).0);
    }

    /// Cuts a frame into sealed datagrams that follow each other directly. Each has `path` bytes, but the last may be
    /// shorter.
    pub fn seal_parts(&self, key: Option<Key>, frame: &[u8], path: usize) -> io::Result<Vec<u8>> {
        let mut cut = Cut::new(frame, room(key, path)).map_err(io::Error::other)?;
        let mut parts = Vec::with_capacity(cut.left() * path);
        for _ in 0..cut.left() {
            self.append(key, &mut parts, |out| cut.write_next(out));
        }
        Ok(parts)
    }

    /// Returns a datagram without its tag, with what its sender may do.
    pub fn open(&self, from: SocketAddr, datagram: &[u8]) -> Result<Datagram, Denied> {
        let keys = self.keyring.read();
        let Some(Tagged { id, name, number, frame }) = Tagged::read(datagram) else {
            if keys.is_required {
                return Err(Denied::Unauthenticated);
            }
            if !keys.valid.is_empty() {
                *self.memory().keys.touch(from) = None;
            }
            return Ok(Datagram::new(from, datagram.to_vec()));
        };
        let least = keys.own.filter(|_| !self.is_member).map(|own| own.access);
        let is_usable = |key: &Key| Some(key.access) >= least && !key.is_encrypted;
        let key = keys.find(id).filter(is_usable).ok_or(Denied::Unauthenticated)?;
        if self.memory().windows(key.access).get(&(id, name)).is_some_and(|seen| seen.has(number)) {
            return Err(Denied::Replayed);
        }
        let (tagged, tag) = datagram.split_at(datagram.len() - TAG);
        let right = key.tag(tagged);
        let mut claimed = *right.as_bytes();
        claimed.split_at_mut(TAG).0.copy_from_slice(tag);
        // `Hash` compares in constant time.
        if right != claimed {
            return Err(Denied::Unauthenticated);
        }
        let mut memory = self.memory();
        if !memory.windows(key.access).touch((id, name)).add(number) {
            return Err(Denied::Replayed);
        }
        *memory.keys.touch(from) = Some(id);
        Ok(Datagram {
            from,
            bytes: frame.to_vec(),
            access: key.access,
            quota: keys.quotas.get(&id).cloned(),
        })
    }
}

/// The maximum size of a frame in one datagram of `path` bytes.
pub fn room(key: Option<Key>, path: usize) -> usize {
    path.saturating_sub(key.map_or(0, |_| OVERHEAD))
}

/// The frame in a datagram, whether its tag is right or not.
pub fn untagged(datagram: &[u8]) -> &[u8] {
    Tagged::read(datagram).map_or(datagram, |tagged| tagged.frame)
}

struct Tagged<'d> {
    id: KeyId,
    name: u64,
    number: u64,
    frame: &'d [u8],
}

impl<'d> Tagged<'d> {
    fn read(datagram: &'d [u8]) -> Option<Self> {
        let (id, rest) = datagram.split_first_chunk()?;
        let (name, rest) = rest.strip_prefix(&MARK)?.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let (frame, _) = rest.split_last_chunk::<TAG>()?;
        Some(Tagged {
            id: *id,
            name: u64::from_le_bytes(*name),
            number: u64::from_le_bytes(*number),
            frame,
        })
    }
}

/// The last 4,096 or so numbers of one sender, in a ring of bitmaps. All earlier numbers count as seen.
#[derive(Debug, Default)]
struct Window {
    /// The highest number, divided by 128.
    top: u64,
    seen: [u128; WORDS as usize],
}

const WORDS: u64 = 32;

impl Window {
    fn has(&self, number: u64) -> bool {
        let is_set = |word: &u128| word >> (number % 128) & 1 == 1;
        let word = self.seen.get((number / 128 % WORDS) as usize);
        self.top
            .checked_sub(number / 128)
            .is_some_and(|age| age >= WORDS || word.is_some_and(is_set))
    }

    /// Returns false if the number was seen.
    fn add(&mut self, number: u64) -> bool {
        if self.has(number) {
            return false;
        }
        for word in (self.top + 1..=number / 128).take(WORDS as usize) {
            self.seen.get_mut((word % WORDS) as usize).into_iter().for_each(|word| *word = 0);
        }
        self.top = self.top.max(number / 128);
        self.seen
            .get_mut((number / 128 % WORDS) as usize)
            .into_iter()
            .for_each(|word| *word |= 1 << (number % 128));
        true
    }
}

/// A table that remembers the last [`RECENT`] keys that were touched, and at most twice as many.
#[derive(Debug)]
struct Recent<K, V> {
    young: AHashMap<K, V>,
    old: AHashMap<K, V>,
}

const RECENT: usize = 7000;

impl<K, V> Default for Recent<K, V> {
    fn default() -> Self {
        Recent { young: AHashMap::new(), old: AHashMap::new() }
    }
}

impl<K: Copy + Eq + Hash, V: Default> Recent<K, V> {
    fn get(&self, key: &K) -> Option<&V> {
        self.young.get(key).or_else(|| self.old.get(key))
    }

    fn remove(&mut self, key: &K) {
        self.young.remove(key);
        self.old.remove(key);
    }

    fn touch(&mut self, key: K) -> &mut V {
        if self.young.len() >= RECENT {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.entry(key).or_insert_with(|| self.old.remove(&key).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::wire::keys::Keys;

    fn authenticator(roles: &[Access], is_member: bool) -> Authenticator {
        let valid: Vec<Key> = roles.iter().map(|role| Key::new([*role as u8; 32], *role)).collect();
        let keyring = Arc::<Keyring>::default();
        keyring.set(Keys {
            own: valid.first().copied(),
            valid,
            is_required: true,
            ..Keys::default()
        });
        Authenticator::new(keyring, is_member.into(), is_member)
    }

    fn at(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    #[test]
    fn only_an_unchanged_datagram_is_let_in_and_only_once() {
        let (member, reader) = (
            authenticator(&[Access::Member, Access::Reader], true),
            authenticator(&[Access::Reader], false),
        );
        let sealed = reader.seal(reader.key_for(None, false).unwrap(), b"frame");
        for bit in 0..8 * sealed.len() {
            let mut changed = sealed.to_vec();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(member.open(at(1), &changed), Err(Denied::Unauthenticated));
            assert_eq!(member.open(at(1), &sealed[..bit / 8]), Err(Denied::Unauthenticated));
        }
        let opened = Datagram { access: Access::Reader, ..Datagram::new(at(1), b"frame".to_vec()) };
        assert_eq!(member.open(at(1), &sealed), Ok(opened));
        assert_eq!(member.open(at(2), &sealed), Err(Denied::Replayed));
        assert!(
            reader
                .open(at(3), &member.seal(member.key_for(Some(at(1)), false).unwrap(), b"answer"))
                .is_ok()
        );
        let writer = authenticator(&[Access::Writer, Access::Reader], false);
        assert_eq!(writer.open(at(1), &sealed), Err(Denied::Unauthenticated));
    }

    #[test]
    fn only_who_has_asked_readably_is_answered_readably_and_no_encrypted_key_makes_a_tag() {
        let member = authenticator(&[Access::Member, Access::Reader, Access::Writer], true);
        let reader = authenticator(&[Access::Reader], false);
        let encrypt = |index: usize| {
            let mut keys = member.keyring.read().clone();
            keys.valid[index].is_encrypted = true;
            member.keyring.set(keys);
        };
        assert!(member.key_for(Some(at(1)), false).is_ok());
        assert!(member.key_for(Some(at(1)), true).is_err());
        encrypt(2);
        let ask = || member.open(at(1), &reader.seal(reader.keyring.read().own, b"question"));
        assert!(member.key_for(Some(at(1)), false).is_err());
        ask().unwrap();
        assert!(member.key_for(Some(at(1)), false).is_ok());
        member.forget(at(1));
        assert!(member.key_for(Some(at(1)), false).is_err());

        ask().unwrap();
        encrypt(1);
        assert!(member.key_for(Some(at(1)), false).is_err());
        assert_eq!(ask(), Err(Denied::Unauthenticated));
    }

    #[test]
    fn a_busy_sender_is_remembered_among_any_number_of_others() {
        let mut recent = Recent::<usize, usize>::default();
        for other in 1..=5 * RECENT {
            recent.touch(other);
            *recent.touch(0) += 1;
        }
        assert_eq!(recent.get(&0), Some(&(5 * RECENT)));
        assert!(recent.young.len() + recent.old.len() <= 2 * RECENT);
    }

    proptest! {
        #[test]
        fn a_window_lets_recent_numbers_in_once(numbers in prop::collection::vec(0..150_u64, 0..99), is_high: bool) {
            let (mut window, mut seen) = (Window::default(), BTreeSet::new());
            for number in numbers.iter().map(|it| if is_high { u64::MAX - it * 64 } else { it * 64 }) {
                let is_new = seen.insert(number);
                let is_recent = seen.last().unwrap() / 128 - number / 128 < WORDS;
                prop_assert_eq!(window.add(number), is_new && is_recent);
            }
        }
    }
}
