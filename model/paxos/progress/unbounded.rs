//! Runs the leaders and acceptors of a system beyond its bounds, from the states that the system has reached.
//!
//! They get what a member has: any number of rounds, instances and reads, all acceptors, and all timers. They keep the
//! system's small windows, pages and leases, and its reductions.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;
use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use indexmap::IndexSet;
use rustc_hash::FxBuildHasher;
use stateright::actor::{Actor, Command as Effect, Id, Out, model_timeout};
use synod_paxos::limits::MOST_READS;
use synod_paxos::{
    Acceptor, AcceptorSet, Leader, Limits, Members, Message, Node, Role, Rulebook, Rules, Saving,
    Setup, Start, State, Storage, Timer, Timing, leader,
};

use super::calm::Memo;

/// The timers that run out by themselves at a member. The others stand for an operator, or for a link with room.
const TIMERS: [Timer; 6] = [
    Timer::Election,
    Timer::Heartbeat,
    Timer::Resend,
    Timer::Propose,
    Timer::Apply,
    Timer::Snapshot,
];

/// The id of a client that no system has.
pub(super) const CLIENT: usize = 1000;

/// The number of that client, which is above those of all systems.
pub(super) const CLIENT_NUMBER: u128 = 1000;

/// The leaders and acceptors of a system, without its bounds.
#[derive(Debug)]
pub struct Unbounded {
    nodes: Vec<Node<Arc<Rules>>>,
    /// For each actor, the timers that never fire in the system. The system does not track them, so they count as set.
    untracked: Vec<Vec<Timer>>,
    /// Numbers the actors' states.
    states: Mutex<IndexSet<ActorState, FxBuildHasher>>,
    pub(super) memo: Mutex<Memo>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ActorState {
    actor: usize,
    state: State,
    timers: BTreeSet<Timer>,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Unbounded {
    /// A leader steps down after `patience` resend timeouts without progress.
    pub fn new<R: Rulebook>(bounded: &[Node<R>], patience: u32) -> Arc<Self> {
        let acceptors = bounded.iter().filter(|node| matches!(node.role(), Role::Acceptor(_)));
        let asks = AcceptorSet::all(acceptors.count());
        let timing = Timing { snapshot: Some(model_timeout()), ..Timing::default() };
        let mut nodes = Vec::new();
        let mut untracked = Vec::new();
        for node in bounded {
            let role = match node.role() {
                Role::Leader(leader) => Role::Leader(Leader {
                    start: Start::Follow,
                    asks,
                    backlog: Vec::new(),
                    setup: without_bounds(&leader.setup, patience),
                    ..leader.clone()
                }),
                Role::Acceptor(Acceptor { me, setup }) => {
                    Role::Acceptor(Acceptor { me: *me, setup: without_bounds(setup, patience) })
                }
                // Clients come last, so the others keep their ids.
                Role::Client(_) => break,
            };
            let rules = Arc::new(*node.rules());
            nodes.push(Node::with_rulebook(role, Saving::Nothing, timing.clone(), rules));
            let is_untracked = |timer: &Timer| node.timing().of(*timer).is_none();
            untracked.push(TIMERS.into_iter().filter(is_untracked).collect());
        }
        Arc::new(Unbounded { nodes, untracked, states: Mutex::default(), memo: Mutex::default() })
    }

    /// Takes over an actor of the system. One that is down starts from its storage. Returns `None` for a client.
    pub fn take_over(
        self: &Arc<Self>,
        actor: usize,
        state: Option<&State>,
        storage: Option<&Storage>,
        timers: &[Timer],
    ) -> Option<Local> {
        let node = self.nodes.get(actor)?;
        let is_acceptor = matches!(node.role(), Role::Acceptor(_));
        let rank =
            is_acceptor.then(|| FxBuildHasher.hash_one((state.map(State::durable), storage)));
        let mut started = Out::new();
        let state = match state {
            Some(state) => node.take_over(state.clone()),
            None => node.on_start(actor.into(), &storage.cloned(), &mut started),
        };
        let set = timers.iter().chain(self.untracked.get(actor)?).copied();
        let timers = set.filter(|timer| TIMERS.contains(timer)).collect();
        let mut subject = Subject::new(self, ActorState { actor, state, timers });
        subject.perform(started);
        Some(Local { number: subject.number(), actor, rank, cluster: Arc::clone(self) })
    }

    /// Returns an actor in the state with this number.
    #[allow(clippy::indexing_slicing, reason = "the numbers come from this table")]
    pub(super) fn subject(self: &Arc<Self>, number: u32) -> Subject {
        Subject::new(self, lock(&self.states)[number as usize].clone())
    }

    pub(super) fn actors(&self) -> usize {
        self.nodes.len()
    }

    pub(super) fn leaders(&self) -> usize {
        self.nodes.iter().filter(|node| node.leader_setup().is_some()).count()
    }
}

fn without_bounds(setup: &Setup, patience: u32) -> Arc<Setup> {
    let Limits { rounds, instances, .. } = Limits::default();
    Arc::new(Setup {
        limits: Limits { rounds, instances, patience, ..setup.limits.clone() },
        polls: u64::MAX,
        reads: MOST_READS,
        ..setup.clone()
    })
}

/// The state of one actor with its timers, as a fact.
#[derive(Clone)]
pub struct Local {
    actor: usize,
    pub(super) number: u32,
    /// For an acceptor, a hash of what it has saved. It does not depend on the acceptor's name.
    pub(super) rank: Option<u64>,
    pub(super) cluster: Arc<Unbounded>,
}

impl Local {
    pub(super) fn subject(&self) -> Subject {
        self.cluster.subject(self.number)
    }

    fn key(&self) -> (usize, u32, Option<u64>) {
        (self.actor, self.number, self.rank)
    }
}

impl PartialEq for Local {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Local {}

impl Ord for Local {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl PartialOrd for Local {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for Local {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.key().hash(hasher);
    }
}

impl fmt::Debug for Local {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.key().fmt(f)
    }
}

/// What an actor has done in one step.
#[derive(Debug, Default)]
pub(super) struct Reaction {
    pub(super) sent: Vec<(Id, Message)>,
    pub(super) restarts_election_timer: bool,
}

impl Reaction {
    /// Returns the messages to this actor, without their envelopes.
    pub(super) fn to(&self, addressee: Id) -> impl Iterator<Item = &Message> {
        let own = self.sent.iter().filter(move |(to, _)| *to == addressee);
        own.map(|(_, message)| message.parts().1)
    }
}

/// A running actor, on which an experiment is made.
#[derive(Clone, Debug)]
pub(super) struct Subject {
    cluster: Arc<Unbounded>,
    actor: usize,
    state: Cow<'static, State>,
    timers: BTreeSet<Timer>,
}

impl Subject {
    fn new(cluster: &Arc<Unbounded>, ActorState { actor, state, timers }: ActorState) -> Self {
        Subject { cluster: Arc::clone(cluster), actor, state: Cow::Owned(state), timers }
    }

    /// Returns the number of the state that this actor has come to.
    pub(super) fn number(self) -> u32 {
        let Subject { cluster, actor, state, timers } = self;
        let state = ActorState { actor, state: state.into_owned(), timers };
        lock(&cluster.states).insert_full(state).0 as u32
    }

    pub(super) fn id(&self) -> Id {
        self.actor.into()
    }

    #[allow(clippy::indexing_slicing, reason = "only actors with a node are taken over")]
    pub(super) fn node(&self) -> &Node<Arc<Rules>> {
        &self.cluster.nodes[self.actor]
    }

    pub(super) fn name(&self) -> String {
        self.node().name()
    }

    pub(super) fn state(&self) -> &State {
        &self.state
    }

    pub(super) fn leader(&self) -> Option<&leader::State> {
        self.state.as_leader()
    }

    /// Returns the members of a leader's epoch.
    pub(super) fn members(&self) -> Option<Members> {
        Some(self.leader()?.current_setup(self.node().leader_setup()?).members.clone())
    }

    pub(super) fn hear(&mut self, from: Id, message: Message) -> Reaction {
        let cluster = Arc::clone(&self.cluster);
        let mut out = Out::new();
        if let Some(node) = cluster.nodes.get(self.actor) {
            node.on_msg(self.id(), &mut self.state, from, message, &mut out);
        }
        self.perform(out)
    }

    /// Fires a timer if it is set. So an actor that forgets to set it fails the experiment.
    pub(super) fn fire(&mut self, timer: Timer) -> Reaction {
        let cluster = Arc::clone(&self.cluster);
        let mut out = Out::new();
        if self.timers.remove(&timer)
            && let Some(node) = cluster.nodes.get(self.actor)
        {
            node.on_timeout(self.id(), &mut self.state, &timer, &mut out);
        }
        self.perform(out)
    }

    fn perform(&mut self, out: Out<Node<Arc<Rules>>>) -> Reaction {
        let mut reaction = Reaction::default();
        for effect in out {
            match effect {
                Effect::Send(to, message) => reaction.sent.push((to, message)),
                Effect::SetTimer(timer, _) if TIMERS.contains(&timer) => {
                    self.timers.insert(timer);
                    reaction.restarts_election_timer |= timer == Timer::Election;
                }
                Effect::CancelTimer(timer) => _ = self.timers.remove(&timer),
                _ => {}
            }
        }
        reaction
    }
}
