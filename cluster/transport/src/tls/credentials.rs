//! The certificate that a node presents, and the certificates that it accepts.
//!
//! With a join token, every connection gets a new key and certificate, so nothing needs renewal. Clock skew must not
//! isolate a node. Each certificate therefore carries its issue time, and a node widens the validity of its later
//! certificates to cover the skew that it has seen in its peers' certificates.

use super::authority::{Authority, NODE_NAME, issued_at};
use super::trust::Trust;
use crate::Refusal;
use crate::handshake::{Refused, Token};
use parking_lot::Mutex;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, Error, RootCertStore};
use std::sync::Arc;
use x509_parser::prelude::X509Certificate;

/// Minimum validity, before and after the issue time, of a certificate from the token's authority.
const MARGIN_S: u64 = 24 * 3600;

/// Certificates that the user provides.
#[derive(Clone, Debug, Default)]
pub struct Provided {
    /// The certificate and key to present instead of a certificate from the token's authority.
    pub own: Option<Arc<CertifiedKey>>,
    /// The authorities and name against which to verify the peers' provided certificates.
    pub trust: Option<Trust>,
    /// Whether only provided certificates are accepted, so that the token no longer authenticates a peer.
    pub is_exclusive: bool,
}

/// The material with which a node authenticates itself and verifies its peers.
pub struct Credentials {
    authority: Authority,
    /// The authority's certificate, cross-signed by the previous token's authority.
    bridge: Option<CertificateDer<'static>>,
    tokens: Trust,
    provided: Mutex<Arc<Provided>>,
    clock: model::Clock,
    /// Largest observed skew of any peer's clock: seconds behind this node, and seconds ahead of it.
    skew_s: Mutex<(u64, u64)>,
}

impl Credentials {
    /// Derives credentials from `token`. They also interoperate with nodes that have only the `previous` token.
    pub fn new(token: &Token, previous: Option<&Token>, clock: model::Clock) -> Credentials {
        let (authority, previous) = (Authority::of(token), previous.map(Authority::of));
        let mut roots = RootCertStore::empty();
        for root in previous.iter().chain([&authority]) {
            roots.add(root.certificate(root)).expect("BUG: an authority that cannot be read");
        }
        Credentials {
            bridge: previous.map(|previous| authority.certificate(&previous)),
            authority,
            tokens: Trust { roots, name: NODE_NAME.try_into().expect("BUG: not a name") },
            provided: Mutex::default(),
            clock,
            skew_s: Mutex::default(),
        }
    }

    /// Replaces the user-provided certificates. Existing connections are not affected.
    pub fn provide(&self, provided: Provided) {
        *self.provided.lock() = Arc::new(provided);
    }

    pub(super) fn trusts_token(&self) -> bool {
        !self.provided.lock().is_exclusive
    }

    fn now_s(&self) -> u64 {
        u64::try_from(self.clock.now().0 / 1000).unwrap_or(0)
    }

    /// Returns the certificate to present on a new connection.
    pub(super) fn present(&self) -> Arc<CertifiedKey> {
        if let Some(own) = &self.provided.lock().own {
            return own.clone();
        }
        let (now, (behind, ahead)) = (self.now_s(), *self.skew_s.lock());
        let (leaf, key) =
            self.authority.issue(now, now.saturating_sub(behind + MARGIN_S)..=now + ahead + MARGIN_S);
        let key = any_supported_type(&key).expect("BUG: a new key that cannot sign");
        Arc::new(CertifiedKey::new([leaf].into_iter().chain(self.bridge.clone()).collect(), key))
    }

    /// Verifies that a peer's certificate chain belongs to this cluster, and records the peer's clock skew. The TLS
    /// handshake must already have proved that the peer holds the key.
    pub(super) fn judge(&self, chain: &[CertificateDer<'_>]) -> Result<(), Refused> {
        let foreign = |why: &str| Refused { reason: Refusal::Certificate, why: why.to_owned() };
        let leaf = chain.first().and_then(|leaf| x509_parser::parse_x509_certificate(leaf).ok());
        let (_, leaf) = leaf.ok_or_else(|| foreign("the certificate cannot be read"))?;
        let (now, provided) = (self.now_s(), self.provided.lock().clone());
        let verified = match (issued_at(&leaf), &provided.trust) {
            (Some(_), _) if provided.is_exclusive => {
                return Err(foreign(
                    "a certificate derived from the join token is not accepted by a node with a provided certificate; \
                     give every node a `cluster_tls_cert_file`, or set `cluster_tls_trust_token`",
                ));
            }
            (Some(issued), _) => {
                self.tokens.verify(chain, issued).map_err(|_| Refused::token())?;
                let (behind, ahead) = &mut *self.skew_s.lock();
                *behind = now.saturating_sub(issued).max(*behind);
                *ahead = issued.saturating_sub(now).max(*ahead);
                self.tokens.verify(chain, now)
            }
            (None, Some(trust)) => trust.verify(chain, now),
            (None, None) => Err(CertificateError::UnknownIssuer.into()),
        };
        verified.map_err(|error| explain(&leaf, &error))
    }
}

fn explain(leaf: &X509Certificate, error: &Error) -> Refused {
    use CertificateError::*;
    let date = |at: &rustls::pki_types::UnixTime| {
        let at = x509_parser::time::ASN1Time::from_timestamp(at.as_secs() as i64);
        at.map(|at| at.to_string()).unwrap_or_default()
    };
    let (reason, what) = match error {
        Error::InvalidCertificate(ExpiredContext { not_after, .. }) => {
            (Refusal::Expired, format!("expired on {}; renew it, or set the clocks right", date(not_after)))
        }
        Error::InvalidCertificate(NotValidYetContext { not_before, .. }) => {
            (Refusal::Expired, format!("is not valid before {}; set the clocks right", date(not_before)))
        }
        Error::InvalidCertificate(UnknownIssuer | BadSignature) => {
            let fix = "`cluster_tls_ca_file` of every node must have the authority of every other";
            (
                Refusal::Certificate,
                format!("was issued by an untrusted authority, {:?}; {fix}", leaf.issuer().to_string()),
            )
        }
        Error::InvalidCertificate(NotValidForNameContext { expected, .. }) => {
            let name = expected.to_str();
            (Refusal::Certificate, format!("lacks the name {name}; add it, or set `cluster_tls_name`"))
        }
        other => (Refusal::Certificate, format!("is not valid for a node: {other}")),
    };
    Refused { reason, why: format!("the certificate {:?} {what}", leaf.subject().to_string()) }
}
