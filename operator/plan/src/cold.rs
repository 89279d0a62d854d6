//! Keeps the setting of the cold tier equal to `spec.cold`.
//!
//! The operator never turns the tier off, because every node would download its cold blocks. Without `spec.cold` the
//! database keeps its setting, even if the operator has made it.

use super::action::{Action, Reason, Request};
use super::draft::Draft;
use super::instances::Role;
use super::rollout;

/// Returns the reason why the database has rejected the current `spec.cold`, if it has.
pub fn refusal<'a>(draft: &Draft<'a>) -> Option<&'a str> {
    let subject = Action::Admin(Request::Cold(draft.spec.cold.clone()?)).subject();
    let refusal = draft.observed.refusals.get(&subject)?;
    (refusal.is_permanent && refusal.generation == draft.observed.generation).then_some(&refusal.message)
}

pub fn advance(draft: &mut Draft) {
    let observed = draft.observed;
    let Some(wanted) = &draft.spec.cold else { return };
    let Some(database) = observed.database.as_ref().filter(|it| it.has_leader && draft.is_founded) else {
        return;
    };
    if database.cold.setting.as_ref() == Some(wanted) || database.is_restoring(draft.spec) {
        return;
    }

    // The same edit may bring the release, the credentials or the encryption key that the tier needs.
    let mut members = draft.instances.all.values().filter(|it| it.role == Role::Member);
    if members.any(|member| rollout::is_outdated(observed, member)) {
        return draft.defer("", Reason::Busy, "spec.cold is applied once all pods are updated");
    }

    if draft.act(Action::Admin(Request::Cold(wanted.clone()))) {
        let message = format!("blocks go to {} after {}", wanted.location, wanted.after);
        draft.event_on_success("", false, "ColdTierSet", message);
    }
}
