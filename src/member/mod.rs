//! A member of a cluster has a leader, an acceptor or both. Each role has its own journal, and its own
//! socket unless both have the same address.

mod alone;
pub mod builder;
mod error;
pub mod events;
mod first_state;
mod installation;
mod listen;
mod memory;
pub mod metrics;
mod openmetrics;
pub mod reader;
pub mod rescue;
pub mod run;
mod setup;
mod start;
mod stopped;
mod waiting;
mod watchdog;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::Receiver;
use synod_base::text::unknown;
use synod_paxos::{AnyStateMachine, DiskId};
use thiserror::Error;

pub use self::error::MemberError;
#[cfg(feature = "simulator")]
pub use self::error::StartError;
use self::events::{Announcer, Event, Events, News, try_next};
pub use self::installation::{Installation, PreparedRole};
use self::metrics::MetricsReader;
use self::reader::Reader;
use self::run::{Ended, Running, run};
use crate::advice::either;
use crate::client::SharedClient;
use crate::client::admin::Admin;
use crate::client::driver::ClientError;
use crate::config::own_port::OwnPort;
use crate::config::resolver::Resolver;
use crate::config::{ClusterConfig, ConfigError, MemberConfig};
use crate::env::Environment;
use crate::env::panics::wrap_hook;
use crate::env::threads::Native;
use crate::host::error::HostError;
use crate::host::machine::readers::Desk;
use crate::host::prepared::Prepared;
use crate::host::telemetry::reporter::Reporter;
use crate::membership::VERSION;
use crate::membership::party::RoleKind;
use crate::net::local::LocalLink;
use crate::net::lossy::{Losses, Lossy};
use crate::net::pump::End;
use crate::net::pump::door::Door;
use crate::net::udp::Udp;
use crate::storage::journal::disk::Recovered;
use crate::storage::recording::{self, Recorder};
use crate::wire::keys::Keyring;
use crate::wire::me::Me;

/// Returns the time between the upgrade of the last member and the switch to a newer protocol. Until then, an operator
/// can go back to the old program, or repeat a change of members that the upgrade has interrupted. An experiment with a
/// made-up version does not wait.
fn upgrade_delay(speaks: u8) -> Duration {
    if speaks == VERSION { Duration::from_secs(30) } else { Duration::ZERO }
}

/// A running member of a cluster. Each role of the member has its own journal and threads.
///
/// Dropping this value stops the member, as [`stop`](Member::stop) does. Dropping this value also waits until each role
/// has handled all datagrams received so far, and until any running disk sync has ended. Once the member is dropped,
/// its sockets and folders are free again. An async task awaits [`shutdown`](Member::shutdown) first.
///
/// [`ClusterBuilder::start`](crate::ClusterBuilder::start) is the usual way to get one. The functions here that take a
/// [`ClusterConfig`] are for programs that keep the cluster's file themselves.
///
/// # Example
///
/// This runs the member `n1` of a cluster that `synod init local` has created, and prints its events.
///
/// ```no_run
/// use std::path::Path;
///
/// use synod::{AnyStateMachine, ClusterConfig, KvStore, Member};
///
/// let config = ClusterConfig::from_bytes(&std::fs::read("local/cluster.toml")?)?;
/// let machine = AnyStateMachine::new(KvStore::default());
/// let member = Member::start(&config, Path::new("local"), "n1", &machine)?;
/// for event in member.subscribe() {
///     println!("{event:?}");
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Member {
    name: String,
    roles: Vec<RunningRole>,
    /// The listener that all callers of [`Member::events`] share.
    events: Events,
    news: News,
    desk: Option<Arc<Desk>>,
    reporter: Reporter,
    /// The disks of the roles, unless the cluster had named all of them before this start.
    new_disks: Option<Vec<DiskId>>,
    /// The folder with the journals.
    data: PathBuf,
    /// It is dropped after the roles.
    config: OwnConfig,
}

/// The configuration for the clients in a member's process. Once it is dropped, they no longer hold the member's socket.
#[derive(Debug)]
struct OwnConfig(ClusterConfig);

impl Drop for OwnConfig {
    fn drop(&mut self) {
        if let Some(port) = &self.0.settings.own_port {
            port.close();
        }
    }
}

/// A running role of a member.
#[derive(Debug)]
pub struct RunningRole {
    /// The kind of the role: leader or acceptor.
    pub kind: RoleKind,
    /// The contents of the role's journal at the start, without its records.
    pub recovered: Recovered,
    /// The threads of the role.
    pub running: Running,
}

