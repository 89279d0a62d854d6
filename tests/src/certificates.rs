//! A certificate authority for tests, and helpers that write PEM files.

use crate::random::now;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SigningKey};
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
        let key = KeyPair::generate().expect("a key");
        let certificate = params(name, days).signed_by(&key, &self.issuer).expect("a certificate").pem();
        Issued { certificate, key: key.serialize_pem() }
    }

    /// Issues an X.509 v1 certificate, as `openssl x509 -req` does without extensions before OpenSSL 3.2.
    pub fn issue_v1(&self, name: &str, days: i64) -> Issued {
        let key = KeyPair::generate().expect("a key");
        let v3 = params(name, days).signed_by(&key, &self.issuer).expect("a certificate");
        let parts = der_children(v3.der());
        // Keep only the certificate fields between the version and the extensions, since v1 has neither.
        let signed = der(0x30, &der_children(parts[0])[1..7].concat());
        let signature = [&[0], &*self.issuer.key().sign(&signed).expect("a signature")].concat();
        let v1 = der(0x30, &[&signed, parts[1], &der(0x03, &signature)].concat());
        let certificate = format!(
            "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
            BASE64_STANDARD.encode(v1)
        );
        Issued { certificate, key: key.serialize_pem() }
    }

    /// Creates a self-signed certificate for `name`, marked as a CA or explicitly as not a CA. `openssl req -x509`
    /// marks its certificates as CAs.
    pub fn self_signed(name: &str, days: i64, is_authority: bool) -> Authority {
        let mut params = params(name, days);
        params.is_ca =
            if is_authority { IsCa::Ca(BasicConstraints::Unconstrained) } else { IsCa::ExplicitNoCa };
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key"));
        let issuer = issuer.expect("a certificate");
        Authority { pem: issuer.pem(), issuer }
    }

    /// Returns the authority's own certificate and key.
    pub fn own(&self) -> Issued {
        Issued { certificate: self.pem.clone(), key: self.issuer.key().serialize_pem() }
    }
}

fn params(name: &str, days: i64) -> CertificateParams {
    let mut params =
        CertificateParams::new(name.split(' ').map(String::from).collect::<Vec<_>>()).expect("a name");
    params.distinguished_name.push(DnType::CommonName, name);
    let end = std::time::Duration::from_secs(now().as_secs().saturating_add_signed(days * 86_400));
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + end;
    params
}

/// Encodes a DER element.
fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let head = match u16::try_from(content.len()).expect("a small element").to_be_bytes() {
        [0, low @ ..0x80] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&head, content].concat()
}

/// Returns the encoded elements of a DER sequence.
fn der_children(sequence: &[u8]) -> Vec<&[u8]> {
    let lengths = |element: &[u8]| match element[1] {
        0x81 => (3, usize::from(element[2])),
        0x82 => (4, usize::from(u16::from_be_bytes([element[2], element[3]]))),
        short => (2, usize::from(short)),
    };
    let (mut rest, mut children) = (&sequence[lengths(sequence).0..], Vec::new());
    while !rest.is_empty() {
        let (head, content) = lengths(rest);
        children.push(rest.split_off(..head + content).expect("a whole element"));
    }
    children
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
