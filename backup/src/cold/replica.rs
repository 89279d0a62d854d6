//! Makes the blocks of the local replica follow the catalogue.
//!
//! | the object                     | the replica                                                       |
//! |--------------------------------|-------------------------------------------------------------------|
//! | is stored for the grace period | swaps an equal block, or copies a peer's stub and subtracts it    |
//! | is retired or released         | thaws its stub                                                    |
//! | has a fault                    | drops its stub once a restore or a peer has brought the rows back |
//! | is discarded                   | drops its stub                                                    |
//! | is unknown                     | adds it to the catalogue                                          |

use super::pass::{Entry, Pass, is_steward};
use crate::Result;
use cluster_core::cold::{self, Adopt, Change, Event, Period, Stage};
use cluster_core::view::View;
use cluster_core::wire::Id;
use model::{Holding, Shard};
use std::collections::BTreeMap;
use storage::Stub;
use storage::block::Meta;
use storage::block::cold::{Fault, Object};

/// Local samples in the time of a period are worth a new object once they are this part of its samples.
const LATE_PARTS: u64 = 10;

/// Returns the number of local samples that overlap a period, if they are worth a new object.
pub(super) fn late_samples(period: &Period, stubs: &BTreeMap<u128, Stub>, local: &[Meta]) -> Option<u64> {
    let cold = period
        .objects
        .iter()
        .map(|object| Some(stubs.get(&object.key.get())?.samples))
        .sum::<Option<u64>>()?;
    let late =
        local.iter().filter(|block| block.range.overlaps(&period.range())).map(|block| block.samples).sum();
    (late >= cold.div_ceil(LATE_PARTS)).then_some(late)
}

/// Returns the value of [`cold::Object::fault`].
fn predicate(fault: &Fault) -> String {
    fault.to_string().trim_start_matches("it ").to_owned()
}

