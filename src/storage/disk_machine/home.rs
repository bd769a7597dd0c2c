//! The folders of a state machine on disk.
//!
//! A machine that is restored from a snapshot gets a new folder, a **generation**, while the old one goes on. A folder
//! gets its name once it is complete and durable, and is never renamed while it is open. Its name has the id of the
//! leader's journal, so a state from elsewhere is never taken for this one.
//!
//! **Architecture invariant: half a state never has the name of a generation.** So a folder also loses its name, durably,
//! before its files are deleted. All changes go through a [`Tree`], where the simulator checks their order.

use std::cell::RefCell;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::answers::SavedAnswers;
use crate::env::buggify::Buggify;
use crate::env::folder::UNFINISHED;
use crate::env::tree::{TemporaryTree, Tree, copy_folder};

/// The name of a home in a member's data directory.
pub const FOLDER: &str = "machine";

thread_local! {
    static TEMPORARY_FOLDER: RefCell<Option<PathBuf>> = const { RefCell::new(None) };
}

/// Lets the machines on disk that `work` opens outside a member have their files in this folder, and not in `TMPDIR`. That
/// is often small, or cannot be written in a container.
pub fn with_temporary_folder<T>(folder: &Path, work: impl FnOnce() -> T) -> T {
    let outer = TEMPORARY_FOLDER.replace(Some(folder.to_owned()));
    let result = work();
    TEMPORARY_FOLDER.set(outer);
    result
}

pub fn temporary_folder() -> PathBuf {
    TEMPORARY_FOLDER.with_borrow(Clone::clone).unwrap_or_else(std::env::temp_dir)
}

/// The folder with all generations of one leader's machine.
#[derive(Debug)]
pub struct Home {
    tree: Arc<dyn Tree>,
    owner: u128,
    /// The generations that were there at the start.
    found: Vec<u64>,
    /// The highest number that a generation has had.
    last: AtomicU64,
    kept: Mutex<Kept>,
    pub(super) buggify: Buggify,
    pub(super) answers: SavedAnswers,
}

/// The generation that must outlast this process.
#[derive(Debug)]
struct Kept {
    /// 0 for none.
    generation: u64,
    is_closed: bool,
}

fn parse(name: &str) -> Option<(u128, u64)> {
    let (owner, number) = name.split_once('-').filter(|(owner, _)| owner.len() == 32)?;
    Some((u128::from_str_radix(owner, 16).ok()?, number.parse().ok()?))
}

/// Returns the name that a generation has while it is being filled or deleted.
fn unfinished(folder: &Path) -> PathBuf {
    folder.with_extension(UNFINISHED.trim_start_matches('.'))
}

impl Home {
    /// Finds the generations of this owner, and deletes all others.
    pub fn open(tree: Arc<dyn Tree>, owner: u128, buggify: Buggify) -> io::Result<Self> {
        // The last process may have ended between a rename and its sync. A power cut would then take the name of the
        // last generation, or give a name back to one that is half deleted.
        tree.sync_folder(tree.root())?;
        let mut found = Vec::new();
        let mut foreign = Vec::new();
        for entry in fs::read_dir(tree.root())?.collect::<io::Result<Vec<_>>>()? {
            let name = entry.file_name().to_string_lossy().into_owned();
            match parse(&name) {
                Some((of, number)) if of == owner => found.push(number),
                Some(_) => foreign.push(entry.path()),
                None if parse(name.trim_end_matches(UNFINISHED)).is_some() => {
                    tree.remove_all(&entry.path())?
                }
                None => {}
            }
        }
        for folder in &foreign {
            delete(&*tree, folder)?;
        }
        found.sort_unstable();
        let last = found.last().copied().unwrap_or(0);
        let answers = SavedAnswers::open(Arc::clone(&tree), owner);
        let kept = Mutex::new(Kept { generation: last, is_closed: false });
        Ok(Home { tree, owner, found, last: last.into(), kept, buggify, answers })
    }

