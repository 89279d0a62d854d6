//! `sarsen cluster add | drain | heal | remove | replace | rebalance | replication-factor`: starts or previews a job.

use crate::args::JobOptions;
use crate::node_names::fetch_names;
use crate::node_names::shorten_ids;
use crate::output::{Output, print_json, read};
use crate::{http, jobs, table};
use api::Estimate;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::IsTerminal;

/// Starts `operation` and, on a terminal, watches its job unless detached. A dry run only prints the plan.
pub fn run(operation: &str, mut body: api::OperationRequest, options: &JobOptions) -> anyhow::Result<()> {
    let remote = &options.remote;
    body.dry_run = options.dry_run;
    body.by = Some(std::env::var("USER").unwrap_or_else(|_| "sarsen cluster".into()));
    let path = format!("/api/v1/admin/cluster/{operation}");
    let data = http::send("POST", &remote.url, &path, &[], Some(&json!(body)))?;
    if remote.output == Output::Json {
        return print_json(&data);
    }
    if options.dry_run {
        let names = fetch_names(remote)?;
        print!("{}", plan(&read::<api::PlanAnswer>(&data)?.plan, &names));
        return Ok(());
    }
    let answer: api::JobAnswer = read(&data)?;
    for warning in &answer.warnings {
        eprintln!("warning: {warning}");
    }
    let Some(api::Job { id, what, waits_for, .. }) = answer.job else {
        println!("already done by an earlier job, which is no longer listed");
        return Ok(());
    };
    println!("job {id}: {what}");
    if let Some(reason) = waits_for {
        eprintln!("warning: the job is waiting: {reason}");
    }
    if options.detach || !std::io::stdout().is_terminal() {
        println!("the job continues in the background; watch it with {}", jobs::watch_command(id, remote));
        return Ok(());
    }
    jobs::watch(id, remote)
}

fn plan(plan: &api::Plan, names: &BTreeMap<String, String>) -> String {
    let node = |id: &Option<String>| match id {
        Some(id) => names.get(id).unwrap_or(id).clone(),
        None => "-".to_owned(),
    };
    let rows = plan.moves.iter().map(|step| {
        vec![
            step.order.to_string(),
            step.shard.to_string(),
            node(&step.from),
            node(&step.to),
            Some(step.bytes).filter(|bytes| *bytes > 0).map_or("-".into(), table::bytes),
            step.live_copies.to_string(),
            shorten_ids(&step.why, names),
        ]
    });
    let rows: Vec<Vec<String>> = rows.collect();
    let mut text = String::new();
    let is_same_drop = |step: &api::PlannedMove| step.to.is_none() && step.why == plan.moves[0].why;
    if rows.is_empty() {
        text.push_str("nothing would move\n");
    } else if rows.len() > 1 && plan.moves.iter().all(is_same_drop) {
        let why = shorten_ids(&plan.moves[0].why, names);
        text.push_str(&format!("{} shards would each drop one copy: {why}\n", rows.len()));
    } else {
        text.push_str(&table::render(&["ORDER", "SHARD", "FROM", "TO", "BYTES", "LIVE", "WHY"], &rows));
    }
    let expected = plan.expected_s.map(|s| table::seconds(s.max(1)));
    let time = match (plan.expected_by, expected) {
        (Estimate::Measured, Some(time)) => format!("about {time}, at the current copy rate"),
        (Estimate::Limit, Some(time)) => format!(
            "{time} or more: no rate has been measured yet, and each node copies at most {} per second",
            table::bytes(plan.limit_bytes_per_second)
        ),
        (Estimate::NothingIsCopied, _) => "nothing is copied".to_owned(),
        _ => "unknown: no node has reported its data size".to_owned(),
    };
    text.push('\n');
    let mut line = |key: &str, value: &str| text.push_str(&format!("{key:<14}{value}\n"));
    line(
        "copies",
        &format!("{} of {} in all", table::counted(plan.copies, "copy", "copies"), table::bytes(plan.bytes)),
    );
    line("time", &time);
    line(
        "safety",
        &format!(
            "every shard keeps {} or more, as long as no node fails",
            table::counted(plan.fewest_live_copies as u64, "live copy", "live copies")
        ),
    );
    if let Some(api::Fullest { node, resource, share }) = &plan.fullest {
        let limit = if *resource == api::Resource::Series { "series limit" } else { resource.word() };
        line(
            "fullest",
            &format!("node {} would use {:.0}% of its {limit}", shorten_ids(node, names), 100.0 * share),
        );
    }
    if plan.other_moves > 0 {
        line(
            "besides",
            &format!(
                "{} made for other reasons",
                table::counted(plan.other_moves as u64, "move is", "moves are")
            ),
        );
    }
    if let Some(shortfall) = &plan.shortfall {
        line("but", shortfall);
    }
    for warning in &plan.warnings {
        line("warning", warning);
    }
    if !plan.stranded_shards.is_empty() {
        let shards: Vec<String> = plan.stranded_shards.iter().map(ToString::to_string).collect();
        line("but", &format!("shards {} have no live copy to rebuild from", shards.join(", ")));
    }
    text.push_str("nothing was changed (--dry-run)\n");
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_says_everything_before_anything_happens() {
        let (a, b) = ("a123456789abcdef0123456789abcdef", "fedcba9876543210fedcba9876543210");
        let names = [a, b].map(|id| (id.to_owned(), id[..8].to_owned())).into();
        let full = json!({
            "moves": [
                { "order": 1, "shard": 5, "from": a, "to": b, "bytes": 1536, "live_copies": 3, "why": format!("node {a} is draining") },
                { "order": 2, "shard": 60, "from": a, "to": null, "bytes": 0, "live_copies": 3, "why": "the shard has 4 copies and needs 3" },
            ],
            "copies": 1,
            "bytes": 1536,
            "fewest_live_copies": 3,
            "expected_s": 90,
            "expected_by": "measured",
            "other_moves": 2,
            "shortfall": "replication factor 3 with 2 nodes to hold copies: add 1",
            "stranded_shards": [7, 8],
        });
        insta::assert_snapshot!(plan(&read(&full).unwrap(), &names), @r"
        ORDER  SHARD  FROM      TO        BYTES    LIVE  WHY
            1      5  a1234567  fedcba98  1.5 KiB     3  node a1234567 is draining
            2     60  a1234567  -         -           3  the shard has 4 copies and needs 3

        copies        1 copy of 1.5 KiB in all
        time          about 1m30s, at the current copy rate
        safety        every shard keeps 3 live copies or more, as long as no node fails
        besides       2 moves are made for other reasons
        but           replication factor 3 with 2 nodes to hold copies: add 1
        but           shards 7, 8 have no live copy to rebuild from
        nothing was changed (--dry-run)
        ");
        let limited = json!({ "moves": [], "expected_s": 0, "expected_by": "limit", "copies": 4, "bytes": 5, "limit_bytes_per_second": 1 << 24 });
        insta::assert_snapshot!(plan(&read(&limited).unwrap(), &names), @r"
        nothing would move

        copies        4 copies of 5 B in all
        time          1s or more: no rate has been measured yet, and each node copies at most 16.0 MiB per second
        safety        every shard keeps 0 live copies or more, as long as no node fails
        nothing was changed (--dry-run)
        ");
        assert!(
            plan(&read(&json!({ "expected_s": null, "expected_by": "unknown" })).unwrap(), &names)
                .contains("unknown: no node")
        );
    }
}
