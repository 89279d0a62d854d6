//! Observes one cluster: reads its Kubernetes objects, from the caches or the API server, and queries its database.

use super::caches::{Caches, Key};
use super::desired::Rendered;
use super::index::Index;
use super::members::Members;
use super::{changes, convert, mounts, volumes};
use crate::api::{SarsenCluster, names};
use crate::database::{self, Client as Database, Placement};
use crate::plan::{self, Claim, Explosion, Observed, Pod, Shared};
use crate::render::{self, variants};
use k8s_openapi::api::core::v1 as core;
use kube::api::ListParams;
use kube::{Api, Client, Resource, ResourceExt};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Duration of the database lease. The database's own autopilot stands by while the operator holds it.
const LEASE: Duration = Duration::from_secs(60);
/// Maximum number of nodes queried concurrently for the cluster status.
const CONCURRENT_REQUESTS_MAX: usize = 4;

/// The source of an observation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The watch caches, which may be stale.
    Cached,
    /// A fresh read from the API server.
    Fresh,
}

/// The clients and caches needed to build an [`Observed`].
pub struct Observer {
    pub client: Client,
    pub caches: Caches,
    pub database: Database,
    pub me: String,
    /// Whether the ServiceMonitor CRD is installed.
    pub has_monitors: bool,
    /// Whether the operator's own pod has an IPv6 address.
    pub has_ipv6: bool,
    /// Cached results by cluster. Losing them only costs extra requests.
    pub memory: Mutex<HashMap<Key, ClusterCache>>,
}

/// Results cached between the reconciles of one cluster, to avoid repeated requests.
#[derive(Clone, Default)]
pub struct ClusterCache {
    /// The last placement read. It is immutable for a given database and epoch.
    placement: Placement,
    /// Cluster ID of the database that `placement` belongs to.
    placed: Value,
    /// IP address of the node that responded last.
    answered: Option<String>,
    /// When the lease was last renewed.
    lease: Option<Instant>,
    /// The unwatched kinds of which the cluster is known to have no object.
    pub(super) absent: BTreeSet<&'static str>,
    /// Time of the last dry run of the working templates that the API server accepted.
    pub(super) admitted: Option<Instant>,
    /// Whether a pod has had an IPv6 address.
    has_ipv6: bool,
    pub(super) rendered: Option<Arc<Rendered>>,
    /// Objects with a name conflict, each with its error message.
    pub(super) conflicts: BTreeMap<Shared, String>,
    /// Software version by pod UID.
    versions: BTreeMap<String, String>,
}

