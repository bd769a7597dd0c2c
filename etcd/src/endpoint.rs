//! Starts the threads that serve clients beside a member, and ends their service before the member stops.

use std::sync::{Arc, OnceLock, mpsc};
use std::thread;
use std::time::SystemTime;

use synod::{ClusterConfig, Member};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::front::{Front, Retention, workers};
use crate::http::{Audience, Port, STOP_TIME, Server};
use crate::listeners::{self, Listener};
use crate::metrics::Metrics;
use crate::options::Options;
use crate::peers::Peers;
use crate::socket::Listening;
use crate::tls::Acceptor;
use crate::url::{ListenUrl, Url};
use crate::{Error, systemd};

/// An endpoint whose options are checked.
pub struct Endpoint {
    options: Options,
    retention: Option<Retention>,
    tls: Option<Arc<Acceptor>>,
    /// With the sockets at which they reach this member over TCP.
    peers: Option<(Arc<Peers>, Vec<Listener>)>,
    stopper: Stopper,
    started_at: SystemTime,
}

/// What the URLs of one option are for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Clients,
    /// They take all but gRPC from those for clients.
    Http,
    Metrics,
}

/// Stops an endpoint, if it has been started.
#[derive(Clone, Default)]
pub struct Stopper(Arc<OnceLock<(Handle, [Arc<Server>; 2])>>);

impl Stopper {
    /// Waits until the calls have ended, for a bounded time.
    pub fn stop(&self) {
        let Some((runtime, servers)) = self.0.get() else { return };
        let [clients, monitors] = servers.clone();
        let (sender, has_stopped) = mpsc::channel();
        runtime.spawn(async move {
            tokio::join!(clients.stop(), monitors.stop());
            let _ = sender.send(());
        });
        // The server's own timeouts cannot fire while its thread is blocked.
        let _ = has_stopped.recv_timeout(2 * STOP_TIME);
    }
}

impl Endpoint {
    pub fn new(options: Options) -> Result<Self, Error> {
        Ok(Endpoint {
            tls: options.tls()?.map(Acceptor::new).transpose()?.map(Arc::new),
            retention: options.retention()?,
            options,
            peers: None,
            stopper: Stopper::default(),
            started_at: SystemTime::now(),
        })
    }

    pub fn set_peers(&mut self, peers: Arc<Peers>, listeners: Vec<Listener>) {
        self.peers = Some((peers, listeners));
    }

    pub fn stopper(&self) -> Stopper {
        self.stopper.clone()
    }

