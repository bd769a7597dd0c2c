//! A whole cluster in one process, on UDP sockets of the loopback interface. The members of the cluster are observed
//! while they run.

use std::borrow::Cow;
use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};

use crossbeam_channel::{Receiver, Sender};
use hdrhistogram::{CreationError, Histogram};
use stateright::actor::{Actor, Command, Id, Out};
use synod_paxos::budget::Budget;
use synod_paxos::leader::Stance;
use synod_paxos::{
    Acceptor, AcceptorId, AcceptorSet, AnyStateMachine, Client, ClientId, CommandRef, Leader,
    LeaderId, Limits, Members, MembersError, Message, Node, Quorums, Role, Saving, Setup, Start,
    State, Storage, Timer, Timing,
};
use thiserror::Error;

use super::adversary::{Adversary, AdversaryCounts};
use super::spawn::spawn;
use crate::config::key_file::draw_secret;
use crate::env::Environment;
use crate::env::counters::{Counters, Counts};
use crate::host::actor::HostedActor;
use crate::host::prepared::Prepared;
use crate::member::run::{Running, run};
use crate::membership::identity::{ClusterId, ClusterIdentity, Founder};
use crate::membership::party::Party;
use crate::net::udp::Udp;
use crate::storage::journal::MemoryJournal;
use crate::system::sockets::PLAIN_DATAGRAM;
use crate::wire::keys::{Access, Key, Keyring, Keys};
use crate::wire::me::Me;

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Runtime {
    /// This project's own runtime. Each member has a bounded queue, a thread that reads the socket, and a thread that
    /// runs the actor.
    Pump,
    /// Stateright's `spawn`, without storage.
    Spawn,
}

#[derive(Clone, Debug)]
pub struct Config {
    /// The number of leaders, which all start an election at the same time.
    pub leaders: u16,
    pub acceptors: u8,
    /// The number of failed acceptors, whose sockets are open but never read.
    pub failed: u8,
    pub quorums: Quorums,
    /// The number of commands that the client sends. The commands are the integers from 0.
    pub commands: u64,
    pub runtime: Runtime,
    /// Whether the network loses, repeats, delays and reorders datagrams.
    pub adversarial: bool,
    pub seed: u64,
    pub timing: Timing,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            leaders: 2,
            acceptors: 5,
            failed: 2,
            quorums: Quorums::Majority,
            commands: 1000,
            runtime: Runtime::Pump,
            adversarial: false,
            seed: 0,
            timing: Timing::default(),
        }
    }
}

