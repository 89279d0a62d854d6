//! `GET /federate`: the latest samples, for Prometheus to scrape. Only protobuf can carry native histograms whole.

use super::endpoint::{Context, Read};
use super::error::ApiError;
use super::json::{Json, put_float};
use super::params::Params;
use super::query::lookback_ms;
use super::text::{Frame, Text};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use database::Scan;
use ingest::exposition::encode;
use model::labels::{METRIC_NAME, is_legacy_name};
use model::{Histogram, Labels, MetricType, Samples, TimeRange, value};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

struct Newest {
    labels: Labels,
    timestamp: i64,
    value: Value,
}

enum Value {
    Float(f64),
    Histogram(Arc<Histogram>),
}

impl Newest {
    fn name(&self) -> &str {
        self.labels.metric_name().unwrap_or_default()
    }

    /// Returns the labels other than the name, with `le` if `bound` is given.
    fn labels<'a>(&'a self, bound: Option<&'a str>) -> impl Iterator<Item = (&'a str, &'a str)> {
        // Send an empty `instance` if the series has none. Otherwise the scraper would add this node's address.
        let instance = self.labels.get("instance").is_none().then_some(("instance", ""));
        let labels = self.labels.iter().filter(|(name, _)| *name != METRIC_NAME);
        labels.chain(bound.map(|bound| ("le", bound))).chain(instance)
    }
}

/// The series of one metric family, sorted by name and labels.
struct Family {
    known: MetricType,
    series: Vec<Newest>,
}

/// Responds with the newest sample of each series that matches any `match[]`, in the format that the client prefers.
pub async fn federate(read: Read) -> Result<Response, ApiError> {
    let mut response = match prefers_protobuf(accept(&read.request.headers)) {
        true => read.answer(encode::CONTENT_TYPE, protobuf).await?,
        false => read.answer_text(TEXT, text).await?,
    };
    response.headers_mut().append(header::VARY, HeaderValue::from_static("Accept"));
    Ok(response)
}

fn accept(headers: &HeaderMap) -> &str {
    headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default()
}

/// Returns whether an `Accept` header ranks delimited protobuf before plain text.
fn prefers_protobuf(accept: &str) -> bool {
    let (mut best, mut is_protobuf) = (0.0, false);
    for offer in accept.split(',') {
        let parts: Vec<&str> = offer.split(';').map(str::trim).collect();
        let weight = parts.iter().find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0);
        let is_it = encode::CONTENT_TYPE.split("; ").all(|part| parts.contains(&part));
        if weight > best && (is_it || parts[0] == "text/plain") {
            (best, is_protobuf) = (weight, is_it);
        }
    }
    is_protobuf
}

fn text(context: &Context, params: &Params) -> Result<Text, ApiError> {
    // The first series of each family carries the family's name and type.
    let mut items = Vec::new();
    for (name, Family { known, series }) in families(context, params)? {
        let is_native = series.iter().all(|newest| matches!(newest.value, Value::Histogram(_)));
        let mut family = Some((name, if is_native { MetricType::Histogram } else { known }));
        items.extend(series.into_iter().map(|newest| (family.take(), newest)));
    }
    let names = Names::of(context);
    let write = move |out: &mut Json, (family, newest): &(Option<(String, MetricType)>, Newest)| {
        let mut lines = Lines { out: &mut out.0, names };
        if let Some((name, known)) = family {
            lines.family(name, *known);
        }
        lines.sample(newest);
    };
    // At most four lines, in which escapes can double the labels.
    let bytes_max = |(_, newest): &(_, Newest)| 4 * (2 * newest.labels.as_bytes().len() + 100);
    let frame =
        Frame { bytes_max: Some(context.app.config.limits.query_response_bytes_max.0), ..Frame::default() };
    Ok(Text::list(frame, items, bytes_max, write, context.account())?)
}

fn protobuf(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let (mut out, names) = (encode::Families::default(), Names::of(context));
    for Family { known, series } in families(context, params)?.into_values() {
        for newest in &series {
            let value = match &newest.value {
                Value::Float(value) => encode::Value::Float(*value, known),
                Value::Histogram(histogram) => encode::Value::Histogram(histogram),
            };
            let labels = newest.labels(None).map(|(name, value)| (names.spell(name, false), value));
            out.push(&names.spell(newest.name(), true), labels, newest.timestamp, value);
            context.check_answer(out.bytes())?;
        }
    }
    Ok(out.finish())
}

