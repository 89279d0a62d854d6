//! Loads the files that `rule_files` names into the control plane, at the start and after each reload.

use super::alertmanager::Client;
use crate::config::Config;
use crate::reload::LiveConfig;
use anyhow::Context;
use cluster_node::{Node, Subject};
use common::yaml;
use database::block_if;
use rules::ruler::Load;
use rules::ruler::Ruler;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const OWNER: &str = "configuration";
/// Interval between checks for a reload.
const INTERVAL: Duration = Duration::from_millis(250);
const ASK_TIMEOUT_MS: u64 = 3_000;
const RETRY: Duration = Duration::from_secs(10);

/// Reads the configured files. Returns their text by namespace and path. A blank file counts as missing.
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
            let text = yaml::read(&path)?;
            files.extend((!text.trim().is_empty()).then(|| (path.display().to_string(), text)));
        }
    }
    Ok(all)
}

/// Fails if a rule file or the credentials for Alertmanagers are unreadable or invalid.
pub fn check(config: &Config) -> anyhow::Result<()> {
    for (name, text) in read(config).context("`rule_files`")?.values().flatten() {
        rules::spec::parse_file(name, text).context("`rule_files`")?;
    }
    config.alertmanager_urls.endpoints().iter().try_for_each(|url| Client::new(config, url, &[]).map(drop))
}

/// Validates rule files for `sarsen rules check`, and prints the result for each.
pub fn check_files(paths: &[PathBuf]) -> anyhow::Result<()> {
    let paths = cli::rules::expand(paths)?;
    let mut invalid = 0;
    for path in &paths {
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

/// The paths of files, by namespace.
type Paths = BTreeMap<String, BTreeSet<String>>;

/// Returns whether a stored file may be missing by accident, as when a volume is not mounted: it is blank, or its pattern
/// or all patterns of its namespace have found nothing.
fn is_source_empty(config: &Config, namespace: &str, path: &str, found: &BTreeMap<String, String>) -> bool {
    let patterns = config.rule_files.by_namespace().filter(|(name, _)| *name == namespace);
    patterns.filter_map(|(_, pattern)| glob::Pattern::new(pattern.trim_start_matches("./")).ok()).any(
        |pattern| {
            let matches = |path: &str| pattern.matches(path.trim_start_matches("./"));
            found.is_empty()
                || matches(path) && (Path::new(path).exists() || !found.keys().any(|path| matches(path)))
        },
    )
}

pub struct Loader {
    pub ruler: Arc<Ruler>,
    pub cluster: Arc<Node>,
    pub config: Arc<LiveConfig>,
}

impl Loader {
    pub async fn run(self: Arc<Self>) {
        let config = self.config.clone();
        self.cluster.answer_about(Subject::RuleFiles, move |_| {
            let paths = read(&config)
                .ok()?
                .into_iter()
                .map(|(namespace, files)| (namespace, files.into_keys().collect()));
            serde_json::to_vec(&Paths::from_iter(paths)).ok()
        });
        let started = Some(self.config.last_load().1);
        let mut loaded = None;
        loop {
            let wanted = Some(self.config.last_load().1);
            if loaded != wanted {
                match self.load(wanted == started).await {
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

    /// Returns the files that each other running node has now, or `None` for a node that does not say.
    async fn paths_of_peers(&self) -> Vec<Option<Paths>> {
        let view = self.cluster.view();
        let answers = self.cluster.ask_peers(Subject::RuleFiles, &[], ASK_TIMEOUT_MS).await;
        let running = answers.into_iter().filter(|(node, answer)| answer.is_some() || view.answers(*node));
        running.map(|(_, answer)| serde_json::from_slice(&answer?).ok()).collect()
    }

    async fn load(&self, is_start: bool) -> anyhow::Result<()> {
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
        if all.is_empty() {
            return Ok(());
        }
        self.cluster.catch_up().await?;
        let peers = self.paths_of_peers().await;
        let view = self.cluster.view();
        let mut result = Ok(());
        for (namespace, files) in all {
            let count = files.len();
            let is_kept = |path: &&String| {
                let has = |paths: &Paths| paths.get(&namespace).is_some_and(|paths| paths.contains(*path));
                peers.iter().any(|paths| paths.as_ref().is_none_or(has))
                    || is_start && is_source_empty(config, &namespace, path, &files)
            };
            let missing = view
                .details
                .of(&namespace)
                .rules
                .iter()
                .filter(|(path, file)| file.owner == OWNER && !files.contains_key(*path));
            let kept = BTreeSet::from_iter(missing.map(|(path, _)| path).filter(is_kept).cloned());
            if !kept.is_empty() {
                tracing::warn!(namespace, files = ?kept, "this node lacks some rule files, which stay loaded unless they have moved; to delete them, remove them from all nodes and reload");
            }
            let load = Load { files, owner: OWNER.to_owned(), prune: true, kept, ..Load::default() };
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
