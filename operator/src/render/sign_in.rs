//! Renders the issuers of `spec.security.authentication`: their entries in the web configuration, and their volumes.

use super::security::MOUNTS;
use crate::api::{Access, OidcIssuer, SarsenCluster, ServiceAccountGrant, ServiceAccounts};
use crate::plan::Shared;
use hyper::Uri;
use serde_json::{Value, json};

/// Key of a certificate authority in its Secret or ConfigMap, and its file name in a volume.
pub const CA_KEY: &str = "ca.crt";
/// Name of the pod volume with the pod's service account token and the API server's certificate authority.
const KUBERNETES_VOLUME: &str = "kubernetes";
const TOKEN_FILE: &str = "token";
/// URL of the API server's public keys. By default, every service account may read it.
const KUBERNETES_KEYS_URL: &str = "https://kubernetes.default.svc/openid/v1/jwks";
/// Maximum length of a claim's name or value, in bytes. A CRD cannot limit the keys of a map.
const CLAIM_BYTES_MAX: usize = 512;

fn service_accounts(cluster: &SarsenCluster) -> Option<&ServiceAccounts> {
    cluster.spec.security.authentication.as_ref()?.service_accounts.as_ref()
}

fn issuers(cluster: &SarsenCluster) -> &[OidcIssuer] {
    cluster.spec.security.authentication.as_ref().map_or(&[], |authentication| &authentication.oidc)
}

/// Returns the entries under `oidc` in the web configuration.
pub(super) fn entries(cluster: &SarsenCluster) -> Vec<Value> {
    let others = issuers(cluster).iter().enumerate().map(|(index, issuer)| issuer_entry(index, issuer));
    service_accounts(cluster).map(kubernetes_entry).into_iter().chain(others).collect()
}

/// The entry has no `issuer`, which differs between platforms. A node takes it from its own token.
fn kubernetes_entry(accounts: &ServiceAccounts) -> Value {
    let grants = accounts.grants.iter().map(|it| grant(account_claims(it), &it.access));
    json!({
        "audience": accounts.audience,
        "keys_url": KUBERNETES_KEYS_URL,
        "ca_file": path(KUBERNETES_VOLUME, CA_KEY),
        "bearer_token_file": path(KUBERNETES_VOLUME, TOKEN_FILE),
        "grants": Vec::from_iter(grants),
    })
}

fn account_claims(grant: &ServiceAccountGrant) -> Value {
    let namespace = &grant.kubernetes_namespace;
    match &grant.service_account {
        Some(name) => json!({ "sub": format!("system:serviceaccount:{namespace}:{name}") }),
        None => json!({ "kubernetes.io.namespace": namespace }),
    }
}

fn issuer_entry(index: usize, issuer: &OidcIssuer) -> Value {
    let grants = issuer.grants.iter().map(|it| grant(json!(it.claims), &it.access));
    without_nulls(json!({
        "issuer": issuer.issuer,
        "audience": issuer.audience,
        "name_claim": issuer.name_claim,
        "header": issuer.header,
        "keys_url": issuer.keys_url,
        "ca_file": authority(issuer).map(|_| path(&authority_volume(index), CA_KEY)),
        "grants": Vec::from_iter(grants),
    }))
}

fn grant(claims: Value, access: &Access) -> Value {
    // A node reads `namespaces: null` as an empty list.
    without_nulls(json!({ "claims": claims, "roles": access.roles, "namespaces": access.namespaces }))
}

fn without_nulls(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    object
}

fn path(volume: &str, file: &str) -> String {
    format!("{MOUNTS}/{volume}/{file}")
}

fn authority_volume(index: usize) -> String {
    format!("issuer-{index}")
}

fn authority(issuer: &OidcIssuer) -> Option<Shared> {
    let object = |kind: &str, name: &Option<String>| Some(Shared { kind: kind.into(), name: name.clone()? });
    object("Secret", &issuer.ca_secret_name).or_else(|| object("ConfigMap", &issuer.ca_config_map_name))
}

