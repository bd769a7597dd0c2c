//! Owners, modes and durability of files and folders.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::path::Path;

pub use imp::*;

/// The options to write a file. A new file can be read only by its owner; on Windows, by all who can read its folder.
pub fn private() -> OpenOptions {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.write(true);
    options
}

/// Creates one folder, which is as private as a [`private`] file.
pub fn create_private_folder(path: &Path) -> io::Result<()> {
    let builder = &mut DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(builder, 0o700);
    builder.create(path)
}

/// Makes the contents of a file durable. FreeBSD's `fdatasync` does not promise the metadata that leads to them.
pub fn sync_contents(file: &File) -> io::Result<()> {
    if cfg!(target_os = "freebsd") { file.sync_all() } else { file.sync_data() }
}

/// Lets other handles read a file with an exclusive lock, which on Windows stops even those of this process. The lock
/// becomes a shared one there.
pub fn let_read(locked: &File) {
    // Some file systems have no locks.
    if cfg!(windows) && locked.unlock().is_ok() {
        let _ = locked.try_lock_shared();
    }
}

#[cfg(unix)]
mod imp {
    use std::os::unix::fs::{FileExt, MetadataExt};

    use super::*;

    /// Makes the names in a folder durable. On macOS, every sync of std is an `F_FULLFSYNC`, which empties the cache of
    /// the drive too.
    pub fn sync_folder(path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }

    pub fn write_at(file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        file.write_all_at(bytes, offset)
    }

    /// True if the path still leads to this open file.
    pub fn is_at(file: &File, path: &Path) -> io::Result<bool> {
        let own = file.metadata()?;
        Ok(fs::metadata(path).is_ok_and(|it| (it.dev(), it.ino()) == (own.dev(), own.ino())))
    }

    /// True if every user may read or write the file.
    pub fn is_open_to_all(file: &fs::Metadata) -> bool {
        file.mode() & 0o006 != 0
    }

    /// Gives a file the owner and the mode of another.
    pub fn copy_access(from: &fs::Metadata, to: &File) -> io::Result<()> {
        use std::os::unix::fs::fchown;
        fchown(to, Some(from.uid()), Some(from.gid()))?;
        to.set_permissions(from.permissions())
    }

    /// True if the file belongs to the user of this process.
    #[cfg(feature = "lab")]
    pub fn is_own(file: &fs::Metadata) -> bool {
        file.uid() == rustix::process::geteuid().as_raw()
    }

    /// The bytes that this user may still write to the disk of a folder.
    #[cfg(feature = "operator")]
    pub fn free_bytes(folder: &Path) -> Option<u64> {
        rustix::fs::statvfs(folder).ok().map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    /// The standard library cannot tell.
    #[cfg(not(feature = "operator"))]
    pub fn free_bytes(_: &Path) -> Option<u64> {
        None
    }
}

#[cfg(windows)]
mod imp {
    use std::io::{Seek, SeekFrom, Write};
    use std::os::windows::fs::OpenOptionsExt;

    use super::*;

    /// A folder opens only with this flag.
    const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;

    /// `FlushFileBuffers` needs the right to write.
    pub fn sync_folder(path: &Path) -> io::Result<()> {
        File::options().write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(path)?.sync_all()
    }

    pub fn write_at(mut file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        file.seek(SeekFrom::Start(offset))?;
        file.write_all(bytes)
    }

    /// std does not tell the number of a file here.
    pub fn is_at(file: &File, path: &Path) -> io::Result<bool> {
        let own = file.metadata()?.created()?;
        Ok(fs::metadata(path).and_then(|it| it.created()).is_ok_and(|it| it == own))
    }

    /// std does not read access control lists.
    pub fn is_open_to_all(_: &fs::Metadata) -> bool {
        false
    }

    pub fn copy_access(_: &fs::Metadata, _: &File) -> io::Result<()> {
        crate::system::require_unix("keeping the owner of a file")
    }

    /// Each user has a temporary folder of their own.
    #[cfg(feature = "lab")]
    pub fn is_own(_: &fs::Metadata) -> bool {
        true
    }

    pub fn free_bytes(_: &Path) -> Option<u64> {
        None
    }
}
