//! The template functions of Prometheus, and Go's formatting of values.

use super::TEXT_BYTES_MAX;
use super::times::{self, go_duration, time};
use go_regex::Search;
use gotmpl::{FuncMap, Result, TemplateError, Value, ValueFunc, html_escape, js_escape, url_encode};
use model::Labels;
use query::number::{general, plain, scientific};
use std::fmt::{self, Write};
use std::sync::{Arc, LazyLock};

/// Maximum number of verbs and of arguments in one call of `printf`.
const VERBS_MAX: usize = 100;
const LARGE_PREFIXES: [&str; 8] = ["k", "M", "G", "T", "P", "E", "Z", "Y"];
const BINARY_PREFIXES: [&str; 8] = ["ki", "Mi", "Gi", "Ti", "Pi", "Ei", "Zi", "Yi"];
const SMALL_PREFIXES: [&str; 8] = ["m", "u", "n", "p", "f", "a", "z", "y"];

type Function = fn(&[Value]) -> Result<Value>;

/// The functions that depend only on their arguments.
pub const ALL: &[(&str, Function)] = &[
    (super::rewrite::TEXT, |args| print(args, |_, _| false)),
    ("print", |args| print(args, |a, b| a.as_str().is_none() && b.as_str().is_none())),
    ("println", |args| Ok(string(format!("{}\n", print(args, |_, _| true)?)))),
    ("printf", printf),
    (super::rewrite::METHOD, times::call),
    ("args", |args| {
        // Deep nesting would overflow the stack.
        let has_args = |value: &Value| value.field("arg0").is_some();
        if args.iter().any(|value| matches!(value, Value::Map(fields) if fields.values().any(has_args))) {
            return Err(fail("`args` is nested too deeply"));
        }
        Ok(map(args.iter().enumerate().map(|(index, value)| (format!("arg{index}"), value.clone()))))
    }),
    ("first", |args| match args {
        [Value::List(samples)] => {
            samples.first().cloned().ok_or_else(|| fail("first() called on vector with no elements"))
        }
        _ => Err(fail("`first` takes the result of `query`")),
    }),
    ("label", |args| match args {
        [Value::String(name), sample] => label(name, sample).map(string),
        _ => Err(fail("`label` takes a name and a sample")),
    }),
    ("strvalue", |args| label("__value__", only(args)?).map(string)),
    ("value", |args| only(args)?.field("Value").cloned().ok_or_else(|| fail("`value` takes a sample"))),
    ("sortByLabel", |args| {
        let [Value::String(name), Value::List(samples)] = args else {
            return Err(fail("`sortByLabel` takes a name and the result of `query`"));
        };
        let mut samples: Vec<&Value> = samples.iter().collect();
        samples.sort_by_key(|sample| label(name, sample).ok());
        Ok(Value::List(samples.into_iter().cloned().collect()))
    }),
    ("html", |args| escape(args, html_escape)),
    ("js", |args| escape(args, js_escape)),
    ("urlquery", |args| escape(args, url_encode)),
    ("safeHtml", |args| of_text(args, str::to_owned)),
    ("title", |args| of_text(args, title)),
    ("toUpper", |args| of_text(args, str::to_uppercase)),
    ("toLower", |args| of_text(args, str::to_lowercase)),
    ("graphLink", |args| of_text(args, |expr| format!("/graph?g0.expr={}&g0.tab=0", url_encode(expr)))),
    ("tableLink", |args| of_text(args, table_link)),
    ("urlQueryEscape", |args| of_text(args, url_encode)),
    ("stripPort", |args| {
        of_text(args, |address| split_port(address).map_or(address, |(host, _)| host).to_owned())
    }),
    ("stripDomain", |args| of_text(args, strip_domain)),
    ("parseDuration", |args| {
        let [text] = strings(args)?;
        let (sign, length) = text.strip_prefix('-').map_or((1.0, text), |length| (-1.0, length));
        let millis = common::time::parse_duration_ms(length);
        Ok(Value::Float(
            sign * millis.ok_or_else(|| fail(format!("not a valid duration string: {text:?}")))? as f64 / 1e3,
        ))
    }),
    ("humanize", |args| {
        let value = number(args)?;
        Ok(string(if value.abs() >= 1.0 {
            scale_down(value, 1000.0, LARGE_PREFIXES)
        } else {
            scale_up(value)
        }))
    }),
    ("humanize1024", |args| Ok(string(scale_down(number(args)?, 1024.0, BINARY_PREFIXES)))),
    ("humanizePercentage", |args| Ok(string(four_digits(number(args)? * 100.0) + "%"))),
    ("humanizeDuration", |args| Ok(string(humanize_duration(number(args)?)))),
    ("humanizeTimestamp", |args| match number(args)? {
        seconds if seconds.is_finite() => time(seconds),
        special => Ok(string(plain(special))),
    }),
    ("toTime", |args| time(number(args)?)),
    ("toDuration", |args| Ok(string(go_duration((number(args)? * 1e9) as i64)))),
];

