//! The TLS handshake of QUIC, for members that know each other by [`Certificates`].
//!
//! Whether a certificate is admitted may depend on the peer's address, which rustls does not tell a verifier. So each
//! handshake gets settings of its own.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use quinn_proto::Connection;
use quinn_proto::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible,
    SignatureScheme,
};

use super::crypto::ALPN;
use crate::wire::certificates::Certificates;

#[derive(Debug)]
pub(super) struct X509 {
    certificates: Arc<dyn Certificates>,
    provider: Arc<CryptoProvider>,
    /// The last identity as a server, and as a client. Loading a key of RSA takes as long as a handshake.
    loaded: Mutex<[Option<Arc<CertifiedKey>>; 2]>,
}

impl X509 {
    pub(super) fn new(certificates: Arc<dyn Certificates>, provider: Arc<CryptoProvider>) -> Self {
        X509 { certificates, provider, loaded: Mutex::default() }
    }

    pub(super) fn client_config(&self, server: SocketAddr) -> io::Result<QuicClientConfig> {
        let mut config = rustls::ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(self.verifier(server))
            .with_client_cert_resolver(self.identity(true)?);
        config.resumption = Resumption::disabled();
        config.enable_sni = false;
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.try_into().map_err(io::Error::other)
    }

    pub(super) fn server_config(&self, client: SocketAddr) -> io::Result<QuicServerConfig> {
        let mut config = rustls::ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .with_client_cert_verifier(self.verifier(client))
            .with_cert_resolver(self.identity(false)?);
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.try_into().map_err(io::Error::other)
    }

    /// Returns false if the peer of an established connection is no longer admitted. `checked` is the
    /// [generation](Certificates::generation) of the last check.
    pub(super) fn still_admits(&self, connection: &Connection, checked: &mut u64) -> bool {
        let generation = self.certificates.generation();
        if std::mem::replace(checked, generation) == generation {
            return true;
        }
        let Some(identity) = connection.crypto_session().peer_identity() else { return false };
        let Ok(chain) = identity.downcast::<Vec<CertificateDer<'static>>>() else { return false };
        let chain: Vec<&[u8]> = chain.iter().map(|certificate| &**certificate).collect();
        let address = connection.remote_address().ip().to_canonical();
        self.certificates.admits(&chain, address, connection.side().is_server())
    }

    fn verifier(&self, peer: SocketAddr) -> Arc<Verifier> {
        Arc::new(Verifier {
            certificates: Arc::clone(&self.certificates),
            provider: Arc::clone(&self.provider),
            peer: peer.ip().to_canonical(),
        })
    }

    fn identity(&self, is_client: bool) -> io::Result<Arc<SingleCertAndKey>> {
        let (chain, key) = self.certificates.own(is_client);
        let chain: Vec<CertificateDer<'static>> = chain.into_iter().map(Into::into).collect();
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let [of_server, of_client] = &mut *loaded;
        let last = if is_client { of_client } else { of_server };
        // A certificate has only one key, so the same chain needs no new one.
        let identity = match last.take().filter(|last| last.cert == chain) {
            Some(identity) => identity,
            None => {
                let key = PrivateKeyDer::try_from(key).map_err(io::Error::other)?;
                let key = self.provider.key_provider.load_private_key(key);
                Arc::new(CertifiedKey::new(chain, key.map_err(io::Error::other)?))
            }
        };
        *last = Some(Arc::clone(&identity));
        Ok(Arc::new(identity.into()))
    }
}

/// Verifies the peer of one handshake.
#[derive(Debug)]
struct Verifier {
    certificates: Arc<dyn Certificates>,
    provider: Arc<CryptoProvider>,
    peer: IpAddr,
}

impl Verifier {
    fn verify(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        is_client: bool,
    ) -> Result<(), Error> {
        let mut chain: Vec<&[u8]> = vec![own];
        chain.extend(intermediates.iter().map(|certificate| &**certificate));
        if self.certificates.admits(&chain, self.peer, is_client) {
            Ok(())
        } else {
            Err(CertificateError::ApplicationVerificationFailure.into())
        }
    }
}

/// The methods that both traits have. They check that the peer has the key of its certificate.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _message: &[u8],
            _certificate: &CertificateDer<'_>,
            _signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls13RequiredForQuic.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let key =
                self.certificates.public_key(certificate).ok_or(CertificateError::BadEncoding)?;
            let algorithms = &self.provider.signature_verification_algorithms;
            verify_tls13_signature_with_raw_key(message, &key.into(), signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.provider.signature_verification_algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(own, intermediates, false).map(|()| ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(own, intermediates, true).map(|()| ClientCertVerified::assertion())
    }

    verify_signatures!();
}