/// Returns the Secrets and ConfigMaps with the issuers' certificate authorities.
pub(super) fn authorities(cluster: &SarsenCluster) -> impl Iterator<Item = Shared> {
    issuers(cluster).iter().filter_map(authority)
}

/// Returns the pod volumes that the entries refer to, each with its mount path.
pub(super) fn volumes(cluster: &SarsenCluster) -> Vec<(Value, String)> {
    // A Secret may also hold the authority's private key, which must not reach the pod.
    let items = json!([{ "key": CA_KEY, "path": CA_KEY }]);
    let mut volumes = Vec::new();
    if service_accounts(cluster).is_some() {
        let sources = json!([
            { "serviceAccountToken": { "path": TOKEN_FILE } },
            { "configMap": { "name": "kube-root-ca.crt", "items": items } },
        ]);
        let volume = json!({ "name": KUBERNETES_VOLUME, "projected": { "sources": sources } });
        volumes.push((volume, format!("{MOUNTS}/{KUBERNETES_VOLUME}")));
    }

    for (index, issuer) in issuers(cluster).iter().enumerate() {
        let Some(object) = authority(issuer) else { continue };
        let name = authority_volume(index);
        let volume = match object.kind.as_str() {
            "Secret" => json!({ "name": name, "secret": { "secretName": object.name, "items": items } }),
            _ => json!({ "name": name, "configMap": { "name": object.name, "items": items } }),
        };
        volumes.push((volume, format!("{MOUNTS}/{name}")));
    }
    volumes
}

/// Returns an error for each value that the CRD accepts, but with which a node would not start.
pub fn invalid_values(cluster: &SarsenCluster) -> Vec<String> {
    let mut errors = Vec::new();
    for (index, grant) in service_accounts(cluster).iter().flat_map(|it| &it.grants).enumerate() {
        errors.extend(invalid_namespaces(&format!("serviceAccounts.grants[{index}]"), &grant.access));
    }

    for (index, issuer) in issuers(cluster).iter().enumerate() {
        let place = format!("oidc[{index}]");
        for (field, url) in [("issuer", Some(&issuer.issuer)), ("keysUrl", issuer.keys_url.as_ref())] {
            if url.is_some_and(|url| url.parse::<Uri>().is_err()) {
                errors.push(format!("{place}.{field} is not a valid URL: correct it"));
            }
        }

        for (index, grant) in issuer.grants.iter().enumerate() {
            let place = format!("{place}.grants[{index}]");
            if !grant.claims.iter().all(|(name, value)| is_claim_text(name) && is_claim_text(value)) {
                errors.push(format!(
                    "{place}.claims is invalid: give each name and value 1 to {CLAIM_BYTES_MAX} bytes, on one line"
                ));
            }
            errors.extend(invalid_namespaces(&place, &grant.access));
        }
    }
    errors.into_iter().map(|error| format!("spec.security.authentication.{error}")).collect()
}

