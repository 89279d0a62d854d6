//! Estimates the size of data that is not stored yet.

use super::Namespaces;
use super::change::Update;
use crate::namespace::tiers::print_retention;
use cluster_core::details::DOWNSAMPLE;
use model::Lane;
use model::downsample::{DAY_MS, Tier};
use std::cell::LazyCell;

/// Size of a summary, in multiples of the size of a sample in a block.
const SUMMARY_SAMPLES: f64 = 15.0;

impl Namespaces {
    /// Returns the average size of a sample in this node's blocks.
    pub(super) fn bytes_per_sample(&self) -> f64 {
        let blocks =
            self.env.engine.blocks().into_iter().filter(|block| Lane::of(block.span) == Lane::Samples);
        // The index dominates small blocks. Until there are enough samples, assume the usual byte each.
        let blocks = blocks.filter(|block| block.samples >= 100 * block.series);
        let (bytes, samples) = blocks.fold((1, 1), |sum, block| (sum.0 + block.bytes, sum.1 + block.samples));
        bytes as f64 / samples as f64
    }

    /// Estimates the size of the tiers that `updates` change, from this node's active series and the size of its samples.
    pub(super) fn estimate_summaries(&self, updates: &[Update<'_>]) -> Vec<api::TierEstimate> {
        let active = LazyCell::new(|| self.env.engine.active_series_by_namespace());
        let summary_bytes = LazyCell::new(|| SUMMARY_SAMPLES * self.bytes_per_sample());
        let estimate = |namespace: &str, tier: &Tier| {
            let series = active.get(namespace).copied().unwrap_or(0);
            let period_ms = if tier.retention_ms == i64::MAX { 365 * DAY_MS } else { tier.retention_ms };
            api::TierEstimate {
                namespace: namespace.to_owned(),
                resolution: tier.resolution.to_string(),
                period: print_retention(period_ms),
                bytes: (*summary_bytes * series as f64 * (period_ms / tier.resolution.ms()) as f64) as u64,
            }
        };
        updates
            .iter()
            .filter(|update| update.differences.iter().any(|one| one.setting == DOWNSAMPLE))
            .flat_map(|update| update.after.downsample.iter().map(|tier| estimate(update.name, tier)))
            .collect()
    }
}
