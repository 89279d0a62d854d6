//! The retentions of namespaces and selectors, and the deletions that follow from them. No I/O.

use crate::selector;
use crate::text_settings::{OFF, TextSetting, Values};
use cluster::expiry::Round;
use cluster::state::RECORD_BYTES_MAX;
use cluster::view::Namespace;
use common::setting::{Retention, Setting};
use model::{Deletion, Matcher, namespace};
use std::collections::BTreeMap;

pub(crate) const RETENTION_RULES: TextSetting =
    TextSetting { name: "retention_rules", default: OFF, normalize };

const RULES_MAX: usize = 20;
/// Maximum length of one rule, which also bounds its number of matchers.
const RULE_BYTES_MAX: usize = 2048;
/// The time range of a flushed block.
const WINDOW_MS: i64 = 2 * 3_600_000;
/// Number of deletions per retention period. Each rewrites some blocks, and expired samples take space in between.
const STEPS: i64 = 8;

/// The retention of the series that match a client's selector. Of several, the shortest applies.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Rule {
    pub selector: Vec<Matcher>,
    pub retention_ms: i64,
}

/// Parses rules such as `{env="dev"}:7d, debug_total:1d`. The error is a message for the user.
pub(crate) fn parse(text: &str) -> Result<Vec<Rule>, String> {
    let (mut quote, mut is_escaped, mut is_inside) = (None, false, false);
    let is_separator = move |c: char| {
        match (quote, c) {
            _ if std::mem::take(&mut is_escaped) => {}
            (Some('"' | '\''), '\\') => is_escaped = true,
            (Some(open), _) => quote = (c != open).then_some(open),
            (None, '"' | '\'' | '`') => quote = Some(c),
            (None, '{' | '}') => is_inside = c == '{',
            (None, _) => return !is_inside && matches!(c, ',' | '\n'),
        }
        false
    };
    let rule = |text: &str| {
        let parts =
            text.rsplit_once(':').map(|(selector, time)| (selector.trim(), Retention::parse(time.trim())));
        let Some((selector, Some(Retention::Millis(retention_ms)))) = parts else {
            return Err(format!("`{text}` is not a selector with a duration, such as {{env=\"dev\"}}:7d"));
        };
        match selector::parse(selector)? {
            selector if selector.is_empty() => {
                Err("to keep all series for a shorter time, set `retention`".into())
            }
            selector => Ok(Rule { selector, retention_ms }),
        }
    };
    let texts: Vec<&str> =
        text.split(is_separator).map(str::trim).filter(|one| ![OFF, ""].contains(one)).collect();
    if texts.len() > RULES_MAX || texts.iter().any(|text| text.len() > RULE_BYTES_MAX) {
        return Err(format!("a namespace has at most {RULES_MAX} rules of at most {RULE_BYTES_MAX} bytes"));
    }
    texts.into_iter().map(rule).collect()
}

fn normalize(text: &str) -> Result<String, String> {
    let print = |rule: &Rule| {
        format!("{}:{}", selector::print(&rule.selector), Retention::Millis(rule.retention_ms).print())
    };
    let normal = parse(text)?.iter().map(print).collect::<Vec<_>>().join(", ");
    // Escapes can make the normal form longer than a rule may be.
    Ok(if parse(&normal)?.is_empty() { OFF.to_owned() } else { normal })
}

/// Returns the rules of a namespace, with its own retention as a rule without matchers.
pub(crate) fn all_of(namespace: &Namespace, values: &Values) -> Vec<Rule> {
    let mut rules = parse(RETENTION_RULES.get(values)).unwrap_or_default();
    rules.extend(namespace.retention().map(|retention_ms| Rule { selector: Vec::new(), retention_ms }));
    rules
}

/// Returns whether `rule` may expire samples that `before` keep.
pub(crate) fn is_shorter(rule: &Rule, before: &[Rule]) -> bool {
    let includes = |old: &&Rule| old.selector.iter().all(|matcher| rule.selector.contains(matcher));
    before.iter().filter(includes).all(|old| rule.retention_ms < old.retention_ms)
}

/// Returns the time before which the end of `round` deletes the samples of a rule of `namespace`, if it does.
pub(crate) fn due(round: &Round, now_ms: i64, namespace: &str, retention_ms: i64) -> Option<i64> {
    due_by(round, now_ms, namespace, |time_ms| last_step(time_ms.saturating_sub(retention_ms), retention_ms))
}

/// Rounds the end of expired samples down to that of a deletion.
pub(super) fn last_step(end: i64, retention_ms: i64) -> i64 {
    let step_ms = WINDOW_MS << (retention_ms / STEPS / WINDOW_MS).max(1).ilog2();
    end.div_euclid(step_ms).saturating_mul(step_ms)
}

/// Like [`due`], for any data. `expired` returns the data that has expired at a time.
pub(super) fn due_by<T: PartialOrd>(
    round: &Round,
    now_ms: i64,
    namespace: &str,
    expired: impl Fn(i64) -> T,
) -> Option<T> {
    let now = expired(round.earliest_ms.min(now_ms));
    let is_new =
        lists(&round.skipped, namespace) || round.previous_ms.is_none_or(|previous| expired(previous) < now);
    (is_new && !lists(&round.changed, namespace)).then_some(now)
}

/// Returns whether the sorted `names` have `namespace`.
fn lists(names: &[String], namespace: &str) -> bool {
    names.binary_search_by(|name| name.as_str().cmp(namespace)).is_ok()
}

