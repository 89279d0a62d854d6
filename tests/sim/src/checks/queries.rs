//! Random aggregations, and the comparison of their answers.

use crate::random::Random;
use crate::values::SELECTORS;
use model::downsample::{Resolution, Summary, Tiers};
use model::{
    Error, Labels, Samples, Selection, SeriesId, SeriesSet, ShardSet, Source, TimeRange, Timestamp, Warning,
};
use query::{Engine, Options, Params, Point, Value};

/// A range query with one selector and one aggregation.
#[derive(Clone, Debug)]
pub struct Query {
    /// Selector number for `Values::matchers`.
    pub which: u64,
    text: String,
    /// The last of three steps, in milliseconds.
    end: i64,
    step_ms: i64,
}

/// Everything that a client sees of an answer: its numbers, and the rest as text.
pub type Seen = (Vec<f64>, String);

impl Query {
    /// Returns a random aggregation of selector number `which` in `default`, with windows that end at about `end`.
    pub fn random(rng: &mut Random, which: u64, end: i64) -> Query {
        let which = which % SELECTORS;
        let selector = if which == 0 { r#"{job="sim"}"#.to_owned() } else { format!("m{}", which - 1) };
        let inner = *rng.pick(&[
            "S",
            "last_over_time(S[W])",
            "last_over_time(S[W]) > 0",
            "count_over_time(S[W])",
            "max_over_time(S[W])",
            "rate(S[W])",
            "last_over_time(S[W:5s])",
        ]);
        // Some values are huge, and would make the rounding of a sum arbitrary.
        let outer = *rng.pick(&[
            "count G (?)",
            "group G (?)",
            "min G (?)",
            "max G (?)",
            "topk G (2, ?)",
            r#"count_values G ("v", ?)"#,
            "sum G (clamp(?, -1e3, 1e3))",
            "avg G (clamp(?, -1e3, 1e3))",
            "stddev G (clamp(?, -1e3, 1e3))",
            "histogram_count(sum G (?))",
        ]);
        let grouping = *rng.pick(&["", "by (__name__)", "by (instance)", "without (instance)"]);
        let window = *rng.pick(if inner.contains(':') { &["30s", "10m"] } else { &["30s", "10h"] });
        let inner = inner.replace('W', window).replace('S', &selector);
        let text = outer.replace('G', grouping).replace('?', &inner);
        Query { which: SELECTORS + which, text, end, step_ms: *rng.pick(&[1_000, 600_000]) }
    }

    pub fn evaluate(&self, source: &dyn Source) -> Seen {
        let (start, end) = (Timestamp(self.end - 2 * self.step_ms), Timestamp(self.end));
        let engine = Engine::new(Options::default());
        let answer = match engine.range(source, &self.text, start, end, self.step_ms, &Params::default()) {
            Ok(answer) => answer,
            Err(error) => return (Vec::new(), error.to_string()),
        };
        let Value::Matrix(matrix) = answer.value else { unreachable!("BUG: a range query without a matrix") };
        let (mut numbers, mut text) = (Vec::new(), format!("{:?} {:?}", answer.warnings, answer.infos));
        for (labels, points) in matrix {
            for (time, point) in points.to_vec() {
                text += &format!(" {labels}@{time}");
                numbers.push(match point {
                    Point::Float(value) => value,
                    Point::Histogram(histogram) => histogram.count,
                });
            }
        }
        (numbers, text)
    }
}

/// Describes how an answer differs from that of a `whole` evaluation by more than rounding, or at all from that of the
/// same parts evaluated on one node (`local`).
pub fn compare(answer: &Seen, whole: &Seen, local: &Seen) -> Option<String> {
    let is_near =
        |(a, b): (&f64, &f64)| a == b || a.is_nan() && b.is_nan() || (a - b).abs() <= 1e-9 * (1.0 + a.abs());
    if answer.1 != whole.1 || !answer.0.iter().zip(&whole.0).all(is_near) {
        return Some(format!("{answer:?} instead of {whole:?}"));
    }
    let [answer, local] = [answer, local].map(|seen| format!("{seen:?}"));
    (answer != local).then(|| format!("{answer}, but on one node with {local}"))
}

/// A copy of the series that a read returned.
#[derive(Clone, Default)]
pub struct Rows {
    series: Vec<(SeriesId, Labels, Samples)>,
    warnings: Vec<Warning>,
}

impl Rows {
    /// Reads a selection as a query does, which begins again if the local copy turns out to be damaged.
    ///
    /// # Errors
    /// Fails if a series cannot be read.
    pub fn select(source: &dyn Source, selection: &Selection) -> Result<Rows, Error> {
        let read =
            database::retry_after_damage(|_| Ok(Rows::read(&*source.select(selection)?, selection.range)?));
        read.map_err(|error| match error {
            database::Error::Data(error) => error,
            error => unreachable!("BUG: a source fails with {error}"),
        })
    }

    fn read(set: &dyn SeriesSet, range: TimeRange) -> Result<Rows, Error> {
        let read = |index| {
            let mut samples = Samples::default();
            set.read(index, range, &mut samples).map(|()| (set.id(index), set.labels(index), samples))
        };
        Ok(Rows {
            series: (0..set.len()).map(read).collect::<Result<_, _>>()?,
            warnings: set.warnings().to_vec(),
        })
    }

    pub fn join<'a>(parts: impl Iterator<Item = &'a Rows>) -> Rows {
        parts.fold(Rows::default(), |mut all, part| {
            all.series.extend_from_slice(&part.series);
            all.warnings.extend_from_slice(&part.warnings);
            all
        })
    }

    /// Returns the series of `only` some of the `shards` shards, or of all.
    pub fn within(&self, only: Option<&ShardSet>, shards: u32) -> Rows {
        let mut rows = self.clone();
        rows.series.retain(|(id, ..)| only.is_none_or(|only| only.contains(id.shard(shards))));
        rows
    }
}

impl SeriesSet for Rows {
    fn len(&self) -> usize {
        self.series.len()
    }

    fn id(&self, index: usize) -> SeriesId {
        self.series[index].0
    }

    fn labels(&self, index: usize) -> Labels {
        self.series[index].1.clone()
    }

    fn read(&self, index: usize, range: TimeRange, into: &mut Samples) -> Result<(), Error> {
        into.clone_from(&self.series[index].2);
        into.restrict(range);
        Ok(())
    }

    fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    fn tiers(&self, _: usize) -> Option<&Tiers> {
        None
    }

    fn read_summaries(
        &self,
        _: usize,
        _: Resolution,
        _: TimeRange,
        _: &mut Vec<Summary>,
    ) -> Result<(), Error> {
        Ok(())
    }
}
