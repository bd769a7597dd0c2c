//! Runs work on the folder of the snapshots in a background thread.

use std::io;
use std::sync::Arc;

use super::progress::Progress;
use super::snapshot_dir::SnapshotDir;
use crate::env::Environment;
use crate::env::background::{Panicked, Pending};

/// A background thread that uses the folder of the snapshots. Dropping this value tells the thread to stop, and waits
/// until it has ended.
#[derive(Debug)]
pub(super) struct Background<V, E = io::Error> {
    result: Pending<Result<V, E>>,
    pub(super) progress: Arc<Progress>,
    environment: Environment,
}

impl<V: Send + 'static, E: From<io::Error> + Send + 'static> Background<V, E> {
    pub(super) fn begin(
        dir: &SnapshotDir,
        work: impl FnOnce(&SnapshotDir, &Progress) -> Result<V, E> + Send + 'static,
    ) -> io::Result<Self> {
        let progress = Arc::new(Progress::default());
        let (own, shared) = (dir.clone(), Arc::clone(&progress));
        let work = move || work(&own, &shared);
        Ok(Background {
            result: dir.environment().in_background("synod-snapshot", work)?,
            progress,
            environment: dir.environment().clone(),
        })
    }

    /// The result of the thread; `None` if the thread has not ended yet.
    pub(super) fn result(&self) -> Option<Result<V, E>> {
        let result = self.result.poll(&self.environment)?;
        Some(
            result
                .unwrap_or_else(|Panicked| Err(io::Error::other("its thread has panicked").into())),
        )
    }
}

impl<V, E> Drop for Background<V, E> {
    fn drop(&mut self) {
        self.progress.stop();
        self.result.join();
    }
}
