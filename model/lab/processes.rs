//! Runs a cluster on this machine, with each member as a separate process. An experiment can start, kill, pause and
//! continue members, and can cut the links between them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use synod_machine::kv::TooLong;
use thiserror::Error;

use super::cleanup::ChildProcess;
use super::member::Program;
use crate::client::driver::ClientError;
use crate::client::status_client::StatusError;
use crate::config::{ClusterConfig, ConfigError};
use crate::load::LoadError;
use crate::member::{Member, MemberError};
use crate::system::children::processor_time;
use crate::system::require_unix;

/// The reason why the cluster of an experiment could not be set up.
#[derive(Debug, Error)]
pub enum ProcessError {
    /// A system call failed during the setup.
    #[error("cannot {what}: {source}")]
    System {
        /// What the setup tried to do, as a verb phrase.
        what: String,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The configuration file of the cluster is invalid.
    #[error("the cluster's file, {0}")]
    Config(#[from] ConfigError),
    /// A member's journal could not be created.
    #[error(transparent)]
    Member(#[from] MemberError),
}

/// The reason why an experiment on a cluster of processes failed.
#[derive(Debug, Error)]
pub enum ExperimentError {
    /// The cluster could not be set up.
    #[error(transparent)]
    Processes(#[from] ProcessError),
    /// A client of the experiment failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A member's status could not be read.
    #[error(transparent)]
    StatusRequest(#[from] StatusError),
    /// A command exceeds the maximum length.
    #[error(transparent)]
    TooLong(#[from] TooLong),
    /// The load generator failed.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// The cluster gave no answer for this duration; the text has details.
    #[error("no answer has come for {0:?}; {1}")]
    Stuck(Duration, String),
    /// The path of the current program is unknown, but members are started from this program.
    #[error("cannot find this program to start members by: {0}")]
    Program(#[source] io::Error),
    /// The histogram of latencies could not be created.
    #[error("cannot measure latencies: {0}")]
    Histogram(#[from] hdrhistogram::CreationError),
}

pub(super) fn system(what: impl Into<String>) -> impl FnOnce(io::Error) -> ProcessError {
    let what = what.into();
    move |source| ProcessError::System { what, source }
}

/// Experiments take their ports from this range, in blocks. For the client's end of a connection, the operating system
/// takes ports from another range.
const PORTS: Range<u16> = 10_000..30_000;
const BLOCK: u16 = 16;

/// The lock files for the port blocks that this process has reserved. The operating system releases these locks when
/// the process ends.
static TAKEN: Mutex<Vec<File>> = Mutex::new(Vec::new());

/// Reserves free ports on the loopback interface until this process ends. While the ports are reserved, no other
/// experiment of the same user gets them. If at most 16 ports are reserved, their numbers are consecutive.
pub fn free_ports(count: usize) -> Result<Vec<u16>, ProcessError> {
    let locks = std::env::temp_dir().join("synod-ports");
    fs::create_dir_all(&locks).map_err(system("find free ports"))?;
    let mut ports = Vec::new();
    let blocks = (PORTS.end - PORTS.start) / BLOCK;
    let first = fastrand::u16(..blocks);
    for block in (0..blocks).map(|next| (first + next) % blocks) {
        if ports.len() >= count {
            break;
        }
        let mut block: Vec<u16> =
            (0..BLOCK).map(|port| PORTS.start + block * BLOCK + port).collect();
        let lock = locks.join(block.first().map_or(String::new(), u16::to_string));
        // Windows does not lock a file that is open only for appending.
        let opened = File::options().create(true).read(true).append(true).open(lock);
        let Ok(lock) = opened else { continue };
        let free = |port: &u16| UdpSocket::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
        if lock.try_lock().is_ok() && block.iter().all(free) {
            TAKEN.lock().unwrap_or_else(PoisonError::into_inner).push(lock);
            block.truncate(count - ports.len());
            ports.append(&mut block);
        }
    }
    match ports.len() >= count {
        true => Ok(ports),
        false => Err(system("find free ports")(io::ErrorKind::AddrInUse.into())),
    }
}

/// A cluster of member processes, which are killed when this value is dropped.
#[derive(Debug)]
pub struct Processes {
    program: Program,
    folder: PathBuf,
    config: ClusterConfig,
    up: BTreeMap<String, ChildProcess>,
}

impl Processes {
    /// Writes the configuration file into a folder, and creates the journals of all members. The function does not
    /// start the members. The argument `program` is the program that each member runs, and `file` is the text of the
    /// configuration file.
    pub fn new(program: Program, folder: &Path, file: &str) -> Result<Self, ProcessError> {
        require_unix("a cluster of processes").map_err(system("start members"))?;
        let config: ClusterConfig = file.parse()?;
        let (folder, at) = (folder.to_owned(), folder.join("cluster.toml"));
        let written = fs::create_dir_all(&folder).and_then(|()| fs::write(&at, file));
        written.map_err(system(format!("write {}", at.display())))?;
        for member in &config.members {
            Member::create(&config, &folder, &member.name)?;
        }
        Ok(Processes { program, folder, config, up: BTreeMap::new() })
    }

    /// The configuration of the cluster.
    pub fn config(&self) -> &ClusterConfig {
        &self.config
    }

    /// The folder with the configuration file, the journals and the members' output.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The folder with a member's journals.
    pub fn data(&self, name: &str) -> PathBuf {
        self.folder.join("data").join(name)
    }

    /// Everything that a member has printed so far.
    pub fn log(&self, name: &str) -> String {
        fs::read_to_string(self.folder.join(format!("{name}.log"))).unwrap_or_default()
    }

    /// Starts a member that is down. The member's output is appended to the file `NAME.log`.
    pub fn start(&mut self, name: &str) -> Result<(), ProcessError> {
        self.start_by(name, "cluster.toml", false)
    }

    /// Starts a member with another configuration file from the same folder. If `new` is true, the member creates new
    /// journals.
    pub fn start_by(&mut self, name: &str, file: &str, new: bool) -> Result<(), ProcessError> {
        let log = self.folder.join(format!("{name}.log"));
        let open = || File::options().create(true).append(true).open(&log);
        let child = open().and_then(|out| {
            let mut command = self.program.command(name, &self.folder.join(file), new);
            command.stdout(out.try_clone()?).stderr(out);
            ChildProcess::start(&mut command)
        });
        let child = child.map_err(system(format!("start {name}")))?;
        self.up.insert(name.to_owned(), child);
        Ok(())
    }

    /// Starts all members.
    pub fn start_all(&mut self) -> Result<(), ProcessError> {
        let names: Vec<String> = self.config.members.iter().map(|m| m.name.clone()).collect();
        names.iter().try_for_each(|name| self.start(name))
    }

    /// Kills a member as `kill -9` does, and waits until the process has ended. Does nothing if the member is not
    /// running.
    pub fn kill(&mut self, name: &str) -> Result<(), ProcessError> {
        let Some(child) = self.up.remove(name) else { return Ok(()) };
        child.kill().map(drop).map_err(system(format!("kill {name}")))
    }

    /// Pauses a member with SIGSTOP, so that the member takes no step until it is continued.
    pub fn pause(&self, name: &str) -> Result<(), ProcessError> {
        self.set_paused(name, true)
    }

    /// Continues a paused member with SIGCONT.
    pub fn resume(&self, name: &str) -> Result<(), ProcessError> {
        self.set_paused(name, false)
    }

    fn set_paused(&self, name: &str, is_paused: bool) -> Result<(), ProcessError> {
        let Some(child) = self.up.get(name) else { return Ok(()) };
        child.set_paused(is_paused).map_err(system(format!("signal {name}")))
    }

    /// From now on, makes the member `hearer` lose this percentage of all datagrams that come from the member
    /// `speaker`.
    pub fn lose(&mut self, hearer: &str, speaker: &str, percent: u8) -> Result<(), ProcessError> {
        let Some(child) = self.up.get_mut(hearer) else { return Ok(()) };
        let told = child.order(&format!("{speaker} {percent}"));
        told.map_err(system(format!("give orders to {hearer}")))
    }

    /// Waits until a member ends by itself, and returns false if the time limit passes first. A member that has ended
    /// no longer counts as running.
    pub fn ends(&mut self, name: &str, within: Duration) -> Result<bool, ProcessError> {
        let deadline = Instant::now() + within;
        let Some(child) = self.up.get(name) else { return Ok(true) };
        while Instant::now() < deadline {
            if child.try_wait().map_err(system(format!("look after {name}")))?.is_some() {
                self.up.remove(name);
                return Ok(true);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(false)
    }

    /// The processor time that all running members have used since they were started. Returns `None` if the operating
    /// system does not report this time.
    pub fn processor_time(&self) -> Option<Duration> {
        self.up.values().map(|child| child.with(|child| processor_time(child))).sum()
    }

    /// Describes the first member that has ended by itself, with the last line of its output. Returns `None` if all
    /// members are running.
    pub fn first_end(&mut self) -> Result<Option<String>, ProcessError> {
        for (name, child) in &self.up {
            let status = child.try_wait().map_err(system(format!("look after {name}")))?;
            if status.is_some() {
                let log = fs::read_to_string(self.folder.join(format!("{name}.log")));
                let last = log.unwrap_or_default().lines().last().unwrap_or_default().to_owned();
                return Ok(Some(format!("{name} has ended by itself: {last}")));
            }
        }
        Ok(None)
    }
}
