//! Compacts by itself. Each member notes revisions, so that a new primary goes on where the last one has stopped.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Front;
use crate::api::CompactionRequest;

/// How much history stays at least.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    Time(Duration),
    Revisions(i64),
}

impl Front {
    pub(super) async fn compact_by(&self, retention: Option<Retention>) {
        let Some(retention) = retention else { return };
        let pause = match retention {
            Retention::Time(time) => {
                (time / 10).clamp(Duration::from_millis(100), Duration::from_secs(360))
            }
            Retention::Revisions(_) => Duration::from_secs(1),
        };
        let mut noted = VecDeque::new();
        loop {
            sleep(pause).await;
            let Ok((newest, compacted)) =
                self.local().await.map(|it| (it.keys.revision, it.keys.compacted))
            else {
                continue;
            };
            let revision = match retention {
                Retention::Revisions(count) => newest - count,
                Retention::Time(time) => {
                    noted.push_back((Instant::now(), newest));
                    let old = noted.partition_point(|(at, _)| at.elapsed() >= time);
                    noted.drain(..old).next_back().map_or(0, |(_, revision)| revision)
                }
            };
            if revision > compacted.max(0) && self.is_primary() {
                // If it fails, the next one does its work.
                let _ = self.compact(CompactionRequest { revision, physical: false }).await;
            }
        }
    }
}
