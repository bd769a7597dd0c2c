//! Authorities, and the certificates that they issue.

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};

/// A certificate with its key.
pub struct Holder {
    pub params: CertificateParams,
    pub key: KeyPair,
    /// The certificate, and those of its issuers without the root.
    pub pem: String,
    pub is_root: bool,
}

impl Holder {
    pub fn new(
        name: &str,
        by: Option<&Holder>,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Self {
        Holder::with_key(name, by, &rcgen::PKCS_ECDSA_P256_SHA256, change)
    }

    pub fn with_key(
        name: &str,
        by: Option<&Holder>,
        algorithm: &'static rcgen::SignatureAlgorithm,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Self {
        let mut params = CertificateParams::new(["127.0.0.1".into()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(name.as_bytes().to_vec().into());
        change(&mut params);
        let key = KeyPair::generate_for(algorithm).unwrap();
        let pem = match by {
            None => params.self_signed(&key).unwrap().pem(),
            Some(by) => {
                let own = params.signed_by(&key, &by.issuer()).unwrap().pem();
                own + if by.is_root { "" } else { &by.pem }
            }
        };
        Holder { params, key, pem, is_root: by.is_none() }
    }

    pub fn root(name: &str) -> Self {
        Holder::new(name, None, authority)
    }

    fn issuer(&self) -> Issuer<'_, &KeyPair> {
        Issuer::from_params(&self.params, &self.key)
    }

    pub fn issue(&self, name: &str) -> Holder {
        Holder::new(name, Some(self), |_| ())
    }

    /// Returns a certificate for these hosts, in the place of 127.0.0.1.
    pub fn issue_for(&self, name: &str, hosts: &[&str]) -> Holder {
        let hosts: Vec<String> = hosts.iter().map(|host| host.to_string()).collect();
        let names = CertificateParams::new(hosts).unwrap().subject_alt_names;
        Holder::new(name, Some(self), |params| params.subject_alt_names = names)
    }

    /// For a name that is too long to be the serial number too.
    pub fn issue_with_serial(&self, name: &str, serial: u64) -> Holder {
        Holder::new(name, Some(self), |params| params.serial_number = Some(serial.into()))
    }

    /// A revocation list in PEM.
    pub fn revoke(&self, holder: &Holder) -> String {
        let revoked = RevokedCertParams {
            serial_number: holder.params.serial_number.clone().unwrap(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2020, 1, 2),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer()).unwrap().pem().unwrap()
    }
}

pub fn authority(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

/// Returns an extension of X.509 by the last number of its identifier.
pub fn critical(number: u64, content: &[u8]) -> rcgen::CustomExtension {
    let mut extension =
        rcgen::CustomExtension::from_oid_content(&[2, 5, 29, number], content.into());
    extension.set_criticality(true);
    extension
}

/// Returns the extension that names the policy 1.2.3.4.
pub fn critical_policy() -> rcgen::CustomExtension {
    critical(32, &[0x30, 7, 0x30, 5, 6, 3, 0x2a, 3, 4])
}
