//! The questions that a member asks at the peer URL of another, in gRPC over TCP.

use std::io;
use std::time::Duration;

use tokio::time::timeout;

use crate::api::{Empty, Message, Status, messages};
use crate::client::Client;
use crate::tls::peers::PeerCertificates;
use crate::url::Url;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

messages! {
    /// What a member says of itself and its cluster. The names are synod's.
    Identity {
        cluster_id: String = 1, string;
        /// The digest of the state with which the cluster has begun, if there was one.
        begins: String = 2, string;
        name: String = 3, string;
        members: Vec<String> = 4, string repeated;
        /// The members that have served clients. It is empty until this one serves.
        started: Vec<String> = 5, string repeated;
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
    }
}

#[derive(Debug)]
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

pub async fn identify(
    url: &Url,
    certificates: Option<&PeerCertificates>,
) -> Result<Identity, Failure> {
    call(url, certificates, "Identify", &Empty {}, Duration::from_secs(2)).await
}

pub async fn join(
    url: &Url,
    certificates: Option<&PeerCertificates>,
    request: &JoinRequest,
) -> Result<JoinResponse, Failure> {
    call(url, certificates, "Join", request, Duration::from_secs(10)).await
}

async fn call<R: Message>(
    url: &Url,
    certificates: Option<&PeerCertificates>,
    method: &str,
    request: &impl Message,
    within: Duration,
) -> Result<R, Failure> {
    let silence = |_| Failure::Unreachable("it does not answer".into());
    let tls = certificates.map(PeerCertificates::connector).transpose();
    let tls = tls.map_err(|why| Failure::Stranger(why.to_string()))?;
    let client = match timeout(CONNECT_TIMEOUT, Client::connect(url, tls)).await.map_err(silence)? {
        Ok(client) => client,
        Err(why) if why.is::<io::Error>() => return Err(Failure::Unreachable(why.to_string())),
        Err(why) => return Err(Failure::Stranger(why.to_string())),
    };
    let path = format!("synod.Peer/{method}");
    timeout(within, client.call(&path, request)).await.map_err(silence)?.map_err(|why| {
        let is_ours = ["etcdserver: ", "synod-etcd: "].iter().any(|it| why.message.starts_with(it));
        if is_ours { Failure::Refused(why) } else { Failure::Stranger(why.to_string()) }
    })
}