/// The functions that compile a regular expression, which costs more than other steps.
pub const WITH_REGEX: [(&str, Function); 2] = [
    ("match", |args| {
        let [pattern, text] = strings(args)?;
        with_regex(pattern, |go| go.is_match(text), |rust| rust.is_match(text)).map(Value::Bool)
    }),
    ("reReplaceAll", |args| {
        let [pattern, replacement, text] = strings(args)?;
        if (text.len() + 1) * replacement.len() > 256 * TEXT_BYTES_MAX {
            return Err(too_long());
        }
        with_regex(
            pattern,
            |go| go.replace_all(text, replacement),
            |rust| rust.replace_all(text, replacement).into(),
        )
        .map(string)
    }),
];

/// Returns a template without trees that has [`ALL`] functions. Its copies share them.
pub fn base() -> gotmpl::Template {
    static BASE: LazyLock<gotmpl::Template> = LazyLock::new(|| {
        let functions =
            ALL.iter().map(|(name, function)| (name.to_string(), Arc::new(*function) as ValueFunc));
        gotmpl::Template::new("").funcs(functions.collect::<FuncMap>())
    });
    BASE.clone()
}

/// Text that refuses to grow beyond the limit.
#[derive(Default)]
pub struct Output(pub String);

impl Write for Output {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if self.0.len() + text.len() > TEXT_BYTES_MAX { Err(fmt::Error) } else { self.0.write_str(text) }
    }
}

impl Output {
    /// Appends a value as Go's `%v` does.
    fn value(&mut self, value: &Value) -> fmt::Result {
        match value {
            Value::Float(value) => self.write_str(&general(*value)),
            Value::List(items) => self.items("[", items.iter().map(|item| (None, item))),
            Value::Map(items) => self.items("map[", items.iter().map(|(key, item)| (Some(&**key), item))),
            other => write!(self, "{other}"),
        }
    }

    fn items<'a>(
        &mut self,
        start: &str,
        items: impl Iterator<Item = (Option<&'a str>, &'a Value)>,
    ) -> fmt::Result {
        self.write_str(start)?;
        for (index, (key, item)) in items.enumerate() {
            self.write_str(if index > 0 { " " } else { "" })?;
            key.iter().try_for_each(|key| write!(self, "{key}:"))?;
            self.value(item)?;
        }
        self.write_str("]")
    }
}

pub fn fail(why: impl Into<String>) -> TemplateError {
    TemplateError::Exec(why.into())
}

pub fn too_long() -> TemplateError {
    fail(format!("the text has more than {TEXT_BYTES_MAX} bytes"))
}

pub fn string(text: impl AsRef<str>) -> Value {
    Value::String(text.as_ref().into())
}

pub fn map<K: AsRef<str>>(entries: impl IntoIterator<Item = (K, Value)>) -> Value {
    Value::Map(Arc::new(entries.into_iter().map(|(key, value)| (key.as_ref().into(), value)).collect()))
}

pub fn labels(labels: &Labels) -> Value {
    map(labels.iter().map(|(name, value)| (name, string(value))))
}

/// Returns the path of the page that shows `expr` as a table, as in Prometheus.
pub fn table_link(expr: &str) -> String {
    format!("/graph?g0.expr={}&g0.tab=1", url_encode(expr))
}

fn only(args: &[Value]) -> Result<&Value> {
    if let [value] = args { Ok(value) } else { Err(fail(format!("expected 1 argument, got {}", args.len()))) }
}

fn strings<const N: usize>(args: &[Value]) -> Result<[&str; N]> {
    let texts = args.iter().map(Value::as_str).collect::<Option<Vec<&str>>>();
    texts
        .and_then(|texts| texts.try_into().ok())
        .ok_or_else(|| fail(format!("expected {N} string arguments")))
}

fn of_text(args: &[Value], function: impl Fn(&str) -> String) -> Result<Value> {
    strings(args).map(|[text]| string(function(text)))
}

/// Prints a value within the size limit, and escapes the text.
fn escape(args: &[Value], function: fn(&str) -> String) -> Result<Value> {
    of_text(&[print(args, |_, _| false)?], function)
}

/// Returns the only argument as a number. Numeric strings count too.
fn number(args: &[Value]) -> Result<f64> {
    let value = only(args)?;
    let number = value.as_str().map_or(value.as_float(), |text| text.parse().ok());
    number.ok_or_else(|| fail(format!("cannot convert this {} to a number", value.type_name())))
}

fn label<'a>(name: &str, sample: &'a Value) -> Result<&'a str> {
    let labels = sample.field("Labels").ok_or_else(|| fail("expected a sample"))?;
    Ok(labels.field(name).and_then(Value::as_str).unwrap_or(""))
}

