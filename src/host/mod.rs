//! The host runs one actor: it delivers datagrams and timeouts to the actor, and performs the effects of its steps.
//!
//! **Architecture invariant: save, then send, then set timers.** The host sends a message only after all records that
//! the message depends on are durable. If the journal fails, the host stops before it sends anything.
//!
//! This file follows the path of a datagram: the interface of an actor, turns, receiving, effects, sending, admission,
//! timers.

pub mod admission;
mod clients;
mod clock;
mod clock_file;
mod comparison;
pub mod disk_latency;
mod divergence;
mod error;
mod gossip;
mod invariants;
mod meter;
mod monitor;
pub mod references;
mod rollout;
pub mod shared;
mod snapshots;
mod steady;
mod waiting;
mod window;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use stateright::actor::{Actor, Command, Id, Out};

use self::admission::{Admission, Answer, Handshake};
use self::clients::{Clients, PAGE_COST};
use self::clock::Submitted;
pub use self::clock_file::ClockFile;
use self::disk_latency::DiskLatency;
pub use self::divergence::Divergence;
pub use self::error::HostError;
pub use self::gossip::{Gossip, Observer};
use self::invariants::Saved;
use self::meter::Meter;
pub use self::meter::{Histogram, LastReading, Reading};
use self::monitor::{DiskWatch, Drops, Monitor};
use self::references::{Reference, References, Route};
use self::rollout::Rollout;
use self::shared::{Common, Shared};
use self::steady::{Now, SteadyClock};
use crate::env::Environment;
use crate::env::counters::Counters;
use crate::env::panics::holding_panics;
use crate::env::rate_limit::RateLimit;
use crate::membership::party::Party;
use crate::net::pump::Turn;
use crate::net::udp::Transport;
use crate::paxos::limits::PAGE;
use crate::paxos::spans::places;
use crate::paxos::{
    CommandRef, Instance, Message, Node, Panic, Record, Setup, Stance, State, Storage, Timer,
    leader,
};
use crate::status::{Concerns, Noticed, Report, StatusRequest, StoreStatus, report};
use crate::storage::history_hash::Chain;
use crate::storage::journal::{Journal, JournalStats};
use crate::storage::recording::Recorder;
use crate::storage::snapshots::Keeper;
use crate::wire::datagram::Datagram;
use crate::wire::fragments::Assembly;
use crate::wire::keys::{Access, Quota};
use crate::wire::me::Me;
use crate::wire::notice::{Notice, Notices};
use crate::wire::{Frame, Framed, Header, Kind, Opened, WireError, bundle, encode_one, open};

