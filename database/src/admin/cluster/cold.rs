//! Describes the [cold tier](cluster_core::cold).

use super::Cluster;
use cluster_core::cold::{Cold, Object, Period, Stage};
use model::Shard;

/// Maximum number of faults that are listed.
const FAULTS_MAX: usize = 1000;

impl Cluster {
    /// Returns `None` if the tier was never set.
    pub fn cold(&self) -> Option<api::ColdTier> {
        self.env.cluster.view().details.cold.as_ref().map(describe)
    }
}

fn describe(cold: &Cold) -> api::ColdTier {
    let fault = |(shard, period, object): (Shard, &Period, &Object)| api::ColdFault {
        object: cold.url(shard, period, object),
        fault: object.fault.clone(),
        shard: shard.0,
        from_ms: period.min,
        to_ms: period.max,
    };
    let mut tier = api::ColdTier {
        location: cold.current().map(|store| store.location.clone()),
        after: cold.after_ms().map(common::time::print_duration_ms),
        faults: cold.faults().take(FAULTS_MAX).map(fault).collect(),
        revision: cold.revision,
        ..api::ColdTier::default()
    };

    for (_, period) in cold.periods() {
        let store = cold.store_of(period);
        if Some(store) != cold.current() && !tier.other_locations.contains(&store.location) {
            tier.other_locations.insert(store.location.clone());
        }

        let amount = match period.stage() {
            Stage::Stored if cold.is_due(period) => &mut tier.stored,
            Stage::Uploading | Stage::Uploaded | Stage::Stored => &mut tier.leaving,
            Stage::Retired => &mut tier.returning,
            Stage::Released | Stage::Deleting => &mut tier.released,
        };
        amount.objects += period.objects.len() as u64;
        amount.bytes += period.bytes();
        amount.from_ms = amount.from_ms.into_iter().chain([period.min]).min();
        amount.to_ms = amount.to_ms.max(Some(period.max));
    }
    tier
}
