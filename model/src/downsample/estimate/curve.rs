//! The values of a summary's floats: the simplest curve that agrees with the summary.
//!
//! ```text
//! levels  ▔▔▔▁▁▁▁▔▔▔      rise  ▁▂▃▄▅▆▇█      resets  ▅▆▇█▁▂▃▄      noise  ▄▄█▄▄▄▁▄▄
//! ```

use super::{Times, apportion};
use crate::downsample::{Summary, Values};

/// Consecutive samples on a straight line.
#[derive(Clone, Copy, Debug)]
struct Run {
    /// The number of the first sample.
    first: i64,
    count: i64,
    from: f64,
    to: f64,
}

impl Run {
    #[inline]
    fn at(&self, number: i64) -> f64 {
        match number - self.first {
            offset if offset == self.count - 1 || self.from.to_bits() == self.to.to_bits() => self.to,
            offset => self.from + (self.to - self.from) * (offset as f64 / (self.count - 1) as f64),
        }
    }
}

#[derive(Debug, Default)]
pub struct Curve {
    runs: Vec<Run>,
    count: i64,
    changes: i64,
    min: f64,
    max: f64,
    /// Whether the samples appear to be integers.
    is_integral: bool,
    /// Whether the value changes only between runs.
    has_levels: bool,
    /// The extreme towards which sums must be corrected to add up to the summary's, and the share of the distance.
    correction: (f64, f64),
}

impl Curve {
    /// Replaces the estimate with that of a summary that has floats.
    pub fn set(&mut self, summary: &Summary, times: &Times) {
        let Summary { floats: Values { first, last, sum, .. }, min, max, .. } = *summary;
        let count = i64::from(summary.count);
        let is_integral = [first, last, sum, min, max].iter().all(|value| *value == *value as i64 as f64);
        let mut runs = std::mem::take(&mut self.runs);
        runs.clear();
        *self =
            Curve { runs, count, changes: summary.changes.into(), min, max, is_integral, ..Curve::default() };
        if min < max && (sum + (max - min) * count as f64).is_finite() {
            self.fit(summary, times);
        } else if summary.changes == 0 {
            self.push(count, first, first);
        }
        if self.len() != count {
            self.levels(summary, &known_levels(summary), false);
        }
        if self.len() != count {
            // The summary contradicts itself.
            self.push(count, last, last);
        }
        let estimated = self.sum(0, count - 1);
        let extreme = if sum > estimated { max } else { min };
        let share = (sum - estimated) / (extreme * count as f64 - estimated);
        self.correction = (extreme, if share > 0.0 { share.min(1.0) } else { 0.0 });
    }

    /// Adds the runs of the shape that fits best, or none if only the known values are to be used.
    fn fit(&mut self, summary: &Summary, times: &Times) {
        let Values { first, last, lost, .. } = summary.floats;
        let falls = i64::from(summary.resets[0]);
        if falls == 0 && self.is_integral && !summary.has_repeats() {
            self.changes = self.changes.min((last - first) as i64).max(1);
        }
        let is_steady = 2 * self.changes > self.count;
        if let Some(levels) = self.two_levels(summary) {
            self.changes = levels.len() as i64 - 1;
            self.levels(summary, &levels, false);
        } else if [0, self.changes].contains(&falls) && is_steady {
            self.rise(summary, times);
        } else if [0, self.changes].contains(&falls) {
            let line = Run { first: 0, count: self.changes + 1, from: first, to: last };
            self.levels(summary, &Vec::from_iter((0..line.count).map(|step| line.at(step))), true);
        } else if let Some(lost) = lost[0]
            && 4 * falls < self.changes
            && (0.0..=self.max / 4.0).contains(&self.min)
        {
            self.resets(summary, falls, lost);
        } else if self.changes >= 6 {
            self.noise(summary);
        }
    }

    /// Returns the sequence of values, if each sample appears to be the minimum or the maximum.
    fn two_levels(&self, summary: &Summary) -> Option<Vec<f64>> {
        let Summary { floats: Values { first, last, sum, lost }, min, max, resets: [falls, _], .. } =
            *summary;
        let high = (sum - min * self.count as f64) / (max - min);
        let changes = 2 * i64::from(falls) + i64::from(last > first) - i64::from(last < first);
        let falls_from_max = (lost[0].unwrap_or(0.0) - max * f64::from(falls)).abs() < 1e-6 * (max - min);
        // Without a count of changes, one step in the middle looks like a steady rise.
        let is_distinct = falls > 0 || self.count >= 30 && (high / self.count as f64 - 0.5).abs() > 0.1;
        let fits = [first, last].iter().all(|end| [min, max].contains(end))
            && (high - high.round()).abs() < 1e-6
            && falls_from_max
            && (1..self.count).contains(&changes)
            && (changes == self.changes || !summary.has_repeats() && is_distinct && 2 * changes < self.count);
        let other = if first == min { max } else { min };
        fits.then(|| [first, other].into_iter().cycle().take(changes as usize + 1).collect())
    }

