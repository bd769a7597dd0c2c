//! The host runs one actor, and connects it to the network, the journal and the clock.
//!
//! ```text
//! frame -> Inbound -> services -> Core::step -> Outbox -> services -> save, send, set timers
//! ```
//!
//! # Glossary
//!
//! The files of the host assume these words, and those of docs/reference.md.
//!
//! | word | meaning |
//! | --- | --- |
//! | role | A member's leader, or its acceptor. Each has its own host. |
//! | leader | The role with the log and the state machine. It is a follower, a candidate, or the **primary**, which is Raft's leader. |
//! | acceptor | The role that stores the primary's proposals, and answers each with a **vote**. |
//! | ballot, instance, decree, chosen | Raft's term, log index, entry, and committed. |
//! | epoch | The part of the log that one set of members decides. |
//! | admitted | A role takes part once its peers have confirmed its journal. Until then its actor gets no input. |
//! | frame | A header with its messages. |
//! | service | A job beside the protocol. It owns its state, reads a [`View`](view::View), and writes to the [`Outbox`]. |
//! | turn | One call of the host, with the frames and the timers that wait. |
//! | commit | Empties the outbox: one sync for all records, and then the messages. |
//! | tick | A decree with the primary's time. |
//! | backlog | The chosen decrees that a leader has not applied yet. |
//! | finding | A problem of health, which the log, the status and the metrics show. |
//!
//! # A turn
//!
//! | phase | what happens | why it commits |
//! | --- | --- | --- |
//! | [begin](Host::begin_turn) | A primary submits what is due, such as the expiry of keys, so that the turn's requests see the result. | |
//! | [receive](Host::receive_all) | The actor and the services get the frames. | Only if the outbox is full, to bound its memory. |
//! | [propose](Host::propose) | A primary takes waiting requests, and proposes all new ones together. | All votes of the turn share this sync, and no answer waits for the later phases. |
//! | [admit](Host::admit) | A role that has just started looks whether its peers have confirmed its journal. | A start adds an entry to the journal, which must be durable before peers hear of it. |
//! | [fire timers](Host::fire_timers) | The actor gets the timers that had expired when the turn began. | Heartbeats must not wait for the work on snapshots. |
//! | [serve peers](Host::serve_peers) | A leader sends from its log to each peer that is behind and has room. | |
//! | [advance snapshots](Host::advance_snapshots) | The actor learns of snapshots that were written or fetched. | The actor may then trim its log, and tell the others so. |
//! | [end](Host::end_turn) | The services send what is due. | Nothing may stay in the outbox, because it would cause no other turn. |
//!
//! **Architecture invariant: save, then send, then set timers.** [`Host::commit`] sends a message only after all records
//! that the actor has produced so far are durable. If the journal fails, the host stops before it sends anything.
//!
//! **Architecture invariant: frames come before timers.** A timer that expires during a sync fires in the next turn.
//! So a leader with a slow disk first hears the heartbeats that have arrived, and does not campaign needlessly.
//!
//! **Architecture invariant: a service knows neither the host, nor the network, nor another service.** If one needs a value
//! from another, this file or [`leader`] passes it on.

pub mod acceptor;
pub mod actor;
pub mod clients;
mod core;
pub mod error;
mod events;
mod inbound;
mod invariants;
pub mod leader;
pub mod liveness;
pub mod machine;
pub mod membership;
mod outbound;
pub mod outbox;
pub mod peers;
pub mod prepared;
mod receive;
mod status;
pub mod stop;
pub mod telemetry;
mod view;

use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use synod_paxos::{Invariants, State, Timer};

use self::actor::HostedActor;
use self::core::Core;
use self::inbound::Inbound;
use self::liveness::Liveness;
use self::liveness::keep_alive::Claim;
use self::membership::MembershipServices;
use self::membership::admission::Admission;
use self::membership::gossip::Gossip;
use self::outbound::Outbound;
use self::outbox::{Input, Outbox};
use self::peers::Peers;
use self::prepared::{Prepared, PreparedServices, RoleServices};
use self::stop::Stop;
use self::telemetry::Telemetry;
use self::telemetry::reporter::Reporter;
use crate::env::bell::Bell;
use crate::env::counters::Counters;
use crate::env::panics::holding_panics;
use crate::env::{Environment, earlier};
use crate::membership::Membership;
use crate::membership::party::RoleKind;
use crate::net::local::RoleEnd;
use crate::net::pump::Turn;
use crate::net::udp::Transport;
use crate::storage::journal::Journal;
use crate::wire::datagram::Datagram;
use crate::wire::me::Me;

