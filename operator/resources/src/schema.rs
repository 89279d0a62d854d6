//! The parts of the CRD schemas that cannot be derived from the Rust types.
//!
//! **Invariant: every object that the schema accepts can be deserialized.** A single unparsable object would fail a
//! list request, and so block work on all other clusters. All numbers therefore have bounds, and types from other APIs,
//! such as tolerations and environment variables, have explicit schemas.

use super::{SarsenCluster, SarsenDrill, SarsenNamespace};
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool,
};
use kube::CustomResourceExt;
use schemars::{Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, de::Error};
use serde_json::{Value, json};

/// Returns the CRDs to install.
pub fn crds() -> Vec<CustomResourceDefinition> {
    let mut crds = vec![SarsenCluster::crd(), SarsenNamespace::crd(), SarsenDrill::crd()];
    let versions = crds.iter_mut().flat_map(|crd| &mut crd.spec.versions);
    for schema in versions.filter_map(|version| version.schema.as_mut()?.open_api_v3_schema.as_mut()) {
        clean(schema);
    }
    crds
}

/// Removes Rust-specific details from a schema. Kubernetes warns about unknown formats such as `uint32`. Without
/// `nullable`, a null field is treated as absent, also in CEL rules.
fn clean(schema: &mut JSONSchemaProps) {
    schema.nullable = None;
    schema.format = schema.format.take().filter(|format| !format.starts_with("uint"));
    let properties = schema.properties.iter_mut().flat_map(|properties| properties.values_mut());
    properties.for_each(clean);
    if let Some(JSONSchemaPropsOrArray::Schema(items)) = &mut schema.items {
        clean(items);
    }
    if let Some(JSONSchemaPropsOrBool::Schema(values)) = &mut schema.additional_properties {
        clean(values);
    }
}

/// Returns the schema of a volume size. A unit is required, because a bare number would mean bytes and is a mistake.
pub fn quantity(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "maxLength": 32, "pattern": r"^[1-9][0-9]*(\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)$" })
}

/// Returns the schema of compute resources, without the fields that only newer Kubernetes versions support.
pub fn resources(_: &mut SchemaGenerator) -> Schema {
    let amount = json!({
        "x-kubernetes-int-or-string": true,
        "anyOf": [{ "type": "integer" }, { "type": "string" }],
        "maxLength": 32,
        "pattern": r"^[0-9]+(\.[0-9]+)?(m|Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$",
    });
    let amounts = json!({ "type": "object", "maxProperties": 32, "additionalProperties": amount });
    json_schema!({ "type": "object", "properties": { "requests": amounts, "limits": amounts } })
}

/// Deserializes [`resources`]. Converts numbers to strings, so that YAML's `cpu: 2` means the same as `cpu: "2"`.
pub fn amounts<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<ResourceRequirements>, D::Error> {
    let mut value = Value::deserialize(deserializer)?;
    for part in ["requests", "limits"] {
        let amounts = value.get_mut(part).and_then(Value::as_object_mut).into_iter();
        for amount in amounts.flat_map(|amounts| amounts.values_mut()).filter(|amount| amount.is_number()) {
            *amount = Value::String(amount.to_string());
        }
    }
    serde_json::from_value(value).map_err(D::Error::custom)
}

pub fn pull_policy(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "enum": ["Always", "IfNotPresent", "Never"] })
}

pub fn ip_family_policy(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "enum": ["SingleStack", "PreferDualStack", "RequireDualStack"] })
}

/// Returns the schema of a list of Secret references.
pub fn references(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": 16,
        "items": { "type": "object", "required": ["name"], "properties": { "name": text(253) } },
    })
}

pub fn object_names(_: &mut SchemaGenerator) -> Schema {
    let name = json!({ "type": "string", "maxLength": 253, "pattern": "^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$" });
    json_schema!({ "type": "array", "maxItems": 16, "x-kubernetes-list-type": "set", "items": name })
}

/// Returns the schema of a list of the database's namespaces.
pub fn namespace_names(_: &mut SchemaGenerator) -> Schema {
    let name = json!({ "type": "string", "maxLength": 150, "pattern": "^[-_.!*'()A-Za-z0-9]+$" });
    json_schema!({ "type": "array", "minItems": 1, "maxItems": 64, "items": name })
}

pub fn tolerations(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": 32,
        "items": {
            "type": "object",
            "properties": {
                "key": text(317),
                "operator": { "type": "string", "enum": ["Exists", "Equal"] },
                "value": text(63),
                "effect": { "type": "string", "enum": ["NoSchedule", "PreferNoSchedule", "NoExecute"] },
                "tolerationSeconds": { "type": "integer", "format": "int64" },
            },
        },
    })
}

/// Returns the schema of a list of environment variables.
pub fn variables(_: &mut SchemaGenerator) -> Schema {
    let key = json!({
        "type": "object",
        "required": ["key", "name"],
        "properties": { "name": text(253), "key": text(253), "optional": { "type": "boolean" } },
    });
    let field =
        json!({ "type": "object", "required": ["fieldPath"], "properties": { "fieldPath": text(253) } });
    json_schema!({
        "type": "array",
        "maxItems": 64,
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["name"],
        "items": {
            "type": "object",
            "required": ["name"],
            "properties": {
                "name": { "type": "string", "minLength": 1, "maxLength": 253 },
                "value": text(4096),
                "valueFrom": {
                    "type": "object",
                    "properties": { "secretKeyRef": key, "configMapKeyRef": key, "fieldRef": field },
                },
            },
        },
    })
}

/// Returns the schema of `spec.config`. It accepts any key, because the database validates its own settings.
pub fn settings(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "object", "maxProperties": 64, "x-kubernetes-preserve-unknown-fields": true })
}

fn text(length_max: u32) -> Value {
    json!({ "type": "string", "maxLength": length_max })
}
