//! Systems to check: small clusters of the real actors, with bounds on what may happen.

use std::fmt;
use std::sync::Arc;

use serde::Serialize;
use stateright::actor::{Id, model_timeout};
use synod_base::text::counted;
use synod_checker::engine::universe::{DiskModel, Faults, Universe};
use synod_machine::Machine;
use synod_machine::kv::KvCommand;
use synod_paxos::Ballot;
use synod_paxos::budget::NoBudget;
use synod_paxos::{
    Acceptor, AcceptorId, AnyStateMachine, Client, ClientId, Command, DiskId, Instance, Leader,
    LeaderId, Limits, Members, MembersError, Node, Participant, Quorums, Reductions, RequestId,
    Role, Roster, Rulebook, Saving, Script, Session, Setup, Start, Switch, Term, Timer, Timing,
};

use super::application::{Kept, piece};
use super::error::CheckError;
use super::facts::Place;
use super::facts::Topic;
use super::journal::append;
use super::properties::{Kind, PROPERTIES, Property};

#[derive(Clone, Copy, Debug)]
pub struct LeaderBounds {
    /// The leader's behaviour at the start: it either campaigns at once or follows.
    pub start: Start,
    /// The acceptors that the leader asks, counted from 1.
    pub asks: &'static [u8],
    /// The number of commands that the leader itself submits.
    pub commands: u64,
    /// The times of the ticks that the leader submits after its own commands.
    pub ticks: &'static [u64],
    /// Those timers of the leader that may fire, at any time and any number of times. With [`Timer::Apply`], the leader
    /// applies each command in a step of its own.
    pub timers: &'static [Timer],
    /// True if the leader sends proposals for consecutive instances in one message. If the leader sends each proposal
    /// as a separate message, the checker explores more orders of events.
    pub joins: bool,
    /// The large command whose pieces are the leader's own commands, if they are pieces.
    pub pieces_of: Option<&'static [u8]>,
    /// The leaders to which it hands over by name, instead of to all.
    pub successors: &'static [LeaderId],
    /// True if the leader first submits a takeover, with the term of its first round.
    pub takes_over: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct ClientBounds {
    pub first: LeaderId,
    pub commands: u64,
    /// The payloads of the client's commands, in order. If the list of payloads is too short, the payload of a command
    /// is the command's number as text.
    pub payloads: &'static [&'static [u8]],
    /// The maximum number of commands that the client may have unanswered at the same time.
    pub at_once: u64,
    /// Those timers of the client that may fire, at any time and any number of times. Depending on the timer, the
    /// client asks the next leader, gives up a request, or gives up its lease until its next command.
    pub timers: &'static [Timer],
    /// True if the client has a lease from the start. A client without a lease must first open a session.
    pub is_original: bool,
    /// The requests that the client resumes, each as a client number and a sequence number. The client acts as if it
    /// had sent the resumed requests before a restart.
    pub resumes: &'static [(u128, u64)],
    /// The number of reads after the commands. Each read waits for the timer `Idle`.
    pub reads: usize,
    /// True if the leader that the client asks answers the reads from its own state.
    pub reads_locally: bool,
    /// The leader on whose first term the commands are conditional.
    pub works_for: Option<LeaderId>,
}

