//! Helpers for many tests, above all a cluster whose members are processes, in a folder of its own.

use std::cell::RefCell;
use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use synod::ClusterConfig;
use synod::internals::model::lab::cleanup::Scratch;
use synod::lab::free_ports;

pub(crate) const CONFIG: [&str; 2] = ["--config", "test/cluster.toml"];

/// An empty temporary folder, which is removed when this value is dropped.
pub(crate) struct Folder {
    /// It is inside the scratch folder, which has a lock file too.
    path: PathBuf,
    _scratch: Scratch,
}

impl Folder {
    pub(crate) fn new(name: &str) -> Self {
        let scratch = Scratch::new(&std::env::temp_dir(), "test").unwrap();
        let path = scratch.path().join(name);
        fs::create_dir(&path).unwrap();
        Folder { path, _scratch: scratch }
    }
}

impl Deref for Folder {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.path
    }
}

/// A child process, which is killed when this value is dropped. So a test that fails leaves none behind.
pub(crate) struct Spawned(Option<Child>);

impl Spawned {
    #[track_caller]
    pub(crate) fn new(command: &mut Command) -> Self {
        Spawned(Some(command.spawn().unwrap()))
    }

    /// Waits until the process has ended, and returns what it has written to its pipes.
    pub(crate) fn output(mut self) -> Output {
        self.0.take().unwrap().wait_with_output().unwrap()
    }
}

impl Deref for Spawned {
    type Target = Child;

    fn deref(&self) -> &Child {
        self.0.as_ref().unwrap()
    }
}

impl DerefMut for Spawned {
    fn deref_mut(&mut self) -> &mut Child {
        self.0.as_mut().unwrap()
    }
}

impl Drop for Spawned {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Sends the signal of this name, such as "TERM", to a process.
#[track_caller]
pub(crate) fn signal(process: u32, name: &str) {
    let args = [format!("-{name}"), process.to_string()];
    assert!(Command::new("kill").args(args).status().unwrap().success());
}

/// The files of a cluster with three members, as `synod init` writes them.
pub(crate) struct Cluster {
    pub(crate) folder: Folder,
}

impl Cluster {
    pub(crate) fn new(name: &str) -> Self {
        Self::of(name, "3")
    }

    pub(crate) fn of(name: &str, members: &str) -> Self {
        let cluster = Cluster { folder: Folder::new(name) };
        let port = free_ports(16).unwrap()[0].to_string();
        let made = cluster.synod(&["init", "test", "--port", &port, "--members", members]);
        assert!(made.status.success(), "{}", err(&made));
        assert!(out(&made).contains(&format!("synod node n{members} --config test/cluster.toml")));
        cluster
    }

    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_synod"));
        command
            .args(args)
            .current_dir(&*self.folder)
            .env_remove("SYNOD_LOG")
            .env_remove("SYNOD_CONFIG");
        command
    }

    pub(crate) fn synod(&self, args: &[&str]) -> Output {
        self.command(args).output().unwrap()
    }

    pub(crate) fn node(&self, member: &str) -> Command {
        self.command(&["--log", "info", "node", member, CONFIG[0], CONFIG[1]])
    }

    pub(crate) fn start(&self, log: &Log) -> Vec<Member> {
        ["n1", "n2", "n3"].map(|name| Member::start(self, name, log)).into()
    }

    /// Runs a client command with a time limit of ten seconds.
    pub(crate) fn ask(&self, args: &[&str]) -> Output {
        self.synod(&[args, &CONFIG, &["--timeout", "10"]].concat())
    }

    /// Runs a client command that must succeed, and returns its output.
    pub(crate) fn done(&self, args: &[&str]) -> String {
        let output = self.ask(args);
        assert_eq!(output.status.code(), Some(0), "{args:?}: {}", err(&output));
        out(&output)
    }

    pub(crate) fn put(&self, key: &str, value: &str) {
        self.done(&["put", key, value]);
    }

    /// Starts a member that must end by itself with this exit code, and returns its error message.
    pub(crate) fn cannot_start(&self, args: &[&str], code: i32) -> String {
        let output = self.synod(&[&["node"], args].concat());
        let error = err(&output);
        assert_eq!(output.status.code(), Some(code), "{args:?}: {error}");
        error
    }

    pub(crate) fn config(&self) -> ClusterConfig {
        fs::read_to_string(self.folder.join(CONFIG[1])).unwrap().parse().unwrap()
    }

    pub(crate) fn edit(&self, change: impl FnOnce(String) -> String) {
        let path = self.folder.join(CONFIG[1]);
        let before = fs::read_to_string(&path).unwrap();
        let after = change(before.clone());
        assert_ne!(before, after);
        fs::write(path, after).unwrap();
    }

    pub(crate) fn data(&self, path: &str) -> PathBuf {
        self.folder.join("test/data").join(path)
    }
}

/// A file on which every write finds the disk full. macOS has none.
pub(crate) fn full_disk() -> Option<fs::File> {
    (!cfg!(target_os = "macos")).then(|| fs::File::options().write(true).open("/dev/full").unwrap())
}

