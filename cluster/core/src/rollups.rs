//! The time that each rollup has replaced. Rules are opaque here.

use model::TimeRange;
use prost::Message;

/// The name of the setting that lists the rollup rules of a namespace.
pub const SETTING: &str = "rollups";

/// A set of times.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Times {
    /// The first and the last millisecond of each range, in order.
    #[prost(sint64, repeated, tag = "1")]
    bounds: Vec<i64>,
    /// Whether an import or a stored description added the latest of them. Its predecessors may still be arriving.
    #[prost(bool, tag = "2")]
    pub is_imported: bool,
    /// The time up to which an import has brought only summaries of the groups.
    #[prost(sint64, optional, tag = "3")]
    pub summarized_until: Option<i64>,
}

impl Times {
    /// Returns these times with `added`, whose origin the result has.
    #[must_use]
    pub fn with(&self, added: &Times) -> Times {
        Times {
            is_imported: added.is_imported,
            summarized_until: self.summarized_until.max(added.summarized_until),
            ..self.ranges().chain(added.ranges()).collect()
        }
    }

    pub fn ranges(&self) -> impl Iterator<Item = TimeRange> {
        let (pairs, _) = self.bounds.as_chunks();
        pairs.iter().map(|&[min, max]| TimeRange::new(min, max)).filter(|one| one.min <= one.max)
    }
}

/// Joins ranges that overlap or are adjacent.
impl FromIterator<TimeRange> for Times {
    fn from_iter<I: IntoIterator<Item = TimeRange>>(ranges: I) -> Times {
        let joined = model::time::without(ranges, []);
        Times {
            bounds: joined.iter().flat_map(|range| [range.min.0, range.max.0]).collect(),
            ..Times::default()
        }
    }
}
