//! The parameters of a request, from its URL, a form or a JSON object.
//!
//! Queries ignore unknown parameters, as in Prometheus. Routes on which a typo could lose data refuse them ([`Params::only`],
//! [`Typed`]). The others warn of them ([`Params::tolerate`], [`Tolerant`]); a sender drops its samples when it is refused.
//! The brackets that end a name such as `match[]` are optional.

mod source;
mod typed;

pub use typed::{Empty, NoParams, Tolerant, Typed};

use super::error::ApiError;
use super::warning::Warning;
use crate::time;
use axum::http::HeaderMap;
use database::Consistency;
use model::{Account, Matcher, TimeRange, Timestamp};
use query::ast::Kind as ExprKind;
use std::collections::{BTreeMap, HashSet};
use std::num::IntErrorKind;

/// Name of the header that selects the consistency level of a read or write.
pub const CONSISTENCY: &str = "x-sarsen-consistency";

/// Parameters that may have several values.
const LISTS: [&str; 3] = ["match", "extra_label", "extra_filters"];

/// Maximum number of parameters in a URL, and in a body.
const PARAMS_MAX: usize = 250_000;

/// Maximum number of different selectors in one parameter such as `match[]`.
const SELECTORS_MAX: usize = 10_000;

/// Maximum number of characters of an unknown name that are compared and shown.
const NAME_CHARS_MAX: usize = 60;

/// Request parameters, in order of precedence.
#[derive(Debug, Default)]
pub struct Params(Vec<(String, String)>);

