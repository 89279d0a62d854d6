//! The pod network, inside the test's Linux namespaces.
//!
//! ```text
//!   pod 10.244.<host>.<n>  eth0 ─── v<host>-<n> ─ br0 10.244.0.1   the test, the operator, kubelets
//! ```
//!
//! With IPv6, a pod has the address `fd00:10:244::<host>:<n>` as well or instead.
//!
//! Unplugging a host takes down the bridge side of its pods' veth pairs. Addresses are assigned round-robin per host,
//! so a client that still uses a dead pod's address reaches nothing rather than another pod.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::Ipv4Addr;
use tests::namespaces::{attempt, prepare, run};

/// The bridge address, at which pods reach the test process and its servers.
pub const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 244, 0, 1);
/// Highest last octet of a pod address, just below the broadcast address.
const LAST_MAX: u8 = 254;

/// The IP families in which pods get an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Families {
    Ipv4,
    Ipv6,
    /// Both, with IPv4 as the primary family.
    Dual,
}

/// Returns `host:port`, with an IPv6 address in brackets.
pub fn authority(host: &str, port: impl Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// The bridge and the pod addresses allocated on it.
#[derive(Debug)]
pub struct Network {
    families: Families,
    last: BTreeMap<usize, u8>,
    used: BTreeSet<(usize, u8)>,
}

/// The network namespace and IP address that a pod's containers share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sandbox {
    /// Name of the network namespace.
    pub namespace: String,
    /// The primary address.
    pub ip: String,
    /// All addresses, beginning with the primary one.
    pub ips: Vec<String>,
    host: usize,
    number: u8,
}

impl Network {
    /// Creates the bridge. Panics outside the test's own Linux namespaces.
    pub fn new(families: Families) -> Network {
        prepare();
        run("ip link add br0 type bridge");
        run(&format!("ip addr add {GATEWAY}/16 dev br0"));
        if families != Families::Ipv4 {
            run("ip addr add fd00:10:244::1/64 dev br0 nodad");
        }
        run("ip link set br0 up");
        Network { families, last: BTreeMap::new(), used: BTreeSet::new() }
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
        let (ipv4, ipv6) = (format!("10.244.{host}.{number}"), format!("fd00:10:244::{host}:{number}"));
        let ips = match self.families {
            Families::Ipv4 => vec![ipv4],
            Families::Ipv6 => vec![ipv6],
            Families::Dual => vec![ipv4, ipv6],
        };
        let sandbox =
            Sandbox { namespace: format!("pod{host}-{number}"), ip: ips[0].clone(), ips, host, number };
        let Sandbox { namespace, ips, .. } = &sandbox;
        let link = sandbox.link();
        let state = if is_plugged { "up" } else { "down" };
        attempt(&format!("ip netns add {namespace}"))?;
        self.used.insert((host, number));
        attempt(&format!("ip link add {link} type veth peer name eth0 netns {namespace}"))?;
        attempt(&format!("ip link set {link} master br0 {state}"))?;
        for ip in ips {
            let rest = if ip.contains(':') { "64 dev eth0 nodad" } else { "16 dev eth0" };
            attempt(&format!("ip -n {namespace} addr add {ip}/{rest}"))?;
        }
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
