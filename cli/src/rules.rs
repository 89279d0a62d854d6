//! `sarsen rules …`: recording and alerting rules. clap prints the doc comments of the arguments as help text.

use crate::args::{InNamespace, Remote};
use crate::output::{Output, print_json, read};
use crate::{http, table};
use anyhow::{Context, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use common::terminal::{escaped, shell_word};
use common::time::{now_ms, parse_human_time, print_duration_ms, print_rfc3339};
use common::yaml;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Timeout for a backfill, which answers when it is done.
const BACKFILL_TIMEOUT: Duration = Duration::from_secs(86_400);

/// Maximum number of other namespaces in which an empty list looks for rules.
const NAMESPACES_MAX: usize = 100;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Load rule files. Each replaces the loaded file with the same name, without folder and extension. Equal names keep their folders.
    Load {
        #[command(flatten)]
        files: Files,
        /// Confirm that a loaded file loses all its rules
        #[arg(long)]
        yes: bool,
    },
    /// Show the changes that `load` would make.
    Diff(Files),
    /// List the rules with their state.
    List(Target),
    /// Delete a loaded file, or one of its groups. Recorded samples are kept.
    Delete {
        /// The file's name, as `list` shows it
        file: String,
        /// The group to delete [default: all]
        group: Option<String>,
        /// Delete it even if the configuration or the operator manages it
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Evaluate a rule file over past data: store its recorded series, and show when its alerts would have fired.
    Backfill {
        /// A rule file. It need not be loaded
        file: PathBuf,
        /// Start time: `now-7d`, RFC 3339, or Unix seconds
        #[arg(long, value_name = "TIME")]
        start: String,
        /// End time, in the same formats
        #[arg(long, value_name = "TIME", default_value = "now")]
        end: String,
        /// The name under which the file is loaded, if `load` did not choose it
        #[arg(long)]
        name: Option<String>,
        /// Store nothing
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Args)]
pub struct Files {
    /// Rule files of Prometheus, PrometheusRule objects, or folders with them
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Delete all other files, except those of the configuration and the operator
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    target: Target,
}

/// The node and the namespace.
#[derive(Debug, Args)]
pub struct Target {
    #[command(flatten)]
    namespace: InNamespace,
    #[command(flatten)]
    remote: Remote,
}

pub fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Load { files, yes } => load(&files, false, yes),
        Command::Diff(files) => load(&files, true, true),
        Command::List(target) => list(&target),
        Command::Delete { file, group, force, target: Target { namespace, remote } } => {
            // An empty group would leave the path of the whole file.
            ensure!(
                !file.is_empty() && group.as_deref() != Some(""),
                "the name of the file or group is empty"
            );
            let path: Vec<_> = [&file].into_iter().chain(&group).map(|name| http::encode(name)).collect();
            http::send(
                "DELETE",
                &remote.url,
                &namespace.checked_path(&format!("/config/v1/rules/{}", path.join("/")))?,
                &[("force", force.to_string())],
                None,
            )
            .map_err(|error| match name_of(Path::new(&file)) {
                name if name != file && is_yaml(Path::new(&file)) => {
                    anyhow!("{error:#}; `load` names this file {name:?}")
                }
                _ => error,
            })?;
            println!("deleted {file}{}", group.map(|group| format!(": {group}")).unwrap_or_default());
            Ok(())
        }
        Command::Backfill { file, start, end, name, dry_run, target: Target { namespace, remote } } => {
            let time = |text: &str| {
                let ms = parse_human_time(text, now_ms()).map(print_rfc3339);
                ms.with_context(|| {
                    format!("{text:?} is not a time such as now-7d, RFC 3339, or Unix seconds")
                })
            };
            let (name, text) = (name.unwrap_or_else(|| name_of(&file)), yaml::read(&file)?);
            let body = json!({ "file": name, "text": text, "start": time(&start)?, "end": time(&end)?, "dry_run": dry_run });
            let data = http::exchange(
                "POST",
                &remote.url,
                &namespace.path("/api/v1/admin/rules/backfill"),
                &[],
                Some(&body),
                BACKFILL_TIMEOUT,
            )?;
            if remote.output == Output::Json {
                print_json(&data)
            } else {
                print_backfill(read(&data)?, dry_run)
            }
        }
    }
}

