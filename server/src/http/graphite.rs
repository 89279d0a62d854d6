//! Graphite's query API. An answer has no place for warnings, so the first one goes into the header `Warning`.

use super::endpoint::Context;
use super::error::ApiError;
use super::json::{self, Json, escaped_bytes_max};
use super::params::Params;
use super::query::checked_text;
use super::text::{Frame, Text};
use super::warning::Warning;
use graphite::time::{Range, parse_time};
use graphite::{Evaluator, Node, Render, Series};

/// VictoriaMetrics's header and parameter for the step of all series.
const STEP_HEADER: &str = "storage-step";
const STEP_PARAMETER: &str = "storage_step";
/// Default maximum number of completed tags or values.
const COMPLETIONS_MAX: usize = 100;
/// Maximum length of a point in JSON, and that of the other fixed text of an item.
const POINT_BYTES_MAX: usize = 48;
const ITEM_BYTES_MAX: usize = 80;

fn run<T>(
    context: &Context,
    request: impl Fn(&Evaluator) -> Result<T, graphite::Error>,
) -> Result<T, ApiError> {
    let (result, warnings) = context.reader.graphite(request)?;
    if let Some(first) = warnings.first() {
        Warning::of(&context.request.extensions)
            .set("incomplete_answer", format!("{:.500}", first.to_string()));
    }
    Ok(result)
}

/// Responds with a JSON list of `items` between `start` and `end`.
fn list<T: Send + 'static>(
    context: &Context,
    [start, end]: [&str; 2],
    items: Vec<T>,
    bytes_max: impl Fn(&T) -> usize,
    write: impl Fn(&mut Json, &T) + Send + 'static,
) -> Result<Text, ApiError> {
    let limit = Some(context.app.config.limits.query_response_bytes_max.0);
    let frame = Frame { start: Json(start.into()), separator: ",", end: Json(end.into()), bytes_max: limit };
    Ok(Text::list(frame, items, bytes_max, write, context.account())?)
}

fn strings(context: &Context, frame: [&str; 2], items: Vec<String>) -> Result<Text, ApiError> {
    list(context, frame, items, |text| escaped_bytes_max(text.len()), |json, text| _ = json.string(text))
}

fn check_format(params: &Params, supported: &str) -> Result<(), ApiError> {
    match params.get("format").filter(|format| *format != supported) {
        Some(format) => {
            Err(ApiError::parameter("format", format!("`{format:.20}` is not supported; use `{supported}`")))
        }
        None => Ok(()),
    }
}

fn parse<T: std::str::FromStr>(params: &Params, name: &str, expected: &str) -> Result<Option<T>, ApiError> {
    let parse =
        |text: &str| text.parse().map_err(|_| ApiError::parameter(name, format!("expected {expected}")));
    params.get(name).map(parse).transpose()
}

/// Returns the present in seconds, and the range. An absent time is `from` or `until`.
fn times(context: &Context, params: &Params, [from, until]: [&str; 2]) -> Result<(i64, Range), ApiError> {
    if params.get("tz").is_some_and(|zone| !["UTC", "Etc/UTC", "utc"].contains(&zone)) {
        let text = "ignored the parameter `tz`; dates and calendar units are in UTC".to_owned();
        Warning::of(&context.request.extensions).set("unknown_parameter", text);
    }

    // Clients of `find` send -1 for no bound.
    let time = |name, default| params.get(name).filter(|text| *text != "-1").unwrap_or(default);
    let now =
        parse_time(time("now", "now"), context.now.0.div_euclid(1000)).map_err(database::Error::from)?;
    Ok((now, Range::parse(time("from", from), time("until", until), now).map_err(database::Error::from)?))
}

fn lookup_range(context: &Context, params: &Params) -> Result<Range, ApiError> {
    Ok(times(context, params, ["0", "now+100y"])?.1)
}

fn names_max(context: &Context) -> usize {
    usize::try_from(context.app.config.limits.lookup_names_max).unwrap_or(usize::MAX)
}

fn texts<'a>(context: &Context, params: &'a Params, name: &str) -> Result<Vec<&'a str>, ApiError> {
    params.all(name).filter(|text| !text.is_empty()).map(|text| checked_text(context, name, text)).collect()
}

/// `/graphite/render`
pub fn render(context: &Context, params: &Params) -> Result<Text, ApiError> {
    check_format(params, "json")?;
    let (now, range) = times(context, params, ["-1d", "now"])?;
    let header = context.request.headers.get(STEP_HEADER).map(|value| value.to_str().unwrap_or_default());
    let step = params.get(STEP_PARAMETER).or(header).map(graphite::parse_step).transpose();
    let request = Render {
        targets: texts(context, params, "target")?,
        range,
        now,
        max_data_points: parse(params, "maxDataPoints", "a whole number")?.filter(|max| *max > 0),
        x_files_factor: parse(params, "xFilesFactor", "a number from 0 to 1")?.unwrap_or(0.0),
        step: step.map_err(|why| ApiError::parameter(STEP_PARAMETER, why))?,
    };

    let mut all = run(context, |evaluator| evaluator.render(&request))?;
    let has_nulls = !params.has("noNullPoints");
    all.retain(|series| has_nulls || series.points().any(|(value, _)| value.is_some()));

    let bytes_max = |series: &Series| {
        let tags: usize =
            series.tags().map(|(tag, value)| escaped_bytes_max(tag.len() + value.len()) + 6).sum();
        ITEM_BYTES_MAX
            + escaped_bytes_max(series.name().len())
            + tags
            + POINT_BYTES_MAX * series.points().len()
    };
    list(context, ["[", "]"], all, bytes_max, move |json, series| write_series(json, series, has_nulls))
}

