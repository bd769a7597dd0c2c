//! Lets members know each other by X.509 certificates, in place of secret keys.

use std::fmt::Debug;
use std::net::IpAddr;
use std::panic::RefUnwindSafe;

use rustls::server::ParsedCertificate;

/// The certificates with which a process proves that it is a member, and its rules for those of others.
///
/// Give them to [`ClusterConfig::set_certificates`](crate::ClusterConfig::set_certificates). synod checks in a handshake of
/// TLS 1.3 that a peer has the private key of its certificate. All else is up to [`admits`](Self::admits).
///
/// [`own`](Self::own) and `admits` are called for each handshake, so certificates can be renewed while a member runs. The
/// member's heartbeats wait meanwhile, so no method may read files or look up names.
///
/// The keys may be of the types that the crate ring has. For others, such as P-521, install a default provider of rustls
/// before the member starts.
pub trait Certificates: Debug + Send + Sync + RefUnwindSafe {
    /// Returns this process's chain of certificates, which begins with its own, and the private key of that one. All are
    /// in DER. `is_client` is true if this process opens the connection.
    fn own(&self, is_client: bool) -> (Vec<Vec<u8>>, Vec<u8>);

    /// Returns true if the holder of this chain, at this address, may do all that a member may. `is_client` is true if
    /// the holder opens the connection.
    fn admits(&self, chain: &[&[u8]], address: IpAddr, is_client: bool) -> bool;

    /// Returns the public key of a peer's certificate, as a `SubjectPublicKeyInfo` in DER. The default refuses a certificate
    /// of version 1, and one with a critical extension that is not usual on the web.
    fn public_key(&self, certificate: &[u8]) -> Option<Vec<u8>> {
        let certificate = certificate.into();
        Some(ParsedCertificate::try_from(&certificate).ok()?.subject_public_key_info().to_vec())
    }

    /// Returns a number that changes whenever `admits` may refuse a holder that it has admitted, as after a revocation.
    /// Each open connection is then checked again before its next frame counts, and is closed if it is refused. This is
    /// called for most packets, so it must be fast.
    fn generation(&self) -> u64 {
        0
    }
}
