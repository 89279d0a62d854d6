//! `search/…`: fuzzy search over metric names, label names and label values, for autocompletion.
//!
//! ```text
//! {"results":[{"name":"up"},…]}              one line per batch, and at least one
//! {"status":"success","has_more":false}      the last line
//! ```

use super::endpoint::Context;
use super::error::ApiError;
use super::json::Json;
use super::params::Params;
use model::labels::METRIC_NAME;
use model::{LabelQuery, Limited, Metadata};
use std::cmp::Reverse;
use std::collections::HashMap;

pub const LINES: &str = "application/x-ndjson; charset=utf-8";

/// Default for both the result limit and the batch size.
const RESULTS: usize = 100;

/// Maximum number of `search[]` terms, as in Prometheus.
const TERMS_MAX: usize = 32;

/// `/api/v1/search/metric_names`
pub fn metric_names(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let mut known = HashMap::new();
    if params.flag("include_metadata")? {
        known = context.reader.metadata(None)?.into_iter().map(|one| (one.family.clone(), one)).collect();
    }
    let search = Search::new(params)?;
    search.write(
        context,
        context.reader.label_values(METRIC_NAME, &query(context, params)?)?,
        &["name"],
        &known,
    )
}

/// `/api/v1/search/label_names`
pub fn label_names(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let search = Search::new(params)?;
    search.write(context, context.reader.label_names(&query(context, params)?)?, &["name"], &HashMap::new())
}

/// `/api/v1/search/label_values`
pub fn label_values(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let label = params.get("label").ok_or_else(|| ApiError::parameter("label", "it is required"))?;
    // Prometheus's key is `value`. Clients of earlier releases read `name`.
    let keys = ["value", "name"];
    let search = Search::new(params)?;
    search.write(
        context,
        context.reader.label_values(label, &query(context, params)?)?,
        &keys,
        &HashMap::new(),
    )
}

fn query(context: &Context, params: &Params) -> Result<LabelQuery, ApiError> {
    let limit = context.reader.settings.lookup_names_max;
    Ok(context.reader.lookup(params.selectors(context.account())?, params.lookup_range()?, limit))
}

/// Returns the similarity of a search word and a name, from 0 to 1.
type Likeness = fn(&str, &str) -> f64;

struct Search {
    /// Search words. A name must match at least one; if there are none, every name matches.
    words: Vec<String>,
    likeness: Likeness,
    likeness_min: f64,
    case_sensitive: bool,
    by_score: bool,
    is_descending: bool,
    with_score: bool,
    limit: usize,
    batch: usize,
}

impl Search {
    fn new(params: &Params) -> Result<Search, ApiError> {
        let count = |name: &str| match params.int(name).map_err(|why| ApiError::parameter(name, why))? {
            Some(n) if n < 0 => Err(ApiError::parameter(name, format_args!("{name} must be non-negative"))),
            n => Ok(n.map(|n| usize::try_from(n).unwrap_or(usize::MAX))),
        };
        let one_of = |name: &str, known: &[&str]| match params.get(name) {
            None => Ok(0),
            Some(text) => known.iter().position(|known| *known == text).ok_or_else(|| {
                let known = known.join("`, `");
                ApiError::parameter(name, format_args!("{text:?} is not one of `{known}`"))
            }),
        };
        let threshold = count("fuzz_threshold")?.unwrap_or(0);
        if threshold > 100 {
            return Err(ApiError::parameter("fuzz_threshold", "it must be between 0 and 100"));
        }
        if params.all("search[]").count() > TERMS_MAX {
            return Err(ApiError::parameter(
                "search[]",
                format_args!("at most {TERMS_MAX} terms are allowed"),
            ));
        }
        let (likeness, threshold): (Likeness, _) = match one_of("fuzz_alg", &["subsequence", "jarowinkler"])?
        {
            0 => (subsequence, threshold),
            // Almost any two words are somewhat similar, so a threshold of 0 turns this algorithm off.
            _ => (strsim::jaro_winkler, if threshold == 0 { 100 } else { threshold }),
        };
        let case_sensitive = params.get("case_sensitive").is_none() || params.flag("case_sensitive")?;
        let word = |word: &str| if case_sensitive { word.to_owned() } else { word.to_lowercase() };
        let by_score = one_of("sort_by", &["alpha", "score"])? == 1;
        let direction = one_of("sort_dir", &["", "asc", "desc", "dsc"])?;
        Ok(Search {
            words: params.all("search[]").filter(|word| !word.is_empty()).map(word).collect(),
            likeness,
            likeness_min: threshold as f64 / 100.0,
            case_sensitive,
            by_score,
            // When sorting by score, the default is best match first.
            is_descending: if direction == 0 { by_score } else { direction > 1 },
            with_score: params.flag("include_score")?,
            limit: match count("limit")? {
                Some(0) => usize::MAX,
                limit => limit.unwrap_or(RESULTS),
            },
            batch: count("batch_size")?.filter(|&batch| batch > 0).unwrap_or(RESULTS),
        })
    }

