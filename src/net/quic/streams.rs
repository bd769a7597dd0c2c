//! Carries frames over one established connection: a small frame as a datagram, and a large one as a stream of its own.
//!
//! Streams are read in the order in which they were opened. So the frames of one lane arrive in order, unless the network
//! reorders datagrams.

use std::collections::BTreeMap;

use bytes::Bytes;
use quinn_proto::{Connection, Dir, ReadError, StreamEvent, StreamId, VarInt, WriteError};
use smallvec::SmallVec;
use synod_paxos::limits::MAX_DATAGRAM;
use synod_paxos::{Invariants, holds};

use super::arriving::{Allowance, ArrivingFrame};
use super::config::DATAGRAM_BUFFER;
use super::queue::{Lane, PerLane, SendQueue, Ticket};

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
    /// Invariant: these are the sizes of `outgoing`, for each lane.
    bytes: PerLane<usize>,
    /// The number of streams since `outgoing` was last empty.
    opened_in_a_row: i32,
    /// The rest of a frame for which flow control had no room.
    unwritten: Option<(StreamId, Bytes)>,
    /// The stream that is being read, and the beginning of its frame.
    incoming: Option<(StreamId, ArrivingFrame)>,
    /// True once a frame in either direction has needed a stream.
    pub(super) are_used: bool,
}

impl Streams {
    pub(super) fn is_sending(&self) -> bool {
        !self.outgoing.is_empty()
    }

    pub(super) fn is_receiving(&self) -> bool {
        self.incoming.is_some()
    }

    pub(super) fn has_large_arrival(&self) -> bool {
        self.incoming.as_ref().is_some_and(|(_, frame)| frame.is_large())
    }

    /// Moves frames from the queue to the connection, but only as many as its congestion window needs: a frame that has
    /// its stream can no longer be dropped for its age. Returns true if any frame was moved.
    pub(super) fn feed(&mut self, quic: &mut Connection, queue: &mut SendQueue) -> bool {
        let before = queue.bytes();
        self.write_rest(quic);
        while send_datagram(quic, queue, Lane::Prompt) {}
        loop {
            let mut lanes = [Lane::Live, Lane::Bulk, Lane::Plain];
            lanes.sort_by_key(|lane| *self.bytes.of(*lane));
            if !lanes.into_iter().any(|lane| self.send_next(quic, queue, lane)) {
                return queue.bytes() < before;
            }
        }
    }

    /// Gives the connection the next frame of a lane. Returns false if there is no frame, or no room for it.
    fn send_next(&mut self, quic: &mut Connection, queue: &mut SendQueue, lane: Lane) -> bool {
        let Some(next) = queue.peek(lane) else { return false };
        // A datagram would overtake the streams before it. On a full link, datagrams would also take all of the congestion
        // window from the streams, and heartbeats would wait behind them.
        let is_datagram = !next.needs_stream
            && *self.bytes.of(lane) == 0
            && !(lane.has_windows() && holds_datagrams(quic));
        if is_datagram {
            return send_datagram(quic, queue, lane);
        }
        let enough = 2 * quic.congestion_state().window() as usize + MAX_DATAGRAM;
        (self.unacknowledged_bytes() < enough || *self.bytes.of(lane) == 0)
            && self.open(quic, queue, lane)
    }

    fn unacknowledged_bytes(&self) -> usize {
        Lane::ALL.into_iter().map(|lane| self.bytes.of(lane)).sum()
    }

    /// Gives the next frame of a lane its stream. Returns false if there is no room for it.
    fn open(&mut self, quic: &mut Connection, queue: &mut SendQueue, lane: Lane) -> bool {
        if self.unwritten.is_some() {
            return false;
        }
        let Some(id) = quic.streams().open(Dir::Uni) else { return false };
        let Some(frame) = queue.pop(lane) else { return false };
        // It fails only for a stream that is closed.
        let _ = quic.send_stream(id).set_priority(self.next_priority());
        let size = frame.bytes.len();
        *self.bytes.of_mut(lane) += size;
        self.outgoing.insert(id, Unacknowledged { size, lane, _ticket: frame.ticket });
        self.unwritten = Some((id, frame.bytes));
        self.are_used = true;
        self.write_rest(quic);
        true
    }

    /// Returns a lower priority for each stream. Otherwise, quinn would repeat the lost bytes of an old frame
    /// only after all newer frames.
    fn next_priority(&mut self) -> i32 {
        self.opened_in_a_row =
            if self.is_sending() { self.opened_in_a_row.saturating_add(1) } else { 0 };
        -self.opened_in_a_row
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
            *self.bytes.of_mut(frame.lane) -= frame.size;
        }
    }

    /// Handles an event. Returns true if there may be something to [`read`](Self::read).
    pub(super) fn on_event(&mut self, quic: &mut Connection, event: &StreamEvent) -> bool {
        match *event {
            StreamEvent::Opened { .. } | StreamEvent::Readable { .. } => return true,
            StreamEvent::Finished { id } => self.forget(id),
            StreamEvent::Stopped { id, .. } => self.give_up(quic, id),
            // The next call of `feed` uses the room.
            StreamEvent::Writable { .. } | StreamEvent::Available { .. } => {}
        }
        false
    }

    /// Appends the frames that are complete, up to the first that is not.
    pub(super) fn read(
        &mut self,
        quic: &mut Connection,
        allowance: Allowance<'_>,
        frames: &mut Vec<Vec<u8>>,
    ) {
        self.are_used = true;
        loop {
            let accept = || Some((quic.streams().accept(Dir::Uni)?, ArrivingFrame::default()));
            let Some((id, mut frame)) = self.incoming.take().or_else(accept) else { return };
            let mut arrived = SmallVec::new();
            let end = read_on(quic, id, &mut arrived);
            match (frame.extend(&arrived, allowance), end) {
                (true, Ok(())) => frames.push(frame.finish()),
                (true, Err(ReadError::Blocked)) => {
                    self.incoming = Some((id, frame));
                    return;
                }
                _ => _ = quic.recv_stream(id).stop(DROPPED),
            }
        }
    }

    pub(super) fn invariants(&self) -> Invariants {
        let are_counted = self.is_sending() == (self.unacknowledged_bytes() > 0);
        holds(are_counted, "the bytes of open streams are miscounted")
    }
}

/// Takes what a stream has. Succeeds at the end of the stream.
fn read_on(
    quic: &mut Connection,
    id: StreamId,
    arrived: &mut SmallVec<Bytes, 32>,
) -> Result<(), ReadError> {
    let mut stream = quic.recv_stream(id);
    let mut chunks = stream.read(true).map_err(|_| ReadError::Reset(DROPPED))?;
    let end = loop {
        match chunks.next(usize::MAX) {
            Ok(Some(chunk)) => arrived.push(chunk.bytes),
            Ok(None) => break Ok(()),
            Err(error) => break Err(error),
        }
    };
    // The caller transmits anyway.
    let _ = chunks.finalize();
    end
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
