//! Floats as scaled integers. Most values of metrics are short decimals, whose bits look random.

use std::hint::select_unpredictable;

/// The divisors of decimal values.
pub const SCALES: [f64; 4] = [1.0, 1e2, 1e3, 1e6];
/// The scale of a value that is no short decimal.
pub const RAW: u8 = SCALES.len() as u8;

/// Magnitude below which [`ROUNDER`] works. A larger integer would save at most one byte.
const INTEGER_MAX: f64 = (1u64 << 51) as f64;
/// Adding this number rounds to an integer, and leaves that in the low bits of the sum.
const ROUNDER: f64 = 3.0 * INTEGER_MAX;

/// A float without any loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decimal {
    /// An index into [`SCALES`], or [`RAW`].
    pub scale: u8,
    /// The value times its scale, or the bits of a raw value.
    pub word: i64,
}

/// Returns the integer that is closest to `value` times `scale`, and whether it gives the same bits back.
#[inline(always)]
fn scaled(value: f64, scale: f64) -> (i64, bool) {
    let sum = value * scale + ROUNDER;
    let integer = sum - ROUNDER;
    let is_exact = ((integer / scale).to_bits() == value.to_bits()) & (integer.abs() < INTEGER_MAX);
    (sum.to_bits().wrapping_sub(ROUNDER.to_bits()).cast_signed(), is_exact)
}

impl Decimal {
    /// Converts a value with the smallest scale that is exact. Neighbouring series have unrelated values, so all scales
    /// are tried without a branch.
    #[inline]
    pub fn shortest(value: f64) -> Decimal {
        let mut best = Decimal { scale: RAW, word: value.to_bits().cast_signed() };
        for (index, scale) in SCALES.into_iter().enumerate().rev() {
            let (word, is_exact) = scaled(value, scale);
            best = select_unpredictable(is_exact, Decimal { scale: index as u8, word }, best);
        }
        best
    }

    /// Converts a value with `scale` if that is exact, so that the words of one series stay close to each other.
    #[inline]
    pub fn preferring(scale: u8, value: f64) -> Decimal {
        match SCALES.get(usize::from(scale)).map(|&scale| scaled(value, scale)) {
            Some((word, true)) => Decimal { scale, word },
            _ => Decimal::shortest(value),
        }
    }

    #[inline]
    pub fn value(self) -> f64 {
        match SCALES.get(usize::from(self.scale)) {
            Some(scale) => self.word as f64 / scale,
            None => f64::from_bits(self.word.cast_unsigned()),
        }
    }
}

/// Generates the bits of short decimals, of special values and of any others.
#[cfg(test)]
pub fn any_bits() -> impl proptest::strategy::Strategy<Value = u64> {
    use proptest::prelude::*;

    const SPECIAL: [f64; 6] = [0.0, -0.0, f64::INFINITY, f64::MIN, f64::NAN, INTEGER_MAX];
    let decimal = |(digits, shift, places): (i64, u32, i32)| (digits >> shift) as f64 / 10f64.powi(places);
    prop_oneof![
        4 => (any::<i64>(), 0u32..64, 0i32..8).prop_map(decimal).prop_map(f64::to_bits),
        1 => prop::sample::select(&SPECIAL[..]).prop_map(f64::to_bits),
        1 => any::<u64>(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_series_keeps_its_scale_for_round_values() {
        assert_eq!(Decimal::shortest(12.0), Decimal { scale: 0, word: 12 });
        assert_eq!(Decimal::preferring(1, 12.0), Decimal { scale: 1, word: 1200 });
        assert_eq!(Decimal::preferring(1, -0.125), Decimal { scale: 2, word: -125 });
    }

    proptest! {
        #[test]
        fn every_float_comes_back_bit_for_bit(bits in any_bits(), scale in 0..=RAW) {
            prop_assert_eq!(Decimal::preferring(scale, f64::from_bits(bits)).value().to_bits(), bits);
        }
    }
}