/// The bounds of a system. The checker reaches every state within these bounds, and makes no claim beyond them.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub leaders: &'static [LeaderBounds],
    pub acceptors: u8,
    pub quorums: &'static Quorums,
    /// The state machine before the first command, or `None` for the ledger, and for the store if a client reads.
    pub machine: Option<&'static AnyStateMachine>,
    /// Takes the place of `machine`.
    pub tally: Option<Kept>,
    /// The number of instances in which commands can be chosen.
    pub instances: u64,
    /// The maximum number of instances in which a primary may have undecided proposals.
    pub window: u64,
    /// The maximum number of commands that may wait until the primary can propose them.
    pub waiting: usize,
    /// The maximum number of requests of one client that leaders accept at the same time.
    pub client_window: u64,
    /// The number of instances for which leaders remember a client.
    pub lease: u64,
    /// The maximum size of all remembered replies, in bytes.
    pub reply_bytes: u64,
    /// The number of bytes of new decrees after which leaders make a snapshot. If the limit is 1 byte, leaders make a
    /// snapshot after each decree.
    pub snapshot: u64,
    pub rounds: u32,
    /// What the system leaves out of a member's settings.
    pub reductions: Reductions,
    /// The number of resend timeouts without progress after which a leader steps down.
    pub patience: u32,
    /// The size at which a page of votes or decrees is complete, in bytes. If the size is 1 byte, each vote or decree
    /// has its own page.
    pub page: usize,
    /// The maximum number of pages that may be requested at the same time.
    pub pages: u32,
    /// The size at which an answer to a member that catches up is complete, in bytes. If there is such a size, a leader
    /// may also send the next answer before it is asked.
    pub answer: Option<usize>,
    /// The maximum number of polls for reads under one ballot. Each copy of a read starts one.
    pub polls: u64,
    /// The maximum number of reads that wait at a primary, copies included.
    pub waiting_reads: usize,
    pub clients: &'static [ClientBounds],
    pub crashes: Crashes,
    /// `None` if all leaders and acceptors are members for ever.
    pub epochs: Option<Epochs>,
}

#[derive(Clone, Copy, Debug)]
pub struct Epochs {
    /// The number of leaders that are founders, and below of acceptors. All others join with new disks.
    pub leaders: usize,
    pub acceptors: usize,
    pub closes: &'static [Close],
}

/// A Close that leaders submit by themselves. Leaders and acceptors are counted from 1.
#[derive(Clone, Copy, Debug)]
pub struct Close {
    pub by: &'static [u16],
    /// The number of a leader's own commands that it submits before.
    pub after: usize,
    /// The number of the epoch that follows.
    pub number: u32,
    pub leaders: &'static [u16],
    pub acceptors: &'static [u16],
    /// The acceptors whose places get another disk than the one that runs in the system.
    pub lost: &'static [u16],
    /// The leaders that only follow.
    pub learners: &'static [u16],
}

/// Which actors may crash and recover, and how many times.
///
/// Stock Stateright cannot limit the number of crashes. In stock Stateright, only one actor at a time may be down, but
/// actors may crash any number of times.
#[derive(Clone, Copy, Debug)]
pub struct Crashes {
    pub who: &'static [&'static str],
    /// The maximum number of crashes of all actors together.
    pub total: u8,
}

impl Crashes {
    pub const NONE: Crashes = Crashes { who: &[], total: 0 };
}

/// The effort of visiting all states of a system on two processor cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effort {
    /// The check of this system takes seconds, so a plain `synod check` includes it.
    Seconds,
    /// The check of this system takes minutes, so only `synod check --all` includes it.
    Minutes,
    /// Nobody knows how long a complete check would take, so only random walks explore the system.
    Never,
}

/// A property that is left out for a system, because the property has nothing to judge there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct LeftOut {
    pub property: &'static str,
    pub why: &'static str,
}

#[derive(Debug)]
pub struct System {
    pub name: &'static str,
    pub about: &'static str,
    pub bounds: Bounds,
    /// The names of the properties to check in addition to all properties of kind `Always`.
    pub also: &'static [&'static str],
    /// The properties that have nothing to judge in this system, with the reasons. The check fails if a property that
    /// is not in this list has nothing to judge.
    pub left_out: &'static [LeftOut],
    /// The number of the system's reachable states. A check fails if it finds a different number of reachable states.
    pub states: u128,
    pub effort: Effort,
    /// The number of the system's states in stock Stateright, or `None` if stock Stateright cannot visit all states.
    pub stock: Option<u64>,
}

