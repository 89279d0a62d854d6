//! Describes how a pod differs from its desired spec.

use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

/// Maximum number of differences listed.
const NAMED_MAX: usize = 3;
/// Maximum number of characters shown per value.
const VALUE_CHARS_MAX: usize = 60;

/// Returns the differences, such as `containers.sarsen.image: sarsen:1 → sarsen:2`. Ignores fields that only the
/// existing pod has, such as those added by the API server.
pub fn changes(there: &Pod, wanted: &Pod) -> String {
    let spec = |pod: &Pod| serde_json::to_value(&pod.spec).unwrap_or_default();
    let mut found = Vec::new();
    compare(&spec(there), &spec(wanted), "", &mut found);
    let more = match found.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    found.truncate(NAMED_MAX);
    found.join(", ") + &more
}

fn compare(there: &Value, wanted: &Value, path: &str, found: &mut Vec<String>) {
    let within = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
    match (there, wanted) {
        (Value::Object(there), Value::Object(wanted)) => {
            for (name, wanted) in wanted {
                compare(there.get(name).unwrap_or(&Value::Null), wanted, &within(name), found);
            }
        }
        (Value::Array(there), Value::Array(wanted)) => {
            for (place, wanted) in wanted.iter().enumerate() {
                // Most Kubernetes lists are keyed by name.
                let name = wanted.get("name").and_then(Value::as_str);
                let other = match name {
                    Some(_) => there.iter().find(|other| other.get("name") == wanted.get("name")),
                    None => there.get(place),
                };
                let place = place.to_string();
                compare(other.unwrap_or(&Value::Null), wanted, &within(name.unwrap_or(&place)), found);
            }
        }
        _ if is_same(there, wanted) => {}
        (Value::Null, _) => found.push(format!("{path} is new")),
        _ => found.push(format!("{path}: {} → {}", shown(there), shown(wanted))),
    }
}

/// Returns whether the values are equal, or are equal quantities. The API server normalizes `1000m` to `1`.
fn is_same(there: &Value, wanted: &Value) -> bool {
    let amount = |value: &Value| {
        let text = value.as_str()?.to_owned();
        crate::plan::thousandths(&k8s_openapi::apimachinery::pkg::api::resource::Quantity(text))
    };
    there == wanted || amount(there).is_some_and(|there| Some(there) == amount(wanted))
}

fn shown(value: &Value) -> String {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match text.char_indices().nth(VALUE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::{pod, sample};
    use serde_json::json;

    #[test]
    fn changes_are_listed_without_server_side_defaults() {
        let mut cluster = sample::cluster();
        let there = pod(&cluster, &cluster.spec.groups[0], "metrics-a-1");
        let mut object = serde_json::to_value(&there).unwrap();
        object["spec"]["volumes"].as_array_mut().unwrap().push(json!({ "name": "kube-api-access" }));
        object["spec"]["schedulerName"] = json!("default-scheduler");
        let there: Pod = serde_json::from_value(object).unwrap();
        let changed = |cluster: &crate::api::SarsenCluster| {
            changes(&there, &pod(cluster, &cluster.spec.groups[0], "metrics-a-1"))
        };
        assert_eq!(changed(&cluster), "");
        let image = cluster.spec.image.clone();
        cluster.spec.image = "sarsen:new".into();
        assert_eq!(changed(&cluster), format!("containers.sarsen.image: {image} → sarsen:new"));
        cluster.spec.pod_template.priority_class_name = Some("high".into());
        assert!(changed(&cluster).contains("priorityClassName"), "{}", changed(&cluster));
    }

    #[test]
    fn amounts_are_compared_and_long_lists_are_cut() {
        let mut found = Vec::new();
        let there = json!({ "cpu": "1", "memory": "1024Mi", "env": [{ "name": "A", "value": "x" }] });
        compare(&there, &json!({ "cpu": "1000m", "memory": "1Gi" }), "", &mut found);
        assert_eq!(found, [""; 0]);
        compare(&there, &json!({ "cpu": "2", "env": [{ "name": "A", "value": "y" }] }), "", &mut found);
        assert_eq!(found, ["cpu: 1 → 2", "env.A.value: x → y"]);
        assert!(shown(&json!("x".repeat(99))).ends_with("x…"));
    }
}
