//! Parses test scripts into commands.
//!
//! ```text
//! clear
//! load <step>                                          also load_with_nhcb
//!   <series>                                           up to an empty line or a comment
//! eval instant at <time> <expression>
//! eval range from <time> to <time> step <duration> <expression>
//!   expect <what>                                      see expectation
//!   <series> | <number>
//! ```

use super::expectation::Expectation;
use anyhow::{Context, Result, bail};
use query::parser::literal;
use query::parser::series::{self, Series};

/// One command of a script.
#[derive(Debug)]
pub enum Command {
    /// Deletes all loaded series.
    Clear,
    /// Adds series.
    Load(Load),
    /// Evaluates an expression and checks the result.
    Eval(Box<Case>),
}

/// A `load` command.
#[derive(Debug)]
pub struct Load {
    /// Line number in the script, starting at 1.
    pub line: usize,
    /// Interval between values. The first value is at time 0.
    pub step_ms: i64,
    /// Whether to also load custom-bucket histograms converted from the classic histograms.
    pub with_custom_buckets: bool,
    pub series: Vec<Series>,
}

/// The evaluation times of a case, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// An instant query.
    At(i64),
    /// A range query. Both `start` and `end` are inclusive.
    Range {
        start: i64,
        end: i64,
        /// Interval between evaluations.
        step: i64,
    },
}

/// An expression and its expected result.
#[derive(Debug)]
pub struct Case {
    /// Line number in the script, starting at 1.
    pub line: usize,
    /// The complete `eval` line.
    pub text: String,
    pub expr: String,
    pub when: When,
    pub expected: Expectation,
}

pub fn parse(text: &str) -> Result<Vec<Command>> {
    // A comment ends a block, as an empty line does.
    let lines: Vec<&str> =
        text.lines().map(str::trim).map(|l| if l.starts_with('#') { "" } else { l }).collect();
    let mut commands = Vec::new();
    let mut at = 0;
    while at < lines.len() {
        let number = at + 1;
        let first = lines[at];
        at += 1;
        if first.is_empty() {
            continue;
        }
        let block = match first {
            "clear" => &[],
            _ => {
                let length = lines[at..].iter().take_while(|line| !line.is_empty()).count();
                &lines[at..at + length]
            }
        };
        at += block.len();
        let command = command(number, first, block).with_context(|| format!("line {number}: {first}"))?;
        commands.push(command);
    }
    Ok(commands)
}

fn command(line: usize, first: &str, block: &[&str]) -> Result<Command> {
    let (word, rest) = split(first);
    match word {
        "clear" => Ok(Command::Clear),
        "load" | "load_with_nhcb" => {
            let series = block.iter().map(|line| series(line)).collect::<Result<_>>()?;
            let with_custom_buckets = word == "load_with_nhcb";
            Ok(Command::Load(Load { line, step_ms: time(rest)?, with_custom_buckets, series }))
        }
        _ if word.starts_with("eval") => {
            let (when, expr) = when(rest)?;
            let mut expected = Expectation::of_command(word)?;
            for line in block {
                expected.add(line, when)?;
            }
            Ok(Command::Eval(Box::new(Case { line, text: first.into(), expr: expr.into(), when, expected })))
        }
        _ => bail!("not a command"),
    }
}

/// Parses one series with its values.
pub fn series(line: &str) -> Result<Series> {
    series::parse(line).with_context(|| line.to_string())
}

/// Splits `text` into its first word and the remainder.
pub fn split(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim_start())
}

fn keyword<'a>(text: &'a str, word: &str) -> Result<&'a str> {
    match split(text) {
        (first, rest) if first == word => Ok(rest),
        _ => bail!("expected `{word}` before: {text}"),
    }
}

fn when(text: &str) -> Result<(When, &str)> {
    let (kind, rest) = split(text);
    match kind {
        "instant" => {
            let (at, expr) = split(keyword(rest, "at")?);
            Ok((When::At(time(at)?), expr))
        }
        "range" => {
            let (range, expr) = range(rest)?;
            Ok((range, expr))
        }
        _ => bail!("expected `instant` or `range`"),
    }
}

/// Parses `from <time> to <time> step <duration>` and returns it with the remaining text.
pub fn range(text: &str) -> Result<(When, &str)> {
    let (start, rest) = split(keyword(text, "from")?);
    let (end, rest) = split(keyword(rest, "to")?);
    let (step, rest) = split(keyword(rest, "step")?);
    Ok((When::Range { start: time(start)?, end: time(end)?, step: time(step)? }, rest))
}

/// Parses a time or duration (`5m`, `-1h30s` or bare seconds) into milliseconds.
fn time(text: &str) -> Result<i64> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, text),
    };
    if let Ok(seconds) = digits.parse::<f64>() {
        return Ok(sign * (seconds * 1000.0).round() as i64);
    }
    literal::duration(digits).map(|millis| sign * millis).map_err(anyhow::Error::msg)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_end_at_empty_lines_and_comments() {
        let script = "load 5m\n  a 1 2\n  b 3\n# note\nclear\neval instant at 1m a\n  a 1\n";
        let commands = parse(script).unwrap();
        let [Command::Load(load), Command::Clear, Command::Eval(case)] = commands.as_slice() else {
            panic!("{commands:?}")
        };
        assert_eq!((load.series.len(), load.step_ms), (2, 300_000));
        assert_eq!((case.line, case.expr.as_str(), case.when), (6, "a", When::At(60_000)));
    }

    #[test]
    fn ranges_and_signs_are_read() {
        let (when, rest) = range("from -1m to 90 step 30s a + b").unwrap();
        assert_eq!(when, When::Range { start: -60_000, end: 90_000, step: 30_000 });
        assert_eq!(rest, "a + b");
    }

    #[test]
    fn what_is_no_command_is_refused_with_its_line() {
        let error = parse("clear\n\nlode 5m").unwrap_err();
        assert_eq!(format!("{error:#}"), "line 3: lode 5m: not a command");
        assert!(parse("eval instant a").is_err());
        assert!(parse("load 5m\n  a{ 1").is_err());
    }
}