impl System {
    pub fn properties(&self) -> impl Iterator<Item = &'static Property> + use<> {
        let (also, has_snapshots) = (self.also, self.bounds.snapshot < u64::MAX);
        let has_epochs = self.bounds.epochs.is_some();
        let concerns = move |p: &Property| {
            (has_snapshots || !p.topics.contains(&Topic::Snapshots))
                && (has_epochs || !p.topics.contains(&Topic::Epochs))
                && !p.topics.iter().any(|it| {
                    matches!(
                        it,
                        Topic::Campaigns
                            | Topic::OwnReads
                            | Topic::Machine
                            | Topic::Shown
                            | Topic::Terms
                    )
                })
        };
        let held =
            move |p: &&Property| p.kind == Kind::Always && concerns(p) || also.contains(&p.name);
        PROPERTIES.iter().filter(held)
    }

    /// Creates the actors of the system, which use the given model of the disk. The actors follow the rules of
    /// [`synod_paxos::Paxos`] or of a mutant. The function also returns the members of the cluster.
    pub fn universe<R: Rulebook>(
        &self,
        rulebook: &R,
        machine: DiskModel,
    ) -> Result<(Universe<Node<R>>, Members), CheckError> {
        let (nodes, members) = self.bounds.nodes(rulebook, Saving::Changes)?;
        let faults = self.bounds.faults(machine);
        Ok((Universe::with_journals(nodes, faults, Some(append))?, members))
    }
}

impl ClientBounds {
    fn client(&self, number: u128, setup: &Arc<Setup>) -> Client {
        let ClientBounds {
            first,
            commands,
            payloads,
            at_once,
            timers,
            is_original,
            resumes,
            reads,
            reads_locally,
            works_for,
        } = *self;
        let reads =
            vec![KvCommand::Get { key: Vec::new() }.encode().unwrap_or_default().into(); reads];
        let payloads = payloads.iter().map(|payload| Arc::from(*payload)).collect();
        let leaders = setup.members.leaders().len();
        let closed = Session::new(number, first, leaders, at_once);
        let resumes = resumes.iter().map(|(number, sequence)| RequestId {
            client: ClientId::original(*number),
            sequence: *sequence,
        });
        let rests = timers.contains(&Timer::Idle);
        Client {
            session: if is_original { closed.open_from_the_start() } else { closed },
            script: Script {
                commands,
                payloads,
                rests,
                resumes: resumes.collect(),
                reads,
                reads_locally,
                term: works_for.map(first_term),
            },
            setup: Arc::clone(setup),
        }
    }
}

impl Bounds {
    pub fn faults(&self, machine: DiskModel) -> Faults {
        let Crashes { who, total } = self.crashes;
        let actors = self.leaders.len() + usize::from(self.acceptors) + self.clients.len();
        let may_crash = |i: usize| who.contains(&self.name(Id::from(i)).as_str());
        let crashes = (0..actors).map(|i| if may_crash(i) { total } else { 0 }).collect();
        Faults { crashes, total, machine, at_once: false }
    }

    pub(super) fn reads(&self) -> usize {
        self.clients.iter().map(|client| client.reads).sum()
    }

    /// The actor ids of the founding leaders and acceptors.
    fn founders(&self) -> [std::ops::Range<usize>; 2] {
        let all = self.leaders.len();
        let (leaders, acceptors) =
            self.epochs.map_or((all, self.acceptors.into()), |it| (it.leaders, it.acceptors));
        [0..leaders, all..all + acceptors]
    }

    fn disk(&self, actor: usize) -> DiskId {
        let is_founder = self.founders().iter().any(|ids| ids.contains(&actor));
        if is_founder { DiskId::FOUNDER } else { DiskId(actor as u128) }
    }

    /// The commands of a leader with its Closes.
    fn backlog(&self, leader: u16, bounds: &LeaderBounds) -> Vec<Command> {
        let mut commands = own_commands(leader, bounds);
        let seats = |numbers: &[u16], first: usize, lost: &[u16]| {
            let seat = |number: &u16| {
                let actor = first + usize::from(number - 1);
                let disk = if lost.contains(number) { DiskId(u128::MAX) } else { self.disk(actor) };
                Participant { place: number - 1, id: actor.into(), disk }
            };
            numbers.iter().map(seat).collect()
        };
        let closes = (0..).zip(self.epochs.iter().flat_map(|epochs| epochs.closes));
        for (sequence, close) in closes.filter(|(_, close)| close.by.contains(&(leader + 1))) {
            let (leaders, acceptors) = (
                seats(close.leaders, 0, &[]),
                seats(close.acceptors, self.leaders.len(), close.lost),
            );
            let roster = Roster {
                number: close.number,
                leaders,
                acceptors,
                quorums: Quorums::Majority,
                learners: close.learners.iter().map(|number| LeaderId(number - 1)).collect(),
                details: Vec::new(),
            };
            let mut command = Command::close(&roster.encode(), Instance(0));
            command.id.sequence = sequence;
            commands.insert(close.after, command);
        }
        commands
    }

