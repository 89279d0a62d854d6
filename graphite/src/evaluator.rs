//! The evaluation of one request.

use crate::arguments::{Argument, Arguments};
use crate::functions::Function;
use crate::parser::{self, Expr};
use crate::reducer::Reducer;
use crate::series::{Series, Slots};
use crate::time::Range;
use crate::{Result, Steps, invalid};
use model::{Account, Source, Warning};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// Memory of a parsed target for each of its bytes, such as in `f(a,a,a)`.
const PARSED_BYTES_PER_BYTE: u64 = 256;

/// The settings and limits of a request.
#[derive(Clone, Debug)]
pub struct Options {
    pub steps: Steps,
    /// The labels that are no tags, because all series of the request have them or their source adds them.
    pub hidden_labels: Vec<String>,
    /// Maximum number of points in the result of a path or a call.
    pub points_max: u64,
    /// Maximum number of series that a path selects.
    pub series_max: usize,
}

/// The parameters of `/render`.
#[derive(Clone, Debug)]
pub struct Render<'a> {
    pub targets: Vec<&'a str>,
    pub range: Range,
    /// The time after which series have no slots.
    pub now: i64,
    /// Approximate maximum number of points for each series. It must not be 0.
    pub max_data_points: Option<u64>,
    pub x_files_factor: f64,
    /// The step of all stored series, which overrides [`Options::steps`].
    pub step: Option<i64>,
}

/// Answers one request. Its methods block.
pub struct Evaluator<'a> {
    pub(crate) source: &'a dyn Source,
    pub(crate) account: &'a Account,
    pub(crate) options: &'a Options,
    pace: &'a dyn Fn(),
    warnings: RefCell<BTreeSet<Warning>>,
    pub(crate) samples_read: Cell<u64>,
}

impl<'a> Evaluator<'a> {
    /// `pace` is called often, and may block to pause the request.
    pub fn new(
        source: &'a dyn Source,
        account: &'a Account,
        options: &'a Options,
        pace: &'a dyn Fn(),
    ) -> Self {
        Evaluator { source, account, options, pace, warnings: RefCell::default(), samples_read: Cell::new(0) }
    }

    /// Returns the warnings of the source so far, such as of replicas that did not respond.
    pub fn warnings(&self) -> Vec<Warning> {
        self.warnings.borrow().iter().cloned().collect()
    }

    pub fn samples_read(&self) -> u64 {
        self.samples_read.get()
    }

    pub(crate) fn warn(&self, warnings: &[Warning]) {
        self.warnings.borrow_mut().extend(warnings.iter().cloned());
    }

    /// Lets other requests go first, and fails if this one is canceled.
    pub(crate) fn check(&self) -> Result<()> {
        (self.pace)();
        Ok(self.account.check()?)
    }

    pub(crate) fn check_points(&self, points: usize) -> Result<()> {
        let got = points as u64;
        let max = self.options.points_max;
        let what = "points at full resolution, which `maxDataPoints` does not reduce";
        if got > max {
            Err(model::Error::Limit { what, key: "limits.query_samples_max", max, got }.into())
        } else {
            Ok(())
        }
    }

    /// Returns the series of all targets, in their order.
    pub fn render(&self, request: &Render) -> Result<Vec<Series>> {
        if request.range.from == request.range.until {
            return invalid("`from` and `until` are the same time");
        }
        let targets = request.targets.iter().filter(|target| !target.trim().is_empty());
        let _memory = self
            .account
            .reserve(targets.clone().map(|text| text.len() as u64 * PARSED_BYTES_PER_BYTE).sum())?;
        let targets: Vec<Expr> = targets.map(|text| parser::parse(text)).collect::<Result<_>>()?;

        let context =
            Context { evaluator: self, request, range: request.range, consolidation: Reducer::Average };
        let mut all = Vec::new();
        for target in &targets {
            all.extend(context.evaluate(target)?);
        }
        if all.iter().all(|series| series.values.is_empty()) {
            return Ok(Vec::new());
        }

        if let Some(points_max) = request.max_data_points {
            let start = all.iter().map(|series| series.slots.start).min().unwrap_or(0);
            let end = all.iter().map(|series| series.slots.end).max().unwrap_or(0);
            for series in &mut all {
                series.thin(points_max, end - start);
            }
        }
        Ok(all)
    }
}