pub trait HostedActor:
    Actor<Msg = Message, Timer = Timer, State = State, Storage = Storage, Random = ()> + Send + 'static
{
    /// True if the sender `src` is allowed to send this message to the actor.
    fn admits(&self, src: Id, message: &Message) -> bool;

    /// Handles a message that [`admits`](HostedActor::admits) has allowed.
    fn on_admitted(&self, state: &mut Cow<State>, src: Id, message: Message, out: &mut Out<Self>);

    /// Handles requests, without a message for each of them.
    fn on_requests(
        &self,
        state: &mut Cow<State>,
        src: Id,
        commands: &[CommandRef<'_>],
        out: &mut Out<Self>,
    );

    /// The shortest time after which a leader that hears no primary campaigns; `None` if that never happens.
    fn election_timeout(&self) -> Option<Duration> {
        None
    }

    /// The settings of a leader whose host reports the size of its store, and tells it the time.
    fn leader_setup(&self) -> Option<&Setup> {
        None
    }
}

impl HostedActor for Node {
    fn admits(&self, src: Id, message: &Message) -> bool {
        Node::admits(self, src, message)
    }

    fn on_admitted(&self, state: &mut Cow<State>, src: Id, message: Message, out: &mut Out<Self>) {
        Node::on_admitted(self, state, src, message, out);
    }

    fn on_requests(
        &self,
        state: &mut Cow<State>,
        src: Id,
        commands: &[CommandRef<'_>],
        out: &mut Out<Self>,
    ) {
        Node::on_requests(self, state, src, commands, out);
    }

    fn election_timeout(&self) -> Option<Duration> {
        self.timing().election.as_ref().map(|range| range.start)
    }

    fn leader_setup(&self) -> Option<&Setup> {
        Node::leader_setup(self)
    }
}

/// An actor that is ready to start, with everything that its host needs.
#[derive(Debug)]
pub struct Ready<A, J> {
    pub me: Me,
    /// Decides when the role may take part in the protocol; `None` if the role takes part immediately.
    pub admission: Option<Admission>,
    pub actor: A,
    /// The records that the actor saved before this start; `None` if it never saved any.
    pub storage: Option<Storage>,
    pub journal: J,
    /// The hash chain over the history up to the last snapshot.
    pub chain: Chain,
    /// Writes and fetches snapshots, and offers them to other leaders.
    pub keeper: Keeper,
    pub recorder: Recorder,
    pub references: References,
    /// Follows the changes of members; `None` if they never change.
    pub gossip: Option<Gossip>,
    pub shared: Shared,
    /// Compares a leader's panics with those of the others; `None` if nothing is compared.
    pub divergence: Option<Divergence>,
    pub clock_file: Option<ClockFile>,
}

impl<A, J> Ready<A, J> {
    /// Prepares an actor that has saved nothing yet, takes part immediately, and is not recorded.
    pub fn new(me: Me, actor: A, journal: J) -> Self {
        let (admission, storage, recorder) = (None, None, Recorder::default());
        let (chain, keeper) = (Chain::default(), Keeper::default());
        Ready {
            me,
            admission,
            actor,
            storage,
            journal,
            chain,
            keeper,
            recorder,
            references: References::default(),
            gossip: None,
            shared: Shared::default(),
            divergence: None,
            clock_file: None,
        }
    }

    /// The same role with its actor and its journal wrapped.
    pub fn map<B, K>(self, wrap: impl FnOnce(A, J) -> (B, K)) -> Ready<B, K> {
        let Ready {
            me,
            admission,
            storage,
            chain,
            keeper,
            recorder,
            references,
            gossip,
            shared,
            ..
        } = self;
        let (actor, journal) = wrap(self.actor, self.journal);
        Ready {
            me,
            admission,
            actor,
            storage,
            journal,
            chain,
            keeper,
            recorder,
            references,
            gossip,
            shared,
            divergence: self.divergence,
            clock_file: self.clock_file,
        }
    }

    /// Connects the roles of one member: they are admitted together, and share the decrees that one of them has.
    pub fn together<'a>(roles: impl Iterator<Item = &'a mut Self>)
    where
        Self: 'a,
    {
        let mut admissions = Vec::new();
        let roles: Vec<&mut Self> = roles.collect();
        let kept = (roles.len() > 1).then_some(Instance(0));
        let shared = Shared::new(Common { kept, ..Common::default() });
        for role in roles {
            role.shared = shared.clone();
            role.references = References::new(&role.me);
            if role.gossip.as_ref().is_none_or(Gossip::was_named) {
                admissions.extend(&mut role.admission);
            }
        }
        Admission::together(admissions.into_iter());
    }
}

/// A running actor, with its journal, its network and its timers.
#[derive(Debug)]
pub struct Host<A: HostedActor, T, J> {
    me: Me,
    /// The actor's own id.
    id: Id,
    actor: A,
    state: Cow<'static, State>,
    /// The keeper is declared before the journal, so that its background threads end before the folder is unlocked.
    keeper: Keeper,
    journal: J,
    recorder: Recorder,
    references: References,
    gossip: Option<Gossip>,
    shared: Shared,
    /// The instances that each other leader has last asked for.
    asked: BTreeMap<Id, Range<Instance>>,
    transport: T,
    environment: Environment,
    timers: Timers,
    counters: Arc<Counters>,
    admission: Option<Admission>,
    disk_latency: DiskLatency,
    disk_watch: DiskWatch,
    /// The time and the duration of the last disk sync.
    last_sync: Option<(Instant, Duration)>,
    /// The maximum size of a frame with several messages, in bytes.
    bundle: usize,
    /// Parts under a weaker key neither get into the frames of members, nor crowd them out.
    assemblies: BTreeMap<(Access, Option<Arc<Quota>>), Assembly>,
    clients: Clients,
    drops: Drops,
    notices: Notices,
    warnings: RateLimit,
    chain: Chain,
    monitor: Monitor,
    meter: Meter,
    rollout: Rollout,
    submitted: Submitted,
    clock: SteadyClock,
    divergence: Option<Divergence>,
    /// The time at which the last full page of decrees arrived in order.
    paged_at: Option<Instant>,
    /// The effects of the actor's start, which the host holds back until the role takes part; `None` from then on.
    held: Option<Effects>,
    saved: Saved,
}

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    /// Starts the actor with the records that it saved before. The role takes part once `ready.admission` allows it, or
    /// immediately if that field is `None`.
    pub fn start(
        ready: Ready<A, J>,
        transport: T,
        counters: Arc<Counters>,
        environment: Environment,
    ) -> Result<Self, HostError> {
        let Ready { me, admission, actor, storage, mut recorder, .. } = ready;
        let mut out = Out::new();
        let id = me.party().id().unwrap_or_default();
        let saved = Saved::new(storage.as_ref(), admission.as_ref());
        recorder.start(storage.as_ref());
        let state = Cow::Owned(actor.on_start(id, &storage, &mut out));
        recorder.note(out.iter());
        let network = transport.network();
        let mut effects = Effects::default();
        effects.add(out);
        let mut host = Host {
            id,
            disk_watch: DiskWatch::new(actor.election_timeout()),
            actor,
            state,
            journal: ready.journal,
            recorder,
            references: ready.references,
            gossip: ready.gossip,
            shared: ready.shared,
            asked: BTreeMap::new(),
            timers: Timers::default(),
            counters,
            admission,
            disk_latency: DiskLatency::new(me.cluster().quorums),
            last_sync: None,
            bundle: bundle(network.datagram),
            assemblies: BTreeMap::new(),
            clients: Clients::new(environment.now()),
            drops: Drops::new(network, environment.now()),
            notices: Notices::new(),
            warnings: RateLimit::of_warnings(),
            chain: ready.chain,
            keeper: ready.keeper,
            monitor: Monitor::new(&me),
            meter: Meter::default(),
            rollout: Rollout::default(),
            submitted: Submitted::default(),
            clock: SteadyClock::new(Now::of(&environment), ready.clock_file),
            divergence: ready.divergence,
            paged_at: None,
            held: Some(effects),
            saved,
            me,
            transport,
            environment,
        };
        host.recall_members()?;
        host.take_part()?;
        Ok(host)
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    #[cfg(all(feature = "check", feature = "lab"))]
    pub(crate) fn journal(&self) -> &J {
        &self.journal
    }

    /// Shrinks what a simulated load is too light to fill: the window, the queue of requests, and the chunks of files.
    #[cfg(all(feature = "check", feature = "lab"))]
    pub(crate) fn narrow(&mut self) {
        self.clients.narrow();
        self.keeper.narrow();
    }

    #[cfg(test)]
    pub(crate) fn actor(&self) -> &A {
        &self.actor
    }

    /// The role, which a joining member gets from the first epoch that names it.
    pub fn party(&self) -> Party {
        self.me.party()
    }

    fn is_primary(&self) -> bool {
        self.state.as_leader().is_some_and(|leader| matches!(leader.stance(), Stance::Primary(_)))
    }

    /// Tells a primary to hand over to another leader before the member stops. Returns true if this leader was primary.
    pub fn hand_over(&mut self) -> bool {
        if !self.is_primary() {
            return false;
        }
        let mut effects = Effects::default();
        self.time_out(Timer::Handover, &mut effects);
        if let Err(error) = self.perform(effects) {
            tracing::warn!("{}: cannot hand over: {error}", self.me.name());
        }
        true
    }

    /// Stops the host, and returns the final state of the actor.
    ///
    /// The host first saves the ages of the peers' journals, so after an orderly stop, this role can detect an older
    /// copy of any journal that it remembers.
    pub fn into_state(mut self) -> State {
        let saved = self.admission.as_mut().map_or(Ok(()), Admission::save_now);
        if let Err(error) = saved {
            tracing::warn!("cannot save how old the others' journals are: {error}");
        }
        self.state.into_owned()
    }
}

// Turns.

/// The number of open blocks that keep acceptors busy: they save one while the next is on its way.
const BUSY: usize = 2;
/// The longest time for which a command waits for others. It matters where a round trip takes longer.
const LINGER: Duration = Duration::from_millis(1);

impl<A: HostedActor, T: Transport, J: Journal> Turn for Host<A, T, J> {
    type Error = HostError;

    fn deadline(&self) -> Option<Instant> {
        let timers = self.timers.earliest().filter(|_| self.held.is_none());
        let admission = self.since().and(self.admission.as_ref()).and_then(Admission::deadline);
        let gossip = self.gossip.as_ref().map(Gossip::deadline);
        let doubt = self.divergence.as_ref().and_then(Divergence::deadline);
        [timers, admission, gossip, doubt, self.keeper.deadline(), self.serves_at()]
            .into_iter()
            .flatten()
            .min()
    }

    fn turn(&mut self, batch: &mut Vec<Datagram>) -> Result<(), HostError> {
        let (_, panics) = self.panics();
        let replays =
            self.state.as_leader().is_some() && self.monitor.replays(self.environment.now());
        let mut turn = || self.take_turn(batch).and_then(|()| self.follow_history());
        let turned = if replays { holding_panics(turn) } else { turn() };
        if let Some(leader) = self.state.as_leader() {
            self.monitor.look(leader, self.keeper.is_fetching(), self.environment.now());
        }
        let (last, count) = self.panics();
        if count > panics && self.warnings.allows(self.environment.now()) {
            let name = self.me.name();
            match replays {
                true => {
                    tracing::info!("{name}: applies earlier commands again, and as before, {last}")
                }
                false => tracing::error!("{name}: {last}; {count} panics so far"),
            }
        }
        let (incomplete, now) = (self.counters.incomplete.get(), self.environment.now());
        for words in self.drops.look(&self.transport, incomplete, now) {
            tracing::warn!(event = "drops", role = self.me.name(), "{}: {words}", self.me.name());
        }
        turned?;
        self.gossip(now);
        self.measure(now);
        self.check()
    }
}

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    /// The text of the state machine's last panic, and the number of all its panics.
    fn panics(&self) -> (String, u64) {
        let (last, count) =
            self.state.as_leader().map_or((&[][..], 0), |it| it.executor().panics());
        (last.last().map_or(String::new(), Panic::to_string), count)
    }

    /// Handles the received datagrams first, and then the timers that have run out.
    fn take_turn(&mut self, batch: &mut Vec<Datagram>) -> Result<(), HostError> {
        // If a timer runs out while this turn saves records, the timer is handled in the next turn. So a heartbeat that
        // arrives in the meantime is handled before the election timer.
        let began = self.environment.now();
        let mut effects = Effects::default();
        self.clients.begin_turn(began);
        self.keep_time(began);
        self.resign_if_differing(&mut effects);
        // What has expired is gone before the requests of this turn.
        self.submit_due(&mut effects);
        for datagram in batch.drain(..) {
            self.on_datagram(&datagram, &mut effects)?;
            if effects.sends.len() > MOST_SENDS {
                self.perform(effects.take_messages())?;
            }
        }
        self.serve_waiting(&mut effects);
        self.roll_out(&mut effects);
        self.submit_due(&mut effects);
        self.tick_for_leases(&mut effects);
        self.linger(&mut effects);
        // A primary gathers all requests of one batch, and proposes them together when this timer runs out.
        for timer in effects.take_immediate() {
            self.time_out(timer, &mut effects);
        }
        self.perform(effects)?;
        if !self.take_part()? {
            return Ok(());
        }
        let due = self.timers.take_due(began);
        if due.is_empty() {
            return Ok(());
        }
        let mut effects = Effects::default();
        due.into_iter().for_each(|timer| self.time_out(timer, &mut effects));
        self.perform(effects)
    }

    /// Lets new commands wait while the acceptors are busy, so that blocks grow with the load. The primary proposes
    /// these commands as soon as a block is decided, or after [`LINGER`].
    fn linger(&mut self, effects: &mut Effects) {
        let is_busy = self.state.as_leader().is_some_and(|leader| leader.open_blocks() >= BUSY);
        if is_busy && effects.timers.remove(&Timer::Propose).is_some() {
            self.timers
                .due
                .entry(Timer::Propose)
                .or_insert_with(|| self.environment.now() + LINGER);
        }
    }

    fn time_out(&mut self, timer: Timer, effects: &mut Effects) {
        if timer == Timer::Election && self.differs().is_some() {
            return;
        }
        let mut out = Out::new();
        if timer == Timer::Resend {
            self.monitor.on_resend(self.environment.now());
        }
        self.recorder.time_out(timer);
        self.actor.on_timeout(self.id, &mut self.state, &timer, &mut out);
        self.recorder.note(out.iter());
        effects.add(out);
    }
}

