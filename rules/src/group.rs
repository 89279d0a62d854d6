//! A validated group, and its schedule.

use crate::spec::{GroupSpec, Invalid, RuleSpec};
use crate::{Failure, Options, template};
use common::time::parse_duration_ms;
use model::labels::METRIC_NAME;
use model::{Labels, MatchOp, Matcher, SeriesKey};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const DEFAULT_INTERVAL_MS: i64 = 60_000;
const INTERVAL_MIN_MS: i64 = 100;

/// Rules that are evaluated in order, at the same times. Each such time is a *turn*.
pub struct Group {
    pub file: String,
    pub name: String,
    pub interval_ms: i64,
    /// Maximum number of series or alerts of each rule, or 0 for no limit.
    pub limit: u64,
    pub rules: Vec<Rule>,
    /// The indexes of the rules in the order of evaluation. No rule reads an earlier one of its own stage.
    pub(crate) stages: Vec<Vec<usize>>,
    /// The names of the recording rules.
    pub(crate) recorded: Arc<BTreeSet<String>>,
    /// The file under whose name the state is stored.
    pub(crate) origin: String,
    query_offset_ms: Option<i64>,
    /// Hash of the namespace, origin and name. It determines the turns and the owner.
    pub(crate) hash: u64,
    is_aligned: bool,
    memory: u64,
}

pub struct Rule {
    /// Identifies the rule in its group. It depends on the name and the labels, but not on the expression.
    pub key: u64,
    pub name: String,
    /// The expression, formatted as Prometheus does.
    pub expr: String,
    /// The labels of the rule and its group.
    pub labels: BTreeMap<String, String>,
    /// `None` for a recording rule.
    pub alerting: Option<Alerting>,
    /// The selectors, with only their equalities and their matchers for the metric name.
    pub(crate) selectors: Vec<Vec<Matcher>>,
}

pub struct Alerting {
    /// The value of `for`.
    pub hold_ms: i64,
    pub keep_firing_ms: i64,
    pub annotations: BTreeMap<String, String>,
    /// Whether a label or an annotation calls `query`.
    has_query: bool,
}

/// Returns a hash that is the same on all nodes and in all releases.
pub(crate) fn hash<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let mut bytes = Vec::new();
    for part in parts {
        model::varint::put(&mut bytes, part.len() as u64);
        bytes.extend_from_slice(part);
    }
    SeriesKey::of_cluster(0).id(&bytes).0 as u64
}

fn duration(key: &str, text: &str) -> Result<Option<i64>, String> {
    let invalid = || format!("`{key}` is {text:?}, which is not a duration such as 30s or 1h30m");
    (!text.is_empty()).then(|| parse_duration_ms(text).ok_or_else(invalid)).transpose()
}

/// Puts each rule into the first stage in which it sees the same samples as in the order of the file.
fn stages(rules: &[Rule]) -> Vec<Vec<usize>> {
    let mut stages = Vec::<Vec<usize>>::new();
    // For each metric, the first stage in which a further rule may read it, or write it.
    let mut readable = BTreeMap::<&str, usize>::new();
    let mut writable = BTreeMap::<&str, usize>::new();
    let mut first = 0;
    for (index, rule) in rules.iter().enumerate() {
        let inputs = Vec::from_iter(
            rule.inputs().flatten().filter(|name| name.op == MatchOp::Equal).map(|name| &*name.value),
        );
        if inputs.len() < rule.selectors.len() || rule.has_template_queries() {
            // It may read any metric, so no rule passes it.
            first = stages.len();
        }
        let outputs = rule.outputs();
        let bounds =
            inputs.iter().map(|name| readable.get(name)).chain(outputs.iter().map(|name| writable.get(name)));
        let stage = bounds.flatten().copied().fold(first, usize::max);
        for (bounds, names, bound) in [(&mut writable, inputs, stage), (&mut readable, outputs, stage + 1)] {
            for name in names {
                bounds.entry(name).and_modify(|known| *known = bound.max(*known)).or_insert(bound);
            }
        }
        stages.resize(stages.len().max(stage + 1), Vec::new());
        stages[stage].push(index);
    }
    stages
}

