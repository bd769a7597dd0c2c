//! The journal's interface to the file system, and the thread that prepares new segments in advance.
//!
//! Each operation on a folder corresponds to about one system call, so tests can stop a process, or cut the power,
//! between any two system calls.

use std::fmt::Debug;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, bounded};
use tracing::warn;

use super::buggify::{Buggify, Limit, Site};
use super::tree::{DurableTree, Tree};
use crate::system::files::{self, create_private_folder, private, sync_folder};
use crate::system::require_unix;

/// The maximum disk latency. If a disk sync takes longer than this maximum, only the maximum counts, because the disk
/// is considered to hang.
pub const SLOWEST: Duration = Duration::from_secs(5);

pub trait Medium: Debug + Send {
    /// Writes bytes at an offset of the file. Any gap between the end of the file and the offset is filled with zeros.
    fn write_at(&mut self, offset: usize, bytes: &[u8]) -> io::Result<()>;

    /// Writes this many zeros at an offset, to make room for later writes.
    fn write_zeros(&mut self, offset: usize, count: usize) -> io::Result<()> {
        self.write_at(offset, &vec![0; count])
    }

    /// Makes all written bytes durable. After an error, it is unknown which bytes are durable.
    fn sync(&mut self) -> io::Result<()>;
}

/// A file that stays readable if its name is removed.
pub trait OpenFile: Debug + Send + Sync {
    /// The size that the file has had when it was opened, in bytes.
    fn length(&self) -> u64;

    /// Reads up to `most` bytes from an offset on. Returns fewer at the end of the file.
    fn read_at(&self, from: u64, most: usize) -> io::Result<Vec<u8>>;
}

/// A folder of files. If files are created, renamed or deleted, a power cut may undo these changes until the next
/// [`sync`](Folder::sync).
pub trait Folder: Debug + Send {
    /// The names of all files in the folder, sorted.
    fn names(&self) -> io::Result<Vec<String>>;

    /// Reads a whole file. If the file has more than `most` bytes, the result is the error
    /// [`InvalidData`](io::ErrorKind::InvalidData).
    fn read(&self, name: &str, most: usize) -> io::Result<Vec<u8>>;

    /// Reads up to `most` bytes of a file, starting at an offset. Returns fewer bytes at the end of the file.
    fn read_part(&self, name: &str, from: u64, most: usize) -> io::Result<Vec<u8>> {
        let all = self.read(name, usize::MAX)?;
        let rest = usize::try_from(from).ok().and_then(|from| all.get(from..)).unwrap_or_default();
        Ok(rest.iter().copied().take(most).collect())
    }

    /// The size of a file, in bytes.
    fn length(&self, name: &str) -> io::Result<u64> {
        Ok(self.read(name, usize::MAX)?.len() as u64)
    }

    fn open_to_read(&self, name: &str) -> io::Result<Box<dyn OpenFile>>;

    /// Creates an empty file, or truncates the file if it exists.
    fn make(&mut self, name: &str) -> io::Result<Box<dyn Medium>>;

    fn open(&mut self, name: &str) -> io::Result<Box<dyn Medium>>;

    /// Renames a file. If a file with the new name exists already, that file is replaced.
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()>;

    fn remove(&mut self, name: &str) -> io::Result<()>;

    /// Makes the names of all files in the folder durable.
    fn sync(&mut self) -> io::Result<()>;

    fn maker(&self) -> Box<dyn Maker>;

    /// Replaces the contents of a file atomically. After a crash, the file has either the old contents or the new
    /// contents. The new contents are durable when the call returns.
    fn replace(&mut self, name: &str, contents: &[u8]) -> io::Result<()> {
        self.replace_soon(name, contents)?;
        self.sync()
    }

    /// Replaces the contents of a file like [`replace`](Folder::replace), but without the last disk sync, so the new
    /// contents become durable some time after the call returns.
    fn replace_soon(&mut self, name: &str, contents: &[u8]) -> io::Result<()> {
        let unfinished = format!("{name}{UNFINISHED}");
        let mut file = self.make(&unfinished)?;
        file.write_at(0, contents)?;
        file.sync()?;
        self.rename(&unfinished, name)
    }
}

/// The minimum size of a file that is deleted in the background, in bytes.
const LARGE: u64 = 1 << 20;

