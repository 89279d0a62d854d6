//! The one list of everything that needs attention. Conditions, notices, the log and the alerts are views of it.

use crate::words::words;
use crate::{Explosion, Notice, Refusal, RefusalCause, Safety, Silence};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

words! {
    /// The urgency of a problem.
    Severity {
        /// The problem has ended recently, or it is a stray request.
        Info = "info",
        /// The problem needs attention.
        Warning = "warning",
        /// Data or alerts are being lost, or writes have stopped.
        Critical = "critical",
    }
}

words! {
    /// The kind of a problem.
    ProblemKind {
        /// The node rejects writes, and still answers queries.
        ReadOnly = "read_only",
        /// The node's disk, CPU or network is much worse than that of the others.
        Sick = "sick",
        /// The machine's clock disagrees with other evidence.
        ClockDoubted = "clock_doubted",
        /// The retention was recently shortened, and the hidden samples can still be restored.
        RetentionShortened = "retention_shortened",
        /// Samples on the node's disk are damaged or missing.
        Damage = "damage",
        /// Acknowledged samples may be gone for good.
        Gap = "gap",
        /// An object of the cold tier is missing or corrupt.
        ColdObjectLost = "cold_object_lost",
        /// The node cannot use the location of the cold tier, or cannot bring blocks back from it.
        ColdFailing = "cold_failing",
        /// The node rejects new series.
        SeriesLimit = "series_limit",
        /// The node rejects the new series of one metric.
        Explosion = "explosion",
        /// Background work panicked recently.
        WorkRestarted = "work_restarted",
        /// Backups are scheduled, but the last good one is too old.
        BackupOverdue = "backup_overdue",
        /// The latest backup or prune fails.
        BackupFailing = "backup_failing",
        /// The last good backup was only on a node that is gone.
        BackupMissing = "backup_missing",
        /// Whole requests are refused, and their senders drop the data.
        WritesRefused = "writes_refused",
        /// The node has no room for the metadata of new metrics.
        MetadataLimit = "metadata_limit",
        /// Rules fail.
        RulesFailing = "rules_failing",
        /// The turns of a rule group are postponed.
        RulesPostponed = "rules_postponed",
        /// Raw samples stay, because their rollup fails.
        RollupsFailing = "rollups_failing",
        /// A limit of a namespace delays its writes, or refuses its queries.
        Throttled = "throttled",
        /// A namespace has reached its `series_max`.
        SeriesMax = "series_max",
        /// An Alertmanager does not take the node's alerts.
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
        /// The nodes keep accepting different credentials.
        CredentialsDiffer = "credentials_differ",
        /// The keys of an OpenID Connect issuer cannot be fetched.
        IssuerUnreachable = "issuer_unreachable",
        /// A part of the node's configuration does not have the effect that it seems to have.
        ConfigurationIgnored = "configuration_ignored",
        /// Some samples of writes are rejected.
        SamplesRejected = "samples_rejected",
        /// Requests reach a limit of the node.
        LimitReached = "limit_reached",
        /// TLS handshakes fail.
        HandshakesFailing = "handshakes_failing",
        /// The senders of a namespace have stopped.
        SendersSilent = "senders_silent",
        /// Senders need a setting.
        Suggestion = "suggestion",
    }
}

impl ProblemKind {
    /// Returns the severity of a problem of this kind while it lasts.
    pub fn severity(self) -> Severity {
        use ProblemKind::*;
        match self {
            ReadOnly | Damage | Gap | ColdObjectLost | WritesRefused | AlertsUndelivered => {
                Severity::Critical
            }
            _ => Severity::Warning,
        }
    }

    /// Returns the [condition](crate::Condition) that reports this kind, if there is one.
    pub fn condition(self) -> Option<ProblemKind> {
        use ProblemKind::*;
        match self {
            Explosion => Some(SeriesLimit),
            SeriesMax => Some(Throttled),
            SamplesRejected | LimitReached | HandshakesFailing | SendersSilent | Suggestion | Unknown => None,
            kind => Some(kind),
        }
    }

    /// Returns the `kind` of the [`Notice`] that reports this kind.
    pub fn notice(self) -> &'static str {
        match self {
            ProblemKind::SamplesRejected | ProblemKind::LimitReached => REJECTIONS,
            kind => kind.condition().unwrap_or(kind).word(),
        }
    }
}

