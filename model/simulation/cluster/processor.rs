//! The processor time of a simulated leader's state machine, and the thread that runs a role's keep-alive.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::endpoint::Endpoint;
use super::environment::{Ticker, VirtualClock};
use super::watched::Watched;
use crate::host::actor::HostedActor;
use crate::host::keep_alive::KeepAlive;
use crate::membership::party::Party;
use crate::model::simulation::mutants::ShellFault;
use crate::paxos::budget::{Budget, Work};

/// This many reads take as long as one command.
const READS_PER_COMMAND: u64 = 10;

/// Lets the clock of a leader pass for each command and each read.
#[derive(Clone, Debug, Default)]
pub struct Processor {
    clock: VirtualClock,
    nanos: Arc<AtomicU64>,
}

impl Processor {
    pub(super) fn new(clock: &VirtualClock) -> Self {
        Processor { clock: clock.clone(), nanos: Arc::default() }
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
        let nanos = if work == Work::Apply { of_command } else { of_command / READS_PER_COMMAND };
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
