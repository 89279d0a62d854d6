//! The extensible part of the namespaces' state, as protobuf messages: settings by name, and elected replicas.
//!
//! Settings are text, which the control plane does not interpret. A new setting therefore needs no new command or field,
//! only a feature version that keeps older releases from ignoring it. A change of a setting whose name begins with
//! `retention`, of [`DOWNSAMPLE`] or of the rollups restarts the namespace's [grace period](crate::expiry).

use crate::backups::Task;
use crate::expiry::Round;
use crate::layout;
use crate::pairs::Election;
use crate::rollups::Times;
use crate::rules::RuleFile;
use crate::wire::{Plain, Shared};
use model::SeriesKey;
use model::downsample;
use prost::Message;
use std::collections::BTreeMap;

/// The name under which [`Details::namespaces`] has the settings of the whole cluster.
pub const CLUSTER: &str = "";

/// The name of the setting that lists the tiers of a namespace.
pub const DOWNSAMPLE: &str = "downsample";

/// The details of all namespaces.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Details {
    /// Apart from `default`, only the namespaces in this map hold series. Older releases could create others.
    #[prost(btree_map = "string, message", tag = "1")]
    pub namespaces: BTreeMap<String, Shared<NamespaceDetails>>,
    /// The last [`Election::term`] assigned. Terms are never reused.
    #[prost(uint64, tag = "2")]
    pub terms_given: u64,
    /// `None` until retentions first differ.
    #[prost(message, optional, tag = "3")]
    pub round: Option<Round>,
    /// `None` until backups are first used.
    #[prost(message, optional, tag = "15")]
    pub backups: Option<crate::backups::Backups>,
    /// `None` until the first gap. Needs [`crate::Feature::Gaps`].
    #[prost(message, optional, tag = "16")]
    pub gaps: Option<crate::gaps::Gaps>,
    /// `None` until the cold tier is first set. Needs [`crate::Feature::Cold`].
    #[prost(message, optional, tag = "17")]
    pub cold: Option<crate::cold::Cold>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct NamespaceDetails {
    /// The settings that differ from their defaults.
    #[prost(btree_map = "string, string", tag = "1")]
    pub settings: BTreeMap<String, String>,
    /// The elected replica of each group of senders.
    #[prost(btree_map = "string, message", tag = "2")]
    pub elections: BTreeMap<String, Election>,
    /// The time up to which summaries have replaced the samples. After downsampling is turned off, it remains until the
    /// summaries are deleted.
    #[prost(sint64, optional, tag = "8")]
    pub horizon: Option<i64>,
    /// The rule files by name.
    #[prost(btree_map = "string, message", tag = "10")]
    pub rules: BTreeMap<String, RuleFile>,
    /// The time in which rollups have replaced raw samples, by the definition of their rule.
    #[prost(btree_map = "string, message", tag = "11")]
    pub rollups: BTreeMap<String, Times>,
}

/// Changes some details of one namespace, and keeps the others.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DetailsPatch {
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// New values of settings.
    #[prost(btree_map = "string, string", tag = "2")]
    pub set: BTreeMap<String, String>,
    /// Settings that return to their defaults.
    #[prost(string, repeated, tag = "3")]
    pub reset: Vec<String>,
    /// Candidates by group. Each names the term that it ends, or 0, and is ignored unless that is the current term.
    #[prost(btree_map = "string, message", tag = "4")]
    pub elect: BTreeMap<String, Election>,
    /// A new [`NamespaceDetails::horizon`], which is ignored unless it is later.
    #[prost(sint64, optional, tag = "8")]
    pub horizon: Option<i64>,
    /// Removes the horizon unless the namespace is downsampled. Needs [`crate::Feature::AtomicChanges`].
    #[prost(bool, tag = "9")]
    pub clears_horizon: bool,
    /// Times to add to [`NamespaceDetails::rollups`]. Empty ones remove their rule. Needs [`crate::Feature::Rollups`].
    #[prost(btree_map = "string, message", tag = "11")]
    pub rollups: BTreeMap<String, Times>,
}

impl DetailsPatch {
    pub fn apply_to(&self, settings: &mut BTreeMap<String, String>) {
        settings.retain(|name, _| !self.reset.contains(name));
        settings.extend(self.set.clone());
    }
}

impl NamespaceDetails {
    /// Returns [`Times::is_imported`] for the rule with this definition.
    pub fn is_imported(&self, definition: &str) -> bool {
        self.rollups.get(definition).is_some_and(|times| times.is_imported)
    }

    /// Returns whether the namespace has rollup rules, or the results of former ones.
    pub fn has_rollups(&self) -> bool {
        !self.rollups.is_empty() || self.settings.contains_key(crate::rollups::SETTING)
    }

    /// Returns the horizon if the namespace is downsampled now.
    pub fn current_horizon(&self) -> Option<i64> {
        self.horizon.filter(|_| self.settings.contains_key(DOWNSAMPLE))
    }
}

impl Details {
    /// Returns a hash of all agreed state that can change the inputs or the meaning of a namespace's derived data.
    pub(crate) fn fingerprint(&self, namespace: &str, retention_ms: Option<u64>, deleted: i64) -> u64 {
        let NamespaceDetails { settings, horizon, rollups, .. } = self.of(namespace);
        let own = NamespaceDetails {
            settings: settings.clone(),
            horizon: *horizon,
            rollups: rollups.clone(),
            ..NamespaceDetails::default()
        };
        let mut jobs = self.backups.iter().flat_map(|backups| &backups.jobs);
        let restore = jobs.rfind(|(_, job)| job.task() == Task::Restore).map_or(0, |(id, _)| *id);
        let loss = self.of(CLUSTER).settings.get(crate::backups::LOSS);
        let mut bytes = own.encode_length_delimited_to_vec();
        bytes.extend(
            [retention_ms.unwrap_or(0), deleted as u64, restore].into_iter().flat_map(u64::to_le_bytes),
        );
        bytes.extend(loss.into_iter().flat_map(|epoch| epoch.bytes()));
        SeriesKey([0; 4]).hash(&bytes).0 as u64
    }

    /// Returns the timestamp from which samples are kept and compared whatever their age, if a namespace is downsampled.
    pub fn held_from(&self) -> Option<i64> {
        self.namespaces
            .values()
            .filter_map(|details| details.current_horizon())
            .min()
            .map(downsample::held_from)
    }

    /// Returns the details of a namespace, which are empty if it has none.
    pub fn of(&self, namespace: &str) -> &NamespaceDetails {
        static NONE: NamespaceDetails = NamespaceDetails {
            settings: BTreeMap::new(),
            elections: BTreeMap::new(),
            horizon: None,
            rules: BTreeMap::new(),
            rollups: BTreeMap::new(),
        };
        self.namespaces.get(namespace).map_or(&NONE, |details| details)
    }

    /// Returns the current elections of all namespaces.
    pub fn elections(&self) -> impl Iterator<Item = &Election> {
        self.namespaces.values().flat_map(|details| details.elections.values())
    }
}

layout! {
    DetailsPatch as Plain: |patch, out| out.message(patch), |input| input.message();
}
