//! `sarsen delete`.

use crate::args::{InNamespace, Remote, TimeRangeArgs};
use crate::output::{Output, print_json, read};
use crate::{http, query};
use anyhow::bail;
use common::time;

const DELETE: &str = "/api/v1/admin/tsdb/delete_series";

/// Counts the matching samples, and deletes them if the user confirmed it.
pub fn run(
    selectors: &[String],
    between: &TimeRangeArgs,
    namespace: &InNamespace,
    (dry_run, yes): (bool, bool),
    remote: &Remote,
) -> anyhow::Result<()> {
    let params = query::lookup(selectors, between, None, time::now_ms())?;
    let path = namespace.checked_path(DELETE)?;
    let counted = [&params[..], &[("dry_run", "true".to_owned())]].concat();
    let found = http::send("POST", &remote.url, &path, &counted, None)?;
    let api::Matched { series, samples, removes, warnings } = read(&found)?;
    warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    let mut told = format!("{samples} samples of {series} series");
    if let Some(removal) = removes.filter(|one| one.summaries > 0 || one.is_estimate) {
        told += &format!("\nwith hidden data and whole intervals of summaries, that is {removal}");
    }
    let is_done = yes && !dry_run;
    if is_done {
        http::send("POST", &remote.url, &path, &params, None)?;
    }
    if remote.output == Output::Json {
        print_json(&found)?;
    } else if is_done {
        println!("deleted {told}");
    } else {
        println!("{told}");
    }
    if !dry_run && !yes {
        let bounds = params.iter().filter_map(|(name, value)| {
            Some(format!(", {name} {}", time::print_rfc3339(time::parse_time(value)?)))
        });
        let bounds = String::from_iter(bounds);
        bail!("these samples would be permanently deleted from all nodes{bounds}; confirm with --yes");
    }
    Ok(())
}
