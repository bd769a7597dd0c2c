//! Carries frames over one established connection: a small frame as a datagram, and a large one as a stream of its own.

use std::collections::BTreeMap;

use bytes::Bytes;
use quinn_proto::{Connection, Dir, ReadError, StreamEvent, StreamId, VarInt, WriteError};
use smallvec::SmallVec;
use synod_paxos::limits::MAX_DATAGRAM;
use synod_paxos::{Invariants, holds};

use super::config::DATAGRAM_BUFFER;
use super::queue::{Lane, SendQueue, Ticket};

/// The error code with which a stream is stopped or reset. The frame is then lost.
const DROPPED: VarInt = VarInt::from_u32(0);

/// A frame whose stream the peer has not acknowledged completely.
#[derive(Debug)]
struct Unacknowledged {
    size: usize,
    lane: Lane,
    _ticket: Option<Ticket>,
}

#[derive(Debug, Default)]
pub(super) struct Streams {
    outgoing: BTreeMap<StreamId, Unacknowledged>,
    /// Invariant: these are the sizes of `outgoing`, for each of the two lanes.
    in_order_bytes: usize,
    bulk_bytes: usize,
    /// The number of streams since `outgoing` was last empty.
    opened_in_a_row: i32,
    /// The rest of a frame for which flow control had no room.
    unwritten: Option<(StreamId, Bytes)>,
    /// The beginnings of frames.
    incoming: BTreeMap<StreamId, Vec<u8>>,
    /// Invariant: this is the size of `incoming`.
    incoming_bytes: usize,
    /// True once a frame in either direction has needed a stream.
    pub(super) are_used: bool,
}

impl Streams {
    pub(super) fn is_sending(&self) -> bool {
        !self.outgoing.is_empty()
    }

    pub(super) fn is_receiving(&self) -> bool {
        !self.incoming.is_empty()
    }

    /// Moves frames from the queue to the connection, but only as many as its congestion window needs: a frame that has
    /// its stream can no longer be dropped for its age. Returns true if any frame was moved.
    pub(super) fn feed(&mut self, quic: &mut Connection, queue: &mut SendQueue) -> bool {
        let before = queue.bytes();
        self.write_rest(quic);
        while send_datagram(quic, queue, Lane::Prompt) {}
        let enough = 2 * quic.congestion_state().window() as usize + MAX_DATAGRAM;
        while let Some(next) = queue.peek(Lane::InOrder) {
            // A datagram would overtake the streams before it.
            let is_datagram = !next.needs_stream && self.in_order_bytes == 0;
            let is_moved = if is_datagram {
                send_datagram(quic, queue, Lane::InOrder)
            } else {
                self.in_order_bytes < enough && self.open(quic, queue, Lane::InOrder)
            };
            if !is_moved {
                break;
            }
        }
        while self.in_order_bytes + self.bulk_bytes < enough && self.open(quic, queue, Lane::Bulk) {
        }
        queue.bytes() < before
    }

    /// Gives the next frame of a lane its stream. Returns false if there is no frame, or no room for it.
    fn open(&mut self, quic: &mut Connection, queue: &mut SendQueue, lane: Lane) -> bool {
        if self.unwritten.is_some() || queue.peek(lane).is_none() {
            return false;
        }
        let Some(id) = quic.streams().open(Dir::Uni) else { return false };
        let Some(frame) = queue.pop(lane) else { return false };
        // It fails only for a stream that is closed.
        let _ = quic.send_stream(id).set_priority(self.next_priority(lane));
        let size = frame.bytes.len();
        *self.bytes_of(lane) += size;
        self.outgoing.insert(id, Unacknowledged { size, lane, _ticket: frame.ticket });
        self.unwritten = Some((id, frame.bytes));
        self.are_used = true;
        self.write_rest(quic);
        true
    }

    /// Returns a lower priority for each stream of a lane. Otherwise, quinn would repeat the lost bytes of an old frame
    /// only after all newer frames.
    fn next_priority(&mut self, lane: Lane) -> i32 {
        self.opened_in_a_row =
            if self.is_sending() { self.opened_in_a_row.saturating_add(1) } else { 0 };
        let highest = if lane == Lane::Bulk { -1 } else { i32::MAX };
        highest - self.opened_in_a_row
    }

    fn bytes_of(&mut self, lane: Lane) -> &mut usize {
        if lane == Lane::Bulk { &mut self.bulk_bytes } else { &mut self.in_order_bytes }
    }

