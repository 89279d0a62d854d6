//! Running state of aggregations: one group per set of grouping labels, with one slot per step.

use super::budget::{Budget, Held};
use super::fragment::wire::{HistogramStep, Row, malformed};
use super::matching::LabelChoice;
use super::scan::Collector;
use super::{ABSENT, Column, Series, column, is_absent};
use crate::annotations::{Note, Notes};
use crate::engine::Error;
use crate::functions::HistogramSum;
use model::Labels;
use model::histogram::FloatHistogram;
use model::labels::Pairs;
use std::collections::HashMap;
use std::sync::Arc;

/// The way an aggregation handles native histograms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Histograms {
    /// Skips them and adds an info annotation.
    Ignored,
    /// Counts them like any other value.
    Counted,
    /// Adds them up for a sum or a mean. A group that mixes floats and histograms has no result.
    HistogramSlot { is_mean: bool },
}

/// The accumulator of one group at one step.
pub trait State: Copy + Send {
    const HISTOGRAMS: Histograms;
    /// Creates the state from the first value.
    fn first(value: f64) -> Self;
    fn add(&mut self, value: f64);
    /// Merges in the state accumulated by another thread.
    fn merge(&mut self, other: Self);
    fn finish(self) -> f64;
    /// Appends the state to a [`Row`]. The first number is never [`ABSENT`].
    fn write(self, numbers: &mut Vec<f64>);
    /// Reads a state from the start of `numbers`, and returns it with the remaining numbers.
    fn read(numbers: &[f64]) -> Option<(Self, &[f64])>;
}

struct Group<A> {
    labels: Labels,
    drop_name: bool,
    slots: Vec<Option<A>>,
    /// The histogram sum at each step. Empty until the first histogram is added.
    histograms: Vec<Option<Box<HistogramSlot>>>,
    held: Held,
}

/// The histograms of one group at one step.
struct HistogramSlot {
    sum: HistogramSum,
    /// Metric name of the first histogram.
    first: Arc<str>,
    /// Metric name of the first histogram whose kind of buckets differs from those before it.
    incompatible: Option<Arc<str>>,
    held: Held,
}

impl HistogramSlot {
    fn new(sum: HistogramSum, first: Arc<str>, budget: &Arc<Budget>) -> Result<Box<HistogramSlot>, Error> {
        let held = budget.hold_with(sum.size(), 8 * sum.size() + size_of::<HistogramSlot>())?;
        Ok(Box::new(HistogramSlot { sum, first, incompatible: None, held }))
    }

    fn add(&mut self, histogram: &FloatHistogram, metric: &Arc<str>) {
        if self.sum.add(histogram).is_err() {
            self.incompatible.get_or_insert_with(|| metric.clone());
        }
    }

    /// Merges in the sum of later series.
    fn merge(&mut self, other: HistogramSlot) {
        let incompatible =
            if self.sum.merge(&other.sum).is_ok() { other.incompatible } else { Some(other.first) };
        self.incompatible = self.incompatible.take().or(incompatible);
    }
}

/// The groups accumulated by one thread.
pub struct Groups<'a, A> {
    choice: &'a LabelChoice<'a>,
    /// Whether names marked for removal are dropped immediately, that is, delayed name removal is off.
    eager: bool,
    budget: &'a Arc<Budget>,
    steps: usize,
    /// Whether `__type__` or `__unit__` was dropped from a series.
    pub metadata_dropped: bool,
    pub histograms_seen: bool,
    /// Number of series consumed.
    pub series: usize,
    key: Vec<u8>,
    index: HashMap<Box<[u8]>, usize>,
    groups: Vec<Group<A>>,
}

impl<'a, A: State> Groups<'a, A> {
    pub fn new(choice: &'a LabelChoice<'a>, eager: bool, budget: &'a Arc<Budget>, steps: usize) -> Self {
        Groups {
            choice,
            eager,
            budget,
            steps,
            metadata_dropped: false,
            histograms_seen: false,
            series: 0,
            key: Vec::new(),
            index: HashMap::new(),
            groups: Vec::new(),
        }
    }

    /// Merges in the groups of later series.
    pub fn merge(&mut self, other: Self) {
        if self.groups.is_empty() {
            (self.index, self.groups) = (other.index, other.groups);
        } else {
            other.groups.into_iter().for_each(|group| self.merge_group(group));
        }
    }

