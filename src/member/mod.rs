//! A member of a cluster has a leader, an acceptor or both. Each role has its own socket and its own journal.

mod alone;
pub mod events;
mod memory;
pub mod reader;
pub mod rescue;
pub mod run;
mod stopped;
mod watchdog;

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, TryRecvError};
use thiserror::Error;

use self::alone::forgotten_close;
use self::events::{Announcer, Event, News};
use self::memory::store_limit;
use self::reader::Reader;
use crate::config::{Address, BEGINS, ClusterConfig, MemberConfig, check_name};
use crate::env::LONGEST;
use crate::host::clients::Clients;
use crate::host::snapshots::Snapshots;
use crate::host::submitter::Submitter;
use crate::membership::party::{ROLE_KINDS, RoleKind};

use self::run::{Ended, Running, run};
use crate::compat::HostError;
use crate::env::Environment;
use crate::env::folder::Folder;
use crate::env::panics::{holding_panics, wrap_hook};
use crate::host::admission::{Admission, OpenedJournal};
use crate::host::digests::Digests;
use crate::host::divergence::Divergence;
use crate::host::gossip::Gossip;
use crate::host::readers::{Desk, Readers};
use crate::host::reporter::Reporter;
use crate::host::services::{LeaderServices, Prepared, Services};
use crate::host::submitter::clock_file::ClockFile;
use crate::membership::VERSION;
use crate::membership::identity::{ClusterIdentity, StateDigest};
use crate::membership::party::Party;
use crate::net::lossy::{Losses, Lossy};
use crate::net::pump::End;
use crate::net::pump::door::Door;
use crate::net::udp::{Network, Udp};
use crate::paxos::limits::MAX_COMMAND;
use crate::paxos::{
    Acceptor, AcceptorSet, AnyStateMachine, DiskId, Leader, Limits, MAX_ACCEPTORS, Members,
    MembersError, Node, Outdated, Record, Role, Saving, Setup, Start,
};
use crate::storage::disk_machine::{self, Home, OnDisk};
use crate::storage::journal::Journal;
use crate::storage::journal::disk::{
    DiskJournal, JournalError, Recovered, advice, create, create_to_join, is_made,
};
use crate::storage::journal::identity::{JournalId, Label, PANICS};
use crate::storage::journal::peers::{Peers, PeersError};
use crate::storage::journal::segment::SEGMENT;
use crate::storage::recording::{self, Recorder};
use crate::storage::snapshots::{
    BEGINNING, SnapshotDir, SnapshotError, SnapshotFile, Snapshotter, Stored,
};
use crate::system::sockets;
use crate::text::unknown;
use crate::wire::me::Me;
use crate::wire::{HEADER, WIDE_DATAGRAMS};

/// A running member of a cluster. Each role of the member has its own socket, journal and threads.
///
/// Dropping this value stops the member, as [`stop`](Member::stop) does. Dropping this value also waits until each role
/// has handled all datagrams received so far, and until any running disk sync has ended. Once the member is dropped,
/// its sockets and folders are free again.
#[derive(Debug)]
pub struct Member {
    name: String,
    roles: Vec<RunningRole>,
    events: Receiver<Event>,
    news: News,
    desk: Option<Arc<Desk>>,
    reporter: Reporter,
}

/// A running role of a member.
#[derive(Debug)]
pub struct RunningRole {
    /// The kind of the role: leader or acceptor.
    pub kind: RoleKind,
    /// The contents of the role's journal at the start, except the records, which the actor has taken.
    pub recovered: Recovered,
    /// The running actor of the role.
    pub running: Running,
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
    /// The folder for recordings of all inputs to the actors. The command `synod replay` reads these recordings. The
    /// recording of one incarnation has at most 256 MiB. The folder keeps the recordings of the last eight incarnations
    /// of each role.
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
    /// start at the folder `base`.
    pub fn create(config: &ClusterConfig, base: &Path, name: &str) -> Result<(), MemberError> {
        Installation::new(config, base, name, &Environment::system())?.create_journals()
    }

