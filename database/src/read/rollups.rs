//! The reads that concern the groups of rollups.

use super::reader::retry_after_damage;
use super::{Reader, Scan};
use crate::Error;
use crate::namespace::description::Description;
use common::time::print_rfc3339;
use model::rollup::{self, Replacement, Rollup, Rule};
use model::{LabelQuery, Labels, Limited, Matcher, Samples, ShardSet, Source, TimeRange, Warning};
use query::{Params, RollupInput};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of samples that a rollup holds in memory, unless it computes a single interval. They take 150 MB.
const SAMPLES_MAX: u64 = 4_000_000;

/// Number of descriptions of one range that are read besides the latest.
const RECENT_DESCRIPTIONS: usize = 3;

/// Fails if a read warns that data may be missing.
pub(crate) fn require_complete(warnings: &[Warning]) -> Result<(), Error> {
    warnings.first().map_or(Ok(()), |warning| Err(Error::Conflict(warning.to_string())))
}

impl Reader {
    /// Returns the rollups that may have replaced samples of `selectors`.
    pub(super) fn concerning(&self, selectors: &[Vec<Matcher>]) -> impl Iterator<Item = &Rollup> {
        self.source
            .plan
            .rolled_up()
            .filter(|one| selectors.iter().any(|selector| one.rule.may_concern(selector)))
    }

    /// Returns a warning for the client if rollups may have replaced raw samples of `selectors` in `range`.
    pub fn rollup_warning(&self, selectors: &[Vec<Matcher>], range: TimeRange) -> Option<String> {
        let describe = |one: &Rollup| Some(format!("`{}` up to {}", one.rule, print_rfc3339(one.horizon()?)));
        let all = Vec::from_iter(
            self.concerning(selectors).filter(|one| one.overlaps(&range)).filter_map(describe),
        );
        (!all.is_empty()).then(|| {
            format!("raw samples are missing, because rollups have replaced them: {}", all.join(", "))
        })
    }

    /// Adds a warning to a list for each rollup that has replaced series of `query`, and that `lacks` its items.
    pub(super) fn warn_of_rollups<T>(
        &self,
        query: &LabelQuery,
        mut found: Limited<T>,
        lacks: impl Fn(&Replacement) -> bool,
    ) -> Result<Limited<T>, Error> {
        let all = query.selectors.is_empty().then(Vec::new);
        for selector in query.selectors.iter().chain(&all).filter(|one| !rollup::is_named_in(one)) {
            for one in self.source.replacements(selector, query.range)? {
                let Some(horizon) = one.rollup.horizon().filter(|_| one.is_split || lacks(&one)) else {
                    continue;
                };
                let warning = format!(
                    "the list is incomplete up to {}, where the rollup `{}` has replaced the raw series",
                    print_rfc3339(horizon),
                    one.rollup.rule
                );
                found.warnings.extend(
                    Some(Warning::Other(warning)).filter(|warning| !found.warnings.contains(warning)),
                );
            }
        }
        Ok(found)
    }

    /// Returns the stored descriptions of rollups, those that end first at the front.
    pub(crate) fn descriptions(&self) -> Result<Limited<Description>, Error> {
        let mut scan = Scan::new(&[Description::selector()], TimeRange::ALL, usize::MAX, None);
        let mut samples = Samples::default();
        let mut all = Vec::new();
        while let Some(labels) = scan.next(self, &mut samples)? {
            let mut rows = samples.timestamps.iter().zip(&samples.values);
            while let Some((time, after)) = rows.next() {
                // A later sample with the same start includes this one. Keep a few, because the latest may be premature.
                if rows.clone().nth(RECENT_DESCRIPTIONS).is_none_or(|later| later.1 != after) {
                    all.extend(Description::parse(&labels, *time, *after));
                }
            }
        }
        all.sort_by_key(|one| one.times.max);
        Ok(Limited { items: all, truncated: false, warnings: scan.warnings().to_vec() })
    }

    /// Returns whether any series of `selector` has samples in `range`. The index may list series that have none.
    pub(crate) fn has_samples(&self, selector: &[Matcher], range: TimeRange) -> Result<bool, Error> {
        for shard in ShardSet::all(self.env.cluster.view().shards()).iter() {
            let mut scan =
                Scan::new(&[selector.to_vec()], range, usize::MAX, Some(ShardSet::from_iter([shard])));
            if scan.next(self, &mut Samples::default())?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the stored series of the groups of one metric, in whole intervals of `rule`.
    pub(crate) fn roll_up(
        &self,
        rule: &Arc<Rule>,
        metric: &str,
        times: TimeRange,
    ) -> Result<BTreeMap<Labels, Samples>, Error> {
        let mut options = query::Options { threads: 1, ..self.settings.query.clone() };
        if times.max.0 - times.min.0 >= rule.interval.ms() {
            options.samples_max = options.samples_max.min(SAMPLES_MAX);
        }
        let input = RollupInput {
            rule,
            metric,
            times,
            rolled_up: &Vec::from_iter(self.source.plan.rolled_up().cloned()),
            newest: self.env.clock().now().0,
            shards: self.env.cluster.view().shards(),
        };
        let params =
            Params { account: self.account().clone(), pacer: self.pacer.clone(), ..Params::default() };
        let engine = query::Engine::new(options);
        retry_after_damage(|_| Ok(engine.roll_up(&self.source, &input, &params)?))
    }
}