    fn merge_group(&mut self, group: Group<A>) {
        let Some(&at) = self.index.get(group.labels.as_bytes()) else {
            self.index.insert(group.labels.as_bytes().into(), self.groups.len());
            return self.groups.push(group);
        };
        let mine = &mut self.groups[at];
        for (a, b) in mine.slots.iter_mut().zip(group.slots) {
            match (a, b) {
                (Some(a), Some(b)) => a.merge(b),
                (a @ None, b) => *a = b,
                (Some(_), None) => {}
            }
        }
        if mine.histograms.is_empty() {
            mine.histograms = group.histograms;
            return;
        }
        for (a, b) in mine.histograms.iter_mut().zip(group.histograms) {
            match (a, b) {
                (Some(a), Some(b)) => a.merge(*b),
                (a @ None, b) => *a = b,
                (Some(_), None) => {}
            }
        }
    }

    /// Merges in a group from [`Groups::into_rows`].
    pub fn merge_row(&mut self, row: Row) -> Result<(), Error> {
        let mut group = Group::<A>::new(row.checked_labels()?, false, self.steps, self.budget)?;
        let mut rest = &row.numbers[..];
        for slot in &mut group.slots {
            (*slot, rest) = match (rest.split_first(), A::read(rest)) {
                (Some((first, rest)), _) if is_absent(*first) => (None, rest),
                (_, Some((state, rest))) => (Some(state), rest),
                (_, None) => return malformed(),
            };
        }
        for HistogramStep { step, sum, first, incompatible } in row.histograms {
            group.histograms.resize_with(self.steps, || None);
            let (Some(slot), Some(sum)) =
                (group.histograms.get_mut(step as usize), HistogramSum::decode(&sum))
            else {
                return malformed();
            };
            slot.insert(HistogramSlot::new(sum, first.into(), self.budget)?).incompatible =
                incompatible.map(Arc::from);
        }
        self.merge_group(group);
        Ok(())
    }

    /// Returns the state of each group.
    pub fn into_rows(self) -> Vec<Row> {
        let row = |group: Group<A>| {
            let mut numbers =
                Vec::with_capacity(group.slots.len() * size_of::<A>().div_ceil(size_of::<f64>()));
            for slot in group.slots {
                match slot {
                    Some(state) => state.write(&mut numbers),
                    None => numbers.push(ABSENT),
                }
            }
            let histogram = |(step, slot): (u32, Option<Box<HistogramSlot>>)| {
                let HistogramSlot { sum, first, incompatible, .. } = *slot?;
                let incompatible = incompatible.map(|name| name.to_string());
                Some(HistogramStep { step, sum: sum.encode(), first: first.to_string(), incompatible })
            };
            let histograms = (0..).zip(group.histograms).filter_map(histogram).collect();
            Row { labels: group.labels.as_bytes().to_vec(), numbers, histograms }
        };
        self.groups.into_iter().map(row).collect()
    }

    /// Returns whether any group mixes histograms that cannot be added.
    pub fn has_incompatible(&self) -> bool {
        self.groups
            .iter()
            .flat_map(|group| &group.histograms)
            .flatten()
            .any(|slot| slot.incompatible.is_some())
    }

    /// Returns the result series. Calls `report` with a metric name and the warnings and infos from summing histograms.
    pub fn finish(self, report: impl Fn(&str, &Notes)) -> Vec<Series> {
        let finish = |group: Group<A>| {
            let mut column = Column {
                floats: group.slots.into_iter().map(|slot| slot.map_or(ABSENT, A::finish)).collect(),
                histograms: Vec::new(),
                held: group.held,
            };
            for (step, summed) in group.histograms.into_iter().enumerate() {
                let Some(summed) = summed else { continue };
                let mut notes = Notes::default();
                if !is_absent(std::mem::replace(&mut column.floats[step], ABSENT)) {
                    notes.add(Note::MixedGroup);
                } else if let Some(mut histogram) = summed.sum.finish(&mut notes) {
                    histogram.compact();
                    column.histograms.push((step as u32, Arc::new(histogram)));
                }
                if !notes.is_empty() {
                    report(summed.incompatible.as_deref().unwrap_or(""), &notes);
                }
                column.held.join(summed.held);
            }
            Series { labels: group.labels, drop_name: group.drop_name, column }
        };
        let mut series: Vec<Series> = self.groups.into_iter().map(finish).collect();
        series.retain(|s| !s.column.is_empty());
        series
    }
}

impl<A: State> Group<A> {
    fn new(labels: Labels, drop_name: bool, steps: usize, budget: &Arc<Budget>) -> Result<Group<A>, Error> {
        let slots = steps * size_of::<Option<A>>().saturating_sub(size_of::<f64>());
        let held = budget.hold_with(steps, slots + 2 * (size_of::<Group<A>>() + labels.as_bytes().len()))?;
        Ok(Group { labels, drop_name, slots: vec![None; steps], histograms: Vec::new(), held })
    }

