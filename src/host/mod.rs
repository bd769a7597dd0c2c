//! The host runs one actor (the Paxos logic of a leader or an acceptor), and connects it to the network, the journal (the
//! write-ahead log) and the clock.
//!
//! A member of the cluster has two **roles**, a leader and an acceptor, and each role has its own host. Unlike in Raft, a
//! **leader** need not be elected: it is a follower, a candidate, or the elected **primary**. An **acceptor** votes on the
//! primary's proposals.
//!
//! ```text
//! datagram -> Inbound -> Services -> Core::step -> Outbox -> Outbound: save, send, set timers
//! ```
//!
//! The [services](services) are the jobs beside Paxos, such as writing snapshots. Neither they nor the actor touch the
//! journal or the network. They put what they want done into the [`Outbox`]. A **commit** (unrelated to Raft's commit index)
//! empties the outbox: it saves the records with one disk sync, and then sends the messages.
//!
//! # A turn
//!
//! A **turn** is one iteration of the event loop. The pump, which reads the socket, gives the host a turn whenever datagrams
//! have arrived or a deadline has come. A turn has these phases:
//!
//! | phase | what happens | why it commits |
//! | --- | --- | --- |
//! | [begin](Host::begin_turn) | A primary submits what is due, such as the expiry of keys, so that the turn's requests see the result. | |
//! | [receive](Host::receive_all) | The actor and the services get the datagrams. | Only if the outbox is full, to bound its memory. |
//! | [propose](Host::propose) | A primary takes queued client requests, and proposes all new requests together. | All votes of the turn share this sync, and no answer waits for the later phases. |
//! | [admit](Host::admit) | A role that has just started checks whether its peers have confirmed that its journal is up to date. | A restart adds an entry to the journal, which must be durable before peers hear of it. |
//! | [fire timers](Host::fire_timers) | The actor gets the timers that had expired when the turn began. A leader goes on applying committed commands. | Heartbeats must not wait for the work on snapshots. |
//! | [catch up](Host::catch_up) | A lagging leader gets the log entries that arrived before it could take them. A leader that serves a lagging peer prepares the next batch of entries. | Readers must see the effect of the new entries, and each batch must be sent before the next is prepared. |
//! | [advance snapshots](Host::advance_snapshots) | The actor learns of snapshots that were written or fetched. | The actor may then trim its log, and tell the others so. |
//! | [send pieces](Host::send_pieces) | A leader reads a few pieces of the snapshot files that others fetch. | |
//! | [poll peers](Host::poll_peers) | The services send their periodic questions and announcements. | Nothing may stay in the outbox, because it would not trigger another turn. |
//!
//! The state machine gets a [slice of time](liveness::time_slice) in each turn. While a single command or a slow disk blocks a turn,
//! another thread, the [keep-alive](liveness::keep_alive), tells the peers that the role is still alive.
//!
//! **Architecture invariant: save, then send, then set timers.** [`Host::commit`] sends a message only after all records
//! that the actor has produced so far are durable. If the journal fails, the host stops before it sends anything.
//!
//! **Architecture invariant: datagrams come before timers.** A timer that expires during a sync fires in the next turn.
//! So a leader with a slow disk first hears the heartbeats that have arrived, and does not campaign needlessly.

pub mod actor;
pub mod catch_up;
pub mod clients;
mod core;
pub mod error;
mod inbound;
mod invariants;
pub mod liveness;
pub mod machine;
pub mod membership;
mod outbound;
mod outbox;
pub mod peers;
pub mod prepared;
mod receive;
pub mod replication;
mod services;
mod status;
pub mod stop;
pub mod telemetry;
mod underway;
mod view;

use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use synod_paxos::{Invariants, State, Timer};

use self::actor::HostedActor;
use self::clients::wide_clients::WideClients;
use self::core::Core;
use self::inbound::Inbound;
use self::liveness::disk_latency::DiskLatency;
use self::liveness::keep_alive::{Claim, Signs};
use self::liveness::packet_loss::PacketLoss;
use self::liveness::reachability::Reachability;
use self::liveness::silence::Silence;
use self::outbound::{Framing, Outbound};
use self::outbox::{Input, Outbox};
use self::prepared::Prepared;
use self::services::Services;
use self::stop::Stop;
use self::telemetry::Telemetry;
use self::underway::Underway;
use crate::env::counters::Counters;
use crate::env::panics::holding_panics;
use crate::env::{Environment, earlier};
use crate::membership::Membership;
use crate::membership::party::{Party, RoleKind};
use crate::net::local::RoleEnd;
use crate::net::pump::Turn;
use crate::net::udp::Transport;
use crate::storage::journal::Journal;
use crate::wire::datagram::Datagram;
use crate::wire::me::Me;

