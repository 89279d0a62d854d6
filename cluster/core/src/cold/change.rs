//! The changes of the state of the cold tier.

use super::{Cold, Object, Period, Periods, Setting, Stage, Store};
use crate::layout;
use crate::outcome::{self, Refusal};
use crate::wire::{Id, Plain};
use model::{Deletion, Shard};
use planted::plant;
use prost::{Message, Oneof};

/// Maximum number of objects. Each takes about 100 bytes, and a snapshot must fit in one message.
const OBJECTS_MAX: usize = 200_000;
const STORES_MAX: usize = 256;
const TEXT_BYTES_MAX: usize = 1000;

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Change {
    /// The period that the event is about, and the revision that the proposer has seen.
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    #[prost(uint64, tag = "2")]
    pub id: u64,
    #[prost(uint64, tag = "3")]
    pub revision: u64,
    /// The running time for which a stored or released period waits.
    #[prost(uint64, tag = "4")]
    pub grace_ms: u64,
    /// The epoch of the shard's last change, as the proposer has seen it.
    #[prost(uint64, tag = "5")]
    pub placed: u64,
    /// The number of the latest deletion when the proposer listed the blocks.
    #[prost(sint64, tag = "6")]
    pub deleted: i64,
    #[prost(oneof = "Event", tags = "7, 8, 9, 10, 11, 12, 13, 14, 15, 16")]
    pub event: Option<Event>,
}

#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum Event {
    #[prost(message, tag = "7")]
    Set(Set),
    #[prost(message, tag = "8")]
    Tick(Tick),
    /// Adds a period that is about to be uploaded.
    #[prost(message, tag = "9")]
    Begin(Period),
    #[prost(enumeration = "Stage", tag = "10")]
    Advance(i32),
    /// Removes a period whose objects are deleted.
    #[prost(message, tag = "11")]
    Remove(()),
    #[prost(message, tag = "12")]
    Fault(Fault),
    /// Sets [`Period::needs_cleaning`] of all periods.
    #[prost(message, tag = "13")]
    Clean(()),
    /// Records that the objects of a period have no deleted samples.
    #[prost(message, tag = "14")]
    Cleaned(()),
    /// Gives up the faulty objects of all periods that have not changed since [`Change::revision`].
    #[prost(message, tag = "15")]
    Discard(()),
    #[prost(message, tag = "16")]
    Adopt(Adopt),
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Set {
    /// Empty turns the tier off.
    #[prost(string, tag = "1")]
    pub location: String,
    #[prost(uint64, tag = "2")]
    pub after_ms: u64,
    /// The name of the folder, if the cluster has none at the location yet.
    #[prost(message, required, tag = "3")]
    pub owner: Id,
}

/// Adds the object of a stub that the catalogue lacks, in a cluster that was started on a snapshot or has lost commits.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Adopt {
    /// Added as a foreign store, unless its owner is known.
    #[prost(message, required, tag = "1")]
    pub store: Store,
    #[prost(message, required, tag = "2")]
    pub period: Period,
}

/// Counts running time. It is ignored unless [`Cold::clock_ms`] is `from_ms`, so that no time is counted twice.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Tick {
    #[prost(uint64, tag = "1")]
    pub from_ms: u64,
    #[prost(uint64, tag = "2")]
    pub elapsed_ms: u64,
}

/// Sets or clears [`super::Object::fault`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Fault {
    #[prost(message, required, tag = "1")]
    pub key: Id,
    #[prost(string, tag = "2")]
    pub text: String,
}

layout! {
    Change as Plain: |change, out| out.message(change), |input| input.message();
}

impl From<Event> for Change {
    fn from(event: Event) -> Change {
        Change { event: Some(event), ..Change::default() }
    }
}

impl Change {
    /// Removes the fields that differ when a client repeats its request.
    pub(crate) fn keep_intent(&mut self) {
        match &mut self.event {
            Some(Event::Set(set)) => set.owner = Id::default(),
            Some(Event::Discard(())) => self.revision = 0,
            _ => {}
        }
    }
}

