//! What the checks need of certificates and revocation lists (RFC 5280).
//!
//! The crate x509-parser reads them. It leaves the meaning of a string's type to its caller.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use tokio_rustls::rustls::pki_types::SignatureVerificationAlgorithm;
use webpki::RawPublicKeyEntity;
use x509_parser::asn1_rs::{Any, Class, FromDer, Oid, Tag};
use x509_parser::extensions::{GeneralSubtree, ParsedExtension, X509Extension};
use x509_parser::num_bigint::BigUint;
use x509_parser::oid_registry as oids;
use x509_parser::prelude::{
    ASN1Time, CertificateRevocationList, SubjectPublicKeyInfo, X509Certificate, X509Name,
    X509Version,
};
use x509_parser::public_key::PublicKey;

use super::issuance::Issuance;
use super::names::{Constraints, Names};
use super::provider;

/// The extensions that may be critical.
const KNOWN_EXTENSIONS: [Oid<'static>; 10] = [
    oids::OID_X509_EXT_KEY_USAGE,
    oids::OID_X509_EXT_BASIC_CONSTRAINTS,
    oids::OID_X509_EXT_EXTENDED_KEY_USAGE,
    oids::OID_X509_EXT_SUBJECT_ALT_NAME,
    oids::OID_X509_EXT_NAME_CONSTRAINTS,
    oids::OID_X509_EXT_CRL_DISTRIBUTION_POINTS,
    oids::OID_X509_EXT_CERTIFICATE_POLICIES,
    oids::OID_X509_EXT_POLICY_MAPPINGS,
    oids::OID_X509_EXT_POLICY_CONSTRAINTS,
    oids::OID_X509_EXT_INHIBIT_ANY_POLICY,
];

/// Types of keys and of signatures: the identifier, the name, and whether it is supported.
const ALGORITHMS: &[(&str, &str, bool)] = &[
    ("1.2.840.10045.3.1.7", "P-256", true),
    ("1.3.132.0.34", "P-384", true),
    ("1.3.132.0.35", "P-521", true),
    ("1.3.101.112", "Ed25519", true),
    ("1.2.840.10045.4.3.2", "ECDSA with SHA-256", true),
    ("1.2.840.10045.4.3.3", "ECDSA with SHA-384", true),
    ("1.2.840.10045.4.3.4", "ECDSA with SHA-512", true),
    ("1.2.840.113549.1.1.11", "RSA with SHA-256", true),
    ("1.2.840.113549.1.1.12", "RSA with SHA-384", true),
    ("1.2.840.113549.1.1.13", "RSA with SHA-512", true),
    ("1.2.840.113549.1.1.10", "RSA-PSS", true),
    ("1.3.132.0.33", "P-224", false),
    ("1.3.132.0.10", "secp256k1", false),
    ("1.3.101.113", "Ed448", false),
    ("1.2.840.10040.4.1", "DSA", false),
    ("1.2.840.10045.4.1", "ECDSA with SHA-1", false),
    ("1.2.840.10045.4.3.1", "ECDSA with SHA-224", false),
    ("1.2.840.113549.1.1.4", "RSA with MD5", false),
    ("1.2.840.113549.1.1.5", "RSA with SHA-1", false),
    ("1.2.840.113549.1.1.14", "RSA with SHA-224", false),
];

pub const SUPPORTED_KEYS: &str = "P-256, P-384, P-521, Ed25519 or RSA of 2,048 bits or more";

#[derive(Debug)]
pub struct Certificate {
    pub der: Vec<u8>,
    pub is_version_1: bool,
    pub serial: BigUint,
    pub subject: Name,
    pub issuer: Name,
    /// Both are times since 1970.
    pub not_before: Duration,
    pub not_after: Duration,
    /// A `SubjectPublicKeyInfo` in DER.
    pub public_key: Vec<u8>,
    signature: Signature,
    /// The name of the algorithm, if it is not supported.
    unsupported_key: Option<String>,
    unsupported_signature: Option<String>,
    /// True for an authority whose key usage allows to sign certificates.
    pub may_sign: bool,
    /// The most authorities between this one and a holder.
    pub max_path: Option<u32>,
    /// What its extended key usage allows. Without one, it is good for all purposes.
    pub is_for_clients: bool,
    pub is_for_servers: bool,
    /// True if it has a critical extension that is not known, which may restrict it in any way.
    pub has_unknown_restriction: bool,
    pub names: Names,
    pub constraints: Constraints,
    pub issuance: Issuance,
}

/// What the issuer of a certificate has signed, and how. All are in DER.
#[derive(Debug)]
struct Signature {
    message: Vec<u8>,
    algorithm: Vec<u8>,
    value: Vec<u8>,
}

impl Signature {
    fn of(parsed: &X509Certificate<'_>, der: &[u8]) -> Option<Self> {
        let message = parsed.tbs_certificate.as_ref();
        let (_, whole) = Any::from_der(der).ok()?;
        let (_, algorithm) = Any::from_der(whole.data.get(message.len()..)?).ok()?;
        (parsed.signature_algorithm == parsed.signature).then(|| Signature {
            message: message.to_vec(),
            algorithm: algorithm.data.to_vec(),
            value: parsed.signature_value.data.to_vec(),
        })
    }
}

