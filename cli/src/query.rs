//! `sarsen query …`

use crate::args::{QueryCommand, RangeQuery, Remote, TimeRangeArgs};
use crate::names::{escape_label_name, series_name};
use crate::{Output, http, print_json, table};
use anyhow::{Context, bail};
use common::time::{self, parse_human_time, parse_span_ms, print_rfc3339};
use serde_json::Value;

/// Target number of points in a range query when no step is given.
const POINTS: i64 = 250;

pub fn run(command: QueryCommand) -> anyhow::Result<()> {
    let now = time::now_ms();
    match command {
        QueryCommand::Instant { expr, time, remote } => {
            let at = parse_time_flag("--time", time.as_deref(), now)?.unwrap_or(now);
            let params = [("query", expr), ("time", seconds(at))];
            print_result(&http::get(&remote.url, "/api/v1/query", &params)?, remote.output)
        }
        QueryCommand::Range(query) => {
            let hour_ago = |end: i64| end.saturating_sub(3_600_000);
            let params = range_params(&query, now, hour_ago)?;
            print_result(&http::get(&query.remote.url, "/api/v1/query_range", &params)?, query.remote.output)
        }
        QueryCommand::Explain(query) => {
            let (mut params, remote) = (range_params(&query, now, |end| end)?, &query.remote);
            params.push(("explain", "1".into()));
            let data = http::get(&remote.url, "/api/v1/query_range", &params)?;
            let part = &data["explain"];
            if remote.output == Output::Json {
                return print_json(part);
            }
            let mut rows = Vec::new();
            explain(&crate::read(part)?, 0, &mut rows);
            Ok(table::print(&["TIME", "SERIES", "SAMPLES", "READ", "PART"], &rows)?)
        }
        QueryCommand::Series { selectors, between, limit, remote } => {
            let params = lookup(&selectors, &between, limit, now)?;
            let data = http::get(&remote.url, "/api/v1/series", &params)?;
            print_list(&data, "SERIES", series_name, &remote)
        }
        QueryCommand::Labels { name, selectors, between, limit, remote } => {
            let params = lookup(&selectors, &between, limit, now)?;
            let (path, header) = match &name {
                None => ("/api/v1/labels".to_string(), "LABEL"),
                Some(name) => (format!("/api/v1/label/{}/values", escape_label_name(name)), "VALUE"),
            };
            let data = http::get(&remote.url, &path, &params)?;
            print_list(&data, header, |item| item.as_str().unwrap_or_default().to_string(), &remote)
        }
    }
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

/// Appends a row for `part` and each of its descendants, indented by depth.
fn explain(part: &api::ExplainedPart, depth: usize, rows: &mut Vec<Vec<String>>) {
    rows.push(vec![
        format!("{:.1} ms", part.seconds * 1000.0),
        part.series.to_string(),
        part.samples.to_string(),
        table::bytes(part.bytes),
        format!("{}{}", "  ".repeat(depth), part.expr),
    ]);
    part.parts.iter().for_each(|part| explain(part, depth + 1, rows));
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
fn seconds(ms: i64) -> String {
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

fn print_list(
    data: &Value,
    header: &str,
    name: impl Fn(&Value) -> String,
    remote: &Remote,
) -> anyhow::Result<()> {
    if remote.output == Output::Json {
        return print_json(data);
    }
    let rows: Vec<Vec<String>> = data.as_array().into_iter().flatten().map(|item| vec![name(item)]).collect();
    if rows.is_empty() {
        eprintln!("nothing matched");
        return Ok(());
    }
    Ok(table::print(&[header], &rows)?)
}

fn print_result(data: &Value, output: Output) -> anyhow::Result<()> {
    if output == Output::Json {
        return print_json(data);
    }
    let result = &data["result"];
    let time = |t: &Value| t.as_f64().map_or(String::new(), |s| print_rfc3339((s * 1000.0).round() as i64));
    let cell = |v: &Value| v.as_str().map_or_else(|| v.to_string(), ToString::to_string);
    let mut rows = Vec::new();
    let header = match data["resultType"].as_str() {
        Some("vector") => {
            for item in result.as_array().into_iter().flatten() {
                let point = item.get("value").unwrap_or(&item["histogram"]);
                rows.push(vec![series_name(&item["metric"]), cell(&point[1]), time(&point[0])]);
            }
            &["SERIES", "VALUE", "TIME"][..]
        }
        Some("matrix") => {
            for item in result.as_array().into_iter().flatten() {
                let name = series_name(&item["metric"]);
                for key in ["values", "histograms"] {
                    for point in item[key].as_array().into_iter().flatten() {
                        rows.push(vec![name.clone(), time(&point[0]), cell(&point[1])]);
                    }
                }
            }
            &["SERIES", "TIME", "VALUE"][..]
        }
        _ => {
            rows.push(vec![cell(&result[1]), time(&result[0])]);
            &["VALUE", "TIME"][..]
        }
    };
    if rows.is_empty() {
        eprintln!("no series matched");
        return Ok(());
    }
    Ok(table::print(header, &rows)?)
}
