//! A member that starts as etcd does: from options that name its **peers**, and without a file that all members share.
//!
//! Both of its roles use the port of its peer URL, over UDP. The same port over TCP answers only the few questions in
//! [`ask`], which a member has before it can speak to the cluster.
//!
//! | module | contents |
//! | --- | --- |
//! | [`options`] | etcd's options for peers |
//! | [`start`] | founds a cluster or joins one, and turns the options into synod's configuration |
//! | [`folder`] | what a member keeps of that between two starts |

pub mod ask;
pub mod folder;
pub mod options;
pub mod start;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use self::folder::{Folder, Saved};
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
    folder: Folder,
    saved: Mutex<Saved>,
}

impl Peers {
    fn saved(&self) -> MutexGuard<'_, Saved> {
        self.saved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the URLs at which the others reach this member.
    pub fn own_urls(&self) -> Vec<String> {
        self.saved().own_urls.clone()
    }

    pub fn urls_of_others(&self) -> Vec<Url> {
        self.saved().urls_of_others.iter().filter_map(|url| url.parse().ok()).collect()
    }

    /// Notes where the other members are. Returns true if that is news, which [`save`](Self::save) keeps for the next
    /// start: a certificate with a wildcard is admitted only for a known host.
    pub fn set_urls_of_others(&self, urls: Vec<String>) -> bool {
        if self.saved().urls_of_others == urls {
            return false;
        }
        self.saved().urls_of_others = urls;
        if let Some(certificates) = &self.certificates {
            certificates.expect(&self.urls_of_others());
        }
        true
    }

    pub fn save(&self) {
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
