//! Makes rejections visible to the operator. Otherwise only the client learns of them, and senders rarely show errors.

use ingest::Problems;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// Time without a rejection after which its cause is forgotten. A single rejection thus ends before an alert fires.
const REPORTED_MS: u64 = 3 * 60_000;
/// Maximum length of an example in the status.
const EXAMPLE_BYTES_MAX: usize = 240;

/// The recent causes of rejections. Each is logged once, and reported for as long as it recurs.
#[derive(Default)]
pub struct Rejections(Mutex<BTreeMap<&'static str, Recent>>);

struct Recent {
    /// Running time at which the cause is forgotten.
    until_ms: u64,
    example: String,
}

impl Rejections {
    /// Records a rejection. `cause` is the key of a limit, or the reason in the metrics of rejected samples.
    pub fn record(&self, now_ms: u64, cause: &'static str, example: impl FnOnce() -> String) {
        let until_ms = now_ms + REPORTED_MS;
        let mut causes = self.0.lock();
        if let Some(recent) = causes.get_mut(cause).filter(|recent| now_ms < recent.until_ms) {
            recent.until_ms = until_ms;
            return;
        }
        let mut example = example();
        tracing::warn!(cause, example, "samples or requests are rejected; only the first is logged");
        if example.len() > EXAMPLE_BYTES_MAX {
            example.truncate(example.floor_char_boundary(EXAMPLE_BYTES_MAX));
            example.push('…');
        }
        causes.insert(cause, Recent { until_ms, example });
    }

    /// Records the problems of a write that have lost samples.
    pub(crate) fn record_write(&self, now_ms: u64, namespace: &str, problems: &Problems) {
        for (reason, tally) in problems.tallies() {
            if tally.rows == 0 {
                continue;
            }
            self.record(now_ms, reason.as_str(), || {
                let problem = problems.messages().iter().find(|problem| problem.reason == reason);
                format!("in `{namespace}`, {}", problem.map_or(reason.as_str(), |problem| &problem.message))
            });
        }
    }

    /// Returns the message for the status, if a cause is recent.
    pub fn message(&self, now_ms: u64) -> Option<String> {
        let mut causes = self.0.lock();
        causes.retain(|_, recent| now_ms < recent.until_ms);
        let examples = Vec::from_iter(causes.values().map(|recent| recent.example.as_str()));
        (!examples.is_empty())
            .then(|| format!("this node has recently rejected samples or requests: {}", examples.join("; ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_is_reported_while_it_recurs_and_described_once() {
        let rejections = Rejections::default();
        rejections.record(0, "limit", || "first".to_owned());
        rejections.record(REPORTED_MS - 1, "limit", || unreachable!("the cause is known"));
        assert!(rejections.message(2 * REPORTED_MS - 2).unwrap().ends_with(": first"));
        rejections.record(2 * REPORTED_MS, "limit", || "second".to_owned());
        assert!(rejections.message(2 * REPORTED_MS).unwrap().ends_with(": second"));
        assert_eq!(rejections.message(3 * REPORTED_MS), None);
    }
}
