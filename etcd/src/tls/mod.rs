//! TLS for both ends of a connection.

pub mod files;
mod hosts;
mod issuance;
mod names;
mod path;
pub mod peers;
mod policy;
pub mod self_signed;
mod verify;
pub mod x509;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use synod::{HealthState, Reporter};
use tokio::sync::watch;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio_rustls::rustls::server::NoServerSessionStorage;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{self, AlertDescription, CertificateError, ClientConfig, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use self::files::{File, Kind, Watched};
pub use self::policy::{Policy, host_name};
use self::verify::{Clients, Revoked, Servers, Trusted};
use self::x509::{Certificate, SUPPORTED_KEYS};
use crate::Error;

/// The time between two readings of the files while no client connects.
const PERIOD: Duration = Duration::from_secs(5);

/// Returns the cryptography of TLS. It becomes the default of the process, from which QUIC takes the types of keys.
fn provider() -> &'static Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let _ = aws_lc_rs::default_provider().install_default();
        aws_lc_rs::default_provider().into()
    });
    &PROVIDER
}

/// Returns the file with the authorities that the system trusts. etcd takes those if `option` is missing.
pub fn authorities_of_system(option: &str) -> Result<PathBuf, String> {
    let file = openssl_probe::probe().cert_file;
    file.ok_or_else(|| format!("this system trusts no authorities: name one with {option}"))
}

/// A chain of certificates, and the key of the first one.
struct Identity {
    certified: Arc<CertifiedKey>,
    /// The same key in DER, for QUIC.
    private_key: Vec<u8>,
}

impl Identity {
    fn parse([cert, key]: &[File; 2]) -> Result<Self, String> {
        let mut chain = Vec::new();
        let mut public_key = Vec::new();
        for object in cert.objects(Kind::Certificate)? {
            if object.kind != Kind::Certificate {
                continue;
            }
            let certificate = Certificate::parse(&object.der)
                .ok_or_else(|| cert.error("a certificate is malformed"))?;
            if chain.is_empty() {
                certificate.check_key().map_err(|why| cert.error(why))?;
                public_key = certificate.public_key;
            }
            chain.push(CertificateDer::from(object.der));
        }
        let mut why = String::new();
        for object in key.objects(Kind::PrivateKey)? {
            if object.kind != Kind::PrivateKey {
                continue;
            }
            let der = PrivateKeyDer::try_from(object.der.clone()).map_err(|why| key.error(why))?;
            why = match provider().key_provider.load_private_key(der) {
                Ok(signer) if signer.public_key().is_some_and(|own| *own == *public_key) => {
                    let certified = CertifiedKey::new(chain, signer).into();
                    return Ok(Identity { certified, private_key: object.der });
                }
                Ok(_) => "it is that of another certificate".into(),
                Err(why) => why.to_string(),
            };
        }
        Err(key.error(format_args!("the key cannot be used with {}", cert.error(why))))
    }
}

/// Returns the client's end of TLS. `own` has the paths of the certificate and the key that it shows.
pub fn connector(trusted: &Path, own: Option<(&Path, &Path)>) -> Result<TlsConnector, Error> {
    let trusted = Trusted::parse(&[File::read(trusted)?])?;
    let own = own.map(|(cert, key)| Identity::parse(&[File::read(cert)?, File::read(key)?]));
    let servers =
        Servers { trusted: trusted.into(), revoked: Arc::default(), names: Arc::default() };
    connector_with(servers, own.transpose()?.as_ref())
}

fn connector_with(servers: Servers, own: Option<&Identity>) -> Result<TlsConnector, Error> {
    let builder = ClientConfig::builder_with_provider(Arc::clone(provider()))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(servers));
    let mut config = match own {
        Some(own) => {
            let identity = Arc::clone(&own.certified);
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".into()];
    // A resumed session shows no certificate.
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config).into())
}

/// Returns the common name of a certificate's subject.
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    Certificate::parse(certificate)?.subject.common
}

/// Says why a handshake has failed. Returns `None` if the cause is the network.
pub fn explain(error: &io::Error) -> Option<String> {
    error.get_ref()?.downcast_ref().map(describe)
}

fn describe(error: &rustls::Error) -> String {
    // A peer whose key we cannot check does not show its certificate at all, so its type can only be guessed.
    let keys = format!("its key must be of the type {SUPPORTED_KEYS}");
    match error {
        rustls::Error::InvalidCertificate(CertificateError::Other(why)) => why.to_string(),
        rustls::Error::NoCertificatesPresented => format!(
            "the client has shown no certificate. If it has one, a trusted authority must have issued it, and {keys}"
        ),
        why @ rustls::Error::AlertReceived(AlertDescription::HandshakeFailure) => {
            format!("{why}. If the other side has a certificate, {keys}")
        }
        why => why.to_string(),
    }
}

#[derive(Clone, Debug)]
pub struct Files {
    pub cert: PathBuf,
    pub key: PathBuf,
    /// With it, clients need a certificate.
    pub trusted: Option<PathBuf>,
    pub revoked: Option<PathBuf>,
    pub policy: Policy,
}

/// The contents of the files. Each is reloaded by itself, so that an unreadable key does not hold up a revocation.
struct Parts {
    identity: Watched<Identity, 2>,
    trusted: Option<Watched<Trusted, 1>>,
    revoked: Option<Watched<Revoked, 1>>,
    policy: Policy,
}

impl Parts {
    /// Reads the files that say who is admitted. Returns true if one is new.
    fn refresh_rules(&mut self) -> bool {
        let trusted = self.trusted.as_mut().is_some_and(Watched::refresh);
        let revoked = self.revoked.as_mut().is_some_and(Watched::refresh);
        trusted || revoked
    }

