//! `sarsen backup …`. clap prints the doc comments of the arguments as help text.

use crate::args::{Remote, TimeRangeArgs};
use crate::output::{Output, print_json, read};
use crate::{http, query, table};
use anyhow::{Context, bail};
use api::{Backup, BackupJob, BackupTask, Backups, JobState};
use clap::{Args, Subcommand};
use common::time;
use serde_json::{Value, json};
use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::time::Duration;

const PATH: &str = "/api/v1/admin/backups";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Back up the whole cluster. Only samples that the location lacks are uploaded.
    Create {
        #[command(flatten)]
        at: Location,
        #[command(flatten)]
        rate: Rate,
        #[command(flatten)]
        job: JobOptions,
    },
    /// List the backups at a location.
    List {
        #[command(flatten)]
        at: Location,
        #[command(flatten)]
        remote: Remote,
    },
    /// Read a backup, and check every checksum and digest. Exit code 1 if an object is damaged or missing.
    Verify {
        #[command(flatten)]
        at: Location,
        /// The backup [default: the newest]
        #[arg(long, value_name = "NAME")]
        backup: Option<String>,
        #[command(flatten)]
        rate: Rate,
        #[command(flatten)]
        job: JobOptions,
    },
    /// Write the samples of a backup, or of a set of snapshots, to the cluster.
    Restore(Box<Restore>),
    /// Remove backups, and the objects that no other backup needs.
    Prune {
        #[command(flatten)]
        at: Location,
        /// Remove this cluster's backups, except for the newest N good ones
        #[arg(long, value_name = "N", required_unless_present = "backup", conflicts_with = "backup")]
        keep: Option<u32>,
        /// Remove this backup
        #[arg(long, value_name = "NAME")]
        backup: Option<String>,
        /// List the backups that would be removed
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        job: JobOptions,
    },
    /// Back up regularly, beginning now. It replaces the previous schedule.
    Schedule {
        #[command(flatten)]
        at: Location,
        /// The interval, such as 6h, or `off`
        #[arg(long, value_name = "DURATION")]
        every: String,
        /// Prune after each backup, and keep this many [default: all]
        #[arg(long, value_name = "N")]
        keep: Option<u32>,
        #[command(flatten)]
        rate: Rate,
        #[command(flatten)]
        remote: Remote,
    },
    /// Show the last good backup, the schedule and the recent backup jobs.
    Status(Remote),
    /// Show a backup job's progress until it ends. Exit code 1 if it failed or was cancelled.
    Watch(JobArgs),
    /// Cancel a backup job. Objects that were uploaded and samples that were restored remain.
    Cancel(JobArgs),
}

#[derive(Debug, Args)]
pub struct Location {
    /// An absolute folder on the node's machine, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH [default: that of the schedule or of the last backup]
    #[arg(value_name = "LOCATION")]
    location: Option<String>,
}

#[derive(Debug, Args)]
pub struct Rate {
    /// Bytes per second for each node, such as 32MiB [default: no limit]
    #[arg(long, value_name = "RATE", value_parser = crate::args::parse_rate)]
    rate: Option<u64>,
}

