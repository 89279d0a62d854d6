//! Finds the edits that others have made to a shared object.
//!
//! Fields that the operator does not set are tolerated, because the API server and other controllers add their own. The
//! exceptions are selectors, files, and the specs of budgets and network policies, whose meaning any addition changes.

use kube::ResourceExt;
use kube::api::DynamicObject;
use serde_json::{Map, Value, json};

/// Returns the JSON merge patch that restores `found` to `wanted`, or `None` if it is intact.
pub fn correction(wanted: &DynamicObject, found: &DynamicObject) -> Option<Value> {
    let kind = wanted.types.as_ref().map_or("", |types| &types.kind);
    let is_exact = matches!(kind, "ConfigMap" | "NetworkPolicy" | "PodDisruptionBudget");
    let mut patch = Map::new();
    for (key, value) in wanted.data.as_object().into_iter().flatten() {
        patch.extend(diff(value, &found.data[key], is_exact).map(|change| (key.clone(), change)));
    }
    let marks =
        |object: &DynamicObject| json!({ "labels": object.labels(), "annotations": object.annotations() });
    let mut metadata = diff(&marks(wanted), &marks(found), false);
    let owners = wanted.owner_references();
    if !owners.iter().all(|owner| found.owner_references().iter().any(|other| other.uid == owner.uid)) {
        metadata.get_or_insert_default()["ownerReferences"] = json!(owners);
    }
    patch.extend(metadata.map(|metadata| ("metadata".to_owned(), metadata)));
    (!patch.is_empty()).then(|| patch.into())
}

/// Returns the merge patch for one value. With `is_exact`, additional fields are removed.
fn diff(wanted: &Value, found: &Value, is_exact: bool) -> Option<Value> {
    match (wanted, found) {
        (Value::Object(fields), Value::Object(found_fields)) => {
            let changed = fields.iter().filter_map(|(key, value)| {
                Some((key.clone(), diff(value, &found[key], is_exact || key == "selector")?))
            });
            // The API server adds the default protocol to a port.
            let is_added = |(key, value): &(&String, &Value)| {
                is_exact && !fields.contains_key(*key) && (*key != "protocol" || *value != "TCP")
            };
            let added = found_fields.iter().filter(is_added).map(|(key, _)| (key.clone(), Value::Null));
            let patch: Map<String, Value> = changed.chain(added).collect();
            (!patch.is_empty()).then(|| patch.into())
        }
        (Value::Array(items), Value::Array(found)) if items.len() == found.len() => {
            let is_changed =
                items.iter().zip(found).any(|(item, found)| diff(item, found, is_exact).is_some());
            is_changed.then(|| wanted.clone())
        }
        // The API server omits empty maps.
        (Value::Object(fields), Value::Null) if fields.is_empty() => None,
        _ => (wanted != found).then(|| wanted.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Budget;
    use crate::render::{sample, shared};

    /// Returns the correction for the last object of `kind`, after the field at `pointer` is set to `value`.
    fn corrected(kind: &str, pointer: &str, value: Value) -> Option<Value> {
        let mut cluster = sample::cluster();
        cluster.spec.security.network_policy = Some(Default::default());
        let objects = shared(&cluster, Budget { ready: 5, guards_unready: false });
        let wanted = objects.iter().rfind(|object| object.types.as_ref().unwrap().kind == kind).unwrap();
        let (mut found, (parent, key)) = (json!(wanted), pointer.rsplit_once('/').unwrap());
        found.pointer_mut(parent).unwrap()[key] = value;
        correction(wanted, &serde_json::from_value(found).unwrap())
    }

    #[test]
    fn additions_of_the_api_server_and_of_other_controllers_are_tolerated() {
        for (kind, pointer, value) in [
            ("Service", "/spec/clusterIP", json!("10.96.0.7")),
            ("Service", "/spec/type", json!("LoadBalancer")),
            ("Service", "/spec/ports/0/nodePort", json!(30420)),
            ("Service", "/metadata/labels/team", json!("storage")),
            ("NetworkPolicy", "/spec/ingress/0/ports/0/protocol", json!("TCP")),
            ("PodDisruptionBudget", "/status", json!({ "disruptionsAllowed": 1 })),
        ] {
            assert_eq!(corrected(kind, pointer, value), None, "{kind} {pointer}");
        }
    }

    #[test]
    fn edits_are_reverted() {
        for (kind, pointer, value, restored) in [
            ("PodDisruptionBudget", "/spec/minAvailable", json!(0), json!(5)),
            ("PodDisruptionBudget", "/spec/maxUnavailable", json!(3), Value::Null),
            ("Service", "/spec/selector/version", json!("2"), Value::Null),
            ("ConfigMap", "/data/other.yaml", json!(""), Value::Null),
        ] {
            let patch = corrected(kind, pointer, value).unwrap();
            assert_eq!(patch.pointer(pointer), Some(&restored), "{kind}: {patch}");
        }
        for (kind, pointer, value, list) in [
            ("Service", "/spec/ports/0/port", json!(80), "/spec/ports"),
            ("Service", "/metadata/ownerReferences", json!([]), "/metadata/ownerReferences"),
            ("NetworkPolicy", "/spec/ingress/1/from", json!([{ "podSelector": {} }]), "/spec/ingress"),
            ("NetworkPolicy", "/spec/ingress/0/ports/0/protocol", json!("UDP"), "/spec/ingress"),
        ] {
            let patch = corrected(kind, pointer, value).unwrap();
            assert!(patch.pointer(list).is_some_and(Value::is_array), "{kind}: {patch}");
        }
    }
}
