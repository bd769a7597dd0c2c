//! Keeps the keys and the limit of the store of a configuration whose addresses a program has all replaced.
//!
//! These settings ride in the addresses ([`LaterSettings`](super::LaterSettings)), and nothing else in a
//! configuration can hold them. So the process also remembers them under the id of the cluster.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::ClusterConfig;
use super::key_watch::KeySource;
use crate::membership::identity::ClusterId;

/// The settings that were last made for a cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Remembered {
    pub keys: KeySource,
    pub store: Option<u64>,
}

/// One entry for each cluster that the program itself has configured.
fn all() -> MutexGuard<'static, BTreeMap<ClusterId, Remembered>> {
    static ALL: Mutex<BTreeMap<ClusterId, Remembered>> = Mutex::new(BTreeMap::new());
    ALL.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ClusterConfig {
    pub(super) fn remember(&self, set: impl FnOnce(&mut Remembered)) {
        set(all().entry(self.id).or_default());
    }

    /// The settings that this configuration may have lost. It has lost none while it has an address of its file.
    pub(super) fn remembered(&self) -> Remembered {
        let is_whole = self.parties().any(|(_, it)| it.later.file_of.as_deref() == Some(&self.id));
        all().get(&self.id).filter(|_| !is_whole).cloned().unwrap_or_default()
    }
}
