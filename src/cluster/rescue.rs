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

use thiserror::Error;

use super::config::ClusterConfig;
use super::member::{Installation, MemberError};
use crate::paxos::learner::Learner;
use crate::paxos::{Instance, Record, Retention, Snapshot};
use crate::runtime::environment::Environment;
use crate::runtime::snapshots::Stored;

/// The reason why a member's state cannot be saved.
#[derive(Debug, Error)]
pub enum RescueError {
    #[error(transparent)]
    Member(#[from] MemberError),
    /// The member has deleted votes that its last snapshot does not cover.
    #[error(
        "{0} has deleted its votes below log entry {1}, and has no snapshot that reaches this entry. Try \
         another member. An older snapshot or a backup lacks all later writes. See docs/recovery.md"
    )]
    Trimmed(String, Instance),
}

/// Saves the state of a stopped member to a new file. Returns the number of instances before the last vote that are
/// neither in the member's snapshot nor among its votes.
pub fn rescue(
    config: &ClusterConfig,
    base: &Path,
    name: &str,
    to: &Path,
) -> Result<u64, RescueError> {
    let environment = Environment::system();
    let installation = Installation::new(config, base, name, &environment)?;
    let machine = config.machine.start();
    let snapshot = Snapshot {
        until: Instance(0),
        applied: 0,
        sessions: Default::default(),
        machine: Arc::new(machine.clone()),
    };
    let (mut last, mut votes, mut trimmed) = (Arc::new(snapshot), BTreeMap::new(), Instance(0));
    for (kind, _) in installation.roles() {
        let ready = installation.prepare(kind, &machine, &BTreeSet::new())?.ready;
        for record in ready.storage.unwrap_or_default().0 {
            match record {
                Record::Snapshot(snapshot) => last = snapshot,
                Record::Voted(_) | Record::VotedRun(_) => {
                    votes.extend(record.votes().map(|vote| (vote.instance, vote.decree)))
                }
                Record::Trimmed(until) => trimmed = trimmed.max(until),
                Record::Round(_) | Record::Promised(_) => {}
            }
        }
    }
    if last.until < trimmed {
        return Err(RescueError::Trimmed(name.to_owned(), trimmed));
    }
    let mut later = Learner::after(last.until);
    votes.into_iter().for_each(|(at, decree)| later.learn(at, &[decree].into_iter().collect()));
    let retention =
        Retention { lease: config.limits.lease, reply_bytes: config.limits.reply_bytes };
    let snapshot = Arc::new(last.followed_by(&later, retention));
    let missing = (snapshot.until.0 - last.until.0).saturating_sub(later.stored() as u64);
    Stored { snapshot, chain: Default::default() }
        .save_as(to, &config.identity())
        .map_err(|source| MemberError::Folder { path: to.to_owned(), source })?;
    Ok(missing)
}
