//! Decides whether the certificate of a client, of a peer, or of an etcd to import from is trusted.
//!
//! The crate webpki finds a path and checks its signatures. It differs from etcd in two ways, which this file makes up
//! for. It takes any trusted certificate for an authority, even one that has expired or may not sign. And it refuses a
//! peer whose own certificate is in the trusted file.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use super::files::{File, Kind, Object, Watched};
use super::provider;
use super::x509::{Certificate, RevocationList};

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
    /// In the order of `anchors`.
    certificates: Vec<(CertificateDer<'static>, Certificate)>,
    anchors: RootCertStore,
    names: Vec<DistinguishedName>,
    /// The revocation lists in the same file. Other servers obey those, so an operator may rely on them.
    revoked: Revoked,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trusted {
    pub fn parse([file]: &[File; 1]) -> Result<Self, String> {
        let objects = file.objects(Kind::Certificate)?;
        let revoked = Revoked::among(&objects, file)?;
        let mut anchors = RootCertStore::empty();
        let mut certificates = Vec::new();
        for object in objects.into_iter().filter(|object| object.kind == Kind::Certificate) {
            let der = CertificateDer::from(object.der);
            let (Some(certificate), Ok(())) = (Certificate::parse(&der), anchors.add(der.clone()))
            else {
                let number = certificates.len() + 1;
                return Err(file.error(format_args!("certificate number {number} is malformed")));
            };
            certificates.push((der, certificate));
        }
        let names = anchors.subjects();
        let algorithms = provider().signature_verification_algorithms;
        Ok(Trusted { certificates, anchors, names, revoked, algorithms })
    }

    /// Says which of the certificates can admit nobody, because of their keys.
    pub fn unusable(&self) -> impl Iterator<Item = String> {
        self.certificates.iter().filter_map(|(_, certificate)| certificate.check_key().err())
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
        chain[0].check_holder()?;
        usage.check(&chain[0])?;
        self.revoked.check(&chain)?;
        revoked.check(&chain)?;
        if self.certificates.iter().any(|(der, _)| der == own) {
            return Ok(chain.swap_remove(0));
        }
        let refusal = RefCell::new(None);
        let check_path = |path: &VerifiedPath<'_>| {
            self.check_issuers(path, usage, revoked).map_err(|why| {
                refusal.replace(Some(why));
                // The search goes on, because a renewed authority may follow an expired one.
                webpki::Error::UnknownIssuer
            })
        };
        let found = EndEntityCert::try_from(own).and_then(|holder| {
            let purpose =
                if usage.is_of_client { KeyUsage::client_auth() } else { KeyUsage::server_auth() };
            let anchors = &self.anchors.roots;
            let all = self.algorithms.all;
            holder
                .verify_for_usage(
                    all,
                    anchors,
                    intermediates,
                    usage.now,
                    purpose,
                    None,
                    Some(&check_path),
                )
                .map(drop)
        });
        match found {
            Ok(()) => Ok(chain.swap_remove(0)),
            Err(why) => Err(refusal.take().unwrap_or_else(|| self.explain(&why, &chain))),
        }
    }

    fn check_issuers(
        &self,
        path: &VerifiedPath<'_>,
        usage: Usage,
        revoked: &Revoked,
    ) -> Result<(), String> {
        let mut depth = 0;
        for intermediate in path.intermediate_certificates() {
            let issuer = Certificate::parse(&intermediate.der()).ok_or("an issuer is malformed")?;
            usage.check_issuer(&issuer, depth)?;
            depth += 1;
        }
        let mut all = self.anchors.roots.iter().zip(&self.certificates);
        let root = all.find(|(anchor, _)| std::ptr::eq(*anchor, path.anchor()));
        let (_, (_, root)) = root.ok_or("the authority is not trusted")?;
        self.revoked.check_authority(root)?;
        revoked.check_authority(root)?;
        usage.check_issuer(root, depth)
    }

    /// Says why there is no path from the first certificate of this chain to a trusted one.
    fn explain(&self, why: &webpki::Error, chain: &[Certificate]) -> String {
        let holder = &chain[0];
        let is_signed_by_other =
            |certificate: &&Certificate| certificate.issuer != certificate.subject;
        for certificate in chain.iter().filter(is_signed_by_other) {
            let known = chain.iter().chain(self.certificates.iter().map(|(_, trusted)| trusted));
            let mut issuers = known.filter(|issuer| issuer.subject == certificate.issuer);
            let checked = issuers.try_for_each(Certificate::check_key);
            if let Err(why) = checked.and_then(|()| certificate.check_signature_algorithm()) {
                return why;
            }
        }
        match why {
            _ if holder.issuer == holder.subject => {
                format!("{holder} is self-signed, and is not in the file of trusted certificates")
            }
            webpki::Error::UnknownIssuer => {
                format!(
                    "{holder} is issued by {}, which leads to no trusted authority",
                    holder.issuer
                )
            }
            webpki::Error::CaUsedAsEndEntity => format!(
                "{holder} is that of an authority: issue it with basicConstraints=CA:FALSE, or add it to the file of \
                 trusted certificates"
            ),
            _ => format!("{holder} has no valid path to a trusted authority: {why}"),
        }
    }
}

