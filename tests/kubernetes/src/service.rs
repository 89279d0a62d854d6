//! A stand-in for `kube-proxy`: a TCP proxy that balances connections over the ready pods of a Service.

use super::nodes::shared::Shared;
use super::nodes::world::is_condition_true;
use super::nodes::{Kubernetes, authority};
use kube::ResourceExt;
use parking_lot::Mutex;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

/// Timeout for connecting to a pod.
const CONNECT: Duration = Duration::from_secs(2);

/// A proxy with one address for a set of pods. Stops on drop.
pub struct Service {
    address: SocketAddr,
    ends: Arc<AtomicBool>,
}

impl Service {
    /// Starts a proxy to `port` of the ready pods in `namespace` that have `label`.
    pub fn start(kubernetes: &Kubernetes, namespace: &str, label: (&str, &str), port: u16) -> Service {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a port");
        let address = listener.local_addr().expect("a listener has an address");
        let (ready, ends) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicBool::new(false)));
        let label = (label.0.to_owned(), label.1.to_owned());
        kubernetes.spawn(follow(kubernetes.shared(), namespace.into(), label, ready.clone(), ends.clone()));
        let is_over = ends.clone();
        thread::spawn(move || {
            let turn = AtomicUsize::new(0);
            for client in listener.incoming().flatten() {
                if is_over.load(Ordering::Relaxed) {
                    return;
                }
                let pods: Vec<String> = ready.lock().clone();
                // Drop the connection if no pod is ready. A real Service refuses it.
                let Some(ip) = pods.get(turn.fetch_add(1, Ordering::Relaxed) % pods.len().max(1)) else {
                    continue;
                };
                let pod = authority(ip, port);
                thread::spawn(move || connect(&client, &pod));
            }
        });
        Service { address, ends }
    }

    /// Returns the proxy's `host:port`.
    pub fn address(&self) -> String {
        self.address.to_string()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
        // Wakes the accepting thread.
        let _ = TcpStream::connect(self.address);
    }
}

async fn follow(
    shared: Arc<Shared>,
    namespace: String,
    label: (String, String),
    ready: Arc<Mutex<Vec<String>>>,
    ends: Arc<AtomicBool>,
) {
    let mut news = shared.world.news();
    while !ends.load(Ordering::Relaxed) {
        let pods = shared.world.snapshot().pods;
        let here = pods.iter().filter(|pod| pod.metadata.namespace.as_ref() == Some(&namespace));
        let ours = here.filter(|pod| pod.labels().get(&label.0) == Some(&label.1));
        let living =
            ours.filter(|pod| pod.metadata.deletion_timestamp.is_none() && is_condition_true(pod, "Ready"));
        *ready.lock() = living.filter_map(|pod| pod.status.as_ref()?.pod_ip.clone()).collect();
        shared.wait(&mut news).await;
    }
}

fn connect(client: &TcpStream, pod: &str) -> Option<()> {
    let to = TcpStream::connect_timeout(&pod.parse().ok()?, CONNECT).ok()?;
    let (from, back) = (client.try_clone().ok()?, to.try_clone().ok()?);
    thread::scope(|scope| {
        scope.spawn(|| pipe(&from, &to));
        pipe(&back, client);
    });
    Some(())
}

fn pipe(mut from: &TcpStream, mut to: &TcpStream) {
    let _ = io::copy(&mut from, &mut to);
    let _ = to.shutdown(Shutdown::Write);
}
