//! Decides whether a series already has a sample for the scrape of another replica's sample.

use super::scrapes::Wait;
use model::value::is_stale;

/// Maximum difference between the replicas' clocks that causes no false counter reset.
const SKEW_MS: i64 = 10_000;
/// The longest scrape interval that is recognized.
pub const INTERVAL_MAX_MS: i64 = 300_000;
/// The longest hole that nodes leave while they fill a series in no order.
const HOLE_MAX_MS: i64 = 100_000;
/// Times that differ by at most one of this many parts of a gap count as equal.
const JITTER_PARTS: i64 = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// The series has this scrape.
    Covered,
    /// The elected replica may still deliver it.
    Undecided,
    Missing,
}

/// The circumstances in which the samples of one request are compared.
#[derive(Clone, Debug)]
pub struct Check {
    /// The time up to which all samples that take precedence have arrived.
    pub complete_ms: i64,
    /// The time after which stored samples may have holes, because several nodes fill them at once.
    pub regular_until_ms: i64,
    /// The time from which no other elected replica has been stored, if the sender is known to be elected.
    pub settled_ms: Option<i64>,
    /// Whether the samples cannot wait for a later check.
    pub is_final: bool,
    /// Whether an earlier attempt may have made the samples visible, but not durable.
    pub is_repeated: bool,
    /// Whether missing samples can be held until the other nodes have their [record](super::record).
    pub can_defer: bool,
    /// The wait for the other replica's scrapes, or `None` if the samples are compared with their series alone.
    pub wait: Option<Wait>,
}

impl Check {
    /// The check for a standby's samples that cannot wait for the elected replica.
    pub const FINAL: Check = Check {
        complete_ms: i64::MIN,
        regular_until_ms: i64::MAX,
        settled_ms: None,
        is_final: true,
        is_repeated: false,
        can_defer: false,
        wait: None,
    };
}

/// The stored samples of one series.
pub struct Gaps<'a> {
    stored: &'a [(i64, f64)],
    is_counter: bool,
    interval_ms: Option<i64>,
    /// The interval of the samples that are checked.
    sent_interval_ms: Option<i64>,
    /// The time within which further samples are expected if the interval is unknown.
    wait_ms: i64,
    check: &'a Check,
    is_senders: &'a IsSenders<'a>,
}

/// Callback for [`Record::is_senders`](super::record::Record::is_senders).
type IsSenders<'a> = dyn Fn(i64) -> Option<bool> + 'a;

/// Returns the median gap between samples, if `alike_min` gaps are about that long, or if it is long. A frequent
/// gap of which the median is a multiple takes precedence.
pub fn interval(samples: &[(i64, f64)], alike_min: usize) -> Option<i64> {
    let mut gaps: Vec<i64> = samples.array_windows().map(|[a, b]| b.0.saturating_sub(a.0)).collect();
    gaps.sort_unstable();
    let median = *gaps.get(gaps.len() / 2)?;

    // If most gaps are holes, taking their length for the interval would leave further holes.
    let short = gaps[gaps.len() / 4];
    let is_multiple =
        |gap: i64, times: i64| gap.abs_diff(short.saturating_mul(times)) <= short.unsigned_abs() / 100;
    let recurs = gaps.iter().filter(|gap| is_multiple(**gap, 1)).count() > 2;
    if recurs && (2..=4).any(|times| is_multiple(median, times)) {
        return Some(short.min(INTERVAL_MAX_MS));
    }

    let alike = gaps.iter().filter(|gap| gap.abs_diff(median) <= median.unsigned_abs() / 4).count();
    (alike >= alike_min || median >= HOLE_MAX_MS).then_some(median.min(INTERVAL_MAX_MS))
}

/// Returns the stored samples that show the interval of their series.
fn regular<'a>(stored: &'a [(i64, f64)], check: &Check) -> &'a [(i64, f64)] {
    &stored[..stored.partition_point(|(time, _)| *time <= check.regular_until_ms)]
}

/// Returns the interval of a series with the `regular` samples, which is at most that of the samples that are checked.
fn series_interval(regular: &[(i64, f64)], sent_interval_ms: Option<i64>) -> Option<i64> {
    // A single short gap may be a hole that another node is about to fill.
    interval(regular, 2).into_iter().chain(sent_interval_ms).min()
}

/// Returns whether two lengths of gaps alternate, of which the longer is no multiple of the shorter. That is the
/// pattern of two replicas with different offsets.
fn alternates(samples: &[(i64, f64); 5]) -> bool {
    let [a, b, c, d] = std::array::from_fn(|at| samples[at + 1].0.saturating_sub(samples[at].0));
    let short = a.min(b).max(1);
    let jitter = short / JITTER_PARTS;

    let rest = a.max(b) % short;
    (a - c).abs() <= jitter && (b - d).abs() <= jitter && rest.min(short - rest) > jitter
}