    /// Creates the journals with which a member joins a running cluster, unless it has journals. So a program may call
    /// this before every start. With new journals, the member votes for nothing until a [`Change`](crate::Change) names
    /// it.
    pub fn join(config: &ClusterConfig, base: &Path, name: &str) -> Result<(), MemberError> {
        Installation::new(config, base, name, &Environment::system())?.create_to_join()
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
        let keys = config
            .member_keys(base, installation.member)
            .map_err(|error| MemberError::Unknown(error.to_string()))?;
        let (mut roles, mut events, news) = (Vec::new(), None, News::default());
        // All sockets are open before any role starts, so that the roles receive each other's handshakes.
        for (kind, address) in installation.roles() {
            let mut prepared = installation.prepare(kind, machine, &conditions.without)?;
            let socket =
                Arc::new(config.bind(installation.member, kind, address)?.with_keys(&keys, true));
            (prepared.role.me.speaks, prepared.role.services.bell) = (speaks, news.bell.clone());
            if let Some(gossip) = &mut prepared.role.services.gossip {
                let role = (format!("{name}/{}", kind.name()), installation.path(kind));
                let memory = config.memory_allows(installation.member);
                let announcer = Announcer::new(config, role, memory, &socket, &news);
                events.get_or_insert_with(|| announcer.events.clone());
                gossip.observer = Some(Box::new(announcer));
            }
            roles.push((kind, prepared, socket));
        }
        if !keys.read().is_required {
            tracing::warn!(
                event = "keys",
                "{name} runs without keys: whoever can listen to the network can write. See `synod auth init`"
            );
        }
        Prepared::together(roles.iter_mut().map(|(_, it, _)| &mut it.role).collect());
        let first = roles.first().map(|(_, prepared, _)| &prepared.role.services);
        // The leader comes first, if there is one.
        let desk =
            first.and_then(|services| Some(Arc::clone(&services.leader.as_ref()?.readers.desk)));
        let reporter = first.map(|services| services.reporter.clone()).unwrap_or_default();
        let mut doors = (roles.len() > 1).then(Door::pairs).into_iter().flatten();
        let play = |(kind, prepared, socket)| {
            let PreparedRole { mut role, recovered } = prepared;
            role.recorder = conditions.recorder(&environment, &role.me)?;
            let (own, environment) = (Arc::clone(&socket), environment.clone());
            let running = match &conditions.losses {
                None => run(role, socket, own, doors.next(), environment),
                Some(losses) => {
                    let lossy = Arc::new(Lossy::new(own, Arc::clone(losses)));
                    run(role, socket, lossy, doors.next(), environment)
                }
            };
            let running = running.map_err(MemberError::Thread)?;
            Ok(RunningRole { kind, recovered, running })
        };
        let roles = roles.into_iter().map(play).collect::<Result<Vec<_>, MemberError>>()?;
        watchdog::start(name, &roles).map_err(MemberError::Thread)?;
        Ok(Member {
            name: name.to_owned(),
            roles,
            events: events.unwrap_or_else(crossbeam_channel::never),
            news,
            desk,
            reporter,
        })
    }

    /// A channel with one event at the start, and one whenever the primary, the members or the epoch change. The member
    /// never waits for the reader: it keeps the last 64 events. The channel closes when the member ends.
    pub fn events(&self) -> &Receiver<Event> {
        &self.events
    }

