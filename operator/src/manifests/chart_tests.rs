//! Tests the Helm chart's values schema and rendered output with `helm template`.

use super::{Component, NAME, Options, objects};
use serde_json::{Value, json};
use std::process::Command;

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/helm/sarsen-operator");

const RELEASE_LABELS: [&str; 4] = [
    "app.kubernetes.io/instance",
    "app.kubernetes.io/managed-by",
    "app.kubernetes.io/version",
    "helm.sh/chart",
];

fn parse(text: &str) -> Value {
    serde_saphyr::from_str(text).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// Renders the chart with the given `--set` overrides. Returns the objects in install order, or Helm's error.
fn render(settings: &str) -> Result<Vec<Value>, String> {
    render_as(NAME, &["--set", settings])
}

fn render_as(release: &str, arguments: &[&str]) -> Result<Vec<Value>, String> {
    let output = Command::new(std::env::var_os("HELM").unwrap_or("helm".into()))
        .args(["template", release, CHART, "--namespace=db", "--kube-version=1.31.0"])
        .args(arguments)
        .output()
        .expect("helm is on the PATH or in HELM");
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into());
    }
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.split("---\n").map(parse).filter(|object| !object.is_null()).collect())
}

fn install(settings: &str) -> Vec<Value> {
    render(settings).unwrap_or_else(|error| panic!("--set {settings}: {error}"))
}

/// Returns the operator's pod template for the given `--set` overrides.
fn pod(settings: &str) -> Value {
    install(settings).pop().expect("a deployment")["spec"]["template"].take()
}

const GOOD: [&str; 20] = [
    "",
    "image=registry.example/sarsen-operator:2",
    "imagePullPolicy=Always,logLevel=debug,clusterRole=false",
    "imagePullSecrets[0].name=registry",
    "nodeSelector.kubernetes\\.io/os=linux",
    "tolerations[0].key=dedicated,tolerations[0].operator=Equal,tolerations[0].value=database,tolerations[0].effect=NoSchedule",
    "tolerations[0].operator=Exists,tolerations[0].tolerationSeconds=60",
    "priorityClassName=system-cluster-critical",
    "podAnnotations.prometheus\\.io/scrape=yes,podLabels.team=storage",
    "serviceAccount.annotations.eks\\.amazonaws\\.com/role-arn=arn:aws:iam::1:role/operator",
    "resources.requests.cpu=1",
    "resources.requests.cpu=0.5,resources.requests.memory=128Mi",
    "resources.limits.cpu=2,resources.limits.memory=1Gi,resources.limits.ephemeral-storage=1Gi",
    "resources.limits.memory=268435456",
    "resources.limits.memory=null",
    "resources.limits=null",
    "resources.cpu=1",
    "resources.cpu=100m,resources.memory=128Mi,resources.memoryMax=512Mi",
    "affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0].key=pool",
    // Helm passes `global` values to every subchart.
    "global.region=eu",
];

#[test]
#[ignore = "needs helm"]
fn common_values_are_accepted() {
    for settings in GOOD {
        assert_eq!(pod(settings)["spec"]["containers"][0]["name"], "operator", "--set {settings}");
    }
}

#[test]
#[ignore = "needs helm"]
fn invalid_values_are_rejected_by_name() {
    for (settings, place) in [
        ("image=null", "image"),
        ("imagePullPolicy=Sometimes", "/imagePullPolicy"),
        ("image.repo=other", "repo"),
        ("replicaCount=0", "/replicaCount"),
        ("commonLabels.app\\.kubernetes\\.io/name=other", "app.kubernetes.io/name"),
        ("logLevel=loud", "/logLevel"),
        ("clusterRole=maybe", "/clusterRole"),
        ("replicas=2", "replicas"),
        ("imagePullSecrets=registry", "/imagePullSecrets"),
        ("imagePullSecrets[0]=registry", "/imagePullSecrets/0"),
        ("nodeSelector.disks=2", "/nodeSelector/disks"),
        ("tolerations[0].effect=Never", "/tolerations/0/effect"),
        ("tolerations[0].seconds=60", "seconds"),
        ("affinity.podAntiAfinity.x=y", "podAntiAfinity"),
        ("podAnnotations.inject=false", "/podAnnotations/inject"),
        ("podLabels.app\\.kubernetes\\.io/name=other", "app.kubernetes.io/name"),
        ("serviceAccount.annotation.x=y", "annotation"),
        ("resources=null", "resources"),
        ("resources.request.cpu=1", "request"),
        ("resources.requests.cpus=1", "cpus"),
        ("resources.requests.cpu=-1", "/resources/requests/cpu"),
        ("resources.cpu=fast", "/resources/cpu"),
        // A memory limit without a unit means 256 bytes, but the user probably meant MiB.
        ("resources.limits.memory=256", "/resources/limits/memory"),
        ("resources.memoryMax=256MB", "/resources/memoryMax"),
    ] {
        let error = render(settings).expect_err(settings);
        // Older versions of Helm print `a.b` in place of `/a/b`.
        let place = place.trim_start_matches('/').replace('/', ".");
        let is_named = error.replace('/', ".").contains(&place);
        assert!(error.contains("specifications of the schema") && is_named, "--set {settings}: {error}");
    }
}