#[derive(Debug, Error)]
pub enum ClusterError {
    #[error(transparent)]
    Members(#[from] MembersError),
    #[error("cannot start a member: {0}; is the limit of open files or threads reached?")]
    Io(#[from] io::Error),
    /// Stateright's runtime opens its sockets itself, so no simulated bad network can be put in front of them.
    #[error(
        "the adversarial network stands between a socket and its actor, and Stateright's spawn \
         lets nothing in there; use the pump runtime"
    )]
    AdversarialSpawn,
    #[error("cannot measure latencies: {0}")]
    Histogram(#[from] CreationError),
}

#[derive(Debug)]
pub struct DemoMember {
    /// The name of the member, such as `L1`, `A2` or `C1`.
    pub name: String,
    pub address: SocketAddr,
    pub view: Arc<Observed>,
    how: How,
}

#[derive(Debug)]
enum How {
    /// The member runs on this project's runtime.
    Pumped(Running),
    /// The member runs on Stateright's runtime.
    Spawned,
    /// The member has failed from the start: its socket is open, but nothing reads from it.
    Failed { _socket: Arc<Udp> },
    /// The member was stopped. The fields are the member's last state, and its counters if it ran on this project's
    /// runtime.
    Stopped(Option<Box<State>>, Option<Counts>),
}

#[derive(Debug)]
pub struct Cluster {
    /// All members: first the leaders, then the acceptors, then the client.
    pub handles: Vec<DemoMember>,
    #[cfg_attr(test, allow(dead_code, reason = "`tests/library` uses it"))]
    pub identity: Arc<ClusterIdentity>,
    #[cfg_attr(test, allow(dead_code, reason = "`tests/library` uses it"))]
    pub keys: Arc<Keyring>,
    pub(super) impairments: Arc<AdversaryCounts>,
    pub started: Instant,
    finished: Receiver<()>,
}

impl Cluster {
    pub fn start(config: &Config) -> Result<Self, ClusterError> {
        if config.runtime == Runtime::Spawn && config.adversarial {
            return Err(ClusterError::AdversarialSpawn);
        }
        let count = usize::from(config.leaders) + usize::from(config.acceptors) + 1;
        let local = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let keys = Arc::new(Keyring::new(Keys::only(Key::new(draw_secret()?, Access::Member))));
        let bind = |number: usize| {
            // The last one is the client.
            let role = (number + 1 < count).then(|| number.to_string());
            Ok(Arc::new(Udp::bind(local)?.with_keys(&keys, role)))
        };
        let sockets: Vec<Arc<Udp>> = (0..count).map(bind).collect::<io::Result<_>>()?;
        let cluster = Arc::new(identity(config)?);
        let ids: Vec<Id> = match config.runtime {
            // Stateright binds each actor to the address that is encoded in its id.
            Runtime::Spawn => sockets.iter().map(|socket| socket.id()).collect(),
            Runtime::Pump => cluster.roles().filter_map(|(party, ..)| party.id()).collect(),
        };
        let parties = || cluster.roles().map(|(party, ..)| party);
        for socket in &sockets {
            let places = parties().zip(&sockets).map(|(party, at)| (party, at.address()));
            places.for_each(|(party, at)| socket.addresses().place(party, at));
        }
        let setup = Arc::new(setup(config, ids)?);
        let (tell, finished) = crossbeam_channel::bounded(1);
        let impairments = Arc::new(AdversaryCounts::default());
        let started = Instant::now();
        let members = Plan { config, setup }.members(tell)?;
        let mut handles = Vec::new();
        let mut spawned = Vec::new();
        let parties = parties().chain([Party::Client]).collect::<Vec<_>>();
        for (((number, member), party), socket) in (0..).zip(members).zip(parties).zip(sockets) {
            let me = Me::new(party, Arc::clone(&cluster));
            let (name, address) = (member.name, socket.address());
            let leaves_word = config.runtime == Runtime::Spawn;
            let probe = Probe::new(member.node, Arc::clone(&member.view), leaves_word);
            let how = match config.runtime {
                _ if member.failed => How::Failed { _socket: socket },
                Runtime::Spawn => {
                    spawned.push((socket.id(), probe));
                    How::Spawned
                }
                Runtime::Pump => {
                    let seed = config.seed.wrapping_add(number);
                    let journal = MemoryJournal::default();
                    let (own, environment) = (Arc::clone(&socket), Environment::system());
                    let role = Prepared::new(me, probe, journal, &environment);
                    How::Pumped(if config.adversarial {
                        let source = Adversary::new(own, seed, Arc::clone(&impairments));
                        run(role, socket, Arc::new(source), None, environment)?
                    } else {
                        run(role, socket, own, None, environment)?
                    })
                }
            };
            handles.push(DemoMember { name, address, view: member.view, how });
        }
        spawned.into_iter().try_for_each(|(id, probe)| spawn(id, probe))?;
        Ok(Cluster { handles, identity: cluster, keys, impairments, started, finished })
    }

    pub fn leaders(&self) -> impl Iterator<Item = &DemoMember> {
        self.handles.iter().filter(|handle| handle.name.starts_with('L'))
    }

    pub fn answered(&self) -> u64 {
        self.handles.iter().filter_map(|h| Some(h.view.client()?.answered)).sum()
    }

    /// Waits until all commands are answered, and calls `progress` with the number of answers from time to time.
    /// Returns false if no answer has come for the time `patience`.
    pub fn wait_until_answered(&self, patience: Duration, progress: impl Fn(u64)) -> bool {
        let (mut answered, mut since) = (0, Instant::now());
        loop {
            if self.finished.recv_timeout(Duration::from_millis(50)).is_ok() {
                progress(self.answered());
                return true;
            }
            let now = self.answered();
            progress(now);
            if now > answered {
                (answered, since) = (now, Instant::now());
            } else if since.elapsed() >= patience {
                return false;
            }
        }
    }

