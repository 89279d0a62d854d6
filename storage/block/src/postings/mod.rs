//! Posting lists and matcher resolution.
//!
//! A posting list is a strictly ascending list of series numbers within one index (a head or a block). [`resolve`]
//! turns matchers into a posting list with Prometheus semantics: a missing label equals the empty string, so a matcher
//! that accepts the empty string also selects series without that label.

mod values;

pub use values::{Values, Verdict};

use crate::Result;
use go_regex::Anchored;
use model::{MatchOp, Matcher, namespace};
use std::borrow::Cow;

/// An inverted index that provides posting lists.
pub trait Index {
    /// Returns all series.
    fn all(&self) -> Result<Vec<u32>>;
    /// Returns the series with this label, or none if `value` is empty.
    fn postings(&self, name: &str, value: &str) -> Result<Cow<'_, [u32]>>;
    /// Returns the series that have a label with this name.
    fn having(&self, name: &str) -> Result<Cow<'_, [u32]>>;
    /// Returns one posting list for each value of the label `name` that is in `values`.
    fn matching(&self, name: &str, values: &Values<'_>) -> Result<Vec<Cow<'_, [u32]>>>;
    /// Returns the number of series with this label, which determines the order of intersection.
    fn count(&self, name: &str, value: &str) -> Result<usize> {
        Ok(self.postings(name, value)?.len())
    }
    /// Returns the number of series that have the label `name`.
    fn count_having(&self, name: &str) -> Result<usize> {
        Ok(self.having(name)?.len())
    }

    /// Returns an upper bound of a label's number of values, if [`Index::retain`] can be cheaper than visiting them.
    fn values_max(&self, _name: &str) -> Result<usize> {
        Ok(0)
    }

    /// Returns whether any series is outside the namespace `default`.
    fn has_namespaces(&self) -> Result<bool> {
        Ok(self.count_having(namespace::LABEL)? > 0)
    }

    /// Removes the series that are outside the namespace `default`.
    fn retain_default(&self, series: &mut Vec<u32>) -> Result<()> {
        // A small query must not pay for the size of other namespaces.
        let others = self.count_having(namespace::LABEL)?;
        let are_few = series.len() * LABEL_READ_COST <= others;
        let is_done =
            others == 0 || are_few && self.retain(series, &[&namespace::matcher(namespace::DEFAULT)])?;
        if !is_done {
            subtract(series, &self.having(namespace::LABEL)?);
        }
        Ok(())
    }

    /// Filters `series` by checking their labels against `matchers`, and returns `true`. Does nothing and returns
    /// `false` if that is no faster than using posting lists in this index.
    fn retain(&self, _series: &mut Vec<u32>, _matchers: &[&Matcher]) -> Result<bool> {
        Ok(false)
    }
}

/// Cost of reading the labels of one series, in decoded posting list entries.
const LABEL_READ_COST: usize = 512;

/// Assumed cost of any matcher other than an exact lookup, in decoded posting list entries.
const SEARCH_COST: usize = 8 * LABEL_READ_COST;

/// Cost of testing one label value against a regular expression, in decoded posting list entries.
const VALUE_TEST_COST: usize = 64;

/// Returns the series that satisfy all matchers. They are in `default` unless a matcher selects a [namespace].
pub fn resolve(index: &impl Index, matchers: &[Matcher]) -> Result<Vec<u32>> {
    resolve_next(index, &mut matchers.iter().collect())
}

/// Like [`resolve`], but reorders `matchers` to speed up the next index. An exact label that is absent from this index
/// moves to the front; otherwise the most selective one does.
pub fn resolve_next(index: &impl Index, matchers: &mut Vec<&Matcher>) -> Result<Vec<u32>> {
    let mut found = satisfying(index, matchers)?;
    if !found.is_empty() && matchers.iter().all(|matcher| matcher.name != namespace::LABEL) {
        index.retain_default(&mut found)?;
    }
    Ok(found)
}

fn satisfying(index: &impl Index, matchers: &mut Vec<&Matcher>) -> Result<Vec<u32>> {
    // Exact lookups are cheapest and can end the search, so they come first, shortest list first. Matchers that only
    // subtract series come last.
    let mut plan = Vec::with_capacity(matchers.len());
    for at in 0..matchers.len() {
        let matcher = matchers[at];
        let cost = if matcher.op == MatchOp::Equal && !matcher.value.is_empty() {
            match index.count(&matcher.name, &matcher.value)? {
                0 => {
                    matchers[..=at].rotate_right(1);
                    return Ok(Vec::new());
                }
                count => (0, count),
            }
        } else {
            // An expression that begins with any character has to visit every value.
            let visits_all = matcher.regex().is_some() && matcher.value.starts_with('.');
            let values = if visits_all { index.values_max(&matcher.name)? } else { 0 };
            (1 + u8::from(matcher.matches_missing()), SEARCH_COST.max(values * VALUE_TEST_COST))
        };
        plan.push((cost, matcher));
    }
    plan.sort_by_key(|step| step.0);
    matchers.clear();
    matchers.extend(plan.iter().map(|step| step.1));
    let mut ahead: usize = plan.iter().map(|((_, cost), _)| cost).sum();
    let plan: Vec<(usize, &Matcher)> = plan.into_iter().map(|((_, cost), matcher)| (cost, matcher)).collect();

    let mut found: Option<Vec<u32>> = None;
    for (at, &(cost, matcher)) in plan.iter().enumerate() {
        if let Some(found) = &mut found {
            if found.is_empty() {
                return Ok(Vec::new());
            }
            // Checking labels directly handles all remaining matchers. But if the next posting list is much cheaper,
            // apply it first: it may leave fewer series to check.
            let looking = found.len() * LABEL_READ_COST;
            if looking <= ahead && looking <= 4 * cost {
                let rest: Vec<&Matcher> = plan[at..].iter().map(|step| step.1).collect();
                if index.retain(found, &rest)? {
                    return Ok(std::mem::take(found));
                }
            }
        }
        ahead -= cost;
        if !matcher.matches_missing() {
            narrow(&mut found, accepted(index, matcher)?);
        } else {
            let found = match &mut found {
                Some(found) => found,
                None => found.insert(index.all()?),
            };
            subtract(found, &refused(index, matcher)?);
        }
    }
    found.map_or_else(|| index.all(), Ok)
}

fn narrow(found: &mut Option<Vec<u32>>, list: Cow<'_, [u32]>) {
    match found {
        Some(found) => intersect(found, &list),
        None => *found = Some(list.into_owned()),
    }
}

/// Returns the series that satisfy `matcher`, which must reject the empty string.
fn accepted<'i>(index: &'i impl Index, matcher: &Matcher) -> Result<Cow<'i, [u32]>> {
    match (matcher.regex(), matcher.op) {
        (Some(regex), op) => values(index, matcher, regex, op == MatchOp::NotMatches),
        (None, MatchOp::Equal) => index.postings(&matcher.name, &matcher.value),
        // The only `!=` matcher that rejects the empty string is `!=""`.
        (None, _) => index.having(&matcher.name),
    }
}