/// Returns the newest samples by family. Omits series that are stale or have no sample within the lookback window.
fn families(context: &Context, params: &Params) -> Result<BTreeMap<String, Family>, ApiError> {
    let selectors = params.selectors(context.account()).map_err(|error| error.in_parameter("match[]"))?;
    let options = &context.reader.settings.query;
    // VictoriaMetrics takes a time range here, too.
    let max = params.optional_time("end")?.unwrap_or(context.now).0;
    let lookback_ms = lookback_ms(params)?.unwrap_or(options.lookback_ms);
    let min = params.optional_time("start")?.map_or(max.saturating_sub(lookback_ms), |start| start.0);
    if max < min {
        return Err(ApiError::parameter("end", "end timestamp must not be before start time"));
    }
    let mut scan = Scan::new(&selectors, TimeRange::new(min, max), options.series_max, None);
    let mut samples = Samples::default();
    // Group by family: a family's series must be adjacent, under a single TYPE line.
    let mut families: BTreeMap<String, Family> = BTreeMap::new();
    let types: BTreeMap<String, MetricType> =
        context.reader.metadata(None)?.into_iter().map(|known| (known.family, known.metric_type)).collect();
    let (mut bytes, mut memory) = (0, context.account().charge(0));
    while let Some(labels) = scan.next(context.reader, &mut samples)? {
        let (Some(name), Some((timestamp, value))) = (labels.metric_name(), newest(&samples)) else {
            continue;
        };
        let histogram = if let Value::Histogram(histogram) = &value { histogram.memory() } else { 0 };
        bytes += 3 * size_of::<Newest>() + labels.memory() + histogram;
        memory.cover(bytes)?;
        let family = families.entry(family(name, &types).to_owned()).or_insert_with_key(|name| Family {
            known: types.get(name).copied().unwrap_or_default(),
            series: Vec::new(),
        });
        family.series.push(Newest { labels, timestamp, value });
    }
    drop((scan, memory));
    context.account().keep(bytes as u64)?;
    for family in families.values_mut() {
        family.series.sort_unstable_by(|a, b| (a.name(), &a.labels).cmp(&(b.name(), &b.labels)));
    }
    Ok(families)
}

/// Returns the newest sample, or `None` if there is none or it is a stale marker.
fn newest(samples: &Samples) -> Option<(i64, Value)> {
    let float = samples.timestamps.last().map(|&at| (at, samples.values[samples.values.len() - 1]));
    match (float, samples.histograms.last()) {
        (float, Some((at, _, histogram))) if float.is_none_or(|(before, _)| before < *at) => {
            (!histogram.is_stale()).then(|| (*at, Value::Histogram(histogram.clone())))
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

impl Names {
    fn of(context: &Context) -> Names {
        let allows_utf8 = accept(&context.request.headers).contains("escaping=allow-utf-8");
        if allows_utf8 { Names::Quoted } else { Names::Replaced }
    }

    /// Returns a name as the client accepts it, without quotes. `colons` is true for metric names, which may contain
    /// colons.
    fn spell(self, name: &str, colons: bool) -> Cow<'_, str> {
        if matches!(self, Names::Quoted) || is_legacy_name(name, colons) {
            return name.into();
        }
        let is_fine = |i: usize, c: char| {
            c.is_ascii_alphabetic() || c == '_' || (colons && c == ':') || (i > 0 && c.is_ascii_digit())
        };
        name.chars().enumerate().map(|(i, c)| if is_fine(i, c) { c } else { '_' }).collect()
    }
}

struct Lines<'a> {
    out: &'a mut Vec<u8>,
    names: Names,
}

impl Lines<'_> {
    fn raw(&mut self, text: &str) {
        self.out.extend_from_slice(text.as_bytes());
    }

    /// Appends a name, quoted or sanitized if necessary.
    fn name(&mut self, name: &str, colons: bool) {
        let name = self.names.spell(name, colons);
        if is_legacy_name(&name, colons) { self.raw(&name) } else { self.quoted(&name) }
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
        match &newest.value {
            Value::Float(value) => self.line(newest, "", None, *value),
            Value::Histogram(histogram) => {
                self.line(newest, "_bucket", Some("+Inf"), histogram.count());
                self.line(newest, "_sum", None, histogram.sum);
                self.line(newest, "_count", None, histogram.count());
            }
        }
    }

    fn line(&mut self, newest: &Newest, suffix: &str, bound: Option<&str>, value: f64) {
        let name = format!("{}{suffix}", newest.name());
        let is_quoted = matches!(self.names, Names::Quoted) && !is_legacy_name(&name, true);
        if is_quoted {
            self.raw("{");
            self.quoted(&name);
            self.raw(",");
        } else {
            self.name(&name, true);
            self.raw("{");
        }
        for (i, (name, value)) in newest.labels(bound).enumerate() {
            self.raw(if i > 0 { "," } else { "" });
            self.name(name, false);
            self.raw("=");
            self.quoted(value);
        }
        self.raw("} ");
        put_float(self.out, value);
        self.raw(&format!(" {}\n", newest.timestamp));
    }
}
