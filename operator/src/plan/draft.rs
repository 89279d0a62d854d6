//! The builder for a plan.

use super::action::{Action, Deferral, Note, Reason, Subject, Told};
use super::creation;
use super::evidence::{Evidence, evidence};
use super::gates::{Gate, deferral};
use super::instances::{Instance, Instances, Role};
use super::observed::{Ms, Observed};
use super::problems::problems;
use crate::api::{ClusterSpec, Span};
use std::collections::{BTreeMap, BTreeSet};

/// A plan under construction: the observed state, the facts derived from it, and the actions planned so far.
pub struct Draft<'a> {
    pub observed: &'a Observed,
    pub spec: &'a ClusterSpec,
    pub instances: Instances<'a>,
    /// Evidence of loss, by instance name.
    pub evidence: BTreeMap<&'a str, Evidence>,
    /// Whether a client may have written to the database ([`creation::is_founded`]).
    pub is_founded: bool,
    /// Whether the creation attempt can be discarded without losing data ([`creation::is_void`]).
    pub is_void: bool,
    /// Validation errors in the spec.
    pub problems: Vec<String>,
    /// Actions in execution order.
    pub actions: Vec<Action>,
    pub deferrals: Vec<Deferral>,
    /// Events to publish.
    pub told: Vec<Told>,
    /// Latest time for the next reconcile.
    pub again: Option<Ms>,
    /// Subjects of actions that were omitted because they are backing off after a rejection.
    pub held: BTreeSet<Subject>,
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
            is_void: false,
            problems,
            actions: Vec::new(),
            deferrals: Vec::new(),
            told: Vec::new(),
            again: None,
            held: BTreeSet::new(),
        };
        draft.is_founded = creation::is_founded(&draft);
        draft.is_void = creation::is_void(&draft);
        draft
    }

    /// Returns clones of all instances, so that the caller can modify the draft while iterating.
    pub fn all(&self) -> Vec<Instance<'a>> {
        self.instances.all.values().cloned().collect()
    }

    /// Returns the names of the instances that the actions planned so far create.
    pub fn made(&self) -> impl Iterator<Item = &str> {
        self.actions.iter().filter_map(|action| match action {
            Action::CreateClaim { instance, .. } => Some(instance.as_str()),
            _ => None,
        })
    }

    /// Adds an action and returns whether it was added. Skips an action that is backing off after a rejection, and a
    /// second deletion of the same pod.
    pub fn act(&mut self, action: Action) -> bool {
        if let Action::DeletePod { instance, .. } = &action
            && self.deletes_pod(instance)
        {
            return false;
        }
        let (subject, observed) = (action.subject(), self.observed);
        let refusal = observed.refusals.get(&subject);
        if let Some(refusal) = refusal.filter(|refusal| refusal.generation == observed.generation) {
            if refusal.lasts {
                self.defer(&subject.about, Reason::Refused, refusal.message.clone());
            }
            if refusal.again > observed.now {
                self.look_at(refusal.again);
                self.held.insert(subject);
                return false;
            }
        }
        self.actions.push(action);
        true
    }

    /// Returns whether the actions planned so far delete the pod of instance `of`.
    fn deletes_pod(&self, of: &str) -> bool {
        self.actions
            .iter()
            .any(|action| matches!(action, Action::DeletePod { instance, .. } if instance == of))
    }

    /// Adds an action that annotates the instance's PVC. Returns whether it was added.
    pub fn note(&mut self, instance: &Instance, note: Note) -> bool {
        instance.claim.is_some_and(|claim| {
            self.act(Action::Note { instance: instance.name.into(), uid: claim.uid.clone(), note })
        })
    }

    /// Records that work is postponed, and why.
    pub fn defer(&mut self, instance: &str, reason: Reason, message: impl Into<String>) {
        self.deferrals.push(deferral(instance, (reason, message.into())));
    }

    /// Returns whether all gates pass. Records the first failing gate as a deferral.
    pub fn may(&mut self, instance: &str, gates: impl IntoIterator<Item = Gate>) -> bool {
        match gates.into_iter().find_map(Result::err) {
            None => true,
            Some(closed) => {
                self.deferrals.push(deferral(instance, closed));
                false
            }
        }
    }

    /// Adds an Event that is published unconditionally.
    pub fn tell(&mut self, about: &str, warning: bool, reason: &'static str, message: impl Into<String>) {
        self.told.push(Told { about: about.into(), action: None, warning, reason, message: message.into() });
    }

    /// Adds an Event that is published only if the most recently added action succeeds.
    pub fn tell_of_it(
        &mut self,
        about: &str,
        warning: bool,
        reason: &'static str,
        message: impl Into<String>,
    ) {
        self.tell(about, warning, reason, message);
        if let Some(told) = self.told.last_mut() {
            told.action = self.actions.len().checked_sub(1);
        }
    }

    /// Requests a reconcile no later than `at`.
    pub fn look_at(&mut self, at: Ms) {
        self.again = Some(self.again.map_or(at, |again| again.min(at)));
    }

    /// Returns whether `span` has elapsed since `since`. If not, requests a reconcile for when it will have.
    pub fn has_lasted(&mut self, since: Ms, span: Span) -> bool {
        let due = since.saturating_add(i64::try_from(span.0).unwrap_or(Ms::MAX));
        if due > self.observed.now {
            self.look_at(due);
        }
        due <= self.observed.now
    }

    /// Returns whether the plan already contains a destructive action.
    pub fn is_disruptive(&self) -> bool {
        self.actions.iter().any(Action::is_destructive)
    }
}
