//! Finds the target from which a series was scraped, by the labels of the stored series `up`.

use super::scrapes::Scrapes;
use model::Labels;
use model::labels::METRIC_NAME;
use std::collections::HashMap;

/// The metric that has a sample for every scrape.
pub const UP: &str = "up";
/// The labels that a series shares with its target. Several targets can have the same values.
pub const TARGET_LABELS: [&str; 2] = ["job", "instance"];

/// The targets of one group of replicas.
#[derive(Default)]
pub struct Targets {
    by_address: HashMap<[Option<String>; 2], Vec<(Labels, Scrapes)>>,
    /// Stands for any target without a stored scrape.
    unscraped: Scrapes,
}

fn address(labels: &Labels) -> [Option<String>; 2] {
    TARGET_LABELS.map(|name| labels.get(name).map(str::to_owned))
}

fn has_address(labels: &Labels) -> bool {
    TARGET_LABELS.iter().any(|name| labels.get(name).is_some())
}

impl Targets {
    /// Adds a series `up`, if it names a target or describes the whole group.
    pub fn insert(&mut self, up: Labels, scrapes: Scrapes, group_labels: &[String]) {
        let is_common = |name: &str| name == METRIC_NAME || group_labels.iter().any(|label| label == name);
        if has_address(&up) || up.iter().all(|(name, _)| is_common(name)) {
            self.by_address.entry(address(&up)).or_default().push((up, scrapes));
        }
    }

    /// Returns the scrapes of the target of a series, or `None` if its labels do not identify one.
    pub fn of(&self, series: &Labels) -> Option<&Scrapes> {
        let candidates = self.by_address.get(&address(series)).into_iter().flatten();
        let mut ranked = Vec::new();
        for (up, scrapes) in candidates.filter(|(up, _)| series.metric_name() != Some(UP) || up == series) {
            let labels = || up.iter().filter(|(name, _)| *name != METRIC_NAME);
            let shared = labels().filter(|(name, value)| series.get(name) == Some(*value)).count();
            let has_all = shared == labels().count();
            // `honor_labels` and relabelling can replace other labels of an instance.
            if has_all || up.get("instance").is_some() {
                ranked.push(((has_all, shared), scrapes));
            }
        }

        ranked.sort_by_key(|(rank, _)| *rank);
        match ranked[..] {
            [] => has_address(series).then_some(&self.unscraped),
            [.., (second, _), (best, _)] if second == best => None,
            [.., (_, scrapes)] => Some(scrapes),
        }
    }
}
