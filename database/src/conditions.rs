//! Abnormal conditions of this node. The status, readiness, metrics and `/` endpoints all report this one list.
//!
//! Every condition is derived from the current state, so none can outlive its cause.

use cluster_core::safety;
use cluster_core::view::View;
use std::collections::{BTreeMap, BTreeSet};

macro_rules! conditions {
    ($($(#[doc = $doc:literal])+ $name:ident = $word:literal,)+) => {
        /// An abnormal state that an operator should know about.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Condition {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Condition {
            pub const ALL: &[Condition] = &[$(Condition::$name,)+];

            /// Returns the condition's name in JSON and metrics.
            pub fn word(self) -> &'static str {
                match self {
                    $(Condition::$name => $word,)+
                }
            }
        }
    };
}

conditions! {
    /// The node rejects writes, and still answers queries.
    ReadOnly = "read_only",
    /// The node's disk, CPU or network is much worse than that of the others.
    Sick = "sick",
    /// This machine's clock disagrees with other evidence.
    ClockDoubted = "clock_doubted",
    /// The retention was recently shortened, and the hidden samples can still be restored.
    RetentionShortened = "retention_shortened",
    /// Samples on this node's disk are damaged or missing.
    Damage = "damage",
    /// Acknowledged samples may be gone for good.
    Gap = "gap",
    /// The node rejects new series.
    SeriesLimit = "series_limit",
    /// Background work panicked recently.
    WorkRestarted = "work_restarted",
    /// Backups are scheduled, but the last good one is too old.
    BackupOverdue = "backup_overdue",
    /// The latest backup or prune fails.
    BackupFailing = "backup_failing",
    /// The last good backup was only on a node that is gone.
    BackupMissing = "backup_missing",
    /// Any node keeps refusing whole requests, whose data their senders drop.
    WritesRefused = "writes_refused",
    /// The node has no room for the metadata of new metrics.
    MetadataLimit = "metadata_limit",
    /// Rules fail on any node, or another node cannot deliver its alerts.
    RulesFailing = "rules_failing",
    /// The turns of a rule group are postponed on any node.
    RulesPostponed = "rules_postponed",
    /// Raw samples stay, because their rollup fails.
    RollupsFailing = "rollups_failing",
    /// The limits of a namespace have recently refused requests to this node.
    Throttled = "throttled",
    /// An Alertmanager does not take this node's alerts.
    AlertsUndelivered = "alerts_undelivered",
    /// The node was started on a snapshot, and lacks the settings for some of its data.
    SettingsMissing = "settings_missing",
    /// The HTTP port is reachable from the network and has no authentication.
    Unauthenticated = "unauthenticated",
    /// Some nodes require credentials, and others do not.
    OpenNode = "open_node",
    /// Connections between nodes are not encrypted.
    Unencrypted = "unencrypted",
    /// A certificate file expires soon or has expired.
    CertificateExpiring = "certificate_expiring",
    /// Files with certificates or credentials have changed, and cannot be used.
    CredentialsInvalid = "credentials_invalid",
    /// A part of this node's configuration does not have the effect that it seems to have.
    ConfigurationIgnored = "configuration_ignored",
}

impl Condition {
    /// Returns whether clients without credentials may read the message, because it names no namespace and no series.
    pub fn is_public(self) -> bool {
        use Condition::*;
        matches!(
            self,
            ReadOnly
                | Sick
                | ClockDoubted
                | Damage
                | WorkRestarted
                | Unauthenticated
                | OpenNode
                | Unencrypted
                | CertificateExpiring
                | CredentialsInvalid
        )
    }
}

/// Active conditions. Each has a one-sentence message, without a full stop, that gives the problem, cause and fix.
pub type Conditions = BTreeMap<Condition, String>;

/// Summarizes the damage, if any. Entries are deduplicated, because one damaged location may affect many shards.
pub(crate) fn damage(found: &[model::Damage]) -> Option<String> {
    let places: BTreeSet<&str> = found.iter().map(|damage| damage.what.as_str()).collect();
    let first = places.first()?;
    let more = match places.len() {
        1 => String::new(),
        count => format!("; and {} more, which `sarsen status` lists", count - 1),
    };
    Some(format!("samples on this node's disk are damaged, unreadable or missing: {first}{more}"))
}

/// Warns if some nodes require no credentials although others do. Clients without credentials can read the warning, so
/// it names no address.
pub(crate) fn open_nodes(view: &View) -> Option<String> {
    let (open, all) = (safety::open_nodes(view).len(), view.nodes.len());
    (open > 0).then(|| {
        format!(
            "{open} of {all} nodes serve all data without credentials, unlike the others; `sarsen cluster nodes` names them: restart them with --web-config-file"
        )
    })
}