/// Returns the name under which a file is loaded. mimirtool chooses the same, unless the file has a `namespace`.
fn name_of(path: &Path) -> String {
    path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the names under which a file may be loaded, shortest first: `alerts`, `db/alerts` and so on.
fn possible_names(path: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = vec![name_of(path)];
    for folder in std::path::absolute(path)?.ancestors().skip(1).filter_map(Path::file_name) {
        names.push(format!("{}/{}", folder.display(), names[names.len() - 1]));
    }
    Ok(names)
}

/// Chooses one of the [`possible_names`] of each file: the longest that is loaded, or else the shortest that is unique.
/// A file thus keeps its name when it is later loaded alone.
fn choose_names<'a>(
    candidates: &'a [Vec<String>],
    loaded: &BTreeSet<String>,
    prune: bool,
) -> anyhow::Result<Vec<&'a str>> {
    let is_shared = |name: &&String| candidates.iter().filter(|names| names.contains(name)).count() > 1;
    let mut chosen = Vec::new();
    for names in candidates {
        if let Some(name) = names.iter().filter(is_shared).find(|name| loaded.contains(*name) && !prune) {
            bail!(
                "several files could replace the loaded file {name:?}; delete it first, or load all files with --prune"
            );
        }
        let unique = || names.iter().filter(|name| !is_shared(name));
        let name = unique().rfind(|name| loaded.contains(*name)).or(unique().next());
        chosen.push(
            name.with_context(|| format!("two files have the name {:?}; rename one", names[0]))?.as_str(),
        );
    }
    Ok(chosen)
}

fn is_yaml(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| ["yml", "yaml"].iter().any(|known| extension.eq_ignore_ascii_case(known)))
}

/// Replaces each folder with the visible YAML files below it.
pub fn expand(paths: &[PathBuf]) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for path in paths {
        let count = files.len();
        let mut pending = vec![path.clone()];
        while let Some(next) = pending.pop() {
            if !next.is_dir() {
                files.extend((next == *path || is_yaml(&next)).then_some(next));
                continue;
            }
            for entry in next.read_dir().with_context(|| next.display().to_string())? {
                let entry = entry?;
                pending.extend((!entry.file_name().to_string_lossy().starts_with('.')).then(|| entry.path()));
            }
        }
        ensure!(files.len() > count, "{} has no .yml or .yaml files", path.display());
    }
    Ok(files)
}

/// Fails if a loaded file would keep neither a group nor a rule, as when a file of another folder has the same name.
fn check_kept(
    files: &BTreeMap<String, String>,
    preview: impl Fn(Value) -> anyhow::Result<Vec<api::GroupChange>>,
) -> anyhow::Result<()> {
    let changes = preview(json!(files))?;
    let rule_names = |text: &Option<String>| {
        let lines = text.iter().flat_map(|text| text.lines()).map(|line| line.trim_start_matches([' ', '-']));
        Vec::from_iter(
            lines.filter(|line| line.starts_with("record:") || line.starts_with("alert:")).map(str::to_owned),
        )
    };
    let added = BTreeSet::from_iter(changes.iter().flat_map(|change| rule_names(&change.to)));
    let mut lost = BTreeMap::<_, Vec<_>>::new();
    for change in changes
        .iter()
        .filter(|one| one.to.is_none() && !rule_names(&one.from).iter().any(|name| added.contains(name)))
    {
        lost.entry(&change.file).or_default().push(&change.group);
    }
    for (file, groups) in lost {
        ensure!(
            groups.len() < preview(json!({ file: "" }))?.len(),
            "nothing was changed: the loaded file {file:?} would lose all its groups, {groups:?}; rename the new file, or confirm with --yes"
        );
    }
    Ok(())
}

fn load(
    Files { files: paths, prune, target: Target { namespace, remote } }: &Files,
    dry_run: bool,
    yes: bool,
) -> anyhow::Result<()> {
    let path = namespace.checked_path("/api/v1/admin/rules")?;
    let paths = expand(paths)?;
    let candidates = paths.iter().map(|path| possible_names(path)).collect::<anyhow::Result<Vec<_>>>()?;
    // Emptying a file is a change only if it is loaded.
    let emptied = BTreeMap::from_iter(candidates.iter().flatten().map(|name| (name, "")));
    let probe = json!({ "files": emptied, "skip_invalid": true, "dry_run": true });
    let found: api::RuleChanges =
        serde_json::from_value(http::send("POST", &remote.url, &path, &[], Some(&probe))?)?;
    let loaded = BTreeSet::from_iter(found.changes.into_iter().map(|change| change.file));
    let mut files = BTreeMap::new();
    for (name, path) in choose_names(&candidates, &loaded, *prune)?.into_iter().zip(&paths) {
        files.insert(name.to_owned(), yaml::read(path)?);
    }
    let post = |files: Value, dry_run: bool| {
        http::send(
            "POST",
            &remote.url,
            &path,
            &[],
            Some(&json!({ "files": files, "prune": prune, "dry_run": dry_run })),
        )
    };
    if !yes && !prune {
        check_kept(&files, |files| {
            Ok(serde_json::from_value::<api::RuleChanges>(post(files, true)?)?.changes)
        })?;
    }
    let data = post(json!(files), dry_run)?;
    if remote.output == Output::Json {
        return print_json(&data);
    }
    // `read` would escape the line breaks of the groups.
    let api::RuleChanges { changes, .. } =
        serde_json::from_value(data).context("cannot parse the response")?;
    for api::GroupChange { file, group, from, to } in &changes {
        let verbs = if dry_run { ["add", "change", "delete"] } else { ["added", "changed", "deleted"] };
        println!(
            "{} {}: {}",
            verbs[usize::from(from.is_some()) + usize::from(to.is_none())],
            escaped(file),
            escaped(group)
        );
        if dry_run {
            let [from, to] = [from, to].map(|text| text.as_deref().unwrap_or_default());
            for change in similar::TextDiff::from_lines(from, to).unified_diff().iter_hunks() {
                change
                    .iter_changes()
                    .for_each(|line| println!("{} {}", line.tag(), escaped(line.value().trim_end())));
            }
        }
    }
    if changes.is_empty() {
        println!("nothing changes");
    }
    Ok(())
}

