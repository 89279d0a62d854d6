//! The `rollups` setting, and the definitions under which the control plane records their results.

use super::config::{OFF, or_off};
use super::tiers::print_retention;
use api::RollupRule;
use cluster_core::details::NamespaceDetails;
use common::setting::{Retention, Setting as _};
use model::downsample::Resolution;
use model::labels::METRIC_NAME;
use model::reserved::Reserved;
use model::rollup::{ALWAYS_KEPT, Rollup, Rule};
use model::{MatchOp, Matcher, SeriesKey};
use std::sync::Arc;

const RULES_MAX: usize = 50;

/// A rule of the setting.
#[derive(Clone, Debug)]
pub(crate) struct Setting {
    pub rule: Arc<Rule>,
    /// `None` means forever. Such a rule only keeps later ones from its metrics.
    pub keep_raw_ms: Option<i64>,
}

impl Setting {
    /// Returns the horizon that is due at the time `now`.
    pub fn due(&self, now: i64) -> Option<i64> {
        Some(self.rule.floor(now.saturating_sub(self.keep_raw_ms?)))
    }

    /// Returns whether the rule may replace samples that the rules `before` keep.
    pub fn replaces_more(&self, before: &[Setting]) -> bool {
        let before_ms = before.iter().find(|old| old.rule.id == self.rule.id).and_then(|old| old.keep_raw_ms);
        self.keep_raw_ms.unwrap_or(i64::MAX) < before_ms.unwrap_or(i64::MAX)
    }
}

/// Parses a list of rules in YAML or JSON. The error is a message for the user.
pub(super) fn parse(text: &str) -> Result<Vec<Setting>, String> {
    if [OFF, ""].contains(&text) {
        return Ok(Vec::new());
    }
    let from_yaml = |_| {
        common::yaml::parse("the list of rules", text).map_err(|error| {
            format!("{error}\nexample: [{{metrics: http_.*, without: [pod], keep_raw: 2d}}]")
        })
    };
    let rules: Vec<RollupRule> = serde_json::from_str(text).or_else(from_yaml)?;
    if rules.len() > RULES_MAX {
        return Err(format!(
            "a namespace has at most {RULES_MAX} rules; one can name several metrics, as in `a|b`"
        ));
    }
    let parse = |(index, one): (usize, &RollupRule)| {
        if rules[..index].iter().any(|earlier| [&*one.metrics, ".*", ".+"].contains(&&*earlier.metrics)) {
            return Err("an earlier rule has all of its metrics, and the first match wins".to_owned());
        }
        let earlier = rules[..index].iter().map(|earlier| earlier.metrics.clone());
        let excluded = earlier.filter(|earlier| may_overlap(earlier, &one.metrics)).collect();
        let keep_raw_ms = match one.keep_raw.as_deref().map(|text| (text, Retention::parse(text))) {
            None | Some((_, Some(Retention::Forever))) => None,
            Some((_, Some(Retention::Millis(ms)))) => Some(ms),
            Some((text, None)) => return Err(format!("`keep_raw`: `{text}` is not {}", Retention::EXPECTS)),
        };
        Ok(Setting { rule: compile(one, excluded)?, keep_raw_ms })
    };
    let numbered =
        |item: (usize, _)| parse(item).map_err(|why: String| format!("rule {}: {why}", item.0 + 1));
    rules.iter().enumerate().map(numbered).collect()
}

pub(super) fn print(settings: &[Setting]) -> String {
    let describe = |one: &Setting| RollupRule {
        keep_raw: one.keep_raw_ms.map(print_retention),
        ..normal_form(&one.rule.metrics, &one.rule.labels, one.rule.is_by, one.rule.interval)
    };
    let rules = Vec::from_iter(settings.iter().map(describe));
    or_off(&(!rules.is_empty()).then(|| serde_json::to_string(&rules).expect("BUG: rules are JSON")))
}

fn normal_form(metrics: &str, labels: &[String], is_by: bool, interval: Resolution) -> RollupRule {
    RollupRule {
        metrics: metrics.to_owned(),
        without: (!is_by).then(|| labels.to_vec()),
        by: is_by.then(|| labels.to_vec()),
        interval: Some(interval.to_string()),
        keep_raw: None,
    }
}

/// Returns false if two patterns begin with different literals. A change of one rule then leaves the other's id alone.
pub(super) fn may_overlap(a: &str, b: &str) -> bool {
    fn prefix(pattern: &str) -> &str {
        let end =
            pattern.find(|c: char| !c.is_ascii_alphanumeric() && !"_:".contains(c)).unwrap_or(pattern.len());
        let is_optional = pattern[end..].starts_with(['?', '*', '{']);
        if pattern.contains('|') { "" } else { &pattern[..end.saturating_sub(is_optional.into())] }
    }
    prefix(a).starts_with(prefix(b)) || prefix(b).starts_with(prefix(a))
}

