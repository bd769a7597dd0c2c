//! Signals, child processes, the terminal, and what a process has used.
//!
//! Windows has no signals. There, Ctrl-C ends a process at once, and its children end when their standard input closes.

use std::ffi::OsString;
use std::io;
use std::process::{Child, Command};
use std::time::Duration;

pub use imp::*;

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
    use std::os::unix::process::CommandExt;

    use rustix::process::{self, Pid, Signal, WaitId, WaitIdOptions};
    use signal_hook::consts::{SIGINT, SIGTERM, SIGUSR1, SIGUSR2};
    use signal_hook::iterator::Signals;

    use super::*;

    /// Calls `obey` on a thread of its own for each signal that asks for the end, or, `with_log`, for another log
    /// level.
    pub fn on_signals(
        with_log: bool,
        obey: impl FnMut(Signalled) + Send + 'static,
    ) -> io::Result<()> {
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

    /// Asks the kernel to kill this process when its parent ends, even if it is paused. Only Linux is asked.
    pub fn end_with_parent() -> io::Result<()> {
        #[cfg(target_os = "linux")]
        process::set_parent_process_death_signal(Some(Signal::KILL))?;
        Ok(())
    }

    /// Raises the limit of open files to `wanted`, as far as the system allows. Returns how many of them may be open.
    #[cfg(feature = "operator")]
    pub fn allow_files(wanted: u64) -> u64 {
        use process::Resource::Nofile;
        let limit = process::getrlimit(Nofile);
        let now = limit.current.map_or(wanted, |it| it.min(wanted));
        let most = limit.maximum.map_or(wanted, |it| it.min(wanted));
        let raised = process::Rlimit { current: Some(most), ..limit };
        if now < most && process::setrlimit(Nofile, raised).is_ok() { most } else { now }
    }

    /// Pauses a child as SIGSTOP does, or continues it.
    pub fn set_paused(child: &Child, is_paused: bool) -> io::Result<()> {
        let signal = if is_paused { Signal::STOP } else { Signal::CONT };
        Ok(process::kill_process(Pid::from_child(child), signal)?)
    }

    /// Makes the child lead a group, so that [`kill_group`] ends its own children too.
    pub fn lead_group(command: &mut Command) {
        command.process_group(0);
    }

    /// Nobody may have waited for the child, or its id could be another's by now.
    pub fn kill_group(child: &Child) {
        let _ = process::kill_process_group(Pid::from_child(child), Signal::KILL);
    }

    /// Whether a child has ended with 0; `None` while it runs. The child keeps its id, for [`kill_group`].
    pub fn has_ended_well(child: &mut Child) -> io::Result<Option<bool>> {
        let look = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
        let status = process::waitid(WaitId::Pid(Pid::from_child(child)), look)?;
        Ok(status.map(|status| status.exit_status() == Some(0)))
    }

    /// The processor time that a child has used, if the system tells it.
    pub fn processor_time(child: &Child) -> Option<Duration> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.id())).ok()?;
        // The second field is the program's name in brackets, which may contain anything. Fields 14 and 15 are user
        // time and system time.
        let (_, fields) = stat.rsplit_once(')')?;
        let ticks = fields.split_whitespace().skip(11).take(2).map(|it| it.parse::<u64>().ok());
        let ticks = ticks.sum::<Option<u64>>()?;
        Some(Duration::from_secs(ticks) / rustix::param::clock_ticks_per_second() as u32)
    }

    /// The width of the terminal at the standard output, if it tells one.
    #[cfg(feature = "operator")]
    pub fn terminal_width() -> Option<u16> {
        rustix::termios::tcgetwinsize(io::stdout()).ok().map(|it| it.ws_col).filter(|it| *it > 0)
    }

    /// The bytes of an argument.
    pub fn bytes_of(argument: OsString) -> Vec<u8> {
        argument.into_vec()
    }
}

#[cfg(windows)]
mod imp {
    use super::*;

    /// `obey` is kept, since whoever waits for it would take its end for a signal.
    pub fn on_signals(_: bool, obey: impl FnMut(Signalled) + Send + 'static) -> io::Result<()> {
        std::mem::forget(obey);
        Ok(())
    }

    pub fn end_with_parent() -> io::Result<()> {
        Ok(())
    }

    #[cfg(feature = "operator")]
    pub fn allow_files(wanted: u64) -> u64 {
        wanted
    }

    pub fn set_paused(_: &Child, _: bool) -> io::Result<()> {
        crate::system::require_unix("pausing a process")
    }

    /// Groups are not killed here, so what the child starts may outlive it.
    pub fn lead_group(_: &mut Command) {}

    pub fn kill_group(_: &Child) {}

    pub fn has_ended_well(child: &mut Child) -> io::Result<Option<bool>> {
        Ok(child.try_wait()?.map(|status| status.success()))
    }

    pub fn processor_time(_: &Child) -> Option<Duration> {
        None
    }

    #[cfg(feature = "operator")]
    pub fn terminal_width() -> Option<u16> {
        None
    }

    /// An argument is UTF-16 here, and stands for its UTF-8.
    pub fn bytes_of(argument: OsString) -> Vec<u8> {
        argument.to_string_lossy().into_owned().into_bytes()
    }
}