fn is_claim_text(text: &str) -> bool {
    (1..=CLAIM_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
}

fn invalid_namespaces(place: &str, access: &Access) -> Option<String> {
    let error = access.namespaces.iter().flatten().find_map(|name| model::namespace::check_name(name).err());
    error.map(|error| format!("{place}.namespaces: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::security::web_config;
    use crate::render::{pod, sample, spec_hash};
    use proptest::prelude::*;
    use serde::Deserialize;
    use std::collections::BTreeMap;

    fn cluster_with(authentication: Value) -> SarsenCluster {
        let mut cluster = sample::cluster();
        cluster.spec.security.authentication = serde_json::from_value(authentication).unwrap();
        cluster
    }

    fn issuer(url: &str, grant: Value) -> Value {
        json!({ "issuer": url, "audience": "sarsen", "grants": [grant] })
    }

    #[test]
    fn issuers_match_snapshot() {
        let grant = json!({ "claims": { "groups": "a", "email_verified": "true" }, "roles": ["admin"] });
        let cluster = cluster_with(json!({
            "serviceAccounts": { "grants": [
                { "kubernetesNamespace": "a", "serviceAccount": "agent", "roles": ["write"], "namespaces": ["team-a"] },
                { "kubernetesNamespace": "dashboards", "roles": ["read"] },
            ] },
            "oidc": [
                issuer("https://plain.example", grant.clone()),
                {
                    "issuer": "https://full.example", "audience": "123", "nameClaim": "upn", "header": "X-ID-Token",
                    "keysUrl": "https://full.example/keys", "caSecretName": "company", "grants": [grant],
                },
                { "issuer": "https://other.example", "audience": "a", "caConfigMapName": "trust", "grants": [grant] },
            ],
        }));
        assert_eq!(invalid_values(&cluster), [""; 0]);

        let spec = pod(&cluster, &cluster.spec.groups[0], "metrics-a-1").spec.unwrap();
        let mounts = spec.containers[0].volume_mounts.clone().unwrap();
        let added = json!({ "mounts": mounts[4..], "volumes": spec.volumes.unwrap()[4..] });
        insta::assert_snapshot!(format!("{}---\n{}", web_config(&cluster).unwrap(), sample::yaml(&added)));
    }

    /// A changed hash restarts every database that has authentication, and a changed template is recorded again.
    #[test]
    fn the_hash_and_template_without_issuers_stay_the_same() {
        let cluster = cluster_with(json!({ "oidc": [] }));
        assert_eq!(spec_hash(&cluster, &cluster.spec.groups[0]), "13c093dcbb17");
        let recorded = json!(cluster.spec.template("a"));
        assert_eq!(recorded["security"], json!({ "authentication": { "anonymousRoles": [] } }));
    }

    #[test]
    fn values_that_stop_a_node_are_reported_with_their_field() {
        let grant = |claim: &str, namespace: &str| json!({ "claims": { claim: "a" }, "roles": ["read"], "namespaces": [namespace] });
        let account = json!({ "kubernetesNamespace": "a", "roles": ["read"], "namespaces": ["."] });
        let oidc = |url: &str, grant: Value| json!({ "oidc": [issuer(url, grant)] });
        for (authentication, expected) in [
            (
                json!({ "serviceAccounts": { "grants": [account] } }),
                "serviceAccounts.grants[0].namespaces: \".\"",
            ),
            (oidc("https://<host>", grant("a", "a")), "oidc[0].issuer is not a valid URL"),
            (oidc("https://a.example", grant("a", "..")), "oidc[0].grants[0].namespaces: \"..\""),
            (oidc("https://a.example", grant("a\n", "a")), "oidc[0].grants[0].claims is invalid"),
            (
                oidc("https://a.example", grant(&"a".repeat(2_000), "a")),
                "oidc[0].grants[0].claims is invalid",
            ),
        ] {
            let errors = invalid_values(&cluster_with(authentication));
            assert!(errors.len() == 1 && errors[0].contains(expected), "{expected}: {errors:?}");
        }
    }

    #[derive(Deserialize)]
    struct File {
        oidc: Vec<Entry>,
    }

    #[derive(Deserialize)]
    struct Entry {
        /// A node reads this field without a type, so a string must not look like a number.
        audience: Value,
        grants: Vec<Grant>,
    }

    #[derive(Deserialize)]
    struct Grant {
        claims: BTreeMap<String, String>,
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 1_024, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn a_node_reads_every_value_as_it_was_given(
            text in r"null|~|<<|no|true|1\.10|0x1f|1e3|1_000|---|\.inf|[ -~]{1,4}|[ a#:]{80,200}|[^\p{Cc}]{1,8}|a[\u{a0}\u{2028}\u{feff}\u{fffe}]",
        ) {
            let claims = BTreeMap::from([(text.clone(), text.clone())]);
            let mut entry = issuer("https://a.example", json!({ "claims": claims, "roles": ["read"] }));
            entry["audience"] = json!(text);
            let web = web_config(&cluster_with(json!({ "oidc": [entry] }))).unwrap();

            let file: File = common::yaml::parse("web.yaml", &web).unwrap();
            prop_assert_eq!(&file.oidc[0].audience, &json!(text));
            prop_assert_eq!(&file.oidc[0].grants[0].claims, &claims);
        }
    }
}
