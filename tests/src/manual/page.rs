//! Extracts commands from the code blocks of a Markdown page.
//!
//! A command begins with `$ `. It continues after a trailing `|` or `\`, and to the end of a `<<'EOF'` here-document.
//! The following lines are its expected output, in which `…` matches any text.

use super::is_exempt;
use regex::Regex;
use std::path::{Path, PathBuf};

/// Returns the root of the repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

pub fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// A command, and the output that the page shows for it.
#[derive(Debug)]
pub struct Example {
    pub command: String,
    pub output: String,
}

impl Example {
    fn continues(&self) -> bool {
        let command = &self.command;
        command.ends_with(['|', '\\']) || command.contains("<<'EOF'") && !command.ends_with("\nEOF")
    }
}

pub fn examples(markdown: &str) -> Vec<Example> {
    let mut all = Vec::new();
    for block in markdown.split("```").skip(1).step_by(2) {
        let mut found: Vec<Example> = Vec::new();
        for line in block.lines() {
            match (found.last_mut(), line.trim_start().strip_prefix("$ ")) {
                (Some(last), _) if last.continues() => last.command += &format!("\n{line}"),
                (_, Some(command)) => found.push(Example { command: command.into(), output: String::new() }),
                (Some(last), None) => last.output += &format!("{line}\n"),
                (None, None) => {}
            }
        }
        let is_shell = ["console", "sh", "bash"].iter().any(|language| block.starts_with(language));
        assert!(!is_shell || !found.is_empty(), "begin each command with `$ `:\n{block}");
        all.extend(found);
    }
    all
}

/// Returns whether `printed` contains `shown` as whole lines, ignoring column widths.
pub fn shows(printed: &str, shown: &str) -> bool {
    let squeeze = |text: &str| {
        let lines = text.trim().lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
        lines.collect::<Vec<_>>().join("\n")
    };
    let pattern = format!("(?ms)^{}$", regex::escape(&squeeze(shown)));
    let pattern = pattern.replace("\n…\n", "\n(.*\n)?").replace('…', ".*");
    shown.trim().is_empty() || Regex::new(&pattern).expect("a pattern").is_match(&squeeze(printed))
}

/// The examples of a page that have not run yet. Dropping a page with examples left fails the test.
pub struct Page {
    path: &'static str,
    examples: Vec<Example>,
}

impl Page {
    /// Reads a page. `path` must be a string literal, because the guard test searches the sources for these calls.
    pub fn open(path: &'static str) -> Page {
        let mut examples = examples(&read(path));
        examples.retain(|example| !is_exempt(&example.command));
        Page { path, examples }
    }

    /// Removes and returns the examples up to and including the first command that contains `text`.
    #[must_use]
    pub fn through(&mut self, text: &str) -> Vec<Example> {
        let at = self.examples.iter().position(|example| example.command.contains(text));
        let at = at.unwrap_or_else(|| panic!("{} has no further command with {text:?}", self.path));
        self.examples.drain(..=at).collect()
    }

    #[must_use]
    pub fn rest(mut self) -> Vec<Example> {
        std::mem::take(&mut self.examples)
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        let Page { path, examples } = self;
        assert!(examples.is_empty() || std::thread::panicking(), "{path}: not run: {examples:#?}");
    }
}

#[test]
fn commands_are_separated_from_output_and_prose() {
    let found = examples("$ no\n```console\n$ a |\n  b\nout\n$ c <<'EOF'\n$ d\nEOF\n```\n```yaml\ne: f\n```");
    let found: Vec<_> = found.iter().map(|example| (&*example.command, &*example.output)).collect();
    assert_eq!(found, [("a |\n  b", "out\n"), ("c <<'EOF'\n$ d\nEOF", "")]);
}

#[test]
fn output_is_compared_by_whole_lines() {
    assert!(shows("a   b\nc\nd\ne 12\nf\n", "a b\n…\ne …\n"));
    assert!(shows("a\nb", "a\n…\nb"));
    assert!(!shows("112 series", "12 series") && !shows("21.55", "21.5") && !shows("", "[]"));
}

#[test]
#[should_panic(expected = "not run")]
fn a_command_that_is_left_out_fails_the_test() {
    drop(Page { path: "page.md", examples: examples("```\n$ a\n```") });
}
