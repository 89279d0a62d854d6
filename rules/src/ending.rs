//! Ends the series of rules that were removed.

use crate::turn::Written;
use crate::{Failure, Host, Sample, stored};
use model::labels::METRIC_NAME;
use std::collections::BTreeSet;

/// The last series of removed rules. They get stale markers unless another rule continues them.
#[must_use]
pub struct Ending {
    pub(crate) interval_ms: i64,
    pub(crate) written: Vec<Written>,
}

impl Ending {
    /// Returns the delay before [`Ending::run`], in which a renamed group can continue the series. Returns `None` if
    /// there are no series.
    pub fn delay_ms(&self) -> Option<i64> {
        self.written.iter().any(|written| !written.series.is_empty()).then_some(2 * self.interval_ms)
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
        Ok(())
    }
}
