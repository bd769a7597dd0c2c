//! The fields of certificates and revocation lists (RFC 5280) that the crate webpki does not show.

use std::time::Duration;

use der::asn1::{AnyRef, BitStringRef, GeneralizedTime, ObjectIdentifier, UtcTime};
use der::{Decode, Reader, SliceReader, Tag, Tagged};

const fn oid(text: &str) -> ObjectIdentifier {
    ObjectIdentifier::new_unwrap(text)
}

pub const SERVER_AUTH: ObjectIdentifier = oid("1.3.6.1.5.5.7.3.1");
pub const CLIENT_AUTH: ObjectIdentifier = oid("1.3.6.1.5.5.7.3.2");
const ANY_PURPOSE: ObjectIdentifier = oid("2.5.29.37.0");
const COMMON_NAME: ObjectIdentifier = oid("2.5.4.3");
const KEY_USAGE: ObjectIdentifier = oid("2.5.29.15");
const ALTERNATIVE_NAMES: ObjectIdentifier = oid("2.5.29.17");
const BASIC_CONSTRAINTS: ObjectIdentifier = oid("2.5.29.19");
const EXTENDED_KEY_USAGE: ObjectIdentifier = oid("2.5.29.37");
const RSA: ObjectIdentifier = oid("1.2.840.113549.1.1.1");
const ELLIPTIC_CURVE: ObjectIdentifier = oid("1.2.840.10045.2.1");
/// The extensions that may be critical: those above, and those for names, distribution points and policies.
const KNOWN_EXTENSIONS: [ObjectIdentifier; 10] = [
    KEY_USAGE,
    BASIC_CONSTRAINTS,
    EXTENDED_KEY_USAGE,
    ALTERNATIVE_NAMES,
    oid("2.5.29.30"),
    oid("2.5.29.31"),
    oid("2.5.29.32"),
    oid("2.5.29.33"),
    oid("2.5.29.36"),
    oid("2.5.29.54"),
];
/// The bit of `KEY_USAGE` that allows to sign certificates.
const KEY_CERT_SIGN: usize = 5;

/// Types of keys and of signatures: the identifier, the name, and whether the crate ring has it.
const ALGORITHMS: &[(&str, &str, bool)] = &[
    ("1.2.840.10045.3.1.7", "P-256", true),
    ("1.3.132.0.34", "P-384", true),
    ("1.3.101.112", "Ed25519", true),
    ("1.2.840.10045.4.3.2", "ECDSA with SHA-256", true),
    ("1.2.840.10045.4.3.3", "ECDSA with SHA-384", true),
    ("1.2.840.113549.1.1.11", "RSA with SHA-256", true),
    ("1.2.840.113549.1.1.12", "RSA with SHA-384", true),
    ("1.2.840.113549.1.1.13", "RSA with SHA-512", true),
    ("1.2.840.113549.1.1.10", "RSA-PSS", true),
    ("1.3.132.0.33", "P-224", false),
    ("1.3.132.0.35", "P-521", false),
    ("1.3.132.0.10", "secp256k1", false),
    ("1.3.101.113", "Ed448", false),
    ("1.2.840.10040.4.1", "DSA", false),
    ("1.2.840.10045.4.1", "ECDSA with SHA-1", false),
    ("1.2.840.10045.4.3.1", "ECDSA with SHA-224", false),
    ("1.2.840.10045.4.3.4", "ECDSA with SHA-512", false),
    ("1.2.840.113549.1.1.4", "RSA with MD5", false),
    ("1.2.840.113549.1.1.5", "RSA with SHA-1", false),
    ("1.2.840.113549.1.1.14", "RSA with SHA-224", false),
];

pub const SUPPORTED_KEYS: &str = "P-256, P-384, Ed25519 or RSA of 2,048 bits or more";

#[derive(Debug, Default)]
pub struct Certificate {
    /// 1, 2 or 3.
    version: u8,
    pub serial: Serial,
    pub subject: Name,
    pub issuer: Name,
    /// Both are times since 1970.
    pub not_before: Duration,
    pub not_after: Duration,
    /// The name of the algorithm, if it is not supported.
    unsupported_key: Option<String>,
    unsupported_signature: Option<String>,
    is_authority: bool,
    /// The most authorities between this one and a holder.
    pub max_path: Option<u32>,
    /// True if its key usage forbids to sign certificates.
    must_not_sign: bool,
    /// Its extended key usage. Without one, it is good for all purposes.
    purposes: Vec<ObjectIdentifier>,
    /// True if it has a critical extension that is not known, which may restrict it in any way.
    pub has_unknown_restriction: bool,
    pub has_alternative_names: bool,
}

