//! Dependency rules: the layering of crates, and the crates that must stay pure.

use crate::process::output;
use crate::test::FEATURES_PACKAGE;
use crate::workspace;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeSet;

/// The layers, lowest first. A crate may depend only on crates in lower layers.
const LAYERS: [&[&str]; 15] = [
    &["planted", "resources"],
    &["go-regex"],
    &["model", "api", "common", "fleet", "operator-resources"],
    &["disk", "operator-plan"],
    &["block"],
    &["ingest", "query", "graphite", "storage", "cluster-core"],
    &["cluster-control", "cluster-transport", "cluster-testing"],
    &["cluster-replication"],
    &["cluster-node"],
    &["cluster"],
    &["database"],
    &["rules", "backup", "cli"],
    &["sarsen", "operator", "tests", "promql", "sim", "xtask"],
    &["kubernetes"],
    &[FEATURES_PACKAGE],
];

/// The only crates that the command line may import, because it is a client of the HTTP API.
const CLI_IMPORTS: [&str; 4] = ["api", "common", "fleet", "go-regex"];

/// Crates whose code is deterministic and synchronous: no runtime, no sockets, no wall clock.
const PURE: [&str; 11] = [
    "model",
    "api",
    "disk",
    "block",
    "storage",
    "query",
    "graphite",
    "ingest",
    "cluster-core",
    "cluster-control",
    "cluster-replication",
];

/// Crates that a pure crate must not depend on, directly or transitively.
const IMPURE: [&str; 11] =
    ["tokio", "async-std", "smol", "mio", "socket2", "axum", "hyper", "ureq", "reqwest", "chrono", "time"];

/// Crates that the simulator must not depend on, because it opens no connection.
const NETWORK: [&str; 3] = ["rustls", "tonic", "hyper"];

/// Returns the directories of the workspace's crates, relative to its root.
pub fn members(metadata: &Value) -> Vec<String> {
    let folder = |package: &Value| {
        let manifest =
            package["manifest_path"].as_str()?.strip_prefix(metadata["workspace_root"].as_str()?)?;
        Some(manifest.strip_prefix('/')?.strip_suffix("/Cargo.toml")?.to_owned())
    };
    packages(metadata).filter_map(folder).collect()
}

fn packages(metadata: &Value) -> impl Iterator<Item = &Value> {
    metadata["packages"].as_array().into_iter().flatten()
}

fn layer(name: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| layer.contains(&name))
}

/// Reports dependencies on crates that are not in a lower layer, including dev and build dependencies.
pub fn directions(metadata: &Value) -> Vec<String> {
    let mut problems = vec![];
    for package in packages(metadata) {
        let name = package["name"].as_str().unwrap_or_default();
        let Some(own) = layer(name) else {
            problems.push(format!(
                "crate `{name}` has no layer; give it one in xtask/src/tidy/layers.rs and ARCHITECTURE.md"
            ));
            continue;
        };
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            let Some(other) = dependency["name"].as_str() else { continue };
            let is_ours = dependency["path"].is_string();
            // The crates in `cluster/` must not import the crates on the same layer as `cluster`.
            let is_sibling =
                name.starts_with("cluster") && ["ingest", "query", "graphite", "storage"].contains(&other);
            let is_private = other.starts_with("operator-") && !name.starts_with("operator");
            if is_ours && (is_sibling || is_private || layer(other).is_none_or(|other| other >= own)) {
                problems.push(format!(
                    "`{name}` imports `{other}`, which does not stand below it (ARCHITECTURE.md, layers)"
                ));
            } else if is_ours && name == "cli" && !CLI_IMPORTS.contains(&other) {
                problems.push(format!("`cli` imports `{other}`; it may use only the HTTP API"));
            }
        }
    }
    problems
}

/// Reports pure crates that depend on an impure crate, and network crates in the simulator.
pub fn purity() -> Result<Vec<String>> {
    let mut problems = vec![];
    for (name, banned) in PURE.map(|name| (name, &IMPURE[..])).into_iter().chain([("sim", &NETWORK[..])]) {
        let output = workspace::cargo()
            .args(["tree", "--package", name, "--edges", "normal", "--prefix", "none", "--format", "{p}"])
            .output()
            .context("starting cargo tree")?;
        ensure!(output.status.success(), "cargo tree failed:\n{}", String::from_utf8_lossy(&output.stderr));
        problems.extend(impure(name, banned, &String::from_utf8_lossy(&output.stdout)));
    }
    Ok(problems)
}

/// Returns the dependencies whose features differ between a test of one package and a test of the workspace.
pub fn test_features() -> Result<Vec<String>> {
    let features = |selection: &[&str]| -> Result<BTreeSet<String>> {
        let tree =
            output(workspace::cargo().args(["tree", "--prefix=none", "--format={p}|{f}|"]).args(selection))?;
        let lines = tree.lines().filter(|line| !line.starts_with("xtask ")).filter_map(|line| {
            let (package, rest) = line.split_once('|')?;
            Some((package, rest.split_once('|')?.0))
        });
        Ok(lines
            .flat_map(|(package, all)| all.split(',').map(move |one| format!("{package} {one}")))
            .collect())
    };
    let (whole, one) = (features(&["--workspace"])?, features(&["-p", FEATURES_PACKAGE])?);
    Ok(whole
        .difference(&one)
        .map(|feature| format!("tests/features/Cargo.toml does not enable {feature}"))
        .collect())
}

/// Reports the `banned` packages in `tree`, the `cargo tree` output for the crate `name`.
fn impure(name: &str, banned: &[&str], tree: &str) -> Vec<String> {
    let mut found: Vec<&str> = tree
        .lines()
        .filter_map(|line| line.split(' ').next())
        .filter(|package| banned.contains(package))
        .collect();
    found.sort_unstable();
    found.dedup();
    found.iter().map(|found| format!("`{name}` must not depend on `{found}`")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn imports(name: &str, other: &str) -> Vec<String> {
        directions(&json!({
            "packages": [{ "name": name, "dependencies": [
                { "name": other, "path": format!("/somewhere/{other}") },
                { "name": "bytes", "path": null },
            ] }]
        }))
    }

    #[test]
    fn imports_point_downwards_only() {
        assert!(imports("storage", "disk").is_empty());
        assert!(imports("sarsen", "query").is_empty());
        assert_eq!(imports("query", "storage").len(), 1, "siblings");
        assert_eq!(imports("cluster-node", "storage").len(), 1, "siblings");
        assert_eq!(imports("model", "disk").len(), 1, "upwards");
        assert!(imports("operator", "operator-plan").is_empty());
        assert_eq!(imports("storage", "operator-plan").len(), 1, "a part of the operator");
        assert_eq!(imports("operator", "xtask").len(), 1, "beside");
        assert!(imports("cli", "api").is_empty());
        assert_eq!(imports("cli", "database").len(), 1, "a client");
        assert_eq!(imports("database", "sarsen").len(), 1, "upwards");
        assert_eq!(imports("gadget", "model").len(), 1, "no layer");
    }

    #[test]
    fn a_runtime_below_a_pure_crate_is_found() {
        let tree = "storage v0.1.0 (/somewhere)\nbytes v1.10.0\ntokio v1.54.1\ntokio v1.54.1 (*)\n";
        assert_eq!(impure("storage", &IMPURE, tree), ["`storage` must not depend on `tokio`"]);
        assert!(PURE.contains(&"cluster-control"), "the simulator runs it without a runtime");
        assert!(impure("storage", &IMPURE, "storage v0.1.0\ntokio-free v1.0.0\n").is_empty());
    }
}
