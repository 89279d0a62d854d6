//! `kubectl sarsen plan`: shows the operator's work in progress and its deferred work.

use super::reasons::suggested_fix;
use super::snapshot::{Operator, Snapshot};
use super::status::NO_OPERATOR;
use super::text::bytes;
use crate::api::{GroupStatus, ReplacementStatus, Span};
use serde::Serialize;
use std::fmt::{self, Display, Formatter};

/// The reports for several clusters.
#[derive(Serialize)]
#[serde(transparent)]
pub struct Plans(pub Vec<Plan>);

/// The work in progress and the deferred work of one cluster.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    name: String,
    operator: Operator,
    /// Descriptions of the work in progress.
    does: Vec<String>,
    waits: Vec<Wait>,
}

/// A deferral with its suggested fix.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Wait {
    /// Name of the affected instance, group or cluster.
    about: String,
    /// The kind of evidence of loss, if the deferred work is a replacement.
    evidence: Option<String>,
    reason: String,
    message: String,
    way_out: Option<String>,
}

/// Builds the report from the cluster's status.
pub fn plan(known: &Snapshot) -> Plan {
    let reported = &known.observed.status;
    let (made, wanted): (Vec<_>, Vec<_>) = reported.replacements.iter().partition(|one| !one.new.is_empty());
    let mut does: Vec<String> =
        made.into_iter().map(replacement).chain(reported.groups.iter().flat_map(group)).collect();
    // The status then says what is wrong with the old instance, which may be the faster way.
    if reported.replacements.iter().any(|one| one.step == "Placing") {
        does.push(reported.message.clone());
    }
    let progress =
        reported.conditions.iter().find(|known| known.type_ == "Progressing" && known.status == "True");
    if let Some(progress) = progress.filter(|_| does.is_empty()) {
        does.push(progress.message.clone());
    }
    // The condition has the figure behind the last step, or the limit of the next one.
    let is_scaling = progress.is_some_and(|progress| progress.reason == "Scaling");
    let scaling = reported.conditions.iter().find(|known| {
        known.type_ == "ScalingLimited"
            && (known.status == "True" || is_scaling && known.reason == "ScaledOut")
    });
    does.extend(scaling.map(|known| known.message.clone()));
    let name = &known.observed.name;
    let is_group = |about: &str| known.cluster.spec.groups.iter().any(|group| group.name == about);
    let waits = reported.waiting.iter().map(|waiting| {
        let about = if waiting.about.is_empty() { name } else { &waiting.about };
        let suspect = wanted.iter().find(|one| one.old == *about);
        let with_evidence = suspect.map(|one| &one.message).filter(|text| text.ends_with(&waiting.message));
        Wait {
            about: about.clone(),
            evidence: suspect.map(|one| one.reason.clone()),
            reason: waiting.reason.clone(),
            message: with_evidence.unwrap_or(&waiting.message).clone(),
            // The suggested `why` and `replace` commands do not accept group names.
            way_out: suggested_fix(&waiting.reason, if is_group(about) { name } else { about }),
        }
    });
    Plan { name: name.clone(), operator: known.operator.clone(), does, waits: waits.collect() }
}

fn replacement(one: &ReplacementStatus) -> String {
    let mut text = format!("{} ({}): {}", crate::plan::describe_replacement(one), one.reason, one.step);
    if one.bytes_total > 0 {
        text += &format!(", {} of {}", bytes(one.bytes_done), bytes(one.bytes_total));
    }
    if let Some(seconds) = one.eta_seconds {
        text += &format!(", {} left", Span::seconds(seconds));
    }
    text
}

fn group(group: &GroupStatus) -> Vec<String> {
    let GroupStatus { name, desired, instances, leaving, updated, .. } = group;
    let mut does = vec![];
    if instances < desired {
        does.push(format!("group {name} is adding {} instances", desired - instances));
    }
    if *leaving > 0 {
        does.push(format!("group {name} is removing {leaving} instances"));
    }
    if updated < instances {
        does.push(format!("group {name} is updating {} pods", instances - updated));
    }
    does
}

impl Display for Plans {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        if self.0.is_empty() {
            return writeln!(f, "no databases");
        }
        self.0.iter().try_for_each(|plan| plan.fmt(f))
    }
}

impl Display for Plan {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        let is_quiet = self.does.is_empty() && self.waits.is_empty();
        writeln!(f, "{}:{}", self.name, if is_quiet { " no changes are pending" } else { "" })?;
        if self.operator == Operator::Gone {
            writeln!(f, "  {NO_OPERATOR}")?;
        }
        for does in &self.does {
            writeln!(f, "  {does}")?;
        }
        for wait in &self.waits {
            let Wait { about, reason, message, .. } = wait;
            match &wait.evidence {
                Some(evidence) => {
                    writeln!(f, "  {about} would be replaced ({evidence}), and waits ({reason}): {message}")?
                }
                None => writeln!(f, "  {about} waits ({reason}): {message}")?,
            }
            if let Some(way_out) = &wait.way_out {
                writeln!(f, "    next step: {way_out}")?;
            }
        }
        Ok(())
    }
}
