//! Lists the tests of the workspace and of the web page.

use crate::process::output;
use crate::{ui, workspace};
use anyhow::{Context, Result};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::process::{Command, Stdio};

#[derive(Clone, Debug, Default)]
pub struct Test {
    /// The package and the test's path in it, such as `storage::wal::tests::keeps_order`.
    pub name: String,
    /// Nextest's id of the test binary; `None` for a test of the web page.
    pub binary: Option<String>,
    /// The reason in its `#[ignore = "needs …"]`.
    pub ignore_reason: Option<String>,
}

impl Test {
    pub fn package(&self) -> &str {
        self.name.split_once("::").map_or("", |(package, _)| package)
    }

    /// Returns the name without the package.
    pub fn local_name(&self) -> &str {
        self.name.split_once("::").map_or(&self.name, |(_, rest)| rest)
    }
}

/// Runs `list`, a `cargo nextest list`, and returns its tests.
pub fn rust_tests(mut list: Command) -> Result<Vec<Test>> {
    let json: Value =
        serde_json::from_str(&output(list.arg("--message-format=json").stderr(Stdio::inherit()))?)?;
    let mut tests = Vec::new();
    for (binary, suite) in json["rust-suites"].as_object().context("nextest lists no test binaries")? {
        let field = |name: &str| suite[name].as_str().with_context(|| format!("{binary} has no {name}"));
        let cases = suite["testcases"].as_object().with_context(|| format!("{binary} has no test cases"))?;
        let ignored: Vec<_> = cases.keys().filter(|name| cases[*name]["ignored"] == true).collect();
        // Only libtest knows the reasons. It prints them when asked to run ignored tests.
        let printed = match ignored.is_empty() {
            true => String::new(),
            false => output(Command::new(field("binary-path")?).arg("--exact").args(&ignored))?,
        };
        for name in cases.keys() {
            tests.push(Test {
                name: format!("{}::{name}", field("package-name")?),
                binary: Some(binary.clone()),
                ignore_reason: ignored.contains(&name).then(|| ignore_reason(&printed, name).to_owned()),
            });
        }
    }
    Ok(tests)
}

fn ignore_reason<'a>(printed: &'a str, name: &str) -> &'a str {
    let start = format!("test {name} ");
    let line = printed.lines().find(|line| line.starts_with(&start));
    line.and_then(|line| line.split_once("... ignored, ")).map_or("", |(_, reason)| reason)
}

/// Returns the web page's tests. They are read from the sources, so that they can be named where Node.js is missing.
pub fn page_tests() -> Result<Vec<Test>> {
    let mut tests = Vec::new();
    for entry in fs::read_dir(workspace::root().join("ui/tests"))? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with(".spec.ts") {
            tests.extend(titles(&fs::read_to_string(&path)?).map(|title| Test {
                name: format!("{}::{title}", ui::PACKAGE),
                binary: None,
                ignore_reason: Some("needs chromium".into()),
            }));
        }
    }
    Ok(tests)
}

fn titles(source: &str) -> impl Iterator<Item = &str> {
    let calls = source.match_indices("test(").filter(|(at, _)| source[..*at].ends_with(char::is_whitespace));
    calls.map(|(at, _)| {
        let title =
            source[at + "test(".len()..].trim_start().strip_prefix('"').and_then(|rest| rest.split_once('"'));
        title.expect("the title of a test is a string in double quotes").0
    })
}

/// Returns nextest's arguments that select exactly these tests.
pub fn filters(tests: &[&Test]) -> Vec<String> {
    let mut by_binary: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for test in tests {
        let binary = test.binary.as_deref().expect("BUG: a test of the page is given to nextest");
        by_binary.entry(binary).or_default().push(test.local_name().to_owned());
    }
    let filter = |(binary, names): (&str, Vec<String>)| {
        format!("--filterset=binary_id(={binary}) & test(/^({})$/)", names.join("|"))
    };
    by_binary.into_iter().map(filter).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_of_an_ignored_test_is_found() {
        let printed = "test a::b ... ignored, needs root\ntest a - should panic ... ignored, needs x\ntest c ... ignored\n";
        assert_eq!(
            ["a::b", "a", "c"].map(|name| ignore_reason(printed, name)),
            ["needs root", "needs x", ""]
        );
    }

    #[test]
    fn titles_are_found_in_nested_and_wrapped_calls() {
        let source = "\ntest(\"one\", () => /x/.test(y));\ntest.describe(() => {\n  test(\n    \"two, too\",";
        assert_eq!(titles(source).collect::<Vec<_>>(), ["one", "two, too"]);
    }
}
