//! The keys by which members without certificates know each other.
//!
//! Each member makes a key of its own, and has a [place](Places) for each other member. It admits only the keys of its
//! places. QUIC's handshake proves that a peer has its key, in a certificate that says nothing else.

use std::fmt;
use std::net::IpAddr;
use std::sync::RwLock;
use std::sync::atomic::{AtomicU64, Ordering};

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rcgen::{CertificateParams, KeyPair, PKCS_ED25519};
use webpki::EndEntityCert;

use super::places::Places;
use crate::Error;

pub struct MemberKeys {
    certificate: Vec<u8>,
    private_key: Vec<u8>,
    own: String,
    admitted: RwLock<Vec<String>>,
    generation: AtomicU64,
}

/// Returns a new private key, in PKCS #8.
pub fn draw() -> Result<Vec<u8>, rcgen::Error> {
    Ok(KeyPair::generate_for(&PKCS_ED25519)?.serialize_der())
}

/// Returns the digest of the public key in a certificate. Members name keys by it.
fn fingerprint(certificate: &[u8]) -> Option<String> {
    let certificate = certificate.into();
    let public_key = EndEntityCert::try_from(&certificate).ok()?.subject_public_key_info();
    Some(BASE64_STANDARD.encode(digest(&SHA256, &public_key)))
}

impl MemberKeys {
    pub fn new(private_key: Vec<u8>, places: &Places) -> Result<Self, Error> {
        let pair = KeyPair::try_from(&private_key[..])?;
        let certificate = CertificateParams::default().self_signed(&pair)?.der().to_vec();
        Ok(MemberKeys {
            own: fingerprint(&certificate).ok_or("it has no public key")?,
            certificate,
            private_key,
            admitted: RwLock::new(places.keys()),
            generation: AtomicU64::new(0),
        })
    }

    /// Returns the fingerprint of this member's key.
    pub fn own(&self) -> &str {
        &self.own
    }

    /// Admits the keys of these places from now on, and closes the connections of all others.
    pub fn admit(&self, places: &Places) {
        *self.admitted.write().expect("nothing panics with it") = places.keys();
        self.generation.fetch_add(1, Ordering::SeqCst);
    }
}

impl synod::Certificates for MemberKeys {
    fn own(&self, _: bool) -> (Vec<Vec<u8>>, Vec<u8>) {
        (vec![self.certificate.clone()], self.private_key.clone())
    }

    /// The tools take a member's key, so its own is admitted too.
    fn admits(&self, chain: &[&[u8]], _: IpAddr, _: bool) -> bool {
        let Some(key) = chain.first().and_then(|own| fingerprint(own)) else { return false };
        key == self.own || self.admitted.read().expect("nothing panics with it").contains(&key)
    }

    fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }
}

/// Shows no secret.
impl fmt::Debug for MemberKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MemberKeys({})", self.own)
    }
}
