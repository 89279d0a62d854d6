//! Keeps the last template that worked, so that a mistake in the spec reaches only the pods that a rollout updates.
//!
//! ```text
//! pod is healthy with the spec's template ─► PVC records the template ─► a recreated pod gets the recorded template
//! rollout deletes the pod ─► PVC records the spec hash ─► the new pod is on trial ─► healthy: the template is recorded
//! ```

use super::action::{Action, Note};
use super::draft::Draft;
use super::instances::{Instance, Instances, Role};
use super::{restore, rollout};
use operator_resources::{ClusterSpec, Span, Template};

/// Records the spec's template on the PVC of each instance that works with it.
pub fn record(draft: &mut Draft) {
    let min_ready = Span::seconds(draft.spec.rollout.min_ready_seconds.into());
    for instance in draft.select(|it| {
        it.is_healthy()
            && !(it.refuses_writes() && is_on_trial(it))
            && !rollout::is_outdated(draft.observed, it)
    }) {
        let (Some(claim), Some(since)) = (instance.claim, instance.pod.and_then(|pod| pod.ready)) else {
            continue;
        };
        let template = draft.spec.template(instance.group);
        let is_recorded = claim.template.as_ref() == Some(&template) && claim.updating.is_none();
        let is_first = claim.template.is_none() && claim.updating.is_none();
        if !is_recorded && (is_first || draft.has_elapsed(since, min_ready)) {
            draft.note(&instance, Note::Template(Box::new(template)));
        }
    }
}

/// Returns the last template that worked for the instance. A new instance borrows one, preferably from its own group,
/// and preferably the spec's. Returns `None` if no template has worked yet.
pub fn working(spec: &ClusterSpec, instances: &Instances, instance: &Instance) -> Option<Template> {
    if let Some(own) = instance.claim.and_then(|claim| claim.template.clone()) {
        return Some(own);
    }
    let others = instances.all.values().filter(|other| other.role != Role::Retired);
    let recorded = others.filter_map(|other| Some((other.group, other.claim?.template.as_ref()?)));
    let (group, template) = recorded
        .min_by_key(|(group, template)| (*group != instance.group, **template != spec.template(group)))?;
    let mut template = template.clone();
    if group != instance.group {
        template.resources = spec.template(instance.group).resources;
    }
    Some(template)
}

/// Returns whether a rollout created the instance's pod, and the pod has not worked yet.
pub fn is_on_trial(instance: &Instance) -> bool {
    let updating = instance.claim.and_then(|claim| claim.updating.as_ref());
    instance.pod.is_some_and(|pod| Some(&pod.hash) == updating)
}

/// Returns the template from which the instance's next pod is created.
pub fn next(draft: &Draft, instance: &Instance) -> Template {
    let updating = instance.claim.and_then(|claim| claim.updating.as_ref());
    let is_updated = updating.is_some() && updating == draft.observed.wanted.hashes.get(instance.group);
    let working = working(draft.spec, &draft.instances, instance);
    working
        .filter(|_| !is_updated || rollout::is_halted(draft))
        .unwrap_or_else(|| draft.spec.template(instance.group))
}

/// Creates the instance's pod. A restored volume waits until the founder of its separate cluster is chosen.
pub fn create_pod(draft: &mut Draft, instance: &Instance) {
    let (template, founder) = match (restore::is_copy(draft.observed, instance), restore::founder(draft)) {
        (false, _) => (next(draft, instance), None),
        (true, Some(founder)) => (draft.spec.template(instance.group), Some(founder.to_owned())),
        (true, None) => return,
    };
    let (instance, group) = (instance.name.into(), instance.group.into());
    draft.act(Action::CreatePod { instance, group, template: Box::new(template), founder });
}
