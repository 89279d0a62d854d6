//! Provides what tests need from outside the workspace.
//!
//! Such a test is marked `#[ignore = "needs root and prometheus"]`, so that a plain `cargo test` passes anywhere.
//! It runs here if its needs can be met, and is otherwise reported as skipped.

use super::catalog::Test;
use super::full;
use super::tally::Tally;
use crate::process::{Missing, output, which};
use crate::{peers, ui};
use anyhow::{Context, Result, bail, ensure};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::process::Command;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    Root,
    /// A loop device, and the program that creates a file system on it.
    LoopDevice(&'static str),
    /// A folder in `SARSEN_TEST_DATA`.
    TestData(&'static str),
    /// The commit of a release, and the variable that names its program.
    Release(&'static str, &'static str),
    DebianPeers,
    DebianSenders,
    SenderLibraries,
    GraphiteWeb,
    ManualTools,
    Compose,
    S3,
    Kubernetes,
    Helm,
    PackagingTools,
    Browser,
}

/// The needs that are met by downloads.
const DOWNLOADS: [Need; 11] = [
    Need::DebianPeers,
    Need::DebianSenders,
    Need::SenderLibraries,
    Need::GraphiteWeb,
    Need::ManualTools,
    Need::Compose,
    Need::S3,
    Need::Kubernetes,
    Need::Helm,
    Need::PackagingTools,
    Need::Browser,
];

/// Parses the reason of an ignored test.
fn parse(reason: &str) -> Result<Vec<Need>> {
    let list = reason.strip_prefix("needs ").context("an ignored test must say what it needs")?;
    let mut needs = Vec::new();
    for word in list.split(", ").flat_map(|part| part.split(" and ")) {
        needs.extend_from_slice(match word {
            "root" => &[Need::Root],
            "root on Debian" => &[Need::Root, Need::PackagingTools],
            "test data `promqltest`" => &[Need::TestData("promqltest")],
            "test data `rules`" => &[Need::TestData("rules")],
            "test data `data`" => &[Need::TestData("data")],
            "the previous release" => &[Need::Release(full::PREVIOUS_RELEASE, "SARSEN_OLD_BIN")],
            "release 0.3" => &[Need::Release(full::RELEASE_0_3, "SARSEN_0_3_BIN")],
            "release 0.2" => &[Need::Release(full::RELEASE_0_2, "SARSEN_0_2_BIN")],
            "mkfs.ext4" => &[Need::LoopDevice("mkfs.ext4")],
            "mkfs.xfs" => &[Need::LoopDevice("mkfs.xfs")],
            "an older release" => &[Need::Release(full::OLDER_RELEASE, "SARSEN_OLDER_BIN")],
            "an early release" => &[Need::Release(full::EARLY_RELEASE, "SARSEN_EARLY_BIN")],
            "the xtask program" | "time" => &[],
            "kube-apiserver" => &[Need::Kubernetes],
            "haproxy" | "jq" => &[Need::ManualTools],
            "collectd" | "influx" => &[Need::DebianSenders],
            "the senders' libraries" => &[Need::SenderLibraries],
            "graphite-web" => &[Need::GraphiteWeb],
            "docker-compose" => &[Need::Compose],
            "seaweedfs" => &[Need::S3],
            "helm" => &[Need::Helm],
            "chromium" => &[Need::Browser],
            "prometheus"
            | "prometheus-alertmanager"
            | "prometheus-node-exporter"
            | "victoria-metrics"
            | "vmagent"
            | "faketime" => &[Need::DebianPeers],
            _ => bail!("unknown need {word:?}; add it to {}", file!()),
        });
    }
    Ok(needs)
}

/// The environment variables of a run, through which tests find their programs and sizes.
pub struct Environment {
    without_peers: bool,
    variables: BTreeMap<&'static str, OsString>,
    /// The outcome of each attempt to meet a need.
    provided: BTreeMap<Need, Result<()>>,
}

impl Environment {
    pub fn new(without_peers: bool) -> Environment {
        let path = std::env::var_os("PATH").unwrap_or_default();
        Environment { without_peers, variables: [("PATH", path)].into(), provided: BTreeMap::new() }
    }

    /// Downloads all programs that tests may need.
    pub fn download(&mut self) {
        for need in DOWNLOADS {
            self.error_of(need);
        }
    }

    pub fn set(&mut self, name: &'static str, value: impl Into<OsString>) {
        self.variables.insert(name, value.into());
    }

    pub fn apply<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command.envs(&self.variables)
    }

    /// Returns the tests whose needs are now met. The others count as skipped if something is [`Missing`], and as failed
    /// if a download or a build has failed.
    pub fn provide_for(&mut self, tests: Vec<Test>, tally: &mut Tally) -> Result<Vec<Test>> {
        let mut runnable = Vec::new();
        for test in tests {
            let needs = test.ignore_reason.as_deref().map_or(Ok(vec![]), parse).context(test.name.clone())?;
            let unmet = needs.into_iter().find(|need| self.error_of(*need).is_some());
            match unmet.and_then(|need| self.error_of(need)) {
                Some(error) if error.is::<Missing>() => tally.skip(&test.name, &format!("{error:#}")),
                Some(error) => tally.fail(format!("{}: {error:#}", test.name)),
                None => runnable.push(test),
            }
        }
        Ok(runnable)
    }

    /// Tries once to meet a need, and returns the reason if that has failed.
    fn error_of(&mut self, need: Need) -> Option<&anyhow::Error> {
        if !self.provided.contains_key(&need) {
            let outcome = self.provide(need);
            self.provided.insert(need, outcome);
        }
        self.provided[&need].as_ref().err()
    }

    fn provide(&mut self, need: Need) -> Result<()> {
        match need {
            Need::Root => {
                let unshare = output(Command::new("unshare").args(["--mount", "--net", "true"]));
                ensure!(unshare.is_ok(), Missing("root, to create network namespaces"));
            }
            Need::LoopDevice(mkfs) => {
                ensure!(which(mkfs).is_some(), Missing(mkfs));
                ensure!(output(Command::new("losetup").arg("--find")).is_ok(), Missing("a loop device"));
            }
            Need::TestData(part) => {
                let dir =
                    std::env::var_os("SARSEN_TEST_DATA").and_then(|dir| std::fs::canonicalize(dir).ok());
                self.set(
                    "SARSEN_TEST_DATA",
                    dir.filter(|dir| dir.join(part).is_dir())
                        .context(Missing("its folder in SARSEN_TEST_DATA; see CONTRIBUTING.md"))?,
                );
            }
            Need::Release(commit, variable) => self.set(variable, full::released(commit, variable)?),
            _ if self.without_peers => bail!(Missing("another program, and --without-peers is given")),
            Need::DebianPeers => self.set("PATH", peers::ensure(&self.variables["PATH"])?),
            Need::DebianSenders => self.set("PATH", peers::debian_senders(&self.variables["PATH"])?),
            Need::SenderLibraries => {
                let [python, node] = peers::sender_libraries()?;
                self.set("PYTHONPATH", python);
                self.set("NODE_PATH", node);
            }
            Need::GraphiteWeb => self.set("GRAPHITE_WEB", peers::graphite_web()?),
            Need::ManualTools => self.set("PATH", peers::manual_tools(&self.variables["PATH"])?),
            Need::Compose => self.set("PATH", peers::compose(&self.variables["PATH"])?),
            Need::S3 => self.set("PATH", peers::seaweedfs(&self.variables["PATH"])?),
            Need::Kubernetes => self.set("PATH", peers::kubernetes(&self.variables["PATH"])?),
            Need::Helm => self.set("HELM", peers::helm()?),
            Need::PackagingTools => {
                ensure!(peers::is_debian(), Missing("Debian"));
                peers::packaging()?;
            }
            Need::Browser => self.set("CHROMIUM", ui::prepare_tests()?),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_needs_is_parsed_and_a_typo_is_an_error() {
        let needs = parse("needs root, vmagent and kube-apiserver").unwrap();
        assert_eq!(needs, [Need::Root, Need::DebianPeers, Need::Kubernetes]);
        assert!(parse("needs promteheus").is_err() && parse("slow").is_err() && parse("").is_err());
    }
}