/// Checks a rule. `excluded` has the patterns of earlier rules.
fn compile(rule: &RollupRule, excluded: Vec<String>) -> Result<Arc<Rule>, String> {
    let metrics = &rule.metrics;
    if metrics.is_empty()
        || metrics.contains(['=', '"', ' '])
        || metrics.contains(',') && !metrics.contains('{')
    {
        return Err(format!(
            "`metrics`: `{metrics}` is not a regular expression for metric names, such as `http_.*|up`"
        ));
    }
    let (mut labels, is_by) = match (&rule.without, &rule.by) {
        (Some(labels), None) if !labels.is_empty() => (labels.clone(), false),
        (None, Some(labels)) => (labels.clone(), true),
        _ => return Err("give either the labels to drop in `without`, or those to keep in `by`".to_owned()),
    };
    labels.sort_unstable();
    labels.dedup();
    for label in &labels {
        if !is_by && ALWAYS_KEPT.contains(&label.as_str()) {
            return Err(format!("`{label}` cannot be dropped, because its series cannot be added"));
        }
        if label.is_empty() || label.contains(|c: char| c.is_whitespace() || ",=\"'[]{}*".contains(c)) {
            return Err(format!(
                "`{label}` is not the name of a label; list the names, as in [pod, instance]"
            ));
        }
    }
    let text = rule.interval.as_deref().unwrap_or("1m");
    let interval = common::time::parse_duration_ms(text).and_then(Resolution::from_ms).ok_or_else(|| {
        let all = Vec::from_iter(Resolution::all().map(|resolution| resolution.to_string()));
        format!("`interval`: `{text}` is not one of {}", all.join(", "))
    })?;
    let matcher = |op, pattern: &str| {
        Matcher::new(METRIC_NAME, op, pattern).map_err(|error| format!("`metrics`: {error}"))
    };
    let mut names = vec![matcher(MatchOp::Matches, metrics)?];
    let state = Reserved::ALL.into_iter().map(Reserved::name).filter(|name| names[0].matches(name));
    names.extend(Vec::from_iter(state.map(|name| Matcher::not_equal(METRIC_NAME, name))));
    for pattern in &excluded {
        names.push(matcher(MatchOp::NotMatches, pattern)?);
    }
    let definition = (normal_form(metrics, &labels, is_by, interval), excluded);
    let definition = serde_json::to_string(&definition).expect("BUG: a rule is JSON");
    let id = format!("{:016x}", SeriesKey([0; 4]).hash(definition.as_bytes()).0 as u64);
    Ok(Arc::new(Rule { id, definition, metrics: metrics.clone(), names, labels, is_by, interval }))
}

/// Returns the rule of a [`Rule::definition`], or `None` if the text is not one.
pub(crate) fn from_definition(definition: &str) -> Option<Arc<Rule>> {
    let (rule, excluded): (RollupRule, Vec<String>) = serde_json::from_str(definition).ok()?;
    (excluded.len() < RULES_MAX)
        .then(|| compile(&rule, excluded).ok())?
        .filter(|rule| rule.definition == definition)
}

/// Returns the rollups that have replaced samples of a namespace.
pub(super) fn recorded(details: &NamespaceDetails) -> Arc<[Rollup]> {
    let rollup = |(definition, times): (&String, &cluster_core::rollups::Times)| {
        Some(Rollup {
            rule: from_definition(definition)?,
            times: times.ranges().collect(),
            summarized_until: times.summarized_until,
        })
    };
    details.rollups.iter().filter_map(rollup).collect()
}

/// Fails if the `retention` would take raw samples before their rollup does.
pub(super) fn check(settings: &[Setting], retention_ms: Option<i64>) -> Result<(), String> {
    let retention_ms = retention_ms.unwrap_or(i64::MAX);
    match settings.iter().find(|one| one.keep_raw_ms.is_some_and(|keep_raw_ms| keep_raw_ms >= retention_ms)) {
        Some(Setting { rule, keep_raw_ms }) => Err(format!(
            "the rollup `{rule}` has a `keep_raw` of {}, but `retention` keeps samples only for {}; rollups last as long as `retention` and `downsample` say, so raise `retention` or lower the rule's `keep_raw`",
            print_retention(keep_raw_ms.unwrap_or(i64::MAX)),
            print_retention(retention_ms),
        )),
        None => Ok(()),
    }
}
