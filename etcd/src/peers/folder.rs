//! The folder `synod` in a member's [`--data-dir`](crate::data_dir).
//!
//! | file | contents |
//! | --- | --- |
//! | `member.json` | a [`Saved`] |
//! | `cluster.toml`, `data`, `begins.snapshot` | what any member of synod has |
//! | `member.key` | without certificates, the member's own [key](super::keys) |
//! | `cluster.keys` | keys that the operator has given all members, in place of that |

use std::fs;
use std::path::{Path, PathBuf};

use synod::ClusterConfig;

use super::keys::{self, MemberKeys};
use super::places::{Place, Places};
use crate::Error;
use crate::api::json::Json;
use crate::api::messages;
use crate::data_dir::write_durably;

const SAVED: &str = "member.json";
const CONFIG: &str = "cluster.toml";
const KEYS: &str = "cluster.keys";
const OWN_KEY: &str = "member.key";

/// Each member of 0.1.4 without certificates had this in its file of keys.
const SECRET_OF_ZEROS: &str = "0000000000000000000000000000000000000000000000000000000000000000";

/// The values of [`Saved::founding`]. This member has had others, or the operator has given it its state.
pub const OF_CLUSTER: i32 = 0;
/// It has founded its cluster alone, from an empty folder, and has not served yet.
pub const NEW_FOUNDER: i32 = 1;
/// It has then served, and is still alone.
pub const SERVING_FOUNDER: i32 = 2;

messages! {
    MemberName {
        of_synod: String = 1, string;
        of_etcd: String = 2, string;
    }
    Saved {
        /// synod's name for the member.
        name: String = 1, string;
        own_urls: Vec<String> = 2, string repeated;
        urls_of_others: Vec<String> = 3, string repeated;
        /// The members whose two names differ.
        names: Vec<MemberName> = 4, message repeated;
        founding: i32 = 5, int32;
        /// The peer URL of a member of another cluster that has [claimed](super::calls) this one. It is empty otherwise.
        claimed_by: String = 6, string;
        places: Vec<Place> = 7, message repeated;
        /// True from its join until it is a member. It has no store yet that would name the others.
        is_joining: bool = 8, bool;
        /// `--initial-advertise-peer-urls` at the last start that had it. It may spell `own_urls` otherwise.
        advertised: Vec<String> = 9, string repeated;
    }
}

impl MemberName {
    pub fn into_pair(self) -> (String, String) {
        (self.of_synod, self.of_etcd)
    }
}

#[derive(Clone, Debug)]
pub struct Folder(PathBuf);

impl Folder {
    pub fn at(path: PathBuf) -> Self {
        Folder(path)
    }

    /// Returns the folder that has this configuration file.
    pub fn around(config_file: &Path) -> Self {
        Folder(config_file.parent().unwrap_or(Path::new("")).to_owned())
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn exists(&self) -> bool {
        self.0.symlink_metadata().is_ok()
    }

    pub fn config_file(&self) -> PathBuf {
        self.0.join(CONFIG)
    }

    pub fn load(&self) -> Result<Saved, String> {
        let value = serde_json::from_slice(&self.read(SAVED)?);
        let saved = value.ok().and_then(|value| Saved::read(&value, &[]).ok());
        saved.ok_or_else(|| format!("{} is damaged", self.0.join(SAVED).display()))
    }

    pub fn save(&self, saved: &Saved) -> Result<(), String> {
        let mut text = Vec::new();
        saved.write(&[], &mut text);
        self.replace(SAVED, &text)
    }

    pub fn load_config(&self) -> Result<ClusterConfig, String> {
        let config = ClusterConfig::from_bytes(&self.read(CONFIG)?);
        config.map_err(|why| format!("{}, {why}", self.config_file().display()))
    }

    pub fn save_config(&self, config: &ClusterConfig) -> Result<(), String> {
        self.replace(CONFIG, config.to_toml().as_bytes())
    }

    /// Sets a file of keys aside if it admits the key that everybody knows.
    pub fn drop_key_of_zeros(&self) -> Result<(), String> {
        let text = fs::read_to_string(self.0.join(KEYS)).unwrap_or_default();
        // A rotation gives the key an end.
        if !text.split("[[key]]").any(|key| key.contains(SECRET_OF_ZEROS) && !key.contains("until"))
        {
            return Ok(());
        }
        let path = self.0.join(KEYS);
        fs::rename(&path, path.with_added_extension("unused"))
            .map_err(|why| format!("cannot rename {}: {why}", path.display()))
    }

    pub fn has_own_key(&self) -> bool {
        self.0.join(OWN_KEY).symlink_metadata().is_ok()
    }

    pub fn create_own_key(&self) -> Result<(), Error> {
        Ok(self.replace(OWN_KEY, &keys::draw()?)?)
    }

    pub fn load_own_key(&self, places: &Places) -> Result<MemberKeys, String> {
        MemberKeys::new(self.read(OWN_KEY)?, places)
            .map_err(|why| format!("{} is damaged: {why}", self.0.join(OWN_KEY).display()))
    }

    pub fn has_keys(&self) -> bool {
        self.0.join(KEYS).symlink_metadata().is_ok()
    }

    /// Takes the keys of the store that this one replaces, if the operator has given it any.
    pub fn copy_keys(&self, earlier: &Folder) -> Result<(), Error> {
        if earlier.has_keys() {
            self.replace(KEYS, &earlier.read(KEYS)?)?;
        }
        Ok(())
    }

    fn read(&self, name: &str) -> Result<Vec<u8>, String> {
        let path = self.0.join(name);
        fs::read(&path).map_err(|why| format!("cannot read {}: {why}", path.display()))
    }

    /// Writes nothing if the file has these bytes, so that a member starts on a full disk.
    fn replace(&self, name: &str, bytes: &[u8]) -> Result<(), String> {
        if self.read(name).is_ok_and(|old| old == bytes) {
            return Ok(());
        }
        let path = self.0.join(name);
        write_durably(&path, bytes).map_err(|why| format!("cannot write {}: {why}", path.display()))
    }
}
