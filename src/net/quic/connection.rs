//! One QUIC connection: the key of its peer, its limits, and whether the peer still acknowledges anything.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quinn_proto::{ConnectionError, ConnectionId, Dir, Event, TransportErrorCode, VarInt};
use synod_paxos::Invariants;

use super::Output;
use super::acknowledgements::{Acknowledge, NewPackets, Progress};
use super::arriving::Allowance;
use super::config::{IDLE_TIMEOUT, INITIAL_ROUND_TRIP, WIDE_STREAMS, WIDE_WINDOW};
use super::crypto::Identities;
use super::queue::{MAX_WAIT, SendQueue};
use super::streams::{Streams, holds_datagrams};
use crate::env::earlier;
use crate::wire::keys::Key;

/// A handshake that takes longer is given up.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The time between two attempts to dial a peer that refuses, or does not answer at all.
pub(super) const DIAL_INTERVAL: Duration = Duration::from_millis(500);

/// While many handshakes are under way, each is repeated only at this interval. QUIC would begin with 30 ms.
pub(super) const QUEUED_INTERVAL: Duration = Duration::from_millis(250);

/// After this time without a frame, the peer may be about to end the connection as idle.
const STALE_AFTER: Duration = IDLE_TIMEOUT.saturating_sub(Duration::from_secs(2));

/// A silent peer is granted round trips that exceed the shortest one by at most this time. After a cut or a pause, the
/// first acknowledgement makes QUIC's estimate seconds long.
const MAX_QUEUEING: Duration = Duration::from_millis(125);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Handshake,
    Established,
    /// The handshake has failed. The connection stays for a moment, so that it is not dialled again at once.
    Failed,
    Closed,
}

/// What the events of a connection mean for its owner.
#[derive(Debug, Default)]
pub(super) struct News {
    pub(super) is_established: bool,
    /// Why the handshake has failed, if the two sides do not fit together.
    pub(super) refusal: Option<super::Event>,
}

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) quic: quinn_proto::Connection,
    pub(super) phase: Phase,
    /// The key that the peer has proved. On the dialling side, it is known from the start.
    pub(super) key: Option<Key>,
    /// The generation of the certificates at which the peer was last checked. It begins at zero, so a change during the
    /// handshake is not missed.
    checked: u64,
    /// The first connection id that the dialling side has chosen. Both sides know it, so it can break a tie.
    pub(super) rank: ConnectionId,
    pub(super) began: Instant,
    /// True once a role of a member has sent a frame. A client may have the key of a member too.
    pub(super) is_of_member: bool,
    /// True if the peer has shown that other handshakes wait before this one.
    pub(super) is_behind_others: bool,
    /// The timers of QUIC do not run before this time.
    quiet_until: Option<Instant>,
    /// When the owner will next call [`on_alarm`](Self::on_alarm).
    pub(super) alarm: Option<Instant>,
    streams: Streams,
    /// True once the connection has large windows.
    is_wide: bool,
    /// When the last frame was sent or received.
    used_at: Instant,
    /// When the last packet was received.
    pub(super) heard_at: Instant,
    /// The time since which something has waited for an acknowledgement, and none has come.
    unacknowledged_since: Option<Instant>,
    acknowledgements: u64,
    shortest_round_trip: Duration,
    new_packets: NewPackets,
}

impl Connection {
    pub(super) fn new(
        quic: quinn_proto::Connection,
        key: Option<Key>,
        rank: ConnectionId,
        now: Instant,
    ) -> Box<Self> {
        Box::new(Connection {
            quic,
            phase: Phase::Handshake,
            key,
            checked: 0,
            rank,
            began: now,
            is_of_member: false,
            is_behind_others: false,
            quiet_until: None,
            alarm: None,
            streams: Streams::default(),
            is_wide: false,
            used_at: now,
            heard_at: now,
            unacknowledged_since: None,
            acknowledgements: 0,
            shortest_round_trip: Duration::MAX,
            new_packets: NewPackets::default(),
        })
    }

    pub(super) fn peer(&self) -> SocketAddr {
        self.quic.remote_address()
    }

    pub(super) fn is_dialled(&self) -> bool {
        self.quic.side().is_client()
    }

    pub(super) fn has_heard_peer(&self) -> bool {
        self.quic.stats().udp_rx.datagrams > 0
    }

    pub(super) fn is_sending(&self) -> bool {
        self.streams.is_sending()
    }

    /// Returns true while a frame with a large command is arriving, and has not stalled.
    pub(super) fn has_large_arrival(&self, now: Instant) -> bool {
        self.streams.has_large_arrival() && now < self.heard_at + MAX_WAIT
    }

    /// Returns true if the peer has acknowledged nothing for this time and some round trips, although it should have.
    pub(super) fn is_silent(&self, timeout: Duration, now: Instant) -> bool {
        self.unacknowledged_since.is_some_and(|since| {
            let plausible = self.shortest_round_trip.saturating_add(MAX_QUEUEING);
            now >= since + timeout + 4 * self.quic.rtt().min(plausible)
        })
    }

