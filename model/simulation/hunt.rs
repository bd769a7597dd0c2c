//! Searches for a seed whose run shows the bug of a mutant.

use std::time::Duration;

use synod_paxos::Limits;
use synod_systems::mutants::{Mutant, mutants};
use synod_systems::systems::system;

use super::cluster::settings::SLOW_SYNC;
use super::failure::Failure;
use super::faults::fault::Fault;
use super::mutants::ShellFault;
use super::scenario::{Scenario, Theme};
use super::{Options, Simulator};
use crate::host::liveness::time_slice::SLICE;
use crate::model::lab::chaos::plan::Mistake;

/// Mutants that make no difference as long as no leader makes a snapshot.
const OF_SNAPSHOTS: [&str; 6] = [
    "trimmed-looks-empty",
    "trimmed-counts-as-told",
    "trim-by-one",
    "trim-before-durable",
    "sessions-left-out",
    "snapshot-goes-back",
];

#[derive(Clone, Debug)]
pub struct Found {
    pub seed: u64,
    pub runs: u64,
    /// The virtual time of all these runs together.
    pub time: Duration,
    pub failure: Failure,
}

impl Simulator {
    /// Returns the first seed from `first` on whose run fails with these options, and succeeds without them. The search
    /// skips scenarios in which the options make no difference, and stops when `may_go_on` returns false.
    pub fn hunt(
        &mut self,
        first: u64,
        options: &Options,
        mut may_go_on: impl FnMut() -> bool,
    ) -> Option<Found> {
        let mut time = Duration::ZERO;
        let scenarios =
            (first..).map(Scenario::draw).filter(|scenario| may_matter(options, scenario));
        for (runs, scenario) in (1..).zip(scenarios) {
            if !may_go_on() {
                break;
            }
            let report = self.run(&scenario, options);
            time += report.time;
            if let Some(failure) = report.failure
                && self.run(&scenario, &Options::default()).failure.is_none()
            {
                return Some(Found { seed: scenario.seed, runs, time, failure });
            }
        }
        None
    }
}

/// Returns false if the mutant of these options is unlikely to make a difference in this scenario.
fn may_matter(options: &Options, scenario: &Scenario) -> bool {
    let of_rules = mutants().find(|mutant| std::ptr::eq(&mutant.rules, options.0.rules.0));
    of_rules.is_none_or(|mutant| rules_may_matter(mutant, scenario))
        && options.0.fault.is_none_or(|fault| fault_may_matter(fault, scenario))
}

fn rules_may_matter(mutant: &Mutant, Scenario { cluster, load, .. }: &Scenario) -> bool {
    let changes_members =
        system(mutant.system).is_some_and(|system| system.bounds.epochs.is_some());
    match mutant.system {
        _ if mutant.name.starts_with("forgotten-") => cluster.limits.lease < 1_000,
        // A primary proposes beyond a Close that it knows, but has not applied yet.
        _ if mutant.name == "applies-past-close" => {
            cluster.has_spares() && cluster.slowest_apply() >= SLICE
        }
        _ if mutant.name == "command-as-a-piece" => load.mix.has_large,
        "member-local-read" => cluster.has_readers,
        "member-on-disk" => cluster.program.features().on_disk,
        "member-learner" | "member-successor" => load.has_learners,
        _ if OF_SNAPSHOTS.contains(&mutant.name) => {
            cluster.limits.snapshot < Limits::default().snapshot
        }
        _ if changes_members => cluster.has_spares(),
        _ if mutant.name == "answer-lost-with-its-reply" => {
            let replies = load.clients as u64 * load.pace.commands * load.mix.value as u64;
            replies > cluster.limits.reply_bytes
        }
        _ => true,
    }
}

fn fault_may_matter(fault: ShellFault, scenario: &Scenario) -> bool {
    match fault {
        ShellFault::Unnoticed(mistake) => {
            scenario.has(|fault| matches!(fault, Fault::Mistake(_, made) if *made == mistake))
        }
        ShellFault::GossipUndivided => scenario.cluster.has_one_port,
        ShellFault::AnyCertificate => scenario.cluster.has_certificates,
        ShellFault::CallsIgnored => scenario.cluster.displaced.is_some(),
        ShellFault::StartUnmarked => hides_older_copy(scenario),
        ShellFault::StartedTwice => scenario.has(|fault| matches!(fault, Fault::Twice(_))),
        ShellFault::FailedSyncIgnored => scenario.has(|fault| matches!(fault, Fault::Fail(_))),
        ShellFault::FailedWriteIgnored => scenario.has(|fault| matches!(fault, Fault::Full(_))),
        ShellFault::FolderNotSynced => scenario.has(|fault| matches!(fault, Fault::Power(_))),
        ShellFault::PanicsUncompared => scenario.has(|fault| matches!(fault, Fault::Panics(_))),
        ShellFault::FailureUntold => scenario.has(|fault| matches!(fault, Fault::NoSnapshots(_))),
        ShellFault::UnboundedQueue => scenario.cluster.queue < 512,
        ShellFault::ConstantPatience => scenario.cluster.slowest_sync() > SLOW_SYNC,
        ShellFault::UnboundedSteps | ShellFault::NoKeepAlive => {
            scenario.cluster.slowest_apply() >= SLICE
        }
        // Elsewhere, a campaign ends before another leader campaigns against it.
        ShellFault::SilentCandidates => scenario.theme == Theme::FarApart,
        _ => true,
    }
}

/// Returns true if a member restarts at the time at which an older copy of its disks is made.
fn hides_older_copy(scenario: &Scenario) -> bool {
    let faults = || scenario.faults.iter();
    let mut copies =
        faults().filter(|it| matches!(it.fault, Fault::Mistake(_, Mistake::OlderCopy)));
    copies.any(|copy| faults().any(|it| it.at == copy.at && matches!(it.fault, Fault::Kill(..))))
}