#[derive(Debug, Args)]
pub struct JobOptions {
    /// Do not wait for the job
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
pub struct JobArgs {
    /// Job id, as shown by `sarsen backup status`
    #[arg(value_name = "ID")]
    id: u64,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
pub struct Restore {
    #[command(flatten)]
    at: Location,
    /// The backup [default: the newest]
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Restore these snapshots, which are on the node's machine, instead of a backup
    #[arg(long, value_name = "DIR", num_args = 1.., conflicts_with_all = ["location", "backup", "settings", "keep_deleted"])]
    snapshots: Vec<PathBuf>,
    /// Restore only this namespace [default: all, or `default` with --match]
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// Restore only the series that match this selector
    #[arg(long = "match", value_name = "SELECTOR")]
    selector: Option<String>,
    #[command(flatten)]
    between: TimeRangeArgs,
    /// Restore only these shards of the original cluster, such as 3,17
    #[arg(long, value_name = "LIST")]
    shards: Option<String>,
    /// Leave out the samples that were deleted since this cluster's last good backup
    #[arg(long)]
    keep_deleted: bool,
    /// Replace the settings and rules of existing namespaces, including their retention [default: only in a new cluster]
    #[arg(long, conflicts_with = "keep_deleted")]
    settings: bool,
    /// Accept snapshots that lack some shards
    #[arg(long, requires = "snapshots")]
    partial: bool,
    /// Show what would happen
    #[arg(long)]
    dry_run: bool,
    /// Confirm that the samples are added to a cluster that has data
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    rate: Rate,
    #[command(flatten)]
    job: JobOptions,
}

pub fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Create { at: Location { location }, rate, job } => {
            start("create", json!(api::CreateBackup { location, bytes_per_second: rate.rate }), &job)
        }
        Command::List { at, remote } => {
            let location = at.location.map(|location| ("location", location));
            print_backups(&http::get(&remote.url, PATH, location.as_slice())?, &remote)
        }
        Command::Verify { at: Location { location }, backup, rate, job } => {
            start("verify", json!(api::VerifyBackup { location, backup, bytes_per_second: rate.rate }), &job)
        }
        Command::Restore(restore) => restore.run(),
        Command::Prune { at: Location { location }, keep, backup, dry_run, job } => {
            let body = json!(api::PruneBackups { location, keep, backup, dry_run });
            if dry_run {
                print_backups(&post("prune", body, &job.remote)?, &job.remote)
            } else {
                start("prune", body, &job)
            }
        }
        Command::Schedule { at: Location { location }, every, keep, rate, remote } => {
            let body =
                json!(api::ScheduleBackups { location, every, keep, bytes_per_second: rate.rate, by: None });
            let data = post("schedule", body, &remote)?;
            warn(&read::<api::ScheduledBackups>(&data)?.warnings);
            match remote.output {
                Output::Json => print_json(&data),
                Output::Table => Ok(writeln!(std::io::stdout(), "{}", schedule(&read(&data)?))?),
            }
        }
        Command::Status(remote) => print_status(&remote),
        Command::Watch(JobArgs { id, remote }) => watch(id, &remote, &[]),
        Command::Cancel(JobArgs { id, remote }) => {
            let data = post("cancel", json!({ "job": id }), &remote)?;
            match remote.output {
                Output::Json => print_json(&data),
                Output::Table => Ok(writeln!(
                    std::io::stdout(),
                    "backup job {id} is {}",
                    read::<BackupJob>(&data)?.state.word()
                )?),
            }
        }
    }
}

fn warn(warnings: &[String]) {
    warnings.iter().for_each(|why| eprintln!("warning: {why}"));
}

fn age(backup: &Backup) -> String {
    table::seconds(time::now_ms().unsigned_abs().saturating_sub(backup.started_ms) / 1000)
}

fn describe(plan: &api::RestorePlan) -> String {
    let source = plan.backup.as_ref().map_or("the snapshots can be restored".to_owned(), |backup| {
        format!(
            "backup {} of cluster {:.8}, {} old, with {} samples in all",
            backup.name,
            backup.cluster,
            age(backup),
            backup.samples
        )
    });
    plan.namespaces.iter().fold(source, |text, (name, action)| {
        format!("{text}\n  {} {action}", if name.is_empty() { "the cluster" } else { name })
    })
}

impl Restore {
    fn run(&self) -> anyhow::Result<()> {
        let request = self.request()?;
        let remote = &self.job.remote;
        let preview =
            || post("restore", json!(api::RestoreBackup { dry_run: true, ..request.clone() }), remote);
        match (self.dry_run, remote.output) {
            (true, Output::Json) => return print_json(&preview()?),
            (true, Output::Table) => {
                let plan = read(&preview()?)?;
                writeln!(std::io::stdout(), "{}", describe(&plan))?;
                warn(&plan.warnings);
                return Ok(());
            }
            // Earlier releases have no plans, and the request itself reports any other error.
            (false, Output::Table) if self.snapshots.is_empty() => {
                preview().and_then(|data| read(&data)).iter().for_each(|plan| eprintln!("{}", describe(plan)))
            }
            (false, _) => {}
        }
        start("restore", json!(request), &self.job)
    }

