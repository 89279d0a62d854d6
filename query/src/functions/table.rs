//! The table of PromQL functions.
//!
//! To add a function, implement it and add a row here. No other code dispatches on function names.

use super::function::Argument::{Matchers, Range, Scalar, String, Vector};
use super::function::Function;
use super::range::{floats, plain};
use super::{absence, counter, distribution, labels, math, order, range, scalar, time, vector};
use crate::ast::Extension::{Anchored, Smoothed};
use crate::eval::Needs::{Changes, Ends, Growth, Max, Min, Slope, Sum};
use model::histogram::FloatHistogram;

/// All functions, sorted by name.
pub static FUNCTIONS: &[Function] = &[
    Function::value("abs", f64::abs),
    Function::vector("absent", &[Vector], absence::absent).keeps_name(),
    Function::vector("absent_over_time", &[Range], absence::absent_over_time).needs(Ends).keeps_name(),
    Function::value("acos", f64::acos),
    Function::value("acosh", f64::acosh),
    Function::value("asin", f64::asin),
    Function::value("asinh", f64::asinh),
    Function::value("atan", f64::atan),
    Function::value("atanh", f64::atanh),
    Function::range("avg_over_time", |_| plain(range::avg)).needs(Sum).passes_histograms(),
    Function::value("ceil", f64::ceil),
    Function::range("changes", counter::changes).needs(Changes).extensions(&[Anchored]),
    Function::vector("clamp", &[Vector, Scalar, Scalar], vector::clamp).per_series(),
    Function::vector("clamp_max", &[Vector, Scalar], vector::clamp_max).per_series(),
    Function::vector("clamp_min", &[Vector, Scalar], vector::clamp_min).per_series(),
    Function::value("cos", f64::cos),
    Function::value("cosh", math::cosh),
    Function::range("count_over_time", |_| plain(range::count)).needs(Ends),
    Function::date("day_of_month", time::day_of_month),
    Function::date("day_of_week", time::day_of_week),
    Function::date("day_of_year", time::day_of_year),
    Function::date("days_in_month", time::days_in_month),
    Function::value("deg", math::degrees),
    Function::range("delta", |args| counter::rate(args, false, false))
        .needs(Growth)
        .extensions(&[Anchored, Smoothed])
        .passes_histograms(),
    Function::range("deriv", |_| floats(range::deriv)),
    Function::range("double_exponential_smoothing", range::double_exponential_smoothing)
        .of(&[Range, Scalar, Scalar])
        .experimental(),
    // Used by a test to show that a table row is all that a new function needs.
    #[cfg(test)]
    Function::value("double_for_tests", |v| 2.0 * v),
    Function::scalar("end", &[], scalar::end).experimental(),
    Function::value("exp", f64::exp),
    Function::range("first_over_time", |_| plain(range::first)).needs(Ends).keeps_name().passes_histograms(),
    Function::value("floor", f64::floor),
    Function::histogram("histogram_avg", |h| h.sum / h.count).of_totals(),
    Function::histogram("histogram_count", |h| h.count).of_totals(),
    Function::vector("histogram_fraction", &[Scalar, Scalar, Vector], distribution::fraction),
    Function::vector("histogram_quantile", &[Scalar, Vector], distribution::quantile),
    Function::vector("histogram_quantiles", &[Vector, String, Scalar], distribution::quantiles)
        .last(1, 10)
        .experimental(),
    Function::histogram("histogram_stddev", |h| h.variance().sqrt()),
    Function::histogram("histogram_stdvar", FloatHistogram::variance),
    Function::histogram("histogram_sum", |h| h.sum).of_totals(),
    Function::date("hour", time::hour),
    Function::range("idelta", |args| counter::instant(args, false)).passes_histograms(),
    Function::range("increase", |args| counter::rate(args, true, false))
        .needs(Growth)
        .extensions(&[Anchored, Smoothed])
        .passes_histograms()
        .wants_counter(),
    Function::vector("info", &[Vector, Matchers], crate::eval::info)
        .last(0, 1)
        .keeps_name()
        .keeps_order()
        .experimental(),
    Function::range("irate", |args| counter::instant(args, true)).needs(Slope).passes_histograms(),
    Function::vector("label_join", &[Vector, String, String, String], labels::join)
        .last(0, usize::MAX)
        .keeps_name()
        .keeps_order(),
    Function::vector("label_replace", &[Vector, String, String, String, String], labels::replace)
        .keeps_name()
        .keeps_order(),
    Function::range("last_over_time", |_| plain(range::last)).needs(Ends).keeps_name().passes_histograms(),
    Function::value("ln", f64::ln),
    Function::value("log10", f64::log10),
    Function::value("log2", f64::log2),
    Function::range("mad_over_time", |_| floats(range::mad)).experimental(),
    Function::scalar("max_of", &[Scalar, Scalar], |args| scalar::pick(args, math::max)).experimental(),
    Function::range("max_over_time", |_| range::extreme(|a, b| a > b)).needs(Max),
    Function::scalar("min_of", &[Scalar, Scalar], |args| scalar::pick(args, math::min)).experimental(),
    Function::range("min_over_time", |_| range::extreme(|a, b| a < b)).needs(Min),
    Function::date("minute", time::minute),
    Function::date("month", time::month),
    Function::scalar("pi", &[], |args| Ok(vec![std::f64::consts::PI; args.steps.count])),
    Function::range("predict_linear", range::predict_linear).of(&[Range, Scalar]).varies(),
    Function::range("present_over_time", |_| range::present()).needs(Ends),
    Function::range("quantile_over_time", range::quantile).of(&[Scalar, Range]),
    Function::value("rad", math::radians),
    Function::scalar("range", &[], scalar::range).experimental(),
    Function::range("rate", |args| counter::rate(args, true, true))
        .needs(Growth)
        .extensions(&[Anchored, Smoothed])
        .passes_histograms()
        .wants_counter(),
    Function::range("resets", counter::resets).needs(Growth).extensions(&[Anchored]),
    Function::vector("round", &[Vector, Scalar], vector::round).per_series().last(0, 1),
    Function::scalar("scalar", &[Vector], scalar::of_vector),
    Function::value("sgn", math::sign),
    Function::value("sin", f64::sin),
    Function::value("sinh", math::sinh),
    Function::vector("sort", &[Vector], |args| order::by_value(args, false)).sorts(),
    Function::vector("sort_by_label", &[Vector, String], |args| order::by_label(args, false))
        .last(0, usize::MAX)
        .sorts()
        .experimental(),
    Function::vector("sort_by_label_desc", &[Vector, String], |args| order::by_label(args, true))
        .last(0, usize::MAX)
        .sorts()
        .experimental(),
    Function::vector("sort_desc", &[Vector], |args| order::by_value(args, true)).sorts(),
    Function::value("sqrt", f64::sqrt),
    Function::scalar("start", &[], scalar::start).experimental(),
    Function::vector("start_timestamp", &[Vector], vector::start_timestamp).per_series().experimental(),
    Function::range("stddev_over_time", |_| floats(|w| Some(math::variance(w.values()).sqrt()))),
    Function::range("stdvar_over_time", |_| floats(|w| Some(math::variance(w.values())))),
    Function::scalar("step", &[], scalar::step).experimental(),
    Function::range("sum_over_time", |_| plain(range::sum)).needs(Sum).passes_histograms(),
    Function::value("tan", f64::tan),
    Function::value("tanh", f64::tanh),
    Function::scalar("time", &[], scalar::time).varies(),
    Function::vector("timestamp", &[Vector], vector::timestamp).per_series().varies(),
    Function::range("ts_of_first_over_time", |_| plain(range::time_of_first)).needs(Ends).experimental(),
    Function::range("ts_of_last_over_time", |_| plain(range::time_of_last)).needs(Ends).experimental(),
    Function::range("ts_of_max_over_time", |_| plain(|w, notes| range::time_of(w, notes, |a, b| a >= b)))
        .experimental(),
    Function::range("ts_of_min_over_time", |_| plain(|w, notes| range::time_of(w, notes, |a, b| a <= b)))
        .experimental(),
    Function::vector("vector", &[Scalar], vector::of_scalar).keeps_name(),
    Function::date("year", time::year),
];

/// Looks up a function by name.
pub fn find(name: &str) -> Option<&'static Function> {
    FUNCTIONS.binary_search_by(|f| f.name.cmp(name)).ok().map(|at| &FUNCTIONS[at])
}