impl Group {
    pub fn new(namespace: &str, file: &str, spec: &GroupSpec) -> Result<Group, Invalid> {
        Group::with_default_interval(namespace, file, spec, DEFAULT_INTERVAL_MS)
    }

    pub fn with_default_interval(
        namespace: &str,
        file: &str,
        spec: &GroupSpec,
        default_ms: i64,
    ) -> Result<Group, Invalid> {
        let invalid = |why: String| Invalid(format!("{file}: group {:?}: {why}", spec.name));
        let interval_ms = duration("interval", &spec.interval).map_err(invalid)?.filter(|ms| *ms > 0);
        if interval_ms.is_some_and(|ms| ms < INTERVAL_MIN_MS) {
            return Err(invalid(format!("`interval` must be at least {INTERVAL_MIN_MS}ms")));
        }
        let (mut rules, mut repeats) = (Vec::new(), BTreeMap::new());
        for (number, rule) in (1..).zip(&spec.rules) {
            let name = if rule.alert.is_empty() { &rule.record } else { &rule.alert };
            let mut rule = Rule::new(rule, &spec.labels)
                .map_err(|why| invalid(format!("rule {number} {name:?}: {why}")))?;
            // Rules with the same name and labels are told apart by their order.
            let earlier = *repeats.entry(rule.key).and_modify(|count| *count += 1).or_insert(0);
            rule.key = rule.key.wrapping_add(earlier);
            rules.push(rule);
        }
        Ok(Group {
            file: file.to_owned(),
            name: spec.name.clone(),
            interval_ms: interval_ms.unwrap_or(if default_ms == 0 {
                DEFAULT_INTERVAL_MS
            } else {
                default_ms.max(INTERVAL_MIN_MS)
            }),
            limit: spec.limit.unwrap_or(0),
            query_offset_ms: duration("query_offset", &spec.query_offset).map_err(invalid)?,
            hash: hash([namespace, spec.origin_in(file), &spec.name].map(str::as_bytes)),
            is_aligned: spec.align_evaluation_time_on_interval == Some(true),
            memory: spec.memory(),
            origin: spec.origin_in(file).to_owned(),
            stages: stages(&rules),
            recorded: Arc::new(
                rules.iter().filter(|rule| rule.alerting.is_none()).map(|rule| rule.name.clone()).collect(),
            ),
            rules,
        })
    }

    /// Returns an estimate of the memory in bytes.
    pub fn memory(&self) -> u64 {
        self.memory
    }

    pub(crate) fn query_offset_ms(&self, options: &Options) -> i64 {
        self.query_offset_ms.unwrap_or(options.query_offset_ms)
    }

    /// Returns the last turn at or before `time_ms`.
    pub(crate) fn last_turn(&self, time_ms: i64) -> i64 {
        let phase_ms = if self.is_aligned { 0 } else { (self.hash % self.interval_ms as u64) as i64 };
        time_ms - (time_ms - phase_ms).rem_euclid(self.interval_ms)
    }

    /// Returns the first turn after `time_ms`.
    pub fn next_turn(&self, time_ms: i64) -> i64 {
        self.last_turn(time_ms) + self.interval_ms
    }

    pub(crate) fn has_alerts(&self) -> bool {
        self.rules.iter().any(|rule| rule.alerting.is_some())
    }

    /// Returns whether a rule may read the series that `other` records.
    pub(crate) fn reads(&self, other: &Group) -> bool {
        !other.recorded.is_empty() && self.rules.iter().any(|rule| rule.reads(&other.recorded).is_some())
    }

    /// Fails if a rule has more than `limit` of `what`.
    pub(crate) fn check_limit(&self, count: usize, what: &str) -> Result<(), Failure> {
        match self.limit {
            limit if limit > 0 && count as u64 > limit => {
                Err(Failure::Permanent(format!("exceeded limit of {limit} with {count} {what}")))
            }
            _ => Ok(()),
        }
    }
}

