//! `kubectl sarsen why`: explains the state of an instance or a cluster.

use super::events::{EventReport, events_table, latest};
use super::snapshot::{InstanceReport, Operator, Snapshot};
use super::status::{NO_OPERATOR, Row, section};
use super::text::{age, cell, table};
use crate::plan::Ms;
use crate::render::names::claim;
use k8s_openapi::api::core::v1::Event;
use k8s_openapi::jiff::Timestamp;
use serde::Serialize;
use std::fmt::{self, Display, Formatter};

/// Conditions that are `True` in a healthy cluster. All other conditions are `False` in a healthy cluster.
const GOOD: [&str; 4] = ["Ready", "Available", "SpecValid", "MachinesVisible"];

/// The report on an instance or a cluster.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Why {
    name: String,
    /// One-line summary.
    state: String,
    operator: Operator,
    findings: Vec<Finding>,
    events: Vec<EventReport>,
    #[serde(skip)]
    now: Ms,
}

/// A problem in the report.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Finding {
    /// Name of the affected instance, group or cluster.
    about: String,
    source: Source,
    reason: String,
    since: Option<Timestamp>,
    message: String,
}

#[derive(Clone, Copy, Debug, Serialize)]
enum Source {
    /// Evidence of loss, recorded on the PVC.
    Evidence,
    Pod,
    /// A deferral in the cluster's status.
    Waits,
    Condition,
}

/// Builds the report for `instance`, or for the whole cluster if it is `None`.
pub fn why(known: &Snapshot, instance: Option<&str>, events: &[Event]) -> Why {
    let cluster = &known.observed.name;
    let mut instances = known.instances();
    instances.retain(|one| instance.is_none_or(|name| one.name == name));
    let group = instances.first().filter(|_| instance.is_some()).map(|one| one.group.clone());
    let mut findings: Vec<Finding> = instances.iter().flat_map(|one| of_instance(known, one)).collect();
    let concerns = |about: &str| match instance {
        None => true,
        // Deferrals for the cluster or for the instance's group also affect the instance.
        Some(name) => about.is_empty() || about == name || Some(about) == group.as_deref(),
    };
    findings.extend(known.observed.status.waiting.iter().filter(|waiting| concerns(&waiting.about)).map(
        |waiting| Finding {
            about: if waiting.about.is_empty() { cluster.clone() } else { waiting.about.clone() },
            source: Source::Waits,
            reason: waiting.reason.clone(),
            since: None,
            message: waiting.message.clone(),
        },
    ));
    findings.extend(conditions(known));
    let mut names: Vec<String> =
        instances.iter().flat_map(|one| [one.name.clone(), claim(&one.name)]).collect();
    let state = match instance {
        Some(_) => instances.first().map(|one| format!("{} of group {} of {cluster}", one.role, one.group)),
        None => {
            names.push(cluster.clone());
            let row = Row::new(&known.cluster);
            Some(format!("{}, {}", row.phase, row.message))
        }
    };
    Why {
        name: instance.unwrap_or(cluster).into(),
        state: state.unwrap_or_default(),
        operator: known.operator.clone(),
        findings,
        events: latest(events, &names),
        now: known.observed.now,
    }
}

fn of_instance(known: &Snapshot, instance: &InstanceReport) -> Vec<Finding> {
    let finding = |source, reason: &str, since, message: String| Finding {
        about: instance.name.clone(),
        source,
        reason: reason.into(),
        since,
        message,
    };
    let replacements = &known.observed.status.replacements;
    let evidence = instance.evidence.as_ref().map(|evidence| {
        let reported = replacements.iter().find(|one| one.old == instance.name && one.new.is_empty());
        let message = reported.map_or_else(|| "it may be lost".to_owned(), |one| one.message.clone());
        finding(Source::Evidence, &evidence.reason, Some(evidence.since), message)
    });
    let trouble = instance.trouble.clone().map(|trouble| finding(Source::Pod, "NotReady", None, trouble));
    evidence.into_iter().chain(trouble).collect()
}

/// Returns a finding for each condition that does not have its healthy value.
fn conditions(known: &Snapshot) -> impl Iterator<Item = Finding> {
    let conditions = known.observed.status.conditions.iter();
    let is_wrong = |status: &str, kind: &str| status != if GOOD.contains(&kind) { "True" } else { "False" };
    conditions.filter(move |one| is_wrong(&one.status, &one.type_)).map(|one| Finding {
        about: known.observed.name.clone(),
        source: Source::Condition,
        reason: format!("{}={} {}", one.type_, one.status, one.reason),
        since: Some(one.last_transition_time.0),
        message: one.message.clone(),
    })
}

impl Display for Why {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        writeln!(f, "{}: {}", self.name, self.state)?;
        if self.operator == Operator::Gone {
            writeln!(f, "{NO_OPERATOR}")?;
        }
        if self.findings.is_empty() {
            writeln!(f, "Nothing is wrong with it.")?;
        }
        let rows = self.findings.iter().map(|one| {
            let since = one.since.map(|since| age(self.now, since.as_millisecond()));
            let source = format!("{:?}", one.source);
            [one.about.clone(), source, one.reason.clone(), cell(since.as_deref()), one.message.clone()]
        });
        section(f, &table(["ABOUT", "FOUND IN", "REASON", "FOR", "MESSAGE"], rows))?;
        section(f, &events_table(&self.events, self.now))
    }
}
