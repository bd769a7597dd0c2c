//! The host runs one actor. It is a pipeline:
//!
//! ```text
//! datagram -> Inbound -> services -> Core::step -> Outbox -> Outbound: save, send, set timers
//! ```
//!
//! Each service owns its state, reads a [`View`](view::View), and writes to the [`Outbox`]. It knows neither the host,
//! nor the network, nor another service. [`Telemetry`] only reads.
//!
//! **Architecture invariant: save, then send, then set timers.** [`Host::commit`] sends a message only after all
//! records of the steps so far are durable. If the journal fails, the host stops before it sends anything.
//!
//! **Architecture invariant: datagrams come before timers.** A timer that runs out while the journal is written fires
//! in the next turn. So a leader with a slow disk hears a waiting heartbeat, and does not campaign needlessly.

pub mod actor;
pub mod admission;
mod campaigns;
pub mod clients;
mod core;
pub mod digests;
pub mod disk_latency;
pub mod divergence;
pub mod gossip;
pub mod handshake;
mod inbound;
mod invariants;
mod lag;
mod neighbour;
mod outbound;
mod outbox;
pub mod readers;
pub mod replication;
pub mod reporter;
pub mod services;
pub mod snapshots;
pub mod stop;
pub mod submitter;
pub mod telemetry;
mod timers;
mod view;

use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use stateright::actor::Id;

use self::actor::HostedActor;
use self::admission::Admission;
use self::campaigns::Campaigns;
use self::core::Core;
use self::gossip::Gossip;
use self::inbound::{Arrival, Content, Inbound};
use self::outbound::Outbound;
use self::outbox::{Input, Outbox, Parcel};
use self::replication::Replication;
use self::services::{LeaderServices, Prepared, Services};
use self::stop::Stop;
use self::telemetry::Telemetry;
use crate::env::counters::Counters;
use crate::env::panics::holding_panics;
use crate::env::{Environment, earlier};
use crate::membership::Membership;
use crate::membership::party::Party;
use crate::net::pump::Turn;
use crate::net::udp::Transport;
use crate::paxos::{CommandRef, Invariants, Message, State, Timer};
use crate::status::{Noticed, Report, RoleFinding, RoleStatus, Status, StatusRequest};
use crate::storage::journal::Journal;
use crate::wire::datagram::Datagram;
use crate::wire::gossip::GossipMessage;
use crate::wire::keys::Quota;
use crate::wire::me::Me;
use crate::wire::{Header, Kind};

/// An acceptor's turn is quick if none of its recent syncs has taken this long.
const QUICK: Duration = Duration::from_millis(1);

/// A running actor, with its journal, its network and its timers.
#[derive(Debug)]
pub struct Host<A, T, J> {
    inbound: Inbound,
    /// They are declared before the journal, so that their background threads end before the folder is unlocked.
    services: Services,
    pub core: Core<A>,
    outbox: Outbox,
    pub outbound: Outbound<T, J>,
    pub telemetry: Telemetry,
}

impl<A: HostedActor, T: Transport, J: Journal> Turn for Host<A, T, J> {
    type Error = Stop;

    fn deadline(&self) -> Option<Instant> {
        earlier(self.outbound.deadline(), self.services.deadline(self.core.view()))
    }

    fn set_waker(&mut self, waker: Waker) {
        self.services.leader.iter().for_each(|it| it.readers.desk.set_waker(waker.clone()));
    }

    fn turn(&mut self, datagrams: &mut Vec<Datagram>) -> Result<(), Stop> {
        let (began, view) = (self.core.read_clock(), self.core.view());
        let replays = view.leader().is_some() && view.lag.replays(began);
        let mut turn = || self.take_turn(datagrams, began);
        let turned = if replays { holding_panics(turn) } else { turn() };
        self.report(replays);
        turned?;
        self.core.end_turn()?;
        if self.core.view().environment.checks_invariants() {
            self.invariants(began).map_err(Stop::Broken)?;
        }
        Ok(())
    }

    fn take_local(&mut self, frames: &mut Vec<Datagram>) {
        frames.append(&mut self.outbound.neighbour.frames);
    }

