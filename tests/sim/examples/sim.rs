//! `cargo xtask sim`: runs seeds of the simulator.

use anyhow::{Context, Result, bail, ensure};
#[cfg(feature = "planted-bugs")]
use planted::Bug;
use sim::Report;
use sim::history::{self, Script};
use sim::scenario;
use sim::suite::{Tally, run_all};
use std::hash::{BuildHasher, RandomState};
use std::io::Write;
use std::process::ExitCode;

/// The system allocator would take a sixth of a run's time.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    run().unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::from(2)
    })
}

fn run() -> Result<ExitCode> {
    let mut seed = None;
    let mut script = None;
    let mut shrinks = false;
    let mut first = 0;
    let mut seeds = 1_000;
    let mut has_all_scenarios = false;
    let mut has_histories = false;
    let mut is_fresh = false;
    let mut threads = 2;
    let mut trace = false;
    #[cfg(feature = "planted-bugs")]
    let mut bug = None;
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        let mut number = || -> Result<u64> {
            match args.next().map(|text| text.parse()) {
                Some(Ok(number)) => Ok(number),
                _ => bail!("{arg} takes a number"),
            }
        };
        match arg.as_str() {
            "--seed" => seed = Some(number()?),
            "--first" => first = number()?,
            "--seeds" => seeds = number()?,
            "--threads" => threads = number()? as usize,
            "--all-scenarios" => has_all_scenarios = true,
            "--histories" => has_histories = true,
            "--fresh" => is_fresh = true,
            "--trace" => trace = true,
            "--script" => script = Some(read_script(&args.next().context("--script takes a file")?)?),
            "--shrink" => shrinks = true,
            #[cfg(feature = "planted-bugs")]
            "--planted" => return sim::planted::refresh().map(|()| ExitCode::SUCCESS),
            #[cfg(feature = "planted-bugs")]
            "--plant" => {
                let name = args.next().unwrap_or_default();
                bug = Some(
                    Bug::ALL
                        .iter()
                        .copied()
                        .find(|bug| format!("{bug:?}") == name)
                        .context("there is no such planted bug")?,
                );
            }
            _ => bail!(
                "{arg} is unknown; there are --seed N, --script FILE, --trace, --shrink, --first N, --seeds N, --all-scenarios, --histories, --fresh and --threads N"
            ),
        }
    }
    let prepare = || {
        #[cfg(feature = "planted-bugs")]
        planted::activate(bug);
    };
    prepare();
    if trace {
        sim::trace::capture_log();
    }
    let script = script.or(seed.filter(|seed| *seed >= history::FIRST_SEED).map(history::generate));
    if shrinks {
        return print_shrunk(script.context("--shrink needs a script, or the seed of a history")?);
    } else if let Some(script) = script {
        return print(&history::run(&script, trace));
    } else if let Some(seed) = seed {
        return print(&sim::run(seed, trace));
    }

    if is_fresh {
        first = RandomState::new().hash_one(0) % scenario::OFFSET_MAX;
        has_all_scenarios = !has_histories;
    }
    if has_histories && first < history::FIRST_SEED {
        first += history::FIRST_SEED;
    }

    let mut ranges = vec![("seeds", first..first + seeds)];
    if has_all_scenarios {
        ensure!(
            first <= scenario::OFFSET_MAX,
            "with all scenarios, --first is at most {}",
            scenario::OFFSET_MAX
        );
        ranges = scenario::ALL.iter().map(|scenario| (scenario.name, scenario.seeds(first, seeds))).collect();
    }

    let mut failed = Vec::new();
    let mut is_weak = false;
    for (name, seeds) in ranges {
        println!("{name}: {seeds:?}");
        let tally = run_all(seeds, threads, prepare);
        println!("{tally}");
        is_weak |= first >= history::FIRST_SEED && print_weaknesses(&tally);
        failed.extend(tally.failures.iter().map(|report| report.seed));
    }

    println!("failing seeds: {failed:?}");
    Ok(if failed.is_empty() && !is_weak { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Prints the operations and checks that histories have not exercised, and returns whether there are any.
fn print_weaknesses(tally: &Tally) -> bool {
    let idle = history::missing_effects(&tally.effects);
    if !idle.is_empty() {
        println!("never took effect, which is a failure unless the run is too short: {idle:?}");
    }

    let excused = tally.verdicts.mostly_excused();
    if !excused.is_empty() {
        println!("these checks were mostly excused: {excused:?}");
    }
    !idle.is_empty() || !excused.is_empty()
}

fn read_script(path: &str) -> Result<Script> {
    std::fs::read_to_string(path).map_err(Into::into).and_then(|text| text.parse()).context(path.to_owned())
}

/// Prints a short script that shows the failure of `script`.
fn print_shrunk(script: Script) -> Result<ExitCode> {
    let (script, message) = history::shrink(script).context("the history does not fail in this way")?;
    print!("# {message}\n{script}");
    Ok(ExitCode::SUCCESS)
}

fn print(report: &Report) -> Result<ExitCode> {
    if let Some(text) = &report.trace {
        std::io::stdout().write_all(text.as_bytes())?;
    }
    let Report { seed, events, faults, acknowledged, answered, simulated_ms, effects, .. } = report;
    if effects.is_empty() {
        println!(
            "seed {seed}: {events} events, {faults} faults, {acknowledged} rows acknowledged, {answered:?} requests answered and failed, {simulated_ms} ms"
        );
    } else {
        println!("{}{events} events: {effects:?}", report.verdicts);
    }
    report.remarks.iter().for_each(|remark| println!("note: {remark}"));
    report.violation.iter().for_each(|violation| println!("FAILED {violation}"));
    Ok(if report.violation.is_none() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