// Receiving.

/// The time for which a leader waits for the next page of decrees before it asks again.
const NEXT_PAGE: Duration = Duration::from_millis(100);

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    fn on_datagram(&mut self, datagram: &Datagram, effects: &mut Effects) -> Result<(), HostError> {
        let opened = open(&datagram.bytes).and_then(|opened| match opened.header.version {
            version if version > self.speaks() => Err(WireError::Version(version)),
            _ => Ok(opened),
        });
        let opened = match opened {
            Ok(opened) => opened,
            Err(error) => {
                self.count_malformed(datagram.from, &error);
                return Ok(());
            }
        };
        if !datagram.access.permits(&opened) {
            self.reject(opened.header.from, &(datagram.access, opened.kind));
            return Ok(());
        }
        if opened.kind == Kind::Notice {
            self.on_notice(datagram, &opened);
            return Ok(());
        }
        let is_updated =
            opened.kind == Kind::Protocol && self.update_client(datagram.from, &opened.header);
        let is_for_anybody = || {
            matches!(opened.kind, Kind::Greeting | Kind::Part)
                && opened.header.to == Party::Client
                && self.me.is_of_cluster(&opened.header)
        };
        if self.me.is_meant(&opened.header) || is_for_anybody() {
            return self.on_frame(datagram, &opened, effects);
        }
        if !is_updated {
            self.on_foreign(datagram, &opened);
        }
        Ok(())
    }

    fn on_frame(
        &mut self,
        datagram: &Datagram,
        opened: &Opened<'_>,
        effects: &mut Effects,
    ) -> Result<(), HostError> {
        // An address gets an id only if its datagram is meant for this role.
        let from = opened.header.from;
        let src = from.id().unwrap_or_else(|| self.transport.id(datagram.from));
        let cost = if matches!(opened.kind, Kind::Protocol | Kind::Part) { 0 } else { PAGE_COST };
        if from == Party::Client && !self.clients.may_spend(src, cost) {
            return Ok(());
        }
        let handled = match opened.kind {
            Kind::Protocol
                if from == Party::Client
                    && self.state.as_leader().is_some()
                    && self.listens_to(&opened.header) =>
            {
                self.on_client((src, datagram), opened, effects)
            }
            Kind::Protocol => self.on_messages(src, opened, effects),
            Kind::References => self.on_references(src, opened, effects),
            Kind::StatusRequest => {
                opened.message().map(|request| effects.status_requests.push((src, request)))
            }
            Kind::Handshake => match opened.message() {
                Ok(handshake) => return self.on_handshake(&opened.header, &handshake, effects),
                Err(error) => Err(error),
            },
            Kind::Greeting => match opened.message() {
                Ok(greeting) => return self.on_greeting((datagram.from, from), &greeting, effects),
                Err(error) => Err(error),
            },
            Kind::Part => return self.on_part(datagram, opened, effects),
            Kind::Transfer if from == Party::Client => {
                opened.message().map(|transfer| self.on_backup(src, &transfer))
            }
            Kind::Transfer if matches!(from, Party::Leader(_)) && self.trusts(&opened.header) => {
                opened.message().map(|transfer| self.on_transfer(src, transfer))
            }
            Kind::Report if matches!(from, Party::Leader(_)) => {
                opened.message().map(|report| self.on_report(from, report))
            }
            Kind::Report | Kind::Notice | Kind::Transfer => {
                self.reject(from, &opened.kind);
                Ok(())
            }
        };
        if let Err(error) = handled {
            self.count_malformed(datagram.from, &error);
        }
        Ok(())
    }

    fn on_report(&mut self, from: Party, report: Report) {
        match (report, &mut self.divergence) {
            (Report::Panics(panics), Some(divergence)) => divergence.hear(from, panics),
            (Report::Clocks(clocks), _) => self.on_clocks(from, clocks),
            (report, _) => self.rollout.hear(from, &report),
        }
    }

    /// Stores a part of a frame. Once all parts have arrived, the host handles the frame like a datagram.
    fn on_part(
        &mut self,
        datagram: &Datagram,
        opened: &Opened<'_>,
        effects: &mut Effects,
    ) -> Result<(), HostError> {
        let (from, access, quota) = (datagram.from, datagram.access, datagram.quota.clone());
        let assembly = self.assemblies.entry((access, quota.clone())).or_default();
        let given_up = assembly.given_up();
        let added = assembly.add(from, opened, self.environment.now());
        self.counters.incomplete.add(assembly.given_up() - given_up);
        match added {
            Ok(None) => Ok(()),
            Ok(Some(bytes)) => self.on_datagram(&Datagram { from, bytes, access, quota }, effects),
            Err(error) => {
                self.count_malformed(from, &error);
                Ok(())
            }
        }
    }

    fn on_messages(
        &mut self,
        src: Id,
        opened: &Opened<'_>,
        effects: &mut Effects,
    ) -> Result<(), WireError> {
        let (from, mut messages, now) =
            (opened.header.from, opened.messages()?, self.environment.now());
        let listens = self.listens_to(&opened.header);
        match self.hold_back(&mut messages) {
            _ if !listens => {}
            true => messages.iter().for_each(|message| self.recorder.hear_one(src, message)),
            false => self.recorder.hear(src, opened.body()),
        }
        let mut out = Out::new();
        for message in messages {
            let (epoch, inner) = message.parts();
            // Before its first epoch, the place of an acceptor belonged to another disk.
            let is_own = self.state.as_leader().is_some() || Some(epoch) >= self.since();
            if listens && is_own && self.actor.admits(src, &message) {
                self.monitor.hear(from, inner, now);
                match inner {
                    Message::Accept(run) => self.shared.lock().proposals.add(epoch, run),
                    Message::CatchUp { from, until } => drop(self.asked.insert(src, *from..*until)),
                    _ => {}
                }
                if self.must_not_ask(inner, now) {
                    let mut own = Out::new();
                    self.deliver(src, message, &mut own);
                    let asks = |it: &_| matches!(it, Command::Send(_, it) if matches!(Message::parts(it).1, Message::CatchUp { .. }));
                    out.append::<A>(&mut own.into_iter().filter(|it| !asks(it)).collect());
                } else {
                    self.deliver(src, message, &mut out);
                }
            } else {
                self.reject(from, &message);
            }
        }
        effects.add(out);
        Ok(())
    }

    /// Returns true if a message has changed.
    fn hold_back(&self, messages: &mut [Message]) -> bool {
        let State::Acceptor(acceptor) = &*self.state else { return false };
        let common = self.shared.lock();
        messages.iter_mut().fold(false, |any, it| common.hold_back(it, acceptor) | any)
    }

    /// Notes when full pages of decrees arrive in order. Returns true for a heartbeat that arrives within `NEXT_PAGE`
    /// of the last such page.
    ///
    /// A leader that is behind asks for decrees after each answer, and also at each heartbeat, in case an answer is
    /// lost. On a slow link, the repeated answers would leave no room for new ones.
    fn must_not_ask(&mut self, message: &Message, now: Instant) -> bool {
        if let (Message::Chosen { first, decrees, .. }, Some(leader)) =
            (message, self.state.as_leader())
            && *first <= leader.learner().first_unchosen()
            && decrees.size() >= PAGE
        {
            self.paged_at = Some(now);
        }
        matches!(message, Message::Heartbeat { .. } | Message::Begin(_))
            && self.paged_at.is_some_and(|at| now < at + NEXT_PAGE)
    }

    /// Restores the messages that were sent [without their decrees](crate::host::references), and passes them to the actor.
    fn on_references(
        &mut self,
        src: Id,
        opened: &Opened<'_>,
        effects: &mut Effects,
    ) -> Result<(), WireError> {
        let (from, all) = (opened.header.from, opened.messages::<Reference>()?);
        let listens = self.listens_to(&opened.header);
        for reference in all {
            let (leader, shared) = (self.state.as_leader(), &self.shared);
            let restore = || self.references.restore(from, reference.clone(), leader, shared);
            let Some(messages) = listens.then(restore).flatten() else {
                self.reject(from, &reference);
                continue;
            };
            if matches!(from, Party::Acceptor(_)) {
                self.monitor.on_answer(from);
            }
            messages.into_iter().for_each(|message| self.tell(src, message, effects));
        }
        Ok(())
    }

    /// Notes what a header says about its sender. Returns true if the actor may get the sender's messages.
    fn listens_to(&mut self, header: &Header) -> bool {
        // An acceptor that is leaving still decides its epoch.
        if self.membership().posts.iter().any(|post| post.party == header.from && !post.is_leader())
        {
            let took = Duration::from_millis(header.sync.into());
            self.disk_latency.add_peer(header.from, took, self.environment.now());
        }
        self.trusts(header) && self.held.is_none()
    }

    /// Passes a message that the host has made to the actor, as if it had arrived in a datagram.
    fn tell(&mut self, src: Id, message: Message, effects: &mut Effects) {
        if !self.actor.admits(src, &message) {
            return self.reject(Party::of(src), &message);
        }
        let mut out = Out::new();
        self.recorder.hear_one(src, &message);
        self.deliver(src, message, &mut out);
        effects.add(out);
    }

    #[inline]
    fn deliver(&mut self, src: Id, message: Message, out: &mut Out<A>) {
        if self.ignores(&message) {
            return;
        }
        let before = out.len();
        self.actor.on_admitted(&mut self.state, src, message, out);
        self.recorder.note(out.iter().skip(before));
    }

    /// Drops a datagram that comes from another cluster or is addressed to another role. If the sender expects an
    /// answer, the host sends a [`Notice`] that names the role and the cluster at this address.
    fn on_foreign(&mut self, datagram: &Datagram, opened: &Opened<'_>) {
        self.counters.foreign.add(1);
        tracing::debug!(from = %datagram.from, header = ?opened.header, "foreign datagram");
        let from = opened.header.from;
        if let (Kind::Handshake, Some(admission)) = (opened.kind, &mut self.admission) {
            admission.on_foreign(from);
        }
        let asks = matches!(opened.kind, Kind::StatusRequest | Kind::Handshake)
            || matches!(opened.kind, Kind::Protocol | Kind::Part | Kind::Greeting)
                && from == Party::Client;
        // A role that joins learns its place a moment after the others.
        let is_early = self.since().is_none()
            && opened.kind == Kind::Handshake
            && self.me.is_of_cluster(&opened.header);
        if asks
            && !is_early
            && self.me.party() != Party::Client
            && self.notices.allow(from, self.environment.now())
        {
            let here = self.me.name();
            let cluster = if from == Party::Client { self.me.cluster() } else { self.me.running() };
            let notice = Notice { here, cluster: cluster.brief() };
            // The header does not contain the cluster's digest. With this digest, a stranger could send datagrams that
            // members accept.
            let header = Header { to: from, ..Header::NOBODYS };
            match encode_one(header, &notice) {
                Ok(bytes) => self.send_frame(self.transport.id(datagram.from), &bytes),
                Err(error) => self.cannot_send(self.transport.id(datagram.from), &error),
            }
        }
    }

    /// Handles a notice, which says that another role or another cluster is at the address of a member.
    fn on_notice(&mut self, datagram: &Datagram, opened: &Opened<'_>) {
        self.counters.foreign.add(1);
        let Ok(notice) = opened.message::<Notice>() else { return };
        if let Some(admission) = &mut self.admission {
            admission.on_notice(&notice);
        }
        if self.warnings.allows(self.environment.now()) {
            let words = notice.to_member(self.me.running());
            tracing::warn!(at = %datagram.from, "{words}");
        }
    }

    fn reject(&self, from: Party, what: &impl Debug) {
        tracing::debug!(%from, ?what, "rejected");
        self.counters.rejected.add(1);
    }

    fn count_malformed(&mut self, from: SocketAddr, error: &WireError) {
        if matches!(error, WireError::Version(_)) && self.warnings.allows(self.environment.now()) {
            tracing::warn!(
                "{}: {from} has another version of synod and is not understood: {error}; CHANGELOG.md says \
                 which versions work together",
                self.me.name()
            );
        }
        tracing::debug!(%from, %error, "malformed datagram");
        self.counters.malformed.add(1);
    }
}

