//! Reads certificates, keys and secrets, and hashes their contents to detect changes.
//!
//! Errors leave out the messages of the PEM and certificate parsers, which quote their input.

use crate::{trust, yaml};
use anyhow::{Context, Result, anyhow, ensure};
use ring::digest;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::path::Path;
use std::sync::Arc;

/// Time before a certificate's expiry at which the warning starts. It is capped at a quarter of the certificate's
/// lifetime, because short-lived certificates are renewed with a third remaining.
const WARNING_S: i64 = 14 * 86_400;

pub struct Pem {
    /// The file or configuration key that the text came from, for error messages.
    pub origin: String,
    pub text: String,
}

impl Pem {
    /// Parses the certificates. Fails if there are none.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>> {
        let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(self.text.as_bytes()).collect();
        let all = all.map_err(|_| self.damaged())?;
        ensure!(
            !all.is_empty(),
            "{} has no certificate; it needs PEM (-----BEGIN CERTIFICATE-----)",
            self.origin
        );
        Ok(all)
    }

    /// Parses the certificates as trusted CAs.
    pub fn roots(&self) -> Result<RootCertStore> {
        let mut roots = RootCertStore::empty();
        for certificate in self.certificates()? {
            roots.add(certificate).map_err(|_| self.damaged())?;
        }
        Ok(roots)
    }

    fn damaged(&self) -> anyhow::Error {
        anyhow!("{} is damaged or incomplete; it needs PEM, with its line breaks", self.origin)
    }
}

/// A certificate's expiry, ordered by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expiry {
    /// Expiry time, in Unix seconds.
    pub at_s: i64,
    life_s: i64,
    origin: String,
}

impl Expiry {
    /// Returns a warning if the certificate expires soon or has expired.
    pub fn warning(&self, now_s: i64) -> Option<String> {
        let at = jiff::Timestamp::from_second(self.at_s).ok()?;
        let verb = if now_s > self.at_s { "expired" } else { "expires" };
        (self.at_s - now_s < WARNING_S.min(self.life_s / 4)).then(|| {
            format!("the certificate in {} {verb} at {at}; replace it, which needs no restart", self.origin)
        })
    }
}

/// Reads files, and accumulates a digest of their contents and the expiry times of their certificates.
pub struct Files {
    digest: digest::Context,
    expiries: Vec<Expiry>,
}

impl Default for Files {
    fn default() -> Files {
        Files { digest: digest::Context::new(&digest::SHA256), expiries: Vec::new() }
    }
}

impl Files {
    /// Reads a text file and adds its path and content to the digest.
    pub fn text(&mut self, path: &Path) -> Result<String> {
        let text = yaml::read(path)?;
        self.digest.update(path.as_os_str().as_encoded_bytes());
        self.digest.update(text.as_bytes());
        Ok(text)
    }

    /// Reads the file that `key` names in a configuration. The error for a missing file omits the path, which may be
    /// a secret that was put under the wrong key.
    pub fn named(&mut self, key: &str, path: &Path) -> Result<String> {
        std::fs::metadata(path).with_context(|| format!("the file that `{key}` names cannot be read"))?;
        self.text(path)
    }

    /// Like [`Files::named`], for a PEM file.
    pub fn pem(&mut self, key: &str, path: &Path) -> Result<Pem> {
        Ok(Pem { origin: path.display().to_string(), text: self.named(key, path)? })
    }

    /// Loads a certificate chain and its private key, checks that they match, and records the expiry.
    pub fn certified_key(&mut self, chain: &Pem, key: &Pem) -> Result<Arc<CertifiedKey>> {
        let certificates = chain.certificates()?;
        let leaf = trust::parse(&certificates[0]).map_err(|_| chain.damaged())?;
        let at_s = leaf.validity().not_after.timestamp();
        let life_s = at_s - leaf.validity().not_before.timestamp();
        self.expiries.push(Expiry { at_s, life_s, origin: chain.origin.clone() });
        let private = PrivateKeyDer::from_pem_slice(key.text.as_bytes())
            .map_err(|_| anyhow!("{} has no private key; it needs PEM without a passphrase", key.origin))?;
        let private = rustls::crypto::ring::sign::any_supported_type(&private).map_err(|_| {
            anyhow!("the key in {} must be RSA of 2048 bits or more, P-256, P-384 or Ed25519", key.origin)
        })?;
        // rustls would compare the keys too, but it cannot read X.509 v1.
        ensure!(
            private.public_key().is_none_or(|public| *public == *leaf.public_key().raw),
            "the key in {} does not belong to the first certificate in {}",
            key.origin,
            chain.origin
        );
        Ok(Arc::new(CertifiedKey::new(certificates, private)))
    }

    /// Returns the digest of all files read, and the earliest certificate expiry.
    pub fn finish(self) -> (Vec<u8>, Option<Expiry>) {
        (self.digest.finish().as_ref().to_vec(), self.expiries.into_iter().min())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_is_announced_two_weeks_ahead_unless_the_certificate_is_short() {
        let warns = |life_days: i64, left_days: i64| {
            Expiry { at_s: left_days * 86_400, life_s: life_days * 86_400, origin: "a.pem".into() }.warning(0)
        };
        assert_eq!((warns(90, 15), warns(6, 2)), (None, None));
        assert!(warns(90, 13).unwrap().contains("a.pem expires at 1970-01-14"));
        assert!(warns(6, -1).unwrap().contains("expired"));
    }
}
