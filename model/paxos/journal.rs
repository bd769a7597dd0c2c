//! The journal of an actor in a system. It deletes all that a real one may, so a record that is forgotten shows.

use std::collections::BTreeMap;

use synod_paxos::{Instance, Record, Standing, Storage, Vote, runs_of};

/// Adds records to a journal. It keeps their [`Standing`], the last snapshot and state machine, and the last votes that
/// are not trimmed. Equal contents give equal records.
pub fn append(journal: Option<&Storage>, more: &Storage) -> Storage {
    let mut standing = Standing::default();
    let mut votes: BTreeMap<u32, BTreeMap<Instance, Vote>> = BTreeMap::new();
    let mut snapshot = None;
    let mut machine = None;
    for record in journal.into_iter().chain([more]).flat_map(|storage| &storage.0) {
        standing.add(record);
        for vote in record.votes() {
            votes.entry(record.parts().0).or_default().insert(vote.instance, vote);
        }
        match record {
            Record::Snapshot(_) => snapshot = Some(record.clone()),
            Record::Machine(_) => machine = Some(record.clone()),
            _ => {}
        }
    }

    let mut records = standing.records();
    for (epoch, own) in &votes {
        let Some(first) = first_needed(&standing, *epoch) else { continue };
        let batches = runs_of(own.range(first..).map(|(_, vote)| vote));
        records.extend(batches.into_iter().map(|batch| Record::VotedBatch(batch).in_epoch(*epoch)));
    }
    records.sort_by_key(|record| match record {
        Record::Began(epoch) => epoch.number,
        Record::Released(_) => u32::MAX,
        _ => record.parts().0,
    });
    Storage(records.into_iter().chain(snapshot).chain(machine).collect())
}

/// Returns the first instance whose vote in this epoch is needed; `None` if the epoch is released.
fn first_needed(standing: &Standing, epoch: u32) -> Option<Instance> {
    let mut has_promised = false;
    let mut trimmed = standing.trimmed();
    for record in standing.records() {
        match record.parts() {
            (own, Record::Promised(_)) if own == epoch => has_promised = true,
            (own, Record::Trimmed(until)) if own == epoch => trimmed = trimmed.max(Some(*until)),
            _ => {}
        }
    }
    has_promised.then_some(trimmed.unwrap_or_default())
}
