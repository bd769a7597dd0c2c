//! The simulator runs whole clusters in virtual time. A seed or a test decides everything that happens in a run.
//!
//! Members, hosts, journals, actors and clients run their real code. The simulator replaces only time, randomness, disks
//! and the network. Each folder imports only those before it:
//!
//! | folder | contents |
//! | --- | --- |
//! | [`cluster`] | members, disks, network and clocks, with verbs such as `kill`, `stall` and `pause` |
//! | [`checkers`] | what must hold, each in a file of its own |
//! | [`clients`] | the programs that use the cluster |
//! | [`faults`] | begins and ends the planned faults and operators' mistakes |
//! | [`scenario`] | turns a seed into settings, load and faults; chooses seeds, and shrinks a failing run |
//! | [`run`] | the loop that joins them |
//!
//! Beside them stand:
//!
//! | file | contents |
//! | --- | --- |
//! | [`own`] | the same runs with a user's state machine |
//! | [`trace`] | the trace of a run, in words or as a story for the explorer's page |
//! | [`mutants`], [`hunt`] | bugs outside the protocol, and the search for a seed that shows a bug |
//! | [`repeatable`] | the messages that must arrive if they are repeated |
//! | [`coverage`] | the share of a system's states that the simulator reaches |
//! | [`cost`] | processor time for each command, in a cluster without faults or checks |
//! | [`replay`] | recordings of real members, checked in the same way |

// An index that is out of bounds is a bug of the simulator, and must not pass for a run in which nothing has happened.
#![allow(clippy::indexing_slicing)]

pub mod checkers;
pub mod clients;
pub mod cluster;
#[cfg(feature = "full")]
pub mod cost;
#[cfg(feature = "full")]
pub mod coverage;
pub mod failure;
pub mod faults;
pub mod hunt;
pub mod mutants;
pub mod own;
pub mod random;
pub mod repeatable;
pub mod replay;
pub mod run;
pub mod scenario;
pub mod trace;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use synod_base::text::of_panic;
use synod_checker::story::Story;
use synod_paxos::{Ballot, Instance, Rules};

use self::checkers::progress::bound;
use self::checkers::steps::Cases;
use self::cluster::Variant;
use self::cluster::environment::Time;
use self::cluster::traced::TraceLevel;
use self::cluster::watched::ActiveRules;
use self::failure::Failure;
use self::mutants::ShellFault;
use self::run::World;
use self::scenario::Scenario;
use super::lab::chaos::verdict::Exchange;

/// The mutant and the trace of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options(pub Variant);

impl Options {
    pub fn with_fault(self, fault: ShellFault) -> Self {
        Options(Variant { fault: Some(fault), ..self.0 })
    }

    pub fn with_rules(self, rules: &'static Rules) -> Self {
        Options(Variant { rules: ActiveRules(rules), ..self.0 })
    }

    pub fn with_trace(self, level: TraceLevel) -> Self {
        Options(Variant { level, ..self.0 })
    }
}

#[derive(Debug, Default)]
pub struct Report {
    /// A hash of all datagrams and their times of arrival. Two identical runs have the same digest.
    pub digest: u64,
    /// The virtual time that the run took.
    pub time: Duration,
    /// The time that the cluster needed to converge after the last fault.
    pub healed: Duration,
    /// The longest time for which anybody has waited while a quorum was sound, and the bound on that time.
    pub longest_wait: Duration,
    pub bound: Duration,
    /// The number of campaigns since the last fault.
    pub late_campaigns: usize,
    pub primaries: Vec<(Time, Ballot)>,
    pub turns: u64,
    /// The number of datagrams that have arrived.
    pub datagrams: u64,
    /// The highest number of datagrams that were in flight at the same time.
    pub peak_in_flight: usize,
    /// The number of acts that were checked. An act is something that an actor does at one instance.
    pub acts: u64,
    /// The number of epochs that were closed.
    pub epochs: u32,
    pub failure: Option<Failure>,
    /// The trace in words, if the run used [`TraceLevel::Words`].
    pub words: Vec<String>,
    /// The trace of one instance, if the run used [`TraceLevel::Story`].
    pub story: Option<Story>,
    /// The last instance at which anything has happened.
    pub last: Option<Instance>,
    /// The requests that have an outcome.
    pub exchanges: Vec<Exchange>,
}

/// The maximum number of checked cases to keep, which together take some hundred megabytes of memory.
const MAX_CASES: usize = 1 << 19;

/// Runs scenarios one after another, and remembers the checked cases from run to run.
#[derive(Debug, Default)]
pub struct Simulator {
    cases: Vec<Cases>,
}

impl Simulator {
    pub fn run(&mut self, scenario: &Scenario, options: &Options) -> Report {
        let mut world = match World::new(scenario, options.0, std::mem::take(&mut self.cases)) {
            Ok(world) => world,
            Err(failure) => return Report { failure: Some(failure), ..Report::default() },
        };
        // A failed assertion of the product is a failure of this seed like any other.
        let result = catch_unwind(AssertUnwindSafe(|| world.run())).unwrap_or_else(|panic| {
            Err(Failure::new(format!("something has panicked: {}", of_panic(&*panic))))
        });
        let World { cluster, clients, checkers, tracer, healed_at, .. } = world;
        let failure = result.err().map(|failure| Failure { at: cluster.now(), ..failure });
        let (words, story) = tracer.end(failure.as_ref());
        let report = Report {
            digest: cluster.statistics.digest,
            time: cluster.now(),
            healed: cluster.now().saturating_sub(healed_at),
            longest_wait: checkers.progress.longest_wait,
            bound: bound(&cluster),
            late_campaigns: checkers.elections.late_campaigns(),
            primaries: checkers.elections.primaries,
            turns: cluster.statistics.turns,
            datagrams: cluster.statistics.datagrams,
            peak_in_flight: checkers.turns.peak_in_flight,
            acts: checkers.steps.acts(),
            epochs: checkers.steps.closed(),
            failure,
            words,
            story,
            last: checkers.steps.last(),
            exchanges: clients.exchanges().cloned().collect(),
        };
        self.cases = checkers.steps.into_cases();
        if self.cases.iter().map(Cases::len).sum::<usize>() > MAX_CASES {
            self.cases.clear();
        }
        report
    }
}