    /// Waits until all leaders know the same number of chosen instances, for at most `patience`.
    pub fn wait_until_caught_up(&self, patience: Duration) -> bool {
        let start = Instant::now();
        loop {
            let mut decided = self.leaders().map(|leader| leader.view.decided());
            let first = decided.next();
            if decided.all(|other| Some(other) == first) {
                return true;
            }
            if start.elapsed() >= patience {
                return false;
            }
            thread::sleep(Duration::from_millis(1));
        }
    }

    /// Stops one member for good, as if its machine had failed. Does nothing if the member is not running.
    #[cfg_attr(test, allow(dead_code, reason = "`tests/library` uses it"))]
    pub fn kill(&mut self, name: &str) {
        if let Some(handle) = self.handles.iter_mut().find(|handle| handle.name == name) {
            handle.stop(Duration::from_secs(1));
        }
    }

    pub fn stop(&mut self) {
        self.handles.iter().for_each(|handle| handle.view.retire());
        self.handles.iter_mut().for_each(|handle| handle.stop(Duration::from_secs(1)));
    }

    /// The sum of all members' counters. `None` on Stateright's runtime, which has no counters.
    pub fn counts(&self) -> Option<Counts> {
        let counted: Vec<Counts> = self.handles.iter().filter_map(DemoMember::counts).collect();
        (!counted.is_empty()).then(|| counted.into_iter().sum())
    }
}

/// A dropped member ignores all further input. There is no other way to stop a member on Stateright's runtime.
impl Drop for DemoMember {
    fn drop(&mut self) {
        self.view.retire();
    }
}

impl DemoMember {
    /// The member's counters. `None` on Stateright's runtime, and for a failed member.
    pub fn counts(&self) -> Option<Counts> {
        match &self.how {
            How::Pumped(running) => Some(running.counters().read()),
            How::Stopped(_, counts) => *counts,
            How::Spawned | How::Failed { .. } => None,
        }
    }

    /// The member's last state. `None` if the member was not stopped.
    pub fn last_state(&self) -> Option<&State> {
        match &self.how {
            How::Stopped(state, _) => state.as_deref(),
            _ => None,
        }
    }

    pub fn has_failed(&self) -> bool {
        matches!(self.how, How::Failed { .. })
    }

    fn stop(&mut self, patience: Duration) {
        self.view.retire();
        match std::mem::replace(&mut self.how, How::Spawned) {
            How::Pumped(running) => {
                let counters: Arc<Counters> = running.counters();
                let state = running.stop().and_then(|ended| ended.state);
                self.how = How::Stopped(state.map(Box::new), Some(counters.read()));
            }
            How::Spawned => {
                self.wait_until_retired(patience);
                self.how = How::Stopped(self.view.take_last().map(Box::new), None);
            }
            other => self.how = other,
        }
    }

    /// Waits until a member on Stateright's runtime has stored its last state. A member stores its last state at its
    /// next step, and only leaders are sure to have a next step.
    fn wait_until_retired(&self, patience: Duration) {
        let start = Instant::now();
        let leader = self.name.starts_with('L');
        while leader && !self.view.has_retired() && start.elapsed() < patience {
            thread::sleep(Duration::from_millis(1));
        }
    }
}

fn identity(config: &Config) -> io::Result<ClusterIdentity> {
    let Config { leaders, acceptors, .. } = *config;
    let member = |name: String, leader| Founder { name, leader, acceptor: !leader };
    let leaders = (0..leaders).map(|leader| member(LeaderId(leader).to_string(), true));
    let acceptors = (0..acceptors).map(|acceptor| member(AcceptorId(acceptor).to_string(), false));
    Ok(ClusterIdentity {
        id: ClusterId::draw()?,
        name: "demo".to_owned(),
        machine: "none".to_owned(),
        lease: Limits::default().lease,
        reply_bytes: Limits::default().reply_bytes,
        quorums: config.quorums.sizes(config.acceptors.into()),
        begins: None,
        members: leaders.chain(acceptors).collect(),
    })
}

fn setup(config: &Config, ids: Vec<Id>) -> Result<Setup, MembersError> {
    let mut ids = ids.into_iter();
    let leaders: Vec<Id> = ids.by_ref().take(config.leaders.into()).collect();
    let acceptors: Vec<Id> = ids.take(config.acceptors.into()).collect();
    let members = Members::new(leaders, acceptors, config.quorums.clone())?;
    let limits = match config.runtime {
        Runtime::Pump => Limits::default(),
        // Stateright sends each message as one datagram, from a plain socket. Half is left for what a page does not
        // count.
        Runtime::Spawn => {
            Limits { page: PLAIN_DATAGRAM / 2, run: PLAIN_DATAGRAM / 2, ..Limits::default() }
        }
    };
    Ok(Setup::new(members, limits))
}

/// A member before its start.
struct Planned {
    name: String,
    node: Node,
    view: Arc<Observed>,
    failed: bool,
}

struct Plan<'a> {
    config: &'a Config,
    setup: Arc<Setup>,
}

