//! Describes a cluster in code, and starts a member of it by one call.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use synod_paxos::AnyStateMachine;

use super::start::{Origin, Start};
use super::{Conditions, Member, MemberError, invalid};
use crate::client::introduction::{self, Introduced};
use crate::client::status_client::StatusError;
use crate::config::key_watch::{GivenCertificates, KeySource};
use crate::config::secret_key::SecretKey;
use crate::config::{Address, ClusterConfig, ConfigError, MemberConfig, check_name, parse_address};
use crate::env::task::Task;
use crate::membership::identity::ClusterId;
use crate::wire::certificates::Certificates;
use crate::wire::introduction::Asker;

type Adjust = dyn Fn(&mut ClusterConfig) + Send + Sync;

/// A cluster as a program knows it: a name, keys, and where its members are. [`ClusterConfig::builder`] makes one.
///
/// A program passes the same values at each start. [`start`](Self::start) finds out whether the member restarts, founds the
/// cluster with others, or joins it.
///
/// ```no_run
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// use synod::{AnyStateMachine, ClusterConfig, KvStore};
///
/// let member = ClusterConfig::builder("shop")
///     .key(std::env::var("SHOP_KEY")?.parse()?)
///     .founder("n1", "10.0.0.1:7101")
///     .founder("n2", "10.0.0.2:7101")
///     .founder("n3", "10.0.0.3:7101")
///     .start("n1", "10.0.0.1:7101", "/var/lib/shop", AnyStateMachine::new(KvStore::default()))
///     .await?;
/// member.ready().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct ClusterBuilder {
    name: String,
    /// The names and the addresses, as they were given.
    founders: Vec<(String, String)>,
    contacts: Vec<String>,
    keys: KeySource,
    adjust: Option<Arc<Adjust>>,
    pub(super) conditions: Conditions,
}

impl ClusterConfig {
    /// Begins to describe the cluster with this name.
    pub fn builder(name: &str) -> ClusterBuilder {
        ClusterBuilder {
            name: name.to_owned(),
            founders: Vec::new(),
            contacts: Vec::new(),
            keys: KeySource::default(),
            adjust: None,
            conditions: Conditions::default(),
        }
    }
}

impl ClusterBuilder {
    /// Names a member that the cluster begins with, at a `host:port` for UDP. All founders need the same list, in any order.
    pub fn founder(mut self, name: &str, address: &str) -> Self {
        self.founders.push((name.to_owned(), address.to_owned()));
        self
    }

    /// Names the address of any running member. That is enough to join, or to [`ask`](Self::ask).
    pub fn contact(mut self, address: &str) -> Self {
        self.contacts.push(address.to_owned());
        self
    }

    /// Admits the holders of this key. The key is written to no file, and is in no text of a configuration.
    pub fn key(self, key: SecretKey) -> Self {
        ClusterBuilder { keys: KeySource { secret: Some(key.0), ..KeySource::default() }, ..self }
    }

    /// Takes the keys from this file instead: see [`ClusterConfig::set_key_file`].
    pub fn key_file(self, path: impl AsRef<Path>) -> Self {
        let given = Some(path.as_ref().into());
        ClusterBuilder { keys: KeySource { given, ..KeySource::default() }, ..self }
    }

    /// Takes certificates instead of keys, such as [`PemCertificates`](crate::PemCertificates).
    pub fn certificates(self, certificates: Arc<dyn Certificates>) -> Self {
        let certificates = Some(GivenCertificates(certificates));
        ClusterBuilder { keys: KeySource { certificates, ..KeySource::default() }, ..self }
    }

    /// Changes each configuration before it is checked and used, such as its `timing`, its `limits`, or where a member
    /// listens. By default, a primary is replaced after a second.
    pub fn adjust(self, change: impl Fn(&mut ClusterConfig) + Send + Sync + 'static) -> Self {
        ClusterBuilder { adjust: Some(Arc::new(change)), ..self }
    }

    /// Sets the options with which members start.
    pub fn conditions(self, conditions: Conditions) -> Self {
        ClusterBuilder { conditions, ..self }
    }

