//! A platform with TLS, tokens and two tenants, and its recovery from lost volumes.

use super::losses::await_more_writes;
use super::*;
use crate::nodes::GATEWAY;
use tests::alertmanager::Alertmanager;
use tests::namespaces::inside;
use tests::s3::{BUCKET, S3};

const TENANTS: [&str; 2] = ["team-a", "team-b"];

impl Case {
    /// Installs a CRD for `PrometheusRule`.
    pub fn define_rules(&self) {
        let name = "prometheusrules.monitoring.coreos.com";
        let schema =
            json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        self.add(&json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": name},
            "spec": {
                "group": "monitoring.coreos.com", "scope": "Namespaced",
                "names": {"kind": "PrometheusRule", "plural": "prometheusrules"},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
            },
        }));
        until("the kind to be served", HEALED, || match self.kubectl("get prometheusrules", "") {
            (true, _) => Ok(()),
            (false, text) => Err(text),
        });
    }

    fn add_tenant(&self, name: &str) {
        self.done(&format!("create namespace {name}"), "");
        let rule = json!({"alert": name, "expr": "vector(1)"});
        self.add(&json!({
            "apiVersion": "monitoring.coreos.com/v1", "kind": "PrometheusRule", "metadata": {"name": "alerts", "namespace": name},
            "spec": {"groups": [{"name": "g", "interval": "5s", "rules": [rule]}]},
        }));
        self.set_secret(
            name,
            json!({"read": format!("token-of-{name}"), "write": format!("token-of-{name}")}),
        );
        let selector = format!("kubernetes.io/metadata.name={name}");
        self.add(&json!({
            "apiVersion": "sarsen.dev/v1alpha1", "kind": "SarsenNamespace", "metadata": {"name": name},
            "spec": {"cluster": NAME, "name": name, "ruleNamespaceSelector": selector, "tokensSecretName": name},
        }));
    }

    fn client_with(&self, token: &str) -> Client {
        let plain = Client::within(&self.service.address(), PATIENCE / 4);
        plain.secured(&self.secret("db-tls", "ca.crt"), None, Some(&format!("Bearer {token}")))
    }

    /// Lets the kubelets update the tokens, and waits until `client` gets `status` from every node.
    fn await_access(&self, client: impl Fn() -> Client, status: u16) {
        self.set_secret("db-credentials", json!({"ns.team-a.read": "by-hand"}));
        until("the tokens to be reloaded", HEALED, || {
            (0..3).try_for_each(|_| {
                client()
                    .get("/api/v1/labels")
                    .and_then(|it| (it.status == status).then_some(()).ok_or(it.body))
            })
        });
    }
}

fn protected_spec(s3: &S3) -> Value {
    let mut spec = small_spec();
    spec["security"] = json!({"tls": {}, "authentication": {}, "networkPolicy": {}});
    spec["backup"] = json!({"location": BUCKET});
    spec["podTemplate"]["env"] =
        s3.environment().iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
    spec
}

/// Writes a checked load through `client`.
fn write(name: &str, client: Client) -> Load {
    let loads = [Load::new(name, 50, now_ms() - 86_400_000, 1_000)];
    tests::load::under_load(&loads, &[client], Random::announced(name).number(), || {
        await_more_writes(&loads, 20)
    });
    let [load] = loads;
    load
}

fn back_up(admin: &Client) {
    let began = now_ms();
    until("a backup", HEALED, || {
        let backups = admin.get("/api/v1/status/cluster")?.json()["data"]["backups"].take();
        if backups["last"]["started_ms"].as_i64() >= Some(began) {
            return Ok(());
        }
        admin.data("/api/v1/admin/backups/create", &[]).and(Err(backups.to_string()))
    });
}

