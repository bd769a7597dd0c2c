//! Prepares a member from etcd's options, with the store that its operator means.
//!
//! | the folder has | the member |
//! | --- | --- |
//! | a snapshot that `etcdutl` has restored | founds a cluster with it |
//! | a store, and the start has `--force-new-cluster` | founds a cluster of one with it, unless it is alone already |
//! | anything, and a peer expects a new member at its URL | joins |
//! | a store that another cluster has [claimed](super::calls) | refuses |
//! | any other store | goes on |
//! | nothing | joins or founds, as `--initial-cluster-state` says |
//!
//! The questions to other members only give early and plain refusals. Agreement does not rest on them: a member votes
//! only once its peers have confirmed its journals, and only beside members with the same id and the same first state.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod::{Address, Member, MemberConfig, RoleKind};

use super::Peers;
use super::advice::Outcast;
use super::folder::{Folder, OF_CLUSTER, Saved};
use super::keys::MemberKeys;
use super::options::{ClusterState, InitialCluster, PeerOptions};
use super::places::Places;
use super::urls::{PeerUrls, texts};
use crate::Error;
use crate::api::default;
use crate::data_dir::{DataDir, store_with_peers};
use crate::database::Tell;
use crate::database::restored::Restored;
use crate::front::member_id;
use crate::listeners::{self, Listener};
use crate::tls::peers::PeerCertificates;
use crate::url::Url;

const MAX_HEARTBEAT: Duration = Duration::from_millis(30);

/// A member whose folder is complete.
pub struct Prepared {
    pub peers: Peers,
    /// Its sockets for TCP.
    pub listeners: Vec<Listener>,
    /// The arguments for synod's command `node`.
    pub for_node: Vec<OsString>,
    pub warnings: Vec<String>,
}

/// What is known before the member's folder is read or made.
pub(super) struct Start<'a> {
    pub options: &'a PeerOptions,
    /// True with `--force-new-cluster`.
    pub is_forced: bool,
    /// Invariant: there is at least one.
    pub own_urls: Vec<Url>,
    /// Where the member listens for UDP.
    bind: SocketAddr,
    /// The URLs of `--listen-peer-urls` with the other scheme.
    unused_urls: Vec<Url>,
    pub certificates: Option<Arc<PeerCertificates>>,
    /// Tells the operator of something that takes long. The member's log does not exist yet.
    pub tell: Tell,
}

/// `restored` is what `etcdutl snapshot restore` has left in the folder since the member's last start.
pub fn prepare(
    options: &PeerOptions,
    data_dir: &DataDir,
    restored: Option<&Restored>,
    is_forced: bool,
    tell: Tell,
) -> Result<Prepared, Error> {
    let folder = store_with_peers(data_dir.path());
    let saved = if folder.exists() && restored.is_none() { Some(folder.load()?) } else { None };
    let urls = PeerUrls::new(options, saved.as_ref(), restored)?;
    let certificates = certificates(options, &urls.own[0])?;
    let listen = || listeners::open(&Vec::from_iter(&urls.listen), "--listen-peer-urls");
    // These sockets are closed again. Founders that start together would otherwise wait for each other's answers.
    let bind = urls.udp_address(listen()?.iter().map(|it| (&it.url, it.address)));
    let start = Start {
        options,
        is_forced,
        own_urls: urls.own.clone(),
        bind: bind.expect("there is a URL to listen at"),
        unused_urls: urls.unused.clone(),
        certificates,
        tell,
    };
    let replaced = match (restored, saved) {
        (Some(_), _) => data_dir.create_store(|new| start.found(new, restored))?,
        (None, Some(saved)) if is_forced => start.force(data_dir, &folder, saved)?,
        (None, Some(saved)) => start.restart(data_dir, &folder, &saved)?,
        (None, None) => data_dir.create_store(|new| start.begin(new))?,
    };
    if let Some(path) = replaced {
        tell(&format!("the earlier store is now in {}, which you may delete", path.display()));
    }
    data_dir.guard()?;
    start.resume(folder, listen()?)
}

/// Returns `None` if the members know each other by keys of their own.
pub fn certificates(
    options: &PeerOptions,
    own: &Url,
) -> Result<Option<Arc<PeerCertificates>>, Error> {
    // etcd starts with certificates that it does not use, and so templates have them.
    if !own.is_tls {
        return Ok(None);
    }
    match options.tls.files()? {
        Some(files) => PeerCertificates::start(files).map(Some),
        None if options.tls.is_automatic() => Ok(None),
        None => Err(
            "a peer URL with https needs --peer-cert-file and --peer-key-file, or --peer-auto-tls"
                .into(),
        ),
    }
}

