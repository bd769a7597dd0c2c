//! What differs between operating systems, for files, sockets and processes. No other code uses an interface of one
//! system.
//!
//! `docs/machines.md` says what works on which system, and how that is checked.

#[cfg(feature = "lab")]
pub mod children;
pub mod files;
#[cfg(feature = "operator")]
pub mod process;
#[cfg(feature = "operator")]
pub mod signals;
pub mod sockets;

use std::io;
use std::process::Command;

/// Refuses, on Windows, what rests on Unix: files that only their owner reads, durable folders, and signals.
pub fn require_unix(what: &str) -> io::Result<()> {
    if cfg!(unix) {
        return Ok(());
    }
    let why = format!("{what} does not work on Windows: use Linux, also in WSL, or macOS");
    Err(io::Error::new(io::ErrorKind::Unsupported, why))
}

/// The memory of this machine in bytes, on macOS and FreeBSD. Their call for it needs unsafe code, so a program is asked.
pub fn memory_of_bsd() -> Option<u64> {
    let (sysctl, name) = match std::env::consts::OS {
        "macos" => ("/usr/sbin/sysctl", "hw.memsize"),
        "freebsd" => ("/sbin/sysctl", "hw.physmem"),
        _ => return None,
    };
    let told = Command::new(sysctl).args(["-n", name]).output().ok()?;
    str::from_utf8(&told.stdout).ok()?.trim().parse().ok()
}
