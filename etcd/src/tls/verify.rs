//! Decides whether the certificate of a client, of a peer, or of an etcd to import from is trusted.

use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::verify_tls13_signature_with_raw_key;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};

use super::files::{File, Kind, Object, Watched};
use super::path::{self, Usage};
use super::provider;
use super::x509::{Certificate, RevocationList, is_signed};

/// The revocation lists of a file.
#[derive(Debug, Default)]
pub struct Revoked {
    lists: Vec<RevocationList>,
    /// Why the file cannot be used. It may revoke anybody then.
    problem: Option<String>,
}

impl Revoked {
    pub fn parse([file]: &[File; 1]) -> Result<Self, String> {
        Revoked::among(&file.objects(Kind::RevocationList)?, file)
    }

    /// Returns what counts at the last reading of this file, if there is one.
    pub fn of(file: Option<&Watched<Revoked, 1>>) -> Arc<Self> {
        match file {
            Some(Watched { problem: None, value, .. }) => Arc::clone(value),
            Some(file) => Arc::new(Revoked { lists: Vec::new(), problem: file.problem.clone() }),
            None => Arc::default(),
        }
    }

    fn among(objects: &[Object], file: &File) -> Result<Self, String> {
        let lists = objects.iter().filter(|object| object.kind == Kind::RevocationList);
        let lists: Option<_> = lists.map(|list| RevocationList::parse(&list.der)).collect();
        let lists =
            lists.ok_or_else(|| file.error("a list of revoked certificates is malformed"))?;
        Ok(Revoked { lists, problem: None })
    }

    /// Like etcd, this looks only at serial numbers. So a list counts whoever has issued it, and also after its end.
    fn check(&self, chain: &[Certificate]) -> Result<(), String> {
        if let Some(problem) = &self.problem {
            return Err(problem.clone());
        }
        for certificate in chain {
            for list in &self.lists {
                check_not_listed(certificate, list)?;
            }
        }
        Ok(())
    }

    /// Checks a trusted authority, which a holder need not show. Only the lists of its own issuer count, because the
    /// serial number of a root is often that of a holder too.
    fn check_authority(&self, authority: &Certificate) -> Result<(), String> {
        for list in &self.lists {
            if list.issuer == authority.issuer && list.issuer != authority.subject {
                check_not_listed(authority, list)?;
            }
        }
        Ok(())
    }
}

fn check_not_listed(certificate: &Certificate, list: &RevocationList) -> Result<(), String> {
    if !list.serials.contains(&certificate.serial) {
        return Ok(());
    }
    Err(format!(
        "{certificate} is revoked: its serial number {:02X} is in the list of {}",
        certificate.serial, list.issuer
    ))
}

/// What a file of trusted certificates has.
#[derive(Debug)]
pub struct Trusted {
    certificates: Vec<Certificate>,
    names: Vec<DistinguishedName>,
    /// The revocation lists in the same file. Other servers obey those, so an operator may rely on them.
    revoked: Revoked,
}

impl Trusted {
    pub fn parse([file]: &[File; 1]) -> Result<Self, String> {
        let objects = file.objects(Kind::Certificate)?;
        let revoked = Revoked::among(&objects, file)?;
        let mut certificates = Vec::new();
        for object in objects.into_iter().filter(|object| object.kind == Kind::Certificate) {
            let Some(certificate) = Certificate::parse(&object.der) else {
                let number = certificates.len() + 1;
                return Err(file.error(format_args!("certificate number {number} is malformed")));
            };
            certificates.push(certificate);
        }
        let names = certificates.iter().map(|it| it.subject.encoded.clone().into()).collect();
        Ok(Trusted { certificates, names, revoked })
    }

    /// Says which of the certificates can admit nobody, because of their keys.
    pub fn unusable(&self) -> impl Iterator<Item = String> {
        self.certificates.iter().filter_map(|certificate| certificate.check_key().err())
    }