/// The limit for a quick disk sync. While all recent syncs of an acceptor are quick, the acceptor may run on the thread
/// of the same member's leader.
const QUICK_SYNC: Duration = Duration::from_millis(1);

/// A running actor, with its journal, its network and its timers.
#[derive(Debug)]
pub struct Host<A, T, J> {
    inbound: Inbound,
    /// Declared before `outbound`, and so dropped first: the services' threads must end before the journal unlocks the
    /// data directory.
    services: Services,
    pub core: Core<A>,
    outbox: Outbox,
    pub outbound: Outbound<T, J>,
    latency: DiskLatency,
    signs: Signs,
    published: Option<status::Published>,
    silence: Silence,
    underway: Underway,
    wide_clients: WideClients,
    packet_loss: PacketLoss,
    reachability: Reachability,
    pub telemetry: Telemetry,
}

impl<A: HostedActor, T: Transport, J: Journal> Turn for Host<A, T, J> {
    type Error = Stop;

    fn deadline(&self) -> Option<Instant> {
        if self.outbound.local.has_frames() {
            return Some(self.core.view().now);
        }
        let own = earlier(self.outbound.next_timer(), self.latency.next_probe());
        earlier(own, self.services.deadline(self.core.view()))
    }

    fn set_waker(&mut self, waker: Waker) {
        self.outbound.local.set_waker(waker.clone());
        self.services.set_waker(waker);
    }

    fn turn(&mut self, datagrams: &mut Vec<Datagram>) -> Result<(), Stop> {
        let began = self.core.read_clock();
        // If this is an acceptor with a slow disk, let the keep-alive cover the whole turn: any phase may wait for the disk.
        if self.latency.is_announced() {
            self.core.keep_alive.begin_work(began);
        }
        let view = self.core.view();
        // After a restart, replaying the log repeats the state machine's old panics. Do not print them again.
        let replays = view.leader().is_some() && view.lag.replays(began);
        let result = if replays {
            holding_panics(|| self.take_turn(datagrams, began))
        } else {
            self.take_turn(datagrams, began)
        };
        self.core.keep_alive.end_work();
        self.update_telemetry(replays);
        result?;
        self.publish_status();
        self.core.end_turn()?;
        if self.core.view().environment.checks_invariants() {
            self.invariants(began).map_err(Stop::Broken)?;
        }
        Ok(())
    }

    fn take_local(&mut self, frames: &mut Vec<Datagram>) {
        self.outbound.take_local_frames(frames);
    }

