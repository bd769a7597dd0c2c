//! Signals to this process. Windows has none: there, Ctrl-C ends a process at once.

use std::io;

/// What a signal asks of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(windows, expect(dead_code, reason = "no signal ever comes"))]
pub enum Signalled {
    /// SIGINT or SIGTERM, with its number.
    End(i32),
    /// SIGUSR1.
    LogMore,
    /// SIGUSR2.
    LogAsBefore,
}

/// Calls `obey` on a thread of its own for each signal that asks for the end, or, `with_log`, for another log level.
#[cfg(unix)]
pub fn on_signals(with_log: bool, obey: impl FnMut(Signalled) + Send + 'static) -> io::Result<()> {
    use signal_hook::consts::{SIGINT, SIGTERM, SIGUSR1, SIGUSR2};
    use signal_hook::iterator::Signals;

    let of_log = [SIGUSR1, SIGUSR2].into_iter().filter(|_| with_log);
    let mut signals = Signals::new([SIGTERM, SIGINT].into_iter().chain(of_log))?;
    let request = |signal| match signal {
        SIGUSR1 => Signalled::LogMore,
        SIGUSR2 => Signalled::LogAsBefore,
        signal => Signalled::End(signal),
    };
    let listen = move || signals.forever().map(request).for_each(obey);
    std::thread::Builder::new().name("synod-signals".to_owned()).spawn(listen).map(drop)
}

/// `obey` is kept, since whoever waits for it would take its end for a signal.
#[cfg(windows)]
pub fn on_signals(_: bool, obey: impl FnMut(Signalled) + Send + 'static) -> io::Result<()> {
    std::mem::forget(obey);
    Ok(())
}
