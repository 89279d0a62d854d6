//! Checks a new template before a pod is deleted for it.
//!
//! A short-lived pod runs `sarsen check config` on the instance's machine, with the new image, configuration and
//! Secrets. It also pulls the image, which shortens the restart. If Kubernetes does not run the check at all, for
//! example because of a quota, the rollout continues without it.

use super::action::Action;
use super::draft::Draft;
use super::instances::Instance;
use super::observed::{Pod, TroubleKind};
use super::{rollout, template};

/// Returns whether the instance's check has passed or is skipped. Starts the check if there is none.
pub fn passes(draft: &mut Draft, instance: &Instance) -> bool {
    let (observed, wanted) = (draft.observed, draft.spec.template(instance.group));
    if template::working(draft.spec, &draft.instances, instance).as_ref() == Some(&wanted) {
        return true;
    }
    if observed.checks.contains_key(instance.name) {
        return current(draft, instance).is_some_and(|it| it.ended.is_some() || it.unschedulable.is_some());
    }
    let machine = instance.pod.and_then(|pod| pod.machine.clone());
    let machine = machine.filter(|_| !draft.instances.machine_is_away(instance));
    let action =
        Action::CreateCheck { instance: instance.name.into(), group: instance.group.into(), machine };
    let refusal = observed.refusals.get(&action.subject());
    if refusal.is_some_and(|refusal| refusal.is_permanent && refusal.generation == observed.generation) {
        draft.plan.held.insert(action.subject());
        return true;
    }
    draft.act(action);
    false
}

/// Returns a message if the instance's check fails, or has not finished within the progress deadline.
pub fn failure(draft: &mut Draft, instance: &Instance) -> Option<String> {
    let check = current(draft, instance).filter(|it| it.ended.is_none() && it.unschedulable.is_none())?;
    let name = instance.name;
    let Some(trouble) = &check.trouble else {
        let is_late = draft.has_elapsed(check.created, draft.spec.rollout.progress_deadline);
        return is_late.then(|| format!("{name}: the check of its new template does not finish"));
    };
    let words = match trouble.kind {
        TroubleKind::Crash => "the check of its new image and configuration fails",
        kind => kind.words(),
    };
    Some(format!("{name}: {words}: {}", trouble.message))
}

/// Deletes the check pods that are no longer needed.
pub fn collect(draft: &mut Draft) {
    for (name, check) in &draft.observed.checks {
        if draft.instances.get(name).and_then(|instance| current(draft, instance)).is_none() {
            draft.act(Action::DeleteCheck { instance: name.clone(), uid: check.uid.clone() });
        }
    }
}

/// Returns the instance's check pod, unless its result is not needed or will never arrive.
fn current<'a>(draft: &Draft<'a>, instance: &Instance) -> Option<&'a Pod> {
    let observed = draft.observed;
    let check = observed.checks.get(instance.name)?;
    let machines = observed.machines.as_ref().zip(check.machine.as_ref());
    let is_stranded = machines.is_some_and(|(all, name)| all.get(name).is_none_or(|machine| !machine.ready));
    let is_current = Some(&check.hash) == observed.wanted.hashes.get(instance.group);
    (is_current && !is_stranded && !check.deleting && rollout::is_due(draft, instance)).then_some(check)
}
