//! The contents of the Secrets that the operator makes. Each is made once; after that it is the user's to change.

use crate::render::security::{MONITOR_KEY, OPERATOR_KEY};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a certificate that the operator makes is valid. Nothing renews it.
const DAYS: u64 = 3650;

fn random() -> String {
    let mut bytes = [0; 24];
    getrandom::fill(&mut bytes).expect("the operating system has no randomness");
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A node never offers a token of this form to an address that does not speak TLS.
pub fn join_token() -> String {
    format!("tls-{}", random())
}

/// A token for each role, for the operator and for the ServiceMonitor.
pub fn tokens() -> BTreeMap<String, String> {
    ["read", "write", "admin", OPERATOR_KEY, MONITOR_KEY].map(|key| (key.to_owned(), random())).into()
}

/// A certificate for these names, and its authority. The authority's key is not kept.
pub fn certificate(mut names: Vec<String>, now_ms: i64) -> Result<BTreeMap<String, String>, rcgen::Error> {
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(now_ms.unsigned_abs());
    let params = |common_name: &str, names: Vec<String>| {
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name.push(DnType::CommonName, common_name);
        (params.not_before, params.not_after) =
            (now - Duration::from_hours(24), now + Duration::from_hours(24 * DAYS));
        params.use_authority_key_identifier_extension = true;
        Ok::<_, rcgen::Error>(params)
    };
    let mut authority = params("Sarsen operator", Vec::new())?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
    // For `kubectl port-forward`.
    names.extend(["localhost", "127.0.0.1"].map(String::from));
    let (mut leaf, key) = (params("Sarsen", names)?, KeyPair::generate()?);
    leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let texts = [
        ("ca.crt", authority.pem()),
        ("tls.crt", leaf.signed_by(&key, &authority)?.pem()),
        ("tls.key", key.serialize_pem()),
    ];
    Ok(texts.map(|(key, text)| (key.to_owned(), text)).into())
}
