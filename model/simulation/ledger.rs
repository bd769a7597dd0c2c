//! The log as the leaders have learned it, with a state machine that applies it apart from all members. The ledger judges
//! the states of the leaders, and those that leave the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Failure;
use super::scenario::Time;
use super::store::PlainStore;
use super::watched::Learned;
use crate::model::lab::chaos::verdict::History;
use crate::paxos::{
    Answer, AnyStateMachine, ClientId, Command, Context, Decree, Instance, Limits, PAXOS, leader,
};

#[derive(Debug, Default)]
pub(super) struct Ledger {
    entries: BTreeMap<Instance, Entry>,
    claims: Vec<Claim>,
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
    pub(super) applied: u64,
    pub(super) machine: AnyStateMachine,
}

impl Ledger {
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

    pub(super) fn claim(&mut self, claim: Claim) {
        self.claims.push(claim);
    }

    /// Applies the log to this machine, and judges all claims. `slack` is the longest round trip, or `None` if a wrong
    /// clock may let keys expire early.
    pub(super) fn audit(
        &mut self,
        mut machine: AnyStateMachine,
        slack: Option<Duration>,
    ) -> Result<(), Failure> {
        self.claims.sort_by_key(|claim| claim.until);
        let (mut claims, mut applied) = (self.claims.iter().peekable(), 0);
        let (mut store, mut time) = (PlainStore::new(slack), 0);
        for (instance, entry) in &self.entries {
            while let Some(claim) = claims.next_if(|claim| claim.until <= *instance) {
                claim.judge(&machine, applied)?;
            }
            time = time.max(entry.decree.view().and_then(|it| it.time()).unwrap_or_default());
            let Some(command) = entry.decree.view().filter(|_| entry.is_applied) else { continue };
            let (before, context) =
                (machine.clone(), Context::new(*instance, Duration::from_millis(time)));
            applied += 1;
            match machine.execute(context, command) {
                Ok(Answer::Reply(reply)) if command.activates().is_none() => {
                    let judged = store.judge(command.payload, &reply, entry.at);
                    judged.map_err(|words| {
                        Failure::new(format!("at instance {instance}, {words}"))
                    })?;
                }
                Ok(_) => {}
                Err(_) => machine = before,
            }
        }
        claims.try_for_each(|claim| claim.judge(&machine, applied))
    }
}

impl Claim {
    fn judge(&self, machine: &AnyStateMachine, applied: u64) -> Result<(), Failure> {
        let Claim { by, until, .. } = self;
        let wrong =
            || Failure::new(format!("{by} has another state than the log gives before {until}"));
        (self.applied == applied && self.machine == *machine).then_some(()).ok_or_else(wrong)
    }
}
