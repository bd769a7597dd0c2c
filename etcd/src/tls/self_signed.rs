//! The certificate of `--auto-tls`. It is where etcd keeps its own, so clients that trust that one keep working.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair};

use crate::Error;
use crate::data_dir::{create_durably, write_durably};

const YEAR: Duration = Duration::from_hours(365 * 24);
/// The dates of a certificate end with the year 9999.
const MAX_YEARS: u64 = 1000;

/// Returns the paths of the certificate and its key, and creates them unless both exist.
pub fn create_once(data_dir: &Path, hosts: Vec<String>, years: u64) -> Result<[PathBuf; 2], Error> {
    let folder = data_dir.join("fixtures/client");
    let [cert, key] = ["cert.pem", "key.pem"].map(|name| folder.join(name));
    if cert.exists() && key.exists() {
        return Ok([cert, key]);
    }
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "etcd");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.not_after = (SystemTime::now() + YEAR * years.min(MAX_YEARS) as u32).into();
    let pair = KeyPair::generate()?;
    let files = [(&key, pair.serialize_pem()), (&cert, params.self_signed(&pair)?.pem())];
    let write = || {
        create_durably(&folder)?;
        files.iter().try_for_each(|(path, text)| write_durably(path, text.as_bytes()))
    };
    write().map_err(|why| format!("--auto-tls cannot write into {}: {why}", folder.display()))?;
    Ok([cert, key])
}
