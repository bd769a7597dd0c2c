//! Ends child processes and removes temporary folders when this process ends, in whatever way it ends.
//!
//! | this process ends | its children and folders |
//! | --- | --- |
//! | normally | [`ChildProcess`] and [`Scratch`] clean up when they are dropped |
//! | by SIGINT or SIGTERM | [`end_on_signals`] kills the children and removes the folders |
//! | by SIGKILL, or in a crash | [`obey_parent`] ends the children; the next [`Scratch`] removes the folders |
//! | by SIGKILL or in a crash, while SIGSTOP has stopped a child | on Linux the kernel kills the child |

use std::fs::{self, File};
use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;

use crate::system::children;
use crate::system::files::{create_private_folder, is_own};
#[cfg(feature = "full")]
use crate::system::signals::{Signalled, on_signals};

/// The child processes and folders that must be gone when this process has ended. When a signal ends the process, the
/// thread that handles the signal locks this list and never unlocks it. While the list is locked, no thread can add
/// anything to it, or mistake a killed child for a child that ended by itself.
static LEFT: Mutex<Left> = Mutex::new(Left { children: Vec::new(), folders: Vec::new() });

struct Left {
    children: Vec<Weak<Mutex<Killable>>>,
    folders: Vec<PathBuf>,
}

fn left() -> MutexGuard<'static, Left> {
    LEFT.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Registers a folder, which is removed if a signal ends this process.
fn add_folder(folder: PathBuf) {
    left().folders.push(folder);
}

fn forget_folder(folder: &PathBuf) {
    left().folders.retain(|other| other != folder);
}

/// A child process, which is killed when this value is dropped.
#[derive(Debug)]
pub struct ChildProcess {
    child: Arc<Mutex<Killable>>,
    /// A pipe to the standard input of the child. When this pipe closes, the child knows that its parent has ended.
    stdin: Option<ChildStdin>,
}

#[derive(Debug)]
struct Killable {
    child: Child,
    /// True if the child leads a process group. The whole group is killed together with the child, even if the child
    /// has already ended.
    group: bool,
    /// True once this process has waited for the child's end. Once the wait is over, the child's process id may belong
    /// to another process.
    gone: bool,
}

impl Killable {
    /// Kills the child, and waits until it has ended. If this process has already waited for the child, the function
    /// sends no signal.
    fn end(&mut self) -> io::Result<ExitStatus> {
        if self.group && !self.gone {
            children::kill_group(&self.child);
        }
        self.child.kill()?;
        self.gone = true;
        self.child.wait()
    }
}

impl ChildProcess {
    /// Starts a child process that calls [`obey_parent`]. The calling thread must not end before the child, because
    /// Linux would treat this as the end of the parent process.
    pub fn start(command: &mut Command) -> io::Result<Self> {
        Self::spawn(command, false)
    }

    /// Starts a child process that leads a process group and does not call [`obey_parent`]. Callers must not wait for
    /// the child alone, without the rest of its process group. To end the child and its group, callers use
    /// [`kill`](ChildProcess::kill), or drop this value.
    pub fn start_group(command: &mut Command) -> io::Result<Self> {
        children::lead_group(command);
        Self::spawn(command, true)
    }

    fn spawn(command: &mut Command, group: bool) -> io::Result<Self> {
        let mut left = left();
        let mut child = command.stdin(Stdio::piped()).spawn()?;
        let stdin = child.stdin.take();
        let child = Arc::new(Mutex::new(Killable { child, group, gone: false }));
        left.children.retain(|child| child.strong_count() > 0);
        left.children.push(Arc::downgrade(&child));
        Ok(ChildProcess { child, stdin })
    }

    fn lock(&self) -> MutexGuard<'_, Killable> {
        self.child.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn with<T>(&self, act: impl FnOnce(&mut Child) -> T) -> T {
        act(&mut self.lock().child)
    }

    pub fn take_stdin(&mut self) -> Option<ChildStdin> {
        self.stdin.take()
    }

    pub fn order(&mut self, line: &str) -> io::Result<()> {
        self.stdin
            .as_mut()
            .map_or(Ok(()), |pipe| writeln!(pipe, "{line}").and_then(|()| pipe.flush()))
    }

