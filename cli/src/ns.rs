//! `sarsen ns …`: namespaces.

mod file;

use crate::args::{InNamespace, NsCommand, Remote};
use crate::output::{Output, print_json, read};
use crate::{http, table, usage};
use anyhow::{Context, bail};
use file::from_file;
use std::collections::BTreeMap;

const PATH: &str = "/api/v1/admin/namespaces";
const TENANCY: &str = "/api/v1/admin/tenancy";
const PURGE: &str = "/api/v1/admin/purge";

/// The settings that take a list of rules.
const RELABEL: &str = "write_relabel_configs";
const ROLLUPS: &str = "rollups";

/// Requested values by namespace and then by setting name.
type Wanted = BTreeMap<String, BTreeMap<String, String>>;

pub fn run(command: NsCommand) -> anyhow::Result<()> {
    match command {
        NsCommand::List(remote) => ls(&remote),
        NsCommand::Export { name, remote } => {
            let mut all: Vec<api::Namespace> = serde_json::from_value(http::get(&remote.url, PATH, &[])?)?;
            all.retain(|one| name.as_ref().is_none_or(|name| *name == one.name));
            anyhow::ensure!(!all.is_empty(), "there is no such namespace; `sarsen ns list` names them");
            file::export(&all, remote.output)
        }
        NsCommand::Apply { name, settings, file, dry_run, yes, remote } => {
            let wanted = match (file, name) {
                (Some(file), _) => from_file(&file)?,
                (None, Some(name)) => from_arguments(name, &settings)?,
                (None, None) => bail!("name a namespace, or a file with -f"),
            };
            apply(&remote, &wanted, dry_run, yes)
        }
        NsCommand::Purge { namespace, dry_run, yes, trust_clock, remote } => {
            anyhow::ensure!(
                namespace.as_deref() != Some(""),
                "--namespace is empty, or SARSEN_NAMESPACE; name one, or omit both to purge all"
            );
            purge(
                &remote,
                api::PurgeRequest { dry_run: dry_run || !yes, trust_clock, namespace, cluster: true },
            )?;
            anyhow::ensure!(
                yes || dry_run,
                "these expired samples would be permanently deleted; confirm with --yes"
            );
            Ok(())
        }
        NsCommand::Usage { name: None, remote, .. } => usage::namespaces(&remote),
        NsCommand::Usage { name: Some(name), limit, remote } => usage::metrics(&remote, name, limit),
        NsCommand::Tenancy { mode, yes, remote } => tenancy(&remote, mode, yes),
        NsCommand::Delete { name, yes, remote } => {
            anyhow::ensure!(!name.is_empty(), "the name of the namespace is empty");
            // Older nodes reject the parameter.
            let params = Vec::from_iter(yes.then(|| ("delete_series", "true".to_owned())));
            http::send("DELETE", &remote.url, &format!("{PATH}/{}", http::encode(&name)), &params, None)?;
            println!("{name} is deleted");
            Ok(())
        }
    }
}

fn tenancy(remote: &Remote, mode: Option<String>, merge: bool) -> anyhow::Result<()> {
    let data = match mode {
        Some(mode) => http::send(
            "POST",
            &remote.url,
            TENANCY,
            &[],
            Some(&serde_json::json!(api::Tenancy { mode, merge })),
        )?,
        None => http::get(&remote.url, TENANCY, &[])?,
    };
    if remote.output == Output::Json {
        return print_json(&data);
    }
    println!("{}", read::<api::Tenancy>(&data)?.mode);
    Ok(())
}

pub(crate) fn list(remote: &Remote) -> anyhow::Result<Vec<api::Namespace>> {
    read(&http::get(&remote.url, PATH, &[])?)
}

fn ls(remote: &Remote) -> anyhow::Result<()> {
    let data = http::get(&remote.url, PATH, &[])?;
    if remote.output == Output::Json {
        return print_json(&data);
    }
    let (mut rows, mut details) = (Vec::new(), Vec::new());
    for ns in read::<Vec<api::Namespace>>(&data)? {
        let set = file::optional_settings(&ns).filter_map(|(setting, value)| Some((setting, value?)));
        details.extend(set.map(|(setting, value)| format!("{}: {setting}={value}", ns.name)));
        let replaced = |until| format!("{}: summaries have replaced the samples up to {until}", ns.name);
        details.extend(ns.downsampled_until.map(replaced));
        for api::RolledUp { rule, after, until, is_former, .. } in &ns.rolled_up {
            let former = if *is_former { "former " } else { "" };
            details.push(format!(
                "{}: the {former}rollup `{rule}` has replaced the raw samples from {after} to {until}",
                ns.name
            ));
        }
        let elected =
            |(group, replica)| format!("{}: {group} is stored from the replica {replica:?}", ns.name);
        details.extend(ns.elected.into_iter().map(elected));
        rows.push(vec![ns.name, ns.retention, ns.durability, ns.write_consistency, ns.read_consistency]);
    }
    table::print(&["NAMESPACE", "RETENTION", "DURABILITY", "WRITE", "READ"], &rows)?;
    details.iter().for_each(|line| println!("{line}"));
    Ok(())
}

