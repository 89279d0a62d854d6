//! The time that each rollup has replaced, and the condition under which it grows. Rules are opaque here.

use crate::backups::Task;
use crate::details::{CLUSTER, Details, NamespaceDetails};
use crate::view::View;
use model::{SeriesKey, TimeRange};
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
        self.bounds
            .chunks_exact(2)
            .map(|pair| TimeRange::new(pair[0], pair[1]))
            .filter(|one| one.min <= one.max)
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

/// Returns a hash of all agreed state that can change the inputs or the meaning of a namespace's derived data.
pub(crate) fn fingerprint(
    details: &Details,
    namespace: &str,
    retention_ms: Option<u64>,
    deleted: i64,
) -> u64 {
    let NamespaceDetails { settings, horizon, rollups, .. } = details.of(namespace);
    let own = NamespaceDetails {
        settings: settings.clone(),
        horizon: *horizon,
        rollups: rollups.clone(),
        ..NamespaceDetails::default()
    };
    let mut jobs = details.backups.iter().flat_map(|backups| &backups.jobs);
    let restore = jobs.rfind(|(_, job)| job.task() == Task::Restore).map_or(0, |(id, _)| *id);
    let loss = details.of(CLUSTER).settings.get(crate::backups::LOSS);
    let mut bytes = own.encode_length_delimited_to_vec();
    bytes.extend([retention_ms.unwrap_or(0), deleted as u64, restore].into_iter().flat_map(u64::to_le_bytes));
    bytes.extend(loss.into_iter().flat_map(|epoch| epoch.bytes()));
    SeriesKey([0; 4]).hash(&bytes).0 as u64
}

impl NamespaceDetails {
    /// Returns [`Times::is_imported`] for the rule with this definition.
    pub fn is_imported(&self, definition: &str) -> bool {
        self.rollups.get(definition).is_some_and(|times| times.is_imported)
    }
}

impl View {
    /// Returns the condition for [`crate::state::Command::IfUnchanged`].
    pub fn fingerprint(&self, namespace: &str) -> u64 {
        let retention_ms = self.namespaces.get(namespace).map(|one| one.retention_ms);
        fingerprint(&self.details, namespace, retention_ms, self.deleted)
    }
}
