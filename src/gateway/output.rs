//! The replies that a client has not read yet.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use synod_machine::kv::Bytes;

/// Many clients send a whole pipeline before they read. Each connection may keep this many bytes of replies for them.
const OWN: usize = 4 << 20;

/// A connection may keep more while all connections together have fewer bytes than this.
pub(super) const SHARED: usize = 256 << 20;

/// Replies are kept in pieces of about this size, so that none is moved, and memory is freed as the client reads.
const PIECE: usize = 64 * 1024;

#[derive(Debug)]
pub(super) struct Output {
    pieces: VecDeque<Bytes>,
    /// The number of bytes of the first piece that have been written.
    written: usize,
    unread: usize,
    /// Invariant: the sum of `unread` over all connections.
    total: Arc<AtomicUsize>,
}

impl Output {
    pub(super) fn new(total: Arc<AtomicUsize>) -> Self {
        Output { pieces: VecDeque::new(), written: 0, unread: 0, total }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unread == 0
    }

    pub(super) fn has_room(&self) -> bool {
        self.unread < OWN || self.total.load(Ordering::Relaxed) < SHARED
    }

    pub(super) fn push(&mut self, write: impl FnOnce(&mut Bytes)) {
        let mut piece = self.pieces.pop_back_if(|it| it.len() < PIECE).unwrap_or_default();
        let before = piece.len();
        write(&mut piece);
        self.unread += piece.len() - before;
        self.total.fetch_add(piece.len() - before, Ordering::Relaxed);
        if piece.len() >= PIECE {
            piece.shrink_to_fit();
        }
        self.pieces.push_back(piece);
    }

    /// The bytes to write next.
    pub(super) fn front(&self) -> &[u8] {
        self.pieces.front().and_then(|piece| piece.get(self.written..)).unwrap_or_default()
    }

    /// Drops so many bytes of the [`front`](Self::front).
    pub(super) fn consume(&mut self, bytes: usize) {
        (self.written, self.unread) = (self.written + bytes, self.unread - bytes);
        self.total.fetch_sub(bytes, Ordering::Relaxed);
        if self.front().is_empty() {
            self.pieces.pop_front();
            self.written = 0;
        }
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        self.total.fetch_sub(self.unread, Ordering::Relaxed);
    }
}
