//! Binary operations.
//!
//! The series of both operands are grouped by their matching labels, once for the whole range. Within a group, series
//! match at each step where both have a value. Almost every group has exactly one series per side, which reduces to
//! an element-wise operation on two columns.

use super::histograms::{self, OperandError};
use super::matching::LabelChoice;
use super::{ABSENT, Evaluator, Output, Series, Steps, Value, column, fail, is_absent, order, same_labelset};
use crate::annotations::Notes;
use crate::ast::{Binary, BinaryOp, Cardinality, Matching, Span};
use crate::engine::{Error, Point};
use model::Labels;
use std::collections::{BTreeMap, HashMap};

/// Applies an operator to two floats. Returns `None` if a comparison is false.
#[inline]
pub(super) fn apply(op: BinaryOp, a: f64, b: f64) -> Option<f64> {
    use BinaryOp::*;
    let holds = |condition: bool| condition.then_some(a);
    match op {
        Add => Some(a + b),
        Sub => Some(a - b),
        Mul => Some(a * b),
        Div => Some(a / b),
        Mod => Some(a % b),
        Pow => Some(a.powf(b)),
        Atan2 => Some(a.atan2(b)),
        Equal => holds(a == b),
        NotEqual => holds(a != b),
        Greater => holds(a > b),
        Less => holds(a < b),
        GreaterEqual => holds(a >= b),
        LessEqual => holds(a <= b),
        And | Or | Unless | TrimUpper | TrimLower => None,
    }
}

/// A binary operator and its `bool` modifier.
#[derive(Clone, Copy)]
struct Operator {
    op: BinaryOp,
    returns_bool: bool,
}

impl Operator {
    #[inline]
    fn apply(self, a: f64, b: f64) -> Option<f64> {
        let value = apply(self.op, a, b);
        if self.returns_bool { Some(f64::from(u8::from(value.is_some()))) } else { value }
    }

    /// Returns whether the operation drops the metric name.
    fn drops_name(self) -> bool {
        self.returns_bool || self.op.is_arithmetic()
    }
}

