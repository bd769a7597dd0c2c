//! The store as a snapshot of etcd: the file that `etcdctl snapshot save` writes, and `etcdutl` reads.
//!
//! Such a file is etcd's database, in the format of [`bolt`], followed by its SHA-256. It has these buckets:
//!
//! | bucket | key | value |
//! | --- | --- | --- |
//! | `key` | a [`Position`] | a version of a key. Compacted history is left out, but not the version that each key had then. |
//! | `lease` | its id | its id and its time to live |
//! | `authUsers`, `authRoles` | the name | the user or the role |
//! | `auth` | | whether users are enabled, and the number of their changes |
//! | `meta` | | the compacted revision, the position in the log, and synod-etcd's mark if no quorum has confirmed the state |
//! | `alarm`, `cluster`, `members`, `members_removed` | | They describe the old cluster, so they are written empty, and not imported. |

mod bolt;
mod load;
pub mod restored;
mod save;

pub use self::load::{LoadError, Tell, load, load_file, may_be_stale, members};
pub use self::save::{Origin, save};
use crate::api::messages;

const KEYS: &str = "key";
const LEASES: &str = "lease";
const USERS: &str = "authUsers";
const ROLES: &str = "authRoles";

const MEMBERS: &str = "members";

const AUTH: &str = "auth";
const AUTH_ENABLED: &[u8] = b"authEnabled";
const AUTH_REVISION: &[u8] = b"authRevision";

const META: &str = "meta";
/// etcd refuses earlier revisions from the moment that it schedules a compaction. It removes them later.
const SCHEDULED_COMPACTION: &[u8] = b"scheduledCompactRev";
const FINISHED_COMPACTION: &[u8] = b"finishedCompactRev";
/// etcd ignores this key.
const MAY_BE_STALE: &[u8] = b"synodMayBeStale";

/// What the operator is told of a snapshot with that mark.
pub const STALE: &str = "this snapshot was taken without a quorum, so it may lack the last writes";

messages! {
    LeaseEntry {
        id: i64 = 1, int64;
        ttl: i64 = 2, int64;
    }
}

/// The place of a change in etcd's history.
#[derive(Clone, Copy, Debug, Default)]
struct Position {
    revision: i64,
    /// Counts the changes of one revision.
    index: i64,
    is_deletion: bool,
}

impl Position {
    fn encode(self) -> Vec<u8> {
        let mark: &[u8] = if self.is_deletion { b"t" } else { b"" };
        [&self.revision.to_be_bytes()[..], b"_", &self.index.to_be_bytes(), mark].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (revision, rest) = bytes.split_first_chunk()?;
        let (index, mark) = rest.strip_prefix(b"_")?.split_first_chunk()?;
        let is_deletion = match mark {
            b"" => false,
            b"t" => true,
            _ => return None,
        };
        Some(Position {
            revision: i64::from_be_bytes(*revision),
            index: i64::from_be_bytes(*index),
            is_deletion,
        })
    }
}