const REJECTIONS: &str = "rejections";

/// The response of `GET /api/v1/status/problems`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Problems {
    /// The replication health of the cluster. It is `unknown` while the node is starting.
    pub safety: Safety,
    /// A short, more specific form of `safety` for display.
    pub title: String,
    /// The problems of all nodes that the client may see, most severe first.
    pub problems: Vec<Problem>,
}

/// One cause that needs attention. `kind`, `reason` and `namespace` identify it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Problem {
    pub kind: ProblemKind,
    /// A word that tells problems of one kind apart, such as the key of a limit. It may be empty.
    pub reason: String,
    pub severity: Severity,
    /// The namespace that owns the problem. The texts name no other. Null for a problem of the administrators.
    pub namespace: Option<String>,
    /// A sentence, without a full stop, that says what happens and why.
    pub cause: String,
    /// A sentence, without a full stop, that says what to do.
    pub fix: String,
    /// Ids of the nodes that report the problem. `cause` and `fix` are those of the first.
    pub nodes: Vec<String>,
    /// The texts of the nodes that describe the problem differently, by their ids.
    pub other_texts: BTreeMap<String, String>,
    /// The requests that the problem has affected.
    pub refusals: Vec<Refusal>,
    /// The metric that fills a series limit, if one does.
    pub explosion: Option<Explosion>,
}

impl Problem {
    pub fn new(kind: ProblemKind, cause: impl Into<String>, fix: impl Into<String>) -> Problem {
        Problem {
            kind,
            severity: kind.severity(),
            cause: cause.into(),
            fix: fix.into(),
            ..Problem::default()
        }
    }

    /// Creates a problem from a message of the form `CAUSE; FIX`, which is that of Sarsen's errors.
    pub fn from_message(kind: ProblemKind, message: &str) -> Problem {
        let (cause, fix) = message.split_once("; ").unwrap_or((message, ""));
        Problem::new(kind, cause, fix)
    }

    pub fn with_reason(self, reason: impl Into<String>) -> Problem {
        Problem { reason: reason.into(), ..self }
    }

    pub fn in_namespace(self, namespace: impl Into<String>) -> Problem {
        Problem { namespace: Some(namespace.into()), ..self }
    }

    /// Returns the fields that identify the problem.
    pub fn key(&self) -> (ProblemKind, String, Option<String>) {
        (self.kind, self.reason.clone(), self.namespace.clone())
    }

    /// Returns the cause and the fix as one message.
    pub fn text(&self) -> String {
        if self.fix.is_empty() { self.cause.clone() } else { format!("{}; {}", self.cause, self.fix) }
    }
}

/// Converts the notice of a node of 0.4.0 or earlier, which has no list of problems.
impl From<Notice> for Problem {
    fn from(Notice { kind, text, nodes }: Notice) -> Problem {
        let problem = match &*kind {
            REJECTIONS => Problem::new(ProblemKind::LimitReached, text, ""),
            kind => Problem::from_message(ProblemKind::from_word(kind), &text),
        };
        Problem { nodes, ..problem }
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Problem {
        let kind = match refusal.cause {
            RefusalCause::Handshake => ProblemKind::HandshakesFailing,
            RefusalCause::Samples => ProblemKind::SamplesRejected,
            RefusalCause::Throttled => ProblemKind::Throttled,
            _ => ProblemKind::WritesRefused,
        };
        let problem = Problem::new(kind, format!("{}: {}", refusal.effect(), refusal.error), &refusal.fix);
        Problem {
            reason: refusal.cause.word().to_owned(),
            severity: if refusal.lasting { problem.severity } else { Severity::Info },
            refusals: vec![refusal],
            ..problem
        }
    }
}

impl Silence {
    /// Returns the problem. `duration` is `seconds` as text.
    pub fn problem(&self, duration: &str) -> Problem {
        let cause = format!("the senders of `{}` stopped {duration} ago", self.namespace);
        let fix = "check that they run, their logs and the load balancer";
        Problem::new(ProblemKind::SendersSilent, cause, fix).in_namespace(&self.namespace)
    }
}