pub(super) fn address_of(url: &Url) -> Result<Address, String> {
    if url.port == 0 {
        return Err(
            "peers talk over UDP, so they reach neither port 0 nor a socket in the file system"
                .into(),
        );
    }
    url.address().ok_or_else(|| format!("{url} names no machine that peers could reach"))
}

impl Start<'_> {
    /// Returns where the member's roles are reached. One that is alone may advertise a URL at which it does not listen.
    fn own_address(&self, is_alone: bool) -> Result<Address, Error> {
        let advertised = address_of(&self.own_urls[0])?;
        if is_alone
            && self.bind.ip().is_loopback()
            && advertised.ip().is_some_and(|ip| !ip.is_loopback())
        {
            return Ok(self.bind.to_string().parse().expect("it is an address"));
        }
        Ok(advertised)
    }

    pub(super) fn own_config(&self, name: &str, others: &[Url]) -> Result<MemberConfig, Error> {
        let address = self.own_address(others.is_empty())?;
        let mut member = MemberConfig::new(name, Some(address.clone()), Some(address));
        member.bind = Some(self.bind_for(&texts(others)));
        Ok(member)
    }

    /// Returns the first URL of each other member.
    pub(super) fn others(
        &self,
        own_name: &str,
        members: &InitialCluster,
    ) -> Result<Vec<Url>, Error> {
        let urls = members.others(own_name, &self.own_urls[0])?;
        if let Some(certificates) = &self.certificates {
            certificates.expect(&urls);
        }
        Ok(urls)
    }

    /// Returns what the later starts of a new member need.
    pub(super) fn saved(&self, name: String, others: &[Url]) -> Saved {
        self.with_own_urls(Saved { name, urls_of_others: texts(others), ..default() })
    }

    fn with_own_urls(&self, saved: Saved) -> Saved {
        let given = &self.options.initial_advertise_peer_urls;
        let advertised = if given.is_empty() { saved.advertised } else { texts(given) };
        Saved { own_urls: texts(&self.own_urls), advertised, ..saved }
    }

    /// Returns what the operator must do before this member can be in the cluster of these peers.
    pub(super) fn way_back(&self, others: &[Url]) -> String {
        let outcast = Outcast {
            etcd_name: self.options.name.clone(),
            own_url: self.own_urls[0].clone(),
            others: others.to_vec(),
            certificates: self.certificates.clone(),
        };
        outcast.way_back()
    }

    /// Fills the folder of a member that has no store.
    fn begin(&self, folder: &Folder) -> Result<(), Error> {
        let members = self.options.initial_cluster.clone().unwrap_or_default();
        let mut others = self.others(&self.options.name, &members)?;
        others.retain(|url| !self.own_urls.contains(url));
        match self.options.initial_cluster_state {
            ClusterState::Existing if others.is_empty() => Err(
                "with --initial-cluster-state existing, --initial-cluster must name a running member".into(),
            ),
            ClusterState::Existing => self.join(folder, &others),
            ClusterState::New => match self.find_inviter(&others, None) {
                Some(inviter) => self.join(folder, &[inviter]),
                None => self.found(folder, None),
            },
        }
    }

    /// Replaces the store if the operator has added this member anew. Returns where the old store is then.
    fn restart(
        &self,
        data_dir: &DataDir,
        folder: &Folder,
        saved: &Saved,
    ) -> Result<Option<PathBuf>, Error> {
        let claimant: Option<Url> = saved.claimed_by.parse().ok();
        let known = saved.urls_of_others.iter().filter_map(|url| url.parse().ok());
        let peers: Vec<Url> = known.chain(claimant.clone()).collect();
        let own_id = member_id(&folder.load_config()?, &saved.name);
        if let Some(inviter) = self.find_inviter(&peers, Some(own_id)) {
            return data_dir.create_store(|new| self.join(new, &[inviter]));
        }
        let Some(claimant) = claimant else { return Ok(None) };
        Err(format!(
            "this member has founded a store of its own, and the cluster of {claimant} has a member at {}. If that \
             cluster is gone for good, keep this store with --force-new-cluster. Otherwise the member has lost its \
             disk. {}",
            self.own_urls[0],
            self.way_back(&peers)
        )
        .into())
    }

    /// Makes this member a cluster of one. Returns where the old store is, if that has taken a new one.
    fn force(
        &self,
        data_dir: &DataDir,
        folder: &Folder,
        saved: Saved,
    ) -> Result<Option<PathBuf>, Error> {
        // People leave the flag in place, and each further start must not cost a compaction.
        if Member::is_alone(&folder.load_config()?, folder.path(), &saved.name)? {
            folder.save(&Saved { founding: OF_CLUSTER, claimed_by: String::new(), ..saved })?;
            return Ok(None);
        }
        data_dir.create_store(|new| self.recover(new, folder))
    }

    /// Brings the folder up to date with the options that count at each start.
    fn resume(self, folder: Folder, listeners: Vec<Listener>) -> Result<Prepared, Error> {
        let mut saved = self.with_own_urls(folder.load()?);
        let bind = self.bind_for(&saved.urls_of_others);
        let address = self.own_address(saved.urls_of_others.is_empty())?;
        let mut config = folder.load_config()?;
        for role in [RoleKind::Leader, RoleKind::Acceptor] {
            config.set_address(&saved.name, role, address.clone());
        }
        for member in config.members.iter_mut().filter(|member| member.name == saved.name) {
            member.bind = Some(bind);
        }
        let election = Duration::from_millis(self.options.election_timeout);
        let heartbeat = Duration::from_millis(self.options.heartbeat_interval).min(MAX_HEARTBEAT);
        config.timing.election = Some(election..election);
        config.timing.heartbeat = Some(heartbeat..heartbeat);
        // A file that cannot be read again must not replace a good one.
        folder
            .save_config(&config.to_toml().parse().map_err(|why: synod::ConfigError| why.what)?)?;
        let keys = self.member_keys(&folder, &mut saved)?;
        folder.save(&saved)?;
        // With these addresses, the member does not take those that the log has for it. It may have moved.
        let own = [
            format!("--leader={address}"),
            format!("--acceptor={address}"),
            format!("--bind={bind}"),
            format!("--bind-port={}", self.bind.port()),
        ];
        let mut for_node =
            vec![saved.name.clone().into(), "--config".into(), folder.config_file().into()];
        for_node.extend(own.map(OsString::from));
        let warnings = self.warnings(bind, &listeners);
        let peers = Peers {
            etcd_name: self.options.name.clone(),
            certificates: self.certificates,
            keys,
            folder,
            saved: Mutex::new(saved),
            saving: default(),
            answers: default(),
            calls_back: default(),
            way_back: default(),
        };
        if let Some(certificates) = &peers.certificates {
            certificates.expect(&peers.urls_of_others());
            certificates.expect(&self.own_urls);
        }
        Ok(Prepared { peers, listeners, for_node, warnings })
    }

    /// Returns the member's own key, unless it has certificates or the operator's keys.
    fn member_keys(
        &self,
        folder: &Folder,
        saved: &mut Saved,
    ) -> Result<Option<Arc<MemberKeys>>, Error> {
        folder.drop_key_of_zeros()?;
        if self.certificates.is_some() || folder.has_keys() {
            return Ok(None);
        }
        if saved.places.is_empty() {
            saved.places = Places::open_at(&saved.urls_of_others).0;
        }
        if !folder.has_own_key() {
            folder.create_own_key()?;
        }
        Ok(Some(Arc::new(folder.load_own_key(&Places(saved.places.clone()))?)))
    }

    /// Returns where the member listens for UDP. It dials from there too, which needs all addresses if a member has the other
    /// version of IP.
    fn bind_for(&self, urls_of_others: &[String]) -> IpAddr {
        let others = urls_of_others.iter().filter_map(|url| url.parse::<Url>().ok());
        let mut ips =
            others.chain([self.own_urls[0].clone()]).filter_map(|url| url.bare_host().parse().ok());
        let is_mixed = ips.any(|ip: IpAddr| ip.is_ipv6() != self.bind.is_ipv6());
        if is_mixed { Ipv6Addr::UNSPECIFIED.into() } else { self.bind.ip() }
    }

    fn warnings(&self, bind: IpAddr, listeners: &[Listener]) -> Vec<String> {
        let own = &self.own_urls[0];
        let mut warnings = Vec::new();
        if let Some(certificates) = &self.certificates {
            warnings.extend(certificates.acceptor.warnings());
        }
        if bind != self.bind.ip() {
            warnings.push(format!(
                "a peer has another version of IP, so this member uses UDP port {} at all its addresses",
                self.bind.port()
            ));
        }
        if !own.is_tls && (self.options.tls.has_guards() || self.options.tls.is_automatic()) {
            warnings.push(
                "the options for the TLS of peers have no effect: no peer URL has https".into(),
            );
        }
        if own.is_tls && self.certificates.is_none() && self.options.tls.has_guards() {
            warnings.push(
                "with --peer-auto-tls, no certificate of a peer is checked, as at etcd: members learn each other's keys"
                    .into(),
            );
        }
        if own.is_tls && self.options.tls.trusts_system() {
            warnings.push(
                "without --peer-trusted-ca-file, whoever has a certificate of a public authority may act as a member".into(),
            );
        }
        for url in &self.unused_urls {
            warnings
                .push(format!("{url} is not served: peers reach this member by {}", own.scheme()));
        }
        if self.own_urls.len() > 1 || (listeners.len() > 1 && !self.bind.ip().is_unspecified()) {
            warnings.push(format!(
                "peers reach this member only at {own}, and not at its other peer URLs"
            ));
        }
        warnings
    }
}
