//! The operator's resource usage with many idle databases.
//!
//! The control plane and the operator are real. One process fakes all database nodes, kubelets and volumes, because one
//! machine cannot run 1,200 real nodes.

use super::*;
use crate::control::Timeouts;
use futures_util::StreamExt;
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::runtime::{WatchStreamExt, watcher};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tests::namespaces::{inside, prepare, run};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

/// Default number of six-node databases. Override it with, for example, `CLUSTERS=200`.
const CLUSTERS: usize = 50;
/// Timeout for all databases to become ready.
const BOUND: Duration = Duration::from_secs(1_800);
/// Interval at which the operator reconciles an idle database.
const IDLE: Duration = Duration::from_secs(10);
/// Number of reconciles of each database that are measured.
const ROUNDS: u64 = 3;
/// Maximum number of requests to the nodes of a database in one reconcile.
const NODE_REQUESTS_MAX: u64 = 3;
/// Interval at which the operator probes its permissions, whatever the number of databases.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// Number of requests in one such probe.
const PROBE_REQUESTS: u64 = 3;
/// Maximum memory of the operator in bytes: a base amount, and an amount per database.
const MEMORY_MAX: (u64, u64) = (60_000_000, 800_000);
/// First address of the local network from which the fake nodes get their addresses.
const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 244, 0, 1);
/// Maximum number of concurrent object updates.
const AT_A_TIME: usize = 8;

/// A fake database node.
#[derive(Clone)]
struct Member {
    instance: String,
    cluster: String,
}

/// The fake nodes by IP address, and the created databases with their leases.
#[derive(Default)]
struct Fleet {
    members: Mutex<BTreeMap<IpAddr, Member>>,
    created: Mutex<BTreeMap<String, Value>>,
    request_count: AtomicU64,
}

impl Fleet {
    /// Returns a pod's IP address, allocating it on first use.
    fn address(&self, pod: &Pod) -> IpAddr {
        let mut members = self.members.lock();
        let instance = pod.name_any();
        if let Some((ip, _)) = members.iter().find(|(_, member)| member.instance == instance) {
            return *ip;
        }
        let number = u32::try_from(members.len()).expect("not that many") + 1;
        let ip = IpAddr::from(Ipv4Addr::from(u32::from(ADDRESS) + number));
        let cluster = pod.labels()["sarsen.dev/cluster"].clone();
        members.insert(ip, Member { instance, cluster });
        ip
    }

    /// Returns the HTTP status and data with which the node at `ip` answers a request.
    fn answer(&self, ip: IpAddr, method: &str, path: &str, body: &Value) -> (u16, Value) {
        self.request_count.fetch_add(1, Ordering::Relaxed);
        let Some(Member { cluster, .. }) = self.members.lock().get(&ip).cloned() else {
            return (503, Value::Null);
        };
        let mut created = self.created.lock();
        match (method, path) {
            ("POST", "/api/v1/admin/cluster/create") => {
                created.insert(cluster, Value::Null);
                (200, json!({}))
            }
            ("GET", "/api/v1/status/node") => {
                let (state, id) = match created.contains_key(&cluster) {
                    true => ("ready", json!(id(&cluster))),
                    false => ("waiting", Value::Null),
                };
                (200, json!({"state": state, "cluster": id, "version": env!("CARGO_PKG_VERSION")}))
            }
            _ => match created.get_mut(&cluster) {
                None => (503, Value::Null),
                Some(lease) if path == "/api/v1/admin/cluster/lease" => {
                    *lease = json!({"holder": body["holder"], "ttl_s": body["ttl_s"]});
                    (200, json!({"paused": false, "lease": lease}))
                }
                Some(_) if path == "/api/v1/status/placement" => (200, self.placement(&cluster)),
                Some(lease) => (200, self.status(&cluster, lease)),
            },
        }
    }

    fn instances(&self, cluster: &str) -> Vec<String> {
        let members = self.members.lock();
        let mut names: Vec<String> = members
            .values()
            .filter(|member| member.cluster == cluster)
            .map(|member| member.instance.clone())
            .collect();
        names.sort();
        names
    }

