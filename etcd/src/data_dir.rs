//! The folder of `--data-dir`. It has one store, and keeps etcd from serving another.
//!
//! | entry | contents |
//! | --- | --- |
//! | `synod` | the store of a member with [peers](crate::peers::folder) |
//! | `etcd` | the store of a member without peers |
//! | `member` | the **guard**: a file where etcd needs a folder, so that etcd fails. A folder here is etcd's. |
//! | `fixtures` | the certificate of [`--auto-tls`](crate::tls::self_signed) |
//! | `synod.unfinished`, `synod.new` | a store that is being made, and a whole one that is about to replace the last |
//! | `synod.old-N`, `etcd.old-N`, `member.old-N` | what has been replaced. Only the operator deletes it. |

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::Error;
use crate::peers::folder::Folder;

const WITH_PEERS: &str = "synod";
const WITHOUT_PEERS: &str = "etcd";
const UNFINISHED: &str = "synod.unfinished";
const NEW: &str = "synod.new";
const OF_ETCD: &str = "member";
/// The file in a store which says that the guard has been beside it. So a folder `member` has come later than the store.
const GUARDED: &str = "guarded";

const GUARD: &str = "\
The data in this folder belongs to synod-etcd, and etcd cannot read it. This file keeps etcd from serving an empty store.
To take a backup, or to go back to etcd, run `etcdctl snapshot save` at synod-etcd, and `etcdutl snapshot restore`.
";

/// Another process has the folder.
#[derive(Debug)]
pub struct InUse(PathBuf);

impl std::fmt::Display for InUse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} is in use: is the member running already?", self.0.display())
    }
}

impl std::error::Error for InUse {}

/// No other process takes the folder while this value lives.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    handle: File,
}

/// Returns the folder of a member with peers.
pub fn store_with_peers(data_dir: &Path) -> Folder {
    Folder::at(data_dir.join(WITH_PEERS))
}

/// Returns the file of the cluster of one.
pub fn config_of_one(data_dir: &Path) -> PathBuf {
    data_dir.join(WITHOUT_PEERS).join("cluster.toml")
}

pub fn has_store_with_peers(data_dir: &Path) -> bool {
    store_with_peers(data_dir).exists() || data_dir.join(NEW).exists()
}

/// Returns true if a member has been started in this folder without a command.
pub fn has_store(data_dir: &Path) -> bool {
    config_of_one(data_dir).exists() || has_store_with_peers(data_dir)
}

/// Returns true if etcd's files have come after the last start of the store beside them.
pub fn is_store_guarded(data_dir: &Path) -> bool {
    [WITH_PEERS, WITHOUT_PEERS].iter().any(|store| data_dir.join(store).join(GUARDED).exists())
}

/// Returns true if etcd's database is the one with which the store beside it has begun. It stays there until the guard
/// is written, which 0.1.4 has not done.
pub fn is_imported(data_dir: &Path) -> bool {
    let written = |path: PathBuf| fs::metadata(path).and_then(|file| file.modified()).ok();
    let database = written(data_dir.join(OF_ETCD).join("snap/db"));
    let store = if data_dir.join(NEW).exists() { NEW } else { WITH_PEERS };
    let imported = written(data_dir.join(store).join("begins.snapshot"));
    let is_guarded = data_dir.join(store).join(GUARDED).exists();
    !is_guarded && database.is_some() && database <= imported
}

