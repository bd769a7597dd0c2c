//! Empties an outbox: into the journal, the network and the timers. Nothing else writes to them, and this file decides
//! nothing.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use stateright::actor::Id;

use super::disk_latency::DiskLatency;
use super::neighbour::Neighbour;
use super::outbox::{Outbox, Parcel, To};
use super::stop::Stop;
use super::timers::Timers;
use super::view::View;
use crate::bounded::BoundedQueue;
use crate::env::buggify::{Limit, Site};
use crate::env::counters::Counters;
use crate::env::earlier;
use crate::membership::party::Party;
use crate::net::udp::{Network, Transport};
use crate::paxos::{Invariants, Timer};
use crate::storage::journal::{Journal, JournalStats};
use crate::wire::{Frame, Framed, Header, Width, WireError, encode_one};

/// The time for which the system's counts are cached. On a machine with many sockets, reading them takes milliseconds.
const CACHED_FOR: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Outbound<T, J> {
    pub journal: J,
    transport: T,
    timers: Timers,
    pub latency: DiskLatency,
    /// The time of the next sync that only measures the disk.
    probes_at: Option<Instant>,
    /// The end and the duration of the journal's last sync.
    last_sync: Option<(Instant, Duration)>,
    /// What the system has last said about the socket, and when.
    network: (Network, Instant),
    /// The tag of this start of the role, for headers.
    incarnation: u32,
    pub neighbour: Neighbour,
    /// The last clients that have sent a [wide](crate::wire::Width) frame, and no other since.
    wide: BoundedQueue<Id>,
}

/// The number of clients that get wide frames at the same time.
const WIDE_CLIENTS: Limit = Limit::new(16, Site::OneWideClient, 1);

/// The outbox keeps the memory for so many messages from turn to turn.
const KEPT: usize = 1024;

/// The socket from which a frame leaves.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Socket {
    /// The one that listens, because the answer goes to the source address.
    Listening,
    Any,
}

impl<T: Transport, J: Journal> Outbound<T, J> {
    pub fn new(journal: J, transport: T, incarnation: u32, view: View<'_>) -> Self {
        Outbound {
            journal,
            timers: Timers::default(),
            latency: DiskLatency::default(),
            probes_at: None,
            last_sync: None,
            network: (transport.network(), view.now),
            transport,
            incarnation,
            neighbour: Neighbour::default(),
            wide: BoundedQueue::new(view.limit(WIDE_CLIENTS)),
        }
    }

    /// Lets the answers to a client have the width of its frame with these requests. Only the client notices losses.
    pub fn mirror(&mut self, client: Id, bytes: usize, requests: usize) {
        self.wide.remove(&client);
        if requests > 1 && bytes > Width::Narrow.bytes(self.network.0.datagram) {
            self.wide.push_evicting(client);
        }
    }

    /// Makes the records durable, or else probes the disk if that is due. Returns the duration of the sync, if any.
    pub fn save(&mut self, outbox: &mut Outbox, view: View<'_>) -> Result<Option<Duration>, Stop> {
        if let Some(took) = outbox.synced.take() {
            self.latency.add_own(took, view.environment.now());
        }
        if std::mem::take(&mut outbox.marks_start) {
            self.journal.mark_start().map_err(Stop::Journal)?;
        }
        let is_probe = outbox.records.is_empty();
        if is_probe && self.probes_at.is_none_or(|at| view.now < at) {
            return Ok(None);
        }
        let began = view.environment.now();
        let saved = if is_probe {
            self.journal.probe()
        } else {
            self.journal.append(std::mem::take(&mut outbox.records))
        };
        saved.map_err(Stop::Journal)?;
        let ended = view.environment.now();
        let took = ended.saturating_duration_since(began);
        self.latency.add_own(took, ended);
        self.last_sync = Some((ended, took));
        Ok(Some(took))
    }

    /// Sends references, then messages, then parcels.
    pub fn send(&mut self, outbox: &mut Outbox, view: View<'_>) {
        let Outbox { references, messages, parcels, counters, .. } = outbox;
        self.neighbour.introduce(view);
        self.send_bundled(references, view, counters);
        self.send_bundled(messages, view, counters);
        for (to, parcel) in parcels.drain(..) {
            let to = match to {
                To::Id(id) => id,
                To::Address(address) => self.id(address),
            };
            let (own, to_anybody) = (self.header(to, view), view.me.header(Party::Client, 0));
            let (frame, socket) = match &parcel {
                Parcel::StatusRequest(it) => (encode_one(own, it), Socket::Any),
                Parcel::Report(it) => (encode_one(own, it), Socket::Any),
                Parcel::Transfer(it) => (encode_one(own, it), Socket::Any),
                Parcel::Handshake(it) => (encode_one(own, it), Socket::Listening),
                Parcel::Gossip(it) => (encode_one(to_anybody, it), Socket::Listening),
                Parcel::Probe(it) => (encode_one(to_anybody, it), Socket::Any),
                // With the cluster's digest, a stranger could send datagrams that members accept.
                Parcel::Notice(to, it) => {
                    (encode_one(Header { to: *to, ..Header::NOBODYS }, it), Socket::Any)
                }
            };
            self.transmit(to, frame, socket, counters);
        }
    }

