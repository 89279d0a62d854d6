//! PromQL endpoints: instant and range queries, exemplars, formatting and parsing.

use super::Rejected;
use super::endpoint::Context;
use super::error::ApiError;
use super::json::{self, Json, Notes};
use super::params::Params;
use super::text::Text;
use super::warning::Warning;
use super::{m3, tree};
use crate::time;
use model::{Limited, TimeRange};
use query::ast::Expr;
use query::parser::parse_within;
use query::{Answer, Point, Value};
use std::time::Instant;

/// Prometheus's warning for truncated results.
pub const TRUNCATED: &str = "results truncated due to limit";

/// `/api/v1/query`
pub fn instant(context: &Context, params: &Params) -> Result<Text, ApiError> {
    let limit = params.limit()?;
    let at = params.optional_time("time")?.unwrap_or(context.now);
    let text = text(context, params)?;
    let settings = settings(context, params)?;
    let started = Instant::now();
    let answer = context.reader.instant(text, at, settings)?;
    respond(context, params, answer, limit, started)
}

/// `/api/v1/query_range`
pub fn range(context: &Context, params: &Params) -> Result<Text, ApiError> {
    let limit = params.limit()?;
    let start = params.required_time("start")?;
    let end = params.required_time("end")?;
    if end < start {
        return Err(ApiError::parameter("end", "end timestamp must not be before start time"));
    }
    let step = params.required_span("step")?;
    if step <= 0 {
        let text = "zero or negative query resolution step widths are not accepted. Try a positive integer";
        return Err(ApiError::parameter("step", text));
    }
    let steps_max = context.app.config.limits.query_steps_max;
    if end.0.abs_diff(start.0) / step.unsigned_abs() > steps_max {
        return Err(ApiError::bad_data(format!(
            "exceeded maximum resolution of {} points per timeseries. Try decreasing the query resolution \
             (?step=XX), or raise `limits.query_steps_max`",
            thousands(steps_max)
        ))
        .by(Rejected("limits.query_steps_max")));
    }
    let text = text(context, params)?;
    let settings = settings(context, params)?;
    let started = Instant::now();
    let range = TimeRange { min: start, max: end };
    // Statistics describe the whole query.
    let wants_statistics = settings.explain || params.get("stats").is_some_and(|stats| !stats.is_empty());
    let answer = match wants_statistics || is_set(params, "nocache") {
        true => context.reader.range(text, range, step, settings)?,
        false => context.reader.cached_range(text, range, step, settings)?,
    };
    respond(context, params, answer, limit, started)
}

/// `/api/v1/query_exemplars`: the exemplars of the series that match any selector in the query.
pub fn exemplars(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let range = params.lookup_range()?;
    if range.max < range.min {
        return Err(ApiError::bad_data("end timestamp must not be before start timestamp"));
    }
    let expr = parse_within(text(context, params)?, context.account())?
        .map_err(|e| ApiError::bad_data(e.to_string()))?;
    let selectors = expr.selectors();
    let found = if selectors.is_empty() {
        Limited::default()
    } else {
        context.reader.exemplars(&selectors, range)?
    };
    let series = found.items.chunk_by(|a, b| a.series == b.series).map(|all| all[0].series.memory());
    context.reserve_answer(series.chain(found.items.iter().map(|one| 2 * one.labels.memory())).sum())?;
    json::success(&Notes { warnings: model::Warning::texts(&found.warnings), ..Notes::default() }, |json| {
        json::exemplars(json, &found.items);
        Ok(context.check_answer(json.0.len())?)
    })
}

/// `/api/v1/format_query`
pub fn format(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let expr = parse_for_printing(context, params)?;
    json::success(&Notes::default(), |json| {
        json.string(&expr.pretty());
        Ok(())
    })
}

/// `/api/v1/parse_query`
pub fn parse(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let expr = parse_for_printing(context, params)?;
    json::success(&Notes::default(), |json| {
        json.raw(&tree::json(&expr).to_string());
        Ok(())
    })
}