/// Parses `[NAME] SETTING=VALUE…`. The argument parser passes the first argument as `name`, even if it is a setting.
fn from_arguments(name: String, settings: &[String]) -> anyhow::Result<Wanted> {
    if name.contains('=') {
        let chosen = InNamespace::from_environment().chosen()?.unwrap_or("default").to_owned();
        anyhow::ensure!(!chosen.contains('='), "{chosen:?} is not the name of a namespace");
        return from_arguments(chosen, &[&[name], settings].concat());
    }
    if settings.is_empty() && name == "default" {
        bail!("no setting given; try `sarsen ns apply {name} retention=90d`");
    }
    let pair = |text: &String| {
        let (setting, value) =
            text.split_once('=').with_context(|| format!("{text:?} is not of the form retention=30d"))?;
        if value.trim().is_empty() && setting.ends_with("_max") {
            eprintln!("warning: the empty value removes the limit `{setting}`");
        }
        Ok((setting.trim().to_string(), value.trim().to_string()))
    };
    let settings = settings.iter().map(pair).collect::<anyhow::Result<_>>()?;
    Ok(Wanted::from([(name, settings)]))
}

fn apply(remote: &Remote, wanted: &Wanted, dry_run: bool, yes: bool) -> anyhow::Result<()> {
    let body = serde_json::to_value(wanted)?;
    let post = |dry_run: bool| {
        let params = [("dry_run", dry_run.to_string())];
        http::send("POST", &remote.url, PATH, &params, Some(&body))
    };
    let plan = post(true)?;
    let api::NamespaceChanges {
        changes,
        created,
        hides,
        removes,
        warnings,
        summaries,
        relabeling,
        rollups,
        ..
    } = read(&plan)?;
    warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    let told =
        changes.iter().any(|change| change.removes).then(|| hidden(&removes, &hides.unwrap_or_default()));
    if let Some(told) = told.as_ref().filter(|_| !dry_run && !yes) {
        rollups.iter().flat_map(describe_rollup).for_each(|line| eprintln!("{line}"));
        eprintln!("{told}");
        bail!("nothing was changed. Preview with --dry-run, and confirm with --yes");
    }
    let is_same = changes.is_empty() && created.is_empty();
    let done = if dry_run || is_same { plan } else { post(false)? };
    if remote.output == Output::Json {
        return print_json(&done);
    }
    let all = if created.is_empty() { Vec::new() } else { list(remote).unwrap_or_default() };
    for name in &created {
        println!("{name}: new, with the settings of default");
        let source = [name, "default"].into_iter().find_map(|name| all.iter().find(|one| one.name == name));
        for (setting, value, default) in source.into_iter().flat_map(file::settings) {
            if value != default && wanted.get(name).is_none_or(|given| !given.contains_key(setting)) {
                println!("{name}: inherits {setting}={value}");
            }
        }
    }
    for api::SettingChange { namespace, setting, from, to, .. } in &changes {
        println!("{namespace}: {setting} {from} -> {to}");
    }
    if let Some(told) = told {
        println!("{told}");
    }
    for api::TierEstimate { namespace, resolution, period, bytes } in summaries {
        println!(
            "{namespace}: {period} of {resolution} summaries will take about {} on this node",
            table::bytes(bytes)
        );
    }
    rollups.iter().flat_map(describe_rollup).for_each(|line| println!("{line}"));
    match relabeling {
        Some(preview) => print_preview(&preview),
        None if created.is_empty()
            && changes.iter().any(|change| change.setting == RELABEL && change.to != "off") =>
        {
            println!("the effect of the rules is unknown, because the stored series cannot be read");
        }
        None => {}
    }
    match (is_same, dry_run) {
        (true, _) => println!("no changes"),
        (false, true) => println!("not applied (--dry-run)"),
        (false, false) => println!("applied; all nodes use the new settings within seconds"),
    }
    Ok(())
}

/// Returns the lines that describe the effect of a rollup rule.
fn describe_rollup(preview: &api::RollupPreview) -> Vec<String> {
    let api::RollupPreview { namespace, rule, series, groups, .. } = preview;
    let [before, after] = [preview.bytes_before, preview.bytes_after].map(table::bytes);
    let metrics = table::counted(preview.metrics, "metric", "metrics");
    let groups = table::counted(*groups, "group", "groups");
    let mut lines = vec![format!(
        "{namespace}: the rollup `{rule}` turns {series} series of {metrics} into {groups}, and about {before} a day into {after}"
    )];
    lines.extend(preview.warnings.iter().map(|warning| format!("  warning: {warning}")));
    lines.extend(preview.failing_rules.iter().map(|rule| format!("  this rule would fail: {rule}")));
    lines.extend(
        preview
            .unanswered_queries
            .iter()
            .map(|query| format!("  this query would have no data beyond keep_raw: {query}")),
    );
    lines
}

