//! The log as the leaders have learned it, with a state machine that applies it apart from all members. The ledger judges
//! the states of the leaders, and those that leave the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::Failure;
use super::scenario::{Scenario, Time};
use super::store::PlainStore;
use super::watched::Learned;
use crate::model::lab::chaos::verdict::{History, PlainLog};
use crate::paxos::{
    Answer, AnyStateMachine, ClientId, Command, Decree, Instance, Limits, PAXOS, leader,
};

#[derive(Debug, Default)]
pub(super) struct Ledger {
    entries: BTreeMap<Instance, Entry>,
    /// Who has made each claim, its end, its count and its state.
    claims: Vec<(String, Instance, Option<u64>, Description)>,
    /// The queries that describe a user's state; `None` for the key-value store.
    queries: Option<Arc<[Vec<u8>]>>,
    /// The last applied command of each client, until its lease has ended.
    last: BTreeMap<ClientId, Command>,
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
pub(super) struct Claim {
    pub(super) by: String,
    pub(super) until: Instance,
    /// The number of applied commands, if that is claimed too.
    pub(super) applied: Option<u64>,
    pub(super) machine: AnyStateMachine,
}

/// The version of a state, and its snapshot or its answers to some queries.
#[derive(Debug, PartialEq)]
enum Description {
    Snapshot(u32, blake3::Hash),
    Answers(Vec<Option<Answer>>),
}

impl Ledger {
    pub(super) fn new(scenario: &Scenario) -> Self {
        Ledger {
            queries: scenario.own.as_ref().map(|own| Arc::clone(&own.queries)),
            ..Ledger::default()
        }
    }

    fn describe(&self, machine: &AnyStateMachine) -> Description {
        match self.queries.as_deref().unwrap_or_default() {
            [] => Description::Snapshot(machine.active(), blake3::hash(&machine.snapshot())),
            queries => Description::Answers(
                queries.iter().map(|it| machine.query(it, &mut Vec::new())).collect(),
            ),
        }
    }

    /// All leaders must apply the same commands.
    pub(super) fn learn(&mut self, learned: &[Learned], now: Time) -> Result<(), Failure> {
        for (at, decree, is_applied) in learned {
            if let Some(command) = decree.command().filter(|_| *is_applied && *at >= self.end()) {
                self.last.insert(command.id.client, command.clone());
            }
            let new = || Entry { decree: decree.clone(), is_applied: *is_applied, at: now };
            if self.entries.entry(*at).or_insert_with(new).is_applied != *is_applied {
                let words =
                    format!("{decree} at {at} is applied by one leader, and not by another");
                return Err(Failure::new(words));
            }
        }
        Ok(())
    }

    /// A leader may forget a client only if it would refuse that client's commands, whenever they came again.
    pub(super) fn judge_memory(
        &mut self,
        leader: &leader::State,
        limits: &Limits,
    ) -> Result<(), Failure> {
        let (executor, end) = (leader.executor(), self.end());
        if leader.learner().first_unchosen() < end {
            return Ok(());
        }
        let mut forgotten =
            self.last.extract_if(.., |client, _| !executor.sessions().remembers(*client));
        match forgotten.find(|(_, last)| executor.admit(last.view(), end, limits, &PAXOS).is_ok()) {
            Some((_, last)) => Err(Failure::new(format!("{last} would be applied again at {end}"))),
            None => Ok(()),
        }
    }

    pub(super) fn end(&self) -> Instance {
        self.entries.last_key_value().map_or(Instance(0), |(at, _)| at.next())
    }

    /// The decree of an instance, and whether it was applied.
    pub(super) fn get(&self, at: Instance) -> Option<(&Decree, bool)> {
        self.entries.get(&at).map(|entry| (&entry.decree, entry.is_applied))
    }

    pub(super) fn before(&self, end: Instance) -> History {
        self.entries.range(..end).map(|(_, it)| (it.decree.clone(), it.is_applied)).collect()
    }

    pub(super) fn claim(&mut self, Claim { by, until, applied, machine }: Claim) {
        self.claims.push((by, until, applied, self.describe(&machine)));
    }

    /// Applies the log to this machine, and judges all claims. `slack` is the longest round trip, or `None` if a wrong
    /// clock may let keys expire early.
    pub(super) fn audit(
        &mut self,
        mut machine: AnyStateMachine,
        slack: Option<Duration>,
    ) -> Result<(), Failure> {
        self.claims.sort_by_key(|(_, until, ..)| *until);
        let (mut claims, mut applied) = (self.claims.iter().peekable(), 0);
        let mut judge_claims = |end, machine: &AnyStateMachine, applied| {
            while let Some((by, until, count, state)) =
                claims.next_if(|(_, until, ..)| *until <= end)
            {
                let right = self.describe(machine);
                if count.is_some_and(|count| count != applied) || *state != right {
                    let how = self.difference(state, &right).unwrap_or_default();
                    return Err(Failure::new(format!(
                        "{by} has another state than the log gives before {until}{how}"
                    )));
                }
            }
            Ok(())
        };
        let (mut store, mut log) = (PlainStore::new(slack), PlainLog::default());
        for (instance, entry) in &self.entries {
            judge_claims(*instance, &machine, applied)?;
            applied += u64::from(entry.is_applied);
            let Some((context, command)) = log.next(*instance, &entry.decree, entry.is_applied)
            else {
                continue;
            };
            let before = machine.clone();
            match machine.execute(context, command.view()) {
                Ok(Answer::Reply(reply))
                    if command.view().activates().is_none() && self.queries.is_none() =>
                {
                    let judged = store.judge(&command.payload, &reply, entry.at);
                    judged.map_err(|words| {
                        Failure::new(format!("at instance {instance}, {words}"))
                    })?;
                }
                Ok(_) => {}
                Err(_) => machine = before,
            }
        }
        judge_claims(Instance(u64::MAX), &machine, applied)?;
        match self.describe(&machine) {
            Description::Answers(answers) if answers.contains(&None) => Err(Failure::new(
                "the state machine does not answer a query by which states are to be compared",
            )),
            _ => Ok(()),
        }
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
