//! `sarsen jobs …`: lists, watches and controls cluster jobs.

use crate::args::{JobArgs, JobsCommand, Remote, parse_rate};
use crate::output::{Output, print_json, read};
use crate::{http, node_names, table};
use anyhow::{Context, bail};
use api::{Job, JobState};
use common::terminal::{escaped, shell_word};
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::time::Duration;

const PATH: &str = "/api/v1/admin/jobs";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub fn run(command: JobsCommand) -> anyhow::Result<()> {
    match command {
        JobsCommand::List(remote) => list(&remote),
        JobsCommand::Watch(JobArgs { id, remote }) => watch(id, &remote),
        JobsCommand::Pause(job) => step(&job, "pause", "is paused; moves in progress will finish"),
        JobsCommand::Resume(job) => step(&job, "resume", "is resumed"),
        JobsCommand::Throttle { rate, remote } => throttle(&rate, &remote),
        JobsCommand::Cancel(job) => {
            step(&job, "cancel", "is cancelled, along with its moves that are no longer needed")
        }
    }
}

fn throttle(rate: &str, remote: &Remote) -> anyhow::Result<()> {
    let bytes = if rate == "default" { None } else { Some(parse_rate(rate)?) };
    let body = json!(api::Throttle { bytes_per_second: bytes });
    let data = http::send("POST", &remote.url, "/api/v1/admin/cluster/throttle", &[], Some(&body))?;
    match (remote.output, bytes) {
        (Output::Json, _) => return print_json(&data),
        (Output::Table, Some(bytes)) => {
            println!("each node copies at most {} per second", table::bytes(bytes));
        }
        (Output::Table, None) => {
            println!("each node copies at its own configured rate");
        }
    }
    Ok(())
}

/// Returns the command that resumes watching job `id`.
pub fn watch_command(id: u64, remote: &Remote) -> String {
    match remote.url.as_str() {
        "http://127.0.0.1:7420" => format!("`sarsen jobs watch {id}`"),
        url => format!("`sarsen jobs watch {id} --url {}`", shell_word(url)),
    }
}

fn list(remote: &Remote) -> anyhow::Result<()> {
    let jobs = http::get(&remote.url, PATH, &[])?;
    if remote.output == Output::Json {
        return print_json(&jobs);
    }
    let jobs: Vec<Job> = read(&jobs)?;
    if crate::backup::status(remote).is_ok_and(|backups| backups["jobs"][0].is_object()) {
        eprintln!("note: `sarsen backup status` lists the jobs of backups");
    }
    if jobs.is_empty() {
        println!("no jobs");
        return Ok(());
    }
    let names = node_names::fetch_names(remote)?;
    print!("{}", render(&jobs, &names));
    Ok(())
}

/// Formats jobs as a table, followed by the reasons why any of them are waiting or have failed.
pub fn render(jobs: &[Job], names: &BTreeMap<String, String>) -> String {
    // Removed nodes are missing from `names`, so abbreviate their ids here.
    let mut names = names.clone();
    for id in jobs.iter().flat_map(|job| [&job.leaving, &job.coming]).flatten() {
        names.entry(id.to_owned()).or_insert_with(|| id.chars().take(8).collect());
    }
    let names = &names;
    let rows = jobs.iter().map(|job| {
        let done = |total: u64, left: Option<u64>| match left {
            Some(left) => total.saturating_sub(left),
            None if job.state == JobState::Done => total,
            None => 0,
        };
        let (copies, bytes) = (done(job.copies, job.copies_left), done(job.bytes, job.bytes_left));
        vec![
            job.id.to_string(),
            node_names::shorten_ids(&job.what, names),
            job.phase.clone(),
            percent(job),
            format!("{copies} of {}", job.copies),
            format!("{} of {}", table::bytes(bytes), table::bytes(job.bytes)),
            job.bytes_per_second.map_or("-".into(), |rate| format!("{}/s", table::bytes(rate))),
            job.eta_s.map_or("-".into(), table::seconds),
            table::time(job.created_ms),
            job.by.clone(),
        ]
    });
    let rows: Vec<Vec<String>> = rows.collect();
    let header = ["JOB", "WHAT", "PHASE", "DONE", "COPIES", "BYTES", "RATE", "LEFT", "SINCE", "BY"];
    let mut out = table::render(&header, &rows);
    for job in jobs {
        for (why, words) in [(&job.waits_for, "waits"), (&job.error, "failed")] {
            if let Some(why) = why {
                out.push_str(&format!("job {} {words}: {}\n", job.id, node_names::shorten_ids(why, names)));
            }
        }
    }
    out
}

fn percent(job: &Job) -> String {
    job.percent.map_or("-".into(), |percent| format!("{} %", percent.floor()))
}

fn step(job: &JobArgs, step: &str, means: &str) -> anyhow::Result<()> {
    let JobArgs { id, remote } = job;
    let data = http::send("POST", &remote.url, &format!("{PATH}/{id}/{step}"), &[], None)?;
    match remote.output {
        Output::Json => print_json(&data),
        Output::Table => {
            println!("job {id} ({}) {means}", read::<api::JobAnswer>(&data)?.job.unwrap_or_default().what);
            Ok(())
        }
    }
}