pub trait FileSystem: Debug + Send + Sync {
    /// Creates a folder and its missing parents. Only the current user can read the new folders. The whole path is
    /// durable when the call returns, whoever has made its folders. Existing folders do not change.
    fn create(&self, path: &Path) -> io::Result<()>;

    /// Locks an existing folder. The error [`WouldBlock`](io::ErrorKind::WouldBlock) means that another process has
    /// locked the folder.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Folder>>;

    /// Opens a folder without locking it. Callers may only read from the folder, unless they hold the folder's lock
    /// themselves.
    fn look(&self, path: &Path) -> Box<dyn Folder>;

    /// Opens a folder only for reading, and keeps others from locking it.
    fn share(&self, path: &Path) -> io::Result<Box<dyn Folder>>;

    fn is_folder(&self, path: &Path) -> bool;

    /// Opens the folder of a state machine on disk. A missing folder is created as by [`create`](FileSystem::create).
    fn open_tree(&self, path: &Path) -> io::Result<Arc<dyn Tree>>;

    /// Returns the [root](Tree::root) of that tree, and changes nothing. It may not exist.
    fn root_of_tree(&self, path: &Path) -> PathBuf {
        path.to_owned()
    }
}

#[derive(Clone, Copy, Debug)]
pub struct SystemFiles;

impl FileSystem for SystemFiles {
    fn create(&self, path: &Path) -> io::Result<()> {
        create_private(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Folder>> {
        Ok(Box::new(Directory::lock(path)?))
    }

    fn look(&self, path: &Path) -> Box<dyn Folder> {
        Box::new(Directory::look(path))
    }

    fn share(&self, path: &Path) -> io::Result<Box<dyn Folder>> {
        Ok(Box::new(Directory::share(path)?))
    }

    fn is_folder(&self, path: &Path) -> bool {
        path.is_dir()
    }

    fn open_tree(&self, path: &Path) -> io::Result<Arc<dyn Tree>> {
        create_private(path)?;
        Ok(Arc::new(DurableTree { root: path.to_owned() }))
    }
}

/// A folder in the real file system. If [`Directory::lock`] created this value, the folder stays locked for as long as
/// the value lives.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    /// The open lock file, if the folder is locked.
    lock: Option<File>,
}

impl Drop for Directory {
    fn drop(&mut self) {
        // Closing is not enough. If another thread is starting a process, that has the file open until its `exec`.
        if let Some(lock) = &self.lock {
            let _ = lock.unlock();
        }
    }
}

/// The name of the lock file in each folder.
pub(crate) const LOCK: &str = "lock";
/// The suffix in the names of incomplete files.
pub(crate) const UNFINISHED: &str = ".unfinished";

impl Directory {
    /// Locks an existing folder. The error [`WouldBlock`](io::ErrorKind::WouldBlock) means that another process has
    /// locked the folder.
    pub fn lock(path: &Path) -> io::Result<Self> {
        require_unix("a member with journals")?;
        if let Some(link) = path.ancestors().find(|path| path.is_symlink() && !path.exists()) {
            let why = format!("{} is a symbolic link that leads nowhere", link.display());
            return Err(io::Error::new(io::ErrorKind::NotADirectory, why));
        }
        let lock = private().create(true).truncate(false).open(path.join(LOCK))?;
        lock.try_lock()?;
        Ok(Directory { path: path.to_owned(), lock: Some(lock) })
    }

    /// Opens a folder only for reading, and keeps others from [locking](Directory::lock) it. The error
    /// [`WouldBlock`](io::ErrorKind::WouldBlock) means that another process has locked the folder.
    pub fn share(path: &Path) -> io::Result<Self> {
        let lock = match File::open(path.join(LOCK)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            lock => Some(lock?),
        };
        // A copy may be on a file system without locks, where no member can run.
        if let Some(Err(fs::TryLockError::WouldBlock)) = lock.as_ref().map(File::try_lock_shared) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Directory { path: path.to_owned(), lock })
    }

    /// Opens a folder without locking it. Callers may only read from the folder, unless they hold the folder's lock
    /// themselves.
    pub fn look(path: &Path) -> Self {
        Directory { path: path.to_owned(), lock: None }
    }

    /// Splits the path of a file into its folder and its name.
    pub fn of(file: &Path) -> io::Result<(Self, String)> {
        let name = file.file_name().and_then(|name| name.to_str());
        let name = name.ok_or(io::ErrorKind::InvalidFilename)?.to_owned();
        let folder = file.parent().filter(|folder| !folder.is_empty());
        Ok((Directory::look(folder.unwrap_or(Path::new("."))), name))
    }
}

