//! Prepares a member from etcd's options. At its first start, it founds a cluster or joins one.
//!
//! The questions to other members only give early and plain refusals. Safety does not rest on them: a member votes only
//! once its peers have confirmed its journals, and only beside members with the same id and the same first state.

use std::ffi::OsString;
use std::fmt::Write;
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use synod::{Address, AnyStateMachine, ClusterConfig, ClusterId, Member, MemberConfig, RoleKind};
use tokio::runtime::Runtime;

use super::ask::{self, Failure, Identity, JoinRequest, JoinResponse};
use super::folder::{Folder, Saved};
use super::options::{ClusterState, InitialCluster, PeerOptions};
use super::{Peers, founder_name};
use crate::Error;
use crate::api::{NOT_FOUND, PRECONDITION};
use crate::database::restored::Restored;
use crate::listeners::{self, Listener};
use crate::tls::peers::PeerCertificates;
use crate::url::Url;

const DEFAULT_URL: &str = "http://localhost:2380";
const MAX_HEARTBEAT: Duration = Duration::from_millis(30);
/// A new member asks the cluster for this long before it gives up.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
const JOIN_INTERVAL: Duration = Duration::from_millis(500);

const ADD_IT_AGAIN: &str = "Remove it with `etcdctl member remove`, add it with `etcdctl member add`, and start it with \
                            --initial-cluster-state existing";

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
struct Start<'a> {
    options: &'a PeerOptions,
    /// Invariant: there is at least one.
    own_urls: Vec<Url>,
    /// Where the member listens for UDP.
    bind: IpAddr,
    certificates: Option<Arc<PeerCertificates>>,
    /// Tells the operator of something that takes long. The member's log does not exist yet.
    tell: &'a dyn Fn(&str),
}

/// `restored` is what `etcdutl snapshot restore` has left in a folder that has no member yet.
pub fn prepare(
    options: &PeerOptions,
    data_dir: &Path,
    restored: Option<&Restored>,
    tell: &dyn Fn(&str),
) -> Result<Prepared, Error> {
    let folder = Folder::within(data_dir);
    let saved = if folder.exists() { Some(folder.load()?) } else { None };
    let own_urls = own_urls(options, saved.as_ref(), restored);
    let certificates = certificates(options, &own_urls[0])?;
    let listen_urls = listen_urls(options);
    let listen = || listeners::open(&Vec::from_iter(&listen_urls), "--listen-peer-urls");
    // These sockets are closed again. Founders that start together would otherwise wait for each other's answers.
    let bind = bind_address(&listen()?, &own_urls[0])?;
    let start = Start { options, own_urls, bind, certificates, tell };
    if saved.is_none() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        folder.create(|new| match (restored, options.initial_cluster_state) {
            (None, ClusterState::Existing) => start.join(new, &runtime),
            _ => start.found(new, restored, &runtime),
        })?;
    }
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

fn address_of(url: &Url) -> Result<Address, String> {
    url.address().ok_or_else(|| format!("{url} names no machine that peers could reach"))
}

fn texts(urls: &[Url]) -> Vec<String> {
    urls.iter().map(Url::to_string).collect()
}

