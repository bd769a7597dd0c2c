//! Carries out the effects in the outbox: saves the records, and sends the messages in frames.
//!
//! No other part of the host writes to the journal or to the network.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::Invariants;

use super::clients::replies::Replies;
use super::clients::wide_clients::WideClients;
use super::liveness::timeouts::Way;
use super::outbox::{Origin, Outbox, Parcel, To};
use super::peers::neighbour::Neighbour;
use super::stop::Stop;
use super::view::View;
use crate::env::counters::Counters;
use crate::membership::party::{Party, channel_of, on_channel};
use crate::net::local::{self, RoleEnd};
use crate::net::quic::{Class, Packets};
use crate::net::udp::{Network, Transport};
use crate::storage::journal::{Journal, JournalStats};
use crate::storage::snapshots::Transfer;
use crate::wire::datagram::Datagram;
use crate::wire::gossip::GossipMessage;
use crate::wire::{Frame, Framed, Header, Width, WireError, encode_one};

/// How long the socket's statistics are cached. On a machine with many sockets, reading them takes milliseconds.
const NETWORK_CACHE_TIME: Duration = Duration::from_secs(1);

/// The queue of outgoing messages keeps memory for this many messages, and frees the rest after a burst.
const KEPT_CAPACITY: usize = 1024;

#[derive(Debug)]
pub struct Outbound<T, J> {
    pub journal: J,
    transport: T,
    /// A random number that changes at each start of the role, so that peers notice the start.
    incarnation: u32,
    /// The latency of this member's disk, which each header tells.
    pub(super) sync_millis: u16,
    pub(super) wide_clients: WideClients,
    replies: Replies,
    neighbour: Neighbour,
    pub(super) local: RoleEnd,
    /// What the transport was last told about where each role calls from.
    callers: BTreeMap<Party, SocketAddr>,
    last_sync: Option<JournalSync>,
    /// The socket's settings and statistics, as the operating system reported them at `network_read_at`.
    network: Network,
    network_read_at: Instant,
}

/// A completed sync of the journal.
#[derive(Clone, Copy, Debug)]
pub(super) struct JournalSync {
    pub(super) duration: Duration,
    pub(super) ended: Instant,
}

impl<T: Transport, J: Journal> Outbound<T, J> {
    pub(super) fn new(
        journal: J,
        transport: T,
        (neighbour, local): (Neighbour, RoleEnd),
        incarnation: u32,
        view: View<'_>,
    ) -> Self {
        Outbound {
            journal,
            incarnation,
            sync_millis: 0,
            wide_clients: WideClients::new(view),
            replies: Replies::default(),
            neighbour,
            local,
            callers: BTreeMap::new(),
            last_sync: None,
            network: transport.network(),
            network_read_at: view.now,
            transport,
        }
    }

    /// Appends the queued records to the journal, and syncs it. If there are no records, syncs only if `must_sync` is
    /// true.
    pub(super) fn save(
        &mut self,
        outbox: &mut Outbox,
        must_sync: bool,
        view: View<'_>,
    ) -> Result<Option<JournalSync>, Stop> {
        if std::mem::take(&mut outbox.marks_start) {
            self.journal.mark_start().map_err(Stop::Journal)?;
        }
        if outbox.records.is_empty() && !must_sync {
            return Ok(None);
        }
        let began = view.environment.now();
        if outbox.records.is_empty() {
            self.journal.probe().map_err(Stop::Journal)?;
        } else {
            self.journal.append(std::mem::take(&mut outbox.records)).map_err(Stop::Journal)?;
        }
        let ended = view.environment.now();
        self.last_sync =
            Some(JournalSync { duration: ended.saturating_duration_since(began), ended });
        Ok(self.last_sync)
    }

    /// Sends all messages. Those of the log go first: a peer that heard a heartbeat before them would ask for them.
    pub(super) fn send(&mut self, outbox: &mut Outbox, view: View<'_>) {
        let Outbox { shipments, messages, receipts, parcels, counters, .. } = outbox;
        self.neighbour.publish_identity(view);
        self.replies.drop_repeated(messages, |to| self.transport.round_trip(to), view.now);
        self.send_bundled(&mut shipments.live, Some(Class::Live), view, counters);
        self.send_bundled(&mut shipments.bulk, Some(Class::Bulk), view, counters);
        self.send_bundled(messages, None, view, counters);
        self.replies.on_sent();
        self.send_bundled(receipts, None, view, counters);
        for (to, parcel) in parcels.drain(..) {
            self.send_parcel(to, &parcel, view, counters);
        }
    }

    fn send_parcel(&self, to: To, parcel: &Parcel, view: View<'_>, counters: &Counters) {
        let to = match to {
            To::Id(id) => id,
            To::Origin(Origin { address, channel }) => on_channel(self.id(address), channel),
        };
        let addressed = self.header(to, view);
        let Header { incarnation, channel, .. } = addressed;
        let frame = match parcel {
            Parcel::StatusRequest(request) => encode_one(addressed, request),
            Parcel::Report(report) => encode_one(addressed, report),
            Parcel::Transfer(transfer) => encode_one(addressed, transfer),
            Parcel::Handshake(handshake) => encode_one(addressed, handshake),
            Parcel::Refusal(role, handshake) => encode_one(self.header(*role, view), handshake),
            // Gossip names no addressee, because the sender may not know its place.
            Parcel::Gossip(gossip) => {
                let header = Header { incarnation, channel, ..view.me.header(Party::Client, 0) };
                // A trial goes to an address that the role does not have yet.
                let role = Some(to).filter(|to| view.has_role(Party::of(*to)));
                let is_at_address = role.and_then(|role| self.transport.is_at_address(role));
                encode_one(header, &GossipMessage { is_at_address, ..gossip.clone() })
            }
            Parcel::Introduction(answer) => {
                encode_one(Header { channel, ..Header::NOBODYS }, answer)
            }
            // A notice goes to strangers. With the cluster's id, they could forge the messages of members.
            Parcel::Notice(to, notice) => {
                encode_one(Header { to: *to, channel, ..Header::NOBODYS }, notice)
            }
        };
        let class = match parcel {
            Parcel::Transfer(Transfer::Chunk { .. } | Transfer::Probe { .. }) => Class::Bulk,
            _ => Class::Plain,
        };
        self.transmit(to, frame, class, counters);
    }