    pub(super) fn is_stale(&self, now: Instant) -> bool {
        now >= self.used_at + STALE_AFTER && !self.is_sending()
    }

    /// Returns true if the owner can forget this connection.
    pub(super) fn is_over(&self, now: Instant) -> bool {
        match self.phase {
            Phase::Failed => now >= self.began + DIAL_INTERVAL,
            _ => self.quic.is_drained(),
        }
    }

    pub(super) fn wants_to_be_wide(&self) -> bool {
        !self.is_wide && self.streams.are_used
    }

    /// Lets the connection have enough bytes under way to fill a fast link with a long round trip.
    pub(super) fn widen(&mut self) {
        self.is_wide = true;
        self.quic.set_receive_window(WIDE_WINDOW.into());
        self.quic.set_send_window(WIDE_WINDOW.into());
        self.quic.set_max_concurrent_streams(Dir::Uni, WIDE_STREAMS.into());
    }

    pub(super) fn on_packet(&mut self, now: Instant) {
        self.new_packets.add(now);
        self.heard_at = now;
        self.quiet_until = None;
    }

    /// Repeats nothing before this time, and from then on only at the [`QUEUED_INTERVAL`], until a packet comes.
    pub(super) fn stay_quiet(&mut self, until: Instant) {
        self.quiet_until = Some(until);
    }

    pub(super) fn is_unanswered_dial(&self) -> bool {
        self.phase == Phase::Handshake && !self.has_heard_peer()
    }

    /// Handles the events that packets and timers have caused, and appends the frames that have arrived.
    pub(super) fn poll(
        &mut self,
        identities: &Identities,
        arriving_bytes: &Arc<AtomicUsize>,
        now: Instant,
        frames: &mut Vec<Vec<u8>>,
    ) -> News {
        // A datagram may overtake a stream, but a stream must not overtake a datagram.
        while let Some(frame) = self.quic.datagrams().recv() {
            frames.push(frame.into());
        }
        let mut news = News::default();
        let mut is_readable = false;
        while let Some(event) = self.quic.poll() {
            match event {
                Event::Connected => {
                    if self.key.is_none() {
                        self.key = identities.key_of_client(self.quic.crypto_session());
                    }
                    if self.was_held_up(now) {
                        self.quic.path_changed(now);
                    }
                    self.phase = Phase::Established;
                    news.is_established = true;
                }
                Event::ConnectionLost { reason } => {
                    tracing::debug!(peer = %self.peer(), %reason, "a connection has ended");
                    news.refusal = refusal(&reason, self.is_dialled());
                    self.on_end();
                }
                Event::Stream(event) => {
                    is_readable |= self.streams.on_event(&mut self.quic, &event)
                }
                Event::HandshakeDataReady | Event::DatagramReceived | Event::DatagramsUnblocked => {
                }
            }
        }
        if self.phase != Phase::Handshake
            && self.key.is_some()
            && !identities.still_admits(&self.quic, &mut self.checked)
        {
            // The owner drops a connection without a key, and its frames.
            self.key = None;
        }
        if is_readable {
            let allowance = match self.is_of_member || self.is_dialled() {
                true => Allowance::Member,
                false => Allowance::Client(arriving_bytes),
            };
            self.streams.read(&mut self.quic, allowance, frames);
        }
        if !frames.is_empty() {
            self.used_at = now;
        }
        self.count_acknowledgements(now);
        news
    }

    /// Returns true if the handshake says nothing about the path: it has waited for a peer that was busy, cut off or not
    /// started. QUIC would take the wait for the round trip, or need seconds to open its congestion window again.
    fn was_held_up(&self, now: Instant) -> bool {
        self.is_behind_others
            || now >= self.began + DIAL_INTERVAL
            || self.quic.stats().path.congestion_events > 0
    }

    fn count_acknowledgements(&mut self, now: Instant) {
        let count = self.quic.stats().frame_rx.acks;
        if std::mem::replace(&mut self.acknowledgements, count) != count {
            self.unacknowledged_since = if self.is_sending() { Some(now) } else { None };
            self.shortest_round_trip = self.shortest_round_trip.min(self.quic.min_rtt());
        }
    }

    /// Forgets the estimate of the round trip if it has grown although nothing is queued. A client acknowledges an answer
    /// only with its next request. QUIC takes that pause for a slow path, and would pace the next answers accordingly.
    pub(super) fn forget_pauses(&mut self, now: Instant) {
        let usual = self.shortest_round_trip.saturating_add(INITIAL_ROUND_TRIP).saturating_mul(2);
        if !self.is_sending() && self.quic.rtt() > usual {
            self.quic.path_changed(now);
        }
    }

    fn on_end(&mut self) {
        self.phase = if self.phase == Phase::Handshake { Phase::Failed } else { Phase::Closed };
        self.quiet_until = None;
        // The senders of the frames must learn now that these are lost.
        self.streams = Streams::default();
    }

