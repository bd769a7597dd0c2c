//! Runs the commands of a page in a shell, one after another.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use crate::common::Spawned;

/// The beginning of the line that the shell prints after each command.
const MARK: &str = "-- ended with ";

/// The time limit for a command.
const PATIENCE: Duration = Duration::from_secs(40);

/// A shell that leads its own process group. When this value is dropped, the shell and all processes that it has
/// started are killed.
pub(crate) struct Shell {
    process: Spawned,
    input: ChildStdin,
    lines: Receiver<String>,
}

impl Shell {
    /// Starts a shell in this folder, with this PATH.
    pub(crate) fn new(folder: &Path, path: &str) -> Self {
        let mut command = Command::new("bash");
        command.args(["--noprofile", "--norc", "-s"]).current_dir(folder).process_group(0);
        command.env("PATH", path).env_remove("SYNOD_LOG").env_remove("SYNOD_CONFIG");
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Spawned::new(&mut command);
        let (mut input, output) = (process.stdin.take().unwrap(), process.stdout.take().unwrap());
        writeln!(input, "exec 2>&1").unwrap();
        let (told, lines) = channel();
        thread::spawn(move || {
            BufReader::new(output)
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| told.send(line))
        });
        Shell { process, input, lines }
    }

    /// Runs a command exactly as it is written. Returns its exit code and its output.
    pub(crate) fn run(&mut self, command: &str) -> (i32, String) {
        writeln!(self.input, "{command}\nprintf '\\n{MARK}%s\\n' \"$?\"").unwrap();
        let mut output = String::new();
        loop {
            let line = self.lines.recv_timeout(PATIENCE);
            let line = line.unwrap_or_else(|error| panic!("'{command}': {error}, after {output}"));
            if let Some(code) = line.strip_prefix(MARK) {
                // The shell prints a line break before the mark. The test removes this line break, unless the command's
                // last line had none of its own.
                let ended = output.strip_suffix("\n\n").map(|output| format!("{output}\n"));
                let output = if output == "\n" { String::new() } else { ended.unwrap_or(output) };
                return (code.parse().unwrap(), output);
            }
            output.push_str(&line);
            output.push('\n');
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let group = format!("-{}", self.process.id());
        let _ = Command::new("kill").args(["-KILL", "--", &group]).status();
    }
}