/// Creates a folder and its missing parents, as described at [`FileSystem::create`].
pub fn create_private(path: &Path) -> io::Result<()> {
    create_and_sync(path, sync_folder)
}

fn create_and_sync(path: &Path, mut sync: impl FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    let path = Path::new(".").join(path);
    let missing: Vec<&Path> = path.ancestors().take_while(|path| !path.is_dir()).collect();
    // Whoever has made the existing folders may not have synced their names, and a power cut would then take all below
    // them. An error means little here: such a folder may be unreadable, or on a read-only file system.
    if let Some(Ok(existing)) = path.ancestors().nth(missing.len()).map(fs::canonicalize) {
        for above in existing.ancestors().skip(1) {
            let _ = sync(above);
        }
    }
    for path in missing.into_iter().rev() {
        match create_private_folder(path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists || !path.is_dir() => {
                return Err(error);
            }
            _ => {}
        }
        sync(path.parent().unwrap_or(path))?;
    }
    Ok(())
}

impl Folder for Directory {
    fn names(&self) -> io::Result<Vec<String>> {
        let name = |found: io::Result<fs::DirEntry>| {
            found.map(|found| found.file_name().to_string_lossy().into_owned())
        };
        let mut names: Vec<String> =
            fs::read_dir(&self.path)?.map(name).collect::<Result<_, _>>()?;
        names.sort();
        Ok(names)
    }

