//! The certificate authority derived from a join token.
//!
//! Every node that has the token derives the same key. The token therefore pins the authority, no key is stored or
//! sent, and a node can issue its certificates while the control plane is down.

use crate::Token;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ED25519,
};
use ring::pbkdf2;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::time::Duration;
use x509_parser::prelude::X509Certificate;

/// The DNS name in every certificate issued by a token's authority. The handshake headers identify the node.
pub const NODE_NAME: &str = "node.sarsen.internal";

/// Prefix of the common name of every token's authority.
const TITLE: &str = "Sarsen join token";
const SALT: &[u8] = b"sarsen certificate authority 1";
/// PBKDF2 rounds for user-chosen tokens. A certificate allows offline guessing of the token, and these rounds make each
/// guess cost several milliseconds.
const ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).unwrap();
/// PKCS #8 encoding of an Ed25519 key, up to but excluding its seed (RFC 8410, section 7).
const PKCS8_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
/// Unix time of the last second of the year 9999, the latest time that X.509 can represent.
const SECONDS_MAX: u64 = 253_402_300_799;
/// First byte of every serial number. It is nonzero so that the encoded length is fixed.
const SERIAL_TAG: u8 = 1;

/// Signs certificates for the nodes that share a token.
pub(super) struct Authority {
    params: CertificateParams,
    key: KeyPair,
}

impl Authority {
    pub fn of(token: &Token) -> Authority {
        let rounds = if token.is_drawn() { NonZeroU32::MIN } else { ROUNDS };
        let mut seed = [0; 32];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, SALT, token.bytes(), &mut seed);
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&[PKCS8_HEAD, &seed].concat().into(), &PKCS_ED25519);
        let key = key.expect("BUG: every seed is a key");
        let id: String = key.public_key_raw()[..8].iter().map(|byte| format!("{byte:02x}")).collect();
        let mut params = valid_for(&format!("{TITLE} {id}"), 0..=SECONDS_MAX);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        Authority { params, key }
    }

    /// Returns this authority's certificate, signed by `signer`. A self-signed certificate is a root. Signing with the
    /// previous token's authority makes it acceptable to nodes that know only that token.
    pub fn certificate(&self, signer: &Authority) -> CertificateDer<'static> {
        signer.sign(&self.params, &self.key)
    }

    /// Generates a key and issues its certificate. Times are Unix seconds. `now` is stored in the serial number, from
    /// which [`issued_at`] reads it.
    pub fn issue(
        &self,
        now: u64,
        validity: RangeInclusive<u64>,
    ) -> (CertificateDer<'static>, PrivateKeyDer<'static>) {
        let key = KeyPair::generate_for(&PKCS_ED25519).expect("the operating system has no randomness");
        let mut params = valid_for(NODE_NAME, validity);
        let name = NODE_NAME.try_into().expect("BUG: the name is ASCII");
        params.subject_alt_names = vec![rcgen::SanType::DnsName(name)];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let serial = [&[SERIAL_TAG][..], &now.to_be_bytes(), &key.public_key_raw()[..8]].concat();
        params.serial_number = Some(serial.into());
        (self.sign(&params, &key), PrivateKeyDer::Pkcs8(key.serialize_der().into()))
    }

    fn sign(&self, params: &CertificateParams, key: &KeyPair) -> CertificateDer<'static> {
        let signed = params.signed_by(key, &Issuer::from_params(&self.params, &self.key));
        signed.expect("BUG: a certificate that cannot be written").into()
    }
}

fn valid_for(name: &str, seconds: RangeInclusive<u64>) -> CertificateParams {
    let date = |at: u64| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(at.min(SECONDS_MAX));
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    (params.not_before, params.not_after) = (date(*seconds.start()), date(*seconds.end()));
    params
}

/// Returns the issue time in Unix seconds, if the certificate claims to come from a token's authority. Does not verify
/// the certificate.
pub(super) fn issued_at(certificate: &X509Certificate) -> Option<u64> {
    let issuer = certificate.issuer().iter_common_name().next()?.as_str().ok()?;
    let seconds = certificate.raw_serial().strip_prefix(&[SERIAL_TAG])?.first_chunk()?;
    issuer.starts_with(TITLE).then(|| u64::from_be_bytes(*seconds).min(SECONDS_MAX))
}