    fn request(&self) -> anyhow::Result<api::RestoreBackup> {
        let (start, end) = query::range(&self.between, time::now_ms())?;
        let path = |dir: &PathBuf| {
            let path = std::path::absolute(dir)?.display().to_string();
            if path.contains(',') { bail!("{path} has a comma; rename it") } else { Ok(path) }
        };
        let snapshots = self.snapshots.iter().map(path).collect::<anyhow::Result<Vec<_>>>()?;
        if self.namespace.is_none() && crate::args::InNamespace::from_environment().namespace.is_some() {
            eprintln!("warning: a restore ignores SARSEN_NAMESPACE; limit it with --namespace");
        }
        Ok(api::RestoreBackup {
            location: self.at.location.clone(),
            backup: self.backup.clone(),
            snapshots: (!snapshots.is_empty()).then(|| snapshots.join(",")),
            namespace: self.namespace.clone(),
            selector: self.selector.clone(),
            start: start.map(query::seconds),
            end: end.map(query::seconds),
            shards: self.shards.clone(),
            merge: self.yes,
            settings: self.settings,
            keep_deleted: self.keep_deleted,
            partial: self.partial,
            dry_run: false,
            bytes_per_second: self.rate.rate,
        })
    }
}

pub(crate) fn post(route: &str, body: Value, remote: &Remote) -> anyhow::Result<Value> {
    http::send("POST", &remote.url, &format!("{PATH}/{route}"), &[], Some(&body))
}

pub(crate) fn status(remote: &Remote) -> anyhow::Result<Value> {
    match http::status(&remote.url, "/api/v1/status/cluster")?["backups"].take() {
        Value::Null => bail!("the node at {} is of a release without backups", remote.url),
        data => Ok(data),
    }
}

fn start(route: &str, body: Value, JobOptions { detach, remote }: &JobOptions) -> anyhow::Result<()> {
    let data = post(route, body, remote)?;
    let BackupJob { id, warnings, .. } = read(&data)?;
    warn(&warnings);
    match (detach, remote.output) {
        (false, _) => watch(id, remote, &warnings),
        (true, Output::Json) => print_json(&data),
        (true, Output::Table) => Ok(writeln!(std::io::stdout(), "{}", continues(id))?),
    }
}

pub(crate) fn continues(id: u64) -> String {
    format!("backup job {id} runs in the background; follow it with `sarsen backup watch {id}`")
}

/// Polls a job until it ends, and prints its result. Progress goes to standard error: all of it to a terminal, and
/// otherwise only the errors that the job waits for. The warnings in `shown` are not repeated.
fn watch(id: u64, remote: &Remote, shown: &[String]) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("waiting")?;
    let (terminal, mut waits) = (std::io::stderr().is_terminal(), Vec::new());
    loop {
        let all = status(remote).with_context(|| continues(id))?;
        let data = all["jobs"].as_array().into_iter().flatten().find(|job| job["id"] == id);
        let data =
            data.with_context(|| format!("there is no backup job {id}; see `sarsen backup status`"))?;
        let mut job: BackupJob = read(data)?;
        if terminal {
            eprint!("\r\x1b[K");
        }
        if !job.state.is_active() {
            match remote.output {
                Output::Json => print_json(data)?,
                Output::Table if job.state == JobState::Done => println!("{}", result(&job)),
                Output::Table => eprintln!("{}", progress(&job)),
            }
            job.warnings.retain(|why| !shown.contains(why));
            warn(&job.warnings);
            job.problems.iter().for_each(|why| eprintln!("error: {why}"));
            return match job.state {
                JobState::Done => Ok(()),
                JobState::Failed => bail!("backup job {id} failed"),
                other => bail!("backup job {id} was {}", other.word()),
            };
        }
        job.waits_for
            .iter()
            .filter(|why| !waits.contains(*why))
            .for_each(|why| eprintln!("trying again: {why}"));
        if terminal {
            eprint!(
                "{} {}",
                table::bar(100.0 * f64::from(job.shards_done) / f64::from(job.shards.max(1))),
                progress(&job)
            );
        }
        waits = job.waits_for;
        let is_interrupted = runtime
            .block_on(async { tokio::time::timeout(POLL_INTERVAL, tokio::signal::ctrl_c()).await.is_ok() });
        if is_interrupted {
            eprintln!();
            bail!("{}", continues(id));
        }
    }
}