impl DataDir {
    /// Creates the folder if it is missing, and completes a replacement of its store that a crash has interrupted.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let cannot = |why: io::Error| format!("cannot use {}: {why}", path.display());
        create_durably(path).map_err(cannot)?;
        let handle = File::open(path).map_err(cannot)?;
        match handle.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(InUse(path.to_owned()).into()),
            Err(TryLockError::Error(why)) => return Err(cannot(why).into()),
        }
        let data_dir = DataDir { path: path.to_owned(), handle };
        if path.join(NEW).exists() {
            data_dir.install_new_store().map_err(cannot)?;
        }
        Ok(data_dir)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Creates the store of a member with peers, with what `fill` puts into it. Returns where the store is now that has
    /// been there before. After a crash or an error, the member has one of the two.
    pub fn create_store(
        &self,
        fill: impl FnOnce(&Folder) -> Result<(), Error>,
    ) -> Result<Option<PathBuf>, Error> {
        let unfinished = self.path.join(UNFINISHED);
        let cannot = |why| format!("cannot create {}: {why}", self.path.join(WITH_PEERS).display());
        if unfinished.exists() {
            fs::remove_dir_all(&unfinished).map_err(cannot)?;
        }
        DirBuilder::new().mode(0o700).create(&unfinished).map_err(cannot)?;
        let folder = Folder::at(unfinished.clone());
        let filled = synod::with_temporary_folder(&unfinished, || fill(&folder))
            .and_then(|()| folder.copy_keys(&store_with_peers(&self.path)));
        if let Err(why) = filled {
            let _ = fs::remove_dir_all(&unfinished);
            return Err(why);
        }
        self.rename(UNFINISHED, NEW).map_err(cannot)?;
        Ok(self.install_new_store().map_err(cannot)?)
    }

    fn install_new_store(&self) -> io::Result<Option<PathBuf>> {
        let mut replaced = self.set_aside(WITH_PEERS)?;
        if config_of_one(&self.path).exists() {
            replaced = self.set_aside(WITHOUT_PEERS)?;
        }
        self.rename(NEW, WITH_PEERS)?;
        Ok(replaced)
    }

    /// Puts the guard in the place of etcd's files, which are set aside. It writes nothing if the guard is there, so that
    /// a member starts on a full disk.
    pub fn guard(&self) -> Result<(), Error> {
        let guard = self.path.join(OF_ETCD);
        let store = if config_of_one(&self.path).exists() { WITHOUT_PEERS } else { WITH_PEERS };
        let store = self.path.join(store);
        let write = || -> io::Result<()> {
            if !guard.is_file() {
                self.set_aside(OF_ETCD)?;
                // An empty file guards too, so a full disk need not stop the member.
                let _ = File::create(&guard)?.write_all(GUARD.as_bytes());
                self.handle.sync_all()?;
            }
            if !store.join(GUARDED).exists() {
                File::create(store.join(GUARDED))?;
                File::open(&store)?.sync_all()?;
            }
            Ok(())
        };
        Ok(write().map_err(|why| format!("cannot put a file at {}: {why}", guard.display()))?)
    }

    /// Gives an entry a name that nothing reads, and returns its new path. Returns `None` if there is no such entry.
    fn set_aside(&self, name: &str) -> io::Result<Option<PathBuf>> {
        let exists = |name: &str| self.path.join(name).symlink_metadata().is_ok();
        if !exists(name) {
            return Ok(None);
        }
        let mut number = 1;
        while exists(&format!("{name}.old-{number}")) {
            number += 1;
        }
        let aside = format!("{name}.old-{number}");
        self.rename(name, &aside)?;
        Ok(Some(self.path.join(aside)))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))?;
        self.handle.sync_all()
    }
}

/// Creates a folder with its missing parents. A power cut would otherwise take their names, and all data with them.
pub(crate) fn create_durably(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let Some(parent) = path.parent() else { return Ok(()) };
    if path.is_dir() {
        return Ok(());
    }
    create_durably(parent)?;
    match DirBuilder::new().mode(0o700).create(&path) {
        // Members that start together may create the same parent.
        Err(why) if why.kind() == ErrorKind::AlreadyExists && path.is_dir() => {}
        created => created?,
    }
    File::open(parent)?.sync_all()
}

/// Replaces a file, which only its owner can read. After a power cut, it has the old bytes or the new ones.
pub(crate) fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let unfinished = path.with_extension("unfinished");
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(&unfinished)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&unfinished, path)?;
    File::open(path.with_file_name("."))?.sync_all()
}
