//! The size and timeouts of a test cluster.

use super::network::Families;
use crate::control::Timeouts;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Machines, images and controller timeouts. The default is a small cluster with short timeouts. The value in
/// parentheses after each timeout is the one that a real cluster uses.
#[derive(Clone, Debug)]
pub struct Parameters {
    /// Name and machine count of each zone.
    pub zones: Vec<(String, usize)>,
    /// CPU capacity of each machine.
    pub cpu: String,
    /// Memory capacity of each machine.
    pub memory: String,
    /// The binary for each image name. Pulling any other image fails.
    pub images: BTreeMap<String, PathBuf>,
    /// The IP families of the pod network.
    pub families: Families,
    /// The user and volume group ID of a pod that sets none, as OpenShift assigns it.
    pub assigned_user: Option<i64>,
    /// Maximum interval between passes of a loop, and therefore between checks of the processes.
    pub tick: Duration,
    /// Interval between node lease renewals (10 s).
    pub lease_interval: Duration,
    /// Time without a lease renewal after which a node's status becomes unknown (50 s). It must outlast the pauses of
    /// a busy test machine, or the control plane evicts the pods of healthy nodes.
    pub node_grace: Duration,
    /// Default time for which a pod tolerates a node that is not ready (300 s).
    pub toleration: Duration,
    /// Time for which a node must be missing before its pods are garbage collected (40 s).
    pub quarantine: Duration,
    /// Delay before an unused volume is forcibly detached from an unresponsive node (6 min).
    pub detach_wait: Duration,
    /// Time for which the scheduler waits for a volume on the selected node (10 min).
    pub bind_timeout: Duration,
    /// Time for which a node reports memory pressure after an eviction (5 min).
    pub pressure: Duration,
    /// Maximum grace period of pods during a node shutdown (30 s, as cloud providers configure it).
    pub shutdown_grace: Duration,
    /// Time for which DNS keeps giving a cached answer, or a cached miss (30 s).
    pub dns_ttl: Duration,
    /// Delay before a container's second restart, doubled for each further restart (10 s).
    pub backoff: Duration,
    /// Maximum delay before a container restart (5 min).
    pub backoff_max: Duration,
    /// Run time after which a container's restart backoff is reset (10 min).
    pub backoff_reset: Duration,
}

impl Default for Parameters {
    fn default() -> Parameters {
        Parameters {
            zones: ["a", "b", "c"].map(|zone| (zone.to_string(), 2)).to_vec(),
            cpu: "4".into(),
            memory: "8Gi".into(),
            images: BTreeMap::new(),
            families: Families::Ipv4,
            assigned_user: None,
            tick: Duration::from_millis(100),
            lease_interval: Duration::from_secs(1),
            node_grace: Duration::from_secs(15),
            toleration: Duration::from_secs(3),
            quarantine: Duration::from_secs(2),
            detach_wait: Duration::from_secs(5),
            bind_timeout: Duration::from_secs(10),
            pressure: Duration::from_secs(3),
            shutdown_grace: Duration::from_secs(30),
            dns_ttl: Duration::ZERO,
            backoff: Duration::from_millis(500),
            backoff_max: Duration::from_secs(5),
            backoff_reset: Duration::from_secs(60),
        }
    }
}

impl Parameters {
    /// Returns the timeouts that the real control plane enforces.
    pub(super) fn timeouts(&self) -> Timeouts {
        Timeouts { node: self.node_grace, toleration: self.toleration, volume: self.bind_timeout }
    }
}
