//! The keys of a simulated cluster, and who holds which.

use std::sync::Arc;

use crate::wire::authenticator::Authenticator;
use crate::wire::keys::{Access, Key, Keyring, Keys, Quota};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    Member,
    /// Has the key of a member, and is none.
    Administrator,
    Writer,
    /// A writer with a prefix that no key of the workload has.
    Tenant,
    Reader,
    /// Has a key with the id of the writer's, and another secret.
    Forger,
    Nobody,
}

fn key(number: u8, access: Access) -> Key {
    Key::new([number; 32], access)
}

impl Holder {
    /// Those who must not change the store. A tenant gets furthest, so it counts twice.
    pub(super) const INTRUDERS: [Holder; 5] =
        [Holder::Tenant, Holder::Tenant, Holder::Reader, Holder::Forger, Holder::Nobody];

    pub(super) fn may_read(self) -> bool {
        !matches!(self, Holder::Forger | Holder::Nobody)
    }

    fn key(self) -> Option<Key> {
        match self {
            Holder::Member | Holder::Administrator => Some(key(1, Access::Member)),
            Holder::Writer => Some(key(2, Access::Writer)),
            Holder::Tenant => Some(key(3, Access::Writer)),
            Holder::Reader => Some(key(4, Access::Reader)),
            Holder::Forger => Some(Key { secret: [5; 32], ..key(2, Access::Writer) }),
            Holder::Nobody => None,
        }
    }

    pub(super) fn quota(self) -> Option<Arc<Quota>> {
        (self == Holder::Tenant)
            .then(|| Arc::new(Quota { prefix: "tenant/".to_owned(), bytes: u64::MAX }))
    }

    /// The guard of a socket with this name. The holder has the keys that its key file would have.
    pub(super) fn guard(self, name: u64) -> Authenticator {
        let known = match self {
            Holder::Member => &[self, Holder::Writer, Holder::Tenant, Holder::Reader][..],
            _ => &[self],
        };
        let keyring = Keyring::default();
        keyring.set(Keys {
            valid: known.iter().filter_map(|it| it.key()).collect(),
            quotas: Holder::Tenant
                .key()
                .map(|key| key.id)
                .zip(Holder::Tenant.quota())
                .into_iter()
                .collect(),
            own: self.key(),
            is_required: self != Holder::Nobody,
            ..Keys::default()
        });
        Authenticator::new(Arc::new(keyring), name, self == Holder::Member)
    }
}
