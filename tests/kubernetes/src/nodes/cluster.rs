//! Starts and stops a test cluster: API server, controllers and simulated machines.

use super::controllers::Controller;
use super::host::{Host, Kubelet};
use super::kubelet::Agent;
use super::network::{GATEWAY, Network};
use super::parameters::Parameters;
use super::shared::{Machines, Shared};
use super::volumes::{LOCAL, NETWORK};
use super::world::World;
use crate::control::ControlPlane;
use anyhow::Result;
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::PostParams;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use tests::log::Log;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// Storage class of host-local directories that are deleted with their claims.
pub const CLASS_LOCAL: &str = "local";
/// Storage class of host-local directories that are retained when their claims are deleted.
pub const CLASS_LOCAL_RETAIN: &str = "local-retain";
/// Storage class without a provisioner. See [`Kubernetes::static_volume`].
pub const CLASS_STATIC: &str = "static";
/// Storage class of expandable volumes that any host can attach.
pub const CLASS_NETWORK: &str = "network";

/// A Kubernetes cluster in the test's own Linux namespaces ([`tests::namespaces::inside`]). Dropping it stops the
/// cluster and all its processes.
pub struct Kubernetes {
    pub control: ControlPlane,
    pub(super) shared: Arc<Shared>,
    client: kube::Client,
    handle: Handle,
    /// Dropped to stop the thread that runs the controllers and kubelets.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Kubernetes {
    /// Starts the cluster with its files under `dir`, and returns when all nodes are ready.
    pub fn start(dir: &Path, parameters: Parameters) -> Kubernetes {
        let network = Network::new(parameters.families);
        let control = ControlPlane::start(&dir.join("control"), GATEWAY, parameters.timeouts());
        let hosts = hosts(dir, &parameters);
        for host in &hosts {
            fs::create_dir_all(host.disk()).expect("a host's disk can be made");
        }
        fs::create_dir_all(dir.join("network")).expect("the network's disk can be made");
        super::dns::write(&dir.join("hosts.txt"), "127.0.0.1 localhost\n")
            .expect("the hosts file can be made");

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let handle = runtime.handle().clone();
        let entered = handle.enter();
        let client = control.client("nodes-test");
        let (world, watches) = World::new(&control.client("nodes-world"));
        drop(entered);
        let names: Vec<String> = hosts.iter().map(|host| host.name.clone()).collect();
        let machines = Mutex::new(Machines { hosts, network });
        let told = Mutex::new(BTreeMap::new());
        let api = (GATEWAY.to_string(), control.port());
        let shared = Arc::new(Shared {
            world,
            machines,
            parameters,
            api,
            dir: dir.into(),
            told,
            logs: Mutex::default(),
        });

        let (stop, stopped) = oneshot::channel::<()>();
        let (ready, is_ready) = std::sync::mpsc::channel();
        let loops = Loops { names, shared: shared.clone() };
        let clients: Vec<kube::Client> = {
            let _entered = handle.enter();
            let agents = loops.names.iter().map(|name| format!("kubelet/{name}"));
            let controllers = CONTROLLERS.map(String::from);
            controllers.into_iter().chain(agents).map(|agent| control.client(&agent)).collect()
        };
        let own = client.clone();
        let thread = std::thread::Builder::new().name("nodes".into()).spawn(move || {
            runtime.block_on(async move {
                prepare(&own).await.expect("an empty API server takes what every cluster has");
                for watch in watches {
                    tokio::spawn(watch);
                }
                loops.shared.world.wait_for_lists().await;
                loops.spawn(clients);
                // The receiver is gone when the test has ended.
                let _ = ready.send(());
                let _ = stopped.await;
            });
            // Abort all loops before the container processes are killed.
            drop(runtime);
        });
        let thread = Some(thread.expect("a thread can be started"));
        is_ready.recv().expect("the loops begin; see above");
        let kubernetes = Kubernetes { control, shared, client, handle, stop: Some(stop), thread };
        kubernetes.await_nodes();
        kubernetes
    }

    fn await_nodes(&self) {
        tests::until::until("all nodes to be ready", tests::process::BOUND, || {
            let world = self.shared.world.snapshot();
            let ready = world.nodes.iter().filter(|node| super::world::readiness(node) == "True").count();
            let all = self.shared.machines.lock().hosts.len();
            if ready == all { Ok(()) } else { Err(format!("{ready} of {all}")) }
        });
    }