fn list(Target { namespace, remote }: &Target) -> anyhow::Result<()> {
    let exclude_alerts = (remote.output != Output::Json).to_string();
    let data =
        http::get(&remote.url, &namespace.path("/api/v1/rules"), &[("exclude_alerts", exclude_alerts)])?;
    if remote.output == Output::Json {
        return print_json(&data);
    }
    let text = |value: &Value| value.as_str().unwrap_or("-").to_owned();
    let duration = |seconds: &Value| print_duration_ms((seconds.as_f64().unwrap_or(0.0) * 1e3) as i64);
    let mut rows = Vec::new();
    let mut errors = Vec::new();
    for group in data["groups"].as_array().into_iter().flatten() {
        let rules = group["rules"].as_array().map_or(&[][..], Vec::as_slice);
        errors.extend(rules.iter().find(|rule| rule["lateSince"].is_string()).map(|rule| {
            let [file, name, since] = [&group["file"], &group["name"], &rule["lateSince"]].map(text);
            let cause = rule["lateCause"].as_str().unwrap_or("samples are late");
            format!("{file}: {name}: postponed by up to `rule_wait_max` since {since}, because {cause}")
        }));
        for rule in rules {
            let state = rule.get("state").unwrap_or(&rule["type"]);
            let names = [&group["file"], &group["name"], &rule["name"], state, &rule["health"]].map(text);
            errors.extend(
                rule["lastError"].as_str().map(|error| format!("{}: {error}", names[..3].join(": "))),
            );
            let took = duration(&rule["evaluationTime"]);
            let rest = [rule["series"].to_string(), took, text(&group["node"]), duration(&group["delay"])];
            rows.push([&names[..], &rest].concat());
        }
    }
    if rows.is_empty() {
        let name = namespace.chosen().ok().flatten().unwrap_or("default");
        println!("there are no rules in the namespace {name}; add some with `sarsen rules load FILE`");
        for other in crate::ns::list(remote).unwrap_or_default().iter().take(NAMESPACES_MAX) {
            let path = format!("/ns/{}/api/v1/rules", http::encode(&other.name));
            let data =
                http::get(&remote.url, &path, &[("exclude_alerts", "true".to_owned())]).unwrap_or_default();
            if let count @ 1.. = data["groups"].as_array().map_or(0, Vec::len) {
                println!(
                    "`-n {}` lists {}",
                    shell_word(&other.name),
                    table::counted(count as u64, "group", "groups")
                );
            }
        }
        return Ok(());
    }
    table::print(&["FILE", "GROUP", "RULE", "STATE", "HEALTH", "SERIES", "TIME", "NODE", "DELAY"], &rows)?;
    errors.iter().for_each(|line| println!("{}", escaped(line)));
    Ok(())
}

fn print_backfill(rules: Vec<api::BackfilledRule>, dry_run: bool) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    for api::BackfilledRule { name, is_alert, samples, firings, periods, .. } in rules {
        match (is_alert, firings) {
            (false, _) => {
                println!("{name}: {samples} samples {}", if dry_run { "would be stored" } else { "stored" })
            }
            (true, 1) => println!("{name}: would have fired once"),
            (true, _) if firings > periods.len() as u64 => {
                println!(
                    "{name}: would have fired {firings} times, of which the first {} are listed",
                    periods.len()
                );
            }
            (true, _) => println!("{name}: would have fired {firings} times"),
        }
        let row = |period: api::FiringPeriod| {
            vec![
                print_rfc3339(period.start_ms),
                period.end_ms.map_or("-".to_owned(), print_rfc3339),
                period.labels,
            ]
        };
        rows.extend(periods.into_iter().map(row));
    }
    if !rows.is_empty() {
        table::print(&["FIRED", "RESOLVED", "ALERT"], &rows)?;
    }
    Ok(())
}
