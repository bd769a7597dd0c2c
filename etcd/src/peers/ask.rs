//! The questions that a member asks at the peer URL of another, in gRPC over TCP.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::folder::MemberName;
use super::places::Place;
use crate::api::{Member, Message, Status, messages};
use crate::client::Client;
use crate::tls::peers::PeerCertificates;
use crate::url::Url;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

messages! {
    IdentifyRequest {
        /// The peer URL of a caller that takes the called member for one of its cluster. It is empty otherwise.
        caller: String = 1, string;
    }
    /// What a member says of itself and its cluster. The names are synod's.
    Identity {
        cluster_id: String = 1, string;
        /// The digest of the state with which the cluster has begun, if there was one.
        begins: String = 2, string;
        name: String = 3, string;
        members: Vec<String> = 4, string repeated;
        /// The members that have served clients. It is empty until this one serves.
        started: Vec<String> = 5, string repeated;
        /// Where this member takes the other members to be.
        urls_of_others: Vec<String> = 6, string repeated;
        /// The members as clients see them. It is empty unless this one serves.
        listed: Vec<Member> = 7, message repeated;
        client_urls: Vec<String> = 8, string repeated;
        /// The fingerprint of this member's [key](super::keys), if it has one, and what it knows of the others'.
        key: String = 9, string;
        places: Vec<Place> = 10, message repeated;
    }
    JoinRequest {
        etcd_name: String = 1, string;
        peer_urls: Vec<String> = 2, string repeated;
    }
    JoinResponse {
        /// synod's name for the new member.
        name: String = 1, string;
        /// The text of `cluster.toml`.
        config: String = 2, string;
        names: Vec<MemberName> = 3, message repeated;
        places: Vec<Place> = 4, message repeated;
    }
}

impl Identity {
    pub fn serves(&self) -> bool {
        !self.listed.is_empty()
    }

    pub fn listed_at(&self, url: &Url) -> Option<&Member> {
        let is_there = |first: &String| first.parse().as_ref() == Ok(url);
        self.listed.iter().find(|member| member.peer_urls.first().is_some_and(is_there))
    }

    /// Returns the id of the member at this URL, if `MemberAdd` has named it and it has not joined yet.
    pub fn expected_at(&self, url: &Url) -> Option<u64> {
        self.listed_at(url).filter(|member| member.name.is_empty()).map(|member| member.id)
    }
}

#[derive(Clone, Debug)]
pub enum Failure {
    /// Nothing listens there, or the network does not lead there.
    Unreachable(String),
    /// Something listens there that is no synod-etcd, or has other certificates.
    Stranger(String),
    Refused(Status),
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Failure::Unreachable(why) => f.write_str(why),
            Failure::Stranger(why) => write!(
                f,
                "{why}. Either the certificates do not fit, or etcd runs there, which cannot be in one cluster with \
                 synod-etcd"
            ),
            Failure::Refused(why) => why.fmt(f),
        }
    }
}

/// Asks one peer, over the same connection for as long as that works.
pub struct Connection {
    url: Url,
    certificates: Option<Arc<PeerCertificates>>,
    client: Option<Client>,
}

impl Connection {
    pub fn new(url: Url, certificates: Option<Arc<PeerCertificates>>) -> Self {
        Connection { url, certificates, client: None }
    }

    pub async fn identify(&mut self, caller: String) -> Result<Identity, Failure> {
        self.call("Identify", &IdentifyRequest { caller }, IDENTIFY_TIMEOUT).await
    }

    /// Waits for this time, or until the peer ends the connection.
    pub async fn rest(&mut self, time: Duration) {
        if let Some(client) = &mut self.client
            && timeout(time, client.closed()).await.is_ok()
        {
            self.client = None;
        }
    }

    pub async fn join(&mut self, request: &JoinRequest) -> Result<JoinResponse, Failure> {
        self.call("Join", request, JOIN_TIMEOUT).await
    }

    async fn call<R: Message>(
        &mut self,
        method: &str,
        request: &impl Message,
        within: Duration,
    ) -> Result<R, Failure> {
        let has_answered = self.client.is_some();
        let client = match self.client.take() {
            Some(client) => client,
            None => self.connect().await?,
        };
        let path = format!("synod.Peer/{method}");
        let response = timeout(within, client.call(&path, request)).await.map_err(silence)?;
        let response = response.map_err(|why| {
            if ["etcdserver: ", "synod-etcd: "].iter().any(|it| why.message.starts_with(it)) {
                Failure::Refused(why)
            } else if has_answered {
                Failure::Unreachable(why.to_string())
            } else {
                Failure::Stranger(why.to_string())
            }
        })?;
        self.client = Some(client);
        Ok(response)
    }

    async fn connect(&self) -> Result<Client, Failure> {
        let tls = self.certificates.as_deref().map(PeerCertificates::connector).transpose();
        let tls = tls.map_err(|why| Failure::Stranger(why.to_string()))?;
        match timeout(CONNECT_TIMEOUT, Client::connect(&self.url, tls)).await.map_err(silence)? {
            Ok(client) => Ok(client),
            Err(why) if why.is::<io::Error>() => Err(Failure::Unreachable(why.to_string())),
            Err(why) => Err(Failure::Stranger(why.to_string())),
        }
    }
}

fn silence(_: tokio::time::error::Elapsed) -> Failure {
    Failure::Unreachable("it does not answer".into())
}

/// Asks once, without a claim on the peer.
pub async fn identify(
    url: &Url,
    certificates: Option<&Arc<PeerCertificates>>,
) -> Result<Identity, Failure> {
    Connection::new(url.clone(), certificates.cloned()).identify(String::new()).await
}

/// Asks all these peers at once, and blocks until each has answered or failed.
pub fn identify_all(
    urls: &[Url],
    certificates: Option<&Arc<PeerCertificates>>,
) -> Vec<(Url, Result<Identity, Failure>)> {
    let ask = async {
        let mut calls = JoinSet::new();
        for url in urls.iter().cloned() {
            let certificates = certificates.cloned();
            calls.spawn(async move {
                let answer = identify(&url, certificates.as_ref()).await;
                (url, answer)
            });
        }
        calls.join_all().await
    };
    block_on(ask).unwrap_or_default()
}

/// Runs a question on a thread that has no runtime.
pub fn block_on<T>(question: impl Future<Output = T>) -> io::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let answer = runtime.block_on(question);
    // The lookup of a name may hang for much longer than its question.
    runtime.shutdown_background();
    Ok(answer)
}