impl Observer {
    /// Returns the current state of a cluster. The caller fills in `refusals`.
    pub async fn observe(
        &self,
        cluster: &SarsenCluster,
        freshness: Freshness,
    ) -> Result<Observed, kube::Error> {
        let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        let key = Key { namespace: namespace.clone(), name: name.clone() };
        let ours = ListParams::default().labels(&format!("{}={name}", names::CLUSTER));
        let (pods, claims) = match freshness {
            Freshness::Cached => (self.caches.pods.list(&key), self.caches.claims.list(&key)),
            Freshness::Fresh => {
                let pods = Api::<core::Pod>::namespaced(self.client.clone(), &namespace);
                let claims = Api::<core::PersistentVolumeClaim>::namespaced(self.client.clone(), &namespace);
                (shared(pods.list(&ours).await?.items), shared(claims.list(&ours).await?.items))
            }
        };
        let machines =
            self.cluster_scoped(self.caches.machines.as_ref(), convert::machine, freshness).await?;
        let volumes = self.cluster_scoped(self.caches.volumes.as_ref(), volumes::volume, freshness).await?;
        let drivers = self.cluster_scoped(self.caches.drivers.as_ref(), volumes::driver, freshness).await?;
        let mut members = Members::new(cluster, pods, claims);
        for instance in members.incomplete() {
            members.recover(&self.client, &instance).await?;
        }
        let (mut pods, mut claims) = members.convert();
        // Taking the cached results avoids cloning a large placement. If they are not put back, they are fetched again.
        let mut memory = self.memory.lock().remove(&key).unwrap_or_default();
        let objects: Vec<_> = members.pods.values().cloned().collect();
        let nodes = &self.database.of(&objects);
        let mut database = self.fetch_database(nodes, cluster, &pods, &claims, &mut memory).await;
        let unlisted: Vec<String> = database
            .iter()
            .flat_map(|database| database.nodes.values().map(|node| node.instance.clone()))
            .filter(|instance| !members.has(instance))
            .collect();
        for instance in unlisted {
            members.recover(&self.client, &instance).await?;
            (pods, claims) = members.convert();
        }
        let decides = database.as_ref().is_some_and(|database| database.has_leader);
        Observer::fetch_node_status(nodes, &mut pods, !decides).await;
        if let Some(database) = &mut database {
            Observer::versions(nodes, database, &pods, &mut memory).await;
            if cluster.spec.scales() {
                database.explosion = Observer::explosion(nodes, database, &pods).await;
            }
        }
        let now = k8s_openapi::jiff::Timestamp::now().as_millisecond();
        for (name, pod) in &mut pods {
            let (object, claim) = (&members.pods[name], claims.get(name));
            mounts::detect(&self.client, now, object, pod, claim.and_then(|it| it.volume.as_deref())).await;
            memory.has_ipv6 |= addresses(object).any(is_ipv6);
            // The hash describes the pod as it was created, and omits the listen addresses.
            let is_unreachable = variants::is_ipv4_only(object) && must_serve_ipv6(cluster, object);
            if is_unreachable || claim.is_some_and(|claim| has_edited_image(object, pod, claim)) {
                pod.hash.clear();
            }
        }
        let mut checks = BTreeMap::new();
        for object in self.caches.checks.list(&key) {
            let is_named =
                |(instance, _): &(String, Pod)| render::names::check(instance) == object.name_any();
            let Some((instance, mut check)) = convert::check(&object).filter(is_named) else { continue };
            mounts::detect(&self.client, now, &object, &mut check, None).await;
            checks.insert(instance, check);
        }
        let of_claims = claims.values().filter_map(|claim| claim.volume.as_ref());
        let volumes = volumes.map(|known| {
            let read = |name: &String| Some((name.clone(), known.get(name)?.volume(drivers.as_deref())));
            let free = known.iter().filter(|(_, volume)| volume.is_free()).map(|(name, _)| name);
            of_claims.filter_map(read).chain(free.filter_map(read)).collect()
        });
        let mut observed = Observed {
            now,
            name,
            namespace,
            generation: cluster.metadata.generation.unwrap_or(0),
            deleting: cluster.metadata.deletion_timestamp.is_some(),
            has_finalizer: cluster.finalizers().iter().any(|finalizer| finalizer == names::FINALIZER),
            paused: cluster.annotations().get(names::PAUSE).is_some_and(|text| text != "false"),
            spec: Some(cluster.spec.clone()),
            status: cluster.status.clone().unwrap_or_default(),
            wanted: plan::Desired {
                unmarked: members.unmarked.into_iter().collect(),
                ..plan::Desired::default()
            },
            claims,
            pods,
            checks,
            machines,
            volumes,
            classes: self.caches.classes.as_ref().map(Index::all),
            has_token: true,
            database,
            refusals: BTreeMap::new(),
        };
        let is_unmarked = |name: &&str| {
            render::PINNED.iter().any(|(key, _)| !members.pods[*name].annotations().contains_key(*key))
        };
        let unmarked = plan::protected_pods(&observed).into_iter().filter(is_unmarked);
        let unmarked = Vec::from_iter(unmarked.map(|name| Shared { kind: "Pod".into(), name: name.into() }));
        observed.wanted.unmarked.extend(unmarked);
        self.compare(cluster, &key, &objects, &mut observed, &mut memory).await;
        describe_changes(
            cluster,
            &objects,
            &observed.wanted,
            self.has_ipv6 || memory.has_ipv6,
            &mut observed.pods,
        );
        self.memory.lock().insert(key, memory);
        Ok(observed)
    }

    /// Returns whether the cluster's pods get IPv6 addresses.
    pub fn uses_ipv6(&self, key: &Key) -> bool {
        self.has_ipv6 || self.memory.lock().get(key).is_some_and(|memory| memory.has_ipv6)
    }

