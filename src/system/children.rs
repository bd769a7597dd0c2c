//! Child processes, for experiments and solvers.
//!
//! On Windows, children end when their standard input closes.

use std::io;
use std::process::Child;
use std::process::Command;
use std::time::Duration;

pub use imp::*;

#[cfg(unix)]
mod imp {
    use std::os::unix::process::CommandExt;

    use rustix::process::{self, Pid, Signal};

    use super::*;

    /// Asks the kernel to kill this process when its parent ends, even if it is paused. Only Linux is asked.
    pub fn end_with_parent() -> io::Result<()> {
        #[cfg(target_os = "linux")]
        process::set_parent_process_death_signal(Some(Signal::KILL))?;
        Ok(())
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
        use process::{WaitId, WaitIdOptions};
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
}

#[cfg(windows)]
mod imp {
    use super::*;

    pub fn end_with_parent() -> io::Result<()> {
        Ok(())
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
}
