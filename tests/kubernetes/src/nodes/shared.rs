//! State shared by the controllers, the kubelets and fault injection.

use super::events::{Key, Written};
use super::host::Host;
use super::network::Network;
use super::parameters::Parameters;
use super::world::World;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use tests::log::Log;
use tokio::sync::watch;

/// The state of a test cluster.
pub struct Shared {
    /// Cache of the API server's objects.
    pub world: World,
    /// Locked while processes are checked, but never across a request.
    pub machines: Mutex<Machines>,
    pub parameters: Parameters,
    /// Host and port of the API server, as pods reach it.
    pub api: (String, u16),
    /// Directory that contains all of the cluster's files.
    pub dir: PathBuf,
    /// The pod events recorded so far, for deduplication.
    pub told: Mutex<BTreeMap<Key, Written>>,
    /// Logs of all containers that were started, to be checked for panics.
    pub logs: Mutex<Vec<Log>>,
}

/// The hosts and their pod network.
pub struct Machines {
    /// Ordered by zone.
    pub hosts: Vec<Host>,
    pub network: Network,
}

impl Shared {
    /// Returns the path of the hosts file that all containers share.
    pub fn hosts_file(&self) -> PathBuf {
        self.dir.join("hosts.txt")
    }

    /// Returns the directory of the network volumes.
    pub fn network_disk(&self) -> PathBuf {
        self.dir.join("network")
    }

    /// Waits for a change in the cache, but at most one tick, because processes and timers must be polled.
    pub async fn wait(&self, news: &mut watch::Receiver<()>) {
        // After a timeout or a closed channel, the caller simply runs another pass.
        let _ = tokio::time::timeout(self.parameters.tick, news.changed()).await;
    }
}
