//! The step of a series, which comes from a setting or from its samples.

use crate::pattern::Pattern;
use crate::time::{DAY, MINUTE, parse_interval};
use go_regex::Anchored;
use std::fmt;
use std::sync::Arc;

/// The steps below a minute that are inferred, in seconds. Longer ones are whole minutes.
const SHORT_STEPS: [i64; 7] = [1, 2, 5, 10, 15, 20, 30];
/// Maximum number of distances between samples that are examined.
const DISTANCES_MAX: usize = 64;
/// Maximum number of rules in a setting.
const RULES_MAX: usize = 256;

/// Parses a step such as `10s`, `1m` or `60` into seconds.
pub fn parse_step(text: &str) -> Result<i64, String> {
    let seconds = text.parse().ok().or(parse_interval(text)).or(parse_interval(&format!("{text}in")));
    let seconds = seconds.filter(|seconds| (1..=7 * DAY).contains(seconds));
    seconds.ok_or_else(|| format!("`{text:.60}` is not a step from `1s` to `7d`"))
}

#[derive(Clone)]
struct Rule {
    text: String,
    regex: Arc<Anchored>,
    step: i64,
}

/// The setting `graphite_steps`: rules such as `stats.**:10s;carbon.**:1m`, of which the first that matches applies.
#[derive(Clone, Default)]
pub struct Steps(Vec<Rule>);

impl Steps {
    /// The error is a message for the user.
    pub fn parse(text: &str) -> Result<Steps, String> {
        let rule = |rule: &str| {
            let wrong = || {
                format!("`{rule:.100}` is not PATTERN:STEP, such as `stats.**:10s`; separate rules with `;`")
            };
            let (text, step) =
                rule.rsplit_once(':').filter(|(text, _)| !text.is_empty()).ok_or_else(wrong)?;
            // Paths may have colons, but this is a list with another separator.
            if text
                .split(':')
                .skip(1)
                .any(|part| part.split_once([',', ' ']).is_some_and(|(step, _)| parse_step(step).is_ok()))
            {
                return Err(wrong());
            }

            // Carbon's `storage-schemas.conf` has regular expressions, which would silently match no path.
            if text.starts_with('^') || text.trim_end().ends_with('$') || text.contains(r"\.") {
                return Err(format!(
                    "`{text:.100}` is a regular expression; write a path, such as `stats.**`"
                ));
            }

            let pattern = Pattern::parse(text.trim()).map_err(|error| error.to_string())?;
            let regex = Anchored::new(&pattern.regex).map_err(|error| error.to_string())?;
            Ok(Rule { text: text.trim().to_owned(), regex: Arc::new(regex), step: parse_step(step.trim())? })
        };

        let rules = text.split([';', '\n']).map(str::trim).filter(|rule| !rule.is_empty());
        if rules.clone().count() > RULES_MAX {
            return Err(format!("more than {RULES_MAX} rules; combine patterns with `{{a,b}}`"));
        }
        rules.map(rule).collect::<Result<_, _>>().map(Steps)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn of(&self, path: &str) -> Option<i64> {
        self.0.iter().find(|rule| rule.regex.is_match(path)).map(|rule| rule.step)
    }

    pub(crate) fn longest(&self) -> Option<i64> {
        self.0.iter().map(|rule| rule.step).max()
    }
}

impl<'a> FromIterator<&'a Steps> for Steps {
    fn from_iter<I: IntoIterator<Item = &'a Steps>>(all: I) -> Steps {
        Steps(all.into_iter().flat_map(|steps| steps.0.clone()).collect())
    }
}

/// Prints the normal form, which [`Steps::parse`] accepts.
impl fmt::Display for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, Rule { text, step, .. }) in self.0.iter().enumerate() {
            let units = [(DAY, "d"), (60 * MINUTE, "h"), (MINUTE, "m")];
            let (length, unit) = units.into_iter().find(|(length, _)| step % length == 0).unwrap_or((1, "s"));
            write!(f, "{}{text}:{}{unit}", if index == 0 { "" } else { ";" }, step / length)?;
        }
        Ok(())
    }
}

