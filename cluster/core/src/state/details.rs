//! Applies changes to the [`Details`] of namespaces.

use super::*;
use crate::details::{CLUSTER, DOWNSAMPLE, DetailsPatch};
use crate::pairs::{Election, GROUPS_MAX};
use crate::rollups;
use model::downsample::floor_day;
use prost::Message;

impl State {
    pub(super) fn require_unchanged(&self, namespace: &str, fingerprint: u64) -> Result<(), Refusal> {
        self.require(Feature::Rollups)?;
        let retention_ms = self.namespaces.get(namespace).map(|one| one.retention_ms);
        if self.details.fingerprint(namespace, retention_ms, self.deleted()) != fingerprint {
            return Err(Refusal::new(
                Fault::Conflict,
                format!("the namespace {namespace:?} has changed meanwhile"),
            ));
        }
        Ok(())
    }

    pub(super) fn patch_details(&mut self, patch: &DetailsPatch) -> Result<Outcome, Refusal> {
        self.require(Feature::Details)?;
        let namespace = &patch.namespace;
        if namespace != CLUSTER && !self.namespaces.contains_key(namespace) {
            return Err(Refusal::new(Fault::NotFound, format!("there is no namespace {namespace:?}")));
        }
        self.change_details_within_limit(patch)
    }

    /// Returns the size of the details that counts towards [`DETAILS_BYTES_MAX`].
    pub(super) fn details_bytes(&self) -> usize {
        let cold_bytes = self.details.cold.as_ref().map_or(0, Message::encoded_len);
        self.details.encoded_len() - self.details.rules_bytes() - cold_bytes
    }

    pub(super) fn change_details_within_limit(&mut self, patch: &DetailsPatch) -> Result<Outcome, Refusal> {
        let elections = &self.details.of(&patch.namespace).elections;
        let grows = !patch.set.is_empty()
            || patch.rollups.keys().any(|rule| !self.details.of(&patch.namespace).rollups.contains_key(rule))
            || patch.elect.keys().any(|group| !elections.contains_key(group));
        if grows && self.details_bytes() + patch.encoded_len() > DETAILS_BYTES_MAX {
            return Err(too_large());
        }
        self.change_details(patch)
    }

    pub(super) fn change_details(&mut self, patch: &DetailsPatch) -> Result<Outcome, Refusal> {
        let DetailsPatch { namespace, elect, .. } = patch;
        let before = self.details.of(namespace);
        let mut settings = before.settings.clone();
        patch.apply_to(&mut settings);
        if settings.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > RECORD_BYTES_MAX {
            let text = format!("the settings of a namespace have at most {RECORD_BYTES_MAX} bytes");
            return Err(Refusal::new(Fault::Limit, text));
        }
        if elect.iter().any(|(group, candidate)| group.len().max(candidate.replica.len()) > TEXT_BYTES_MAX) {
            let text = format!("the name of a group or replica has at most {TEXT_BYTES_MAX} bytes");
            return Err(Refusal::invalid(text));
        }
        if !patch.rollups.is_empty() || patch.set.contains_key(rollups::SETTING) {
            self.require(Feature::Rollups)?;
        }
        let mut rolled_up = before.rollups.clone();
        for (rule, added) in &patch.rollups {
            let known = rolled_up.remove(rule).unwrap_or_default();
            if added.ranges().next().is_some() {
                rolled_up.insert(rule.clone(), known.with(added));
            }
        }
        if rolled_up.iter().map(|(rule, times)| rule.len() + times.encoded_len()).sum::<usize>()
            > RECORD_BYTES_MAX
        {
            let text = format!(
                "the current and former rollup rules of a namespace have at most {RECORD_BYTES_MAX} bytes; delete the metrics of former rules, and run `sarsen ns purge`"
            );
            return Err(Refusal::new(Fault::Limit, text));
        }
        let is_retention = |(name, _): &(&String, &String)| {
            name.starts_with("retention") || [DOWNSAMPLE, rollups::SETTING].contains(&name.as_str())
        };
        if !settings.iter().filter(is_retention).eq(before.settings.iter().filter(is_retention)) {
            self.mark_retention_changed(namespace);
        }
        // An import replaces no samples, so the shards that a backup has saved still match the horizons.
        let is_import =
            self.has(Feature::ImportsDuringBackups) && patch.rollups.values().all(|added| added.is_imported);
        let Details { namespaces, terms_given, backups, .. } = Arc::make_mut(&mut self.details);
        let details = namespaces.entry(namespace.clone()).or_default().make_mut();
        if patch.horizon > details.horizon || rolled_up != details.rollups && !is_import {
            backups.iter_mut().for_each(|backups| backups.begin_again());
        }
        if settings.contains_key(DOWNSAMPLE) {
            details.horizon = details.horizon.max(patch.horizon.map(floor_day)).or(Some(i64::MIN));
        } else if patch.clears_horizon {
            details.horizon = None;
        }
        details.settings = settings;
        details.rollups = rolled_up;
        for (group, candidate) in elect {
            if details.elections.get(group).map_or(0, |current| current.term) == candidate.term {
                *terms_given += 1;
                details.elections.insert(group.clone(), Election { term: *terms_given, ..candidate.clone() });
            }
        }
        // Forget the oldest elections. A group that still sends elects a replica again.
        if let Some(excess) = details.elections.len().checked_sub(GROUPS_MAX + 1) {
            let mut terms: Vec<u64> = details.elections.values().map(|election| election.term).collect();
            let last_forgotten = *terms.select_nth_unstable(excess).1;
            details.elections.retain(|_, election| election.term > last_forgotten);
        }
        Ok(Outcome::Done)
    }
}

pub(super) fn too_large() -> Refusal {
    let text = format!(
        "the settings and groups of replicas of all namespaces have at most {DETAILS_BYTES_MAX} bytes"
    );
    Refusal::new(Fault::Limit, text)
}
