//! All that differs between operating systems, for files, sockets and processes. Other code names no system.
//!
//! `docs/machines.md` says what works on which system, and how that is checked.

pub mod files;
#[cfg(any(feature = "operator", feature = "lab"))]
pub mod process;
pub mod sockets;

use std::io;

/// Refuses, on Windows, what rests on Unix: files that only their owner reads, durable folders, and signals.
pub fn require_unix(what: &str) -> io::Result<()> {
    if cfg!(unix) {
        return Ok(());
    }
    let why = format!("{what} does not work on Windows: use Linux, also in WSL, or macOS");
    Err(io::Error::new(io::ErrorKind::Unsupported, why))
}
