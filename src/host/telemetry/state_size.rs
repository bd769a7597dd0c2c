//! Reports how much disk space a state machine on disk uses.
//!
//! The size is reported as a finding (a line in `synod status`) that is only informational. The status also has a field
//! for the size of the state machine, but that field is meant for memory: `synod status` compares it with the member's
//! memory limit.

use std::time::{Duration, Instant};

use synod_base::text::grouped;

use crate::host::view::View;
use crate::status::{HealthState, RoleFinding, topic};
use crate::storage::disk_machine::OnDisk;

/// How long the state machine's size on disk is cached. Measuring is costly: it asks the file system about every file
/// of the state machine.
const INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct StateSize {
    bytes: u64,
    measures_at: Option<Instant>,
}

impl StateSize {
    /// Returns the status line with the state machine's size on disk. Returns `None` for an acceptor,
    /// and for a state machine in memory.
    pub(super) fn finding(&mut self, view: View<'_>) -> Option<RoleFinding> {
        let machine = OnDisk::of(view.leader()?.executor().machine())?;
        if self.measures_at <= Some(view.now) {
            self.bytes = machine.measure();
            self.measures_at = Some(view.now + INTERVAL);
        }
        // Round to whole MiB. `synod status` merges equal lines of different members, and exact sizes would rarely be
        // equal.
        let words = format!("the state has {} MiB on disk", grouped(self.bytes.div_ceil(1 << 20)));
        Some(RoleFinding::new(topic::STATE, "size", HealthState::Healthy, words))
    }
}