impl Params {
    /// Returns the first value of `name`, or `None` if it is absent or empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next().filter(|value| !value.is_empty())
    }

    pub fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(given, _)| stem(given) == stem(name)).map(|(_, value)| value.as_str())
    }

    /// Drops the parameters for whose name and value `is_ignored` holds.
    pub fn without(mut self, is_ignored: impl Fn(&str, &str) -> bool) -> Params {
        self.0.retain(|(name, value)| !is_ignored(name, value));
        self
    }

    /// Returns whether `name` is present, even without a value.
    pub fn has(&self, name: &str) -> bool {
        self.all(name).next().is_some()
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_str())
    }

    /// Refuses every parameter that is not in `known`, and conflicting values of one parameter.
    pub fn only(&self, known: &[&str]) -> Result<(), ApiError> {
        if let Some(name) = self.names().find(|name| !is_among(name, known)) {
            return Err(unknown(name, known));
        }
        self.conflicting(known).map_or(Ok(()), |(name, first, other)| Err(conflict(name, first, other)))
    }

    /// Like [`Params::only`], but warns instead. Refuses only a request for a dry run, which must not take effect.
    pub fn tolerate(&self, known: &[&str], warning: &Warning) -> Result<(), ApiError> {
        let mut others = self.0.iter().filter(|(name, _)| !is_among(name, known));
        let is_dry_run = |(name, value): &&(String, String)| {
            letters(name).contains("dryrun") && boolean(value) != Ok(false)
        };
        if let Some((name, _)) = others.clone().find(is_dry_run) {
            return Err(unknown(name, known));
        }
        if let Some((name, _)) = others.next() {
            warning.set("unknown_parameter", format!("ignored {}", describe_unknown(name, known)));
        } else if let Some((name, ..)) = self.conflicting(known) {
            warning.set("repeated_parameter", format!("ignored all but the first value of `{name}`"));
        }
        Ok(())
    }

    /// Returns the first of `names` that takes one value and has different ones, and two of its values.
    fn conflicting<'a>(&self, names: &[&'a str]) -> Option<(&'a str, &str, &str)> {
        names.iter().filter(|name| !LISTS.contains(&stem(name))).find_map(|&name| {
            let mut values = self.all(name);
            let first = values.next()?;
            Some((name, first, values.find(|other| *other != first)?))
        })
    }

    /// Removes the parameters named `GROUP.NAME`, which JSON spells `{"GROUP":{"NAME":…}}`, and returns them by group.
    pub fn take_groups(&mut self) -> Result<BTreeMap<String, BTreeMap<String, String>>, ApiError> {
        let mut groups = BTreeMap::<String, BTreeMap<String, String>>::new();
        // A malformed `dry_run` must not create a group of that name.
        let is_grouped = |path: &str| path.contains('.') && !path.starts_with("dry_run.");
        for (path, value) in self.0.extract_if(.., |(path, _)| is_grouped(path)) {
            let (group, name) = path.rsplit_once('.').unwrap_or_default();
            let group = groups.entry(group.to_owned()).or_default();
            let is_empty_object = name.is_empty() && value.is_empty();
            if !is_empty_object
                && let Some(first) =
                    group.insert(name.to_owned(), value.clone()).filter(|first| *first != value)
            {
                return Err(conflict(&path, &first, &value));
            }
        }
        Ok(groups)
    }

    /// Removes the parameters named `group.NAME`, and returns them by name. A name may contain dots.
    pub fn take_group(&mut self, group: &str) -> Result<BTreeMap<String, String>, ApiError> {
        let (prefix, mut values) = (format!("{group}."), BTreeMap::new());
        for (path, value) in self.0.extract_if(.., |(path, _)| path.starts_with(&prefix)) {
            let is_empty_object = path == prefix && value.is_empty();
            if !is_empty_object && values.insert(path[prefix.len()..].to_owned(), value).is_some() {
                return Err(ApiError::parameter(&path, "it is given twice; give it once"));
            }
        }
        Ok(values)
    }

    fn time(&self, name: &str) -> Result<Option<Timestamp>, ApiError> {
        let Some(text) = self.get(name) else { return Ok(None) };
        time::parse_time(text).map(Some).ok_or_else(|| cannot_parse(name, text, "timestamp"))
    }

    /// Parses an optional timestamp. Prometheus words this error differently from that of a required timestamp.
    pub fn optional_time(&self, name: &str) -> Result<Option<Timestamp>, ApiError> {
        let Some(text) = self.get(name) else { return Ok(None) };
        let problem = || {
            let text = format!("Invalid time value for '{name}': cannot parse {text:?} to a valid timestamp");
            ApiError::parameter(name, text)
        };
        time::parse_time(text).map(Some).ok_or_else(problem)
    }

    pub fn required_time(&self, name: &str) -> Result<Timestamp, ApiError> {
        self.time(name)?.ok_or_else(|| cannot_parse(name, "", "timestamp"))
    }

    /// Parses an optional duration into milliseconds.
    pub fn span(&self, name: &str) -> Result<Option<i64>, ApiError> {
        let Some(text) = self.get(name) else { return Ok(None) };
        time::parse_span_ms(text).map(Some).ok_or_else(|| {
            let finite = text.parse::<f64>().is_ok_and(f64::is_finite);
            let overflow = if finite { "duration. It overflows int64" } else { "duration" };
            cannot_parse(name, text, overflow)
        })
    }

    pub fn required_span(&self, name: &str) -> Result<i64, ApiError> {
        self.span(name)?.ok_or_else(|| cannot_parse(name, "", "duration"))
    }

    /// Parses an optional integer. The error text is that of Go's `strconv.Atoi`, as in Prometheus.
    pub fn int(&self, name: &str) -> Result<Option<i64>, String> {
        let Some(text) = self.get(name) else { return Ok(None) };
        text.parse::<i64>().map(Some).map_err(|error| {
            let why = match error.kind() {
                IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "value out of range",
                _ => "invalid syntax",
            };
            format!("strconv.Atoi: parsing {text:?}: {why}")
        })
    }

    /// Parses `limit`. Returns `None` (unlimited) if it is absent or 0.
    pub fn limit(&self) -> Result<Option<usize>, ApiError> {
        match self.int("limit").map_err(|text| ApiError::parameter("limit", text))? {
            None | Some(0) => Ok(None),
            Some(n) if n < 0 => Err(ApiError::parameter("limit", "limit must be non-negative")),
            Some(n) => Ok(Some(usize::try_from(n).unwrap_or(usize::MAX))),
        }
    }

    /// Parses a lookup's `start` and `end`, which default to unbounded. An end before the start gives an empty range.
    pub fn lookup_range(&self) -> Result<TimeRange, ApiError> {
        let min = self.optional_time("start")?.unwrap_or(Timestamp::MIN);
        let max = self.optional_time("end")?.unwrap_or(Timestamp::MAX);
        Ok(TimeRange { min, max })
    }

    /// Parses a boolean. Defaults to false.
    pub fn flag(&self, name: &str) -> Result<bool, ApiError> {
        self.get(name).map_or(Ok(false), boolean).map_err(|why| ApiError::parameter(name, why))
    }

    /// Returns whether the client accepts partial results when some data is unavailable.
    pub fn partial(&self) -> Result<bool, ApiError> {
        Ok((self.flag("partial")? || self.flag("partial_response")?)
            && !self.flag("deny_partial_response")?)
    }

    /// Returns the requested consistency level. The `consistency` parameter takes precedence over the header.
    pub fn consistency(&self, headers: &HeaderMap) -> Result<Option<Consistency>, ApiError> {
        let header = || headers.get(CONSISTENCY).map(|value| String::from_utf8_lossy(value.as_bytes()));
        let text = self.get("consistency").map(Into::into).or_else(header);
        let parse = |text: std::borrow::Cow<str>| text.trim().parse();
        text.map(parse).transpose().map_err(|why| ApiError::parameter("consistency", why))
    }

    /// Returns the different values of a parameter that takes selectors. Fails if there are too many.
    pub fn selector_texts(&self, name: &str) -> Result<impl Iterator<Item = &str>, ApiError> {
        let mut seen = HashSet::new();
        let texts: Vec<&str> =
            self.all(name).filter(|text| seen.insert(*text)).take(SELECTORS_MAX + 1).collect();
        check_count("selectors in one request", texts.len(), SELECTORS_MAX)?;
        Ok(texts.into_iter())
    }

    /// Parses every `match[]` parameter. `account` keeps the memory.
    pub fn selectors(&self, account: &Account) -> Result<Vec<Vec<Matcher>>, ApiError> {
        self.selector_texts("match[]")?.map(|text| selector(text, account)).collect()
    }

    /// Returns the memory of the names and values, in bytes.
    pub fn memory(&self) -> usize {
        self.0.iter().map(|pair| 2 * size_of_val(pair) + pair.0.len() + pair.1.len()).sum()
    }
}

