//! The processor time of a simulated leader's state machine, and the thread that runs a role's keep-alive.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use synod_paxos::budget::{Budget, Work};

use super::endpoint::Endpoint;
use super::environment::{Ticker, VirtualClock};
use super::watched::Watched;
use crate::host::actor::HostedActor;
use crate::host::liveness::keep_alive::KeepAlive;
use crate::membership::party::Party;
use crate::model::simulation::mutants::ShellFault;

/// This many reads take as long as one command.
const READS_PER_COMMAND: u64 = 10;

/// What a state machine has done.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    pub commands: u64,
    pub reads: u64,
}

impl Usage {
    /// Returns the number of commands that take as long.
    pub fn in_commands(self) -> f64 {
        self.commands as f64 + self.reads as f64 / READS_PER_COMMAND as f64
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands and {} reads", self.commands, self.reads)
    }
}

/// Lets the clock of a leader pass for each command and each read.
#[derive(Clone, Debug, Default)]
pub struct Processor {
    clock: VirtualClock,
    nanos: Arc<AtomicU64>,
    commands: Arc<AtomicU64>,
    reads: Arc<AtomicU64>,
}

impl Processor {
    pub(super) fn new(clock: &VirtualClock) -> Self {
        Processor { clock: clock.clone(), ..Processor::default() }
    }

    pub fn usage(&self) -> Usage {
        Usage {
            commands: self.commands.load(Ordering::Relaxed),
            reads: self.reads.load(Ordering::Relaxed),
        }
    }

    pub(super) fn set_cost(&self, cost: Duration) {
        self.nanos.store(cost.as_nanos() as u64, Ordering::Relaxed);
    }

    pub(super) fn is_free(&self) -> bool {
        self.nanos.load(Ordering::Relaxed) == 0
    }

    /// Returns a budget that takes the time of each piece of work, and otherwise is the host's.
    pub(super) fn charge(&self, of_host: Arc<dyn Budget>, fault: Option<ShellFault>) -> Charged {
        let is_unbounded = fault == Some(ShellFault::UnboundedSteps);
        Charged { processor: self.clone(), of_host, is_unbounded }
    }
}

#[derive(Debug)]
pub(super) struct Charged {
    processor: Processor,
    of_host: Arc<dyn Budget>,
    is_unbounded: bool,
}

impl Budget for Charged {
    fn is_spent(&self, work: Work) -> bool {
        !self.is_unbounded && self.of_host.is_spent(work)
    }

    fn spend(&self, work: Work) {
        self.of_host.spend(work);
        let of_command = self.processor.nanos.load(Ordering::Relaxed);
        let (count, nanos) = match work {
            Work::Apply => (&self.processor.commands, of_command),
            Work::Query => (&self.processor.reads, of_command / READS_PER_COMMAND),
        };
        count.fetch_add(1, Ordering::Relaxed);
        if nanos > 0 {
            self.processor.clock.pass(Duration::from_nanos(nanos));
        }
    }
}

/// Takes the place of the keep-alive's thread: the role's clock calls it while time passes within a turn.
#[derive(Debug)]
pub(super) struct Speaker {
    pub(super) keep_alive: Arc<KeepAlive>,
    party: Party,
    pub(super) interval: Duration,
    pub(super) endpoint: Endpoint,
}

impl Speaker {
    pub(super) fn start(
        keep_alive: &Arc<KeepAlive>,
        actor: &Watched,
        endpoint: &Endpoint,
        clock: &VirtualClock,
    ) -> Arc<Self> {
        let party = Party::of(actor.id);
        let speaker = Arc::new(Speaker {
            keep_alive: Arc::clone(keep_alive),
            party,
            interval: KeepAlive::interval(party, actor.heartbeat_interval()),
            endpoint: endpoint.clone(),
        });
        clock.call(Arc::<Speaker>::downgrade(&speaker));
        speaker
    }
}

impl Ticker for Speaker {
    fn interval(&self) -> Duration {
        self.interval
    }

    fn tick(&self, now: Instant) {
        if self.keep_alive.busy_for(self.party, now).is_some() {
            self.keep_alive.repeat(&self.endpoint);
        }
    }
}
