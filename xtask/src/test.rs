//! `cargo xtask test`: every test of the workspace.
//!
//! Tests that need a program from outside are marked `#[ignore = "needs …"]`, so that a plain `cargo test` works
//! everywhere. Here they run too, unless `--without-peers` says otherwise, and then each one that is skipped is named.

use crate::process::{must, output};
use crate::tally::Tally;
use crate::{peers, sim, ui, workspace};
use anyhow::{Context, Result};
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, ExitCode, Stdio};
use std::thread;

#[derive(clap::Args)]
pub struct Options {
    /// Skip, loudly, the tests that need Debian's prometheus, prometheus-node-exporter, victoria-metrics and chromium
    #[arg(long)]
    without_peers: bool,
    /// Start real processes from the release build, which takes minutes more to make; for figures
    #[arg(long)]
    release: bool,
    /// Only tests whose name contains this; `ui::` or `ui::WORDS` for those of the web page
    filter: Option<String>,
}

/// All packages, with the mistakes that the simulator can make on purpose. The programs have them too and never make one.
pub const EVERYTHING: [&str; 3] = ["--workspace", "--features", "tests/planted-bugs"];

/// The modules of the tests that need Kubernetes.
const KUBERNETES_TESTS: [&str; 2] = ["kubernetes::operator::", "kubernetes::machines::"];
/// How many of them run at a time, beside all others: they wait more than they compute.
const KUBERNETES_THREADS: &str = "--test-threads=2";
/// The module of the tests that install the packages.
const PACKAGE_TESTS: &str = "package::tests::";

pub fn run(options: &Options) -> Result<ExitCode> {
    let path = if options.without_peers { None } else { Some(peers::ensure()?) };
    // The programs that tests start, with the tests themselves: asked for one by one they would have other features, and
    // most dependencies would be built twice.
    must(workspace::cargo().args(["build", "--bins", "--tests"]).args(EVERYTHING))?;

    let mut everything = tests(&[]);
    if options.release {
        must(workspace::cargo().args(["build", "--release", "--package", "sarsen"]))?;
        everything.env("SARSEN_BIN", workspace::sarsen()?);
    }
    everything.args(&options.filter).arg("--");
    let is_whole = options.filter.is_none();
    let mut runs = vec![];
    let mut tally = Tally::default();
    if let Some(path) = path {
        everything.arg("--include-ignored");
        let kubernetes = peers::kubernetes(&path)?;
        if kubernetes.is_err() || is_whole {
            everything.args(KUBERNETES_TESTS.iter().flat_map(|tests| ["--skip", tests]));
        }
        if let Err(missing) = &kubernetes {
            tally.ignored = KUBERNETES_TESTS.map(|tests| format!("{tests}*: {missing}")).into();
        } else if is_whole {
            let mut beside = tests(&["--test", "it"]);
            beside.args(["--", "--include-ignored", KUBERNETES_THREADS]).args(KUBERNETES_TESTS);
            runs.push(beside);
        }
        if !peers::is_debian() || output(Command::new("id").arg("-u"))?.trim() != "0" {
            everything.args(["--skip", PACKAGE_TESTS]);
            tally.ignored.push(format!("{PACKAGE_TESTS}*: need root on Debian"));
        }
        let path = kubernetes.unwrap_or(path);
        runs.push(everything);
        for run in &mut runs {
            run.env("PATH", &path);
        }
    } else {
        runs.push(everything);
    }
    thread::scope(|scope| {
        // A build that fails here fails again, and is counted, when the seeds run.
        is_whole.then(|| scope.spawn(sim::build_in_idle_time));
        let runs: Vec<_> = runs.iter_mut().map(|run| scope.spawn(|| follow(run))).collect();
        runs.into_iter()
            .try_for_each(|run| run.join().expect("BUG: a run panicked").map(|run| tally.add(run)))
    })?;
    // The seeds print their speed and some tests of the page measure time, so each has the machine to itself.
    if is_whole {
        tally.count("the simulator's seeds", sim::test());
    }
    test_page(options, &mut tally)?;

    println!();
    for test in &tally.ignored {
        println!("SKIPPED  {test}");
    }
    for line in &tally.panics {
        println!("{line}");
    }
    for test in &tally.failures {
        println!("FAILED   {test}");
    }
    println!("{}", tally.summary());
    Ok(if tally.failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs the tests of the web page.
fn test_page(options: &Options, tally: &mut Tally) -> Result<()> {
    let filter = options.filter.as_deref();
    if filter.is_some_and(|filter| !filter.starts_with(ui::PREFIX)) {
        return Ok(());
    }
    let command = match options.without_peers {
        true => Ok(Err("needs chromium and Node.js".to_owned())),
        false => ui::tests(filter, options.release),
    };
    match command {
        Ok(Ok(mut command)) => tally.add(follow(command.stdout(Stdio::piped()))?),
        Ok(Err(missing)) => tally.ignored.push(format!("{}*: {missing}", ui::PREFIX)),
        // A download that fails must not cost the results of the other tests.
        Err(error) => tally.fail(format!("{}*: {error:#}", ui::PREFIX)),
    }
    Ok(())
}

fn tests(which: &[&str]) -> Command {
    let mut command = workspace::cargo();
    command.args(["test", "--no-fail-fast"]).args(EVERYTHING).args(which).stdout(Stdio::piped());
    command
}

/// Runs tests, passes on what they print, and counts them.
fn follow(command: &mut Command) -> Result<Tally> {
    let mut tally = Tally::default();
    let mut child = command.spawn().context("starting cargo test")?;
    let mut lines = BufReader::new(child.stdout.take().context("cargo test's output was not captured")?);
    let mut line = vec![];
    // Tests may print anything; lines are passed on as the bytes that they are.
    while lines.read_until(b'\n', &mut line).context("reading the output of cargo test")? > 0 {
        std::io::stdout().write_all(&line).context("passing on the output of cargo test")?;
        tally.line(String::from_utf8_lossy(&line).trim_end());
        line.clear();
    }
    let success = child.wait().context("waiting for cargo test")?.success();
    tally.exited(success);
    Ok(tally)
}
