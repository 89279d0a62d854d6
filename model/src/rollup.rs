//! Rollups: aggregates across series, which replace old raw samples.
//!
//! ```text
//! raw      m{job="a", pod="a-1"}, m{job="a", pod="a-2"}, …
//! stored   m{job="a", pod="<aggregated>", __sarsen_rollup__="<id of the rule>", __sarsen_field__="increase"}, …
//! ```
//!
//! Each field of a group is an ordinary series with one sample at the end of each interval, so storage, replication,
//! retention and downsampling need to know nothing about it. `docs/decisions/0018-rollups.md` has the reasons.
//!
//! Invariant: within [`Rollup::times`] only the groups count, and outside of them only the raw samples.

use crate::downsample::{DAY_MS, Resolution, TIMES, floor_day};
use crate::labels::{self, METRIC_NAME};
use crate::time::WINDOW_MS;
use crate::{Labels, MatchOp, Matcher, SeriesKey, TimeRange};
use std::sync::Arc;

/// The label of a group's series that holds [`Rule::id`].
pub const RULE: &str = "__sarsen_rollup__";
/// The label of a group's series that holds its [`Field`].
pub const FIELD: &str = "__sarsen_field__";
/// The value of a dropped label.
pub const PLACEHOLDER: &str = "<aggregated>";
/// The labels that no rule drops.
pub const ALWAYS_KEPT: [&str; 5] = [METRIC_NAME, "__type__", "__unit__", "le", "quantile"];
/// Time behind a horizon in which raw samples stay as predecessors. A [`Seam::Carry`] stands for older ones.
pub const PREDECESSOR_MS: i64 = 3_600_000;

/// An aggregate of a group in one interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    /// Number of series that an instant selector returns at the end of the interval.
    Count,
    /// Sum of their values.
    Sum,
    Min,
    Max,
    /// Sum of the increases of the samples, each spread evenly over the time since its predecessor.
    Increase,
    /// 1 if `Sum` or `Increase` is missing, because the values cannot be added.
    Irregular,
}

impl Field {
    pub const ALL: [Field; 6] =
        [Field::Count, Field::Sum, Field::Min, Field::Max, Field::Increase, Field::Irregular];

    /// Returns the value of the label [`FIELD`].
    pub fn name(self) -> &'static str {
        ["count", "sum", "min", "max", "increase", "irregular"][self as usize]
    }

    /// Returns the field that a series stores, or `None` for a raw series.
    pub fn of(labels: &Labels) -> Option<Field> {
        let name = labels.get(FIELD)?;
        Field::ALL.into_iter().find(|field| field.name() == name)
    }
}

/// A series of a group that concerns the increases across a horizon. It has a sample only at that horizon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seam {
    /// 1 if the group has its share of the increases since the predecessors that stay. Otherwise the time after the
    /// horizon gets them whole.
    Spread,
    /// The increase of one series in the `length_ms` after the horizon, which end a gap whose start is deleted. It
    /// stands for all increases of that time, so that samples which arrive later count nothing twice.
    Carry { series: u64, length_ms: i64 },
}

impl Seam {
    /// The regular expression for the [names](Seam::name) of all seams.
    pub const NAMES: &str = "spread|carry:.*";

    /// Returns the value of the label [`FIELD`].
    pub fn name(self) -> String {
        match self {
            Seam::Spread => "spread".to_owned(),
            Seam::Carry { series, length_ms } => format!("carry:{series:016x}:{length_ms}"),
        }
    }

    /// Returns the seam that a series stores, if it stores one.
    pub fn of(labels: &Labels) -> Option<Seam> {
        let name = labels.get(FIELD)?;
        let Some((series, length)) = name.strip_prefix("carry:").and_then(|rest| rest.split_once(':')) else {
            return (name == "spread").then_some(Seam::Spread);
        };
        let length_ms = length.parse().ok().filter(|ms| (1..TIMES.max.0).contains(ms))?;
        Some(Seam::Carry { series: u64::from_str_radix(series, 16).ok()?, length_ms })
    }

    /// Returns the number by which a carry names a raw series, in any namespace or cluster.
    pub fn series(raw: &Labels) -> u64 {
        let own = raw.retain_names(|name| name != crate::namespace::TENANT_LABEL.as_bytes());
        SeriesKey([0; 4]).hash(own.as_bytes()).0 as u64
    }
}

