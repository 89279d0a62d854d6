//! One pass over all shards, and the steps that its parts share.

use super::Tier;
use super::bucket::MARKER;
use crate::control::{Control, shorten};
use crate::store::Store;
use crate::transfer::{Expected, Fetched};
use crate::{Error, Result};
use cluster_control::ControlError;
use cluster_core::cold::{self, Change, Cold, Event, Period, Stage};
use cluster_core::placement::{NodeId, Phase};
use cluster_core::state::{Command, Fault};
use cluster_core::view::View;
use model::{Digest, Holding, Shard};
use object_store::ObjectMeta;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use storage::block::cold::Object;

/// The results of earlier passes that save later ones some requests.
#[derive(Default)]
pub(super) struct Memory {
    /// For each period, the number of local samples in its time after the last subtraction.
    pub late_samples: BTreeMap<(Shard, u64), u64>,
    /// The versions of the objects that were downloaded and found corrupt, by key.
    pub corrupt: BTreeMap<u128, ObjectMeta>,
    /// The ids of the blocks that were copied from peers to replace a faulty object.
    pub copied: BTreeSet<u128>,
    /// The monotonic time of the last step of the scrub.
    pub scrubbed_ms: Option<u64>,
    /// The shard and the key of the object that the scrub has probed last.
    pub scrubbed: Option<(Shard, u128)>,
    /// Number of locations that were written to `cold-locations`.
    pub locations: usize,
}

pub(super) struct Pass<'a> {
    pub tier: &'a Tier,
    pub control: Arc<Control>,
    pub memory: Memory,
    /// The locations that were opened, or the reasons why they are unavailable.
    stores: BTreeMap<String, Result<Rc<Store>, String>>,
    failure: Option<String>,
}

/// A period as one view has it.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub view: &'a View,
    pub cold: &'a Cold,
    pub shard: Shard,
    pub id: u64,
    pub period: &'a Period,
}

impl<'a> Entry<'a> {
    pub fn all(view: &'a View, shard: Shard) -> impl Iterator<Item = Entry<'a>> {
        let of = move |cold: &'a Cold| {
            cold.periods_of(shard).map(move |(id, period)| Entry { view, cold, shard, id, period })
        };
        view.details.cold.iter().flat_map(of)
    }

    pub fn store(&self) -> &'a cold::Store {
        self.cold.store_of(self.period)
    }

    /// Returns whether the objects are in the store of new ones.
    pub fn is_current(&self) -> bool {
        self.cold.setting.and_then(|setting| setting.store) == Some(self.period.store)
    }

    /// Returns the engine's name of an object.
    pub fn name(&self, object: &cold::Object) -> Object {
        Object {
            owner: self.store().owner.get(),
            shard: self.shard,
            key: object.key.get(),
            bytes: object.bytes,
        }
    }
}

/// Returns the replicas of a shard in the order in which they take its work. It differs between shards, to spread the work.
pub(super) fn turns(view: &View, shard: Shard) -> Vec<NodeId> {
    let mut replicas = view.placement.holding(shard);
    let first = usize::from(shard.0) % replicas.len().max(1);
    replicas.rotate_left(first);
    replicas
}

/// Returns whether this node decides about the periods of a shard. Two nodes may both think so.
pub(super) fn is_steward(view: &View, shard: Shard) -> bool {
    view.placement.phase(shard) == Phase::Settled
        && turns(view, shard).into_iter().find(|node| view.answers(*node)) == Some(view.me)
}

/// Returns whether an error needs an administrator. The others pass, or have a problem of their own.
fn needs_attention(error: &Error) -> bool {
    use model::Error::{Cold, Io, Limit, ReadOnly};
    match error {
        Error::Control(cluster_node::Error::Control(ControlError::Refused(refusal))) => {
            refusal.fault == Fault::Limit
        }
        Error::Data(error) => {
            matches!(error, Cold { shard: None, .. } | Io { .. } | Limit { .. } | ReadOnly { .. })
        }
        Error::Control(_) => false,
        _ => true,
    }
}