    /// A leader's turn may apply any number of commands.
    fn is_quick(&self) -> bool {
        self.services.leader.is_none() && self.outbound.latency.slowest() < QUICK
    }
}

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    /// Starts the actor with the records that it saved before. The role takes part once it is admitted.
    pub fn start(
        prepared: Prepared<A, J>,
        transport: T,
        counters: Arc<Counters>,
        environment: Environment,
    ) -> Result<Self, Stop> {
        let Prepared { me, actor, storage, journal, recorder, mut services } = prepared;
        let core = Core::start(actor, me, &storage, recorder, environment);
        let (view, incarnation) =
            (core.view(), services.admission.as_ref().map_or(0, Admission::incarnation));
        let mut outbound = Outbound::new(journal, transport, incarnation, view);
        outbound.neighbour = std::mem::take(&mut services.neighbour);
        services.campaigns = Campaigns::new(core.actor.heartbeat_interval());
        let telemetry =
            Telemetry::new(core.actor.election_timeout(), outbound.network(view.now), view);
        let found = services.gossip.as_mut().map(|gossip| gossip.recall(view));
        let inbound = Inbound::default();
        let outbox = Outbox { counters, ..Outbox::default() };
        let mut host = Host { inbound, services, core, outbox, outbound, telemetry };
        host.adopt(found)?;
        host.adopt(Gossip::news_of_actor(host.core.view()))?;
        host.admit()?;
        host.commit().map(|()| host)
    }

    /// Checks the bounds and invariants of all parts, after a turn that `began` at this time. What had expired by then
    /// must be gone. What has expired since may wait for the next turn.
    fn invariants(&self, began: Instant) -> Invariants {
        let view = self.core.view();
        if let Some((leader, setup)) = view.leader().zip(view.setup) {
            leader.is_within(setup)?;
        }
        self.inbound.invariants(view)?;
        self.services.invariants(began, view)?;
        self.outbox.invariants()?;
        self.outbound.invariants(began, view)?;
        self.telemetry.invariants(view)
    }

    /// Handles the datagrams first, and then the timers that had run out when the turn began.
    fn take_turn(&mut self, datagrams: &mut Vec<Datagram>, began: Instant) -> Result<(), Stop> {
        self.inbound.begin_turn();
        self.services.begin_turn(self.core.view(), &mut self.outbox);
        self.settle();
        for datagram in datagrams.drain(..) {
            self.receive(&datagram)?;
            self.settle();
            if self.outbox.is_full(self.core.view()) {
                self.commit()?;
            }
        }
        self.complete_requests();
        self.commit()?;

        self.admit()?;
        self.outbox.inputs.extend(self.outbound.take_timers(began).map(Input::Timer));
        let mut has_stepped = self.settle();
        loop {
            if has_stepped {
                self.commit()?;
            }
            let (state, view) = (self.services.soundness(), self.core.view());
            let Some(leader) = &mut self.services.leader else { break };
            leader.snapshots.poll(state, view, &mut self.outbox)?;
            has_stepped = self.settle();
            if !has_stepped {
                break;
            }
        }
        let soundness = self.services.soundness();
        if let Some(leader) = &mut self.services.leader {
            leader.digests.poll(soundness, self.core.view(), &mut self.outbox);
        }
        self.services.gossip.iter_mut().for_each(|it| it.poll(self.core.view(), &mut self.outbox));
        if self.outbox.is_empty() { Ok(()) } else { self.commit() }
    }

    /// Gives the contents of a datagram to whom they concern.
    fn receive(&mut self, datagram: &Datagram) -> Result<(), Stop> {
        let (view, out) = (self.core.view(), &mut self.outbox);
        let arrival = self.inbound.receive(datagram, |it| self.outbound.id(it), view, out);
        let Some(Arrival { header, src, is_behind, content }) = arrival else { return Ok(()) };
        let (from, state) = (header.from, self.services.soundness());
        let Services { admission, gossip, leader, .. } = &mut self.services;
        if let Some(gossip) = gossip.as_ref().filter(|_| is_behind) {
            gossip.update_client(datagram.from, view, out);
        }
        match (content, admission) {
            (Content::Assembled(whole), _) => self.receive(&whole)?,
            (Content::Requests(all), _) if view.takes_part => {
                self.outbound.mirror(src, datagram.bytes.len(), all.len());
                self.on_requests(src, datagram, &all)
            }
            (Content::Requests(all), _) => all.iter().for_each(|it| out.reject(from, &it.id)),
            (Content::Messages(all), _) => {
                let listens = self.listens_to(&header);
                for message in all {
                    match listens {
                        true => self.on_message(src, datagram, message),
                        false => self.outbox.reject(from, &message),
                    }
                }
            }
            (Content::References(all), _) => {
                if !self.listens_to(&header) {
                    all.iter().for_each(|it| self.outbox.reject(from, it));
                    return Ok(());
                }
                for reference in all {
                    let (view, out) = (self.core.view(), &mut self.outbox);
                    let restored = self.services.replication.restore(from, reference, view, out);
                    restored.into_iter().for_each(|it| self.on_message(src, datagram, it));
                }
            }
            (Content::StatusRequest(request), _) => self.answer(src, request),
            (Content::Report(report), _) => self.services.on_report(from, report, view),
            (Content::Transfer(transfer), admission) => {
                match (admission.as_mut().is_none_or(|it| it.trusts(&header, view)), leader) {
                    (true, Some(it)) => it.snapshots.on_transfer(src, transfer, state, view, out),
                    (true, None) => {}
                    (false, _) => out.reject(from, &Kind::Transfer),
                }
            }
            (Content::Gossip(heard), _) => self.on_gossip(datagram, from, &heard)?,
            (Content::Handshake(handshake), Some(admission)) => {
                self.telemetry.on_answer(from);
                admission.on_handshake(&header, &handshake, view, out)?;
            }
            (Content::Handshake(handshake), None) => out.reject(from, &handshake),
            (Content::Notice(notice), Some(admission)) => admission.on_notice(&notice),
            (Content::Foreign(Kind::Handshake), Some(admission)) => admission.on_foreign(from),
            (Content::Notice(_) | Content::Foreign(_), _) => {}
        }
        Ok(())
    }

    fn on_gossip(&mut self, by: &Datagram, from: Party, heard: &GossipMessage) -> Result<(), Stop> {
        self.adopt(heard.news(self.core.me.membership()).filter(|_| from != Party::Client))?;
        let (view, out) = (self.core.view(), &mut self.outbox);
        let silent = || self.telemetry.silent(view.now);
        self.services
            .gossip
            .iter_mut()
            .for_each(|it| it.hear(by.from, from, heard, silent, view, out));
        Ok(())
    }

    /// Notes what a header says about its sender. Returns true if the actor may get the sender's messages.
    fn listens_to(&mut self, header: &Header) -> bool {
        let view = self.core.view();
        self.outbound.latency.hear(header, view);
        let trusts = self.services.admission.as_mut().is_none_or(|it| it.trusts(header, view));
        (trusts && view.takes_part).then(|| self.telemetry.on_answer(header.from)).is_some()
    }

    fn on_message(&mut self, src: Id, datagram: &Datagram, mut message: Message) {
        let (view, out) = (self.core.view(), &mut self.outbox);
        match (&message, Party::of(src), &mut self.services.leader) {
            (Message::Request(it), Party::Client, Some(_)) if !it.view().is_reserved() => {
                return self.on_requests(src, datagram, &[it.view()]);
            }
            (Message::Open { .. }, Party::Client, Some(leader)) => {
                if !leader.clients.may_open(datagram.from.ip(), view) {
                    return out.tally.beyond_share += 1;
                }
            }
            (_, from @ Party::Client, Some(_)) => return out.reject(from, &message),
            (_, from, _) if !self.core.admits(src, &message) => return out.reject(from, &message),
            (_, _, leader) => {
                leader.iter_mut().for_each(|it| it.snapshots.hear(src, &message, view))
            }
        }
        let (may_ask, sent) =
            (self.services.replication.hear(src, &mut message, view), out.messages.len());
        self.step(Input::Message(src, message));
        if !may_ask {
            Replication::drop_requests(&mut self.outbox, sent);
        }
    }

    /// Passes the requests of a client to the leader as far as it has room, and lets the others wait.
    fn on_requests(&mut self, src: Id, datagram: &Datagram, requests: &[CommandRef<'_>]) {
        for alike in requests.chunk_by(|one, next| one.id.is_read() == next.id.is_read()) {
            let Some(leader) = &mut self.services.leader else { return };
            let (at_once, later) = leader.clients.split(src, alike, self.core.view());
            if !leader.clients.keep(src, later, datagram.quota.as_ref(), self.core.view()) {
                self.inbound.exhaust(src, &mut self.outbox);
            }
            self.pass(src, at_once, datagram.quota.as_deref());
        }
    }

    fn pass(&mut self, src: Id, requests: &[CommandRef<'_>], quota: Option<&Quota>) {
        let (view, out) = (self.core.view(), &mut self.outbox);
        // A follower has room only for the local reads of its own member.
        if let Some(read) = requests.first().filter(|it| it.id.is_read())
            && requests.iter().any(CommandRef::is_local_read)
        {
            return out.reject(Party::Client, &read.id);
        }
        let requests = clients::within_quota(src, requests, quota, view, out);
        let Some((first, leader)) = requests.first().zip(self.services.leader.as_mut()) else {
            return;
        };
        if !first.id.is_read() {
            leader.submitter.tick_for_machine(view, out);
            self.settle();
        }
        self.step(Input::Requests(src, &requests));
    }

    /// A primary gathers the requests of a turn. It now adds those that have waited and its own, and proposes them.
    fn complete_requests(&mut self) {
        let waiting = self.services.leader.as_mut().map(|it| it.clients.release(self.core.view()));
        for (src, (request, quota)) in waiting.unwrap_or_default() {
            self.pass(src, &[request.view()], quota.as_deref());
        }
        if let Some(LeaderServices { clients, submitter, readers, .. }) = &mut self.services.leader
        {
            readers.poll(self.core.view(), &mut self.outbox);
            submitter.poll(clients.window_bytes(), self.core.view(), &mut self.outbox);
        }
        self.settle();
        self.services
            .leader
            .iter_mut()
            .for_each(|it| it.clients.pace(self.core.view(), &mut self.outbox));
        self.outbox.fire_immediate_timers();
        self.settle();
    }

    /// Gives the actor the inputs that services have submitted. Returns false if there were none.
    fn settle(&mut self) -> bool {
        let has_inputs = !self.outbox.inputs.is_empty();
        while let Some(input) = self.outbox.inputs.pop_front() {
            self.step(input);
        }
        has_inputs
    }

    fn step(&mut self, input: Input<'_>) {
        if !self.services.ignores(&input, self.core.view()) {
            self.telemetry.on_input(&input, self.core.view());
            self.core.step(input, &mut self.outbox);
            let Some(leader) = &mut self.services.leader else { return };
            leader.digests.after_step(self.core.view());
            if let Some(commands) = leader.submitter.on_campaign(self.core.view()) {
                for command in commands {
                    self.step(Input::Own(command));
                }
            }
        }
    }

    /// Saves the records in the outbox, then sends its frames, then sets its timers.
    fn commit(&mut self) -> Result<(), Stop> {
        self.core.vet(&self.outbox)?;
        self.adopt(Gossip::news_of_actor(self.core.view()))?;
        let (view, out) = (self.core.view(), &mut self.outbox);
        self.services.filter(view, out);
        self.services.deliver(view, out);
        self.telemetry.on_messages(&out.messages, view);
        self.services.route(view, out);
        let synced = self.outbound.save(out, view)?;
        self.core.read_clock();
        self.core.on_saved(self.services.soundness().differs().is_some());
        let view = self.core.view();
        self.outbound.send(out, view);
        self.outbound.set_timers(out, view);
        synced.into_iter().for_each(|it| self.telemetry.on_sync(it, &self.outbound.latency, view));
        Ok(())
    }

    /// The only place at which the members change.
    fn adopt(&mut self, news: Option<Membership>) -> Result<(), Stop> {
        if let Some((membership, gossip)) = news.zip(self.services.gossip.as_mut()) {
            self.core.me = gossip.adopt(membership, self.core.view())?;
            self.services.forget_former_members(self.core.view());
        }
        Ok(())
    }

    /// Lets the role take part once enough peers have confirmed that its journal is complete.
    fn admit(&mut self) -> Result<(), Stop> {
        let (view, entry_count) = (self.core.view(), self.outbound.journal.entry_count());
        let admission = self.services.admission.as_mut();
        let is_admitted =
            admission.map(|it| it.poll(entry_count, view, &mut self.outbox)).transpose()?;
        if self.outbox.marks_start {
            return self.commit().and_then(|()| self.admit());
        }
        if is_admitted.unwrap_or(view.me.since.is_some()) {
            if !self.core.view().takes_part {
                self.services.bell.ring();
            }
            self.core.take_part(is_admitted.is_some(), &mut self.outbox);
        }
        Ok(())
    }

    fn answer(&mut self, to: Id, request: StatusRequest) {
        let view = self.core.view();
        let report = match request {
            StatusRequest::Status => Report::Status(Box::new(Status {
                role: RoleStatus::of(view.state),
                counts: self.outbox.counters.read(),
                network: self.outbound.network(view.now),
                journal: self.outbound.journal_stats(view.now),
                waits_for: self.services.waits_for(view),
            })),
            StatusRequest::Noticed => {
                for report in self.noticed().reports() {
                    self.outbox.send(to, Parcel::Report(report));
                }
                return;
            }
            _ => return self.services.answer(to, request, view, &mut self.outbox),
        };
        self.outbox.send(to, Parcel::Report(report));
    }

    /// Returns what the role would tell `synod status`, beside its state.
    pub fn noticed(&self) -> Noticed {
        self.noticed_with(self.services.findings(self.core.view()))
    }

    fn noticed_with(&self, of_services: Vec<RoleFinding>) -> Noticed {
        let view = self.core.view();
        let refused = self.services.admission.as_ref().map(Admission::refused).unwrap_or_default();
        let concerns = self.services.concerns(view);
        let mut noticed = self.telemetry.noticed(&self.outbound.latency, view);
        noticed.findings.extend(of_services);
        Noticed { refused, concerns, ..noticed }
    }

    /// Logs what has changed in a turn, and leaves a reading for the metrics.
    fn report(&mut self, replays: bool) {
        let view = self.core.view();
        self.telemetry.end_turn(replays, view);
        let is_check_due = self.telemetry.is_check_due(view.now);
        let is_reading_due = self.telemetry.is_reading_due(view.now);
        let findings =
            if is_check_due || is_reading_due { self.services.findings(view) } else { Vec::new() };
        if is_check_due {
            self.telemetry.check(self.services.transferred(), &findings, view);
        }
        self.telemetry.look_at_drops(
            || self.outbound.network(view.now),
            &self.outbox.counters,
            view,
        );
        if is_reading_due {
            let noticed = self.noticed_with(findings);
            let journal = self.outbound.journal_stats(view.now);
            self.telemetry.leave_reading(noticed, journal, self.outbox.tally, view);
        }
    }

    pub fn state(&self) -> &State {
        self.core.view().state
    }

    pub fn me(&self) -> &Me {
        &self.core.me
    }

    /// True if the role takes part, and all other roles know of its start.
    pub fn has_told_all(&self) -> bool {
        let admission = self.services.admission.as_ref();
        self.core.view().takes_part && admission.is_none_or(Admission::is_confirmed_by_all)
    }

    /// Tells a primary to hand over to another leader before the member stops. Returns true if this leader was primary.
    pub fn hand_over(&mut self) -> Result<bool, Stop> {
        if !self.core.view().is_primary() {
            return Ok(false);
        }
        self.step(Input::Timer(Timer::Handover));
        self.commit().map(|()| true)
    }

    /// Stops the host in good order, and returns the final state of the actor.
    pub fn into_state(mut self) -> State {
        self.services.admission.iter_mut().for_each(Admission::on_stop);
        self.core.into_state()
    }
}

#[cfg(all(test, feature = "full"))]
mod tests;