impl Evaluator<'_> {
    /// Evaluates a binary operation at all steps.
    pub fn binary(&self, binary: &Binary, span: Span, steps: Steps) -> Result<Value, Error> {
        let operator = Operator { op: binary.op, returns_bool: binary.return_bool };
        let lhs = self.eval(&binary.lhs, steps)?;
        let rhs = self.eval(&binary.rhs, steps)?;
        match (lhs, rhs) {
            (Value::Scalar(mut lhs), Value::Scalar(rhs)) => {
                let compares = operator.op.is_comparison();
                for (a, b) in lhs.iter_mut().zip(rhs) {
                    let value = apply(operator.op, *a, b);
                    *a = if compares {
                        f64::from(u8::from(value.is_some()))
                    } else {
                        value.unwrap_or(f64::NAN)
                    };
                }
                Ok(Value::Scalar(lhs))
            }
            (Value::Vector(vector), Value::Scalar(scalar)) => {
                self.with_scalar(operator, span, vector, &scalar, false).map(Value::Vector)
            }
            (Value::Scalar(scalar), Value::Vector(vector)) => {
                self.with_scalar(operator, span, vector, &scalar, true).map(Value::Vector)
            }
            (Value::Vector(mut lhs), Value::Vector(mut rhs)) => {
                if operator.op == BinaryOp::Or && steps.count == 1 && order::is_binary_ordered(binary) {
                    order::settle(&binary.lhs, &mut lhs);
                    order::settle(&binary.rhs, &mut rhs);
                }
                let Some(matching) = &binary.matching else {
                    return fail("BUG: two vectors without a matching");
                };
                let vector = if operator.op.is_set() {
                    self.set_operation(operator.op, matching, lhs, rhs, steps)?
                } else {
                    self.match_vectors(operator, span, matching, lhs, rhs, steps)?
                };
                Ok(Value::Vector(vector))
            }
            _ => fail("BUG: a binary operation on a string"),
        }
    }

    /// Applies the operator to two samples that may be histograms. Incompatible operands yield an annotation.
    fn apply_to_histograms(
        &self,
        operator: Operator,
        span: Span,
        a: &Point,
        b: &Point,
    ) -> Result<Option<Point>, OperandError> {
        let op = operator.op;
        let mut notes = Notes::default();
        let result = histograms::apply(op, a, b, &mut notes).inspect_err(|unfit| match unfit {
            OperandError::Types => self.incompatible(op, span, a, b),
            OperandError::Layouts => {
                let text = "incompatible bucket layout encountered for binary operator";
                self.annotations.lock().warn(span, format!("{text} {}", op.symbol()));
            }
        })?;
        if !notes.is_empty() {
            self.annotations.lock().note(span, "", &notes);
        }
        Ok(if operator.returns_bool {
            Some(Point::Float(f64::from(u8::from(result.is_some()))))
        } else {
            result
        })
    }

    fn incompatible(&self, op: BinaryOp, span: Span, lhs: &Point, rhs: &Point) {
        let kind = |point: &Point| match point {
            Point::Float(_) => "float",
            Point::Histogram(_) => "histogram",
        };
        let (op, lhs, rhs) = (op.symbol(), kind(lhs), kind(rhs));
        let text =
            format!("incompatible sample types encountered for binary operator {op:?}: {lhs} {op} {rhs}");
        self.annotations.lock().info(span, text);
    }

    fn with_scalar(
        &self,
        operator: Operator,
        span: Span,
        mut vector: Vec<Series>,
        scalar: &[f64],
        scalar_first: bool,
    ) -> Result<Vec<Series>, Error> {
        let op = operator.op;
        let trims = op.is_trim();
        for series in &mut vector {
            self.check_canceled()?;
            for (value, scalar) in series.column.floats.iter_mut().zip(scalar) {
                if is_absent(*value) {
                    continue;
                }
                let result = if scalar_first {
                    operator.apply(*scalar, *value)
                } else {
                    operator.apply(*value, *scalar)
                };
                *value = match result {
                    // A filtering comparison keeps the vector's value, even if the vector is the right operand.
                    Some(_) if op.is_comparison() && !operator.returns_bool => *value,
                    Some(result) => result,
                    None => ABSENT,
                };
                if trims {
                    self.incompatible(op, span, &Point::Float(*scalar), &Point::Float(*scalar));
                }
            }
            for (step, histogram) in std::mem::take(&mut series.column.histograms) {
                let scalar = Point::Float(scalar[step as usize]);
                let histogram = Point::Histogram(histogram);
                let (a, b) = if scalar_first { (&scalar, &histogram) } else { (&histogram, &scalar) };
                if let Ok(Some(point)) = self.apply_to_histograms(operator, span, a, b) {
                    series.column.set(step as usize, point);
                }
            }
            series.drop_name |= operator.drops_name();
        }
        vector.retain(|s| !s.column.is_empty());
        self.apply_name_drops(vector)
    }

    fn set_operation(
        &self,
        op: BinaryOp,
        matching: &Matching,
        mut lhs: Vec<Series>,
        mut rhs: Vec<Series>,
        steps: Steps,
    ) -> Result<Vec<Series>, Error> {
        let choice = LabelChoice::of(matching);
        let mut key = Vec::new();
        // For each match key, the steps with a value on the filtering side (left for `or`, otherwise right).
        let mut present: HashMap<Vec<u8>, Vec<bool>> = HashMap::new();
        let (deciding, filtered) = if op == BinaryOp::Or { (&lhs, &mut rhs) } else { (&rhs, &mut lhs) };
        for series in deciding {
            choice.key(&series.labels, false, &mut key);
            let steps = present.entry(key.clone()).or_insert_with(|| vec![false; steps.count]);
            steps.iter_mut().enumerate().for_each(|(step, there)| *there |= series.column.has(step));
        }
        let wanted = op == BinaryOp::And;
        for series in filtered.iter_mut() {
            self.check_canceled()?;
            choice.key(&series.labels, false, &mut key);
            match present.get(&key) {
                Some(present) => series.column.retain(|step| present[step] == wanted),
                None if wanted => series.column.reset(steps.count),
                None => {}
            }
        }
        filtered.retain(|s| !s.column.is_empty());
        if op != BinaryOp::Or {
            return Ok(lhs);
        }
        lhs.extend(rhs);
        super::output::merge_duplicates(lhs)
    }

    /// Evaluates an arithmetic or comparison operator between two vectors.
    fn match_vectors(
        &self,
        operator: Operator,
        span: Span,
        matching: &Matching,
        lhs: Vec<Series>,
        rhs: Vec<Series>,
        steps: Steps,
    ) -> Result<Vec<Series>, Error> {
        let swapped = matching.cardinality == Cardinality::OneToMany;
        let (many, one) = if swapped { (&rhs, &lhs) } else { (&lhs, &rhs) };
        // For `group_right`, Prometheus swaps the sides but not the fill values: `fill_left` fills the "many" side.
        let (fill_many, fill_one) = (matching.fill_left, matching.fill_right);
        let choice = LabelChoice::of(matching);
        let mut index: HashMap<Vec<u8>, usize> = HashMap::new();
        let mut groups: Vec<MatchGroup> = Vec::new();
        let mut key = Vec::new();
        for (side, series) in
            one.iter().enumerate().map(|s| (true, s)).chain(many.iter().enumerate().map(|s| (false, s)))
        {
            self.check_canceled()?;
            choice.key(&series.1.labels, false, &mut key);
            let group = match index.get(&key) {
                Some(group) => *group,
                // A "many" series without a partner can match only a fill value.
                None if !side && fill_one.is_none() => continue,
                None => {
                    index.insert(key.clone(), groups.len());
                    groups.push(MatchGroup::default());
                    groups.len() - 1
                }
            };
            let group = &mut groups[group];
            (if side { &mut group.one } else { &mut group.many }).push(series.0);
        }
        let matcher = || Matcher {
            evaluator: self,
            operator,
            span,
            matching,
            swapped,
            many,
            one,
            fill_many,
            fill_one,
            steps,
            active: active_steps(many, one, fill_many.is_some() || fill_one.is_some(), steps.count),
            output: Output::new(steps.count, &self.budget),
            sources: Vec::new(),
            choice: &choice,
        };
        let run = match matcher().run(&groups) {
            // Several groups may be faulty, and their order depends on how an aggregation was split.
            Err(Error::Execution(_)) => {
                matcher().run(BTreeMap::from_iter(index).into_values().map(|group| &groups[group]))?
            }
            outcome => outcome?,
        };
        let mut output = run.output.finish();
        if steps.count == 1 {
            // The result keeps the order of the "many" side.
            let mut rows: Vec<(usize, Series)> = run.sources.into_iter().zip(output).collect();
            rows.sort_by_key(|(source, _)| *source);
            output = rows.into_iter().map(|(_, series)| series).collect();
        }
        self.apply_name_drops(output)
    }
}

