//! The replicated state: who holds which shard, and a history for watchers.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod::{Context, TypedMachine};

/// The number of changes that are kept for watchers.
const HISTORY: usize = 1000;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Shards {
    leases: BTreeMap<u32, Lease>,
    history: VecDeque<Moved>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Lease {
    pub owner: String,
    /// The end of the lease, by the cluster's time.
    pub until: Duration,
    /// A later owner has a higher one, so a storage can refuse the writes of an earlier owner.
    pub fence: u64,
}

/// A shard has got an owner, or has lost it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Moved {
    /// Counts the changes, from 1.
    pub number: u64,
    pub shard: u32,
    pub owner: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Command {
    /// Takes a free shard, or renews the owner's lease.
    Acquire {
        shard: u32,
        owner: String,
        seconds: u32,
    },
    Release {
        shard: u32,
        owner: String,
    },
    Get {
        shard: u32,
    },
    /// Removes the leases that have ended, so that watchers learn of it.
    Sweep,
}

impl TypedMachine for Shards {
    const NAME: &str = "shards";
    type Command = Command;
    /// The lease on the command's shard, after the command.
    type Reply = Option<Lease>;

    fn apply(&mut self, context: Context, command: Command) -> Option<Lease> {
        let now = context.time;
        match command {
            Command::Acquire { shard, owner, seconds } => {
                let fence = match self.lease(shard, now) {
                    Some(lease) if lease.owner == owner => lease.fence,
                    Some(lease) => return Some(lease),
                    None => {
                        self.note(shard, Some(owner.clone()));
                        context.instance.0
                    }
                };
                let lease =
                    Lease { owner, until: now + Duration::from_secs(seconds.into()), fence };
                self.leases.insert(shard, lease.clone());
                Some(lease)
            }
            Command::Release { shard, owner } => {
                if self.leases.get(&shard).is_some_and(|lease| lease.owner == owner) {
                    self.leases.remove(&shard);
                    self.note(shard, None);
                }
                self.lease(shard, now)
            }
            Command::Get { shard } => self.lease(shard, now),
            Command::Sweep => {
                let ended: Vec<_> =
                    self.leases.extract_if(.., |_, lease| lease.until <= now).collect();
                for (shard, _) in ended {
                    self.note(shard, None);
                }
                None
            }
        }
    }

    fn query(&self, context: Context, command: &Command) -> Option<Option<Lease>> {
        let Command::Get { shard } = command else { return None };
        Some(self.lease(*shard, context.time))
    }
}

impl Shards {
    fn lease(&self, shard: u32, now: Duration) -> Option<Lease> {
        self.leases.get(&shard).filter(|lease| now < lease.until).cloned()
    }

    fn note(&mut self, shard: u32, owner: Option<String>) {
        let number = self.history.back().map_or(1, |last| last.number + 1);
        self.history.push_back(Moved { number, shard, owner });
        if self.history.len() > HISTORY {
            self.history.pop_front();
        }
    }

    pub fn has_ended_leases(&self, now: Duration) -> bool {
        self.leases.values().any(|lease| lease.until <= now)
    }

    /// Returns the kept changes after the one with this number; `None` if there are none yet.
    pub fn changes_after(&self, number: u64) -> Option<Vec<Moved>> {
        let first = self.history.partition_point(|moved| moved.number <= number);
        (first < self.history.len()).then(|| self.history.range(first..).cloned().collect())
    }
}