    /// Returns the match score of `name`, or `None` if it does not match. A substring match scores 1.
    fn score(&self, name: &str) -> Option<f64> {
        let lower = (!self.case_sensitive).then(|| name.to_lowercase());
        let name = lower.as_deref().unwrap_or(name);
        if self.words.is_empty() || self.words.iter().any(|word| name.contains(word)) {
            return Some(1.0);
        }
        let best = self.words.iter().map(|word| (self.likeness)(word, name)).fold(0.0, f64::max);
        (best > 0.0 && best >= self.likeness_min).then_some(best)
    }

    /// Writes the matching names, each under all of `keys`.
    fn write(
        &self,
        context: &Context,
        names: Limited<String>,
        keys: &[&str],
        known: &HashMap<String, Metadata>,
    ) -> Result<Vec<u8>, ApiError> {
        let mut found: Vec<(f64, String)> = Vec::new();
        for name in names.items {
            // Comparing long words with long names takes milliseconds.
            context.account().check()?;
            found.extend(self.score(&name).map(|score| (score, name)));
        }
        if self.by_score {
            // Among equal scores, rank the shorter name higher, because less of it is unmatched.
            found.sort_by(|(a, x), (b, y)| {
                a.total_cmp(b).then_with(|| (Reverse(x.len()), y).cmp(&(Reverse(y.len()), x)))
            });
        }
        if self.is_descending {
            found.reverse();
        }
        let has_more = names.truncated || found.len() > self.limit;
        found.truncate(self.limit);
        let described =
            |name: &String| known.get(name).map_or(0, |known| known.help.len() + known.unit.len());
        context.reserve_answer(
            found.iter().map(|(_, name)| keys.len() * (name.len() + 64) + described(name)).sum(),
        )?;
        let mut json = Json::default();
        for batch in found.chunks(self.batch).chain(found.is_empty().then_some(&found[..])) {
            json.raw("{\"results\":").list(batch, |json, (score, name)| {
                for (i, key) in keys.iter().enumerate() {
                    json.raw(if i == 0 { "{" } else { "," }).string(key).raw(":").string(name);
                }
                if self.with_score {
                    json.raw(&format!(",\"score\":{score}"));
                }
                if let Some(known) = known.get(name) {
                    json.raw(",\"type\":").string(known.metric_type.as_str());
                    json.raw(",\"help\":").string(&known.help).raw(",\"unit\":").string(&known.unit);
                }
                json.raw("}");
            });
            json.raw("}\n");
        }
        json.raw("{\"status\":\"success\"");
        if !names.warnings.is_empty() {
            json.raw(",\"warnings\":").list(&model::Warning::texts(&names.warnings), |json, warning| {
                json.string(warning);
            });
        }
        json.raw(&format!(",\"has_more\":{has_more}}}\n"));
        Ok(json.0)
    }
}

/// Returns the length of `word` divided by the length of its first match as a subsequence of `name`, or 0 if none.
fn subsequence(word: &str, name: &str) -> f64 {
    let mut letters = word.chars();
    let mut next = letters.next();
    let (mut first, mut count) = (None, 0);
    for (place, letter) in name.chars().enumerate() {
        if Some(letter) != next {
            continue;
        }
        let first = *first.get_or_insert(place);
        count += 1;
        next = letters.next();
        if next.is_none() {
            return f64::from(count) / (place - first + 1) as f64;
        }
    }
    0.0
}
