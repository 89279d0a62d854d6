//! Tests the Helm chart's values schema and rendered output.

use super::template::fill_in;
use super::{Choices, Component, NAME, objects};
use boon::{Compiler, SchemaIndex, Schemas};
use serde_json::{Value, json};
use std::path::Path;

fn read(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/helm/sarsen-operator").join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn parse(text: &str) -> Value {
    serde_saphyr::from_str(text).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// Returns `values.yaml` with `--set` overrides applied. As in Helm, integers and booleans are parsed, and `null`
/// removes a value.
fn values(settings: &str) -> Value {
    let mut values = parse(&read("values.yaml"));
    for setting in settings.split(',').filter(|setting| !setting.is_empty()) {
        let (path, text) = setting.split_once('=').expect("name=value");
        let value = match text {
            "null" | "true" | "false" => serde_json::from_str(text).unwrap(),
            text => text.parse::<i64>().map_or_else(|_| json!(text), |number| json!(number)),
        };
        let mut place = &mut values;
        let path = path.replace("\\.", "\n").replace('[', ".[");
        let mut names = path.split('.').map(|name| name.replace('\n', ".")).peekable();
        while let Some(name) = names.next() {
            if value.is_null() && names.peek().is_none() {
                place.as_object_mut().expect("a map").remove(&name);
                break;
            }
            place = match name.strip_prefix('[').and_then(|name| name.strip_suffix(']')) {
                Some(index) => {
                    let index: usize = index.parse().expect("an index");
                    if !place.is_array() {
                        *place = json!([]);
                    }
                    let list = place.as_array_mut().expect("a list");
                    list.resize(list.len().max(index + 1), Value::Null);
                    &mut list[index]
                }
                None => &mut place[name],
            };
        }
        if !value.is_null() {
            *place = value;
        }
    }
    values
}

struct Schema(Schemas, SchemaIndex);

impl Schema {
    fn read() -> Schema {
        let (mut schemas, mut compiler) = (Schemas::new(), Compiler::new());
        let schema = serde_json::from_str(&read("values.schema.json")).expect("JSON");
        compiler.add_resource("values.json", schema).expect("a schema");
        let index = compiler.compile("values.json", &mut schemas).unwrap_or_else(|error| panic!("{error:#}"));
        Schema(schemas, index)
    }

    fn check(&self, values: &Value) -> Result<(), String> {
        self.0.validate(values, self.1).map_err(|error| format!("{error:#}"))
    }
}

/// Renders the chart's templates and returns the objects.
fn install(values: &Value, namespace: &str) -> Vec<Value> {
    let names = ["rbac.yaml", "cluster-role.yaml", "deployment.yaml"];
    let texts = names.map(|name| fill_in(&read(&format!("templates/{name}")), values, namespace));
    let objects = texts.iter().flat_map(|text| text.split("---\n"));
    objects.map(parse).filter(|object| !object.is_null()).collect()
}

/// Returns the operator's pod template for the given `--set` overrides.
fn pod(settings: &str) -> Value {
    install(&values(settings), "db").pop().expect("a deployment")["spec"]["template"].take()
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
fn what_people_set_is_valid() {
    let schema = Schema::read();
    for settings in GOOD {
        schema.check(&values(settings)).unwrap_or_else(|error| panic!("--set {settings}: {error}"));
        assert_eq!(pod(settings)["spec"]["containers"][0]["name"], "operator", "--set {settings}");
    }
}

#[test]
fn what_is_mistyped_is_refused_by_name() {
    let schema = Schema::read();
    for (settings, place) in [
        ("image=null", "image"),
        ("imagePullPolicy=Sometimes", "/imagePullPolicy"),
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
        ("podLabels.app\\.kubernetes\\.io/name=other", "/podLabels"),
        ("serviceAccount.annotation.x=y", "annotation"),
        ("resources=null", "resources"),
        ("resources.request.cpu=1", "request"),
        ("resources.requests.cpus=1", "cpus"),
        ("resources.requests.cpu=-1", "/resources/requests/cpu"),
        ("resources.cpu=fast", "/resources/cpu"),
        // This means 256 bytes, but the user probably meant MiB.
        ("resources.limits.memory=256", "/resources/limits/memory"),
        ("resources.memoryMax=256MB", "/resources/memoryMax"),
    ] {
        let found = schema.check(&values(settings)).expect_err(settings);
        assert!(found.contains(place), "--set {settings}: {found}");
    }
}

#[test]
fn the_chart_installs_what_the_command_prints() {
    let printed = |cluster_scoped| {
        let choices = Choices::new("db", None);
        let parts = [Component::Rbac, Component::Deployment];
        parts.iter().flat_map(|&part| objects(&choices, Some(part), cluster_scoped)).collect::<Vec<_>>()
    };
    assert_eq!(install(&values(""), "db"), printed(true));
    assert_eq!(install(&values("clusterRole=false"), "db"), printed(false));
}

#[test]
fn every_value_has_its_place() {
    let settings: Vec<&str> = GOOD.iter().copied().filter(|one| !one.contains("null")).collect();
    let values = values(&settings.join(","));
    let objects = install(&values, "db");
    let account = objects.iter().find(|object| object["kind"] == "ServiceAccount").expect("an account");
    insta::assert_snapshot!(super::yaml(&[account.clone(), objects.last().expect("a deployment").clone()]));
}

#[test]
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
fn the_chart_has_the_version_of_the_operator() {
    let chart = parse(&read("Chart.yaml"));
    assert_eq!(chart["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(chart["appVersion"], env!("CARGO_PKG_VERSION"));
    assert_eq!(chart["name"], NAME);
}
