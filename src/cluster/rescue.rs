//! Saves what a stopped member knows, after a majority of the cluster's disks is lost.
//!
//! Without a majority, nobody can tell which votes belong to chosen decrees. So the saved state is the member's last
//! snapshot, followed by the member's last vote in each later instance. If the member has voted under the ballot that
//! chose a decree, its last vote in this instance is for this decree, because all higher ballots have the same decree.
//! The saved state thus contains each acknowledged write that was chosen with this member's vote. It may also contain
//! writes that were never chosen, and it lacks writes that were chosen without this member's vote.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use serde::Serialize;
use thiserror::Error;

use super::config::ClusterConfig;
use super::member::{Installation, MemberError};
use crate::paxos::learner::Learner;
use crate::paxos::{AnyStateMachine, Decree, Instance, Record, Retention, Snapshot};
use crate::runtime::environment::Environment;
use crate::runtime::snapshots::Stored;

/// The reason why a member's state cannot be saved.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RescueError {
    /// The member is running, or its files cannot be used.
    #[error(transparent)]
    Member(#[from] MemberError),
    /// The member with this name lacks the votes below this instance, and its last snapshot does not cover them.
    #[error(
        "{0} has deleted its votes below log entry {1}, and has no snapshot that reaches this entry. Try \
         another member. An older snapshot or a backup lacks all later writes. See docs/recovery.md"
    )]
    Trimmed(String, Instance),
}

/// The state on the disk of a stopped member, for a cluster that has lost most of its disks for good.
///
/// The state is the member's last snapshot, followed by its votes. It lacks what was decided without this member, and
/// may contain commands that were never decided.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Rescued {
    /// The number of commands in the state.
    pub commands: u64,
    /// The number of these commands that come from votes, and not from the snapshot.
    pub from_votes: u64,
    /// The number of log entries before the last vote that the state lacks.
    pub missing: u64,
    #[serde(skip)]
    snapshot: Arc<Snapshot>,
}

impl Rescued {
    /// Reads the disk of a stopped member. If a part between its snapshot and its votes is deleted, the result is an error,
    /// or with `partial` the state before that part.
    pub fn read(
        config: &ClusterConfig,
        base: &Path,
        name: &str,
        machine: &AnyStateMachine,
        partial: bool,
    ) -> Result<Self, RescueError> {
        let environment = Environment::system();
        let installation = Installation::new(config, base, name, &environment)?;
        let mut records = Vec::new();
        for (kind, _) in installation.roles() {
            records.extend(
                installation
                    .prepare(kind, machine, &BTreeSet::new())?
                    .ready
                    .storage
                    .unwrap_or_default()
                    .0,
            );
        }
        let retention =
            Retention { lease: config.limits.lease, reply_bytes: config.limits.reply_bytes };
        match Rescued::of(&records, machine, retention) {
            (_, Some(trimmed)) if !partial => Err(RescueError::Trimmed(name.to_owned(), trimmed)),
            (rescued, _) => Ok(rescued),
        }
    }

    /// Also returns the end of the deleted part, if the state ends before it.
    pub(crate) fn of(
        records: &[Record],
        machine: &AnyStateMachine,
        retention: Retention,
    ) -> (Self, Option<Instance>) {
        let (sessions, epoch) = Default::default();
        let mut last = Arc::new(Snapshot {
            until: Instance(0),
            applied: 0,
            sessions,
            machine: Arc::new(machine.clone()),
            epoch,
        });
        let (mut begins, mut trimmed) = (BTreeMap::new(), Instance(0));
        for record in records {
            match record.parts().1 {
                Record::Snapshot(snapshot) => last = Arc::clone(snapshot),
                Record::Began(epoch) => drop(begins.insert(epoch.number, epoch.begin)),
                Record::Released(epoch) => {
                    trimmed = trimmed.max(begins.get(epoch).copied().unwrap_or_default())
                }
                Record::Trimmed(until) => trimmed = trimmed.max(*until),
                _ => {}
            }
        }
        begins.insert(last.epoch.number, last.epoch.begin);
        let mut votes: BTreeMap<Instance, Decree> = BTreeMap::new();
        for (epoch, record) in records.iter().map(Record::parts) {
            // Votes beyond the end of their epoch are void.
            let end = begins.range(epoch.saturating_add(1)..).next().map(|(_, begin)| *begin);
            let counts = |at: Instance| last.until <= at && end.is_none_or(|end| at < end);
            votes.extend(
                record
                    .votes()
                    .filter(|vote| counts(vote.instance))
                    .map(|vote| (vote.instance, vote.decree)),
            );
        }
        // A member that has joined has no votes from before its first epoch.
        let first = votes.keys().next().copied();
        let begun = begins.into_values().filter(|begin| first.is_none_or(|first| *begin <= first));
        let trimmed = begun.fold(trimmed, Instance::max);
        let mut later = Learner::after(last.until);
        votes.into_iter().for_each(|(at, decree)| later.learn(at, &[decree].into_iter().collect()));
        let (end, hole) = (
            later.known_until().max(trimmed),
            Some(trimmed).filter(|it| *it > later.first_unchosen()),
        );
        if hole.is_some() {
            later.end_at(later.first_unchosen());
        }
        let snapshot = Arc::new(last.followed_by(&later, retention));
        let missing = (end.0 - last.until.0).saturating_sub(later.stored() as u64);
        (
            Rescued {
                commands: snapshot.applied,
                from_votes: snapshot.applied - last.applied,
                missing,
                snapshot,
            },
            hole,
        )
    }

    /// Writes the state to a file, with which `synod init --from` founds a new cluster.
    pub fn save(&self, config: &ClusterConfig, to: &Path) -> std::io::Result<()> {
        Stored { snapshot: Arc::clone(&self.snapshot), chain: Default::default() }
            .save_as(to, &config.identity())
    }
}