/// Returns for each step whether a match is possible: both sides have a value, or a fill value is set.
fn active_steps(many: &[Series], one: &[Series], fills: bool, count: usize) -> Vec<bool> {
    if fills {
        return vec![true; count];
    }
    let any = |side: &[Series]| {
        let mut any = vec![false; count];
        let mut missing = count;
        for series in side {
            if missing == 0 {
                break;
            }
            for (step, any) in any.iter_mut().enumerate() {
                if !*any && series.column.has(step) {
                    *any = true;
                    missing -= 1;
                }
            }
        }
        any
    };
    any(many).into_iter().zip(any(one)).map(|(a, b)| a && b).collect()
}

/// Indexes of the series on each side that have the same matching labels.
#[derive(Default)]
struct MatchGroup {
    one: Vec<usize>,
    many: Vec<usize>,
}

/// The state of a vector matching operation. The "many" side is the left operand, except with `group_right`.
struct Matcher<'a> {
    evaluator: &'a Evaluator<'a>,
    operator: Operator,
    span: Span,
    matching: &'a Matching,
    swapped: bool,
    many: &'a [Series],
    one: &'a [Series],
    fill_many: Option<f64>,
    fill_one: Option<f64>,
    steps: Steps,
    active: Vec<bool>,
    output: Output,
    /// For each output series, the index of the first "many" series that produced it. `usize::MAX` for a fill value.
    sources: Vec<usize>,
    choice: &'a LabelChoice<'a>,
}

