//! The arguments, the terminal, the open files and the memory of this process.

use std::ffi::OsString;

pub use imp::*;

/// The memory of this process in bytes, if the system tells it.
pub fn resident_bytes() -> Option<u64> {
    memory("VmRSS:")
}

/// The most memory that this process has had in bytes, if the system tells it.
pub fn peak_bytes() -> Option<u64> {
    memory("VmHWM:")
}

fn memory(field: &str) -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status.split_once(field)?.1.split_whitespace().next()?.parse().ok().map(|kib: u64| kib << 10)
}

#[cfg(unix)]
mod imp {
    use std::os::unix::ffi::OsStringExt;

    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    use rustix::termios::tcgetwinsize;

    use super::*;

    /// Raises the limit of open files to `wanted`, as far as the system allows. Returns how many of them may be open.
    pub fn allow_files(wanted: u64) -> u64 {
        let limit = getrlimit(Resource::Nofile);
        let now = limit.current.map_or(wanted, |it| it.min(wanted));
        let most = limit.maximum.map_or(wanted, |it| it.min(wanted));
        let raised = Rlimit { current: Some(most), ..limit };
        if now < most && setrlimit(Resource::Nofile, raised).is_ok() { most } else { now }
    }

    /// The width of the terminal at the standard output, if it tells one.
    pub fn terminal_width() -> Option<u16> {
        tcgetwinsize(std::io::stdout()).ok().map(|it| it.ws_col).filter(|it| *it > 0)
    }

    /// The bytes of an argument.
    pub fn bytes_of(argument: OsString) -> Vec<u8> {
        argument.into_vec()
    }
}

#[cfg(windows)]
mod imp {
    use super::*;

    pub fn allow_files(wanted: u64) -> u64 {
        wanted
    }

    pub fn terminal_width() -> Option<u16> {
        None
    }

    /// An argument is UTF-16 here, and stands for its UTF-8.
    pub fn bytes_of(argument: OsString) -> Vec<u8> {
        argument.to_string_lossy().into_owned().into_bytes()
    }
}