impl Plan<'_> {
    fn members(&self, finished: Sender<()>) -> Result<Vec<Planned>, CreationError> {
        let Config { leaders, acceptors, failed, commands, .. } = *self.config;
        let plan = |name: String, role, view, failed| {
            let node = Node::new(role, Saving::Nothing, self.config.timing.clone());
            Planned { name, node, view: Arc::new(view), failed }
        };
        let leader = |me| {
            let (start, asks) = (Start::Campaign, AcceptorSet::all(acceptors.into()));
            let setup = Arc::clone(&self.setup);
            let role = Role::Leader(Leader {
                me,
                start,
                asks,
                backlog: Vec::new(),
                machine: AnyStateMachine::default(),
                setup,
            });
            plan(me.to_string(), role, Observed::default(), false)
        };
        let acceptor = |me: AcceptorId| {
            let role = Role::Acceptor(Acceptor { me, setup: Arc::clone(&self.setup) });
            plan(
                me.to_string(),
                role,
                Observed::default(),
                me.0 >= acceptors.saturating_sub(failed),
            )
        };
        // The plain sockets of other systems have buffers for a few dozen requests, and retries would crowd out the
        // votes.
        let is_narrow = self.config.runtime == Runtime::Spawn && !cfg!(target_os = "linux");
        let window = if is_narrow { 16 } else { self.setup.limits.client_window };
        let first = LeaderId(leaders.saturating_sub(1).min(1));
        let client = Client::new(0, first, commands, window, Arc::clone(&self.setup));
        let view = Observed::of_client(commands, finished)?;
        let name = ClientId::original(0).to_string();
        let client = plan(name, Role::Client(client), view, false);
        let leaders = (0..leaders).map(LeaderId).map(leader);
        Ok(leaders.chain((0..acceptors).map(AcceptorId).map(acceptor)).chain([client]).collect())
    }
}

/// The longest latency that can be measured: one hour, in microseconds.
const LONGEST_LATENCY: u64 = 3_600_000_000;

/// What is observed about a running member.
#[derive(Debug, Default)]
pub struct Observed {
    /// The number of instances that a leader knows to be chosen.
    decided: AtomicU64,
    primary: AtomicBool,
    client: Option<Mutex<ClientView>>,
    /// Whether the member must ignore all further input.
    retired: AtomicBool,
    /// The member's state when it retired. Only members on Stateright's runtime store this state.
    last: Mutex<Option<State>>,
}

#[derive(Debug)]
pub struct ClientView {
    /// The time at which each unanswered request was first sent, by sequence number.
    sent: HashMap<u64, Instant>,
    /// The time from the first sending of a request to its answer, in microseconds.
    pub latency: Histogram<u64>,
    pub answered: u64,
    pub last_answer: Option<Instant>,
    commands: u64,
    /// The channel that gets a message once all requests are answered.
    finished: Sender<()>,
}

impl Observed {
    /// Creates the view of a client that sends this many commands.
    pub fn of_client(commands: u64, finished: Sender<()>) -> Result<Self, CreationError> {
        let client = ClientView {
            sent: HashMap::new(),
            latency: Histogram::new_with_bounds(1, LONGEST_LATENCY, 3)?,
            answered: 0,
            last_answer: None,
            commands,
            finished,
        };
        Ok(Observed { client: Some(Mutex::new(client)), ..Observed::default() })
    }

    pub fn decided(&self) -> u64 {
        self.decided.load(Ordering::Relaxed)
    }

    pub fn is_primary(&self) -> bool {
        self.primary.load(Ordering::Relaxed)
    }

