//! Certificates from PEM files.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;

use super::{MAX_FILE, decode};
use crate::env::Environment;
use crate::net::quic::provider_for_certificates;
use crate::wire::certificates::Certificates;

/// [`Certificates`] from three PEM files: the trusted authorities, this process's chain, and its private key.
///
/// **Each valid certificate of these authorities may do all that a member may,** whatever names it has. So give the cluster
/// an authority of its own. A certificate must be of version 3, and good for servers and for clients.
///
/// ```no_run
/// # use std::sync::Arc;
/// let certificates = Arc::new(synod::PemCertificates::load("ca.pem", "n1.pem", "n1-key.pem")?);
/// let cluster = synod::ClusterConfig::builder("shop").certificates(certificates.clone());
/// // After the files have been renewed:
/// certificates.reload()?;
/// # Ok::<(), std::io::Error>(())
/// ```
pub struct PemCertificates {
    files: Files,
    loaded: RwLock<Arc<AssertUnwindSafe<Loaded>>>,
    generation: AtomicU64,
}

#[derive(Debug)]
struct Files {
    authorities: PathBuf,
    chain: PathBuf,
    key: PathBuf,
}

/// It never changes, so no panic can leave it in a bad state.
struct Loaded {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    roots: Arc<RootCertStore>,
    of_clients: Arc<dyn ClientCertVerifier>,
    provider: Arc<CryptoProvider>,
}

impl PemCertificates {
    /// Reads the files. Returns an error, which names the file, unless the key belongs to the chain, and the authorities
    /// admit that chain.
    pub fn load(
        authorities: impl Into<PathBuf>,
        chain: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> io::Result<Self> {
        let files = Files { authorities: authorities.into(), chain: chain.into(), key: key.into() };
        let loaded = RwLock::new(Arc::new(AssertUnwindSafe(files.load()?)));
        Ok(PemCertificates { files, loaded, generation: AtomicU64::new(0) })
    }

    /// Reads the files again, and closes the connections whose peers are no longer admitted. After an error, all stays as it
    /// was.
    pub fn reload(&self) -> io::Result<()> {
        let loaded = Arc::new(AssertUnwindSafe(self.files.load()?));
        *self.loaded.write().unwrap_or_else(PoisonError::into_inner) = loaded;
        self.generation.fetch_add(1, Ordering::Release);
        Ok(())
    }

    fn loaded(&self) -> Arc<AssertUnwindSafe<Loaded>> {
        Arc::clone(&self.loaded.read().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Files {
    fn load(&self) -> io::Result<Loaded> {
        let provider = provider_for_certificates();
        let mut roots = RootCertStore::empty();
        for authority in read_certificates(&self.authorities)? {
            roots.add(authority).map_err(|why| unusable(&self.authorities, why))?;
        }
        let roots = Arc::new(roots);
        let of_clients =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        let of_clients = of_clients.build().map_err(|why| unusable(&self.authorities, why))?;
        let chain = read_certificates(&self.chain)?;
        let key = PrivateKeyDer::from_pem_slice(read(&self.key)?.as_bytes()).map_err(|why| {
            unusable(&self.key, format_args!("it has no private key without a password: {why}"))
        })?;
        CertifiedKey::from_der(chain.clone(), key.clone_key(), &provider).map_err(|why| {
            unusable(&self.key, format_args!("it does not go with {}: {why}", self.chain.display()))
        })?;
        let loaded = Loaded { chain, key, roots, of_clients, provider };
        for is_client in [false, true] {
            loaded.verify(&loaded.chain, is_client).map_err(|why| {
                let authorities = self.authorities.display();
                unusable(
                    &self.chain,
                    format_args!("members that trust {authorities} would refuse it: {why}"),
                )
            })?;
        }
        Ok(loaded)
    }
}

fn unusable(path: &Path, why: impl fmt::Display) -> io::Error {
    io::Error::other(format!("cannot use {}: {why}", path.display()))
}

fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(MAX_FILE as u64 + 1).read_to_end(&mut bytes));
    read.map_err(|why| io::Error::new(why.kind(), unusable(path, why)))?;
    let text =
        decode(&bytes).map_err(|why| unusable(path, format_args!("it is no PEM file: {why}")))?;
    Ok(text.into_owned())
}

fn read_certificates(path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(read(path)?.as_bytes()).collect();
    let all = all.map_err(|why| unusable(path, why))?;
    if all.is_empty() {
        return Err(unusable(path, "it has no line -----BEGIN CERTIFICATE-----"));
    }
    Ok(all)
}

impl Loaded {
    fn verify(&self, chain: &[CertificateDer<'_>], is_client: bool) -> Result<(), rustls::Error> {
        let (own, others) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        let now = UnixTime::since_unix_epoch(Environment::system().since_1970());
        if is_client {
            return self.of_clients.verify_client_cert(own, others, now).map(drop);
        }
        let algorithms = self.provider.signature_verification_algorithms.all;
        let own = ParsedCertificate::try_from(own)?;
        verify_server_cert_signed_by_trust_anchor(&own, &self.roots, others, now, algorithms)
    }
}

impl Certificates for PemCertificates {
    fn own(&self, _: bool) -> (Vec<Vec<u8>>, Vec<u8>) {
        let loaded = self.loaded();
        (loaded.chain.iter().map(|it| it.to_vec()).collect(), loaded.key.secret_der().to_vec())
    }

    fn admits(&self, chain: &[&[u8]], _: IpAddr, is_client: bool) -> bool {
        let chain: Vec<CertificateDer<'_>> = chain.iter().copied().map(Into::into).collect();
        self.loaded().verify(&chain, is_client).is_ok()
    }

    fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }
}

/// Shows only the names of the files.
impl fmt::Debug for PemCertificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PemCertificates").field(&self.files).finish()
    }
}
