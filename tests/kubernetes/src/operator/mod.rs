//! End-to-end tests of the operator with a real control plane, simulated machines and real databases. After a failure,
//! replicas must be rebuilt without manual work and without losing acknowledged writes.

mod autoscalers;
mod backups;
mod clouds;
mod cold;
mod creation;
mod drains;
mod drills;
mod ended;
mod everyday;
mod factor;
mod installed;
mod kubectl;
mod losses;
mod many;
mod networks;
mod objects;
mod others;
mod platforms;
mod plugin;
mod provisioners;
mod refusals;
mod restores;
mod rollouts;
mod scale;
mod scaling_out;
mod security;
mod sick;
mod sign_in;
mod specs;
mod static_volumes;
mod templates;
mod tenants;
mod watching;

use crate::control::{ControlPlane, Request};
use crate::nodes::{Kubernetes, Parameters, authority};
use crate::service::Service;
use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::{Event, PersistentVolumeClaim, Pod, ServiceAccount};
use kube::api::{ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams};
use kube::core::GroupVersionKind;
use kube::{Api, ResourceExt};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tests::client::Client;
use tests::load::Load;
use tests::process::{Process, binary, free_port, operator_binary};
use tests::random::{Random, now_ms};
use tests::until::until;

/// Timeout for a database to reach an expected state. Generous, because everything may share two cores.
const HEALED: Duration = Duration::from_secs(300);
/// Maximum time for which a client retries a request.
const PATIENCE: Duration = Duration::from_secs(60);
const NAME: &str = "db";
const NAMESPACE: &str = "default";
const CLAIM: &str = "PersistentVolumeClaim";

/// A test fixture with machines, an operator and one database.
struct Case {
    operator: Mutex<Option<Process>>,
    service: Service,
    kubernetes: Kubernetes,
    began: Instant,
    dir: TempDir,
}

impl Case {
    /// Creates a database with two nodes in each of three zones. Each zone has one spare machine.
    fn start() -> Case {
        Case::with(spec())
    }

    fn with(spec: Value) -> Case {
        let case = Case::on(three_zones());
        case.create(NAME, spec);
        case
    }

    /// Returns a ready database with one node and one spare machine in each of three zones.
    fn small() -> Case {
        Case::ready(Parameters::default(), small_spec())
    }

    fn ready(parameters: Parameters, spec: Value) -> Case {
        let case = Case::on(parameters);
        case.create(NAME, spec);
        case.await_ready();
        case
    }

    /// Starts the machines and the operator, without a database.
    fn on(parameters: Parameters) -> Case {
        let dir = tempfile::tempdir().expect("a temporary folder can be made");
        tests::namespaces::run(&format!("chmod 755 {}", dir.path().display()));
        // This image passes the operator's check, and crashes as a server.
        let crashing = dir.path().join("crashing");
        std::fs::write(&crashing, "#!/bin/sh\n[ $1 = check ] || { echo 'error: a bug' >&2; exit 1; }\n")
            .expect("a file");
        tests::namespaces::run(&format!("chmod 755 {}", crashing.display()));
        let images = [("sarsen:1", binary()), ("sarsen:2", binary()), ("sarsen:crashing", crashing)];
        let images = images.map(|(image, program)| (image.to_owned(), program)).into();
        let kubernetes = Kubernetes::start(dir.path(), Parameters { images, ..parameters });
        let service = Service::start(&kubernetes, NAMESPACE, ("sarsen.dev/cluster", NAME), 7420);
        let case = Case { operator: Mutex::new(None), service, kubernetes, began: Instant::now(), dir };
        case.kubernetes.control.kubeconfig(&case.dir.path().join("kubeconfig"));
        case.install();
        case.start_operator();
        case
    }

    /// Applies the operator's manifests, except its Deployment.
    fn install(&self) {
        let client = self.kubernetes.client();
        self.kubernetes.must(async move { install(&client, NAMESPACE).await });
    }

    /// Starts the operator, and returns a client for its metrics.
    fn start_operator(&self) -> Client {
        let client = self.kubernetes.client();
        let token = self.kubernetes.must(async move { token(&client, NAMESPACE).await });
        let (process, metrics) = start_operator(&self.kubernetes.control, &token, self.dir.path(), NAMESPACE);
        *self.operator.lock() = Some(process);
        metrics
    }

    fn kill_operator(&self) {
        if let Some(mut process) = self.operator.lock().take() {
            process.kill();
        }
    }

    /// Kills the operator and starts a new process.
    fn restart_operator(&self) {
        self.kill_operator();
        self.start_operator();
    }

