//! `GET /federate`: the latest samples in the text exposition format, for Prometheus to scrape.

use super::endpoint::Context;
use super::error::ApiError;
use super::json::put_float;
use super::params::Params;
use crate::node::query_options;
use model::labels::{METRIC_NAME, is_legacy_name};
use model::{Error, Labels, MetricType, Samples, Selection, SeriesId, TimeRange, value};
use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::Ordering;

/// Content type of the text exposition format.
pub const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

struct Newest {
    labels: Labels,
    timestamp: i64,
    value: Value,
}

enum Value {
    Float(f64),
    /// Count and sum of a native histogram. The text format cannot represent its buckets.
    Histogram(f64, f64),
}

/// Returns the newest sample of each series that matches any `match[]`. Omits series that are stale or have no sample
/// within the lookback window.
pub fn federate(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let selectors = params.selectors().map_err(|error| ApiError::parameter("match[]", error.message))?;
    let options = query_options(&context.app.config);
    let range = TimeRange::new(context.now.0 - options.lookback_ms, context.now.0);
    let selections: Vec<Selection> = selectors
        .into_iter()
        .map(|matchers| Selection { matchers, range, series_max: options.series_max, shards: None })
        .collect();
    let (mut samples, mut seen) = (Samples::default(), HashSet::<SeriesId>::new());
    // Group by family: a family's series must be adjacent, under a single TYPE line.
    let mut families: BTreeMap<String, Vec<Newest>> = BTreeMap::new();
    let types: BTreeMap<String, MetricType> =
        context.source.metadata(None)?.into_iter().map(|known| (known.family, known.metric_type)).collect();
    for set in context.source.select_all(&selections)? {
        for index in 0..set.len() {
            if context.cancel.load(Ordering::Relaxed) {
                return Err(Error::Canceled.into());
            }
            if !seen.insert(set.id(index)) {
                continue;
            }
            set.read(index, range, &mut samples)?;
            let labels = set.labels(index);
            let (Some(name), Some((timestamp, value))) = (labels.metric_name(), newest(&samples)) else {
                continue;
            };
            let family = family(name, &types).to_owned();
            families.entry(family).or_default().push(Newest { labels, timestamp, value });
        }
    }
    let names = if context.accept.contains("escaping=allow-utf-8") { Names::Quoted } else { Names::Replaced };
    let mut text = Text { out: Vec::new(), names };
    for (family, mut series) in families {
        series.sort_unstable_by(|a, b| {
            (a.labels.metric_name(), &a.labels).cmp(&(b.labels.metric_name(), &b.labels))
        });
        let is_native = series.iter().all(|newest| matches!(newest.value, Value::Histogram(..)));
        let known =
            if is_native { MetricType::Histogram } else { types.get(&family).copied().unwrap_or_default() };
        text.family(&family, known);
        series.iter().for_each(|newest| text.sample(newest));
        context.check_answer(text.out.len())?;
    }
    Ok(text.out)
}

/// Returns the newest sample, or `None` if there is none or it is a stale marker.
fn newest(samples: &Samples) -> Option<(i64, Value)> {
    let float = samples.timestamps.last().map(|&at| (at, samples.values[samples.values.len() - 1]));
    match (float, samples.histograms.last()) {
        (float, Some((at, _, histogram))) if float.is_none_or(|(before, _)| before < *at) => {
            (!histogram.is_stale()).then(|| (*at, Value::Histogram(histogram.count(), histogram.sum)))
        }
        (Some((at, float)), _) => (!value::is_stale(float)).then_some((at, Value::Float(float))),
        (None, _) => None,
    }
}

/// Returns the metric family of `name`, stripping the suffix from the metrics of a known histogram or summary.
fn family<'a>(name: &'a str, types: &BTreeMap<String, MetricType>) -> &'a str {
    let whole = ["_bucket", "_count", "_sum"].iter().find_map(|suffix| name.strip_suffix(suffix));
    let has_parts =
        |family: &&str| matches!(types.get(*family), Some(MetricType::Histogram | MetricType::Summary));
    whole.filter(has_parts).unwrap_or(name)
}

/// How to write names outside the legacy character set.
#[derive(Clone, Copy)]
enum Names {
    /// Quote them, for clients that accept UTF-8 names.
    Quoted,
    /// Replace each invalid character with `_`. Older clients would otherwise reject the whole response.
    Replaced,
}

struct Text {
    out: Vec<u8>,
    names: Names,
}

impl Text {
    fn raw(&mut self, text: &str) {
        self.out.extend_from_slice(text.as_bytes());
    }

    /// Appends a name, quoted or sanitized if necessary. `colons` is true for metric names, which may contain colons.
    fn name(&mut self, name: &str, colons: bool) {
        match self.names {
            _ if is_legacy_name(name, colons) => self.raw(name),
            Names::Quoted => self.quoted(name),
            Names::Replaced => {
                let is_fine = |(i, c): (usize, char)| {
                    c.is_ascii_alphabetic()
                        || c == '_'
                        || (colons && c == ':')
                        || (i > 0 && c.is_ascii_digit())
                };
                let plain: String =
                    name.chars().enumerate().map(|(i, c)| if is_fine((i, c)) { c } else { '_' }).collect();
                self.raw(&plain);
            }
        }
    }

    fn quoted(&mut self, text: &str) {
        let text = text.replace('\\', "\\\\").replace('\n', "\\n").replace('"', "\\\"");
        self.raw(&format!("\"{text}\""));
    }

    fn family(&mut self, family: &str, known: MetricType) {
        self.raw("# TYPE ");
        self.name(family, true);
        self.raw(match known {
            MetricType::Counter => " counter\n",
            MetricType::Gauge | MetricType::Info | MetricType::StateSet => " gauge\n",
            MetricType::Histogram => " histogram\n",
            MetricType::Summary => " summary\n",
            MetricType::Unknown | MetricType::GaugeHistogram => " untyped\n",
        });
    }

    fn sample(&mut self, newest: &Newest) {
        match newest.value {
            Value::Float(value) => self.line(newest, "", None, value),
            Value::Histogram(count, sum) => {
                self.line(newest, "_bucket", Some("+Inf"), count);
                self.line(newest, "_sum", None, sum);
                self.line(newest, "_count", None, count);
            }
        }
    }

    fn line(&mut self, newest: &Newest, suffix: &str, bound: Option<&str>, value: f64) {
        let name = format!("{}{suffix}", newest.labels.metric_name().unwrap_or_default());
        let is_quoted = matches!(self.names, Names::Quoted) && !is_legacy_name(&name, true);
        if is_quoted {
            self.raw("{");
            self.quoted(&name);
            self.raw(",");
        } else {
            self.name(&name, true);
            self.raw("{");
        }
        // Send an empty `instance` if the series has none. Otherwise the scraper would add this node's address.
        let instance = newest.labels.get("instance").is_none().then_some(("instance", ""));
        let labels = newest.labels.iter().filter(|(name, _)| *name != METRIC_NAME);
        for (i, (name, value)) in labels.chain(bound.map(|bound| ("le", bound))).chain(instance).enumerate() {
            self.raw(if i > 0 { "," } else { "" });
            self.name(name, false);
            self.raw("=");
            self.quoted(value);
        }
        self.raw("} ");
        put_float(&mut self.out, value);
        self.raw(&format!(" {}\n", newest.timestamp));
    }
}
