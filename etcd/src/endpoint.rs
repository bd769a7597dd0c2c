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
        // The server keeps to its time only while its thread is not held up.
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

    /// A member that has only an acceptor has no store, and serves no clients.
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
        let (server, mut urls) = (Arc::new(Server::new(Arc::clone(&front))), Vec::new());
        for Listener { url, address: at, sockets } in listeners::open(&self.options.urls())? {
            tracing::info!("serves etcd's API at {url}");
            if !at.ip().is_loopback() && !url.is_tls {
                tracing::warn!(
                    "{url} has no TLS: whoever can reach it can read and write all keys"
                );
            }
            for socket in sockets {
                let _context = runtime.enter();
                let socket = tokio::net::TcpListener::from_std(socket)?;
                let tls = if url.is_tls { self.tls.clone() } else { None };
                runtime.spawn(Arc::clone(&server).listen(socket, tls));
            }
            let own_host = || leader.to_string().rsplit_once(':').unwrap_or_default().0.to_owned();
            urls.push(if at.ip().is_unspecified() { Url { host: own_host(), ..url } } else { url });
        }
        if let Some(tls) = self.tls {
            runtime.spawn(tls.report(member.reporter()));
        }
        let _ = self.stopper.0.set((runtime.handle().clone(), server));
        let advertised = self.options.advertise_client_urls;
        let urls = if advertised.is_empty() { urls } else { advertised }
            .iter()
            .map(Url::to_string)
            .collect();
        let (events, listening) = (member.events().clone(), Arc::clone(&front));
        thread::Builder::new()
            .name("etcd-events".into())
            .spawn(move || events.iter().for_each(|it| listening.on_event(it)))?;
        thread::Builder::new()
            .name("etcd-front".into())
            .spawn(move || runtime.block_on(front.run(urls, self.retention)))?;
        Ok(())
    }
}
