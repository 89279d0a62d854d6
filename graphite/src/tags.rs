//! Tags: their labels, the expressions of `seriesByTag`, and their completion.

use crate::time::Range;
use crate::{Evaluator, Result, invalid};
use model::labels::METRIC_NAME;
use model::{Account, Labels, MatchOp, Matcher};

/// The tag that has the path.
const NAME: &str = "name";
/// The tag for a label that is called `name`.
const NAME_LABEL: &str = "_name";

pub(crate) fn label_of(tag: &str) -> &str {
    match tag {
        NAME => METRIC_NAME,
        NAME_LABEL => NAME,
        _ => tag,
    }
}

fn tag_of(label: &str) -> &str {
    match label {
        METRIC_NAME => NAME,
        NAME => NAME_LABEL,
        _ => label,
    }
}

/// Returns a name such as `a.b;dc=eu`.
pub(crate) fn tagged_name<'a>(path: &str, tags: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut pairs = Vec::from_iter(tags.map(|(tag, value)| format!(";{tag}={value}")));
    pairs.sort_unstable();
    path.to_owned() + &pairs.concat()
}

/// Parses an expression such as `dc=~eu`. A regular expression is anchored only at its start.
fn matcher(text: &str, account: &Account) -> Result<Matcher> {
    let Some((left, right)) = text.split_once('=').filter(|(left, _)| !matches!(*left, "" | "!")) else {
        return invalid(format!(
            "`{text:.100}` is not `tag=value`, `tag!=value`, `tag=~regex` or `tag!=~regex`"
        ));
    };
    let (op, value) = match (left.ends_with('!'), right.strip_prefix('~')) {
        (false, None) => (MatchOp::Equal, right.to_owned()),
        (true, None) => (MatchOp::NotEqual, right.to_owned()),
        (false, Some(regex)) => (MatchOp::Matches, format!("(?:{regex}).*")),
        (true, Some(regex)) => (MatchOp::NotMatches, format!("(?:{regex}).*")),
    };
    let tag = left.strip_suffix('!').unwrap_or(left);
    Ok(Matcher::within(label_of(tag).to_owned(), op, value, account)?)
}

pub(crate) fn matchers<'a>(texts: impl Iterator<Item = &'a str>, account: &Account) -> Result<Vec<Matcher>> {
    texts.map(|text| matcher(text, account)).collect()
}

impl Evaluator<'_> {
    fn is_hidden(&self, label: &str) -> bool {
        self.options.hidden_labels.iter().any(|hidden| hidden == label)
    }

    /// Returns the tags of a series, except for its path.
    pub(crate) fn tags_of<'a>(&self, labels: &'a Labels) -> impl Iterator<Item = (&'a str, &'a str)> {
        let labels = labels.iter().filter(|(label, _)| *label != METRIC_NAME && !self.is_hidden(label));
        labels.map(|(label, value)| (tag_of(label), value))
    }

    /// Returns the first `limit` tags with a `prefix` of the series that match `expressions`, except the tags in those.
    pub fn complete_tags(
        &self,
        expressions: &[&str],
        prefix: &str,
        range: Range,
        limit: usize,
    ) -> Result<Vec<String>> {
        let selector = matchers(expressions.iter().copied(), self.account)?;
        let found = self.source.label_names(&self.lookup(selector.clone(), range, None))?;
        self.warn(&found.warnings);

        let is_new =
            |label: &&String| !self.is_hidden(label) && selector.iter().all(|one| one.name != **label);
        let tags = found.items.iter().filter(is_new).map(|label| tag_of(label));
        let mut tags = Vec::from_iter(tags.filter(|tag| tag.starts_with(prefix)).map(str::to_owned));
        tags.sort_unstable();
        tags.truncate(limit);
        Ok(tags)
    }

    /// Returns the first `limit` values with a `prefix` that `tag` has in the series that match `expressions`.
    pub fn complete_values(
        &self,
        expressions: &[&str],
        tag: &str,
        prefix: &str,
        range: Range,
        limit: usize,
    ) -> Result<Vec<String>> {
        let mut selector = matchers(expressions.iter().copied(), self.account)?;
        if self.is_hidden(label_of(tag)) {
            return Ok(Vec::new());
        }
        if !prefix.is_empty() {
            selector.push(Matcher::with_prefix(label_of(tag), prefix, self.account)?);
        }

        let found = self.source.label_values(label_of(tag), &self.lookup(selector, range, Some(limit)))?;
        self.warn(&found.warnings);
        Ok(found.items)
    }
}