    /// Starts the member `name`, which others reach at `address`, and which keeps its files in `folder`. The call returns
    /// once the member runs: [`Member::ready`] waits until it takes part.
    ///
    /// | the folder | and | the member |
    /// | --- | --- | --- |
    /// | has this member | | restarts, and needs no founder or contact |
    /// | is empty | it is a founder, and no other member knows better | founds the cluster, once three of three founders run, or four of five |
    /// | is empty | it is no founder, or the others remember an earlier disk | joins, and votes for nothing until [`Member::ask_to_join`] or a [`Change`](crate::Change) names it |
    ///
    /// A folder counts as empty until its founder has taken part. So if nobody answers a founder with a lost disk, and the others
    /// refuse it later, its next start joins. A lost disk is never taken for a new cluster. A single founder has nobody to confirm that, and needs
    /// [`found_alone`](Self::found_alone).
    pub fn start(
        &self,
        name: &str,
        address: &str,
        folder: impl Into<PathBuf>,
        machine: impl Into<AnyStateMachine>,
    ) -> Task<Result<Member, MemberError>> {
        self.spawn(Origin::Any, name, address, folder.into(), machine.into())
    }

    /// Founds a new cluster of this one member, in a folder that has none, and starts it. Later starts use
    /// [`start`](Self::start), and other members join it. Founders and contacts do not count here.
    ///
    /// Call it only on an operator's order: after a lost disk, it would begin an empty cluster.
    pub fn found_alone(
        &self,
        name: &str,
        address: &str,
        folder: impl Into<PathBuf>,
        machine: impl Into<AnyStateMachine>,
    ) -> Task<Result<Member, MemberError>> {
        self.spawn(Origin::Alone(None), name, address, folder.into(), machine.into())
    }

    /// Like [`found_alone`](Self::found_alone), with the state in a [backup](crate::Admin::save_backup). The new cluster
    /// refuses the members of the old one, which join it with empty folders.
    pub fn restore(
        &self,
        backup: impl Into<PathBuf>,
        name: &str,
        address: &str,
        folder: impl Into<PathBuf>,
        machine: impl Into<AnyStateMachine>,
    ) -> Task<Result<Member, MemberError>> {
        self.spawn(Origin::Alone(Some(backup.into())), name, address, folder.into(), machine.into())
    }

    fn spawn(
        &self,
        origin: Origin,
        name: &str,
        address: &str,
        folder: PathBuf,
        machine: AnyStateMachine,
    ) -> Task<Result<Member, MemberError>> {
        let builder = self.clone();
        let own = member_at(name, address);
        let start = move || {
            builder.check().map_err(invalid)?;
            Start { builder, own: own.map_err(invalid)?, folder, machine }.run(origin)
        };
        Task::spawn(start, |error| Err(MemberError::Thread(error)))
    }

    /// Asks the contacts and the founders for the configuration of the running cluster, for a program that is only a client.
    pub fn ask(&self, within: Duration) -> Task<Result<ClusterConfig, MemberError>> {
        let builder = self.clone();
        let ask = move || {
            builder.check().map_err(invalid)?;
            let contacts = builder.contacts(None).map_err(invalid)?;
            let nobody =
                || invalid(ConfigError::in_code("it has no contact and no founder to ask"));
            let introduced =
                builder.introduce(&contacts.ok_or_else(nobody)?, Asker::default(), within)?;
            Ok(builder.complete(introduced.config))
        };
        Task::spawn(ask, |error| Err(MemberError::Thread(error)))
    }

    /// Returns the checked configuration with which the founders begin, and asks nobody. It is the same in each process that
    /// has the same name and founders, unless there is only one founder: that draws a new cluster each time.
    pub fn build(&self) -> Result<ClusterConfig, ConfigError> {
        self.check()?;
        let config = self.complete(self.founding(self.founders()?)?);
        config.check()?;
        Ok(config)
    }

    fn check(&self) -> Result<(), ConfigError> {
        check_name(&self.name, "a cluster").map_err(ConfigError::in_code)?;
        if self.keys == KeySource::default() {
            return Err(ConfigError::in_code(
                "it has no keys: give the builder a `key`, a `key_file` or `certificates`",
            ));
        }
        Ok(())
    }

