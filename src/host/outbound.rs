//! Carries out the effects that are queued in the outbox: saves records, sends messages, and sets timers.
//!
//! No other part of the host writes to the journal, the network or the timers. This module makes no decisions.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::{Invariants, Timer};

use super::clients::wide_clients::WideClients;
use super::liveness::disk_latency::DiskLatency;
use super::liveness::timers::Timers;
use super::outbox::{Origin, Outbox, Parcel, To};
use super::peers::neighbour::Neighbour;
use super::stop::Stop;
use super::underway::{NetworkDelay, Underway};
use super::view::View;
use crate::env::counters::Counters;
use crate::membership::party::{Party, channel_of, on_channel};
use crate::net::local::{self, RoleEnd};
use crate::net::quic::{Packets, Ticket};
use crate::net::udp::{Network, Transport};
use crate::storage::journal::{Journal, JournalStats};
use crate::wire::datagram::Datagram;
use crate::wire::gossip::GossipMessage;
use crate::wire::{Frame, Framed, Header, Width, WireError, encode_one};

/// How long the socket's statistics are cached. On a machine with many sockets, reading them takes milliseconds.
const NETWORK_CACHE_TIME: Duration = Duration::from_secs(1);

/// The queue of outgoing messages keeps memory for this many messages, and frees the rest after a burst.
const KEPT_CAPACITY: usize = 1024;

/// So many messages with log entries for one peer are a burst, as after an election.
const BURST: usize = 32;

#[derive(Debug)]
pub struct Outbound<T, J> {
    pub journal: J,
    transport: T,
    timers: Timers,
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

/// The values from other parts of the host that determine the header and the size of an outgoing frame (a batch of
/// messages).
#[derive(Clone, Copy)]
pub(super) struct Framing<'a> {
    /// A random id that changes at each restart of this role (a leader or an acceptor), so that peers notice the restart.
    pub(super) incarnation: u32,
    /// The latency of this member's disk, in milliseconds.
    pub(super) sync_millis: u16,
    pub(super) wide_clients: &'a WideClients,
    pub(super) underway: &'a Underway,
}

