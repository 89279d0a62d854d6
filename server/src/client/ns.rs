//! `sarsen ns …`: namespaces.

use super::{Output, http, query, table};
use crate::args::{NsCommand, Remote};
use crate::config;
use crate::namespaces::{SETTINGS, Wanted};
use anyhow::{Context, bail};
use serde_json::Value;
use std::path::Path;

const PATH: &str = "/api/v1/admin/namespaces";
const PURGE: &str = "/api/v1/admin/purge";

/// Asks or changes, and prints.
pub fn run(command: NsCommand) -> anyhow::Result<()> {
    match command {
        NsCommand::List(remote) => ls(&remote),
        NsCommand::Apply { name, settings, file, dry_run, yes, remote } => {
            let wanted = match (file, name) {
                (Some(file), _) => from_file(&file)?,
                (None, Some(name)) => from_arguments(name, &settings)?,
                (None, None) => bail!("name a namespace, or a file with -f"),
            };
            apply(&remote, &wanted, dry_run, yes)
        }
        NsCommand::Purge { yes, trust_clock, remote } => purge(&remote, yes, trust_clock),
        NsCommand::Delete { name, remote } => {
            http::send("DELETE", &remote.url, &format!("{PATH}/{name}"), &[], None)?;
            println!("{name} is deleted");
            Ok(())
        }
    }
}

fn ls(remote: &Remote) -> anyhow::Result<()> {
    let data = http::get(&remote.url, PATH, &[])?.data;
    if remote.output == Output::Json {
        return query::print_json(&data);
    }
    let text = |value: &Value| value.as_str().unwrap_or("-").to_string();
    let rows: Vec<Vec<String>> = data
        .as_array()
        .into_iter()
        .flatten()
        .map(|ns| {
            std::iter::once(text(&ns["name"])).chain(SETTINGS.map(|setting| text(&ns[setting]))).collect()
        })
        .collect();
    Ok(table::print(&["NAMESPACE", "RETENTION", "DURABILITY", "WRITE", "READ"], &rows)?)
}

fn from_arguments(name: String, settings: &[String]) -> anyhow::Result<Wanted> {
    if settings.is_empty() {
        bail!(
            "say what shall be different about `{name}`, such as retention=30d; there are {}",
            SETTINGS.join(", ")
        );
    }
    let pair = |text: &String| {
        let (setting, value) =
            text.split_once('=').with_context(|| format!("{text:?} is not of the form retention=30d"))?;
        Ok((setting.trim().to_string(), value.trim().to_string()))
    };
    let settings = settings.iter().map(pair).collect::<anyhow::Result<_>>()?;
    Ok(Wanted::from([(name, settings)]))
}

fn from_file(file: &Path) -> anyhow::Result<Wanted> {
    let name = file.display().to_string();
    let mut wanted = Wanted::new();
    for scalar in config::scalars(&name, &config::read(file)?)? {
        let (namespace, setting) = scalar.key.split_once('.').with_context(|| {
            format!(
                "{name}:{}: `{}` stands outside of a namespace; write `default:` above it",
                scalar.line, scalar.key
            )
        })?;
        wanted.entry(namespace.to_string()).or_default().insert(setting.to_string(), scalar.value);
    }
    Ok(wanted)
}

fn apply(remote: &Remote, wanted: &Wanted, dry_run: bool, yes: bool) -> anyhow::Result<()> {
    let body = serde_json::to_value(wanted)?;
    let post = |dry_run: bool| {
        let params = [("dry_run", dry_run.to_string())];
        http::send("POST", &remote.url, PATH, &params, Some(&body)).map(|answer| answer.data)
    };
    let plan = post(true)?;
    let changes = plan["changes"].as_array().map(Vec::as_slice).unwrap_or_default();
    let shorter = changes.iter().find(|change| change["removes"] == true);
    let told = shorter.map(|change| hidden(change, &plan["hides"]));
    if let Some(told) = told.as_ref().filter(|_| !dry_run && !yes) {
        bail!("{told}. Look at it with --dry-run, and confirm with --yes");
    }
    let done = if dry_run || changes.is_empty() { plan.clone() } else { post(false)? };
    if remote.output == Output::Json {
        return query::print_json(&done);
    }
    for change in changes {
        let text = |key: &str| change[key].as_str().unwrap_or_default();
        println!("{}: {} {} -> {}", text("namespace"), text("setting"), text("from"), text("to"));
    }
    if let Some(told) = told {
        println!("{told}");
    }
    println!(
        "{}",
        match (changes.is_empty(), dry_run) {
            (true, _) => "nothing is different",
            (false, true) => "not applied (--dry-run)",
            (false, false) => "applied; every node follows within seconds",
        }
    );
    Ok(())
}

