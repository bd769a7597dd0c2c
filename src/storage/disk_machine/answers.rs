//! Keeps the answers to clients across an orderly restart of a state machine on disk.
//!
//! After a restart, a leader rebuilds its sessions from the log since its last checkpoint. A machine on disk already
//! has these commands, so it is not asked for their replies again. A leader that stops in order therefore saves the
//! answers in its sessions. The answer at an instance never changes, so an old file does no harm, and a damaged one
//! costs only the replies.
//!
//! ```text
//! file = CRC-32 of the owner and the rest (u32, little-endian), then the instances with their answers, by the codec
//! ```

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use synod_base::codec::{self, checksum::crc};
use synod_paxos::{Answer, Instance};

use crate::env::tree::Tree;

/// The name of the file in a [home](super::Home).
const FILE: &str = "answers";

#[derive(Debug)]
pub(super) struct SavedAnswers {
    tree: Arc<dyn Tree>,
    /// The id of the leader's journal. A file from another cluster has other answers at the same instances.
    owner: u128,
    /// The answers from the file that the leader may still need.
    unused: Mutex<BTreeMap<Instance, Answer>>,
}

impl SavedAnswers {
    /// Reads the answers that this owner has saved in the root of a tree, if any.
    pub(super) fn open(tree: Arc<dyn Tree>, owner: u128) -> Self {
        let bytes = fs::read(tree.root().join(FILE)).unwrap_or_default();
        let unused = Mutex::new(decode(&bytes, owner).unwrap_or_default());
        SavedAnswers { tree, owner, unused }
    }

    fn unused(&self) -> MutexGuard<'_, BTreeMap<Instance, Answer>> {
        self.unused.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn to_vec(&self) -> Vec<(Instance, Answer)> {
        self.unused().clone().into_iter().collect()
    }

    /// Returns the answer at this instance. The log is executed in order, so all earlier answers are dropped.
    pub(super) fn take(&self, instance: Instance) -> Option<Answer> {
        let mut unused = self.unused();
        while let Some(entry) = unused.first_entry().filter(|entry| *entry.key() < instance) {
            entry.remove();
        }
        unused.remove(&instance)
    }

    /// Replaces the file by the answers of a leader that has executed the log before `end`.
    pub(super) fn save(
        &self,
        answers: impl Iterator<Item = (Instance, Answer)>,
        end: Instance,
    ) -> io::Result<()> {
        // A leader that stops before it has caught up must not lose the answers of its last run.
        let mut all = self.unused().split_off(&end);
        all.extend(answers);
        self.tree.write(&self.tree.root().join(FILE), &encode(&all, self.owner)?)
    }
}

fn encode(answers: &BTreeMap<Instance, Answer>, owner: u128) -> io::Result<Vec<u8>> {
    let body = codec::to_vec(answers, usize::MAX).map_err(io::Error::other)?;
    let checksum = crc(&[&owner.to_le_bytes(), &body]);
    Ok([&checksum.to_le_bytes()[..], &body].concat())
}

fn decode(bytes: &[u8], owner: u128) -> Option<BTreeMap<Instance, Answer>> {
    let (checksum, body) = bytes.split_first_chunk()?;
    if u32::from_le_bytes(*checksum) != crc(&[&owner.to_le_bytes(), body]) {
        return None;
    }
    codec::decode(body, usize::MAX).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::tree::TemporaryTree;

    fn answers(instances: &[u8]) -> BTreeMap<Instance, Answer> {
        instances.iter().map(|&at| (Instance(at.into()), Answer::Reply([at].into()))).collect()
    }

    #[test]
    fn a_file_that_is_damaged_or_of_another_owner_has_no_answers() {
        let whole = encode(&answers(&[3, 5]), 7).unwrap();
        assert_eq!(decode(&whole, 7), Some(answers(&[3, 5])));
        assert_eq!(decode(&whole, 8), None);
        for bit in 0..8 * whole.len() {
            let mut damaged = whole.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&damaged, 7), None);
            assert_eq!(decode(&whole[..bit / 8], 7), None);
        }
    }

    #[test]
    fn a_leader_that_stops_before_it_has_caught_up_keeps_the_later_answers() {
        let tree = Arc::new(TemporaryTree::create(&std::env::temp_dir()).unwrap());
        let open = || SavedAnswers::open(tree.clone(), 7);
        open().save(answers(&[1, 3, 5]).into_iter(), Instance(6)).unwrap();

        let saved = open();
        assert_eq!(saved.take(Instance(3)), Some(Answer::Reply([3].into())));
        saved.save(answers(&[3]).into_iter(), Instance(4)).unwrap();
        assert_eq!(*open().unused(), answers(&[3, 5]));
    }
}