// Effects.

/// Above this many outgoing messages, a turn saves its records and sends the messages before it handles the next
/// datagram. A datagram may contain tens of thousands of short requests, and each answer takes more memory than its
/// request.
const MOST_SENDS: usize = 16 * 1024;

/// The combined effects of all steps in one turn.
#[derive(Debug, Default)]
struct Effects {
    saves: Vec<Record>,
    sends: Vec<(Id, Message)>,
    /// The members that the actor asks for decrees in this turn, each with the first requested instance.
    asked: BTreeSet<(Id, Instance)>,
    /// The last change of each timer in this turn: its new duration, or `None` if the actor cancelled the timer. A turn
    /// may set the same timer many times, once for each message.
    timers: BTreeMap<Timer, Option<Range<Duration>>>,
    status_requests: Vec<(Id, StatusRequest)>,
    handshakes: Vec<(Party, Handshake)>,
}

impl Effects {
    fn add<A: HostedActor>(&mut self, out: Out<A>) {
        self.sends.reserve(out.len());
        for command in out {
            match command {
                // The journal does not save snapshots, because each snapshot has its own file and is already durable.
                Command::Save(Storage(records)) => {
                    let is_of_journal = |record: &Record| !matches!(record, Record::Snapshot(_));
                    self.saves.extend(records.into_iter().filter(is_of_journal));
                }
                Command::Send(to, message) => self.send(to, message),
                Command::SetTimer(timer, range) => drop(self.timers.insert(timer, Some(range))),
                Command::CancelTimer(timer) => drop(self.timers.insert(timer, None)),
                // The protocol makes no random choices.
                Command::ChooseRandom(..) => {}
            }
        }
    }