/// The metrics to aggregate, and how. Any change of these gives a rule with another id.
#[derive(Debug)]
pub struct Rule {
    pub id: String,
    /// The text from which the control plane and exports restore the rule.
    pub definition: String,
    /// The regular expression for metric names, as the user wrote it.
    pub metrics: String,
    /// Matchers for the metric names. They exclude those of earlier rules.
    pub names: Vec<Matcher>,
    pub labels: Vec<String>,
    /// Whether `labels` are the kept ones, and not the dropped ones.
    pub is_by: bool,
    pub interval: Resolution,
}

impl Rule {
    pub fn drops(&self, label: &str) -> bool {
        let is_internal =
            [crate::namespace::LABEL, crate::namespace::TENANT_LABEL, RULE, FIELD].contains(&label);
        !is_internal
            && !ALWAYS_KEPT.contains(&label)
            && self.labels.iter().any(|one| one == label) != self.is_by
    }

    pub fn has_metric(&self, name: &str) -> bool {
        self.names.iter().all(|matcher| matcher.matches(name))
    }

    /// Returns false if `selector` names a metric that the rule does not have.
    pub fn may_concern(&self, selector: &[Matcher]) -> bool {
        let mut names = selector.iter().filter(|one| one.name == METRIC_NAME && one.op == MatchOp::Equal);
        names.all(|name| self.has_metric(&name.value))
    }

    /// Returns whether `matcher` can tell the values of a dropped label apart, and so select only a part of a group.
    pub fn is_split_by(&self, matcher: &Matcher) -> bool {
        self.drops(&matcher.name) && tells_values_apart(matcher)
    }

    /// Returns the dropped label by which `selector` selects only a part of a group, if it does.
    pub fn splitting_label<'a>(&self, selector: &'a [Matcher]) -> Option<&'a str> {
        let matcher = selector.iter().find(|one| self.is_split_by(one))?;
        self.may_concern(selector).then_some(&matcher.name)
    }

    /// Returns the labels of the group of a raw series.
    pub fn group(&self, raw: &Labels) -> Labels {
        let mut bytes = Vec::with_capacity(raw.as_bytes().len());
        for (name, value) in raw.iter() {
            let value = if self.drops(name) { PLACEHOLDER } else { value };
            labels::push(&mut bytes, name.as_bytes(), value.as_bytes());
        }
        Labels::from_canonical(&bytes)
    }

    /// Returns the matcher for the series of the rule's groups.
    pub fn groups(&self) -> Matcher {
        Matcher::equal(RULE, &self.id)
    }

    /// Returns the selector for the rule's raw series.
    pub fn inputs(&self) -> Vec<Matcher> {
        [&self.names[..], &[raw()]].concat()
    }

    /// Rounds a time down to a possible horizon.
    pub fn floor(&self, time: i64) -> i64 {
        time.saturating_sub(time.rem_euclid(WINDOW_MS.max(self.interval.ms())))
    }

    /// Rounds a time up to a possible horizon.
    pub fn ceil(&self, time: i64) -> i64 {
        self.floor(time.saturating_add(WINDOW_MS.max(self.interval.ms()) - 1))
    }
}

/// Formats the rule as in `istio_.* without (instance, pod)`.
impl std::fmt::Display for Rule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} {} ({})",
            self.metrics,
            if self.is_by { "by" } else { "without" },
            self.labels.join(", ")
        )
    }
}

/// A rule with the time in which its groups have replaced the raw samples.
#[derive(Clone, Debug)]
pub struct Rollup {
    pub rule: Arc<Rule>,
    /// Sorted, disjoint and not adjacent. There is more than one only after a restore, an import or a long pause.
    pub times: Vec<TimeRange>,
    /// The time up to which an import has brought only summaries of the groups.
    pub summarized_until: Option<i64>,
}

impl Rollup {
    pub fn new(rule: Arc<Rule>, times: Vec<TimeRange>) -> Rollup {
        Rollup { rule, times, summarized_until: None }
    }

    /// Returns the parts of `sampled`, a time that is read from samples, in which the groups have only summaries.
    pub fn unreadable(&self, sampled: TimeRange) -> Vec<TimeRange> {
        let Some(until) = self.summarized_until else { return Vec::new() };
        let range = sampled.intersection(TimeRange::new(i64::MIN, until));
        self.times.iter().map(|times| times.intersection(range)).filter(|one| one.min <= one.max).collect()
    }

