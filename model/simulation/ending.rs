//! Judges the end of a run: the cluster must serve and recover, and all that it has told must be true.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::Failure;
use super::client::Client;
use super::environment::{Disks, Seeded, VirtualClock};
use super::faults::REST;
use super::keys::Holder;
use super::ledger::Claim;
use super::member::{Member, RECORDINGS, Role, Standing};
use super::recovery::Home;
use super::replay::{Replay, Replayed};
use super::scenario::{self, Fault};
use super::store::may_write;
use super::trace::TraceLevel;
use super::watcher::Watcher;
use super::world::World;
use crate::env::Environment;
use crate::membership::party::Party;
use crate::model::lab::chaos::verdict::{Exchange, History, Told, judge};
use crate::model::lab::chaos::workload::StoreWorkload;
use crate::net::pump::BATCH;
use crate::paxos::leader::{self, Stance};
use crate::paxos::{Decree, Instance, State};
use crate::status::{HealthState, topic};
use crate::storage::recording::{INCARNATIONS, RecordingName};
use crate::storage::snapshots::RETRY_AFTER;

/// If leaders remember each client for at least this number of instances, no leader forgets a client that is waiting
/// for an answer.
const ROOMY: u64 = 1000;

/// The maximum number of campaigns after the last fault. Several leaders may campaign at the same time, and this may
/// even happen a few times in a row.
const MOST_CAMPAIGNS: u32 = 8;

/// The interval between two checks of the cluster's recovery.
const EVERY: Duration = Duration::from_millis(50);

