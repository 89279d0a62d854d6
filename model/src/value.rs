//! Sample values and the conflict rule.

use crate::Histogram;
use std::cmp::Ordering;
use std::sync::Arc;

/// The stale marker: the NaN that marks the end of a series. Other NaNs are ordinary values and keep their exact bits.
pub const STALE_NAN_BITS: u64 = 0x7ff0_0000_0000_0002;

/// Returns whether a float is the stale marker.
#[inline]
pub fn is_stale(value: f64) -> bool {
    value.to_bits() == STALE_NAN_BITS
}

/// Returns the stale marker.
#[inline]
pub fn stale() -> f64 {
    f64::from_bits(STALE_NAN_BITS)
}

/// Returns whether the start timestamp of a sample shows that its counter restarted after the previous sample.
#[inline]
pub fn is_restart(previous_time: i64, previous_start: i64, time: i64, start: i64) -> bool {
    if start == 0 || start >= time || start < previous_time {
        return false;
    }
    // A start equal to the previous sample's timestamp means either a delta sample (a restart) or a counter whose true
    // start is unknown. In the second case, the previous sample's start is unset or equals its own timestamp.
    start > previous_time || (previous_start != 0 && previous_start < previous_time)
}

/// The value of a sample.
#[derive(Clone, Debug)]
pub enum Value {
    /// A float, whose bit pattern is preserved.
    Float(f64),
    Histogram(Arc<Histogram>),
}

/// Compares two floats with the same series and timestamp under the conflict rule. The greater one wins.
///
/// The stale marker is least. All other floats follow in IEEE total order, which distinguishes every bit pattern.
#[inline]
pub fn cmp_floats(a: f64, b: f64) -> Ordering {
    (!is_stale(a)).cmp(&!is_stale(b)).then_with(|| a.total_cmp(&b))
}

impl Value {
    /// Compares under the conflict rule: float stale marker < float < histogram, then by value. The greater one wins.
    ///
    /// This is a total order, so merging (`max`) is commutative, associative and idempotent. Replay, repair and
    /// compaction can therefore run in any order and any number of times.
    pub fn cmp_conflict(&self, other: &Value) -> Ordering {
        match (self, other) {
            (Value::Float(a), Value::Float(b)) => cmp_floats(*a, *b),
            (Value::Float(_), Value::Histogram(_)) => Ordering::Less,
            (Value::Histogram(_), Value::Float(_)) => Ordering::Greater,
            (Value::Histogram(a), Value::Histogram(b)) => a.cmp_conflict(b),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_beats_the_stale_marker_and_the_greater_number_wins() {
        assert_eq!(cmp_floats(stale(), f64::NEG_INFINITY), Ordering::Less);
        assert_eq!(cmp_floats(stale(), stale()), Ordering::Equal);
        assert_eq!(cmp_floats(1.0, 2.0), Ordering::Less);
        assert_eq!(cmp_floats(-0.0, 0.0), Ordering::Less);
        assert_eq!(cmp_floats(f64::NAN, 1.0), Ordering::Greater);
    }
}
