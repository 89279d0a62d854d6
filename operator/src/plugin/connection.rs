//! Reads Kubernetes objects with the user's kubeconfig.

use super::args::Target;
use super::snapshot::{Operator, Snapshot};
use super::status::{Clusters, Row};
use crate::act::Kind;
use crate::api::{SarsenCluster, names};
use crate::manifests::LEASE;
use crate::plan::Ms;
use anyhow::{Context, Result, anyhow, bail};
use hyper::Request;
use hyper::header::{DATE, HeaderValue, USER_AGENT};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Event, Node, PersistentVolumeClaim, Pod};
use k8s_openapi::jiff::Timestamp;
use k8s_openapi::jiff::fmt::rfc2822;
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::client::Body;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config, ResourceExt};
use std::time::Duration;

/// Hint shown when an object cannot be parsed.
const OTHER_VERSION: &str =
    "use the plugin version that matches the operator, or correct the object with kubectl edit";

/// Read timeout for API requests. The responses are small.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// A Kubernetes client and the namespace of the databases.
pub struct Connection {
    pub client: Client,
    pub namespace: String,
}

impl Connection {
    /// Creates a client from the kubeconfig, without sending any request.
    pub async fn new(target: &Target) -> Result<Connection> {
        let kubeconfig = Kubeconfig::read().context("cannot read a kubeconfig; set KUBECONFIG")?;
        let options = KubeConfigOptions { context: target.context.clone(), ..KubeConfigOptions::default() };
        let config = Config::from_custom_kubeconfig(kubeconfig, &options).await;
        let mut config = config
            .context("the kubeconfig cannot be used; kubectl config get-contexts lists its contexts")?;
        let agent = HeaderValue::from_static(concat!("kubectl-sarsen/", env!("CARGO_PKG_VERSION")));
        config.headers.push((USER_AGENT, agent));
        config.read_timeout = Some(READ_TIMEOUT);
        let namespace = target.namespace.clone().unwrap_or_else(|| config.default_namespace.clone());
        let client = Client::try_from(config).context("creating the Kubernetes client")?;
        Ok(Connection { client, namespace })
    }

    /// Returns the API server's time, or the local time as a fallback. Used to check Lease expiry, because the user's
    /// clock may be wrong.
    pub async fn now(&self) -> Ms {
        let ask = Request::get("/version").body(Body::empty()).expect("BUG: invalid request");
        let answer = self.client.send(ask).await.ok();
        let date = answer.and_then(|answer| rfc2822::parse(answer.headers().get(DATE)?.to_str().ok()?).ok());
        date.map_or_else(Timestamp::now, |date| date.timestamp()).as_millisecond()
    }

    /// Returns the API for kind `K` in the namespace.
    pub fn api<K: Kind>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Returns an untyped `SarsenCluster` API, which can also read objects from other operator versions.
    fn objects(&self) -> Api<DynamicObject> {
        let kind = ApiResource::erase::<SarsenCluster>(&());
        Api::namespaced_with(self.client.clone(), &self.namespace, &kind)
    }

    /// Lists the clusters in the namespace.
    pub async fn clusters(&self) -> Result<Clusters> {
        let list = self.objects().list(&ListParams::default()).await;
        let list = list.map_err(|error| match error {
            kube::Error::Api(status) if status.is_not_found() => {
                anyhow!(
                    "the SarsenCluster CRD is not installed; install the operator, or choose another --context"
                )
            }
            error => anyhow!(error).context(format!("listing the databases of namespace {}", self.namespace)),
        })?;
        let rows = list.items.into_iter().map(|object| {
            let name = object.name_any();
            match read(object) {
                Ok(cluster) => Row::new(&cluster),
                Err(error) => Row::unreadable(name, format!("{error:#}")),
            }
        });
        Ok(Clusters { namespace: self.namespace.clone(), items: rows.collect() })
    }