impl Start<'_> {
    fn own_config(&self, name: &str) -> Result<MemberConfig, Error> {
        let address = address_of(&self.own_urls[0])?;
        let member = MemberConfig::new(name, Some(address.clone()), Some(address));
        Ok(MemberConfig { bind: Some(self.bind), ..member })
    }

    /// Returns the first URL of each other member.
    fn others(&self, own_name: &str, members: &InitialCluster) -> Result<Vec<Url>, Error> {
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

    /// Returns this member's name among the founders, and these.
    fn founders(&self, restored: Option<&Restored>) -> Result<(String, InitialCluster), Error> {
        let (name, members) = match restored {
            Some(restored) => (&restored.name, Some(&restored.members)),
            None => (&self.options.name, self.options.initial_cluster.as_ref()),
        };
        let alone = || InitialCluster([(name.clone(), self.own_urls.clone())].into());
        let members = members.cloned().unwrap_or_else(alone);
        match members.0.get(name) {
            None => Err(format!("--initial-cluster lacks {name:?}, which is the --name of this member").into()),
            Some(_) if members.0.len() == 1 => Ok((name.clone(), alone())),
            Some(urls) if urls[0] == self.own_urls[0] => Ok((name.clone(), members)),
            Some(urls) => Err(format!(
                "the others will look for {name:?} at {}, but --initial-advertise-peer-urls begins with {}",
                urls[0], self.own_urls[0]
            )
            .into()),
        }
    }

    /// Returns the configuration that all founders arrive at.
    fn founding_config(
        &self,
        token: &str,
        members: &InitialCluster,
    ) -> Result<ClusterConfig, Error> {
        let mut tables = String::new();
        let mut seed = format!("{token}\n");
        for (etcd_name, urls) in &members.0 {
            let name = founder_name(etcd_name);
            let address = address_of(&urls[0])?;
            writeln!(seed, "{name} {address}")?;
            writeln!(tables, "[[member]]\nname = '{name}'\ndata = 'data/{name}'\nbind = '::'")?;
            writeln!(tables, "leader = '{address}'\nacceptor = '{address}'")?;
        }
        // A lone founder can ask nobody whether it has lost its disk. So it never takes the id of an earlier cluster,
        // whose later members would follow its empty log.
        let id = if members.0.len() == 1 {
            ClusterId::draw()?
        } else {
            ClusterId::derive(seed.as_bytes())
        };
        let text = format!("cluster = 'etcd'\nid = '{id}'\n{tables}[timing]\nresend = 100\n");
        text.parse()
            .map_err(|why: synod::ConfigError| format!("the peer URLs: {}", why.what).into())
    }

    fn found(
        &self,
        folder: &Folder,
        restored: Option<&Restored>,
        runtime: &Runtime,
    ) -> Result<(), Error> {
        let (etcd_name, members) = self.founders(restored)?;
        let name = founder_name(&etcd_name);
        let others = self.others(&etcd_name, &members)?;
        let token = match restored {
            Some(restored) => format!("restored {:x}", restored.cluster_id),
            None => format!("token {}", self.options.initial_cluster_token),
        };
        let mut config = self.founding_config(&token, &members)?;
        config.with_member(self.own_config(&name)?).map_err(|why| why.what)?;
        if let Some(restored) = restored {
            (self.tell)(&format!("imports {}", restored.database.display()));
            config.begin_with(folder.path(), AnyStateMachine::new(restored.load()?))?;
        }
        for url in &others {
            match runtime.block_on(ask::identify(url, self.certificates.as_deref())) {
                Ok(peer) => {
                    may_found(&name, &config, &peer).map_err(|why| format!("{url} {why}"))?
                }
                Err(Failure::Unreachable(_)) => {}
                Err(why) => (self.tell)(&format!("{url}: {why}")),
            }
        }
        Member::create(&config, folder.path(), &name)?;
        self.save(folder, &config, name, &others)
    }

    /// Writes what the later starts of a new member need.
    fn save(
        &self,
        folder: &Folder,
        config: &ClusterConfig,
        name: String,
        others: &[Url],
    ) -> Result<(), Error> {
        folder.save_config(config)?;
        let saved = Saved { name, own_urls: texts(&self.own_urls), urls_of_others: texts(others) };
        Ok(folder.save(&saved)?)
    }

    fn join(&self, folder: &Folder, runtime: &Runtime) -> Result<(), Error> {
        let members = self.options.initial_cluster.clone().unwrap_or_default();
        let mut others = self.others(&self.options.name, &members)?;
        others.retain(|url| !self.own_urls.contains(url));
        if others.is_empty() {
            return Err("with --initial-cluster-state existing, --initial-cluster must name a running member".into());
        }
        let JoinResponse { name, config } = self.ask_to_join(&others, runtime)?;
        let config: ClusterConfig = config.parse()?;
        // This checks the name, which becomes a part of paths.
        let config = config.with_member(self.own_config(&name)?).map_err(|why| why.what)?;
        Member::join(&config, folder.path(), &name)?;
        self.save(folder, &config, name, &others)
    }

    fn ask_to_join(&self, others: &[Url], runtime: &Runtime) -> Result<JoinResponse, Error> {
        let request =
            JoinRequest { etcd_name: self.options.name.clone(), peer_urls: texts(&self.own_urls) };
        let deadline = Instant::now() + JOIN_TIMEOUT;
        let mut told = Vec::new();
        while Instant::now() < deadline {
            for url in others {
                match runtime.block_on(ask::join(url, self.certificates.as_deref(), &request)) {
                    Ok(response) => return Ok(response),
                    Err(Failure::Refused(why)) if why.code == NOT_FOUND => {
                        let own = &self.own_urls[0];
                        return Err(format!(
                            "the cluster expects no member at {own}. Say first: etcdctl member add NAME --peer-urls {own}"
                        )
                        .into());
                    }
                    Err(Failure::Refused(why)) if why.code == PRECONDITION => {
                        return Err(format!(
                            "the member at {} has run before, and its data is not here. {ADD_IT_AGAIN}",
                            self.own_urls[0]
                        )
                        .into());
                    }
                    Err(why) if !told.contains(url) => {
                        (self.tell)(&format!("cannot join at {url} yet: {why}"));
                        told.push(url.clone());
                    }
                    Err(_) => {}
                }
            }
            std::thread::sleep(JOIN_INTERVAL);
        }
        Err("no member of --initial-cluster has let this one join: see why above".into())
    }

    /// Brings the folder up to date with the options that count at each start.
    fn resume(self, folder: Folder, listeners: Vec<Listener>) -> Result<Prepared, Error> {
        let saved = Saved { own_urls: texts(&self.own_urls), ..folder.load()? };
        let address = address_of(&self.own_urls[0])?;
        let mut config = folder.load_config()?;
        for role in [RoleKind::Leader, RoleKind::Acceptor] {
            config.set_address(&saved.name, role, address.clone());
        }
        for member in config.members.iter_mut().filter(|member| member.name == saved.name) {
            member.bind = Some(self.bind);
        }
        let election = Duration::from_millis(self.options.election_timeout);
        let heartbeat = Duration::from_millis(self.options.heartbeat_interval).min(MAX_HEARTBEAT);
        config.timing.election = Some(election..election);
        config.timing.heartbeat = Some(heartbeat..heartbeat);
        // A file that cannot be read again must not replace a good one.
        folder
            .save_config(&config.to_toml().parse().map_err(|why: synod::ConfigError| why.what)?)?;
        folder.save(&saved)?;
        match &self.certificates {
            Some(_) => folder.remove_open_key()?,
            None => folder.add_open_key()?,
        }
        // With these addresses, the member does not take those that the log has for it. It may have moved.
        let own = [
            format!("--leader={address}"),
            format!("--acceptor={address}"),
            format!("--bind={}", self.bind),
        ];
        let mut for_node =
            vec![saved.name.clone().into(), "--config".into(), folder.config_file().into()];
        for_node.extend(own.map(OsString::from));
        let warnings = self.warnings(&listeners);
        let etcd_name = self.options.name.clone();
        let peers =
            Peers { etcd_name, certificates: self.certificates, folder, saved: Mutex::new(saved) };
        if let Some(certificates) = &peers.certificates {
            certificates.expect(&peers.urls_of_others());
            certificates.expect(&self.own_urls);
        }
        Ok(Prepared { peers, listeners, for_node, warnings })
    }

    fn warnings(&self, listeners: &[Listener]) -> Vec<String> {
        let own = &self.own_urls[0];
        let mut warnings = Vec::new();
        if let Some(certificates) = &self.certificates {
            warnings.extend(certificates.acceptor.warnings());
        } else {
            warnings.push(format!(
                "peers need no certificate at {own}: whoever can reach that port can read and write all keys, and \
                 users protect nothing there. Take https with --peer-cert-file"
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

/// Fails if a running peer shows that this member must not found the cluster. The error continues the peer's URL.
fn may_found(name: &str, config: &ClusterConfig, peer: &Identity) -> Result<(), String> {
    let name = name.to_owned();
    if peer.cluster_id != config.id.to_string() {
        Err("belongs to another cluster. Founders need the same --initial-cluster and --initial-cluster-token. To join \
             that cluster, say `etcdctl member add`, and start with --initial-cluster-state existing"
            .into())
    } else if peer.started.contains(&name)
        || !(peer.members.is_empty() || peer.members.contains(&name))
    {
        Err(format!(
            "remembers that this member has run before, and its data is not here. {ADD_IT_AGAIN}"
        ))
    } else if peer.begins != config.begins.map(|digest| digest.to_string()).unwrap_or_default() {
        Err("has begun with other data: restore the same snapshot for all founders".into())
    } else {
        Ok(())
    }
}
