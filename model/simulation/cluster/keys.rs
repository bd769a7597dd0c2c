//! The keys of a simulated cluster, who holds which, and how they are rotated.

use std::sync::Arc;

use crate::wire::keys::{Access, Key, Keys, Quota};

/// The prefix of the entries that the [tenant](Holder::Tenant) may write.
pub const TENANT_PREFIX: &str = "tenant/";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    Member,
    /// Has the key of a member, and is none.
    Administrator,
    Writer,
    /// A writer with a prefix and a quota.
    Tenant,
    Reader,
    /// Has a key with the id of the writer's, and another secret.
    Forger,
    Nobody,
}

/// The number of changes that a key file has had. A rotation takes three: the next keys are accepted, then they are used
/// for sending, and then the old ones are not accepted any more. Two parties understand each other if their files differ
/// by at most one change.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyFile(pub u8);

impl KeyFile {
    fn sends_with(self) -> u8 {
        (self.0 + 1) / 3
    }

    fn accepts(self) -> impl Iterator<Item = u8> {
        self.0 / 3..=self.0.div_ceil(3)
    }
}

pub fn tenant_quota(bytes: u64) -> Quota {
    Quota { prefix: TENANT_PREFIX.to_owned(), bytes }
}

impl Holder {
    pub fn may_read(self) -> bool {
        !matches!(self, Holder::Forger | Holder::Nobody)
    }

    pub fn may_write(self) -> bool {
        self.may_read() && self != Holder::Reader
    }

    fn key(self, generation: u8) -> Option<Key> {
        let key = |number: u8, access| {
            let mut secret = [number; 32];
            secret[0] = generation;
            Key::new(secret, access)
        };
        match self {
            Holder::Member | Holder::Administrator => Some(key(1, Access::Member)),
            Holder::Writer => Some(key(2, Access::Writer)),
            Holder::Tenant => Some(key(3, Access::Writer)),
            Holder::Reader => Some(key(4, Access::Reader)),
            Holder::Forger => Some(Key { secret: [5; 32], ..key(2, Access::Writer) }),
            Holder::Nobody => None,
        }
    }

    /// Returns the keys that the holder has in this version of its file.
    pub(super) fn keys(self, file: KeyFile, quota: &Arc<Quota>) -> Keys {
        let known = match self {
            Holder::Member => &[self, Holder::Writer, Holder::Tenant, Holder::Reader][..],
            _ => &[self],
        };
        let mut keys = Keys { own: self.key(file.sends_with()), ..Keys::default() };
        for generation in file.accepts() {
            keys.valid.extend(known.iter().filter_map(|holder| holder.key(generation)));
            let tenant = Holder::Tenant.key(generation);
            keys.quotas.extend(tenant.map(|key| (key.id, Arc::clone(quota))));
        }
        keys
    }
}
