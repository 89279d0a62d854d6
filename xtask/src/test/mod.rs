//! `cargo xtask test`: selects tests, provides what they need, runs them, and counts the results.
//!
//! Rust tests run through `cargo-nextest` (`.config/nextest.toml`), and the web page's through Playwright.

mod catalog;
mod full;
mod needs;
mod tally;
mod tiers;

use crate::process::must;
use crate::{peers, ui, workspace};
use anyhow::{Context, Result, ensure};
use catalog::Test;
use needs::Environment;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use tally::Tally;

#[derive(clap::Args)]
pub struct Options {
    /// Run the rest of the default tier: clusters, other programs, the simulator, the operator and the web page
    #[arg(long, conflicts_with_all = ["full", "package", "name"])]
    rest: bool,
    /// Run all slow tests too; without a package or name, also the release build, fuzz targets and long random runs
    #[arg(long)]
    full: bool,
    /// Build and test only this package; `ui` is the web page
    #[arg(short, long)]
    package: Option<String>,
    /// Skip the tests that need other programs, such as Prometheus, Kubernetes and Chromium
    #[arg(long)]
    without_peers: bool,
    /// Start nodes from the release build, for measurements
    #[arg(long)]
    release: bool,
    /// Run the tests whose name contains this, slow or not, and show their output
    name: Option<String>,
}

/// The package that enables the dependency features of the whole workspace, so that all test runs share one build.
pub const FEATURES_PACKAGE: &str = "test-features";
/// Packages whose tests start the programs of other packages.
const START_PROGRAMS: [&str; 4] = ["tests", "kubernetes", "xtask", ui::PACKAGE];

/// The last lines of a run of the database's own tests.
const LEFT_OUT: &str = "\
This run left out the slow tests, those that need other programs or test data, and the tests of clusters, the simulator,
the operator and the web page. `cargo xtask test --rest` runs the rest of the default tier, and `--full` everything.";

/// The packages that a run builds.
#[derive(Clone, Copy, PartialEq)]
enum Packages<'a> {
    All,
    /// The default members of the workspace.
    Database,
    One(&'a str),
}