/// Compiles a pattern in Go's syntax. One that is valid only in Rust's works too, because stored rules may have it.
fn with_regex<T>(pattern: &str, go: impl Fn(Search) -> T, rust: impl Fn(regex::Regex) -> T) -> Result<T> {
    Search::new(pattern).map(go).or_else(|error| {
        regex::RegexBuilder::new(pattern)
            .size_limit(1 << 20)
            .build()
            .map(rust)
            .map_err(|_| fail(error.to_string()))
    })
}

/// Joins the values. `has_space` says whether a space separates two neighbours.
fn print(args: &[Value], has_space: fn(&Value, &Value) -> bool) -> Result<Value> {
    let mut output = Output::default();
    for (index, value) in args.iter().enumerate() {
        let space = if index > 0 && has_space(&args[index - 1], value) { " " } else { "" };
        output.write_str(space).and_then(|()| output.value(value)).map_err(|_| too_long())?;
    }
    Ok(string(output.0))
}

/// Calls the `printf` of `gotmpl`, after formatting the arguments for which its `%v` differs from Go's.
fn printf(args: &[Value]) -> Result<Value> {
    let format = args.first().and_then(Value::as_str).ok_or_else(|| fail("`printf` takes a format"))?;
    if args.len().max(format.matches('%').count()) > VERBS_MAX {
        return Err(fail(format!("`printf` takes at most {VERBS_MAX} verbs")));
    }
    let verbs = format.replace("%%", "");
    let mut verbs = verbs.split('%').skip(1).map(|rest| rest.chars().find(char::is_ascii_alphabetic));
    let (mut source, mut values) = ("{{printf .a0".to_owned(), vec![("a0".to_owned(), args[0].clone())]);
    for (index, value) in args.iter().enumerate().skip(1) {
        let value = match (verbs.next().flatten(), value) {
            (Some('v'), Value::Float(_)) | (_, Value::List(_) | Value::Map(_)) => {
                print(std::slice::from_ref(value), |_, _| false)?
            }
            _ => value.clone(),
        };
        source += &format!(" .a{index}");
        values.push((format!("a{index}"), value));
    }
    gotmpl::execute(&(source + "}}"), &map(values)).map(string)
}

fn title(text: &str) -> String {
    let (mut title, mut in_word) = (String::new(), false);
    for c in text.chars() {
        if in_word {
            title.push(c)
        } else {
            title.extend(c.to_uppercase())
        }
        in_word = c.is_alphanumeric() || c == '_';
    }
    title
}

/// Splits `host:port` or `[host]:port`.
fn split_port(address: &str) -> Option<(&str, &str)> {
    let (host, port) = address.rsplit_once(':')?;
    let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    Some((bracketed.or(Some(host).filter(|host| !host.contains([':', '[', ']'])))?, port))
}

fn strip_domain(address: &str) -> String {
    let (host, port) = split_port(address).unwrap_or((address, ""));
    match host.split('.').next().unwrap_or(host) {
        _ if host.parse::<std::net::IpAddr>().is_ok() => address.to_owned(),
        name if port.is_empty() => name.to_owned(),
        name => format!("{name}:{port}"),
    }
}

/// Formats a number as Go's `%.4g` does.
fn four_digits(value: f64) -> String {
    let rounded: f64 = format!("{value:.3e}").parse().unwrap_or(value);
    let is_plain = !rounded.is_finite() || rounded == 0.0 || (1e-4..1e4).contains(&rounded.abs());
    if is_plain { plain(rounded) } else { scientific(rounded) }
}

fn scale_down(mut value: f64, base: f64, prefixes: [&str; 8]) -> String {
    let mut prefix = "";
    for larger in prefixes {
        if value.is_finite() && value.abs() >= base {
            (value, prefix) = (value / base, larger);
        }
    }
    four_digits(value) + prefix
}

fn scale_up(mut value: f64) -> String {
    let mut prefix = "";
    for smaller in SMALL_PREFIXES {
        if value != 0.0 && value.abs() < 1.0 {
            (value, prefix) = (value * 1000.0, smaller);
        }
    }
    four_digits(value) + prefix
}

fn humanize_duration(value: f64) -> String {
    let (sign, whole) = (if value < 0.0 { "-" } else { "" }, value.abs() as i64);
    let (days, hours, minutes, seconds) = (whole / 86_400, whole / 3600 % 24, whole / 60 % 60, whole % 60);
    match whole {
        _ if !value.is_finite() => plain(value),
        86_400.. => format!("{sign}{days}d {hours}h {minutes}m {seconds}s"),
        3600.. => format!("{sign}{hours}h {minutes}m {seconds}s"),
        60.. => format!("{sign}{minutes}m {seconds}s"),
        _ => scale_up(value) + "s",
    }
}
