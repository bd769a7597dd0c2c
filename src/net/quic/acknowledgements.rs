//! Decides when received packets are acknowledged. A packet that only acknowledges costs both sides as much as any other,
//! and QUIC would send one for every second packet.

use std::time::{Duration, Instant};

/// No acknowledgement waits for longer.
const MAX_DELAY: Duration = Duration::from_millis(10);

/// One acknowledgement waits for at most this many packets.
const MAX_GATHERED: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Acknowledge {
    AtOnce,
    /// The answer to a frame carries the acknowledgement.
    WithAnswer,
    /// Together with the packets that wait in the socket, if there are any. That also keeps the sender's batches large.
    WithUnread,
}

/// How far the latest packets have got with their frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Nothing,
    Incomplete,
    Complete,
}

/// The packets that have arrived on a connection since its last transmission.
#[derive(Debug, Default)]
pub(super) struct NewPackets {
    count: usize,
    first_at: Option<Instant>,
    awaits_answer: bool,
}

impl NewPackets {
    pub(super) fn add(&mut self, now: Instant) {
        self.count += 1;
        self.first_at.get_or_insert(now);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        Some(self.first_at? + MAX_DELAY)
    }

    /// Only one frame waits for its answer, so a sender of frames that get none is not held up.
    ///
    /// A client's timers do not run while it pauses. If it left a large answer unacknowledged for that long, the member
    /// would forget its congestion window.
    pub(super) fn decide(&mut self, progress: Progress, is_client: bool) -> Acknowledge {
        let max_delayed = if is_client { 1 } else { MAX_GATHERED };
        match progress {
            Progress::Complete if !self.awaits_answer && self.count <= max_delayed => {
                self.awaits_answer = true;
                Acknowledge::WithAnswer
            }
            Progress::Incomplete if self.count < MAX_GATHERED => Acknowledge::WithUnread,
            _ => Acknowledge::AtOnce,
        }
    }
}