impl<'a> Pass<'a> {
    pub fn new(tier: &'a Tier, memory: Memory) -> Pass<'a> {
        Pass { tier, control: tier.backups.control(), memory, stores: BTreeMap::new(), failure: None }
    }

    /// Returns the memory for the next pass, and the first failure that needs attention.
    pub fn run(mut self) -> (Memory, Option<String>) {
        self.attempt(Pass::record_locations);
        for shard in (0..self.tier.shards.count()).map(|number| Shard(number as u16)) {
            if self.control.check().is_err() {
                break;
            }
            self.continue_uploads(shard);
            match self.view().holding(shard) {
                Holding::Held => self.follow_catalogue(shard),
                Holding::Arriving | Holding::Left => self.attempt(|pass| pass.drop_outdated_stubs(shard)),
            }
            if is_steward(&self.view(), shard) {
                self.attempt(|pass| pass.begin_upload(shard));
                self.review_periods(shard);
            }
        }
        self.attempt(Pass::scrub);
        self.check_failing_locations();

        let view = self.view();
        let exists = |(shard, id): (Shard, u64)| {
            view.details.cold.as_ref().is_some_and(|cold| cold.period(shard, id).is_some())
        };
        self.memory.late_samples.retain(|period, _| exists(*period));
        (self.memory, self.failure)
    }

    /// Runs a step. Its failure must not stop the steps of other periods.
    pub fn attempt(&mut self, step: impl FnOnce(&mut Self) -> Result<()>) {
        match self.control.check().and_then(|()| step(self)) {
            Err(error) if needs_attention(&error) => _ = self.failure.get_or_insert_with(|| shorten(&error)),
            Err(error) => tracing::debug!(%error, "a step of the cold tier will be tried again"),
            Ok(()) => {}
        }
    }

    fn record_locations(&mut self) -> Result<()> {
        self.tier.configure()?;
        let locations = self.tier.bucket.locations();
        let count = locations.len();
        if count != self.memory.locations {
            self.tier.engine().add_cold_locations(locations)?;
            self.memory.locations = count;
        }
        Ok(())
    }

    /// Tries the locations again whose last request has failed, if they are still needed.
    fn check_failing_locations(&mut self) {
        let view = self.view();
        let Some(cold) = &view.details.cold else { return };
        for location in self.tier.bucket.failing() {
            let mut stores = cold.periods().map(|(_, period)| cold.store_of(period)).chain(cold.current());
            if stores.any(|store| store.location == location) {
                self.attempt(|pass| pass.open(&location).map(drop));
            }
        }
    }

    pub fn view(&self) -> Arc<View> {
        self.tier.node().view()
    }

    /// Returns the callback that ends long work of the engine when the node stops.
    pub fn go_on(&self) -> impl FnMut() -> bool + use<> {
        let control = self.control.clone();
        move || control.check().is_ok()
    }

    /// Fails unless a location is available. It is tried once in a pass.
    pub fn open(&mut self, location: &str) -> Result<Rc<Store>> {
        if !self.stores.contains_key(location) {
            let mut store = Store::connect(location, &self.tier.backups.parts.access, self.control.clone())?;
            let opened = self.control.wait(self.tier.bucket.open(location))?.map(|connection| {
                store.secret.clone_from(&connection.secret);
                Rc::new(store)
            });
            self.stores.insert(location.to_owned(), opened);
        }
        self.stores[location].clone().map_err(|why| Error::Store { location: location.to_owned(), why })
    }

    /// Like [`Pass::open`], for uploads, which must be encrypted if the node has a key.
    pub fn open_for_upload(&mut self, location: &str) -> Result<Rc<Store>> {
        let store = self.open(location)?;
        if store.secret.is_none() && self.tier.backups.parts.access.key_file.is_some() {
            return Err(store.denial(format!(
                "`{MARKER}` says that it is not encrypted, but `backup_key_file` is set; choose a new location"
            )));
        }
        Ok(store)
    }

    /// Downloads and verifies an object. The inner error is its fault.
    pub fn download(&mut self, entry: Entry, object: &cold::Object) -> Result<Result<Fetched, String>> {
        let location = &entry.store().location;
        let store = self.open(location)?;
        let digest = Some(object.digest()).filter(|digest| *digest != Digest::default());
        let expected = Expected { bytes: object.bytes, digest, key: self.tier.shards.key() };

        let scratch = &self.tier.backups.parts.scratch;
        let fault =
            match store.download(&entry.name(object).to_string(), expected, scratch, &self.tier.shards) {
                Ok(Some(fetched)) if fetched.reader.meta().bytes == object.bytes => return Ok(Ok(fetched)),
                Ok(Some(_)) => "is another file".to_owned(),
                Ok(None) => "is missing".to_owned(),
                Err(Error::Damaged { why, .. }) => why,
                Err(Error::Denied { .. }) => "is archived, or access to it is denied".to_owned(),
                Err(error) => return Err(error),
            };

        // The whole location may have gone since it was opened.
        self.stores.remove(location);
        self.open(location).map(|_| Err(fault))
    }

    /// Commits a change, and waits until this node's view has it.
    pub fn propose(&self, change: Change) -> Result<()> {
        self.control.wait(self.tier.node().propose(Command::ChangeCold { change }))??;
        self.tier.backups.catch_up()
    }

    /// Changes a period, unless it has changed since the view of `entry`.
    pub fn change(&self, entry: Entry, event: Event) -> Result<()> {
        self.propose(Change {
            shard: entry.shard.0.into(),
            id: entry.id,
            revision: entry.period.revision,
            grace_ms: self.tier.grace_ms(),
            placed: entry.view.placement.changed(entry.shard),
            ..event.into()
        })
    }

    pub fn advance(&self, entry: Entry, stage: Stage) -> Result<()> {
        self.change(entry, Event::Advance(stage.into()))
    }

    /// Records the fault of an object, or with an empty text that it is whole again.
    pub fn set_fault(&self, entry: Entry, object: &cold::Object, text: String) -> Result<()> {
        let name = entry.cold.url(entry.shard, entry.period, object);
        self.change(entry, Event::Fault(cold::Fault { key: object.key, text: text.clone() }))?;
        match text.is_empty() {
            true => tracing::info!(object = name, "a cold object is whole again"),
            false => tracing::warn!(object = name, "a cold object {text}"),
        }
        Ok(())
    }
}
