//! Tests of functions, called through queries.

use super::*;
use crate::ast::ValueType;
use crate::parser::NESTING_MAX;
use crate::{Argument, FUNCTIONS, Function};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

fn metric() -> Memory {
    Memory::default().with("m", &[("x", "1")], 1000, &some(&[1.0, 2.0, 4.0]))
}

#[test]
fn a_row_in_the_table_is_all_that_a_function_needs() {
    assert_eq!(values(&metric(), "double_for_tests(m)", 2000), [(r#"{x="1"}"#.into(), 8.0)]);
    assert_eq!(values(&metric(), "sum(double_for_tests(m @ 1))", 2000), [("{}".into(), 4.0)]);
    let error = instant(&metric(), "double_for_tests(1)", 0).unwrap_err().to_string();
    assert_eq!(
        error,
        "1:18: parse error: expected type instant vector in call to function \"double_for_tests\", got scalar"
    );
}

/// Returns the text of a call to `function` with `inner` as the argument at index `at`.
fn call(function: &Function, at: usize, inner: &str) -> String {
    let argument = |(index, argument): (usize, &Argument)| match argument {
        _ if index == at => inner,
        Argument::Scalar => "0.5",
        Argument::Vector => "m",
        Argument::Range => "m[5s]",
        Argument::String => "\"x\"",
        Argument::Matchers => "{x=\"1\"}",
    };
    let args: Vec<&str> = function.args.iter().enumerate().map(argument).collect();
    format!("{}({})", function.name, args.join(", "))
}

#[test]
fn every_function_runs_with_the_arguments_that_its_row_names() {
    for function in FUNCTIONS {
        let query = call(function, usize::MAX, "");
        for steps in [[2000, 2000, 1000], [0, 2000, 1000]] {
            let answer = range_with(Options::default(), &metric(), &query, steps);
            assert!(answer.is_ok(), "{query}: {}", answer.unwrap_err());
        }
    }
}

#[test]
fn only_some_functions_take_the_modifiers_of_range_selectors() {
    let error = |query| instant(&metric(), query, 0).unwrap_err().to_string();
    assert_eq!(
        error("deriv(m[5s] anchored)"),
        "anchored modifier can only be used with: changes, delta, increase, rate, resets - not with deriv"
    );
    assert_eq!(
        error("absent_over_time(m[5s] smoothed)"),
        "smoothed modifier can only be used with: delta, increase, rate - not with absent_over_time"
    );
}

/// A source that records the stack pointer when a selector is evaluated.
struct Probe(Memory, AtomicUsize);

fn stack_pointer() -> usize {
    let here = 0u8;
    std::hint::black_box(&raw const here) as usize
}

impl Source for Probe {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, model::Error> {
        self.1.store(stack_pointer(), Relaxed);
        self.0.select(selection)
    }

    fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, model::Error> {
        self.0.series(query)
    }

    fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, model::Error> {
        self.0.label_names(query)
    }

    fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, model::Error> {
        self.0.label_values(name, query)
    }

    fn metadata(&self, metric: Option<&str>) -> Result<Vec<Metadata>, model::Error> {
        self.0.metadata(metric)
    }
}

#[test]
fn nested_calls_of_any_function_fit_on_half_of_a_common_stack() {
    const LEVELS: usize = 50;
    let probe = Probe(metric(), AtomicUsize::new(0));
    for function in FUNCTIONS {
        let Some(at) = function.args.iter().position(|a| *a == Argument::Vector) else { continue };
        let wrap = |call: String| match function.returns() {
            ValueType::Scalar => format!("vector({call})"),
            _ => call,
        };
        let nested = (0..LEVELS).fold("m".to_string(), |inner, _| wrap(call(function, at, &inner)));
        let top = stack_pointer();
        let answer =
            Engine::new(Options::default()).instant(&probe, &nested, Timestamp(2000), &Params::default());
        assert!(answer.is_ok(), "{nested}: {}", answer.unwrap_err());
        let level = (top - probe.1.load(Relaxed)) / LEVELS;
        assert!(level * NESTING_MAX as usize <= 1 << 20, "{} takes {level} bytes a level", function.name);
    }
}

#[test]
fn templates_of_label_replace_follow_go() {
    let replaced = |template: &str| {
        let query = format!(r#"label_replace(m, "y", "{template}", "x", "(.*)")"#);
        let Value::Vector(vector) = instant(&metric(), &query, 0).unwrap().value else { panic!("no vector") };
        vector[0].0.get("y").unwrap_or("").to_string()
    };
    assert_eq!(replaced("$01|${01}|$1é|${1 }|$1|${1}|$$1|$|$x|${1|$1_|$0"), "|||${1 }|1|1|$1|$||${1||1");
}

#[test]
fn factors_of_smoothing_matter_only_where_there_are_samples() {
    let run = |query: &str| instant(&metric(), query, 2000).map(floats).map_err(|e| e.to_string());
    assert!(run("double_exponential_smoothing(nothing[5s], 2, 0.5)").unwrap().is_empty());
    for (factors, message) in [
        ("2, 0.5", "invalid smoothing factor. Expected: 0 < sf < 1, got: 2.000000"),
        ("0.5, -1", "invalid trend factor. Expected: 0 < tf < 1, got: -1.000000"),
    ] {
        assert_eq!(run(&format!("double_exponential_smoothing(m[5s], {factors})")), Err(message.to_string()));
    }
    let unknown = run("double_exponential_smoothing(m[5s], NaN, 0.5)").unwrap();
    assert!(unknown[r#"{x="1"}"#][0].1.is_nan());
}

#[test]
fn values_become_labels_as_go_prints_them() {
    let source = Memory::default().with("m", &[], 1000, &some(&[1461720624535072.0 + 0.25]));
    let counted = values(&source, r#"count_values("v", m)"#, 0);
    assert_eq!(counted, [(r#"{v="1461720624535072.2"}"#.into(), 1.0)]);
}
