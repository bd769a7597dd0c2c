//! Reads the settings of a member, so that each of etcd's options is obeyed, refused or warned of.
//!
//! `given` finds the options among flags and variables, and [`file`](mod@file) in etcd's configuration file. [`table`] has
//! the rule for each, and `folders` looks for data that would not be served.

pub mod file;
mod folders;
mod given;
pub mod go;
pub mod table;

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use clap::{Args, FromArgMatches};
use synod::MemberConfig;

use self::folders::Named;
use self::given::{Given, Origin, Variables};
use self::table::{Entry, Rule};
use crate::Error;
use crate::data_dir::{self, config_of_one, store_with_peers};
use crate::database::restored::Restored;
use crate::options::{Options, Version};
use crate::peers::options::PeerOptions;

const SEVERAL_MEMBERS: &str = "the folder has a cluster of one that was founded without peer URLs, so each member would \
                               serve a store of its own. Take another --data-dir, or leave the option out";

/// The folder of a cluster of one.
pub const DEFAULT_DATA_DIR: &str = "default.synod";

/// The options without which more clients are admitted.
const GUARDS: [&str; 4] = [
    "trusted-ca-file",
    "client-crl-file",
    "client-cert-allowed-hostname",
    "client-cert-allowed-cn",
];

/// Each of these options gives a new member a peer URL. Without any, it takes no port but that for clients.
const OF_PEERS: [&str; 4] =
    ["initial-cluster", "listen-peer-urls", "initial-advertise-peer-urls", "peer-cert-file"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The cluster of one, which has no peer URL.
    Alone,
    /// A member with [peers](crate::peers).
    Peer,
    /// The command `node`.
    Node,
}

#[derive(Debug)]
pub struct Settings {
    pub mode: Mode,
    /// The flags for [`Options`], also those that were given as variables.
    for_clients: Vec<OsString>,
    /// The same for [`PeerOptions`].
    for_peers: Vec<OsString>,
    /// The arguments for synod's own command line: those that are not etcd's, and translations such as `--log`.
    pub others: Vec<OsString>,
    /// The value of `--log-outputs`.
    pub log_outputs: Option<String>,
    warnings: Vec<String>,
    has_extensive_metrics: bool,
    data_dir: Option<Named>,
    wal_dir: Option<Named>,
    name: Option<Given>,
    /// The members that `--initial-cluster` names, with the flag or the variable.
    initial_cluster: Option<(String, BTreeSet<String>)>,
    /// The value of `SYNOD_CONFIG`.
    config: Option<PathBuf>,
}

