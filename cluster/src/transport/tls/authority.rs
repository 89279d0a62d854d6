//! The certificate authority that follows from a join token.
//!
//! Every node that has the token derives the same key. So the token pins the authority, no key is stored or sent, and a node gets its certificates
//! while the control plane is down.

use crate::transport::Token;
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

/// The name that every certificate of a token's authority is for. Which node it is, the headers of a call say.
pub const NODE_NAME: &str = "node.sarsen.internal";

/// Begins the common name of every such authority.
const TITLE: &str = "Sarsen join token";
const SALT: &[u8] = b"sarsen certificate authority 1";
/// A certificate lets its reader try tokens offline. These rounds make each try of a token that a person chose cost some milliseconds.
const ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).unwrap();
/// PKCS #8 of an Ed25519 key, up to its seed (RFC 8410, section 7).
const PKCS8_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
/// The last second of the year 9999. X.509 has no later one.
const SECONDS_MAX: u64 = 253_402_300_799;
/// Begins a serial number, so that its length is fixed.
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

    /// This authority's certificate, signed by `signer`: by itself as a root, or by an earlier authority for nodes that know only that one.
    pub fn certificate(&self, signer: &Authority) -> CertificateDer<'static> {
        signer.sign(&self.params, &self.key)
    }

    /// A new key and its certificate. Times are seconds since the epoch; [`issued_at`] reads `now` back.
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

/// What the issuer's clock showed, if the certificate claims to be of a token's authority. Nothing is verified here.
pub(super) fn issued_at(certificate: &X509Certificate) -> Option<u64> {
    let issuer = certificate.issuer().iter_common_name().next()?.as_str().ok()?;
    let seconds = certificate.raw_serial().strip_prefix(&[SERIAL_TAG])?.first_chunk()?;
    issuer.starts_with(TITLE).then(|| u64::from_be_bytes(*seconds).min(SECONDS_MAX))
}
