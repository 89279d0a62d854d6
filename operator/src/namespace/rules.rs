//! Loads the `PrometheusRule` objects that a `SarsenNamespace` selects into its namespace.

use super::decide::Verdict;
use crate::api::SarsenNamespace;
use crate::database;
use hyper::Method;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// Timeout for loading the rules. The database commits each changed file separately.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum length of an object's name in the name of its file.
const NAME_CHARS_MAX: usize = 230;

/// Makes the selected objects the operator's rule files. Returns the `Applied` condition if that fails for any.
///
/// # Errors
/// The outer error is that of the database. Nothing is deleted unless the objects could be listed.
pub async fn load(
    client: &kube::Client,
    nodes: database::Client,
    ips: &[String],
    object: &SarsenNamespace,
) -> Result<Option<Verdict>, database::Error> {
    let Some(selector) = &object.spec.rule_selector else { return Ok(None) };
    let kind = ApiResource::from_gvk(&GroupVersionKind::gvk("monitoring.coreos.com", "v1", "PrometheusRule"));
    let objects =
        Api::<DynamicObject>::namespaced_with(client.clone(), &object.namespace().unwrap_or_default(), &kind);
    let selected = match objects.list(&ListParams::default().labels(selector)).await {
        Ok(list) => list.items,
        Err(error) => {
            let fix =
                "check ruleSelector, that the CRD is installed, and that the operator's Role is up to date";
            return Ok(Some(not_loaded(format!("cannot list PrometheusRules: {error}; {fix}"))));
        }
    };
    let (path, nodes) = (format!("/ns/{}/api/v1/admin/rules", object.spec.name), nodes.with_timeout(TIMEOUT));
    let answer =
        nodes.any(ips.iter().map(String::as_str), Method::POST, &path, Some(&request(&selected))).await?;
    let ::api::RuleChanges { changes, skipped, .. } = serde_json::from_value(answer).unwrap_or_default();
    if !changes.is_empty() {
        tracing::info!(namespace = object.name_any(), groups = changes.len(), "applied PrometheusRules");
    }
    let describe = |first: &::api::SkippedFile| {
        format!("{} of the PrometheusRules keep their last valid rules; {}", skipped.len(), first.error)
    };
    Ok(skipped.first().map(describe).map(not_loaded))
}

fn not_loaded(message: String) -> Verdict {
    Verdict { applied: Some(false), reason: "RulesNotLoaded", message }
}

/// Returns the request that replaces the operator's files. One invalid object must not hold back the others.
fn request(objects: &[DynamicObject]) -> Value {
    let file = |object: &DynamicObject| {
        let name: String = object.name_any().chars().take(NAME_CHARS_MAX).collect();
        (format!("kubernetes/{name}"), object.data["spec"].to_string())
    };
    let files: BTreeMap<_, _> = objects.iter().map(file).collect();
    json!({ "files": files, "owner": "operator", "prune": true, "skip_invalid": true })
}
