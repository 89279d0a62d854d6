//! Compares values, and undoes the rounding of a source where it would look like a counter reset.

use super::copier::SERIES_MAX;
use super::prompb::{Matcher, TimeSeries};
use super::server::Failure;
use super::source::{History, Source};
use std::cell::RefCell;
use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::ops::Range;

/// Maximum relative error of a value from VictoriaMetrics, which keeps about 12 digits.
const ROUNDING: f64 = 1e-10;

/// Maximum error of a value in VictoriaMetrics, relative to the greatest of its series. The values of a block are 64-bit
/// integers with one decimal exponent.
const SHARED_ROUNDING: f64 = 1e-17;

pub fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

/// Returns whether two values are equal apart from rounding.
fn is_close(a: f64, b: f64) -> bool {
    a == b || a.is_nan() && b.is_nan() || (a - b).abs() <= ROUNDING * a.abs().min(b.abs())
}

/// Returns the samples as the target stores them, with the sum of a histogram as its value. VictoriaMetrics can hold
/// several for one timestamp, of which the greatest wins.
pub fn points(series: &TimeSeries) -> Vec<(i64, f64)> {
    let floats = series.samples.iter().map(|sample| (sample.timestamp, sample.value));
    let mut all: Vec<_> =
        floats.chain(series.histograms.iter().map(|one| (one.timestamp, one.sum))).collect();
    all.sort_by_key(|(time, _)| *time);
    all.chunk_by(|a, b| a.0 == b.0)
        .map(|same| (same[0].0, same.iter().map(|one| one.1).fold(f64::NAN, f64::max)))
        .collect()
}

/// Returns a digest of samples. The digests of the parts of a series add up.
pub fn digest(points: &[(i64, f64)]) -> u64 {
    points.iter().map(|(time, value)| hash((time, value.to_bits()))).fold(0, u64::wrapping_add)
}

/// The greatest magnitude that each series has sent to VictoriaMetrics, by the hash of its labels.
#[derive(Default)]
pub struct Peaks(RefCell<HashMap<u64, f64>>);

impl Peaks {
    pub fn learn(&self, key: u64, points: &[(i64, f64)]) {
        let mut all = self.0.borrow_mut();
        // Most of them have ended by now.
        if all.len() == 2 * SERIES_MAX {
            all.clear();
        }
        let peak = all.entry(key).or_default();
        *peak = points
            .iter()
            .map(|(_, value)| value.abs())
            .filter(|value| value.is_finite())
            .fold(*peak, f64::max);
    }

    /// Returns whether two values of a series are equal apart from rounding.
    pub fn is_same(&self, key: u64, a: f64, b: f64) -> bool {
        is_close(a, b)
            || self.0.borrow().get(&key).is_some_and(|peak| (a - b).abs() <= SHARED_ROUNDING * peak)
    }
}

/// The first and the last exact sample that the target has of each series, by the hash of its labels.
#[derive(Default)]
pub struct Seams(HashMap<u64, [(i64, f64); 2]>);

impl Seams {
    pub fn learn(&mut self, target: &Source, selector: &[Matcher], range: Range<i64>) -> Result<(), Failure> {
        target.read(selector, range, &mut |series| {
            let key = hash(&series.labels);
            for point in points(&series).into_iter().filter(|(_, value)| !value.is_nan()) {
                let [first, last] = self.0.entry(key).or_insert([point; 2]);
                *first = std::cmp::min_by_key(*first, point, |one| one.0);
                *last = std::cmp::max_by_key(*last, point, |one| one.0);
            }
            Ok(())
        })
    }

    /// Replaces the values that were rounded up from an exact one. An idle counter would fall where the two meet.
    pub fn join(&self, series: &mut TimeSeries) {
        let Some([first, last]) = self.0.get(&hash(&series.labels)) else { return };
        for sample in &mut series.samples {
            let (_, exact) = if sample.timestamp <= first.0 { *first } else { *last };
            // Whole numbers are not rounded, and may really differ by so little.
            if sample.value > exact && exact.fract() != 0.0 && is_close(sample.value, exact) {
                sample.value = exact;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::prompb::Sample;
    use super::*;

    #[test]
    fn only_values_that_were_rounded_up_from_a_seam_change() {
        let samples = (0..)
            .zip([0.5, 0.666666666667, 1.0, 1.66666666667, 2.0])
            .map(|(timestamp, value)| Sample { value, timestamp });
        let mut series = TimeSeries { samples: samples.collect(), ..TimeSeries::default() };
        Seams([(hash(&series.labels), [(1, 2.0 / 3.0), (3, 5.0 / 3.0)])].into()).join(&mut series);
        assert_eq!(points(&series), [(0, 0.5), (1, 2.0 / 3.0), (2, 1.0), (3, 5.0 / 3.0), (4, 2.0)]);
    }
}