    /// Returns an API client for use with [`Kubernetes::wait`].
    pub fn client(&self) -> kube::Client {
        self.client.clone()
    }

    /// Blocks on a future, typically a request made with [`Kubernetes::client`].
    pub fn wait<T>(&self, future: impl Future<Output = T>) -> T {
        // The client's background task runs on the cluster's thread, so this thread may block.
        self.handle.block_on(future)
    }

    /// Runs a task alongside the controllers, until it finishes or the cluster stops.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        self.handle.spawn(future);
    }

    /// Makes the API server reachable from pods as `https://kubernetes.default.svc`. The fixed port is free, because the
    /// test has its own network namespace.
    pub fn serve_api_in_cluster(&self) {
        let listener = self.wait(TcpListener::bind((GATEWAY, 443))).expect("the port is free");
        let port = self.control.port();
        self.spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let mut server = TcpStream::connect((GATEWAY, port)).await?;
                    tokio::io::copy_bidirectional(&mut client, &mut server).await
                });
            }
        });
    }

    /// Like [`Kubernetes::wait`], but panics if the request fails.
    pub fn must<T>(&self, future: impl Future<Output = kube::Result<T>>) -> T {
        self.wait(future).unwrap_or_else(|error| panic!("the API server: {error}"))
    }

    /// Returns the state shared by the controllers and kubelets.
    pub fn shared(&self) -> Arc<Shared> {
        self.shared.clone()
    }

    /// Returns the directory that contains all of the cluster's files.
    pub fn dir(&self) -> &Path {
        &self.shared.dir
    }
}

impl Drop for Kubernetes {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            eprintln!("the loops of nodes have panicked; see above");
        }
        let mut machines = self.shared.machines.lock();
        let Machines { hosts, network } = &mut *machines;
        for host in hosts {
            host.power_off(network, Timestamp::now());
        }
        self.shared.logs.lock().iter().for_each(Log::assert_no_panic);
    }
}

/// The user agents of the controllers, in the order in which they are started.
const CONTROLLERS: [&str; 3] = ["collector", "volume-controller", "coredns"];

struct Loops {
    names: Vec<String>,
    shared: Arc<Shared>,
}

impl Loops {
    fn spawn(self, clients: Vec<kube::Client>) {
        let mut clients = clients.into_iter();
        let mut controller =
            || Controller { shared: self.shared.clone(), client: clients.next().expect("a client each") };
        tokio::spawn(controller().collect());
        tokio::spawn(controller().volumes());
        tokio::spawn(controller().names());
        for (index, (name, client)) in self.names.into_iter().zip(clients).enumerate() {
            let agent = Agent { shared: self.shared.clone(), index, name, client };
            tokio::spawn(agent.clone().heartbeat());
            tokio::spawn(agent.run());
        }
    }
}

fn hosts(dir: &Path, parameters: &Parameters) -> Vec<Host> {
    let mut hosts = vec![];
    for (zone, count) in &parameters.zones {
        for number in 1..=*count {
            let name = format!("{zone}{number}");
            hosts.push(Host {
                dir: dir.join("hosts").join(&name),
                machine_id: format!("{name}-machine-1"),
                name,
                zone: zone.clone(),
                number: hosts.len() + 1,
                kubelet: Kubelet::Working,
                is_plugged: true,
                boot: 1,
                shutdown: None,
                pressure_until: None,
                records: BTreeMap::new(),
            });
        }
    }
    hosts
}

/// Creates the storage classes.
async fn prepare(client: &kube::Client) -> Result<()> {
    let classes: Api<StorageClass> = Api::all(client.clone());
    let class = |name: &str, provisioner: &str, policy: &str, more: Value| {
        let mut class = json!({"metadata": {"name": name}, "provisioner": provisioner, "reclaimPolicy": policy,
            "volumeBindingMode": "WaitForFirstConsumer"});
        for (key, value) in more.as_object().into_iter().flatten() {
            class[key] = value.clone();
        }
        class
    };
    for class in [
        class(CLASS_LOCAL, LOCAL, "Delete", json!({})),
        class(CLASS_LOCAL_RETAIN, LOCAL, "Retain", json!({})),
        class(CLASS_STATIC, "kubernetes.io/no-provisioner", "Retain", json!({})),
        class(CLASS_NETWORK, NETWORK, "Delete", json!({"allowVolumeExpansion": true})),
    ] {
        classes.create(&PostParams::default(), &serde_json::from_value(class)?).await?;
    }
    Ok(())
}
