//! Verifies certificates for the HTTP port and the command line, and explains failed handshakes.
//!
//! webpki verifies chains. Like Go, and so like Prometheus, this module accepts two more kinds of certificate:
//!
//! * one that is itself in the CA file, such as a self-signed one, whether or not it is marked as an authority;
//! * an X.509 v1 certificate that an authority in the CA file signed directly. It has no names and no constraints.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    AlertDescription, CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use std::sync::{Arc, LazyLock};
use x509_parser::prelude::{ExtendedKeyUsage, X509Certificate, X509Version};

/// The signature algorithms of [`provider`].
pub static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| provider().signature_verification_algorithms);

/// Returns the cryptographic algorithms for TLS.
#[expect(deprecated, reason = "ring has no post-quantum algorithms, but is the one provider of the build")]
pub fn provider() -> CryptoProvider {
    // rustls prefers P-384, for which ring has only slow, portable code.
    CryptoProvider { kx_groups: vec![X25519, SECP256R1, SECP384R1], ..crypto::ring::default_provider() }
}

/// The certificates of a CA file. Verifies servers.
#[derive(Debug)]
pub struct Trust {
    listed: Vec<CertificateDer<'static>>,
    /// The listed certificates that may issue others.
    issuers: Arc<RootCertStore>,
}

impl Trust {
    pub fn new(listed: Vec<CertificateDer<'static>>) -> Trust {
        let mut issuers = RootCertStore::empty();
        let is_issuer = |der: &&CertificateDer| parse(der).ok().is_none_or(|parsed| may_issue(&parsed));
        issuers.add_parsable_certificates(listed.iter().filter(is_issuer).cloned());
        Trust { listed, issuers: issuers.into() }
    }

    /// Returns whether the certificate `der` is trusted without a chain. Fails if only its dates or purpose are wrong.
    fn accepts_directly(
        &self,
        der: &[u8],
        now: UnixTime,
        has_purpose: fn(&ExtendedKeyUsage) -> bool,
    ) -> Result<bool, Error> {
        let leaf = match parse(der) {
            Ok(leaf) if self.listed.iter().any(|listed| **listed == *der) || self.issued_v1(&leaf) => leaf,
            _ => return Ok(false),
        };
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let is_fit = |usage: &ExtendedKeyUsage| usage.any || has_purpose(usage);
        if now < leaf.validity().not_before.timestamp() {
            Err(CertificateError::NotValidYet.into())
        } else if now > leaf.validity().not_after.timestamp() {
            Err(CertificateError::Expired.into())
        } else if !leaf.extended_key_usage().is_ok_and(|usage| usage.is_none_or(|usage| is_fit(usage.value)))
        {
            Err(CertificateError::InvalidPurpose.into())
        } else {
            Ok(true)
        }
    }

    /// Returns whether `leaf` is an X.509 v1 certificate from a listed authority without name constraints.
    fn issued_v1(&self, leaf: &X509Certificate) -> bool {
        let has_signed = |issuer: X509Certificate| {
            let (message, signature) = (leaf.tbs_certificate.as_ref(), &leaf.signature_value.data);
            may_issue(&issuer)
                && matches!(issuer.name_constraints(), Ok(None))
                && issuer.subject().as_raw() == leaf.issuer().as_raw()
                && is_signed(&issuer, ALGORITHMS.all, message, signature)
        };
        leaf.version() == X509Version::V1
            && leaf.extensions().is_empty()
            && self.listed.iter().filter_map(|der| parse(der).ok()).any(has_signed)
    }
}

/// Parses a certificate of any version.
pub fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    match x509_parser::parse_x509_certificate(der) {
        Ok((_, certificate)) => Ok(certificate),
        Err(_) => Err(CertificateError::BadEncoding.into()),
    }
}

/// Returns false for a certificate marked `CA:FALSE`. Its holder could otherwise issue itself any name.
fn may_issue(certificate: &X509Certificate) -> bool {
    !matches!(certificate.basic_constraints(), Ok(Some(constraints)) if !constraints.value.ca)
}

/// Returns whether `signature` is valid for the key of `signer` under one of `algorithms`.
fn is_signed(
    signer: &X509Certificate,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    webpki::RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
        algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(leaf)?;
        if !self.accepts_directly(leaf, now, |usage| usage.server_auth)? {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.issuers,
                intermediates,
                now,
                ALGORITHMS.all,
            )?;
        }
        verify_server_name(&parsed, name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, leaf, signed, &ALGORITHMS)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, leaf, signed, &ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

/// Verifies clients.
#[derive(Debug)]
pub struct Clients {
    is_mandatory: bool,
    /// `None` accepts any certificate whose key the client holds.
    trust: Option<Trust>,
    /// `None` if no listed certificate may issue others.
    chains: Option<Arc<dyn ClientCertVerifier>>,
    /// Subjects of the listed certificates, by which a client chooses its own.
    subjects: Vec<DistinguishedName>,
}

