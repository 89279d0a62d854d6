//! Generates random PromQL expressions that Prometheus 2.42 supports with the same semantics as Sarsen.
//!
//! It avoids behaviour that changed in Prometheus 3: quantiles of native histograms, the order of results, and samples
//! exactly on a window boundary (the caller must choose query times that avoid those).

use crate::random::Random;
use std::fmt;

/// The result type of an expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Scalar,
    /// A vector of floats.
    Floats,
    /// A vector of native histograms.
    Histograms,
}

/// An expression tree. `pattern` has one `?` placeholder for each subexpression in `parts`.
#[derive(Clone, Debug)]
pub struct Query {
    kind: Kind,
    pattern: String,
    parts: Vec<Query>,
}

/// The metrics that expressions select: a counter, a gauge, a native histogram and a classic histogram. All have the
/// labels `job` and `instance`.
pub const METRICS: [&str; 4] = ["requests_total", "temperature", "latency", "latency_bucket"];

impl Query {
    fn new(kind: Kind, pattern: impl Into<String>, parts: Vec<Query>) -> Query {
        Query { kind, pattern: pattern.into(), parts }
    }

    /// Returns a random expression nested up to `depth` levels.
    pub fn random(random: &mut Random, depth: u32) -> Query {
        match random.below(12) {
            0 => histograms(random, depth),
            _ => floats(random, depth),
        }
    }

    /// Returns candidates for shrinking a failing expression. Each replaces a node with one of its subexpressions.
    pub fn simpler(&self) -> Vec<Query> {
        let mut all: Vec<Query> = self.parts.iter().filter(|part| part.kind == self.kind).cloned().collect();
        for (index, part) in self.parts.iter().enumerate() {
            for simpler in part.simpler() {
                let mut query = self.clone();
                query.parts[index] = simpler;
                all.push(query);
            }
        }
        all
    }

    /// Returns the subexpressions at all levels.
    pub fn operands(&self) -> Vec<&Query> {
        self.parts.iter().flat_map(|part| [part].into_iter().chain(part.operands())).collect()
    }

    /// Returns the expression with every operand rounded, so that errors in their last digits have no effect.
    pub fn with_rounded_operands(&self) -> Query {
        // The step is irrational and differs by level, so that no exact result lies halfway between two multiples.
        let step = (self.operands().len() as f64 / 7.0).exp() / 10_000.0;
        let round = |part: &Query| {
            let pattern = match part.kind {
                Kind::Scalar => format!("scalar(round(vector(?), {step}))"),
                Kind::Floats => format!("round(?, {step})"),
                Kind::Histograms => "?".to_owned(),
            };
            Query::new(part.kind, pattern, vec![part.with_rounded_operands()])
        };
        Query::new(self.kind, &self.pattern, self.parts.iter().map(round).collect())
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = self.parts.iter();
        for (index, text) in self.pattern.split('?').enumerate() {
            if index > 0 {
                write!(f, "{}", parts.next().expect("a part for each mark"))?;
            }
            f.write_str(text)?;
        }
        Ok(())
    }
}