    fn clusters(&self) -> Api<DynamicObject> {
        let kind = ApiResource::from_gvk_with_plural(
            &GroupVersionKind::gvk("sarsen.dev", "v1alpha1", "SarsenCluster"),
            "sarsenclusters",
        );
        Api::namespaced_with(self.kubernetes.client(), NAMESPACE, &kind)
    }

    fn create(&self, name: &str, spec: Value) {
        let object = json!({
            "apiVersion": "sarsen.dev/v1alpha1", "kind": "SarsenCluster", "metadata": {"name": name}, "spec": spec,
        });
        let object: DynamicObject = serde_json::from_value(object).expect("an object");
        let api = self.clusters();
        self.kubernetes.must(async move { api.create(&PostParams::default(), &object).await });
    }

    /// Applies a merge patch to the cluster's spec.
    fn change(&self, spec: Value) {
        let api = self.clusters();
        let patch = json!({ "spec": spec });
        self.kubernetes
            .must(async move { api.patch(NAME, &PatchParams::default(), &Patch::Merge(&patch)).await });
    }

    /// Returns the status of the `SarsenCluster`, or null if there is none.
    fn status(&self) -> Value {
        let api = self.clusters();
        let object = self.kubernetes.must(async move { api.get_opt(NAME).await });
        object.map_or(Value::Null, |object| object.data["status"].clone())
    }

    fn pods(&self) -> BTreeMap<String, Pod> {
        let api: Api<Pod> = Api::namespaced(self.kubernetes.client(), NAMESPACE);
        let ours = ListParams::default().labels(&format!("sarsen.dev/cluster={NAME}"));
        let list = self.kubernetes.must(async move { api.list(&ours).await });
        list.items.into_iter().map(|pod| (pod.name_any(), pod)).collect()
    }

    fn claims(&self) -> BTreeMap<String, PersistentVolumeClaim> {
        let api: Api<PersistentVolumeClaim> = Api::namespaced(self.kubernetes.client(), NAMESPACE);
        let ours = ListParams::default().labels(&format!("sarsen.dev/cluster={NAME}"));
        let list = self.kubernetes.must(async move { api.list(&ours).await });
        list.items.into_iter().map(|claim| (claim.labels()["sarsen.dev/instance"].clone(), claim)).collect()
    }

    /// Returns the machine that runs an instance's pod.
    fn machine(&self, instance: &str) -> String {
        let pods = self.pods();
        let pod = pods.get(instance).unwrap_or_else(|| panic!("no pod {instance}: {:?}", pods.keys()));
        pod.spec.as_ref().and_then(|spec| spec.node_name.clone()).expect("the pod is on a machine")
    }

