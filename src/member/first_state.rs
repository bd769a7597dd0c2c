//! Lets the founders of a cluster begin with a state that each of them has brought along.

use std::io;
use std::path::Path;
use std::time::Duration;

use synod_paxos::AnyStateMachine;

use crate::config::{BEGINS, ClusterConfig};
use crate::storage::snapshots::{SnapshotFile, Stored};

impl ClusterConfig {
    /// Lets a new cluster begin with this state, in its newest [version](crate::StateMachine::version). The state is saved
    /// in the folder `base`, and [`begins`](Self::begins) gets its digest.
    ///
    /// Each founder calls this before [`Member::create`](crate::Member::create). Founders with equal states get equal
    /// configurations, and all others refuse each other.
    ///
    /// Use it for the data of another program. To continue a cluster of synod, use its [backup](crate::Backup): only then
    /// do the instances go on above the old ones.
    pub fn begin_with(&mut self, base: &Path, state: AnyStateMachine) -> io::Result<()> {
        let (state, origin) = Stored::foreign(state, None);
        let path = base.join(BEGINS);
        state.save_as(&path, &origin)?;
        let file = SnapshotFile::at(&path).map_err(io::Error::other)?;
        // The clocks of the founders differ.
        self.begins = Some(file.begins(Duration::ZERO));
        Ok(())
    }
}