impl Certificate {
    pub fn parse(der: &[u8]) -> Option<Self> {
        let fields = signed_fields(der)?;
        let (version, fields) = match fields.split_first()? {
            (first, rest) if first.tag().is_context_specific() => {
                (u8::from_der(first.value()).ok()?.checked_add(1)?, rest)
            }
            _ => (1, &fields[..]),
        };
        let [serial, signature, issuer, validity, subject, key, optional @ ..] = fields else {
            return None;
        };
        let [not_before, not_after] = children(*validity)?[..] else { return None };
        let mut certificate = Certificate {
            version,
            serial: Serial::parse(*serial)?,
            subject: Name::parse(*subject),
            issuer: Name::parse(*issuer),
            // The crate der knows no time before 1970.
            not_before: time(not_before).unwrap_or_default(),
            not_after: time(not_after)?,
            unsupported_key: unsupported_key(*key),
            unsupported_signature: unsupported(*children(*signature)?.first()?),
            // Authorities of version 1 have no extensions that could say so.
            is_authority: version == 1,
            ..Certificate::default()
        };
        if let Some(extensions) = optional.iter().find(|field| field.tag().is_constructed()) {
            for extension in children(AnyRef::from_der(extensions.value()).ok()?)? {
                certificate.read_extension(extension)?;
            }
        }
        Some(certificate)
    }

    fn read_extension(&mut self, extension: AnyRef<'_>) -> Option<()> {
        let [id, ref flags @ .., value] = children(extension)?[..] else { return None };
        let id = id.decode_as::<ObjectIdentifier>().ok();
        let is_critical = flags.iter().any(|flag| flag.value() != [0]);
        let is_known = id.is_some_and(|id| KNOWN_EXTENSIONS.contains(&id));
        self.has_unknown_restriction |= is_critical && !is_known;
        self.has_alternative_names |= id == Some(ALTERNATIVE_NAMES);
        let value = AnyRef::from_der(value.value()).ok();
        if id == Some(BASIC_CONSTRAINTS) {
            for field in children(value?)? {
                match field.tag() {
                    Tag::Boolean => self.is_authority = field.value() != [0],
                    _ => self.max_path = Some(field.decode_as().ok()?),
                }
            }
        } else if id == Some(KEY_USAGE) {
            let usage = value?.decode_as::<BitStringRef<'_>>().ok()?;
            self.must_not_sign = usage.bits().nth(KEY_CERT_SIGN) != Some(true);
        } else if id == Some(EXTENDED_KEY_USAGE) {
            for purpose in children(value?)? {
                // One that cannot be read still restricts the certificate, so another identifier stands for it.
                self.purposes.push(purpose.decode_as().unwrap_or(EXTENDED_KEY_USAGE));
            }
        }
        Some(())
    }

    pub fn may_sign(&self) -> bool {
        self.is_authority && !self.must_not_sign
    }

    pub fn is_for(&self, purpose: ObjectIdentifier) -> bool {
        self.purposes.is_empty()
            || self.purposes.contains(&purpose)
            || self.purposes.contains(&ANY_PURPOSE)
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
            "{self} is signed by {algorithm}, which is not supported: sign it with SHA-256 or SHA-384"
        ))
    }

    /// Fails if a client or a server cannot show it as its own.
    pub fn check_holder(&self) -> Result<(), String> {
        if self.version != 3 {
            return Err(format!(
                "{self} is of X.509 version {}, which is not supported: issue it with an extension, such as subjectAltName",
                self.version
            ));
        }
        self.check_key()
    }
}

impl std::fmt::Display for Certificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the certificate of {}", self.subject)
    }
}

/// A list of version 1 or 2.
#[derive(Debug)]
pub struct RevocationList {
    pub issuer: Name,
    /// Sorted.
    serials: Vec<Serial>,
}

