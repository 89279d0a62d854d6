//! Detects a join token that has changed under the running pods.
//!
//! A container reads the token when it starts, and one that starts with another token cannot reach the rest. Each ready
//! pod is therefore annotated with a hash of the token. The annotation also holds the container's start time, so that it
//! expires with the container.

use super::convert;
use crate::api::names;
use crate::plan::{Observed, Shared};
use crate::render::{self, TOKEN_VARIABLE};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use std::sync::Arc;

/// Number of hexadecimal digits of the hash. Anyone who may read pods sees them, so they are too few to confirm a guess.
const DIGITS: usize = 4;

/// Returns whether a ready pod has read another token than `token` from the Secret `name`. If none has, requests the
/// annotation for the ready pods that lack it.
pub fn has_changed(name: &str, token: &[u8], pods: &[Arc<Pod>], observed: &mut Observed) -> bool {
    let hash = &render::hash::of(&token)[..DIGITS];
    let mut unrecorded = Vec::new();
    for pod in pods.iter().filter(|pod| secret_of(pod) == Some(name)) {
        let is_ready =
            observed.pods.get(&pod.name_any()).is_some_and(|it| it.ready.is_some() && !it.deleting);
        let Some(started) = started(pod).filter(|_| is_ready) else { continue };
        let suffix = format!(" since {started}");
        match pod.annotations().get(names::TOKEN_HASH).and_then(|note| note.strip_suffix(&suffix)) {
            Some(recorded) if recorded != hash => return true,
            Some(_) => {}
            None => unrecorded.push((pod.name_any(), format!("{hash}{suffix}"))),
        }
    }
    for (name, note) in unrecorded {
        observed.wanted.unmarked.push(Shared { kind: "Pod".into(), name: name.clone() });
        observed.wanted.token_hashes.insert(name, note);
    }
    false
}

/// Returns the name of the Secret from which the pod reads the token.
fn secret_of(pod: &Pod) -> Option<&str> {
    let mut variables = pod.spec.as_ref()?.containers.iter().flat_map(|it| it.env.iter().flatten());
    let source = variables.find(|variable| variable.name == TOKEN_VARIABLE)?.value_from.as_ref()?;
    Some(&source.secret_key_ref.as_ref()?.name)
}

fn started(pod: &Pod) -> Option<k8s_openapi::jiff::Timestamp> {
    let state = convert::container(pod.status.as_ref()?)?.state.as_ref()?;
    Some(state.running.as_ref()?.started_at.as_ref()?.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan;
    use crate::render::sample;
    use serde_json::json;
    use std::assert_matches;

    #[test]
    fn a_token_is_compared_until_the_container_restarts() {
        const POD: &str = "metrics-a-1";
        let cluster = sample::cluster();
        // Returns whether the token has changed, and the annotation to set.
        let check = |started: &str, note: Option<&String>, secret: &str, token: &str| {
            let mut pod = render::pod(&cluster, &cluster.spec.groups[0], POD);
            let container = json!({ "name": "sarsen", "state": { "running": { "startedAt": started } } });
            pod.status = serde_json::from_value(json!({ "containerStatuses": [container] })).unwrap();
            pod.annotations_mut().extend(note.map(|note| (names::TOKEN_HASH.into(), note.clone())));
            let mut observed = Observed::default();
            observed.pods.insert(POD.into(), plan::Pod { ready: Some(1), ..plan::Pod::default() });
            let has_changed = has_changed(secret, token.as_bytes(), &[pod.into()], &mut observed);
            (has_changed, observed.wanted.token_hashes.remove(POD))
        };
        let (first, second, secret) = ("2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z", "metrics-join-token");
        let (false, Some(note)) = check(first, None, secret, "one") else { panic!("not recorded") };
        assert_eq!(check(first, Some(&note), secret, "one"), (false, None));
        assert_eq!(check(first, Some(&note), secret, "two"), (true, None));
        assert_eq!(check(first, Some(&note), "next-token", "two"), (false, None));
        assert_matches!(check(second, Some(&note), secret, "two"), (false, Some(_)));
    }
}
