//! Reads M3, whose answers depend on the range that is asked for.
//!
//! * At a limit it may shorten an answer without a sign, unless a header forbids that.
//! * Within the retention of its unaggregated namespace it reads only that, and so omits the series that rules store
//!   only aggregated.
//! * It removes the resets of aggregated counters, by raising their later values up to the end of the read.

use super::progress::{note, warn};
use super::prompb::{Matcher, TimeSeries};
use super::server::{Failure, Kind};
use super::source::{Consumer, History, Source};
use super::values::hash;
use common::time::now_ms;
use serde_json::Value;
use std::collections::{BTreeSet, HashSet};
use std::ops::Range;

const METRICS_TYPE: &str = "M3-Metrics-Type";
const STORAGE_POLICY: &str = "M3-Storage-Policy";
/// The headers with which a user chooses the namespaces.
const CHOICES: [&str; 3] = [METRICS_TYPE, STORAGE_POLICY, "M3-Restrict-By-Storage-Policies"];

const MINUTE_MS: i64 = 60_000;
/// The finest resolution at which M3 removes resets. A read of this length has one sample of such a series.
const RAISED_RESOLUTION_MS: i64 = 5 * MINUTE_MS;

/// The resolution and retention of an aggregated namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Policy {
    resolution_ms: i64,
    retention_ms: i64,
}

impl Policy {
    /// Returns the policies in the coordinator's list of namespaces, the finest first.
    fn all(answer: &Value) -> Option<BTreeSet<Policy>> {
        let millis =
            |nanos: &Value| Some(nanos.as_i64().or_else(|| nanos.as_str()?.parse().ok())? / 1_000_000);
        let mut all = BTreeSet::new();
        for namespace in answer["registry"]["namespaces"].as_object()?.values() {
            // A namespace without this list is described in the coordinator's own configuration.
            let aggregations = namespace["aggregationOptions"]["aggregations"].as_array()?;
            for aggregation in aggregations.iter().filter(|one| one["aggregated"] == true) {
                all.insert(Policy {
                    resolution_ms: millis(&aggregation["attributes"]["resolutionNanos"])?,
                    retention_ms: millis(&namespace["retentionOptions"]["retentionPeriodNanos"])?,
                });
            }
        }
        Some(all)
    }

    /// Returns the policy in M3's notation, such as `5m:720h`.
    fn name(self) -> String {
        let duration = |ms: i64| {
            let units = [(60 * MINUTE_MS, "h"), (MINUTE_MS, "m"), (1_000, "s")];
            let (length, unit) = units.into_iter().find(|(length, _)| ms % length == 0).unwrap_or((1, "ms"));
            format!("{}{unit}", ms / length)
        };
        format!("{}:{}", duration(self.resolution_ms), duration(self.retention_ms))
    }
}

pub struct M3<'a> {
    /// The namespaces that M3 chooses by itself, and then each aggregated one. Each has its oldest timestamp.
    views: Vec<(Source<'a>, i64)>,
}

impl<'a> M3<'a> {
    pub fn new(source: &Source<'a>) -> M3<'a> {
        let usual = source.with_header("M3-Limit-Require-Exhaustive", "true");
        let mut views = Vec::new();
        for policy in policies(&usual) {
            let name = policy.name();
            let view = usual.with_header(METRICS_TYPE, "aggregated").with_header(STORAGE_POLICY, &name);
            match view.check() {
                Ok(()) => {
                    note(format_args!(
                        "found the aggregated namespace {name}; it supplies the series that finer ones lack"
                    ));
                    views.push((view, now_ms().saturating_sub(policy.retention_ms)));
                }
                Err(Failure { error, .. }) => warn(format_args!(
                    "cannot read the aggregated namespace {name}, so series that exist only there may be incomplete: {error:#}"
                )),
            }
        }
        views.insert(0, (usual, i64::MIN));
        M3 { views }
    }
}

/// Returns the aggregated namespaces to read, or warns that they are unknown.
fn policies(source: &Source) -> BTreeSet<Policy> {
    if CHOICES.iter().any(|name| source.server.has_header(name)) {
        return BTreeSet::new();
    }

    let listed = source.get_json("services/m3db/namespace", &[]).and_then(|answer| Policy::all(&answer));
    listed.unwrap_or_else(|| {
        warn(format_args!(
            "M3 does not list its aggregated namespaces, so series that exist only there lack their newest days. Import them again with --match, --from-header '{METRICS_TYPE}: aggregated' and --from-header '{STORAGE_POLICY}: RESOLUTION:RETENTION'"
        ));
        BTreeSet::new()
    })
}

/// Returns whether the series looks like an aggregated counter whose resets M3 may have removed.
fn may_be_raised(series: &TimeSeries) -> bool {
    let [first, .., last] = &series.samples[..] else { return false };
    series.samples.iter().all(|sample| sample.timestamp % MINUTE_MS == 0)
        && series.samples.is_sorted_by(|a, b| a.timestamp.abs_diff(b.timestamp) >= RAISED_RESOLUTION_MS.unsigned_abs() && a.value <= b.value)
        // A counter that fell to zero looks constant.
        && (first.value, last.value) != (0.0, 0.0)
}

/// Reads the stored values of the series for which `is_wanted` returns true, given the hash of their labels.
fn read_stored(
    source: &Source,
    matchers: &[Matcher],
    range: Range<i64>,
    mut is_wanted: impl FnMut(u64) -> bool,
    consume: &mut Consumer,
) -> Result<(), Failure> {
    let mut suspects = HashSet::new();
    let mut steps = BTreeSet::new();
    source.read(matchers, range.clone(), &mut |series| {
        let key = hash(&series.labels);
        if !is_wanted(key) {
            return Ok(());
        }
        if !may_be_raised(&series) {
            return consume(series);
        }
        suspects.insert(key);
        steps.extend(series.timestamps().map(|time| time - time.rem_euclid(RAISED_RESOLUTION_MS)));
        Ok(())
    })?;

    // The first value of a read is never raised.
    for start in steps {
        let step = start.max(range.start)..range.end.min(start + RAISED_RESOLUTION_MS);
        source.read(matchers, step, &mut |series| {
            if suspects.contains(&hash(&series.labels)) { consume(series) } else { Ok(()) }
        })?;
    }
    Ok(())
}

impl History for M3<'_> {
    /// Reads each series from the first view that has it.
    fn read(&self, matchers: &[Matcher], range: Range<i64>, consume: &mut Consumer) -> Result<(), Failure> {
        let mut taken = HashSet::new();
        for (view, _) in self.views.iter().filter(|(_, oldest)| *oldest < range.end) {
            // M3 sends each series of an answer in one piece.
            read_stored(view, matchers, range.clone(), |key| taken.insert(key), consume).map_err(advise)?;
        }
        Ok(())
    }

    fn metric_names(&self, matchers: &[Matcher], range: Range<i64>) -> Option<Vec<String>> {
        let names = self.views.iter().filter_map(|(view, _)| view.metric_names(matchers, range.clone()));
        Some(BTreeSet::from_iter(names.flatten()).into_iter().collect())
    }
}

/// Adds the remedy for a metric with more series than M3 returns at once.
fn advise(failure: Failure) -> Failure {
    match failure.kind {
        Kind::Refused => Kind::Refused.because(format_args!(
            "{:#} (--from-header 'M3-Limit-Max-Series: N' raises M3's limit of series)",
            failure.error
        )),
        _ => failure,
    }
}
