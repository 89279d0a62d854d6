//! The decisions about the stored periods of a shard: which are rewritten, released and deleted.

use super::pass::{Entry, Pass, is_steward};
use super::peers::Report;
use super::replica::late_samples;
use crate::Result;
use cluster_core::cold::{Event, Object, Stage};
use cluster_core::placement::NodeId;
use model::Shard;
use object_store::ObjectStoreExt;
use planted::plant;
use std::collections::BTreeMap;
use storage::Stub;
use storage::block::Meta;

/// An object is rewritten once this part of it is deleted.
const DELETED_PARTS: u64 = 4;
/// Number of a shard's periods with local blocks at which no further one is rewritten.
const LOCAL_PERIODS_MAX: usize = 4;

impl Pass<'_> {
    pub fn review_periods(&mut self, shard: Shard) {
        let view = self.view();
        let stubs = self.stubs(shard);
        let local = self.tier.engine().local_blocks_of(shard);
        for entry in Entry::all(&view, shard) {
            match entry.period.stage() {
                Stage::Uploading | Stage::Uploaded => {}
                Stage::Stored => self.attempt(|pass| pass.review_stored(entry, &stubs, &local)),
                Stage::Retired => self.attempt(|pass| pass.review_retired(entry)),
                Stage::Released if entry.cold.is_due(entry.period) => {
                    self.attempt(|pass| pass.advance_if_unused(entry, Stage::Deleting));
                }
                Stage::Released => {}
                Stage::Deleting => self.attempt(|pass| pass.delete(entry)),
            }
        }
    }

    fn review_stored(&mut self, entry: Entry, stubs: &BTreeMap<u128, Stub>, local: &[Meta]) -> Result<()> {
        let Entry { cold, period, .. } = entry;
        if cold.setting.is_some_and(|setting| setting.store.is_none()) {
            return self.advance(entry, Stage::Retired);
        }
        if self.recheck_faults(entry)? {
            return Ok(());
        }

        let own =
            period.objects.iter().map(|object| stubs.get(&object.key.get())).collect::<Option<Vec<_>>>();
        let has_fault = period.objects.iter().any(Object::has_fault);
        let Some(own) = own else {
            let is_useless = (cold.is_due(period) || has_fault) && self.is_useless(entry)?;
            return if is_useless { self.advance(entry, Stage::Retired) } else { Ok(()) };
        };
        if has_fault || own.iter().any(|stub| stub.has_pending_deletions) {
            return Ok(());
        }

        let deleted_bytes: u64 = own.iter().map(|stub| stub.cold.deleted_bytes).sum();
        if period.needs_cleaning && deleted_bytes == 0 {
            return self.change(entry, Event::Cleaned(()));
        }

        let late = late_samples(period, stubs, local);
        let has_late =
            late.is_some() && late == self.memory.late_samples.get(&(entry.shard, entry.id)).copied();
        let is_outdated = has_late || !entry.is_current() || deleted_bytes * DELETED_PARTS >= period.bytes();
        // Without a location, the blocks would stay on the nodes.
        let is_worth_it = is_outdated && cold.current().is_some() && !self.is_expired(period);
        if (period.needs_cleaning || is_worth_it) && self.has_room_for_rewrite(entry.shard) {
            self.advance(entry, Stage::Retired)?;
        }
        Ok(())
    }

    /// A rewrite keeps its blocks on the nodes for the grace period, so only a few may run.
    fn has_room_for_rewrite(&self, shard: Shard) -> bool {
        let view = self.view();
        let is_local = |entry: &Entry| match entry.period.stage() {
            Stage::Uploading | Stage::Uploaded => true,
            Stage::Stored => !entry.cold.is_due(entry.period),
            Stage::Retired => !entry.period.objects.iter().any(Object::has_fault),
            Stage::Released | Stage::Deleting => false,
        };
        let local = Vec::from_iter(Entry::all(&view, shard).filter(is_local));
        let ripe = self.tier.engine().ripe_blocks(shard).unwrap_or_default();
        let waiting =
            ripe.iter().filter(|ripe| !local.iter().any(|entry| entry.period.range().overlaps(&ripe.range)));
        local.len() + waiting.count() < LOCAL_PERIODS_MAX
            && local.iter().all(|entry| entry.period.stage() != Stage::Retired)
    }

    /// Returns whether no replica has a stub of some object or will get one: its block has changed or expired, or it has
    /// a fault.
    fn is_useless(&self, entry: Entry) -> Result<bool> {
        let (reports, are_all) = self.reports(entry)?;
        let is_unused = |object: &Object| match object.has_fault() {
            true => reports.values().all(|report| !report.stubs.contains(&object.key)),
            false => reports.values().all(|report| !report.has(object)) && !self.may_recover(entry, &reports),
        };
        Ok(are_all && entry.period.objects.iter().any(is_unused))
    }

    /// Returns whether the stubs of a period may have been lost, and its objects would bring back no deleted sample.
    pub fn may_recover(&self, entry: Entry, reports: &BTreeMap<NodeId, Report>) -> bool {
        let may_be_lost = entry.period.was_lost || reports.values().any(|report| report.has_damage);
        may_be_lost && !entry.period.has_deletions && !self.is_expired(entry.period)
    }

    fn review_retired(&mut self, entry: Entry) -> Result<()> {
        self.advance_if_unused(entry, Stage::Released)?;
        self.recheck_faults(entry).map(drop)
    }

    /// Clears the fault of an object that is whole again. Returns whether it has.
    fn recheck_faults(&mut self, entry: Entry) -> Result<bool> {
        for object in entry.period.objects.iter().filter(|object| object.has_fault() && !object.is_discarded)
        {
            let store = self.open(&entry.store().location)?;
            let path = entry.name(object).to_string().into();
            let Ok(found) = self.control.wait(store.objects().head(&path))? else { continue };
            if self.memory.corrupt.get(&object.key.get()) == Some(&found) {
                continue;
            }

            match self.download(entry, object)? {
                Ok(_) => return self.set_fault(entry, object, String::new()).map(|()| true),
                // An archived object comes back in the same version.
                Err(fault) if fault.starts_with("is archived") => {}
                Err(_) => _ = self.memory.corrupt.insert(object.key.get(), found),
            }
        }
        Ok(false)
    }

    /// Advances a period if all replicas confirm that they do not need its objects.
    fn advance_if_unused(&mut self, entry: Entry, stage: Stage) -> Result<()> {
        let (reports, are_all) = self.reports(entry)?;
        plant!(DeleteObjectInUse, return self.advance(entry, stage));
        let is_unused =
            |report: &Report| report.stubs.is_empty() && !report.may_get_stub && !report.has_damage;
        if are_all && reports.values().all(is_unused) {
            self.advance(entry, stage)?;
        }
        Ok(())
    }

    fn delete(&mut self, entry: Entry) -> Result<()> {
        if entry.store().is_own {
            let names = entry.period.objects.iter().map(|object| entry.name(object).to_string().into());
            self.open(&entry.store().location)?.remove(names.collect())?;
        }
        self.change(entry, Event::Remove(()))
    }

    /// Probes the objects that are due, in order, so that each is probed once in `scrub_period`.
    pub fn scrub(&mut self) -> Result<()> {
        let view = self.view();
        let shards =
            view.held_by(view.me).iter().filter(|shard| is_steward(&view, *shard)).collect::<Vec<_>>();
        let stubs = Vec::from_iter(shards.into_iter().flat_map(|shard| self.stubs(shard).into_values()));
        let period_ms = self.tier.settings().scrub_period.as_millis() as u64;
        let now_ms = self.control.now().as_millis() as u64;
        let Some(interval_ms) = period_ms.checked_div(stubs.len() as u64).filter(|_| period_ms > 0) else {
            return Ok(());
        };

        let last_ms = self.memory.scrubbed_ms.get_or_insert(now_ms);
        let due = (now_ms - *last_ms) / interval_ms.max(1);
        *last_ms += due * interval_ms.max(1);

        let order = |stub: &Stub| (stub.cold.object.shard, stub.cold.object.key);
        let first = match self.memory.scrubbed {
            Some(last) => stubs.partition_point(|stub| order(stub) <= last),
            // The wall clock chooses the first object, so that a restart continues the round.
            None => (self.tier.backups.parts.clock.now().0.unsigned_abs() / interval_ms.max(1)) as usize,
        };
        for stub in stubs.iter().cycle().skip(first % stubs.len()).take(stubs.len().min(due as usize)) {
            self.memory.scrubbed = Some(order(stub));
            // The next pass records a fault.
            self.probe(stub.cold.object)?;
        }
        Ok(())
    }
}