pub fn run(options: &Options) -> Result<ExitCode> {
    let (package, name) = match options.name.as_deref().and_then(|name| name.strip_prefix("ui::")) {
        Some(words) => (Some(ui::PACKAGE), Some(words)),
        // The package in the folder `server` is named after its program.
        None => (
            options.package.as_deref().map(|p| if p == "server" { "sarsen" } else { p }),
            options.name.as_deref(),
        ),
    };
    let is_whole = (options.rest || options.full) && package.is_none() && name.is_none();
    let packages = match package {
        Some(package) => Packages::One(package),
        None if is_whole || name.is_some() => Packages::All,
        None => Packages::Database,
    };
    let mut tally = Tally::default();
    let mut environment = Environment::new(options.without_peers);
    tally.begin("build");
    let nextest = peers::nextest()?;
    let runner = std::thread::scope(|scope| {
        if is_whole {
            scope.spawn(|| environment.download());
        }
        Runner::new(nextest, packages, name.is_some())
    })?;
    let mut tests = runner.list()?;
    if is_whole {
        tiers::check(&tests)?;
    }
    if let Some(name) = name {
        tests.retain(|test| test.name.contains(name));
        ensure!(!tests.is_empty(), "no test has {name:?} in its name");
    }
    let listed = tests.len();
    if !options.full && name.is_none() {
        tests.retain(tiers::is_default);
        environment.set("SIM_SEEDS", std::env::var_os("SIM_SEEDS").unwrap_or(tiers::SIM_SEEDS.into()));
    } else {
        environment.set("NEXTEST_PROFILE", "full");
        environment.set("CRASH_SHARE", std::env::var_os("CRASH_SHARE").unwrap_or("0/1".into()));
    }
    let left_out = listed - tests.len();
    if options.rest || packages == Packages::Database {
        let members = workspace::default_members()?;
        tests.retain(|test| tiers::is_own(test, &members) != options.rest);
    }
    if options.release {
        environment.set("SARSEN_BIN", full::build_release()?);
    }

    tally.begin("other programs");
    let tests = environment.provide_for(tests, &mut tally)?;
    let is_now = |test: &&Test| !(is_whole && tiers::is_release_only(test));
    runner.run(&tests.iter().filter(is_now).cloned().collect::<Vec<_>>(), &environment, &mut tally)?;
    if is_whole && options.full {
        full::run(&runner, &tests, environment, &mut tally)?;
    }

    println!();
    if name.is_none() {
        tally.print_times();
    }
    if packages == Packages::Database {
        println!("{LEFT_OUT}");
    } else if left_out > 0 {
        println!("{left_out} slow tests were left out; `--full` runs them");
    }
    let is_ci = std::env::var("CI").is_ok_and(|value| value == "true");
    // A clone without the outside data sets cannot run every test.
    let has_test_data = std::env::var_os("SARSEN_TEST_DATA").is_some_and(|dir| PathBuf::from(dir).is_dir());
    Ok(if tally.report(is_ci && has_test_data) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Builds the database and the operator with the features of the tests.
pub fn build_programs() -> Result<()> {
    // `--example` makes Cargo count dev-dependencies when it resolves features.
    let packages =
        ["sarsen", "operator", "xtask", FEATURES_PACKAGE].into_iter().flat_map(|name| ["-p", name]);
    must(workspace::cargo().args(["build", "--bins", "--example", "xtask"]).args(packages))
}

/// Builds, lists and runs tests.
struct Runner<'a> {
    packages: Packages<'a>,
    nextest: PathBuf,
    /// Whether the output of passing tests is shown.
    is_verbose: bool,
}

impl<'a> Runner<'a> {
    fn new(nextest: PathBuf, packages: Packages<'a>, is_verbose: bool) -> Result<Runner<'a>> {
        match packages {
            Packages::All => {
                must(workspace::cargo().args(["build", "--workspace", "--bins", "--tests"]))?;
            }
            Packages::Database => {}
            Packages::One(package) => {
                let mut known = workspace::packages()?;
                known.retain(|name| name != FEATURES_PACKAGE);
                known.push(ui::PACKAGE.into());
                ensure!(
                    known.iter().any(|name| name == package),
                    "no package {package:?}; try {}",
                    known.join(", ")
                );
                if START_PROGRAMS.contains(&package) {
                    build_programs()?;
                }
            }
        }
        Ok(Runner { packages, nextest, is_verbose })
    }

    fn nextest(&self, subcommand: &str) -> Command {
        let mut command = workspace::at_root(Command::new(&self.nextest));
        command.args(["nextest", subcommand, "--tests", "--run-ignored=all"]);
        match self.packages {
            Packages::All => command.arg("--workspace"),
            Packages::Database => &mut command,
            Packages::One(package) => command.args(["-p", package, "-p", FEATURES_PACKAGE]),
        };
        command
    }

    fn list(&self) -> Result<Vec<Test>> {
        let mut tests = Vec::new();
        if self.packages != Packages::One(ui::PACKAGE) {
            tests.extend(catalog::rust_tests(self.nextest("list")).context("building the tests")?);
        }
        if matches!(self.packages, Packages::All | Packages::One(ui::PACKAGE)) {
            tests.extend(catalog::page_tests()?);
        }
        tests.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(tests)
    }

    fn run(&self, tests: &[Test], environment: &Environment, tally: &mut Tally) -> Result<()> {
        let (rust, page): (Vec<&Test>, Vec<&Test>) = tests.iter().partition(|test| test.binary.is_some());
        if !rust.is_empty() {
            tally.begin("tests");
            let mut command = self.nextest("run");
            command.args(catalog::filters(&rust));
            if self.is_verbose {
                command.arg("--success-output=immediate");
            }
            tally.follow(environment.apply(&mut command), Some(rust.len()))?;
        }
        // Some tests of the page measure time, so they have the machine to themselves.
        if !page.is_empty() {
            tally.begin("tests of the web page");
            let mut command = ui::tests(page.iter().map(|test| test.local_name()))?;
            tally.follow(environment.apply(&mut command), Some(page.len()))?;
        }
        Ok(())
    }
}