/// Prints the effect of relabelling rules on the stored series.
fn print_preview(api::RelabelPreview { series, is_sample, rules, merged, unnamed }: &api::RelabelPreview) {
    println!("of {}{series} series of the last hour:", if *is_sample { "a random " } else { "the " });
    for (api::RuleEffect { dropped, changed, examples }, number) in rules.iter().zip(1..) {
        println!("  rule {number} drops {dropped} and changes {changed}");
        examples.iter().for_each(|series| println!("    {series}"));
    }
    if *merged > 0 {
        println!("  warning: {merged} get the labels of another series, and their samples mix");
    }
    if *unnamed > 0 {
        println!("  warning: {unnamed} lose their metric name, and are not stored");
    }
}

/// Describes the data that changes hide, when it is deleted, and how to undo them.
fn hidden(
    removes: &[api::Removal],
    api::Hidden { amount, removed_after, is_downsampled, is_rolled_up }: &api::Hidden,
) -> String {
    let action = match (is_downsampled, is_rolled_up) {
        (true, _) => "summaries will replace",
        (_, true) => "rollups will replace",
        _ => "this hides",
    };
    let end = format!("They are removed for good after {removed_after} of running time");
    let describe = |one: &api::Removal| {
        let undo = one.undo.as_deref().unwrap_or_default();
        format!("{}: {action} {one}. {end}; until then `{undo}` brings them back", one.namespace)
    };
    match removes {
        // An earlier release counts only its own node.
        [] => format!("{action} {} samples on this node. {end}", amount.samples),
        _ => Vec::from_iter(removes.iter().map(describe)).join("\n"),
    }
}

fn purge(remote: &Remote, request: api::PurgeRequest) -> anyhow::Result<()> {
    let answer = http::send("POST", &remote.url, PURGE, &[], Some(&serde_json::json!(request)))?;
    let api::Purged { nodes, removes, kept, warnings, .. } = read(&answer)?;
    let scheme = if remote.url.starts_with("https:") { "https" } else { "http" };
    let url = |address| if nodes.len() == 1 { remote.url.clone() } else { format!("{scheme}://{address}") };
    let nodes: BTreeMap<String, &api::Amount> =
        nodes.iter().map(|(address, amount)| (url(address), amount)).collect();
    if remote.output == Output::Json {
        print_json(&serde_json::json!(nodes))?;
    } else {
        let row = |(url, api::Amount { samples, bytes, oldest }): (String, &api::Amount)| {
            vec![url, samples.to_string(), table::bytes(*bytes), oldest.clone().unwrap_or("-".to_owned())]
        };
        table::print(&["NODE", "SAMPLES", "BLOCKS", "OLDEST"], &Vec::from_iter(nodes.into_iter().map(row)))?;
        removes.iter().for_each(|one| println!("{}: {one}", one.namespace));
        if !request.dry_run {
            println!("{}", if kept.is_empty() { "removed" } else { "removed only in part" });
        }
    }
    warnings.iter().chain(&kept).for_each(|warning| eprintln!("warning: {warning}"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_and_arguments_give_the_same_settings() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ns.yaml");
        std::fs::write(&file, "default:\n  retention: 30d\n  write_consistency: all\n").unwrap();
        let arguments = ["retention=30d", "write_consistency = all"].map(str::to_string);
        assert_eq!(from_file(&file).unwrap(), from_arguments("default".into(), &arguments).unwrap());
        assert_eq!(from_file(&file).unwrap(), from_arguments(arguments[0].clone(), &arguments[1..]).unwrap());
        std::fs::write(&file, "retention: 30d\n").unwrap();
        assert!(from_file(&file).unwrap_err().to_string().contains("ns.yaml:1: `retention` is not inside"));
        std::fs::write(&file, "default:\n  write_relabel_configs:\n    - regex: 007\n  retention: 1d\n")
            .unwrap();
        let arguments = [r#"write_relabel_configs=[{"regex":"007"}]"#, "retention=1d"].map(str::to_string);
        assert_eq!(from_file(&file).unwrap(), from_arguments("default".into(), &arguments).unwrap());
        std::fs::write(&file, "default:\n  retention: [1d]\n").unwrap();
        assert!(
            from_file(&file)
                .unwrap_err()
                .to_string()
                .contains("ns.yaml:2: `default.retention` takes no list")
        );
        std::fs::write(&file, "team.a:\n  retention: 1d\n").unwrap();
        assert_eq!(from_file(&file).unwrap(), from_arguments("team.a".into(), &arguments[1..]).unwrap());
        assert!(from_arguments("default".into(), &[]).is_err());
        assert!(from_arguments("default".into(), &["retention".into()]).is_err());
    }
}
