//! The steps of the cold tier, and the checks of its objects.
//!
//! The model has no cold tier: a cluster must answer as one that keeps everything. Only a harmed object or a fault of the
//! bucket excuses a failure, and nothing excuses a wrong answer.

use super::Problem;
use super::driver::{Driver, Effect};
use super::excuse::Excuse;
use super::reference::{DAY, SECOND};
use super::script::Span;
use crate::faults::Action;
use crate::outside::COLD;
use bytes::Bytes;
use cluster_core::cold::{Cold, Object, Period, Stage};
use model::{Holding, Shard};
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;

/// Time for which reads may still fail after a fault of the bucket, or after an object is back.
const AFTERMATH: i64 = 2 * SECOND;
/// Interval between the checks of the objects.
const CHECK_INTERVAL: i64 = SECOND / 2;

#[derive(Default)]
pub(super) struct ColdObjects {
    /// The objects that a step has removed or corrupted, each with its content and the time at which it is put back.
    harmed: BTreeMap<Path, (Bytes, i64)>,
    /// The file names of all objects that were ever harmed.
    ever_harmed: BTreeSet<String>,
    /// The last time at which an object was harmed.
    harmed_at: Option<i64>,
    /// The objects of the originals of forks, by the name of their folder.
    originals: BTreeMap<String, Vec<Path>>,
    checked_at: i64,
}

fn path_of(cold: &Cold, shard: Shard, period: &Period, object: &Object) -> Path {
    cold.url(shard, period, object).trim_start_matches("s3://bucket/").into()
}

impl Driver {
    pub fn set_cold(&mut self, after: Option<Span>, location: u8) {
        let _ = match after {
            Some(after) => {
                let location = Some(format!("s3://bucket/{COLD}{location}"));
                let request = api::SetCold { location, after: Some(after.into()), dry_run: false };
                self.insist(async move |server, id| server.cold.set(id, &request))
            }
            None => self.insist(async |server, id| server.cold.turn_off(id, &Default::default())),
        };
    }

    pub fn clean(&mut self) {
        let _ = self.call(self.node, async |server| server.db.deletions.clean_tombstones().await);
    }

    /// Returns the excuse of work that `began` at some time, if an object was harmed since.
    pub fn harmed_object(&self, began: i64) -> Option<Excuse> {
        Excuse::HarmedObject.when(self.cold.harmed_at >= Some(began - AFTERMATH))
    }

    /// Returns the excuse of a request that `began` at some time, and has failed because of `why`.
    pub fn cold_failure(&self, began: i64, why: &str) -> Option<Excuse> {
        let is_absent = self.outside.bucket.fault.lock().is_some_and(|(_, ends)| ends + AFTERMATH > began);
        let excuse = Excuse::AbsentBucket.when(is_absent).or(self.harmed_object(began));
        excuse.filter(|_| why.contains("cold object"))
    }

    pub fn harm_cold(&mut self, corrupts: bool, time: Option<Span>, variant: u64) {
        // Of two lost objects, a discard would give up both.
        self.put_back(i64::MAX);
        let view = self.view.clone();
        let Some(cold) = &view.details.cold else { return };
        let stored = cold
            .periods()
            .filter(|(_, period)| period.stage() == Stage::Stored && cold.store_of(period).is_own);
        let stored = Vec::from_iter(stored);
        let Some(&(shard, period)) = stored.get(variant as usize % stored.len().max(1)) else { return };
        let path = path_of(cold, shard, period, &period.objects[0]);
        let Some(bytes) = self.outside.bucket.get(&path) else { return };

        let now = self.now();
        if corrupts {
            self.outside.bucket.corrupt(&path, now)
        } else {
            self.outside.bucket.remove(&path)
        }
        self.cold.ever_harmed.extend(path.filename().map(str::to_owned));
        self.cold.harmed.insert(path.clone(), (bytes, time.map_or(i64::MAX, |time| now + time.0)));
        self.cold.harmed_at = Some(now);
        self.count_if(true, Effect::HarmedObject);
        if time.is_none() {
            self.give_up(&path, shard, period);
        }
    }

