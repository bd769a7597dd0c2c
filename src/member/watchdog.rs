//! Logs a role that hangs in a turn, such as in a write to its disk or in the state machine. The role cannot say so
//! itself.

use std::sync::PoisonError;
use std::time::{Duration, Instant};
use std::{io, thread};

use crossbeam_channel::RecvTimeoutError;

use super::RunningRole;

const INTERVAL: Duration = Duration::from_secs(1);

/// The number of checks without a turn after which a role hangs. Counting checks, and not time, keeps a process that
/// was paused from blaming its roles.
const MAX_MISSED: u32 = 5;

/// Starts a thread that watches the roles of this member until one of them ends.
pub(super) fn start(member: &str, roles: &[RunningRole]) -> io::Result<()> {
    let mut watched = Vec::new();
    for RunningRole { kind, running, .. } in roles {
        let name = format!("{member}/{}", kind.name());
        watched.push((name, running.ended().clone(), running.probe().reading, Watch::default()));
    }
    let mut check = move || {
        let mut pause = INTERVAL;
        for (role, ended, reading, watch) in &mut watched {
            if ended.recv_timeout(std::mem::take(&mut pause)) != Err(RecvTimeoutError::Timeout) {
                return false;
            }
            let reading = reading.lock().unwrap_or_else(PoisonError::into_inner);
            let last_turn = reading.as_ref().map(|reading| reading.at);
            drop(reading);
            if let Some(words) = watch.check(last_turn) {
                tracing::warn!(event = "hang", role, "{role}: {words}");
            }
        }
        !watched.is_empty()
    };
    thread::Builder::new().name("synod-watchdog".to_owned()).spawn(move || while check() {})?;
    Ok(())
}

#[derive(Debug, Default)]
struct Watch {
    last_turn: Option<Instant>,
    missed: u32,
}

impl Watch {
    /// Returns a line for the log if the role has begun to hang, or goes on.
    fn check(&mut self, last_turn: Option<Instant>) -> Option<String> {
        if std::mem::replace(&mut self.last_turn, last_turn) != last_turn {
            let missed = std::mem::take(&mut self.missed);
            return (missed >= MAX_MISSED).then(|| format!("goes on after {missed} s"));
        }
        self.missed += 1;
        (self.missed == MAX_MISSED).then(|| {
            format!(
                "has hung for {MAX_MISSED} s, in a write to its disk or in the state machine. Look for errors of the \
                 disk in the system's log"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hang_is_logged_once_and_so_is_its_end() {
        let start = Instant::now();
        let mut watch = Watch::default();
        let turns = [0, 1, 1, 1, 2, 2, 2, 2, 2, 2, 2, 2, 3, 4];
        let lines: Vec<String> =
            turns.iter().filter_map(|turn| watch.check(Some(start + INTERVAL * *turn))).collect();
        assert!(lines.len() == 2 && lines[0].starts_with("has hung for 5 s"), "{lines:?}");
        assert_eq!(lines[1], "goes on after 7 s");
    }
}