    fn setup(&self) -> Result<Setup, MembersError> {
        let [leaders, acceptors] = self.founders().map(|ids| ids.map(Id::from).collect());
        let members = Members::new(leaders, acceptors, self.quorums.clone())?;
        let Bounds { rounds, instances, window, waiting, client_window, .. } = *self;
        let Bounds { lease, reply_bytes, snapshot, page, pages, .. } = *self;
        let (backoff, missed, patience) = (0, 1, self.patience);
        let limits = Limits {
            rounds,
            instances,
            window,
            waiting,
            client_window,
            lease,
            reply_bytes,
            snapshot,
            page,
            pages,
            backoff,
            missed,
            patience,
            resend: self.answer.unwrap_or(Limits::default().resend),
            ..Limits::default()
        };
        Ok(Setup {
            reductions: self.reductions,
            may_be_member: |_| true,
            polls: self.polls,
            sends_ahead: self.answer.is_some(),
            reads: self.waiting_reads,
            ..Setup::new(members, limits)
        })
    }

    pub fn nodes<R: Rulebook>(
        &self,
        rulebook: &R,
        saving: Saving,
    ) -> Result<(Vec<Node<R>>, Members), MembersError> {
        let setup = Arc::new(self.setup()?);
        let usual = if self.reads() > 0 { Machine::Kv } else { Machine::Ledger };
        let machine = self
            .tally
            .map(Kept::machine)
            .or(self.machine.cloned())
            .unwrap_or_else(|| usual.start());
        let node = |role, timers: &[Timer]| {
            let mut node = Node::with_rulebook(role, saving, timing(timers), rulebook.clone());
            if timers.contains(&Timer::Apply) {
                node.set_budget(Arc::new(NoBudget));
            }
            node
        };
        let leaders = (0..).zip(self.leaders).map(|(i, bounds)| {
            let run = if bounds.joins { usize::MAX } else { 0 };
            let limits = Limits { run, ..setup.limits.clone() };
            let leader = Leader {
                me: LeaderId(i),
                start: bounds.start,
                asks: bounds.asks.iter().map(|a| AcceptorId(a - 1)).collect(),
                backlog: self.backlog(i, bounds),
                machine: machine.clone(),
                setup: Arc::new(Setup {
                    limits,
                    block: setup.block.min(run),
                    disk: self.disk(i.into()),
                    successors: bounds.successors,
                    ..Setup::clone(&setup)
                }),
            };
            let gathers = self.reductions.keeps(Switch::Batching).then_some(Timer::Propose);
            node(Role::Leader(leader), &[bounds.timers, gathers.as_slice()].concat())
        });
        let acceptors = (0..self.acceptors).map(AcceptorId).map(|me| {
            let disk = self.disk(self.leaders.len() + usize::from(me.0));
            node(
                Role::Acceptor(Acceptor {
                    me,
                    setup: Arc::new(Setup { disk, ..Setup::clone(&setup) }),
                }),
                &[],
            )
        });
        let clients = (0..)
            .zip(self.clients)
            .map(|(i, bounds)| node(Role::Client(bounds.client(i, &setup)), bounds.timers));
        let nodes = leaders.chain(acceptors).chain(clients).collect();
        Ok((nodes, setup.members.clone()))
    }

    /// Returns all places at which something can be proposed, where a place is a ballot of a leader together with an
    /// instance.
    pub fn places(&self) -> Vec<Place> {
        let leaders = (0..self.leaders.len() as u16).map(LeaderId);
        let rounds = 1..=self.rounds;
        let ballots =
            rounds.flat_map(|round| leaders.clone().map(move |leader| Ballot { round, leader }));
        let instances = (0..self.instances).map(Instance);
        ballots
            .flat_map(|ballot| instances.clone().map(move |instance| (ballot, instance)))
            .collect()
    }