/// Compiles `tests/fixtures/NAME.c` into a library for `LD_PRELOAD`.
pub(crate) fn preload(name: &str, folder: &Path) -> PathBuf {
    let library = folder.join(format!("{name}.so"));
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/fixtures/{name}.c"));
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o"]).arg(&library).arg(source).arg("-ldl");
    let made = compiler.output().unwrap();
    assert!(made.status.success(), "{}", err(&made));
    library
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

pub(crate) fn synod(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_synod")).args(args).output().unwrap()
}

pub(crate) fn out(output: &Output) -> String {
    text(&output.stdout)
}

pub(crate) fn err(output: &Output) -> String {
    text(&output.stderr)
}

pub(crate) fn json(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap()
}

pub(crate) type Line = (&'static str, String);

pub(crate) struct Log {
    sender: Sender<Line>,
    receiver: Receiver<Line>,
    read: RefCell<Vec<Line>>,
}

impl Log {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = channel();
        Log { sender, receiver, read: RefCell::default() }
    }

    /// Reads the log up to the next line with these words, and returns this line.
    pub(crate) fn wait_for(&self, words: &str) -> Line {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let Ok(line) = self.receiver.recv_timeout(left) else {
                panic!("no line says '{words}': {:#?}", self.read.borrow());
            };
            self.read.borrow_mut().push(line.clone());
            if line.1.contains(words) {
                return line;
            }
        }
    }

    /// Waits for a line with these words, unless such a line has already been read.
    pub(crate) fn says(&self, words: &str) {
        let is_read = self.read.borrow().iter().any(|(_, line)| line.contains(words));
        if !is_read {
            self.wait_for(words);
        }
    }

    pub(crate) fn unread(&self) -> Vec<Line> {
        let lines: Vec<Line> = self.receiver.try_iter().collect();
        self.read.borrow_mut().extend(lines.iter().cloned());
        lines
    }

    pub(crate) fn lines(&self) -> Vec<Line> {
        self.unread();
        self.read.borrow().clone()
    }
}

/// The time limit for every wait in these tests, long enough for the slowest machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// Calls `look` again and again until it returns a value, and returns this value.
pub(crate) fn wait_until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "this never happened: {what}");
        thread::park_timeout(Duration::from_millis(10));
    }
}

/// A running member, which is killed when this value is dropped.
pub(crate) struct Member {
    pub(crate) name: &'static str,
    process: Spawned,
}

impl Member {
    pub(crate) fn start(cluster: &Cluster, name: &'static str, log: &Log) -> Self {
        Member::spawn(name, cluster.node(name), log)
    }

    pub(crate) fn record(cluster: &Cluster, name: &'static str, to: &str, log: &Log) -> Self {
        let mut command = cluster.node(name);
        command.args(["--record", to]);
        Member::spawn(name, command, log)
    }

    pub(crate) fn spawn(name: &'static str, mut command: Command, log: &Log) -> Self {
        let mut process = Spawned::new(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
        let (out, err) = (process.stdout.take().unwrap(), process.stderr.take().unwrap());
        pass_on(name, out, log.sender.clone());
        pass_on(name, err, log.sender.clone());
        Member { name, process }
    }

    /// Starts a member whose log goes to these files.
    pub(crate) fn logging_to(mut command: Command, out: Stdio, err: Stdio) -> Self {
        Member { name: "n1", process: Spawned::new(command.stdout(out).stderr(err)) }
    }

    /// Waits until the member ends by itself, and returns its exit code.
    pub(crate) fn wait(mut self) -> Option<i32> {
        wait_until("the member ends", || self.process.try_wait().unwrap()).code()
    }

    /// Asks the member to stop with SIGTERM, as an operating system does, and returns its exit code.
    pub(crate) fn terminate(self) -> Option<i32> {
        self.signal("TERM");
        self.wait()
    }

    pub(crate) fn signal(&self, name: &str) {
        signal(self.process.id(), name);
    }
}

fn pass_on(name: &'static str, from: impl Read + Send + 'static, to: Sender<Line>) {
    thread::spawn(move || {
        for line in BufReader::new(from).lines().map_while(Result::ok) {
            let _ = to.send((name, line));
        }
    });
}

/// Checks that a JSON object has these keys. The object may have other keys too.
pub(crate) fn has_keys(value: &Value, keys: &[&str]) {
    keys.iter().for_each(|key| assert!(!value[key].is_null(), "no '{key}' in {value}"));
}

/// Waits until exactly one member calls itself the primary. On a busy machine, the log may have earlier ones.
pub(crate) fn primary(cluster: &Cluster) -> String {
    wait_until("there is one primary", || {
        let status = json(&cluster.synod(&[&["status", "--json"][..], &CONFIG].concat()));
        let rows = status["members"].as_array()?.iter();
        let primaries = rows.filter(|row| row["status"]["role"]["leader"]["stance"] == "primary");
        let [only] = primaries.collect::<Vec<_>>()[..] else { return None };
        only["member"].as_str().map(str::to_owned)
    })
}
