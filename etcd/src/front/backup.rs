//! The call `Snapshot`, which sends the store as [etcd's database](crate::database).

use tokio::sync::SemaphorePermit;

use super::Front;
use super::login::now;
use crate::api::*;
use crate::database::{self, Origin};
use crate::store::Caller;

/// The most backups that a member sends at a time. Each keeps its unsent versions in memory, even after a compaction.
pub(super) const MAX_BACKUPS: usize = 2;

type Messages = Box<dyn Iterator<Item = SnapshotResponse> + Send>;

/// A backup that is being sent.
pub struct Backup<'a> {
    front: &'a Front,
    /// `None` while a worker has them.
    messages: Option<Messages>,
    _permit: SemaphorePermit<'a>,
}

impl<'a> Backup<'a> {
    /// Waits for its turn, and takes the state. Without a quorum, that is the member's own, which may be stale: a backup
    /// is never more needed than then.
    pub async fn open(front: &'a Front, caller: &Caller) -> Result<Self> {
        front.check_root(caller).await?;
        let permit = front.backups.acquire().await.map_err(|_| STOPPED)?;
        let worker = front.workers.long.enter().await?;
        let has_quorum = *front.has_quorum.borrow();
        let view = if has_quorum { front.current().await? } else { front.local().await? };
        view.rights(caller, now(&view))?.check_root()?;
        require(view.meta.import == 0, IMPORTING)?;
        let origin = Origin { member_id: front.member_id, index: view.end().0 };
        let messages = worker.run(move || database::save(&view, origin)).await?;
        Ok(Backup { front, messages: Some(Box::new(messages)), _permit: permit })
    }

    pub async fn next(&mut self) -> Result<Option<SnapshotResponse>> {
        let worker = self.front.workers.encoders.enter().await?;
        let mut messages = self.messages.take().ok_or(STOPPED)?;
        let (message, messages) = worker.run(move || (messages.next(), messages)).await?;
        self.messages = Some(messages);
        Ok(message)
    }
}

impl Drop for Backup<'_> {
    fn drop(&mut self) {
        // Freeing millions of entries would hold up the serving thread.
        let messages = self.messages.take();
        tokio::task::spawn_blocking(move || drop(messages));
    }
}