    /// Returns a database client with the credentials for the cluster's pods.
    pub fn nodes(&self, key: &Key) -> Database {
        self.database.of(&self.caches.pods.list(key))
    }

    /// Returns the IP addresses of the cluster's ready pods, from the cache.
    pub fn ready_ips(&self, key: &Key) -> Vec<String> {
        let pods: Vec<Pod> =
            self.caches.pods.list(key).iter().filter_map(|pod| Some(convert::pod(pod)?.1)).collect();
        ready_ips(&pods).into_iter().map(str::to_owned).collect()
    }

    /// Drops the cached results of a deleted cluster.
    pub fn forget(&self, key: &Key) {
        self.memory.lock().remove(key);
    }

    /// Records a name conflict and returns whether it is new.
    pub fn record_conflict(&self, key: &Key, what: &Shared, why: &str) -> bool {
        let mut memory = self.memory.lock();
        memory.entry(key.clone()).or_default().conflicts.insert(what.clone(), why.to_owned()).is_none()
    }

    /// Reads all objects of a cluster-scoped kind. Returns `None` if the operator may not read them.
    async fn cluster_scoped<K, V>(
        &self,
        cache: Option<&Index<V>>,
        read: fn(&K) -> Option<(String, V)>,
        freshness: Freshness,
    ) -> Result<Option<Arc<BTreeMap<String, V>>>, kube::Error>
    where
        K: Resource<DynamicType = (), Scope = kube::core::ClusterResourceScope>,
        K: Clone + std::fmt::Debug + serde::de::DeserializeOwned,
    {
        let Some(cache) = cache else { return Ok(None) };
        Ok(Some(match freshness {
            Freshness::Cached => cache.all(),
            Freshness::Fresh => match Api::<K>::all(self.client.clone()).list(&ListParams::default()).await {
                Ok(list) => Arc::new(list.items.iter().filter_map(read).collect()),
                // The ClusterRole was revoked. Behave as if it had never been granted.
                Err(kube::Error::Api(status)) if status.is_forbidden() => return Ok(None),
                Err(error) => return Err(error),
            },
        }))
    }