    /// Returns diagnostics for a failure message: the status, the pods, and the end of the operator's log.
    fn diagnostics(&self) -> String {
        let log = self.operator.lock().as_ref().map(Process::output).unwrap_or_default();
        let tail: Vec<&str> = log.lines().rev().take(40).collect();
        let tail: Vec<&str> = tail.into_iter().rev().collect();
        let pods: Vec<String> = self
            .pods()
            .iter()
            .map(|(name, pod)| {
                let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
                let conditions: Vec<String> =
                    conditions.map(|known| format!("{}={}", known.type_, known.status)).collect();
                format!(
                    "{name} on {:?}: {conditions:?}",
                    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref())
                )
            })
            .collect();
        format!("{:#}\n{}\n{}", self.status(), pods.join("\n"), tail.join("\n"))
    }

    /// Waits until the cluster's status satisfies `so`.
    fn await_status(&self, what: &str, so: impl Fn(&Value) -> bool) -> Value {
        let began = Instant::now();
        loop {
            let status = self.status();
            if so(&status) {
                return status;
            }
            assert!(began.elapsed() < HEALED, "{what} took too long: {}", self.diagnostics());
            thread::park_timeout(Duration::from_millis(200));
        }
    }

    /// Waits until the cluster is ready and every shard has three replicas. Returns the time waited.
    fn await_ready(&self) -> Duration {
        let began = Instant::now();
        // Also ask the database, since the `Ready` condition may predate the failure.
        self.await_status("to be ready", |status| {
            condition(status, "Ready") == "True" && self.is_whole().is_ok()
        });
        began.elapsed()
    }

    /// Checks that every ready node reports the cluster as safe, with three live replicas of each shard and no moves.
    fn is_whole(&self) -> Result<(), String> {
        for client in self.clients() {
            let answer = client.get("/api/v1/status/cluster")?;
            if answer.status != 200 {
                return Err(answer.body);
            }
            let status = &answer.json()["data"];
            if status["safety"] != "safe"
                || status["shards"]["moving"] != 0
                || status["shards"]["min_copies"] != 3
            {
                return Err(format!("{}: {} {}", client.base(), status["summary"], status["shards"]));
            }
        }
        Ok(())
    }

    /// Returns a client for each ready pod.
    fn clients(&self) -> Vec<Client> {
        let ready = |pod: &&Pod| {
            let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
            conditions.into_iter().any(|known| known.type_ == "Ready" && known.status == "True")
        };
        let pods = self.pods();
        let ips = pods.values().filter(ready).filter_map(|pod| pod.status.as_ref()?.pod_ip.clone());
        ips.map(|ip| Client::at(&authority(&ip, 7420))).collect()
    }

    /// Writes and reads through the Service while `disturb` runs. Then checks that all replicas are equal and that
    /// every node returns all acknowledged samples.
    fn under_load(&self, disturb: impl FnOnce(&[Load])) {
        self.under_load_retrying(PATIENCE, disturb);
    }

    /// Like [`Case::under_load`], but the clients retry each request for `patience`.
    fn under_load_retrying(&self, patience: Duration, disturb: impl FnOnce(&[Load])) {
        let mut random = Random::announced("operator");
        let start = now_ms() / 60_000 * 60_000 - 86_400_000;
        let pace = Duration::from_millis(200);
        let loads: Vec<Load> =
            (0..3).map(|n| Load::new(&format!("w{n}"), 50, start, 1_000).every(pace)).collect();
        // A deleted pod loses its network, so a request may hang. Time out early enough to retry.
        let clients = [Client::within(&self.service.address(), PATIENCE / 4)];
        let (stop, seed) = (AtomicBool::new(false), random.number());
        thread::scope(|scope| {
            let mut workers = Vec::new();
            for (number, load) in loads.iter().enumerate() {
                let (stop, clients, seed) = (&stop, &clients, seed ^ (number as u64) << 32);
                workers.push(scope.spawn(move || load.write(clients, patience, stop, seed)));
                workers.push(scope.spawn(move || load.read(clients, patience, stop, seed ^ 1)));
            }
            struct Stop<'a>(&'a AtomicBool);
            impl Drop for Stop<'_> {
                fn drop(&mut self) {
                    self.0.store(true, Ordering::Relaxed);
                }
            }
            let ending = Stop(&stop);
            disturb(&loads);
            drop(ending);
            for worker in workers {
                worker
                    .join()
                    .expect("no worker panics")
                    .unwrap_or_else(|failure| panic!("{failure}\n{}", self.diagnostics()));
            }
        });
        let end = loads.iter().map(Load::end).max().expect("there are loads");
        self.await_equal(start, end);
        for client in self.clients() {
            for load in &loads {
                load.check(&client).unwrap_or_else(|failure| panic!("{}: {failure}", client.base()));
            }
        }
        let requests: i64 = loads.iter().map(Load::acknowledged).sum();
        println!("{requests} requests were acknowledged, and every sample of them is at every node");
    }

    /// Waits until every shard has three replicas with the same digest.
    fn await_equal(&self, start: i64, end: i64) {
        until("three equal copies of every shard", HEALED, || {
            let mut copies: BTreeMap<String, Vec<Value>> = BTreeMap::new();
            for client in self.clients() {
                let path =
                    format!("/api/v1/status/digests?start={}&end={}", start as f64 / 1e3, end as f64 / 1e3);
                let answer = client.get(&path)?;
                let digests = answer.json()["data"].as_object().cloned().ok_or(answer.body)?;
                for (shard, digest) in digests {
                    copies.entry(shard).or_default().push(digest);
                }
            }
            let sound = |digests: &&Vec<Value>| {
                digests.len() == 3 && digests.iter().all(|digest| *digest == digests[0])
            };
            match copies.values().filter(sound).count() {
                64 => Ok(()),
                sound => Err(format!("{sound} of 64 shards")),
            }
        });
    }

    /// Prints a measured duration as a `REPORT` line.
    fn report(&self, what: &str, took: Duration) {
        println!(
            "REPORT {what}: {:.1} s (test began {:.0} s ago)",
            took.as_secs_f64(),
            self.began.elapsed().as_secs_f64()
        );
    }

    fn own_events(&self) -> impl Iterator<Item = Event> {
        let api: Api<Event> = Api::namespaced(self.kubernetes.client(), NAMESPACE);
        let list = self.kubernetes.must(async move { api.list(&ListParams::default()).await });
        list.items.into_iter().filter(|event| event.involved_object.name.as_deref() == Some(NAME))
    }

    /// Returns the reasons of all Events about the cluster.
    fn events(&self) -> Vec<String> {
        self.own_events().filter_map(|event| event.reason).collect()
    }

    /// Returns the messages of the cluster's Events with the given reason.
    fn notes(&self, reason: &str) -> Vec<String> {
        let ours = self.own_events().filter(|event| event.reason.as_deref() == Some(reason));
        ours.filter_map(|event| event.message).collect()
    }

    fn delete_pod(&self, name: &str) {
        let api: Api<Pod> = Api::namespaced(self.kubernetes.client(), NAMESPACE);
        self.kubernetes.must(async move { api.delete(name, &DeleteParams::default()).await });
    }

    /// Patches the cluster's spec, and returns the API server's error if it rejects the change.
    fn try_change(&self, spec: Value) -> Result<(), String> {
        let api = self.clusters();
        let patch = json!({ "spec": spec });
        match self
            .kubernetes
            .wait(async move { api.patch(NAME, &PatchParams::default(), &Patch::Merge(&patch)).await })
        {
            Ok(_) => Ok(()),
            Err(kube::Error::Api(status)) => Err(format!("{}: {}", status.code, status.message)),
            Err(error) => panic!("the API server: {error}"),
        }
    }

    /// Returns the API of a kind that the operator creates.
    fn api(&self, kind: &str) -> Api<DynamicObject> {
        Api::namespaced_with(self.kubernetes.client(), NAMESPACE, &operator::render::resource(kind))
    }

    /// Returns an object as JSON, or null if it does not exist.
    fn object(&self, kind: &str, name: &str) -> Value {
        json!(self.kubernetes.must(self.api(kind).get_opt(name)))
    }

    /// Applies a merge patch to an object.
    fn edit(&self, kind: &str, name: &str, patch: Value) {
        self.kubernetes.must(self.api(kind).patch(name, &PatchParams::default(), &Patch::Merge(patch)));
    }

    fn delete(&self, kind: &str, name: &str) {
        self.kubernetes.must(self.api(kind).delete(name, &DeleteParams::default()));
    }

    /// Creates an object of any kind.
    fn add(&self, object: &Value) {
        self.done("create -f -", &object.to_string());
    }

    /// Waits until the field of an object at `pointer` is `wanted`.
    fn await_field(&self, kind: &str, name: &str, pointer: &str, wanted: &Value) {
        self.await_status(&format!("{pointer} of {kind} {name} to be {wanted}"), |_| {
            self.object(kind, name).pointer(pointer).unwrap_or(&Value::Null) == wanted
        });
    }

    /// Waits until the message of the `Ready` condition contains `text`.
    fn await_cause(&self, text: &str) -> Value {
        self.await_status(text, |status| message(status, "Ready").contains(text))
    }

    /// Returns the UID of each pod by name.
    fn uids(&self) -> BTreeMap<String, String> {
        self.pods().into_iter().map(|(name, pod)| (name, pod.uid().unwrap_or_default())).collect()
    }

    /// Returns the operator's write requests since the last `forget_requests`, except lease updates.
    fn writes(&self) -> Vec<Request> {
        let mut requests = self.kubernetes.control.requests();
        requests.retain(|request| {
            request.is_write()
                && request.user_agent.starts_with("sarsen-operator")
                && request.resource != "leases.coordination.k8s.io"
        });
        requests
    }

    /// Returns the database pods that the operator has deleted since the last `forget_requests`, in order.
    fn deleted_pods(&self) -> Vec<String> {
        let deletes = self
            .writes()
            .into_iter()
            .filter(|request| request.verb == "delete" && request.resource == "pods");
        deletes
            .filter(|request| request.status < 300 && !request.name.ends_with("-check"))
            .map(|request| request.name)
            .collect()
    }
}