fn check_count(what: &'static str, got: usize, max: usize) -> Result<(), ApiError> {
    let error = model::Error::Limit { what, key: model::error::FIXED, max: max as u64, got: got as u64 };
    if got > max { Err(ApiError::bad_data(error.to_string())) } else { Ok(()) }
}

fn stem(name: &str) -> &str {
    name.strip_suffix("[]").unwrap_or(name)
}

/// Returns whether `name` is one of `names`, with or without its brackets.
pub fn is_among(name: &str, names: &[&str]) -> bool {
    names.iter().any(|other| stem(other) == stem(name))
}

/// Parses a boolean in any spelling that Go accepts.
fn boolean(text: &str) -> Result<bool, String> {
    match text {
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        _ => Err(format!("{text:?} is neither `true` nor `false`")),
    }
}

/// Returns the start of `name` in lower case and without punctuation.
fn letters(name: &str) -> String {
    name.chars().take(NAME_CHARS_MAX).filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// Returns the most similar of the `known` names, if `name` could be a misspelling of it.
fn nearest<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    let likeness = |other: &str| strsim::normalized_damerau_levenshtein(&letters(name), &letters(other));
    known
        .iter()
        .copied()
        .filter(|other| likeness(other) >= 0.5)
        .max_by(|a, b| likeness(a).total_cmp(&likeness(b)))
}

fn describe_unknown(name: &str, known: &[&str]) -> String {
    let name: String = name.chars().take(NAME_CHARS_MAX).collect();
    let fix = match nearest(&name, &[known, &["dry_run"]].concat()) {
        Some(nearest) if known.contains(&nearest) => format!("did you mean `{nearest}`?"),
        Some(_) => "this route has no dry run".to_owned(),
        None if known.is_empty() => "this route takes none".to_owned(),
        None => format!("this route takes `{}`", known.join("`, `")),
    };
    format!("unknown parameter {name:?}; {fix}")
}