    /// Fetches the database's status and placement, and renews the database lease. Tries the node that responded last
    /// before the others.
    async fn fetch_database(
        &self,
        nodes: &Database,
        cluster: &SarsenCluster,
        pods: &BTreeMap<String, Pod>,
        claims: &BTreeMap<String, Claim>,
        memory: &mut ClusterCache,
    ) -> Option<plan::Database> {
        let mut ips: Vec<&str> = ready_ips(pods.values());
        let rest = pods
            .values()
            .filter(|pod| !pod.containers_ready && pod.trouble.is_none())
            .filter_map(|pod| pod.ip.as_deref());
        ips.extend(rest);
        ips.sort_by_key(|ip| memory.answered.as_deref() != Some(*ip));
        let mut best: Option<(Value, &str)> = None;
        let mut rest = ips.as_slice();
        // Try the first node alone. If it fails, a whole zone may be down, so query the rest concurrently to avoid
        // waiting for each timeout in turn.
        let mut at_a_time = 1;
        while !rest.is_empty() {
            let (now, after) = rest.split_at(at_a_time.min(rest.len()));
            (rest, at_a_time) = (after, CONCURRENT_REQUESTS_MAX);
            let ask = now.iter().map(|ip| async move {
                nodes.get(ip, "/api/v1/status/cluster").await.ok().map(|response| (response, *ip))
            });
            for (response, ip) in futures_util::future::join_all(ask).await.into_iter().flatten() {
                // Prefer a node that knows a leader. A node without a leader may be partitioned and have stale state.
                let rank = |response: &Value| (response["leader"].is_string(), response["epoch"].as_u64());
                if best.as_ref().is_none_or(|(other, _)| rank(other) < rank(&response)) {
                    best = Some((response, ip));
                }
            }
            if best.as_ref().is_some_and(|(response, _)| response["leader"].is_string()) {
                break;
            }
        }
        let (mut response, ip) = best?;
        memory.answered = Some(ip.to_owned());
        let epoch = response["epoch"].as_u64();
        let is_known = Some(memory.placement.epoch) == epoch && memory.placed == response["cluster"];
        if !is_known || memory.placement.shards.is_empty() {
            memory.placed = response["cluster"].clone();
            memory.placement = Placement::read(&nodes.get(ip, "/api/v1/status/placement").await.ok()?)?;
            // The epoch changed between the two requests. The status and the placement must be from the same epoch.
            if Some(memory.placement.epoch) != epoch {
                response = nodes.get(ip, "/api/v1/status/cluster").await.ok()?;
            }
            if Some(memory.placement.epoch) != response["epoch"].as_u64()
                || memory.placed != response["cluster"]
            {
                memory.placement = Placement::default();
                return None;
            }
        }
        let holder = response["autopilot"]["lease"]["holder"].as_str().map(str::to_owned);
        let ours = holder.as_deref() == Some(self.me.as_str());
        let due = memory.lease.is_none_or(|at| at.elapsed() > LEASE / 3) || !ours;
        let wanted = cluster.spec.failure_policy.mode != crate::api::FailureMode::Off
            && cluster.metadata.deletion_timestamp.is_none();
        // If another operator holds the lease, wait for it to expire.
        if due && wanted && (ours || holder.is_none()) && response["leader"].is_string() {
            let body = json!({ "holder": self.me, "ttl_s": LEASE.as_secs() });
            if let Ok(autopilot) = nodes.post(ip, "/api/v1/admin/cluster/lease", &body).await {
                memory.lease = Some(Instant::now());
                response["autopilot"] = autopilot;
            }
        }
        // A node whose PVC was not restored gets a name that no PVC has, so that it is replaced.
        let name_of = |id: &str, zone: &str| {
            let claim = claims.iter().find(|(_, claim)| claim.node_id.as_deref() == Some(id));
            claim.map_or_else(|| format!("{}-{zone}-{id}", cluster.name_any()), |(name, _)| name.clone())
        };
        let mut database = database::database(&response, &memory.placement, &self.me, &name_of)?;
        if cluster.spec.tenancy.is_some() {
            let response = nodes.get(ip, "/api/v1/admin/tenancy").await.unwrap_or_default();
            database.tenancy = response["mode"].as_str().map(str::to_owned);
        }
        Some(database)
    }

    /// Fills in each node's software version. Each pod is queried once, because an upgrade creates a new pod.
    async fn versions(
        nodes: &Database,
        database: &mut plan::Database,
        pods: &BTreeMap<String, Pod>,
        memory: &mut ClusterCache,
    ) {
        let versions = &mut memory.versions;
        versions.retain(|uid, _| pods.values().any(|pod| pod.uid == *uid));
        let new = pods.values().filter(|pod| pod.containers_ready && !versions.contains_key(&pod.uid));
        let ask =
            new.filter_map(|pod| Some((pod.uid.clone(), pod.ip.as_deref()?))).map(|(uid, ip)| async move {
                let response = nodes.get(ip, "/api/v1/status/node").await.ok()?;
                Some((uid, response["version"].as_str()?.to_owned()))
            });
        let answers = futures_util::future::join_all(ask).await;
        versions.extend(answers.into_iter().flatten());
        for node in database.nodes.values_mut() {
            let version = pods.get(&node.instance).and_then(|pod| versions.get(&pod.uid));
            node.version = version.cloned().unwrap_or_default();
        }
    }

    /// Asks the nodes that refuse series whether they name a cardinality explosion.
    async fn explosion(
        nodes: &Database,
        database: &plan::Database,
        pods: &BTreeMap<String, Pod>,
    ) -> Explosion {
        let refusing = database.nodes.values().filter(|node| node.is_at_series_limit);
        // All nodes have a sample of the same series, so a few of them tell.
        let ips = refusing.filter_map(|node| pods.get(&node.instance)?.ip.as_deref());
        let ask = ips.take(CONCURRENT_REQUESTS_MAX).map(|ip| nodes.get(ip, "/api/v1/status/node"));
        let answers = futures_util::future::join_all(ask).await;
        let reports = answers.into_iter().map(|answer| match answer {
            Ok(status) if status["explosion"].is_null() => Explosion::None,
            Ok(_) => Explosion::Named,
            Err(_) => Explosion::Unknown,
        });
        reports.max().unwrap_or_default()
    }

