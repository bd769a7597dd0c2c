//! The configuration file of a cluster, `cluster.toml`. All members and clients read the same configuration file.

mod check;
pub mod key_file;
pub mod key_watch;
pub mod later;
pub mod own_port;
pub mod pem;
pub mod resolver;
pub mod sample;
pub mod secret_key;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::ops::{Range, RangeInclusive};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use synod_machine::Machine;
use synod_paxos::limits::{MAX_DATAGRAM, MAX_REPLY};
use synod_paxos::{Limits, MAX_ACCEPTORS, Quorums, Timing};
use thiserror::Error;
use toml::Spanned;

use self::key_watch::KeySource;
use crate::advice::{either, listen_everywhere};
use crate::membership::identity::{
    ClusterId, ClusterIdError, ClusterIdentity, Founder, StateDigest,
};
use crate::membership::party::{Party, ROLE_KINDS, RoleKind};
use crate::net::quic::USUAL_PACKET;
use crate::net::udp::{loopback_path, reaches};
use crate::wire::keys::Access;

/// The configuration of a cluster, as read from its file and checked.
///
/// All members and clients need the same file. `docs/reference.md` lists its settings.
///
/// # Example
///
/// ```
/// use synod::ClusterConfig;
///
/// // Each call draws a new id, so write this text to a file once, and give that file to all.
/// let text = ClusterConfig::sample("shop", 3, 7101)?;
/// let config: ClusterConfig = text.parse()?;
/// let names: Vec<&str> = config.members.iter().map(|member| &*member.name).collect();
/// assert_eq!(names, ["n1", "n2", "n3"]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterConfig {
    /// The id of the cluster: `synod init` draws it at random.
    pub id: ClusterId,
    /// The name of the cluster, for display.
    pub cluster: String,
    /// The replicated state machine, unless an embedding program provides its own.
    pub machine: Machine,
    /// The members of the cluster. The order of the members in the file determines the indexes of leaders and
    /// acceptors. Once the members have changed, give a member other addresses with
    /// [`with_member`](ClusterConfig::with_member), which keeps the places of its roles.
    pub members: Vec<MemberConfig>,
    /// The number of acceptors that form a quorum in each phase.
    pub quorums: Quorums,
    /// The durations of the protocol's timers.
    pub timing: Timing,
    /// The limits on sizes and counts.
    pub limits: Limits,
    /// The maximum size of a datagram in bytes; `None` for the default of the network path.
    pub datagram: Option<usize>,
    /// The digest of the state with which the cluster begins; `None` if the cluster begins empty. The initial state is
    /// in the file `begins.snapshot` beside the configuration file.
    pub begins: Option<StateDigest>,
    pub(crate) settings: Settings,
}

/// The settings of a cluster that programs reach only through methods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    pub store: Option<u64>,
    pub keys: KeySource,
    /// The epoch whose members the configuration lists.
    pub epoch: u32,
    /// `None` if the configuration lists the founders themselves.
    pub founders: Option<Arc<Founders>>,
    /// The name of the program, for its backups, if it has synod's command line.
    pub program: Option<Arc<String>>,
    /// The addresses that the configuration had for a member, before [`ClusterConfig::with_member`] gave it others.
    pub displaced: Vec<Address>,
    /// Clients with this configuration use the socket of this member, which runs in their process.
    pub own_port: Option<own_port::OwnPort>,
}

/// The members and the quorums of epoch 0.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Founders {
    pub members: Vec<Founder>,
    pub quorums: Quorums,
}

/// A host and a port, such as `node1.example.org:7101`, `127.0.0.1:7101` or `[::1]:7101`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    host: String,
    port: u16,
}

/// The name of the file that contains the initial state of a cluster.
pub const BEGINS: &str = "begins.snapshot";

/// The configuration of one member: a process with a leader, an acceptor or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberConfig {
    /// The name of the member.
    pub name: String,
    /// The folder with the member's journals. A relative path starts at the folder of the configuration file.
    pub data: PathBuf,
    /// The address of the member's leader, if it has one.
    pub leader: Option<Address>,
    /// The address of the member's acceptor, if it has one. It may be that of the leader.
    /// The leader then gets its messages a little later, and none once the acceptor has failed.
    pub acceptor: Option<Address>,
    /// The IP address on which the member listens; `None` to listen on the addresses of its roles. With or without this
    /// setting, the member listens on the ports of its roles.
    pub bind: Option<IpAddr>,
    /// The port on which a member with one address listens, if the network maps the port of its roles to another one.
    pub(crate) bind_port: Option<u16>,
    /// The indexes of the leader and the acceptor; `None` for the position in the configuration.
    pub(crate) places: [Option<u16>; 2],
    /// True if the member was told to run at its addresses, whatever any epoch says.
    pub(crate) is_given: bool,
}

