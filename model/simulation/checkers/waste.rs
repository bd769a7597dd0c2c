//! Checks that a cluster without faults slows down under a surge of requests, and does not fall over: nobody campaigns,
//! the primary stays busy, and neither the work nor the bytes grow for each request that is done.
//!
//! Heartbeats, ticks of the clock and polls for reads do not grow with the load. This **upkeep** has a bound of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use synod_paxos::limits::MAX_COMMAND;
use synod_paxos::{Message, RequestId};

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

/// The bytes that each role may send to each other one in a second, for gossip and for QUIC's own packets.
const IDLE_BYTES: f64 = 800.0;

/// The bytes of upkeep that each role may send to each other one in a second.
const UPKEEP_BYTES: f64 = 4_000.0;

/// A slow member may get a decree this long after it was proposed.
const MAX_LAG: Duration = Duration::from_secs(1);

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
    /// The size of each large command that may have crossed the network in the period.
    large: BTreeMap<RequestId, usize>,
}

impl WasteChecker {
    pub(super) fn new(period: Option<Range<Time>>) -> Self {
        WasteChecker { period, first: None, last: None, large: BTreeMap::new() }
    }

    pub(super) fn check_turn(&mut self, cluster: &Cluster, turn: &Turn) -> Result<(), Failure> {
        let at = cluster.now();
        let Some(period) = self.period.clone() else { return Ok(()) };
        if (period.start.saturating_sub(MAX_LAG)..period.end).contains(&at) {
            self.note_large(turn);
        }
        if !period.contains(&at) {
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

    fn note_large(&mut self, turn: &Turn) {
        for message in &turn.traffic.sent {
            let Message::Accept(batch) = message.parts().1 else { continue };
            for command in batch.decrees.iter().flatten() {
                if command.payload.len() > MAX_COMMAND {
                    self.large.insert(command.id, command.payload.len());
                }
            }
        }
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
        let surge =
            Measured { first, last, done, failed, large: self.large.values().copied().collect() };
        surge.check_rate(cluster)?;
        surge.check_bytes(cluster.listed_roles().count())?;
        surge.check_work(ledger)
    }
}

/// The requests that have ended between two readings.
struct Measured<'a> {
    first: Reading,
    last: Reading,
    done: Vec<&'a Exchange>,
    failed: Vec<&'a Exchange>,
    /// The sizes of the large commands. One takes seconds, so it may end after the last reading.
    large: Vec<usize>,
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

    fn check_bytes(&self, roles: usize) -> Result<(), Failure> {
        let commands = self.done.iter().map(|it| it.command.len());
        let whole = commands.filter(|size| *size <= MAX_COMMAND);
        let done = with_overhead(whole.chain(self.large.iter().copied()));
        let failed = with_overhead(self.failed.iter().map(|it| it.command.len()));

        let first = self.first.statistics;
        let last = self.last.statistics;
        let between_members = last.bytes_between_members - first.bytes_between_members;
        let upkeep = last.bytes_of_upkeep - first.bytes_of_upkeep;
        let from_clients = last.bytes_from_clients - first.bytes_from_clients;

        let roles = roles as f64;
        let link_seconds = roles * (roles - 1.0) * (self.last.at - self.first.at).as_secs_f64();
        let max_upkeep = link_seconds * UPKEEP_BYTES;
        if upkeep as f64 > max_upkeep {
            fail!(
                "under overload, members send {upkeep} bytes of heartbeats, ticks and polls, and {max_upkeep:.0} are allowed"
            );
        }
        let for_requests = between_members.saturating_sub(upkeep);
        // A client cannot know that a request will be refused before it has sent it once.
        for (who, sent, needed) in [
            ("members", for_requests, roles * done + link_seconds * IDLE_BYTES),
            ("clients", from_clients, done + failed),
        ] {
            if sent as f64 > MAX_WASTE * needed {
                fail!("under overload, {who} send {sent} bytes where {needed:.0} would do");
            }
        }
        Ok(())
    }
}

/// Returns the bytes that requests of these sizes need to reach one role.
fn with_overhead(sizes: impl Iterator<Item = usize>) -> f64 {
    sizes.map(|size| size + OVERHEAD).sum::<usize>() as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a second in which two roles have sent each other these bytes, and no command has ended.
    fn verdict(upkeep: u64, others: u64, large: &[usize]) -> Result<(), String> {
        let usage = Usage { commands: 0, reads: 0 };
        let first = Reading { at: Time::ZERO, statistics: Statistics::default(), usage };
        let statistics = Statistics {
            bytes_between_members: upkeep + others,
            bytes_of_upkeep: upkeep,
            ..Statistics::default()
        };
        let last = Reading { at: Time::from_secs(1), statistics, usage };
        let surge =
            Measured { first, last, done: Vec::new(), failed: Vec::new(), large: large.to_vec() };
        surge.check_bytes(2).map_err(|failure| failure.what)
    }

    #[test]
    fn upkeep_and_the_other_bytes_each_have_their_own_bound() {
        assert_eq!(verdict(8_000, 2_000, &[]), Ok(()));
        assert!(verdict(0, 2_001, &[]).unwrap_err().contains("2001 bytes where 1600 would do"));
        assert!(verdict(8_001, 0, &[]).unwrap_err().contains("8001 bytes of heartbeats"));
    }

    #[test]
    fn a_large_command_may_reach_each_role_once_although_it_has_not_ended() {
        assert_eq!(verdict(0, 2 * 33_000, &[33_000]), Ok(()));
        assert!(verdict(0, 3 * 33_000, &[33_000]).unwrap_err().contains("members send 99000"));
    }
}
