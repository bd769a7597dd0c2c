//! The certificates by which members know each other, over QUIC and over TCP.
//!
//! Whoever is admitted may do everything, whatever users there are. One authority often signs for clients too. So a
//! peer's certificate must also name its address, as that of a client seldom does. etcd admits one without any names.
//!
//! A member's own certificate is checked like any other: others may have the same one.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use super::files::Watched;
use super::hosts::Hosts;
use super::path::Usage;
use super::verify::{AllowedNames, Revoked, Servers, Trusted};
use super::x509::Certificate;
use super::{Acceptor, Files, Identity, connector_with};
use crate::Error;
use crate::throttle::Throttle;
use crate::url::Url;

/// The time between two readings of the files.
const PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct PeerFiles {
    /// It has `trusted`.
    pub server: Files,
    /// The certificate and the key for the connections that this process opens, if they are others.
    pub client: Option<(PathBuf, PathBuf)>,
    /// If there are any, a certificate must have one of these common names.
    pub common_names: Vec<String>,
    /// If there are any, a certificate must be valid for one of these.
    pub host_names: Vec<ServerName<'static>>,
    pub checks_client_address: bool,
}

/// The contents of the files at their last reading.
#[derive(Clone)]
struct Contents {
    server: Arc<Identity>,
    client: Arc<Identity>,
    trusted: Arc<Trusted>,
    revoked: Arc<Revoked>,
    generation: u64,
}

pub struct PeerCertificates {
    /// For TCP. It admits all certificates of the authority, so [`admits`](synod::Certificates::admits) must follow.
    pub acceptor: Arc<Acceptor>,
    /// A copy, because the acceptor is locked while it reads files.
    contents: Mutex<Contents>,
    names: Arc<AllowedNames>,
    checks_client_address: bool,
    hosts: Arc<Hosts>,
    refusals: Throttle,
}

impl Contents {
    fn of(acceptor: &Acceptor, client: Option<&Watched<Identity, 2>>) -> Self {
        let parts = &acceptor.loaded().parts;
        Contents {
            server: Arc::clone(&parts.identity.value),
            client: Arc::clone(&client.unwrap_or(&parts.identity).value),
            trusted: Arc::clone(&parts.trusted.as_ref().expect("peers have an authority").value),
            revoked: Revoked::of(parts.revoked.as_ref()),
            generation: acceptor.generation(),
        }
    }
}

impl PeerCertificates {
    /// Reads the files, and starts a thread that reads them again until the process ends.
    pub fn start(files: PeerFiles) -> Result<Arc<Self>, Error> {
        let PeerFiles { server, client, common_names, host_names, checks_client_address } = files;
        let acceptor = Arc::new(Acceptor::new(server)?);
        let mut client =
            client.map(|paths| Watched::new(paths.into(), Identity::parse)).transpose()?;
        let certificates = Arc::new(PeerCertificates {
            contents: Mutex::new(Contents::of(&acceptor, client.as_ref())),
            acceptor,
            names: Arc::new(AllowedNames { common: common_names, hosts: host_names }),
            checks_client_address,
            hosts: Hosts::start()?,
            refusals: Throttle::default(),
        });
        let shared = Arc::clone(&certificates);
        thread::Builder::new().name("etcd-peer-files".into()).spawn(move || {
            loop {
                thread::sleep(PERIOD);
                shared.acceptor.current();
                if let Some(client) = &mut client {
                    client.refresh();
                }
                let contents = Contents::of(&shared.acceptor, client.as_ref());
                *shared.contents.lock().unwrap_or_else(PoisonError::into_inner) = contents;
            }
        })?;
        Ok(certificates)
    }

    fn contents(&self) -> Contents {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Has the hosts of these URLs looked up, so that their certificates are admitted at the first attempt.
    pub fn expect(&self, urls: &[Url]) {
        self.hosts.add(urls.iter().map(Url::bare_host));
    }

    /// Waits until the expected hosts are looked up.
    pub fn look_up(&self) {
        self.hosts.look_up();
    }

    pub fn connector(&self) -> Result<TlsConnector, Error> {
        let Contents { client, trusted, revoked, .. } = self.contents();
        connector_with(Servers { trusted, revoked, names: Arc::clone(&self.names) }, Some(&client))
    }

    /// Fails if a peer with the same options would refuse this member at this address.
    pub fn check_own(&self, address: IpAddr) -> Result<(), String> {
        for is_client in [false, true] {
            let (chain, _) = synod::Certificates::own(self, is_client);
            self.check(&Vec::from_iter(chain.iter().map(Vec::as_slice)), address, is_client)?;
        }
        Ok(())
    }

    fn check(&self, chain: &[&[u8]], address: IpAddr, is_client: bool) -> Result<(), String> {
        let chain: Vec<CertificateDer<'_>> = chain.iter().map(|der| (*der).into()).collect();
        let (own, intermediates) = chain.split_first().ok_or("it has shown no certificate")?;
        let Contents { trusted, revoked, .. } = self.contents();
        let usage = Usage { is_of_client: is_client, now: UnixTime::now() };
        let certificate = trusted.verify(own, intermediates, usage, &revoked)?;
        self.names.check(&certificate, "peer")?;
        let is_named_otherwise = !certificate.names.has_machine() && !self.names.common.is_empty();
        if is_client && (!self.checks_client_address || is_named_otherwise) {
            return Ok(());
        }
        let hosts = self.hosts.names_of(address).into_iter().flat_map(ServerName::try_from);
        if hosts.chain([address.into()]).any(|name| certificate.names.cover(&name)) {
            return Ok(());
        }
        // The peer dials again, and a name may have this address by then.
        self.hosts.add(certificate.names.hosts.iter().map(String::as_str));
        Err(format!("{certificate} names neither that address nor a host that is known to have it"))
    }
}

impl synod::Certificates for PeerCertificates {
    fn own(&self, is_client: bool) -> (Vec<Vec<u8>>, Vec<u8>) {
        let Contents { server, client, .. } = self.contents();
        let identity = if is_client { client } else { server };
        let chain = identity.certified.cert.iter().map(|der| der.to_vec()).collect();
        (chain, identity.private_key.clone())
    }

    fn admits(&self, chain: &[&[u8]], address: IpAddr, is_client: bool) -> bool {
        let checked = self.check(chain, address, is_client);
        if let Err(why) = &checked {
            let (own, _) = self.own(is_client);
            let advice = if own.first().map(Vec::as_slice) == chain.first().copied() {
                ". That is this member's own certificate too: renew it"
            } else {
                ""
            };
            self.refusals.warn(format_args!("the peer at {address} is refused: {why}{advice}"));
        }
        checked.is_ok()
    }

    fn public_key(&self, certificate: &[u8]) -> Option<Vec<u8>> {
        Some(Certificate::parse(certificate)?.public_key)
    }

    fn generation(&self) -> u64 {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner).generation
    }
}

/// Shows no key.
impl fmt::Debug for PeerCertificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeerCertificates")
    }
}
