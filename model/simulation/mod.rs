//! The simulator runs whole clusters in one thread and in virtual time. A seed determines everything that happens in a
//! run.
//!
//! Members, handshakes, hosts, journals, actors and client sessions run their real code. The simulator replaces only
//! time, randomness, disks and the network. The simulator checks every step of every actor against the model's
//! properties, and against the specification that is proved. After the faults have ended, the cluster must make
//! progress, and all answers to clients must be correct.
//!
//! | file | contents |
//! | --- | --- |
//! | [`scenario`], `faults` | all that a seed decides before a run: cluster, machines, network, load, faults |
//! | `duel` | short runs with many elections |
//! | `stalls` | runs in which all disks stall, and in which requests have deadlines |
//! | `staying`, `moments` | faults that stay at a minority, and the moments at which faults aim |
//! | [`steering`], `reduction` | the choice of seeds, and a smaller run that fails too |
//! | `world` | the event loop, and the starts of members |
//! | `operator` | the beginning and the end of each fault, and operators' mistakes |
//! | `changes` | the administrator who adds, removes, replaces, moves and upgrades members |
//! | `member`, `machines`, [`keys`] | simulated members, their state machines and their keys |
//! | `visitors`, `client`, `backups`, `watcher`, `looks` | simulated clients, tools and readers |
//! | [`own`] | the same runs with a user's state machine |
//! | `watched` | the real actor, which also logs its steps |
//! | `judge` | the judge of steps |
//! | `carrier` | the judge of hosts: an actor hears only what was sent |
//! | `recovery` | the judge of disks: restarts from copies, and rescues |
//! | `ledger`, `store` | the judge of states, backups and rescues; the judge of the store's replies and of expiry |
//! | `ending` | the judge of progress, and of the answers to clients |
//! | [`trace`] | the trace of a run, in words or as a story for the explorer's page |
//! | [`environment`], [`disk`], `network` | virtual time, randomness, disks, datagrams |
//! | [`mod@mutants`] | faults outside the protocol, which the simulator must find |
//! | [`coverage`] | the share of a system's states that the simulator reaches |
//! | [`cost`] | processor time for each command, in a cluster without faults |
//! | [`replay`] | recordings of real members, judged in the same way |
//!
//! **Architecture invariant: faults lie in the simulator's disks, its network and its wrapper of the actor.** The
//! product's only switch for a fault drops datagrams: `Conditions::losses`, or `synod node --faults`.

mod backups;
mod carrier;
mod changes;
mod client;
pub mod cost;
pub mod coverage;
pub mod disk;
mod duel;
mod ending;
pub mod environment;
mod faults;
mod judge;
pub mod keys;
mod ledger;
mod looks;
mod machines;
mod member;
pub mod moments;
pub mod mutants;
mod network;
mod operator;
pub mod own;
mod recovery;
mod reduction;
pub mod replay;
pub mod scenario;
mod stalls;
mod staying;
pub mod steering;
mod store;
pub mod trace;
mod trimming;
mod visitors;
mod watched;
mod watcher;
mod world;

use std::fmt;
use std::time::Duration;

use super::checker::story::Story;
use super::lab::chaos::verdict::Exchange;
use super::paxos::mutants::{APPLICATIONS, mutant, mutants};
use super::paxos::systems::system;
use crate::paxos::{Ballot, Instance, Rules};
use judge::{Broken, Cases};
use mutants::ShellFault;
use scenario::{Scenario, Time, Uses};
use trace::TraceLevel;
use watched::ActiveRules;
use world::World;

#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    rules: ActiveRules,
    level: TraceLevel,
    fault: Option<ShellFault>,
}

impl Options {
    pub fn with_fault(self, fault: ShellFault) -> Self {
        Options { fault: Some(fault), ..self }
    }

    pub fn with_rules(self, rules: &'static Rules) -> Self {
        Options { rules: ActiveRules(rules), ..self }
    }

    pub fn with_trace(self, level: TraceLevel) -> Self {
        Options { level, ..self }
    }

    /// False if the mutant of these options certainly makes no difference in this scenario.
    fn may_matter(&self, scenario: &Scenario) -> bool {
        let has_rules_of = |name: &&str| {
            mutant(name).is_some_and(|mutant| std::ptr::eq(&mutant.rules, self.rules.0))
        };
        if let Some(mutant) = APPLICATIONS.iter().find(|mutant| has_rules_of(&mutant.name)) {
            let Uses { readers, learners, on_disk, .. } = scenario.uses;
            return match mutant.system {
                "member-local-read" => readers,
                "member-on-disk" => on_disk,
                _ => learners,
            };
        }
        if OF_SNAPSHOTS.iter().any(has_rules_of) {
            return scenario.may_exceed(|limits| limits.snapshot);
        }
        let changes = |name| system(name).is_some_and(|system| system.bounds.epochs.is_some());
        if mutants().any(|mutant| has_rules_of(&mutant.name) && changes(mutant.system)) {
            return !scenario.spares.is_empty();
        }
        if has_rules_of(&"answer-lost-with-its-reply") {
            return scenario.may_exceed(|limits| limits.reply_bytes);
        }
        self.fault.is_none_or(|fault| fault.may_matter(scenario))
    }
}

