//! Imports a snapshot as a trial, and compares the result with the quota and the disks.

use std::path::Path;

use super::{Report, Verdict};
use crate::Error;
use crate::database::{self, Tell};
use crate::front::findings::is_nearly_full;
use crate::store::Store;

struct Sizes {
    keys: u64,
    counted: u64,
    snapshot: u64,
    file: u64,
}

pub(super) fn check(snapshot: &Path, data_dir: &Path, quota: u64, tell: Tell, report: &mut Report) {
    let imported = import(snapshot, tell).map_err(|why| format!("{}: {why}", snapshot.display()));
    let Some(Sizes { keys, counted, snapshot, file }) = report.unless_problem("store", imported)
    else {
        return;
    };
    let size = format!("{keys} keys and their history count {}", megabytes(counted));
    let advice = || {
        format!(
            "{size}, and the quota is {}. Compact etcd first, or set --quota-backend-bytes {}",
            megabytes(quota),
            (2 * counted).next_power_of_two()
        )
    };
    if counted > quota {
        report.add(Verdict::Problem, "store", advice());
    } else if is_nearly_full(counted, quota) {
        report.add(Verdict::Warning, "store", advice());
    } else {
        report.add(Verdict::Ok, "store", format_args!("{size} in the quota"));
    }

    // The restored database stays beside the first snapshot and the store, and `defrag` makes a second store.
    let needed = snapshot + 3 * file;
    let free = free_bytes(data_dir).map_err(|why| format!("{}: {why}", data_dir.display()));
    if let Some(free) = report.unless_problem("disk", free) {
        let verdict = if needed <= free { Verdict::Ok } else { Verdict::Problem };
        let [needed, free] = [needed, free].map(megabytes);
        report.add(
            verdict,
            "disk",
            format_args!("{} needs {needed}, and has {free} free", data_dir.display()),
        );
    }
}

fn import(path: &Path, tell: Tell) -> Result<Sizes, Error> {
    let snapshot = std::fs::File::open(path)?.metadata()?.len();
    let machine =
        database::load_file(path, tell)?.ok_or("it is no file of `etcdctl snapshot save`")?;
    let store = machine.view_as::<Store>()?;
    Ok(Sizes { keys: store.keys.count, counted: store.size(), snapshot, file: store.file_size() })
}

fn megabytes(bytes: u64) -> String {
    format!("{} MB", bytes.div_ceil(1_000_000))
}

/// The folder need not exist yet.
fn free_bytes(folder: &Path) -> rustix::io::Result<u64> {
    let existing = folder.ancestors().find(|it| it.exists()).unwrap_or(Path::new("."));
    rustix::fs::statvfs(existing).map(|disk| disk.f_bavail * disk.f_frsize)
}
