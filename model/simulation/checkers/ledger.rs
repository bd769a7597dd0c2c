//! The log as the leaders have learned it, with a state machine that applies it apart from all members. The ledger checks
//! the states of the leaders, and those that leave the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use synod_paxos::payload::Payload;
use synod_paxos::{
    Answer, AnyStateMachine, ClientId, Command, Context, Decree, Instance, Limits, PAXOS, leader,
};

use super::store::PlainStore;
use crate::model::lab::chaos::verdict::{History, PlainLog, ReadTimes};
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::past::Past;
use crate::model::simulation::cluster::watched::Learned;
use crate::model::simulation::failure::{Failure, fail};
use crate::storage::disk_machine::OnDisk;

/// The most that a leader counts for a decree beside its command, in bytes.
const MAX_OVERHEAD: u64 = 600;

#[derive(Debug, Default)]
pub struct Ledger {
    entries: BTreeMap<Instance, Entry>,
    /// The size of all commands, and [`MAX_OVERHEAD`] for each decree.
    bytes: u64,
    claims: Vec<DescribedClaim>,
    /// The answers that state machines on disk have found again after a restart.
    recovered_answers: BTreeMap<Instance, BTreeSet<Answer>>,
    /// The queries that describe a user's state; `None` for the key-value store.
    queries: Option<Arc<[Vec<u8>]>>,
    /// The last applied command of each client, until its lease has ended.
    last: BTreeMap<ClientId, Command>,
    pub(super) read_times: ReadTimes,
}

#[derive(Debug)]
struct Entry {
    decree: Decree,
    is_applied: bool,
    /// When the first leader has learned the decree.
    at: Time,
}

/// Somebody takes this for the state before the instance `until`.
#[derive(Debug)]
pub struct Claim {
    pub by: String,
    pub until: Instance,
    /// The number of applied commands, if that is claimed too.
    pub applied: Option<u64>,
    pub machine: AnyStateMachine,
}

/// A [`Claim`] that takes little memory.
#[derive(Debug)]
struct DescribedClaim {
    by: String,
    until: Instance,
    applied: Option<u64>,
    state: Description,
}

/// The version of a state, and its snapshot or its answers to some queries.
#[derive(Debug, PartialEq)]
enum Description {
    Snapshot(u32, blake3::Hash),
    /// A reader's view has no version.
    View(blake3::Hash),
    Answers(Vec<Option<Answer>>),
}

impl Ledger {
    pub(super) fn new(past: &Past, queries: Option<Arc<[Vec<u8>]>>) -> Self {
        let mut entries = BTreeMap::new();
        if let Some(backup) = &past.backup {
            let entry = |decree, is_applied| Entry { decree, is_applied, at: Time::ZERO };
            entries.extend(past.decrees().map(|(at, decree)| (at, entry(decree, true))));
            // The last instance before the new cluster's first one stands for the backup.
            entries.insert(Instance(backup.first.0 - 1), entry(Decree::Noop, false));
        }
        Ledger { entries, queries, ..Ledger::default() }
    }

    fn describe(&self, machine: &AnyStateMachine) -> Description {
        match self.queries.as_deref().unwrap_or_default() {
            [] => Description::Snapshot(machine.active(), blake3::hash(&machine.snapshot())),
            queries => Description::Answers(
                queries
                    .iter()
                    .map(|it| machine.query(Context::default(), it, &mut Vec::new()))
                    .collect(),
            ),
        }
    }

    /// Notes the times that a host has given to the reads among these requests.
    pub(super) fn note_reads(&mut self, requests: &[Command]) {
        for read in requests.iter().filter(|it| it.id.is_read() && it.view().read_time() > 0) {
            self.read_times.entry(read.id).or_default().insert(read.view().read_time());
        }
    }

    /// Adds what a leader has learned, and checks that all leaders apply the same commands.
    pub(super) fn learn(&mut self, learned: &[Learned], now: Time) -> Result<(), Failure> {
        for (at, decree, is_applied) in learned {
            if let Some(command) = decree.command()
                && *is_applied
                && *at >= self.end()
            {
                self.last.insert(command.id.client, command.clone());
            }
            let new = || {
                let size = decree.command().map_or(0, |command| command.payload.len());
                self.bytes += size as u64 + MAX_OVERHEAD;
                Entry { decree: decree.clone(), is_applied: *is_applied, at: now }
            };
            if self.entries.entry(*at).or_insert_with(new).is_applied != *is_applied {
                fail!("{decree} at {at} is applied by one leader, and not by another");
            }
        }
        Ok(())
    }

    /// Checks that a leader forgets a client only if it would refuse that client's commands, whenever they came again.
    pub(super) fn check_sessions(
        &mut self,
        leader: &leader::State,
        limits: &Limits,
    ) -> Result<(), Failure> {
        let executor = leader.executor();
        let end = self.end();
        if leader.learner().first_unchosen() < end {
            return Ok(());
        }
        let is_forgotten =
            |client: &ClientId, _: &mut Command| !executor.sessions().remembers(*client);
        for (_, last) in self.last.extract_if(.., is_forgotten) {
            if executor.admit(last.view(), end, limits, &PAXOS).is_ok() {
                fail!("{last} would be applied again at {end}");
            }
        }
        Ok(())
    }

    /// Returns false if all decrees together certainly have fewer bytes than this, by the count of any leader.
    pub fn may_exceed(&self, limit: u64) -> bool {
        self.bytes >= limit
    }