    /// The next of the [events](Member::events), for a task under any async runtime; `None` once the member has ended.
    /// The future does not borrow the member, and loses no event if it is dropped.
    pub fn next_event(&self) -> impl Future<Output = Option<Event>> + Send + use<> {
        let (events, bell) = (self.events.clone(), self.news.bell.clone());
        let next = move || match events.try_recv() {
            Err(TryRecvError::Empty) => None,
            event => Some(event.ok()),
        };
        async move { bell.until(next).await }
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

    /// Waits until all roles take part in the cluster, and returns true once they do. Returns false if some of them
    /// still wait for other members after the time `within`.
    ///
    /// A role may end before it takes part, for example because the other members remember a newer journal. The error
    /// then contains the reason, and the member no longer has this role. Stop the member in this case. This method also
    /// reports a role that has ended later.
    pub fn takes_part(&mut self, within: Duration) -> Result<bool, FailedRole> {
        let clock = Environment::system();
        let deadline = clock.now() + within.min(LONGEST);
        loop {
            let left = deadline.saturating_duration_since(clock.now());
            match (self.readiness(), self.roles.first()) {
                (Some(ready), _) => return ready.map(|()| true),
                // This returns early if the role ends.
                (None, Some(role)) if !left.is_zero() => {
                    _ = role.running.ended().recv_timeout(left.min(GLANCE))
                }
                (None, _) => return Ok(false),
            }
        }
    }

    /// Like [`takes_part`](Member::takes_part), for a task under any async runtime, and without a limit of time.
    pub async fn ready(&mut self) -> Result<(), FailedRole> {
        self.news.bell.clone().until(|| self.readiness()).await
    }

    /// Waits until a role ends by itself, for a task under any async runtime. Stop the member then.
    pub async fn failure(&mut self) -> FailedRole {
        self.news.bell.clone().until(|| self.take_failed()).await
    }

    fn take_failed(&mut self) -> Option<FailedRole> {
        let has_ended =
            |role: &RunningRole| role.running.ended().try_recv() == Err(TryRecvError::Disconnected);
        let RunningRole { kind, running, .. } =
            self.roles.remove(self.roles.iter().position(has_ended)?);
        Some(FailedRole::new(kind, running.stop()))
    }

    /// `None` while a role waits. The acceptor of a learner waits for a promotion, and does not count.
    fn readiness(&mut self) -> Option<Result<(), FailedRole>> {
        let is_spare =
            |role: &RunningRole| role.kind == RoleKind::Acceptor && self.news.is_learner();
        let is_ready = self.roles.iter().all(|role| role.running.takes_part() || is_spare(role));
        self.take_failed().map(Err).or(is_ready.then_some(Ok(())))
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

/// The interval at which [`Member::takes_part`] looks at the roles.
const GLANCE: Duration = Duration::from_millis(5);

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

    /// Returns this configuration with a limit for the store of this member. If the configuration has no limit, the
    /// limit follows from the memory of the machine, provided that the state machine was written for a limit.
    fn with_store_limit(&self, name: &str, machine: &AnyStateMachine) -> Result<Self, MemberError> {
        let (member, mut config) = (self.member(name)?, self.clone());
        if config.store_limit().is_none() && holding_panics(|| machine.expects_limit()) {
            let store = Some(self.memory_allows(member));
            config.change_settings(|it| it.store = store);
        }
        Ok(config)
    }

    /// The largest store that the memory of this machine allows a member, beside the others that run here.
    fn memory_allows(&self, member: &MemberConfig) -> u64 {
        let host = |member: &MemberConfig| member.addresses().next().map(|at| at.host().to_owned());
        store_limit(self.members.iter().filter(|other| host(other) == host(member)).count() as u64)
    }

    /// Opens the socket of a role.
    fn bind(
        &self,
        member: &MemberConfig,
        kind: RoleKind,
        address: &Address,
    ) -> Result<Udp, MemberError> {
        let (own, others) = self.listens_at(member, address)?;
        let socket = bind_first(own, &others, self.path())?;
        let Network { buffer, buffer_wanted, .. } = socket.network();
        if buffer < buffer_wanted {
            let (name, role) = (&member.name, kind.name());
            tracing::info!(
                "{name}/{role} has a receive buffer of {} KiB, and asked for {}: sysctl -w \
                 {}={} allows it",
                buffer >> 10,
                buffer_wanted >> 10,
                sockets::BUFFER_SETTING,
                sockets::setting_for(buffer_wanted)
            );
        }

        Ok(socket)
    }

    /// The address at which a role listens, and the other addresses of the same name. IPv4 addresses come first,
    /// because clients of earlier versions contact members only at their IPv4 addresses.
    fn listens_at(
        &self,
        member: &MemberConfig,
        at: &Address,
    ) -> Result<(SocketAddr, Vec<SocketAddr>), MemberError> {
        if let Some(ip) = member.bind {
            return Ok((SocketAddr::new(ip, at.port()), Vec::new()));
        }
        let cannot = |source| MemberError::Resolve { address: at.clone(), source };
        let mut found = at.look_up().map_err(cannot)?;
        found.sort_by_key(SocketAddr::is_ipv6);
        let mut found = found.into_iter();
        let own = found.next().ok_or_else(|| cannot(io::Error::other("it has no address")))?;
        // Many systems resolve their own host name to a loopback address, which other machines cannot reach.
        let is_named = at.ip().is_none() && own.ip().is_loopback();
        let is_apart = |other: &Address| !other.is_loopback() && other.host() != at.host();
        match is_named && self.members.iter().flat_map(MemberConfig::addresses).any(is_apart) {
            true => Err(MemberError::Loopback { address: at.clone(), ip: own.ip() }),
            false => {
                let is_like_own = |it: &SocketAddr| it.ip().is_loopback() == own.ip().is_loopback();
                Ok((own, found.filter(is_like_own).collect()))
            }
        }
    }

    /// Creates the journals of a member.
    #[deprecated(note = "call `Member::create`")]
    pub fn create_journals(&self, base: &Path, name: &str) -> Result<(), MemberError> {
        Member::create(self, base, name)
    }

    /// Starts a member. The member runs until the returned roles are dropped.
    #[deprecated(note = "call `Member::start`")]
    pub fn start(
        &self,
        base: &Path,
        name: &str,
        machine: &AnyStateMachine,
    ) -> Result<Vec<RunningRole>, MemberError> {
        Ok(Member::start(self, base, name, machine)?.roles)
    }
}

/// Binds a socket to the address `own`. Falls back to one of `others` if the machine does not have that address, for
/// example because it has only IPv6.
fn bind_first(own: SocketAddr, others: &[SocketAddr], path: usize) -> Result<Udp, MemberError> {
    let bound = Udp::bind_to_path(own, path).or_else(|source| match source.kind() {
        io::ErrorKind::AddrInUse => Err(source),
        _ => others.iter().find_map(|it| Udp::bind_to_path(*it, path).ok()).ok_or(source),
    });
    bound.map_err(|source| MemberError::Bind { address: own, source })
}

/// The files of a member that is not running yet.
///
/// An installation prepares the member's roles from their folders. The installation opens no socket and starts no
/// thread, so the simulator can prepare its members with the same code.
#[derive(Debug)]
pub struct Installation<'a> {
    config: &'a ClusterConfig,
    member: &'a MemberConfig,
    /// The folder to which paths in the configuration are relative.
    base: &'a Path,
    cluster: Arc<ClusterIdentity>,
    environment: &'a Environment,
    /// The size of each segment in new journals, in bytes.
    segment: usize,
}

#[derive(Debug)]
pub struct PreparedRole {
    /// The contents of the role's journal, except the records, which the actor takes.
    pub recovered: Recovered,
    /// The actor, which has not started yet.
    pub role: Prepared<Node, DiskJournal>,
}

impl<'a> Installation<'a> {
    /// Creates the installation of the member with this name. Relative paths in the configuration start at the folder
    /// `base`.
    pub fn new(
        config: &'a ClusterConfig,
        base: &'a Path,
        name: &str,
        environment: &'a Environment,
    ) -> Result<Self, MemberError> {
        let (member, cluster) = (config.member(name)?, Arc::new(config.identity()));
        Ok(Installation { config, member, base, cluster, environment, segment: SEGMENT })
    }