    /// Holds each of the `levels` for a time that gives the summary's sum. Unless they `are_equal`, the first and the
    /// last value take all time that the sum leaves open.
    fn levels(&mut self, summary: &Summary, levels: &[f64], are_equal: bool) {
        let Values { first, last, sum, .. } = summary.floats;
        let knows_lead = summary.has_repeats() && levels.len() > 1;
        let lead = if knows_lead { summary.lead.into() } else { 0 };
        let levels = &levels[usize::from(knows_lead)..];
        let spare = self.count - lead - levels.len() as i64;
        if spare < 0 {
            return;
        }
        let is_usual = |level: f64| are_equal || [first, last].map(f64::to_bits).contains(&level.to_bits());
        let usual = levels.iter().filter(|level| is_usual(**level));
        let usual_count = usual.clone().count().max(1) as f64;
        let usual_mean = usual.sum::<f64>() / usual_count;
        let mean = (sum - lead as f64 * first - levels.iter().sum::<f64>()) / spare as f64;
        let extreme = levels.iter().copied().fold(last, if mean > usual_mean { f64::max } else { f64::min });
        let share = (mean - usual_mean) / (extreme - usual_mean);
        let share = if share > 0.0 { share.min(1.0) } else { 0.0 };
        let weight = |level: f64| f64::from(is_usual(level)) * (1.0 - share) / usual_count;
        // The extreme gets its samples first, so that rounding does not change the time spent at it.
        let at_extreme =
            share + levels.iter().filter(|level| **level == extreme).map(|level| weight(*level)).sum::<f64>();
        let at_extreme = ((spare as f64 * at_extreme).round() as i64).min(spare);
        let own = apportion(at_extreme, levels.iter().map(|level| f64::from(*level == extreme)));
        let others = apportion(
            spare - at_extreme,
            levels.iter().map(|level| f64::from(*level != extreme) * weight(*level)),
        );
        self.has_levels = true;
        self.push(lead, first, first);
        for (level, more) in levels.iter().zip(own.zip(others).map(|(own, other)| own + other)) {
            self.push(1 + more, *level, *level);
        }
    }

    /// Rises or falls from the first value to the last, with one bend that gives the summary's sum.
    fn rise(&mut self, summary: &Summary, times: &Times) {
        let Values { first, last, sum, .. } = summary.floats;
        let end = self.count - 1;
        if times.parts().len() > 1 || end < 2 {
            // A counter goes on during a pause.
            let line =
                Run { first: times.of(0), count: times.of(end) - times.of(0) + 1, from: first, to: last };
            return times
                .parts()
                .for_each(|[a, b]| self.push(b - a + 1, line.at(times.of(a)), line.at(times.of(b))));
        }
        let bend =
            (((last - sum / self.count as f64) / (last - first) * end as f64) as i64).clamp(1, end - 1);
        let level = (2.0 * sum - (bend + 1) as f64 * first - (end - bend + 1) as f64 * last) / end as f64;
        let level = level.clamp(self.min, self.max);
        self.push(bend + 1, first, level);
        self.push(end - bend, level + (last - level) / (end - bend) as f64, last);
    }