    /// Goes on with the frame for which flow control had no room.
    pub(super) fn write_rest(&mut self, quic: &mut Connection) {
        let Some((id, mut rest)) = self.unwritten.take() else { return };
        let mut stream = quic.send_stream(id);
        match stream.write_chunks(std::slice::from_mut(&mut rest)) {
            Ok(_) if rest.is_empty() => {
                if stream.finish().is_err() {
                    self.give_up(quic, id);
                }
            }
            Ok(_) | Err(WriteError::Blocked) => self.unwritten = Some((id, rest)),
            Err(WriteError::Stopped(_) | WriteError::ClosedStream) => self.give_up(quic, id),
        }
    }

    fn give_up(&mut self, quic: &mut Connection, id: StreamId) {
        // Without a reset, the stream would count against the peer's limit for ever.
        let _ = quic.send_stream(id).reset(DROPPED);
        self.unwritten.take_if(|(unwritten, _)| *unwritten == id);
        self.forget(id);
    }

    fn forget(&mut self, id: StreamId) {
        if let Some(frame) = self.outgoing.remove(&id) {
            *self.bytes_of(frame.lane) -= frame.size;
        }
    }

    /// Handles an event, and adds the frames that it completes. Incomplete frames may take `max_bytes` together.
    pub(super) fn on_event(
        &mut self,
        quic: &mut Connection,
        event: StreamEvent,
        max_bytes: usize,
        frames: &mut BTreeMap<StreamId, Vec<u8>>,
    ) {
        match event {
            StreamEvent::Opened { .. } => {
                self.are_used = true;
                while let Some(id) = quic.streams().accept(Dir::Uni) {
                    frames.extend(self.read(quic, id, max_bytes).map(|frame| (id, frame)));
                }
            }
            StreamEvent::Readable { id } => {
                frames.extend(self.read(quic, id, max_bytes).map(|frame| (id, frame)))
            }
            StreamEvent::Finished { id } => self.forget(id),
            StreamEvent::Stopped { id, .. } => self.give_up(quic, id),
            // The next call of `feed` uses the room.
            StreamEvent::Writable { .. } | StreamEvent::Available { .. } => {}
        }
    }

    /// Reads what a stream has, and returns its frame if that is complete.
    fn read(&mut self, quic: &mut Connection, id: StreamId, max_bytes: usize) -> Option<Vec<u8>> {
        let mut frame = self.incoming.remove(&id).unwrap_or_default();
        self.incoming_bytes -= frame.len();
        let mut stream = quic.recv_stream(id);
        let mut chunks = stream.read(true).ok()?;
        let mut arrived = SmallVec::<Bytes, 32>::new();
        let end = loop {
            match chunks.next(usize::MAX) {
                Ok(Some(chunk)) => arrived.push(chunk.bytes),
                Ok(None) => break Ok(()),
                Err(error) => break Err(error),
            }
        };
        // The caller transmits anyway.
        let _ = chunks.finalize();
        // A frame that grew with each packet would be copied several times.
        frame.reserve(arrived.iter().map(Bytes::len).sum());
        arrived.iter().for_each(|bytes| frame.extend_from_slice(bytes));
        let fits = frame.len() <= MAX_DATAGRAM;
        match end {
            Ok(()) if fits => return Some(frame),
            Err(ReadError::Blocked) if fits && self.incoming_bytes + frame.len() <= max_bytes => {
                self.incoming_bytes += frame.len();
                self.incoming.insert(id, frame);
            }
            _ => _ = stream.stop(DROPPED),
        }
        None
    }

    pub(super) fn invariants(&self, max_bytes: usize) -> Invariants {
        let are_counted = self.is_sending() == (self.in_order_bytes + self.bulk_bytes > 0);
        holds(are_counted, "the bytes of open streams are miscounted")?;
        holds(self.incoming_bytes <= max_bytes, "incomplete frames take too much memory")
    }
}

/// Returns true if a datagram waits in quinn's buffer.
pub(super) fn holds_datagrams(quic: &mut Connection) -> bool {
    // quinn counts the handle of each datagram, and keeps room for that of the next.
    quic.datagrams().send_buffer_space() < DATAGRAM_BUFFER - size_of::<Bytes>()
}

/// Sends the next frame of a lane as a datagram. Returns false if there is no frame, or no room for it.
fn send_datagram(quic: &mut Connection, queue: &mut SendQueue, lane: Lane) -> bool {
    let room = quic.datagrams().send_buffer_space();
    if queue.peek(lane).is_none_or(|next| next.bytes.len() > room) {
        return false;
    }
    let Some(frame) = queue.pop(lane) else { return false };
    if let Err(error) = quic.datagrams().send(frame.bytes, true) {
        tracing::debug!(%error, peer = %quic.remote_address(), "cannot send a datagram");
    }
    true
}
