//! A simulated member, which consists of a machine with disks and a clock, and of a process that the simulator can
//! start, stop and kill.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stateright::actor::Id;

use super::Failure;
use super::disk::Disk;
use super::environment::{Disks, Seeded, VirtualClock};
use super::keys::Holder;
use super::looks::Looks;
use super::machines::AILING;
use super::mutants::ShellFault;
use super::network::{End, Net, Place, Sent};
use super::scenario::{Machine, Time};
use super::trace::TraceLevel;
use super::watched::{ActiveRules, StepLog, Watched};
use crate::compat::HostError;
use crate::config::ClusterConfig;
use crate::env::Environment;
use crate::host::Host;
use crate::host::services::Prepared;
use crate::host::stop::Stop;
use crate::machine::kv::KvCommand;
use crate::member::{Installation, MemberError, PreparedRole, StartError};
use crate::membership::VERSION;
use crate::membership::identity::ClusterIdentity;
use crate::membership::party::{Party, RoleKind};
use crate::model::lab::chaos::verdict::{Exchange, Told};
use crate::net::pump::door::GLANCE;
use crate::net::pump::{Queue, Turn};
use crate::paxos::{
    AcceptorId, AnyStateMachine, Ballot, ClientId, Command, Decree, Instance, Invariants, LeaderId,
    Node, Record, RequestId, Saving, State, Vote,
};
use crate::storage::journal::disk::DiskJournal;
use crate::storage::journal::{Journal, JournalStats};
use crate::storage::recording::{MOST, Recorder};
use crate::wire::datagram::Datagram;

#[derive(Debug)]
pub(super) struct Member {
    pub(super) name: String,
    pub(super) machine: Machine,
    pub(super) roles: Vec<Role>,
    pub(super) is_made: bool,
    pub(super) is_up: bool,
    pub(super) is_paused: bool,
    /// The number of faults that currently keep the member down.
    pub(super) kept_down: usize,
    pub(super) standing: Standing,
    /// The file of a member that is started with `--join`.
    pub(super) joins_with: Option<ClusterConfig>,
    /// The newest version of the protocol that the member's program speaks.
    pub(super) speaks: u8,
    /// The times at which it starts without the newest version of the state machine.
    pub(super) runs_old: Range<Time>,
}

/// What a machine is to the administrator. The cluster needs nothing from the first two kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub(super) enum Standing {
    /// The machine is not in use.
    Spare,
    /// Its member has been removed or replaced, and may still run.
    Former,
    /// Its member is being removed.
    Leaving,
    /// Its member is down, and is being replaced on another machine.
    Lost,
    Listed,
}

#[derive(Debug)]
pub(super) struct Role {
    pub(super) place: Place,
    pub(super) party: Party,
    pub(super) kind: RoleKind,
    clock: VirtualClock,
    environment: Environment,
    pub(super) disk: Disk,
    pub(super) running: Option<Running>,
}

#[derive(Debug)]
pub(super) struct Running {
    pub(super) host: Host<Watched, End, SimulatedJournal>,
    pub(super) end: End,
    pub(super) record: StepLog,
    pub(super) inbox: Queue,
    pub(super) looks: Option<Looks>,
    /// The time at which the role has finished its last turn.
    pub(super) free_at: Time,
    pub(super) wakes_at: Option<Time>,
    /// The number of turns in a row that had no datagram, and have left something due.
    pub(super) spins: u32,
    pub(super) reader: Reader,
}

/// Where the thread is that reads a role's socket: see [`door`](crate::net::pump::door).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reader {
    /// It visits the neighbour, whose turn has not begun.
    Leaving,
    /// It is back at this time, which is mostly past.
    BackAt(Time),
}

impl Running {
    /// The datagrams of the next turn. Fails if more than `most` wait.
    pub(super) fn next_batch(&mut self, most: usize) -> Result<Vec<Datagram>, Failure> {
        let (count, mut batch) = (self.inbox.len(), Vec::new());
        if count > most {
            return Err(Failure::new(format!("{count} datagrams wait, which is beyond the bound")));
        }
        self.inbox.fill(&mut batch);
        Ok(batch)
    }

