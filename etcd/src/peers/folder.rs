//! The folder `synod` in a member's `--data-dir`. etcd's own files may lie beside it, and are never changed.
//!
//! | file | contents |
//! | --- | --- |
//! | `member.json` | a [`Saved`] |
//! | `cluster.toml`, `data`, `begins.snapshot` | what any member of synod has |
//! | `cluster.keys` | without certificates, a key that everybody knows |

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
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

messages! {
    Saved {
        /// synod's name for the member.
        name: String = 1, string;
        own_urls: Vec<String> = 2, string repeated;
        urls_of_others: Vec<String> = 3, string repeated;
    }
}

#[derive(Clone, Debug)]
pub struct Folder(PathBuf);

impl Folder {
    pub fn within(data_dir: &Path) -> Self {
        Folder(data_dir.join("synod"))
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

    /// Creates the folder, with what `fill` puts into it. After a crash, it is either whole or missing.
    pub fn create(&self, fill: impl FnOnce(&Folder) -> Result<(), Error>) -> Result<(), Error> {
        let unfinished = Folder(self.0.with_extension("unfinished"));
        let cannot = |why: io::Error| format!("cannot create {}: {why}", self.0.display());
        let create =
            |path| DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(cannot);
        let data_dir = self.0.parent().unwrap_or(&self.0);
        create(data_dir)?;
        let data_dir = File::open(data_dir).map_err(cannot)?;
        if let Err(TryLockError::WouldBlock) = data_dir.try_lock() {
            return Err(cannot(io::Error::other("another process is creating it")).into());
        }
        unless_missing(fs::remove_dir_all(&unfinished.0)).map_err(cannot)?;
        create(&unfinished.0)?;
        if let Err(why) = fill(&unfinished) {
            let _ = fs::remove_dir_all(&unfinished.0);
            return Err(why);
        }
        fs::rename(&unfinished.0, &self.0).map_err(cannot)?;
        Ok(data_dir.sync_all().map_err(cannot)?)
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

    pub fn add_open_key(&self) -> Result<(), String> {
        self.replace(KEYS, OPEN_KEY.as_bytes())
    }

    /// Otherwise `node` would run this member with that key, and admit anybody.
    pub fn remove_open_key(&self) -> Result<(), String> {
        let path = self.0.join(KEYS);
        unless_missing(fs::remove_file(&path))
            .map_err(|why| format!("cannot remove {}: {why}", path.display()))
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

fn unless_missing(removed: io::Result<()>) -> io::Result<()> {
    removed.or_else(|why| if why.kind() == ErrorKind::NotFound { Ok(()) } else { Err(why) })
}
