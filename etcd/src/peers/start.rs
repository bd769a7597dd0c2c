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
use std::net::{IpAddr, Ipv6Addr};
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
use crate::Error;
use crate::api::default;
use crate::data_dir::{DataDir, store_with_peers};
use crate::database::Tell;
use crate::database::restored::Restored;
use crate::front::member_id;
use crate::listeners::{self, Listener};
use crate::tls::peers::PeerCertificates;
use crate::url::Url;

const DEFAULT_URL: &str = "http://localhost:2380";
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
    bind: IpAddr,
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
    let own_urls = own_urls(options, saved.as_ref(), restored);
    let certificates = certificates(options, &own_urls[0])?;
    let listen_urls = listen_urls(options);
    let listen = || listeners::open(&Vec::from_iter(&listen_urls), "--listen-peer-urls");
    // These sockets are closed again. Founders that start together would otherwise wait for each other's answers.
    let bind = bind_address(&listen()?, &own_urls[0])?;
    let start = Start { options, is_forced, own_urls, bind, certificates, tell };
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

fn listen_urls(options: &PeerOptions) -> Vec<Url> {
    if options.listen_peer_urls.is_empty() {
        vec![DEFAULT_URL.parse().expect("it is a URL")]
    } else {
        options.listen_peer_urls.clone()
    }
}

/// Returns the URLs at which the others reach this member, from the first source that has any.
fn own_urls(options: &PeerOptions, saved: Option<&Saved>, restored: Option<&Restored>) -> Vec<Url> {
    let of_saved = saved.map(|saved| saved.own_urls.iter().flat_map(|url| url.parse()).collect());
    let of_restored = restored.map(|restored| restored.members.0[&restored.name].clone());
    let of_list =
        options.initial_cluster.as_ref().and_then(|all| all.0.get(&options.name)).cloned();
    let given = Some(options.initial_advertise_peer_urls.clone());
    let mut sources = [given, of_saved, of_restored, of_list].into_iter().flatten();
    sources.find(|urls| !urls.is_empty()).unwrap_or_else(|| {
        let mut url = listen_urls(options).remove(0);
        if url.bare_host().parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) {
            url.host = "localhost".into();
        }
        vec![url]
    })
}

fn certificates(options: &PeerOptions, own: &Url) -> Result<Option<Arc<PeerCertificates>>, Error> {
    if let Some(other) = listen_urls(options).iter().find(|url| url.is_tls != own.is_tls) {
        return Err(format!(
            "the member listens at {other} and is reached at {own}: all peer URLs must have http, or all https"
        )
        .into());
    }
    let refusal = match options.tls.files() {
        // etcd starts with certificates that it does not use, and so templates have them.
        _ if !own.is_tls => return Ok(None),
        Some(files) => return Ok(Some(PeerCertificates::start(files)?)),
        None if options.tls.has_guards() => "peers cannot be checked without --peer-cert-file",
        None if options.tls.is_automatic() => return Ok(None),
        None => {
            "a peer URL with https needs --peer-cert-file, --peer-key-file and --peer-trusted-ca-file"
        }
    };
    Err(refusal.into())
}

/// Chooses the one address at which the member listens for UDP.
fn bind_address(listeners: &[Listener], own: &Url) -> Result<IpAddr, String> {
    let at_port = listeners.iter().filter(|listener| listener.address.port() == own.port);
    let best = at_port.min_by_key(|listener| {
        let ip = listener.address.ip();
        (listener.url.host != own.host, !ip.is_unspecified(), ip.is_loopback())
    });
    let ip = best.map(|listener| listener.address.ip()).ok_or_else(|| {
        format!(
            "the member is reached at {own}, and no URL of --listen-peer-urls has that port. Unlike with etcd, the two \
             ports must be the same"
        )
    })?;
    // As for TCP, 0.0.0.0 stands for IPv6 too.
    Ok(if ip.is_unspecified() { Ipv6Addr::UNSPECIFIED.into() } else { ip })
}

pub(super) fn address_of(url: &Url) -> Result<Address, String> {
    url.address().ok_or_else(|| format!("{url} names no machine that peers could reach"))
}

pub(super) fn texts(urls: &[Url]) -> Vec<String> {
    urls.iter().map(Url::to_string).collect()
}

impl Start<'_> {
    pub(super) fn own_config(&self, name: &str, others: &[Url]) -> Result<MemberConfig, Error> {
        let address = address_of(&self.own_urls[0])?;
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
        let others = members.0.iter().filter(|(name, _)| *name != own_name);
        let urls: Vec<Url> = others.filter_map(|(_, urls)| urls.first().cloned()).collect();
        if let Some(url) = urls.iter().find(|url| url.is_tls != self.own_urls[0].is_tls) {
            return Err(
                format!("{url} is a peer: all peer URLs must have http, or all https").into()
            );
        }
        if let Some(certificates) = &self.certificates {
            certificates.expect(&urls);
        }
        Ok(urls)
    }

    /// Returns what the later starts of a new member need.
    pub(super) fn saved(&self, name: String, others: &[Url]) -> Saved {
        Saved { name, own_urls: texts(&self.own_urls), urls_of_others: texts(others), ..default() }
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
        let mut saved = Saved { own_urls: texts(&self.own_urls), ..folder.load()? };
        let bind = self.bind_for(&saved.urls_of_others);
        let address = address_of(&self.own_urls[0])?;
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

    /// Returns where the member listens for UDP. It dials from there too, which needs all addresses if a peer has the other
    /// version of IP.
    fn bind_for(&self, urls_of_others: &[String]) -> IpAddr {
        let ips = urls_of_others
            .iter()
            .filter_map(|url| url.parse::<Url>().ok()?.bare_host().parse().ok());
        let is_mixed = ips.into_iter().any(|ip: IpAddr| ip.is_ipv6() != self.bind.is_ipv6());
        if is_mixed { Ipv6Addr::UNSPECIFIED.into() } else { self.bind }
    }

    fn warnings(&self, bind: IpAddr, listeners: &[Listener]) -> Vec<String> {
        let own = &self.own_urls[0];
        let mut warnings = Vec::new();
        if let Some(certificates) = &self.certificates {
            warnings.extend(certificates.acceptor.warnings());
        }
        if bind != self.bind {
            warnings.push(format!(
                "a peer has another version of IP, so this member uses UDP port {} at all its addresses",
                own.port
            ));
        }
        if !own.is_tls && (self.options.tls.has_guards() || self.options.tls.is_automatic()) {
            warnings.push(
                "the options for the TLS of peers have no effect: no peer URL has https".into(),
            );
        }
        if self.own_urls.len() > 1 || (listeners.len() > 1 && !self.bind.is_unspecified()) {
            warnings.push(format!(
                "peers reach this member only at {own}, and not at its other peer URLs"
            ));
        }
        warnings
    }
}