/// Returns the error for an unknown parameter, which suggests the most similar of the `known` names.
pub fn unknown(name: &str, known: &[&str]) -> ApiError {
    ApiError::bad_data(describe_unknown(name, known))
}

fn conflict(name: &str, first: &str, other: &str) -> ApiError {
    ApiError::parameter(name, format_args!("it is given as both {first:?} and {other:?}; give it once"))
}

fn cannot_parse(name: &str, text: &str, what: &str) -> ApiError {
    ApiError::parameter(name, format_args!("cannot parse {text:?} to a valid {what}"))
}

/// Parses a series selector that may match every series, such as `{env!="test"}`.
pub fn filter(text: &str, account: &Account) -> Result<Vec<Matcher>, ApiError> {
    selector(text, account).or_else(|error| {
        // The parser demands a matcher that excludes the empty string, so one is added and removed again.
        let extended = text
            .trim_start()
            .strip_prefix('{')
            .and_then(|rest| selector(&format!("{{a='a',{rest}"), account).ok());
        extended.map(|mut matchers| matchers.split_off(1)).ok_or(error)
    })
}

/// Parses one `match[]` value. The error has no "invalid parameter" prefix; callers such as `series` add it.
pub fn selector(text: &str, account: &Account) -> Result<Vec<Matcher>, ApiError> {
    let empty = || ApiError::bad_data("match[] must contain at least one non-empty matcher");
    let expr = query::parser::parse_within(text, account)?.map_err(|e| {
        // Prometheus words these errors differently for `match[]` than for a query.
        if e.is_unrestricted_selector() {
            empty()
        } else {
            let text = e.to_string().replace("no expression found in input", "unexpected end of input");
            ApiError::bad_data(text)
        }
    })?;
    let ExprKind::Vector(selector) = expr.kind else {
        return Err(ApiError::bad_data("match[]: expected a series selector such as up{job=\"x\"}"));
    };
    if selector.offset.is_some() || selector.at.is_some() {
        return Err(ApiError::bad_data("match[]: a series selector here takes no offset and no @"));
    }
    if selector.matchers.iter().all(Matcher::matches_missing) {
        return Err(empty());
    }
    Ok(selector.matchers)
}

