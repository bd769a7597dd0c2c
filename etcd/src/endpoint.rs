//! Starts the threads that serve clients beside a member, and ends their service before the member stops.

use std::sync::{Arc, OnceLock, mpsc};
use std::thread;

use synod::{ClusterConfig, Member};
use tokio::runtime::Handle;

use crate::front::{Front, Retention, workers};
use crate::http::{STOP_TIME, Server};
use crate::listeners::{self, Listener};
use crate::options::{Options, Url};
use crate::tls::Acceptor;
use crate::{Error, systemd};

/// An endpoint whose options are checked.
pub struct Endpoint {
    options: Options,
    retention: Option<Retention>,
    tls: Option<Arc<Acceptor>>,
    stopper: Stopper,
}

/// Stops an endpoint, if it has been started.
#[derive(Clone, Default)]
pub struct Stopper(Arc<OnceLock<(Handle, Arc<Server>)>>);

impl Stopper {
    /// Waits until the calls have ended, for a bounded time.
    pub fn stop(&self) {
        let Some((runtime, server)) = self.0.get() else { return };
        let server = Arc::clone(server);
        let (sender, has_stopped) = mpsc::channel();
        runtime.spawn(async move {
            server.stop().await;
            let _ = sender.send(());
        });
        // The server's own timeouts cannot fire while its thread is blocked.
        let _ = has_stopped.recv_timeout(2 * STOP_TIME);
    }
}

impl Endpoint {
    pub fn new(options: Options) -> Result<Self, Error> {
        let tls = options.tls()?.map(Acceptor::new).transpose()?.map(Arc::new);
        Ok(Endpoint { retention: options.retention()?, tls, options, stopper: Stopper::default() })
    }

    pub fn stopper(&self) -> Stopper {
        self.stopper.clone()
    }

    /// Opens the sockets and starts the threads. A member that is only an acceptor has no store, and serves no clients.
    pub fn start(self, member: &Member, config: &ClusterConfig) -> Result<(), Error> {
        let Some(leader) = &config.member(member.name())?.leader else {
            systemd::notify_ready();
            return Ok(());
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(workers::MAX_THREADS)
            .build()?;
        let front = Arc::new(Front::new(member, config, self.options.limits)?);
        let server = Arc::new(Server::new(Arc::clone(&front), self.options.has_certified_users()));
        let mut urls = Vec::new();
        for Listener { url, address, sockets } in listeners::open(&self.options.urls())? {
            tracing::info!("serves etcd's API at {url}");
            if !address.ip().is_loopback() && !url.is_tls {
                tracing::warn!(
                    "{url} has no TLS: passwords travel in the clear, and without users, whoever can reach it can read \
                     and write all keys"
                );
            }
            for socket in sockets {
                let _context = runtime.enter();
                let socket = tokio::net::TcpListener::from_std(socket)?;
                let tls = if url.is_tls { self.tls.clone() } else { None };
                runtime.spawn(Arc::clone(&server).listen(socket, tls));
            }
            if address.ip().is_unspecified() {
                // No client can connect to 0.0.0.0, so advertise the host at which the other members reach this one.
                let host = leader.to_string().rsplit_once(':').unwrap_or_default().0.to_owned();
                urls.push(Url { host, ..url });
            } else {
                urls.push(url);
            }
        }
        if let Some(tls) = self.tls {
            runtime.spawn(tls.report(member.reporter()));
        }
        let _ = self.stopper.0.set((runtime.handle().clone(), server));
        if !self.options.advertise_client_urls.is_empty() {
            urls = self.options.advertise_client_urls;
        }
        let urls = urls.iter().map(Url::to_string).collect();
        let events = member.events().clone();
        let listener = Arc::clone(&front);
        thread::Builder::new().name("etcd-events".into()).spawn(move || {
            for event in events.iter() {
                listener.on_event(event);
            }
        })?;
        thread::Builder::new()
            .name("etcd-front".into())
            .spawn(move || runtime.block_on(front.run(urls, self.retention)))?;
        Ok(())
    }
}