impl MemberConfig {
    pub(crate) fn place(&self, kind: RoleKind) -> Option<u16> {
        let [leader, acceptor] = self.places;
        if kind == RoleKind::Leader { leader } else { acceptor }
    }

    /// The addresses of the member's roles.
    pub fn addresses(&self) -> impl Iterator<Item = &Address> {
        [&self.leader, &self.acceptor].into_iter().flatten()
    }
}

impl ClusterConfig {
    /// Reads a configuration from the bytes of its file, which may be in UTF-8, or in UTF-16 with a byte-order mark.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ConfigError> {
        decode(bytes)?.parse()
    }

    /// The identity of the cluster, which contains all settings that affect safety or the results of commands. The
    /// identity must be the same at every member, and must never change. Each journal contains a copy of the identity,
    /// and each datagram contains the digest of the identity.
    pub fn identity(&self) -> ClusterIdentity {
        let ClusterConfig { id, cluster, machine, limits, .. } = self;
        let Founders { members, quorums } = &*self.founders();
        let acceptors = members.iter().filter(|member| member.acceptor).count();
        ClusterIdentity {
            id: *id,
            name: cluster.clone(),
            machine: machine.to_string(),
            lease: limits.lease,
            reply_bytes: limits.reply_bytes,
            quorums: quorums.sizes(acceptors),
            members: members.clone(),
            begins: self.begins,
        }
    }

    /// The [size of the state machine](crate::StateMachine::footprint) at which a primary refuses commands that may
    /// make it larger, in bytes. Without this setting, each member derives a limit from the memory that it may use.
    pub fn store_limit(&self) -> Option<u64> {
        self.settings.store
    }

    /// Sets the [limit of the store](ClusterConfig::store_limit).
    pub fn set_store_limit(&mut self, bytes: u64) {
        self.settings.store = Some(bytes);
    }

    /// Gives a role of a member another address. Returns false if there is no such role.
    ///
    /// This configuration then takes the member's addresses, whatever the cluster has decided. To move a member for all
    /// others too, make a [`Change`](crate::Change).
    pub fn set_address(&mut self, member: &str, kind: RoleKind, address: Address) -> bool {
        let Some(member) = self.members.iter_mut().find(|it| it.name == member) else {
            return false;
        };
        let role = if kind == RoleKind::Leader { &mut member.leader } else { &mut member.acceptor };
        let Some(old) = role else { return false };
        *old = address;
        member.is_given = true;
        true
    }

    fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.members.iter().flat_map(MemberConfig::addresses)
    }

    /// Returns the limit for the size of a datagram, in bytes. QUIC begins with 1,200 whatever the limit is, and finds
    /// out how much more each path carries.
    #[doc(hidden)]
    pub fn max_packet(&self) -> usize {
        self.known_path().unwrap_or(USUAL_PACKET)
    }

    /// Returns the size of a datagram, if the file names one or all members are on this machine.
    pub(crate) fn known_path(&self) -> Option<usize> {
        self.datagram.or_else(|| self.addresses().all(Address::is_loopback).then(loopback_path))
    }
}

/// The least `datagram` that a file may have. Files of 0.1.4 may have less than QUIC needs.
const MIN_DATAGRAM: usize = 512;

/// The maximum size of a configuration file: 1 MiB.
pub const MAX_FILE: usize = 1 << 20;

pub const MAX_MEMBERS: usize = 128;

/// The largest value of a limit that counts instances or commands.
const MAX_COUNT: u64 = 1 << 20;

/// An error in a configuration.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{}{what}", if *.line == 0 { String::new() } else { format!("line {}: ", .line) })]
pub struct ConfigError {
    /// The line with the error, counted from 1; 0 if the configuration was made in code.
    pub line: usize,
    /// A text that says what is wrong and how to correct the file.
    pub what: String,
}