    /// Rises at one rate, and falls to the minimum after peaks that add up to `lost`.
    fn resets(&mut self, summary: &Summary, falls: i64, lost: f64) {
        let Summary { floats: Values { first, last, .. }, min, max, .. } = *summary;
        let step = (lost + last - first - min * falls as f64) / (self.count - falls - 1) as f64;
        let peak = if last < max { max } else { (lost / falls as f64).max(first).min(max) };
        let peak = if falls > 1 && peak < max.min(first + step * 0.75) { first } else { peak };

        let later_peak = ((lost - peak) / (falls - 1).max(1) as f64).max(min).min(max);

        // A rise of less than half a step is a single sample, provided that another one starts at the minimum.
        let is_single = |to: f64| falls > 1 && to < later_peak.max(last).min(min + step / 2.0);
        let rises = (0..=falls).map(|number| match if number == falls { last } else { later_peak } {
            _ if number == 0 => (first, peak),
            to => (if is_single(to) { to } else { min }, to),
        });

        let least = |(from, to): (f64, f64)| 1 + i64::from(from != to);
        let spare = self.count - rises.clone().map(least).sum::<i64>();

        // The first step of each rise is already counted.
        let weights = rises.clone().map(|(from, to)| ((to - from).abs() - step).max(0.0));
        for (rise, more) in rises.zip(apportion(spare, weights)) {
            self.push(least(rise) + more, rise.0, rise.1);
        }
    }

    /// Follows the mean and the trend, with a single sample at each extreme.
    fn noise(&mut self, summary: &Summary) {
        let Values { first, last, sum, .. } = summary.floats;
        let known = known_levels(summary);
        let spare = self.count - known.len() as i64;
        let mean = ((sum - known.iter().sum::<f64>()) / spare as f64).max(self.min).min(self.max);
        let room = (self.max - mean).min(mean - self.min);
        let trend = ((last - first) / 2.0).clamp(-room, room);
        let line = Run { first: 0, count: self.count, from: mean - trend, to: mean + trend };
        // If the extremes of all series were at the same time, their sum would have a spike.
        let hash = (sum.to_bits() ^ sum.to_bits() >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
        let weights = hash[..known.len() - 1].iter().map(|byte| f64::from(*byte));
        for (level, count) in known.iter().zip(apportion(spare, weights).chain([0])) {
            self.push(1, *level, *level);
            self.push(count, line.at(self.len()), line.at(self.len() + count - 1));
        }
    }

    fn len(&self) -> i64 {
        self.runs.last().map_or(0, |run| run.first + run.count)
    }

    fn push(&mut self, count: i64, from: f64, to: f64) {
        self.runs.extend((count > 0).then_some(Run { first: self.len(), count, from, to }));
    }

    #[inline]
    fn index(&self, number: i64) -> usize {
        self.runs.partition_point(|run| run.first <= number) - 1
    }

    /// Returns the runs that have samples from `from` to `to`, each with the first and the last of these.
    fn within(&self, from: i64, to: i64) -> impl Iterator<Item = (&Run, [i64; 2])> {
        let runs = self.runs[self.index(from)..].iter().take_while(move |run| run.first <= to);
        runs.map(move |run| (run, [from.max(run.first), to.min(run.first + run.count - 1)]))
    }

    #[inline]
    pub fn value(&self, number: i64) -> f64 {
        match self.runs[self.index(number)].at(number) {
            value if value < self.min => self.min,
            value if value > self.max => self.max,
            value if self.is_integral => value.round(),
            value => value,
        }
    }

    /// Returns the samples from `from` to `to` at which a straight line begins or ends, ascending, possibly twice.
    pub fn corners(&self, from: i64, to: i64) -> impl Iterator<Item = i64> {
        self.within(from, to).flat_map(|(_, ends)| ends)
    }

    /// Returns the sum of the samples from `from` to `to`.
    pub fn sum(&self, from: i64, to: i64) -> f64 {
        let parts =
            self.within(from, to).map(|(run, [a, b])| run.at(a).midpoint(run.at(b)) * (b - a + 1) as f64);
        match (parts.sum(), self.correction) {
            (sum, (_, 0.0)) => sum,
            (sum, (extreme, share)) => sum + (extreme * (to - from + 1) as f64 - sum) * share,
        }
    }

    /// Returns the number of changes up to a sample.
    pub fn changes_until(&self, number: i64) -> i64 {
        match self.runs.len() as i64 - 1 {
            steps @ 1.. if self.has_levels => self.changes * self.index(number) as i64 / steps,
            _ => self.changes * number / (self.count - 1).max(1),
        }
    }
}

/// Returns the values that the series is known to have had, from the first to the last.
fn known_levels(summary: &Summary) -> Vec<f64> {
    let Summary { floats: Values { first, last, .. }, min, max, .. } = *summary;
    let extremes = if summary.resets[0] > 1 { [min, max] } else { [max, min] };
    let inner =
        extremes.into_iter().take(1 + usize::from(min < max)).filter(|one| ![first, last].contains(one));
    [first].into_iter().chain(inner).chain([last]).collect()
}