    /// Pauses or continues the child, unless the child has ended.
    pub fn set_paused(&self, is_paused: bool) -> io::Result<()> {
        self.with(|child| match child.try_wait()? {
            None => children::set_paused(child, is_paused),
            Some(_) => Ok(()),
        })
    }

    pub fn try_wait(&self) -> io::Result<Option<ExitStatus>> {
        self.with(Child::try_wait)
    }

    /// Kills the child as `kill -9` does, and waits until it has ended.
    pub fn kill(&self) -> io::Result<ExitStatus> {
        self.lock().end()
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        let ended = Arc::downgrade(&self.child);
        left().children.retain(|child| !child.ptr_eq(&ended));
        let _ = self.kill();
    }
}

/// Makes this process end when its parent ends. The function `obey` is called with each line that the parent writes to
/// the standard input.
pub fn obey_parent(mut obey: impl FnMut(&str) + Send + 'static) -> io::Result<()> {
    // If the parent has already ended, the kernel sends no signal, but the standard input has ended too, so the thread
    // below ends this process.
    if let Err(error) = children::end_with_parent() {
        tracing::debug!(%error, "the kernel will not say that the parent is gone");
    }
    let listen = move || {
        io::stdin().lock().lines().map_while(Result::ok).for_each(|line| obey(&line));
        std::process::exit(0);
    };
    thread::Builder::new().name("synod-parent".to_owned()).spawn(listen).map(drop)
}

/// After this call, SIGINT and SIGTERM kill all child processes and remove all temporary folders before they end this
/// process.
#[cfg(feature = "full")]
pub fn end_on_signals() {
    let listening = on_signals(false, |request| {
        if let Signalled::End(signal) = request {
            end_by(signal);
        }
    });
    if let Err(error) = listening {
        tracing::warn!("cannot wait for signals, so that one may leave files behind: {error}");
    }
}

/// Kills all child processes, removes all folders, and then lets the signal end this process.
#[cfg(feature = "full")]
fn end_by(signal: i32) {
    let mut left = left();
    for child in left.children.drain(..).filter_map(|child| child.upgrade()) {
        let _ = child.lock().unwrap_or_else(PoisonError::into_inner).end();
    }
    for folder in left.folders.drain(..) {
        if let Err(error) = remove(&folder) {
            tracing::warn!("cannot remove {}: {error}", folder.display());
        }
    }
    let _ = signal_hook::low_level::emulate_default_handler(signal);
}

/// The name of the lock file that each temporary folder contains. The process that owns the temporary folder holds the
/// lock for as long as the process lives.
const RUNNING: &str = "running";
const TRIES: u32 = 1000;

/// A temporary folder, which is removed when this value is dropped.
#[derive(Debug)]
pub struct Scratch {
    path: PathBuf,
    /// The lock file; `None` once a caller has decided to keep the folder.
    running: Option<File>,
}

impl Scratch {
    /// Creates a new folder in `base` for this kind of experiment. Older folders of the same kind are removed if their
    /// processes have ended.
    pub fn new(base: &Path, kind: &str) -> io::Result<Self> {
        let prefix = format!("synod-{kind}-");
        fs::create_dir_all(base).map_err(|error| {
            io::Error::new(error.kind(), format!("{}: {error}", base.display()))
        })?;
        for path in left_over(base, &prefix)? {
            match remove(&path) {
                Ok(()) => {
                    tracing::warn!("removed {}, left by a run that was killed", path.display())
                }
                Err(error) => tracing::warn!("cannot remove {}: {error}", path.display()),
            }
        }
        for number in 0..TRIES {
            let path = base.join(format!("{prefix}{}-{number}", std::process::id()));
            match create_private_folder(&path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => continue,
                made => made?,
            }
            add_folder(path.clone());
            let mut scratch = Scratch { path, running: None };
            scratch.running = Some(lock(&scratch.path)?);
            return Ok(scratch);
        }
        Err(io::ErrorKind::AlreadyExists.into())
    }

    /// Returns the path of the folder, which has a lock file in it.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Keeps the folder for inspection, and returns its path.
    pub fn keep(mut self) -> PathBuf {
        forget_folder(&self.path);
        self.running = None;
        // Without the lock file no later run removes the folder.
        let _ = fs::remove_file(self.path.join(RUNNING));
        std::mem::take(&mut self.path)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if self.path.is_empty() {
            return;
        }
        forget_folder(&self.path);
        if let Err(error) = remove(&self.path) {
            tracing::warn!("cannot remove {}: {error}", self.path.display());
        }
    }
}

