//! Checks that a cluster without faults slows down under a surge of requests, and does not fall over: nobody campaigns,
//! the primary stays busy, and neither the work nor the bytes grow for each request that is done.

use std::collections::BTreeSet;
use std::ops::Range;

use super::ledger::Ledger;
use crate::model::lab::chaos::verdict::{Exchange, Told};
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::processor::Usage;
use crate::model::simulation::cluster::turn::Turn;
use crate::model::simulation::cluster::{Cluster, Statistics};
use crate::model::simulation::failure::{Failure, fail};

/// The work and the bytes may exceed what is needed by this factor. The rate may fall short by it.
const MAX_WASTE: f64 = 1.25;

/// The bytes that a request may need beside its command, for each role that it reaches: headers, tags, and the answer.
const OVERHEAD: usize = 256;

/// The bytes that each role may send to each other one in a second, for heartbeats and the like.
const IDLE_BYTES: f64 = 800.0;

/// The counters of the cluster and of its primary at one time.
#[derive(Clone, Copy, Debug)]
struct Reading {
    at: Time,
    statistics: Statistics,
    usage: Usage,
}

#[derive(Debug)]
pub struct WasteChecker {
    /// The time in which the surge is steady; `None` if the run has none.
    period: Option<Range<Time>>,
    first: Option<Reading>,
    last: Option<Reading>,
}

impl WasteChecker {
    pub(super) fn new(period: Option<Range<Time>>) -> Self {
        WasteChecker { period, first: None, last: None }
    }

    pub(super) fn check_turn(&mut self, cluster: &Cluster, turn: &Turn) -> Result<(), Failure> {
        let at = cluster.now();
        if !self.period.as_ref().is_some_and(|period| period.contains(&at)) {
            return Ok(());
        }
        let role = cluster.role_at(turn.place);
        if turn.before.round < turn.after.round {
            fail!("{} campaigns, only because the load is high", role.party);
        }
        if let Some(running) = &role.running
            && turn.after.leads.is_some()
        {
            let usage = running.processor.usage();
            self.last = Some(Reading { at, statistics: cluster.statistics, usage });
            self.first = self.first.or(self.last);
        }
        Ok(())
    }

    /// Checks the surge at the end of the run, when all requests have their outcomes.
    pub fn check(
        &self,
        cluster: &Cluster,
        ledger: &Ledger,
        exchanges: &[Exchange],
    ) -> Result<(), Failure> {
        if self.period.is_none() {
            return Ok(());
        }
        let (Some(first), Some(last)) = (self.first, self.last) else {
            fail!("nobody is primary, only because the load is high");
        };
        let has_ended =
            |it: &&Exchange| (first.at..last.at).contains(&Time::from_nanos(it.answered));
        let (done, failed) =
            exchanges.iter().filter(has_ended).partition(|it| matches!(it.told, Told::Done(_)));
        let surge = Measured { first, last, done, failed };
        surge.check_rate(cluster)?;
        surge.check_bytes(cluster)?;
        surge.check_work(ledger)
    }
}

/// The requests that have ended between two readings.
struct Measured<'a> {
    first: Reading,
    last: Reading,
    done: Vec<&'a Exchange>,
    failed: Vec<&'a Exchange>,
}

impl Measured<'_> {
    /// Compares the primary with one that has the slowest processor, and takes one command at a time.
    fn check_rate(&self, cluster: &Cluster) -> Result<(), Failure> {
        let settings = &cluster.settings;
        let agreement = 2 * (settings.network.longest_round_trip() + settings.slowest_sync());
        let time = self.last.at - self.first.at;
        let possible = time.div_duration_f64(settings.slowest_apply() + agreement);
        let work = self.last.usage.in_commands() - self.first.usage.in_commands();
        if work * MAX_WASTE < possible {
            fail!(
                "under overload, the primary does the work of {work:.0} commands, not {possible:.0}"
            );
        }
        Ok(())
    }

    fn check_work(&self, ledger: &Ledger) -> Result<(), Failure> {
        let is_read = |it: &&&Exchange| it.id.is_some_and(|id| id.is_read());
        let reads = self.done.iter().filter(is_read).count() as u64;
        let needed = Usage { commands: self.done.len() as u64 - reads, reads };

        let applied: BTreeSet<_> = ledger.applied().map(|command| command.id).collect();
        let late = self.failed.iter().filter(|it| it.id.is_some_and(|id| applied.contains(&id)));
        let spent = Usage {
            commands: needed.commands + late.count() as u64,
            reads: self.last.usage.reads - self.first.usage.reads,
        };
        if spent.in_commands() > MAX_WASTE * needed.in_commands() {
            fail!("under overload, the primary runs {spent}, and {needed} are done in time");
        }
        Ok(())
    }

    fn check_bytes(&self, cluster: &Cluster) -> Result<(), Failure> {
        let size = |requests: &[&Exchange]| {
            requests.iter().map(|it| it.command.len() + OVERHEAD).sum::<usize>() as f64
        };
        let (first, last) = (self.first.statistics, self.last.statistics);
        let roles = cluster.listed_roles().count() as f64;
        let idle =
            roles * (roles - 1.0) * IDLE_BYTES * (self.last.at - self.first.at).as_secs_f64();
        let between_members = last.bytes_between_members - first.bytes_between_members;
        let from_clients = last.bytes_from_clients - first.bytes_from_clients;
        // A client cannot know that a request will be refused before it has sent it once.
        for (who, sent, needed) in [
            ("members", between_members, roles * size(&self.done) + idle),
            ("clients", from_clients, size(&self.done) + size(&self.failed)),
        ] {
            if sent as f64 > MAX_WASTE * needed {
                fail!("under overload, {who} send {sent} bytes where {needed:.0} would do");
            }
        }
        Ok(())
    }
}
