//! The table in `tests/sim/planted.md`, which lists the check and the seed that catch each planted bug.

#[cfg(test)]
mod tests;

use crate::checks::Check;
use crate::suite::{Mistake, first_catch};
use anyhow::{Context, Result};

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
    fn find(table: &'a str, mistake: Mistake) -> Result<Row<'a>> {
        let line = table.lines().find(|line| line.starts_with(&format!("| `{mistake:?}` |")));
        let line = line.with_context(|| format!("{TABLE} has no row for {mistake:?}"))?;
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        Ok(Row { line, check: cells[3], seed: cells[4].parse().ok() })
    }
}

/// Returns a seed with which `check` catches a bug. The search begins at `first`, which saves most of its time. Any
/// change of timing may shift the seed.
fn search(mistake: Mistake, check: &str, first: u64) -> Result<u64> {
    let mut others = Vec::new();
    let seeds = (first..SEEDS_MAX).chain(0..first).map(|seed| mistake.first_seed() + seed);
    let caught = first_catch(mistake, seeds, |violation| {
        others.push(violation.check);
        violation.check != Check::Panic && format!("{:?}", violation.check) == check
    });
    let report = caught.with_context(|| {
        format!("{check} does not catch {mistake:?} in {SEEDS_MAX} seeds; other failures: {others:?}")
    })?;
    let seed = report.seed - mistake.first_seed();
    let tried = (seed + SEEDS_MAX - first) % SEEDS_MAX + 1;
    if tried > LONG_SEARCH {
        println!("the search for {mistake:?} took {tried} seeds");
    }
    Ok(seed)
}

/// Updates the seeds in the table.
pub fn refresh() -> Result<()> {
    let mut table = std::fs::read_to_string(TABLE)?;
    for mistake in Mistake::all() {
        let Row { line, check, seed: Some(old) } = Row::find(&table, mistake)? else { continue };
        let new = search(mistake, check, old)?;
        if new != old {
            println!("{mistake:?}: seed {old} is now {new}");
            table = table.replace(line, &line.replace(&format!("| {old} |"), &format!("| {new} |")));
            std::fs::write(TABLE, &table)?;
        }
    }
    Ok(())
}
