//! A minimal Helm template engine, for testing the chart without Helm.
//!
//! It supports values, `if` and `with` blocks, and the functions in [`call`]. It panics on anything else.

use serde_json::{Map, Value, json};

/// Renders a template as Helm would.
pub fn fill_in(template: &str, values: &Value, namespace: &str) -> String {
    let root = json!({ "Values": values, "Release": { "Namespace": namespace } });
    let (mut text, mut rest) = (String::new(), template);
    // The value of `.` in each open block, or `None` if the block is skipped.
    let mut blocks: Vec<Option<Value>> = vec![];
    while let Some((before, after)) = rest.split_once("{{") {
        let (action, after) = after.split_once("}}").expect("an end of the action");
        rest = after;
        let trimmed = action.strip_prefix('-');
        if blocks.iter().all(Option::is_some) {
            text.push_str(if trimmed.is_some() { before.trim_end() } else { before });
        }
        let action = trimmed.unwrap_or(action).trim();
        if action == "end" {
            blocks.pop().expect("a block to end");
            continue;
        }
        let dot = match blocks.iter().all(Option::is_some) {
            true => blocks.last().cloned().flatten().unwrap_or_else(|| root.clone()),
            false => Value::Null,
        };
        if let Some(condition) = action.strip_prefix("if ") {
            blocks.push(Some(dot.clone()).filter(|_| is_true(&evaluate(condition, &root, &dot))));
        } else if let Some(value) = action.strip_prefix("with ") {
            blocks.push(Some(evaluate(value, &root, &dot)).filter(is_true));
        } else if blocks.iter().all(Option::is_some) {
            match evaluate(action, &root, &dot) {
                Value::String(value) => text.push_str(&value),
                value => text.push_str(&value.to_string()),
            }
        }
    }
    assert!(blocks.is_empty(), "a block without an end");
    text + rest
}

fn is_true(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(is) => *is,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        Value::Object(map) => !map.is_empty(),
    }
}

/// Evaluates a pipeline. Each command receives the previous result as its last argument.
fn evaluate(expression: &str, root: &Value, dot: &Value) -> Value {
    let mut piped = None;
    for part in expression.split(" | ") {
        let mut words = words(part);
        let value = command(&mut words, root, dot, piped.take());
        assert!(words.is_empty(), "{expression}: {words:?} is left");
        piped = Some(value);
    }
    piped.expect("an expression")
}

/// Splits `text` into tokens in reverse order, so that `pop` returns the next token.
fn words(text: &str) -> Vec<String> {
    let spaced = text.replace('(', " ( ").replace(')', " ) ");
    spaced.split_whitespace().rev().map(str::to_owned).collect()
}

/// Evaluates a function call or a single value, up to the end of the tokens or a closing parenthesis.
fn command(words: &mut Vec<String>, root: &Value, dot: &Value, piped: Option<Value>) -> Value {
    let is_function = words.last().is_some_and(|word| word.starts_with(char::is_alphabetic));
    let function = is_function.then(|| words.pop()).flatten();
    let mut arguments = vec![];
    while let Some(word) = words.pop_if(|word| word != ")") {
        arguments.push(match word.as_str() {
            "(" => {
                let value = command(words, root, dot, None);
                assert_eq!(words.pop().as_deref(), Some(")"));
                value
            }
            "." => dot.clone(),
            path if path.starts_with('.') => {
                root.pointer(&path.replace('.', "/")).cloned().unwrap_or(Value::Null)
            }
            literal => serde_json::from_str(literal).unwrap_or_else(|_| panic!("{literal} is no value")),
        });
    }
    arguments.extend(piped);
    match function {
        Some(function) => call(&function, arguments),
        None => arguments.pop().expect("a value"),
    }
}

fn call(function: &str, arguments: Vec<Value>) -> Value {
    let map = |value: &Value| value.as_object().cloned().unwrap_or_else(|| panic!("{value} is no map"));
    let text = |value: &Value| value.as_str().unwrap_or_else(|| panic!("{value} is no text")).to_owned();
    match (function, arguments.as_slice()) {
        ("toYaml", [value]) => serde_saphyr::to_string(value).expect("YAML").trim_end().into(),
        ("nindent", [width, lines]) => {
            let space = format!("\n{}", " ".repeat(width.as_u64().expect("a width") as usize));
            (space.clone() + &text(lines).replace('\n', &space)).into()
        }
        ("quote", [value]) => json!(value.to_string()),
        ("default", [instead, value]) => if is_true(value) { value } else { instead }.clone(),
        ("ternary", [yes, no, is]) => if is_true(is) { yes } else { no }.clone(),
        ("get", [of, key]) => map(of).get(&text(key)).cloned().unwrap_or_else(|| "".into()),
        ("hasKey", [of, key]) => map(of).contains_key(&text(key)).into(),
        ("dict", entries) => {
            let entries = entries.chunks(2).map(|entry| (text(&entry[0]), entry[1].clone()));
            Value::Object(entries.collect())
        }
        ("pick", [of, keys @ ..]) => {
            let kept = map(of).into_iter().filter(|(key, _)| keys.iter().any(|other| text(other) == *key));
            Value::Object(kept.collect::<Map<_, _>>())
        }
        ("merge", [first, second]) => {
            let mut merged = map(second);
            merged.extend(map(first));
            merged.into()
        }
        _ => panic!("{function} with {} arguments is not known here", arguments.len()),
    }
}
