//! Generates and validates the contents of Secrets. Each Secret is created once, and the user may change it later.

use crate::render::names::SECRET_KEY;
use crate::render::security::{MONITOR_KEY, OPERATOR_KEY, Origin, Required};
use crate::render::sign_in::CA_KEY;
use common::tokens::{self, Grant, ROLES};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose,
};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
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
    ROLES.into_iter().chain([OPERATOR_KEY, MONITOR_KEY]).map(|key| (key.to_owned(), random())).collect()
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

/// Checks that a node can start with `data` as the contents of the required object. The error follows the object's name in
/// a message, and quotes no value.
pub fn validate(required: &Required, data: &BTreeMap<String, Vec<u8>>) -> Result<(), String> {
    let Required { origin, keys, .. } = required;
    let lacks = |key: &&String| data.get(*key).is_none_or(|it| it.is_empty() && *origin != Origin::Variable);
    if let Some(key) = keys.iter().find(lacks) {
        return Err(format!("lacks the key {key}: add it"));
    }
    let value = |key: &str| keys.iter().any(|it| it == key).then(|| &data[key]);
    match (origin, value(SECRET_KEY), value("tls.crt").zip(value("tls.key"))) {
        (Origin::Variable, ..) => Ok(()),
        (Origin::Tokens, ..) => validate_tokens(data),
        (Origin::Authority, ..) if !is_authority(&data[CA_KEY]) => {
            Err(format!("has no valid certificates in {CA_KEY}: use PEM, with its line breaks"))
        }
        (_, Some(token), _) if !tokens::is_valid(token) || token.len() > 128 => {
            Err("has an invalid token: use at most 128 ASCII characters, without spaces or a final newline"
                .into())
        }
        (.., Some((chain, key))) if !is_pair(chain, key) => {
            Err("has no matching certificate and private key in tls.crt and tls.key: correct them".into())
        }
        _ => Ok(()),
    }
}

/// Like [`validate`], for the Secret with the client tokens.
pub fn validate_tokens(data: &BTreeMap<String, Vec<u8>>) -> Result<(), String> {
    let mut namespaces = BTreeMap::new();
    for (key, token) in data.iter().filter(|(key, _)| !key.starts_with('.')) {
        let Grant { namespace, .. } =
            Grant::parse(key).map_err(|why| format!("has the key {key}, which {why}"))?;
        namespace
            .map_or(Ok(()), model::namespace::check_name)
            .map_err(|why| format!("has the key {key}, but {why}"))?;
        if !tokens::is_valid(token.trim_ascii()) {
            return Err(format!("has an invalid token in {key}: use one word of ASCII characters"));
        }
        if *namespaces.entry(token.trim_ascii()).or_insert(namespace) != namespace {
            return Err(format!("has the token of {key} for other namespaces too: use two tokens"));
        }
    }
    Ok(())
}

/// Returns whether `pem` has certificates, all of which can be trusted as authorities.
fn is_authority(pem: &[u8]) -> bool {
    let Ok(certificates) = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>() else {
        return false;
    };
    let (valid, invalid) = RootCertStore::empty().add_parsable_certificates(certificates);
    valid > 0 && invalid == 0
}

/// Returns whether `key` is the private key of the first certificate in `chain`. Both are in PEM format.
fn is_pair(chain: &[u8], key: &[u8]) -> bool {
    let (Ok(leaf), Ok(key)) = (CertificateDer::from_pem_slice(chain), PrivateKeyDer::from_pem_slice(key))
    else {
        return false;
    };
    CertifiedKey::from_der(vec![leaf], key, &common::trust::provider()).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::{sample, security};
    use serde_json::json;

    #[test]
    fn generated_secrets_are_valid_and_edits_that_stop_a_node_are_not() {
        let mut cluster = sample::cluster();
        let issuer =
            json!({ "issuer": "https://a.example", "audience": "a", "caSecretName": "a", "grants": [] });
        cluster.spec.security.authentication = serde_json::from_value(json!({ "oidc": [issuer] })).unwrap();
        cluster.spec.security.tls = Some(Default::default());
        let required = security::required(&cluster);
        let pair = || certificate(Vec::new(), 0).unwrap();
        let generated = [[(SECRET_KEY.into(), join_token())].into(), tokens(), pair(), pair()];
        for (secret, key, value, error) in [
            (0, "token", "tls-0123\n", "final newline"),
            (0, "token", "", "lacks the key token"),
            (0, "other", "a b", ""),
            (1, "grafana", "0123", "read-grafana"),
            (1, "read-grafana", "01 23", "invalid token in read-grafana"),
            (1, "read-grafana", "0123\n", ""),
            (1, "ns.team-a.write", "0123", ""),
            (1, "ns.team-a.wirte", "0123", "ns.NAMESPACE.write"),
            (1, "ns..write", "0123", "not a valid namespace"),
            (1, "ns.team-a.write", &generated[1]["write"], "use two tokens"),
            (2, "tls.key", &pair()["tls.key"], "no matching certificate"),
            (2, "tls.crt", "damaged", "no matching certificate"),
            (2, "other", "", ""),
            (3, "ca.crt", "damaged", "no valid certificates"),
            (3, "ca.crt", "", "lacks the key ca.crt"),
            (3, "tls.key", "damaged", ""),
        ] {
            let edited = generated[secret].clone().into_iter().chain([(key.into(), value.into())]);
            let data = edited.map(|(key, text)| (key, text.into_bytes())).collect();
            let found = validate(&required[secret], &data).err().unwrap_or_default();
            assert!(found.contains(error) && found.is_empty() == error.is_empty(), "{key}: {found}");
        }
    }

    #[test]
    fn a_certificate_is_valid_only_in_its_own_namespace() {
        let data = certificate(vec!["db.here.svc".into()], 0).unwrap();
        let is_for = |host| is_for_host(data["tls.crt"].as_bytes(), host);
        assert!(is_for("db.here.svc") && !is_for("db.there.svc"));
    }
}