impl Settings {
    /// Reads the arguments after the command. The error has a line for each option that is refused. Without a `mode`,
    /// there is no command, and the options and their folder decide.
    pub fn read(
        mode: impl Into<Option<Mode>>,
        arguments: Vec<OsString>,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Self, Error> {
        let variables = given::non_empty(variables);
        let (mut options, others) = given::flags(arguments)?;
        let mode = mode.into();
        let mut settings = Settings {
            mode: mode.unwrap_or(Mode::Alone),
            for_clients: Vec::new(),
            for_peers: Vec::new(),
            others,
            log_outputs: None,
            warnings: given::unknown_variables(&variables),
            has_extensive_metrics: false,
            data_dir: None,
            wal_dir: None,
            name: None,
            initial_cluster: None,
            config: variables.get("SYNOD_CONFIG").map(PathBuf::from),
        };
        for variable in given::variables(&variables) {
            match options.iter().find(|earlier| earlier.name() == variable.name()) {
                Some(earlier) if earlier.value == variable.value => {}
                Some(earlier) => {
                    settings.warn(&variable, &format!("{} overrules it", earlier.label()));
                }
                None => options.push(variable),
            }
        }
        options.retain(Given::counts);
        if let Some(place) = options.iter().rposition(|it| it.group.rule == Rule::ConfigFile) {
            let file = options.remove(place);
            options = settings.read_file(&file, &options)?;
        }
        if mode.is_none() {
            options.extend(folder_of_name(&options)?);
        }
        settings.mode = mode.unwrap_or_else(|| mode_for(&options));
        let mut refusals = Vec::new();
        for option in options {
            refusals.extend(settings.apply(option, &variables).err());
        }
        refusals.extend(settings.check_members().err());
        if refusals.is_empty() { Ok(settings) } else { Err(refusals.join("\n").into()) }
    }

    /// Returns the options in etcd's configuration file. As at etcd, flags and variables then do not count, so a member
    /// gets the folder and the peers that etcd had.
    fn read_file(&mut self, file: &Given, others: &[Given]) -> Result<Vec<Given>, String> {
        let contents = read_file(file)?;
        self.warnings.extend(contents.warnings);
        let in_file = |name| contents.options.iter().find(|own| own.name() == name);
        // The operator may rely on an option that the file overrules.
        if let Some(guard) =
            others.iter().find(|it| GUARDS.contains(&it.name()) && in_file(it.name()).is_none())
        {
            return Err(format!(
                "{} would keep out no client, because {} overrules it. Put it into that file",
                guard.label(),
                file.label()
            ));
        }
        if self.mode != Mode::Node {
            let data_dir = others.iter().rfind(|it| it.group.rule == Rule::DataDir);
            let [overruled, named] = [data_dir, in_file("data-dir")]
                .map(|option| option.map_or(DEFAULT_DATA_DIR.as_ref(), |it| Path::new(&it.value)));
            folders::check_overruled(overruled, named, &file.label())?;
        }
        for other in others {
            if in_file(other.name()).is_none_or(|own| own.value != other.value) {
                self.warn(
                    other,
                    &format!(
                        "with {}, etcd's options are read only from that file. Write it there",
                        file.label()
                    ),
                );
            }
        }
        Ok(contents.options)
    }

    fn warn(&mut self, option: &Given, reason: &str) {
        self.warnings.push(format!("{} has no effect: {reason}", option.label()));
    }

    fn apply(&mut self, option: Given, variables: &Variables) -> Result<(), String> {
        let value = option.value.to_string_lossy().into_owned();
        let label = option.label();
        let reason = option.group.reason;
        match option.group.rule {
            Rule::Obey => self.for_clients.push(flag(option.name(), &option.value)),
            Rule::LogLevel => self.set_log_level(&option, &value, variables),
            Rule::LogFormat => self.set_log_format(&option, &value),
            Rule::LogOutputs => self.log_outputs = Some(value),
            Rule::Metrics if value == "basic" || value == "extensive" => {
                self.has_extensive_metrics = value == "extensive";
            }
            Rule::Metrics | Rule::ConfigFile => self.warn(&option, reason),
            Rule::DataDir => {
                match self.mode {
                    Mode::Alone | Mode::Peer => self.pass_on("data-dir", &option.value),
                    Mode::Node => self.warn(&option, reason),
                }
                self.data_dir = Some(Named { label, path: option.value.into() });
            }
            Rule::WalDir => {
                self.warn(&option, reason);
                self.wal_dir = Some(Named { label, path: option.value.into() });
            }
            Rule::Peer | Rule::Name | Rule::InitialCluster | Rule::ClusterState
                if self.mode == Mode::Peer =>
            {
                self.for_peers.push(flag(option.name(), &option.value));
            }
            Rule::Name => self.name = Some(option),
            Rule::InitialCluster => {
                self.warn(&option, reason);
                // A member with several URLs stands there once for each.
                let pairs = value.split([',', ' ', '\n']).filter(|pair| !pair.trim().is_empty());
                let names = pairs.map(|pair| pair.split_once('=').map_or(pair, |(name, _)| name));
                self.initial_cluster = Some((label, names.map(str::to_owned).collect()));
            }
            _ if option.entry.is_met_anyway(&value) => {}
            Rule::Force if self.mode != Mode::Node => self.pass_on(option.name(), &option.value),
            Rule::ClusterState if self.mode == Mode::Alone => {
                return Err(format!("{label} tells of other members: {SEVERAL_MEMBERS}"));
            }
            Rule::Discovery if self.mode == Mode::Node => self.warn(&option, reason),
            Rule::Peer | Rule::ClusterState | Rule::Warn => self.warn(&option, reason),
            Rule::Discovery | Rule::Force | Rule::Refuse => {
                return Err(format!("{label} is refused: {reason}"));
            }
        }
        Ok(())
    }

    /// Refuses to run alone if `--initial-cluster` and `--name` together name several members.
    fn check_members(&mut self) -> Result<(), String> {
        let Some((label, mut names)) = self.initial_cluster.take() else { return Ok(()) };
        names.extend(self.name.iter().map(|name| name.value.to_string_lossy().into_owned()));
        if self.mode == Mode::Alone && names.len() > 1 {
            return Err(format!("{label} names other members: {SEVERAL_MEMBERS}"));
        }
        Ok(())
    }

    fn set_log_level(&mut self, option: &Given, level: &str, variables: &Variables) {
        let is_among = |names: &[&str]| names.iter().any(|name| name.eq_ignore_ascii_case(level));
        let is_level = is_among(&["off", "error", "warn", "info", "debug", "trace"]);
        let is_above_error = is_among(&["dpanic", "panic", "fatal"]);
        if self.has_other("--log") {
            self.warn(option, "--log overrules it");
        } else if !option.is_flag() && variables.contains_key("SYNOD_LOG") {
            self.warn(option, "SYNOD_LOG overrules it");
        } else if is_above_error {
            self.pass_on("log", "error");
        } else if is_level || option.is_flag() {
            self.pass_on("log", level);
        } else {
            self.warn(option, "take error, warn, info or debug");
        }
    }

    fn set_log_format(&mut self, option: &Given, format: &str) {
        if format == "console" {
            self.pass_on("log-format", "text");
        } else if format == "json" || format == "text" || option.is_flag() {
            self.pass_on("log-format", format);
        } else {
            self.warn(option, "take json or console");
        }
    }

    fn has_other(&self, flag: &str) -> bool {
        self.others.iter().any(|other| other.to_string_lossy().split('=').next() == Some(flag))
    }

    /// Adds a flag at the front, because the arguments may end with `--` and a name.
    fn pass_on(&mut self, name: &str, value: impl AsRef<OsStr>) {
        self.others.insert(0, flag(name, value.as_ref()));
    }

    /// Parses the options for clients. The error is clap's if a value is wrong.
    pub fn options(&mut self) -> Result<Options, Error> {
        let mut options: Options = parse(&self.for_clients)?;
        options.limits.has_extensive_metrics =
            // One flag cannot have both an address and the word `extensive`.
            self.has_extensive_metrics || self.has_other("--metrics");
        self.warnings.extend(options.warnings());
        Ok(options)
    }

    pub fn peer_options(&self) -> Result<PeerOptions, Error> {
        parse(&self.for_peers).map(PeerOptions::without_default_list)
    }

    /// Returns the folder of the member with peers that has this name.
    pub fn folder_of_peer(&self, name: &str) -> PathBuf {
        self.data_dir.as_ref().map_or_else(|| default_of_etcd(name.as_ref()), |it| it.path.clone())
    }

    /// Returns the folder of a member with peers, and what etcd's tool has restored there for its first start.
    pub fn check_peer(&mut self, name: &str) -> Result<(PathBuf, Option<Restored>), Error> {
        let folder = self.folder_of_peer(name);
        self.warn_of_other_config(&folder, &store_with_peers(&folder).config_file());
        // Beside a store that has never had the guard, etcd's files may have lain unused for months.
        let is_new = !data_dir::has_store(&folder)
            || (data_dir::is_store_guarded(&folder) && !data_dir::is_imported(&folder));
        let restored = Restored::find(&folder, self.wal_dir.as_ref().map(|it| &*it.path));
        if is_new && restored.is_some() {
            return Ok((folder, restored));
        }
        folders::check_alone(&folder, None, self.wal_dir.as_ref())?;
        Ok((folder, None))
    }

    pub fn add_warnings(&mut self, warnings: Vec<String>) {
        self.warnings.extend(warnings);
    }

    /// Checks the folder of a cluster of one, before it is founded or opened.
    pub fn check_alone(&mut self, folder: &Path) -> Result<(), Error> {
        let default_of_etcd =
            default_of_etcd(self.name.as_ref().map_or("default".as_ref(), |name| &name.value));
        let default_of_etcd = self.data_dir.is_none().then_some(&*default_of_etcd);
        folders::check_alone(folder, default_of_etcd, self.wal_dir.as_ref())?;
        self.warn_of_other_config(folder, &config_of_one(folder));
        Ok(())
    }

    fn warn_of_other_config(&mut self, folder: &Path, own: &Path) {
        let own = own.canonicalize().ok();
        if self
            .config
            .as_ref()
            .is_some_and(|config| own.is_none() || config.canonicalize().ok() != own)
        {
            self.warnings.push(format!(
                "SYNOD_CONFIG has no effect: this is the member in {}. `synod-etcd node NAME` runs a member of the \
                 other cluster",
                folder.display()
            ));
        }
    }

    /// Returns the warnings so far. One of them may say why a start fails.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Checks what depends on the cluster's file, and returns all warnings.
    pub fn check_member(mut self, member: &MemberConfig) -> Result<Vec<String>, Error> {
        if let Some(name) = self.name.take().filter(|name| name.value != *member.name) {
            self.warn(&name, &format!("{}, which is {}", name.group.reason, member.name));
        }
        if self.mode == Mode::Node {
            let named: Vec<&Named> = self.data_dir.iter().chain(&self.wal_dir).collect();
            folders::check_node(member, &named)?;
        }
        if member.leader.is_none() && !self.for_clients.is_empty() {
            self.warnings.push(format!(
                "the options for clients have no effect: {} is only an acceptor, and has no store",
                member.name
            ));
        }
        Ok(self.warnings)
    }
}

/// Returns `--data-dir` with etcd's default, if the options name a member and no folder. Members with different names would
/// otherwise serve each other's store.
fn folder_of_name(options: &[Given]) -> Result<Option<Given>, String> {
    let find = |name| options.iter().find(|option| option.name() == name);
    let Some(name) = find("name").filter(|name| name.value != "default") else { return Ok(None) };
    if find("data-dir").is_some() {
        return Ok(None);
    }
    let folder = default_of_etcd(&name.value);
    if data_dir::has_store(DEFAULT_DATA_DIR.as_ref()) && !data_dir::has_store(&folder) {
        return Err(format!(
            "{DEFAULT_DATA_DIR} has a store, which may be that of another {}. To serve it, add --data-dir \
             {DEFAULT_DATA_DIR}. For a new store, add --data-dir {}",
            name.label(),
            folder.display()
        ));
    }
    let entry = table::entries().find(|(group, _)| group.rule == Rule::DataDir);
    Ok(entry.map(|(group, entry)| Given {
        group,
        entry,
        origin: Origin::Flag,
        value: folder.into(),
    }))
}

/// Decides how a member without a command starts. One that has run goes on as it has begun, until a snapshot is restored
/// into its folder.
fn mode_for(options: &[Given]) -> Mode {
    let value = |name| options.iter().find(|option| option.name() == name).map(|it| &*it.value);
    let is_restored = |folder| Restored::find(folder, value("wal-dir").map(Path::new)).is_some();
    let named = value("data-dir").map(Path::new);
    let without_peers = named.unwrap_or(DEFAULT_DATA_DIR.as_ref());
    if config_of_one(without_peers).exists() && !is_restored(without_peers) {
        return Mode::Alone;
    }
    let default = default_of_etcd(value("name").unwrap_or("default".as_ref()));
    let with_peers = named.unwrap_or(&default);
    let has_peers = OF_PEERS.into_iter().any(|name| value(name).is_some())
        || value("initial-cluster-state").is_some_and(|state| state != "new")
        || data_dir::has_store_with_peers(with_peers)
        || is_restored(with_peers);
    if has_peers { Mode::Peer } else { Mode::Alone }
}

/// Returns the folder that etcd takes for the member with this name.
fn default_of_etcd(name: &OsStr) -> PathBuf {
    let mut folder = name.to_owned();
    folder.push(".etcd");
    folder.into()
}

/// Parses flags. The error is clap's if a value is wrong.
fn parse<T: Args + FromArgMatches>(flags: &[OsString]) -> Result<T, Error> {
    let command = T::augment_args(clap::Command::new("synod-etcd"))
        .no_binary_name(true)
        // The variables are among the flags by now. clap would take an empty one for a value.
        .mut_args(|argument| argument.env(None));
    Ok(T::from_arg_matches(&command.try_get_matches_from(flags)?)?)
}

/// Takes the certificates of peers out of the arguments of a tool, such as `status`, or finds them among the variables
/// or in the configuration file.
/// Returns the other arguments too.
pub fn peer_options_of_tool(
    arguments: Vec<OsString>,
    variables: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<(PeerOptions, Vec<OsString>), Error> {
    let is_wanted = |entry: &Entry| {
        let is_idle = matches!(entry.name, "peer-heartbeat-interval" | "peer-election-timeout");
        entry.name == "config-file"
            || (entry.name.trim_prefix("experimental-").starts_with("peer-") && !is_idle)
    };
    let (mut options, others) = some_options(arguments, variables, is_wanted)?;
    if let Some(file) = options.iter().find(|option| option.group.rule == Rule::ConfigFile) {
        options = read_file(file)?.options;
        options.retain(|option| is_wanted(option.entry) && option.group.rule == Rule::Peer);
    }
    Ok((parse(&flags(&options))?, others))
}

fn read_file(option: &Given) -> Result<file::Contents, String> {
    let path = Path::new(&option.value);
    let mut contents =
        file::read(path).map_err(|why| format!("{} {}: {why}", option.label(), path.display()))?;
    contents.options.retain(Given::counts);
    Ok(contents)
}

fn flags(options: &[Given]) -> Vec<OsString> {
    options.iter().map(|option| flag(option.name(), &option.value)).collect()
}

/// Returns the wanted options among arguments and variables, and the other arguments.
fn some_options(
    arguments: Vec<OsString>,
    variables: impl IntoIterator<Item = (OsString, OsString)>,
    is_wanted: fn(&Entry) -> bool,
) -> Result<(Vec<Given>, Vec<OsString>), String> {
    let (mut options, others) = given::split(arguments, is_wanted)?;
    for variable in given::variables(&given::non_empty(variables)) {
        if is_wanted(variable.entry)
            && options.iter().all(|option| option.name() != variable.name())
        {
            options.push(variable);
        }
    }
    Ok((options, others))
}

/// Returns the version of etcd that a member with these flags and variables would tell its clients. It reads no other option,
/// and no file.
pub fn advertised_version(
    arguments: Vec<OsString>,
    variables: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Version, Error> {
    let (options, _) =
        some_options(arguments, variables, |entry| entry.name == "advertise-version")?;
    Ok(parse::<Options>(&flags(&options))?.limits.advertise_version)
}

/// Returns the arguments that are no options of etcd.
pub fn without_flags_of_etcd(arguments: Vec<OsString>) -> Result<Vec<OsString>, String> {
    given::split(arguments, |_| true).map(|(_, others)| others)
}

/// Returns `--name=value`, in which the value may begin with a dash.
fn flag(name: &str, value: &OsStr) -> OsString {
    let mut flag = OsString::from(format!("--{name}="));
    flag.push(value);
    flag
}
