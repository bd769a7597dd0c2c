//! Where datagrams come from, and how a thread reads them with few system calls.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use synod_paxos::limits::MAX_DATAGRAM;

use super::queue::has_room;
use crate::wire::datagram::Datagram;

/// The result of a call of [`Source::receive`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Received {
    /// One or more datagrams from the same address. The datagrams follow each other directly in the buffer. Each
    /// datagram has `each` bytes, but the last datagram may be shorter.
    Datagrams {
        /// The source address of the datagrams, which may be forged.
        from: SocketAddr,
        /// The address of this machine to which they were sent, if the socket has several.
        to: Option<IpAddr>,
        /// The total size of all datagrams, in bytes.
        length: usize,
        /// The size of each datagram except the last, in bytes.
        each: usize,
    },
    /// No datagram has arrived yet.
    Nothing,
}

impl Received {
    /// A single datagram.
    pub fn one(length: usize, from: SocketAddr) -> Self {
        Received::Datagrams { from, to: None, length, each: length }
    }

    /// Splits the buffer of a [`Source::receive`] call into its datagrams.
    pub fn datagrams(self, buffer: &[u8]) -> impl Iterator<Item = (SocketAddr, &[u8])> {
        let (from, length, each) = match self {
            Received::Datagrams { from, length, each, .. } => (Some(from), length, each),
            Received::Nothing => (None, 0, 0),
        };
        let bytes = buffer.get(..length).unwrap_or(buffer);

        bytes.chunks(each.max(1)).filter_map(move |bytes| Some((from?, bytes)))
    }

    /// Appends all datagrams as frames, for a source that carries them whole.
    pub fn admit_all(self, buffer: &[u8], frames: &mut Vec<Datagram>) {
        let datagrams = self.datagrams(buffer);
        frames.extend(datagrams.map(|(from, bytes)| Datagram::new(from, bytes.to_vec())));
    }
}

/// A source of datagrams, which several threads may read at the same time.
pub trait Source: Send + Sync + 'static {
    /// Waits for a datagram, and writes it to the start of `buffer`. If the operating system delivers several datagrams
    /// together, the buffer gets all of them. After an error, the source cannot be used any more.
    fn receive(&self, buffer: &mut [u8]) -> io::Result<Received>;

    /// Decides which received datagrams are let in, and appends their frames. A packet of QUIC may complete several
    /// frames, or none.
    fn admit(&self, received: Received, buffer: &[u8], frames: &mut Vec<Datagram>) {
        received.admit_all(buffer, frames);
    }

    /// True if the next call of [`receive`](Source::receive) is known to return at once, provided that no other thread
    /// reads first.
    fn has_more(&self) -> bool {
        false
    }

    /// Makes one waiting call of [`receive`](Source::receive) return early. If no call is waiting, the next call
    /// returns early.
    fn wake(&self);
}

/// A reader looks for a backlog after each datagram, until it has found none so many times in a row.
const EAGER: u32 = 3;
/// From then on, it looks only once in so many times.
const RARELY: u32 = 32;

/// A reader takes datagrams for a turn for about this time. QUIC makes some of them costly, and a heartbeat may be due.
const MAX_READING: Duration = Duration::from_millis(5);
/// It looks at the clock once in so many reads.
const READS_PER_LOOK: usize = 8;

/// One thread's way to read a source.
pub(super) struct Reader<'a, S> {
    source: &'a S,
    buffer: Vec<u8>,
    /// The number of occasions for a look since the last backlog.
    calm: u32,
}

impl<'a, S: Source> Reader<'a, S> {
    pub(super) fn new(source: &'a S) -> Self {
        Reader { source, buffer: vec![0; MAX_DATAGRAM + 1], calm: 0 }
    }

    /// Waits for a datagram.
    pub(super) fn receive(&mut self, came: &mut Vec<Datagram>) -> io::Result<Option<usize>> {
        let received = self.source.receive(&mut self.buffer)?;
        let Received::Datagrams { length, .. } = received else { return Ok(None) };
        self.source.admit(received, &self.buffer, came);
        Ok(Some(length))
    }

    /// Waits for a datagram, and takes those behind it, up to a full turn. No other thread may read meanwhile.
    pub(super) fn receive_all(
        &mut self,
        came: &mut Vec<Datagram>,
        clock: impl Fn() -> Instant,
    ) -> io::Result<()> {
        // Dropped datagrams count too, so that a flood does not hold up the turn.
        let (mut bytes, mut reads) = (0, 0);
        let mut until = None;
        while let Some(length) = self.receive(came)? {
            (bytes, reads) = (bytes + length, reads + 1);
            if reads % READS_PER_LOOK == 0 {
                let now = clock();
                if now >= *until.get_or_insert(now + MAX_READING) {
                    break;
                }
            }
            if !(has_room(came.len().max(reads), bytes) && self.finds_more(false)) {
                break;
            }
        }
        Ok(())
    }

    /// True if a datagram is known to wait. A look costs a system call, which is wasted on a single client. So a reader
    /// that has long found nothing seldom looks, unless it `must`.
    pub(super) fn finds_more(&mut self, must: bool) -> bool {
        let looks = must || self.calm < EAGER || self.calm.is_multiple_of(RARELY);
        let has_more = looks && self.source.has_more();
        self.calm = if has_more { 0 } else { self.calm.wrapping_add(1) };
        has_more
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

    use super::*;

    #[derive(Default)]
    struct Counting {
        waiting: AtomicU32,
        looks: AtomicU32,
    }

    impl Source for Counting {
        fn receive(&self, _: &mut [u8]) -> io::Result<Received> {
            assert!(self.waiting.fetch_sub(1, Relaxed) > 0, "it would wait");
            Ok(Received::one(1, ([127, 0, 0, 1], 9).into()))
        }

        fn has_more(&self) -> bool {
            self.looks.fetch_add(1, Relaxed);
            self.waiting.load(Relaxed) > 0
        }

        fn wake(&self) {}
    }

    #[test]
    fn single_datagrams_cost_few_looks_and_a_backlog_is_soon_taken_at_once() {
        let source = Counting::default();
        let mut reader = Reader::new(&source);
        let now = Instant::now();
        let mut turn = |more| {
            let mut came = Vec::new();
            source.waiting.fetch_add(more, Relaxed);
            reader.receive_all(&mut came, || now).unwrap();
            came.len()
        };
        assert!((0..1000).all(|_| turn(1) == 1));
        assert!(source.looks.load(Relaxed) <= EAGER + 1000 / RARELY);
        assert!((0..RARELY).any(|_| turn(10) >= 10));
        assert_eq!(turn(10), 10);
    }

    #[test]
    fn costly_datagrams_do_not_hold_up_a_turn() {
        let taken = |cost: Duration| {
            let (source, start) =
                (Counting { waiting: 1000.into(), ..Counting::default() }, Instant::now());
            let clock = || start + (1000 - source.waiting.load(Relaxed)) * cost;
            let mut came = Vec::new();
            Reader::new(&source).receive_all(&mut came, clock).unwrap();
            came.len()
        };
        assert_eq!([taken(MAX_READING / 1000), taken(MAX_READING / 16)], [1000, 24]);
    }
}