/// While all recent syncs of an acceptor are quicker than this, it may run on the thread of its member's leader.
const QUICK_SYNC: Duration = Duration::from_millis(1);

/// A running actor, with its journal, its network and its timers.
#[derive(Debug)]
pub struct Host<A, T, J> {
    inbound: Inbound,
    /// Declared before `outbound`, and so dropped first: the threads of these services must end before the journal unlocks
    /// the data directory.
    role: RoleServices,
    membership: MembershipServices,
    peers: Peers,
    liveness: Liveness,
    pub core: Core<A>,
    outbox: Outbox,
    pub outbound: Outbound<T, J>,
    pub telemetry: Telemetry,
    reporter: Reporter,
    published: Option<status::Published>,
    /// Rings once the role is admitted.
    bell: Bell,
}

impl<A: HostedActor, T: Transport, J: Journal> Turn for Host<A, T, J> {
    type Error = Stop;

    fn deadline(&self) -> Option<Instant> {
        let view = self.core.view();
        if self.outbound.local.has_frames() {
            return Some(view.now);
        }
        let mut deadline = earlier(self.liveness.deadline(), self.membership.deadline(view));
        if let Some(leader) = self.role.leader() {
            deadline = earlier(deadline, earlier(leader.deadline(view), self.peers.deadline(view)));
        }
        deadline
    }

    fn set_waker(&mut self, waker: Waker) {
        if let Some(leader) = self.role.leader() {
            leader.readers.desk.set_waker(waker.clone());
        }
        self.outbound.local.set_waker(waker);
    }

    fn turn(&mut self, datagrams: &mut Vec<Datagram>) -> Result<(), Stop> {
        let began = self.core.read_clock();
        // Any phase of an acceptor may wait for its slow disk.
        if self.liveness.disks.is_announced() {
            self.core.keep_alive.begin_work(began);
        }
        let view = self.core.view();
        // After a restart, the state machine repeats its old panics, which must not be printed again.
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

    /// Returns true if this host may share another host's thread. A leader never may, because a command can take any time.
    fn is_quick(&self) -> bool {
        self.role.leader().is_none() && self.liveness.disks.slowest() < QUICK_SYNC
    }
}

/// The start and the stop.
impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    /// Starts the actor from its saved records.
    pub fn start(
        prepared: Prepared<A, J>,
        transport: T,
        counters: Arc<Counters>,
        environment: Environment,
    ) -> Result<Self, Stop> {
        let Prepared { me, actor, storage, journal, recorder, neighbour, services } = prepared;
        let PreparedServices { role, membership, shared, local_link, bell, reporter, keep_alive } =
            services;
        let core = Core::start(actor, me, &storage, recorder, keep_alive, environment);
        let view = core.view();
        let kind = if role.leader().is_some() { RoleKind::Leader } else { RoleKind::Acceptor };
        let links = (neighbour, RoleEnd::new(local_link, kind));
        let incarnation = membership.admission.as_ref().map_or(0, Admission::incarnation);
        let mut outbound = Outbound::new(journal, transport, links, incarnation, view);
        let network = outbound.network(view.now);
        let election = core.actor.election_timeout();
        let mut host = Host {
            inbound: Inbound::default(),
            role,
            membership,
            peers: Peers::new(shared, view.state),
            liveness: Liveness::new(core.actor.heartbeat_interval(), election, view),
            outbox: Outbox { counters, ..Outbox::default() },
            outbound,
            telemetry: Telemetry::new(election, network, view),
            reporter,
            published: None,
            bell,
            core,
        };
        let saved = host.membership.gossip.as_mut().map(|gossip| gossip.recall(host.core.view()));
        host.adopt(saved)?;
        host.adopt(Gossip::news_of_actor(host.core.view()))?;
        host.admit()?;
        host.commit()?;
        Ok(host)
    }

    pub fn state(&self) -> &State {
        self.core.view().state
    }

    pub fn me(&self) -> &Me {
        &self.core.me
    }

    /// Returns true if this role is admitted, and all its peers know that it has started.
    pub fn has_told_all(&self) -> bool {
        let admission = self.membership.admission.as_ref();
        self.core.view().is_admitted && admission.is_none_or(Admission::is_confirmed_by_all)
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
        if let Some(admission) = &mut self.membership.admission {
            admission.on_stop();
        }
        self.core.into_state()
    }
}

