//! The pod garbage collector, which removes pods that no kubelet will ever terminate.
//!
//! It is simulated because the real one runs every 20 s and waits 40 s for a missing node, and neither is configurable.

use super::world::{OUT_OF_SERVICE, Snapshot, has_taint, node_of, readiness};
use k8s_openapi::api::core::v1::Pod;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Tracks when each node that pods are still bound to was first found missing.
#[derive(Debug, Default)]
pub struct Collector(BTreeMap<String, Instant>);

impl Collector {
    /// Returns the pods to remove now.
    pub fn step(&mut self, now: Instant, world: &Snapshot, quarantine: Duration) -> Vec<Pod> {
        let named: BTreeSet<&str> = world.pods.iter().filter_map(|pod| node_of(pod)).collect();
        self.0.retain(|name, _| named.contains(name.as_str()) && world.node(name).is_none());
        let mut is_lost = |pod: &Pod| match node_of(pod).map(|name| (name, world.node(name))) {
            None => false,
            Some((name, None)) => now - *self.0.entry(name.into()).or_insert(now) >= quarantine,
            Some((_, Some(node))) => {
                let is_ending = pod.metadata.deletion_timestamp.is_some();
                is_ending && has_taint(node, OUT_OF_SERVICE) && readiness(node) != "True"
            }
        };
        world.pods.iter().filter(|pod| is_lost(pod)).map(|pod| Pod::clone(pod)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};
    use std::sync::Arc;

    #[test]
    fn a_pod_is_removed_when_its_node_is_gone_for_a_while_or_off_for_good() {
        let pod: Pod =
            from_value(json!({"metadata": {"name": "p"}, "spec": {"containers": [], "nodeName": "n"}}))
                .expect("a pod");
        let node = |taints: Value, ready: &str| {
            let node = json!({"metadata": {"name": "n"}, "spec": {"taints": taints}, "status": {"conditions": [{"type": "Ready", "status": ready}]}});
            vec![Arc::new(from_value(node).expect("a node"))]
        };
        let (start, grace) = (Instant::now(), Duration::from_secs(2));
        let mut collector = Collector::default();
        let mut world = Snapshot { pods: vec![Arc::new(pod.clone())], ..Snapshot::default() };
        assert!(collector.step(start, &world, grace).is_empty());
        assert_eq!(collector.step(start + grace, &world, grace).len(), 1);

        let off = json!([{"key": OUT_OF_SERVICE, "effect": "NoExecute"}]);
        world.nodes = node(off.clone(), "Unknown");
        assert!(collector.step(start, &world, grace).is_empty(), "it was not evicted yet");
        let mut ending = pod;
        ending.metadata.deletion_timestamp = from_value(json!("2026-01-01T00:00:00Z")).expect("a time");
        world.pods = vec![Arc::new(ending)];
        assert_eq!(collector.step(start, &world, grace).len(), 1);
        world.nodes = node(off, "True");
        assert!(collector.step(start, &world, grace).is_empty(), "its kubelet ends it");
        world.nodes = node(json!([]), "Unknown");
        assert!(collector.step(start, &world, grace).is_empty());
    }
}