    /// Waits until a harmed object is named or no longer needed, and discards it.
    fn give_up(&mut self, path: &Path, shard: Shard, period: &Period) {
        // The groups and summaries of these days may be made from what is left.
        let lost = period.min - DAY..=period.max + DAY;
        for tenant in self.tenants.values_mut() {
            tenant.model.revise(|(_, time), _| !lost.contains(&time));
        }

        let key = period.objects[0].key.get();
        let is_handled = |driver: &mut Driver| {
            let found = driver.view.details.cold.as_ref().and_then(|cold| cold.find(shard, key));
            found.is_none_or(|(_, period, object)| !period.is_in_use() || object.has_fault())
        };
        let is_named = self.await_that(is_handled);
        self.expect(is_named, Problem::ColdFaultUnnamed, || path.to_string());

        let is_gone = self.await_that(|driver| {
            let Some(cold) = driver.view.details.cold.clone() else { return true };
            if cold.faults().any(|(.., object)| object.key.get() == key) {
                let request = api::DiscardCold { revision: Some(cold.revision) };
                let discarded = driver.insist(async move |server, id| server.cold.discard(id, &request));
                driver.count_if(discarded.is_ok_and(|all| !all.is_empty()), Effect::Discard);
            }
            cold.find(shard, key).is_none_or(|(_, period, _)| !period.is_in_use())
        });
        self.expect(is_gone, Problem::ColdTierUnsettled, || format!("{path} stays after its discard"));
        for tenant in self.tenants.values_mut() {
            tenant.model.revise(|(_, time), _| !lost.contains(&time));
        }
        self.cold.harmed.remove(path);
    }

    /// Puts back the harmed objects whose time has come by `until`, unless the cluster has deleted them since.
    pub fn put_back(&mut self, until: i64) {
        let now = self.now();
        let needed = self.catalogued(|period| period.stage() < Stage::Deleting);
        for (path, (bytes, _)) in self.cold.harmed.extract_if(.., |_, (_, at)| *at <= until) {
            if needed.contains(&path) {
                self.outside.bucket.put(&path, bytes.into(), now);
            }
        }
    }

    /// Returns the paths of the objects of the periods that satisfy `is`.
    fn catalogued(&self, is: impl Fn(&Period) -> bool) -> BTreeSet<Path> {
        let mut paths = BTreeSet::new();
        for cold in self.view.details.cold.iter() {
            for (shard, period) in cold.periods().filter(|(_, period)| is(period)) {
                paths.extend(period.objects.iter().map(|object| path_of(cold, shard, period, object)));
            }
        }
        paths
    }

    pub fn fork(&mut self) {
        if self.cluster.nodes > 1 || self.view.details.cold.is_none() {
            return;
        }

        // A healed world drops all scheduled actions. Those of earlier faults must be over, and later ones must run.
        self.await_that(|driver| driver.world.env.schedule.now_ms() > driver.faults_end_ms);
        self.recover();
        self.world.healed = false;

        self.inject(vec![(0, Action::Kill(0))]);
        for store in self.view.details.cold.iter().flat_map(|cold| &cold.stores) {
            let folder = format!("{:032x}", store.owner.get());
            self.cold.originals.entry(folder.clone()).or_insert(self.outside.bucket.find(&folder));
        }

        let original = self.view.cluster;
        self.world.fork(format!("fork-{}", self.now()));
        self.inject(vec![(0, Action::Start(0))]);
        let has_forked = self.await_that(|driver| driver.view.cluster != original);
        self.count_if(has_forked, Effect::Fork);
    }

