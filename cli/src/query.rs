//! `sarsen query …`

use crate::args::{QueryCommand, QueryOptions, QueryOutput, RangeQuery, TimeRangeArgs};
use crate::names::{escape_label_name, series_name};
use crate::output::print_json;
use crate::{csv, http, table};
use anyhow::{Context, bail};
use api::ExplainedPart;
use common::time::{self, parse_human_time, parse_span_ms, print_rfc3339};
use serde_json::Value;
use std::collections::BTreeSet;

/// Target number of points in a range query when no step is given.
const POINTS: i64 = 250;

pub fn run(command: QueryCommand) -> anyhow::Result<()> {
    let now = time::now_ms();
    match command {
        QueryCommand::Instant { expr, time, options } => {
            let at = parse_time_flag("--time", time.as_deref(), now)?.unwrap_or(now);
            let params = vec![("query", expr), ("time", seconds(at))];
            print_result(&get(&options, "/api/v1/query", params)?, options.output)
        }
        QueryCommand::Range(query) => {
            let hour_ago = |end: i64| end.saturating_sub(3_600_000);
            let params = range_params(&query, now, hour_ago)?;
            print_result(&get(&query.options, "/api/v1/query_range", params)?, query.options.output)
        }
        QueryCommand::Explain(query) => {
            let (mut params, options) = (range_params(&query, now, |end| end)?, &query.options);
            params.push(("explain", "1".into()));
            let data = get(options, "/api/v1/query_range", params)?;
            print_explanation(&data["explain"], options.output)
        }
        QueryCommand::Series { selectors, between, limit, options } => {
            let data = get(&options, "/api/v1/series", lookup(&selectors, &between, limit, now)?)?;
            if options.output == QueryOutput::Csv {
                let mut names = label_names(items(&data));
                if names.is_empty() {
                    names.push("__name__");
                }
                let rows: Vec<Vec<String>> =
                    items(&data).map(|labels| label_values(labels, &names)).collect();
                return csv::print(&names, &rows);
            }
            print_list(&data, "SERIES", series_name, options.output)
        }
        QueryCommand::Labels { name, selectors, between, limit, options } => {
            let (path, header) = match &name {
                None => ("/api/v1/labels".to_string(), "LABEL"),
                Some(name) => (format!("/api/v1/label/{}/values", escape_label_name(name)), "VALUE"),
            };
            let data = get(&options, &path, lookup(&selectors, &between, limit, now)?)?;
            print_list(&data, header, text, options.output)
        }
    }
}

/// Sends a read request with the parameters that `options` add.
fn get(options: &QueryOptions, path: &str, mut params: Vec<(&'static str, String)>) -> anyhow::Result<Value> {
    params.extend(options.partial.then(|| ("partial", "true".to_owned())));
    params.extend(options.consistency.clone().map(|level| ("consistency", level)));
    http::get(&options.url, &options.namespace.path(path), &params)
}

/// Builds the parameters of a range query. `start` computes the default start time from the end time.
fn range_params(
    RangeQuery { expr, between, step, .. }: &RangeQuery,
    now: i64,
    start: impl Fn(i64) -> i64,
) -> anyhow::Result<Vec<(&'static str, String)>> {
    let end = parse_time_flag("--end", between.end.as_deref(), now)?.unwrap_or(now);
    let start = parse_time_flag("--start", between.start.as_deref(), now)?.unwrap_or_else(|| start(end));
    let step = match step {
        Some(text) => parse_span_ms(text)
            .filter(|ms| *ms > 0)
            .with_context(|| format!("--step {text:?} is not a duration such as 30s"))?,
        // Round down to whole seconds for readability.
        None => (end.saturating_sub(start) / POINTS).max(1000).div_euclid(1000) * 1000,
    };
    Ok(vec![
        ("query", expr.clone()),
        ("start", seconds(start)),
        ("end", seconds(end)),
        ("step", (step as f64 / 1000.0).to_string()),
    ])
}

fn print_explanation(data: &Value, output: QueryOutput) -> anyhow::Result<()> {
    if output == QueryOutput::Json {
        return print_json(data);
    }
    let (root, mut parts) = (crate::output::read(data)?, Vec::new());
    flatten(&root, 0, &mut parts);
    let rows = parts.into_iter().map(|(depth, part)| {
        let (series, samples) = (part.series.to_string(), part.samples.to_string());
        if output == QueryOutput::Csv {
            let (seconds, bytes) = (part.seconds.to_string(), part.bytes.to_string());
            return vec![seconds, series, samples, bytes, depth.to_string(), part.expr.clone()];
        }
        let expr = format!("{}{}", "  ".repeat(depth), part.expr);
        vec![format!("{:.1} ms", part.seconds * 1000.0), series, samples, table::bytes(part.bytes), expr]
    });
    let rows: Vec<Vec<String>> = rows.collect();
    if output == QueryOutput::Csv {
        return csv::print(&["seconds", "series", "samples", "bytes", "depth", "part"], &rows);
    }

    table::print(&["TIME", "SERIES", "SAMPLES", "READ", "PART"], &rows)?;
    if let Some((requests, bytes)) = root.cold_requests.zip(root.cold_bytes) {
        println!(
            "\ncold tier: {} in {}",
            table::bytes(bytes),
            table::counted(requests, "request", "requests")
        );
    }
    Ok(())
}

/// Appends `part` and its descendants to `parts`, each with its depth.
fn flatten<'a>(part: &'a ExplainedPart, depth: usize, parts: &mut Vec<(usize, &'a ExplainedPart)>) {
    parts.push((depth, part));
    part.parts.iter().for_each(|part| flatten(part, depth + 1, parts));
}

fn parse_time_flag(flag: &str, text: Option<&str>, now: i64) -> anyhow::Result<Option<i64>> {
    let Some(text) = text else { return Ok(None) };
    let Some(time) = parse_human_time(text, now) else {
        bail!(
            "{flag} {text:?} is not a time; write `now`, `now-1h30m`, 2026-01-02T15:04:05Z, or Unix seconds"
        );
    };
    Ok(Some(time))
}

/// Parses the optional start and end of `between` into Unix milliseconds.
pub fn range(between: &TimeRangeArgs, now: i64) -> anyhow::Result<(Option<i64>, Option<i64>)> {
    let start = parse_time_flag("--start", between.start.as_deref(), now)?;
    Ok((start, parse_time_flag("--end", between.end.as_deref(), now)?))
}

/// Formats a time as Unix seconds, without the rounding of a float.
pub(crate) fn seconds(ms: i64) -> String {
    let sign = if ms < 0 { "-" } else { "" };
    format!("{sign}{}.{:03}", ms.unsigned_abs() / 1000, ms.unsigned_abs() % 1000)
}

pub(crate) fn lookup(
    selectors: &[String],
    between: &TimeRangeArgs,
    limit: Option<u64>,
    now: i64,
) -> anyhow::Result<Vec<(&'static str, String)>> {
    let mut params: Vec<(&'static str, String)> = selectors.iter().map(|s| ("match[]", s.clone())).collect();
    let (start, end) = range(between, now)?;
    params.extend(start.map(|t| ("start", seconds(t))));
    params.extend(end.map(|t| ("end", seconds(t))));
    params.extend(limit.map(|n| ("limit", n.to_string())));
    Ok(params)
}

/// Returns the elements of a JSON array, or none if `value` is not an array.
fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Returns the content of a JSON string, and any other value as JSON.
fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), ToString::to_string)
}