/// Returns the series that do not satisfy `matcher`, which must accept the empty string.
fn refused<'i>(index: &'i impl Index, matcher: &Matcher) -> Result<Cow<'i, [u32]>> {
    match (matcher.regex(), matcher.op) {
        (Some(regex), op) => values(index, matcher, regex, op == MatchOp::Matches),
        // The only `=` matcher that accepts the empty string is `=""`.
        (None, MatchOp::Equal) => index.having(&matcher.name),
        (None, _) => index.postings(&matcher.name, &matcher.value),
    }
}

/// Returns the series that have the label with a value matching `regex`, or not matching it if `negated`.
fn values<'i>(
    index: &'i impl Index,
    matcher: &Matcher,
    regex: &Anchored,
    negated: bool,
) -> Result<Cow<'i, [u32]>> {
    let lists = index.matching(&matcher.name, &Values::new(regex, negated))?;
    Ok(Cow::Owned(union(lists)))
}

pub fn union(mut lists: Vec<Cow<'_, [u32]>>) -> Vec<u32> {
    if lists.len() <= 1 {
        return lists.pop().map_or_else(Vec::new, Cow::into_owned);
    }
    let mut all = Vec::with_capacity(lists.iter().map(|list| list.len()).sum());
    lists.iter().for_each(|list| all.extend_from_slice(list));
    // The stable sort finds the ascending runs and merges them.
    all.sort();
    all.dedup();
    all
}

/// Length ratio above which set operations use galloping search instead of a linear merge.
const GALLOP: usize = 16;

/// Removes the elements of `a` that are not in `b`.
pub fn intersect(a: &mut Vec<u32>, b: &[u32]) {
    if b.len() * GALLOP < a.len() {
        let (mut rest, mut both) = (&a[..], Vec::with_capacity(b.len()));
        for &value in b {
            rest = skip_to(rest, value);
            if rest.first() == Some(&value) {
                both.push(value);
            }
        }
        *a = both;
        return;
    }
    let gallop = a.len() * GALLOP < b.len();
    let mut rest = b;
    a.retain(|&value| {
        rest = if gallop { skip_to(rest, value) } else { step_to(rest, value) };
        rest.first() == Some(&value)
    });
}

/// Removes the elements of `a` that are in `b`.
pub fn subtract(a: &mut Vec<u32>, b: &[u32]) {
    let gallop = a.len() * GALLOP < b.len();
    let mut rest = b;
    a.retain(|&value| {
        rest = if gallop { skip_to(rest, value) } else { step_to(rest, value) };
        rest.first() != Some(&value)
    });
}