impl World<'_> {
    /// Runs until the cluster has recovered, and judges the answers to all clients.
    pub(super) fn end_well(&mut self) -> Result<(), Failure> {
        self.go_on(self.calm)?;
        self.serve_despite_faults()?;
        let patience = self.patience();
        let (calm, mut limit) = (self.now, self.now + self.rest_of_snapshots() + patience);
        let history = self.ledger.end().max(Instance(self.scenario.past));
        let mut best = self.progress(history);
        loop {
            self.go_on(self.now + EVERY)?;
            if !self.all_take_part() || self.change().is_some() {
                // If a quorum needs the slowest member, no leader stays primary until that member takes part.
                self.late_rounds.clear();
            }
            let Some(missing) = self.missing() else { break };
            let progress = self.progress(history);
            if progress > best {
                (best, limit) = (progress, limit.max(self.now + patience));
            }
            if self.now > limit {
                let waited = (limit - calm).as_secs();
                let what = format!("{waited} s after the last fault, {missing}");
                return Err(Failure::new(what).at(self.now));
            }
        }
        if self.late_rounds() > MOST_CAMPAIGNS {
            let what = format!("{} campaigns since the last fault", self.late_rounds());
            return Err(Failure::new(what).at(self.now));
        }
        self.check_deadlines().map_err(|failure| failure.at(self.now))?;
        let judged = self.verdict().and_then(|()| self.judge_disks()).and_then(|()| self.replay());
        judged.map_err(|failure| failure.at(self.now))
    }

    /// A snapshot that has failed just before the last fault ends is tried again only after this time. A change of
    /// members waits for it.
    fn rest_of_snapshots(&self) -> Duration {
        let mut faults = self.scenario.faults.iter().map(|planned| planned.fault.bare());
        let may_fail = self.scenario.backups.is_some_and(|full| full < self.members.len())
            || faults.any(|fault| matches!(fault, Fault::Full(_) | Fault::Fail(_)));
        let is_unsaved = self.leaders().flatten().any(|it| it.snapshots().saving().is_some());
        if may_fail && is_unsaved { RETRY_AFTER } else { Duration::ZERO }
    }

    /// How far the leaders and the watcher have come in the log up to `end`. That takes time by the log's length: where
    /// pages are lost or out of order, each may get on by only one page or window with a heartbeat.
    fn progress(&self, end: Instance) -> u64 {
        let known = self.leaders().flatten().map(|it| it.learner().first_unchosen());
        known.chain(self.watcher.as_ref().map(Watcher::seen)).map(|it| it.min(end).0).sum()
    }

    /// The core must serve all clients while the other faults [stay](super::staying). Then these end too.
    fn serve_despite_faults(&mut self) -> Result<(), Failure> {
        let staying: Vec<usize> = self.ongoing.keys().copied().collect();
        let patience = self.patience();
        let limit = self.now + patience;
        while !staying.is_empty()
            && let Some(unserved) = self.unserved()
        {
            if self.now > limit {
                let what = format!(
                    "a healed majority does not serve within {} s: {unserved}",
                    patience.as_secs()
                );
                return Err(Failure::new(what).at(self.now));
            }
            self.go_on(self.now + EVERY)?;
        }
        staying.iter().try_for_each(|number| self.end(*number))?;
        if !staying.is_empty() {
            self.calm = self.calm.max(self.now) + REST;
            self.go_on(self.calm)?;
            self.late_rounds.clear();
        }
        Ok(())
    }

    fn unserved(&self) -> Option<String> {
        let (clients, _) = self.own_clients();
        if let Some(client) = clients.iter().position(|client| !client.is_done()) {
            return Some(format!("client {client} has requests without an outcome"));
        }
        // If the lease is short, the commands of many clients make each other's sessions expire. So does a past that a
        // new primary must still propose.
        let is_short = self.config.limits.lease < ROOMY + self.scenario.past;
        let may_refuse = is_short || self.config.store_limit().is_some();
        let undone: usize = clients.iter().map(|client| client.undone).sum();
        (undone > 0 && !may_refuse)
            .then(|| format!("{undone} requests after the last fault are not done"))
    }

    /// Each disk must give what its role has, and the disks of one member the whole state.
    fn judge_disks(&mut self) -> Result<(), Failure> {
        let (end, first) = (self.ledger.end(), self.first_at_primary());
        for member in self.members.iter().filter(|member| member.standing == Standing::Listed) {
            let home = Home::of(member, &self.config, &self.machine);
            member.roles.iter().try_for_each(|role| self.rehearsals.cut_power(&home, role))?;
            home.rescue(first..end)?.into_iter().for_each(|claim| self.ledger.claim(claim));
        }
        let claim = |leader: &leader::State| {
            let (applied, machine) =
                (leader.executor().count(), leader.executor().machine().clone());
            Claim { by: "a leader".to_owned(), until: end, applied: Some(applied), machine }
        };
        let claims: Vec<Claim> = self.leaders().flatten().map(claim).collect();
        claims.into_iter().for_each(|claim| self.ledger.claim(claim));
        let scenario::Network { delay, jitter, .. } = self.scenario.network;
        let slack = 2 * (delay + jitter);
        self.ledger.audit(self.machine.clone(), self.scenario.keeps_time().then_some(slack))
    }

    /// Replays what the members have recorded. A replay has the sound rules, so it would find any mutant that takes
    /// another step, however harmless.
    fn replay(&self) -> Result<(), Failure> {
        if !self.scenario.is_recorded() || self.rules.are_a_mutants() {
            return Ok(());
        }
        let (disks, folder) = (Disks::default(), PathBuf::from(RECORDINGS));
        disks.mount(&folder, &self.recordings);
        let (clock, random) = (Arc::new(VirtualClock::default()), Arc::new(Seeded::new(0)));
        let replay =
            Replay::new(&self.config, &[folder], TraceLevel::Nothing).map_err(Failure::new)?;
        let mut replay = replay.within(Environment::new(clock, random, Arc::new(disks)));
        // An incarnation that begins with a snapshot is not recorded, and pushes out an earlier one.
        let files = self.recordings.files();
        let has_first_lives = files
            .keys()
            .filter_map(|it| RecordingName::parse(it))
            .all(|it| it.incarnation <= INCARNATIONS);
        match replay.go_on(None).map_err(Failure::new)? {
            Replayed { failure: Some(words), .. } => {
                Err(Failure::new(format!("in a replay, {words}")))
            }
            Replayed { lives: 0, .. } if has_first_lives => {
                Err(Failure::new("nothing was recorded"))
            }
            _ => Ok(()),
        }
    }

    /// The time in which the cluster must recover. It depends on the machines and on the work that is left, and not on
    /// faults that are over.
    pub(super) fn patience(&self) -> Duration {
        let election = self.config.timing.election.as_ref().map_or(Duration::ZERO, |it| it.end);
        let slowest = self.scenario.machines.iter().map(|it| it.sync).max().unwrap_or_default();
        // A new primary proposes the past again, and then the open requests, one window at a time.
        let asked = self.clients.iter().flat_map(|client| &client.exchanges);
        let open = asked.clone().filter(|it| it.told == Told::Unknown).count() as u64;
        let scenario::Network { delay, jitter, .. } = self.scenario.network;
        let windows = (self.scenario.past + open) / self.config.limits.window.max(1);
        let again = 3 * (2 * delay + jitter + slowest).mul_f64(windows as f64);
        // Each acceptor votes for all these proposals, and saves one batch with each sync.
        let again = again + 2 * slowest * (self.scenario.past / BATCH as u64) as u32;
        // A member that lacks the whole log fetches a part of it after each heartbeat.
        let again = again + Duration::from_micros(50) * self.scenario.past as u32;
        // Votes are sent in pages. A short queue drops some pages, so the time limit allows for a megabyte per second.
        let told = Duration::from_micros(asked.map(|it| it.command.len() as u64).sum());
        Duration::from_secs(10) + 10 * election + 40 * slowest + again + told
    }

    /// Splits the clients into the clients of this cluster, and those that must not write.
    fn own_clients(&self) -> (&[Client], &[Client]) {
        self.clients.split_at(self.scenario.load.clients.min(self.clients.len()))
    }

    pub(super) fn listed(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.standing == Standing::Listed)
    }

    pub(super) fn listed_roles(&self) -> impl Iterator<Item = &Role> {
        self.listed().flat_map(|member| &member.roles)
    }

    /// Says what the last change of members or of versions still waits for.
    pub(super) fn change(&self) -> Option<String> {
        if let Some(words) = self.administrator.as_ref()?.waits_for() {
            return Some(format!("a change waits: {words}"));
        }
        let version = self.listed().map(|member| member.speaks).min()?;
        let mut known = self
            .listed_roles()
            .filter_map(|role| Some(role.running.as_ref()?.host.me().membership()));
        let last = (self.judge.closed() as u32, true);
        known.find(|it| (it.stage(), it.version) != (last, version)).map(|it| {
            format!(
                "a member is at {:?} with version {}, and not at {last:?} with {version}",
                it.stage(),
                it.version
            )
        })
    }

    pub(super) fn all_take_part(&self) -> bool {
        self.listed_roles()
            .all(|role| role.running.as_ref().is_some_and(|it| it.host.core.view().takes_part))
    }

    /// Returns the number of campaigns since the time at which the faults had ended and all members took part again.
    pub(super) fn late_rounds(&self) -> u32 {
        self.late_rounds.len() as u32
    }

    fn leaders(&self) -> impl Iterator<Item = Option<&leader::State>> {
        let roles = self.listed_roles();
        let leads = |role: &&Role| matches!(role.party, Party::Leader(_));
        roles.filter(leads).map(|role| role.state().and_then(State::as_leader))
    }

    /// Describes the first unmet condition for the cluster's recovery.
    fn missing(&self) -> Option<String> {
        if let Some(member) = self.listed().find(|member| !member.is_up) {
            return Some(format!("{} is down", member.name));
        }
        let primaries =
            self.leaders().flatten().filter(|it| matches!(it.stance(), Stance::Primary(_)));
        match primaries.count() {
            1 => {}
            count => return Some(format!("{count} leaders are primary")),
        }
        if let Some(words) = self.change() {
            return Some(words);
        }
        if let Some(words) = self.unserved() {
            return Some(words);
        }
        if self.backups.as_ref().is_some_and(|client| !client.is_done()) {
            return Some("no backup was saved".to_owned());
        }
        let known = |leader: &leader::State| leader.learner().first_unchosen();
        let ends: Vec<Instance> = self.leaders().flatten().map(known).collect();
        let end = ends.iter().max().copied().unwrap_or_default();
        if ends.iter().any(|known| *known != end) {
            return Some(format!("leaders know the histories up to {ends:?}"));
        }
        if let Some(words) = self.undone_chore() {
            return Some(words.to_owned());
        }
        if self.watcher.as_ref().is_some_and(|watcher| watcher.seen() < end) {
            return Some("a watcher has not come to the end of the log".to_owned());
        }
        let has_timers =
            |it: &leader::State| !it.executor().machine().due(u64::MAX / 2, 1).is_empty();
        if self.has_open_looks() {
            return Some("a reader has got no view".to_owned());
        }
        if self.scenario.keeps_time()
            && self.scenario.own.is_none()
            && self.leaders().flatten().any(has_timers)
        {
            return Some("a lock has not expired".to_owned());
        }
        let from = self.first_at_primary();
        let missed = self.listed_roles().find_map(|role| {
            let State::Acceptor(acceptor) = role.state()? else { return None };
            let from = from.max(acceptor.trimmed());
            let votes = acceptor.votes_from(from).count() as u64;
            (from.plus(votes) < end)
                .then(|| format!("{} has {votes} votes in the instances {from}..{end}", role.party))
        });
        missed.or_else(|| self.lost_vote()).or_else(|| self.lasting_finding())
    }

    /// Finds a role that is not healthy by its own account, such as one whose digest differs. A full store stays full, and
    /// a failed compaction is tried again only with the next snapshot.
    fn lasting_finding(&self) -> Option<String> {
        self.listed_roles().find_map(|role| {
            let findings = role.running.as_ref()?.host.noticed().findings;
            let lasting = findings.into_iter().find(|finding| {
                finding.state > HealthState::Healthy
                    && ![topic::STORE, topic::SNAPSHOTS].contains(&&*finding.about)
            })?;
            Some(format!("{} reports that it {}", role.party, lasting.words))
        })
    }

    /// The first instance whose decree the primary can still give to an acceptor. After a restart, it has none from
    /// before its snapshot. Leaders that have skipped this snapshot keep the trim point lower, until the next one is
    /// due.
    fn first_at_primary(&self) -> Instance {
        let primary = self.leaders().flatten().find(|it| it.is_current());
        primary.map(|it| it.learner().trimmed()).unwrap_or_default()
    }

    /// Finds something that no client waits for, and that must happen all the same.
    fn undone_chore(&self) -> Option<&'static str> {
        let leaders = || self.leaders().flatten();
        let is_saved = |it: &leader::State| {
            it.snapshots().saving().is_none() && it.snapshots().kept_until() >= it.epoch().begin
        };
        if !leaders().all(is_saved) {
            return Some("a leader has not saved the snapshot that is due");
        }
        let kept = leaders().map(|it| it.snapshots().kept_until()).min()?;
        let lags = |state: &State| matches!(state, State::Acceptor(it) if it.trimmed() < kept);
        if self.listed_roles().filter_map(Role::state).any(lags) {
            return Some("an acceptor keeps votes that all leaders have in their snapshots");
        }
        if leaders().any(|it| it.learner().trimmed() < it.snapshots().first_needed()) {
            return Some("a leader keeps decrees that nobody needs");
        }
        let machines = || leaders().map(|it| it.executor().machine());
        let common = machines().map(|it| it.version()).min()?;
        machines()
            .any(|it| it.active() < common)
            .then_some("a version that all leaders have is not active")
    }

    /// Finds a vote that would give a rescue from this one disk another log than the leaders have.
    fn lost_vote(&self) -> Option<String> {
        let logs = self.leaders().flatten().map(leader::State::learner);
        let log = logs.max_by_key(|log| log.trimmed())?;
        self.listed_roles().find_map(|role| {
            let State::Acceptor(acceptor) = role.state()? else { return None };
            let mut votes = acceptor.votes_from(log.trimmed());
            let lost = votes.find(|vote| log.get(vote.instance) != Some(vote.decree.view()))?;
            Some(format!("{} keeps a vote at {} that has lost", role.party, lost.instance))
        })
    }

    /// Returns the log of a leader: all chosen decrees, each with a flag that is true if the leader applied the decree.
    /// If the leader has deleted log entries, the missing entries come from the ledger.
    fn history(&self, leader: &leader::State) -> History {
        let (applied, known) = (leader.executor().applied(), leader.learner());
        let trimmed = self.ledger.before(known.trimmed()).into_iter();
        let decrees = known.chosen();
        let held = decrees
            .map(|(at, decree)| (Decree::copy_of(decree), applied.binary_search(&at).is_ok()));
        trimmed.chain(held).collect()
    }

    fn verdict(&self) -> Result<(), Failure> {
        let (own, strangers) = self.own_clients();
        let may_read = |it: &Exchange| {
            self.scenario.uses.intruder.is_some_and(Holder::may_read)
                && it.id.is_some_and(|id| id.is_read())
        };
        // A tenant's commands that write nothing may be in the log.
        let is_tenant = |it: &Exchange| {
            self.scenario.uses.intruder == Some(Holder::Tenant) && !may_write(&it.command)
        };
        let (intruder, strangers) = match self.scenario.uses.intruder {
            Some(_) => {
                strangers.split_last().map_or((None, strangers), |(last, rest)| (Some(last), rest))
            }
            None => (None, strangers),
        };
        // The run does not wait for an intruder.
        let unsettled: Vec<Exchange> = intruder.into_iter().flat_map(Client::unsettled).collect();
        let (allowed, forbidden): (Vec<&Exchange>, Vec<_>) = intruder
            .iter()
            .flat_map(|client| &client.exchanges)
            .chain(&unsettled)
            .partition(|it| may_read(it) || is_tenant(it));
        let mut forbidden = strangers.iter().flat_map(|client| &client.exchanges).chain(forbidden);
        if let Some(Exchange { told, .. }) = forbidden.find(|it| matches!(it.told, Told::Done(_))) {
            return Err(Failure::new(format!("a client that has no access was told {told:?}")));
        }
        let histories: Vec<History> =
            self.leaders().flatten().map(|leader| self.history(leader)).collect();
        let exchanges = own.iter().flat_map(|client| &client.exchanges).chain(allowed).cloned();
        let exchanges: Vec<Exchange> = exchanges.chain(self.past.requests()).collect();
        let judged = match &self.scenario.own {
            Some(own) => judge(&own.workload, &exchanges, &histories),
            None => judge(&StoreWorkload::new(1).on(self.machine.clone()), &exchanges, &histories),
        };
        if !judged.verdict.holds() {
            let problems: Vec<String> = judged.problems().collect();
            let what = format!("what clients were told is not true: {}", problems.join("; "));
            let instance = judged.wrong.map(|(instance, _)| instance);
            return Err(Failure { instance, ..Failure::new(what) });
        }
        let mut remembered = self.leaders().flatten().map(|leader| {
            let executor = leader.executor();
            let is_in_memory = executor.machine().has_applied().is_none();
            (executor.count(), is_in_memory.then(|| executor.sessions()))
        });
        let first = remembered.next();
        match remembered.all(|other| Some(other) == first) {
            true => Ok(()),
            false => Err(Failure::new("leaders with equal logs remember different things")),
        }
    }
}