    fn read(&self, name: &str, most: usize) -> io::Result<Vec<u8>> {
        let path = self.path.join(name);
        let about = fs::metadata(&path)?;
        // Opening a named pipe would block forever.
        if !about.is_file() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        let mut bytes = Vec::with_capacity(most.min(about.len() as usize) + 1);
        File::open(path)?.take((most as u64).saturating_add(1)).read_to_end(&mut bytes)?;
        if bytes.len() > most {
            let why = format!("it has more than the {most} bytes that it may have");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        Ok(bytes)
    }

    fn read_part(&self, name: &str, from: u64, most: usize) -> io::Result<Vec<u8>> {
        read_at(&File::open(self.path.join(name))?, from, most)
    }

    fn open_to_read(&self, name: &str) -> io::Result<Box<dyn OpenFile>> {
        let file = File::open(self.path.join(name))?;
        Ok(Box::new(SystemFile { length: file.metadata()?.len(), file }))
    }

    fn length(&self, name: &str) -> io::Result<u64> {
        Ok(fs::metadata(self.path.join(name))?.len())
    }

    fn make(&mut self, name: &str) -> io::Result<Box<dyn Medium>> {
        Ok(Box::new(private().create(true).truncate(true).open(self.path.join(name))?))
    }

    fn open(&mut self, name: &str) -> io::Result<Box<dyn Medium>> {
        Ok(Box::new(OpenOptions::new().read(true).write(true).open(self.path.join(name))?))
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    /// The system frees the space of a file when its last handle is closed. Freeing the space of a large file takes
    /// tens of milliseconds, so a background thread closes the file.
    fn remove(&mut self, name: &str) -> io::Result<()> {
        let path = self.path.join(name);
        let is_large = fs::metadata(&path).is_ok_and(|it| it.is_file() && it.len() >= LARGE);
        let open = is_large.then(|| File::open(&path));
        fs::remove_file(path)?;
        if let Some(Ok(file)) = open {
            // If the thread cannot be started, the file is closed here.
            let _ = thread::Builder::new().name("synod-remove".to_owned()).spawn(|| drop(file));
        }
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        sync_folder(&self.path)
    }

    fn maker(&self) -> Box<dyn Maker> {
        Box::new(Helper::default())
    }
}

#[derive(Debug)]
struct SystemFile {
    file: File,
    length: u64,
}

impl OpenFile for SystemFile {
    fn length(&self) -> u64 {
        self.length
    }

    fn read_at(&self, from: u64, most: usize) -> io::Result<Vec<u8>> {
        read_at(&self.file, from, most)
    }
}

fn read_at(mut file: &File, from: u64, most: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(most);
    file.seek(SeekFrom::Start(from))?;
    file.take(most as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

impl Medium for File {
    fn write_at(&mut self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        files::write_at(self, offset as u64, bytes)
    }

    /// Linux may cache the bytes of one write as one unit, and each later sync then examines all blocks of that unit. So
    /// these writes are short.
    fn write_zeros(&mut self, offset: usize, count: usize) -> io::Result<()> {
        const ZEROS: usize = 64 << 10;
        let zeros = vec![0; count.min(ZEROS)];
        for done in (0..count).step_by(ZEROS) {
            let rest = zeros.get(..count - done).unwrap_or(&zeros);
            self.write_at(offset + done, rest)?;
        }
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        files::sync_contents(self)
    }
}

/// The file name of a segment that is being prepared. The member deletes an unfinished segment at its next start.
pub(crate) const SPARE: &str = "spare.unfinished";

/// The number of bytes written between two disk syncs; a larger number would delay the disk syncs of the journal.
const PIECE: Limit = Limit::new(1 << 20, Site::SlowFilling, 48 << 10);

/// The maximum time that a turn waits for a segment that is being prepared.
pub(crate) const LONGEST_WAIT: Duration = Duration::from_secs(60);

/// A file that is being filled with zeros, with one piece or one sync at a time.
#[derive(Debug)]
pub struct Filling {
    file: Box<dyn Medium>,
    size: usize,
    written: usize,
    synced: usize,
    /// The number of zeros in one step.
    piece: usize,
}

impl Filling {
    /// Starts to fill an empty file with `size` zeros.
    pub fn new(file: Box<dyn Medium>, size: usize) -> Self {
        Filling { file, size, written: 0, synced: 0, piece: PIECE.usual }
    }

    pub fn buggified(self, buggify: Buggify) -> Self {
        Filling { piece: buggify.limit(PIECE), ..self }
    }

    /// Writes only the last zero. Most file systems keep the rest as a hole, which takes no room until it is written.
    pub fn sparse(self) -> Self {
        let hole = self.size.saturating_sub(1);
        Filling { written: hole, synced: hole, ..self }
    }

    /// Makes the rest one piece. A journal that waits for this file has no syncs that a large piece could delay.
    pub fn hurry(&mut self) {
        self.piece = self.size;
    }

    /// Writes the next piece of zeros, or syncs the piece that was written last. Returns true once the whole file is
    /// durable.
    pub fn step(&mut self) -> io::Result<bool> {
        if self.written > self.synced {
            self.file.sync()?;
            self.synced = self.written;
        } else {
            let piece = self.piece.min(self.size - self.written);
            self.file.write_zeros(self.written, piece)?;
            self.written += piece;
        }
        Ok(self.synced == self.size)
    }

    /// Returns the file, which may be incomplete.
    pub fn into_file(self) -> Box<dyn Medium> {
        self.file
    }

    /// Fills the rest of the file with zeros at once, with a single disk sync.
    pub(crate) fn at_once(mut self) -> io::Result<Box<dyn Medium>> {
        self.file.write_zeros(self.written, self.size - self.written)?;
        self.file.sync()?;
        Ok(self.file)
    }
}

/// A file that was prepared for the next segment.
#[derive(Debug)]
pub struct Made {
    /// The file, which is full of zeros and durable.
    pub file: io::Result<Box<dyn Medium>>,
    /// True if the caller had to wait for the file.
    pub late: bool,
}

/// Prepares new segments in the background.
///
/// A segment has 16 MiB, which take a tenth of a second or more to write and sync. Creating a segment takes too long
/// for a turn of an actor, so the next segment is prepared while the current segment is in use.
pub trait Maker: Debug + Send {
    /// Starts to fill a file with zeros. Callers must call [`finish`](Maker::finish) before they start the next file.
    fn begin(&mut self, filling: Filling) -> io::Result<()>;

    /// Returns the file that was started last. If necessary, [hurries](Filling::hurry) it and waits. If the file is not
    /// ready after the time `most`, the result contains an error. Returns `None` if no file was started.
    fn finish(&mut self, most: Duration) -> Option<Made>;
}

/// Fills files with zeros on a background thread, which runs only while there is a file to fill. Dropping this value
/// stops the thread, and waits until it has ended.
#[derive(Debug, Default)]
pub struct Helper(Option<Task>);

/// The background thread, and the channel that delivers the filled file.
#[derive(Debug)]
struct Task {
    filled: Receiver<io::Result<Box<dyn Medium>>>,
    signals: Arc<Signals>,
    /// The handle of the thread; `None` once the thread was joined.
    thread: Option<JoinHandle<()>>,
}

/// What the background thread is told between two of its system calls.
#[derive(Debug, Default)]
struct Signals {
    hurry: AtomicBool,
    stop: AtomicBool,
}

impl Maker for Helper {
    fn begin(&mut self, filling: Filling) -> io::Result<()> {
        let (tell, filled) = bounded(1);
        let signals = Arc::new(Signals::default());
        let for_thread = Arc::clone(&signals);
        let body = move || {
            if let Some(result) = fill(filling, &for_thread) {
                let _ = tell.send(result);
            }
        };
        let thread = Some(thread::Builder::new().name("synod-segment".to_owned()).spawn(body)?);
        self.0 = Some(Task { filled, signals, thread });
        Ok(())
    }

    fn finish(&mut self, most: Duration) -> Option<Made> {
        let task = self.0.as_ref()?;
        let late = task.filled.is_empty();
        task.signals.hurry.store(true, Ordering::Relaxed);
        let file = match task.filled.recv_timeout(most) {
            Ok(file) => file,
            Err(RecvTimeoutError::Timeout) => {
                let why = format!("the disk has not made the next segment within {most:?}");
                return Some(Made {
                    file: Err(io::Error::new(io::ErrorKind::TimedOut, why)),
                    late,
                });
            }
            Err(RecvTimeoutError::Disconnected) => {
                Err(io::Error::other("the thread that makes the next segment has panicked"))
            }
        };
        self.0 = None;
        Some(Made { file, late })
    }
}

/// Fills a file with zeros. Returns `None` if the thread was stopped before the file was full.
fn fill(mut filling: Filling, signals: &Signals) -> Option<io::Result<Box<dyn Medium>>> {
    while !signals.stop.load(Ordering::Relaxed) {
        if signals.hurry.load(Ordering::Relaxed) {
            filling.hurry();
        }
        match filling.step() {
            Ok(false) => {}
            Ok(true) => return Some(Ok(filling.into_file())),
            Err(error) => {
                warn!(
                    %error,
                    "cannot make the next segment ahead; it is tried once more when this one is full, \
                     and if it fails then, the node stops: make room, or mend the disk"
                );
                return Some(Err(error));
            }
        }
    }
    None
}

impl Drop for Task {
    fn drop(&mut self) {
        self.signals.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_on_the_path_to_a_data_directory_is_synced_whoever_has_made_it() {
        let existing = crate::fixtures::common::Temporary::new("synced-path");
        let path = existing.join("data/leader");
        let mut synced = Vec::new();
        create_and_sync(&path, |folder| fs::canonicalize(folder).map(|folder| synced.push(folder)))
            .unwrap();
        synced.sort_by(|one, other| other.cmp(one));
        assert_eq!(synced, Vec::from_iter(fs::canonicalize(path).unwrap().ancestors().skip(1)));
    }

    /// A file whose syncs each take one permit, and fail once none is left.
    #[derive(Debug)]
    struct Rationed(Receiver<()>);

    impl Medium for Rationed {
        fn write_at(&mut self, _: usize, _: &[u8]) -> io::Result<()> {
            Ok(())
        }

        fn sync(&mut self) -> io::Result<()> {
            self.0.recv().map_err(io::Error::other)
        }
    }

    #[cfg(unix)]
    #[test]
    fn a_folder_is_free_although_a_new_process_still_has_its_lock_file() {
        let path = crate::fixtures::common::Temporary::new("inherited");
        for open in [Directory::lock, Directory::share] {
            let folder = open(&path).unwrap();
            let _inherited = folder.lock.as_ref().unwrap().try_clone().unwrap();
            assert_eq!(Directory::lock(&path).unwrap_err().kind(), io::ErrorKind::WouldBlock);
            drop(folder);
            Directory::lock(&path).unwrap();
        }
    }

    #[test]
    fn a_file_that_is_waited_for_needs_one_more_sync_at_most() {
        let (permit, permits) = bounded(2);
        let mut helper = Helper::default();
        helper.begin(Filling::new(Box::new(Rationed(permits)), 16 * PIECE.usual)).unwrap();
        let early = helper.finish(Duration::ZERO).unwrap();
        assert_eq!(early.file.unwrap_err().kind(), io::ErrorKind::TimedOut);

        // The thread may have begun the sync of the first piece.
        permit.send(()).unwrap();
        let _ = permit.send(());
        drop(permit);
        helper.finish(LONGEST_WAIT).unwrap().file.unwrap();
    }
}
