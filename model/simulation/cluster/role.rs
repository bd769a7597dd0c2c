//! One role of a simulated member: its disk and its clock, and the host that runs on them.

use std::io;
use std::path::Path;
use std::sync::Arc;

use stateright::actor::Id;
use synod_paxos::{Invariants, Node, Record, Saving, State, leader};

use super::disk::Disk;
use super::endpoint::{Endpoint, Place};
use super::environment::{Time, VirtualClock};
use super::member::Launch;
use super::processor::{Processor, Speaker};
use super::watched::{StepLog, Watched};
use crate::config::ClusterConfig;
use crate::env::Environment;
use crate::env::buggify::Site;
use crate::host::Host;
use crate::host::machine::readers::Desk;
use crate::host::prepared::Prepared;
use crate::host::stop::Stop;
use crate::host::telemetry::meter::LastReading;
use crate::host::telemetry::reporter::Reporter;
use crate::membership::party::{Party, RoleKind};
use crate::model::simulation::mutants::ShellFault;
use crate::net::local::LocalLink;
use crate::net::pump::Queue;
use crate::net::pump::door::GLANCE;
use crate::storage::journal::disk::DiskJournal;
use crate::storage::journal::{Journal, JournalStats};
use crate::storage::recording::{MOST, Recorder};
use crate::wire::me::Me;

/// The folder of recordings, which all machines share, and which no fault reaches.
pub const RECORDINGS: &str = "/recordings";

#[derive(Debug)]
pub struct Role {
    pub place: Place,
    /// The party that the role has in a file of all machines. A running role knows its [own](Role::me).
    pub party: Party,
    pub kind: RoleKind,
    /// Each role has a clock of its own, because a sync of one role takes no time of the other.
    pub clock: VirtualClock,
    pub(super) environment: Environment,
    pub disk: Disk,
    /// The way to a leader from clients in its process. They outlast its restarts here.
    pub local_link: Arc<LocalLink>,
    pub running: Option<Running>,
}

#[derive(Debug)]
pub struct Running {
    pub host: Host<Watched, Endpoint, SimulatedJournal>,
    pub endpoint: Endpoint,
    pub(super) log: StepLog,
    pub(super) inbox: Queue,
    pub processor: Processor,
    /// `None` for a mutant without a keep-alive.
    pub(super) speaker: Option<Arc<Speaker>>,
    /// When the last turn began, if the state machine has taken time in it.
    pub(super) busy_since: Option<Time>,
    /// Where the member's own program orders views of the state, with the token that says that it has readers.
    pub desk: Option<(Arc<Desk>, Arc<()>)>,
    /// Where the host publishes its metrics.
    pub reading: LastReading,
    /// Where the member's own program reports its health.
    pub reporter: Reporter,
    pub(super) turns: u64,
    /// The time at which the role has finished its last turn.
    pub(super) free_at: Time,
    pub(super) wakes_at: Option<Time>,
    pub(super) receiver: Receiver,
}

/// Where the thread is that reads a role's socket. It may take a turn of the member's other role: see
/// [`door`](crate::net::pump::door).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Receiver {
    /// It is about to take the turn of the other role.
    Leaving,
    /// It is back at this time, which is mostly past.
    BackAt(Time),
}

impl Running {
    /// Returns the time at which the role can handle a datagram that arrives now.
    pub(super) fn reads_at(&self, now: Time) -> Time {
        let received_at = match self.receiver {
            Receiver::BackAt(back) if now < back => back.min(now + GLANCE),
            _ => now,
        };
        received_at.max(self.free_at)
    }
}

impl Role {
    pub fn state(&self) -> Option<&State> {
        Some(self.running.as_ref()?.host.state())
    }

    pub fn leader(&self) -> Option<&leader::State> {
        self.state()?.as_leader()
    }

    pub fn me(&self) -> Option<&Me> {
        Some(self.running.as_ref()?.host.me())
    }

