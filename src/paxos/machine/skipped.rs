//! The commands that are missing from a state because they have made the state machine panic.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::Instance;

/// The number of panics that are remembered.
pub const MOST_SKIPPED: usize = 256;

/// Snapshot files do not say what was skipped, so this covers only what the process has executed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped {
    /// Nothing is known about earlier instances; `None` until the state has its place in a log.
    since: Option<Instance>,
    pub instances: BTreeSet<Instance>,
}

impl Skipped {
    pub fn since(&self) -> Instance {
        self.since.unwrap_or_default()
    }

    /// The state is about to execute this instance.
    pub fn resume_at(&mut self, instance: Instance) {
        self.since.get_or_insert(instance);
    }

    pub fn add(&mut self, instance: Instance) {
        self.instances.insert(instance);
        if self.instances.len() > MOST_SKIPPED {
            self.since = self.since.max(self.instances.pop_first().map(Instance::next));
        }
    }
}