    fn status(&self, cluster: &str, lease: &Value) -> Value {
        let instances = self.instances(cluster);
        let nodes: Vec<Value> = instances
            .iter()
            .map(|name| {
                json!({"id": id(name), "state": "up", "member_state": "up", "health": "up",
                    "address": format!("{name}.{cluster}-nodes.{NAMESPACE}.svc:7421"), "seen_by": {"count": 5, "of": 5}})
            })
            .collect();
        json!({
            "cluster": id(cluster), "safety": "safe", "leader": id(&instances[0]), "epoch": instances.len(), "has_data": true, "replication_factor": 3,
            "nodes": nodes, "gone": [], "jobs": [], "autopilot": {"paused": false, "lease": lease},
        })
    }

    /// Returns a placement in which each shard has one replica in each group.
    fn placement(&self, cluster: &str) -> Value {
        let instances = self.instances(cluster);
        let copy = |name: &String| json!({"node": id(name), "state": "available"});
        let shards = (0..64).map(|shard| {
            let of_shard = instances.iter().skip(shard % 2).step_by(2);
            json!({"shard": shard, "replicas": of_shard.map(copy).collect::<Vec<_>>()})
        });
        json!({"epoch": instances.len(), "shards": shards.collect::<Vec<_>>()})
    }
}

/// Derives an id of 32 hex digits from a name.
fn id(name: &str) -> String {
    name.bytes().rev().take(16).map(|byte| format!("{byte:02x}")).collect::<String>()
        + &"0".repeat(32usize.saturating_sub(2 * name.len()))
}

/// Serves the HTTP API of all fake nodes.
async fn serve(fleet: Arc<Fleet>) {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 7420)).await.expect("the port is free");
    while let Ok((stream, _)) = listener.accept().await {
        let (fleet, ip) = (fleet.clone(), stream.local_addr().expect("it is connected").ip());
        let service = service_fn(move |request: hyper::Request<Incoming>| {
            let fleet = fleet.clone();
            async move {
                let (parts, body) = request.into_parts();
                let body = axum::body::to_bytes(axum::body::Body::new(body), 1 << 20).await?;
                let body = serde_json::from_slice(&body).unwrap_or_default();
                let (status, data) = fleet.answer(ip, parts.method.as_str(), parts.uri.path(), &body);
                let text = Bytes::from(json!({"status": "success", "data": data}).to_string());
                Ok::<_, axum::Error>(
                    hyper::Response::builder()
                        .status(status)
                        .body(axum::body::Body::from(text))
                        .expect("a response"),
                )
            }
        });
        tokio::spawn(
            hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service),
        );
    }
}

/// Provisions a volume for each claim.
async fn provide(client: kube::Client) {
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), NAMESPACE);
    let volumes: Api<PersistentVolume> = Api::all(client);
    let touched = watcher(claims, watcher::Config::default()).default_backoff().applied_objects();
    let provide = |claim: Result<PersistentVolumeClaim, watcher::Error>| async {
        let Some(claim) =
            claim.ok().filter(|claim| claim.spec.as_ref().is_some_and(|spec| spec.volume_name.is_none()))
        else {
            return;
        };
        let volume = json!({
            "metadata": {"name": format!("pv-{}", claim.name_any())},
            "spec": {
                "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "local",
                "csi": {"driver": "many.test", "volumeHandle": claim.name_any()},
                "claimRef": {"kind": "PersistentVolumeClaim", "apiVersion": "v1", "namespace": NAMESPACE, "name": claim.name_any(), "uid": claim.uid()},
            },
        });
        let volume = serde_json::from_value(volume).expect("a volume");
        // The volume may already exist.
        let _ = volumes.create(&PostParams::default(), &volume).await;
    };
    touched.for_each_concurrent(AT_A_TIME, provide).await;
}

