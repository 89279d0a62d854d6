//! Loads the files that `rule_files` names into the control plane, at the start and after each reload.

use super::alertmanager::Client;
use crate::config::Config;
use crate::reload::LiveConfig;
use anyhow::Context;
use cluster::node::Node;
use common::yaml;
use database::block_if;
use rules::ruler::Ruler;
use rules::ruler::files::Load;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const OWNER: &str = "configuration";
/// Interval between checks for a reload.
const INTERVAL: Duration = Duration::from_millis(250);
const RETRY: Duration = Duration::from_secs(10);

/// Reads the configured files. Returns their text by namespace and path.
fn read(config: &Config) -> anyhow::Result<BTreeMap<String, BTreeMap<String, String>>> {
    let mut all = BTreeMap::<String, BTreeMap<String, String>>::new();
    for (namespace, pattern) in config.rule_files.by_namespace() {
        // A plain path must exist, while a pattern may match nothing.
        let paths: Vec<PathBuf> = match pattern.contains(['*', '?', '[']) {
            true => glob::glob(pattern).with_context(|| pattern.to_owned())?.collect::<Result<_, _>>()?,
            false => vec![pattern.into()],
        };
        let files = all.entry(namespace.to_owned()).or_default();
        for path in paths {
            files.insert(path.display().to_string(), yaml::read(&path)?);
        }
    }
    Ok(all)
}

/// Fails if a rule file or the credentials for Alertmanagers are unreadable or invalid.
pub fn check(config: &Config) -> anyhow::Result<()> {
    for (name, text) in read(config).context("`rule_files`")?.values().flatten() {
        rules::spec::parse_file(name, text).context("`rule_files`")?;
    }
    config.alertmanager_urls.endpoints().iter().try_for_each(|url| Client::new(config, url).map(drop))
}

/// Validates rule files for `sarsen rules check`, and prints the result for each.
pub fn check_files(paths: &[PathBuf]) -> anyhow::Result<()> {
    let mut invalid = 0;
    for path in paths {
        let name = path.display().to_string();
        let text = yaml::read(path).map_err(anyhow::Error::new);
        match text.and_then(|text| Ok(rules::spec::parse_file(&name, &text)?)) {
            Ok(groups) => {
                let rules: usize = groups.iter().map(|group| group.rules.len()).sum();
                println!("{name} is valid: {rules} {}", if rules == 1 { "rule" } else { "rules" });
            }
            Err(error) => {
                crate::stderr::print_line(&error.to_string());
                invalid += 1;
            }
        }
    }
    anyhow::ensure!(invalid == 0, "{invalid} of {} files cannot be loaded", paths.len());
    Ok(())
}

pub struct Loader {
    pub ruler: Arc<Ruler>,
    pub cluster: Arc<Node>,
    pub config: Arc<LiveConfig>,
}

impl Loader {
    pub async fn run(self: Arc<Self>) {
        let mut loaded = None;
        loop {
            let wanted = Some(self.config.last_load().1);
            if loaded != wanted {
                match self.load().await {
                    Ok(()) => loaded = wanted,
                    Err(error) => {
                        tracing::warn!(error = format!("{error:#}"), "cannot load `rule_files`; retrying");
                        sleep(RETRY).await;
                    }
                }
            }
            sleep(INTERVAL).await;
        }
    }

    async fn load(&self) -> anyhow::Result<()> {
        let config = &**self.config;
        let view = self.cluster.view();
        // In a cluster, a node without the setting leaves the files of the other nodes alone.
        if config.rule_files.0.is_empty() && view.nodes.len() > 1 {
            return Ok(());
        }
        let mut all = block_if(!config.rule_files.0.is_empty(), || read(config))?;
        for (namespace, details) in &view.details.namespaces {
            if details.rules.values().any(|file| file.owner == OWNER) {
                all.entry(namespace.clone()).or_default();
            }
        }
        let mut result = Ok(());
        for (namespace, files) in all {
            let count = files.len();
            let load = Load { files, owner: OWNER.to_owned(), prune: true, ..Load::default() };
            match self.ruler.load(&namespace, &load).await {
                Ok(answer) => tracing::info!(
                    namespace,
                    files = count,
                    changed_groups = answer.changes.len(),
                    "loaded `rule_files`"
                ),
                Err(error) => result = Err(error).with_context(|| format!("namespace `{namespace}`")),
            }
        }
        result
    }
}
