//! Verification of peer certificates.
//!
//! The TLS handshake proves only that the peer holds its certificate's key ([`KeyOnly`]). The chain is verified right
//! afterwards ([`Trust`]), before anything is sent or served. Failing the handshake instead would send a TLS alert,
//! which cannot explain the problem, and one side would never see the other's certificate.

use common::trust::ALGORITHMS;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use std::time::Duration;

/// Trusted authorities and the name that node certificates must have. The name excludes other certificates from the
/// same authorities.
#[derive(Clone, Debug)]
pub struct Trust {
    pub roots: RootCertStore,
    pub name: ServerName<'static>,
}

impl Trust {
    /// Verifies a chain, leaf first, at the time `at` in Unix seconds.
    ///
    /// # Errors
    /// Fails if the chain is invalid or the leaf lacks the required name.
    pub fn verify(&self, chain: &[CertificateDer<'_>], at: u64) -> Result<(), Error> {
        let (leaf, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        let leaf = ParsedCertificate::try_from(leaf)?;
        let at = UnixTime::since_unix_epoch(Duration::from_secs(at));
        verify_server_cert_signed_by_trust_anchor(&leaf, &self.roots, intermediates, at, ALGORITHMS.all)?;
        verify_server_name(&leaf, &self.name)
    }
}

/// A verifier that accepts any certificate whose key the peer holds. On its own it does not authenticate the peer.
#[derive(Debug)]
pub struct KeyOnly;

/// Defines the signature methods shared by the client and server verifiers.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signed, &ALGORITHMS)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signed, &ALGORITHMS)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            ALGORITHMS.supported_schemes()
        }
    };
}

impl ServerCertVerifier for KeyOnly {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    signatures!();
}

impl ClientCertVerifier for KeyOnly {
    fn client_auth_mandatory(&self) -> bool {
        true
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    signatures!();
}
