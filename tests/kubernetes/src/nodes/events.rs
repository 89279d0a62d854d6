//! Records pod events. As in Kubernetes, a repeated event increments the count of the existing object.

use super::shared::Shared;
use super::status::second;
use super::world::node_of;
use k8s_openapi::api::core::v1::{Event, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client, Resource, ResourceExt};
use serde_json::{from_value, json};

/// The deduplication key of an event: pod uid, reason and message.
pub type Key = (String, String, String);

/// The object name and occurrence count of a recorded event.
#[derive(Clone, Debug)]
pub struct Written {
    name: String,
    count: u32,
}

impl Shared {
    /// Records a warning event for a pod, or increments its count if it was recorded before.
    pub async fn warn(&self, client: &Client, component: &str, pod: &Pod, reason: &str, note: &str) {
        let key = (pod.uid().unwrap_or_default(), reason.to_string(), note.to_string());
        let now = Timestamp::now();
        let written = {
            let mut told = self.told.lock();
            let name = format!("{}.{:x}", pod.name_any(), now.as_nanosecond());
            let written = told.entry(key).or_insert(Written { name, count: 0 });
            written.count += 1;
            written.clone()
        };
        let result = write(client, component, pod, reason, note, &written, &second(now)).await;
        if let Err(error) = result {
            eprintln!("{component}: an event was not written: {error}");
        }
    }
}

async fn write(
    client: &Client,
    component: &str,
    pod: &Pod,
    reason: &str,
    note: &str,
    Written { name, count }: &Written,
    now: &str,
) -> kube::Result<()> {
    let namespace = pod.namespace().unwrap_or_default();
    let api: Api<Event> = Api::namespaced(client.clone(), &namespace);
    if *count > 1 {
        let patch = json!({"count": count, "lastTimestamp": now});
        match api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await {
            // The first write failed, or the event was deleted. Create it below.
            Err(kube::Error::Api(status)) if status.is_not_found() => {}
            other => return other.map(drop),
        }
    }
    let host = node_of(pod).filter(|_| component == "kubelet");
    let event = json!({
        "metadata": {"name": name, "namespace": namespace}, "involvedObject": pod.object_ref(&()),
        "type": "Warning", "reason": reason, "message": note.chars().take(1024).collect::<String>(),
        "count": count, "firstTimestamp": now, "lastTimestamp": now,
        "source": {"component": component, "host": host}, "reportingComponent": component, "reportingInstance": host.unwrap_or_default(),
    });
    let event: Event = from_value(event).map_err(kube::Error::SerdeError)?;
    api.create(&PostParams::default(), &event).await.map(drop)
}