    /// Opens the sockets and starts the threads. A member that is only an acceptor has no store, and serves no clients.
    pub fn start(mut self, member: &Member, config: &ClusterConfig) -> Result<(), Error> {
        let Some(leader) = &config.member(member.name())?.leader else {
            systemd::notify_ready();
            return Ok(());
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(workers::MAX_THREADS)
            .build()?;
        let context = runtime.enter();
        let metrics = Metrics::new(member.metrics(), self.started_at);
        let peers = self.peers.as_ref().map(|(peers, _)| Arc::clone(peers));
        let front = Arc::new(Front::new(member, config, self.options.limits, metrics, peers)?);
        let (opens, is_open) = watch::channel(false);
        let peers = self.peers.take().map(|(peers, listeners)| {
            serve_peers(&front, &peers, listeners, member).map(|()| peers)
        });
        let peers = peers.transpose()?;
        let has_certified_users = self.options.has_certified_users();
        let clients =
            Arc::new(Server::new(Arc::clone(&front), Audience::Clients { has_certified_users }));
        let monitors = Arc::new(Server::new(Arc::clone(&front), Audience::Monitors));
        let own_host = leader.to_string().rsplit_once(':').unwrap_or_default().0.to_owned();
        let mut urls = self.listen(&clients, Purpose::Clients, &own_host, &is_open)?;
        self.listen(&clients, Purpose::Http, &own_host, &is_open)?;
        self.listen(&monitors, Purpose::Metrics, &own_host, &is_open)?;
        if let Some(tls) = self.tls {
            runtime.spawn(tls.report(member.reporter(), "certificates"));
        }
        drop(context);
        let _ = self.stopper.0.set((runtime.handle().clone(), [clients, monitors]));
        if !self.options.advertise_client_urls.is_empty() {
            urls = self.options.advertise_client_urls;
        }
        let urls = urls.iter().map(ListenUrl::to_string).collect();
        let events = member.subscribe();
        let listener = Arc::clone(&front);
        thread::Builder::new().name("etcd-events".into()).spawn(move || {
            for event in events {
                listener.on_event(event);
            }
        })?;
        let run = async move {
            if let Some(peers) = peers {
                peers.wait_for_claims().await;
            }
            opens.send_replace(true);
            front.run(urls, self.retention).await;
        };
        thread::Builder::new().name("etcd-front".into()).spawn(move || runtime.block_on(run))?;
        Ok(())
    }

    /// Lets a server listen at the URLs for a purpose, and returns those at which it can be reached. No client can connect to
    /// 0.0.0.0, so that becomes `own_host`, at which the other members reach this one.
    fn listen(
        &self,
        server: &Arc<Server>,
        purpose: Purpose,
        own_host: &str,
        is_open: &watch::Receiver<bool>,
    ) -> Result<Vec<ListenUrl>, Error> {
        let is_for_clients = server.audience.is_clients();
        let (option, urls) = match purpose {
            Purpose::Clients => ("--listen-client-urls", self.options.urls()),
            Purpose::Http => {
                ("--listen-client-http-urls", self.options.listen_client_http_urls.clone())
            }
            Purpose::Metrics => ("--listen-metrics-urls", self.options.listen_metrics_urls.clone()),
        };
        let mut reachable = Vec::new();
        let over_tcp: Vec<&Url> = urls.iter().filter_map(ListenUrl::as_tcp).collect();
        for Listener { url, address, sockets } in listeners::open(&over_tcp, option)? {
            let sockets = sockets
                .into_iter()
                .map(|socket| tokio::net::TcpListener::from_std(socket).map(Listening::Tcp));
            let sockets = sockets.collect::<Result<_, _>>()?;
            self.serve(server, purpose, &ListenUrl::Tcp(url.clone()), sockets, is_open);
            if is_for_clients && !address.ip().is_loopback() && !url.is_tls {
                tracing::warn!(
                    "{url} has no TLS: passwords travel in the clear, and without users, whoever can reach it can read \
                     and write all keys"
                );
            }
            let host = if address.ip().is_unspecified() { own_host.to_owned() } else { url.host };
            reachable.push(ListenUrl::Tcp(Url { host, ..url }));
        }
        for url in &urls {
            if let ListenUrl::Unix { path, .. } = url
                && !reachable.contains(url)
            {
                let socket = Listening::at_path(path.as_ref());
                let socket = socket.map_err(|why| listeners::cannot_listen(url, &why, option))?;
                self.serve(server, purpose, url, vec![socket], is_open);
                reachable.push(url.clone());
            }
        }
        Ok(reachable)
    }

    /// Connections wait in the system until `is_open`.
    fn serve(
        &self,
        server: &Arc<Server>,
        purpose: Purpose,
        url: &ListenUrl,
        sockets: Vec<Listening>,
        is_open: &watch::Receiver<bool>,
    ) {
        let mut port = Port::new(self.tls.clone().filter(|_| url.is_tls()));
        if purpose == Purpose::Metrics {
            tracing::info!("serves metrics and probes at {url}");
        } else {
            tracing::info!("serves etcd's API at {url}");
            for warning in port.tls.iter().flat_map(|tls| tls.warnings()) {
                tracing::warn!("{url}: {warning}");
            }
            port.serves_grpc = purpose == Purpose::Clients;
            port.serves_http =
                purpose == Purpose::Http || self.options.listen_client_http_urls.is_empty();
            port.serves_json = self.options.enable_grpc_gateway;
            port.hosts.clone_from(&self.options.host_whitelist);
        }
        let port = Arc::new(port);
        for socket in sockets {
            let listen = Arc::clone(server).listen(socket, Arc::clone(&port));
            let mut is_open = is_open.clone();
            tokio::spawn(async move {
                if is_open.wait_for(|is_open| *is_open).await.is_ok() {
                    listen.await;
                }
            });
        }
    }
}

/// This server is never stopped: its calls are brief, and their callers repeat them.
fn serve_peers(
    front: &Arc<Front>,
    peers: &Peers,
    listeners: Vec<Listener>,
    member: &Member,
) -> Result<(), Error> {
    let server = Arc::new(Server::new(Arc::clone(front), Audience::Peers));
    let tls = peers.certificates.as_ref().map(|certificates| Arc::clone(&certificates.acceptor));
    for socket in listeners.into_iter().flat_map(|listener| listener.sockets) {
        let socket = Listening::Tcp(tokio::net::TcpListener::from_std(socket)?);
        tokio::spawn(Arc::clone(&server).listen(socket, Arc::new(Port::new(tls.clone()))));
    }
    if let Some(tls) = tls {
        tokio::spawn(tls.report(member.reporter(), "peer_certificates"));
    }
    Ok(())
}