/// A turn.
impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    fn take_turn(&mut self, datagrams: &mut Vec<Datagram>, began: Instant) -> Result<(), Stop> {
        self.begin_turn();
        self.receive_all(datagrams)?;
        self.propose()?;
        self.admit()?;
        self.fire_timers(began)?;
        self.serve_peers()?;
        self.advance_snapshots()?;
        self.end_turn()
    }

    fn begin_turn(&mut self) {
        self.inbound.begin_turn();
        if let Some(leader) = self.role.leader_mut() {
            leader.begin_turn(self.core.view(), &mut self.outbox);
            self.step_submitted();
        }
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
        let Some(leader) = self.role.leader_mut() else { return self.commit() };
        for (client, (request, quota)) in leader.clients.release(self.core.view(), &mut self.outbox)
        {
            self.step_requests(client, &[request.view()], quota.as_deref());
        }
        if let Some(leader) = self.role.leader_mut() {
            leader.submit_own_requests(self.core.view(), &mut self.outbox);
        }
        self.step_submitted();
        // So far the primary has only gathered the requests. It proposes them when a timer fires, normally at once.
        if let Some(leader) = self.role.leader_mut() {
            leader.clients.pace(self.core.view(), &mut self.outbox);
        }
        self.outbox.fire_immediate_timers();
        self.step_submitted();
        self.commit()
    }

    fn admit(&mut self) -> Result<(), Stop> {
        let mut is_admitted = self.core.me.since.is_some();
        while let Some(admission) = &mut self.membership.admission {
            let entry_count = self.outbound.journal.entry_count();
            is_admitted = admission.poll(entry_count, self.core.view(), &mut self.outbox)?;
            if !self.outbox.marks_start {
                break;
            }
            self.commit()?;
        }
        if is_admitted && !self.core.view().is_admitted {
            self.bell.ring();
            self.core.on_admitted(self.membership.admission.is_some(), &mut self.outbox);
        }
        Ok(())
    }

    fn fire_timers(&mut self, began: Instant) -> Result<(), Stop> {
        self.liveness.fire_timers(began, self.core.view(), &mut self.outbox);
        self.commit_submitted().map(drop)
    }

    fn serve_peers(&mut self) -> Result<(), Stop> {
        self.peers.pull(self.core.view(), &mut self.outbox);
        self.commit_submitted().map(drop)
    }

    fn advance_snapshots(&mut self) -> Result<(), Stop> {
        while let Some(leader) = self.role.leader_mut() {
            leader.snapshots.poll(leader.soundness(), self.core.view(), &mut self.outbox)?;
            if !self.commit_submitted()? {
                break;
            }
        }
        Ok(())
    }

    fn end_turn(&mut self) -> Result<(), Stop> {
        let view = self.core.view();
        if let Some(leader) = self.role.leader_mut() {
            let Liveness { packet_loss, reachability, .. } = &mut self.liveness;
            let has_bad_links = packet_loss.poll(|to| self.outbound.packets(to), view)
                || reachability.is_unreachable(view.now);
            leader.end_turn(has_bad_links, view, &mut self.outbox);
        }
        if let Some(gossip) = &mut self.membership.gossip {
            gossip.poll(view, &mut self.outbox);
        }
        if self.step_submitted() || !self.outbox.is_empty() {
            self.commit()?;
        }
        Ok(())
    }

    /// Checks the bounds and the invariants of all parts after a turn. What had expired at `began` must be gone.
    fn invariants(&self, began: Instant) -> Invariants {
        let view = self.core.view();
        if let Some((leader, setup)) = view.leader().zip(view.setup) {
            leader.is_within(setup)?;
        }
        if let Some(leader) = self.role.leader() {
            leader.invariants(began, view)?;
        }
        self.inbound.invariants(view)?;
        self.membership.invariants(began, view)?;
        self.peers.invariants()?;
        self.liveness.invariants(&self.core.keep_alive, began, view)?;
        self.outbox.invariants()?;
        self.outbound.invariants()?;
        self.telemetry.invariants(&self.liveness.silence, view)
    }
}