/// For what, and when, a certificate is shown.
#[derive(Clone, Copy)]
pub struct Usage {
    pub is_of_client: bool,
    pub now: UnixTime,
}

impl Usage {
    fn check(self, certificate: &Certificate) -> Result<(), String> {
        let now = Duration::from_secs(self.now.as_secs());
        let date = super::x509::date;
        if now < certificate.not_before {
            Err(format!("{certificate} is not valid before {}", date(certificate.not_before)))
        } else if now > certificate.not_after {
            Err(format!("{certificate} has expired at {}", date(certificate.not_after)))
        } else if self.is_of_client && !certificate.is_for_clients {
            Err(format!("{certificate} lacks clientAuth in its extended key usage"))
        } else if !self.is_of_client && !certificate.is_for_servers {
            Err(format!("{certificate} lacks serverAuth in its extended key usage"))
        } else if certificate.has_unknown_restriction {
            Err(format!("{certificate} has a critical extension that is not known"))
        } else {
            Ok(())
        }
    }

    /// `depth` is the number of authorities between this one and the holder.
    fn check_issuer(self, issuer: &Certificate, depth: u32) -> Result<(), String> {
        if !issuer.may_sign {
            return Err(format!("{issuer} has signed another, but is not that of an authority"));
        } else if issuer.max_path.is_some_and(|max| depth > max) {
            return Err(format!("{issuer} allows fewer than {depth} authorities below it"));
        }
        self.check(issuer)
    }
}

/// Wraps a message, so that it passes through rustls.
fn refused(why: String) -> Error {
    CertificateError::Other(OtherError(crate::Error::from(why).into())).into()
}

/// The methods that both verifiers have. They check that the peer has the key of its certificate.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signature, &self.trusted.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &self.trusted.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.trusted.algorithms.supported_schemes()
        }
    };
}

/// Verifies clients.
#[derive(Debug)]
pub struct Clients {
    pub trusted: Arc<Trusted>,
    pub revoked: Arc<Revoked>,
    /// If there are any, a certificate must be valid for one of them.
    pub names: Vec<ServerName<'static>>,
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
        self.trusted.verify(own, intermediates, usage, &self.revoked).map_err(refused)?;
        if !self.names.is_empty() && !self.names.iter().any(|name| has_name(own, name)) {
            let why = "the certificate has no name of --client-cert-allowed-hostname";
            return Err(refused(why.into()));
        }
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!();
}

/// The names of which a peer's certificate must have one. An empty list demands none.
#[derive(Debug, Default)]
pub struct PeerNames {
    pub common: Vec<String>,
    pub hosts: Vec<ServerName<'static>>,
}

impl PeerNames {
    /// Checks a certificate, which is given both parsed and in DER.
    pub fn check(&self, certificate: &Certificate, der: &CertificateDer<'_>) -> Result<(), String> {
        let common = certificate.subject.common.as_ref();
        if !self.common.is_empty() && !common.is_some_and(|name| self.common.contains(name)) {
            return Err(format!("{certificate} has no name of --peer-cert-allowed-cn"));
        }
        if !self.hosts.is_empty() && !self.hosts.iter().any(|name| has_name(der, name)) {
            return Err(format!("{certificate} has no name of --peer-cert-allowed-hostname"));
        }
        Ok(())
    }
}

/// Returns true if a certificate is valid for this host or address.
pub fn has_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    let parsed = ParsedCertificate::try_from(certificate);
    parsed.and_then(|parsed| verify_server_name(&parsed, name)).is_ok()
}

/// Verifies servers.
#[derive(Debug)]
pub struct Servers {
    pub trusted: Arc<Trusted>,
    pub revoked: Arc<Revoked>,
    pub names: Arc<PeerNames>,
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
        self.names.check(&holder, own).map_err(refused)?;
        verify_server_name(&ParsedCertificate::try_from(own)?, name)?;
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}
