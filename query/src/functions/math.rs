//! Numeric functions and summation algorithms that match those of Prometheus.

/// A running sum with Kahan-Neumaier compensation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sum {
    /// The uncompensated sum.
    pub sum: f64,
    /// The accumulated rounding error.
    pub correction: f64,
}

impl Sum {
    #[inline]
    pub fn add(&mut self, value: f64) {
        let total = self.sum + value;
        if total.is_infinite() {
            self.correction = 0.0;
        } else if self.sum.abs() >= value.abs() {
            self.correction += (self.sum - total) + value;
        } else {
            self.correction += (value - total) + self.sum;
        }
        self.sum = total;
    }

    /// Returns the compensated sum.
    #[inline]
    pub fn total(&self) -> f64 {
        self.sum + self.correction
    }
}

/// A running mean. Uses a compensated sum, and switches to an incremental mean if the sum would overflow.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mean {
    /// The sum, or the mean when `incremental`.
    state: Sum,
    count: f64,
    incremental: bool,
}

impl Mean {
    #[inline]
    pub fn add(&mut self, value: f64) {
        self.count += 1.0;
        if self.count == 1.0 {
            self.state = Sum { sum: value, correction: 0.0 };
            return;
        }
        if !self.incremental {
            let mut next = self.state;
            next.add(value);
            if !next.sum.is_infinite() {
                self.state = next;
                return;
            }
            self.make_incremental(self.count - 1.0);
        }
        let kept = (self.count - 1.0) / self.count;
        self.state = Sum { sum: self.state.sum * kept, correction: self.state.correction * kept };
        self.state.add(value / self.count);
    }

    /// Merges in all values accumulated by `other`.
    pub fn merge(&mut self, mut other: Mean) {
        if self.count == 0.0 || other.count == 0.0 {
            if self.count == 0.0 {
                *self = other;
            }
            return;
        }
        let count = self.count + other.count;
        if !self.incremental && !other.incremental {
            let mut next = self.state;
            next.add(other.state.sum);
            next.correction += other.state.correction;
            if !next.sum.is_infinite() {
                *self = Mean { state: next, count, incremental: false };
                return;
            }
        }
        self.make_incremental(self.count);
        other.make_incremental(other.count);
        let (mine, theirs) = (self.count / count, other.count / count);
        let mut state = Sum { sum: self.state.sum * mine, correction: self.state.correction * mine };
        state.add(other.state.sum * theirs);
        state.correction += other.state.correction * theirs;
        *self = Mean { state, count, incremental: true };
    }

    /// Returns the state as numbers. A negative count marks an incremental mean.
    pub fn to_numbers(self) -> [f64; 3] {
        [if self.incremental { -self.count } else { self.count }, self.state.sum, self.state.correction]
    }

    pub fn from_numbers([count, sum, correction]: [f64; 3]) -> Mean {
        Mean { state: Sum { sum, correction }, count: count.abs(), incremental: count < 0.0 }
    }

    fn make_incremental(&mut self, count: f64) {
        if !self.incremental {
            self.incremental = true;
            self.state = Sum { sum: self.state.sum / count, correction: self.state.correction / count };
        }
    }

    pub fn mean(&self) -> f64 {
        if self.incremental {
            self.state.total()
        } else {
            self.state.sum / self.count + self.state.correction / self.count
        }
    }
}

/// Returns the population variance, using Welford's method with compensated sums.
pub fn variance(values: &[f64]) -> f64 {
    let (mut mean, mut squares) = (Sum::default(), Sum::default());
    for (i, value) in values.iter().enumerate() {
        let delta = value - mean.total();
        mean.add(delta / (i + 1) as f64);
        squares.add(delta * (value - mean.total()));
    }
    squares.total() / values.len() as f64
}

/// Compares two floats, ordering NaN before all other values.
pub fn cmp_nan_first(a: &f64, b: &f64) -> std::cmp::Ordering {
    a.partial_cmp(b).unwrap_or_else(|| b.is_nan().cmp(&a.is_nan()))
}

/// Returns the `q`-quantile, interpolating between adjacent values. Sorts `values` in place.
pub fn quantile(q: f64, values: &mut [f64]) -> f64 {
    if values.is_empty() || q.is_nan() {
        return f64::NAN;
    }
    if q < 0.0 {
        return f64::NEG_INFINITY;
    }
    if q > 1.0 {
        return f64::INFINITY;
    }
    values.sort_unstable_by(cmp_nan_first);
    let last = values.len() - 1;
    let rank = q * last as f64;
    let lower = rank.floor();
    let upper = (lower as usize + 1).min(last);
    let weight = rank - lower;
    values[lower as usize] * (1.0 - weight) + values[upper] * weight
}

