//! Functions that change labels.

use crate::engine::Error;
use crate::eval::budget::Held;
use crate::eval::{Arguments, Evaluator, Series, fail, output};
use go_regex::Rewrite;
use model::labels::METRIC_NAME;

/// Returns whether `name` is a valid label name. U+FFFD is rejected because it stands in for invalid UTF-8.
pub fn is_label_name(name: &str) -> bool {
    !name.is_empty() && !name.contains(char::REPLACEMENT_CHARACTER)
}

/// Evaluates `label_replace`.
pub fn replace(args: &Arguments) -> Result<Vec<Series>, Error> {
    replace_in(args, args.vector(0)?)
}

/// The body of [`replace`]. Not inlined, to keep the large [`Rewrite`] off the stack while nested arguments run.
#[inline(never)]
fn replace_in(args: &Arguments, mut vector: Vec<Series>) -> Result<Vec<Series>, Error> {
    let evaluator = args.evaluator;
    let (target, replacement) = (&args.string(1)?, &args.string(2)?);
    let (source, pattern) = (&args.string(3)?, &args.string(4)?);
    let mut rewrite =
        Rewrite::new(pattern, replacement, &evaluator.params.account).map_err(|error| match error {
            go_regex::Error::Account(refused) => refused.into(),
            error => Error::Execution(format!("invalid regular expression in label_replace(): {error}")),
        })?;
    if !is_label_name(target) {
        return fail(format!("invalid destination label name in label_replace(): {target}"));
    }
    for series in &mut vector {
        evaluator.check_canceled()?;
        let Some(pieces) = rewrite.apply(series.labels.get(source).unwrap_or("")) else { continue };
        let (value, held) = concatenate(evaluator, target, &pieces, "")?;
        set(series, target, &value, held);
    }
    output::merge_duplicates(vector)
}

/// Evaluates `label_join`.
pub fn join(args: &Arguments) -> Result<Vec<Series>, Error> {
    let (evaluator, mut vector) = (args.evaluator, args.vector(0)?);
    let (target, separator, sources) = (&args.string(1)?, &args.string(2)?, args.strings(3)?);
    if let Some(wrong) = sources.iter().find(|s| !is_label_name(s)) {
        return fail(format!("invalid source label name in label_join(): {wrong}"));
    }
    if !is_label_name(target) {
        return fail(format!("invalid destination label name in label_join(): {target}"));
    }
    for series in &mut vector {
        evaluator.check_canceled()?;
        let values: Vec<&str> = sources.iter().map(|s| series.labels.get(s).unwrap_or("")).collect();
        let (value, held) = concatenate(evaluator, target, &values, separator)?;
        set(series, target, &value, held);
    }
    output::merge_duplicates(vector)
}

/// Joins `pieces` to a value of `label`, after reserving its memory.
fn concatenate(
    evaluator: &Evaluator,
    label: &str,
    pieces: &[&str],
    separator: &str,
) -> Result<(String, Held), Error> {
    let len = pieces.iter().map(|piece| piece.len()).sum::<usize>()
        + separator.len() * pieces.len().saturating_sub(1);
    // Each nested call can double a label value, so charge it to the budget at one sample per 8 bytes.
    let held = evaluator.budget.hold_with(len / size_of::<f64>(), label.len())?;
    // Setting the label copies the value twice.
    let _copies = evaluator.budget.hold_with(0, 2 * len)?;
    Ok((pieces.join(separator), held))
}

fn set(series: &mut Series, label: &str, value: &str, held: Held) {
    series.column.held.join(held);
    series.labels = series.labels.with(label, value);
    if label == METRIC_NAME {
        // An explicitly set name is not dropped.
        series.drop_name = false;
    }
}