    #[inline]
    fn add(&mut self, step: usize, value: f64) {
        match &mut self.slots[step] {
            Some(slot) => slot.add(value),
            empty => *empty = Some(A::first(value)),
        }
    }

    fn add_histogram(
        &mut self,
        step: usize,
        histogram: &FloatHistogram,
        metric: &Arc<str>,
        is_mean: bool,
        steps: usize,
        budget: &Arc<Budget>,
    ) -> Result<(), Error> {
        self.histograms.resize_with(steps, || None);
        match &mut self.histograms[step] {
            Some(summed) => summed.add(histogram, metric),
            empty => {
                let sum = HistogramSum::new(histogram, is_mean);
                *empty = Some(HistogramSlot::new(sum, metric.clone(), budget)?);
            }
        }
        Ok(())
    }
}

impl<A: State> Collector for Groups<'_, A> {
    fn push(
        &mut self,
        labels: &Labels,
        drop_name: bool,
        first: usize,
        column: &mut Column,
    ) -> Result<(), Error> {
        self.series += 1;
        let dropped = drop_name && self.eager;
        if dropped && !self.metadata_dropped {
            self.metadata_dropped =
                Pairs::new(labels.as_bytes()).any(|(name, _)| matches!(name, b"__type__" | b"__unit__"));
        }
        self.choice.key(labels, dropped, &mut self.key);
        // Comparing empty keys is slow, because `memcmp` then makes a masked read from an unmapped address.
        let only = (self.choice.is_empty() && !self.groups.is_empty()).then_some(&0);
        let at = match only.or_else(|| self.index.get(&self.key[..])) {
            Some(at) => *at,
            None => {
                let labels = Labels::from_canonical(&self.key);
                self.groups.push(Group::new(labels, drop_name && !dropped, self.steps, self.budget)?);
                self.index.insert(self.key.as_slice().into(), self.groups.len() - 1);
                self.groups.len() - 1
            }
        };
        let group = &mut self.groups[at];
        for (step, value) in (first..).zip(&column.floats) {
            if !is_absent(*value) {
                group.add(step, *value);
            }
        }
        if column.histograms.is_empty() {
            return Ok(());
        }
        self.histograms_seen = true;
        let metric = Arc::from(if dropped { "" } else { column::metric_name(labels) });
        for (step, histogram) in &column.histograms {
            let at = first + *step as usize;
            match A::HISTOGRAMS {
                Histograms::Counted => group.add(at, 0.0),
                Histograms::HistogramSlot { is_mean } => {
                    group.add_histogram(at, histogram, &metric, is_mean, self.steps, self.budget)?;
                }
                Histograms::Ignored => {}
            }
        }
        Ok(())
    }
}

/// The accumulator of each aggregation operator.
pub mod state {
    use super::{Histograms, State};
    use crate::functions::math;

    /// `sum`
    #[derive(Clone, Copy)]
    pub struct Sum(math::Sum);

    impl State for Sum {
        const HISTOGRAMS: Histograms = Histograms::HistogramSlot { is_mean: false };

        fn first(value: f64) -> Self {
            Sum(math::Sum { sum: value, correction: 0.0 })
        }

        fn add(&mut self, value: f64) {
            self.0.add(value);
        }

        fn merge(&mut self, other: Self) {
            self.0.add(other.0.sum);
            self.0.correction += other.0.correction;
        }

        fn finish(self) -> f64 {
            self.0.total()
        }

        fn write(self, numbers: &mut Vec<f64>) {
            numbers.extend([self.0.sum, self.0.correction]);
        }

        fn read(numbers: &[f64]) -> Option<(Self, &[f64])> {
            let (&[sum, correction], rest) = numbers.split_first_chunk()?;
            Some((Sum(math::Sum { sum, correction }), rest))
        }
    }

    /// `avg`
    #[derive(Clone, Copy)]
    pub struct Avg(math::Mean);

    impl State for Avg {
        const HISTOGRAMS: Histograms = Histograms::HistogramSlot { is_mean: true };

        fn first(value: f64) -> Self {
            let mut mean = math::Mean::default();
            mean.add(value);
            Avg(mean)
        }

        fn add(&mut self, value: f64) {
            self.0.add(value);
        }

        fn merge(&mut self, other: Self) {
            self.0.merge(other.0);
        }

        fn finish(self) -> f64 {
            self.0.mean()
        }