/// Removes a folder although other threads or processes may still write into the folder. Before its contents are
/// removed, the folder gets a new name, so that other threads and processes can no longer find it. The lock file is
/// removed last, so that the next run can finish a removal that failed halfway.
pub(super) fn remove(folder: &Path) -> io::Result<()> {
    let gone = folder.with_extension("removing");
    let folder = if fs::rename(folder, &gone).is_ok() { &gone } else { folder };
    let mut removed = empty(folder).and_then(|()| fs::remove_dir_all(folder));
    for _ in 1..TRIES {
        match removed {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {
                removed = fs::remove_dir_all(folder);
            }
            _ => return removed,
        }
    }
    removed
}

/// Removes everything in a folder except the lock file.
fn empty(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name() == RUNNING {
            continue;
        }
        // Another process may have removed this entry in the meantime.
        let _ = match entry.file_type()?.is_dir() {
            true => fs::remove_dir_all(entry.path()),
            false => fs::remove_file(entry.path()),
        };
    }
    Ok(())
}

/// Creates the lock file of a folder. The lock file gets its final name only after it is locked.
fn lock(folder: &Path) -> io::Result<File> {
    let unlocked = folder.join("locking");
    let file = File::create(&unlocked)?;
    file.try_lock()?;
    fs::rename(unlocked, folder.join(RUNNING))?;
    Ok(file)
}

/// Finds this user's temporary folders whose processes have ended. A process has ended if nobody holds the lock of its
/// folder.
fn left_over(base: &Path, prefix: &str) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(base)?.flatten() {
        let named = entry.file_name().to_str().is_some_and(|name| name.starts_with(prefix));
        // Symbolic links are not followed.
        let is_ours = |it: fs::Metadata| it.is_dir() && is_own(&it);
        if named && entry.metadata().is_ok_and(is_ours) && is_free(&entry.path().join(RUNNING)) {
            found.push(entry.path());
        }
    }
    Ok(found)
}

fn is_free(lock: &Path) -> bool {
    let is_file = fs::symlink_metadata(lock).is_ok_and(|it| it.is_file());
    is_file && File::open(lock).is_ok_and(|lock| lock.try_lock().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_is_removed_while_somebody_makes_files_in_it() {
        let base = std::env::temp_dir().join(format!("synod-removed-{}", std::process::id()));
        let inner = base.join("a").join("b");
        fs::create_dir_all(&inner).unwrap();
        let (begun, begins) = std::sync::mpsc::channel();
        let maker = std::thread::spawn(move || {
            for number in 0_u64.. {
                if fs::write(inner.join(number.to_string()), "").is_err() {
                    return number;
                }
                let _ = begun.send(());
            }
            0
        });
        begins.recv().unwrap();
        remove(&base).unwrap();
        assert!(maker.join().unwrap() > 0);
        assert!(!base.exists() && !base.with_extension("removing").exists());
    }

    #[test]
    fn only_what_a_process_that_is_gone_has_left_is_removed() {
        let base = std::env::temp_dir().join(format!("synod-scratch-{}", std::process::id()));
        let _ = fs::remove_dir_all(&base);
        let in_use = Scratch::new(&base, "test").unwrap();
        let kept = Scratch::new(&base, "test").unwrap().keep();
        let other = base.join("synod-test-of-mine");
        fs::create_dir(&other).unwrap();
        let gone = base.join("synod-test-0-0");
        fs::create_dir(&gone).unwrap();
        fs::write(gone.join(RUNNING), "").unwrap();
        std::os::unix::fs::symlink(&gone, base.join("synod-test-link")).unwrap();

        let next = Scratch::new(&base, "test").unwrap();
        assert!(!gone.exists());
        for there in [in_use.path(), &kept, &other, next.path()] {
            assert!(there.is_dir(), "{}", there.display());
        }
        let path = next.path().to_owned();
        drop(next);
        assert!(!path.exists());
        drop(in_use);
        fs::remove_dir_all(&base).unwrap();
    }
}