fn progress(job: &BackupJob) -> String {
    match job.task {
        BackupTask::Prune => format!("{} removed", table::counted(job.removed, "backup", "backups")),
        BackupTask::Restore if job.expired_samples > 0 => format!(
            "{} of {} shards, {} samples, {} left out",
            job.shards_done, job.shards, job.samples, job.expired_samples
        ),
        _ => format!("{} of {} shards, {} samples", job.shards_done, job.shards, job.samples),
    }
}

fn result(job: &BackupJob) -> String {
    let BackupJob { backup, location, samples, .. } = job;
    let (size, transferred) = (table::bytes(job.bytes), table::bytes(job.transferred_bytes));
    match (job.task, job.expired_samples) {
        (BackupTask::Create, _) => {
            format!("{backup} at {location}: {samples} samples in {size}, {transferred} uploaded")
        }
        (BackupTask::Verify, _) => format!("{backup} is whole: {samples} samples in {size}"),
        (BackupTask::Restore, 0) => format!("restored {samples} samples"),
        (BackupTask::Restore, expired) => format!(
            "restored {samples} samples; {expired} more are outside the retention or downsampling of their namespace"
        ),
        (BackupTask::Prune | BackupTask::Unknown, _) => format!("{}, {size} freed", progress(job)),
    }
}

fn print_backups(data: &Value, remote: &Remote) -> anyhow::Result<()> {
    if remote.output == Output::Json {
        return print_json(data);
    }
    let row = |Backup { name, cluster, started_ms, bytes, samples, problems, .. }| {
        let state =
            problems.first().map_or("complete".to_owned(), |problem| format!("incomplete: {problem}"));
        let cluster = cluster.chars().take(8).collect();
        vec![name, table::time(started_ms), cluster, samples.to_string(), table::bytes(bytes), state]
    };
    let rows: Vec<_> = read::<Vec<Backup>>(data)?.into_iter().map(row).collect();
    Ok(table::print(&["BACKUP", "STARTED", "CLUSTER", "SAMPLES", "SIZE", "STATE"], &rows)?)
}

fn schedule(backups: &Backups) -> String {
    let Some(schedule) = &backups.schedule else { return "no backups are scheduled".to_owned() };
    let kept = schedule.keep.map_or("all".to_owned(), |keep| format!("the newest {keep}"));
    format!("a backup to {} every {}, keeping {kept}", schedule.location, table::seconds(schedule.interval_s))
}

/// Describes the last good backup.
pub fn last(backups: &Backups) -> String {
    let Some(last) = &backups.last else { return "none".to_owned() };
    if backups.last_is_missing {
        return format!("none: {} was only on a node that is gone; make a new one", last.name);
    }
    let damage =
        if last.problems.is_empty() { "" } else { ", but it has failed its verification; make a new one" };
    format!("{} old ({} at {}){damage}", age(last), last.name, last.location)
}

fn print_status(remote: &Remote) -> anyhow::Result<()> {
    let data = status(remote)?;
    if remote.output == Output::Json {
        return print_json(&data);
    }
    let backups: Backups = read(&data)?;
    println!("last good backup: {}\n{}", last(&backups), schedule(&backups));
    let row = |job: &BackupJob| {
        let note = job
            .problems
            .iter()
            .chain(&job.waits_for)
            .chain(&job.warnings)
            .next()
            .cloned()
            .unwrap_or_default();
        let (task, state) = (job.task.word().to_owned(), job.state.word().to_owned());
        vec![job.id.to_string(), task, table::time(job.started_ms), state, progress(job), note]
    };
    let rows: Vec<_> = backups.jobs.iter().map(row).collect();
    if rows.is_empty() {
        return Ok(());
    }
    println!();
    Ok(table::print(&["JOB", "TASK", "STARTED", "STATE", "PROGRESS", "PROBLEM"], &rows)?)
}