impl<T: Transport, J: Journal> Outbound<T, J> {
    pub(super) fn new(
        journal: J,
        transport: T,
        neighbour: Neighbour,
        local: RoleEnd,
        now: Instant,
    ) -> Self {
        Outbound {
            journal,
            timers: Timers::default(),
            neighbour,
            local,
            callers: BTreeMap::new(),
            last_sync: None,
            network: transport.network(),
            network_read_at: now,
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

    /// Sends all that is queued: first the Paxos messages whose commands are left out (`references`), then the full
    /// Paxos messages, then the messages of the services (`receipts` and `parcels`).
    pub(super) fn send(&mut self, outbox: &mut Outbox, framing: Framing<'_>, view: View<'_>) {
        let Outbox { references, messages, receipts, parcels, counters, .. } = outbox;
        self.neighbour.publish_identity(view);
        self.send_bundled(references, framing, view, counters);
        let heartbeats = framing.underway.take_heartbeats(messages);
        self.send_bundled(messages, framing, view, counters);
        for (to, heartbeat) in heartbeats {
            let frame = encode_one(self.header(to, framing, view), &heartbeat);
            self.transmit(to, frame, None, counters);
        }
        self.send_bundled(receipts, framing, view, counters);
        for (to, parcel) in parcels.drain(..) {
            let to = match to {
                To::Id(id) => id,
                To::Origin(Origin { address, channel }) => on_channel(self.id(address), channel),
            };
            let addressed = self.header(to, framing, view);
            let Header { incarnation, channel, .. } = addressed;
            let frame = match &parcel {
                Parcel::StatusRequest(request) => encode_one(addressed, request),
                Parcel::Report(report) => encode_one(addressed, report),
                Parcel::Transfer(transfer) => encode_one(addressed, transfer),
                Parcel::Handshake(handshake) => encode_one(addressed, handshake),
                Parcel::Refusal(role, handshake) => {
                    encode_one(self.header(*role, framing, view), handshake)
                }
                // Gossip names no receiver in its header, because the sender may not know the receiver's id.
                Parcel::Gossip(gossip) => {
                    let header =
                        Header { incarnation, channel, ..view.me.header(Party::Client, 0) };
                    // A trial goes to an address that the role does not have yet.
                    let role = Some(to).filter(|to| view.has_role(Party::of(*to)));
                    let is_at_address = role.and_then(|role| self.transport.is_at_address(role));
                    encode_one(header, &GossipMessage { is_at_address, ..gossip.clone() })
                }
                // A notice (an error reply) goes to senders outside the cluster. Leave the cluster's id out of its
                // header, or they could use the id to forge messages of members.
                Parcel::Notice(to, notice) => {
                    encode_one(Header { to: *to, channel, ..Header::NOBODYS }, notice)
                }
            };
            let ticket = match parcel {
                Parcel::Handshake(_) | Parcel::Gossip(_) => None,
                _ => framing.underway.ticket(to),
            };
            self.transmit(to, frame, ticket, counters);
        }
    }

    /// Sends `messages`, and empties the vector. Messages to the same destination are batched, and keep their order.
    fn send_bundled<M: Framed>(
        &mut self,
        messages: &mut Vec<(Id, M)>,
        framing: Framing<'_>,
        view: View<'_>,
        counters: &Counters,
    ) {
        if messages.is_empty() {
            return;
        }
        messages.sort_by_key(|(to, _)| *to);
        for bundle in messages.chunk_by(|one, next| one.0 == next.0) {
            let Some(&(to, _)) = bundle.first() else { continue };
            let max_bytes = self.max_frame(to, bundle.len(), framing);
            let mut frame = Frame::new(self.header(to, framing, view), max_bytes);
            for (_, message) in bundle {
                if let Some(full) = frame.push(message).transpose() {
                    self.send_frame(to, full, framing, view, counters);
                }
            }
            if let Some(last) = frame.finish() {
                self.send_frame(to, Ok(last), framing, view, counters);
            }
        }
        messages.clear();
        messages.shrink_to(KEPT_CAPACITY);
    }

    /// Returns the size up to which a frame takes further messages, if this many are sent to `to` together.
    fn max_frame(&self, to: Id, messages: usize, framing: Framing<'_>) -> usize {
        // QUIC repeats only what is in a stream. If it lost a frame of a burst, the repair would wait behind all others.
        // Heartbeats have frames of their own beside log entries.
        let is_burst = messages >= BURST && framing.underway.ticket(to).is_some();
        if is_burst { Width::Wide } else { framing.wide_clients.width(to) }.bytes()
    }

    fn send_frame(
        &mut self,
        to: Id,
        frame: Result<Vec<u8>, WireError>,
        framing: Framing<'_>,
        view: View<'_>,
        counters: &Counters,
    ) {
        match frame {
            Ok(frame) if self.neighbour.is(to, view) => {
                self.neighbour.push(frame);
                counters.sent.add(1);
            }
            _ => self.transmit(to, frame, framing.underway.ticket(to), counters),
        }
    }

    pub(super) fn header(&self, to: Id, framing: Framing<'_>, view: View<'_>) -> Header {
        Header {
            channel: channel_of(to),
            incarnation: framing.incarnation,
            sync: framing.sync_millis,
            ..view.me.header(Party::of(to), self.journal.entry_count())
        }
    }

    fn transmit(
        &self,
        to: Id,
        frame: Result<Vec<u8>, WireError>,
        ticket: Option<Ticket>,
        counters: &Counters,
    ) {
        let deliver = |frame: Vec<u8>| {
            self.local.answer(to, &frame).unwrap_or_else(|| match ticket {
                None => self.transport.send(to, &frame),
                Some(ticket) => self.transport.send_with_ticket(to, &frame, ticket),
            })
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

    pub(super) fn set_timers(
        &mut self,
        outbox: &mut Outbox,
        latency: &DiskLatency,
        network: NetworkDelay,
        view: View<'_>,
    ) {
        self.timers.update(&mut outbox.timers, latency, network, view);
    }

    /// Removes and returns the timers that had expired by `time`.
    pub(super) fn take_timers(&mut self, time: Instant) -> impl Iterator<Item = Timer> {
        self.timers.take(time)
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.timers.deadline()
    }

    pub(super) fn id(&self, address: SocketAddr) -> Id {
        self.transport.id(address)
    }

    /// See [`Transport::round_trip`].
    pub(super) fn round_trip(&self, to: Id) -> Option<Duration> {
        self.transport.round_trip(to)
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

    pub(super) fn invariants(&self, latency: &DiskLatency, view: View<'_>) -> Invariants {
        self.timers.invariants(latency, view)?;
        self.journal.invariants()
    }
}