    /// Sets the size of each segment in new journals, in bytes.
    pub fn with_segments(self, segment: usize) -> Self {
        Installation { segment, ..self }
    }

    /// Replaces the identity of the cluster. Only the simulator uses this method, to show what goes wrong if members
    /// have different identities.
    pub(crate) fn with_identity(self, identity: ClusterIdentity) -> Self {
        Installation { cluster: Arc::new(identity), ..self }
    }

    pub fn roles(&self) -> impl Iterator<Item = (RoleKind, &'a Address)> + use<'a> {
        let member = self.member;
        ROLE_KINDS.into_iter().filter_map(|kind| Some((kind, kind.address(member)?)))
    }

    /// Creates all missing or unfinished journals of a member that has never run.
    pub fn create_journals(&self) -> Result<(), MemberError> {
        if self.cluster.members.iter().all(|founder| founder.name != self.member.name) {
            let name = &self.member.name;
            return Err(MemberError::Unknown(format!(
                "{name} is not a founder of this cluster: call `Member::join`"
            )));
        }
        // Only founders confirm a founder's first start. This one has nobody to ask, and would begin a second log.
        if self.cluster.members.len() == 1 && self.config.epoch() > 0 {
            let name = &self.member.name;
            return Err(MemberError::Unknown(format!(
                "{name} has founded this cluster alone, so it has run before: call `Member::join`"
            )));
        }
        let mut folders = Vec::new();
        for (kind, _) in self.roles() {
            let path = self.path(kind);
            self.environment
                .create_folder(&path)
                .map_err(|source| MemberError::Folder { path: path.clone(), source })?;
            let (folder, identity) = (self.lock(&path)?, self.journal_identity(kind));
            // This check fails if the journal has been in use. The member is then not new, so no other journal is
            // created for it.
            is_made(&*folder, &identity)
                .map_err(|source| MemberError::Journal { path: path.clone(), source })?;
            folders.push((path, folder, identity));
        }
        for (path, mut folder, identity) in folders {
            let id = JournalId(self.environment.unique().map_err(MemberError::Random)?);
            create(&mut *folder, &identity, self.segment, id)
                .map_err(|source| MemberError::Journal { path, source })?;
        }
        Ok(())
    }

    /// Creates the missing journals of a member that joins a running cluster.
    pub fn create_to_join(&self) -> Result<(), MemberError> {
        for (kind, _) in self.roles() {
            let path = self.path(kind);
            self.environment
                .create_folder(&path)
                .map_err(|source| MemberError::Folder { path: path.clone(), source })?;
            let id = JournalId(self.environment.unique().map_err(MemberError::Random)?);
            create_to_join(&mut *self.lock(&path)?, &self.journal_identity(kind), self.segment, id)
                .map_err(|source| MemberError::Journal { path, source })?;
        }
        Ok(())
    }

    /// Prepares a role with the state from its journal. The role applies commands to the state machine `machine`. The
    /// role does not wait for the members in `without`.
    pub fn prepare(
        &self,
        kind: RoleKind,
        machine: &AnyStateMachine,
        without: &BTreeSet<String>,
    ) -> Result<PreparedRole, StartError> {
        let path = self.path(kind);
        let (folder, identity) = (self.lock(&path)?, self.journal_identity(kind));
        let (journal, mut recovered) = DiskJournal::open(folder, &identity)
            .map_err(|source| MemberError::Journal { path: path.clone(), source })?;
        let name = self.name_of(machine)?;
        let peers = Peers::open(self.environment.look_at_folder(&path), &identity)
            .and_then(|peers| peers.with_machine(name))
            .map_err(|source| MemberError::Peers { path: path.clone(), source })?;
        let (disk, founding) = (journal.disk(), self.config.founding());
        if kind == RoleKind::Acceptor {
            let records = recovered.storage.as_ref().map_or(&[][..], |storage| &storage.0);
            self.refuse_older_copy((&identity.member, disk), records)?;
        }
        let party =
            founding.role(&identity.member, disk).map_or(self.party(kind), |listed| listed.party);
        let me = Me::new(party, Arc::clone(&self.cluster)).with_machine(name);
        let mut me = me.with_name(identity.member).with_members(party, founding);
        me.since = (disk == DiskId::FOUNDER).then_some(0);
        let incarnation = self.environment.unique().map_err(MemberError::Random)?;
        let opened =
            OpenedJournal { journal: journal.id(), incarnation, began: journal.entry_count() };
        let now = self.environment.now();
        let admission = Admission::new(party, opened, peers, without, now);
        let admission = Some(if disk == DiskId::FOUNDER { admission } else { admission.joining() });
        let gossip = Some(Gossip::new(self.environment.look_at_folder(&path), disk, now));
        let (machine, leader, recalled) = match kind {
            RoleKind::Leader => {
                let (machine, services, recalled) = self.prepare_leader(machine, opened)?;
                (machine, Some(services), recalled)
            }
            // The state with which the cluster begins is only in snapshots, so acceptors have no votes for this state.
            RoleKind::Acceptor if self.config.begins.is_some() && disk == DiskId::FOUNDER => {
                (machine.clone(), None, vec![Record::Trimmed(BEGINNING)])
            }
            RoleKind::Acceptor => (machine.clone(), None, Vec::new()),
        };
        let role = self.config.role(party, disk, machine).map_err(MemberError::from)?;
        let actor = Node::new(role, Saving::Changes, self.config.timing.clone());
        let mut storage = recovered.storage.take();
        recalled.into_iter().for_each(|record| storage.get_or_insert_default().0.push(record));
        let services = Services { admission, gossip, leader, ..Services::default() };
        let role =
            Prepared { me, actor, storage, journal, recorder: Recorder::default(), services };
        Ok(PreparedRole { recovered, role })
    }

    /// Returns the state machine before its first command, the services, and the records from outside the journal.
    fn prepare_leader(
        &self,
        machine: &AnyStateMachine,
        OpenedJournal { journal, incarnation, .. }: OpenedJournal,
    ) -> Result<(AnyStateMachine, LeaderServices, Vec<Record>), StartError> {
        let path = self.path(RoleKind::Leader);
        let divergence = Divergence::open(self.environment.look_at_folder(&path))
            .map_err(|source| MemberError::Folder { path: path.join(PANICS), source })?;
        let machine = match OnDisk::of(machine) {
            Some(unopened) => self.open_machine(unopened, journal)?,
            None => machine.clone().skipping(divergence.finals()),
        };
        let (folder, last) = self.recall_snapshot(&path, &machine)?;
        let mut records =
            Vec::from_iter(last.iter().map(|it| Record::Snapshot(Arc::clone(&it.snapshot))));
        let own = last.as_ref().map_or(&machine, |it| &it.snapshot.machine);
        if let Some(on_disk) = OnDisk::of(own) {
            on_disk.keep();
            records.push(Record::Machine(Arc::new(own.clone())));
        }
        let clock = ClockFile::open(self.environment.look_at_folder(&path));
        let services = LeaderServices {
            clients: Clients::default(),
            submitter: Submitter::new(self.environment, Some(clock)),
            snapshots: Snapshots::new(Snapshotter::new(folder), last),
            divergence: Some(divergence),
            readers: Readers::new(incarnation),
            digests: Digests::new(&machine),
        };
        Ok((OnDisk::prototype(&machine), services, records))
    }

    /// The name under which this state machine takes part.
    fn name_of(&self, machine: &AnyStateMachine) -> Result<&str, MemberError> {
        let name = machine.name().unwrap_or(&self.cluster.machine);
        check_name(name, "a state machine").map_err(MemberError::Unknown)?;
        if machine.version() > 0 && name == self.cluster.machine {
            let words = format!(
                "a state machine with versions needs a name of its own, and not {name}: a member that runs \
                 {name} may know no versions"
            );
            return Err(MemberError::Unknown(words));
        }
        Ok(name)
    }

    fn refuse_older_copy(
        &self,
        acceptor: (&str, DiskId),
        records: &[Record],
    ) -> Result<(), MemberError> {
        let Some(epoch) = forgotten_close(self.config, acceptor, records) else { return Ok(()) };
        Err(MemberError::Unknown(format!(
            "{}: this is an older copy, such as a backup: it ends in epoch {epoch}, which it has decided \
             alone, and the cluster's file is of epoch {}. See docs/recovery.md",
            self.path(RoleKind::Acceptor).display(),
            self.config.epoch()
        )))
    }

    /// Opens the state machine on disk that belongs to the leader with this journal.
    fn open_machine(
        &self,
        machine: &OnDisk,
        journal: JournalId,
    ) -> Result<AnyStateMachine, MemberError> {
        let path = self.machine_folder();
        let (real, syncs) = self.environment.real_folder(&path);
        let cannot = |words| {
            io::Error::other(format!(
                "the state machine does not open: {words}. If the disk is full, make room. If the machine's files are \
                 damaged, remove this folder: the member fills it again"
            ))
        };
        let opened = Home::open(&real, journal.0, syncs)
            .and_then(|home| machine.open_at(home).map_err(cannot));
        opened.map_err(|source| MemberError::Folder { path, source })
    }

    /// Returns the folder of a leader's snapshots, and the last of them.
    fn recall_snapshot(
        &self,
        path: &Path,
        machine: &AnyStateMachine,
    ) -> Result<(SnapshotDir, Option<Stored>), StartError> {
        let snapshots = SnapshotDir::new(self.environment, path, &self.cluster, machine)
            .of_program(self.config.settings().program);
        let last = if machine.has_applied().is_some() {
            snapshots.resume(machine)
        } else {
            snapshots.last()
        };
        let last = last.map_err(|(file, error)| self.unusable(path.join(file), error, machine))?;
        let last = match (last, self.config.begins) {
            (None, Some(state)) => self
                .begin(&snapshots, state)
                .map_err(|error| self.unusable(self.base.join(BEGINS), error, machine))?,
            (last, _) => last,
        };
        Ok((snapshots, last))
    }

    /// Says why the snapshot at this path cannot be used.
    fn unusable(
        &self,
        path: PathBuf,
        source: SnapshotError,
        machine: &AnyStateMachine,
    ) -> StartError {
        match source {
            SnapshotError::Outdated(outdated) => StartError::OldMachine(outdated),
            // The file's digest is correct. As with `apply`, the errors of a machine on disk count as local.
            SnapshotError::Machine(error) if OnDisk::of(machine).is_some() => {
                let source = io::Error::other(format!(
                    "{error}. The file {} is sound: keep it. If the disk is full, make room, then start the member \
                     again: nothing is lost",
                    path.display()
                ));
                MemberError::Folder { path: self.machine_folder(), source }.into()
            }
            source => MemberError::Snapshot { path, source }.into(),
        }
    }

    /// The folder with the files of a state machine on disk.
    fn machine_folder(&self) -> PathBuf {
        self.base.join(&self.member.data).join(disk_machine::FOLDER)
    }

    /// Turns the state with which the cluster begins into the leader's first snapshot. Returns `None` if the file with
    /// that state is not on this machine. The leader then fetches the snapshot from another leader.
    fn begin(
        &self,
        snapshots: &SnapshotDir,
        state: StateDigest,
    ) -> Result<Option<Stored>, SnapshotError> {
        let folder = self.environment.look_at_folder(self.base);
        let file = match SnapshotFile::open(folder, BEGINS) {
            Err(SnapshotError::File(error)) if error.kind() == io::ErrorKind::NotFound => {
                let (name, path) = (&self.member.name, self.base.join(BEGINS));
                tracing::warn!(
                    "{name} asks the other leaders for the state that the cluster begins with: if none of them \
                     has it, copy it to {}",
                    path.display()
                );
                return Ok(None);
            }
            file => file?,
        };
        let first = snapshots.first(&file, state)?;
        snapshots.put(&first, None)?;
        Ok(Some(first))
    }

    /// The member's role of this kind, with its index in the cluster.
    pub(crate) fn party(&self, kind: RoleKind) -> Party {
        let given = kind.address(self.member).and_then(|address| address.place());
        kind.party(given.map_or(self.place(kind), usize::from))
    }

    /// The folder with the role's journal.
    pub(crate) fn path(&self, kind: RoleKind) -> PathBuf {
        self.base.join(&self.member.data).join(kind.name())
    }

    fn lock(&self, path: &Path) -> Result<Box<dyn Folder>, MemberError> {
        self.environment.lock_folder(path).map_err(|source| match source.kind() {
            io::ErrorKind::WouldBlock => MemberError::InUse { path: path.to_owned() },
            io::ErrorKind::NotFound => {
                let (path, source) = (path.to_owned(), JournalError::Missing);
                MemberError::Journal { path, source }
            }
            _ => MemberError::Folder { path: path.to_owned(), source },
        })
    }

    fn journal_identity(&self, kind: RoleKind) -> Label {
        let member = format!("{}/{}", self.member.name, kind.name());
        Label { cluster: ClusterIdentity::clone(&self.cluster), member }
    }

    /// The index of the role among all roles of the same kind, in the order of the configuration.
    fn place(&self, kind: RoleKind) -> usize {
        let before = self.config.members.iter().take_while(|other| other.name != self.member.name);
        before.filter(|other| kind.address(other).is_some()).count()
    }
}

/// The maximum size of a frame with a batch that is sent again, in bytes. Stored recordings depend on it.
const RESENT_FRAME: usize = 8 * 1024;

impl ClusterConfig {
    /// The founders of the cluster, in the form that the protocol uses.
    pub(crate) fn roster(&self) -> Result<Members, MembersError> {
        let (leaders, acceptors): (Vec<Party>, Vec<Party>) = self
            .identity()
            .roles()
            .map(|(party, ..)| party)
            .partition(|it| matches!(it, Party::Leader(_)));
        let ids = |parties: Vec<Party>| parties.into_iter().filter_map(Party::id).collect();
        Members::new(ids(leaders), ids(acceptors), self.founders().quorums.clone())
    }