#[test]
#[ignore = "needs helm"]
fn the_chart_installs_what_the_command_prints() {
    // Helm orders objects by kind.
    let sorted = |mut objects: Vec<Value>| {
        // Only the chart has the labels of a Helm release.
        for pointer in ["/metadata/labels", "/spec/template/metadata/labels"] {
            for labels in objects.iter_mut().filter_map(|object| object.pointer_mut(pointer)?.as_object_mut())
            {
                labels.retain(|label, _| !RELEASE_LABELS.contains(&label.as_str()));
            }
        }
        objects.sort_by_key(|object| (object["kind"].to_string(), object["metadata"]["name"].to_string()));
        objects
    };
    let printed = |cluster_scoped| {
        let options = Options::new("db", None);
        let parts = [Component::Rbac, Component::Deployment];
        parts.iter().flat_map(|&part| objects(&options, Some(part), cluster_scoped)).collect::<Vec<_>>()
    };
    assert_eq!(sorted(install("")), sorted(printed(true)));
    assert_eq!(sorted(install("clusterRole=false")), sorted(printed(false)));
}

#[test]
#[ignore = "needs helm"]
fn every_value_has_its_place() {
    let settings: Vec<&str> =
        GOOD.iter().copied().filter(|one| !one.is_empty() && !one.contains("null")).collect();
    let objects = install(&settings.join(","));
    let account = objects.iter().find(|object| object["kind"] == "ServiceAccount").expect("an account");
    insta::assert_snapshot!(super::yaml(&[account.clone(), objects.last().expect("a deployment").clone()]));
}

#[test]
#[ignore = "needs helm"]
fn short_names_of_resources_win() {
    let resources = |settings| pod(settings)["spec"]["containers"][0]["resources"].take();
    let usual = json!({ "requests": { "cpu": "50m", "memory": "64Mi" }, "limits": { "memory": "256Mi" } });
    assert_eq!(resources(""), usual);
    let short = "resources.cpu=1,resources.memoryMax=1Gi,resources.limits.cpu=2,resources.limits.memory=2Gi";
    let wanted =
        json!({ "requests": { "cpu": 1, "memory": "64Mi" }, "limits": { "cpu": 2, "memory": "1Gi" } });
    assert_eq!(resources(short), wanted);
    assert_eq!(resources("resources.limits.memory=null"), json!({ "requests": usual["requests"] }));
}

#[test]
#[ignore = "needs helm"]
fn the_image_is_a_string_or_has_parts() {
    for (settings, image) in [
        ("image=registry.example/operator:2", "registry.example/operator:2"),
        (
            "image.registry=registry.example,image.repository=operator,image.tag=2",
            "registry.example/operator:2",
        ),
        ("image.digest=sha256:0f", "sarsen-operator@sha256:0f"),
    ] {
        assert_eq!(pod(settings)["spec"]["containers"][0]["image"], image);
    }
    assert_eq!(pod("image.pullPolicy=Never")["spec"]["containers"][0]["imagePullPolicy"], "Never");
}

#[test]
#[ignore = "needs helm"]
fn names_follow_the_release_and_objects_can_be_left_out() {
    let names = |settings: &str| -> Vec<String> {
        let objects = render_as("prod", &["--set", &format!("rbac.create=false,{settings}")]).unwrap();
        assert!(
            objects
                .iter()
                .all(|it| RELEASE_LABELS.iter().all(|label| it["metadata"]["labels"][label].is_string()))
        );
        objects.iter().map(|object| object["metadata"]["name"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(
        names("replicaCount=2"),
        ["prod-sarsen-operator", "prod-sarsen-operator-metrics", "prod-sarsen-operator"]
    );
    assert_eq!(
        names("nameOverride=op,serviceAccount.create=false,metrics.service.enabled=false"),
        ["prod-op"]
    );
    assert_eq!(
        names("fullnameOverride=op,serviceAccount.name=own,metrics.serviceMonitor.enabled=true"),
        ["own", "op-metrics", "op", "op"]
    );
}

#[test]
#[ignore = "needs helm"]
fn openshift_assigns_the_user() {
    let objects = render_as(NAME, &["-a", "security.openshift.io/v1"]).unwrap();
    let context = &objects.last().unwrap()["spec"]["template"]["spec"]["securityContext"];
    assert_eq!(*context, json!({ "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } }));
    assert_eq!(pod("podSecurityContext.runAsUser=1000")["spec"]["securityContext"]["runAsUser"], 1000);
}

#[test]
fn the_chart_has_the_version_of_the_operator() {
    let chart = parse(&std::fs::read_to_string(format!("{CHART}/Chart.yaml")).unwrap());
    assert_eq!(chart["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(chart["appVersion"], env!("CARGO_PKG_VERSION"));
    assert_eq!(chart["name"], NAME);
}