/// Returns the maximum. `+Inf` takes precedence over NaN, and NaN over all other values.
pub fn max(a: f64, b: f64) -> f64 {
    let unknown = (a.is_nan() || b.is_nan()) && a != f64::INFINITY && b != f64::INFINITY;
    if unknown { f64::NAN } else { a.max(b) }
}

/// Returns the minimum. `-Inf` takes precedence over NaN, and NaN over all other values.
pub fn min(a: f64, b: f64) -> f64 {
    -max(-a, -b)
}

/// Rounds to the nearest multiple of `nearest`. Ties round up.
pub fn round(value: f64, nearest: f64) -> f64 {
    // Multiplying by the inverse is more accurate when `nearest` is a decimal fraction.
    let inverse = 1.0 / nearest;
    (value * inverse + 0.5).floor() / inverse
}

/// Returns -1 or 1 according to the sign. NaN and both zeros are returned unchanged.
pub fn sign(value: f64) -> f64 {
    if value < 0.0 {
        -1.0
    } else if value > 0.0 {
        1.0
    } else {
        value
    }
}

/// Magnitude above which the smaller exponential term of `sinh` and `cosh` is lost to rounding.
const ONE_POWER: f64 = 21.0;

/// Hyperbolic sine. As in Prometheus, it overflows as soon as `exp(|value|)` does, although the result is half that.
pub fn sinh(value: f64) -> f64 {
    if value.abs() > ONE_POWER { (value.abs().exp() * 0.5).copysign(value) } else { value.sinh() }
}

/// Hyperbolic cosine. Overflows like [`sinh`].
pub fn cosh(value: f64) -> f64 {
    if value.abs() > ONE_POWER { value.abs().exp() * 0.5 } else { value.cosh() }
}

/// Converts radians to degrees.
pub fn degrees(value: f64) -> f64 {
    value * 180.0 / std::f64::consts::PI
}

/// Converts degrees to radians.
pub fn radians(value: f64) -> f64 {
    value * std::f64::consts::PI / 180.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mean(values: &[f64]) -> f64 {
        let mut mean = Mean::default();
        values.iter().for_each(|v| mean.add(*v));
        mean.mean()
    }

    #[test]
    fn sums_keep_what_plain_addition_loses() {
        let mut sum = Sum::default();
        [1.0, 1e100, 1.0, -1e100].iter().for_each(|v| sum.add(*v));
        assert_eq!(sum.total(), 2.0);
    }

    #[test]
    fn a_mean_does_not_overflow() {
        let big = 9e307;
        assert_eq!(mean(&[big, big, big]), big);
        assert_eq!(mean(&[f64::INFINITY, 1.0]), f64::INFINITY);
        assert!(mean(&[f64::INFINITY, f64::NEG_INFINITY]).is_nan());
        assert_eq!(mean(&[52.0; 11]), 52.0);
    }

    #[test]
    fn merged_means_equal_the_mean_of_all() {
        let big = 1.7e308;
        for (left, right) in [(&[1.0, 2.0][..], &[6.0][..]), (&[big, big], &[big]), (&[], &[1.0])] {
            let (mut a, mut b) = (Mean::default(), Mean::default());
            left.iter().for_each(|v| a.add(*v));
            right.iter().for_each(|v| b.add(*v));
            a.merge(b);
            let all: Vec<f64> = left.iter().chain(right).copied().collect();
            assert!((a.mean() / mean(&all) - 1.0).abs() < 1e-15);
        }
    }

    #[test]
    fn quantiles_interpolate_and_take_nan_for_the_least() {
        assert_eq!(quantile(0.75, &mut [1.0, 0.0, 4.0]), 2.5);
        assert_eq!(quantile(0.8, &mut [0.0, f64::NAN, 1.0]), 0.6000000000000001);
        assert_eq!(quantile(1.5, &mut [1.0]), f64::INFINITY);
    }

    #[test]
    fn hyperbolic_functions_overflow_with_the_power_of_e() {
        assert_eq!(
            (sinh(710.2), sinh(-710.2), cosh(-710.2)),
            (f64::INFINITY, f64::NEG_INFINITY, f64::INFINITY)
        );
        assert_eq!(sinh(21.5), 1087179776.7882442);
        assert!(sinh(f64::NAN).is_nan() && cosh(f64::NAN).is_nan());
        assert!(sinh(709.4).is_finite() && cosh(709.4).is_finite());
    }

    #[test]
    fn rounding_goes_half_up() {
        assert_eq!(round(-2.5, 1.0), -2.0);
        assert_eq!(round(5.25, 0.1), 5.3);
    }
}
