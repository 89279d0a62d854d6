//! `cargo xtask monitoring`: writes the Grafana dashboards and alert rules in `docs/monitoring`.
//!
//! `server/tests/it/monitoring.rs` tests the generated files against real nodes.

mod alerts;
mod dashboards;

use crate::workspace;
use anyhow::{Context, Result};
use std::path::PathBuf;
use std::process::ExitCode;

pub fn run() -> Result<ExitCode> {
    for (path, text) in files() {
        std::fs::write(&path, text).with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn files() -> [(PathBuf, String); 4] {
    let files = [
        ("alerts.yaml", alerts::rules()),
        ("alerts.test.yaml", alerts::examples()),
        ("nodes.json", format!("{:#}\n", dashboards::nodes())),
        ("cluster.json", format!("{:#}\n", dashboards::cluster())),
    ];
    files.map(|(name, text)| (workspace::root().join("docs/monitoring").join(name), text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checked_in_monitoring_files_are_current() {
        for (path, text) in files() {
            let is_current = std::fs::read_to_string(&path).unwrap() == text;
            assert!(is_current, "{} is out of date; run `cargo xtask monitoring`", path.display());
        }
    }

    #[test]
    #[ignore = "needs prometheus"]
    fn every_alert_fires_on_its_example_in_prometheus() {
        let mut promtool = std::process::Command::new("promtool");
        promtool.current_dir(workspace::root().join("docs/monitoring"));
        crate::process::must(promtool.args(["test", "rules", "alerts.test.yaml"])).unwrap();
    }
}
