//! The folders of a state machine on disk.
//!
//! A machine that is restored from a snapshot gets a new folder, a **generation**, while the old one goes on. A folder
//! gets its name once it is complete and durable, and is never renamed while it is open. Its name has the id of the
//! leader's journal, so a state from elsewhere is never taken for this one.
//!
//! The machine opens its files by itself, so these folders are always those of the operating system.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::answers::SavedAnswers;
use crate::env::folder::{UNFINISHED, create_private};
use crate::system::files::sync_folder;

/// The name of a home in a member's data directory.
pub const FOLDER: &str = "machine";

/// The folder with all generations of one leader's machine.
#[derive(Debug)]
pub struct Home {
    path: PathBuf,
    owner: u128,
    /// The highest number that a generation has had.
    last: AtomicU64,
    /// The generation that must outlast this process; 0 for none.
    kept: AtomicU64,
    /// False if the files need not survive a power failure.
    syncs: bool,
    pub(super) answers: SavedAnswers,
}

fn parse(name: &str) -> Option<(u128, u64)> {
    let (owner, number) = name.split_once('-').filter(|(owner, _)| owner.len() == 32)?;
    Some((u128::from_str_radix(owner, 16).ok()?, number.parse().ok()?))
}

impl Home {
    /// Finds the last generation of this owner, and deletes all others.
    pub fn open(path: &Path, owner: u128, syncs: bool) -> io::Result<Self> {
        if syncs { create_private(path) } else { fs::create_dir_all(path) }?;
        let names =
            fs::read_dir(path)?.map(|it| Ok(it?.file_name().to_string_lossy().into_owned()));
        let names: Vec<String> = names.collect::<io::Result<_>>()?;
        let last = names.iter().filter_map(|name| parse(name)).filter(|(of, _)| *of == owner).max();
        for name in &names {
            let is_generation = parse(name.trim_end_matches(UNFINISHED)).is_some();
            if is_generation && (last.is_none() || parse(name) != last) {
                fs::remove_dir_all(path.join(name))?;
            }
        }
        let last = last.map_or(0, |(_, number)| number);
        let answers = SavedAnswers::open(path, owner);
        Ok(Home {
            path: path.to_owned(),
            owner,
            last: last.into(),
            kept: last.into(),
            syncs,
            answers,
        })
    }

    /// A home for a machine that belongs to no member. It is deleted with its last generation.
    pub(super) fn temporary() -> io::Result<Self> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        loop {
            let name =
                format!("synod-machine-{}-{}", std::process::id(), COUNT.fetch_add(1, Relaxed));
            let path = std::env::temp_dir().join(name);
            match crate::system::files::create_private_folder(&path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                made => return made.and_then(|()| Home::open(&path, 0, false)),
            }
        }
    }

    pub(super) fn folder(&self, generation: u64) -> PathBuf {
        self.path.join(format!("{:032x}-{generation}", self.owner))
    }

    /// The generation that was there at the start, if any.
    pub(super) fn found(&self) -> Option<u64> {
        Some(self.kept.load(Relaxed)).filter(|generation| *generation > 0)
    }

    /// Creates the next generation, whose files `fill` writes.
    pub(super) fn create(&self, fill: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<u64> {
        let generation = self.last.fetch_add(1, Relaxed) + 1;
        let folder = self.folder(generation);
        let unfinished = folder.with_extension(UNFINISHED.trim_start_matches('.'));
        fs::create_dir(&unfinished)?;
        let made = fill(&unfinished).and_then(|()| self.finish(&unfinished, &folder));
        made.map(|()| generation).inspect_err(|_| _ = fs::remove_dir_all(&unfinished))
    }

    fn finish(&self, unfinished: &Path, folder: &Path) -> io::Result<()> {
        if !self.syncs {
            return fs::rename(unfinished, folder);
        }
        sync_all(unfinished)?;
        fs::rename(unfinished, folder)?;
        sync_folder(&self.path)
    }

    pub(super) fn keep(&self, generation: u64) {
        self.kept.store(generation, Relaxed);
    }

    /// Deletes a generation that is closed, unless it is the one to keep. What stays is deleted at the next start.
    pub(super) fn leave(&self, generation: u64) {
        if self.kept.load(Relaxed) != generation {
            // Half a state must not keep the name of a whole one.
            let folder = self.folder(generation);
            let unfinished = folder.with_extension(UNFINISHED.trim_start_matches('.'));
            let renamed = fs::rename(folder, &unfinished);
            let synced =
                renamed.and_then(|()| if self.syncs { sync_folder(&self.path) } else { Ok(()) });
            let _ = synced.and_then(|()| fs::remove_dir_all(unfinished));
        }
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        if self.owner == 0 {
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

fn sync_all(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_dir() => sync_all(&entry.path())?,
            kind if kind.is_file() => File::open(entry.path())?.sync_all()?,
            _ => {}
        }
    }
    sync_folder(folder)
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