fn one_of(random: &mut Random, texts: &[&'static str]) -> &'static str {
    random.pick::<&str>(texts)
}

fn matchers(random: &mut Random) -> &'static str {
    one_of(random, &["", "", "", r#"{job="a"}"#, r#"{job!="a"}"#, r#"{instance=~"1|3"}"#, r#"{job="none"}"#])
}

fn offset(random: &mut Random) -> &'static str {
    one_of(random, &["", "", "", "", " offset 2m", " offset 10m"])
}

/// Returns a random selector of float series. `range` is empty or a duration in brackets.
fn selector(random: &mut Random, range: &str) -> String {
    let metric = one_of(random, &["requests_total", "requests_total", "temperature", "temperature"]);
    format!("{metric}{}{range}{}", matchers(random), offset(random))
}

fn range(random: &mut Random) -> String {
    format!("[{}]", one_of(random, &["45s", "1m", "5m", "5m", "10m", "30m"]))
}

fn grouping(random: &mut Random) -> &'static str {
    one_of(
        random,
        &["", " by (job)", " by (instance)", " without (job)", " without (instance)", " by (job, instance)"],
    )
}

fn scalar(random: &mut Random, depth: u32) -> Query {
    if depth == 0 || random.percent(70) {
        let numbers = ["0", "1", "2", "0.5", "-3", "10", "1e3", "Inf", "NaN", "time()", "pi()"];
        return Query::new(Kind::Scalar, one_of(random, &numbers), vec![]);
    }
    match random.below(2) {
        0 => Query::new(Kind::Scalar, "scalar(?)", vec![floats(random, depth - 1)]),
        _ => {
            let operator = one_of(random, &["+", "-", "*", "/", "^"]);
            let parts = vec![scalar(random, depth - 1), scalar(random, depth - 1)];
            Query::new(Kind::Scalar, format!("(? {operator} ?)"), parts)
        }
    }
}

/// Returns whether the function or operator is discontinuous, so that a rounding error can change its result greatly.
fn jumps(function: &str) -> bool {
    ["ceil", "floor", "round", "sgn", "minute", "%", "== bool", "!="].contains(&function)
}

fn floats(random: &mut Random, depth: u32) -> Query {
    let leaf = |text: String| Query::new(Kind::Floats, text, vec![]);
    if depth == 0 {
        return leaf(selector(random, ""));
    }
    match random.below(20) {
        0..2 => leaf(selector(random, "")),
        2..7 => {
            let functions = [
                "rate",
                "rate",
                "increase",
                "delta",
                "irate",
                "idelta",
                "deriv",
                "changes",
                "resets",
                "avg_over_time",
                "min_over_time",
                "max_over_time",
                "sum_over_time",
                "count_over_time",
                "last_over_time",
                "present_over_time",
                "stddev_over_time",
                "absent_over_time",
            ];
            let (function, range) = (one_of(random, &functions), range(random));
            leaf(format!("{function}({})", selector(random, &range)))
        }
        7 => {
            let range = range(random);
            let inside = selector(random, &range);
            match random.below(2) {
                0 => leaf(format!("quantile_over_time({}, {inside})", one_of(random, &["0", "0.4", "1"]))),
                _ => {
                    Query::new(Kind::Floats, format!("predict_linear({inside}, ?)"), vec![scalar(random, 0)])
                }
            }
        }
        8 => {
            // `rate` is excluded because Prometheus 2.42 extrapolates it to zero differently across gaps.
            let function = one_of(
                random,
                &["max_over_time", "avg_over_time", "count_over_time", "delta", "last_over_time"],
            );
            Query::new(Kind::Floats, format!("{function}((?)[630s:1m])"), vec![floats(random, depth - 1)])
        }
        9..11 => {
            let functions = [
                "abs",
                "ceil",
                "floor",
                "sqrt",
                "sgn",
                "ln",
                "exp",
                "round",
                "minute",
                "absent",
                "timestamp",
                "-",
            ];
            let function = one_of(random, &functions);
            let part = floats(random, if jumps(function) { 0 } else { depth - 1 });
            Query::new(Kind::Floats, format!("{function}(?)"), vec![part])
        }
        11 => {
            let function = one_of(random, &["clamp_min", "clamp_max", "round"]);
            let depth = if jumps(function) { 0 } else { depth - 1 };
            Query::new(
                Kind::Floats,
                format!("{function}(?, ?)"),
                vec![floats(random, depth), scalar(random, depth)],
            )
        }
        12..15 => {
            let operator = one_of(random, &["sum", "avg", "min", "max", "count", "group", "stddev"]);
            // Apply `stddev` only to selectors, whose values are finite. For a single NaN or infinity, Prometheus 2.42
            // gives 0 and Prometheus 3 gives NaN.
            let depth = if operator == "stddev" { 1 } else { depth };
            Query::new(
                Kind::Floats,
                format!("{operator}{} (?)", grouping(random)),
                vec![floats(random, depth - 1)],
            )
        }
        15 => {
            let operator =
                one_of(random, &["+", "-", "*", "/", "%", "^", ">", "<=", "> bool", "== bool", "!="]);
            let depth = if jumps(operator) { 0 } else { depth - 1 };
            let (vector, scalar) = (floats(random, depth), scalar(random, depth));
            let parts = if random.percent(50) { vec![vector, scalar] } else { vec![scalar, vector] };
            Query::new(Kind::Floats, format!("(? {operator} ?)"), parts)
        }
        16..18 => {
            let operators = ["+", "-", "*", "/", ">", "<= bool", "and", "or", "unless"];
            let matching = one_of(random, &["", "", "on (job, instance) ", "ignoring (le) "]);
            let parts = vec![floats(random, depth - 1), floats(random, depth - 1)];
            Query::new(Kind::Floats, format!("(? {} {matching}?)", one_of(random, &operators)), parts)
        }
        18 => {
            let function = one_of(random, &["histogram_count", "histogram_sum"]);
            Query::new(Kind::Floats, format!("{function}(?)"), vec![histograms(random, depth - 1)])
        }
        _ => {
            let (quantile, range) = (one_of(random, &["0.5", "0.9", "0.99", "1"]), range(random));
            leaf(format!("histogram_quantile({quantile}, sum by (le, job) (rate(latency_bucket{range})))"))
        }
    }
}

fn histograms(random: &mut Random, depth: u32) -> Query {
    if depth == 0 || random.percent(30) {
        let (matchers, offset, range) = (matchers(random), offset(random), range(random));
        let text = match random.below(3) {
            0 => format!("latency{matchers}{offset}"),
            1 => format!("rate(latency{matchers}{range}{offset})"),
            _ => format!("increase(latency{matchers}{range}{offset})"),
        };
        return Query::new(Kind::Histograms, text, vec![]);
    }
    let parts = vec![histograms(random, depth - 1)];
    Query::new(Kind::Histograms, format!("sum{} (?)", grouping(random)), parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_parse_and_get_simpler() {
        let mut random = Random::new(1);
        for _ in 0..2_000 {
            let query = Query::random(&mut random, 3);
            let text = query.to_string();
            query::parser::parse(&text).unwrap_or_else(|error| panic!("{text}: {error}"));
            assert!(query.simpler().iter().all(|simpler| simpler.to_string().len() < text.len()), "{text}");
        }
    }
}
