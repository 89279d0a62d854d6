//! `sarsen cluster accept-loss`: shows what may be missing, asks, and continues without the lost nodes.

use crate::args::Remote;
use crate::consent::confirm;
use crate::node_names::fetch_names;
use crate::output::{Output, print_json, read};
use crate::{backup, http, table};
use anyhow::{Context, anyhow, bail};
use common::terminal::shell_word;
use common::time::print_rfc3339;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, Write};

#[derive(Debug, clap::Args)]
pub struct AcceptLoss {
    /// The lost nodes, by id or address [default: all that do not answer]
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
    /// Show what may be missing, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask. The nodes must be named
    #[arg(long, requires = "nodes", conflicts_with = "dry_run")]
    yes: bool,
    #[command(flatten)]
    remote: Remote,
}

pub fn run(AcceptLoss { nodes, dry_run, yes, remote }: &AcceptLoss) -> anyhow::Result<()> {
    let send = |nodes: &[String], dry_run: bool| -> anyhow::Result<(Value, api::Loss)> {
        let body = json!(api::AcceptLoss { nodes: (!nodes.is_empty()).then(|| nodes.join(",")), dry_run });
        let data = http::send("POST", &remote.url, "/api/v1/admin/cluster/accept-loss", &[], Some(&body))?;
        let loss = read(&data)?;
        Ok((data, loss))
    };
    let names = fetch_names(remote)?;
    let show = |data: &Value, loss: &api::Loss| -> anyhow::Result<()> {
        match remote.output {
            Output::Json => print_json(data),
            Output::Table => Ok(io::stdout().write_all(describe(loss, &names).as_bytes())?),
        }
    };
    let (data, planned) = send(nodes, true)?;
    let mut nodes = nodes.clone();
    if !yes {
        show(&data, &planned)?;
        if *dry_run || planned.is_empty() {
            return Ok(());
        }
        nodes = planned.nodes.iter().map(|node| node.id.clone()).collect();
        if remote.output == Output::Json
            || !confirm("These nodes can never return. Make sure that their machines are off")?
        {
            let nodes = nodes.join(" ");
            bail!(
                "nothing was changed; to give these nodes up, run `sarsen cluster accept-loss {nodes} --yes`"
            );
        }
    }
    // A repeated command cannot tell what to restore. So every failure names the restore, and it starts before any output.
    let (data, loss) = send(&nodes, false).map_err(|error| match &planned.restore {
        Some(request) => anyhow!(
            "{error:#}. Repeat the command; if it has nothing to do, run `{}`",
            restore_command(request)
        ),
        None => error,
    })?;
    let job = loss.restore.as_ref().map(|request| {
        backup::post("restore", json!(request), remote).with_context(|| {
            let command = restore_command(request);
            format!("the loss is accepted, but the backup is not being restored; run `{command}` before the next backup")
        })
    });
    let shown = if *yes { show(&data, &loss) } else { Ok(()) };
    let job = job.transpose()?;
    shown?;
    if loss.is_empty() && *yes {
        return Ok(());
    }
    // With JSON output, standard output has only the response.
    let tell = |text: &str| match remote.output {
        Output::Json => eprintln!("{text}"),
        Output::Table => println!("{text}"),
    };
    tell("\nthe loss is accepted, and all shards take reads and writes again");
    if let Some(job) = job {
        tell(&backup::continues(read::<api::BackupJob>(&job)?.id));
    }
    tell("add nodes with `sarsen server --join` until `sarsen status` says SAFE");
    Ok(())
}

fn restore_command(request: &api::RestoreBackup) -> String {
    let api::RestoreBackup { location, backup, shards, start, .. } = request;
    let arguments = [("", location), ("--backup ", backup), ("--shards ", shards), ("--start ", start)];
    let arguments =
        arguments.iter().filter_map(|(flag, value)| Some(format!("{flag}{} ", shell_word(value.as_ref()?))));
    format!("sarsen backup restore {}--keep-deleted --yes", arguments.collect::<String>())
}

fn describe(loss: &api::Loss, names: &BTreeMap<String, String>) -> String {
    if loss.is_empty() {
        return "nothing to do: no lost node is a member of the cluster\n".to_owned();
    }
    let name = |id: &String| names.get(id).unwrap_or(id).clone();
    let row = |shard: &api::ShardLoss| {
        let remaining: Vec<String> = shard.remaining.iter().map(name).collect();
        let missing = match shard.from_ms {
            _ if !shard.may_lack_samples => "nothing".to_owned(),
            _ if remaining.is_empty() => "all samples".to_owned(),
            Some(from_ms) => format!("samples from {} on", second(from_ms)),
            None => "samples of any time".to_owned(),
        };
        let remaining = if remaining.is_empty() { "-".to_owned() } else { remaining.join(" ") };
        vec![shard.shard.to_string(), remaining, missing]
    };
    let rows: Vec<Vec<String>> = loss.shards.iter().map(row).collect();
    let mut text = match rows.is_empty() {
        true => String::new(),
        false => table::render(&["SHARD", "NODES", "MAY BE MISSING"], &rows) + "\n",
    };
    let mut line = |key: &str, value: &str| text.push_str(&format!("{key:<15}{value}\n"));
    loss.nodes.iter().for_each(|node| line("lost", &format!("node {} ({})", name(&node.id), node.address)));
    let lacking = loss.shards.iter().filter(|shard| shard.may_lack_samples).count();
    line("shards", &format!("{} have no majority, and {lacking} may lack acknowledged samples", rows.len()));
    if loss.restarts_control_plane {
        line("control plane", "restarts on the remaining nodes; changes that none of them has seen are lost");
    }
    let began = |backup: &api::Backup| second(i64::try_from(backup.started_ms).unwrap_or(i64::MAX));
    match (&loss.backup, &loss.restore) {
        _ if lacking == 0 => {}
        (None, _) => line("backup", "none is known"),
        (Some(last), None) => {
            line("backup", &format!("the last, of {}, is older than the remaining copies", began(last)))
        }
        (Some(last), Some(_)) => {
            line("backup", &format!("restores the samples acknowledged before {}", began(last)))
        }
    }
    text
}

/// Formats a time, rounded down to a second.
pub fn second(ms: i64) -> String {
    print_rfc3339(ms.saturating_sub(ms.rem_euclid(1000)))
}