/// What a shorter retention hides, until when it can be taken back, and how.
fn hidden(change: &Value, hides: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (to, from, namespace) = (text(&change["to"]), text(&change["from"]), text(&change["namespace"]));
    format!(
        "samples older than {to} are hidden: {}. They are removed for good after {} of running time; until then `sarsen ns apply {namespace} retention={from}` brings them back",
        amount(hides),
        text(&hides["removed_after"]),
    )
}

/// How much a node has, for people.
fn amount(of: &Value) -> String {
    let bytes = table::bytes(of["bytes"].as_u64().unwrap_or(0));
    match of["oldest"].as_str() {
        Some(oldest) => {
            format!("on this node {} ({bytes} of blocks), the oldest from {oldest}", of["samples"])
        }
        None => "on this node none".to_owned(),
    }
}

/// Asks all nodes before any removes something.
fn purge(remote: &Remote, yes: bool, trust_clock: bool) -> anyhow::Result<()> {
    let status = http::get(&remote.url, "/api/v1/status/cluster", &[])?.data;
    let nodes = status["nodes"].as_array().map(Vec::as_slice).unwrap_or_default();
    let scheme = if remote.url.starts_with("https:") { "https" } else { "http" };
    let url = |node: &Value| match node["id"] == status["me"] {
        true => remote.url.clone(),
        false => format!("{scheme}://{}", node["http_address"].as_str().unwrap_or_default()),
    };
    let ask = |dry_run: bool| {
        let body = serde_json::json!({ "dry_run": dry_run, "trust_clock": trust_clock });
        let one = |node: &Value| {
            let url = url(node);
            let answer = http::send("POST", &url, PURGE, &[], Some(&body));
            answer.map(|answer| (url.clone(), answer.data)).with_context(|| url)
        };
        nodes.iter().map(one).collect::<anyhow::Result<Vec<_>>>()
    };
    let found = ask(true)?;
    let removed = if yes { ask(false)? } else { found };
    if remote.output == Output::Json {
        query::print_json(&removed.iter().cloned().collect::<serde_json::Map<_, _>>().into())?;
    } else {
        let row = |(url, of): &(String, Value)| {
            let bytes = table::bytes(of["bytes"].as_u64().unwrap_or(0));
            vec![
                url.clone(),
                of["samples"].to_string(),
                bytes,
                of["oldest"].as_str().unwrap_or("-").to_owned(),
            ]
        };
        table::print(&["NODE", "SAMPLES", "BLOCKS", "OLDEST"], &removed.iter().map(row).collect::<Vec<_>>())?;
    }
    match yes {
        true => println!("removed"),
        false => bail!("these samples past the retention would be removed for good; confirm with --yes"),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_and_arguments_say_the_same() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ns.yaml");
        std::fs::write(&file, "default:\n  retention: 30d\n  write_consistency: all\n").unwrap();
        let arguments = ["retention=30d", "write_consistency = all"].map(str::to_string);
        assert_eq!(from_file(&file).unwrap(), from_arguments("default".into(), &arguments).unwrap());
        std::fs::write(&file, "retention: 30d\n").unwrap();
        assert!(from_file(&file).unwrap_err().to_string().contains("ns.yaml:1: `retention` stands outside"));
        assert!(from_arguments("default".into(), &[]).is_err());
        assert!(from_arguments("default".into(), &["retention".into()]).is_err());
    }
}
