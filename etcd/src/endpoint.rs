//! Starts the threads that serve clients beside a member.

use std::net::TcpListener;
use std::sync::Arc;
use std::thread;

use synod::{ClusterConfig, Member};

use crate::Error;
use crate::front::{Front, Retention};
use crate::http::Server;
use crate::options::{Options, Url};
use crate::tls::Acceptor;

/// An endpoint whose options are checked.
pub struct Endpoint {
    options: Options,
    retention: Option<Retention>,
    tls: Option<Arc<Acceptor>>,
}

impl Endpoint {
    pub fn new(options: Options) -> Result<Self, Error> {
        let tls = options.tls()?.map(Acceptor::new).transpose()?.map(Arc::new);
        Ok(Endpoint { retention: options.retention()?, tls, options })
    }

    /// A member that has only an acceptor has no store, and serves no clients.
    pub fn start(self, member: &Member, config: &ClusterConfig) -> Result<(), Error> {
        let Some(leader) = &config.member(member.name())?.leader else { return Ok(()) };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(4)
            .build()?;
        let front = Arc::new(Front::new(member, config, self.options.limits)?);
        let (server, mut urls) = (Arc::new(Server::new(Arc::clone(&front))), Vec::new());
        for url in self.options.urls() {
            let listener = TcpListener::bind((url.bare_host(), url.port));
            let listener = listener.map_err(|why| {
                format!("cannot listen at {url}: {why}; --listen-client-urls sets another address")
            })?;
            listener.set_nonblocking(true)?;
            let at = listener.local_addr()?;
            let url = Url { port: at.port(), ..url };
            tracing::info!("serves etcd's API at {url}");
            if !at.ip().is_loopback() && !url.is_tls {
                tracing::warn!(
                    "{url} has no TLS: whoever can reach it can read and write all keys"
                );
            }
            let listener = (runtime.enter(), tokio::net::TcpListener::from_std(listener)?).1;
            runtime.spawn(
                Arc::clone(&server).listen(listener, self.tls.clone().filter(|_| url.is_tls)),
            );
            let own_host = || leader.to_string().rsplit_once(':').unwrap_or_default().0.to_owned();
            urls.push(if at.ip().is_unspecified() { Url { host: own_host(), ..url } } else { url });
        }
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