    /// Messages to the same destination share frames, and keep their order.
    fn send_bundled<M: Framed>(
        &mut self,
        all: &mut Vec<(Id, M)>,
        view: View<'_>,
        counters: &Counters,
    ) {
        if all.is_empty() {
            return;
        }
        all.sort_by_key(|(to, _)| *to);
        for alike in all.chunk_by(|one, next| one.0 == next.0) {
            let Some((to, _)) = alike.first() else { continue };
            let width = if self.wide.contains(to) { Width::Wide } else { Width::Narrow };
            let mut frame =
                Frame::new(self.header(*to, view), width.bytes(self.network.0.datagram));
            for (_, message) in alike {
                if let Some(full) = frame.push(message).transpose() {
                    self.send_messages(*to, full, view, counters);
                }
            }
            frame
                .finish()
                .into_iter()
                .for_each(|it| self.send_messages(*to, Ok(it), view, counters));
        }
        all.clear();
        all.shrink_to(KEPT);
    }

    fn send_messages(
        &mut self,
        to: Id,
        frame: Result<Vec<u8>, WireError>,
        view: View<'_>,
        counters: &Counters,
    ) {
        match frame {
            Ok(frame) if self.neighbour.is(to, view) => {
                self.neighbour.push(frame);
                counters.sent.add(1);
            }
            // Members answer a client at the address from which it asks.
            _ if view.me.party() == Party::Client => {
                self.transmit(to, frame, Socket::Listening, counters)
            }
            _ => self.transmit(to, frame, Socket::Any, counters),
        }
    }

    fn header(&self, to: Id, view: View<'_>) -> Header {
        Header {
            incarnation: self.incarnation,
            sync: self.latency.for_header(),
            ..view.me.header(Party::of(to), self.journal.entry_count())
        }
    }

    fn transmit(&self, to: Id, frame: Result<Vec<u8>, WireError>, by: Socket, counters: &Counters) {
        let send = if by == Socket::Listening { T::ask } else { T::send };
        match frame.map(|frame| send(&self.transport, to, &frame)) {
            Ok(Ok(())) => return counters.sent.add(1),
            Ok(Err(error)) => tracing::debug!(%to, %error, "the system refused to send"),
            Err(error) => tracing::error!(%to, %error, "cannot send"),
        }
        counters.unsent.add(1);
    }

    pub fn set_timers(&mut self, outbox: &mut Outbox, view: View<'_>) {
        self.latency.follow(view.membership());
        self.latency.refresh(view.now);
        self.timers.update(&mut outbox.timers, &self.latency, view);
        // Nobody waits for the disk of a role that is not admitted.
        self.probes_at = if view.takes_part { self.latency.probe_at() } else { None };
    }

    /// Removes the timers that had run out at this time.
    pub fn take_timers(&mut self, now: Instant) -> impl Iterator<Item = Timer> {
        self.timers.take(now)
    }

    pub fn deadline(&self) -> Option<Instant> {
        earlier(self.timers.deadline(), self.probes_at)
    }

    pub fn id(&self, address: SocketAddr) -> Id {
        self.transport.id(address)
    }

    /// What the system says about the socket, at most [`CACHED_FOR`] ago.
    pub fn network(&mut self, now: Instant) -> Network {
        if now >= self.network.1 + CACHED_FOR {
            self.network = (self.transport.network(), now);
        }
        self.network.0
    }

    pub fn journal_stats(&self, now: Instant) -> Option<JournalStats> {
        let ago = |(end, _)| now.saturating_duration_since(end).as_millis() as u64;
        Some(JournalStats {
            last_sync_us: self.last_sync.map_or(0, |(_, took)| took.as_micros() as u64),
            last_sync_ms_ago: self.last_sync.map(ago),
            ..self.journal.stats()?
        })
    }

    pub fn invariants(&self, began: Instant, view: View<'_>) -> Invariants {
        self.timers.invariants(&self.latency, view)?;
        self.latency.invariants(began, view)?;
        self.wide.invariants("too many clients get wide frames")?;
        self.journal.invariants()
    }
}