/// Polls a job until it ends. Shows a progress bar on a terminal, and otherwise prints a line for each change.
pub fn watch(id: u64, remote: &Remote) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("waiting")?;
    let terminal = std::io::stdout().is_terminal() && remote.output == Output::Table;
    let mut last = String::new();
    loop {
        let data = match http::get(&remote.url, &format!("{PATH}/{id}"), &[]) {
            // Until the first answer, the job is not known to exist.
            answer if last.is_empty() => answer?,
            answer => answer.with_context(|| {
                format!("job {id} continues in the background; watch it with {}", watch_command(id, remote))
            })?,
        };
        let job: Job = read(&data)?;
        let line = match remote.output {
            Output::Json => escaped(&data.to_string()).into_owned(),
            Output::Table => progress(&job),
        };
        let mut out = std::io::stdout().lock();
        if terminal {
            // Overwrite the current line and clear any leftover characters.
            write!(out, "\r{} {line}\x1b[K", table::bar(job.percent.unwrap_or(0.0)))?;
        } else if line != last {
            writeln!(out, "{line}")?;
        }
        out.flush()?;
        last = line;
        let over = !job.state.is_active();
        if terminal && over {
            writeln!(out)?;
        }
        match job.state {
            JobState::Running | JobState::Paused => {}
            JobState::Done => return Ok(()),
            JobState::Failed => bail!("job {id} failed: {}", job.error.unwrap_or_default()),
            other => bail!("job {id} was {}", other.word()),
        }
        let interrupted = runtime.block_on(async {
            tokio::select! {
                _ = tokio::signal::ctrl_c() => true,
                () = tokio::time::sleep(POLL_INTERVAL) => false,
            }
        });
        if interrupted {
            writeln!(
                out,
                "\njob {id} continues in the background; watch it with {}",
                watch_command(id, remote)
            )?;
            return Ok(());
        }
    }
}

fn progress(job: &Job) -> String {
    let mut parts = vec![format!("{} {}", percent(job), job.phase)];
    if let Some(left) = job.copies_left {
        parts.push(format!("{} of {} copies", job.copies.saturating_sub(left), job.copies));
    }
    if let Some(left) = job.bytes_left.filter(|_| job.bytes > 0) {
        parts.push(format!(
            "{} of {}",
            table::bytes(job.bytes.saturating_sub(left)),
            table::bytes(job.bytes)
        ));
    }
    parts.extend(job.bytes_per_second.map(|rate| format!("{}/s", table::bytes(rate))));
    parts.extend(job.eta_s.map(|eta| format!("{} left", table::seconds(eta))));
    parts.extend(job.waits_for.clone());
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Vec<Job> {
        let jobs = json!([
            {
                "id": 1, "what": "drain fedcba9876543210", "leaving": "fedcba9876543210", "state": "done", "phase": "done", "percent": 100.0, "copies": 8,
                "bytes": 2048, "copies_left": null, "bytes_left": null, "created_ms": 0, "by": "ada",
            },
            {
                "id": 12, "what": "add 0123456789abcdef", "state": "running", "phase": "waiting", "percent": 37.5, "copies": 8,
                "copies_left": 5, "bytes": 4096, "bytes_left": 2560, "bytes_per_second": 512, "eta_s": 65, "created_ms": 1_767_323_045_678_i64,
                "by": "http", "waits_for": "5 copies wait for node 0123456789abcdef, which is down",
            },
            {
                "id": 13, "what": "rebalance", "state": "failed", "phase": "failed", "percent": null, "copies": 0, "bytes": 0,
                "created_ms": 0, "by": "eve", "error": "no way",
            },
        ]);
        read(&jobs).unwrap()
    }

    #[test]
    fn job_table_is_followed_by_reasons_to_wait() {
        let names = BTreeMap::from([("0123456789abcdef".to_owned(), "01234567".to_owned())]);
        insta::assert_snapshot!(render(&example(), &names), @r"
        JOB  WHAT            PHASE    DONE   COPIES  BYTES               RATE     LEFT  SINCE                 BY
          1  drain fedcba98  done     100 %  8 of 8  2.0 KiB of 2.0 KiB  -        -     1970-01-01T00:00:00Z  ada
         12  add 01234567    waiting  37 %   3 of 8  1.5 KiB of 4.0 KiB  512 B/s  1m5s  2026-01-02T03:04:05Z  http
         13  rebalance       failed   -      0 of 0  0 B of 0 B          -        -     1970-01-01T00:00:00Z  eve
        job 12 waits: 5 copies wait for node 01234567, which is down
        job 13 failed: no way
        ");
    }

    #[test]
    fn how_far_a_job_is_fits_into_a_line() {
        let lines: Vec<String> = example().iter().map(progress).collect();
        insta::assert_snapshot!(lines.join("\n"), @r"
        100 % done
        37 % waiting, 3 of 8 copies, 1.5 KiB of 4.0 KiB, 512 B/s, 1m5s left, 5 copies wait for node 0123456789abcdef, which is down
        - failed
        ");
        assert_eq!(table::bar(0.0), format!("[{}]", "-".repeat(table::BAR_WIDTH)));
        assert_eq!(
            table::bar(50.0),
            format!("[{}{}]", "#".repeat(table::BAR_WIDTH / 2), "-".repeat(table::BAR_WIDTH / 2))
        );
        assert_eq!(table::bar(130.0), format!("[{}]", "#".repeat(table::BAR_WIDTH)));
    }
}