    pub fn client(&self) -> Option<MutexGuard<'_, ClientView>> {
        Some(self.client.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Makes the member ignore all further input.
    pub fn retire(&self) {
        self.retired.store(true, Ordering::Relaxed);
    }

    pub fn has_retired(&self) -> bool {
        self.last.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    /// Takes the member's last state; `None` if the member has not stored this state yet.
    pub fn take_last(&self) -> Option<State> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    fn see(&self, state: &State) {
        if let State::Leader(leader) = state {
            let decided = leader.learner().first_unchosen().0;
            self.decided.store(decided, Ordering::Relaxed);
            let primary = matches!(leader.stance(), Stance::Primary(_));
            self.primary.store(primary, Ordering::Relaxed);
        }
    }
}

impl ClientView {
    fn see_sent(&mut self, message: &Message) {
        if let Message::Request(command) = message {
            self.sent.entry(command.id.sequence).or_insert_with(Instant::now);
        }
    }

    fn see_received(&mut self, message: &Message) {
        let Message::Reply { id, .. } = message else { return };
        let Some(sent) = self.sent.remove(&id.sequence) else { return };
        let now = Instant::now();
        self.latency.saturating_record(now.duration_since(sent).as_micros() as u64);
        self.last_answer = Some(now);
        self.answered += 1;
        if self.answered == self.commands {
            // The channel has room for this one message. Sending fails only if nobody waits for the message any more.
            let _ = self.finished.try_send(());
        }
    }
}

/// A node that is observed, on either of the two runtimes.
#[derive(Clone, Debug)]
struct Probe {
    node: Node,
    view: Arc<Observed>,
    /// Whether the node stores a copy of its state when it retires. Only Stateright's runtime needs this copy, because
    /// this project's runtime returns the state of a stopped node.
    leaves_word: bool,
}

impl Probe {
    fn new(node: Node, view: Arc<Observed>, leaves_word: bool) -> Self {
        Probe { node, view, leaves_word }
    }

    fn watch(
        &self,
        state: &mut Cow<State>,
        out: &mut Out<Self>,
        step: impl FnOnce(&mut Cow<State>, &mut Out<Node>),
    ) {
        if self.view.retired.load(Ordering::Relaxed) {
            if self.leaves_word {
                let mut last = self.view.last.lock().unwrap_or_else(PoisonError::into_inner);
                last.get_or_insert_with(|| State::clone(state));
            }
            return;
        }
        let mut own = Out::new();
        step(state, &mut own);
        self.look(state, &own);
        out.append(&mut own);
    }

    fn look(&self, state: &State, out: &Out<Node>) {
        self.view.see(state);
        if let Some(mut client) = self.view.client() {
            for command in out.iter() {
                if let Command::Send(_, message) = command {
                    client.see_sent(message);
                }
            }
        }
    }
}

impl Actor for Probe {
    type Msg = Message;
    type Timer = Timer;
    type State = State;
    type Storage = Storage;
    type Random = ();

    fn on_start(&self, id: Id, storage: &Option<Storage>, out: &mut Out<Self>) -> State {
        let mut own = Out::new();
        let state = self.node.on_start(id, storage, &mut own);
        self.look(&state, &own);
        out.append(&mut own);
        state
    }

    fn on_msg(
        &self,
        _: Id,
        state: &mut Cow<State>,
        src: Id,
        message: Message,
        out: &mut Out<Self>,
    ) {
        if self.node.admits(src, &message) {
            self.on_admitted(state, src, message, out);
        }
    }

    fn on_timeout(&self, id: Id, state: &mut Cow<State>, timer: &Timer, out: &mut Out<Self>) {
        self.watch(state, out, |state, out| self.node.on_timeout(id, state, timer, out));
    }

    fn name(&self) -> String {
        self.node.name()
    }
}

impl HostedActor for Probe {
    fn set_budget(&mut self, budget: Arc<dyn Budget>) {
        self.node.set_budget(budget);
    }

    fn admits(&self, src: Id, message: &Message) -> bool {
        self.node.admits(src, message)
    }

    fn on_admitted(&self, state: &mut Cow<State>, src: Id, message: Message, out: &mut Out<Self>) {
        if let Some(mut client) = self.view.client() {
            client.see_received(&message);
        }
        self.watch(state, out, |state, out| self.node.on_admitted(state, src, message, out));
    }

    fn on_requests(
        &self,
        state: &mut Cow<State>,
        src: Id,
        commands: &[CommandRef<'_>],
        out: &mut Out<Self>,
    ) {
        self.watch(state, out, |state, out| self.node.on_requests(state, src, commands, out));
    }
}