/// Combines the rules of namespaces into deletions. `end` returns the time before which a retention has expired samples.
pub(crate) fn expiries<'a>(
    rules: impl IntoIterator<Item = (&'a str, Rule)>,
    end: impl Fn(&str, i64) -> Option<i64>,
) -> Vec<Deletion> {
    let mut by_end = BTreeMap::<i64, Vec<Vec<Matcher>>>::new();
    for (name, Rule { selector, retention_ms }) in rules {
        let Some(end) = end(name, retention_ms) else { continue };
        let selector = if selector.is_empty() {
            vec![namespace::matcher(name)]
        } else {
            namespace::confine(name, &selector)
        };
        by_end.entry(end).or_default().push(selector);
    }
    let mut all: Vec<Deletion> = Vec::new();
    for (end, selectors) in by_end {
        let mut room = 0;
        for selector in selectors {
            // Counting at least this much per matcher also keeps their number within the limit.
            let bytes_min = RECORD_BYTES_MAX / Deletion::MATCHERS_MAX;
            let bytes: usize = selector.iter().map(|one| bytes_min + one.name.len() + one.value.len()).sum();
            if bytes > room {
                all.push(Deletion::expiry(Vec::new(), end));
                room = RECORD_BYTES_MAX;
            }
            room = room.saturating_sub(bytes);
            all.last_mut().expect("BUG: no deletion was begun").selectors.push(selector);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::expiry::Step;
    use proptest::prelude::*;

    const DAY_MS: i64 = 86_400_000;

    #[test]
    fn rules_have_a_normal_form() {
        let text = "{env!='prod', a=~\"x,\\\"}:1d\"}: 168h\n job:up:rate:1d,";
        let normal = r#"{env!="prod",a=~"x,\"}:1d"}:1w, {__name__="job:up:rate"}:1d"#;
        assert_eq!(normalize(text).as_deref(), Ok(normal));
        assert_eq!(normalize(normal).as_deref(), Ok(normal));
        assert_eq!(normalize("").as_deref(), Ok(OFF));
        for wrong in
            ["7d", "{}:7d", "up:forever", "sum(up):1d", "{a=}:1d", "up offset 1h:1d", &"up:1d,".repeat(21)]
        {
            assert!(normalize(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn only_a_rule_that_no_earlier_one_includes_is_shorter() {
        let before = parse(r#"{env="dev"}:7d"#).unwrap();
        let is_shorter = |text: &str| is_shorter(&parse(text).unwrap()[0], &before);
        assert!(is_shorter(r#"{env="dev"}:6d"#) && is_shorter(r#"{env="test"}:8d"#));
        assert!(!is_shorter(r#"{env="dev"}:7d"#) && !is_shorter(r#"up{env="dev"}:8d"#));
    }

    #[test]
    fn the_deletions_of_many_namespaces_are_valid() {
        let names: Vec<String> = (0..5_000).map(|n| format!("{n:0150}")).chain(["default".into()]).collect();
        let rules =
            names.iter().map(|name| (name.as_str(), Rule { selector: Vec::new(), retention_ms: DAY_MS }));
        let all = expiries(rules, |_, retention_ms| Some(10 * DAY_MS - retention_ms));
        assert_eq!(all.iter().map(|one| one.selectors.len()).sum::<usize>(), names.len());
        for bytes in all.iter().map(Deletion::encode) {
            assert!(
                bytes.len() <= RECORD_BYTES_MAX
                    && Deletion::decode(1, &bytes).is_some_and(|one| one.is_expiry())
            );
        }
        assert!(all.len() < 20);
    }

    proptest! {
        /// Each hour, the retention may change and the clock may jump ahead for that hour. The grace period is a day.
        #[test]
        fn only_samples_that_were_hidden_for_a_whole_grace_period_are_deleted(
            events in prop::collection::vec((prop::option::weighted(0.02, 1..30i64), prop::bool::weighted(0.1)), 200),
        ) {
            let (mut round, mut retention_ms) = (None::<Round>, 10 * DAY_MS);
            let (mut hidden, mut deleted) = (Vec::new(), i64::MIN);
            for (hour, (days, jumps)) in (0..).zip(events.into_iter().chain([(None, false); 100])) {
                if let Some(days) = days {
                    retention_ms = days * DAY_MS;
                    round.iter_mut().for_each(|round| round.mark("a"));
                }
                let now_ms = 1000 * DAY_MS + hour * DAY_MS / 24 + if jumps { 365 * DAY_MS } else { 0 };
                hidden.push(now_ms - retention_ms);
                let ended = round.as_ref().filter(|round| round.ran_ms >= DAY_MS as u64);
                if let Some(end) = ended.and_then(|round| due(round, now_ms, "a", retention_ms)) {
                    prop_assert!(hidden.len() > 24 && hidden.iter().rev().take(25).all(|hidden| end <= *hidden));
                    deleted = deleted.max(end);
                }
                let after = round.as_ref().map_or(0, |round| round.steps);
                let step = Step { after, elapsed_ms: DAY_MS as u64 / 24, now_ms, ends: ended.is_some(), postpones: false };
                // A repeated step counts once.
                (0..2).for_each(|_| Round::advance(&mut round, &step));
            }
            prop_assert!(deleted >= hidden[hidden.len() - 1] - retention_ms / STEPS - 3 * DAY_MS);
        }
    }
}
