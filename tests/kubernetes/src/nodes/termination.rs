//! Reasons for a kubelet to terminate or reject a pod. The pod object remains in phase `Failed` until it is deleted.

use k8s_openapi::api::core::v1::{Container, Pod};
use operator::plan::thousandths;
use std::time::Duration;

/// Part of the eviction message, for the threshold `--eviction-hard=memory.available<100Mi`.
const THRESHOLD: &str = "Threshold quantity: 100Mi, available: 68412Ki. ";
/// Memory use above its request that an eviction message reports for each container.
const EXCESS_KIBIBYTES: u128 = 262_144;
/// Grace period of an evicted pod.
const GRACE_OF_EVICTION: Duration = Duration::from_secs(1);

/// A termination or rejection by the kubelet, with the messages of Kubernetes 1.36.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Termination {
    /// The pod's `status.reason`.
    pub reason: &'static str,
    /// The pod's `status.message`.
    pub message: String,
    /// Maximum grace period. The pod's own grace period applies if it is shorter.
    pub grace: Duration,
    /// Whether the pod was rejected at admission and never ran.
    pub is_refusal: bool,
}

impl Termination {
    /// Returns an eviction for memory pressure.
    pub fn evicted(pod: &Pod) -> Termination {
        let containers = pod.spec.iter().flat_map(|spec| &spec.containers).map(excess);
        let message =
            format!("The node was low on resource: memory. {THRESHOLD}{}", containers.collect::<String>());
        Termination { reason: "Evicted", message, grace: GRACE_OF_EVICTION, is_refusal: false }
    }

    /// Returns a termination for a node shutdown.
    pub fn shut_down(grace: Duration) -> Termination {
        let message = "Pod was terminated in response to imminent node shutdown.".into();
        Termination { reason: "Terminated", message, grace, is_refusal: false }
    }

    /// Returns the rejection of a pod that arrives during a node shutdown.
    pub fn refused_by_shutdown() -> Termination {
        Termination::refused("NodeShutdown", "Pod was rejected as the node is shutting down.")
    }

    /// Returns the rejection of a `BestEffort` pod that arrives during memory pressure.
    pub fn refused_by_pressure() -> Termination {
        Termination::refused("Evicted", "The node had condition: [MemoryPressure]. ")
    }

    fn refused(reason: &'static str, why: &str) -> Termination {
        let message = format!("Pod was rejected: {why}");
        Termination { reason, message, grace: Duration::ZERO, is_refusal: true }
    }

    /// Returns the message of the event to record, or `None` if the kubelet records no event.
    pub fn note(&self) -> Option<&str> {
        match self.reason {
            "Terminated" => None,
            _ => Some(self.message.trim_start_matches("Pod was rejected: ")),
        }
    }
}

fn excess(container: &Container) -> String {
    let request =
        container.resources.as_ref().and_then(|resources| resources.requests.as_ref()?.get("memory"));
    let kibibytes = request.and_then(thousandths).unwrap_or(0) / 1000 / 1024;
    format!(
        "Container {} was using {}Ki, request is {}, has larger consumption of memory. ",
        container.name,
        kibibytes + EXCESS_KIBIBYTES,
        request.map_or("0", |request| &request.0)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn an_eviction_says_what_each_container_used() {
        let pod = from_value(json!({"spec": {"containers": [
            {"name": "db", "resources": {"requests": {"memory": "1Gi"}}}, {"name": "side"}]}}));
        assert_eq!(
            Termination::evicted(&pod.expect("a pod")).message,
            "The node was low on resource: memory. Threshold quantity: 100Mi, available: 68412Ki. \
             Container db was using 1310720Ki, request is 1Gi, has larger consumption of memory. \
             Container side was using 262144Ki, request is 0, has larger consumption of memory. "
        );
    }
}
