//! Secret keys, and what the holder of each may send.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use super::certificates::Certificates;
use super::gossip::GossipMessage;
use super::{Kind, Opened, requests};
use crate::membership::party::Party;

/// The role of a key. Each role may do all that the earlier ones may.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "operator", derive(clap::ValueEnum))]
#[serde(rename_all = "lowercase")]
pub enum Access {
    /// Reads values, the log, the status and backups.
    Reader,
    /// Also sends commands.
    Writer,
    /// Also takes part in the protocol, and changes the members.
    Member,
}

impl Access {
    pub fn name(self) -> &'static str {
        match self {
            Access::Reader => "reader",
            Access::Writer => "writer",
            Access::Member => "member",
        }
    }

    /// Whether the holder of such a key may send this frame. A frame in fragments is checked again when it is whole.
    pub fn permits(self, frame: &Opened<'_>) -> bool {
        match frame.kind {
            _ if self == Access::Member => true,
            _ if frame.header.from != Party::Client => false,
            Kind::StatusRequest | Kind::Transfer | Kind::Fragment => true,
            Kind::Gossip => frame.message().is_ok_and(|it: GossipMessage| {
                it.close.is_empty() && it.role.is_empty() && it.trial.is_none()
            }),
            Kind::Protocol if self == Access::Writer => true,
            Kind::Protocol => requests::commands(frame.body())
                .is_some_and(|all| all.iter().all(|it| it.id.is_read())),
            Kind::Report | Kind::Handshake | Kind::Notice | Kind::References | Kind::Receipts => {
                false
            }
        }
    }
}

/// The part of the key-value store that the holder of a key may write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Quota {
    /// All entries that the holder writes must begin with this.
    pub prefix: String,
    /// The size of the entries with this prefix at which the holder's puts are refused.
    pub bytes: u64,
}

impl Quota {
    /// Turns a random number into one of the client numbers that belong to this prefix. Names of requests are no
    /// secret, and a command under the next name of another client would take the place of that client's command.
    pub fn client_number(&self, random: u128) -> u128 {
        let [a, b, c, d, ..] = *blake3::hash(self.prefix.as_bytes()).as_bytes();
        random & u128::MAX >> 32 | u128::from(u32::from_be_bytes([a, b, c, d])) << 96
    }

    /// The quota of a key with these settings; `None` if the key has none.
    pub fn new(
        access: Access,
        prefix: Option<String>,
        bytes: Option<NonZeroU64>,
    ) -> Result<Option<Self>, &'static str> {
        match (access, prefix, bytes) {
            (_, None, None) => Ok(None),
            (Access::Reader | Access::Member, ..) => {
                Err("only the key of a writer can have a prefix or a quota")
            }
            (_, None, _) => Err("a quota needs a prefix"),
            (_, Some(prefix), _) => {
                Ok(Some(Quota { prefix, bytes: bytes.map_or(u64::MAX, u64::from) }))
            }
        }
    }
}

pub type KeyId = [u8; 4];

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Key {
    pub id: KeyId,
    pub access: Access,
    pub secret: [u8; 32],
    /// True if the key may be used only with QUIC, and never to tag a plain datagram.
    pub is_encrypted: bool,
}

impl Key {
    pub fn new(secret: [u8; 32], access: Access) -> Self {
        let [a, b, c, d, ..] = *blake3::keyed_hash(&secret, b"id").as_bytes();
        Key { id: [a, b, c, d], access, secret, is_encrypted: false }
    }

    pub fn tag(&self, bytes: &[u8]) -> blake3::Hash {
        blake3::keyed_hash(&self.secret, bytes)
    }
}

/// Shows only the id.
impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", u32::from_be_bytes(self.id))
    }
}