    /// The time at which the role can handle a datagram that arrives now.
    pub(super) fn reads_at(&self, now: Time) -> Time {
        match self.reader {
            Reader::BackAt(back) if now < back => back.min(now + GLANCE),
            _ => now,
        }
        .max(self.free_at)
    }

    /// Sends the frames for the member's other role to this place, whatever address that role has. Returns false if
    /// there are none.
    pub(super) fn send_local(&mut self, neighbour: Place) -> bool {
        let mut frames = Vec::new();
        self.host.take_local(&mut frames);
        frames.iter().for_each(|it| _ = self.end.send_of_member(neighbour, None, &it.bytes));
        !frames.is_empty()
    }

    pub(super) fn count_spins(&mut self, has_spun: bool) -> Result<(), Failure> {
        self.spins = if has_spun { self.spins + 1 } else { 0 };
        let spins = || {
            Failure::new(format!(
                "{} takes turn after turn, and never rests",
                self.host.me().party()
            ))
        };
        (self.spins < MOST_SPINS).then_some(()).ok_or_else(spins)
    }
}

const MOST_SPINS: u32 = 1000;

/// What a role has done while it was stopped.
#[derive(Debug)]
pub(super) struct LastWords {
    pub(super) place: Place,
    pub(super) by: Id,
    pub(super) record: StepLog,
    pub(super) sent: Vec<Sent>,
}

/// Why a member has not started, or has ended.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) cause: Cause,
    pub(super) words: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// A simulated fault of a disk may be the cause.
    Disk,
    InUse,
    OldMachine,
    OldProtocol,
    /// The others know another disk for the role, or none.
    Unknown,
    Other,
}

impl From<Stop> for Refusal {
    fn from(stop: Stop) -> Self {
        let cause = match stop {
            Stop::Journal(_) => Cause::Disk,
            Stop::Machine(ref words) if words == AILING => Cause::Disk,
            Stop::OldMachine(_) => Cause::OldMachine,
            Stop::OldProtocol { .. } => Cause::OldProtocol,
            Stop::Lost { .. } | Stop::Unnamed { .. } => Cause::Unknown,
            Stop::Broken(_) | Stop::Machine(_) | Stop::WentBack { .. } => Cause::Other,
        };
        Refusal { cause, words: HostError::from(stop).to_string() }
    }
}

impl From<StartError> for Refusal {
    fn from(error: StartError) -> Self {
        let cause = match &error {
            StartError::OldMachine(_) => Cause::OldMachine,
            StartError::Member(MemberError::InUse { .. }) => Cause::InUse,
            StartError::Member(error) if error.may_pass() => Cause::Disk,
            StartError::Member(_) => Cause::Other,
        };
        Refusal { cause, words: error.to_string() }
    }
}

impl From<MemberError> for Refusal {
    fn from(error: MemberError) -> Self {
        StartError::from(error).into()
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct StartOptions {
    /// True if the member creates new journals, as `--new` does.
    pub(super) is_new: bool,
    /// The identity of the cluster to which the member believes it belongs. With `None`, the member takes the cluster's
    /// identity from the configuration file.
    pub(super) identity: Option<ClusterIdentity>,
    /// True if the member takes part without first asking the other members whether it may.
    pub(super) is_rash: bool,
    /// The member's state machine, or `None` for the state machine that all members have.
    pub(super) machine: Option<AnyStateMachine>,
}

#[derive(Clone, Debug)]
pub(super) struct Start<'a> {
    pub(super) config: &'a ClusterConfig,
    /// The size of new journal segments, in bytes.
    pub(super) segment: usize,
    /// The capacity of a role's queue, in datagrams.
    pub(super) queue: usize,
    pub(super) rules: ActiveRules,
    pub(super) level: TraceLevel,
    pub(super) net: &'a Net,
    /// The log entries that new journals start with.
    pub(super) past: &'a Past,
    /// The state machine that all members have.
    pub(super) machine: &'a AnyStateMachine,
    pub(super) records: bool,
    pub(super) is_narrow: bool,
    pub(super) has_readers: bool,
    pub(super) options: StartOptions,
}

/// The folder of recordings, which all machines share, and which no fault reaches.
pub(super) const RECORDINGS: &str = "/recordings";

pub(super) fn base() -> &'static Path {
    Path::new("/")
}