    /// Checks the chain that the other side has shown, and returns the certificate of its holder.
    pub fn verify(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: Usage,
        revoked: &Revoked,
    ) -> Result<Certificate, String> {
        let chain = std::iter::once(own).chain(intermediates).map(|der| Certificate::parse(der));
        let mut chain: Vec<_> = chain.collect::<Option<_>>().ok_or("a certificate is malformed")?;
        chain[0].check_key()?;
        usage.check(&chain[0])?;
        self.revoked.check(&chain)?;
        revoked.check(&chain)?;
        if self.certificates.iter().all(|trusted| trusted.der != **own) {
            let check = |path: &[&Certificate]| {
                let root = path[path.len() - 1];
                self.revoked.check_authority(root)?;
                revoked.check_authority(root)?;
                usage.check_path(path)
            };
            path::find(&chain, &self.certificates, &check)
                .map_err(|refusal| refusal.unwrap_or_else(|| self.explain(&chain)))?;
        }
        Ok(chain.swap_remove(0))
    }

    /// Says why there is no path from the first certificate of this chain to a trusted one.
    fn explain(&self, chain: &[Certificate]) -> String {
        for certificate in chain.iter().filter(|it| it.issuer != it.subject) {
            let known = chain.iter().chain(&self.certificates);
            let mut issuers = known.filter(|issuer| issuer.subject == certificate.issuer);
            let checked = issuers.try_for_each(Certificate::check_key);
            if let Err(why) = checked.and_then(|()| certificate.check_signature_algorithm()) {
                return why;
            }
        }
        let holder = &chain[0];
        if holder.issuer == holder.subject {
            format!("{holder} is self-signed, and is not in the file of trusted certificates")
        } else {
            format!("{holder} is issued by {}, which leads to no trusted authority", holder.issuer)
        }
    }
}

/// Wraps a message, so that it passes through rustls.
fn refused(why: String) -> Error {
    CertificateError::Other(OtherError(crate::Error::from(why).into())).into()
}

fn public_key(certificate: &CertificateDer<'_>) -> Result<Vec<u8>, Error> {
    Ok(Certificate::parse(certificate).ok_or(CertificateError::BadEncoding)?.public_key)
}

/// The methods that both verifiers have. They check that the peer has the key of its certificate. The functions of rustls
/// for that would parse it by the rules of the web.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let schemes = provider().signature_verification_algorithms.mapping.iter();
            let algorithms =
                schemes.filter(|(scheme, _)| *scheme == signature.scheme).flat_map(|(_, all)| *all);
            if !is_signed(message, signature.signature(), &public_key(certificate)?, algorithms) {
                return Err(CertificateError::BadSignature.into());
            }
            Ok(HandshakeSignatureValid::assertion())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let key = public_key(certificate)?.into();
            let algorithms = &provider().signature_verification_algorithms;
            verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            provider().signature_verification_algorithms.supported_schemes()
        }
    };
}

/// The names of which a certificate must have one. An empty list demands none.
#[derive(Clone, Debug, Default)]
pub struct AllowedNames {
    pub common: Vec<String>,
    pub hosts: Vec<ServerName<'static>>,
}

impl AllowedNames {
    /// `side` is `client` or `peer`, as in the names of the options.
    pub fn check(&self, certificate: &Certificate, side: &str) -> Result<(), String> {
        let common = certificate.subject.common.as_ref();
        if !self.common.is_empty() && !common.is_some_and(|name| self.common.contains(name)) {
            return Err(format!("{certificate} has no name of --{side}-cert-allowed-cn"));
        }
        if !self.hosts.is_empty() && !self.hosts.iter().any(|name| certificate.names.cover(name)) {
            return Err(format!("{certificate} has no name of --{side}-cert-allowed-hostname"));
        }
        Ok(())
    }
}

/// Verifies clients.
#[derive(Debug)]
pub struct Clients {
    pub trusted: Arc<Trusted>,
    pub revoked: Arc<Revoked>,
    pub names: AllowedNames,
}

impl ClientCertVerifier for Clients {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trusted.names
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let usage = Usage { is_of_client: true, now };
        let holder =
            self.trusted.verify(own, intermediates, usage, &self.revoked).map_err(refused)?;
        self.names.check(&holder, "client").map_err(refused)?;
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!();
}

/// Verifies servers.
#[derive(Debug)]
pub struct Servers {
    pub trusted: Arc<Trusted>,
    pub revoked: Arc<Revoked>,
    pub names: Arc<AllowedNames>,
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let usage = Usage { is_of_client: false, now };
        let holder =
            self.trusted.verify(own, intermediates, usage, &self.revoked).map_err(refused)?;
        self.names.check(&holder, "peer").map_err(refused)?;
        if !holder.names.cover(name) {
            return Err(refused(format!("{holder} is not valid for the name {}", name.to_str())));
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}
