//! The environment in which rules are evaluated.

use crate::{Group, Notification};
use database::Arrivals;
use model::{Account, Labels, Matcher, TimeRange};
use query::{Answer, Point, Value};
use resources::fair::{Claim, Quota};
use std::sync::Arc;

/// Access to the clock, to the series of one namespace, and to the Alertmanagers.
pub trait Host {
    fn options(&self) -> &Options;

    /// Returns the wall-clock time.
    fn now_ms(&self) -> i64;

    /// Returns all groups of the namespace.
    fn groups(&self) -> Vec<Arc<Group>>;

    /// Opens an account for the memory of one piece of work.
    fn account(&self) -> Account;

    /// Opens a claim on the memory for the state that rules keep between turns.
    fn claim(&self) -> Claim {
        Quota::new(u64::MAX).claim("")
    }

    /// Evaluates PromQL on a majority of every shard. The answer is never partial.
    fn query(&self, expr: &str, read: Read) -> impl Future<Output = Result<Answer, Failure>>;

    /// Returns the recent writes of the namespace's senders.
    fn arrivals(&self) -> impl Future<Output = Arrivals>;

    /// Announces the selectors of the next instant queries, which may then share one read.
    fn prefetch(&self, _selectors: Vec<Vec<Matcher>>, _range: TimeRange) {}

    /// Stores samples durably on a majority. After a permanent failure, the valid samples are stored.
    fn write(&self, samples: &[Sample]) -> impl Future<Output = Result<(), Failure>>;

    /// Like [`Host::write`], for the state of a group. The namespace's rate limit does not refuse it.
    fn write_state(&self, samples: &[Sample]) -> impl Future<Output = Result<(), Failure>> {
        self.write(samples)
    }

    /// Queues notifications for the Alertmanagers.
    fn notify(&self, notifications: Vec<Notification>);

    /// Extends those alerts by `lifetime_ms` that the Alertmanagers still have, and that link to one of these paths.
    fn renew(&self, paths: Vec<String>, lifetime_ms: i64);
}

/// The node's settings for rules.
#[derive(Clone, Debug)]
pub struct Options {
    /// Query offset of groups that set none.
    pub query_offset_ms: i64,
    /// Maximum age of a missed turn that is still recorded.
    pub catch_up_ms: i64,
    /// Maximum time by which a turn begins late.
    pub wait_ms: i64,
    /// Interval of groups that set none.
    pub interval_ms: i64,
    /// Base URL of links, without a trailing slash.
    pub external_url: String,
    /// Labels for notifications that lack them.
    pub external_labels: Labels,
}

/// The times at which a query is evaluated.
#[derive(Clone, Copy, Debug)]
pub enum Read {
    Instant(i64),
    /// Like `Instant`, on the samples as they are stored: without deduplication and the namespace's limit of samples.
    Stored(i64),
    Steps {
        range: TimeRange,
        step_ms: i64,
    },
}

#[derive(Clone, Debug)]
pub struct Sample {
    pub labels: Labels,
    pub at_ms: i64,
    pub point: Point,
}

impl Sample {
    pub(crate) fn float(labels: Labels, at_ms: i64, value: f64) -> Sample {
        Sample { labels, at_ms, point: Point::Float(value) }
    }

    /// Returns stale markers. They are sorted, so that a write does not depend on the order of a hash set.
    pub(crate) fn stale<'a>(series: impl IntoIterator<Item = &'a Labels>, at_ms: i64) -> Vec<Sample> {
        let mut series = Vec::from_iter(series);
        series.sort_unstable();
        series.into_iter().map(|labels| Sample::float(labels.clone(), at_ms, model::value::stale())).collect()
    }

    pub(crate) fn memory(&self) -> u64 {
        let buckets = match &self.point {
            Point::Float(_) => 0,
            Point::Histogram(histogram) => 8 + histogram.positive.len() + histogram.negative.len(),
        };
        (size_of::<Sample>() + self.labels.memory() + 16 * buckets) as u64
    }
}

/// The reason why a query, a write or a rule failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// A later attempt for the same time can succeed.
    #[error("{0}")]
    Temporary(String),
    #[error("{0}")]
    Permanent(String),
}

impl Failure {
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(self, Failure::Temporary(_))
    }
}

impl From<model::Denied> for Failure {
    fn from(denied: model::Denied) -> Failure {
        model::Error::from(denied).into()
    }
}

impl From<model::Error> for Failure {
    fn from(error: model::Error) -> Failure {
        match error {
            model::Error::Limit { .. } | model::Error::SeriesRejected(_) => {
                Failure::Permanent(error.to_string())
            }
            _ => Failure::Temporary(error.to_string()),
        }
    }
}

/// Converts the result of an instant query to a vector. A scalar becomes one series without labels.
pub(crate) fn vector(value: Value) -> Result<Vec<(Labels, Point)>, Failure> {
    match value {
        Value::Vector(vector) => Ok(vector.into_iter().map(|(labels, _, point)| (labels, point)).collect()),
        Value::Scalar(_, value) => Ok(vec![(Labels::default(), Point::Float(value))]),
        _ => Err(Failure::Permanent("rule result is not a vector or scalar".to_owned())),
    }
}

/// Returns the value that alerts and templates see. As in Prometheus's API, that of a histogram is 0.
pub(crate) fn float(point: &Point) -> f64 {
    match point {
        Point::Float(value) => *value,
        Point::Histogram(_) => 0.0,
    }
}