/// One operand of a match: the index of a series, or the fill value.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Side {
    Series(usize),
    Filled,
}

impl Matcher<'_> {
    fn run<'g>(mut self, groups: impl IntoIterator<Item = &'g MatchGroup>) -> Result<Self, Error> {
        for (number, group) in groups.into_iter().enumerate() {
            self.evaluator.check_canceled()?;
            self.group(number, group)?;
        }
        Ok(self)
    }

    fn group(&mut self, number: usize, group: &MatchGroup) -> Result<(), Error> {
        let mut slots: HashMap<(Side, Side), usize> = HashMap::new();
        let one_to_one = self.matching.cardinality == Cardinality::OneToOne;
        for step in 0..self.active.len() {
            if !self.active[step] {
                continue;
            }
            let mut ones = group.one.iter().copied().filter(|i| self.one[*i].column.has(step));
            let one = ones.next();
            if ones.next().is_some() {
                let mut annotations = self.evaluator.annotations.lock();
                if !annotations.is_approximate(self.span, self.steps.at(step)) {
                    return self.duplicate(group, step);
                }
                annotations.warn(self.span, "some steps are left out: in the summaries, several series of a match group appear to exist at the same time");
                continue;
            }
            let mut met = false;
            for &i in group.many.iter().filter(|i| self.many[**i].column.has(step)) {
                let pair = match (one, self.fill_one) {
                    (Some(one), _) => (Side::Series(i), Side::Series(one)),
                    (None, Some(_)) => (Side::Series(i), Side::Filled),
                    (None, None) => continue,
                };
                // A pair whose types the operator does not support is not counted as a match.
                let Ok(result) = self.apply(step, pair) else { continue };
                if std::mem::replace(&mut met, true) && one_to_one {
                    // Fail even if a comparison would filter out one match, so that the error is independent of values.
                    return fail(
                        "multiple matches for labels: many-to-one matching must be explicit (group_left/group_right)",
                    );
                }
                if let Some(result) = result {
                    self.store(number, &mut slots, step, pair, result)?;
                }
            }
            if let (false, Some(one), true) = (met, one, self.fill_many.is_some()) {
                let pair = (Side::Filled, Side::Series(one));
                if let Ok(Some(result)) = self.apply(step, pair) {
                    self.store(number, &mut slots, step, pair, result)?;
                }
            }
        }
        Ok(())
    }

    /// Applies the operator to one sample from each side. Returns `Ok(None)` if a comparison is false.
    #[inline]
    fn apply(&self, step: usize, (many, one): (Side, Side)) -> Result<Option<Point>, OperandError> {
        let value = |side: Side, series: &[Series], fill: Option<f64>| match side {
            Side::Series(i) => series[i].column.floats[step],
            Side::Filled => fill.unwrap_or(f64::NAN),
        };
        let many_float = value(many, self.many, self.fill_many);
        let one_float = value(one, self.one, self.fill_one);
        if is_absent(many_float) || is_absent(one_float) || self.operator.op.is_trim() {
            let point = |side: Side, series: &[Series], float: f64| match side {
                Side::Series(i) => series[i].column.point(step).unwrap_or(Point::Float(float)),
                Side::Filled => Point::Float(float),
            };
            let (many, one) = (point(many, self.many, many_float), point(one, self.one, one_float));
            let (a, b) = if self.swapped { (&one, &many) } else { (&many, &one) };
            self.evaluator.apply_to_histograms(self.operator, self.span, a, b)
        } else {
            let (a, b) = if self.swapped { (one_float, many_float) } else { (many_float, one_float) };
            Ok(self.operator.apply(a, b).map(Point::Float))
        }
    }

    /// Stores the result of a match in the group `number`.
    fn store(
        &mut self,
        number: usize,
        slots: &mut HashMap<(Side, Side), usize>,
        step: usize,
        (many, one): (Side, Side),
        result: Point,
    ) -> Result<(), Error> {
        let slot = match slots.get(&(many, one)) {
            Some(slot) => *slot,
            None => {
                let (labels, drop_name) = self.labels(many, one);
                let slot = self.output.slot(labels, drop_name)?;
                if slot == self.sources.len() {
                    self.sources.push(if let Side::Series(i) = many { i } else { usize::MAX });
                }
                slots.insert((many, one), slot);
                slot
            }
        };
        match self.output.set(slot, step, result, number) {
            Ok(()) => Ok(()),
            Err(writer) if writer != number => same_labelset(),
            Err(_) if self.matching.cardinality == Cardinality::OneToOne => fail(
                "multiple matches for labels: many-to-one matching must be explicit (group_left/group_right)",
            ),
            Err(_) => fail("multiple matches for labels: grouping labels must ensure unique matches"),
        }
    }

    /// Returns the labels of a result series, and whether its name must be dropped later.
    fn labels(&self, many: Side, one: Side) -> (Labels, bool) {
        let choice = self.choice;
        let (base, drop_name) = match (many, one) {
            (Side::Series(i), _) => (self.many[i].labels.clone(), self.many[i].drop_name),
            (Side::Filled, Side::Series(i)) => (choice.labels(&self.one[i].labels), false),
            (Side::Filled, Side::Filled) => (Labels::default(), false),
        };
        let renamed = self.operator.op.is_arithmetic();
        let mut labels = if renamed { base.retain_names(|name| !column::is_metadata(name)) } else { base };
        if self.matching.cardinality == Cardinality::OneToOne {
            let listed = |name: &[u8]| self.matching.labels.iter().any(|l| l.as_bytes() == name);
            labels = labels.retain_names(|name| listed(name) == self.matching.on);
        }
        for name in &self.matching.include {
            let value = match one {
                Side::Series(i) => self.one[i].labels.get(name).unwrap_or(""),
                Side::Filled => "",
            };
            labels = labels.with(name, value);
        }
        (labels, self.operator.returns_bool || drop_name && !renamed)
    }

    /// Returns the error for a group with several series of the "one" side at `step`. It names the first two by labels.
    fn duplicate(&self, group: &MatchGroup, step: usize) -> Result<(), Error> {
        let side = if self.swapped { "left" } else { "right" };
        let present = group.one.iter().map(|i| &self.one[*i]).filter(|series| series.column.has(step));
        let mut labels: Vec<&Labels> = present.map(|series| &series.labels).collect();
        labels.select_nth_unstable(1);
        let group = self.choice.labels(labels[0]);
        let mut texts = [labels[0], labels[1]].map(|labels| Braced(labels).to_string());
        texts.sort();
        fail(format!(
            "found duplicate series for the match group {} on the {side} hand-side of the operation: [{}, {}];\
             many-to-many matching not allowed: matching labels must be unique on one side",
            Braced(&group),
            texts[0],
            texts[1],
        ))
    }
}

/// Formats labels like Prometheus's Go `Labels` type: all inside the braces, including `__name__`.
struct Braced<'a>(&'a Labels);

impl std::fmt::Display for Braced<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("{")?;
        for (i, (name, value)) in self.0.iter().enumerate() {
            let separator = if i == 0 { "" } else { ", " };
            write!(f, "{separator}")?;
            if model::labels::is_legacy_name(name, false) {
                write!(f, "{name}={}", model::labels::Quoted(value))?;
            } else {
                write!(f, "{}={}", model::labels::Quoted(name), model::labels::Quoted(value))?;
            }
        }
        f.write_str("}")
    }
}