/// Returns the names that occur in any of the label sets: the metric name, and then the others in order.
fn label_names<'a>(sets: impl Iterator<Item = &'a Value>) -> Vec<&'a str> {
    let names = sets.filter_map(Value::as_object).flat_map(|labels| labels.keys());
    let sorted: BTreeSet<(bool, &str)> = names.map(|name| (name != "__name__", name.as_str())).collect();
    sorted.into_iter().map(|(_, name)| name).collect()
}

fn label_values(labels: &Value, names: &[&str]) -> Vec<String> {
    names.iter().map(|name| labels[*name].as_str().unwrap_or_default().to_owned()).collect()
}

fn print_list(
    data: &Value,
    header: &str,
    name: fn(&Value) -> String,
    output: QueryOutput,
) -> anyhow::Result<()> {
    let rows: Vec<Vec<String>> = items(data).map(|item| vec![name(item)]).collect();
    match output {
        QueryOutput::Json => print_json(data)?,
        QueryOutput::Csv => csv::print(&[&header.to_lowercase()], &rows)?,
        QueryOutput::Table if rows.is_empty() => eprintln!("nothing matched"),
        QueryOutput::Table => table::print(&[header], &rows)?,
    }
    Ok(())
}

/// One sample of a query result.
struct Sample<'a> {
    /// The series' labels. Null for a scalar or a string.
    labels: &'a Value,
    time: String,
    value: String,
}

/// Returns the samples of a query result of any type.
fn samples(data: &Value) -> Vec<Sample<'_>> {
    fn sample<'a>(labels: &'a Value, point: &Value) -> Sample<'a> {
        let time = point[0].as_f64().map_or(String::new(), |s| print_rfc3339((s * 1000.0).round() as i64));
        Sample { labels, time, value: text(&point[1]) }
    }
    let result = &data["result"];
    if !matches!(data["resultType"].as_str(), Some("vector" | "matrix")) {
        static NO_LABELS: Value = Value::Null;
        return vec![sample(&NO_LABELS, result)];
    }
    let mut samples = Vec::new();
    for series in items(result) {
        let points = series.get("value").into_iter().chain(series.get("histogram"));
        let points = points.chain(items(&series["values"])).chain(items(&series["histograms"]));
        samples.extend(points.map(|point| sample(&series["metric"], point)));
    }
    samples
}

fn print_result(data: &Value, output: QueryOutput) -> anyhow::Result<()> {
    if output == QueryOutput::Json {
        return print_json(data);
    }
    let samples = samples(data);
    if output == QueryOutput::Csv {
        let names = label_names(items(&data["result"]).map(|series| &series["metric"]));
        let row = |it: Sample| [label_values(it.labels, &names), vec![it.time, it.value]].concat();
        let rows: Vec<Vec<String>> = samples.into_iter().map(row).collect();
        return csv::print(&[&names[..], &["timestamp", "value"]].concat(), &rows);
    }
    if samples.is_empty() {
        eprintln!("no series matched");
        return Ok(());
    }
    let header: &[&str] = match data["resultType"].as_str() {
        Some("vector") => &["SERIES", "VALUE", "TIME"],
        Some("matrix") => &["SERIES", "TIME", "VALUE"],
        _ => &["VALUE", "TIME"],
    };
    let cell = |sample: &Sample, column: &str| match column {
        "SERIES" => series_name(sample.labels),
        "TIME" => sample.time.clone(),
        _ => sample.value.clone(),
    };
    let row = |sample| header.iter().map(|column| cell(sample, column)).collect();
    Ok(table::print(header, &samples.iter().map(row).collect::<Vec<_>>())?)
}