impl<'a> Gaps<'a> {
    /// Prepares to check the samples `sent`. Both lists are sorted, and have no stale markers. The value of a histogram is
    /// its count.
    pub fn new(
        stored: &'a [(i64, f64)],
        sent: &[(i64, f64)],
        is_counter: bool,
        check: &'a Check,
    ) -> Gaps<'a> {
        let sent_interval_ms = interval(sent, 1);
        Gaps {
            stored,
            is_counter,
            interval_ms: series_interval(regular(stored, check), sent_interval_ms),
            sent_interval_ms,
            wait_ms: INTERVAL_MAX_MS,
            check,
            is_senders: &|_| None,
        }
    }

    /// Keeps the samples that the sender has filled in from covering its other scrapes.
    pub fn with_record(self, is_senders: &'a IsSenders<'a>) -> Gaps<'a> {
        Gaps { is_senders, ..self }
    }

    /// Estimates the interval without the samples that a second replica has put between those of the first.
    ///
    /// Such samples halve the interval. Each gap of the elected replica would then pass for a hole, and filling it would
    /// keep the series doubled for ever. This looks up every stored sample in the record.
    pub fn without_interleaved(self) -> Gaps<'a> {
        let samples = regular(self.stored, self.check);
        let own = Vec::from_iter(samples.iter().map(|(time, _)| (self.is_senders)(*time) == Some(true)));
        let is_interleaved = |at: usize| {
            let is_single_fill = at >= 1 && own[at - 1..].starts_with(&[false, true, false]);
            is_single_fill || at >= 2 && samples[at - 2..].first_chunk().is_some_and(alternates)
        };

        // The pattern fits the samples of both replicas, so the successor of an omitted sample stays.
        let mut kept = Vec::new();
        let mut is_omitted = false;
        for (at, sample) in samples.iter().enumerate() {
            is_omitted = !is_omitted && is_interleaved(at);
            if !is_omitted {
                kept.push(*sample);
            }
        }
        Gaps { interval_ms: self.interval_ms.max(series_interval(&kept, self.sent_interval_ms)), ..self }
    }

    /// Shortens the wait for a series of unknown interval, if `bound` knows a time that the interval does not exceed.
    pub fn within(self, bound: impl FnOnce() -> Option<i64>) -> Gaps<'a> {
        let bound_ms = self.interval_ms.is_none().then(bound).flatten();
        Gaps { wait_ms: bound_ms.map_or(self.wait_ms, |ms| ms.saturating_mul(2).min(self.wait_ms)), ..self }
    }

    /// Returns the interval of the series, or else the time within which further samples are expected.
    pub fn estimate_ms(&self) -> i64 {
        self.interval_ms.unwrap_or(self.wait_ms)
    }

    pub fn judge(&self, time: i64, value: f64) -> Verdict {
        let (before, after) = self.stored.split_at(self.stored.partition_point(|sample| sample.0 < time));
        let previous_ms = before.last().map(|sample| sample.0);
        let [other_before_ms, other_after_ms] = [before.last(), after.first()]
            .map(|sample| sample.map(|sample| sample.0).filter(|ms| !self.is_own(*ms, after.is_empty())));
        let is_covered = match after.first() {
            next if is_stale(value) => next.is_some(),
            Some(same) if same.0 == time => {
                let is_repeated = self.check.is_repeated && same.1.to_bits() == value.to_bits();
                return if is_repeated { Verdict::Missing } else { Verdict::Covered };
            }
            next => {
                self.has_scrape(other_before_ms, time, other_after_ms)
                    || self.is_counter && is_false_reset(before, time, value, next)
            }
        };
        // The time by which the elected replica has made its next scrape of the series, if it makes any.
        let due_ms = match (after.first(), self.interval_ms) {
            (Some(_), Some(_)) => time,
            (None, Some(interval_ms)) => previous_ms
                .unwrap_or(time)
                .saturating_add(interval_ms / 2 * 3)
                .max(time.saturating_add(interval_ms / 2)),
            (_, None) => previous_ms.unwrap_or(time).saturating_add(self.wait_ms).max(time),
        };
        let follows_closely = || {
            other_before_ms.zip(self.interval_ms).is_some_and(|(other_ms, ms)| time - other_ms < ms / 8 * 7)
        };
        match is_covered {
            true => Verdict::Covered,
            false if due_ms <= self.check.complete_ms => Verdict::Missing,
            false if !self.check.is_final => Verdict::Undecided,
            // The other replica may still have the series.
            false if is_stale(value) || follows_closely() => Verdict::Covered,
            false => Verdict::Missing,
        }
    }

    /// Returns whether a stored sample is the sender's. Without a record, it counts as the elected replica's only at the
    /// end of its series, so that a lost record doubles one scrape and not a whole backlog.
    fn is_own(&self, stored_ms: i64, is_at_end: bool) -> bool {
        let is_elected = self.check.settled_ms.is_some_and(|settled_ms| stored_ms > settled_ms);
        (self.is_senders)(stored_ms).unwrap_or(is_elected && is_at_end)
    }

    /// A sample halfway to the next scrape counts as that one, because a longer gap would lower a rate.
    fn has_scrape(&self, previous_ms: Option<i64>, time: i64, next_ms: Option<i64>) -> bool {
        let interval_ms = self.interval_ms.unwrap_or(0).unsigned_abs();
        previous_ms.into_iter().chain(next_ms).any(|other| other.abs_diff(time) < interval_ms / 8 * 3)
            || previous_ms.zip(next_ms).is_some_and(|(a, b)| a.abs_diff(b) < interval_ms / 2 * 3)
    }
}

fn is_false_reset(before: &[(i64, f64)], time: i64, value: f64, next: Option<&(i64, f64)>) -> bool {
    let previous = before.last();
    let is_near = |sample: &(i64, f64)| sample.0.abs_diff(time) < SKEW_MS as u64;
    // A counter that returns to a value of the last seconds was read earlier than its timestamp says. After a real
    // reset it is lower than that.
    let earlier = before.iter().rfind(|sample| !is_near(sample)).or(before.first());
    let is_behind = earlier.zip(previous).is_some_and(|(low, high)| (low.1..high.1).contains(&value));
    let is_ahead = next.is_some_and(|next| {
        is_near(next) && value > next.1 && previous.is_none_or(|previous| previous.1 <= next.1)
    });
    is_behind || is_ahead
}
