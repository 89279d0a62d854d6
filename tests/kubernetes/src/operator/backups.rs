//! `spec.backup` and `spec.restoreFrom`, with a real S3 server.

use super::losses::await_more_writes;
use super::*;
use tests::namespaces::inside;
use tests::s3::{BUCKET, S3};

#[test]
#[ignore = "needs root, kube-apiserver and seaweedfs"]
fn a_new_database_is_created_from_the_encrypted_backup_of_a_deleted_one() {
    if !inside() {
        return;
    }
    let case = Case::on(Parameters::default());
    let s3 = S3::start_at(case.dir.path(), &crate::nodes::GATEWAY.to_string());
    let key = json!({"key": "0123456789abcdef0123456789abcdef"});
    case.add(
        &json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "backup-key"}, "stringData": key}),
    );
    let mut spec = small_spec();
    spec["security"] = json!({"backupKeySecretName": "backup-key"});
    spec["storage"]["deletePolicy"] = json!("Delete");
    spec["podTemplate"]["env"] =
        s3.environment().iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
    case.create(NAME, spec.clone());
    case.await_ready();
    let load = [Load::new("before", 50, now_ms() - 86_400_000, 1_000)];
    tests::load::under_load(&load, &case.clients(), Random::announced("backup").number(), || {
        await_more_writes(&load, 20)
    });
    case.change(json!({"backup": {"location": BUCKET, "keep": 2}}));
    let id =
        case.await_status("a backup", |status| status["lastBackupTime"].is_string())["clusterId"].clone();
    // The lock of an interrupted prune would hold off the restore for ten minutes.
    until("the prune to end", HEALED, || {
        let jobs = case.clients()[0].get("/api/v1/status/cluster")?.json()["data"]["backups"]["jobs"].take();
        let is_ended_prune = |job: &Value| job["task"] == "prune" && job["ended_ms"].is_u64();
        jobs.as_array().into_iter().flatten().any(is_ended_prune).then_some(()).ok_or(jobs.to_string())
    });

    let api = case.clusters();
    case.kubernetes.must(async move { api.delete(NAME, &DeleteParams::default()).await });
    until("the database to go", HEALED, || {
        (case.status().is_null() && case.claims().is_empty() && case.pods().is_empty())
            .then_some(())
            .ok_or(case.diagnostics())
    });
    spec["restoreFrom"] = json!({"location": format!("{BUCKET}/mistyped")});
    case.create(NAME, spec);
    case.await_cause("finds no backups");
    // A rule would write to the database, which is then never restored.
    case.define_rules();
    let groups = json!([{"name": "g", "interval": "1s", "rules": [{"record": "one", "expr": "vector(1)"}]}]);
    case.add(&json!({
        "apiVersion": "monitoring.coreos.com/v1", "kind": "PrometheusRule", "metadata": {"name": "r"}, "spec": {"groups": groups},
    }));
    case.add(&json!({
        "apiVersion": "sarsen.dev/v1alpha1", "kind": "SarsenNamespace", "metadata": {"name": "n"},
        "spec": {"cluster": NAME, "ruleSelector": ""},
    }));
    case.await_status("the rules to wait", |status| {
        assert_ne!(condition(status, "Ready"), "True", "the restore is skipped");
        case.done("get sarsennamespace n -o yaml", "").contains("reason: Restoring")
    });
    case.change(json!({"restoreFrom": {"location": BUCKET}}));
    case.await_ready();
    assert_ne!(case.status()["clusterId"], id);
    case.clients().iter().for_each(|client| load[0].check(client).expect("all samples"));
}
