//! `sarsen cluster accept-gaps`: shows where samples may be lost, asks, and gives them up.

use crate::consent::Consent;
use crate::loss::second;
use crate::node_names::fetch_names;
use crate::output::{Output, print_json, read};
use crate::{http, table};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, Write};

#[derive(Debug, clap::Args)]
pub struct AcceptGaps {
    /// Accept only what was recorded up to this id [default: all]
    #[arg(long, value_name = "ID")]
    through: Option<u64>,
    #[command(flatten)]
    consent: Consent,
}

pub fn run(AcceptGaps { through, consent }: &AcceptGaps) -> anyhow::Result<()> {
    let remote = &consent.remote;
    let send = |through: Option<u64>, dry_run: bool| -> anyhow::Result<Value> {
        let body = json!(api::AcceptGaps { through, dry_run });
        http::send("POST", &remote.url, "/api/v1/admin/cluster/accept-gaps", &[], Some(&body))
    };
    let data = send(*through, true)?;
    let api::Gaps { gaps } = read(&data)?;
    match remote.output {
        Output::Json => print_json(&data)?,
        Output::Table if gaps.is_empty() => match through {
            Some(id) => {
                println!("nothing to do: no gap has an id up to {id}; without --through, all are listed")
            }
            None => println!(
                "nothing to do: the cluster has recorded no gaps; `sarsen status` shows other damage"
            ),
        },
        Output::Table => io::stdout().write_all(describe(&gaps, &fetch_names(remote)?).as_bytes())?,
    }

    let Some(through) = gaps.iter().map(|gap| gap.id).max() else { return Ok(()) };
    let warning =
        "The damaged files are deleted, and queries get no more warnings. Restore what you can first";
    let advice =
        format!("to give these samples up, run `sarsen cluster accept-gaps --through {through} --yes`");
    if !consent.is_given(warning, &advice)? {
        return Ok(());
    }

    send(Some(through), false)?;
    if remote.output == Output::Table {
        println!("\nthe gaps are accepted");
    }
    Ok(())
}

fn describe(gaps: &[api::Gap], names: &BTreeMap<String, String>) -> String {
    let row = |gap: &api::Gap| {
        let time = |ms: Option<i64>| ms.map_or("any time".to_owned(), second);
        vec![
            gap.id.to_string(),
            time(gap.from_ms),
            time(gap.to_ms.map(|ms| ms.saturating_add(999))),
            if gap.summaries { "summaries" } else { "samples" }.to_owned(),
            Vec::from_iter(gap.nodes.iter().map(|id| names.get(id).unwrap_or(id).as_str())).join(" "),
            Vec::from_iter(gap.shards.iter().map(u16::to_string)).join(","),
        ]
    };
    table::render(&["ID", "FROM", "TO", "MAY LACK", "NODES", "SHARDS"], &Vec::from_iter(gaps.iter().map(row)))
}
