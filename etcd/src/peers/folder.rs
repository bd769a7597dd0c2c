//! The folder `synod` in a member's [`--data-dir`](crate::data_dir).
//!
//! | file | contents |
//! | --- | --- |
//! | `member.json` | a [`Saved`] |
//! | `cluster.toml`, `data`, `begins.snapshot` | what any member of synod has |
//! | `cluster.keys` | without certificates, a key that everybody knows, until the operator replaces it |

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use synod::ClusterConfig;

use crate::Error;
use crate::api::json::Json;
use crate::api::messages;

const SAVED: &str = "member.json";
const CONFIG: &str = "cluster.toml";
const KEYS: &str = "cluster.keys";

/// Members without certificates still use QUIC, for its congestion control, and QUIC needs a key.
const OPEN_KEY: &str = "\
# This key is no secret: each synod-etcd without --peer-cert-file has it.
[[key]]
name = \"member\"
role = \"member\"
secret = \"0000000000000000000000000000000000000000000000000000000000000000\"
encrypted = true
";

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

    /// Never replaces keys, which may be the operator's.
    pub fn add_open_key(&self) -> Result<(), String> {
        if self.has_keys() { Ok(()) } else { self.replace(KEYS, OPEN_KEY.as_bytes()) }
    }

    /// Otherwise `node` would run this member with that key, and admit anybody.
    pub fn remove_open_key(&self) -> Result<(), String> {
        let path = self.0.join(KEYS);
        if !self.has_open_key() {
            return Ok(());
        }
        fs::remove_file(&path).map_err(|why| format!("cannot remove {}: {why}", path.display()))
    }

    pub fn has_keys(&self) -> bool {
        self.0.join(KEYS).symlink_metadata().is_ok()
    }

    /// Returns true if the file of keys is as this program has written it.
    pub fn has_open_key(&self) -> bool {
        self.read(KEYS).is_ok_and(|keys| keys == OPEN_KEY.as_bytes())
    }

    /// Takes the keys of the store that this one replaces, so that a recovery does not open the peer port.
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
        let unfinished = path.with_extension("unfinished");
        let write = || {
            let mut file = File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&unfinished)?;
            file.write_all(bytes)?;
            file.sync_all()?;
            fs::rename(&unfinished, &path)?;
            File::open(&self.0)?.sync_all()
        };
        write().map_err(|why| format!("cannot write {}: {why}", path.display()))
    }
}
