//! Loads the `PrometheusRule` objects that a `SarsenNamespace` selects into its namespace.

use super::decide::Verdict;
use crate::api::SarsenNamespace;
use crate::database;
use hyper::Method;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// Timeout for loading the rules. The database commits each changed file separately.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum length of an object's name in the name of its file.
const NAME_CHARS_MAX: usize = 230;

/// Makes the selected objects the operator's rule files. Returns the `Applied` condition, unless there is no selector.
///
/// # Errors
/// The outer error is that of the database. Nothing is deleted unless the objects could be listed.
pub async fn load(
    client: &kube::Client,
    nodes: database::Client,
    ips: &[String],
    object: &SarsenNamespace,
) -> Result<Option<Verdict>, database::Error> {
    if object.spec.rule_selector.is_none() && object.spec.rule_namespace_selector.is_none() {
        return Ok(None);
    }
    let selected = match select(client, object).await {
        Ok(selected) => selected,
        Err(error) => {
            let fix = "check the selectors, that the CRD is installed, and that the operator's roles are up to date";
            return Ok(Some(not_loaded(format!("cannot list PrometheusRules: {error}; {fix}"))));
        }
    };
    let (path, nodes) = (format!("/ns/{}/api/v1/admin/rules", object.spec.name), nodes.with_timeout(TIMEOUT));
    let answer = nodes
        .any(ips.iter().map(String::as_str), Method::POST, &path, Some(&request(object, &selected)))
        .await?;
    let ::api::RuleChanges { changes, skipped, .. } = serde_json::from_value(answer).unwrap_or_default();
    if !changes.is_empty() {
        tracing::info!(namespace = object.name_any(), groups = changes.len(), "applied PrometheusRules");
    }
    let describe = |first: &::api::SkippedFile| {
        format!("{} of the PrometheusRules keep their last valid rules; {}", skipped.len(), first.error)
    };
    let message = format!("the settings are applied; selected PrometheusRules: {}", selected.len());
    Ok(Some(match skipped.first() {
        Some(first) => not_loaded(describe(first)),
        None if selected.is_empty() => Verdict {
            applied: Some(true),
            reason: "NoRulesSelected",
            message: format!("{message}; check ruleSelector and ruleNamespaceSelector"),
        },
        None => Verdict { message, ..Verdict::applied() },
    }))
}

async fn select(client: &kube::Client, object: &SarsenNamespace) -> kube::Result<Vec<DynamicObject>> {
    let kind = ApiResource::from_gvk(&GroupVersionKind::gvk("monitoring.coreos.com", "v1", "PrometheusRule"));
    let labels = ListParams::default().labels(object.spec.rule_selector.as_deref().unwrap_or_default());
    let Some(selector) = &object.spec.rule_namespace_selector else {
        let own = Api::namespaced_with(client.clone(), &object.namespace().unwrap_or_default(), &kind);
        return Ok(own.list(&labels).await?.items);
    };
    let namespaces =
        Api::<Namespace>::all(client.clone()).list_metadata(&ListParams::default().labels(selector)).await?;
    let mut rules: Vec<DynamicObject> = Api::all_with(client.clone(), &kind).list(&labels).await?.items;
    rules.retain(|rule| namespaces.iter().any(|it| it.metadata.name == rule.metadata.namespace));
    Ok(rules)
}

fn not_loaded(message: String) -> Verdict {
    Verdict { applied: Some(false), reason: "RulesNotLoaded", message }
}

/// Returns the request that replaces the operator's files. One invalid object must not hold back the others.
fn request(owner: &SarsenNamespace, objects: &[DynamicObject]) -> Value {
    let file = |object: &DynamicObject| {
        let folder = object.namespace().filter(|it| Some(it) != owner.metadata.namespace.as_ref());
        let name = folder.map(|it| it + "/").unwrap_or_default() + &object.name_any();
        let name: String = name.chars().take(NAME_CHARS_MAX).collect();
        (format!("kubernetes/{name}"), object.data["spec"].to_string())
    };
    let files: BTreeMap<_, _> = objects.iter().map(file).collect();
    json!({ "files": files, "owner": "operator", "prune": true, "skip_invalid": true })
}