/// Parses the query, and reserves the memory for printing its tree.
fn parse_for_printing(context: &Context, params: &Params) -> Result<Expr, ApiError> {
    /// A node or matcher becomes a map of JSON values, or a line with up to a thousand spaces of indentation.
    const NODE_BYTES: usize = 1 << 10;
    fn nodes(expr: &Expr) -> usize {
        1 + expr.children().into_iter().map(nodes).sum::<usize>()
    }
    let text = text(context, params)?;
    let expr = parse_within(text, context.account())?.map_err(|error| ApiError::parameter("query", error))?;
    let matchers: usize = expr.selectors().iter().map(Vec::len).sum();
    context.reserve_answer(NODE_BYTES * (nodes(&expr) + matchers) + json::escaped_bytes_max(text.len()))?;
    Ok(expr)
}

fn text<'a>(context: &Context, params: &'a Params) -> Result<&'a str, ApiError> {
    checked_text(context, "query", params.get("query").unwrap_or(""))
}

/// Returns `text`, a value of the parameter `name`, unless it is too long for a query.
pub fn checked_text<'a>(context: &Context, name: &str, text: &'a str) -> Result<&'a str, ApiError> {
    let max = context.app.config.limits.query_text_bytes_max.0;
    if text.len() as u64 > max {
        let got = text.len() as u64;
        let error =
            model::Error::Limit { what: "bytes of a query", key: "limits.query_text_bytes_max", max, got };
        return Err(ApiError::parameter(name, error).by(Rejected("limits.query_text_bytes_max")));
    }
    Ok(text)
}

/// Returns the lookback that a request asks for, in milliseconds. `max_lookback` is VictoriaMetrics's name for it.
pub fn lookback_ms(params: &Params) -> Result<Option<i64>, ApiError> {
    let Some(text) = params.get("lookback_delta").or(params.get("max_lookback")) else { return Ok(None) };
    let millis = time::parse_span_ms(text).ok_or_else(|| {
        ApiError::bad_data(format!(
            "error parsing lookback delta duration: cannot parse {text:?} to a valid duration"
        ))
    })?;
    // As in Prometheus, zero and negative values select the default.
    Ok((millis > 0).then_some(millis))
}

fn is_set(params: &Params, name: &str) -> bool {
    params.get(name).is_some_and(|value| !matches!(value, "" | "0" | "false"))
}

fn settings(context: &Context, params: &Params) -> Result<query::Params, ApiError> {
    let lookback_ms = match lookback_ms(params)? {
        None => m3::lookback_ms(context.app, context.request, params)?,
        given => given,
    };
    let explain = is_set(params, "explain");
    let by_step = params.get("stats") == Some("all");
    Ok(query::Params { lookback_ms, explain, by_step, ..Default::default() })
}

fn respond(
    context: &Context,
    params: &Params,
    mut answer: Answer,
    limit: Option<usize>,
    started: Instant,
) -> Result<Text, ApiError> {
    let seconds = started.elapsed().as_secs_f64();
    if cut(&mut answer.value, limit) {
        answer.warnings.push(TRUNCATED.to_string());
    }
    if let Some(digits) =
        params.int("round_digits").map_err(|why| ApiError::parameter("round_digits", why))?
    {
        round(&mut answer.value, digits);
    }
    // As in Prometheus, an empty `stats` parameter is ignored.
    let wanted_stats = params.get("stats").filter(|stats| !stats.is_empty());
    if let Some(value) = wanted_stats.filter(|stats| !["true", "all"].contains(stats)) {
        answer.warnings.push(format!(
            "the value `{value:.64}` of the parameter `stats` is deprecated; use `true` or `all`"
        ));
    }
    // Dashboards do not show the header.
    answer.warnings.extend(Warning::of(&context.request.extensions).text());
    let notes =
        Notes { warnings: std::mem::take(&mut answer.warnings), infos: std::mem::take(&mut answer.infos) };
    let bytes_max = context.app.config.limits.query_response_bytes_max.0;
    let mut fields = Json::default();
    if wanted_stats.is_some() {
        stats(&mut fields, context.reader.queued.as_secs_f64(), seconds, &answer);
    }
    if let Some(part) = &answer.explained {
        let cold = Some(context.account().cold_reads()).filter(|cold| cold.requests > 0);
        let explained = api::ExplainedPart {
            cold_requests: cold.map(|cold| cold.requests),
            cold_bytes: cold.map(|cold| cold.bytes),
            ..explain(part)
        };
        fields.raw(",\"explain\":").value(&explained);
    }
    Ok(json::result(answer.value, &fields, &notes, bytes_max, context.account())?)
}

