//! Applies changes to the [gaps](crate::gaps).

use super::*;
use crate::gaps::{GAPS_MAX, Gap, Gaps, Key};

impl State {
    pub(super) fn record_gaps(&mut self, found: &[Gap]) -> Result<Outcome, Refusal> {
        self.require(Feature::Gaps)?;
        let is_valid =
            |gap: &Gap| u32::from(gap.shard().0) < self.cluster.shards && gap.rows().min <= gap.rows().max;
        if !found.iter().all(is_valid) {
            return Err(Refusal::invalid("malformed gap"));
        }
        let mut gaps = self.details.gaps.clone().unwrap_or_default();
        let mut known: BTreeSet<Key> = gaps.all.values().map(Gap::key).collect();
        for gap in found.iter().filter(|gap| known.insert(gap.key())) {
            gaps.given += 1;
            gaps.all.insert(gaps.given, *gap);
        }
        if gaps.all.len() > GAPS_MAX {
            let text = format!("a cluster has at most {GAPS_MAX} gaps; see `sarsen cluster accept-gaps`");
            return Err(Refusal::new(Fault::Limit, text));
        }
        if self.details.gaps.as_ref() != Some(&gaps) {
            self.placement = self.placement.change(&[]).map_err(Refusal::invalid)?;
            Arc::make_mut(&mut self.details).gaps = Some(gaps);
        }
        Ok(Outcome::Done)
    }

    pub(super) fn withdraw_gaps(&mut self, ids: &[u64]) -> Result<Outcome, Refusal> {
        self.change_gaps(|gaps| ids.iter().for_each(|id| _ = gaps.all.remove(id)))
    }

    pub(super) fn accept_gaps(&mut self, through: u64) -> Result<Outcome, Refusal> {
        self.change_gaps(|gaps| gaps.all.range_mut(..=through).for_each(|(_, gap)| gap.is_accepted = true))
    }

    /// Applies `change`, and drops the accepted gaps that have no node left to withdraw them.
    fn change_gaps(&mut self, change: impl FnOnce(&mut Gaps)) -> Result<Outcome, Refusal> {
        if let Some(gaps) = &mut Arc::make_mut(&mut self.details).gaps {
            change(gaps);
            let is_member = |id| self.nodes.get(&id).is_some_and(|node| node.state != NodeState::Gone);
            gaps.all.retain(|_, gap| !gap.is_accepted || is_member(gap.node()));
        }
        Ok(Outcome::Done)
    }
}