    /// Returns the end of the replaced time.
    pub fn horizon(&self) -> Option<i64> {
        self.times.last().map(|times| times.max.0)
    }

    pub fn overlaps(&self, range: &TimeRange) -> bool {
        self.times.iter().any(|times| times.overlaps(range))
    }

    /// Returns the time of the raw samples that are no longer needed, even as predecessors.
    pub fn obsolete(&self) -> impl Iterator<Item = TimeRange> {
        self.times.iter().map(|times| TimeRange::new(times.min.0, times.max.0 - PREDECESSOR_MS))
    }

    /// Returns the selector and the time of the raw samples that this rollup has kept only as predecessors for the
    /// `times` of the `next` rule. Returns `None` unless those begin at one of its horizons.
    pub fn predecessors_for(&self, next: &Rule, times: TimeRange) -> Option<(Vec<Matcher>, TimeRange)> {
        let horizon = self.times.iter().map(|own| own.max.0).find(|max| max + 1 == times.min.0)?;
        let mut selector = next.inputs();
        selector.extend(self.rule.names.iter().filter(|one| !next.names.contains(one)).cloned());
        Some((selector, TimeRange::new(horizon - PREDECESSOR_MS + 1, horizon)))
    }
}

/// A rollup that has replaced samples of a selector.
#[derive(Clone, Debug)]
pub struct Replacement {
    pub rollup: Rollup,
    /// Matchers that restrict the rollup to the series of its namespace, if a source has several.
    pub tenant: Vec<Matcher>,
    /// The dropped labels that the selected groups have.
    pub dropped: Vec<String>,
    /// Whether the selector, or the scope of the request, selects only a part of a group.
    pub is_split: bool,
    /// See [`Rollup::unreadable`].
    pub unreadable: Vec<TimeRange>,
}

impl Replacement {
    /// Returns a replacement with whole groups, all of which can be read.
    pub fn new(rollup: Rollup) -> Replacement {
        Replacement {
            rollup,
            tenant: Vec::new(),
            dropped: Vec::new(),
            is_split: false,
            unreadable: Vec::new(),
        }
    }

    /// Returns whether a series is an input or a group of the rollup.
    pub fn has(&self, labels: &Labels) -> bool {
        let matches = |matcher: &Matcher| matcher.matches(labels.get(&matcher.name).unwrap_or_default());
        self.tenant.iter().all(matches)
            && match labels.get(RULE) {
                Some(id) => id == self.rollup.rule.id,
                None => self.rollup.rule.names.iter().all(matches),
            }
    }
}

fn tells_values_apart(matcher: &Matcher) -> bool {
    let is_pattern = matcher.regex().is_some() && [".*", ".+"].contains(&&*matcher.value);
    !matcher.value.is_empty() && !is_pattern
}

/// Returns whether `labels` are those of a group of which `selector` may select only some inputs.
pub fn is_split(labels: &Labels, selector: &[Matcher]) -> bool {
    labels.get(RULE).is_some()
        && selector.iter().any(|one| labels.get(&one.name) == Some(PLACEHOLDER) && tells_values_apart(one))
}

/// Returns whether `name` is that of a label which only the series of groups have.
pub fn is_internal(name: &[u8]) -> bool {
    name == RULE.as_bytes() || name == FIELD.as_bytes()
}

/// Returns the matcher for all series that are not those of groups.
pub fn raw() -> Matcher {
    Matcher::equal(RULE, "")
}

/// Returns whether `selector` has a matcher for [`RULE`]. Only such a selector reads groups.
pub fn is_named_in(selector: &[Matcher]) -> bool {
    selector.iter().any(|matcher| matcher.name == RULE)
}

/// Excludes from `selector` the groups of which it would select only some inputs. It would take the others with them.
pub fn spare_split_groups<'a>(
    selector: &[Matcher],
    rules: impl IntoIterator<Item = &'a Rule>,
) -> Vec<Matcher> {
    let split = rules.into_iter().filter(|rule| rule.splitting_label(selector).is_some());
    selector.iter().cloned().chain(split.map(|rule| Matcher::not_equal(RULE, &rule.id))).collect()
}

/// Returns the whole days in `range`, as summaries count them. The result may be empty.
pub fn whole_days(range: TimeRange) -> TimeRange {
    TimeRange::new(floor_day(range.min.0.saturating_add(DAY_MS - 2)) + 1, floor_day(range.max.0))
}