    /// Checks that every stub has its object, and that a fork leaves those of its original alone.
    pub fn follow_cold(&mut self) {
        let now = self.now();
        if !self.cold.harmed.is_empty() {
            self.cold.harmed_at = Some(now);
            self.put_back(now);
        }
        let view = self.view.clone();
        let Some(cold) = view.details.cold.as_ref().filter(|_| now >= self.cold.checked_at + CHECK_INTERVAL)
        else {
            return;
        };
        self.cold.checked_at = now;

        let mut needed = Vec::new();
        for (_, process) in self.world.processes() {
            let stubs = process.replica().into_iter().flat_map(|engine| engine.stubs());
            let is_held = |shard| view.placement.holding(shard).contains(&process.id());
            needed.extend(stubs.map(|stub| stub.cold.object).filter(|object| is_held(object.shard)));
        }
        let existing = BTreeSet::from_iter(
            self.outside.bucket.find(COLD).iter().filter_map(|path| path.filename().map(str::to_owned)),
        );
        let is_deleted = |name: &String| !existing.contains(name) && !self.cold.ever_harmed.contains(name);
        let deleted = needed.iter().map(|object| format!("{:032x}.block", object.key)).find(is_deleted);
        self.expect(deleted.is_none(), Problem::ColdObjectDeletedInUse, || format!("{deleted:?}"));

        for (folder, paths) in self.cold.originals.clone() {
            let found = self.outside.bucket.find(&folder);
            self.expect(found == paths, Problem::ForkChangesOriginal, || {
                format!("{paths:?} are now {found:?}")
            });
        }

        let has = |stage| cold.periods().any(|(_, period)| period.stage() == stage);
        self.count_once(!needed.is_empty(), Effect::ColdBlock);
        self.count_once(has(Stage::Retired) && cold.current().is_some(), Effect::ColdRewrite);
        self.count_once(has(Stage::Deleting), Effect::ColdDeletion);
        self.count_once(cold.faults().next().is_some(), Effect::NamedObject);
    }

    /// Counts whether `read` has made a request to the bucket.
    pub fn count_cold_read<T>(&mut self, read: impl FnOnce(&mut Driver) -> T) -> T {
        let before = self.outside.bucket.reads.load(Relaxed);
        let result = read(self);
        self.count_if(self.outside.bucket.reads.load(Relaxed) > before, Effect::ColdRead);
        result
    }

    /// Describes what the cold tier has yet to do.
    fn unsettled(&self) -> Option<String> {
        let cold = self.view.details.cold.as_ref()?;
        let is_stored = |period: &Period| {
            period.stage() == Stage::Stored
                && cold.is_due(period)
                && !period.objects.iter().any(Object::has_fault)
        };
        if let Some(period) = cold.periods().find(|(_, period)| !is_stored(period)) {
            return Some(format!("at {}: {period:?}", cold.clock_ms));
        }
        if cold.setting.is_some() && cold.current().is_none() && cold.periods().next().is_some() {
            return Some("the tier is off, and has objects".to_owned());
        }

        for (machine, process) in self.world.processes() {
            let (engine, view) = process.replica().zip(process.view())?;
            for shard in (0..view.shards())
                .map(|number| Shard(number as u16))
                .filter(|shard| view.holding(*shard) == Holding::Held)
            {
                // Each replica removes expired blocks at its own pace.
                let is_visible = |range| engine.visible(range).min <= range.max;
                let periods = cold.periods_of(shard).filter(|(_, period)| is_visible(period.range()));
                let mut keys = periods.flat_map(|(_, period)| &period.objects).map(|object| object.key.get());
                let stubs = engine.stubs_of(shard);
                if let Some(key) = keys.find(|key| stubs.iter().all(|stub| stub.cold.object.key != *key)) {
                    return Some(format!("{machine} has no stub of {key:032x} in {shard:?}"));
                }
                if let Some(stub) = stubs.iter().find(|stub| cold.find(shard, stub.cold.object.key).is_none())
                {
                    return Some(format!("the catalogue lacks {stub:?} of {machine}"));
                }
            }
        }
        None
    }

    /// Waits until the replicas and the bucket have exactly the objects of the catalogue.
    pub fn await_cold_tier(&mut self) {
        if self.view.details.cold.is_none() {
            return;
        }
        let is_settled = self.await_that(|driver| driver.unsettled().is_none());
        let unsettled = self.unsettled();
        self.expect(is_settled, Problem::ColdTierUnsettled, || format!("{unsettled:?}"));

        let known = self.catalogued(|_| true);
        let own = self.view.details.cold.iter().flat_map(|cold| &cold.stores).filter(|store| store.is_own);
        let mut found =
            own.flat_map(|store| self.outside.bucket.find(&format!("{:032x}", store.owner.get())));
        let leaked = found.find(|path| !known.contains(path));
        self.expect(leaked.is_none(), Problem::ColdObjectLeaked, || format!("{leaked:?}"));
    }
}