impl Member {
    pub(super) fn new(
        name: &str,
        machine: Machine,
        seed: u64,
        config: &ClusterConfig,
        Net { places, fault, .. }: &Net,
        recordings: &Disk,
    ) -> Result<Self, MemberError> {
        let (disks, system) = (Disks::default(), Environment::system());
        let installation = Installation::new(config, base(), name, &system)?;
        disks.mount(Path::new(RECORDINGS), recordings);
        let mut roles = Vec::new();
        for (kind, _) in installation.roles() {
            let party = installation.party(kind);
            let Some(place) = places.get(&party).copied() else { continue };
            let clock = VirtualClock::default();
            let disk = disks.at(&installation.path(kind));
            disk.syncs_take(&clock, machine.sync);
            disk.suffer(*fault);
            disk.helps(&[seed as usize % 4]);
            if seed % 8 >= 4 {
                disk.copy_on_write();
            }
            let random = Arc::new(Seeded::new(seed.wrapping_add(place as u64)));
            let environment =
                Environment::new(Arc::new(clock.clone()), random, Arc::new(disks.clone()));
            roles.push(Role { place, party, kind, clock, environment, disk, running: None });
        }
        Ok(Member {
            name: name.to_owned(),
            machine,
            roles,
            is_made: false,
            is_up: false,
            is_paused: false,
            kept_down: 0,
            standing: Standing::Listed,
            joins_with: None,
            speaks: VERSION,
            runs_old: Range::default(),
        })
    }

    pub(super) fn local(&self, now: Time) -> Duration {
        let nanos = now.as_nanos() as i64;
        Duration::from_nanos((nanos + nanos / 1_000_000 * self.machine.drift) as u64)
    }

    pub(super) fn global(&self, local: Duration) -> Time {
        let nanos = local.as_nanos() as i128;
        let at = nanos * 1_000_000 / (1_000_000 + i128::from(self.machine.drift));
        Duration::from_nanos(at as u64 + 2_000)
    }

    pub(super) fn start(&mut self, start: &Start<'_>, now: Time) -> Result<(), Refusal> {
        let local = self.local(now);
        self.roles.iter().for_each(|role| role.clock.set(local));
        match (start.options.is_new, self.is_made) {
            (true, false) => self.install(start)?,
            (true, true) => self.make_journals(start)?,
            (false, _) => {
                if let Some(role) = self.roles.first().filter(|_| self.joins_with.is_some()) {
                    self.installed(role, start)?.create_to_join()?;
                }
            }
        }
        let prepared = self.roles.iter().map(|role| self.prepare(role, start));
        let mut prepared = prepared.collect::<Result<Vec<_>, _>>()?;
        Prepared::together(prepared.iter_mut().map(|it| &mut it.role).collect());
        for (role, PreparedRole { role: prepared, .. }) in self.roles.iter_mut().zip(prepared) {
            role.running = Some(role.run(
                prepared,
                start,
                self.joins_with.as_ref().unwrap_or(start.config),
                self.speaks,
            )?);
        }
        self.is_up = true;
        Ok(())
    }

    fn install(&mut self, start: &Start<'_>) -> Result<(), Refusal> {
        self.make_journals(start)?;
        for role in &self.roles {
            let mut journal = self.prepare(role, start)?.role.journal;
            let appended = journal.append(start.past.records(role.party));
            appended.map_err(Stop::Journal)?;
        }
        self.is_made = true;
        Ok(())
    }

    fn make_journals(&self, start: &Start<'_>) -> Result<(), Refusal> {
        let Some(role) = self.roles.first() else { return Ok(()) };
        Ok(self.installed(role, start)?.create_journals()?)
    }

