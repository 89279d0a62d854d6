//! Label matchers.

use crate::Account;
use go_regex::Anchored;
use std::fmt;
use std::sync::Arc;

/// The comparison operator of a matcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MatchOp {
    /// `=`
    Equal,
    /// `!=`
    NotEqual,
    /// `=~`, anchored at both ends.
    Matches,
    /// `!~`, anchored at both ends.
    NotMatches,
}

/// A condition on one label. A missing label counts as the empty string.
#[derive(Clone)]
pub struct Matcher {
    pub name: String,
    pub op: MatchOp,
    /// The string or regular expression, as written.
    pub value: String,
    regex: Option<Arc<Anchored>>,
}

impl Matcher {
    /// Creates a matcher. Fails if its regular expression does not compile.
    pub fn new(
        name: impl Into<String>,
        op: MatchOp,
        value: impl Into<String>,
    ) -> Result<Matcher, go_regex::Error> {
        Matcher::with(name.into(), op, value.into(), Anchored::new)
    }

    /// Like `new`, for a matcher in a request, whose account keeps the memory of the regular expression.
    pub fn within(
        name: String,
        op: MatchOp,
        value: String,
        account: &Account,
    ) -> Result<Matcher, go_regex::Error> {
        Matcher::with(name, op, value, |value| Anchored::within(value, account))
    }

    /// Like `new`, for a matcher read from disk. Also accepts the expressions that earlier releases allowed.
    pub(crate) fn stored(name: &str, op: MatchOp, value: &str) -> Result<Matcher, go_regex::Error> {
        Matcher::with(name.to_owned(), op, value.to_owned(), Anchored::stored)
    }

    fn with(
        name: String,
        op: MatchOp,
        value: String,
        compile: impl FnOnce(&str) -> Result<Anchored, go_regex::Error>,
    ) -> Result<Matcher, go_regex::Error> {
        let regex = match op {
            MatchOp::Equal | MatchOp::NotEqual => None,
            MatchOp::Matches | MatchOp::NotMatches => Some(Arc::new(compile(&value)?)),
        };
        Ok(Matcher { name, op, value, regex })
    }

    /// Creates the matcher `name="value"`.
    pub fn equal(name: impl Into<String>, value: impl Into<String>) -> Matcher {
        Matcher { name: name.into(), op: MatchOp::Equal, value: value.into(), regex: None }
    }

    /// Creates the matcher `name!="value"`.
    pub fn not_equal(name: impl Into<String>, value: impl Into<String>) -> Matcher {
        Matcher { op: MatchOp::NotEqual, ..Matcher::equal(name, value) }
    }

    /// Creates a matcher for exactly these values. Fails if they are too many for a regular expression.
    pub fn any_of<'a>(
        name: &str,
        values: impl IntoIterator<Item = &'a str>,
    ) -> Result<Matcher, go_regex::Error> {
        let pattern = Vec::from_iter(values.into_iter().map(regex_syntax::escape)).join("|");
        Matcher::new(name, MatchOp::Matches, pattern)
    }

    /// Creates a matcher for the values that begin with `prefix`. Fails if that is too long for a regular expression.
    pub fn with_prefix(name: &str, prefix: &str, account: &Account) -> Result<Matcher, go_regex::Error> {
        Matcher::within(name.to_owned(), MatchOp::Matches, regex_syntax::escape(prefix) + ".*", account)
    }

    /// Returns whether a label with this value satisfies the matcher.
    pub fn matches(&self, value: &str) -> bool {
        match (self.op, &self.regex) {
            (MatchOp::Equal, _) => self.value == value,
            (MatchOp::NotEqual, _) => self.value != value,
            (MatchOp::Matches, Some(regex)) => regex.is_match(value),
            (MatchOp::NotMatches, Some(regex)) => !regex.is_match(value),
            (_, None) => unreachable!("BUG: a regex matcher without its regex"),
        }
    }

    /// Returns whether a series without this label satisfies the matcher.
    pub fn matches_missing(&self) -> bool {
        self.matches("")
    }

    /// Returns the memory in bytes that the matcher can grow to, including its regular expression.
    pub fn memory(&self) -> usize {
        size_of::<Matcher>() + self.name.len() + self.value.len() + self.regex().map_or(0, Anchored::memory)
    }

    /// Returns the compiled expression of a `=~` or `!~` matcher.
    pub fn regex(&self) -> Option<&Anchored> {
        self.regex.as_deref()
    }
}

impl PartialEq for Matcher {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.op == other.op && self.value == other.value
    }
}

impl Eq for Matcher {}

impl MatchOp {
    /// Returns the operator in PromQL.
    pub fn as_str(self) -> &'static str {
        match self {
            MatchOp::Equal => "=",
            MatchOp::NotEqual => "!=",
            MatchOp::Matches => "=~",
            MatchOp::NotMatches => "!~",
        }
    }
}

/// Formats the matcher as in a PromQL selector: `name=~"a.*"`.
impl fmt::Display for Matcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let op = self.op.as_str();
        if crate::labels::is_legacy_name(&self.name, false) {
            write!(f, "{}{op}{}", self.name, crate::labels::Quoted(&self.value))
        } else {
            write!(f, "{}{op}{}", crate::labels::Quoted(&self.name), crate::labels::Quoted(&self.value))
        }
    }
}

impl fmt::Debug for Matcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_expression_is_an_error() {
        assert!(Matcher::new("a", MatchOp::Matches, "(").is_err());
        assert!(Matcher::new("a", MatchOp::Matches, r"\C").is_err());
    }

    #[test]
    fn a_missing_label_is_the_empty_string() {
        assert!(Matcher::equal("a", "").matches_missing());
        assert!(Matcher::new("a", MatchOp::NotEqual, "x").unwrap().matches_missing());
        assert!(Matcher::new("a", MatchOp::NotMatches, "x.*").unwrap().matches_missing());
        assert!(!Matcher::new("a", MatchOp::Matches, ".+").unwrap().matches_missing());
    }
}