impl ConfigError {
    /// Creates the error of a configuration that has no file.
    pub(crate) fn in_code(what: impl Into<String>) -> Self {
        ConfigError { line: 0, what: what.into() }
    }
}

/// The configuration file after parsing, before its values are checked.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    cluster: Spanned<String>,
    id: Option<Spanned<String>>,
    #[serde(default)]
    machine: Machine,
    begins: Option<Spanned<String>>,
    key: Option<Spanned<String>>,
    key_file: Option<PathBuf>,
    #[serde(default)]
    epoch: u32,
    founders: Option<Spanned<WrittenFounders>>,
    #[serde(default)]
    member: Vec<Spanned<WrittenMember>>,
    quorums: Option<Spanned<Sizes>>,
    #[serde(default)]
    timing: Option<Spanned<Millis>>,
    #[serde(default)]
    limits: WrittenLimits,
    #[serde(default)]
    network: WrittenNetwork,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenMember {
    name: Spanned<String>,
    data: Spanned<PathBuf>,
    leader: Option<Spanned<String>>,
    acceptor: Option<Spanned<String>>,
    bind: Option<Spanned<String>>,
    leader_place: Option<u8>,
    acceptor_place: Option<u8>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenFounders {
    members: Vec<String>,
    quorums: Option<Sizes>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenNetwork {
    datagram: Option<Spanned<usize>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Sizes {
    phase1: usize,
    phase2: usize,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Millis {
    heartbeat: u64,
    election: u64,
    resend: u64,
    retry: u64,
}

impl Default for Millis {
    fn default() -> Self {
        Millis { heartbeat: 30, election: 120, resend: 20, retry: 50 }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct WrittenLimits {
    window: Spanned<u64>,
    waiting: Spanned<usize>,
    client_window: Spanned<u64>,
    lease: Spanned<u64>,
    reply_bytes: Spanned<u64>,
    snapshot: Spanned<u64>,
    store: Option<Spanned<u64>>,
}

impl Default for WrittenLimits {
    fn default() -> Self {
        let limits = Limits::default();
        let Limits { window, waiting, client_window, lease, reply_bytes, snapshot, .. } = limits;
        WrittenLimits {
            window: Spanned::new(0..0, window),
            waiting: Spanned::new(0..0, waiting),
            client_window: Spanned::new(0..0, client_window),
            lease: Spanned::new(0..0, lease),
            reply_bytes: Spanned::new(0..0, reply_bytes),
            snapshot: Spanned::new(0..0, snapshot),
            store: None,
        }
    }
}

/// The text of the configuration file, used to find the line of an error.
pub(super) struct File<'t>(pub(super) &'t str);

impl File<'_> {
    pub(super) fn error<T>(
        &self,
        span: Range<usize>,
        what: impl Into<String>,
    ) -> Result<T, ConfigError> {
        let before = self.0.get(..span.start).unwrap_or(self.0);
        Err(ConfigError { line: before.matches('\n').count() + 1, what: what.into() })
    }
}

/// Returns an error if the file is too large.
fn check_size(bytes: usize) -> Result<(), ConfigError> {
    let what = || format!("a file may have up to {MAX_FILE} bytes, and this has more");
    if bytes > MAX_FILE { File("").error(0..0, what()) } else { Ok(()) }
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, ConfigError> {
    check_size(bytes.len())?;
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // UTF-16 without a byte-order mark has a zero in each Latin letter.
    match text
        .find(|letter| letter == '\0' || (is_malformed && letter == char::REPLACEMENT_CHARACTER))
    {
        Some(at) => {
            File(&text).error(at..at, "this is not UTF-8: save the file in the encoding UTF-8")
        }
        None => Ok(text),
    }
}

impl FromStr for ClusterConfig {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        check_size(text.len())?;
        let file = File(text);
        let written: Written = match toml::from_str(text) {
            Ok(written) => written,
            Err(error) => return file.error(error.span().unwrap_or(0..0), error.message()),
        };
        let cluster = file.name(&written.cluster, "a cluster")?;
        let id = file.id(written.id.as_ref(), written.cluster.span())?;
        let members = file.members(&written.member)?;
        let quorums = file.quorums(written.quorums.as_ref(), &members)?;
        let timing = file.timing(written.timing)?;
        let limits = file.limits(&written.limits)?;
        let datagram = written.network.datagram.as_ref();
        let datagram =
            datagram.map(|bytes| file.within(bytes, MIN_DATAGRAM..=MAX_DATAGRAM)).transpose()?;
        let begins = written.begins.as_ref().map(|begins| file.begins(begins)).transpose()?;
        let machine = written.machine;
        let mut config = ClusterConfig {
            id,
            cluster,
            machine,
            members,
            quorums,
            timing,
            limits,
            datagram,
            begins,
            settings: Settings::default(),
        };
        if let Some(store) = &written.limits.store {
            config.set_store_limit(file.within(store, 1..=u64::MAX)?);
        }
        config.settings.keys.written =
            written.key.map(|secret| file.key(&secret, Access::Member)).transpose()?;
        config.settings.keys.named = written.key_file.map(Arc::from);
        file.founders(&mut config, written.founders.as_ref(), written.epoch)?;
        Ok(config)
    }
}

impl File<'_> {
    fn id(
        &self,
        id: Option<&Spanned<String>>,
        cluster: Range<usize>,
    ) -> Result<ClusterId, ConfigError> {
        let Some(id) = id else {
            let id = ClusterId::draw()
                .map_or_else(|_| "32 hexadecimal digits".to_owned(), |id| id.to_string());
            let what = format!(
                "the cluster has no id, by which it is told apart from others: add this line to the \
                 file, the same for every member and client: id = \"{id}\""
            );
            return self.error(cluster, what);
        };
        id.get_ref()
            .parse()
            .or_else(|error: ClusterIdError| self.error(id.span(), error.to_string()))
    }

    fn founders(
        &self,
        config: &mut ClusterConfig,
        written: Option<&Spanned<WrittenFounders>>,
        epoch: u32,
    ) -> Result<(), ConfigError> {
        let advice = either(
            "take the file that `synod member list --file` prints",
            "take the text of `ClusterConfig::to_toml`",
        );
        let Some(written) = written else {
            let is_later = epoch > 0 || config.members.iter().any(|it| it.places != [None; 2]);
            return if is_later {
                self.error(0..0, format!("[founders] is missing: {advice}"))
            } else {
                Ok(())
            };
        };
        let WrittenFounders { members, quorums } = written.get_ref();
        let members: Option<Vec<Founder>> = members
            .iter()
            .map(|it| Founder::parse(it).filter(|it| check_name(&it.name, "").is_ok()))
            .collect();
        let places: BTreeMap<_, _> = config.parties().collect();
        let Some(members) = members
            .filter(|it| it.len() <= MAX_MEMBERS && places.len() == config.parties().count())
        else {
            return self
                .error(written.span(), format!("the founders or the places are wrong: {advice}"));
        };
        let quorums = quorums.as_ref().map_or(Quorums::Majority, |&Sizes { phase1, phase2 }| {
            Quorums::Sizes { phase1, phase2 }
        });
        config.settings.founders = Some(Arc::new(Founders { members, quorums }));
        config.settings.epoch = epoch;
        Ok(())
    }

    fn begins(&self, digest: &Spanned<String>) -> Result<StateDigest, ConfigError> {
        let parsed = digest.get_ref().parse();
        parsed.or_else(|_| self.error(digest.span(), "a state's digest has 32 hexadecimal digits"))
    }

    fn name(&self, name: &Spanned<String>, whose: &str) -> Result<String, ConfigError> {
        let text = name.get_ref();
        let checked = check_name(text, whose);
        checked.map(|()| text.clone()).or_else(|what| self.error(name.span(), what))
    }

    fn quorums(
        &self,
        written: Option<&Spanned<Sizes>>,
        members: &[MemberConfig],
    ) -> Result<Quorums, ConfigError> {
        let acceptors = members.iter().filter(|member| member.acceptor.is_some()).count();
        let (quorums, span) = match written {
            None => (Quorums::Majority, self.0.len()..self.0.len()),
            Some(sizes) => {
                let Sizes { phase1, phase2 } = *sizes.get_ref();
                (Quorums::Sizes { phase1, phase2 }, sizes.span())
            }
        };
        match quorums.check(acceptors) {
            Ok(()) => Ok(quorums),
            Err(error) => self.error(span, error.to_string()),
        }
    }

    fn timing(&self, written: Option<Spanned<Millis>>) -> Result<Timing, ConfigError> {
        let span = written.as_ref().map_or(0..0, Spanned::span);
        let millis = written.map(Spanned::into_inner).unwrap_or_default();
        let Millis { heartbeat, election, resend, retry } = millis;
        for (name, value) in
            [("heartbeat", heartbeat), ("election", election), ("resend", resend), ("retry", retry)]
        {
            if !(1..=3_600_000).contains(&value) {
                let what = format!("{name} = {value}: take 1 to 3600000 milliseconds");
                return self.error(span, what);
            }
        }
        if election < 2 * heartbeat {
            let what = format!(
                "with election = {election} and heartbeat = {heartbeat}, one late heartbeat ends a \
                 primary's time: take an election of at least {}",
                2 * heartbeat
            );
            return self.error(span, what);
        }
        let range =
            |from: u64, to: u64| Some(Duration::from_millis(from)..Duration::from_millis(to));
        Ok(Timing {
            election: range(election, election + election.div_ceil(2)),
            heartbeat: range(heartbeat, heartbeat + heartbeat.div_ceil(4)),
            propose: range(0, 0),
            resend: range(resend, resend + resend.div_ceil(4)),
            retry: range(retry, retry + retry.div_ceil(5)),
            ..Timing::NEVER
        })
    }

    fn limits(&self, written: &WrittenLimits) -> Result<Limits, ConfigError> {
        let (least, most) = (MAX_REPLY as u64, (MAX_REPLY as u64) << 20);
        let limits = Limits {
            window: self.within(&written.window, 1..=MAX_COUNT)?,
            waiting: self.within(&written.waiting, 1..=MAX_COUNT as usize)?,
            client_window: self.within(&written.client_window, 1..=MAX_COUNT)?,
            lease: self.within(&written.lease, 1..=MAX_COUNT)?,
            // The upper limit is enough for a reply of the maximum size at each instance of the longest lease.
            reply_bytes: self.within(&written.reply_bytes, least..=most)?,
            snapshot: self.within(&written.snapshot, 1..=1 << 40)?,
            ..Limits::default()
        };
        let lease = limits.lease;
        for (name, other) in [("window", limits.window), ("client_window", limits.client_window)] {
            if lease < other {
                let what = format!(
                    "with lease = {lease} and {name} = {other}, a client may be forgotten while it \
                     waits: take a lease of at least {other}, or a {name} of at most {lease}"
                );
                return self.error(written.lease.span(), what);
            }
        }
        Ok(limits)
    }

    fn within<N: Copy + PartialOrd + fmt::Display>(
        &self,
        written: &Spanned<N>,
        bounds: RangeInclusive<N>,
    ) -> Result<N, ConfigError> {
        let (value, least, most) = (*written.get_ref(), bounds.start(), bounds.end());
        let what = || format!("{value}: take {least} to {most}");
        if bounds.contains(&value) { Ok(value) } else { self.error(written.span(), what()) }
    }
}

impl File<'_> {
    fn members(
        &self,
        written: &[Spanned<WrittenMember>],
    ) -> Result<Vec<MemberConfig>, ConfigError> {
        let mut members = Vec::new();
        let (mut names, mut folders) = (BTreeMap::new(), BTreeMap::new());
        let mut addresses = BTreeMap::new();
        for member in written {
            let WrittenMember { name, data, leader, acceptor, bind, leader_place, acceptor_place } =
                member.get_ref();
            let name_ = self.name(name, "a member")?;
            self.once(&mut names, name_.clone(), name.span(), "a name")?;
            self.once(&mut folders, data.get_ref().clone(), data.span(), "a data directory")?;
            let mut own = None;
            let mut address = |at: &Option<Spanned<String>>| {
                let Some(at) = at else { return Ok(None) };
                let address = self.address(at)?;
                // The two roles of a member may share a port.
                if own.replace(address.clone()).as_ref() != Some(&address) {
                    self.once(&mut addresses, address.clone(), at.span(), "an address")?;
                }
                Ok(Some(address))
            };
            let (leader, acceptor) = (address(leader)?, address(acceptor)?);
            if leader.is_none() && acceptor.is_none() {
                let what = format!(
                    "member '{name_}' has no role: say where it is a leader or an acceptor, as in \
                     acceptor = \"127.0.0.1:7201\""
                );
                return self.error(name.span(), what);
            }
            members.push(MemberConfig {
                name: name_,
                data: data.get_ref().clone(),
                leader,
                acceptor,
                bind: bind.as_ref().map(|bind| self.bind(bind)).transpose()?,
                bind_port: None,
                places: [leader_place, acceptor_place].map(|it| it.map(u16::from)),
                is_given: false,
            });
        }
        for (member, written) in members.iter().zip(written) {
            if let Some(what) = unconnected(member, &members) {
                return self.error(written.get_ref().name.span(), what);
            }
        }
        self.count(members)
    }

    fn count(&self, members: Vec<MemberConfig>) -> Result<Vec<MemberConfig>, ConfigError> {
        if members.len() > MAX_MEMBERS {
            let what = format!("{} members are too many: take up to {MAX_MEMBERS}", members.len());
            return self.error(self.0.len()..self.0.len(), what);
        }
        let leaders = members.iter().filter(|member| member.leader.is_some()).count();
        let acceptors = members.iter().filter(|member| member.acceptor.is_some()).count();
        if acceptors > MAX_ACCEPTORS {
            let what = format!("{acceptors} acceptors are too many: take up to {MAX_ACCEPTORS}");
            return self.error(self.0.len()..self.0.len(), what);
        }
        for (role, count) in [("leader", leaders), ("acceptor", acceptors)] {
            if count == 0 {
                let what = format!(
                    "no member is {role}: give at least one an address, as in {role} = \
                     \"127.0.0.1:7101\""
                );
                return self.error(self.0.len()..self.0.len(), what);
            }
        }
        Ok(members)
    }

    /// Returns an error if another member already has the same value.
    fn once<K: Ord + fmt::Debug>(
        &self,
        seen: &mut BTreeMap<K, usize>,
        key: K,
        span: Range<usize>,
        what: &str,
    ) -> Result<(), ConfigError> {
        let shown = format!("{key:?}");
        let shown = self.0.get(span.clone()).unwrap_or(&shown).to_owned();
        let line = self.0.get(..span.start).unwrap_or_default().matches('\n').count() + 1;
        match seen.insert(key, line) {
            None => Ok(()),
            Some(first) => self.error(
                span,
                format!("{shown} stands in line {first} already: give each {what} of its own"),
            ),
        }
    }

    fn address(&self, written: &Spanned<String>) -> Result<Address, ConfigError> {
        parse_address(written.get_ref()).or_else(|what| self.error(written.span(), what))
    }

    fn bind(&self, written: &Spanned<String>) -> Result<IpAddr, ConfigError> {
        let text = written.get_ref();
        text.parse().or_else(|_| {
            let what = format!(
                "'{}' is no address to listen at: say one of this machine without a port, \"0.0.0.0\" for \
                 all of IPv4, or \"::\" for all",
                text.escape_default()
            );
            self.error(written.span(), what)
        })
    }
}

/// Reads an address at which other machines may be able to reach a member.
pub(crate) fn parse_address(text: &str) -> Result<Address, String> {
    let Ok(address) = text.parse() else {
        return Err(format!(
            "'{}' is no address: say host:port, as in 127.0.0.1:7101, [::1]:7101 or node1.example.org:7101",
            text.escape_default()
        ));
    };
    unreachable(&address).map_or(Ok(address), Err)
}

/// Checks the name of a cluster or a member. Names appear in paths, logs and commands, so few characters are allowed.
pub fn check_name(name: &str, whose: &str) -> Result<(), String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    // The command line would parse a name with a leading dash as an option.
    if (1..=32).contains(&name.len()) && name.chars().all(plain) && !name.starts_with('-') {
        return Ok(());
    }
    Err(format!(
        "'{}' cannot be the name of {whose}: take up to 32 letters, digits, '_' and, but \
         at the start, '-'",
        name.escape_debug()
    ))
}

impl Address {
    /// Resolves the host name. Returns the addresses in the order of the operating system, which puts addresses that
    /// this machine cannot reach last (RFC 6724). The lookup blocks until the system's resolver answers.
    pub fn look_up(&self) -> io::Result<Vec<SocketAddr>> {
        Ok((self.host(), self.port).to_socket_addrs()?.collect())
    }

    /// Resolves the host name, and returns its first address.
    pub fn resolve(&self) -> io::Result<SocketAddr> {
        let nowhere = || io::Error::other("it has no address");
        self.look_up()?.first().copied().ok_or_else(nowhere)
    }

    /// The host as an IP address. Returns `None` if the host is a name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.host().parse().ok()
    }

    /// The host: a name, or an IP address without brackets.
    pub fn host(&self) -> &str {
        self.host.trim_matches(['[', ']'])
    }

    /// The port number.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// True for `localhost` and for loopback addresses, which other machines cannot reach.
    pub fn is_loopback(&self) -> bool {
        self.ip().map_or(self.host == "localhost", |ip| ip.is_loopback())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

impl FromStr for Address {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (host, port) = text.rsplit_once(':').ok_or(())?;
        let port = port.parse().ok().filter(|port| *port > 0).ok_or(())?;
        let bracketed = host.strip_circumfix('[', ']');
        let is_address = bracketed.is_some_and(|host| host.parse::<Ipv6Addr>().is_ok());
        let in_name = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
        let is_name = !host.is_empty() && host.chars().all(in_name);
        (is_address || is_name).then(|| Address { host: host.to_owned(), port }).ok_or(())
    }
}

/// Explains why other machines cannot reach this address. Returns `None` if other machines may be able to reach the
/// address.
fn unreachable(address: &Address) -> Option<String> {
    let is_numbers = address.host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    if is_numbers && address.host.split('.').any(|part| part.len() > 1 && part.starts_with('0')) {
        return Some(format!(
            "{address} has leading zeros, which many systems read as octal: leave them out"
        ));
    }
    let ip = address.ip()?;
    let is_broadcast = ip == IpAddr::V4(Ipv4Addr::BROADCAST);
    if ip.is_unspecified() {
        return Some(format!(
            "{address} says where to listen, and not where others reach it: write the address that they \
             reach, and beside it bind = \"{ip}\""
        ));
    }
    if matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local()) {
        return Some(format!(
            "{address} is another machine on each link: write an address that is the same for all"
        ));
    }
    (ip.is_multicast() || is_broadcast)
        .then(|| format!("{address} is not the address of one machine"))
}

