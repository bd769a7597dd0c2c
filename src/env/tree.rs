//! The folders of a state machine on disk.
//!
//! Such a machine opens its files by itself, so these are always folders of the operating system, even in a
//! simulation. A member still makes all its own changes to them through a [`Tree`], so the simulator sees each sync
//! without waiting for a disk.

use std::fmt::Debug;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::system::files::{create_private_folder, sync_folder};

/// A folder with all that is below it. Each path in a call begins with the [root](Tree::root). A power cut may undo
/// any change that is not synced.
pub trait Tree: Debug + Send + Sync {
    fn root(&self) -> &Path;

    /// Makes the contents of a file durable.
    fn sync_file(&self, path: &Path) -> io::Result<()>;

    /// Makes the names in a folder durable.
    fn sync_folder(&self, path: &Path) -> io::Result<()>;

    fn create_folder(&self, path: &Path) -> io::Result<()> {
        fs::create_dir(path)
    }

    /// Creates a file with these contents, or overwrites it.
    fn write(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        fs::write(path, contents)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    /// Deletes a folder with its contents, one file after the other.
    fn remove_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }
}

/// Copies all that is below one folder to another, which is created if it is missing.
pub fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let copy = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_folder(&entry.path(), &copy)?;
        } else {
            // `fs::copy` would keep the permissions of a disk that is read-only.
            io::copy(&mut File::open(entry.path())?, &mut File::create(copy)?)?;
        }
    }
    Ok(())
}

/// The tree of a member, which must survive a power cut.
#[derive(Debug)]
pub struct DurableTree {
    pub root: PathBuf,
}

impl Tree for DurableTree {
    fn root(&self) -> &Path {
        &self.root
    }

    fn sync_file(&self, path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }

    fn sync_folder(&self, path: &Path) -> io::Result<()> {
        sync_folder(path)
    }
}

/// A tree that is deleted when this value is dropped, and so needs no syncs.
#[derive(Debug)]
pub struct TemporaryTree {
    root: PathBuf,
}

impl TemporaryTree {
    /// Creates an empty folder below `parent`, which only the current user can read.
    pub fn create(parent: &Path) -> io::Result<Self> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        loop {
            let number = COUNT.fetch_add(1, Ordering::Relaxed);
            let root = parent.join(format!("synod-machine-{}-{number}", std::process::id()));
            match create_private_folder(&root) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                created => return created.map(|()| TemporaryTree { root }),
            }
        }
    }
}

impl Tree for TemporaryTree {
    fn root(&self) -> &Path {
        &self.root
    }

    fn sync_file(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn sync_folder(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for TemporaryTree {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.root);
    }
}
