//! The size of the store at which writes are refused.
//!
//! There are two limits, and the lower one counts. A warning or a metric that named the other one would come too late, and
//! would send the operator to a setting that changes nothing.

use std::fmt;

use crate::options::Limits;

/// The lower of the two limits, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) enum SizeLimit {
    /// etcd's `--quota-backend-bytes`.
    Quota(u64),
    /// synod's limit of the store, which by default follows from the memory. It holds while this member is the primary.
    Memory(u64),
}

impl SizeLimit {
    /// Warns if the operator has asked for a quota that the store cannot reach.
    pub(super) fn new(limits: &Limits, memory_limit: u64) -> Self {
        if limits.quota() <= memory_limit {
            return SizeLimit::Quota(limits.quota());
        }
        let limit = SizeLimit::Memory(memory_limit);
        if !limits.has_default_quota() {
            tracing::warn!(
                "--quota-backend-bytes has no effect, because the store is full at its {limit}. To allow more, {}",
                limit.remedy()
            );
        }
        limit
    }

    pub(super) fn bytes(self) -> u64 {
        match self {
            SizeLimit::Quota(bytes) | SizeLimit::Memory(bytes) => bytes,
        }
    }

    /// Says how to raise this limit.
    pub(super) fn remedy(self) -> &'static str {
        match self {
            SizeLimit::Quota(_) => "raise --quota-backend-bytes",
            SizeLimit::Memory(_) => "add memory or raise `store` under [limits] in cluster.toml",
        }
    }
}

impl fmt::Display for SizeLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SizeLimit::Quota(bytes) => write!(f, "quota of {bytes} bytes"),
            SizeLimit::Memory(bytes) => write!(f, "memory limit of {bytes} bytes"),
        }
    }
}