/// Applies the operator's manifests (CRDs and RBAC), except its Deployment.
async fn install(client: &kube::Client, namespace: &str) -> Result<(), kube::Error> {
    let output = Command::new(operator_binary())
        .args(["manifests", "--namespace", namespace, "--cluster-scoped"])
        .output()
        .expect("the operator can be run");
    let text = String::from_utf8(output.stdout).expect("YAML is text");
    for text in text.split("\n---\n") {
        let object: DynamicObject = serde_saphyr::from_str(text.trim_start_matches("---\n")).expect("YAML");
        let types = object.types.clone().expect("an object says what it is");
        if types.kind == "Deployment" {
            continue;
        }
        let kind = ApiResource::from_gvk(&GroupVersionKind::try_from(&types).expect("a group and a version"));
        let api: Api<DynamicObject> = match &object.metadata.namespace {
            Some(namespace) => Api::namespaced_with(client.clone(), namespace, &kind),
            None => Api::all_with(client.clone(), &kind),
        };
        api.patch(&object.name_any(), &PatchParams::apply("a person"), &Patch::Apply(&object)).await?;
    }
    Ok(())
}

/// Requests a token for the operator's service account.
async fn token(client: &kube::Client, namespace: &str) -> Result<String, kube::Error> {
    let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), namespace);
    let request = TokenRequest::default();
    let answer = accounts.create_token_request("sarsen-operator", &PostParams::default(), &request).await?;
    Ok(answer.status.and_then(|status| status.token).expect("a token that was asked for"))
}