fn conflict(text: &str) -> Refusal {
    Refusal::new(outcome::Fault::Conflict, text)
}

impl Cold {
    /// Applies a change. After a refusal, the caller must drop this value.
    pub(crate) fn apply(&mut self, change: &Change) -> Result<(), Refusal> {
        match change.event.as_ref().ok_or_else(|| Refusal::invalid("a change has no event"))? {
            Event::Set(set) => self.set(set)?,
            Event::Tick(tick) if tick.from_ms == self.clock_ms => {
                self.clock_ms = self.clock_ms.saturating_add(tick.elapsed_ms);
            }
            Event::Tick(_) => {}
            Event::Begin(period) => self.begin(Shard(change.shard as u16), period)?,
            Event::Adopt(adopt) => self.adopt(Shard(change.shard as u16), adopt)?,
            Event::Advance(stage) => {
                let stage = Stage::try_from(*stage).map_err(|_| Refusal::invalid("unknown stage"))?;
                self.advance(change, stage)?;
            }
            Event::Remove(()) => {
                if self.revise(change)?.stage() != Stage::Deleting {
                    return Err(conflict("the objects of the period are not deleted"));
                }
                self.periods_mut(change.shard).by_id.remove(&change.id);
            }
            Event::Fault(Fault { key, text }) => {
                let objects = &mut self.revise(change)?.objects;
                for object in objects.iter_mut().filter(|object| object.key == *key) {
                    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].clone_into(&mut object.fault);
                }
            }
            Event::Clean(()) => self.update(|period| period.needs_cleaning = true),
            Event::Cleaned(()) => self.revise(change)?.needs_cleaning = false,
            Event::Discard(()) => self.update(|period| {
                if period.is_in_use() && period.revision <= change.revision {
                    for object in period.objects.iter_mut().filter(|object| !object.fault.is_empty()) {
                        object.is_discarded = true;
                        period.stage = Stage::Retired.into();
                    }
                }
            }),
        }
        Ok(())
    }

    fn set(&mut self, Set { location, after_ms, owner }: &Set) -> Result<(), Refusal> {
        if location.len() > TEXT_BYTES_MAX || *after_ms > i64::MAX as u64 {
            return Err(Refusal::invalid("malformed settings of the cold tier"));
        }

        let is_it = |store: &Store| store.is_own && store.location == *location;
        if !location.is_empty() && !self.stores.iter().any(is_it) {
            self.add_store(Store { owner: *owner, location: location.clone(), is_own: true })?;
        }

        let store = self.stores.iter().position(is_it).map(|position| position as u32);
        self.setting = Some(Setting { store, after_ms: *after_ms });
        Ok(())
    }

    /// Returns the position of the new store.
    fn add_store(&mut self, store: Store) -> Result<usize, Refusal> {
        if self.stores.len() >= STORES_MAX {
            let text = format!("a cluster uses at most {STORES_MAX} cold locations; choose an earlier one");
            return Err(Refusal::new(outcome::Fault::Limit, text));
        }
        self.stores.push(store);
        Ok(self.stores.len() - 1)
    }

    fn begin(&mut self, shard: Shard, period: &Period) -> Result<(), Refusal> {
        if self.setting.and_then(|setting| setting.store) != Some(period.store) {
            return Err(conflict("the cold location has changed meanwhile"));
        }
        if self.covers(shard, period.range()) {
            return Err(conflict("another upload of the period has begun"));
        }
        self.insert(shard, Period { stage: Stage::Uploading.into(), ..period.clone() })
    }

    fn adopt(&mut self, shard: Shard, Adopt { store, period }: &Adopt) -> Result<(), Refusal> {
        if period.objects.iter().any(|object| self.find(shard, object.key.get()).is_some()) {
            return Err(conflict("the object is in the catalogue"));
        }

        let position = match self.stores.iter().position(|known| known.owner == store.owner) {
            Some(position) => position,
            None => self.add_store(Store { is_own: false, ..store.clone() })?,
        };
        let is_usable = !self.covers(shard, period.range()) && !period.objects.iter().any(Object::has_fault);
        let stage = if is_usable { Stage::Stored } else { Stage::Retired };
        self.insert(
            shard,
            Period { store: position as u32, stage: stage.into(), has_deletions: true, ..period.clone() },
        )
    }

    fn insert(&mut self, shard: Shard, period: Period) -> Result<(), Refusal> {
        if period.min > period.max || period.objects.is_empty() {
            return Err(Refusal::invalid("malformed period"));
        }
        let objects: usize = self.periods().map(|(_, other)| other.objects.len()).sum();
        if objects + period.objects.len() > OBJECTS_MAX {
            let text =
                format!("a cluster has at most {OBJECTS_MAX} cold objects; a longer `--after` makes fewer");
            return Err(Refusal::new(outcome::Fault::Limit, text));
        }

        self.revision += 1;
        let revision = self.revision;
        self.periods_mut(shard.0.into()).by_id.insert(revision, Period { revision, ..period });
        Ok(())
    }

    fn advance(&mut self, change: &Change, to: Stage) -> Result<(), Refusal> {
        use Stage::*;
        let clock_ms = self.clock_ms;
        let period = self.revise(change)?;
        let is_allowed = match (period.stage(), to) {
            (Uploading, Uploaded) | (Uploaded, Stored) | (Stored, Retired) => true,
            (Uploading | Uploaded | Retired, Released) => true,
            (Released, Deleting) => clock_ms >= period.due_ms,
            _ => false,
        };
        if !is_allowed {
            return Err(conflict("the period cannot enter that stage"));
        }

        period.set_stage(to);
        period.due_ms = match to {
            Stored | Released => clock_ms.saturating_add(change.grace_ms),
            _ => 0,
        };
        Ok(())
    }

    fn periods_mut(&mut self, shard: u32) -> &mut Periods {
        self.shards.entry(shard).or_default().make_mut()
    }

    /// Returns the period of a change with a new revision, unless it has changed since the proposer has seen it.
    fn revise(&mut self, change: &Change) -> Result<&mut Period, Refusal> {
        self.revision += 1;
        let revision = self.revision;
        let found = self.periods_mut(change.shard).by_id.get_mut(&change.id);
        let period = found.filter(|period| period.revision == change.revision);
        let period = period.ok_or_else(|| conflict("the period has changed meanwhile"))?;
        period.revision = revision;
        Ok(period)
    }

    /// Applies `update` to all periods. Those that it changes get a new revision.
    fn update(&mut self, update: impl Fn(&mut Period)) {
        self.revision += 1;
        for period in self.shards.values_mut().flat_map(|periods| periods.make_mut().by_id.values_mut()) {
            let before = period.clone();
            update(period);
            if *period != before {
                period.revision = self.revision;
            }
        }
    }

    /// An expiry is left out, because it recurs.
    pub(crate) fn note_deletion(&mut self, deletion: &Deletion) {
        if !deletion.is_expiry() {
            self.update(|period| period.has_deletions |= deletion.overlaps(&period.range()));
        }
    }

    /// The replicas that have thawed a retired period may be among the lost ones, so it is used again.
    pub(crate) fn note_loss(&mut self) {
        self.update(|period| {
            period.was_lost = true;
            if period.stage() == Stage::Retired && !period.objects.iter().any(|object| object.is_discarded) {
                period.set_stage(Stage::Stored);
            }
        });
    }

    /// Makes this the state of a fork, which reads the original's objects and changes none.
    pub(crate) fn disown(&mut self) {
        plant!(ForkOwnsObjects, return);
        self.stores.iter_mut().for_each(|store| store.is_own = false);
        self.setting = None;
    }
}
