//! The certificates of a simulated cluster whose members know each other by them.
//!
//! The product checks that a peer has the key of its certificate, and leaves the rest to its user. So these certificates
//! have real keys, and a mark in place of the authority's signature.

use std::net::IpAddr;

use crate::net::quic::key_pair;
use crate::wire::certificates::Certificates;

const SEQUENCE: u8 = 0x30;
const BIT_STRING: u8 = 3;

/// Version 3, and the serial number 1 (RFC 5280, section 4.1).
const VERSION_AND_SERIAL: [u8; 8] = [0xa0, 3, 2, 1, 2, 2, 1, 1];

/// The identifier of Ed25519 (RFC 8410, section 3).
const ALGORITHM: [u8; 7] = [SEQUENCE, 5, 6, 3, 0x2b, 0x65, 0x70];

/// An issuer, a validity and a subject, all empty.
const NAMES: [u8; 6] = [SEQUENCE, 0, SEQUENCE, 0, SEQUENCE, 0];

/// The last byte of a certificate that the cluster's authority has issued.
const ISSUED: u8 = 1;

#[derive(Debug)]
pub(super) struct SimulatedCertificates {
    certificate: Vec<u8>,
    private_key: Vec<u8>,
    /// True for a mutant.
    admits_all: bool,
}

impl SimulatedCertificates {
    /// The same name gives the same key, as a member has after a restart.
    pub(super) fn new(name: &str, is_issued: bool, admits_all: bool) -> Option<Self> {
        let (private_key, public_key) = key_pair(*blake3::hash(name.as_bytes()).as_bytes())?;
        let body = der(SEQUENCE, &[&VERSION_AND_SERIAL, &ALGORITHM, &NAMES, &public_key]);
        let signature = der(BIT_STRING, &[&[0, if is_issued { ISSUED } else { 0 }]]);
        let certificate = der(SEQUENCE, &[&body, &ALGORITHM, &signature]);
        Some(SimulatedCertificates { certificate, private_key, admits_all })
    }
}

/// Encodes a value of fewer than 128 bytes.
fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    [vec![tag, content.len() as u8], content].concat()
}

impl Certificates for SimulatedCertificates {
    fn own(&self, _is_client: bool) -> (Vec<Vec<u8>>, Vec<u8>) {
        (vec![self.certificate.clone()], self.private_key.clone())
    }

    fn admits(&self, chain: &[&[u8]], _: IpAddr, _is_client: bool) -> bool {
        self.admits_all || chain.first().is_some_and(|own| own.ends_with(&[ISSUED]))
    }
}
