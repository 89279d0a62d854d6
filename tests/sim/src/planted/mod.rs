//! The table in `tests/sim/planted.md`, which lists the check and the seed that catch each planted bug.

#[cfg(test)]
mod tests;

use crate::checks::Check;
use crate::suite::guarded;
use anyhow::{Context, Result};
use planted::Bug;

const TABLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/planted.md");
/// Maximum number of seeds to search. The rarest bugs show in one of several hundred.
const SEEDS_MAX: u64 = 2_000;
/// Number of seeds from which a search is reported as long.
const LONG_SEARCH: u64 = 20;

struct Row<'a> {
    line: &'a str,
    check: &'a str,
    /// Relative to the first seed of the bug's scenario. `None` if a script catches the bug.
    seed: Option<u64>,
}

impl<'a> Row<'a> {
    fn find(table: &'a str, bug: Bug) -> Result<Row<'a>> {
        let line = table.lines().find(|line| line.starts_with(&format!("| `{bug:?}` |")));
        let line = line.with_context(|| format!("{TABLE} has no row for {bug:?}"))?;
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        Ok(Row { line, check: cells[3], seed: cells[4].parse().ok() })
    }
}

/// Returns the first seed of the scenario that can detect a bug.
fn first_seed(bug: Bug) -> u64 {
    use Bug::*;
    match bug {
        _ if bug >= SkipRestore => crate::rules::FIRST_SEED,
        _ if (AgreeAlone..TrustSender).contains(&bug) => crate::history::FIRST_SEED,
        ExpireUnsummarized | KeepStaleSummaries | SummariesIgnoreHead => crate::history::FIRST_SEED,
        IgnoreSeriesRoom => crate::full::FIRST_SEED,
        RestartScan => crate::large::FIRST_SEED,
        DropUnreadable => crate::outage::FIRST_SEED,
        SkipSalvage | TrustDamagedPeers => crate::rot::FIRST_SEED,
        _ => 0,
    }
}

/// Returns a seed with which `check` catches a bug. The search begins at `first`, which saves most of its time. Any
/// change of timing may shift the seed.
fn search(bug: Bug, check: &str, first: u64) -> Result<u64> {
    let mut others = Vec::new();
    let seeds = (first..SEEDS_MAX).chain(0..first).map(|seed| first_seed(bug) + seed);
    planted::activate(Some(bug));
    let caught = seeds.map(guarded).find(|report| {
        let Some(violation) = &report.violation else { return false };
        others.push(violation.check);
        violation.check != Check::Panic && format!("{:?}", violation.check) == check
    });
    planted::activate(None);
    let report = caught.with_context(|| {
        format!("{check} does not catch {bug:?} in {SEEDS_MAX} seeds; other failures: {others:?}")
    })?;
    let seed = report.seed - first_seed(bug);
    let tried = (seed + SEEDS_MAX - first) % SEEDS_MAX + 1;
    if tried > LONG_SEARCH {
        println!("the search for {bug:?} took {tried} seeds");
    }
    Ok(seed)
}

/// Updates the seeds in the table.
pub fn refresh() -> Result<()> {
    let mut table = std::fs::read_to_string(TABLE)?;
    for bug in Bug::ALL.iter().copied() {
        let Row { line, check, seed: Some(old) } = Row::find(&table, bug)? else { continue };
        let new = search(bug, check, old)?;
        if new != old {
            println!("{bug:?}: seed {old} is now {new}");
            table = table.replace(line, &line.replace(&format!("| {old} |"), &format!("| {new} |")));
            std::fs::write(TABLE, &table)?;
        }
    }
    Ok(())
}
