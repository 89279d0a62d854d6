//! Counts the results of all test runners.

use anyhow::{Context, Result};
use std::io::{BufRead, BufReader, Write};
use std::process::Command;
use std::time::Instant;

/// Maximum number of lines of one panic that are repeated at the end of a run.
const PANIC_LINES_MAX: usize = 12;
/// Width of the column in which nextest right-aligns `FAIL` or `Summary`.
const STATUS_WIDTH: usize = 12;
/// Number of tests in the list of the slowest.
const SLOWEST: usize = 20;

#[derive(Debug, Default)]
pub struct Tally {
    passed: usize,
    failed: usize,
    /// Skipped tests, each with the reason.
    skipped: Vec<String>,

    /// Names of the failed tests.
    failures: Vec<String>,
    /// The first lines of each panic. They are repeated, because a long log is often read only from its end.
    panics: Vec<String>,
    /// Number of lines that may still be kept of the current panic.
    panic_lines_left: usize,

    /// The stages of the run, each with its start.
    stages: Vec<(&'static str, Instant)>,
    /// The tests that have passed, each with its duration in seconds.
    durations: Vec<(f64, String)>,
}

impl Tally {
    /// Ends the current stage, and starts the next.
    pub fn begin(&mut self, stage: &'static str) {
        self.stages.push((stage, Instant::now()));
    }

    /// Prints the slowest tests, and the duration of each stage.
    pub fn print_times(&mut self) {
        self.durations.sort_by(|a, b| b.0.total_cmp(&a.0));
        for (seconds, test) in self.durations.iter().take(SLOWEST) {
            println!("SLOWEST {seconds:>6.0} s  {test}");
        }
        let ends = self.stages.iter().skip(1).map(|(_, start)| *start).chain([Instant::now()]);
        for ((stage, start), end) in self.stages.iter().zip(ends) {
            println!("STAGE   {:>6} s  {stage}", (end - *start).as_secs());
        }
    }

    /// Runs a test runner, passes its output on, and counts its results. `expected` is the number of selected tests.
    pub fn follow(&mut self, command: &mut Command, expected: Option<usize>) -> Result<()> {
        let (passed, failed) = (self.passed, self.failed);
        let (reader, writer) = std::io::pipe()?;
        let mut child =
            command.stdout(writer.try_clone()?).stderr(writer).spawn().context("starting the tests")?;
        // Closes this process's ends of the pipe.
        command.stdout(std::io::stdout()).stderr(std::io::stderr());
        for line in BufReader::new(reader).split(b'\n') {
            let line = String::from_utf8_lossy(&line?).into_owned();
            writeln!(std::io::stdout(), "{line}")?;
            self.line(&line);
        }
        let status = child.wait()?;
        let run = self.passed - passed + self.failed - failed;
        // A runner that died, or that missed a selected test, must not look green.
        if self.failed == failed && (!status.success() || expected.is_some_and(|expected| expected != run)) {
            let program = command.get_program().display();
            self.fail(format!(
                "{program} ended with {status} after {run} of {} tests",
                expected.unwrap_or(run)
            ));
        }
        Ok(())
    }

    /// Reads one line of nextest or libtest. Nextest indents the output of tests, so that output does not count.
    fn line(&mut self, line: &str) {
        self.keep_panic(line.trim_start());
        if let Some(result) = line.strip_prefix("test result: ") {
            self.passed += number_before(result, " passed");
            self.failed += number_before(result, " failed");
        } else if let Some(name) =
            line.strip_prefix("test ").and_then(|test| test.strip_suffix(" ... FAILED"))
        {
            self.failures.push(name.into());
        } else if let Some((status, rest)) = line.split_once(" [")
            && let Some((seconds, rest)) = rest.split_once("s] ")
            && status.len() == STATUS_WIDTH
        {
            let status = status.trim_start();
            let name = rest.rsplit(") ").next().unwrap_or(rest).to_owned();
            if status == "Summary" {
                let passed = number_before(rest, " passed");
                self.passed += passed;
                self.failed += number_before(rest, " test") - passed;
            } else if status == "PASS" {
                self.durations.extend(seconds.trim().parse().ok().map(|seconds| (seconds, name)));
            } else if ["FAIL", "TIMEOUT", "SIG"].iter().any(|start| status.starts_with(start)) {
                self.failures.extend((!self.failures.contains(&name)).then_some(name));
            }
        }
    }

    fn keep_panic(&mut self, line: &str) {
        let is_panic = line.starts_with("thread '") && line.contains(" panicked at ");
        // The web page's tests report with the second form.
        if is_panic || line.starts_with("failed at ") {
            self.panic_lines_left = PANIC_LINES_MAX;
        } else if line.is_empty() || line.starts_with("note: run with") || line == "stack backtrace:" {
            self.panic_lines_left = 0;
        }
        if self.panic_lines_left > 0 {
            self.panic_lines_left -= 1;
            self.panics.push(line.into());
        }
    }

