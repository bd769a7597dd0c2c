//! The call `Snapshot`, which sends the store as [etcd's database](crate::database).

use std::sync::Arc;
use std::{io, thread};

use synod::{Instance, OwnDisk};
use tokio::sync::mpsc;

use super::login::now;
use super::{Front, View};
use crate::api::*;
use crate::database::{self, Origin};
use crate::store::{Caller, Machine, Store};

/// The most backups that a member sends at a time. Each has a thread, and keeps the space of its state from being reused.
pub(super) const MAX_BACKUPS: usize = 2;

/// `None` tells that the backup is whole.
type Message = Result<Option<SnapshotResponse>>;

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

    fn save(self, member_id: u64, caller: &Caller, to: &mpsc::Sender<Message>) -> Result<()> {
        let may_be_stale = !matches!(self, Source::Current(_));
        let save = |store: &Store, end: Instance, now: u64| {
            store.rights(caller, now)?.check_root()?;
            require(store.meta.import == 0, IMPORTING)?;
            if may_be_stale {
                tracing::warn!("sends a snapshot without a quorum, so it may lack the last writes");
            }
            let send = |message| to.blocking_send(Ok(Some(message))).map_err(io::Error::other);
            let origin = Origin { member_id, index: end.0, may_be_stale };
            database::save(store, origin, send).map_err(|_| STOPPED)
        };
        match self {
            Source::Current(view) | Source::Local(view) => save(&view, view.end(), now(&view)),
            Source::Disk(disk) => {
                let refuse = |why: &dyn std::fmt::Display| {
                    Status::new(UNAVAILABLE, format!("synod-etcd: there is no quorum, and {why}"))
                };
                let rescued = disk.rescue(&Machine::on_disk()).map_err(|why| refuse(&why))?;
                let store = rescued.machine().view_as::<Store>().map_err(|why| refuse(&why))?;
                // The disk does not tell the cluster's time, so each token counts as expired.
                save(&store, rescued.end(), u64::MAX)
            }
        }
    }
}

/// A backup that is being sent.
pub struct Backup {
    messages: mpsc::Receiver<Message>,
    /// The first message, which shows that the caller may have the backup.
    first: Option<SnapshotResponse>,
}

impl Backup {
    /// Waits for its turn, and takes the state. Without a quorum, that is the member's own, which may be stale: a backup
    /// is never more needed than then.
    pub async fn open(front: &Front, caller: &Caller) -> Result<Self> {
        // The state that is taken decides. This only keeps strangers from waiting for a turn.
        if *front.is_ready.borrow() {
            front.check_root(caller).await?;
        }
        let permit = Arc::clone(&front.backups).acquire_owned().await.map_err(|_| STOPPED)?;
        let source = Source::choose(front).await?;
        let member_id = front.member_id;
        let caller = caller.clone();
        let (sender, messages) = mpsc::channel(1);
        let save = move || {
            let _permit = permit;
            let _ = sender.blocking_send(source.save(member_id, &caller, &sender).map(|()| None));
        };
        thread::Builder::new().name("etcd-backup".into()).spawn(save).map_err(|_| STOPPED)?;
        let mut backup = Backup { messages, first: None };
        backup.first = backup.next().await?;
        Ok(backup)
    }

    pub async fn next(&mut self) -> Message {
        match self.first.take() {
            Some(first) => Ok(Some(first)),
            None => self.messages.recv().await.ok_or(PANICKED)?,
        }
    }
}