    /// Removes and returns the messages, and the records that must be durable before them.
    fn take_messages(&mut self) -> Effects {
        let (saves, sends) = (std::mem::take(&mut self.saves), std::mem::take(&mut self.sends));
        Effects { saves, sends, ..Effects::default() }
    }

    /// Removes and returns the timers whose duration is zero.
    fn take_immediate(&mut self) -> Vec<Timer> {
        let immediate = |_: &Timer, range: &mut Option<Range<Duration>>| {
            range.as_ref().is_some_and(|range| range.end.is_zero())
        };
        self.timers.extract_if(.., immediate).map(|(timer, _)| timer).collect()
    }

    /// Adds a message to the effects, unless the message repeats a request for the same decrees.
    ///
    /// While a member waits for a slow disk, heartbeats queue up, and each heartbeat causes another request for the
    /// same decrees. Each answer to a repeated request would give the disk even more to save.
    #[inline]
    fn send(&mut self, to: Id, message: Message) {
        match message.parts().1 {
            Message::CatchUp { from, .. } if !self.asked.insert((to, *from)) => {}
            _ => self.sends.push((to, message)),
        }
    }
}

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    /// Performs the effects of a turn: saves records, then sends messages, then sets timers.
    fn perform(&mut self, effects: Effects) -> Result<(), HostError> {
        if let Some(leader) = self.state.as_leader() {
            let machine = leader.executor().machine();
            machine.knows(machine.active())?;
        }
        self.follow_actor()?;
        let Effects { saves, mut sends, timers, status_requests, handshakes, .. } = effects;
        let asked = self.compare_panics(&mut sends);
        if !saves.is_empty() {
            let began = self.environment.now();
            self.saved.add(&saves);
            self.journal.append(saves).map_err(HostError::Journal)?;
            let took = self.environment.now().saturating_duration_since(began);
            self.disk_latency.add_own(took);
            self.last_sync = Some((began, took));
            self.meter.totals.syncs.add(took, 1);
            if let Some(words) = self.disk_watch.look(&self.disk_latency, self.environment.now()) {
                tracing::warn!(
                    event = "disk",
                    role = self.me.name(),
                    "{}: {words}",
                    self.me.name()
                );
            }
        }
        if self.held.is_none() {
            self.recorder.end_turn();
        }
        let now = self.environment.now();
        for (to, message) in &sends {
            if cfg!(debug_assertions) {
                self.saved.covers(message).map_err(HostError::Broken)?;
            }
            self.monitor.send(Party::of(*to), message.parts().1, now);
            self.meter.send(message.parts().1, now);
        }
        self.send(&sends);
        self.ask_about_panics(asked);
        // A report may contain state that has changed in this turn, so the report is sent after the records are saved.
        for (to, request) in status_requests {
            let report = match request {
                StatusRequest::Panics => self.panics_report(),
                StatusRequest::Clocks(question) => self.clocks_report(to, question),
                _ => self.page_of_history(request).or_else(|| self.status_report(to, request, now)),
            };
            report.iter().for_each(|report| self.send_one(to, report));
        }
        for (to, handshake) in handshakes {
            let Some(to) = to.id() else { continue };
            match encode_one(self.header(to), &handshake) {
                Ok(bytes) => self.count_sent(to, self.transport.ask(to, &bytes)),
                Err(error) => self.cannot_send(to, &error),
            }
        }
        for (timer, range) in timers {
            match range.map(|range| self.disk_latency.extend(timer, range)) {
                Some(range) => self.timers.set(timer, range, &self.environment),
                None => self.timers.cancel(timer),
            }
        }
        Ok(())
    }

    fn status_report(&mut self, to: Id, request: StatusRequest, now: Instant) -> Option<Report> {
        let network = self.drops.network(&self.transport, now);
        let (journal, noticed) = (self.journal_stats(now), self.noticed(now));
        if request == StatusRequest::Noticed && noticed.concerns != Concerns::default() {
            self.send_one(to, &Report::Concerns(noticed.concerns.clone()));
        }
        let host = (self.counters.read(), network, journal, self.waits_for(), noticed);
        report(request, (&self.state, &self.chain), host)
    }

    fn noticed(&self, now: Instant) -> Noticed {
        let slow_disk = self.disk_watch.slow_disk(&self.disk_latency, now);
        let store = self.state.as_leader().map(|leader| StoreStatus {
            bytes: leader.executor().machine().footprint(),
            limit: self.actor.leader_setup().map_or(u64::MAX, |setup| setup.store),
        });
        let refused = self.admission.as_ref().map(Admission::refused).unwrap_or_default();
        let concerns = Concerns { differs: self.differs(), clocks: self.clock_concerns() };
        Noticed { slow_disk, silent: self.monitor.silent(now), store, refused, concerns }
    }

    fn journal_stats(&self, now: Instant) -> Option<JournalStats> {
        let (stats, last) = (self.journal.stats()?, self.last_sync);
        let ago = |(began, took): (Instant, Duration)| now.saturating_duration_since(began + took);
        Some(JournalStats {
            last_sync_us: last.map_or(0, |(_, took)| took.as_micros() as u64),
            last_sync_ms_ago: last.map(|last| ago(last).as_millis() as u64),
            ..stats
        })
    }
}

