//! `kubectl sarsen status`: lists all clusters in a namespace, or shows one cluster in detail.

use super::connection::unknown;
use super::snapshot::{InstanceReport, Operator, RoleReport, Snapshot};
use super::text::{age, bytes, cell, table};
use crate::api::{GroupStatus, ReplacementStatus, SarsenCluster, Span, Waiting};
use crate::plan::Ms;
use crate::plan::instant;
use kube::ResourceExt;
use serde::Serialize;
use std::fmt::{self, Display, Formatter};

/// The summaries of all clusters in a namespace.
#[derive(Serialize)]
pub struct Clusters {
    /// The Kubernetes namespace.
    pub namespace: String,
    /// Rows sorted by cluster name.
    pub items: Vec<Row>,
}

/// A one-line summary of a cluster.
#[derive(Default, Serialize)]
pub struct Row {
    name: String,
    pub phase: String,
    ready: String,
    shards: String,
    version: String,
    pub message: String,
}

impl Row {
    /// Builds the row from the cluster's last written status.
    pub fn new(cluster: &SarsenCluster) -> Row {
        let status = cluster.status.clone().unwrap_or_default();
        let is_new = status.phase.is_empty();
        Row {
            name: cluster.name_any(),
            phase: if is_new { "New".into() } else { status.phase },
            ready: status.ready,
            shards: status.shards,
            version: status.version,
            message: if is_new { "the operator has not reconciled it yet".into() } else { status.message },
        }
    }

    /// Builds the row for an object that this version cannot parse.
    pub fn unreadable(name: String, message: String) -> Row {
        Row { name, phase: "Invalid".into(), message, ..Row::default() }
    }
}

impl Clusters {
    pub fn names(&self) -> Vec<String> {
        self.items.iter().map(|row| row.name.clone()).collect()
    }

    /// Formats the error message for a cluster name that is not in the list.
    pub fn lacks(&self, name: &str) -> String {
        unknown("database", name, &self.namespace, &self.names())
    }
}

impl Display for Clusters {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        if self.items.is_empty() {
            return writeln!(f, "no databases in namespace {}", self.namespace);
        }
        let rows = self.items.iter().map(|row| {
            let [ready, shards, version] =
                [&row.ready, &row.shards, &row.version].map(|text| cell(Some(text)));
            [row.name.clone(), row.phase.clone(), ready, shards, version, row.message.clone()]
        });
        f.write_str(&table(["NAME", "PHASE", "READY", "SHARDS", "VERSION", "MESSAGE"], rows))
    }
}

/// The detailed status of one cluster.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    #[serde(flatten)]
    row: Row,
    operator: Operator,
    groups: Vec<GroupStatus>,
    instances: Vec<InstanceReport>,
    replacements: Vec<ReplacementStatus>,
    waiting: Vec<Waiting>,
    #[serde(skip)]
    now: Ms,
}

pub fn status(known: &Snapshot) -> Status {
    let reported = &known.observed.status;
    Status {
        row: Row::new(&known.cluster),
        operator: known.operator.clone(),
        groups: reported.groups.clone(),
        instances: known.instances(),
        replacements: reported.replacements.clone(),
        waiting: reported.waiting.clone(),
        now: known.observed.now,
    }
}

impl Display for Status {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        let row = &self.row;
        writeln!(f, "{}: {}, {}", row.name, row.phase, row.message)?;
        if self.operator == Operator::Gone {
            writeln!(f, "{NO_OPERATOR}")?;
        }
        let [ready, shards, version] = [&row.ready, &row.shards, &row.version].map(|text| cell(Some(text)));
        writeln!(f, "{ready} instances ready, {shards} shards with all copies, version {version}")?;
        let groups = self.groups.iter().map(|group| {
            let numbers =
                [group.desired, group.ready, group.updated, group.leaving, group.initializing_shards];
            let [desired, ready, updated, leaving, copying] = numbers.map(|number| number.to_string());
            [group.name.clone(), desired, ready, updated, leaving, copying]
        });
        section(f, &table(["GROUP", "WANTED", "READY", "UPDATED", "LEAVING", "SHARDS COPYING"], groups))?;
        let instances = self.instances.iter().map(|instance| self.instance(instance));
        section(f, &table(["INSTANCE", "MACHINE", "ZONE", "READY", "ROLE", "TROUBLE"], instances))?;
        let replacements = self.replacements.iter().map(|one| self.replacement(one));
        section(f, &table(["OLD", "NEW", "REASON", "AGE", "STEP", "COPIED", "TIME LEFT"], replacements))?;
        let waiting = self.waiting.iter().map(|one| self.waits(one));
        section(f, &table(["WAITS", "REASON", "MESSAGE"], waiting))
    }
}

/// Warning shown when no operator is running, to explain the lack of progress.
pub const NO_OPERATOR: &str = "No operator holds the lease sarsen-operator in this namespace: this status may be stale, and failures are not being repaired.";

/// Writes a blank line and the table, unless the table is empty.
pub fn section(f: &mut Formatter, table: &str) -> fmt::Result {
    if table.is_empty() { Ok(()) } else { write!(f, "\n{table}") }
}

impl Status {
    fn waits(&self, waiting: &Waiting) -> [String; 3] {
        let about = if waiting.about.is_empty() { &self.row.name } else { &waiting.about };
        [about.clone(), waiting.reason.clone(), waiting.message.clone()]
    }

    fn instance(&self, instance: &InstanceReport) -> [String; 6] {
        let ready = if instance.ready { "yes" } else { "no" };
        let lost = instance.evidence.as_ref().map(|evidence| {
            let age = age(self.now, evidence.since.as_millisecond());
            format!("may be lost, {} for {age}", evidence.reason)
        });
        let trouble = lost.iter().chain(&instance.trouble).cloned().collect::<Vec<_>>().join("; ");
        [
            instance.name.clone(),
            cell(instance.machine.as_deref()),
            cell(instance.zone.as_deref()),
            ready.into(),
            instance.role.to_string(),
            cell(Some(&trouble)),
        ]
    }

    fn replacement(&self, one: &ReplacementStatus) -> [String; 7] {
        let copied = match one.bytes_total {
            0 => "-".into(),
            total => format!("{} of {}", bytes(one.bytes_done), bytes(total)),
        };
        [
            one.old.clone(),
            cell(Some(&one.new)),
            one.reason.clone(),
            instant(&one.started_at).map_or("-".into(), |since| age(self.now, since)),
            one.step.clone(),
            copied,
            one.eta_seconds.map_or("-".into(), |seconds| Span::seconds(seconds).to_string()),
        ]
    }
}

impl Display for RoleReport {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            RoleReport::Member => f.write_str("member"),
            RoleReport::Replaces { other } => write!(f, "replaces {other}"),
            RoleReport::ReplacedBy { other } => write!(f, "replaced by {other}"),
            RoleReport::Leaving => f.write_str("leaving"),
            RoleReport::Abandoned => f.write_str("not needed"),
            RoleReport::Gone => f.write_str("gone, claim kept"),
        }
    }
}
