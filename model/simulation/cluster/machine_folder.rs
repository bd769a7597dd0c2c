//! The folder of a simulated state machine on disk. It is a real folder, in which the member's syncs are only noted.
//!
//! A power cut does not reach these files. Instead, each change is checked against the worst that a power cut could do
//! at that moment, so a missing or misplaced sync fails the first run that passes it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use synod_paxos::Invariants;

use crate::env::folder::UNFINISHED;
use crate::env::tree::{TemporaryTree, Tree};

#[derive(Debug)]
pub struct MachineFolder {
    tree: TemporaryTree,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// What each file and folder below the root had at its last sync.
    synced: BTreeMap<PathBuf, Contents>,
    /// False if a power cut may undo a rename in the root.
    are_names_durable: bool,
    /// The first violation. The member gets it as an error too, but may ignore that.
    violation: Option<&'static str>,
}

#[derive(Debug, PartialEq, Eq)]
enum Contents {
    File { bytes: u64 },
    Folder { names: Vec<OsString> },
}

impl Contents {
    fn of(path: &Path) -> io::Result<Self> {
        let about = fs::symlink_metadata(path)?;
        if !about.is_dir() {
            return Ok(Contents::File { bytes: about.len() });
        }
        let names = fs::read_dir(path)?.map(|entry| Ok(entry?.file_name()));
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.sort();
        Ok(Contents::Folder { names })
    }
}

impl State {
    /// Returns true if a power cut would leave this file as it is, or this folder with all that is below it.
    fn is_durable(&self, path: &Path) -> io::Result<bool> {
        if path.is_symlink() {
            return Ok(true);
        }
        let contents = Contents::of(path)?;
        if let Contents::Folder { names } = &contents {
            for name in names {
                if !self.is_durable(&path.join(name))? {
                    return Ok(false);
                }
            }
        }
        Ok(self.synced.get(path) == Some(&contents))
    }

    fn require(&mut self, is_so: bool, words: &'static str) -> io::Result<()> {
        if is_so {
            return Ok(());
        }
        self.violation.get_or_insert(words);
        Err(io::Error::other(words))
    }
}

fn is_unfinished(path: &Path) -> bool {
    path.to_string_lossy().ends_with(UNFINISHED)
}

/// Returns a folder in memory if there is a large one, because the machine's own syncs would take most of the time.
fn temporary() -> PathBuf {
    #[cfg(target_os = "linux")]
    if std::env::var_os("TMPDIR").is_none()
        && rustix::fs::statvfs("/dev/shm")
            .is_ok_and(|room| room.f_bavail * room.f_frsize >= 1 << 30)
    {
        return "/dev/shm".into();
    }
    std::env::temp_dir()
}

impl MachineFolder {
    pub fn create() -> io::Result<Self> {
        Ok(MachineFolder { tree: TemporaryTree::create(&temporary())?, state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a new process uses the folder. It cannot know whether the last one ended before a sync.
    pub fn reopen(&self) {
        self.state().are_names_durable = false;
    }

    /// Checks the folder between two turns.
    pub fn invariants(&self) -> Invariants {
        let state = self.state();
        match state.violation {
            Some(words) => Err(words),
            None if state.are_names_durable => Ok(()),
            None => Err("a machine on disk runs in a folder whose name is not durable"),
        }
    }
}

impl Tree for MachineFolder {
    fn root(&self) -> &Path {
        self.tree.root()
    }

    fn sync_file(&self, path: &Path) -> io::Result<()> {
        self.state().synced.insert(path.to_owned(), Contents::of(path)?);
        Ok(())
    }

    fn sync_folder(&self, path: &Path) -> io::Result<()> {
        if path == self.root() {
            self.state().are_names_durable = true;
            return Ok(());
        }
        self.sync_file(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state();
        if !is_unfinished(to) {
            let is_durable = state.is_durable(from)?;
            state.require(
                is_durable,
                "a machine on disk gets its name before its files are durable",
            )?;
        } else {
            let are_durable = state.are_names_durable;
            state.require(
                are_durable,
                "a machine on disk is given up before the next one is durable",
            )?;
        }
        self.tree.rename(from, to)?;
        state.synced.retain(|synced, _| !synced.starts_with(from));
        state.are_names_durable = false;
        Ok(())
    }

    fn remove_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        let is_nameless = is_unfinished(path) && state.are_names_durable;
        state.require(
            is_nameless,
            "a machine on disk is deleted before it has durably lost its name",
        )?;
        state.synced.retain(|synced, _| !synced.starts_with(path));
        self.tree.remove_all(path)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::env::buggify::Buggify;
    use crate::storage::disk_machine::Home;

    /// Creates a generation as a member does, but for one sync. The three syncs are numbered from 0.
    fn create(folder: &MachineFolder, name: &str, skipped: Option<usize>) -> io::Result<()> {
        let unfinished = folder.root().join(format!("{name}{UNFINISHED}"));
        let file = unfinished.join("state");
        folder.create_folder(&unfinished)?;
        fs::write(&file, "contents")?;
        if skipped != Some(0) {
            folder.sync_file(&file)?;
        }
        if skipped != Some(1) {
            folder.sync_folder(&unfinished)?;
        }
        folder.rename(&unfinished, &folder.root().join(name))?;
        if skipped != Some(2) {
            folder.sync_folder(folder.root())?;
        }
        Ok(())
    }

    #[test]
    fn each_missing_sync_is_noticed() {
        for skipped in [None, Some(0), Some(1), Some(2)] {
            let folder = MachineFolder::create().unwrap();
            let _ = create(&folder, "first", skipped);
            assert_eq!(folder.invariants().is_ok(), skipped.is_none(), "{skipped:?}");
        }
    }

    /// The last process has ended between the rename of its generation and the sync. The first is of another journal.
    #[test]
    fn a_start_deletes_a_generation_only_once_the_next_one_is_durable() {
        let folder = Arc::new(MachineFolder::create().unwrap());
        let [first, second] = [6, 7].map(|owner| format!("{owner:032x}-1"));
        create(&folder, &first, None).unwrap();
        create(&folder, &second, Some(2)).unwrap();

        Home::open(folder.clone(), 7, Buggify::NONE).unwrap();
        assert_eq!(folder.invariants(), Ok(()));
        let names = vec![second.into()];
        assert_eq!(Contents::of(folder.root()).unwrap(), Contents::Folder { names });
    }
}