    /// The name of an actor, such as `L1`, `A2` or `C1`.
    pub fn name(&self, id: Id) -> String {
        let (index, leaders) = (usize::from(id), self.leaders.len());
        let acceptors = leaders + usize::from(self.acceptors);
        if index < leaders {
            LeaderId(index as u16).to_string()
        } else if index < acceptors {
            AcceptorId((index - leaders) as u8).to_string()
        } else {
            ClientId::original((index - acceptors) as u128).to_string()
        }
    }
}

/// The commands that a leader itself submits. The client numbers of these commands start at 100, above the numbers of
/// all clients in the system.
fn own_commands(leader: u16, bounds: &LeaderBounds) -> Vec<Command> {
    let command = |sequence: u64| Command {
        id: RequestId { client: ClientId::original(100 + u128::from(leader)), sequence },
        acknowledged: 0,
        payload: match bounds.pieces_of {
            Some(whole) => piece(whole, sequence),
            None => sequence.to_string().into_bytes().into(),
        },
    };
    let ticks = bounds.ticks.iter().map(|time| Command::tick(*time, Instance(*time)));
    let takeover =
        bounds.takes_over.then(|| Command::takeover(first_term(LeaderId(leader)), Instance(0)));
    takeover.into_iter().chain((0..bounds.commands).map(command)).chain(ticks).collect()
}

fn first_term(leader: LeaderId) -> Term {
    Term::new(0, Ballot { round: 1, leader })
}

fn timing(timers: &[Timer]) -> Timing {
    let fires = |timer| timers.contains(&timer).then(model_timeout);
    Timing {
        election: fires(Timer::Election),
        heartbeat: fires(Timer::Heartbeat),
        handover: fires(Timer::Handover),
        propose: fires(Timer::Propose),
        resend: fires(Timer::Resend),
        retry: fires(Timer::Retry),
        give_up: fires(Timer::GiveUp),
        idle: fires(Timer::Idle),
        snapshot: fires(Timer::Snapshot),
    }
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let own: u64 = self.leaders.iter().map(|leader| leader.commands).sum();
        let asked: u64 = self.clients.iter().map(|client| client.commands).sum();
        let mut parts = vec![
            counted(self.leaders.len() as u64, "leader"),
            counted(u64::from(self.acceptors), "acceptor"),
            counted(self.instances, "instance"),
            counted(u64::from(self.rounds), "round"),
            counted(own + asked, "command"),
        ];
        if !self.clients.is_empty() {
            parts.push(counted(self.clients.len() as u64, "client"));
        }
        if self.reads() > 0 {
            parts.push(format!(
                "{}, {} a ballot",
                counted(self.reads() as u64, "read"),
                counted(self.polls, "poll")
            ));
        }
        parts.extend(self.epochs.map(|epochs| counted(epochs.closes.len() as u64, "Close")));
        match self.quorums {
            Quorums::Majority => {}
            Quorums::Sizes { phase1, phase2 } => {
                parts.push(format!("quorums of {phase1} and {phase2}"));
            }
            Quorums::Sets { .. } => parts.push("quorums by name".to_owned()),
        }
        if self.window < self.instances {
            parts.push(format!("window of {}", self.window));
        }
        parts
            .extend(self.answer.map(|size| format!("answers of {}", counted(size as u64, "byte"))));
        if self.waiting < usize::MAX {
            parts.push(format!("{} waiting", self.waiting));
        }
        if self.client_window < u64::MAX {
            parts.push(format!("{} of a client unanswered", self.client_window));
        }
        if self.lease < self.instances {
            parts.push(format!("lease of {}", self.lease));
        }
        if self.snapshot < u64::MAX {
            parts.push("snapshots".to_owned());
        }
        if self.reply_bytes < u64::MAX {
            parts.push(format!("{} of replies", counted(self.reply_bytes, "byte")));
        }
        let Crashes { who, total } = self.crashes;
        if total > 0 {
            let times = if total == 1 { "once".to_owned() } else { format!("{total} times") };
            parts.push(format!("{} may crash, {times} in all", who.join(" or ")));
        }
        f.write_str(&parts.join(", "))
    }
}