/// Returns true if the holder of this public key has made the signature, with one of these algorithms.
pub fn is_signed<'a>(
    message: &[u8],
    signature: &[u8],
    public_key: &[u8],
    mut algorithms: impl Iterator<Item = &'a &'static dyn SignatureVerificationAlgorithm>,
) -> bool {
    RawPublicKeyEntity::try_from(&public_key.into()).is_ok_and(|key| {
        algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}

impl Certificate {
    pub fn parse(der: &[u8]) -> Option<Self> {
        let ([], parsed) = X509Certificate::from_der(der).ok()? else { return None };
        let mut certificate = Certificate {
            der: der.to_vec(),
            is_version_1: parsed.version == X509Version::V1,
            serial: parsed.serial.clone(),
            subject: Name::of(parsed.subject()),
            issuer: Name::of(parsed.issuer()),
            not_before: since_1970(parsed.validity().not_before),
            not_after: since_1970(parsed.validity().not_after),
            public_key: parsed.public_key().raw.to_vec(),
            signature: Signature::of(&parsed, der)?,
            unsupported_key: unsupported_key(parsed.public_key()),
            unsupported_signature: unsupported(&parsed.signature.algorithm),
            may_sign: false,
            max_path: None,
            is_for_clients: true,
            is_for_servers: true,
            has_unknown_restriction: false,
            names: Names::default(),
            constraints: Constraints::default(),
            issuance: Issuance::default(),
        };
        certificate.issuance.is_self_issued = certificate.subject == certificate.issuer;
        // The map fails if an extension is repeated.
        for extension in parsed.extensions_map().ok()?.values() {
            certificate.add_extension(extension)?;
        }
        certificate.may_sign &= parsed.key_usage().ok()?.is_none_or(|it| it.value.key_cert_sign());
        (parsed.version == X509Version::V3 || parsed.extensions().is_empty()).then_some(certificate)
    }

    /// Returns `None` if the extension is malformed.
    fn add_extension(&mut self, extension: &X509Extension<'_>) -> Option<()> {
        let mut is_known = KNOWN_EXTENSIONS.contains(&extension.oid);
        match extension.parsed_extension() {
            ParsedExtension::BasicConstraints(constraints) => {
                self.may_sign = constraints.ca;
                self.max_path = constraints.path_len_constraint;
            }
            ParsedExtension::ExtendedKeyUsage(purposes) => {
                self.is_for_clients = purposes.any || purposes.client_auth;
                self.is_for_servers = purposes.any || purposes.server_auth;
            }
            ParsedExtension::SubjectAlternativeName(names) => {
                self.names = Names::of(&names.general_names)?;
                is_known = self.names.count() > 0;
            }
            ParsedExtension::NameConstraints(constraints) => {
                let names = |subtrees: &Option<Vec<GeneralSubtree<'_>>>| {
                    Names::of(subtrees.iter().flatten().map(|subtree| &subtree.base))
                };
                let permitted = names(&constraints.permitted_subtrees)?;
                let excluded = names(&constraints.excluded_subtrees)?;
                // The parser gives no subtrees for those that it cannot read.
                constraints
                    .permitted_subtrees
                    .as_ref()
                    .or(constraints.excluded_subtrees.as_ref())?;
                is_known = !permitted.has_unknown && !excluded.has_unknown;
                self.constraints = Constraints { permitted, excluded };
            }
            ParsedExtension::CertificatePolicies(policies) => {
                self.issuance.policies =
                    policies.iter().map(|it| it.policy_id.to_id_string()).collect();
            }
            ParsedExtension::PolicyMappings(all) => {
                for mapping in &all.mappings {
                    let pair = [&mapping.issuer_domain_policy, &mapping.subject_domain_policy];
                    self.issuance.mappings.push(pair.map(Oid::to_id_string).into());
                }
            }
            ParsedExtension::PolicyConstraints(constraints) => {
                self.issuance.demands_policy = constraints.require_explicit_policy;
                self.issuance.forbids_mapping = constraints.inhibit_policy_mapping;
            }
            ParsedExtension::InhibitAnyPolicy(after) => {
                self.issuance.forbids_any = Some(after.skip_certs)
            }
            ParsedExtension::ParseError { .. } if is_known => return None,
            _ => {}
        }
        self.has_unknown_restriction |= extension.critical && !is_known;
        Some(())
    }

    pub fn is_signed_by(&self, issuer: &Certificate) -> bool {
        let Signature { message, algorithm, value } = &self.signature;
        let all = provider().signature_verification_algorithms.all.iter();
        let fitting = all.filter(|it| *it.signature_alg_id() == **algorithm);
        is_signed(message, value, &issuer.public_key, fitting)
    }

    /// Returns true if both are of the same holder, as before and after a renewal.
    pub fn is_twin_of(&self, other: &Certificate) -> bool {
        self.subject == other.subject
            && self.public_key == other.public_key
            && self.names == other.names
    }

    /// Returns a warning during the last tenth of its life, but for at most 30 days, and after its end. Tools renew a
    /// certificate earlier than that.
    pub fn expiry_warning(&self, now: Duration) -> Option<String> {
        let notice = (self.not_after.saturating_sub(self.not_before) / 10)
            .min(Duration::from_hours(30 * 24));
        let verb = if now > self.not_after { "has expired" } else { "expires" };
        (now + notice > self.not_after).then(|| {
            format!(
                "{self} {verb} at {}, and no new connection works after that: renew it",
                date(self.not_after)
            )
        })
    }

    /// Fails if its key can neither be used nor checked.
    pub fn check_key(&self) -> Result<(), String> {
        let Some(algorithm) = &self.unsupported_key else { return Ok(()) };
        Err(format!(
            "{self} has a key of the type {algorithm}, which is not supported: take {SUPPORTED_KEYS}"
        ))
    }

    /// Fails if its issuer's signature cannot be checked.
    pub fn check_signature_algorithm(&self) -> Result<(), String> {
        let Some(algorithm) = &self.unsupported_signature else { return Ok(()) };
        Err(format!(
            "{self} is signed by {algorithm}, which is not supported: sign it with SHA-256"
        ))
    }
}

/// Shows a time since 1970.
pub fn date(time: Duration) -> jiff::Timestamp {
    jiff::Timestamp::from_second(time.as_secs().cast_signed()).unwrap_or(jiff::Timestamp::MAX)
}

impl fmt::Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the certificate of {}", self.subject)
    }
}