    /// Sends `messages`, and empties the list. Those to one addressee share frames, and keep their order. Only the messages
    /// of the log have a `class`.
    fn send_bundled<M: Framed>(
        &mut self,
        messages: &mut Vec<(Id, M)>,
        class: Option<Class>,
        view: View<'_>,
        counters: &Counters,
    ) {
        if messages.is_empty() {
            return;
        }
        messages.sort_by_key(|(to, _)| *to);
        for bundle in messages.chunk_by(|one, next| one.0 == next.0) {
            let Some(&(to, _)) = bundle.first() else { continue };
            let (width, class) = match &class {
                Some(class) => (Width::Wide, class.clone()),
                None => {
                    let class = self.replies.ticket(to).map_or(Class::Plain, Class::Watched);
                    (self.wide_clients.width(to), class)
                }
            };
            let mut frame = Frame::new(self.header(to, view), width.bytes());
            for (_, message) in bundle {
                if let Some(full) = frame.push(message).transpose() {
                    self.send_frame(to, full, class.clone(), view, counters);
                }
            }
            if let Some(last) = frame.finish() {
                self.send_frame(to, Ok(last), class, view, counters);
            }
        }
        messages.clear();
        messages.shrink_to(KEPT_CAPACITY);
    }

    fn send_frame(
        &mut self,
        to: Id,
        frame: Result<Vec<u8>, WireError>,
        class: Class,
        view: View<'_>,
        counters: &Counters,
    ) {
        match frame {
            Ok(frame) if self.neighbour.is(to, view) => {
                self.neighbour.push(frame);
                counters.sent.add(1);
            }
            _ => self.transmit(to, frame, class, counters),
        }
    }

    pub(super) fn header(&self, to: Id, view: View<'_>) -> Header {
        Header {
            channel: channel_of(to),
            incarnation: self.incarnation,
            sync: self.sync_millis,
            ..view.me.header(Party::of(to), self.journal.entry_count())
        }
    }

    fn transmit(
        &self,
        to: Id,
        frame: Result<Vec<u8>, WireError>,
        class: Class,
        counters: &Counters,
    ) {
        let deliver = |frame: Vec<u8>| {
            self.local
                .answer(to, &frame)
                .unwrap_or_else(|| self.transport.send_as(to, &frame, class))
        };
        match frame.map(deliver) {
            Ok(Ok(())) => counters.sent.add(1),
            Ok(Err(error)) => {
                tracing::debug!(%to, %error, "the system refused to send");
                counters.unsent.add(1);
            }
            Err(error) => {
                tracing::error!(%to, %error, "cannot send");
                counters.unsent.add(1);
            }
        }
    }

    /// Moves to `frames` the messages between this member's own leader and acceptor, which bypass the network.
    pub(super) fn take_local_frames(&mut self, frames: &mut Vec<Datagram>) {
        self.neighbour.take_frames(frames);
    }

    pub(super) fn id(&self, address: SocketAddr) -> Id {
        self.transport.id(address)
    }

    pub(super) fn way_to(&self, to: Id) -> Way {
        let round_trip = self.transport.round_trip(to).unwrap_or_default();
        let packets = self.packets(to);
        let has_large_arrival = packets.is_some_and(|packets| packets.has_large_arrival);
        Way { round_trip, works: packets.is_some(), has_large_arrival }
    }

    /// See [`Transport::packets`].
    pub(super) fn packets(&self, to: Id) -> Option<Packets> {
        self.transport.packets(to)
    }

    /// See [`Transport::on_call`].
    pub(super) fn on_call(&mut self, role: Party, from: SocketAddr) {
        if !local::is_local(from) && self.callers.insert(role, from) != Some(from) {
            self.transport.on_call(role, from);
        }
    }

    /// Returns the socket's settings and statistics, which are at most [`NETWORK_CACHE_TIME`] old.
    pub(super) fn network(&mut self, now: Instant) -> Network {
        if now >= self.network_read_at + NETWORK_CACHE_TIME {
            self.network = self.transport.network();
            self.network_read_at = now;
        }
        self.network
    }

    /// Returns the journal's statistics, including its last sync; `None` if the journal is not on a disk.
    pub(super) fn journal_stats(&self, now: Instant) -> Option<JournalStats> {
        let mut stats = self.journal.stats()?;
        let millis_ago =
            |sync: JournalSync| now.saturating_duration_since(sync.ended).as_millis() as u64;
        stats.last_sync_us = self.last_sync.map_or(0, |sync| sync.duration.as_micros() as u64);
        stats.last_sync_ms_ago = self.last_sync.map(millis_ago);
        Some(stats)
    }

    pub(super) fn invariants(&self) -> Invariants {
        self.wide_clients.invariants()?;
        self.replies.invariants()?;
        self.journal.invariants()
    }
}
