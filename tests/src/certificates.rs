//! A certificate authority for tests, and helpers that write PEM files.

use crate::random::now;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use std::fs;
use std::path::{Path, PathBuf};

/// A self-signed certificate authority.
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    /// The authority's own certificate, in PEM.
    pub pem: String,
}

/// A certificate and its private key, in PEM.
pub struct Issued {
    pub certificate: String,
    pub key: String,
}

impl Authority {
    pub fn new(name: &str) -> Authority {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key"));
        let issuer = issuer.expect("an authority");
        Authority { pem: issuer.pem(), issuer }
    }

    /// Issues a certificate for the space-separated host names and addresses in `name`. It expires in `days` days;
    /// a negative value yields an expired certificate.
    pub fn issue(&self, name: &str, days: i64) -> Issued {
        let mut params =
            CertificateParams::new(name.split(' ').map(String::from).collect::<Vec<_>>()).expect("a name");
        params.distinguished_name.push(DnType::CommonName, name);
        let end = std::time::Duration::from_secs(now().as_secs().saturating_add_signed(days * 86_400));
        params.not_after = rcgen::date_time_ymd(1970, 1, 1) + end;
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate").pem();
        Issued { certificate, key: key.serialize_pem() }
    }
}

impl Issued {
    /// Writes `NAME.crt` and `NAME.key` to `dir` and returns their paths.
    pub fn save(&self, dir: &Path, name: &str) -> [String; 2] {
        [
            save(dir.join(format!("{name}.crt")), &self.certificate),
            save(dir.join(format!("{name}.key")), &self.key),
        ]
    }
}

/// Writes a file, creating its parent directories, and returns the path as a string.
pub fn save(path: PathBuf, text: &str) -> String {
    fs::create_dir_all(path.parent().expect("a folder")).expect("a folder can be made");
    fs::write(&path, text).expect("a file can be written");
    path.display().to_string()
}