    /// The member's role of this kind, in the form that the protocol uses. The role applies commands to the state
    /// machine `machine`.
    pub(crate) fn role(
        &self,
        party: Party,
        disk: DiskId,
        machine: AnyStateMachine,
    ) -> Result<Role, MembersError> {
        let members = self.roster()?;
        let asks = AcceptorSet::all(MAX_ACCEPTORS);
        // A batch is a message with the decrees of several instances. A batch may take several datagrams at first,
        // which share a system call. If it must be sent again, each batch fits into one datagram.
        let block = self.path().saturating_mul(WIDE_DATAGRAMS).min(MAX_COMMAND);
        let run = self.path().min(RESENT_FRAME).saturating_sub(HEADER);
        let setup = Setup::new(members, Limits { run, ..self.limits.clone() });
        let setup = Arc::new(Setup {
            store: self.store_limit().unwrap_or(u64::MAX),
            block,
            disk,
            may_be_member: |id| Party::of(id) != Party::Client,
            ..setup
        });
        Ok(match party {
            Party::Acceptor(me) => Role::Acceptor(Acceptor { me, setup }),
            Party::Leader(me) => {
                let (start, backlog) = (Start::Follow, Vec::new());
                Role::Leader(Leader { me, start, asks, backlog, machine, setup })
            }
            Party::Client => return Err(MembersError::Nobody("role")),
        })
    }
}

/// The reason why a role cannot be prepared. It tells apart what [`MemberError`] has no variant for.
#[derive(Debug, Error)]
pub enum StartError {
    /// The last snapshot needs a newer state machine than this program has.
    #[error(transparent)]
    OldMachine(Outdated),
    #[error(transparent)]
    Member(#[from] MemberError),
}

impl From<StartError> for MemberError {
    fn from(error: StartError) -> Self {
        match error {
            StartError::OldMachine(outdated) => MemberError::Unknown(outdated.to_string()),
            StartError::Member(error) => error,
        }
    }
}

/// The reason why a member cannot start.
#[derive(Debug, Error)]
pub enum MemberError {
    /// The configuration has no member with this name, or the member cannot use this state machine or its keys.
    /// The text says why.
    #[error("{0}")]
    Unknown(String),
    /// The member's own host name cannot be resolved.
    #[error(
        "{address} is where this member is, and cannot be resolved: {source}; mend the name, or say bind = \
         \"0.0.0.0\" beside it in the file, so that it listens everywhere"
    )]
    Resolve {
        /// The configured address, with the host name that cannot be resolved.
        address: Address,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The member's socket cannot be bound to its address.
    #[error("cannot listen at {address}: {source}; {advice}", advice = where_to_listen(source))]
    Bind {
        /// The address that cannot be bound.
        address: SocketAddr,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The member's own host name resolves to a loopback address, which other machines cannot reach.
    #[error(
        "{address} is {ip} on this machine, where no other machine reaches it: write bind = \"::\" beside \
         it in the file, so that it listens everywhere"
    )]
    Loopback {
        /// The configured address of the member.
        address: Address,
        /// The loopback address to which the host name resolves.
        ip: IpAddr,
    },
    /// The data directory cannot be used.
    #[error("cannot use {path}: {source}{advice}", path = path.display(), advice = advice(source))]
    Folder {
        /// The path of the data directory.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
    /// Another process uses the data directory.
    #[error("{path} is in use: is the member running already?", path = path.display())]
    InUse {
        /// The path of the data directory.
        path: PathBuf,
    },
    /// The journal cannot be used.
    #[error("{path}: {source}", path = path.display())]
    Journal {
        /// The path of the data directory.
        path: PathBuf,
        /// The error from reading the journal.
        source: JournalError,
    },
    /// The member's file about the journals of other members cannot be read.
    #[error("{path}: {source}", path = path.display())]
    Peers {
        /// The path of the data directory.
        path: PathBuf,
        /// The error from reading the file.
        source: PeersError,
    },
    /// A leader's snapshot cannot be used.
    #[error("{path}: {source}{advice}", path = path.display(), advice = snapshot_advice(source))]
    Snapshot {
        /// The path of the snapshot file.
        path: PathBuf,
        /// The error from reading the snapshot.
        source: SnapshotError,
    },
    /// The members in the configuration cannot form a cluster.
    #[error(transparent)]
    Members(#[from] MembersError),
    /// The operating system provides no random numbers.
    #[error("the system gives no random number, by which this start is told from others: {0}")]
    Random(#[source] io::Error),
    /// The operating system cannot start a thread.
    #[error("cannot start a thread: {0}")]
    Thread(#[source] io::Error),
}

impl MemberError {
    /// True if the same start may succeed later without any change to the configuration or the data, for example
    /// because a host name can be resolved again.
    #[doc(alias = "is transient")]
    pub fn may_pass(&self) -> bool {
        match self {
            MemberError::Bind { source, .. } => source.kind() != io::ErrorKind::AddrNotAvailable,
            MemberError::Resolve { .. }
            | MemberError::Folder { .. }
            | MemberError::InUse { .. }
            | MemberError::Random(_)
            | MemberError::Thread(_) => true,
            MemberError::Journal { source, .. } => matches!(source, JournalError::Io { .. }),
            MemberError::Peers { source, .. } => matches!(source, PeersError::Io(_)),
            MemberError::Snapshot { source, .. } => matches!(source, SnapshotError::File(_)),
            MemberError::Unknown(_) | MemberError::Members(_) | MemberError::Loopback { .. } => {
                false
            }
        }
    }
}

/// Advice to an operator about a snapshot that cannot be used, as the end of a sentence. A sound file must stay,
/// because it may be the last copy of the state.
fn snapshot_advice(error: &SnapshotError) -> &'static str {
    const REMOVE: &str = "; remove the file if the disk has damaged it: the leader fetches another from the others, of \
                          which enough must have one";
    match error {
        SnapshotError::File(error) => match advice(error) {
            "" => REMOVE,
            advice => advice,
        },
        SnapshotError::Newer(_) | SnapshotError::Machine(_) | SnapshotError::Undecodable(_) => {
            "; keep the file, and start the program that has written it, or a later one"
        }
        SnapshotError::Foreign(_) => {
            "; see whether the file and the cluster's file belong together"
        }
        _ => REMOVE,
    }
}

/// Advice to an operator if the operating system refuses an address.
fn where_to_listen(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::AddrNotAvailable => {
            "it is no address of this machine: if others reach it there all the same, write bind = \"::\" \
             beside it in the file, else mend the address"
        }
        _ => "is the member running already?",
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;
    use crate::client::Client;
    use crate::machine::Machine;
    use crate::paxos::Outcome;

    /// A name may have an address that this machine does not have, such as an IPv4 address on a machine with only IPv6.
    #[test]
    fn a_member_listens_at_an_address_that_its_machine_has() {
        let [elsewhere, here] = ["192.0.2.1:0", "127.0.0.1:0"].map(|at| at.parse().unwrap());
        let socket = bind_first(elsewhere, &[here], 1200).unwrap();
        assert_eq!(socket.address().ip(), here.ip());
        let taken = bind_first(socket.address(), &[here], 1200).unwrap_err();
        assert!(taken.to_string().contains("is the member running already"), "{taken}");
        assert!(bind_first(elsewhere, &[], 1200).is_err());
    }

    /// Programs written for earlier versions can still start members with methods of the configuration.
    #[test]
    #[allow(deprecated)]
    fn a_member_starts_by_the_calls_of_earlier_versions() {
        let free = [0; 2].map(|_| UdpSocket::bind("127.0.0.1:0").unwrap());
        let mut ports = free.each_ref().map(|it| it.local_addr().unwrap().port()).into_iter();
        drop(free);
        let file = ClusterConfig::sample_at("earlier", 1, || ports.next().unwrap()).unwrap();
        let config: ClusterConfig = file.parse().unwrap();
        let base = std::env::temp_dir().join(format!("synod-earlier-{}", std::process::id()));
        config.create_journals(&base, "n1").unwrap();
        let roles = config.start(&base, "n1", &Machine::Ledger.start()).unwrap();
        assert_eq!(roles.iter().map(|role| role.kind).collect::<Vec<_>>(), ROLE_KINDS);
        let outcome = Client::new(&config).unwrap().propose(b"command", Duration::from_secs(20));
        assert!(matches!(outcome, Ok(Outcome::Done(_))), "{outcome:?}");
        drop(roles);
        std::fs::remove_dir_all(base).unwrap();
    }
}
