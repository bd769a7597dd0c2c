//! Gathers a frame that arrives on a stream, and limits the memory that the large frames of clients take meanwhile.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use synod_paxos::limits::{MAX_DATAGRAM, MAX_FRAME};

/// The bytes that the incomplete large frames of all clients may have together.
const MAX_TOTAL_BYTES: usize = 256 << 20;

/// What a peer may send. A frame beyond that is dropped.
#[derive(Clone, Copy, Debug)]
pub(super) enum Allowance<'a> {
    Member,
    /// This counts the bytes of the incomplete large frames of all clients of the socket.
    Client(&'a Arc<AtomicUsize>),
}

#[derive(Debug, Default)]
pub(super) struct ArrivingFrame {
    bytes: Vec<u8>,
    /// The total in which it counts, and with how many bytes.
    counted: Option<(Arc<AtomicUsize>, usize)>,
}

impl ArrivingFrame {
    /// Returns true if it has grown beyond any frame without a large command.
    pub(super) fn is_large(&self) -> bool {
        self.bytes.len() > MAX_DATAGRAM
    }

    /// Appends parts. Returns false if the frame must be dropped.
    pub(super) fn extend(&mut self, parts: &[Bytes], allowance: Allowance<'_>) -> bool {
        // A frame that grew with each packet would be copied several times.
        self.bytes.reserve(parts.iter().map(Bytes::len).sum());
        for part in parts {
            self.bytes.extend_from_slice(part);
        }
        let size = self.bytes.len();
        if let (true, Allowance::Client(total)) = (self.is_large(), allowance) {
            let (total, counted) = self.counted.get_or_insert_with(|| (Arc::clone(total), 0));
            let added = size - std::mem::replace(counted, size);
            if total.fetch_add(added, Relaxed) + added > MAX_TOTAL_BYTES {
                return false;
            }
        }
        size <= MAX_FRAME
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        std::mem::take(&mut self.bytes)
    }
}

impl Drop for ArrivingFrame {
    fn drop(&mut self) {
        if let Some((total, counted)) = &self.counted {
            total.fetch_sub(*counted, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_large_frames_of_clients_are_dropped_while_others_take_the_memory() {
        let total = Arc::new(AtomicUsize::new(MAX_TOTAL_BYTES - (1 << 20)));
        let client = Allowance::Client(&total);
        let is_kept = |bytes: usize, allowance| {
            ArrivingFrame::default().extend(&[vec![0; bytes].into()], allowance)
        };
        let mut first = ArrivingFrame::default();
        assert!(first.extend(&[vec![0; 1 << 20].into()], client));
        assert!(is_kept(MAX_DATAGRAM, client) && !is_kept(MAX_DATAGRAM + 1, client));
        assert!(
            is_kept(MAX_FRAME, Allowance::Member) && !is_kept(MAX_FRAME + 1, Allowance::Member)
        );
        assert_eq!(first.finish().len(), 1 << 20);
        assert!(is_kept(1 << 20, client));
    }
}
