//! The samples that tell which time a rollup has replaced. They travel with the groups in exports and snapshots, which
//! have no control state. `docs/format/rollups.md` has the format.

use super::rollups::from_definition;
use cluster_core::rollups::Times;
use model::downsample::TIMES;
use model::labels::METRIC_NAME;
use model::rollup::{RULE, Rule};
use model::{Labels, Matcher, Samples, TimeRange, namespace};
use std::sync::Arc;

pub(crate) const METRIC: &str = "sarsen_rollup";
/// The value of [`RULE`] in a description. It hides the series like those of groups.
pub const DESCRIPTION: &str = "description";
const SUMMARIZED_UNTIL: &str = "summarized_until";

/// A time that a rule has replaced.
#[derive(Clone)]
pub struct Description {
    pub rule: Arc<Rule>,
    pub times: TimeRange,
    /// The cluster and the namespace that the groups come from.
    pub source: String,
    /// The time up to which an export has only summaries of the groups.
    pub summarized_until: Option<i64>,
}

impl Description {
    /// Describes the groups of a namespace in this `cluster`.
    pub fn new(rule: &Arc<Rule>, times: TimeRange, cluster: u128, namespace: &str) -> Description {
        let source = format!("{cluster:032x}/{namespace}");
        Description { rule: rule.clone(), times, source, summarized_until: None }
    }

    /// Returns the part up to the last possible horizon at or before `end`, if the time goes on after `end`.
    pub fn cut_at(self, end: i64) -> Option<Description> {
        let times = TimeRange::new(self.times.min.0, self.rule.floor(end));
        (end < self.times.max.0 && times.min <= times.max).then_some(Description { times, ..self })
    }

    /// Returns the control state for a `part` of the described time.
    pub fn record_of(&self, part: TimeRange) -> Times {
        let mut times = Times::from_iter([part]);
        times.is_imported = true;
        times.summarized_until = self.summarized_until;
        times
    }

    /// Returns the selector for all descriptions.
    pub fn selector() -> Vec<Matcher> {
        vec![Matcher::equal(METRIC_NAME, METRIC), Matcher::equal(RULE, DESCRIPTION)]
    }

    /// Returns the matcher for all series but descriptions.
    pub fn others() -> Matcher {
        Matcher::not_equal(RULE, DESCRIPTION)
    }

    /// Excludes descriptions from the selector of a removal, unless it asks for them. Groups that stay need them.
    pub fn spare(mut selector: Vec<Matcher>) -> Vec<Matcher> {
        let may_match = |matcher: &Matcher| match &*matcher.name {
            METRIC_NAME => matcher.matches(METRIC),
            RULE => matcher.matches(DESCRIPTION) && matcher.value != DESCRIPTION,
            "rule" | "source" | SUMMARIZED_UNTIL | namespace::LABEL => true,
            _ => matcher.matches_missing(),
        };
        selector.extend(selector.iter().all(may_match).then(Description::others));
        selector
    }

    pub fn labels(&self) -> Labels {
        let labels = Labels::default().with(METRIC_NAME, METRIC).with(RULE, DESCRIPTION);
        let labels = labels.with("rule", &self.rule.definition).with("source", &self.source);
        match self.summarized_until {
            Some(time) => labels.with(SUMMARIZED_UNTIL, &time.to_string()),
            None => labels,
        }
    }

    /// Returns the labels under which the namespace `name` stores the description.
    pub fn labels_in(&self, name: &str) -> Labels {
        Labels::from_canonical(&[&namespace::prefix(name), self.labels().as_bytes()].concat())
    }

    pub fn sample(&self) -> Samples {
        Samples {
            timestamps: vec![self.times.max.0],
            values: vec![(self.times.min.0 - 1) as f64],
            ..Samples::default()
        }
    }

    /// Returns `None` if the sample is not a valid description.
    pub fn parse(labels: &Labels, timestamp: i64, value: f64) -> Option<Description> {
        let rule = from_definition(labels.get("rule")?)?;
        let times = TimeRange::new((value as i64).checked_add(1)?, timestamp);
        let is_aligned = [times.min.0 - 1, times.max.0].iter().all(|time| rule.floor(*time) == *time);
        let summarized_until = labels
            .get(SUMMARIZED_UNTIL)
            .and_then(|text| text.parse().ok())
            .filter(|time| times.contains(*time));
        let found = Description { rule, times, source: labels.get("source")?.to_owned(), summarized_until };
        (is_aligned && times.min <= times.max && TIMES.hull(times) == TIMES && found.labels() == *labels)
            .then_some(found)
    }
}
