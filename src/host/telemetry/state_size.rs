//! Tells how large a state machine on disk is.
//!
//! The size is a finding, and not that of the store: `status` would compare it with the limit of a member's memory.

use std::time::{Duration, Instant};

use crate::host::view::View;
use crate::status::{HealthState, RoleFinding, topic};
use crate::storage::disk_machine::OnDisk;
use crate::text::grouped;

/// The time between two measurements, each of which asks the file system about every file of the machine.
const INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct StateSize {
    bytes: u64,
    measures_at: Option<Instant>,
}

impl StateSize {
    /// Returns `None` for an acceptor, and for a state machine in memory.
    pub(super) fn finding(&mut self, view: View<'_>) -> Option<RoleFinding> {
        let machine = OnDisk::of(view.leader()?.executor().machine())?;
        if self.measures_at <= Some(view.now) {
            self.bytes = machine.measure();
            self.measures_at = Some(view.now + INTERVAL);
        }
        // Whole mebibytes let the members share one line.
        let words = format!("the state has {} MiB on disk", grouped(self.bytes.div_ceil(1 << 20)));
        Some(RoleFinding::new(topic::STATE, "size", HealthState::Healthy, words))
    }
}
