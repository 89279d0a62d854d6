//! The tree of paths.

use crate::pattern::Pattern;
use crate::time::{Range, WEEK};
use crate::{Evaluator, Result};
use go_regex::Anchored;
use model::labels::METRIC_NAME;
use model::{LabelQuery, MatchOp, Matcher, TimeRange, paths};
use std::collections::BTreeMap;

/// Time before and after a range in which a sample makes its series known. Graphite knows a series until it is deleted.
const KNOWN_FOR: i64 = WEEK;

/// A path of a series, or the beginning of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub path: String,
    /// Whether a series has exactly this path.
    pub is_series: bool,
    pub has_children: bool,
}

impl Node {
    /// Returns the last part of the path.
    pub fn name(&self) -> &str {
        self.path.rsplit('.').next().unwrap_or_default()
    }
}

impl Evaluator<'_> {
    /// Returns a lookup of the series that are known in `range`.
    pub(crate) fn lookup(&self, selector: Vec<Matcher>, range: Range, limit: Option<usize>) -> LabelQuery {
        let range = TimeRange::new(
            range.from.saturating_sub(KNOWN_FOR).saturating_mul(1000),
            range.until.saturating_add(KNOWN_FOR).saturating_mul(1000),
        );
        let selectors = if selector.is_empty() { Vec::new() } else { vec![selector] };
        LabelQuery { selectors, range, limit, shards: None, account: self.account.clone() }
    }

    /// Returns the nodes that match `query`, sorted by path. Fails if the source lists more than `limit` names for them.
    pub fn expand(&self, query: &str, range: Range, limit: usize) -> Result<Vec<Node>> {
        let pattern = Pattern::parse(query)?;
        let at_or_below = format!(r"{}(?:\..*)?", pattern.regex);
        let mut selector =
            vec![Matcher::within(METRIC_NAME.to_owned(), MatchOp::Matches, at_or_below, self.account)?];
        selector.extend(pattern.depth.map(paths::depth_hint));

        let found = self.source.label_values(METRIC_NAME, &self.lookup(selector, range, Some(limit)))?;
        self.warn(&found.warnings);
        if found.truncated {
            let what = "nodes that match a pattern";
            let max = limit as u64;
            return Err(
                model::Error::Limit { what, key: "limits.lookup_names_max", max, got: max + 1 }.into()
            );
        }

        let regex = Anchored::within(&pattern.regex, self.account)?;
        let mut nodes = BTreeMap::new();
        for name in &found.items {
            self.check()?;
            let ends = name.match_indices('.').map(|(at, _)| at).chain([name.len()]);
            for path in ends.map(|end| &name[..end]).filter(|path| regex.is_match(path)) {
                self.account.keep(2 * (size_of::<Node>() + path.len()) as u64)?;
                let new = || Node { path: path.to_owned(), is_series: false, has_children: false };
                let node = nodes.entry(path).or_insert_with(new);
                node.is_series |= path.len() == name.len();
                node.has_children |= path.len() < name.len();
            }
        }
        Ok(nodes.into_values().collect())
    }

    /// Returns one node for each name that the last part of `query` matches, branches first. Each path begins with the
    /// other parts of `query`, wildcards included.
    pub fn find(&self, query: &str, range: Range, limit: usize) -> Result<Vec<Node>> {
        let parent = &query[..query.rfind('.').map_or(0, |dot| dot + 1)];
        let mut by_name = BTreeMap::new();
        let found = self.expand(query, range, limit)?;
        for one in &found {
            self.account.keep(parent.len() as u64)?;
            let node =
                by_name.entry(one.name()).or_insert(Node { path: [parent, one.name()].concat(), ..*one });
            node.is_series |= one.is_series;
            node.has_children |= one.has_children;
        }

        let mut nodes = Vec::from_iter(by_name.into_values());
        nodes.sort_by_key(|node| !node.has_children);
        Ok(nodes)
    }
}
