//! The series in which the database keeps its own state: `docs/format/rules.md` and `ingest::otlp::deltas`.

use crate::labels::{self, METRIC_NAME};
use crate::{Labels, MatchOp, Matcher};

/// The label with the file of a rule group.
pub const RULE_FILE: &str = "rule_file";
/// The label with the name of a rule group.
pub const RULE_GROUP: &str = "rule_group";
/// Prefix of the result's labels in the state of an alert. It keeps the state out of users' selectors.
pub const SOURCE: &str = "source_";
/// The label with the metric name of a stream of deltas.
pub const METRIC: &str = "metric";
/// The label with the id of a stream of deltas.
pub const STREAM: &str = "stream";

/// A metric that holds state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reserved {
    RuleCheckpoint,
    AlertState,
    DeltaPoints,
    DeltaTotals,
}

impl Reserved {
    pub const ALL: [Reserved; 4] =
        [Reserved::RuleCheckpoint, Reserved::AlertState, Reserved::DeltaPoints, Reserved::DeltaTotals];

    pub const fn name(self) -> &'static str {
        match self {
            Reserved::RuleCheckpoint => "sarsen_rule_group_recorded_timestamp_seconds",
            Reserved::AlertState => "sarsen_rule_alert_state",
            Reserved::DeltaPoints => "sarsen_delta_points",
            Reserved::DeltaTotals => "sarsen_delta_totals",
        }
    }

    /// Returns the metric that label bytes name. They need not be canonical.
    #[inline]
    pub fn named_in(mut bytes: &[u8]) -> Option<Reserved> {
        loop {
            let (name, value, rest) = labels::take_pair(bytes)?;
            if name == METRIC_NAME.as_bytes() {
                return Reserved::ALL.into_iter().find(|metric| metric.name().as_bytes() == value);
            }
            bytes = rest;
        }
    }

    /// Returns whether a series of this metric is read as state. A copy that another system wrote has further labels.
    pub fn is_state(self, labels: &Labels) -> bool {
        match self {
            Reserved::AlertState => labels.iter().filter(|(name, _)| !name.starts_with(SOURCE)).count() == 6,
            _ => labels.iter().count() == 3,
        }
    }
}

/// Returns the selector for the state of the alerts whose result matches `selector`.
pub fn alert_state_of(selector: &[Matcher]) -> Vec<Matcher> {
    let mut state = selector.to_vec();
    state.iter_mut().for_each(|matcher| matcher.name.insert_str(0, SOURCE));
    state.push(Matcher::equal(METRIC_NAME, Reserved::AlertState.name()));
    state
}

/// Returns the matcher for the helper series of all deltas.
pub fn delta_helpers() -> Matcher {
    let names = [Reserved::DeltaPoints, Reserved::DeltaTotals].map(Reserved::name);
    Matcher::new(METRIC_NAME, MatchOp::Matches, names.join("|")).expect("BUG: the regex is invalid")
}
