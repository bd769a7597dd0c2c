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
use crate::advice::{either, list_of_keys};
use crate::membership::identity::ClusterId;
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

    /// Whether the holder of such a key may send this frame.
    pub fn permits(self, frame: &Opened<'_>) -> bool {
        match frame.kind {
            _ if self == Access::Member => true,
            _ if frame.header.from != Party::Client => false,
            Kind::StatusRequest | Kind::Transfer => true,
            Kind::Gossip => frame.message().is_ok_and(|it: GossipMessage| {
                it.close.is_empty() && it.role.is_empty() && it.trial.is_none()
            }),
            Kind::Protocol if self == Access::Writer => true,
            Kind::Protocol => requests::commands(frame.body())
                .is_some_and(|all| all.iter().all(|it| it.id.is_read())),
            Kind::Report
            | Kind::Handshake
            | Kind::Notice
            | Kind::Log
            | Kind::Receipts
            | Kind::Introduction => false,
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
}

impl Key {
    pub fn new(secret: [u8; 32], access: Access) -> Self {
        let [a, b, c, d, ..] = *blake3::keyed_hash(&secret, b"id").as_bytes();
        Key { id: [a, b, c, d], access, secret }
    }

    /// Returns the key of a cluster without keys. It encrypts, but whoever knows the cluster's id can compute it.
    pub fn open(cluster: ClusterId) -> Self {
        Key::new(blake3::derive_key("synod 9 open key", &cluster.0.to_be_bytes()), Access::Member)
    }
}

/// Shows only the id.
impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", u32::from_be_bytes(self.id))
    }
}

/// The keys that count at one moment. With the default, nobody is admitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Keys {
    pub valid: Vec<Key>,
    pub quotas: BTreeMap<KeyId, Arc<Quota>>,
    /// The key with which this process sends.
    pub own: Option<Key>,
    /// The name of the own key. If all keys have expired, the name of the last.
    pub own_name: Option<String>,
    /// True if the [open key](Key::open) is valid.
    pub is_open: bool,
    /// When the first key expires that has no successor.
    pub expires: Option<SystemTime>,
    /// True if the only key stands for all admitted [`Certificates`].
    pub is_certified: bool,
}

impl Keys {
    pub fn only(key: Key) -> Self {
        Keys { valid: vec![key], own: Some(key), ..Keys::default() }
    }

    pub fn find(&self, id: KeyId) -> Option<Key> {
        self.valid.iter().find(|key| key.id == id).copied()
    }

    /// Returns these keys with the [open key](Key::open), with which this process sends unless it has its own.
    pub fn with_open_key(mut self, cluster: ClusterId) -> Self {
        self.valid.push(Key::open(cluster));
        self.own.get_or_insert(Key::open(cluster));
        Keys { is_open: true, ..self }
    }

    pub fn own_in_words(&self) -> Option<String> {
        Some(format!("the key {} ({:?})", self.own_name.as_ref()?, self.own?))
    }

    /// Says why a member refuses this process, and what to do.
    pub fn refused_by(&self, member: SocketAddr) -> String {
        match (self.own_in_words(), &self.own_name) {
            _ if self.is_certified => format!(
                "the handshake with {member} has failed: one side does not admit the other's certificate, or does not know its key yet"
            ),
            (Some(key), _) => format!(
                "{member} does not accept {key}: it was removed or replaced there, has expired, or is of another \
                 cluster. Compare {} on both machines",
                list_of_keys()
            ),
            (None, Some(name)) => format!(
                "{member} asks for a key, and the key {name} has expired: {}",
                either("see `synod auth rotate`", "give it a successor in the key file")
            ),
            (None, None) if self.own.is_some() && !self.is_open => format!(
                "{member} does not accept the key in the configuration: it has another key, or a key file"
            ),
            (None, None) => format!(
                "{member} is of another cluster, or asks for a key, and there is none here: copy cluster.keys, or name a key file"
            ),
        }
    }
}

/// The current keys, which a background thread replaces.
#[derive(Debug, Default)]
pub struct Keyring {
    keys: RwLock<Keys>,
    /// Why a member has last refused this process. Anybody can forge a refusal, so it only explains.
    refusal: Mutex<Option<String>>,
    certificates: Option<Arc<dyn Certificates>>,
}

impl Keyring {
    /// Returns a ring with one key, which no other process has. A connection gets it if its certificate is admitted.
    pub fn certified(certificates: Arc<dyn Certificates>) -> Self {
        // The next process of this member needs the same secret, to reset the connections of this one.
        let (_, private_key) = certificates.own(false);
        let secret = blake3::derive_key("synod 8 key of a certificate", &private_key);
        let keys = Keys { is_certified: true, ..Keys::only(Key::new(secret, Access::Member)) };
        Keyring { certificates: Some(certificates), ..Keyring::new(keys) }
    }

    pub fn new(keys: Keys) -> Self {
        Keyring { keys: RwLock::new(keys), ..Keyring::default() }
    }

    pub fn certificates(&self) -> Option<&Arc<dyn Certificates>> {
        self.certificates.as_ref()
    }

    pub fn read(&self) -> RwLockReadGuard<'_, Keys> {
        self.keys.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set(&self, keys: Keys) {
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = keys;
        *self.refusal.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    pub fn set_refusal(&self, words: String) {
        *self.refusal.lock().unwrap_or_else(PoisonError::into_inner) = Some(words);
    }

    /// Describes the last refusal of the current keys.
    pub fn refusal(&self) -> Option<String> {
        self.refusal.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