/// Starts an operator with the permissions of its installation. Returns the process and a client for its metrics.
fn start_operator(control: &ControlPlane, token: &str, dir: &Path, namespace: &str) -> (Process, Client) {
    let kubeconfig = dir.join(format!("operator-{namespace}.kubeconfig"));
    control.kubeconfig_of(&kubeconfig, token);
    let mut command = Command::new(operator_binary());
    let port = free_port();
    command.args(["run", "--namespace", namespace, "--listen", &format!("127.0.0.1:{port}")]);
    command.env("KUBECONFIG", &kubeconfig);
    let mut process =
        Process::start("sarsen-operator", &mut command, &dir.join(format!("operator-{namespace}.log")));
    let client = Client::new(port);
    process.await_ready(|| client.is_ok("/healthz"));
    (process, client)
}

/// Returns the message of a status condition.
fn message(status: &Value, kind: &str) -> String {
    let conditions = status["conditions"].as_array().map(Vec::as_slice).unwrap_or_default();
    let known = conditions.iter().find(|known| known["type"] == kind);
    known.and_then(|known| known["message"].as_str()).unwrap_or("").into()
}

fn condition<'a>(status: &'a Value, kind: &str) -> &'a str {
    let conditions = status["conditions"].as_array().map(Vec::as_slice).unwrap_or_default();
    conditions
        .iter()
        .find(|known| known["type"] == kind)
        .and_then(|known| known["status"].as_str())
        .unwrap_or("")
}

/// Returns three zones of three machines each, which is one more than `spec` uses.
fn three_zones() -> Parameters {
    let zones = ["a", "b", "c"].map(|zone| (zone.to_string(), 3)).to_vec();
    Parameters { zones, ..Parameters::default() }
}

/// Returns five zones of `machines` machines each.
fn five_zones(machines: usize) -> Parameters {
    let zones = ["a", "b", "c", "d", "e"].map(|zone| (zone.to_string(), machines)).to_vec();
    Parameters { zones, ..Parameters::default() }
}

/// Returns a group in the zone of its name.
fn group(zone: &str, nodes: u32) -> Value {
    json!({"name": zone, "nodes": nodes, "topology": {"values": [zone]}})
}

/// Returns a spec with two nodes in each of three zones, and short grace periods.
fn spec() -> Value {
    json!({
        "image": "sarsen:1",
        "groups": [group("a", 2), group("b", 2), group("c", 2)],
        "storage": {"size": "1Gi", "storageClassName": "local"},
        "config": {"self_scrape_interval": "0", "repair_interval": "2s", "limits": {"disk_free_min": "1MiB"}},
        "failurePolicy": {
            "nodeGoneGrace": "1s", "nodeNotReadyGrace": "4s", "pendingVolumeGrace": "1s", "zoneLossGrace": "10s",
            "retainLostVolumes": "5s",
        },
        "rollout": {"minReadySeconds": 1},
    })
}

/// Like [`spec`], with one node in each zone.
fn small_spec() -> Value {
    let mut spec = spec();
    spec["groups"].as_array_mut().expect("groups").iter_mut().for_each(|group| group["nodes"] = 1.into());
    spec
}

/// Returns the pod of another application, which meets the restricted Pod Security Standard and never starts.
fn other_pod() -> Value {
    let context = json!({
        "runAsNonRoot": true, "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    let container = json!({"name": "other", "image": "other:1", "securityContext": context});
    let spec = json!({"securityContext": {"runAsUser": 65532}, "containers": [container]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "other"}, "spec": spec})
}
