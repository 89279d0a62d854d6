//! Detects volume mount failures, which Kubernetes reports only in Events.

use super::convert;
use crate::plan::{Claim, Ms, Pod, Trouble, TroubleKind};
use k8s_openapi::api::core::v1::Event;
use kube::api::ListParams;
use kube::{Api, Client};
use std::collections::BTreeMap;

/// Minimum pod age before checking for mount failures, in milliseconds. A younger pod is probably still starting.
const AGE_MIN: Ms = 15_000;
/// Maximum age of a relevant Event, in milliseconds. The kubelet retries and reports a failure at least this often.
const FRESH: Ms = 180_000;

/// Sets `trouble` from `FailedMount` Events for scheduled pods that are stuck for no known reason. Does nothing if the
/// operator may not read Events.
pub async fn detect(
    client: &Client,
    namespace: &str,
    now: Ms,
    pods: &mut BTreeMap<String, Pod>,
    claims: &BTreeMap<String, Claim>,
) {
    let waits = |pod: &Pod| {
        let is_placed = pod.machine.is_some() && pod.ip.is_none() && !pod.containers_ready;
        is_placed && pod.trouble.is_none() && pod.ended.is_none() && !pod.deleting
    };
    let asked = pods.iter_mut().filter(|(_, pod)| waits(pod) && now - pod.created > AGE_MIN);
    let ask = asked.map(|(name, pod)| async move {
        let events = Api::<Event>::namespaced(client.clone(), namespace);
        let about = format!("involvedObject.uid={},reason=FailedMount", pod.uid);
        let Ok(found) = events.list(&ListParams::default().fields(&about)).await else { return };
        let volume = claims.get(name).and_then(|claim| claim.volume.as_deref());
        let last =
            found.items.iter().filter_map(|event| Some((last_seen(event)?, event.message.as_deref()?)));
        let last = last.filter(|(at, _)| now - at < FRESH);
        // Skip the kubelet's generic timeout message, which does not give the cause.
        let reasons = last.filter(|(_, message)| !message.starts_with("Unable to attach or mount volumes"));
        pod.trouble = reasons.max_by_key(|(at, _)| *at).map(|(_, message)| read(message, volume));
    });
    futures_util::future::join_all(ask).await;
}

fn last_seen(event: &Event) -> Option<Ms> {
    let series = event.series.as_ref().and_then(|series| series.last_observed_time.as_ref());
    let times = [
        series.map(|time| time.0.as_millisecond()),
        event.last_timestamp.as_ref().map(|time| time.0.as_millisecond()),
        event.event_time.as_ref().map(|time| time.0.as_millisecond()),
    ];
    times.into_iter().flatten().max().or_else(|| convert::created(&event.metadata))
}

fn read(message: &str, volume: Option<&str>) -> Trouble {
    let is_about_it = volume.is_some_and(|volume| message.contains(volume));
    let missing = ["does not exist", "no such file or directory", "is not a directory", "no such device"];
    let is_missing = missing.iter().any(|words| message.to_lowercase().contains(words));
    let kind = if is_about_it && is_missing { TroubleKind::VolumeMissing } else { TroubleKind::Mount };
    Trouble { kind, message: message.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_folder_or_device_that_is_missing_is_a_volume_that_is_lost() {
        let kind = |message: &str| read(message, Some("pv-7")).kind;
        for message in [
            r#"MountVolume.NewMounter initialization failed for volume "pv-7" : path "/mnt/disks/7" does not exist"#,
            r#"MountVolume.SetUp failed for volume "pv-7" : hostPath type check failed: /opt/7 is not a directory"#,
            r#"MountVolume.MapVolume failed for volume "pv-7" : lstat /dev/sdb: no such file or directory"#,
        ] {
            assert_eq!(kind(message), TroubleKind::VolumeMissing, "{message}");
        }
        for message in [
            r#"MountVolume.SetUp failed for volume "config" : configmap "metrics-config" not found"#,
            r#"MountVolume.SetUp failed for volume "other" : path "/x" does not exist"#,
            r#"MountVolume.MountDevice failed for volume "pv-7" : driver name x not found in the list of registered CSI drivers"#,
        ] {
            assert_eq!(kind(message), TroubleKind::Mount, "{message}");
        }
    }
}
