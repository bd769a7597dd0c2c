//! A member that starts as etcd does: from options that name its **peers**, and without a file that all members share.
//!
//! Both of its roles use the port of its peer URL, over UDP. The same port over TCP answers only the few questions in
//! [`ask`], which a member has before it can speak to the cluster.
//!
//! | module | contents |
//! | --- | --- |
//! | [`options`] | etcd's options for peers |
//! | [`urls`] | where the member listens, and where it is reached |
//! | [`start`] | decides which store the member serves, and turns the options into synod's configuration |
//! | `found`, `join` | the two ways to a new store |
//! | [`folder`] | what a member keeps of that between two starts |
//! | [`keys`], [`places`] | how members without certificates know each other |
//! | [`calls`] | lets a lone founder learn that it belongs to a cluster |
//! | [`advice`] | what an operator can do, in etcd's commands |

pub mod advice;
pub mod ask;
pub mod calls;
pub mod folder;
mod found;
mod join;
pub mod keys;
pub mod options;
pub mod places;
pub mod start;
pub mod urls;

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use synod::cli::Remedy;

use self::advice::Outcast;
use self::ask::{Failure, Identity};
use self::folder::{Folder, MemberName, OF_CLUSTER, Saved};
use self::keys::MemberKeys;
use self::places::Places;
use crate::store::fnv_1a;
use crate::tls::peers::PeerCertificates;
use crate::url::Url;

/// The longest name that synod takes for a member.
const MAX_NAME: usize = 32;

/// What a running member knows of itself and of its peers.
pub struct Peers {
    /// The value of `--name`.
    pub etcd_name: String,
    /// `None` if the peer URLs have `http`, or `--peer-auto-tls` is on.
    pub certificates: Option<Arc<PeerCertificates>>,
    /// `None` with certificates, or if the operator has given the members a file of keys.
    pub keys: Option<Arc<MemberKeys>>,
    folder: Folder,
    saved: Mutex<Saved>,
    /// Is held while the file is written, so that no earlier contents overtake later ones.
    saving: Mutex<()>,
    /// The result of the last call to each other member. A task calls that member for as long as it has an entry.
    answers: Mutex<Vec<(Url, Result<Identity, Failure>)>>,
    /// Is held during a call back.
    calls_back: tokio::sync::Mutex<()>,
    /// Both roles may end for the same reason.
    way_back: OnceLock<String>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Peers {
    /// Nothing may log while it has the result, because the log asks for the names of the members.
    fn saved(&self) -> MutexGuard<'_, Saved> {
        lock(&self.saved)
    }

    /// Returns the URLs at which the others reach this member.
    pub fn own_urls(&self) -> Vec<String> {
        self.saved().own_urls.clone()
    }

    pub fn urls_of_others(&self) -> Vec<Url> {
        self.saved().urls_of_others.iter().filter_map(|url| url.parse().ok()).collect()
    }

    /// Notes where the other members are, and what the members are called. Returns true if that is news, which
    /// [`save`](Self::save) keeps for the next start and for the tools.
    pub fn set_members(&self, urls_of_others: Vec<String>, names: Vec<MemberName>) -> bool {
        let mut saved = self.saved();
        if saved.urls_of_others == urls_of_others && saved.names == names {
            return false;
        }
        if !urls_of_others.is_empty() {
            saved.founding = OF_CLUSTER;
        }
        saved.urls_of_others = urls_of_others;
        saved.names = names;
        drop(saved);
        // A certificate with a wildcard is admitted only for a known host.
        if let Some(certificates) = &self.certificates {
            certificates.expect(&self.urls_of_others());
        }
        true
    }

    pub fn places(&self) -> Places {
        Places(self.saved().places.clone())
    }

    /// Changes which keys are admitted. Returns true if that is news, which [`save`](Self::save) keeps.
    pub fn change_places(&self, change: impl FnOnce(&mut Places)) -> bool {
        let Some(keys) = &self.keys else { return false };
        let mut saved = self.saved();
        let mut places = Places(saved.places.clone());
        change(&mut places);
        if places.0 == saved.places {
            return false;
        }
        keys.admit(&places);
        saved.places = places.0;
        true
    }

    /// Returns the members whose two names differ.
    pub fn names(&self) -> Vec<MemberName> {
        self.saved().names.clone()
    }

    /// Returns what this member's operator can do.
    pub fn advice(&self, remedy: Remedy) -> String {
        let own_url = self.own_urls().first().and_then(|url| url.parse().ok());
        let (Remedy::Rejoin, Some(own_url)) = (remedy, own_url) else {
            return advice::general(remedy);
        };
        let outcast = Outcast {
            etcd_name: self.etcd_name.clone(),
            own_url,
            others: self.urls_of_others(),
            certificates: self.certificates.clone(),
        };
        self.way_back.get_or_init(|| outcast.way_back()).clone()
    }

    pub fn save(&self) {
        let _saving = lock(&self.saving);
        let saved = self.saved().clone();
        if let Err(why) = self.folder.save(&saved) {
            tracing::warn!("{why}");
        }
    }
}

/// Returns synod's name for a founder with this name. etcd allows any text, such as the name of a host.
pub fn founder_name(etcd_name: &str) -> String {
    if (1..=MAX_NAME).contains(&etcd_name.len()) && plain(etcd_name) == etcd_name {
        return etcd_name.to_owned();
    }
    numbered_name(etcd_name, fnv_1a(etcd_name.as_bytes()) as u32)
}

/// Returns a name for synod that resembles this text, and ends with the number.
pub fn numbered_name(text: &str, number: u32) -> String {
    let plain = plain(text);
    format!("{:.23}-{number:08x}", if plain.is_empty() { "member" } else { &plain })
}

fn plain(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let text = text.trim_start_matches(|letter| !is_plain(letter));
    text.chars().map(|letter| if is_plain(letter) { letter } else { '-' }).collect()
}