    fn installed<'a>(
        &'a self,
        role: &'a Role,
        start: &'a Start<'_>,
    ) -> Result<Installation<'a>, Refusal> {
        let installed = Installation::new(
            self.joins_with.as_ref().unwrap_or(start.config),
            base(),
            &self.name,
            &role.environment,
        );
        let installed = installed?.with_segments(start.segment);
        Ok(match &start.options.identity {
            Some(identity) => installed.with_identity(identity.clone()),
            None => installed,
        })
    }

    fn prepare(&self, role: &Role, start: &Start<'_>) -> Result<PreparedRole, Refusal> {
        let machine = start.options.machine.clone().unwrap_or_else(|| start.machine.clone());
        let none = Default::default();
        Ok(self.installed(role, start)?.prepare(role.kind, &machine, &none)?)
    }

    /// Tries to start a second process of the member while the first process is running. The second process must refuse
    /// to start.
    pub(super) fn start_again(&self, start: &Start<'_>) -> Result<(), Refusal> {
        self.roles.iter().try_for_each(|role| self.prepare(role, start).map(drop))
    }

    /// Shuts the process down cleanly, when the member's clock shows this time. Returns the last datagrams that each
    /// role has sent.
    pub(super) fn stop(&mut self, local: Duration) -> Vec<LastWords> {
        let mut all = Vec::new();
        for role in &mut self.roles {
            let Some(mut running) = role.running.take() else { continue };
            role.clock.set(local);
            // The process ends anyway.
            let _ = running.host.hand_over();
            let by = running.host.me().party().id().unwrap_or_default();
            running.host.into_state();
            all.push(LastWords {
                place: role.place,
                by,
                record: running.record,
                sent: running.end.take_sent(),
            });
        }
        self.end();
        all
    }

    pub(super) fn end(&mut self) {
        (self.is_up, self.is_paused) = (false, false);
        for role in &mut self.roles {
            role.running = None;
            role.disk.works(None);
        }
    }

    pub(super) fn disks(&self) -> impl Iterator<Item = (RoleKind, &Disk)> {
        self.roles.iter().map(|role| (role.kind, &role.disk))
    }
}

impl Role {
    fn run(
        &self,
        mut prepared: Prepared<Node, DiskJournal>,
        start: &Start<'_>,
        config: &ClusterConfig,
        speaks: u8,
    ) -> Result<Running, Stop> {
        let (fault, end) = (start.net.fault, End::new(&self.clock, start.net, Holder::Member));
        if start.records {
            let recorder =
                Recorder::begin(&self.environment, Path::new(RECORDINGS), &prepared.me, MOST);
            prepared.recorder = recorder.map_err(Stop::Journal)?;
        }
        let Prepared { mut me, actor, storage, journal, recorder, mut services } = prepared;
        me.speaks = speaks;
        services.admission.take_if(|_| start.options.is_rash);
        if let Some(leader) = &mut services.leader {
            leader.divergence.take_if(|_| fault == Some(ShellFault::PanicsUncompared));
        }
        if let Some(gossip) = &mut services.gossip {
            gossip.observer = Some(Box::new((end.clone(), config.clone())));
        }
        if start.is_narrow {
            services.narrow();
        }
        let looks = services
            .leader
            .as_ref()
            .filter(|_| start.has_readers)
            .map(|it| Looks::new(&it.readers.desk));
        let (role, timing) = (actor.role().clone(), actor.timing().clone());
        let node = Node::with_rulebook(role, Saving::Changes, timing, start.rules);
        let record = StepLog::new(start.level, fault);
        let actor = Watched { id: me.id(), node, fault, record: record.clone() };
        let journal = SimulatedJournal::new(journal, fault);
        let prepared = Prepared { me, actor, storage, journal, recorder, services };
        let host = Host::start(prepared, end.clone(), Arc::default(), self.environment.clone())?;
        let most = if fault == Some(ShellFault::UnboundedQueue) { usize::MAX } else { start.queue };
        let (inbox, free_at, wakes_at) = (Queue::new(most), Time::ZERO, None);
        Ok(Running {
            host,
            end,
            record,
            inbox,
            looks,
            free_at,
            wakes_at,
            spins: 0,
            reader: Reader::BackAt(Time::ZERO),
        })
    }

    pub(super) fn set_clock(&self, local: Duration) {
        self.clock.set(local);
    }

