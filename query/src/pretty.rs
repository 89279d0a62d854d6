//! Pretty-prints expressions with line breaks and indentation, as Prometheus does.

use crate::ast::{Expr, Kind};
use crate::print::{Head, Operator, Window};
use std::fmt::{self, Write};

/// Maximum length of an expression before it is split across lines.
const LINE_BYTES_MAX: usize = 100;

/// A writer that fails once its contents exceed [`LINE_BYTES_MAX`].
struct Line(String);

impl Write for Line {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.push_str(text);
        if self.0.len() > LINE_BYTES_MAX { Err(fmt::Error) } else { Ok(()) }
    }
}

impl Expr {
    /// Formats the expression as indented PromQL. Parsing the result yields the same tree, apart from spans.
    pub fn pretty(&self) -> String {
        let mut text = String::new();
        self.write_pretty(0, &mut text);
        text
    }

    fn write_pretty(&self, level: usize, out: &mut String) {
        let indent = "  ".repeat(level);
        let mut line = Line(String::new());
        if write!(line, "{self}").is_ok() {
            *out += &indent;
            *out += &line.0;
            return;
        }
        let within = |parts: &mut dyn Iterator<Item = &Expr>, out: &mut String| {
            *out += "(\n";
            for (index, part) in parts.enumerate() {
                *out += if index > 0 { ",\n" } else { "" };
                part.write_pretty(level + 1, out);
            }
            *out += &format!("\n{indent})");
        };
        match &self.kind {
            Kind::Unary(op, inner) => {
                let at = out.len();
                inner.write_pretty(level, out);
                let inner = out.split_off(at);
                *out += &format!("{indent}{op}{}", inner.trim());
            }
            Kind::Binary(binary) => {
                binary.lhs.write_pretty(level + 1, out);
                *out += &format!("\n{indent}{}\n", Operator(binary));
                binary.rhs.write_pretty(level + 1, out);
            }
            Kind::Subquery(subquery) => {
                subquery.expr.write_pretty(level, out);
                *out += &Window(subquery).to_string();
            }
            Kind::Paren(inner) => {
                *out += &indent;
                within(&mut std::iter::once(&**inner), out);
            }
            Kind::Aggregate(node) => {
                *out += &format!("{indent}{}", Head(node));
                within(&mut node.param.iter().chain([&node.expr]), out);
            }
            Kind::Call(call) => {
                *out += &format!("{indent}{}", call.function.name);
                within(&mut call.args.iter(), out);
            }
            Kind::Number(..) | Kind::String(_) | Kind::Vector(_) | Kind::Matrix(_) => {
                *out += &format!("{indent}{self}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    /// The expected texts come from Prometheus's `/api/v1/format_query`.
    #[test]
    fn long_expressions_are_broken_as_prometheus_does_it() {
        let long = r#"very_long_metric_name_total{instance=~"another-long-value.*",job="something-long",zone!="eu"}"#;
        for (query, expected) in [
            (r#"up{z="1",  a="2"}"#.to_string(), r#"up{a="2",z="1"}"#.to_string()),
            (
                format!(
                    "sum by(a,b)(rate({long}[5m])) / on(a) group_left(x,y) sum without(q)(rate({long}[5m]))"
                ),
                format!(
                    "  sum by (a, b) (\n    rate(\n      {long}[5m]\n    )\n  )\n/ on (a) group_left (x, y)\n  sum without (q) (\n    rate(\n      {long}[5m]\n    )\n  )"
                ),
            ),
            (format!("topk(5, {long}) > bool 3"), format!("  topk(\n    5,\n    {long}\n  )\n> bool\n  3")),
            (format!("-({long} + {long})"), format!("-(\n    {long}\n  +\n    {long}\n)")),
            (
                format!("max_over_time(sum(rate({long}[5m]))[1h:5m] offset 1m)"),
                format!(
                    "max_over_time(\n  sum(\n    rate(\n      {long}[5m]\n    )\n  )[1h:5m] offset 1m\n)"
                ),
            ),
            (
                format!("rate({long}[5m] offset 5m) * 3 ^ 2 - 1"),
                format!("    rate(\n      {long}[5m] offset 5m\n    )\n  *\n    3 ^ 2\n-\n  1"),
            ),
        ] {
            let tree = crate::parser::parse(&query).unwrap();
            assert_eq!(tree.pretty(), expected, "{query}");
            assert_eq!(crate::parser::parse(&expected).unwrap().pretty(), expected);
        }
    }
}
