//! Applies changes to the state of the [cold tier](crate::cold).

use super::*;
use crate::cold::{Change, Cold, Event, Stage};
use crate::placement::Phase;
use model::Shard;

impl State {
    pub(super) fn change_cold(&mut self, change: &Change) -> Result<Outcome, Refusal> {
        self.require(Feature::Cold)?;
        if change.shard >= self.cluster.shards {
            return Err(Refusal::invalid("there is no such shard"));
        }

        let shard = Shard(change.shard as u16);
        let is_settled =
            self.placement.changed(shard) == change.placed && self.placement.phase(shard) == Phase::Settled;
        let is_outdated = match change.event {
            Some(Event::Begin(_)) => change.deleted != self.deleted(),
            // The replicas that have reported no stub must still be all replicas.
            Some(Event::Advance(stage)) => stage >= Stage::Released as i32 && !is_settled,
            _ => false,
        };
        if is_outdated {
            return Err(Refusal::new(Fault::Conflict, "the shard has changed meanwhile"));
        }

        let mut cold = self.details.cold.clone().unwrap_or_default();
        cold.apply(change)?;
        Arc::make_mut(&mut self.details).cold = Some(cold);
        Ok(Outcome::Done)
    }

    /// Applies `update` if the cold tier was ever set.
    pub(super) fn update_cold(&mut self, update: impl FnOnce(&mut Cold)) {
        if self.details.cold.is_some() {
            Arc::make_mut(&mut self.details).cold.as_mut().map(update);
        }
    }
}