/// A list of version 1 or 2.
#[derive(Debug)]
pub struct RevocationList {
    pub issuer: Name,
    pub serials: BTreeSet<BigUint>,
}

impl RevocationList {
    pub fn parse(der: &[u8]) -> Option<Self> {
        let ([], list) = CertificateRevocationList::from_der(der).ok()? else { return None };
        let serials = list.iter_revoked_certificates().map(|entry| entry.serial().clone());
        Some(RevocationList { issuer: Name::of(list.issuer()), serials: serials.collect() })
    }
}

/// The name of a subject or an issuer. It is shown by its common name.
#[derive(Debug, PartialEq, Eq)]
pub struct Name {
    pub encoded: Vec<u8>,
    /// As in Go, it is the last of several. It is `None` if that one is no text.
    pub common: Option<String>,
}

impl Name {
    /// The most characters that are shown. RFC 5280 allows no more, but programs do.
    const MAX_SHOWN: usize = 64;

    fn of(name: &X509Name<'_>) -> Self {
        let common = name.iter_common_name().last().and_then(|last| text_of(last.attr_value()));
        Name { encoded: name.as_raw().to_vec(), common }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let common = self.common.as_deref().unwrap_or_default();
        // Anybody can choose this text, and it goes to the log, so it is escaped.
        write!(f, "{:?}", common.chars().take(Name::MAX_SHOWN).collect::<String>())
    }
}

/// Decodes a string by its type, as Go does. The same bytes spell another name in another type.
fn text_of(value: &Any<'_>) -> Option<String> {
    if value.class() != Class::Universal || value.header.is_constructed() {
        return None;
    }
    let bytes = value.data;
    let latin_1 = || bytes.iter().copied().map(char::from).collect();
    let is_numeric = |byte: &u8| byte.is_ascii_digit() || *byte == b' ';
    match value.tag() {
        Tag::Utf8String => String::from_utf8(bytes.to_vec()).ok(),
        Tag::BmpString => String::from_utf16be(bytes.strip_suffix(&[0, 0]).unwrap_or(bytes)).ok(),
        Tag::TeletexString => Some(latin_1()),
        Tag::PrintableString | Tag::Ia5String if bytes.is_ascii() => Some(latin_1()),
        Tag::NumericString if bytes.iter().all(is_numeric) => Some(latin_1()),
        _ => None,
    }
}

fn since_1970(time: ASN1Time) -> Duration {
    Duration::from_secs(time.timestamp().try_into().unwrap_or(0))
}

/// Returns the name of this algorithm, unless it is supported.
fn unsupported(id: &Oid<'_>) -> Option<String> {
    let id = id.to_id_string();
    match ALGORITHMS.iter().find(|(known, ..)| *known == id) {
        Some((_, _, true)) => None,
        Some((_, name, false)) => Some((*name).into()),
        None => Some(id),
    }
}

/// Returns the type of this public key, unless it is supported. Only messages depend on it.
fn unsupported_key(info: &SubjectPublicKeyInfo<'_>) -> Option<String> {
    match info.parsed() {
        Ok(PublicKey::EC(_)) => unsupported(&info.algorithm.parameters()?.as_oid().ok()?),
        Ok(PublicKey::RSA(key)) => {
            let bits = BigUint::from_bytes_be(key.modulus).bits().next_multiple_of(8);
            (bits < 2048).then(|| format!("RSA of {bits} bits"))
        }
        _ => unsupported(&info.algorithm.algorithm),
    }
}
