//! The kubectl output that a user sees after applying the sample manifest.

use super::*;
use crate::RELEASE_IMAGE;
use crate::kubectl::kubectl;
use regex::Regex;
use tests::namespaces::inside;

const SAMPLE: &str = include_str!("../../../../operator/deploy/sample.yaml");

impl Case {
    /// Runs kubectl, and masks the parts of its output that vary between runs.
    pub fn kubectl(&self, line: &str, input: &str) -> (bool, String) {
        let (succeeded, text) = kubectl(&self.dir.path().join("kubeconfig"), line, input);
        (succeeded, mask_variable_parts(&text))
    }

    pub fn done(&self, line: &str, input: &str) -> String {
        let (succeeded, text) = self.kubectl(line, input);
        assert!(succeeded, "kubectl {line}: {text}");
        text
    }
}

fn mask_variable_parts(text: &str) -> String {
    let mut text = text.to_owned();
    let version = format!(r"\b{}\b", regex::escape(env!("CARGO_PKG_VERSION")));
    for (pattern, with) in [
        (version.as_str(), "X.Y.Z"),
        (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UID"),
        (r"\b[0-9a-f]{32}\b", "ID"),
        (r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", "TIME"),
        (r"(Resource Version|Placement Epoch): +\d+", "$1:  N"),
        (r"\b(\d+[hms])+\b", "AGE"),
        // Normalize the padding after a masked value, because it depends on the original's length.
        (r"X\.Y\.Z {2,}", "X.Y.Z     "),
        (r"AGE {2,}", "AGE   "),
    ] {
        text = Regex::new(pattern).expect("a pattern").replace_all(&text, with).into_owned();
    }
    let lines = text.lines().map(str::trim_end);
    lines.map(|line| format!("{line}\n")).collect()
}

#[test]
fn every_form_of_an_age_is_masked() {
    for age in ["59s", "2m59s", "3m", "12m", "3h1m"] {
        let line = format!("{}   {age:5}   ready", env!("CARGO_PKG_VERSION"));
        assert_eq!(mask_variable_parts(&line), "X.Y.Z     AGE   ready\n");
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn kubectl_shows_the_sample_as_invalid_and_then_as_ready() {
    if !inside() {
        return;
    }
    let case = Case::start();
    // This test's operator watches only one namespace.
    let sample = SAMPLE.replace("namespace: sarsen", "namespace: default");
    case.done("apply -f -", &sample.replace("ClassName: local", "ClassName: fast"));
    case.done("wait --for=condition=SpecValid=False sarsencluster/metrics --timeout=60s", "");
    case.await_ready();
    insta::assert_snapshot!("refused", case.done("get sarsenclusters -o wide", ""));
    insta::assert_snapshot!(
        "refused_described",
        status_part(&case.done("describe sarsencluster metrics", ""))
    );
    until("an Event to be there", HEALED, || match case.done("describe sarsencluster metrics", "") {
        text if text.contains("SpecInvalid  AGE") => Ok(()),
        text => Err(text),
    });

    // The sample's zones have no machines, which an autoscaler might add. They can be corrected while there is no data.
    case.done("apply -f -", &sample);
    until("the hint about the zones", HEALED, || match case.done("get sarsen metrics -o wide", "") {
        text if text.contains("there are a, b, c: correct topology.values") => Ok(()),
        text => Err(text),
    });
    let mut corrected = sample.replace(RELEASE_IMAGE, "sarsen:1");
    for zone in ["a", "b", "c"] {
        corrected = corrected.replace(&format!("zone-{zone}"), zone);
    }
    case.done("apply -f -", &corrected);
    case.done("wait --for=condition=Ready sarsencluster/metrics --timeout=120s", "");
    case.done("wait --for=condition=Applied sarsennamespace/metrics-default --timeout=60s", "");
    insta::assert_snapshot!("ready", case.done("get sarsenclusters", ""));
    insta::assert_snapshot!("ready_wide", case.done("get sarsen -o wide", ""));
    insta::assert_snapshot!("ready_described", status_part(&case.done("describe sarsencluster metrics", "")));
    insta::assert_snapshot!("namespaces", case.done("get sarsennamespaces", ""));
    insta::assert_snapshot!("objects", case.done("get pods,pdb -l sarsen.dev/cluster=metrics", ""));
    // The default columns for claims depend on the Kubernetes version.
    let columns = "NAME:.metadata.name,STATUS:.status.phase,CAPACITY:.status.capacity.storage,CLASS:.spec.storageClassName";
    let claims = case.done(&format!("get pvc -l sarsen.dev/cluster=metrics -o custom-columns={columns}"), "");
    insta::assert_snapshot!("claims", claims);
}

/// Returns the status section of `kubectl describe`. The rest repeats the spec or lists Events, whose timing varies.
fn status_part(text: &str) -> &str {
    let from = text.find("Status:\n").expect("there is a status");
    let to = text.find("Events:").expect("there are Events, or none");
    &text[from..to]
}
