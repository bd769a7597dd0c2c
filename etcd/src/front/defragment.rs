//! The call `Defragment`, which gives the free space in this member's file back to the system.

use super::Front;
use crate::api::*;
use crate::store::{Caller, Command};

/// A primary with a larger store first hands over, because it may have to pause. A smaller one is copied in a moment.
const MAX_SIZE_AT_PRIMARY: u64 = 64 << 20;

impl Front {
    pub async fn defragment(&self) -> Result<Acknowledgement> {
        let compacted = self.local().await?.keys.compacted;
        self.wait_for_sweep(compacted).await?;
        if self.is_primary() && self.local().await?.size() > MAX_SIZE_AT_PRIMARY {
            for name in self.voters().into_iter().filter(|name| *name != self.name) {
                if self.hand_over(name).await.is_ok() {
                    break;
                }
            }
        }
        let worker = self.workers.defragmenter.enter().await?;
        let view = self.local().await?;
        let defragment = move || {
            let before = view.file_size();
            tracing::info!("defragments its store, whose file takes {before} bytes");
            view.defragment().map(|()| tracing::info!("the file takes {} bytes", view.file_size()))
        };
        let result = worker.run(defragment).await?;
        result.map_err(|why| {
            Status::new(INTERNAL, format!("synod-etcd: cannot defragment: {why}"))
        })?;
        // Watchers keep the old file open until the next command.
        if *self.has_quorum.borrow() && self.hub.lock().view.is_some() {
            let _ = self.propose(&Caller::member(), Command::default()).await;
        }
        Ok(Acknowledgement::default())
    }
}
