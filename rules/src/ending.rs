//! Ends the series of rules that were removed, and the alerts of a deleted group.

use crate::stored::Checkpoint;
use crate::turn::Written;
use crate::{Failure, Group, Host, Sample, stored};
use model::labels::METRIC_NAME;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The last series of removed rules. They get stale markers unless another rule continues them.
#[must_use]
pub struct Ending {
    pub(crate) interval_ms: i64,
    pub(crate) written: Vec<Written>,
    /// A deleted group and its next turn. That gets a checkpoint without alerts, so that a later group of the same name
    /// starts afresh.
    pub(crate) closed: Option<(Arc<Group>, i64)>,
}

impl Ending {
    /// Returns the delay before [`Ending::run`], in which a renamed group can continue the series. Returns `None` if
    /// there is nothing to end.
    pub fn delay_ms(&self) -> Option<i64> {
        let has_series = self.written.iter().any(|written| !written.series.is_empty());
        (has_series || self.closed.is_some()).then_some(2 * self.interval_ms)
    }

    pub async fn run(self, host: &impl Host) -> Result<(), Failure> {
        for Written { at_ms, mut series } in self.written {
            let names: BTreeSet<String> =
                series.iter().filter_map(|one| one.metric_name().map(str::to_owned)).collect();
            for name in &names {
                for (continued, _) in
                    stored::read(host, [(METRIC_NAME, name.as_str())], at_ms, host.now_ms()).await?
                {
                    series.remove(&continued);
                }
            }
            let markers: Vec<_> = Sample::stale(series.iter(), at_ms + self.interval_ms);
            host.write(&markers).await?;
        }
        if let Some((group, turn_ms)) = self.closed
            && !host.groups().iter().any(|other| (&other.origin, &other.name) == (&group.origin, &group.name))
        {
            host.write_state(&[Checkpoint::closed(turn_ms).sample(&group)]).await?;
        }
        Ok(())
    }
}
