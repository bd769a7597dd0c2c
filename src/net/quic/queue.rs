//! The frames that wait for a connection to one peer, or for room in it. The queue is bounded in bytes and in age.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use synod_paxos::limits::{MAX_DATAGRAM, WINDOW_BYTES};
use synod_paxos::{Invariants, holds};

/// A frame is dropped once it has waited for this long. It would hold up newer ones, and its sender can repeat it.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(2);

/// The bytes that may wait in the lane [`Lane::Prompt`]. Beyond that, the oldest frames are dropped.
const MAX_PROMPT_BYTES: usize = 256 << 10;

/// The bytes that may wait in each other lane. Beyond that, new frames are refused.
const MAX_LANE_BYTES: usize = WINDOW_BYTES + (1 << 20);

/// The bytes that may wait for all peers together, apart from prompt frames and from one frame in each lane.
const MAX_TOTAL_BYTES: usize = 64 << 20;

/// Goes with frames that carry log entries, snapshots or large replies, and is dropped once they have arrived or are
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

/// Frames of one lane keep their order. An earlier lane overtakes a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    /// Small frames between members. A heartbeat must not wait behind megabytes.
    Prompt,
    /// Large frames, small ones with log entries while the link [is congested](SendQueue::is_congested), and all frames
    /// between a client and a member: a client takes an overtaken request for lost.
    InOrder,
    /// The pieces of snapshots.
    Bulk,
}

#[derive(Clone, Debug)]
pub(super) struct Waiting {
    pub(super) bytes: Bytes,
    pub(super) needs_stream: bool,
    pub(super) ticket: Option<Ticket>,
    pub(super) since: Instant,
}

#[derive(Debug, Default)]
struct Line {
    frames: VecDeque<Waiting>,
    /// Invariant: this is the size of `frames`.
    bytes: usize,
    /// Invariant: this many of `frames` need no stream.
    small_frames: usize,
}

#[derive(Debug)]
pub(super) struct SendQueue {
    prompt: Line,
    in_order: Line,
    bulk: Line,
    /// The size of the frames in all queues of the socket.
    total_bytes: Arc<AtomicUsize>,
}

impl SendQueue {
    pub(super) fn new(total_bytes: Arc<AtomicUsize>) -> Self {
        SendQueue {
            prompt: Line::default(),
            in_order: Line::default(),
            bulk: Line::default(),
            total_bytes,
        }
    }

    fn line(&mut self, lane: Lane) -> &mut Line {
        match lane {
            Lane::Prompt => &mut self.prompt,
            Lane::InOrder => &mut self.in_order,
            Lane::Bulk => &mut self.bulk,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.prompt.bytes + self.in_order.bytes + self.bulk.bytes
    }

    /// Returns true if small frames wait, because they come faster than the link takes them.
    ///
    /// Those with log entries must then queue up with the large frames. As prompt frames they would take all of the
    /// congestion window from the streams, and heartbeats would wait behind them.
    pub(super) fn is_congested(&self) -> bool {
        self.prompt.small_frames + self.in_order.small_frames > 0
    }

    /// Appends a frame. Returns false if there is no room for it.
    pub(super) fn push(&mut self, lane: Lane, frame: Waiting) -> bool {
        let size = frame.bytes.len();
        if lane == Lane::Prompt {
            while self.prompt.bytes + size > MAX_PROMPT_BYTES
                && self.pop_if(lane, |_| true).is_some()
            {}
        } else {
            // A lane may take only as much as it leaves free. So peers that read nothing cannot starve the others.
            let free = MAX_TOTAL_BYTES.saturating_sub(self.total_bytes.load(Relaxed));
            if self.line(lane).bytes + size > free.clamp(MAX_DATAGRAM, MAX_LANE_BYTES) {
                return false;
            }
        }
        self.total_bytes.fetch_add(size, Relaxed);
        let line = self.line(lane);
        line.bytes += size;
        line.small_frames += usize::from(!frame.needs_stream);
        line.frames.push_back(frame);
        true
    }

    pub(super) fn peek(&mut self, lane: Lane) -> Option<&Waiting> {
        self.line(lane).frames.front()
    }

    pub(super) fn pop(&mut self, lane: Lane) -> Option<Waiting> {
        self.pop_if(lane, |_| true)
    }

    fn pop_if(&mut self, lane: Lane, is_due: impl FnOnce(&Waiting) -> bool) -> Option<Waiting> {
        let line = self.line(lane);
        let frame = line.frames.pop_front_if(|frame| is_due(frame))?;
        line.bytes -= frame.bytes.len();
        line.small_frames -= usize::from(!frame.needs_stream);
        self.total_bytes.fetch_sub(frame.bytes.len(), Relaxed);
        Some(frame)
    }

    /// Drops the frames that have waited for too long.
    pub(super) fn expire(&mut self, now: Instant) {
        for lane in [Lane::Prompt, Lane::InOrder, Lane::Bulk] {
            while self.pop_if(lane, |frame| frame.since + MAX_WAIT <= now).is_some() {}
        }
    }

    pub(super) fn clear(&mut self) {
        *self = SendQueue::new(Arc::clone(&self.total_bytes));
    }

    pub(super) fn invariants(&self) -> Invariants {
        let is_bounded = self.prompt.bytes <= MAX_PROMPT_BYTES
            && self.in_order.bytes.max(self.bulk.bytes) <= MAX_LANE_BYTES;
        holds(is_bounded, "too many bytes wait for a peer")?;
        let lines = [&self.prompt, &self.in_order, &self.bulk];
        let are_counted = lines.iter().all(|line| {
            line.frames.is_empty() == (line.bytes == 0) && line.small_frames <= line.frames.len()
        });
        holds(are_counted, "the bytes that wait for a peer are miscounted")
    }
}

impl Drop for SendQueue {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(self.bytes(), Relaxed);
    }
}