impl Clients {
    pub fn new(trust: Option<Trust>, is_mandatory: bool) -> Clients {
        let chains = |trust: &Trust| {
            WebPkiClientVerifier::builder_with_provider(trust.issuers.clone(), provider().into()).build().ok()
        };
        let listed = trust.iter().flat_map(|trust| &trust.listed);
        let subjects = listed.filter_map(|der| Some(parse(der).ok()?.subject().as_raw().to_vec().into()));
        Clients { is_mandatory, chains: trust.as_ref().and_then(chains), subjects: subjects.collect(), trust }
    }
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match &self.trust {
            Some(trust) if !trust.accepts_directly(leaf, now, |usage| usage.client_auth)? => {
                let chains = self.chains.as_ref().ok_or(CertificateError::UnknownIssuer)?;
                chains.verify_client_cert(leaf, intermediates, now)
            }
            _ => Ok(ClientCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(leaf).is_ok() {
            return crypto::verify_tls12_signature(message, leaf, signed, &ALGORITHMS);
        }
        let leaf = parse(leaf)?;
        let mut schemes = ALGORITHMS.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        match schemes.any(|(_, algorithms)| is_signed(&leaf, algorithms, message, signed.signature())) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(leaf).is_ok() {
            return crypto::verify_tls13_signature(message, leaf, signed, &ALGORITHMS);
        }
        let leaf = parse(leaf)?;
        crypto::verify_tls13_signature_with_raw_key(
            message,
            &leaf.public_key().raw.into(),
            signed,
            &ALGORITHMS,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

/// Returns the cause and the fix if `error` comes from TLS. The other side of the connection is called "it".
pub fn explain_io(error: &std::io::Error) -> Option<&'static str> {
    use AlertDescription as Alert;
    Some(match error.get_ref()?.downcast_ref()? {
        Error::InvalidCertificate(error) => explain_certificate(error),
        Error::NoCertificatesPresented => {
            "it sent no certificate; give it one, or set `client_auth_type: VerifyClientCertIfGiven`"
        }
        Error::AlertReceived(Alert::CertificateRequired) => "it requires a client certificate",
        Error::AlertReceived(Alert::UnknownCA) => {
            "it does not trust the issuer of our certificate; add the issuer to its CA file"
        }
        Error::AlertReceived(Alert::CertificateExpired) => {
            "it finds our certificate expired or not yet valid; renew the certificate, or correct the clocks"
        }
        Error::AlertReceived(
            Alert::BadCertificate
            | Alert::CertificateUnknown
            | Alert::UnsupportedCertificate
            | Alert::DecryptError,
        ) => {
            "it refused our certificate, and its log has the cause. A self-signed certificate must be in its CA file; any other should be X.509 v3 with CA:FALSE"
        }
        Error::PeerIncompatible(_)
        | Error::AlertReceived(Alert::HandshakeFailure | Alert::ProtocolVersion) => {
            "there is no TLS version, cipher or key type in common; check `tls_server_config`"
        }
        Error::InvalidMessage(_) => "it does not speak TLS; use http://, or give it a `tls_server_config`",
        _ => "the TLS handshake failed",
    })
}

fn explain_certificate(error: &CertificateError) -> &'static str {
    use CertificateError as Why;
    let detail = if let Why::Other(other) = error { other.0.downcast_ref() } else { None };
    match (error, detail) {
        (_, Some(webpki::Error::CaUsedAsEndEntity)) => {
            "its certificate is marked as an authority, as self-signed ones usually are; add that certificate to the CA file, or reissue it with basicConstraints=CA:FALSE"
        }
        (_, Some(webpki::Error::UnsupportedCertVersion)) => {
            "its certificate is X.509 v1, which only a client may have, signed directly by an authority in the CA file; reissue it with a subjectAltName"
        }
        (Why::UnknownIssuer, _) => {
            "its certificate is from an unknown issuer; add the issuer to the CA file, or the certificate itself if it is self-signed"
        }
        (Why::Expired | Why::ExpiredContext { .. }, _) => "its certificate has expired; renew it",
        (Why::NotValidYet | Why::NotValidYetContext { .. }, _) => {
            "its certificate is not valid yet; check the clocks"
        }
        (Why::NotValidForName | Why::NotValidForNameContext { .. }, _) => {
            "its certificate is not for this host; use a name from its subjectAltName, or reissue it with this one"
        }
        (Why::InvalidPurpose | Why::InvalidPurposeContext { .. }, _) => {
            "its certificate is for another purpose; reissue it with extendedKeyUsage clientAuth for a client, or serverAuth for a server"
        }
        (Why::BadSignature, _) => {
            "a signature does not match: the key is not that of its certificate, or the CA file has another authority of the same name"
        }
        _ => {
            "its certificate is damaged or unsupported; reissue it as X.509 v3 with SHA-256, and a key of RSA (2048 bits or more), P-256, P-384 or Ed25519"
        }
    }
}
