//! The loop of a run, which joins a cluster with its faults, its clients and its checkers.

use std::path::PathBuf;
use std::time::Duration;

use fastrand::Rng;

use super::checkers::steps::Cases;
use super::checkers::{Checkers, answers, convergence, progress};
use super::clients::Clients;
use super::cluster::environment::{Disks, Time, VirtualClock, environment};
use super::cluster::role::RECORDINGS;
use super::cluster::traced::TraceLevel;
use super::cluster::turn::Turn;
use super::cluster::watched::Step;
use super::cluster::{Cluster, Event, Variant};
use super::failure::{Failure, fail};
use super::faults::Faults;
use super::replay::{Replay, Replayed};
use super::scenario::Scenario;
use super::scenario::timeline::REST;
use super::trace::Tracer;
use crate::model::lab::chaos::workload::StoreWorkload;
use crate::storage::recording::{INCARNATIONS, RecordingName};
use crate::storage::snapshots::RETRY_AFTER;

#[derive(Debug)]
pub struct World {
    pub scenario: Scenario,
    pub cluster: Cluster,
    pub faults: Faults,
    pub clients: Clients,
    pub checkers: Checkers,
    pub(super) tracer: Tracer,
    /// The time of the next check of progress.
    checks_at: Time,
    /// The time at which the cluster has had its rest after the last fault.
    pub(super) healed_at: Time,
}

impl World {
    /// Creates the cluster and its clients. No member runs yet. `cases` are those of earlier runs.
    pub fn new(scenario: &Scenario, variant: Variant, cases: Vec<Cases>) -> Result<Self, Failure> {
        let mut random = Rng::with_seed(!scenario.seed);
        let mut cluster = Cluster::new(&scenario.cluster, variant, random.fork())?;
        let expectations = scenario.expectations();
        cluster.counts_upkeep = expectations.steady_surge.is_some();
        Ok(World {
            scenario: scenario.clone(),
            faults: Faults::new(&scenario.faults, random.fork()),
            clients: Clients::new(&scenario.load, &mut cluster, random.fork())?,
            checkers: Checkers::new(&cluster, expectations, cases, random.fork())?,
            tracer: Tracer::new(variant.level, &cluster.config).map_err(Failure::new)?,
            cluster,
            checks_at: Time::ZERO,
            healed_at: scenario.healed_at,
        })
    }

    /// Runs the whole scenario.
    pub(super) fn run(&mut self) -> Result<(), Failure> {
        for member in 0..self.cluster.members.len() {
            self.cluster.start(member);
        }
        self.pass(self.scenario.healed_at)?;
        self.finish()
    }

    /// Lets time pass. Members, clients and faults act, and the checkers watch.
    pub fn pass(&mut self, time: Duration) -> Result<(), Failure> {
        let end = self.cluster.now() + time;
        loop {
            let deadline = self.faults.deadline().unwrap_or(end);
            match self.cluster.next_event(end.min(deadline).min(self.checks_at)) {
                Some(event) => self.handle(event)?,
                None if self.cluster.now() >= end => return Ok(()),
                None if self.cluster.now() >= deadline => {
                    let is_changing =
                        change(&self.cluster, &self.clients, &self.checkers).is_some();
                    self.faults.act(&mut self.cluster, is_changing)?;
                    self.on_fault()?;
                }
                None => {
                    self.checks_at += progress::INTERVAL;
                    self.check_progress()?;
                }
            }
        }
    }

    fn handle(&mut self, event: Event) -> Result<(), Failure> {
        let now = self.cluster.now();
        match event {
            Event::Turn(mut turn) => self.handle_turn(&mut turn)?,
            Event::Stop(by, traffic) => self.checkers.messages.check_traffic(by, &traffic)?,
            Event::Exit(member, exit) => {
                self.faults.on_exit(&mut self.cluster, member, exit)?;
                self.on_fault()?;
            }
            Event::Client(place) => {
                self.clients.take_turn(place, &mut self.cluster, &mut self.checkers)?
            }
            Event::Note(words) => self.tracer.event(now, || words),
        }
        // A member that has joined may have another place than the file gives it.
        let runs =
            |party| self.cluster.roles().any(|it| it.me().is_some_and(|me| me.party() == party));
        let parties = self.cluster.roles().map(|role| role.party);
        self.tracer.ends(now, parties.filter(|party| !runs(*party)));
        Ok(())
    }

    fn handle_turn(&mut self, turn: &mut Turn) -> Result<(), Failure> {
        let World { cluster, faults, clients, checkers, tracer, .. } = self;
        let member = &cluster.members[cluster.member_at(turn.place)];
        let trace = |step: &Step| tracer.step(cluster.now(), || member.name.clone(), step);
        checkers.check_turn(cluster, turn, trace)?;
        if turn.has_failed {
            return Ok(());
        }
        clients.after_turn_of_role(cluster, turn, checkers)?;
        if faults.trigger(cluster, turn, |cluster| change(cluster, clients, checkers).is_some())? {
            self.on_fault()?;
        }
        Ok(())
    }