/// Converts a query's execution profile to its API form.
fn explain(part: &query::PlanNode) -> api::ExplainedPart {
    api::ExplainedPart {
        expr: part.text.clone(),
        seconds: part.time.as_secs_f64(),
        series: part.series,
        samples: part.samples,
        bytes: part.bytes,
        parts: part.parts.iter().map(explain).collect(),
        ..Default::default()
    }
}

/// Truncates `value` to `limit` series. Returns whether any were removed.
fn cut(value: &mut Value, limit: Option<usize>) -> bool {
    let Some(limit) = limit else { return false };
    fn truncate<T>(items: &mut Vec<T>, limit: usize) -> bool {
        let over = items.len() > limit;
        items.truncate(limit);
        over
    }
    match value {
        Value::Vector(items) => truncate(items, limit),
        Value::Matrix(items) => truncate(items, limit),
        Value::Scalar(..) | Value::String(..) => false,
    }
}

/// Rounds the floats of `value` to `digits` decimal places. As in VictoriaMetrics, 100 or more means no rounding.
fn round(value: &mut Value, digits: i64) {
    let Ok(digits @ -99..=99) = i32::try_from(digits) else { return };
    let scale = 10f64.powi(digits.abs());
    let float = |value: &mut f64| {
        let rounded =
            if digits < 0 { (*value / scale).round() * scale } else { (*value * scale).round() / scale };
        if rounded.is_finite() {
            *value = rounded;
        }
    };
    let point = |point: &mut Point| {
        if let Point::Float(value) = point {
            float(value);
        }
    };
    match value {
        Value::Scalar(_, value) => float(value),
        Value::Vector(items) => items.iter_mut().for_each(|(.., one)| point(one)),
        Value::Matrix(items) => items.iter_mut().flat_map(|(_, points)| points.floats_mut()).for_each(float),
        Value::String(..) => {}
    }
}

fn stats(json: &mut Json, queued: f64, evaluated: f64, answer: &Answer) {
    let Answer { samples_read, samples_peak, by_step, .. } = answer;
    json.raw(&format!(
        ",\"stats\":{{\"timings\":{{\"evalTotalTime\":{evaluated},\"resultSortTime\":0,\"queryPreparationTime\":0,\
         \"innerEvalTime\":{evaluated},\"execQueueTime\":{queued},\"execTotalTime\":{}}},\
         \"samples\":{{\"totalQueryableSamples\":{samples_read},\"samplesRead\":{samples_read},\
         \"peakSamples\":{samples_peak}",
        queued + evaluated
    ));
    for name in ["totalQueryableSamplesPerStep", "samplesReadPerStep"].iter().filter(|_| !by_step.is_empty())
    {
        json.raw(&format!(",\"{name}\":")).list(by_step, |json, (time, samples)| {
            json.raw(&format!("[{},{samples}]", *time as f64 / 1000.0));
        });
    }
    json.raw("}}");
}

/// Formats `n` with thousands separators, such as `11,000`.
fn thousands(n: u64) -> String {
    let digits = n.to_string();
    let mut out = String::new();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_are_grouped() {
        assert_eq!(thousands(11_000), "11,000");
        assert_eq!(thousands(999), "999");
        assert_eq!(thousands(1_234_567), "1,234,567");
    }
}