    /// A temporary home with copies of the generations in this folder. A machine may write when it opens.
    pub fn copy_of(folder: &Path) -> io::Result<Self> {
        let tree = TemporaryTree::create(&temporary_folder())?;
        let mut owner = 0;
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            if let Some((of, _)) = parse(&entry.file_name().to_string_lossy()) {
                copy_folder(&entry.path(), &tree.root().join(entry.file_name()))?;
                owner = of;
            }
        }
        Home::open(Arc::new(tree), owner, Buggify::NONE)
    }

    /// A home for a machine that belongs to no member. It is deleted with its last generation.
    pub(super) fn temporary() -> io::Result<Self> {
        let tree = TemporaryTree::create(&temporary_folder())?;
        Home::open(Arc::new(tree), 0, Buggify::NONE)
    }

    pub(super) fn folder(&self, generation: u64) -> PathBuf {
        self.tree.root().join(format!("{:032x}-{generation}", self.owner))
    }

    pub(super) fn found(&self) -> &[u64] {
        &self.found
    }

    /// Creates the next generation, whose files `fill` writes.
    pub(super) fn create(&self, fill: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<u64> {
        let generation = self.last.fetch_add(1, Relaxed) + 1;
        let folder = self.folder(generation);
        let unfinished = unfinished(&folder);
        self.tree.create_folder(&unfinished)?;
        let made = fill(&unfinished).and_then(|()| self.finish(&unfinished, &folder));
        made.map(|()| generation).inspect_err(|_| _ = self.tree.remove_all(&unfinished))
    }

    fn finish(&self, unfinished: &Path, folder: &Path) -> io::Result<()> {
        sync_all(&*self.tree, unfinished)?;
        self.tree.rename(unfinished, folder)?;
        self.tree.sync_folder(self.tree.root())
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes an open generation the one to keep. Deletes the former one, if that is closed already.
    pub(super) fn keep(&self, generation: u64) {
        let former = std::mem::replace(&mut *self.kept(), Kept { generation, is_closed: false });
        if former.is_closed {
            self.leave(former.generation);
        }
    }

    /// Deletes a generation that is closed, unless it is the one to keep. What stays is deleted at the next start.
    pub(super) fn leave(&self, generation: u64) {
        let mut kept = self.kept();
        if kept.generation == generation {
            kept.is_closed = true;
            return;
        }
        drop(kept);
        let _ = delete(&*self.tree, &self.folder(generation));
    }
}

/// Takes a generation's name away, and then deletes its files.
fn delete(tree: &dyn Tree, folder: &Path) -> io::Result<()> {
    let unfinished = unfinished(folder);
    tree.rename(folder, &unfinished)?;
    tree.sync_folder(tree.root())?;
    tree.remove_all(&unfinished)
}

/// Makes a folder durable, with all that is below it.
fn sync_all(tree: &dyn Tree, folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_dir() => sync_all(tree, &entry.path())?,
            kind if kind.is_file() => tree.sync_file(&entry.path())?,
            _ => {}
        }
    }
    tree.sync_folder(folder)
}

/// The size of all files in a folder and below it. It opens no file, which would release the machine's locks.
pub(super) fn bytes_in(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let sizes = entries.filter_map(|entry| {
        let about = entry.metadata().ok()?;
        Some(if about.is_dir() { bytes_in(&entry.path()) } else { about.len() })
    });
    sizes.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_generation_is_deleted_whether_it_is_closed_before_or_after() {
        let home = Home::temporary().unwrap();
        let [first, second, third] = [(); 3].map(|()| home.create(|_| Ok(())).unwrap());
        let exist = || [first, second, third].map(|generation| home.folder(generation).exists());
        home.keep(first);
        home.leave(first);
        assert_eq!(exist(), [true, true, true]);
        home.keep(second);
        assert_eq!(exist(), [false, true, true]);
        home.keep(third);
        assert_eq!(exist(), [false, true, true]);
        home.leave(second);
        home.leave(third);
        assert_eq!(exist(), [false, false, true]);
    }
}