/// Mutants that make no difference as long as no leader makes a snapshot.
const OF_SNAPSHOTS: [&str; 5] = [
    "trimmed-looks-empty",
    "trim-by-one",
    "trim-before-durable",
    "sessions-left-out",
    "snapshot-goes-back",
];

#[derive(Clone, Debug)]
pub struct Failure {
    pub at: Time,
    pub what: String,
    pub broken: Vec<Broken>,
    pub instance: Option<Instance>,
}

/// The property name that is reported for failures that no property of the model covers.
const WORKS: &str = "the cluster works";

impl Failure {
    fn new(what: impl fmt::Display) -> Self {
        let what = what.to_string();
        Failure { at: Time::ZERO, broken: vec![(WORKS, what.clone())], what, instance: None }
    }

    fn of(instance: Instance, broken: Vec<Broken>) -> Self {
        let first = broken.first().map(|(property, words)| format!("'{property}': {words}"));
        let what = format!("at instance {instance}, {}", first.unwrap_or_default());
        Failure { broken, instance: Some(instance), ..Failure::new(what) }
    }

    fn at(self, at: Time) -> Self {
        Failure { at, ..self }
    }
}

#[derive(Debug, Default)]
pub struct Report {
    /// A digest (hash) of all datagrams and their arrival times. Two identical runs have the same digest.
    pub digest: u64,
    /// The virtual time that the run took.
    pub time: Duration,
    /// The time that the cluster needed to recover after the last fault had ended.
    pub healed: Duration,
    /// The number of campaigns since the last fault ended.
    pub late_rounds: u32,
    pub primaries: Vec<(Time, Ballot)>,
    pub turns: u64,
    /// The number of datagrams that arrived.
    pub datagrams: u64,
    /// The maximum number of datagrams in flight at the same time.
    pub under_way: usize,
    /// The number of acts that were judged, where an act is something that an actor does at one instance.
    pub judged: u64,
    /// The number of epochs that were closed.
    pub epochs: u64,
    /// The number of client requests that have an outcome.
    pub commands: u64,
    pub failure: Option<Failure>,
    /// The trace in words, if the run used [`TraceLevel::Words`].
    pub words: Vec<String>,
    /// The trace of one instance, if the run used [`TraceLevel::Story`].
    pub story: Option<Story>,
    pub last: Option<Instance>,
    pub exchanges: Vec<Exchange>,
}

#[derive(Clone, Debug)]
pub struct Found {
    pub seed: u64,
    pub runs: u64,
    /// The virtual time of all simulated runs together.
    pub time: Duration,
    pub failure: Failure,
}

/// The maximum number of judged cases to keep, which together take some hundred megabytes of memory.
const MOST_CASES: usize = 1 << 19;

/// Runs scenarios one after another, and remembers the judged cases from run to run.
#[derive(Debug, Default)]
pub struct Simulator {
    cases: Vec<Cases>,
}

impl Simulator {
    /// Searches for the first seed, starting with `first`, whose run fails with these options but succeeds without
    /// them. The search skips scenarios in which the options make no difference, and stops when `may_go_on` returns
    /// false.
    pub fn hunt(
        &mut self,
        first: u64,
        options: &Options,
        mut may_go_on: impl FnMut() -> bool,
    ) -> Option<Found> {
        let (mut runs, mut time) = (0, Duration::ZERO);
        let scenarios = (first..).map(Scenario::draw);
        for scenario in scenarios.filter(|scenario| options.may_matter(scenario)) {
            if !may_go_on() {
                break;
            }
            let report = self.run(&scenario, options);
            (runs, time) = (runs + 1, time + report.time);
            if let Some(failure) = report.failure
                && self.run(&scenario, &Options::default()).failure.is_none()
            {
                return Some(Found { seed: scenario.seed, runs, time, failure });
            }
        }
        None
    }

    pub fn run(&mut self, scenario: &Scenario, options: &Options) -> Report {
        let mut world = match World::new(scenario, options, &mut self.cases) {
            Ok(world) => world,
            Err(failure) => return Report { failure: Some(failure), ..Report::default() },
        };
        let ended = world.go_on(scenario.calm).and_then(|()| world.end_well());
        let (digest, time, late_rounds) = (world.digest(), world.now, world.late_rounds());
        let healed = time.saturating_sub(world.calm);
        let clients = world.clients.iter_mut().take(scenario.load.clients);
        let exchanges: Vec<Exchange> =
            clients.flat_map(|client| std::mem::take(&mut client.exchanges)).collect();
        let commands = exchanges.len() as u64;
        let (turns, datagrams, under_way) = (world.turns, world.datagrams, world.under_way);
        let last = world.judge.last();
        let primaries = std::mem::take(&mut world.primaries);
        let failure = ended.err();
        let (words, story) = world.tracer.end(failure.as_ref());
        let epochs = world.judge.closed();
        let judged = world.judge.finish(&mut self.cases);
        if self.cases.iter().map(Cases::len).sum::<usize>() > MOST_CASES {
            self.cases.clear();
        }
        Report {
            digest,
            time,
            healed,
            late_rounds,
            primaries,
            turns,
            datagrams,
            under_way,
            judged,
            epochs,
            commands,
            failure,
            words,
            story,
            last,
            exchanges,
        }
    }
}