    /// Fetches a cluster with its PVCs, its pods, the machines and the operator's Lease.
    pub async fn cluster(&self, name: &str) -> Result<Snapshot> {
        let objects = self.objects();
        let ours = ListParams::default().labels(&format!("{}={name}", names::CLUSTER));
        let (claims, pods) = (self.api::<PersistentVolumeClaim>(), self.api::<Pod>());
        let now = self.now().await;
        let (object, claims, pods, machines, operator) = tokio::join!(
            objects.get_opt(name),
            claims.list(&ours),
            pods.list(&ours),
            self.machines(),
            self.operator(now),
        );
        let Some(object) = object.with_context(|| format!("reading the database {name}"))? else {
            bail!("{}", self.clusters().await?.lacks(name));
        };
        let cluster = read(object)?;
        let claims = claims.context("listing claims")?.items;
        let pods = pods.context("listing pods")?.items;
        Ok(Snapshot::new(cluster, &claims, &pods, machines?.as_deref(), operator?, now))
    }

    /// Resolves the name of a cluster or an instance. Returns the cluster's name, and the instance's name if `name` is
    /// an instance.
    pub async fn find(&self, name: &str) -> Result<(String, Option<String>)> {
        let clusters = self.clusters().await?;
        if clusters.names().iter().any(|known| known == name) {
            return Ok((name.to_owned(), None));
        }
        let instances = self.instances().await?;
        match instances.iter().find(|(instance, _)| instance == name) {
            Some((instance, cluster)) => Ok((cluster.clone(), Some(instance.clone()))),
            None => {
                let instances = instances.into_iter().map(|(instance, _)| instance);
                let known: Vec<String> = clusters.names().into_iter().chain(instances).collect();
                bail!("{}", unknown("cluster or instance", name, &self.namespace, &known))
            }
        }
    }

    /// Returns the instance name and cluster name of every instance PVC in the namespace.
    pub async fn instances(&self) -> Result<Vec<(String, String)>> {
        let ours = ListParams::default().labels(names::INSTANCE);
        let claims = self.api::<PersistentVolumeClaim>().list(&ours).await.context("listing claims")?;
        let label = |claim: &PersistentVolumeClaim, name: &str| claim.labels().get(name).cloned();
        let instances = claims.items.iter();
        Ok(instances
            .filter_map(|claim| Some((label(claim, names::INSTANCE)?, label(claim, names::CLUSTER)?)))
            .collect())
    }

    /// Lists all Events in the namespace.
    pub async fn events(&self) -> Result<Vec<Event>> {
        Ok(self.api::<Event>().list(&ListParams::default()).await.context("listing Events")?.items)
    }

    /// Returns whether an operator holds the namespace's Lease.
    pub async fn has_operator(&self) -> Result<Operator> {
        self.operator(self.now().await).await
    }

    async fn operator(&self, now: Ms) -> Result<Operator> {
        match self.api::<Lease>().get_opt(LEASE).await {
            Ok(lease) => Ok(Operator::of(lease.as_ref(), now)),
            Err(kube::Error::Api(status)) if status.is_forbidden() => Ok(Operator::Unknown),
            Err(error) => Err(error).context("reading the operator's lease"),
        }
    }

    /// Lists the Nodes, or returns `None` if the user may not read them.
    async fn machines(&self) -> Result<Option<Vec<Node>>> {
        match Api::<Node>::all(self.client.clone()).list(&ListParams::default()).await {
            Ok(list) => Ok(Some(list.items)),
            Err(kube::Error::Api(status)) if status.is_forbidden() => Ok(None),
            Err(error) => Err(error).context("listing machines"),
        }
    }
}

/// Formats a "not found" message that lists the known names.
pub fn unknown(what: &str, name: &str, namespace: &str, known: &[String]) -> String {
    match known {
        [] => format!(
            "no {what} {name} in namespace {namespace}, which has none; choose another with --namespace"
        ),
        known => format!("no {what} {name} in namespace {namespace}; there are {}", known.join(", ")),
    }
}

/// Parses an untyped object as a `SarsenCluster`.
fn read(object: DynamicObject) -> Result<SarsenCluster> {
    let name = object.name_any();
    let cluster = serde_json::from_value(serde_json::to_value(object)?);
    cluster.with_context(|| format!("the SarsenCluster {name} cannot be read; {OTHER_VERSION}"))
}
