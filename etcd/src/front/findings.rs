//! Reports to the member when the store refuses writes or soon will. Such a report is a **finding**, and shows in the
//! log, in `status` and in the alerts.

use synod::{HealthState, Reporter};

use super::Front;
use crate::metrics::StoreFigures;
use crate::store::Store;

const NEARLY_FULL_PERCENT: u64 = 80;

pub fn is_nearly_full(size: u64, quota: u64) -> bool {
    size > quota / 100 * NEARLY_FULL_PERCENT
}

impl Front {
    /// Keeps the member's findings and metrics up to date with its store.
    pub(super) async fn report_health(&self) {
        loop {
            if let Ok(store) = self.local().await {
                self.metrics.set_store(StoreFigures {
                    bytes: store.size(),
                    keys: store.keys.count,
                    applied: store.end().0,
                    revision: store.keys.revision,
                    compacted: store.keys.compacted,
                });
                report(&store, self.limits.quota(), &self.reporter);
            }
            self.next_chores().await;
        }
    }
}

fn report(store: &Store, quota: u64, reporter: &Reporter) {
    let update = |name, applies: bool, state, message: &dyn std::fmt::Display| {
        if applies {
            reporter.raise(name, state, message);
        } else {
            reporter.clear(name);
        }
    };
    let has_alarm = !store.meta.alarms.is_empty();
    update(
        "nospace",
        has_alarm,
        HealthState::Down,
        &"the alarm NOSPACE refuses puts and new leases. Delete keys and compact, or raise --quota-backend-bytes. Then run \
          `etcdctl alarm disarm`. See \"A full store\" in docs/etcd/recover.md",
    );
    update(
        "quota",
        !has_alarm && is_nearly_full(store.size(), quota),
        HealthState::Degraded,
        &format_args!(
            "the store has more than {NEARLY_FULL_PERCENT} % of its quota of {quota} bytes. Compact, delete keys, or raise --quota-backend-bytes"
        ),
    );
    update(
        "import",
        store.meta.import != 0,
        HealthState::Down,
        &"clients are refused, because an import is not finished. If none runs, run `synod-etcd import` again",
    );
}
