//! The `kubectl sarsen` plugin: showing status, replacing an instance, and deleting a database whose operator is gone.

use super::*;
use std::process::Stdio;
use tests::namespaces::inside;
use tests::process::plugin_binary;

impl Case {
    /// Runs the plugin. Returns its stdout on success and its stderr on failure.
    pub fn plugin(&self, line: &str) -> Result<String, String> {
        let mut command = Command::new(plugin_binary());
        command
            .args(line.split(' '))
            .env("KUBECONFIG", self.dir.path().join("kubeconfig"))
            .stdin(Stdio::null());
        let output = command.output().expect("the plugin can be run");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    fn answer(&self, line: &str) -> Value {
        let text = self.plugin(&format!("{line} -o json")).unwrap_or_else(|error| panic!("{line}: {error}"));
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{line}: {error}: {text}"))
    }

    fn refused(&self, line: &str, why: &str) {
        match self.plugin(line) {
            Err(error) => assert!(error.contains(why), "{line}: {error}"),
            Ok(text) => panic!("{line} was not refused: {text}"),
        }
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn the_plugin_shows_status_replaces_an_instance_and_removes_a_finalizer() {
    if !inside() {
        return;
    }
    // Only a cluster with `deletePolicy: Delete` has a finalizer.
    let mut spec = spec();
    spec["storage"]["deletePolicy"] = json!("Delete");
    let case = Case::with(spec);
    case.await_ready();
    assert_eq!(case.answer("status")["items"][0]["phase"], "Ready");
    let status = case.answer("status db");
    let first = &status["instances"][0];
    assert_eq!(
        (&first["name"], &first["zone"], &first["role"]),
        (&json!("db-a-1"), &json!("a"), &json!("member"))
    );
    assert_eq!(status["instances"].as_array().map(Vec::len), Some(6), "{status}");
    case.refused("status other", "there are db");
    case.refused("--namespace other status db", "which has none");
    case.refused("--context other status", "kubectl config get-contexts");

    let wish = |case: &Case| case.claims()["db-a-1"].annotations().get("sarsen.dev/replace").cloned();
    case.refused("replace db-a-7", "db-a-1, db-a-2, db-b-1");
    case.refused("replace db-a-1", "add --yes");
    let explained = case.plugin("replace db-a-1 --dry-run").expect("a dry run");
    assert!(explained.contains("Group b: 2 of 2 instances are ready."), "{explained}");
    assert_eq!(wish(&case), None);
    case.plugin("replace db-a-1 --yes").expect("the claim is annotated");
    case.await_status("the successor to come", |_| case.claims().contains_key("db-a-3"));
    case.await_status("the old one to go", |_| !case.pods().contains_key("db-a-1"));
    case.await_ready();
    let why = case.answer("why db");
    let reasons: Vec<&str> =
        why["events"].as_array().expect("Events").iter().filter_map(|one| one["reason"].as_str()).collect();
    assert!(reasons.contains(&"ReplacementCompleted"), "{why}");

    case.refused("remove-finalizer db --yes", "manages namespace default");
    if let Some(mut operator) = case.operator.lock().take() {
        operator.kill();
    }
    let clusters = case.clusters();
    case.kubernetes.must(async move { clusters.delete(NAME, &DeleteParams::default()).await });
    // The operator's lease must expire first.
    until("the finalizer to be taken off", HEALED, || case.plugin("remove-finalizer db --yes"));
    let clusters = case.clusters();
    assert!(
        case.kubernetes.must(async move { clusters.get_opt(NAME).await }).is_none(),
        "the object is gone"
    );
    assert!(case.claims().contains_key("db-a-3"), "the data stays");

    // A `SarsenNamespace` with `deletionPolicy: Delete` also has a finalizer, even if its cluster is gone.
    let settings = json!({
        "apiVersion": "sarsen.dev/v1alpha1", "kind": "SarsenNamespace", "spec": {"cluster": "gone", "deletionPolicy": "Delete"},
        "metadata": {"name": "left", "finalizers": ["sarsen.dev/namespace"]},
    });
    let settings: DynamicObject = serde_json::from_value(settings).expect("an object");
    let kind = ApiResource::from_gvk(&GroupVersionKind::gvk("sarsen.dev", "v1alpha1", "SarsenNamespace"));
    let api: Api<DynamicObject> = Api::namespaced_with(case.kubernetes.client(), NAMESPACE, &kind);
    let left = api.clone();
    case.kubernetes.must(async move {
        api.create(&PostParams::default(), &settings).await?;
        api.delete("left", &DeleteParams::default()).await
    });
    case.add(&json!({
        "apiVersion": "sarsen.dev/v1alpha1", "kind": "SarsenDrill", "spec": {"cluster": "gone", "lose": "Node"},
        "metadata": {"name": "running", "finalizers": ["sarsen.dev/drill"]},
    }));
    case.plugin("remove-finalizer gone --yes").expect("the finalizer is taken off");
    assert_eq!(case.done("get sarsendrill running -o jsonpath={.metadata.finalizers}", ""), "");
    assert!(
        case.kubernetes.must(async move { left.get_opt("left").await }).is_none(),
        "the settings are gone"
    );
}