    /// Returns true if the role runs, and its peers have admitted it.
    pub fn is_admitted(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.host.core.view().is_admitted)
    }

    /// Returns true if the role is admitted, and all its peers know of its last start.
    pub fn is_known_to_all(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.host.has_told_all())
    }

    /// Wraps the product's actor, with the rules of the cluster's variant.
    fn watch(&self, actor: &Node, id: Id, launch: &Launch<'_>) -> Watched {
        let Launch { settings, variant, .. } = launch;
        let timing = actor.timing().clone();
        let is_copied = self.kind == RoleKind::Acceptor
            || settings.program.can_be_copied() && !settings.buggify.has(Site::ShortSlices);
        let mut role = actor.role().clone();
        if settings.is_patient
            && let synod_paxos::Role::Leader(leader) = &mut role
        {
            Arc::make_mut(&mut leader.setup).limits.patience = u32::MAX;
        }
        Watched {
            id,
            node: Node::with_rulebook(role, Saving::Changes, timing, variant.rules),
            fault: variant.fault,
            log: StepLog::new(variant.level, variant.fault),
            is_copied,
            processor: Processor::new(&self.clock),
        }
    }

    /// Starts the host. `protocol` is the newest version that the program speaks.
    pub(super) fn run(
        &mut self,
        prepared: Prepared<Node, DiskJournal>,
        endpoint: Endpoint,
        launch: &Launch<'_>,
        config: &ClusterConfig,
        protocol: u8,
    ) -> Result<(), Stop> {
        let Launch { settings, variant, options, .. } = launch;
        let Prepared { mut me, actor, storage, journal, mut recorder, neighbour, mut services } =
            prepared;
        let fault = variant.fault;
        if settings.records {
            recorder = Recorder::begin(&self.environment, Path::new(RECORDINGS), &me, MOST)
                .map_err(Stop::Journal)?;
        }
        me.speaks = protocol;
        services.local_link = Arc::clone(&self.local_link);
        if options.skips_admission {
            services.membership.admission = None;
        }
        if let Some(gossip) = &mut services.membership.gossip {
            gossip.observer = Some(Box::new((endpoint.clone(), config.clone())));
        }
        let mut desk = None;
        if let Some(leader) = services.role.leader_mut() {
            if fault == Some(ShellFault::PanicsUncompared) {
                leader.divergence = None;
            }
            if settings.has_readers {
                let own = &leader.readers.desk;
                desk = Some((Arc::clone(own), Arc::clone(&own.token)));
            }
        }

        let actor = self.watch(&actor, me.id(), launch);
        let log = actor.log.clone();
        let processor = actor.processor.clone();
        let has_speaker = fault != Some(ShellFault::NoKeepAlive);
        let speaker = has_speaker
            .then(|| Speaker::start(&services.keep_alive, &actor, &endpoint, &self.clock));
        let reporter = services.reporter.clone();
        let journal = SimulatedJournal::new(journal, fault);
        let prepared = Prepared { me, actor, storage, journal, recorder, neighbour, services };
        let mut host =
            Host::start(prepared, endpoint.clone(), Arc::default(), self.environment.clone())?;
        let reading = LastReading::default();
        host.telemetry.last_reading = Some(Arc::clone(&reading));
        let is_unbounded = fault == Some(ShellFault::UnboundedQueue);
        self.running = Some(Running {
            host,
            endpoint,
            log,
            inbox: Queue::new(if is_unbounded { usize::MAX } else { settings.queue }),
            processor,
            speaker,
            busy_since: None,
            desk,
            reading,
            reporter,
            turns: 0,
            free_at: Time::ZERO,
            wakes_at: None,
            receiver: Receiver::BackAt(Time::ZERO),
        });
        Ok(())
    }
}

/// The product's journal. A mutant can make it save each batch too late, or let it start without growing.
#[derive(Debug)]
pub struct SimulatedJournal {
    pub journal: DiskJournal,
    /// The last batch, if a mutant saves it only together with the next one.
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

    fn probe(&mut self) -> io::Result<()> {
        self.journal.probe()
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