    /// Returns the founders in the order of their names.
    pub(super) fn founders(&self) -> Result<Vec<MemberConfig>, ConfigError> {
        let founders = self.founders.iter().map(|(name, address)| member_at(name, address));
        let mut founders = founders.collect::<Result<Vec<_>, _>>()?;
        founders.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(founders)
    }

    /// Returns the configuration of a new cluster, without keys and adjustments.
    pub(super) fn founding(
        &self,
        founders: Vec<MemberConfig>,
    ) -> Result<ClusterConfig, ConfigError> {
        if founders.is_empty() {
            return Err(ConfigError::in_code("it has no founder"));
        }
        let mut config = ClusterConfig::of_machines(&self.name, founders)?;
        // A lone founder keeps the id that was drawn. With that of an earlier cluster, the later members of that one would
        // follow its empty log.
        if config.members.len() > 1 {
            let mut seed = self.name.clone();
            for (founder, address) in
                config.members.iter().flat_map(|it| Some((it, it.leader.as_ref()?)))
            {
                seed += &format!("\n{} {address}", founder.name);
            }
            config.id = ClusterId::derive(seed.as_bytes());
        }
        Ok(config)
    }

    /// Adds the keys and the adjustments.
    pub(super) fn complete(&self, mut config: ClusterConfig) -> ClusterConfig {
        config.settings.keys = self.keys.clone();
        if let Some(adjust) = &self.adjust {
            adjust(&mut config);
        }
        config
    }

    /// Returns a configuration with the addresses of the contacts and the founders, but `own`; `None` if there are none.
    pub(super) fn contacts(
        &self,
        own: Option<&Address>,
    ) -> Result<Option<ClusterConfig>, ConfigError> {
        let mut contacts = Vec::new();
        for address in self.contacts.iter().chain(self.founders.iter().map(|(_, address)| address))
        {
            let address = parse_address(address).map_err(ConfigError::in_code)?;
            if own != Some(&address) {
                contacts.push(MemberConfig::new(
                    &format!("c{}", contacts.len()),
                    Some(address),
                    None,
                ));
            }
        }
        if contacts.is_empty() {
            return Ok(None);
        }
        let mut config = ClusterConfig::of_machines(&self.name, contacts)?;
        config.settings.keys = self.keys.clone();
        Ok(Some(config))
    }

    /// Asks these contacts about the cluster, and about the asker's place in it.
    pub(super) fn introduce(
        &self,
        contacts: &ClusterConfig,
        asker: Asker,
        within: Duration,
    ) -> Result<Introduced, MemberError> {
        let introduced =
            introduction::ask(contacts, asker, within).map_err(|error| match error {
                StatusError::Silence(_) => MemberError::NoAnswer(error.to_string()),
                _ => MemberError::Unknown(error.to_string()),
            })?;
        self.check_cluster(&introduced.config, "the member that has answered")?;
        Ok(introduced)
    }

    /// Returns an error if the configuration, which `whose` has, is of a cluster with another name.
    pub(super) fn check_cluster(
        &self,
        config: &ClusterConfig,
        whose: impl fmt::Display,
    ) -> Result<(), MemberError> {
        if config.cluster == self.name {
            return Ok(());
        }
        let (found, wanted) = (&config.cluster, &self.name);
        Err(MemberError::Unknown(format!("{whose} is of the cluster {found}, and not of {wanted}")))
    }
}

/// Returns a member whose leader and acceptor share one port.
fn member_at(name: &str, address: &str) -> Result<MemberConfig, ConfigError> {
    check_name(name, "a member").map_err(ConfigError::in_code)?;
    let address = parse_address(address).map_err(ConfigError::in_code)?;
    Ok(MemberConfig::new(name, Some(address.clone()), Some(address)))
}

impl fmt::Debug for ClusterBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterBuilder")
            .field("name", &self.name)
            .field("founders", &self.founders)
            .field("contacts", &self.contacts)
            .finish_non_exhaustive()
    }
}