    pub(super) fn clock(&self) -> &VirtualClock {
        &self.clock
    }

    pub(super) fn state(&self) -> Option<&State> {
        self.running.as_ref().map(|running| running.host.state())
    }

    pub(super) fn syncs_take(&self, time: Duration) {
        self.disk.syncs_take(&self.clock, time);
    }
}

/// The journal of a simulated role: the product's real journal, except that simulated faults can make it save each
/// batch too late, or let it start without growing.
#[derive(Debug)]
pub(super) struct SimulatedJournal {
    pub(super) journal: DiskJournal,
    /// With the fault, the last batch, which is saved only together with the next batch; `None` without the fault.
    late: Option<Vec<Record>>,
    marks_starts: bool,
}

impl SimulatedJournal {
    fn new(journal: DiskJournal, fault: Option<ShellFault>) -> Self {
        let late = (fault == Some(ShellFault::SentBeforeSync)).then(Vec::new);
        SimulatedJournal { journal, late, marks_starts: fault != Some(ShellFault::StartUnmarked) }
    }
}

impl Journal for SimulatedJournal {
    fn append(&mut self, records: Vec<Record>) -> io::Result<()> {
        let due = match &mut self.late {
            Some(late) => std::mem::replace(late, records),
            None => records,
        };
        self.journal.append(due)
    }

    fn mark_start(&mut self) -> io::Result<()> {
        if self.marks_starts { self.journal.mark_start() } else { Ok(()) }
    }

    fn entry_count(&self) -> u64 {
        self.journal.entry_count()
    }

    fn invariants(&self) -> Invariants {
        self.journal.invariants()
    }

    fn stats(&self) -> Option<JournalStats> {
        self.journal.stats()
    }
}

/// Log entries that exist before a run begins. The first leader has proposed the existing log entries under its first
/// ballot.
#[derive(Clone, Debug, Default)]
pub(super) struct Past {
    votes: Vec<Vote>,
    /// A number for each acceptor: the acceptor lacks its votes at all instances that are multiples of this number. An
    /// acceptor with the number 0, or without a number, lacks no votes.
    gaps: Vec<u64>,
}

const CLIENT: ClientId = ClientId::original(0);

impl Past {
    pub(super) fn new(instances: u64, gaps: &[u64]) -> Self {
        let ballot = Ballot { round: 1, leader: LeaderId(0) };
        let vote = |sequence: u64| {
            let value = sequence.to_string().into_bytes();
            let put = KvCommand::Put { key: b"past".to_vec(), value }.encode();
            let payload: Arc<[u8]> = put.unwrap_or_default().into();
            let id = RequestId { client: CLIENT, sequence };
            let decree = Decree::Command(Command { id, acknowledged: sequence, payload });
            Vote { instance: Instance(sequence), ballot, decree }
        };
        Past { votes: (0..instances).map(vote).collect(), gaps: gaps.to_vec() }
    }

    pub(super) fn votes(&self) -> &[Vote] {
        &self.votes
    }

    /// The requests for these log entries. Their outcome is unknown, because leaders may choose no-ops instead.
    pub(super) fn requests(&self) -> impl Iterator<Item = Exchange> {
        let commands = self.votes.iter().filter_map(|vote| vote.decree.command());
        commands.map(|Command { id, payload, .. }| Exchange {
            client: 0,
            command: payload.to_vec(),
            asked: 0,
            answered: 0,
            id: Some(*id),
            told: Told::Unknown,
        })
    }

    pub(super) fn records(&self, party: Party) -> Vec<Record> {
        match party {
            _ if self.votes.is_empty() => Vec::new(),
            Party::Acceptor(AcceptorId(acceptor)) => {
                let gap = self.gaps.get(usize::from(acceptor)).copied().unwrap_or_default();
                let has = |vote: &&Vote| gap == 0 || !vote.instance.0.is_multiple_of(gap);
                self.votes.iter().filter(has).cloned().map(Record::Voted).collect()
            }
            Party::Leader(LeaderId(0)) => vec![Record::Round(1)],
            Party::Leader(_) | Party::Client => Vec::new(),
        }
    }
}