    /// Tells the checkers and the clients that a fault has begun or ended.
    pub fn on_fault(&mut self) -> Result<(), Failure> {
        self.checkers.elections.on_fault();
        self.clients.on_fault(&self.cluster);
        self.check_progress()
    }

    fn check_progress(&mut self) -> Result<(), Failure> {
        let Checkers { delivery, progress, ledger, .. } = &mut self.checkers;
        delivery.check(&self.cluster)?;
        progress.check(&self.cluster, ledger, &self.clients.waits(), self.clients.open_writes())
    }

    /// Lets the clients send their last requests, and waits until the cluster has converged. Then checks all that anybody
    /// was told, and all that the members have stored.
    pub fn finish(&mut self) -> Result<(), Failure> {
        self.healed_at = self.cluster.now();
        self.clients.conclude(&mut self.cluster);
        if self.faults.some_stay() {
            self.serve_despite_faults()?;
        }
        self.checkers.elections.restart_count();
        self.converge()?;
        self.checkers.elections.check_count()?;

        let World { scenario, cluster, clients, checkers, .. } = self;
        let exchanges = clients.permitted_exchanges()?;
        checkers.waste.check(cluster, &checkers.ledger, &exchanges)?;
        match &scenario.load.mix.own {
            Some(workload) => answers::check(cluster, &checkers.ledger, workload, exchanges)?,
            None => {
                let workload = StoreWorkload::new(1).on(cluster.new_state_machine());
                answers::check(cluster, &checkers.ledger, &workload, exchanges)?;
            }
        }
        checkers.check_states(cluster)?;
        replay(cluster)
    }

    /// Waits for the last requests for as long as a quorum is sound. Then ends the faults that have stayed.
    fn serve_despite_faults(&mut self) -> Result<(), Failure> {
        loop {
            self.pass(progress::INTERVAL)?;
            self.check_progress()?;
            if !self.checkers.progress.is_timing {
                break;
            }
        }
        self.faults.end_all(&mut self.cluster)?;
        self.on_fault()?;
        self.pass(REST)?;
        self.healed_at = self.cluster.now();
        Ok(())
    }

    /// Waits until nothing is missing any more. That takes time by the length of the log, so it fails only if nobody
    /// gets on for too long.
    fn converge(&mut self) -> Result<(), Failure> {
        // Chores that have failed just before the last fault ended are tried again only after this time.
        let timeout = RETRY_AFTER + progress::bound(&self.cluster);
        let end = self.checkers.ledger.end().max(self.cluster.past.end());
        let mut furthest = 0;
        let mut advanced_at = self.cluster.now();
        loop {
            self.pass(progress::INTERVAL)?;
            let World { cluster, clients, checkers, .. } = self;
            let change = change(cluster, clients, checkers);
            if !cluster.all_are_admitted() || change.is_some() {
                // If a quorum needs the slowest member, no leader stays primary until that member is admitted.
                checkers.elections.restart_count();
            }
            let missing = convergence::missing(cluster, checkers)
                .or(change)
                .or_else(|| clients.unserved())
                .or_else(|| clients.unfinished(cluster, checkers));
            let Some(missing) = missing else {
                if !clients.update(cluster, checkers.steps.closed())? {
                    return Ok(());
                }
                advanced_at = cluster.now();
                continue;
            };
            let position = convergence::position(cluster, end) + clients.watched_until().min(end.0);
            let is_slowed = cluster.members.iter().any(|member| member.is_slowed(cluster.now()));
            if position > furthest || checkers.progress.is_timing || is_slowed {
                furthest = furthest.max(position);
                advanced_at = cluster.now();
            }
            if cluster.now() > advanced_at + timeout {
                fail!(
                    "{} s after the last fault, {missing}",
                    (cluster.now() - self.healed_at).as_secs()
                );
            }
        }
    }
}

/// Says what a change of members or of the protocol's version still waits for.
fn change(cluster: &Cluster, clients: &Clients, checkers: &Checkers) -> Option<String> {
    clients.change().or_else(|| convergence::unknown_change(cluster, checkers.steps.closed()))
}

/// Replays what the members have recorded. A replay has the sound rules, so it would object to any mutant that takes
/// another step, however harmless.
fn replay(cluster: &Cluster) -> Result<(), Failure> {
    if !cluster.settings.records || cluster.variant.rules.are_a_mutants() {
        return Ok(());
    }
    let folder = PathBuf::from(RECORDINGS);
    let disks = Disks::default();
    disks.mount(&folder, &cluster.recordings);
    let replay =
        Replay::new(&cluster.config, &[folder], TraceLevel::Nothing).map_err(Failure::new)?;
    let mut replay = replay.within(environment(&VirtualClock::default(), 0, &disks));
    // An incarnation that begins with a snapshot is not recorded, and pushes out an earlier one.
    let files = cluster.recordings.files();
    let mut names = files.keys().filter_map(|name| RecordingName::parse(name));
    let has_first_lives = names.all(|name| name.incarnation <= INCARNATIONS);
    match replay.go_on(None).map_err(Failure::new)? {
        Replayed { failure: Some(words), .. } => fail!("in a replay, {words}"),
        Replayed { lives: 0, .. } if has_first_lives => fail!("nothing was recorded"),
        _ => Ok(()),
    }
}