/// Decodes a label name from a URL path. Names outside the legacy character set start with `U__` and use escapes such
/// as `_2e_`.
pub fn unescape_label_name(name: &str) -> String {
    let Some(escaped) = name.strip_prefix("U__") else { return name.to_string() };
    let mut out = String::with_capacity(escaped.len());
    let mut rest = escaped;
    while let Some(at) = rest.find('_') {
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('_') {
            out.push('_');
            rest = after;
            continue;
        }
        let Some((hex, after)) = rest.split_once('_') else { return name.to_string() };
        // As in Prometheus, a name with an invalid escape is taken literally.
        let decoded = (hex.len() <= 6).then(|| u32::from_str_radix(hex, 16).ok().and_then(char::from_u32));
        let Some(Some(c)) = decoded else { return name.to_string() };
        out.push(c);
        rest = after;
    }
    out.push_str(rest);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_names_survive_the_path() {
        for name in ["job", "http.status", "a b", "é_x", "U__x"] {
            assert_eq!(unescape_label_name(&cli::names::escape_label_name(name)), name);
        }
    }

    #[test]
    fn the_first_value_counts_and_brackets_are_optional() {
        let params =
            Params::decode(b"query=form%20%2B+1&match[]=a&match%5B%5D=b&match=c&query=second").unwrap();
        assert_eq!(params.get("query"), Some("form + 1"));
        assert_eq!(params.all("match[]").collect::<Vec<_>>(), ["a", "b", "c"]);
        assert_eq!(params.get("time"), None);
    }

    #[test]
    fn an_unknown_parameter_gets_a_suggestion() {
        for (name, known, fix) in [
            ("dryRun", &["dry_run", "trust_clock"][..], "did you mean `dry_run`?"),
            ("matches", &["match[]", "start"], "did you mean `match[]`?"),
            ("dry-run", &["skip_head"], "this route has no dry run"),
            ("force", &["start", "end"], "this route takes `start`, `end`"),
            ("force", &[], "this route takes none"),
        ] {
            assert_eq!(unknown(name, known).message, format!("unknown parameter {name:?}; {fix}"));
        }
    }

    #[test]
    fn a_filter_may_match_every_series() {
        let printed = |text| format!("{:?}", filter(text, &Account::default()).unwrap());
        assert_eq!(printed(" {b!='c',a=~'.*'}"), r#"[b!="c", a=~".*"]"#);
        assert_eq!(printed("{}"), "[]");
        for bad in ["", "{", "{} or {}", "{a=''} offset 1m"] {
            assert!(filter(bad, &Account::default()).is_err(), "{bad}");
        }
    }

    #[test]
    fn errors_are_in_prometheus_words() {
        let params = Params::decode(b"time=foo&step=bar&limit=-1&start=5&end=4").unwrap();
        let text = |e: Result<(), ApiError>| e.unwrap_err().message;
        assert_eq!(
            text(params.time("time").map(drop)),
            r#"invalid parameter "time": cannot parse "foo" to a valid timestamp"#
        );
        assert_eq!(
            text(params.span("step").map(drop)),
            r#"invalid parameter "step": cannot parse "bar" to a valid duration"#
        );
        assert_eq!(
            text(params.limit().map(drop)),
            r#"invalid parameter "limit": limit must be non-negative"#
        );
        assert_eq!(
            text(params.optional_time("time").map(drop)),
            r#"invalid parameter "time": Invalid time value for 'time': cannot parse "foo" to a valid timestamp"#
        );
        let text_of = |query: &str| text(Params::decode(query.as_bytes()).unwrap().limit().map(drop));
        assert_eq!(
            text_of("limit=x"),
            r#"invalid parameter "limit": strconv.Atoi: parsing "x": invalid syntax"#
        );
        let huge = "9".repeat(20);
        assert!(text_of(&format!("limit={huge}")).ends_with("value out of range"));
        let params_of =
            |query: &str| text(Params::decode(query.as_bytes()).unwrap().required_span("step").map(drop));
        assert_eq!(
            params_of("step=1e300"),
            r#"invalid parameter "step": cannot parse "1e300" to a valid duration. It overflows int64"#
        );
        assert_eq!(
            text(params.required_time("absent").map(drop)),
            r#"invalid parameter "absent": cannot parse "" to a valid timestamp"#
        );
    }

    #[test]
    fn consistency_is_a_parameter_or_a_header_and_a_bad_one_is_told_the_good_ones() {
        let of = |query: &str, header: Option<&'static str>| {
            let mut headers = HeaderMap::new();
            if let Some(value) = header {
                headers.insert(CONSISTENCY, axum::http::HeaderValue::from_static(value));
            }
            Params::decode(query.as_bytes()).unwrap().consistency(&headers)
        };
        assert_eq!(of("", None).unwrap(), None);
        assert_eq!(of("consistency=all", Some("one")).unwrap(), Some(Consistency::All));
        assert_eq!(of("", Some("one")).unwrap(), Some(Consistency::One));
        for bad in [of("consistency=quorum", None), of("", Some("two"))] {
            let bad = bad.unwrap_err();
            assert!(bad.message.contains("`one`, `majority` or `all`"), "{}", bad.message);
        }
    }

    #[test]
    fn partial_answers_are_given_only_to_who_asks() {
        let of = |query: &str| Params::decode(query.as_bytes()).unwrap().partial();
        assert!(!of("").unwrap() && !of("partial=false").unwrap());
        assert!(of("partial=1").unwrap() && of("partial_response=true").unwrap());
        assert!(!of("partial=true&deny_partial_response=1").unwrap());
        assert!(of("partial=maybe").unwrap_err().message.contains("`true` nor `false`"));
    }

    #[test]
    fn escaped_label_names_are_decoded() {
        for (escaped, name) in [
            ("job", "job"),
            ("U__http_2e_status", "http.status"),
            ("U__a__b", "a_b"),
            ("U___1f600_", "😀"),
            ("U__a_zz_", "U__a_zz_"),
            ("U__a_", "U__a_"),
            ("U__", ""),
        ] {
            assert_eq!(unescape_label_name(escaped), name, "{escaped}");
        }
    }
}
