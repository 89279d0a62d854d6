//! A namespace's rules for incoming series, compiled once per change, and the dry run of relabelling.

use crate::tenant::Resolved;
use crate::text_settings::{self, RELABEL, REPLICA_LABEL, Values};
use crate::{Database, Error, Reader, Scan, Scope};
use ingest::pairs::PairLabels;
use ingest::relabel::{Effect, LabelMap, Program, Relabeler};
use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher, Samples, ShardSet, Share, TimeRange};
use std::collections::HashSet;
use std::hash::BuildHasher;
use std::sync::Arc;

/// Age up to which series count in a dry run.
const PREVIEW_MS: i64 = 3_600_000;
/// Number of series after which a dry run reads no further shard.
const PREVIEW_SERIES_MAX: u64 = 100_000;
/// Number of examples per rule.
const EXAMPLES_MAX: usize = 3;

pub(crate) struct WriteRules {
    /// The settings that were compiled.
    values: Values,
    pub relabeler: Option<Relabeler>,
    pub pairs: Option<PairLabels>,
}

pub(crate) fn has_write_rules(values: &Values) -> bool {
    values.contains_key(RELABEL.name) || values.contains_key(REPLICA_LABEL.name)
}

impl Database {
    /// Returns the namespace's rules, or `None` if it has none.
    pub(crate) fn write_rules(&self, namespace: &Resolved) -> Result<Option<Arc<WriteRules>>, Error> {
        let values = namespace.values();
        if !has_write_rules(values) {
            return Ok(None);
        }
        let mut compiled = namespace.tenant.write_rules.lock();
        if compiled.as_ref().is_none_or(|compiled| compiled.values != *values) {
            let compile = |text: &String| {
                Relabeler::new(text_settings::relabel_rules(text)?, self.resources.ledger.clone())
            };
            let relabeler =
                values.get(RELABEL.name).map(compile).transpose().map_err(|why| model::Error::ReadOnly {
                    reason: format!("this release cannot use `{}`: {why}", RELABEL.name),
                })?;
            let pairs = text_settings::pair_labels(values);
            *compiled = Some(Arc::new(WriteRules { values: values.clone(), relabeler, pairs }));
        }
        Ok(compiled.clone())
    }

    /// Applies relabelling rules to the recently stored series, without changing anything.
    pub(crate) async fn preview_relabeling(
        self: &Arc<Self>,
        namespace: String,
        rules: String,
    ) -> Result<api::RelabelPreview, Error> {
        let account = self.resources.ledger.account(Share::Queries);
        let work = move |reader: &Reader| {
            let preview = preview(reader, &rules);
            reader.forget_reads();
            preview
        };
        self.query(Scope { namespace: namespace.into(), account, ..Scope::default() }, work).await
    }
}

fn preview(reader: &Reader, rules: &str) -> Result<api::RelabelPreview, Error> {
    let rules = text_settings::relabel_rules(rules).map_err(Error::Invalid)?;
    let mut program = Program::new(&rules, reader.account()).map_err(Error::Invalid)?;
    let mut preview =
        api::RelabelPreview { rules: vec![Default::default(); rules.len()], ..Default::default() };
    let named = Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").expect("BUG: only a regex can be invalid");
    let range = TimeRange::new(reader.database.engine.clock().now().0 - PREVIEW_MS, i64::MAX);
    let (mut results, mut memory) = (HashSet::new(), reader.account().reserve(0)?);
    // Shards are random samples of the series.
    for shard in ShardSet::all(reader.database.cluster.view().shards()).iter() {
        if preview.series >= PREVIEW_SERIES_MAX {
            preview.is_sample = true;
            break;
        }
        let mut scan =
            Scan::new(&[vec![named.clone()]], range, usize::MAX, Some(ShardSet::from_iter([shard])));
        scan.labels_only = true;
        while let Some(labels) = scan.next(reader, &mut Samples::default())? {
            let mut map: LabelMap = labels.iter().map(|(name, value)| (name.into(), value.into())).collect();
            let is_kept = program.run(&mut map, |index, effect| {
                let api::RuleEffect { dropped, changed, examples } = &mut preview.rules[index];
                *dropped += u64::from(effect == Effect::Dropped);
                *changed += u64::from(effect == Effect::Changed);
                if effect != Effect::Unchanged && examples.len() < EXAMPLES_MAX {
                    examples.push(labels.to_string());
                }
            });
            preview.series += 1;
            if is_kept && !map.contains_key(METRIC_NAME) {
                preview.unnamed += 1;
            } else if is_kept {
                memory.cover(24 * results.len())?;
                preview.merged += u64::from(!results.insert(results.hasher().hash_one(&map)));
            }
        }
    }
    Ok(preview)
}