// Sending.

/// The frames that are being filled, by destination.
#[derive(Default)]
struct Frames {
    references: BTreeMap<Id, Frame<Reference>>,
    whole: BTreeMap<Id, Frame>,
}

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    /// Sends messages in order, except that references may overtake others, and chosen blocks may wait for the next
    /// heartbeat. Messages to the same destination share frames.
    fn send(&mut self, sends: &[(Id, Message)]) {
        let mut frames = Frames::default();
        for (to, message) in sends {
            let (epoch, inner) = message.parts();
            if matches!(inner, Message::Heartbeat { .. } | Message::Handover { .. }) {
                self.announce(true, &mut frames);
            }
            match (self.references.route(*to, message, &self.shared), inner) {
                // Nobody waits for the answers to the host's own requests.
                _ if *to == self.id => {}
                (_, Message::Snapshot(snapshot)) => self.send_trimmed(*to, epoch, snapshot.until),
                (Route::Whole, _) => self.push(&mut frames.whole, *to, message),
                (Route::Reference(reference), _) => {
                    self.push(&mut frames.references, *to, &reference)
                }
                (Route::Later, _) => {}
            }
        }
        self.announce(!self.is_primary(), &mut frames);
        self.flush(frames.references);
        self.flush(frames.whole);
    }

    fn announce_all(&mut self) {
        let mut frames = Frames::default();
        self.announce(true, &mut frames);
        self.flush(frames.references);
        self.flush(frames.whole);
    }

    /// Announces the chosen blocks that are due, or all of them.
    fn announce(&mut self, all: bool, frames: &mut Frames) {
        for (to, message, reference) in self.references.due(all) {
            match reference {
                Some(reference) => self.push(&mut frames.references, to, &reference),
                None => self.push(&mut frames.whole, to, &message),
            }
        }
    }

    /// Answers a leader that has asked for trimmed decrees, with these decrees if they are still on disk. Otherwise
    /// the host offers a snapshot file, which the other leader fetches in pieces.
    fn send_trimmed(&mut self, to: Id, epoch: u32, kept: Instance) {
        let asked = self.asked.get(&to).cloned().unwrap_or_default();
        let most = self.actor.leader_setup().map_or(PAGE, |setup| setup.limits.resend);
        match self.keeper.decrees(asked.start).inspect_err(|error| self.snapshot_failed(error)) {
            Ok(Some(decrees)) => {
                let decrees = decrees.slice(places(asked.start, &asked)).up_to(most);
                leader::pages(asked, decrees, PAGE)
                    .for_each(|page| self.send_one(to, &page.in_epoch(epoch)));
            }
            Ok(None) | Err(_) => {
                self.keeper.offer(kept).iter().for_each(|offer| self.send_one(to, offer))
            }
        }
    }

    /// Adds a message to the frame for its destination, and sends the frame if it is full.
    #[inline]
    fn push<M: Framed>(&self, frames: &mut BTreeMap<Id, Frame<M>>, to: Id, message: &M) {
        let frame = frames.entry(to).or_insert_with(|| Frame::new(self.header(to), self.bundle));
        match frame.push(message) {
            Ok(full) => full.into_iter().for_each(|bytes| self.send_frame(to, &bytes)),
            Err(error) => self.cannot_send(to, &error),
        }
    }

    fn flush<M: Framed>(&self, frames: BTreeMap<Id, Frame<M>>) {
        for (to, mut frame) in frames {
            frame.finish().into_iter().for_each(|bytes| self.send_frame(to, &bytes));
        }
    }

    fn header(&self, to: Id) -> Header {
        // The duration is rounded up, because 0 means that the member has saved nothing yet. The maximum disk latency
        // fits into a u16.
        let sync = self.disk_latency.own().as_micros().div_ceil(1000) as u16;
        let life = self.admission.as_ref().map_or(0, Admission::life);
        Header { life, sync, ..self.me.header(Party::of(to), self.journal.age()) }
    }

    fn send_one(&self, to: Id, message: &impl Framed) {
        match encode_one(self.header(to), message) {
            Ok(bytes) => self.send_frame(to, &bytes),
            Err(error) => self.cannot_send(to, &error),
        }
    }

    fn cannot_send(&self, to: Id, error: &WireError) {
        tracing::error!(%to, %error, "cannot send");
        self.counters.unsent.add(1);
    }

    fn send_frame(&self, to: Id, bytes: &[u8]) {
        let sent = match self.me.party() {
            // Members answer a client at the address from which it asks.
            Party::Client => self.transport.ask(to, bytes),
            _ => self.transport.send(to, bytes),
        };
        self.count_sent(to, sent);
    }

    fn count_sent(&self, to: Id, sent: io::Result<()>) {
        match sent {
            Ok(()) => self.counters.sent.add(1),
            Err(error) => {
                tracing::debug!(%to, %error, "the system refused to send");
                self.counters.unsent.add(1);
            }
        }
    }
}