/// The circumstances in which an expression is evaluated. A function may change them for its arguments.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub evaluator: &'a Evaluator<'a>,
    pub request: &'a Render<'a>,
    pub range: Range,
    /// Chooses the value of a downsampled interval.
    pub consolidation: Reducer,
}

impl Context<'_> {
    pub fn evaluate(self, expr: &Expr) -> Result<Vec<Series>> {
        self.evaluator.check()?;
        match expr {
            Expr::Path(path) => self.fetch_path(path),
            Expr::Call(parser::Call { function, arguments, text, .. }) => {
                Call { context: self, function, arguments, text, input: Cell::new(None) }.run()
            }
        }
    }

    /// Creates a series of `count` nulls.
    pub fn new_series(self, name: &str, slots: Slots, count: usize) -> Result<Series> {
        self.evaluator.check_points(count)?;
        let mut series = Series::new(name, slots, count, self.evaluator.account)?;
        series.x_files_factor = self.request.x_files_factor;
        Ok(series)
    }
}

/// A call that is being evaluated.
pub(crate) struct Call<'a> {
    pub context: Context<'a>,
    pub function: &'static Function,
    pub arguments: &'a Arguments<'a>,
    pub text: &'a str,
    /// Replaces the first argument of a callback.
    input: Cell<Option<Vec<Series>>>,
}

impl Call<'_> {
    fn run(&self) -> Result<Vec<Series>> {
        let list = (self.function.run)(self)?;
        self.context.evaluator.check_points(list.iter().map(|series| series.values.len()).sum())?;
        Ok(list)
    }

    /// Calls a function whose only required argument is `list`.
    pub fn call_back(&self, function: &'static Function, list: Vec<Series>) -> Result<Vec<Series>> {
        let placeholder = Argument::Series(parser::parse("_")?);
        let arguments = &Arguments::bind(function, vec![(None, placeholder)])?;
        Call { context: self.context, function, arguments, text: "", input: Cell::new(Some(list)) }.run()
    }

    /// Evaluates the first argument.
    pub fn input(&self) -> Result<Vec<Series>> {
        self.input_in(self.context)
    }

    /// Evaluates the first argument for another range.
    pub fn input_for(&self, range: Range) -> Result<Vec<Series>> {
        self.input_in(Context { range, ..self.context })
    }

    pub fn input_in(&self, context: Context) -> Result<Vec<Series>> {
        self.input.take().map_or_else(|| self.evaluate(0, context), Ok)
    }

    /// Evaluates the arguments of a parameter, and joins their series.
    pub fn series(&self, index: usize) -> Result<Vec<Series>> {
        self.evaluate(index, self.context)
    }

    fn evaluate(&self, index: usize, context: Context) -> Result<Vec<Series>> {
        let mut all = Vec::new();
        for argument in self.arguments.all(index) {
            if let Argument::Series(expr) = argument {
                all.extend(context.evaluate(expr)?);
            }
        }
        Ok(all)
    }

    /// Applies `change` to each series of `list`.
    pub fn each_of(
        &self,
        mut list: Vec<Series>,
        mut change: impl FnMut(&mut Series) -> Result<()>,
    ) -> Result<Vec<Series>> {
        for series in &mut list {
            self.context.evaluator.check()?;
            change(series)?;
        }
        Ok(list)
    }

    /// Applies `change` to each series of the first argument.
    pub fn each(&self, change: impl FnMut(&mut Series) -> Result<()>) -> Result<Vec<Series>> {
        self.each_of(self.input()?, change)
    }

    /// Returns the reducer that a checked argument names.
    pub fn reducer(&self, index: usize) -> Reducer {
        Reducer::named(self.arguments.text(index)).expect("BUG: the argument is no aggregation")
    }
}
