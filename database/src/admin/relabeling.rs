//! The dry run of relabelling.

use crate::Error;
use crate::read::{Reader, Scan};
use ingest::relabel::{Effect, LabelMap, Program};
use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher, Samples, ShardSet, TimeRange};
use std::collections::HashSet;
use std::hash::BuildHasher;

/// Age up to which series count in a dry run.
const PREVIEW_MS: i64 = 3_600_000;
/// Number of series after which a dry run reads no further shard.
const PREVIEW_SERIES_MAX: u64 = 100_000;
/// Number of examples per rule.
const EXAMPLES_MAX: usize = 3;

/// Applies relabelling rules to the recently stored series, without changing anything.
pub(super) fn preview(reader: &Reader, rules: &[api::RelabelRule]) -> Result<api::RelabelPreview, Error> {
    let mut program = Program::new(rules, reader.account()).map_err(Error::Invalid)?;
    let mut preview =
        api::RelabelPreview { rules: vec![Default::default(); rules.len()], ..Default::default() };
    let named = Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").expect("BUG: only a regex can be invalid");
    let range = TimeRange::new(reader.env.clock().now().0 - PREVIEW_MS, i64::MAX);
    let (mut results, mut memory) = (HashSet::new(), reader.account().reserve(0)?);
    // Shards are random samples of the series.
    for shard in ShardSet::all(reader.env.cluster.view().shards()).iter() {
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
    reader.forget_reads();
    Ok(preview)
}