#[test]
#[ignore = "needs root, kube-apiserver, seaweedfs and prometheus-alertmanager"]
fn two_tenants_get_their_alerts_and_survive_two_lost_pools() {
    if !inside() {
        return;
    }
    let case = Case::on(three_zones());
    let s3 = S3::start_at(case.dir.path(), &GATEWAY.to_string());
    let alertmanager = Alertmanager::start(&case.dir.path().join("alertmanager"), "0.0.0.0");
    case.define_rules();
    TENANTS.iter().for_each(|name| case.add_tenant(name));
    case.done("create configmap alerting --from-literal=config.yaml={}", "");
    let mut spec = protected_spec(&s3);
    spec["tenancy"] = json!("known");
    spec["trafficDistribution"] = json!("PreferClose");
    spec["podTemplate"]["configMaps"] = json!(["alerting"]);
    spec["config"]["alertmanager_config_file"] = json!("/etc/sarsen-files/configmaps/alerting/config.yaml");
    spec["config"]["alertmanager_urls"] = json!(format!("http://{GATEWAY}:{}", alertmanager.port));
    spec["config"]["graphite_listen"] = json!(":2003");
    spec["config"]["graphite_anonymous"] = json!(true);
    case.create(NAME, spec);
    case.done("wait --for=condition=Applied sarsennamespaces --all --timeout=240s", "");
    case.await_status("the database", |status| condition(status, "Ready") == "True");
    for kind in ["Service", "NetworkPolicy"] {
        assert!(
            case.object(kind, NAME)["spec"].to_string().contains(r#""port":2003,"protocol":"UDP""#),
            "{kind}"
        );
    }
    case.await_status("both alerts", |_| alertmanager.notified().len() >= 2);
    assert!(
        alertmanager
            .notified()
            .iter()
            .all(|it| it["labels"]["alertname"] == it["labels"]["sarsen_namespace"])
    );
    let tenant = |name: &str| case.client_with(&format!("token-of-{name}")).in_namespace(name);
    let admin = || case.client_with(&case.secret("db-credentials", "admin"));
    case.await_access(|| case.client_with("token-of-team-a").in_namespace("team-b"), 403);
    assert!(case.plugin("restore db --yes").unwrap_err().contains("still answers"));

    let mut loads = Vec::new();
    for name in TENANTS {
        loads.push((name, write("before", tenant(name))));
        back_up(&admin());
        let id = case.status()["clusterId"].clone();
        case.pods().keys().for_each(|instance| case.destroy(instance));
        case.await_cause("kubectl sarsen restore db");
        println!("{}", case.plugin("restore db --yes").unwrap());
        case.await_status("the restore", |status| {
            status["clusterId"] != id
                && ["Ready", "Restored"].map(|kind| condition(status, kind)) == ["True"; 2]
        });
        loads.iter().for_each(|(name, load)| load.check(&tenant(name)).unwrap());
        case.await_status("the rules and the tenancy", |_| {
            tenant(name).get("/api/v1/rules").unwrap().body.contains(&format!("kubernetes/{name}/alerts"))
                && admin().get("/api/v1/admin/tenancy").unwrap().body.contains("known")
        });
    }
    case.done("delete sarsennamespace team-b --timeout=60s", "");
    case.await_access(|| tenant("team-b"), 401);
}

#[test]
#[ignore = "needs root, kube-apiserver and seaweedfs"]
fn loss_of_two_volumes_is_accepted_with_tls_and_tokens() {
    if !inside() {
        return;
    }
    let case = Case::on(Parameters::default());
    let s3 = S3::start_at(case.dir.path(), &GATEWAY.to_string());
    case.create(NAME, protected_spec(&s3));
    case.await_status("the database", |status| condition(status, "Ready") == "True");
    let admin = || case.client_with(&case.secret("db-credentials", "admin"));
    let load = write("before", admin());
    back_up(&admin());
    assert!(case.plugin("accept-loss db db-a-1 --yes").is_err(), "it answers");
    ["db-a-1", "db-b-1"].iter().for_each(|instance| case.destroy(instance));
    let preview = until("the preview", HEALED, || {
        case.plugin("accept-loss db --dry-run")
            .and_then(|text| if text.contains("64 shards have no") { Ok(text) } else { Err(text) })
    });
    assert!(preview.contains("db-a-1") && preview.contains("db-b-1"), "{preview}");
    println!("{}", case.plugin("accept-loss db db-a-1 db-b-1 --yes").unwrap());
    case.await_status("new instances", |status| {
        condition(status, "Ready") == "True" && case.pods().contains_key("db-a-2")
    });
    until("all samples", HEALED, || load.check(&admin()));

    drop(s3);
    case.change(json!({"backup": {"keep": 2}}));
    case.await_status("failing backups", |status| condition(status, "BackupFailing") == "True");
}