impl RunningRole {
    fn start(
        kind: RoleKind,
        PreparedRole { mut role, recovered }: PreparedRole,
        socket: Arc<Udp>,
        doors: Option<[Door<Native>; 2]>,
        conditions: &Conditions,
        environment: &Environment,
    ) -> Result<Self, MemberError> {
        role.recorder = conditions.recorder(environment, &role.me)?;
        let (own, environment) = (Arc::clone(&socket), environment.clone());
        let running = match &conditions.losses {
            None => run(role, socket, own, doors, environment),
            Some(losses) => {
                let lossy = Arc::new(Lossy::new(own, Arc::clone(losses)));
                run(role, socket, lossy, doors, environment)
            }
        };
        Ok(RunningRole { kind, recovered, running: running.map_err(MemberError::Thread)? })
    }
}

/// Options for the start of a member.
#[derive(Clone, Debug, Default)]
#[doc(alias = "start options")]
pub struct Conditions {
    /// The names of members that will never answer. At its first start, a member waits for answers from the other
    /// members, because they know if this member has run before and has lost its disk. Do not name a member that is
    /// only slow, because its answer may be the one that reveals the loss.
    pub without: BTreeSet<String>,
    /// Makes the network lose datagrams, for experiments.
    pub losses: Option<Arc<Losses>>,
    /// The folder for recordings of all inputs to the leader and the acceptor. The command `synod replay` reads these
    /// recordings. The recording of one incarnation has at most 256 MiB. The folder keeps the recordings of the last
    /// eight incarnations of each role.
    pub recordings: Option<PathBuf>,
}

impl Conditions {
    fn recorder(&self, environment: &Environment, me: &Me) -> Result<Recorder, MemberError> {
        let Some(folder) = &self.recordings else { return Ok(Recorder::default()) };
        Recorder::begin(environment, folder, me, recording::MOST)
            .map_err(|source| MemberError::Folder { path: folder.clone(), source })
    }
}

impl Member {
    /// Creates all missing or unfinished journals of a member that has never run. Relative paths in the configuration
    /// start at the folder `base`. A configuration that was changed in code must pass the checks of a file.
    ///
    /// Call it only before the very first start: otherwise a cluster of one could not tell that its disk is lost. For a
    /// file from `synod init`, `base` is the folder of the file, and without `--host` the journals exist already.
    pub fn create(config: &ClusterConfig, base: &Path, name: &str) -> Result<(), MemberError> {
        config.check().map_err(invalid)?;
        Installation::new(config, base, name, &Environment::system())?.create_journals()
    }

    /// Creates the journals with which a member joins a running cluster, unless it has journals. So a program may call
    /// this before every start. With new journals, the member votes for nothing until a [`Change`](crate::Change) names
    /// it.
    pub fn join(config: &ClusterConfig, base: &Path, name: &str) -> Result<(), MemberError> {
        let environment = Environment::system();
        let installation = Installation::new(config, base, name, &environment)?;
        if !installation.has_journals() {
            config.check_changeable().map_err(invalid)?;
        }
        installation.create_to_join()
    }

    /// Starts all roles of a member, each with the state from its journal. The member applies commands to the state
    /// machine `machine`. Relative paths in the configuration start at the folder `base`.
    ///
    /// After a restart, the member applies earlier commands again. If such a command makes the state machine panic
    /// again, the member does not call the program's panic hook, and logs at most one line. For this purpose, the first
    /// start of a member wraps the panic hook.
    pub fn start(
        config: &ClusterConfig,
        base: &Path,
        name: &str,
        machine: &AnyStateMachine,
    ) -> Result<Self, MemberError> {
        Member::start_with(config, base, name, machine, &Conditions::default())
    }

    /// Starts a member with these options.
    pub fn start_with(
        config: &ClusterConfig,
        base: &Path,
        name: &str,
        machine: &AnyStateMachine,
        conditions: &Conditions,
    ) -> Result<Self, MemberError> {
        Member::start_speaking(config, base, name, machine, conditions, VERSION)
    }

