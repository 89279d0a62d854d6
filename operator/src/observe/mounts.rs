//! Detects volume mount failures, which Kubernetes reports only in Events.

use super::convert;
use crate::plan::{Ms, Pod, Trouble, TroubleKind};
use k8s_openapi::api::core::v1::{self as core, Event};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

/// Minimum pod age before checking for mount failures, in milliseconds. A younger pod is probably still starting.
const AGE_MIN: Ms = 15_000;
/// Maximum age of a relevant Event, in milliseconds. The kubelet retries and reports a failure at least this often.
const FRESH: Ms = 180_000;

/// Sets `trouble` from the `FailedMount` Events of a scheduled pod whose container is not running, if they are newer than
/// the container's last exit. Does nothing if the operator may not read Events.
pub async fn detect(client: &Client, now: Ms, object: &core::Pod, pod: &mut Pod, volume: Option<&str>) {
    let is_placed = pod.machine.is_some() && !pod.containers_ready && pod.ended.is_none() && !pod.deleting;
    let is_explained = pod.trouble.as_ref().is_some_and(|trouble| trouble.kind != TroubleKind::Crash);
    let Some(since) = stopped_since(object).filter(|_| is_placed && !is_explained) else { return };
    if now - pod.created <= AGE_MIN {
        return;
    }
    let events = Api::<Event>::namespaced(client.clone(), &object.namespace().unwrap_or_default());
    let about = format!("involvedObject.uid={},reason=FailedMount", pod.uid);
    let Ok(found) = events.list(&ListParams::default().fields(&about)).await else { return };
    let last = found.items.iter().filter_map(|event| Some((last_seen(event)?, event.message.as_deref()?)));
    let last = last.filter(|(at, _)| now - at < FRESH && *at > since);
    // Skip the kubelet's generic timeout message, which does not give the cause.
    let reasons = last.filter(|(_, message)| !message.starts_with("Unable to attach or mount volumes"));
    if let Some((_, message)) = reasons.max_by_key(|(at, _)| *at) {
        pod.trouble = Some(read(message, volume));
    }
}

/// Returns the time at which the database container last exited, 0 if it never ran, or `None` if it is running.
fn stopped_since(pod: &core::Pod) -> Option<Ms> {
    let container = pod.status.as_ref().and_then(convert::container);
    if container
        .is_some_and(|container| container.state.as_ref().is_some_and(|state| state.running.is_some()))
    {
        return None;
    }
    let states =
        container.into_iter().flat_map(|container| container.state.iter().chain(&container.last_state));
    let exits =
        states.filter_map(|state| Some(state.terminated.as_ref()?.finished_at.as_ref()?.0.as_millisecond()));
    Some(exits.max().unwrap_or(0))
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