fn step_to(list: &[u32], value: u32) -> &[u32] {
    let at = list.iter().position(|&v| v >= value).unwrap_or(list.len());
    &list[at..]
}

/// Skips the elements less than `value`, using galloping search.
fn skip_to(list: &[u32], value: u32) -> &[u32] {
    let mut stride = 1;
    while list.get(stride).is_some_and(|&v| v < value) {
        stride *= 2;
    }
    let from = stride / 2;
    let to = (stride + 1).min(list.len());
    let at = from.min(to) + list[from.min(to)..to].partition_point(|&v| v < value);
    &list[at..]
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use model::{Labels, Matcher};
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    struct Naive(Vec<Labels>);

    impl Naive {
        fn filter(&self, keep: impl Fn(&Labels) -> bool) -> Vec<u32> {
            (0..self.0.len() as u32).filter(|&i| keep(&self.0[i as usize])).collect()
        }
    }

    impl Index for Naive {
        fn all(&self) -> Result<Vec<u32>> {
            Ok(self.filter(|_| true))
        }
        fn postings(&self, name: &str, value: &str) -> Result<Cow<'_, [u32]>> {
            Ok(self.filter(|l| l.get(name) == Some(value)).into())
        }
        fn having(&self, name: &str) -> Result<Cow<'_, [u32]>> {
            Ok(self.filter(|l| l.get(name).is_some()).into())
        }
        fn matching(&self, name: &str, values: &Values<'_>) -> Result<Vec<Cow<'_, [u32]>>> {
            let all: BTreeSet<&str> = self.0.iter().filter_map(|l| l.get(name)).collect();
            all.into_iter()
                .filter(|value| values.contains(value))
                .map(|value| self.postings(name, value))
                .collect()
        }
    }

    pub(crate) fn label_sets() -> impl Strategy<Value = Vec<Labels>> {
        let value = prop::sample::select(vec!["", "a", "b", "ab", "abc", "é", "x\ny", "1"]);
        let set =
            prop::collection::vec((prop::sample::select(vec!["__name__", "job", "jo", "z"]), value), 0..5);
        prop::collection::vec(set, 0..20).prop_map(|sets| {
            let sets: BTreeSet<Labels> = sets
                .into_iter()
                .map(|pairs| {
                    let pairs: std::collections::BTreeMap<_, _> = pairs.into_iter().collect();
                    Labels::from_pairs(pairs).unwrap()
                })
                .collect();
            sets.into_iter().collect()
        })
    }

    pub(crate) fn matchers() -> impl Strategy<Value = Vec<Matcher>> {
        let op = prop::sample::select(vec![
            MatchOp::Equal,
            MatchOp::NotEqual,
            MatchOp::Matches,
            MatchOp::NotMatches,
        ]);
        let value = prop::sample::select(vec![
            "", "a", "ab", "a|b", "a.*", ".*", ".+", "(a|)", "[^a]", "é", "x.y", "nothing", r"\d", "a?b?c?",
            "^a", "a$|b", r"a\b.*",
        ]);
        let name = prop::sample::select(vec!["__name__", "job", "jo", "z", "none"]);
        prop::collection::vec((name, op, value).prop_map(|(n, op, v)| Matcher::new(n, op, v).unwrap()), 0..4)
    }

    fn list() -> impl Strategy<Value = Vec<u32>> {
        let dense = prop::collection::btree_set(0u32..60, 0..50);
        let sparse = prop::collection::btree_set(0u32..5000, 0..400);
        prop_oneof![dense, sparse].prop_map(|set| set.into_iter().collect())
    }

    proptest! {
        #[test]
        fn resolving_equals_matching_each_series(sets in label_sets(), matchers in matchers()) {
            let naive = Naive(sets);
            let expected = naive.filter(|l| matchers.iter().all(|m| m.matches(l.get(&m.name).unwrap_or(""))));
            prop_assert_eq!(resolve(&naive, &matchers).unwrap(), expected);
        }

        #[test]
        fn lists_obey_set_algebra(a in list(), b in list()) {
            let set = |l: &[u32]| l.iter().copied().collect::<BTreeSet<u32>>();
            let (x, y) = (set(&a), set(&b));
            let mut both = a.clone();
            intersect(&mut both, &b);
            prop_assert_eq!(both, x.intersection(&y).copied().collect::<Vec<_>>());
            let mut less = a.clone();
            subtract(&mut less, &b);
            prop_assert_eq!(less, x.difference(&y).copied().collect::<Vec<_>>());
            let either = union(vec![a.into(), b.into()]);
            prop_assert_eq!(either, x.union(&y).copied().collect::<Vec<_>>());
        }
    }
}
