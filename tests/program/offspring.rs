//! Tests of commands that start child processes. However such a command ends, its child processes end too, and its
//! temporary files are removed.
#![cfg(target_os = "linux")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::common::{Folder, Spawned, err, signal, wait_until};

/// A command that runs in the background, with its own folder for temporary files.
struct Running {
    command: Spawned,
    folder: Folder,
}

impl Running {
    fn start(name: &str, args: &[&str]) -> Self {
        let folder = Folder::new(&format!("off-{name}"));
        let command = Spawned::new(&mut with_temporary_files_in(&folder, args));
        Running { command, folder }
    }

    /// Waits until the command has started this number of processes, and returns them.
    fn children(&self, count: usize) -> Vec<Process> {
        let parent = self.command.id();
        wait_until("the command starts processes", || {
            let children: Vec<Process> =
                processes().filter(|process| process.parent == parent).collect();
            (children.len() >= count).then_some(children)
        })
    }

    fn end(&mut self, name: &str) {
        signal(self.command.id(), name);
        self.command.wait().unwrap();
    }

    /// The temporary files of the command, except the lock files for ports.
    fn files(&self) -> Vec<PathBuf> {
        let all = fs::read_dir(&*self.folder).unwrap().map(|entry| entry.unwrap().path());
        all.filter(|path| !path.ends_with("synod-ports")).collect()
    }
}

fn with_temporary_files_in(folder: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_synod"));
    command.args(args).env("TMPDIR", folder).env_remove("SYNOD_LOG");
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    command
}

/// A process that has not ended. The start time distinguishes the process from later processes with the same id.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Process {
    id: u32,
    parent: u32,
    started: String,
}

impl Process {
    fn read(id: u32) -> Option<Self> {
        let stat = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let parent = fields.get(1)?.parse().ok()?;
        (fields.first() != Some(&"Z")).then(|| Process {
            id,
            parent,
            started: fields[19].to_owned(),
        })
    }

    /// True if the process watches its parent, so that it ends when the parent ends.
    fn listens(&self) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.id)).into_iter().flatten();
        let names = threads.flatten().map(|thread| fs::read_to_string(thread.path().join("comm")));
        names.flatten().any(|name| name.trim() == "synod-parent")
    }

    fn lives(&self) -> bool {
        Process::read(self.id).is_some_and(|other| other.started == self.started)
    }
}

fn processes() -> impl Iterator<Item = Process> {
    let all = fs::read_dir("/proc").unwrap().flatten();
    all.filter_map(|entry| Process::read(entry.file_name().to_str()?.parse().ok()?))
}

fn wait_until_gone(children: &[Process]) {
    wait_until("all processes end", || children.iter().all(|child| !child.lives()).then_some(()));
}

const CHAOS: [&str; 4] = ["chaos", "--rounds", "100000", "--json"];
const BENCH: [&str; 5] = ["bench", "cluster", "--commands", "100000000", "--json"];
const CHECK: [&str; 5] = ["check", "dueling", "--backend", "stock", "--json"];

#[test]
fn a_signal_ends_all_processes_and_removes_the_files() {
    // `synod chaos` has a second folder for recordings.
    for (name, args, signal, folders) in
        [("chaos-term", &CHAOS[..], "TERM", 2), ("bench-int", &BENCH, "INT", 1)]
    {
        let mut running = Running::start(name, args);
        let children = running.children(3);
        assert_eq!(running.files().len(), folders);
        running.end(signal);
        assert!(children.iter().all(|child| !child.lives()), "{name}");
        assert!(running.files().is_empty(), "{name}: {:?}", running.files());
    }
}

#[test]
fn the_processes_of_a_check_end_with_it() {
    for signal in ["TERM", "KILL"] {
        let mut running = Running::start(&format!("check{signal}"), &CHECK);
        let children = running.children(1);
        running.end(signal);
        wait_until_gone(&children);
    }
}

/// Members that SIGSTOP has paused must end too, because `synod chaos` pauses some members.
#[test]
fn after_a_kill_all_processes_end_and_the_next_run_removes_the_files() {
    let mut running = Running::start("killed", &CHAOS);
    let children = running.children(3);
    // A member that is paused before it watches its parent would not end.
    wait_until("a member waits for its parent's end", || children[0].listens().then_some(()));
    signal(children[0].id, "STOP");
    running.end("KILL");
    wait_until_gone(&children);
    let left = running.files();
    assert_eq!(left.len(), 2, "{left:?}");

    let kept = running.folder.join("synod-chaos-of-mine");
    fs::create_dir(&kept).unwrap();
    let mut next = with_temporary_files_in(&running.folder, &["chaos", "--rounds", "1"]);
    let next = next.output().unwrap();
    let said = err(&next);
    for left in left {
        let removed = format!("removed {}, left by a run that was killed", left.display());
        assert!(next.status.success() && said.contains(&removed), "{said}");
    }
    assert!(!said.contains('\u{1b}'), "colours in a file: {said}");
    assert_eq!(running.files(), [kept]);
}
