//! Applies the commands that create, change and delete namespaces.

use super::*;
use crate::details::DetailsPatch;
use crate::expiry::{Round, Step};
use crate::namespaces::NamespaceChange;
use model::Deletion;
use model::namespace::{self, DEFAULT};

impl State {
    pub(super) fn apply_namespace(&mut self, name: &str, namespace: Namespace) -> Result<Outcome, Refusal> {
        let fit = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_');
        let before = self.namespaces.get(name);
        if before.is_none() && (name.is_empty() || name.len() > 63 || !name.chars().all(fit)) {
            return Err(Refusal::invalid(format!(
                "{name:?} is not a valid namespace name: use 1 to 63 characters of a-z, 0-9, - and _"
            )));
        }
        if before.is_none() && self.namespaces.len() >= NAMESPACES_MAX {
            return Err(too_many(NAMESPACES_MAX));
        }
        if before.is_none_or(|before| before.retention_ms != namespace.retention_ms) {
            self.mark_retention_changed(name);
        }
        self.namespaces.insert(name.to_owned(), namespace);
        Ok(Outcome::Done)
    }

    pub(super) fn apply_namespaces(&mut self, changes: &[NamespaceChange]) -> Result<Outcome, Refusal> {
        self.require(Feature::AtomicChanges)?;
        let mut next = self.clone();
        // Measuring the details visits all namespaces, so it is done only at the end.
        for step in NamespaceChange::steps(changes) {
            match &step {
                Command::CreateNamespace { patch } => next.create_namespace(patch, State::change_details),
                Command::PatchDetails { patch } => next.change_details(patch),
                _ => next.change(&step),
            }?;
        }
        let bytes = next.details_bytes();
        if bytes > DETAILS_BYTES_MAX && bytes > self.details_bytes() {
            return Err(details::too_large());
        }
        *self = next;
        Ok(Outcome::Done)
    }

    pub(super) fn create_namespace(
        &mut self,
        patch: &DetailsPatch,
        change_details: fn(&mut State, &DetailsPatch) -> Result<Outcome, Refusal>,
    ) -> Result<Outcome, Refusal> {
        let name = &patch.namespace;
        self.require(Feature::Details)?;
        namespace::check_name(name).map_err(Refusal::invalid)?;
        if name == DEFAULT || self.details.namespaces.contains_key(name) {
            return Ok(Outcome::Done);
        }
        if self.namespaces.len() >= CREATED_NAMESPACES_MAX && !self.namespaces.contains_key(name) {
            return Err(too_many(CREATED_NAMESPACES_MAX));
        }
        let mut set = self.details.of(DEFAULT).settings.clone();
        patch.apply_to(&mut set);
        change_details(self, &DetailsPatch { namespace: name.clone(), set, ..DetailsPatch::default() })?;
        let default = self.namespaces.get(DEFAULT).copied().unwrap_or_default();
        self.namespaces.entry(name.clone()).or_insert(default);
        self.mark_retention_changed(name);
        Ok(Outcome::Done)
    }

    pub(super) fn delete_namespace(&mut self, name: &str) -> Result<Outcome, Refusal> {
        if name == DEFAULT {
            return Err(Refusal::invalid("the namespace `default` cannot be deleted"));
        }
        if !self.namespaces.contains_key(name) {
            return Err(Refusal::new(Fault::NotFound, format!("there is no namespace {name:?}")));
        }
        if self.details.namespaces.contains_key(name) {
            self.delete_series(&Deletion::of_namespace(name).encode())?;
            let details = Arc::make_mut(&mut self.details);
            details.namespaces.remove(name);
            details.round.iter_mut().for_each(|round| round.changed.retain(|changed| changed != name));
        }
        self.namespaces.remove(name);
        Ok(Outcome::Done)
    }

    pub(super) fn advance_expiry(&mut self, step: &Step) -> Result<Outcome, Refusal> {
        self.require(Feature::Details)?;
        let Details { round, namespaces, .. } = Arc::make_mut(&mut self.details);
        if let Some(ended) =
            round.as_ref().filter(|round| step.ends && !step.postpones && step.after == round.steps)
        {
            // The round has deleted the summaries of the namespaces that were not downsampled throughout it.
            for (name, details) in namespaces.iter_mut() {
                if details.horizon != details.current_horizon() && !ended.changed.contains(name) {
                    details.make_mut().horizon = None;
                }
            }
        }
        Round::advance(round, step);
        Ok(Outcome::Done)
    }

    pub(super) fn mark_retention_changed(&mut self, name: &str) {
        if self.details.round.is_some() {
            Arc::make_mut(&mut self.details).round.iter_mut().for_each(|round| round.mark(name));
        }
    }
}

fn too_many(max: usize) -> Refusal {
    Refusal::new(Fault::Limit, format!("a cluster has at most {max} namespaces"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::first;

    fn change(name: &str, value: &str) -> NamespaceChange {
        let mut change = NamespaceChange::new(name);
        change.details.set.insert(format!("of {name}"), value.to_owned());
        change.settings.fsync = Some(false);
        change
    }

    fn state_with(feature: Feature) -> State {
        let mut state = first(true);
        state.change(&Command::RaiseFeatures { version: feature.version() }).unwrap();
        state
    }

    #[test]
    fn atomic_change_equals_its_separate_steps() {
        let changes = [change(DEFAULT, "1"), change("Team", "2"), NamespaceChange::new("plain")];
        let mut atomic = state_with(Feature::AtomicChanges);
        let mut stepwise = atomic.clone();
        atomic.apply_namespaces(&changes).unwrap();
        for step in NamespaceChange::steps(&changes) {
            stepwise.change(&step).unwrap();
        }
        assert!(atomic == stepwise);
        assert_eq!(
            [DEFAULT, "Team", "plain"].map(|name| atomic.namespaces[name].fsync),
            [false, false, true]
        );
        assert_eq!(atomic.details.of("Team").settings.len(), 1);
    }

    #[test]
    fn refused_change_leaves_all_namespaces_unchanged() {
        let large = "x".repeat(RECORD_BYTES_MAX - 100);
        for (version, more, fault) in [
            (Feature::Details, vec![], Fault::Invalid),
            (Feature::AtomicChanges, vec![change("b c", "1")], Fault::Invalid),
            (Feature::AtomicChanges, vec![change(DEFAULT, &large.repeat(2))], Fault::Limit),
            (Feature::AtomicChanges, (0..90).map(|n| change(&n.to_string(), &large)).collect(), Fault::Limit),
        ] {
            let mut state = state_with(version);
            let changes = [vec![change("a", "1")], more].concat();
            assert_eq!(state.apply_namespaces(&changes).unwrap_err().fault, fault);
            assert!(state == state_with(version));
        }
    }
}
