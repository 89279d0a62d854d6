//! The pod network, inside the test's Linux namespaces.
//!
//! ```text
//!   pod 10.244.<host>.<n>  eth0 ─── v<host>-<n> ─ br0 10.244.0.1   the test, the operator, kubelets
//! ```
//!
//! Unplugging a host takes down the bridge side of its pods' veth pairs. Addresses are assigned round-robin per host,
//! so a client that still uses a dead pod's address reaches nothing rather than another pod.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use tests::namespaces::{attempt, prepare, run};

/// The bridge address, at which pods reach the test process and its servers.
pub const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 244, 0, 1);
/// Highest last octet of a pod address, just below the broadcast address.
const LAST_MAX: u8 = 254;

/// The bridge and the pod addresses allocated on it.
#[derive(Debug)]
pub struct Network {
    last: BTreeMap<usize, u8>,
    used: BTreeSet<(usize, u8)>,
}

/// The network namespace and IP address that a pod's containers share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sandbox {
    /// Name of the network namespace.
    pub namespace: String,
    pub ip: String,
    host: usize,
    number: u8,
}

impl Network {
    /// Creates the bridge. Panics outside the test's own Linux namespaces.
    pub fn new() -> Network {
        prepare();
        run("ip link add br0 type bridge");
        run(&format!("ip addr add {GATEWAY}/16 dev br0"));
        run("ip link set br0 up");
        Network { last: BTreeMap::new(), used: BTreeSet::new() }
    }

    /// Allocates an address and creates a network namespace for a new pod on a host.
    pub fn attach(&mut self, host: usize, is_plugged: bool) -> Result<Sandbox, String> {
        let mut number = self.last.get(&host).copied().unwrap_or(1);
        loop {
            number = if number == LAST_MAX { 2 } else { number + 1 };
            if !self.used.contains(&(host, number)) {
                break;
            }
            if self.used.len() >= usize::from(LAST_MAX) {
                return Err(format!("no address is left for a pod on host {host}"));
            }
        }
        self.last.insert(host, number);
        let sandbox = Sandbox {
            namespace: format!("pod{host}-{number}"),
            ip: format!("10.244.{host}.{number}"),
            host,
            number,
        };
        let Sandbox { namespace, ip, .. } = &sandbox;
        let link = sandbox.link();
        let state = if is_plugged { "up" } else { "down" };
        attempt(&format!("ip netns add {namespace}"))?;
        self.used.insert((host, number));
        attempt(&format!("ip link add {link} type veth peer name eth0 netns {namespace}"))?;
        attempt(&format!("ip link set {link} master br0 {state}"))?;
        attempt(&format!("ip -n {namespace} addr add {ip}/16 dev eth0"))?;
        attempt(&format!("ip -n {namespace} link set lo up"))?;
        attempt(&format!("ip -n {namespace} link set eth0 up"))?;
        Ok(sandbox)
    }

    /// Removes a pod's link and network namespace, and frees its address.
    pub fn detach(&mut self, sandbox: &Sandbox) -> Result<(), String> {
        self.used.remove(&(sandbox.host, sandbox.number));
        // Delete the link first: the namespace lives until its last process exits, and would keep responding.
        let link = attempt(&format!("ip link del {}", sandbox.link()));
        attempt(&format!("ip netns del {}", sandbox.namespace))?;
        link
    }
}

impl Default for Network {
    fn default() -> Network {
        Network::new()
    }
}

impl Sandbox {
    fn link(&self) -> String {
        format!("v{}-{}", self.host, self.number)
    }

    /// Limits the pod's inbound bandwidth to `kilobits` per second.
    pub fn slow(&self, kilobits: u32) -> Result<(), String> {
        attempt(&format!(
            "tc qdisc replace dev {} root tbf rate {kilobits}kbit burst 16kb latency 2s",
            self.link()
        ))
    }

    /// Brings the pod's link up or down.
    pub fn plug(&self, is_plugged: bool) -> Result<(), String> {
        attempt(&format!("ip link set {} {}", self.link(), if is_plugged { "up" } else { "down" }))
    }
}