    /// Counts a step as one test, and returns its value if it succeeded.
    pub fn count<T>(&mut self, name: &str, result: Result<T>) -> Option<T> {
        match &result {
            Ok(_) => self.passed += 1,
            Err(error) => self.fail(format!("{name}: {error:#}")),
        }
        result.ok()
    }

    pub fn skip(&mut self, name: &str, reason: &str) {
        self.skipped.push(format!("{name}: {reason}"));
    }

    pub fn fail(&mut self, name: String) {
        self.failed += 1;
        self.failures.push(name);
    }

    /// Prints the skipped and failed tests and the summary, and returns whether the run has passed.
    pub fn report(mut self, is_ci: bool) -> bool {
        if is_ci {
            for test in std::mem::take(&mut self.skipped) {
                self.fail(format!("{test} (with CI=true and the test data, a skipped test fails)"));
            }
        }
        self.skipped.iter().for_each(|test| println!("SKIPPED  {test}"));
        if self.failed > 0 {
            self.panics.iter().for_each(|line| println!("{line}"));
        }
        self.failures.iter().for_each(|test| println!("FAILED   {test}"));
        println!("{}", self.summary());
        self.failed == 0
    }

    fn summary(&self) -> String {
        let mut text = format!("{} passed, {} failed", self.passed, self.failed);
        if !self.skipped.is_empty() {
            text += &format!(", {} skipped", self.skipped.len());
        }
        text
    }
}

fn number_before(text: &str, word: &str) -> usize {
    let digits = text.split(word).next().unwrap_or_default();
    digits.rsplit(|c: char| !c.is_ascii_digit()).next().and_then(|n| n.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the tally of a runner that prints `text` and exits with `code`.
    fn follow(text: &str, code: u8, expected: Option<usize>) -> Tally {
        let (mut tally, mut runner) = (Tally::default(), Command::new("sh"));
        tally.follow(runner.args(["-c", &format!("echo \"$0\"; exit {code}"), text]), expected).unwrap();
        tally
    }

    #[test]
    fn results_of_several_runners_are_summed_and_failures_are_named() {
        let text = "        FAIL [   0.010s] (2/4) storage wal::survives
    test result: FAILED. 0 passed; 1 failed; 0 ignored
         Summary [   1.000s] 9 tests run: 9 passed
     Summary [   9.000s] 4 tests run: 2 passed (1 slow), 1 failed, 1 timed out, 7 skipped
        FAIL [   0.010s] (2/4) storage wal::survives
     TIMEOUT [ 900.000s] (4/4) storage::it hangs
test ui::a page ... FAILED
test result: FAILED. 12 passed; 1 failed; finished in 10s";
        let tally = follow(text, 1, None);
        assert_eq!(tally.summary(), "14 passed, 3 failed");
        assert_eq!(tally.failures, ["storage wal::survives", "storage::it hangs", "ui::a page"]);
    }

    #[test]
    fn the_duration_of_a_passed_test_is_kept() {
        let tally = follow("        PASS [  12.500s] ( 2/40) storage wal::survives", 0, None);
        assert_eq!(tally.durations, [(12.5, "storage wal::survives".to_owned())]);
    }

    #[test]
    fn the_message_of_a_panic_is_kept_without_the_rest_of_the_output() {
        let panic = ["thread 'wal::survives' (71) panicked at src/wal.rs:9:5:", "assertion failed: synced"];
        let text = format!("    SEED=7\n\n    {}\n    stack backtrace:\n    0: main", panic.join("\n    "));
        assert_eq!(follow(&text, 1, None).panics, panic);
    }

    #[test]
    fn a_runner_that_dies_or_misses_a_selected_test_fails() {
        let text = "     Summary [   9.000s] 5 tests run: 5 passed, 0 skipped";
        assert_eq!(follow(text, 0, Some(5)).summary(), "5 passed, 0 failed");
        assert_eq!(follow(text, 1, Some(5)).summary(), "5 passed, 1 failed");
        assert_eq!(follow(text, 0, Some(6)).summary(), "5 passed, 1 failed");
    }

    #[test]
    fn a_skipped_test_is_counted_and_fails_only_in_ci() {
        let tally = || {
            let mut tally = Tally::default();
            tally.skip("a", "needs root");
            tally
        };
        assert_eq!(tally().summary(), "0 passed, 0 failed, 1 skipped");
        assert!(tally().report(false) && !tally().report(true));
    }
}
