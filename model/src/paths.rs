//! Lookups of metric names that are paths with dots, down to a depth.
//!
//! The depth travels as a matcher that every series satisfies. A source or a node of an earlier release that does not
//! know it therefore returns whole names, which is slower and as correct.

use crate::{MatchOp, Matcher};

const DEPTH: &str = "__path_depth__";

/// Returns the matcher that lets [`Source::label_values`](crate::Source::label_values) [`cut`] metric names.
pub fn depth_hint(depth: usize) -> Matcher {
    Matcher::not_equal(DEPTH, format!("at most {depth}"))
}

/// Returns the depth, if `matcher` is a [`depth_hint`].
pub fn hinted_depth(matcher: &Matcher) -> Option<usize> {
    let is_hint = matcher.name == DEPTH && matcher.op == MatchOp::NotEqual;
    matcher.value.strip_prefix("at most ").filter(|_| is_hint)?.parse().ok()
}

/// Returns the first `depth` parts of a path, with the next dot if there is one.
pub fn cut(path: &str, depth: usize) -> &str {
    path.match_indices('.').nth(depth.saturating_sub(1)).map_or(path, |(dot, _)| &path[..=dot])
}

/// Returns whether `text`, a result of [`cut`], stands for all paths that begin with it.
pub fn is_branch(text: &str, depth: usize) -> bool {
    text.matches('.').count() >= depth.max(1)
}
