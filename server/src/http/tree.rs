//! Converts a query's syntax tree to the JSON of `parse_query`, which Prometheus's web UI uses.

use query::ast::{
    At, Binary, Cardinality, Duration, DurationExpr, DurationKind, Expr, Extension, Kind, Notation,
    VectorSelector,
};
use query::{Argument, Function};
use serde_json::{Value, json};

/// Converts `expr` and its subexpressions to JSON.
pub fn json(expr: &Expr) -> Value {
    let mut tree = fields(expr);
    match &expr.kind {
        Kind::Paren(inner) | Kind::Unary(_, inner) => tree["expr"] = json(inner),
        Kind::Binary(node) => {
            tree["lhs"] = json(&node.lhs);
            tree["rhs"] = json(&node.rhs);
        }
        Kind::Aggregate(node) => {
            tree["expr"] = json(&node.expr);
            tree["param"] = node.param.as_ref().map(json).into();
        }
        Kind::Call(call) => tree["args"] = call.args.iter().map(json).collect(),
        Kind::Subquery(node) => tree["expr"] = json(&node.expr),
        Kind::Number(..) | Kind::String(_) | Kind::Vector(_) | Kind::Matrix(_) => {}
    }
    tree
}

/// Converts `expr` without its subexpressions. Not inlined, because its stack frame is too large for the recursion.
#[inline(never)]
fn fields(expr: &Expr) -> Value {
    match &expr.kind {
        Kind::Number(value, _) => json!({"type": "numberLiteral", "val": number(*value)}),
        Kind::String(bytes) => json!({"type": "stringLiteral", "val": String::from_utf8_lossy(bytes)}),
        Kind::Paren(_) => json!({"type": "parenExpr"}),
        Kind::Unary(op, _) => json!({"type": "unaryExpr", "op": op.to_string()}),
        Kind::Binary(node) => json!({
            "type": "binaryExpr",
            "op": node.op.symbol(),
            "matching": matching(node),
            "bool": node.return_bool,
        }),
        Kind::Aggregate(node) => json!({
            "type": "aggregation",
            "op": node.op.name(),
            "grouping": node.grouping,
            "without": node.without,
        }),
        Kind::Call(call) => json!({"type": "call", "func": function(call.function)}),
        Kind::Vector(selector) => with(selected("vectorSelector", selector), json!({})),
        Kind::Matrix(node) => with(
            selected("matrixSelector", &node.selector),
            json!({"range": millis(&node.range), "rangeExpr": expression(&node.range)}),
        ),
        Kind::Subquery(node) => with(
            when(&node.at, &node.offset),
            json!({
                "type": "subquery",
                "range": millis(&node.range),
                "rangeExpr": expression(&node.range),
                "step": node.step.as_ref().map_or(0, millis),
                "stepExpr": node.step.as_ref().map(expression),
            }),
        ),
    }
}

/// Merges the fields of `more` into `object`.
fn with(mut object: Value, more: Value) -> Value {
    if let (Value::Object(object), Value::Object(more)) = (&mut object, more) {
        object.extend(more);
    }
    object
}

fn number(value: f64) -> String {
    match value {
        f64::INFINITY => "+Inf".to_owned(),
        f64::NEG_INFINITY => "-Inf".to_owned(),
        _ => value.to_string(),
    }
}

/// Returns `duration` in milliseconds, or 0 for an expression that depends on the query's step or range.
fn millis(duration: &Duration) -> i64 {
    match duration {
        Duration::Millis(millis) => *millis,
        Duration::Expr(_) => 0,
    }
}

/// Returns the tree of a duration expression, or null for a constant.
fn expression(duration: &Duration) -> Value {
    match duration {
        Duration::Millis(_) => Value::Null,
        Duration::Expr(expr) => duration_node(expr, false),
    }
}

fn duration_node(expr: &DurationExpr, is_wrapped: bool) -> Value {
    let (op, lhs, rhs) = match &expr.kind {
        DurationKind::Number(seconds, notation) => {
            let is_duration = matches!(notation, Notation::Duration);
            return json!({"type": "numberLiteral", "val": number(*seconds), "duration": is_duration});
        }
        DurationKind::Paren(inner) => return duration_node(inner, true),
        DurationKind::Step => ("step".to_owned(), None, None),
        DurationKind::Range => ("range".to_owned(), None, None),
        DurationKind::Min(lhs, rhs) => ("min_of".to_owned(), Some(lhs), Some(rhs)),
        DurationKind::Max(lhs, rhs) => ("max_of".to_owned(), Some(lhs), Some(rhs)),
        DurationKind::Unary(op, operand) => (op.to_string(), None, Some(operand)),
        DurationKind::Binary(op, lhs, rhs) => (op.symbol().to_owned(), Some(lhs), Some(rhs)),
    };
    let mut tree = json!({"type": "durationExpr", "op": op, "wrapped": is_wrapped});
    for (name, side) in [("lhs", lhs), ("rhs", rhs)] {
        tree[name] = side.map(|side| duration_node(side, false)).into();
    }
    tree
}

fn when(at: &Option<At>, offset: &Option<Duration>) -> Value {
    let (timestamp, edge) = match at {
        None => (None, None),
        Some(At::Timestamp(millis)) => (Some(millis), None),
        Some(At::Start) => (None, Some("start")),
        Some(At::End) => (None, Some("end")),
    };
    json!({
        "timestamp": timestamp,
        "startOrEnd": edge,
        "offset": offset.as_ref().map_or(0, millis),
        "offsetExpr": offset.as_ref().map(expression),
    })
}

fn selected(kind: &str, selector: &VectorSelector) -> Value {
    let matchers = selector
        .matchers
        .iter()
        .map(|matcher| json!({"name": matcher.name, "value": matcher.value, "type": matcher.op.as_str()}));
    let own = json!({
        "type": kind,
        "name": selector.name.as_deref().unwrap_or_default(),
        "matchers": matchers.collect::<Value>(),
        "anchored": selector.extension == Extension::Anchored,
        "smoothed": selector.extension == Extension::Smoothed,
    });
    with(own, when(&selector.at, &selector.offset))
}

fn matching(node: &Binary) -> Value {
    let Some(matching) = &node.matching else { return Value::Null };
    let cardinality = match matching.cardinality {
        Cardinality::OneToOne => "one-to-one",
        Cardinality::ManyToOne => "many-to-one",
        Cardinality::OneToMany => "one-to-many",
        Cardinality::ManyToMany => "many-to-many",
    };
    json!({
        "card": cardinality,
        "labels": matching.labels,
        "on": matching.on,
        "include": matching.include,
        "fillValues": {"lhs": matching.fill_left, "rhs": matching.fill_right},
    })
}

fn function(function: &Function) -> Value {
    let argument = |argument: &Argument| match argument {
        Argument::Scalar => "scalar",
        Argument::Vector | Argument::Matchers => "vector",
        Argument::Range => "matrix",
        Argument::String => "string",
    };
    // Number of optional arguments, or -1 for unlimited.
    let variadic = match function.arity() {
        (least, most) if least == most => 0,
        (_, usize::MAX) => -1,
        (least, most) => (most - least) as i64,
    };
    json!({
        "name": function.name,
        "argTypes": function.args.iter().map(argument).collect::<Value>(),
        "variadic": variadic,
        "returnType": function.returns().internal(),
    })
}
