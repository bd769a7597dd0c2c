//! The frames that wait for a connection to one peer, or for room in it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use synod_paxos::limits::{MAX_FRAME, WINDOW_BYTES};
use synod_paxos::{Invariants, holds};

/// A frame without a window is dropped once it has waited for this long. It would hold up newer ones, and its sender can
/// repeat it.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(2);

/// The bytes that may wait in the lane [`Lane::Prompt`]. Beyond that, the oldest frames are dropped.
const MAX_PROMPT_BYTES: usize = 256 << 10;

/// The bytes that may wait in the lane [`Lane::Plain`]. From there on, new frames are refused.
const MAX_PLAIN_BYTES: usize = WINDOW_BYTES + (1 << 20);

/// The bytes that may wait in that lane for all peers together, apart from one frame for each.
const MAX_TOTAL_BYTES: usize = 64 << 20;

/// The bytes that may wait in each lane with windows. Only a sender that has lost track of its windows gets there.
const MAX_WINDOWED_BYTES: usize = 64 << 20;

/// How a frame is carried.
#[derive(Clone, Debug)]
pub enum Class {
    /// Its sender repeats it if no answer comes.
    Plain,
    /// The same, but not while the transport has the ticket.
    Watched(Ticket),
    /// It counts in a window of its sender. It waits for as long as its connection lasts, and never for a new one. Frames of
    /// this class arrive in order, or are lost.
    Live,
    /// The same, in a lane of its own. So a peer that catches up still gets new proposals.
    Bulk,
}

/// Goes with large requests or replies, and is dropped once they have arrived or are
/// given up. A frame that needs no stream counts as arrived when it is sent.
#[derive(Clone, Debug, Default)]
pub struct Ticket(Arc<()>);

impl Ticket {
    pub fn watch(&self) -> Transit {
        Transit(Arc::downgrade(&self.0))
    }
}

/// Tells the sender whether the transport still has any frame with a certain [`Ticket`].
#[derive(Clone, Debug, Default)]
pub struct Transit(Weak<()>);

impl Transit {
    pub fn is_over(&self) -> bool {
        self.0.strong_count() == 0
    }
}

/// The frames of one lane keep their order. Prompt frames go first, and the other lanes get equal shares of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    /// Small frames between members. A heartbeat must not wait behind megabytes.
    Prompt,
    /// Large frames, and all frames between a client and a member: a client takes an overtaken request for lost.
    Plain,
    Live,
    Bulk,
}

impl Lane {
    pub(super) const ALL: [Lane; 4] = [Lane::Prompt, Lane::Plain, Lane::Live, Lane::Bulk];

    pub(super) fn has_windows(self) -> bool {
        matches!(self, Lane::Live | Lane::Bulk)
    }
}

/// One value for each lane.
#[derive(Debug, Default)]
pub(super) struct PerLane<T> {
    prompt: T,
    plain: T,
    live: T,
    bulk: T,
}

impl<T> PerLane<T> {
    pub(super) fn of(&self, lane: Lane) -> &T {
        match lane {
            Lane::Prompt => &self.prompt,
            Lane::Plain => &self.plain,
            Lane::Live => &self.live,
            Lane::Bulk => &self.bulk,
        }
    }

    pub(super) fn of_mut(&mut self, lane: Lane) -> &mut T {
        match lane {
            Lane::Prompt => &mut self.prompt,
            Lane::Plain => &mut self.plain,
            Lane::Live => &mut self.live,
            Lane::Bulk => &mut self.bulk,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct QueuedFrame {
    pub(super) bytes: Bytes,
    pub(super) needs_stream: bool,
    pub(super) ticket: Option<Ticket>,
    pub(super) since: Instant,
}

#[derive(Debug, Default)]
struct Line {
    frames: VecDeque<QueuedFrame>,
    /// Invariant: this is the size of `frames`.
    bytes: usize,
}

#[derive(Debug)]
pub(super) struct SendQueue {
    lines: PerLane<Line>,
    /// The size of the plain frames in all queues of the socket.
    total_bytes: Arc<AtomicUsize>,
}

impl SendQueue {
    pub(super) fn new(total_bytes: Arc<AtomicUsize>) -> Self {
        SendQueue { lines: PerLane::default(), total_bytes }
    }

    pub(super) fn bytes(&self) -> usize {
        Lane::ALL.into_iter().map(|lane| self.lines.of(lane).bytes).sum()
    }

    pub(super) fn plain_bytes(&self) -> usize {
        self.lines.plain.bytes
    }

    /// Appends a frame. Returns false if there is no room for it.
    pub(super) fn push(&mut self, lane: Lane, frame: QueuedFrame) -> bool {
        let size = frame.bytes.len();
        match lane {
            Lane::Prompt => {
                while self.lines.prompt.bytes + size > MAX_PROMPT_BYTES && self.pop(lane).is_some()
                {
                }
            }
            Lane::Plain => {
                // A peer may take only as much as it leaves free. So peers that read nothing cannot starve the others.
                let free = MAX_TOTAL_BYTES.saturating_sub(self.total_bytes.load(Relaxed));
                if self.plain_bytes() >= free.saturating_sub(size).clamp(1, MAX_PLAIN_BYTES) {
                    return false;
                }
                self.total_bytes.fetch_add(size, Relaxed);
            }
            Lane::Live | Lane::Bulk => {
                if self.lines.of(lane).bytes + size > MAX_WINDOWED_BYTES {
                    return false;
                }
            }
        }
        let line = self.lines.of_mut(lane);
        line.bytes += size;
        line.frames.push_back(frame);
        true
    }

    pub(super) fn peek(&self, lane: Lane) -> Option<&QueuedFrame> {
        self.lines.of(lane).frames.front()
    }

    pub(super) fn pop(&mut self, lane: Lane) -> Option<QueuedFrame> {
        let line = self.lines.of_mut(lane);
        let frame = line.frames.pop_front()?;
        line.bytes -= frame.bytes.len();
        if lane == Lane::Plain {
            self.total_bytes.fetch_sub(frame.bytes.len(), Relaxed);
        }
        Some(frame)
    }

    /// Drops the frames that have waited for too long.
    pub(super) fn expire(&mut self, now: Instant) {
        for lane in [Lane::Prompt, Lane::Plain] {
            while self.peek(lane).is_some_and(|frame| frame.since + MAX_WAIT <= now) {
                self.pop(lane);
            }
        }
    }

    /// Drops the frames that belong to windows. A peer that has restarted would drop them, and get them again.
    pub(super) fn end_windows(&mut self) {
        self.lines.live = Line::default();
        self.lines.bulk = Line::default();
    }

    pub(super) fn clear(&mut self) {
        *self = SendQueue::new(Arc::clone(&self.total_bytes));
    }

    pub(super) fn invariants(&self) -> Invariants {
        let PerLane { prompt, plain, live, bulk } = &self.lines;
        let is_bounded = prompt.bytes <= MAX_PROMPT_BYTES
            && plain.bytes <= MAX_PLAIN_BYTES + MAX_FRAME
            && live.bytes.max(bulk.bytes) <= MAX_WINDOWED_BYTES;
        holds(is_bounded, "too many bytes wait for a peer")?;
        let is_counted = |line: &Line| line.frames.is_empty() == (line.bytes == 0);
        let are_counted = [prompt, plain, live, bulk].into_iter().all(is_counted);
        holds(are_counted, "the bytes that wait for a peer are miscounted")
    }
}

impl Drop for SendQueue {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(self.plain_bytes(), Relaxed);
    }
}
