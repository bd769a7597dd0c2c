//! TLS for both ends, from files in PEM.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::Error;

/// All objects of this kind in the file. There is at least one.
fn read<T: PemObject>(path: &Path, kind: &str) -> Result<Vec<T>, Error> {
    let bytes = fs::read(path).map_err(|why| format!("cannot read {}: {why}", path.display()))?;
    let text = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&bytes);
    let all =
        T::pem_slice_iter(text).collect::<Result<Vec<_>, _>>().ok().filter(|all| !all.is_empty());
    all.ok_or_else(|| {
        format!(
            "{} has no {kind}: it must be in PEM, in ASCII, and without a password",
            path.display()
        )
        .into()
    })
}

#[allow(deprecated, reason = "ring has no post-quantum key exchange, but builds in seconds")]
fn provider() -> Arc<CryptoProvider> {
    ring::default_provider().into()
}

fn roots(path: &Path) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    let added = read(path, "certificate")?.into_iter().try_for_each(|it| roots.add(it));
    added.map(|()| roots).map_err(|why| format!("{}: {why}", path.display()).into())
}

pub fn connector(trusted: &Path, own: Option<(&Path, &Path)>) -> Result<TlsConnector, Error> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots(trusted)?);
    let mut config = match own {
        Some((cert, key)) => builder.with_client_auth_cert(
            read(cert, "certificate")?,
            read(key, "private key")?.remove(0),
        )?,
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".into()];
    Ok(Arc::new(config).into())
}

#[derive(Clone, Debug)]
pub struct Files {
    pub cert: PathBuf,
    pub key: PathBuf,
    /// With it, clients need a certificate.
    pub trusted: Option<PathBuf>,
    pub revoked: Option<PathBuf>,
}

impl Files {
    fn changed(&self) -> Changed {
        [Some(&self.cert), Some(&self.key), self.trusted.as_ref(), self.revoked.as_ref()]
            .map(|it| fs::metadata(it?).ok()?.modified().ok())
    }

    fn load(&self) -> Result<TlsAcceptor, Error> {
        let verifier = match &self.trusted {
            None => WebPkiClientVerifier::no_client_auth(),
            Some(trusted) => {
                let revoked = self
                    .revoked
                    .as_ref()
                    .map_or(Ok(Vec::new()), |it| read(it, "list of revoked certificates"))?;
                WebPkiClientVerifier::builder_with_provider(roots(trusted)?.into(), provider())
                    .with_crls(revoked)
                    .allow_unknown_revocation_status()
                    .build()
                    .map_err(|why| {
                        format!("--client-crl-file must be a list of version 2: {why}")
                    })?
            }
        };
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier)
            .with_single_cert(
                read(&self.cert, "certificate")?,
                read(&self.key, "private key")?.remove(0),
            )
            .map_err(|why| {
                format!("{} and {} cannot be used: {why}", self.cert.display(), self.key.display())
            })?;
        config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
        Ok(Arc::new(config).into())
    }
}

type Changed = [Option<SystemTime>; 4];

/// Reads its files again when they change, so certificates are renewed without a restart.
pub struct Acceptor(Files, Mutex<(Changed, TlsAcceptor)>);

impl Acceptor {
    pub fn new(files: Files) -> Result<Self, Error> {
        let loaded = Mutex::new((files.changed(), files.load()?));
        Ok(Acceptor(files, loaded))
    }

    pub fn current(&self) -> TlsAcceptor {
        let ((changed, acceptor), now) =
            (&mut *self.1.lock().unwrap_or_else(PoisonError::into_inner), self.0.changed());
        if std::mem::replace(changed, now) != now {
            match self.0.load() {
                Ok(new) => *acceptor = new,
                Err(why) => tracing::warn!("the earlier certificates stay in use: {why}"),
            }
        }
        acceptor.clone()
    }
}