impl Pass<'_> {
    /// Returns the stubs of a shard by the keys of their objects.
    pub fn stubs(&self, shard: Shard) -> BTreeMap<u128, Stub> {
        self.tier.engine().stubs_of(shard).into_iter().map(|stub| (stub.cold.object.key, stub)).collect()
    }

    /// Returns whether no sample of a period is within the retention.
    pub fn is_expired(&self, period: &Period) -> bool {
        let visible = self.tier.engine().visible(period.range());
        visible.min > visible.max
    }

    pub fn follow_catalogue(&mut self, shard: Shard) {
        self.attempt(|pass| Ok(pass.tier.engine().drop_duplicate_stubs(shard)?));

        let view = self.view();
        let mut stubs = self.stubs(shard);
        for entry in Entry::all(&view, shard) {
            let is_due = entry.period.stage() == Stage::Stored && entry.cold.is_due(entry.period);
            for object in &entry.period.objects {
                match stubs.remove(&object.key.get()) {
                    Some(stub) => self.attempt(|pass| pass.follow_object(entry, object, &stub)),
                    None if is_due && !object.has_fault() && !self.is_expired(entry.period) => {
                        *self.tier.creating.lock() = Some(object.key.get());
                        self.attempt(|pass| pass.create_stub(entry, object));
                        *self.tier.creating.lock() = None;
                    }
                    None => {}
                }
            }
        }
        for stub in stubs.values() {
            self.attempt(|pass| pass.adopt(stub));
        }

        let stubs = self.stubs(shard);
        let local = self.tier.engine().local_blocks_of(shard);
        for entry in Entry::all(&view, shard).filter(|entry| entry.period.stage() == Stage::Stored) {
            let late = late_samples(entry.period, &stubs, &local);
            let has_fault = entry.period.objects.iter().any(cold::Object::has_fault);
            if late.is_some()
                && !has_fault
                && late != self.memory.late_samples.get(&(shard, entry.id)).copied()
            {
                self.attempt(|pass| pass.subtract(entry));
            }
        }
    }

    /// Drops the stubs whose objects the cluster has deleted or discarded, in a copy that does not count. Such a copy is
    /// not asked before a deletion, and may become a replica again. An unreadable stub would keep it from being filled.
    pub fn drop_outdated_stubs(&mut self, shard: Shard) -> Result<()> {
        let is_outdated = |view: &View, name: Object| {
            let Some(cold) = &view.details.cold else { return false };
            let found = cold.find(shard, name.key);
            let is_own = cold.stores.iter().any(|store| store.is_own && store.owner.get() == name.owner);
            let is_deleted = is_own && found.is_none_or(|(_, period, _)| period.stage() == Stage::Deleting);
            let is_discarded = found.is_some_and(|(.., object)| object.is_discarded);
            view.holding(shard) != Holding::Held && (is_deleted || is_discarded)
        };

        for name in self.stubs(shard).values().map(|stub| stub.cold.object) {
            if is_outdated(&self.view(), name) {
                // A move may have brought the stub before the view has its object.
                self.tier.backups.catch_up()?;
                if is_outdated(&self.view(), name) {
                    self.tier.engine().discard_stub(name)?;
                }
            }
        }
        Ok(())
    }

    fn follow_object(&mut self, entry: Entry, object: &cold::Object, stub: &Stub) -> Result<()> {
        let engine = self.tier.engine();
        let name = stub.cold.object;
        if object.is_discarded {
            return Ok(engine.discard_stub(name).map(drop)?);
        }
        if object.has_fault() {
            return self.replace_faulty(entry, name);
        }

        if stub.fault.is_some()
            && let Some(fault) = self.probe(name)?
        {
            return self.set_fault(entry, object, fault);
        }
        if entry.period.stage() >= Stage::Retired && engine.thaw(name, &mut self.go_on())? {
            tracing::info!(
                shard = entry.shard.0,
                bytes = name.bytes,
                "brought a block back from the cold tier"
            );
        }
        Ok(())
    }

    /// Reads a little of the object of a stub, and returns its fault.
    pub fn probe(&self, name: Object) -> Result<Option<String>> {
        match self.tier.engine().probe_object(name) {
            Err(model::Error::Cold { shard: Some(_), .. }) => Ok(self.known_fault(name)),
            probed => Ok(probed.map(|()| None)?),
        }
    }

    fn known_fault(&self, name: Object) -> Option<String> {
        self.tier.engine().fault_of(&name).as_ref().map(predicate)
    }

    /// Drops the stub of a faulty object if its rows are back, or if a peer still has them.
    fn replace_faulty(&mut self, entry: Entry, name: Object) -> Result<()> {
        let engine = self.tier.engine();
        if !engine.drop_restored_stub(name, &mut self.go_on())? {
            let (reports, _) = self.reports(entry)?;
            let local = engine.local_blocks_of(entry.shard);
            let key = Id::new(name.key);
            for (peer, report) in reports.iter().filter(|(_, report)| !report.stubs.contains(&key)) {
                for offer in report.offers.iter().filter(|offer| offer.key.is_none()) {
                    // A peer without the stub has the rows, but may have merged them with others.
                    let block = offer.block();
                    if !local.iter().any(|own| own.id == block.id || own.digest == block.digest)
                        && self.memory.copied.insert(block.id)
                    {
                        self.copy_from(*peer, entry.shard, offer, report.deleted)
                            .inspect_err(|_| _ = self.memory.copied.remove(&block.id))?;
                    }
                }
            }
        }
        Ok(())
    }

    fn create_stub(&mut self, entry: Entry, object: &cold::Object) -> Result<()> {
        // An outdated view must not allow a stub.
        self.tier.backups.catch_up()?;
        if Entry::all(&self.view(), entry.shard).all(|now| now.id != entry.id || now.period != entry.period) {
            return Ok(());
        }
        self.open(&entry.store().location)?;

        let name = entry.name(object);
        match self.tier.engine().swap_for_stub(name, object.digest(), &mut self.go_on()) {
            Ok(true) => return Ok(()),
            Ok(false) => self.tier.unlike.lock().insert(name.key),
            Err(error @ model::Error::Cold { shard: Some(_), .. }) => {
                return self.set_fault(entry, object, self.known_fault(name).ok_or(error)?);
            }
            Err(error) => return Err(error.into()),
        };

        let (reports, are_all) = self.reports(entry)?;
        for (peer, report) in &reports {
            if let Some(offer) = report.offers.iter().find(|offer| offer.key == Some(object.key)) {
                return self.copy_from(*peer, entry.shard, offer, report.deleted);
            }
        }

        let is_gone = reports.values().all(|report| !report.has(object));
        if are_all && is_gone && self.may_recover(entry, &reports) && is_steward(entry.view, entry.shard) {
            self.recover(entry, object)?;
        }
        Ok(())
    }

    /// Makes a block of an object whose stubs are all lost.
    fn recover(&mut self, entry: Entry, object: &cold::Object) -> Result<()> {
        let fetched = match self.download(entry, object)? {
            Ok(fetched) => fetched,
            Err(fault) => return self.set_fault(entry, object, fault),
        };
        let file = self.tier.node().vfs().open(&fetched.reader.meta().path, disk::OpenMode::Read)?;
        self.import(entry.shard, &fetched.reader.sealed(), entry.view.deleted, |at, bytes| {
            let mut piece = vec![0; bytes as usize];
            file.read_exact_at(&mut piece, at)?;
            Ok(piece)
        })?;

        let name = entry.name(object);
        self.tier.unlike.lock().remove(&name.key);
        self.tier.engine().swap_for_stub(name, object.digest(), &mut self.go_on())?;
        tracing::info!(
            shard = entry.shard.0,
            bytes = object.bytes,
            "recovered a lost block from the cold tier"
        );
        Ok(())
    }

    /// Drops the local rows that the objects of a period have too.
    fn subtract(&mut self, entry: Entry) -> Result<()> {
        let engine = self.tier.engine();
        if engine.subtract_stubs(entry.shard, entry.period.range(), &mut self.go_on())? {
            let stubs = self.stubs(entry.shard);
            let late = late_samples(entry.period, &stubs, &engine.local_blocks_of(entry.shard));
            if stubs.values().all(|stub| stub.fault.is_none() || !stub.range.overlaps(&entry.period.range()))
            {
                self.memory.late_samples.insert((entry.shard, entry.id), late.unwrap_or(0));
            }
        }
        Ok(())
    }

    fn adopt(&mut self, stub: &Stub) -> Result<()> {
        let name = stub.cold.object;
        // A move may have brought the stub before the view has its object.
        self.tier.backups.catch_up()?;
        if self.view().details.cold.as_ref().is_some_and(|cold| cold.find(name.shard, name.key).is_some()) {
            return Ok(());
        }

        let fault = self.probe(name)?.unwrap_or_default();
        let location = self.tier.bucket.locations().remove(&name.owner).unwrap_or_default();
        let object =
            cold::Object { key: Id::new(name.key), bytes: name.bytes, fault, ..cold::Object::default() };
        let adopt = Adopt {
            store: cold::Store { owner: Id::new(name.owner), location, is_own: false },
            period: Period {
                min: stub.range.min.0,
                max: stub.range.max.0,
                objects: vec![object],
                ..Period::default()
            },
        };
        self.propose(Change { shard: name.shard.0.into(), ..Event::Adopt(adopt).into() })
    }
}
