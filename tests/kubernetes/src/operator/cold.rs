//! `spec.cold`, with a real S3 server.

use super::*;
use tests::namespaces::inside;
use tests::s3::{BUCKET, S3};

#[test]
#[ignore = "needs root, kube-apiserver and seaweedfs"]
fn cold_tier_follows_the_spec_and_outlasts_the_field() {
    if !inside() {
        return;
    }
    let case = Case::on(Parameters::default());
    let s3 = S3::start_at(case.dir.path(), &crate::nodes::GATEWAY.to_string());
    let mut spec = small_spec();
    spec["podTemplate"]["env"] =
        s3.environment().iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
    case.create(NAME, spec);
    case.await_ready();

    let location = format!("{BUCKET}/cold");
    for (spec, expected) in [
        (json!({"cold": {"location": location, "after": "90m"}}), "at least 2h"),
        (json!({"cold": {"location": location}, "backup": {"location": BUCKET}}), "overlaps backup.location"),
    ] {
        let error = case.try_change(spec).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }

    s3.put(&format!("{BUCKET}/snapshot/identity"), b"a node");
    case.change(json!({"cold": {"location": format!("{BUCKET}/snapshot"), "after": "14d"}}));
    let status = case.await_status("a refusal", |status| condition(status, "ColdTierFailing") == "True");
    assert!(message(&status, "ColdTierFailing").contains("needs a location of its own"), "{status}");

    let setting = || {
        let tier = case.clients()[0].get("/api/v1/admin/cold").unwrap().json()["data"].take();
        json!([tier["location"], tier["after"]])
    };
    case.change(json!({"cold": {"location": location}}));
    case.await_status("the cold tier", |status| {
        message(status, "ColdTierFailing").contains("no node reports")
    });
    assert_eq!(setting(), json!([location, "2w"]));

    case.change(json!({"cold": null}));
    let api = case.clusters();
    let generation = json!(case.kubernetes.must(async move { api.get(NAME).await }).metadata.generation);
    case.await_status("the edit to be reconciled", |status| status["observedGeneration"] == generation);
    assert_eq!(setting(), json!([location, "2w"]));
}