    /// Returns `None` if clients need no certificate.
    fn clients(&self) -> Option<Clients> {
        Some(Clients {
            trusted: Arc::clone(&self.trusted.as_ref()?.value),
            revoked: Revoked::of(self.revoked.as_ref()),
            names: self.policy.allowed_names(),
        })
    }

    fn server_config(&self) -> Result<Arc<ServerConfig>, rustls::Error> {
        let builder = self.policy.builder()?;
        let builder = match self.clients() {
            None => builder.with_no_client_auth(),
            Some(clients) => builder.with_client_cert_verifier(Arc::new(clients)),
        };
        let identity = SingleCertAndKey::from(Arc::clone(&self.identity.value.certified));
        let mut config = builder.with_cert_resolver(Arc::new(identity));
        config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
        if self.trusted.is_some() {
            // A resumed session shows no certificate, so a client could go on for ever after its own has expired.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }
        Ok(Arc::new(config))
    }
}

/// Reads its files for each connection, so certificates are renewed without a restart.
pub struct Acceptor {
    loaded: Mutex<Loaded>,
    /// Counts the changes of the trusted and the revoked certificates.
    generation: watch::Sender<u64>,
}

struct Loaded {
    parts: Parts,
    config: Arc<ServerConfig>,
}

impl Acceptor {
    pub fn new(files: Files) -> Result<Self, Error> {
        let mut parts = Parts {
            identity: Watched::new([files.cert, files.key], Identity::parse)?,
            trusted: files.trusted.map(|path| Watched::new([path], Trusted::parse)).transpose()?,
            revoked: files.revoked.map(|path| Watched::new([path], Revoked::parse)).transpose()?,
            policy: files.policy,
        };
        if let Some(revoked) = &mut parts.revoked {
            revoked.consequence = "new connections are refused";
        }
        let config = parts.server_config()?;
        Ok(Acceptor {
            loaded: Mutex::new(Loaded { parts, config }),
            generation: watch::Sender::new(0),
        })
    }

    fn loaded(&self) -> MutexGuard<'_, Loaded> {
        self.loaded.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a warning for each surprise that these files hold for an operator.
    pub fn warnings(&self) -> Vec<String> {
        match &self.loaded().parts.trusted {
            Some(trusted) => trusted.value.unusable().collect(),
            None => vec![
                "clients need no certificate, so whoever can reach it can read and write all keys: \
                 --trusted-ca-file demands one"
                    .into(),
            ],
        }
    }

    /// Says why a file is not in use, as of the last reading.
    pub fn problem(&self) -> Option<String> {
        let Parts { identity, trusted, revoked, .. } = &self.loaded().parts;
        let of_revoked = revoked.as_ref().and_then(|file| file.problem.clone());
        let of_trusted = trusted.as_ref().and_then(|file| file.problem.clone());
        of_revoked.or(of_trusted).or(identity.problem.clone())
    }

    /// Says that the certificate in use is about to expire, or has.
    pub fn expiry(&self) -> Option<String> {
        let certificate =
            Certificate::parse(self.loaded().parts.identity.value.certified.cert.first()?)?;
        certificate.expiry_warning(Duration::from_secs(UnixTime::now().as_secs()))
    }

    /// Keeps a finding raised while a file cannot be used, or the certificate must be renewed.
    pub async fn report(self: Arc<Self>, reporter: Reporter, finding: &'static str) {
        let mut had_problem = false;
        loop {
            tokio::time::sleep(PERIOD).await;
            self.current();
            let problem = self.problem().or_else(|| self.expiry());
            match &problem {
                None => reporter.clear(finding),
                Some(message) if had_problem => {
                    reporter.raise(finding, HealthState::Degraded, message)
                }
                // A renewal writes one file after the other, so a problem counts only if the next reading has one too.
                Some(_) => {}
            }
            had_problem = problem.is_some();
        }
    }

    /// Reads the files again, and returns the acceptor for the next handshake.
    pub fn current(&self) -> TlsAcceptor {
        let mut loaded = self.loaded();
        let list_problem = |parts: &Parts| parts.revoked.as_ref()?.problem.clone();
        let earlier_problem = list_problem(&loaded.parts);
        let has_new_identity = loaded.parts.identity.refresh();
        let has_new_rules = loaded.parts.refresh_rules();
        if has_new_rules {
            self.generation.send_modify(|generation| *generation += 1);
        }
        if has_new_identity || has_new_rules || list_problem(&loaded.parts) != earlier_problem {
            match loaded.parts.server_config() {
                Ok(config) => loaded.config = config,
                Err(why) => tracing::warn!("the earlier certificates stay in use: {why}"),
            }
        }
        Arc::clone(&loaded.config).into()
    }

    /// Returns a number that grows whenever the files may refuse somebody whom they have admitted.
    pub fn generation(&self) -> u64 {
        *self.generation.borrow()
    }

    /// Waits until the files refuse a client that was admitted with this chain, and says why. `checked` is the
    /// [generation](Self::generation) from before its handshake.
    pub async fn revocation(&self, chain: &[CertificateDer<'_>], mut checked: u64) -> String {
        let mut generations = self.generation.subscribe();
        loop {
            let _ = generations.wait_for(|generation| *generation != checked).await;
            checked = self.generation();
            let clients = self.loaded().parts.clients();
            if let Some(clients) = clients
                && let [own, intermediates @ ..] = chain
                && let Err(why) = clients.verify_client_cert(own, intermediates, UnixTime::now())
            {
                return describe(&why);
            }
        }
    }
}