    /// Returns true if this host is fast enough to share another host's thread. A leader never is, because it may apply
    /// a command that takes any time.
    fn is_quick(&self) -> bool {
        !self.services.serves_clients() && self.latency.slowest() < QUICK_SYNC
    }
}

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    /// Starts the Paxos actor from its saved records. The actor gets no input until peers have confirmed that its
    /// journal is up to date.
    pub fn start(
        prepared: Prepared<A, J>,
        transport: T,
        counters: Arc<Counters>,
        environment: Environment,
    ) -> Result<Self, Stop> {
        let Prepared { me, actor, storage, journal, recorder, neighbour, services } = prepared;
        let keep_alive = Arc::clone(&services.keep_alive);
        let kind = if matches!(me.party(), Party::Acceptor(_)) {
            RoleKind::Acceptor
        } else {
            RoleKind::Leader
        };
        let local = RoleEnd::new(Arc::clone(&services.local_link), kind);
        let mut services = Services::new(services, actor.heartbeat_interval());
        let core = Core::start(actor, me, &storage, recorder, keep_alive, environment);
        let view = core.view();
        let mut outbound = Outbound::new(journal, transport, neighbour, local, view.now);
        let network = outbound.network(view.now);
        let saved_membership = services.saved_membership(view);
        let mut host = Host {
            inbound: Inbound::default(),
            services,
            outbox: Outbox { counters, ..Outbox::default() },
            outbound,
            latency: DiskLatency::default(),
            signs: Signs::default(),
            published: None,
            silence: Silence::new(view.membership()),
            underway: Underway::default(),
            wide_clients: WideClients::new(view),
            packet_loss: PacketLoss::default(),
            reachability: Reachability::default(),
            telemetry: Telemetry::new(core.actor.election_timeout(), network, view),
            core,
        };
        host.adopt(saved_membership)?;
        host.adopt(Services::membership_of_actor(host.core.view()))?;
        host.admit()?;
        host.commit()?;
        Ok(host)
    }

    /// Runs one iteration of the event loop. The module's documentation explains each phase.
    fn take_turn(&mut self, datagrams: &mut Vec<Datagram>, began: Instant) -> Result<(), Stop> {
        self.begin_turn();
        self.receive_all(datagrams)?;
        self.propose()?;
        self.admit()?;
        self.fire_timers(began)?;
        self.catch_up()?;
        self.advance_snapshots()?;
        self.send_pieces();
        self.poll_peers()
    }

    fn begin_turn(&mut self) {
        self.inbound.begin_turn();
        self.services.begin_turn(self.core.view(), &mut self.outbox);
        self.step_submitted();
    }

    fn receive_all(&mut self, datagrams: &mut Vec<Datagram>) -> Result<(), Stop> {
        self.outbound.local.receive(datagrams);
        for datagram in datagrams.drain(..) {
            self.receive(&datagram)?;
            self.step_submitted();
            if self.outbox.is_full(self.core.view()) {
                self.commit()?;
            }
        }
        Ok(())
    }

    fn propose(&mut self) -> Result<(), Stop> {
        let released = self.services.release_requests(self.core.view(), &mut self.outbox);
        for (client, (request, quota)) in released {
            self.step_requests(client, &[request.view()], quota.as_deref());
        }
        self.services.submit_own_requests(self.core.view(), &mut self.outbox);
        self.step_submitted();
        // So far the primary has only collected the requests. It proposes them when a timer fires, normally at once.
        self.services.pace_proposals(self.core.view(), &mut self.outbox);
        self.outbox.fire_immediate_timers();
        self.step_submitted();
        self.commit()
    }

    fn admit(&mut self) -> Result<(), Stop> {
        let is_admitted = loop {
            let entry_count = self.outbound.journal.entry_count();
            let view = self.core.view();
            let is_admitted = self.services.poll_admission(entry_count, view, &mut self.outbox)?;
            if !self.outbox.marks_start {
                break is_admitted;
            }
            self.commit()?;
        };
        if is_admitted && !self.core.view().is_admitted {
            self.services.on_admitted();
            self.core.on_admitted(self.services.has_folder(), &mut self.outbox);
        }
        Ok(())
    }

    fn fire_timers(&mut self, began: Instant) -> Result<(), Stop> {
        self.outbox.inputs.extend(self.outbound.take_timers(began).map(Input::Timer));
        if self.step_submitted() {
            self.commit()?;
        }
        Ok(())
    }

    fn catch_up(&mut self) -> Result<(), Stop> {
        let mut has_stepped = false;
        while let Some((src, message)) = self.services.release_page(self.core.view()) {
            self.step_message(src, message);
            has_stepped = true;
        }
        self.services.send_ahead(self.core.view(), &mut self.outbox);
        if self.step_submitted() || has_stepped {
            self.commit()?;
        }
        Ok(())
    }

    fn advance_snapshots(&mut self) -> Result<(), Stop> {
        loop {
            let view = self.core.view();
            let has_bad_links = self.packet_loss.poll(|to| self.outbound.packets(to), view)
                || self.reachability.is_unreachable(view.now);
            self.services.poll_snapshots(has_bad_links, view, &mut self.outbox)?;
            if !self.step_submitted() {
                return Ok(());
            }
            self.commit()?;
        }
    }

    fn send_pieces(&mut self) {
        if self.services.owes_pieces() {
            let view = self.core.view();
            // Even one slow read could cause an election. The keep-alive repeats the heartbeats meanwhile.
            self.core.keep_alive.begin_work(view.now);
            self.services.send_pieces(view, &mut self.outbox);
            self.core.keep_alive.end_work();
        }
    }

    fn poll_peers(&mut self) -> Result<(), Stop> {
        self.services.poll_peers(self.core.view(), &mut self.outbox);
        if !self.outbox.is_empty() {
            self.commit()?;
        }
        Ok(())
    }

    /// Gives the Paxos actor the inputs that are queued in the outbox. Returns false if there were none.
    fn step_submitted(&mut self) -> bool {
        let has_inputs = !self.outbox.inputs.is_empty();
        while let Some(input) = self.outbox.inputs.pop_front() {
            self.step(input);
        }
        has_inputs
    }

    /// Gives the Paxos actor one input. The resulting writes, messages and timers are queued in the outbox.
    fn step(&mut self, input: Input<'_>) {
        let view = self.core.view();
        if self.services.withholds(&input, view) {
            return;
        }
        self.silence.on_input(&input, view.now);
        self.telemetry.on_input(&input, &self.silence, view);
        self.core.step(input, &mut self.outbox);
        if let Some(commands) = self.services.after_step(self.core.view()) {
            for command in commands {
                self.step(Input::Own(command));
            }
        }
    }

    /// Carries out the effects that are queued in the outbox: saves the records, then sends the messages, then sets the
    /// timers.
    fn commit(&mut self) -> Result<(), Stop> {
        self.core.check_before_commit(&self.outbox)?;
        self.adopt(Services::membership_of_actor(self.core.view()))?;

        let view = self.core.view();
        self.services.filter_messages(view, &mut self.outbox);
        self.silence.on_sending(&self.outbox.messages, view);
        self.telemetry.on_sending(&self.outbox.messages, view);
        self.underway.update(|to| self.outbound.round_trip(to), view);
        self.services.route_messages(&self.underway, view, &mut self.outbox);

        let sync_time = self.save()?;
        self.core.read_clock();
        self.core.on_saved(self.services.has_diverged());

        let view = self.core.view();
        self.underway.drop_repeated_entries(&mut self.outbox, view.now);
        let round_trip = |to| self.outbound.round_trip(to);
        self.underway.add_pieces(&self.outbox, round_trip, view.now);
        self.underway.drop_repeated_replies(&mut self.outbox, round_trip, view.now);
        let framing = Framing {
            incarnation: self.services.incarnation(),
            sync_millis: self.latency.for_header(),
            wide_clients: &self.wide_clients,
            underway: &self.underway,
        };
        if self.latency.announce(view, &mut self.outbox) {
            self.core.keep_alive.begin_work(view.now);
        }
        let claim = Claim::of(view, self.latency.is_announced() || self.services.is_slow());
        let header = |to| self.outbound.header(to, framing, view);
        self.signs.update(&self.core.keep_alive, claim, &self.outbox, header);
        self.outbound.send(&mut self.outbox, framing, view);
        self.underway.on_sent();
        self.latency.update(view);
        let network = self.underway.network_delay(view);
        self.outbound.set_timers(&mut self.outbox, &self.latency, network, view);
        if let Some(sync_time) = sync_time {
            self.telemetry.on_sync(sync_time, &self.latency, view);
        }
        Ok(())
    }

    /// Writes the queued records to the journal, and measures the disk's latency. Returns the duration of the disk
    /// sync, if there was one.
    fn save(&mut self) -> Result<Option<Duration>, Stop> {
        let view = self.core.view();
        if let Some(duration) = self.outbox.synced.take() {
            self.latency.add_own(duration, view.environment.now());
        }
        let is_probe_due = self.latency.next_probe().is_some_and(|at| at <= view.now);
        let Some(sync) = self.outbound.save(&mut self.outbox, is_probe_due, view)? else {
            return Ok(None);
        };
        self.latency.add_own(sync.duration, sync.ended);
        Ok(Some(sync.duration))
    }

    /// Switches to `membership`, if one is given. This is the only place where the host's membership changes.
    fn adopt(&mut self, membership: Option<Membership>) -> Result<(), Stop> {
        let Some(membership) = membership else { return Ok(()) };
        if let Some(me) = self.services.adopt(membership, self.core.view())? {
            self.core.me = me;
            self.services.forget_former_members(self.core.view());
        }
        Ok(())
    }

    /// Checks the size limits and invariants of all parts of the host, after an iteration of the event loop that
    /// started at `began`. Anything that had expired by `began` must have been removed.
    fn invariants(&self, began: Instant) -> Invariants {
        let view = self.core.view();
        if let Some((leader, setup)) = view.leader().zip(view.setup) {
            leader.is_within(setup)?;
        }
        self.inbound.invariants(view)?;
        self.services.invariants(began, view)?;
        self.outbox.invariants()?;
        self.outbound.invariants(&self.latency, view)?;
        self.latency.invariants(began, view)?;
        self.signs.invariants(&self.core.keep_alive, view)?;
        self.silence.invariants(view.membership())?;
        self.underway.invariants()?;
        self.wide_clients.invariants()?;
        self.telemetry.invariants(&self.silence, view)
    }

    pub fn state(&self) -> &State {
        self.core.view().state
    }

    pub fn me(&self) -> &Me {
        &self.core.me
    }

    /// Returns true if this role is admitted to the protocol, and all its peers know that it has started.
    pub fn has_told_all(&self) -> bool {
        self.core.view().is_admitted && self.services.is_confirmed_by_all()
    }

    /// Makes a primary hand over to another leader before its member stops. Returns false if this role is not primary.
    pub fn hand_over(&mut self) -> Result<bool, Stop> {
        if !self.core.view().is_primary() {
            return Ok(false);
        }
        self.step(Input::Timer(Timer::Handover));
        self.commit()?;
        Ok(true)
    }

    /// Stops the host gracefully, and returns the final state of the actor.
    pub fn into_state(mut self) -> State {
        self.services.on_stop();
        self.core.into_state()
    }
}

#[cfg(all(test, feature = "full"))]
mod tests;