    /// Queries the node status of the unready pods, or of all pods if `all` is true. `all` is set while the database is
    /// unreachable or has no leader.
    async fn fetch_node_status(nodes: &Database, pods: &mut BTreeMap<String, Pod>, all: bool) {
        let asked = pods.values_mut().filter(|pod| all || !pod.containers_ready);
        let ask = asked.filter_map(|pod| Some((pod.ip.clone()?, pod)));
        let ask = ask.map(|(ip, pod)| async move {
            let Ok(response) = nodes.get(&ip, "/api/v1/status/node").await else { return };
            pod.answer = database::reply(&response).filter(|_| all);
            // The node's current report takes precedence over the container's last exit status.
            pod.trouble = database::failed_disk(&response).or(pod.trouble.take());
        });
        futures_util::future::join_all(ask).await;
    }
}

/// Fills in `changes` for each outdated pod.
fn describe_changes(
    cluster: &SarsenCluster,
    objects: &[Arc<core::Pod>],
    wanted: &plan::Desired,
    has_ipv6: bool,
    pods: &mut BTreeMap<String, Pod>,
) {
    for object in objects {
        let name = object.labels().get(names::INSTANCE);
        let Some((name, pod)) = name.and_then(|name| Some((name, pods.get_mut(name)?))) else { continue };
        let mut groups = cluster.spec.groups.iter();
        let group =
            groups.find(|group| group.name == pod.group && wanted.hashes.get(&group.name) != Some(&pod.hash));
        if let Some(group) = group {
            let mut next = render::pod(cluster, group, name);
            if has_ipv6 {
                variants::listen_on_ipv6(&mut next);
            }
            pod.changes = changes::changes(object, &next);
        }
    }
}

/// Returns the pod's IP addresses, beginning with the primary one.
fn addresses(pod: &core::Pod) -> impl Iterator<Item = &str> {
    let status = pod.status.iter();
    status
        .flat_map(|it| it.pod_ip.iter().chain(it.pod_ips.iter().flatten().map(|ip| &ip.ip)))
        .map(String::as_str)
}

fn is_ipv6(address: &str) -> bool {
    address.contains(':')
}

/// Returns whether the kubelet, other nodes or clients use an IPv6 address of the pod.
fn must_serve_ipv6(cluster: &SarsenCluster, pod: &core::Pod) -> bool {
    let is_dual = cluster.spec.ip_family_policy.as_deref().is_some_and(|policy| policy != "SingleStack");
    addresses(pod).take(if is_dual { usize::MAX } else { 1 }).any(is_ipv6)
}

/// Returns whether the pod had worked, and was then given an image that cannot be pulled. A different image alone proves
/// nothing, because an admission webhook may rewrite it.
fn has_edited_image(object: &core::Pod, pod: &Pod, claim: &Claim) -> bool {
    let mut images = object.spec.iter().flat_map(|spec| &spec.containers).filter_map(|it| it.image.as_ref());
    pod.gate == Some(true)
        && pod.trouble.as_ref().is_some_and(|trouble| trouble.kind == plan::TroubleKind::Image)
        && claim.template.as_ref().is_some_and(|template| !images.any(|image| *image == template.image))
}

/// Wraps each object in an `Arc`, to match the type that the caches return.
fn shared<K>(list: Vec<K>) -> Vec<Arc<K>> {
    list.into_iter().map(Arc::new).collect()
}

/// Returns the IP addresses of the pods whose containers are ready. Fully ready pods come first, because pods on an
/// unreachable machine still report ready containers.
pub fn ready_ips<'a>(pods: impl IntoIterator<Item = &'a Pod>) -> Vec<&'a str> {
    let mut pods: Vec<&Pod> = pods.into_iter().filter(|pod| pod.containers_ready).collect();
    pods.sort_by_key(|pod| pod.ready.is_none());
    pods.into_iter().filter_map(|pod| pod.ip.as_deref()).collect()
}
