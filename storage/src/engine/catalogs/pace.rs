//! Postpones catalogs during a backfill, which flushes so often that most would be replaced within seconds.

/// Late rows are a backfill if each series gets one in this time, on average. A sender that merely lags is slower.
const BACKFILL_ROW_MS: u64 = 5_000;
/// Maximum time for which catalogs are postponed. A backfill flushes the recent samples too.
const WAIT_MAX_MS: u64 = 5 * 60_000;

/// The state at the previous check.
#[derive(Default)]
pub(in crate::engine) struct Pace {
    late_rows: u64,
    checked_ms: u64,
    /// Uptime of the last check that did not postpone.
    allowed_ms: u64,
}

impl Pace {
    /// Returns whether catalogs should wait. `late_rows` is the total since the start.
    pub(super) fn postpones(&mut self, late_rows: u64, series: u64, uptime_ms: u64) -> bool {
        let new_rows = late_rows - std::mem::replace(&mut self.late_rows, late_rows);
        let elapsed_ms = uptime_ms.saturating_sub(std::mem::replace(&mut self.checked_ms, uptime_ms));
        let is_backfill = new_rows > series.saturating_mul(elapsed_ms) / BACKFILL_ROW_MS;

        let postpones = is_backfill && uptime_ms.saturating_sub(self.allowed_ms) < WAIT_MAX_MS;
        if !postpones {
            self.allowed_ms = uptime_ms;
        }
        postpones
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds at which a node with 3,000 series writes catalogs, given its late rows in each period of 5 s.
    fn allowed(rows: &[u64]) -> Vec<u64> {
        let mut pace = Pace::default();
        let mut total = 0;
        let check = |(period, rows): (u64, &u64)| {
            total += rows;
            (!pace.postpones(total, 3_000, period * 5_000)).then_some(period * 5)
        };
        (1..).zip(rows).filter_map(check).collect()
    }

    #[test]
    fn timely_and_lagging_senders_postpone_nothing() {
        assert_eq!(allowed(&[0, 1_000, 1_000, 0]), [5, 10, 15, 20]);
    }

    #[test]
    fn backfill_postpones_until_its_end_or_for_five_minutes() {
        assert_eq!(allowed(&[0, 50_000, 50_000, 0]), [5, 20]);
        assert_eq!(allowed(&[50_000; 130]), [300, 600]);
    }
}
