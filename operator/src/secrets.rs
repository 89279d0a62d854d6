//! Generates the contents of the operator's Secrets. Each Secret is created once, and the user may change it later.

use crate::render::security::{MONITOR_KEY, OPERATOR_KEY};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use std::collections::BTreeMap;
use std::time::Duration;

/// Validity of a generated certificate, in days. It is never renewed.
const DAYS: u64 = 3650;

fn random() -> String {
    let mut bytes = [0; 24];
    getrandom::fill(&mut bytes).expect("the operating system's random number generator failed");
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns a random join token. A node sends a token with the `tls-` prefix only over TLS.
pub fn join_token() -> String {
    format!("tls-{}", random())
}

/// Returns a random token for each role, for the operator and for the ServiceMonitor.
pub fn tokens() -> BTreeMap<String, String> {
    ["read", "write", "admin", OPERATOR_KEY, MONITOR_KEY].map(|key| (key.to_owned(), random())).into()
}

/// Returns a server certificate for `names`, its key, and a new CA certificate. The CA's key is discarded.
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

/// Returns whether the first certificate in `pem` is valid for the name `host`.
pub fn is_for_host(pem: &[u8], host: &str) -> bool {
    let (Ok(der), Ok(host)) = (CertificateDer::from_pem_slice(pem), ServerName::try_from(host)) else {
        return false;
    };
    ParsedCertificate::try_from(&der)
        .is_ok_and(|parsed| rustls::client::verify_server_name(&parsed, &host).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_valid_only_in_its_own_namespace() {
        let data = certificate(vec!["db.here.svc".into()], 0).unwrap();
        let is_for = |host| is_for_host(data["tls.crt"].as_bytes(), host);
        assert!(is_for("db.here.svc") && !is_for("db.there.svc"));
    }
}