        fn write(self, numbers: &mut Vec<f64>) {
            numbers.extend(self.0.to_numbers());
        }

        fn read(numbers: &[f64]) -> Option<(Self, &[f64])> {
            numbers.split_first_chunk().map(|(state, rest)| (Avg(math::Mean::from_numbers(*state)), rest))
        }
    }

    /// `count`
    #[derive(Clone, Copy)]
    pub struct Count(f64);

    impl State for Count {
        const HISTOGRAMS: Histograms = Histograms::Counted;

        fn first(_value: f64) -> Self {
            Count(1.0)
        }

        fn add(&mut self, _value: f64) {
            self.0 += 1.0;
        }

        fn merge(&mut self, other: Self) {
            self.0 += other.0;
        }

        fn finish(self) -> f64 {
            self.0
        }

        fn write(self, numbers: &mut Vec<f64>) {
            numbers.push(self.0);
        }

        fn read(numbers: &[f64]) -> Option<(Self, &[f64])> {
            numbers.split_first().map(|(count, rest)| (Count(*count), rest))
        }
    }

    /// `group`
    #[derive(Clone, Copy)]
    pub struct Group;

    impl State for Group {
        const HISTOGRAMS: Histograms = Histograms::Counted;

        fn first(_value: f64) -> Self {
            Group
        }

        fn add(&mut self, _value: f64) {}

        fn merge(&mut self, _other: Self) {}

        fn finish(self) -> f64 {
            1.0
        }

        fn write(self, numbers: &mut Vec<f64>) {
            numbers.push(1.0);
        }

        fn read(numbers: &[f64]) -> Option<(Self, &[f64])> {
            numbers.split_first().map(|(_, rest)| (Group, rest))
        }
    }

    /// `max` if `IS_MAX`, and otherwise `min`.
    #[derive(Clone, Copy)]
    pub struct Extreme<const IS_MAX: bool>(f64);
    pub type Min = Extreme<false>;
    pub type Max = Extreme<true>;

    impl<const IS_MAX: bool> State for Extreme<IS_MAX> {
        const HISTOGRAMS: Histograms = Histograms::Ignored;

        fn first(value: f64) -> Self {
            Extreme(value)
        }

        fn add(&mut self, value: f64) {
            let is_beyond = if IS_MAX { value > self.0 } else { value < self.0 };
            if is_beyond || self.0.is_nan() {
                self.0 = value;
            }
        }

        fn merge(&mut self, other: Self) {
            self.add(other.0);
        }

        fn finish(self) -> f64 {
            self.0
        }

        fn write(self, numbers: &mut Vec<f64>) {
            numbers.push(self.0);
        }

        fn read(numbers: &[f64]) -> Option<(Self, &[f64])> {
            numbers.split_first().map(|(value, rest)| (Extreme(*value), rest))
        }
    }

    /// `stddev` if `IS_ROOT`, and otherwise `stdvar`. Uses Welford's method.
    #[derive(Clone, Copy)]
    pub struct Variance<const IS_ROOT: bool> {
        count: f64,
        mean: f64,
        /// Sum of squared distances from the mean.
        squares: f64,
    }

    pub type Stddev = Variance<true>;
    pub type Stdvar = Variance<false>;

    impl<const IS_ROOT: bool> State for Variance<IS_ROOT> {
        const HISTOGRAMS: Histograms = Histograms::Ignored;

        fn first(value: f64) -> Self {
            // For an infinite value, the distance from the mean is Inf - Inf, which is NaN.
            let squares = if value.is_finite() { 0.0 } else { f64::NAN };
            Variance { count: 1.0, mean: value, squares }
        }

        fn add(&mut self, value: f64) {
            self.count += 1.0;
            let delta = value - self.mean;
            self.mean += delta / self.count;
            self.squares += delta * (value - self.mean);
        }

        fn merge(&mut self, other: Self) {
            let count = self.count + other.count;
            let delta = other.mean - self.mean;
            self.squares += other.squares + delta * delta * (self.count * other.count / count);
            self.mean += delta * (other.count / count);
            self.count = count;
        }

        fn finish(self) -> f64 {
            let variance = self.squares / self.count;
            if IS_ROOT { variance.sqrt() } else { variance }
        }

        fn write(self, numbers: &mut Vec<f64>) {
            numbers.extend([self.count, self.mean, self.squares]);
        }

        fn read(numbers: &[f64]) -> Option<(Self, &[f64])> {
            let (&[count, mean, squares], rest) = numbers.split_first_chunk()?;
            Some((Variance { count, mean, squares }, rest))
        }
    }
}
