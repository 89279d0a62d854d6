//! Computes the fair share of each node and failure domain: the number of replicas it should hold.
//!
//! A share proportional to capacity may be infeasible: a node holds at most one replica per shard, and the spread
//! limits each domain. The fair share is therefore the fractional assignment, within the intervals of
//! [`spread`](super::spread), that minimizes the highest load relative to capacity, then the second highest, and so on.
//! This assignment exists, is unique, and is found by water-filling: a common level rises in all nodes, and a node or
//! domain that is held at its upper or lower bound is excluded while the others continue.
//!
//! The target must meet each fractional share rounded down or up, for both nodes and domains. This is always feasible,
//! because the bounds are integers on a laminar family.
//!
//! All arithmetic is exact: a subtree's load is piecewise linear, `fixed + slope × level`, with integer coefficients.

use super::tree::Tree;
use std::cmp::Ordering;
use std::ops::RangeInclusive;

/// A water level, in replicas per unit of capacity.
#[derive(Clone, Copy, Debug)]
struct Level {
    numerator: i128,
    /// Always positive.
    denominator: i128,
}

impl Level {
    const EMPTY: Self = Self { numerator: 0, denominator: 1 };

    /// Cannot overflow: numerators (replicas) are below 2^40 and denominators (capacities) below 2^42.
    fn cmp(self, other: Self) -> Ordering {
        (self.numerator * other.denominator).cmp(&(other.numerator * self.denominator))
    }
}

/// One linear piece of a subtree's load: `fixed + slope × level`.
#[derive(Clone, Copy, Debug, Default)]
struct Amount {
    fixed: i128,
    slope: i128,
}

impl Amount {
    fn plus(self, other: Self) -> Self {
        Self { fixed: self.fixed + other.fixed, slope: self.slope + other.slope }
    }

    /// Returns the level at which the load reaches `target`, or `None` if the load is constant.
    fn level_at(self, target: i128) -> Option<Level> {
        let rises = self.slope > 0;
        rises.then_some(Level { numerator: target - self.fixed, denominator: self.slope })
    }

    fn rounded(self, level: Level) -> RangeInclusive<u64> {
        let copies = self.fixed * level.denominator + self.slope * level.numerator;
        let down = copies.div_euclid(level.denominator);
        let up = down + i128::from(copies.rem_euclid(level.denominator) != 0);
        down as u64..=up as u64
    }
}

/// A subtree's load as a function of the level: an initial constant, then coefficient changes at given levels.
#[derive(Default)]
struct Curve {
    start: Amount,
    changes: Vec<(Level, Amount)>,
}

impl Curve {
    /// Clamps the curve to `least..=most` and returns the range of levels in which neither bound is active.
    fn clamp(&mut self, least: i128, most: i128) -> (Level, Option<Level>) {
        let mut now = self.start;
        let (mut from, mut to) = (None, None);
        let mut changes = Vec::new();
        let ends = self.changes.iter().map(|&(level, change)| (Some(level), change));
        for (end, change) in ends.chain([(None, Amount::default())]) {
            // The load is `now` from the previous change up to `end`. Check whether it reaches a bound there.
            let reached = |bound: i128, least: Level| {
                let flat = (now.slope == 0 && now.fixed >= bound).then_some(least);
                let level = flat.or_else(|| now.level_at(bound))?;
                end.is_none_or(|end| level.cmp(end).is_le()).then_some(level)
            };
            if from.is_none() {
                from = reached(least, Level::EMPTY);
                if let Some(level) = from {
                    // Below this level the load is the lower bound. Above it, the load follows the unclamped curve.
                    let below = if now.slope == 0 { now.fixed } else { least };
                    self.start = Amount { fixed: below.max(least), slope: 0 };
                    changes.push((level, Amount { fixed: now.fixed - self.start.fixed, slope: now.slope }));
                }
            }
            if let Some(from) = from {
                to = reached(most, from);
                if let Some(level) = to {
                    changes.push((level, Amount { fixed: most - now.fixed, slope: -now.slope }));
                    break;
                }
                changes.extend(end.map(|end| (end, change)));
            }
            now = now.plus(change);
        }
        self.changes = changes;
        (from.expect("BUG: the spread asks for more copies than there are nodes"), to)
    }
}

/// Returns the fair share of each tree vertex in replicas, rounded down and up.
///
/// `capacities` has one entry per leaf. `per_shard` has the spread interval of each vertex.
pub(super) fn shares(
    tree: &Tree,
    capacities: &[u32],
    per_shard: &[RangeInclusive<u32>],
    shards: u32,
) -> Vec<RangeInclusive<u64>> {
    let bounds = |v: usize| {
        let all = |copies: u32| i128::from(copies) * i128::from(shards);
        (all(*per_shard[v].start()), all(*per_shard[v].end()))
    };
    // Bottom-up: compute each subtree's load curve.
    let mut curves: Vec<Curve> = (0..tree.len()).map(|_| Curve::default()).collect();
    let mut free = vec![(Level::EMPTY, None); tree.len()];
    for v in (0..tree.len()).rev() {
        let mut curve = std::mem::take(&mut curves[v]);
        if tree.leaves().contains(&v) {
            let slope = i128::from(capacities[v - tree.leaves().start]);
            curve.changes.push((Level::EMPTY, Amount { fixed: 0, slope }));
        }
        curve.changes.sort_by(|(a, _), (b, _)| a.cmp(*b));
        let (least, most) = bounds(v);
        free[v] = curve.clamp(least, most);
        if v != 0 {
            let above = &mut curves[tree.parent[v]];
            above.start = above.start.plus(curve.start);
            above.changes.append(&mut curve.changes);
        }
    }
    // Top-down: each subtree takes its parent's level, unless one of its bounds is active there.
    let mut level = vec![free[0].0; tree.len()];
    let mut amount: Vec<Option<Amount>> = vec![None; tree.len()];
    for v in 1..tree.len() {
        let above = level[tree.parent[v]];
        let (from, to) = free[v];
        let (least, most) = bounds(v);
        let (own, bound) = match to {
            _ if above.cmp(from).is_lt() => (from, Some(least)),
            Some(to) if above.cmp(to).is_gt() => (to, Some(most)),
            _ => (above, None),
        };
        level[v] = own;
        amount[v] = bound.map(|fixed| Amount { fixed, slope: 0 });
    }
    amount[0] = Some(Amount { fixed: bounds(0).0, slope: 0 });
    // Bottom-up: a subtree with no active bound holds the sum of its children's loads.
    let mut parts = vec![Amount::default(); tree.len()];
    let mut shares = vec![0..=0; tree.len()];
    for v in (0..tree.len()).rev() {
        if tree.leaves().contains(&v) {
            parts[v].slope = i128::from(capacities[v - tree.leaves().start]);
        }
        let held = amount[v].unwrap_or(parts[v]);
        shares[v] = held.rounded(level[v]);
        if v != 0 {
            let above = tree.parent[v];
            parts[above] = parts[above].plus(held);
        }
    }
    shares
}
