//! The builder for a plan.

use super::Plan;
use super::action::{Action, Deferral, Deletion, Event, Note, Reason};
use super::creation;
use super::evidence::{Evidence, evidence};
use super::gates::Gate;
use super::instances::{Instance, Instances, Role};
use super::observed::{Ms, Observed};
use super::problems::problems;
use operator_resources::{ClusterSpec, Span};
use std::collections::BTreeMap;

/// A plan under construction: the observed state, the facts derived from it, and the actions planned so far.
pub struct Draft<'a> {
    pub observed: &'a Observed,
    pub spec: &'a ClusterSpec,
    pub instances: Instances<'a>,
    /// Evidence of loss, by instance name.
    pub evidence: BTreeMap<&'a str, Evidence>,
    /// Whether a client may have written to the database ([`creation::is_founded`]).
    pub is_founded: bool,
    /// Whether the creation attempt can be discarded without losing data ([`creation::is_discardable`]).
    pub is_discardable: bool,
    /// Validation errors in the spec.
    pub problems: Vec<String>,
    pub plan: Plan,
}

impl<'a> Draft<'a> {
    pub fn new(observed: &'a Observed, spec: &'a ClusterSpec) -> Draft<'a> {
        let instances = Instances::of(observed);
        let at_stake = |instance: &&Instance| instance.role != Role::Retired;
        let evidence = instances
            .all
            .values()
            .filter(at_stake)
            .filter_map(|instance| Some((instance.name, evidence(observed, &instances, instance)?)))
            .collect();
        let problems = problems(observed, spec, &instances);
        let mut draft = Draft {
            observed,
            spec,
            instances,
            evidence,
            is_founded: false,
            is_discardable: false,
            problems,
            plan: Plan::default(),
        };
        draft.is_founded = creation::is_founded(&draft);
        draft.is_discardable = creation::is_discardable(&draft);
        draft
    }

    /// Returns clones of all instances, so that the caller can modify the draft while iterating.
    pub fn all(&self) -> Vec<Instance<'a>> {
        self.select(|_| true)
    }

    /// Returns clones of the instances that satisfy `predicate`.
    pub fn select(&self, predicate: impl Fn(&Instance) -> bool) -> Vec<Instance<'a>> {
        self.instances.all.values().filter(|instance| predicate(instance)).cloned().collect()
    }

    /// Returns the names of the instances that the actions planned so far create.
    pub fn made(&self) -> impl Iterator<Item = &str> {
        self.plan.actions.iter().filter_map(|action| match action {
            Action::CreateClaim { instance, .. } => Some(instance.as_str()),
            _ => None,
        })
    }

    /// Adds an action and returns whether it was added. Skips an action that is backing off after a rejection.
    pub fn act(&mut self, action: Action) -> bool {
        let (subject, observed) = (action.subject(), self.observed);
        let refusal = observed.refusals.get(&subject);
        if let Some(refusal) = refusal.filter(|refusal| refusal.generation == observed.generation) {
            if refusal.is_permanent && !action.is_optional() {
                self.defer(&subject.about, Reason::Refused, refusal.message.clone());
            }
            if refusal.again > observed.now {
                self.requeue_at(refusal.again);
                self.plan.held.insert(subject);
                return false;
            }
        }
        self.plan.actions.push(action);
        true
    }

    /// Adds the deletion of the instance's pod, unless it is already planned. Returns whether it was added.
    pub fn delete_pod(&mut self, of: &Instance, end: Deletion, why: &str) -> bool {
        let is_same =
            |action: &Action| matches!(action, Action::DeletePod { instance, .. } if instance == of.name);
        let Some(pod) = of.pod.filter(|_| !self.plan.actions.iter().any(is_same)) else { return false };
        self.act(Action::DeletePod { instance: of.name.into(), uid: pod.uid.clone(), end, why: why.into() })
    }

    /// Adds the deletion of the instance's PVC, unless it is already being deleted.
    pub fn delete_claim(&mut self, of: &Instance, why: &str) {
        let Some(claim) = of.claim.filter(|claim| !claim.deleting) else { return };
        let (uid, version) = (claim.uid.clone(), claim.version.clone());
        self.act(Action::DeleteClaim { instance: of.name.into(), uid, version, why: why.into() });
    }

    /// Adds an action that annotates the instance's PVC. Returns whether it was added.
    pub fn note(&mut self, instance: &Instance, note: Note) -> bool {
        instance.claim.is_some_and(|claim| {
            self.act(Action::Note { instance: instance.name.into(), uid: claim.uid.clone(), note })
        })
    }

    /// Records that work is postponed, and why.
    pub fn defer(&mut self, instance: &str, reason: Reason, message: impl Into<String>) {
        self.plan.deferrals.push(Deferral { instance: instance.into(), reason, message: message.into() });
    }

    /// Returns whether all preconditions in `gates` hold. Records the first failure as the reason for postponing.
    pub fn may(&mut self, instance: &str, gates: impl IntoIterator<Item = Gate>) -> bool {
        let Some((reason, message)) = gates.into_iter().find_map(Result::err) else { return true };
        self.defer(instance, reason, message);
        false
    }

    /// Adds an Event that is published unconditionally.
    pub fn event(&mut self, about: &str, warning: bool, reason: &'static str, message: String) {
        self.plan.events.push(Event { about: about.into(), action: None, warning, reason, message });
    }

    /// Adds an Event that is published only if the most recently added action succeeds.
    pub fn event_on_success(&mut self, about: &str, warning: bool, reason: &'static str, message: String) {
        let action = self.plan.actions.len().checked_sub(1);
        self.plan.events.push(Event { about: about.into(), action, warning, reason, message });
    }

    /// Requests a reconcile no later than `at`.
    pub fn requeue_at(&mut self, at: Ms) {
        self.plan.again = Some(self.plan.again.map_or(at, |again| again.min(at)));
    }

    /// Returns whether `span` has elapsed since `since`. If not, requests a reconcile for when it will have.
    pub fn has_elapsed(&mut self, since: Ms, span: Span) -> bool {
        let due = since.saturating_add(i64::try_from(span.0).unwrap_or(Ms::MAX));
        if due > self.observed.now {
            self.requeue_at(due);
        }
        due <= self.observed.now
    }

    /// Returns whether the plan already contains a destructive action.
    pub fn is_disruptive(&self) -> bool {
        self.plan.actions.iter().any(Action::is_destructive)
    }
}