fn write_series(json: &mut Json, series: &Series, has_nulls: bool) {
    json.raw("{\"target\":").string(series.name()).raw(",\"tags\":{");
    for (index, (tag, value)) in series.tags().enumerate() {
        json.raw(if index == 0 { "" } else { "," }).string(tag).raw(":").string(value);
    }

    let points = series.points().filter(|(value, _)| has_nulls || value.is_some());
    json.raw("},\"datapoints\":").list(points, |json, (value, time)| {
        json.raw("[");
        match value {
            None => _ = json.raw("null"),
            Some(value) if value.is_infinite() => {
                _ = json.raw(if value > 0.0 { "1e9999" } else { "-1e9999" })
            }
            Some(value) => json::put_float(&mut json.0, value),
        }
        json.raw(",").int(time).raw("]");
    });
    json.raw("}");
}

fn queries<'a>(context: &Context, params: &'a Params) -> Result<Vec<&'a str>, ApiError> {
    let all = Some(texts(context, params, "query")?).filter(|all| !all.is_empty());
    all.ok_or_else(|| ApiError::parameter("query", "give a pattern of paths, such as `*`"))
}

/// `/graphite/metrics/find`
pub fn find(context: &Context, params: &Params) -> Result<Text, ApiError> {
    check_format(params, "treejson")?;
    let query = queries(context, params)?[0].trim();
    let range = lookup_range(context, params)?;
    let mut nodes = run(context, |evaluator| evaluator.find(query, range, names_max(context)))?;
    if params.flag("leavesOnly")? {
        nodes.retain(|node| node.is_series);
        nodes.iter_mut().for_each(|node| node.has_children = false);
    }

    let write = |json: &mut Json, node: &Node| {
        let is_branch = i64::from(node.has_children);
        json.raw("{\"text\":").string(node.name()).raw(",\"id\":").string(&node.path);
        json.raw(",\"allowChildren\":").int(is_branch).raw(",\"expandable\":").int(is_branch);
        json.raw(",\"leaf\":").int(1 - is_branch).raw("}");
    };
    list(context, ["[", "]"], nodes, |node| ITEM_BYTES_MAX + 2 * escaped_bytes_max(node.path.len()), write)
}

/// `/graphite/metrics/expand`
pub fn expand(context: &Context, params: &Params) -> Result<Text, ApiError> {
    let range = lookup_range(context, params)?;
    let has_branches = !params.flag("leavesOnly")?;
    let queries = queries(context, params)?;
    let nodes: Vec<Vec<Node>> = run(context, |evaluator| {
        queries.iter().map(|query| evaluator.expand(query, range, names_max(context))).collect()
    })?;

    let nodes = nodes.into_iter().flatten().filter(|node| has_branches || node.is_series);
    let mut paths = Vec::from_iter(nodes.map(|node| node.path));
    paths.sort_unstable();
    paths.dedup();
    strings(context, ["{\"results\":[", "]}"], paths)
}

/// Returns the expressions, the range and the limit of a completion.
fn completion<'a>(context: &Context, params: &'a Params) -> Result<(Vec<&'a str>, Range, usize), ApiError> {
    let limit = params.limit()?.unwrap_or(COMPLETIONS_MAX).min(names_max(context));
    Ok((texts(context, params, "expr")?, lookup_range(context, params)?, limit))
}

/// `/graphite/tags/autoComplete/tags`
pub fn tags(context: &Context, params: &Params) -> Result<Text, ApiError> {
    let (expressions, range, limit) = completion(context, params)?;
    let prefix = params.get("tagPrefix").unwrap_or_default();
    strings(
        context,
        ["[", "]"],
        run(context, |evaluator| evaluator.complete_tags(&expressions, prefix, range, limit))?,
    )
}

/// `/graphite/tags/autoComplete/values`
pub fn values(context: &Context, params: &Params) -> Result<Text, ApiError> {
    let (expressions, range, limit) = completion(context, params)?;
    let tag = params.get("tag").ok_or_else(|| ApiError::parameter("tag", "give the name of a tag"))?;
    let prefix = params.get("valuePrefix").unwrap_or_default();
    let values =
        run(context, |evaluator| evaluator.complete_values(&expressions, tag, prefix, range, limit))?;
    strings(context, ["[", "]"], values)
}

/// `/graphite/functions`
pub fn functions(_: &Context, _: &Params) -> Result<Vec<u8>, ApiError> {
    Ok(graphite::describe_functions().to_string().into())
}

/// `/graphite/version`
pub fn version(_: &Context, _: &Params) -> Result<Vec<u8>, ApiError> {
    Ok(format!("\"{}\"", graphite::VERSION).into())
}

/// `/graphite/events/get_data`, which Grafana asks for annotations. Sarsen stores no events.
pub fn events(_: &Context, _: &Params) -> Result<Vec<u8>, ApiError> {
    Ok(b"[]".into())
}