impl fmt::Debug for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// The step that the samples of a series imply, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Inferred {
    /// Most samples follow each other at this step.
    Regular(i64),
    /// The samples are few or irregular. A longer step than this would put two of them into one slot.
    AtMost(i64),
}

fn round(distance_ms: i64) -> i64 {
    let minutes = (distance_ms.saturating_add(30_000) / 60_000).max(1);
    let steps = SHORT_STEPS.into_iter().chain([minutes * MINUTE]);
    steps.min_by_key(|step| (step * 1000).abs_diff(distance_ms)).unwrap_or(MINUTE)
}

/// Infers the step from sorted timestamps in milliseconds.
pub(crate) fn infer(timestamps: &[i64]) -> Inferred {
    let stride = timestamps.len().div_ceil(DISTANCES_MAX).max(1);
    let mut distances = Vec::from_iter(timestamps.array_windows().step_by(stride).map(|[a, b]| b - a));
    distances.sort_unstable();
    let Some(&shortest) = distances.first() else { return Inferred::AtMost(i64::MAX) };

    // Gaps make some distances longer, and jitter spreads the others around the step.
    let quartile = distances[distances.len() / 4];
    let near = Vec::from_iter(
        distances.iter().filter(|distance| distance.abs_diff(quartile) <= quartile as u64 / 2),
    );
    if near.len() >= 2 && 2 * near.len() > distances.len() {
        Inferred::Regular(round(near.iter().copied().sum::<i64>() / near.len() as i64))
    } else {
        Inferred::AtMost(round(shortest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn first_matching_rule_applies_and_the_normal_form_is_stable() {
        let steps = Steps::parse(" stats.{a,b}.*:60 ; stats.**:10s\nup:sum:90min;").unwrap();
        assert_eq!(steps.to_string(), "stats.{a,b}.*:1m;stats.**:10s;up:sum:90m");
        assert_eq!(Steps::parse(&steps.to_string()).unwrap().to_string(), steps.to_string());
        assert_eq!(
            ["stats.a.x", "stats.c.x", "other"].map(|path| steps.of(path)),
            [Some(60), Some(10), None]
        );

        for wrong in ["stats.**", ":10s", "a:0s", "a:10ms", "a:10s,b:1m", "a:10s b:1m", "{a:10s", "a:10s:1d:"]
        {
            assert!(Steps::parse(wrong).is_err(), "{wrong}");
        }
        for of_carbon in ["^stats:1m", r"stats\..*:1m", "count$:1m"] {
            assert!(Steps::parse(of_carbon).unwrap_err().contains("regular expression"), "{of_carbon}");
        }
    }

    #[test]
    fn few_or_irregular_samples_give_only_a_bound() {
        let infer_s = |seconds: &[i64]| infer(&Vec::from_iter(seconds.iter().map(|time| time * 1000)));
        assert_eq!(infer_s(&[5]), Inferred::AtMost(i64::MAX));
        assert_eq!(infer_s(&[0, 420, 1200]), Inferred::AtMost(420));
        assert_eq!(infer_s(&[0, 10, 200, 700, 2000, 2070]), Inferred::AtMost(10));
        assert_eq!(infer_s(&[0, 300, 600]), Inferred::Regular(300));
    }

    proptest! {
        #[test]
        fn step_is_inferred_despite_jitter_and_gaps(
            step in prop::sample::select(vec![1, 5, 10, 15, 30, 60, 300, 3600]),
            jitters in prop::collection::vec(-50i64..=50, 40..500),
        ) {
            let time = |(at, jitter): (usize, &i64)| at as i64 * step * 1000 + jitter * step.min(60);
            let kept = jitters.iter().enumerate().filter(|(at, _)| at % 11 != 3 && !(20..25).contains(at));
            prop_assert_eq!(infer(&Vec::from_iter(kept.map(time))), Inferred::Regular(step));
        }
    }
}
