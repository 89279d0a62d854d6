//! The issuers of tokens under `spec.security.authentication`.

use super::schema;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceAccounts {
    /// The audience that a token must have.
    #[serde(default = "audience")]
    #[schemars(length(max = 253), pattern("^[!-~]+$"))]
    pub audience: String,

    /// Roles of service accounts. An account gets every grant that matches it.
    #[schemars(length(min = 1, max = 256))]
    pub grants: Vec<ServiceAccountGrant>,
}

fn audience() -> String {
    "sarsen".into()
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceAccountGrant {
    /// The Kubernetes namespace of the service accounts.
    #[schemars(length(max = 63), pattern("^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub kubernetes_namespace: String,

    /// Name of one service account. Defaults to all in the Kubernetes namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), pattern("^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"))]
    pub service_account: Option<String>,

    #[serde(flatten)]
    pub access: Access,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.caSecretName) || !has(self.caConfigMapName)").message("caSecretName and caConfigMapName are mutually exclusive; remove one"))]
pub struct OidcIssuer {
    /// The issuer's URL, exactly as in the claim `iss`.
    #[schemars(length(max = 512), pattern("^https://[!-~]+$"))]
    pub issuer: String,

    /// The audience that a token must have.
    #[schemars(length(max = 253), pattern("^[!-~]+$"))]
    pub audience: String,

    /// The claim that names the user in logs and records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), pattern("^[!-~]+$"))]
    pub name_claim: Option<String>,

    /// A header that has the token, instead of Authorization.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), pattern("^[-_A-Za-z0-9]+$"))]
    pub header: Option<String>,

    /// URL of the public keys. Defaults to the one in the issuer's discovery document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), pattern("^https://[!-~]+$"))]
    pub keys_url: Option<String>,

    /// Name of a Secret whose key `ca.crt` has the issuer's certificate authority. Defaults to the image's authorities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), pattern("^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"))]
    pub ca_secret_name: Option<String>,

    /// Name of a ConfigMap whose key `ca.crt` has the issuer's certificate authority.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), pattern("^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"))]
    pub ca_config_map_name: Option<String>,

    /// Roles by claims. A token gets every grant that matches it.
    #[schemars(length(min = 1, max = 256))]
    pub grants: Vec<ClaimsGrant>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ClaimsGrant {
    /// Claims that the token must all have. A claim matches if it equals the value, or is a list that contains it.
    #[schemars(extend("minProperties" = 1, "maxProperties" = 16))]
    pub claims: BTreeMap<String, String>,

    #[serde(flatten)]
    pub access: Access,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Access {
    /// The granted roles.
    #[schemars(length(min = 1, max = 3))]
    pub roles: Vec<GrantedRole>,

    /// The database's namespaces that the roles reach. Defaults to all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::namespace_names")]
    pub namespaces: Option<Vec<String>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum GrantedRole {
    Read,
    Write,
    Admin,
}