impl RevocationList {
    pub fn parse(der: &[u8]) -> Option<Self> {
        let fields = signed_fields(der)?;
        let has_version = fields.first()?.tag() == Tag::Integer;
        let [_signature, issuer, this_update, optional @ ..] = &fields[usize::from(has_version)..]
        else {
            return None;
        };
        // This tells a list from a certificate.
        time(*this_update)?;
        let mut serials = Vec::new();
        for entries in optional.iter().filter(|field| field.tag() == Tag::Sequence) {
            for entry in children(*entries)? {
                serials.push(Serial::parse(*children(entry)?.first()?)?);
            }
        }
        serials.sort();
        Some(RevocationList { issuer: Name::parse(*issuer), serials })
    }

    pub fn has(&self, serial: &Serial) -> bool {
        self.serials.binary_search(serial).is_ok()
    }
}

/// A serial number, without leading zeros.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Serial(Vec<u8>);

impl Serial {
    fn parse(number: AnyRef<'_>) -> Option<Self> {
        let digits = number.value().iter().skip_while(|byte| **byte == 0);
        (number.tag() == Tag::Integer).then(|| Serial(digits.copied().collect()))
    }
}

impl std::fmt::Display for Serial {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let digits = if self.0.is_empty() { &[0][..] } else { &self.0 };
        digits.iter().try_for_each(|byte| write!(f, "{byte:02X}"))
    }
}

/// The name of a subject or an issuer. It is shown by its common name.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Name {
    encoded: Vec<u8>,
    /// As in Go, it is the last of several. It is empty if there is none, or if it is not in UTF-8.
    pub common: String,
}

impl Name {
    /// The most characters that are shown. RFC 5280 allows no more, but programs do.
    const MAX_SHOWN: usize = 64;

    fn parse(name: AnyRef<'_>) -> Self {
        let common_name = |attribute: AnyRef<'_>| {
            let [id, value] = children(attribute)?[..] else { return None };
            let text = str::from_utf8(value.value()).unwrap_or_default();
            (id.decode_as() == Ok(COMMON_NAME)).then(|| text.to_owned())
        };
        let parts = children(name).unwrap_or_default();
        let common =
            parts.into_iter().filter_map(children).flatten().filter_map(common_name).next_back();
        Name { encoded: name.value().to_vec(), common: common.unwrap_or_default() }
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Anybody can choose this text, and it goes to the log, so it is escaped.
        write!(f, "{:?}", self.common.chars().take(Name::MAX_SHOWN).collect::<String>())
    }
}

/// The elements of a sequence or a set.
fn children(parent: AnyRef<'_>) -> Option<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(parent.value()).ok()?;
    let mut all = Vec::new();
    while !reader.is_finished() {
        all.push(reader.decode().ok()?);
    }
    Some(all)
}

/// The fields that the signature of a certificate or a list covers.
fn signed_fields(der: &[u8]) -> Option<Vec<AnyRef<'_>>> {
    let [signed, _algorithm, _signature] = children(AnyRef::from_der(der).ok()?)?[..] else {
        return None;
    };
    children(signed)
}

fn time(field: AnyRef<'_>) -> Option<Duration> {
    match field.tag() {
        Tag::UtcTime => Some(field.decode_as::<UtcTime>().ok()?.to_unix_duration()),
        _ => Some(field.decode_as::<GeneralizedTime>().ok()?.to_unix_duration()),
    }
}

/// Returns the name of this algorithm, unless it is supported.
fn unsupported(id: AnyRef<'_>) -> Option<String> {
    let Ok(id) = id.decode_as::<ObjectIdentifier>() else { return Some("unknown".into()) };
    let id = id.to_string();
    match ALGORITHMS.iter().find(|(known, ..)| *known == id) {
        Some((_, _, true)) => None,
        Some((_, name, false)) => Some((*name).into()),
        None => Some(id),
    }
}

/// Returns the type of this public key, unless it is supported. Only messages depend on it.
fn unsupported_key(info: AnyRef<'_>) -> Option<String> {
    let [algorithm, key] = children(info)?[..] else { return None };
    let algorithm = children(algorithm)?;
    let id = algorithm.first()?.decode_as::<ObjectIdentifier>().ok()?;
    if id == ELLIPTIC_CURVE {
        return unsupported(*algorithm.get(1)?);
    } else if id != RSA {
        return unsupported(*algorithm.first()?);
    }
    let key = key.decode_as::<BitStringRef<'_>>().ok()?;
    let modulus = *children(AnyRef::from_der(key.raw_bytes()).ok()?)?.first()?;
    let bits = 8 * modulus.value().iter().skip_while(|byte| **byte == 0).count();
    (bits < 2048).then(|| format!("RSA of {bits} bits"))
}