    /// Starts a member that speaks the protocol up to this version. Experiments make up a next version.
    pub(crate) fn start_speaking(
        config: &ClusterConfig,
        base: &Path,
        name: &str,
        machine: &AnyStateMachine,
        conditions: &Conditions,
        speaks: u8,
    ) -> Result<Self, MemberError> {
        wrap_hook();
        let environment = Environment::system();
        let config = &config.with_store_limit(name, machine)?;
        let installation = Installation::new(config, base, name, &environment)?;
        conditions.without.iter().try_for_each(|other| config.member(other).map(drop))?;
        let keys = config.member_keys(base, installation.member);
        let keys = keys.map_err(|error| MemberError::Unknown(error.to_string()))?;
        let mut roles = Vec::new();
        let news = News::default();
        let events = news.subscribe();
        let prepared = installation.prepare_all(machine, &conditions.without)?;
        // All sockets are open before any role starts, so that the roles receive each other's handshakes.
        let local_link = Arc::<LocalLink>::default();
        let sockets =
            config.bind_all(installation.member, &keys, &local_link)?.into_iter().map(Arc::new);
        let mut own_config = config.clone();
        own_config.settings.own_port = None;
        for ((kind, mut prepared), socket) in prepared.into_iter().zip(sockets) {
            let own_port = || OwnPort::new(installation.member, &socket, &local_link);
            own_config.settings.own_port.get_or_insert_with(own_port);
            prepared.role.services.local_link = Arc::clone(&local_link);
            (prepared.role.me.speaks, prepared.role.services.bell) = (speaks, news.bell.clone());
            if let Some(gossip) = &mut prepared.role.services.membership.gossip {
                gossip.upgrade_delay = upgrade_delay(speaks);
                let role = (format!("{name}/{}", kind.name()), installation.path(kind));
                let memory = config.memory_allows(installation.member);
                let resolver = Resolver::of(&socket, installation.member.local_addresses());
                let announcer =
                    Announcer::new(config, role, memory, resolver, &news, roles.is_empty());
                gossip.observer = Some(Box::new(announcer));
            }
            roles.push((kind, prepared, socket));
        }
        warn_if_open(name, &keys);
        Prepared::together(roles.iter_mut().map(|(_, it, _)| &mut it.role).collect());
        let new_disks = new_disks(roles.iter().map(|(_, prepared, _)| prepared).collect());
        let first = roles.first().map(|(_, prepared, _)| &prepared.role.services);
        // The leader comes first, if there is one.
        let desk =
            first.and_then(|services| Some(Arc::clone(&services.role.leader()?.readers.desk)));
        let reporter = first.map(|services| services.reporter.clone()).unwrap_or_default();
        let mut doors = (roles.len() > 1).then(Door::pairs).into_iter().flatten();
        let play = |(kind, prepared, socket)| {
            RunningRole::start(kind, prepared, socket, doors.next(), conditions, &environment)
        };
        let roles = roles.into_iter().map(play).collect::<Result<Vec<_>, MemberError>>()?;
        watchdog::start(name, &roles).map_err(MemberError::Thread)?;
        Ok(Member {
            name: name.to_owned(),
            roles,
            events,
            news,
            desk,
            reporter,
            new_disks,
            data: base.join(&installation.member.data),
            config: OwnConfig(own_config),
        })
    }

    /// Adds a listener. It gets the current state as its first event, and then one whenever the primary, the members or
    /// the epoch change.
    pub fn subscribe(&self) -> Events {
        self.news.subscribe()
    }

    /// Returns the channel of one listener, which has subscribed at the start, and which all callers share.
    #[deprecated(note = "call `Member::subscribe`, once for each listener")]
    pub fn events(&self) -> &Receiver<Event> {
        self.events.channel()
    }

    /// Waits for the next event of that shared listener; `None` once the member has ended. If other tasks take the events
    /// while this future exists, it returns the last of them. It does not borrow the member.
    #[deprecated(note = "call `Member::subscribe`, once for each listener")]
    pub fn next_event(&self) -> impl Future<Output = Option<Event>> + Send + use<> {
        let shared = self.events.channel().clone();
        let own = self.subscribe();
        let _current = own.channel().try_recv();
        let bell = self.news.bell.clone();
        let next = move || {
            // The shared listener gets each event first. So read it second, or one task could get an event twice.
            let missed = own.channel().try_iter().last();
            match try_next(&shared) {
                None | Some(None) if missed.is_some() => Some(missed),
                next => next,
            }
        };
        async move { bell.until(next).await }
    }

    /// Creates a client that reaches this member in memory, and the others by its connections. So it needs no port and no
    /// key of its own, and while this member is primary, no datagram.
    ///
    /// In all else it is like [`SharedClient::new`]: it finds the primary, a command is applied at most once, and it
    /// keeps working after this member has stopped. Each call starts a thread, so clone the client to share it.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # fn write(member: &synod::Member) -> Result<(), synod::ClientError> {
    /// let client = member.client()?;
    /// let outcome = client.submit(b"command", Duration::from_secs(5))?.wait();
    /// # Ok(())
    /// # }
    /// ```
    pub fn client(&self) -> Result<SharedClient, ClientError> {
        SharedClient::new(self.config())
    }

    /// Lets async tasks change the members, ask for their health, and make backups. It reaches the members as a
    /// [`client`](Self::client) does.
    pub fn admin(&self) -> Admin {
        Admin::new(self.config())
    }

    /// Returns the configuration with which this member has started. Whatever is given it, such as a [`Change`](crate::Change)
    /// or a [`StatusClient`](crate::StatusClient), reaches the members as a [`client`](Self::client) does.
    pub fn config(&self) -> &ClusterConfig {
        &self.config.0
    }