/// Marks each scheduled pod as running, and as ready once its readiness gate is open.
async fn run_pods(client: kube::Client, fleet: Arc<Fleet>) {
    let pods: Api<Pod> = Api::namespaced(client, NAMESPACE);
    let touched = watcher(pods.clone(), watcher::Config::default()).default_backoff().applied_objects();
    let report = |pod: Result<Pod, watcher::Error>| async {
        let Some(pod) = pod.ok().filter(|pod| pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some()))
        else {
            return;
        };
        let known = |kind: &str| {
            let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
            conditions.into_iter().any(|known| known.type_ == kind && known.status == "True")
        };
        let is_ready = known("sarsen.dev/shards-available");
        if known("ContainersReady") && known("Ready") == is_ready {
            return;
        }
        let condition = |kind: &str, is_true: bool| json!({"type": kind, "status": if is_true { "True" } else { "False" }, "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let ip = fleet.address(&pod);
        let status = json!({
            "phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}],
            "conditions": [condition("ContainersReady", true), condition("Ready", is_ready)],
            "containerStatuses": [{"name": "sarsen", "image": "sarsen:1", "imageID": "", "ready": true, "started": true, "restartCount": 0,
                "state": {"running": {"startedAt": "2026-01-01T00:00:00Z"}}}],
        });
        // Ignore errors: the watch delivers the pod again if it has changed meanwhile.
        let _ = pods
            .patch_status(
                &pod.name_any(),
                &PatchParams::default(),
                &Patch::Strategic(json!({"status": status})),
            )
            .await;
    };
    touched.for_each_concurrent(AT_A_TIME, report).await;
}

/// Creates Nodes with practically unlimited capacity, and the storage class.
async fn create_nodes(client: &kube::Client) -> Result<(), kube::Error> {
    let nodes: Api<Node> = Api::all(client.clone());
    for name in ["a1", "a2", "b1", "b2", "c1", "c2"] {
        let labels = json!({"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": &name[..1]});
        let node =
            serde_json::from_value(json!({"metadata": {"name": name, "labels": labels}})).expect("a node");
        nodes.create(&PostParams::default(), &node).await?;
        let amounts = json!({"cpu": "1000", "memory": "1Ti", "pods": "10000"});
        let ready = json!({"type": "Ready", "status": "True", "reason": "KubeletReady", "message": "",
            "lastHeartbeatTime": "2026-01-01T00:00:00Z", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let status = json!({"status": {"capacity": amounts, "allocatable": amounts, "conditions": [ready],
            "nodeInfo": {"machineID": name, "systemUUID": name, "bootID": name, "kubeletVersion": "v1", "kubeProxyVersion": "", "kernelVersion": "",
                "osImage": "", "operatingSystem": "linux", "architecture": "amd64", "containerRuntimeVersion": ""}}});
        nodes.patch_status(name, &PatchParams::default(), &Patch::Merge(status)).await?;
    }
    let classes: Api<StorageClass> = Api::all(client.clone());
    let class = json!({"metadata": {"name": "local"}, "provisioner": "many.test"});
    classes.create(&PostParams::default(), &serde_json::from_value(class).expect("a class")).await?;
    Ok(())
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn many_databases_at_rest_cost_next_to_nothing() {
    if !inside() {
        return;
    }
    let wanted =
        std::env::var("CLUSTERS").map_or(CLUSTERS, |text| text.parse().expect("CLUSTERS is a number"));
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    prepare();
    // Adding a subnet to the loopback interface makes all its addresses local.
    run(&format!("ip addr add {ADDRESS}/16 dev lo"));
    let patience = Timeouts { node: Duration::from_secs(86_400), toleration: HEALED, volume: HEALED };
    let control = ControlPlane::start(&dir.path().join("control"), ADDRESS, patience);
    let runtime = Runtime::new().expect("a runtime");
    let _entered = runtime.enter();
    let client = control.client("many-test");
    let token = runtime.block_on(async {
        create_nodes(&client).await?;
        install(&client, NAMESPACE).await?;
        token(&client, NAMESPACE).await
    });
    let fleet = Arc::new(Fleet::default());
    runtime.spawn(serve(fleet.clone()));
    runtime.spawn(provide(client.clone()));
    runtime.spawn(run_pods(client.clone(), fleet.clone()));
    let (operator, metrics) =
        start_operator(&control, &token.expect("the API server takes it"), dir.path(), NAMESPACE);

    let kind = ApiResource::from_gvk(&GroupVersionKind::gvk("sarsen.dev", "v1alpha1", "SarsenCluster"));
    let clusters: Api<DynamicObject> = Api::namespaced_with(client, NAMESPACE, &kind);
    let began = Instant::now();
    for number in 1..=wanted {
        let name = format!("db{number}");
        let object = json!({"apiVersion": "sarsen.dev/v1alpha1", "kind": "SarsenCluster", "metadata": {"name": name}, "spec": spec()});
        let object: DynamicObject = serde_json::from_value(object).expect("an object");
        runtime.block_on(clusters.create(&PostParams::default(), &object)).expect("the API server takes it");
    }
    until(&format!("{wanted} databases to be ready"), BOUND, || {
        thread::park_timeout(Duration::from_secs(1));
        let list =
            runtime.block_on(clusters.list(&ListParams::default())).map_err(|error| error.to_string())?;
        let ready = list.items.iter().filter(|cluster| condition(&cluster.data["status"], "Ready") == "True");
        let other = list.items.iter().find(|cluster| condition(&cluster.data["status"], "Ready") != "True");
        match ready.count() {
            ready if ready == wanted => Ok(()),
            ready => Err(format!(
                "{ready} are; {:#}",
                other.map_or(Value::Null, |other| other.data["status"].clone())
            )),
        }
    });
    let cpu = operator.cpu();
    println!(
        "REPORT {wanted} databases of six nodes from nothing: {:.0} s, {:.1} s of them the operator's processor time, {:.0} MB at most",
        began.elapsed().as_secs_f64(),
        cpu.as_secs_f64(),
        operator.memory_peak() as f64 / 1e6,
    );

    let reconcile_count = || {
        let text = metrics.get("/metrics").expect("the operator answers").body;
        let value = text.lines().find_map(|line| line.strip_prefix("sarsen_operator_reconcile_total "));
        value.and_then(|value| value.parse::<u64>().ok()).unwrap_or_else(|| panic!("no reconciles in {text}"))
    };
    let wanted = wanted as u64;
    let await_rounds = |rounds: u64| {
        let before = reconcile_count();
        until(&format!("{rounds} reconciles of each database"), HEALED, || match reconcile_count() - before {
            count if count >= rounds * wanted => Ok(count),
            count => Err(count.to_string()),
        })
    };
    // Let the operator settle: writing the "Ready" status triggers one more reconcile, and Events follow it.
    await_rounds(2);

    control.forget_requests();
    let (began, cpu_before) = (Instant::now(), operator.cpu());
    fleet.request_count.store(0, Ordering::Relaxed);
    let reconciles = await_rounds(ROUNDS);
    let (node_requests, elapsed) = (fleet.request_count.load(Ordering::Relaxed), began.elapsed());
    let mut requests = control.requests();
    println!(
        "REPORT {wanted} databases of six nodes at rest for {elapsed:.0?}: {reconciles} reconciles, {node_requests} requests to nodes \
         and {} to the API server, {:.1} MB, {:.2} % of a core",
        requests.len(),
        operator.memory() as f64 / 1e6,
        (operator.cpu() - cpu_before).div_duration_f64(elapsed) * 100.0,
    );
    // A busy machine only delays reconciles, so these bounds hold at any load.
    assert!(reconciles <= wanted * (elapsed.as_secs() / IDLE.as_secs() + 1), "too many reconciles");
    // The measurement window may include part of one more reconcile of each database.
    assert!(node_requests <= (reconciles + wanted) * NODE_REQUESTS_MAX, "too many requests to nodes");
    requests.retain(|request| request.resource != "leases.coordination.k8s.io" && request.verb != "watch");
    assert!(!requests.iter().any(Request::is_write), "an idle operator writes: {requests:?}");
    // The operator may not watch Secrets, so each reconcile checks that the join token still exists.
    let tokens = requests.extract_if(.., |request| request.name.ends_with("-join-token")).count();
    assert!(tokens as u64 <= reconciles + wanted, "too many reads of Secrets: {tokens}");
    let probes = elapsed.as_secs() / PROBE_INTERVAL.as_secs() + 1;
    assert!(requests.len() as u64 <= probes * PROBE_REQUESTS, "too many reads: {requests:?}");
    assert!(operator.memory() < MEMORY_MAX.0 + MEMORY_MAX.1 * wanted, "too much memory");
}