/// Explains why these members cannot reach each other. Returns `None` if the IP addresses of the members show no
/// problem.
fn unconnected(member: &MemberConfig, others: &[MemberConfig]) -> Option<String> {
    let ips =
        |member: &MemberConfig| member.addresses().filter_map(Address::ip).collect::<Vec<_>>();
    let name = &member.name;
    for own in ips(member) {
        let socket = member.bind.unwrap_or(own);
        if !reaches(socket, own) {
            return Some(format!(
                "{name} listens at {socket}, and is not reached at {own} there: take a bind of the same \
                 kind, such as \"{}\"",
                if own.is_ipv6() { "::" } else { "0.0.0.0" }
            ));
        }
        for other in others {
            let alone = |ip: IpAddr| own.is_loopback() && !ip.is_loopback();
            let cannot = |ip: &IpAddr| !reaches(socket, *ip) || alone(*ip);
            let Some(ip) = ips(other).into_iter().find(cannot) else { continue };
            let to = &other.name;
            return Some(match alone(ip) && socket.is_ipv6() == ip.is_ipv6() {
                true => format!(
                    "{name} is at {own}, where only its machine reaches it, and {to} is at {ip}: give \
                     {name} the address that {to} reaches"
                ),
                false => format!(
                    "a socket at {socket} ({name}) does not reach {ip} ({to}), which is of the other \
                     version of IP: at {name}, {}",
                    listen_everywhere()
                ),
            });
        }
    }
    None
}

impl RoleKind {
    /// The address of a member's role; `None` if the member does not have this role.
    pub fn address(self, member: &MemberConfig) -> Option<&Address> {
        match self {
            RoleKind::Leader => member.leader.as_ref(),
            RoleKind::Acceptor => member.acceptor.as_ref(),
        }
    }
}

impl ClusterConfig {
    /// All roles of all members with their addresses, leaders first.
    pub fn parties(&self) -> impl Iterator<Item = (Party, &Address)> {
        ROLE_KINDS.into_iter().flat_map(|kind| {
            let there =
                self.members.iter().filter_map(move |it| Some((it.place(kind), kind.address(it)?)));
            there.enumerate().map(move |(index, (place, address))| {
                (kind.party(place.map_or(index, usize::from)), address)
            })
        })
    }
}