/// The keys that count at one moment. The default is a cluster without keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Keys {
    pub valid: Vec<Key>,
    pub quotas: BTreeMap<KeyId, Arc<Quota>>,
    /// The key with which this process sends.
    pub own: Option<Key>,
    /// The name of the own key. If all keys have expired, the name of the last.
    pub own_name: Option<String>,
    /// True if datagrams without a tag are dropped.
    pub is_required: bool,
    /// True if the own key was encrypted, and has expired without a successor.
    pub has_lost_encrypted_key: bool,
    /// When the first key expires that has no successor.
    pub expires: Option<SystemTime>,
    /// True if the only key stands for all admitted [`Certificates`].
    pub is_certified: bool,
}

impl Keys {
    pub fn find(&self, id: KeyId) -> Option<Key> {
        self.valid.iter().find(|key| key.id == id).copied()
    }

    /// Returns true if this process must send nothing readable to members.
    pub fn must_encrypt(&self) -> bool {
        self.has_lost_encrypted_key || self.own.is_some_and(|own| own.is_encrypted)
    }

    pub fn has_encrypted_key(&self) -> bool {
        self.valid.iter().any(|key| key.is_encrypted)
    }

    pub fn own_in_words(&self) -> Option<String> {
        Some(format!("the key {} ({:?})", self.own_name.as_ref()?, self.own?))
    }

    /// Says why a member drops the datagrams of this process, and what to do.
    pub fn refused_by(&self, member: SocketAddr) -> String {
        match (self.own_in_words(), &self.own_name) {
            _ if self.is_certified => format!(
                "the handshake with {member} has failed: one side does not admit the other's certificate, or has none"
            ),
            (Some(key), _) if self.own.is_some_and(|own| own.is_encrypted) => format!(
                "{member} does not accept {key}: it was removed or replaced there, has expired, or is of another \
                 cluster. Compare `synod auth list` on both machines. An encrypted key also needs synod 0.1.4 there"
            ),
            (Some(key), _) => format!(
                "{member} does not accept {key}: it was removed or replaced there, has expired, or is of another \
                 cluster. Compare `synod auth list` on both machines"
            ),
            (None, Some(name)) => format!(
                "{member} asks for a key, and the key {name} has expired: see `synod auth rotate`"
            ),
            (None, None) => format!(
                "{member} asks for a key, and there is none here: copy cluster.keys, or name a key file"
            ),
        }
    }
}

/// The current keys, which a background thread replaces.
#[derive(Debug, Default)]
pub struct Keyring {
    keys: RwLock<Keys>,
    /// The last member that has said that it does not accept these keys. Anybody can forge that, so it only explains.
    refuser: Mutex<Option<SocketAddr>>,
    certificates: Option<Arc<dyn Certificates>>,
}

impl Keyring {
    /// Returns a ring with one key, which no other process has. A connection gets it if its certificate is admitted.
    pub fn certified(certificates: Arc<dyn Certificates>) -> Self {
        // The next process of this member needs the same secret, to reset the connections of this one.
        let (_, private_key) = certificates.own(false);
        let secret = blake3::derive_key("synod 8 key of a certificate", &private_key);
        let key = Key { is_encrypted: true, ..Key::new(secret, Access::Member) };
        let keys = Keys {
            valid: vec![key],
            own: Some(key),
            is_required: true,
            is_certified: true,
            ..Keys::default()
        };
        Keyring {
            keys: RwLock::new(keys),
            refuser: Mutex::default(),
            certificates: Some(certificates),
        }
    }

    pub fn certificates(&self) -> Option<&Arc<dyn Certificates>> {
        self.certificates.as_ref()
    }

    pub fn read(&self) -> RwLockReadGuard<'_, Keys> {
        self.keys.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set(&self, keys: Keys) {
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = keys;
        self.set_refuser(None);
    }

    pub fn set_refuser(&self, member: Option<SocketAddr>) {
        *self.refuser.lock().unwrap_or_else(PoisonError::into_inner) = member;
    }

    /// Describes the last refusal of the current keys.
    pub fn refusal(&self) -> Option<String> {
        let refuser = *self.refuser.lock().unwrap_or_else(PoisonError::into_inner);
        Some(self.read().refused_by(refuser?))
    }
}
