//! The call `Snapshot`, which sends the store as [etcd's database](crate::database).

use synod::{AnyStateMachine, Instance, OwnDisk};
use tokio::sync::SemaphorePermit;

use super::login::now;
use super::{Front, View};
use crate::api::*;
use crate::database::{self, Origin};
use crate::store::{Caller, Store};

/// The most backups that a member sends at a time. Each keeps its unsent versions in memory, even after a compaction.
pub(super) const MAX_BACKUPS: usize = 2;

type Messages = Box<dyn Iterator<Item = SnapshotResponse> + Send>;

/// Where the state of a backup comes from.
enum Source {
    /// A quorum has confirmed that it has all writes.
    Current(View),
    Local(View),
    /// The member has had no quorum since its start, so it has applied none of its votes.
    Disk(Box<OwnDisk>),
}

impl Source {
    async fn choose(front: &Front) -> Result<Self> {
        let mut has_quorum = front.has_quorum.subscribe();
        tokio::select! {
            biased;
            _ = has_quorum.wait_for(|has_quorum| !has_quorum) => {}
            view = front.current() => return view.map(Source::Current),
        }
        if *front.is_ready.borrow() {
            return front.local().await.map(Source::Local);
        }
        Ok(Source::Disk(Box::new(front.own_disk.clone())))
    }

    fn save(self, member_id: u64, caller: &Caller) -> Result<Messages> {
        let may_be_stale = !matches!(self, Source::Current(_));
        let save = |store: &Store, end: Instance, now: u64| -> Result<Messages> {
            store.rights(caller, now)?.check_root()?;
            require(store.meta.import == 0, IMPORTING)?;
            if may_be_stale {
                tracing::warn!("sends a snapshot without a quorum, so it may lack the last writes");
            }
            Ok(Box::new(database::save(store, Origin { member_id, index: end.0, may_be_stale })))
        };
        match self {
            Source::Current(view) | Source::Local(view) => save(&view, view.end(), now(&view)),
            Source::Disk(disk) => {
                let rescued =
                    disk.rescue(&AnyStateMachine::new(Store::default())).map_err(|why| {
                        Status::new(
                            UNAVAILABLE,
                            format!("synod-etcd: there is no quorum, and {why}"),
                        )
                    })?;
                // The disk does not tell the cluster's time, so each token counts as expired.
                save(rescued.machine().downcast_ref().ok_or(PANICKED)?, rescued.end(), u64::MAX)
            }
        }
    }
}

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
        // The state that is taken decides. This only keeps strangers from waiting for a turn.
        if *front.is_ready.borrow() {
            front.check_root(caller).await?;
        }
        let permit = front.backups.acquire().await.map_err(|_| STOPPED)?;
        let worker = front.workers.long.enter().await?;
        let source = Source::choose(front).await?;
        let member_id = front.member_id;
        let caller = caller.clone();
        let messages = worker.run(move || source.save(member_id, &caller)).await??;
        Ok(Backup { front, messages: Some(messages), _permit: permit })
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
