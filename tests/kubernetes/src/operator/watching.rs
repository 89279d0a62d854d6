//! Tracks unavailable pods with a watch, which sees the brief states that polling would miss.

use super::*;
use futures_util::StreamExt;
use k8s_openapi::jiff::Timestamp;
use kube::api::{WatchEvent, WatchParams};
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, Mutex};

/// A pod event, and the set of unavailable pods after it.
struct Change {
    pod: String,
    uid: String,
    /// Whether the pod is terminating or deleted.
    is_going: bool,
    away: BTreeSet<String>,
    /// Description for diagnostics.
    what: String,
}

/// The history of unavailable pods: not ready, terminating or missing.
pub struct Unavailability(Arc<Mutex<Vec<Change>>>);

impl Unavailability {
    /// Starts recording. All pods must be ready at this point.
    pub fn watch(case: &Case) -> Unavailability {
        let api: Api<Pod> = Api::namespaced(case.kubernetes.client(), NAMESPACE);
        let ours = format!("sarsen.dev/cluster={NAME}");
        let (list, of) = (api.clone(), ListParams::default().labels(&ours));
        let version = case.kubernetes.must(async move { list.list(&of).await }).metadata.resource_version;
        let seen = Arc::new(Mutex::new(vec![]));
        let written = seen.clone();
        case.kubernetes.spawn(async move {
            let (mut away, mut version) = (BTreeSet::new(), version.unwrap_or_default());
            loop {
                let Ok(events) = api.watch(&WatchParams::default().labels(&ours), &version).await else {
                    return;
                };
                let mut events = pin!(events);
                while let Some(Ok(event)) = events.next().await {
                    let (pod, is_there) = match event {
                        WatchEvent::Added(pod) | WatchEvent::Modified(pod) => (pod, true),
                        WatchEvent::Deleted(pod) => (pod, false),
                        _ => continue,
                    };
                    version = pod.resource_version().unwrap_or_default();
                    let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
                    let is_ready =
                        conditions.into_iter().any(|known| known.type_ == "Ready" && known.status == "True");
                    match is_there && is_ready && pod.metadata.deletion_timestamp.is_none() {
                        true => away.remove(&pod.name_any()),
                        false => away.insert(pod.name_any()),
                    };
                    let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
                    let conditions: Vec<String> =
                        conditions.map(|known| format!("{}={}", known.type_, known.status)).collect();
                    let is_going = !is_there || pod.metadata.deletion_timestamp.is_some();
                    let (pod, uid) = (pod.name_any(), pod.uid().unwrap_or_default());
                    let what = format!(
                        "{} {pod} is_there={is_there} is_going={is_going} {conditions:?}",
                        Timestamp::now()
                    );
                    written.lock().expect("the lock is not poisoned").push(Change {
                        pod,
                        uid,
                        is_going,
                        away: away.clone(),
                        what,
                    });
                }
            }
        });
        Unavailability(seen)
    }

    /// Returns each pod deletion in order, with the other pods that were unavailable when it began.
    pub fn gone(&self) -> Vec<(String, BTreeSet<String>)> {
        let (mut gone, mut last) = (Vec::new(), BTreeMap::new());
        for change in self.0.lock().expect("the lock is not poisoned").iter() {
            if change.is_going
                && last.insert(change.pod.clone(), change.uid.clone()) != Some(change.uid.clone())
            {
                let mut others = change.away.clone();
                others.remove(&change.pod);
                gone.push((change.pod.clone(), others));
            }
        }
        gone
    }

    /// Formats the history for diagnostics.
    pub fn diagnostics(&self) -> String {
        let seen = self.0.lock().expect("the lock is not poisoned");
        seen.iter().map(|change| format!("{:?} after {}\n", change.away, change.what)).collect()
    }
}