/// Steps and commits.
impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    /// Gives the actor one input. Its effects wait in the outbox.
    fn step(&mut self, input: Input<'_>) {
        let view = self.core.view();
        let reachability = &self.liveness.reachability;
        if self.role.leader().is_some_and(|leader| leader.withholds(&input, reachability, view)) {
            return;
        }
        self.liveness.silence.on_input(&input, view.now);
        self.telemetry.on_input(&input, &self.liveness.silence, view);
        self.core.step(input, &mut self.outbox);
        let leader = self.role.leader_mut();
        if let Some(commands) = leader.and_then(|leader| leader.after_step(self.core.view())) {
            for command in commands {
                self.step(Input::Own(command));
            }
        }
    }

    /// Gives the actor the inputs that services have submitted. Returns false if there were none.
    fn step_submitted(&mut self) -> bool {
        let has_inputs = !self.outbox.inputs.is_empty();
        while let Some(input) = self.outbox.inputs.pop_front() {
            self.step(input);
        }
        has_inputs
    }

    /// Like [`step_submitted`](Self::step_submitted), and commits if there were any.
    fn commit_submitted(&mut self) -> Result<bool, Stop> {
        let has_inputs = self.step_submitted();
        if has_inputs {
            self.commit()?;
        }
        Ok(has_inputs)
    }

    /// Carries out the effects in the outbox.
    fn commit(&mut self) -> Result<(), Stop> {
        self.core.check_before_commit(&self.outbox)?;
        self.adopt(Gossip::news_of_actor(self.core.view()))?;
        self.route();
        self.save()?;
        self.send();
        self.set_timers();
        Ok(())
    }

    /// Lets the services decide which of the actor's messages leave now, and in which form.
    fn route(&mut self) {
        let view = self.core.view();
        let out = &mut self.outbox;
        match &mut self.role {
            RoleServices::Leader(leader) => leader.route(&self.peers, view, out),
            RoleServices::Acceptor(acceptor) => {
                acceptor.route(self.core.actor.election_timeout(), view, out)
            }
        }
        self.liveness.silence.on_sending(&out.messages, view);
        self.telemetry.on_sending(&out.messages, view);
        self.peers.route(view, out);
    }

    /// Makes the records durable, and measures how long the disk takes.
    fn save(&mut self) -> Result<(), Stop> {
        let view = self.core.view();
        let disks = &mut self.liveness.disks;
        if let Some(duration) = self.outbox.synced.take() {
            disks.add_own(duration, view.environment.now());
        }
        let is_probe_due = disks.next_probe().is_some_and(|at| at <= view.now);
        if let Some(sync) = self.outbound.save(&mut self.outbox, is_probe_due, view)? {
            disks.add_own(sync.duration, sync.ended);
            self.telemetry.on_sync(sync.duration, disks, view);
        }
        self.core.read_clock();
        self.core.on_saved(self.role.leader().is_some_and(|leader| leader.soundness().differs()));
        Ok(())
    }

    /// Sends all messages, and gives the keep-alive a copy of the signs of life among them.
    fn send(&mut self) {
        let view = self.core.view();
        let Liveness { disks, signs, .. } = &mut self.liveness;
        if disks.announce(view, &mut self.outbox) {
            self.core.keep_alive.begin_work(view.now);
        }
        self.outbound.sync_millis = disks.for_header();
        let has_backlog = self.role.leader().is_some_and(|leader| leader.backlog.is_slow());
        let claim = Claim::of(view, disks.is_announced() || has_backlog);
        let header = |to| self.outbound.header(to, view);
        signs.update(&self.core.keep_alive, claim, &self.outbox, header);
        self.outbound.send(&mut self.outbox, view);
    }

    fn set_timers(&mut self) {
        let view = self.core.view();
        let leader = self.role.leader();
        let is_far_behind = || leader.is_some_and(|leader| leader.backlog.is_far_behind(view));
        let is_due_within =
            |time| leader.is_some_and(|leader| leader.submitter.is_due_within(time, view));
        let way_to = |to| self.outbound.way_to(to);
        self.liveness.set_timers(way_to, is_far_behind, is_due_within, view, &mut self.outbox);
    }

    /// Switches to `membership`, if one is given. The host's members change nowhere else.
    fn adopt(&mut self, membership: Option<Membership>) -> Result<(), Stop> {
        if let Some((membership, gossip)) = membership.zip(self.membership.gossip.as_mut()) {
            self.core.me = gossip.adopt(membership, self.core.view())?;
            if let Some(leader) = self.role.leader_mut() {
                leader.forget_former_members(self.core.view());
            }
        }
        Ok(())
    }
}

#[cfg(all(test, feature = "full"))]
mod tests;