impl Rule {
    fn new(spec: &RuleSpec, group_labels: &BTreeMap<String, String>) -> Result<Rule, String> {
        let RuleSpec { record, alert, annotations, .. } = spec;
        if record.is_empty() == alert.is_empty() {
            return Err("exactly one of `record` and `alert` must be set".to_owned());
        }
        if record.contains(['{', '}']) {
            return Err("`record` is a metric name without braces; put labels under `labels`".to_owned());
        }
        let expr =
            query::parser::parse(&spec.expr).map_err(|error| format!("`expr` is not PromQL: {error}"))?;
        let mut labels = group_labels.clone();
        labels.extend(spec.labels.clone());
        if labels.contains_key(METRIC_NAME) || labels.contains_key("") || annotations.contains_key("") {
            return Err(format!("the name of a label must not be empty or `{METRIC_NAME}`"));
        }
        let hold_ms = duration("for", &spec.hold)?.unwrap_or(0);
        let keep_firing_ms = duration("keep_firing_for", &spec.keep_firing_for)?.unwrap_or(0);
        let check = |what: &str, texts: &BTreeMap<String, String>| {
            texts.iter().try_fold(false, |has_query, (name, text)| match template::check(text) {
                Ok(own) => Ok(has_query || own),
                Err(why) => Err(format!("{what} {name:?}: {why}")),
            })
        };
        let alerting = match record.is_empty() {
            true => Some(Alerting {
                hold_ms,
                keep_firing_ms,
                annotations: annotations.clone(),
                has_query: check("label", &labels)? | check("annotation", annotations)?,
            }),
            false if hold_ms > 0 || keep_firing_ms > 0 || !annotations.is_empty() => {
                return Err("a recording rule takes no `for`, `keep_firing_for` or `annotations`".to_owned());
            }
            false => None,
        };
        let identity =
            [record, alert].into_iter().chain(labels.iter().flat_map(|(name, value)| [name, value]));
        let mut selectors = expr.selectors();
        selectors
            .iter_mut()
            .for_each(|all| all.retain(|one| one.name == METRIC_NAME || one.op == MatchOp::Equal));
        Ok(Rule {
            key: hash(identity.map(String::as_bytes)),
            name: format!("{record}{alert}"),
            expr: expr.to_string(),
            selectors,
            labels,
            alerting,
        })
    }

    /// Returns the names of the metrics that the rule writes.
    pub(crate) fn outputs(&self) -> Vec<&str> {
        match self.alerting {
            Some(_) => vec![crate::alert::ALERTS, crate::alert::ALERTS_FOR_STATE],
            None => vec![&self.name],
        }
    }

    /// Returns a matcher for the metric name of each selector, if it has one.
    fn inputs(&self) -> impl Iterator<Item = Option<&Matcher>> {
        self.selectors.iter().map(|selector| selector.iter().find(|one| one.name == METRIC_NAME))
    }

    /// Returns one of the metrics in `names` that the expression may read.
    pub(crate) fn reads<'a>(&self, names: &'a BTreeSet<String>) -> Option<&'a String> {
        self.inputs().find_map(|input| match input {
            Some(name) if name.op == MatchOp::Equal => names.get(name.value.as_str()),
            Some(name) => names.iter().find(|other| name.matches(other)),
            None => names.first(),
        })
    }

    /// Returns whether a template may run a query.
    fn has_template_queries(&self) -> bool {
        self.alerting.as_ref().is_some_and(|alerting| alerting.has_query)
    }

    /// Returns the labels under which a recording rule stores the result series `labels`.
    pub(crate) fn recorded_labels(&self, labels: &Labels) -> Labels {
        let named = labels.with(METRIC_NAME, &self.name);
        self.labels.iter().fold(named, |labels, (name, value)| labels.with(name, value))
    }
}

/// Returns the error for two results of a rule that have the same labels.
pub(crate) fn duplicate(what: &str) -> Failure {
    Failure::Permanent(format!("vector contains metrics with the same labelset after applying {what} labels"))
}
