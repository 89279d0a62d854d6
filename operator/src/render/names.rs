//! Object names and addresses. They are derived from the cluster and instance names, so they need not be stored.
//! The client Service and the PodDisruptionBudget have the cluster's own name.

use super::CLUSTER_PORT;
use std::net::IpAddr;

pub use crate::api::names::{claim, instance, secret, serial_of};

/// Returns the name of the pod that checks a new template for an instance.
pub fn check(instance: &str) -> String {
    format!("{instance}-check")
}

/// Returns the name of the headless Service, which resolves to all pods, including unready pods.
pub fn headless(cluster: &str) -> String {
    format!("{cluster}-nodes")
}

/// Returns the DNS name of the client Service. Every node's certificate contains this name.
pub fn host(cluster: &str, namespace: &str) -> String {
    format!("{cluster}.{namespace}.svc")
}

/// Key of the join token in its Secret.
pub const SECRET_KEY: &str = "token";

/// Returns the name of the ConfigMap whose contents have the given hash.
pub fn config(cluster: &str, hash: &str) -> String {
    format!("{cluster}-config-{hash}")
}

/// Returns the `--join` address, which resolves to all nodes.
pub fn join(cluster: &str, namespace: &str) -> String {
    format!("{}.{namespace}.svc:{CLUSTER_PORT}", headless(cluster))
}

/// Returns an instance's `--cluster-advertise` address, which the database reports as the node's address.
pub fn address(cluster: &str, namespace: &str, instance: &str) -> String {
    format!("{instance}.{}", join(cluster, namespace))
}

/// Returns the instance name in a node's address, which is the first DNS label. Returns `None` for an IP address.
pub fn instance_of_address(address: &str) -> Option<&str> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let is_number = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    host.split('.').next().filter(|label| !label.is_empty() && !is_number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instance_is_found_from_its_address_and_its_serial_from_its_name() {
        let name = instance("metrics", "eu-1a", 12);
        assert_eq!(name, "metrics-eu-1a-12");
        assert_eq!(serial_of(&name), Some(12));
        let address = address("metrics", "monitoring", &name);
        assert_eq!(address, "metrics-eu-1a-12.metrics-nodes.monitoring.svc:7421");
        assert_eq!(instance_of_address(&address), Some("metrics-eu-1a-12"));

        for other in ["metrics", "metrics-a", "metrics-a-", "metrics-a-+1", "metrics-a-01"] {
            assert_eq!(serial_of(other), None, "{other}");
        }
        for other in ["10.0.0.1:7421", "[fd00::1]:7421", ":7421", ""] {
            assert_eq!(instance_of_address(other), None, "{other}");
        }
    }

    #[test]
    fn the_longest_names_are_valid() {
        // The longest names that the CRD accepts. A pod's name is its host name, so it must be a valid DNS label.
        let (cluster, group) = ("c".repeat(40), "g".repeat(15));
        assert!(instance(&cluster, &group, 999_999).len() <= 63);
        assert!(headless(&cluster).len() <= 63 && cluster.len() <= 63);
    }
}
