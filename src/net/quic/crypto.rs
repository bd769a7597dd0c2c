//! The TLS handshake of QUIC, with identities that are derived from the cluster's secret keys.
//!
//! Each secret gives two Ed25519 key pairs: one for the side that dials, and one for the side that accepts. They are sent
//! as raw public keys (RFC 7250). The dialling side names the id of its key as the server name, and each side then proves
//! that it has the secret. Sessions are never resumed, so each connection proves that again.
//!
//! **Architecture invariant: only this file names the provider of cryptography.**

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use quinn_proto::Side;
use quinn_proto::crypto::Session;
use quinn_proto::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::{CryptoProvider, ring, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible,
    SignatureScheme,
};

use super::x509::X509;
use crate::wire::keys::{Key, Keyring};

/// The name of the application protocol. Later versions keep it, and name their version in each frame.
pub(super) const ALPN: &[u8] = b"synod/9";

/// The bytes before the seed of an Ed25519 key in PKCS #8 (RFC 8410, section 10.3).
const PKCS8_PREFIX: [u8; 16] =
    [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// Returns a provider with one cipher and one key exchange. The default would prefer P-384, which takes milliseconds.
#[allow(deprecated, reason = "ring has no post-quantum key exchange; docs/security.md says so")]
fn provider() -> CryptoProvider {
    CryptoProvider {
        cipher_suites: vec![ring::cipher_suite::TLS13_AES_128_GCM_SHA256],
        kx_groups: vec![ring::kx_group::X25519],
        ..ring::default_provider()
    }
}

/// Returns the provider for certificates, whose types of keys the program chooses.
pub fn provider_for_certificates() -> Arc<CryptoProvider> {
    let mut own = provider();
    if let Some(of_program) = CryptoProvider::get_default() {
        own.key_provider = of_program.key_provider;
        own.signature_verification_algorithms = of_program.signature_verification_algorithms;
    }
    Arc::new(own)
}

/// Returns the server name under which the holder of this key dials.
pub(super) fn server_name(key: &Key) -> String {
    format!("k{:08x}", u32::from_be_bytes(key.id))
}

/// Returns the seed of the key pair with which this side proves that it has `key`.
fn seed(key: &Key, side: Side) -> [u8; 32] {
    let context = match side {
        Side::Client => "synod 8 tls client",
        Side::Server => "synod 8 tls server",
    };
    blake3::derive_key(context, &key.secret)
}

/// Returns the private key of Ed25519 with this seed, in PKCS #8.
fn private_key(seed: [u8; 32]) -> Vec<u8> {
    [&PKCS8_PREFIX[..], &seed].concat()
}

/// Returns the private and the public key of Ed25519 with this seed, in DER. The simulator makes certificates of them.
#[cfg(feature = "simulator")]
pub fn key_pair(seed: [u8; 32]) -> Option<(Vec<u8>, Vec<u8>)> {
    let private = PrivatePkcs8KeyDer::from(private_key(seed));
    let signer = provider().key_provider.load_private_key(private.into()).ok()?;
    Some((private_key(seed), signer.public_key()?.to_vec()))
}

/// The TLS identities of the keys that are valid now.
#[derive(Debug)]
pub(super) struct Identities {
    keyring: Arc<Keyring>,
    provider: Arc<CryptoProvider>,
    /// The key pairs by their seeds. Without them, each handshake would derive a pair for each key of the file.
    pairs: Mutex<BTreeMap<[u8; 32], Arc<CertifiedKey>>>,
    /// Takes the place of all these, if members know each other by certificates.
    x509: Option<X509>,
}

impl Identities {
    pub(super) fn new(keyring: Arc<Keyring>) -> Arc<Self> {
        let provider = Arc::new(provider());
        let certificates = keyring.certificates().cloned();
        let x509 =
            certificates.map(|certificates| X509::new(certificates, provider_for_certificates()));
        Arc::new(Identities { keyring, provider, pairs: Mutex::default(), x509 })
    }

    /// Returns the settings for dialling with this key.
    pub(super) fn client_config(&self, key: &Key, to: SocketAddr) -> io::Result<QuicClientConfig> {
        if let Some(x509) = &self.x509 {
            return x509.client_config(to);
        }
        let own = self.pair(key, Side::Client).map_err(io::Error::other)?;
        let server = self.pair(key, Side::Server).map_err(io::Error::other)?;
        let verifier = ExpectedServer { pair: server, provider: Arc::clone(&self.provider) };
        let mut config = rustls::ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(own)));
        config.resumption = Resumption::disabled();
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.try_into().map_err(io::Error::other)
    }

    /// Returns the settings for accepting the holders of all valid keys.
    pub(super) fn server_config(self: &Arc<Self>) -> io::Result<QuicServerConfig> {
        let mut config = rustls::ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .with_client_cert_verifier(Arc::<Self>::clone(self))
            .with_cert_resolver(Arc::<Self>::clone(self));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.try_into().map_err(io::Error::other)
    }

    /// Returns the settings for accepting this peer.
    pub(super) fn server_config_for(
        self: &Arc<Self>,
        peer: SocketAddr,
    ) -> io::Result<QuicServerConfig> {
        match &self.x509 {
            Some(x509) => x509.server_config(peer),
            None => self.server_config(),
        }
    }

    /// Returns the key that the dialling side of a finished handshake has proved, if it is still valid.
    pub(super) fn key_of_client(&self, session: &dyn Session) -> Option<Key> {
        let chain = session.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
        if self.x509.is_some() {
            // The handshake has checked the chain.
            return self.keyring.read().own;
        }
        self.key_with_public(chain.first()?)
    }

    /// See [`X509::still_admits`]. A key is checked for each frame anyway.
    pub(super) fn still_admits(
        &self,
        connection: &quinn_proto::Connection,
        checked: &mut u64,
    ) -> bool {
        self.x509.as_ref().is_none_or(|x509| x509.still_admits(connection, checked))
    }

    fn key_with_public(&self, public: &CertificateDer<'_>) -> Option<Key> {
        let has_public = |key: &Key| {
            self.pair(key, Side::Client).is_ok_and(|pair| pair.cert.first() == Some(public))
        };
        self.valid_keys().into_iter().find(has_public)
    }

    fn valid_keys(&self) -> Vec<Key> {
        self.keyring.read().valid.clone()
    }

    fn pair(&self, key: &Key, side: Side) -> Result<Arc<CertifiedKey>, Error> {
        let own_seed = seed(key, side);
        let mut pairs = self.pairs.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pair) = pairs.get(&own_seed) {
            return Ok(Arc::clone(pair));
        }
        // Some pairs must be of keys that are gone. They would otherwise add up with each rotation.
        if pairs.len() > 2 * self.keyring.read().valid.len() {
            pairs.clear();
        }
        let private = PrivatePkcs8KeyDer::from(private_key(own_seed));
        let signer = self.provider.key_provider.load_private_key(private.into())?;
        let public = signer.public_key().ok_or(Error::General("no public key".to_owned()))?;
        let public = CertificateDer::from(public.to_vec());
        let pair = Arc::new(CertifiedKey::new(vec![public], signer));
        pairs.insert(own_seed, Arc::clone(&pair));
        Ok(pair)
    }
}

fn verify_signature(
    provider: &CryptoProvider,
    message: &[u8],
    public: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let algorithms = &provider.signature_verification_algorithms;
    verify_tls13_signature_with_raw_key(message, &public.as_ref().into(), signature, algorithms)
}

impl ResolvesServerCert for Identities {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name()?;
        let key = self.valid_keys().into_iter().find(|key| server_name(key) == name)?;
        self.pair(&key, Side::Server).ok()
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }
}

impl ClientCertVerifier for Identities {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        public: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.key_with_public(public) {
            Some(_) => Ok(ClientCertVerified::assertion()),
            None => Err(CertificateError::UnknownIssuer.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _public: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls13RequiredForQuic.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        public: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(&self.provider, message, public, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

/// Accepts only a server that has the secret with which this side dials.
#[derive(Debug)]
struct ExpectedServer {
    pair: Arc<CertifiedKey>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for ExpectedServer {
    fn verify_server_cert(
        &self,
        public: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.pair.cert.first() == Some(public) {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(CertificateError::UnknownIssuer.into())
        }
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _public: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls13RequiredForQuic.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        public: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(&self.provider, message, public, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}
