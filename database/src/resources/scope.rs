//! The series that a request may access, and the guarantees that it needs.

use super::Prefetch;
use cluster_core::quorum::Consistency;
use model::labels::METRIC_NAME;
use model::reserved::Reserved;
use model::{Account, Error, LabelQuery, MatchOp, Matcher};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Maximum size of the selectors that result from combining a request's selectors with its filters.
const COMBINED_BYTES_MAX: usize = 16 << 20;

/// The series that a request may read, write or delete, and the guarantees that it needs.
#[derive(Clone, Debug)]
pub struct Scope {
    /// The namespace. A read may name several, separated by `|`.
    pub namespace: Cow<'static, str>,
    /// `None` selects the namespace's setting.
    pub consistency: Option<Consistency>,
    /// The deadline of a read. `None` selects `limits.query_timeout`.
    pub deadline: Option<Deadline>,
    /// Whether a read may omit unavailable shards, with a warning.
    pub partial: bool,
    /// Labels that a write sets on every series, and that a series must have to be read.
    pub labels: Vec<(String, String)>,
    /// Selectors of which a series must match at least one to be read. Empty means no restriction.
    pub filters: Vec<Vec<Matcher>>,
    /// The request's memory, and the signal that stops its work.
    pub account: Account,
    pub purpose: Purpose,
    pub prefetch: Option<Arc<Prefetch>>,
    /// The metrics that the reader writes itself. They are not deduplicated.
    pub own_metrics: Option<Arc<BTreeSet<String>>>,
    /// The time at which retentions are applied, so that repeated reads agree. `None` selects the present.
    pub as_of: Option<i64>,
}

/// The use of the series that a request reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Query,
    /// Like a query, but it does not wait behind the namespace's other queries.
    Rule,
    /// The database's own state. It is not deduplicated, and the namespace's limits for queries do not apply.
    State,
}

/// The end of the time that a request may take.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    /// A time of [`Environment::now`](super::Environment::now).
    pub(crate) start: Duration,
    pub timeout: Duration,
}

impl Default for Scope {
    /// Returns the scope of all series in the default namespace.
    fn default() -> Scope {
        Scope {
            namespace: model::namespace::DEFAULT.into(),
            consistency: None,
            deadline: None,
            partial: false,
            labels: Vec::new(),
            filters: Vec::new(),
            account: Account::default(),
            purpose: Purpose::Query,
            prefetch: None,
            own_metrics: None,
            as_of: None,
        }
    }
}

impl Scope {
    /// Returns whether the scope includes every series of its namespace.
    pub fn is_everything(&self) -> bool {
        self.labels.is_empty() && (self.filters.is_empty() || self.filters.iter().any(Vec::is_empty))
    }

    /// Keeps the state of alerts from passing a filter that excludes their results. It has their labels under other names.
    pub(crate) fn hide_alert_state(&mut self) {
        let state = Reserved::AlertState.name();
        let excludes =
            |one: &Matcher| one.matches("") || matches!(one.op, MatchOp::NotEqual | MatchOp::NotMatches);
        if self.filters.is_empty() && self.labels.iter().any(|(_, value)| value.is_empty()) {
            self.filters.push(self.labels.iter().map(|(name, value)| Matcher::equal(name, value)).collect());
        }
        for filter in self.filters.iter_mut().filter(|filter| filter.iter().any(excludes)) {
            filter.extend(Matcher::new(METRIC_NAME, MatchOp::NotEqual, state));
        }
    }

    /// Returns selectors for the series within the scope that match any of `selectors`. As in a [`LabelQuery`], an
    /// empty list matches every series.
    pub(crate) fn narrow(&self, selectors: &[Vec<Matcher>]) -> Result<Vec<Vec<Matcher>>, Error> {
        if self.is_everything() {
            return Ok(selectors.to_vec());
        }
        let named =
            Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").expect("BUG: only a regex can be invalid");
        let everything = [vec![named]];
        let labels: Vec<_> = self.labels.iter().map(|(name, value)| Matcher::equal(name, value)).collect();
        let no_filter = [Vec::new()];
        let (mut combined, mut bytes) = (Vec::new(), 0);
        for selector in if selectors.is_empty() { &everything[..] } else { selectors } {
            for filter in if self.filters.is_empty() { &no_filter[..] } else { &self.filters } {
                let matchers = [&selector[..], &labels[..], &filter[..]].concat();
                bytes += size_of_val(&matchers[..])
                    + matchers.iter().map(|m| m.name.len() + m.value.len()).sum::<usize>();
                if bytes > COMBINED_BYTES_MAX {
                    let (what, key) = ("bytes of selectors combined with extra filters", model::error::FIXED);
                    return Err(Error::Limit {
                        what,
                        key,
                        max: COMBINED_BYTES_MAX as u64,
                        got: bytes as u64,
                    });
                }
                combined.push(matchers);
            }
        }
        Ok(combined)
    }

    pub(crate) fn lookup(&self, query: &LabelQuery) -> Result<LabelQuery, Error> {
        let LabelQuery { selectors, range, limit, shards, account } = query;
        Ok(LabelQuery {
            selectors: self.narrow(selectors)?,
            range: *range,
            limit: *limit,
            shards: shards.clone(),
            account: account.clone(),
        })
    }
}
