//! The reads that concern the groups of rollups.

use super::Reader;
use super::reader::retry_after_damage;
use crate::Error;
use common::time::print_rfc3339;
use model::rollup::{Replacement, Rollup, Rule};
use model::{Labels, Matcher, Samples, TimeRange};
use query::{Params, RollupInput};
use std::collections::BTreeMap;

/// Maximum number of samples that a rollup holds in memory, unless it computes a single interval. They take 150 MB.
const SAMPLES_MAX: u64 = 4_000_000;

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

    /// Returns the stored series of the groups of one metric, in whole intervals of `rule`.
    pub(crate) fn roll_up(
        &self,
        rule: &Rule,
        metric: &str,
        times: TimeRange,
    ) -> Result<BTreeMap<Labels, Samples>, Error> {
        let mut options = query::Options { threads: 1, ..self.settings.query.clone() };
        if times.max.0 - times.min.0 >= rule.interval.ms() {
            options.samples_max = options.samples_max.min(SAMPLES_MAX);
        }
        let others = self.source.plan.rolled_up().filter(|one| one.rule.id != rule.id);
        let replacement = |one: &Rollup| Replacement {
            rollup: one.clone(),
            tenant: Vec::new(),
            dropped: Vec::new(),
            is_split: false,
        };
        let others = Vec::from_iter(others.map(replacement));
        let input =
            RollupInput { rule, metric, times, others: &others, shards: self.env.cluster.view().shards() };
        let params =
            Params { account: self.account().clone(), pacer: self.pacer.clone(), ..Params::default() };
        let engine = query::Engine::new(options);
        retry_after_damage(|_| Ok(engine.roll_up(&self.source, &input, &params)?))
    }
}