    /// Lets the program look at this member's state machine. `V` is the type of the [`StateMachine`](crate::StateMachine)
    /// itself, or the [`View`](crate::DiskMachine::View) of a `DiskMachine`.
    pub fn reader<V>(&self) -> Reader<V> {
        Reader::new(self.desk.as_ref())
    }

    /// Lets the program report findings and metrics of its own, which the member shows with its own.
    pub fn reporter(&self) -> Reporter {
        self.reporter.clone()
    }

    /// Lets the program read the member's metrics, to serve them with its own.
    pub fn metrics(&self) -> MetricsReader {
        MetricsReader::new(self)
    }

    /// The name of the member.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The roles of the member.
    pub fn roles(&self) -> &[RunningRole] {
        &self.roles
    }

    /// For each role, a channel that closes when the role has ended for any reason.
    pub fn ended(&self) -> impl Iterator<Item = &Receiver<()>> {
        self.roles.iter().map(|role| role.running.ended())
    }

    /// Stops all roles, and waits until each role has handled all datagrams received so far. Returns how each role
    /// ended, with `None` for a role that panicked.
    pub fn stop(self) -> Vec<(RoleKind, Option<Ended>)> {
        self.roles.into_iter().map(|role| (role.kind, role.running.stop())).collect()
    }

    /// Waits until a role ends by itself or `interrupt` has a message, which stays in its channel.
    pub(crate) fn wait_for_end<T>(&self, interrupt: &Receiver<T>) {
        let mut select = crossbeam_channel::Select::new();
        select.recv(interrupt);
        for ended in self.ended() {
            select.recv(ended);
        }
        select.ready();
    }

    /// Stops the member when a role ends by itself or `interrupt` receives a message. Returns the failed roles.
    pub(crate) fn run_until<T>(self, interrupt: &Receiver<T>) -> Vec<FailedRole> {
        self.wait_for_end(interrupt);
        let ended = self.stop().into_iter().map(|(kind, ended)| FailedRole::new(kind, ended));
        ended.filter(|role| !matches!(role.end, End::Stopped)).collect()
    }
}

/// Returns the disks of these roles, unless the cluster has named all of them.
fn new_disks(roles: Vec<&PreparedRole>) -> Option<Vec<DiskId>> {
    let is_named = |PreparedRole { role, .. }: &&PreparedRole| {
        role.services.membership.gossip.as_ref().is_some_and(|gossip| gossip.was_named(&role.me))
    };
    let disks = roles.iter().map(|prepared| prepared.role.journal.disk());
    (!roles.iter().all(is_named)).then(|| disks.collect())
}

fn invalid(error: ConfigError) -> MemberError {
    MemberError::Unknown(format!("the configuration is wrong: {error}"))
}

fn warn_if_open(name: &str, keys: &Keyring) {
    if keys.read().is_open {
        tracing::warn!(
            event = "keys",
            "{name} runs without keys: whoever knows the cluster's id can read and write. See {}",
            either("`synod auth init`", "`ClusterConfig::set_key_file`")
        );
    }
}

/// A role of a member that has ended by itself.
#[derive(Debug, Error)]
#[error("the {} has stopped: {}", .kind.name(), why(.end))]
pub struct FailedRole {
    /// The kind of the role: leader or acceptor.
    pub kind: RoleKind,
    /// The reason why the role ended.
    pub end: End<HostError>,
}

impl FailedRole {
    fn new(kind: RoleKind, ended: Option<Ended>) -> Self {
        FailedRole { kind, end: ended.map_or(End::Panicked, |ended| ended.end) }
    }

    /// True if a change of members has removed this member, or has given it another disk. Its disk is then no longer needed.
    pub fn is_removed(&self) -> bool {
        matches!(self.end, End::Turn(HostError::Removed { .. }))
    }

    /// True if a restart of the member may solve the problem. False if the other members refuse the member's journal,
    /// or if the program has a fault.
    #[doc(alias = "is transient")]
    pub fn may_pass(&self) -> bool {
        match &self.end {
            End::Turn(error) => error.may_pass(),
            End::Stopped | End::Source(_) | End::Thread(_) | End::Panicked => true,
        }
    }
}

fn why(end: &End<HostError>) -> String {
    match end {
        End::Stopped => "it was told to".to_owned(),
        End::Source(error) => format!("its socket failed: {error}"),
        End::Turn(error) => error.to_string(),
        End::Thread(error) => format!("its threads cannot start: {error}"),
        End::Panicked => "it panicked".to_owned(),
    }
}

impl ClusterConfig {
    /// The member with this name.
    pub fn member(&self, name: &str) -> Result<&MemberConfig, MemberError> {
        self.members.iter().find(|member| member.name == name).ok_or_else(|| {
            let known = self.members.iter().map(|member| &*member.name);
            MemberError::Unknown(unknown("member", name, known))
        })
    }
}