    /// Returns the applied commands, the last one first.
    pub fn applied(&self) -> impl Iterator<Item = &Command> {
        let applied = self.entries.values().rev().filter(|entry| entry.is_applied);
        applied.filter_map(|entry| entry.decree.command())
    }

    pub fn end(&self) -> Instance {
        self.entries.last_key_value().map_or(Instance(0), |(at, _)| at.next())
    }

    /// The decree of an instance, and whether it was applied.
    pub fn get(&self, at: Instance) -> Option<(&Decree, bool)> {
        self.entries.get(&at).map(|entry| (&entry.decree, entry.is_applied))
    }

    pub(super) fn before(&self, end: Instance) -> History {
        self.entries.range(..end).map(|(_, it)| (it.decree.clone(), it.is_applied)).collect()
    }

    pub fn claim(&mut self, Claim { by, until, applied, machine }: Claim) {
        self.claims.push(DescribedClaim { by, until, applied, state: self.describe(&machine) });
    }

    /// Notes that a reader has seen the state with this snapshot before the instance `until`.
    pub fn claim_view(&mut self, until: Instance, snapshot: &[u8]) {
        let state = Description::View(blake3::hash(snapshot));
        self.claims.push(DescribedClaim { by: "a reader".to_owned(), until, applied: None, state });
    }

    /// Notes the answers that a leader would give to repeated requests.
    pub(super) fn claim_answers(&mut self, leader: &leader::State) {
        let executor = leader.executor();
        let saved = OnDisk::of(executor.machine()).map(OnDisk::saved_answers).unwrap_or_default();
        let in_sessions =
            executor.sessions().answers().map(|(_, done)| (done.instance, done.answer.clone()));
        for (instance, answer) in in_sessions.chain(saved) {
            self.recovered_answers.entry(instance).or_default().insert(answer);
        }
    }

    /// Applies the log to this machine, and checks all claims. `slack` is the longest round trip.
    pub(super) fn audit(
        &mut self,
        mut machine: AnyStateMachine,
        slack: Duration,
    ) -> Result<(), Failure> {
        self.check_terms()?;
        self.claims.sort_by_key(|claim| claim.until);
        let mut claims = self.claims.iter().peekable();
        let mut store = PlainStore::new(slack);
        let mut log = PlainLog::default();
        let mut applied = 0;
        for (instance, entry) in &self.entries {
            while let Some(claim) = claims.next_if(|claim| claim.until <= *instance) {
                self.check_claim(claim, &machine, applied)?;
            }
            applied += u64::from(entry.is_applied);
            let Some((context, command)) = log.next(*instance, &entry.decree, entry.is_applied)
            else {
                continue;
            };
            let is_of_store = command.view().activates().is_none() && self.queries.is_none();
            let before = machine.clone();
            let Ok(answer) = machine.execute(context, command.view()) else {
                machine = before;
                continue;
            };
            let mut recovered = self.recovered_answers.get(instance).into_iter().flatten();
            if let Some(wrong) = recovered.find(|recovered| !recovered.agrees_with(&answer)) {
                fail!("after a restart, a leader has the wrong answer '{wrong}' for {instance}");
            }
            if let Answer::Reply(reply) = answer
                && is_of_store
                && let Err(words) = store.check(&command.payload, &reply, entry.at)
            {
                fail!("at instance {instance}, {words}");
            }
        }
        for claim in claims {
            self.check_claim(claim, &machine, applied)?;
        }
        if matches!(self.describe(&machine), Description::Answers(answers) if answers.contains(&None))
        {
            fail!("the state machine does not answer a query by which states are to be compared");
        }
        Ok(())
    }

    /// Checks that each conditional command that is applied has the term of the highest takeover before it.
    fn check_terms(&self) -> Result<(), Failure> {
        let mut highest = None;
        for (instance, entry) in &self.entries {
            let Some(command) = entry.decree.view() else { continue };
            highest = highest.max(command.takes_over());
            if let Payload::Conditional(term, _) = Payload::decode(command.payload)
                && entry.is_applied
                && Some(term) != highest
            {
                fail!(
                    "a command of the term {term} is applied at {instance}, when that term is over"
                );
            }
        }
        Ok(())
    }

    fn check_claim(
        &self,
        claim: &DescribedClaim,
        machine: &AnyStateMachine,
        applied: u64,
    ) -> Result<(), Failure> {
        let right = match claim.state {
            Description::View(_) => Description::View(blake3::hash(&machine.snapshot())),
            _ => self.describe(machine),
        };
        if claim.applied.is_some_and(|claimed| claimed != applied) || claim.state != right {
            let how = self.difference(&claim.state, &right).unwrap_or_default();
            fail!("{} has another state than the log gives before {}{how}", claim.by, claim.until);
        }
        Ok(())
    }

    fn difference(&self, claimed: &Description, right: &Description) -> Option<String> {
        let (Description::Answers(claimed), Description::Answers(right)) = (claimed, right) else {
            return None;
        };
        let mut all = self.queries.as_deref()?.iter().zip(claimed.iter().zip(right));
        let (query, (claimed, right)) = all.find(|(_, (claimed, right))| claimed != right)?;
        let [claimed, right] = [claimed.as_ref()?, right.as_ref()?].map(Answer::to_string);
        Some(format!(": '{}' gives {claimed:.80}, and not {right:.80}", query.escape_ascii()))
    }
}