    pub(super) fn close(&mut self, reason: &'static str, now: Instant) {
        if !self.quic.is_closed() {
            self.quic.close(now, VarInt::from_u32(0), Bytes::from_static(reason.as_bytes()));
            self.on_end();
        }
    }

    /// Takes the waiting frames for which there is room.
    pub(super) fn feed(&mut self, queue: &mut SendQueue, now: Instant) {
        if self.streams.feed(&mut self.quic, queue) {
            self.used_at = now;
            self.unacknowledged_since.get_or_insert(now);
        }
    }

    /// Asks the peer for a sign of life, unless it owes one.
    pub(super) fn ping(&mut self, now: Instant) {
        if self.unacknowledged_since.is_none() {
            self.unacknowledged_since = Some(now);
            self.quic.ping();
        }
    }

    /// Takes no new frames, and goes on with those that it has begun. Their sender does not repeat them meanwhile.
    pub(super) fn finish_frames(&mut self) {
        self.streams.write_rest(&mut self.quic);
    }

    /// Sends what congestion control allows, at most `batch` packets at a time.
    pub(super) fn transmit(
        &mut self,
        batch: usize,
        buffer: &mut Vec<u8>,
        now: Instant,
        output: &mut dyn Output,
    ) {
        self.new_packets = NewPackets::default();
        buffer.clear();
        while let Some(transmit) = self.quic.poll_transmit(now, batch, buffer) {
            let each = transmit.segment_size.unwrap_or(transmit.size);
            output.transmit(transmit.destination, transmit.src_ip, buffer, each);
            buffer.clear();
            // quinn would repeat a close for ever if a peer's long token leaves no room for all its packets.
            if self.quic.is_closed() {
                break;
            }
        }
    }

    /// Decides when the packets since the last transmission are acknowledged.
    pub(super) fn acknowledge(&mut self, has_new_frames: bool, is_client: bool) -> Acknowledge {
        // The packets may have made room for what this side sends.
        if self.is_sending() {
            return Acknowledge::AtOnce;
        }
        let progress = if self.streams.is_receiving() {
            Progress::Incomplete
        } else if has_new_frames {
            Progress::Complete
        } else {
            Progress::Nothing
        };
        self.new_packets.decide(progress, is_client)
    }

    pub(super) fn deadline(&mut self) -> Option<Instant> {
        let own = match self.phase {
            Phase::Handshake => Some(self.began + HANDSHAKE_TIMEOUT),
            Phase::Failed => Some(self.began + DIAL_INTERVAL),
            Phase::Established | Phase::Closed => self.new_packets.deadline(),
        };
        let of_quic = self.quic.poll_timeout();
        earlier(own, of_quic.max(self.quiet_until))
    }

    /// Returns true if the congestion window holds datagrams back, and no acknowledgement will soon make room for them.
    ///
    /// quinn cannot drop them, and would put them into its probes, seconds later. The heartbeats of a primary that can
    /// send but not receive would then put off the next election although it has stepped down.
    fn is_stuck(&mut self, silence: Duration, now: Instant) -> bool {
        self.phase == Phase::Established
            && now >= self.heard_at + silence
            && self.is_silent(silence, now)
            && holds_datagrams(&mut self.quic)
    }

    /// Runs the timers that are due. `silence` is the time after which the peer, or this side, dials again.
    pub(super) fn on_alarm(&mut self, silence: Duration, now: Instant) {
        if self.is_stuck(silence, now) {
            self.stay_quiet(now + DIAL_INTERVAL);
            if now >= self.heard_at + IDLE_TIMEOUT {
                self.close("the peer is silent", now);
            }
        } else if self.quiet_until.is_none_or(|until| until <= now) {
            self.quiet_until = self.quiet_until.map(|_| now + QUEUED_INTERVAL);
            self.quic.handle_timeout(now);
        }
        if self.phase == Phase::Handshake && now >= self.began + HANDSHAKE_TIMEOUT {
            self.close("the handshake takes too long", now);
        }
    }

    pub(super) fn invariants(&self) -> Invariants {
        self.streams.invariants()
    }
}

/// The alert of TLS that says that the two sides have no application protocol in common (RFC 7301, section 3.2).
const NO_APPLICATION_PROTOCOL: u8 = 120;

/// Returns what it means if either side has ended a connection with an alert of TLS (RFC 9001, section 4.8).
pub(super) fn refusal(reason: &ConnectionError, is_dialled: bool) -> Option<super::Event> {
    let code = match reason {
        ConnectionError::TransportError(error) => error.code,
        ConnectionError::ConnectionClosed(close) => close.error_code,
        _ => return None,
    };
    if code == TransportErrorCode::crypto(NO_APPLICATION_PROTOCOL) {
        Some(super::Event::EarlierVersion)
    } else if !(0x100..0x200).contains(&u64::from(code)) {
        None
    } else if is_dialled {
        Some(super::Event::Refused)
    } else {
        Some(super::Event::Unauthenticated)
    }
}