// Admission: a role takes part once enough peers have confirmed that its journal is complete.

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    pub fn takes_part(&self) -> bool {
        self.held.is_none()
    }

    /// True if the role takes part, and all other roles know of its start.
    pub fn has_told_all(&self) -> bool {
        self.takes_part() && self.admission.as_ref().is_none_or(Admission::is_confirmed_by_all)
    }

    /// Sends the handshakes that are due, and lets the role take part once it is admitted. Returns true if the role
    /// takes part.
    fn take_part(&mut self) -> Result<bool, HostError> {
        if self.since().is_none() {
            return Ok(false);
        }
        let now = self.environment.now();
        if let Some(admission) = &mut self.admission {
            match admission.save(now) {
                Ok(true) => {
                    let took = self.environment.now().saturating_duration_since(now);
                    self.disk_latency.add_own(took);
                }
                Err(error) if self.warnings.allows(now) => {
                    tracing::warn!("cannot save how old the others' journals are: {error}");
                }
                Ok(false) | Err(_) => {}
            }
            let admitted = admission.may_take_part(&mut self.journal, now)?;
            let handshakes = admission.due(now);
            if !handshakes.is_empty() {
                self.perform(Effects { handshakes, ..Effects::default() })?;
            }
            if !admitted {
                return Ok(false);
            }
        }
        if let Some(held) = self.held.take() {
            self.perform(held)?;
        }
        Ok(true)
    }

    fn waits_for(&self) -> Vec<String> {
        if self.since().is_none() {
            return vec![format!(
                "an operator, as its disk is new and needs {}",
                self.invitation()
            )];
        }
        self.admission.as_ref().map(Admission::waits_for).unwrap_or_default()
    }

    /// Returns false if the sender has lost its disk, or runs from an older copy of its disk; the host then ignores the
    /// sender's messages.
    fn trusts(&mut self, header: &Header) -> bool {
        let (Header { from, life, age, .. }, now) = (*header, self.environment.now());
        let Some(admission) = &mut self.admission else { return true };
        admission.note(from, (life, age), now);
        admission.trusts(from)
    }

    fn on_handshake(
        &mut self,
        header: &Header,
        handshake: &Handshake,
        effects: &mut Effects,
    ) -> Result<(), HostError> {
        let Header { from, age, .. } = *header;
        self.monitor.on_answer(from);
        let answer = match self.since().and(self.admission.as_mut()) {
            None => Answer::Rejected,
            Some(admission) => admission.hear((from, age), handshake, self.environment.now())?,
        };
        match answer {
            Answer::Handshake(answer) => effects.handshakes.push((from, answer)),
            Answer::Nothing => {}
            Answer::Rejected => self.reject(from, handshake),
        }
        Ok(())
    }
}

#[derive(Debug, Default)]
struct Timers {
    due: BTreeMap<Timer, Instant>,
}

impl Timers {
    /// Sets a timer, which runs out after a random time from this range. The new setting replaces any earlier one.
    fn set(&mut self, timer: Timer, after: Range<Duration>, environment: &Environment) {
        let Range { start, end } = after;
        let spread = end.saturating_sub(start).mul_f64(environment.fraction());
        self.due.insert(timer, environment.now() + start + spread);
    }

    fn cancel(&mut self, timer: Timer) {
        self.due.remove(&timer);
    }

    fn earliest(&self) -> Option<Instant> {
        self.due.values().min().copied()
    }

    fn take_due(&mut self, now: Instant) -> Vec<Timer> {
        self.due.extract_if(.., |_, due| *due <= now).map(|(timer, _)| timer).collect()
    }
}
