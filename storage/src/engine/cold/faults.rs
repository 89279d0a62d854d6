//! Finds missing and corrupt objects, and drops the stubs that are lost or needless.

use super::stubs::stub_of;
use super::walk::walk;
use crate::block::cold::{Fault, Object};
use crate::block::{Reader, SampleCursor};
use crate::engine::Engine;
use crate::engine::blocks::compact::{Input, Merge};
use crate::engine::blocks::store::Disposal;
use crate::shard::{Change, ShardStore};
use model::{Digest, DigestKey, Error, Samples, SeriesId, Shard};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::slice::from_ref;
use std::sync::Arc;

/// Returns the digest of the `rows` at the ascending `times`, or `None` if one is absent.
fn digest_at(id: SeriesId, rows: &Samples, times: &[i64]) -> Option<Digest> {
    let key = DigestKey::new(id);
    let mut bytes = Vec::new();
    let digest = |time: &i64| match rows.timestamps.binary_search(time) {
        Ok(at) => {
            Some(key.float_with_start(*time, rows.starts.get(at).copied().unwrap_or(0), rows.values[at]))
        }
        Err(_) => {
            let at = rows.histograms.binary_search_by_key(time, |row| row.0).ok()?;
            let (_, start, histogram) = &rows.histograms[at];
            Some(key.histogram(*time, *start, histogram, &mut bytes))
        }
    };
    times.iter().map(digest).sum()
}

impl Engine {
    /// Returns the fault of an object, if a read has found it missing or corrupt.
    pub fn fault_of(&self, object: &Object) -> Option<Fault> {
        self.blocks.files.fault_of(object)
    }

    /// Returns whether `block` is a stub whose object was found missing or corrupt.
    pub(in crate::engine) fn has_fault(&self, block: &Reader) -> bool {
        block.meta().cold.is_some_and(|cold| self.blocks.files.fault_of(&cold.object).is_some())
    }

    /// Reads the end and one page of the object of a stub, and updates its [fault](super::Stub::fault).
    pub fn probe_object(&self, object: Object) -> Result<(), Error> {
        let Some(stub) = stub_of(self.shard(object.shard)?, object) else { return Ok(()) };
        Ok(stub.probe_object((self.options.random)() as u64)?)
    }

    /// Drops a stub if other blocks have all its rows again, without reading its object. Returns whether the stub is gone
    /// afterwards. For `go_on`, see [`Engine::compact`].
    ///
    /// The proof is the stub's digest. Pending deletions void that, and leave the timestamps as the proof.
    pub fn drop_restored_stub(&self, object: Object, go_on: &mut dyn FnMut() -> bool) -> Result<bool, Error> {
        let shard = self.shard(object.shard)?;
        let Some(stub) = stub_of(shard, object) else { return Ok(true) };
        let span = stub.meta().span;
        if shard.state.lock().head.spans().overlaps(span) {
            self.flush_for_copy(shard)?;
        }

        let _one_at_a_time = self.tasks.compaction.lock();
        let mut others = shard.blocks();
        others.retain(|block| {
            block.meta().id != stub.meta().id && block.meta().span.overlaps(&span) && !self.has_fault(block)
        });

        let mut sum = Digest::default();
        let times = Input::with_cursor(&stub, SampleCursor::without_objects())?;
        let end = walk(times, &others, &mut |labels, in_stub, in_others| {
            let found = digest_at(self.key.id(labels.as_bytes()), in_others, &in_stub.timestamps);
            sum += found.unwrap_or_default();
            Ok(found.is_some() && go_on())
        })?;

        let is_proven = end == Merge::Finished && (stub.hides_any()? || stub.meta().digest == Some(sum));
        Ok(is_proven && self.remove_stub(shard, &stub, &others))
    }

    /// Drops a stub, and so gives up its samples. Returns whether it is gone afterwards.
    pub fn discard_stub(&self, object: Object) -> Result<bool, Error> {
        let shard = self.shard(object.shard)?;
        Ok(stub_of(shard, object).is_none_or(|stub| self.remove_stub(shard, &stub, &[])))
    }

    /// Drops each stub that equals another one. A crash between the rewrite of a stub and its removal leaves two.
    pub fn drop_duplicate_stubs(&self, shard: Shard) -> Result<(), Error> {
        let shard = self.shard(shard)?;
        let mut kept = BTreeMap::new();

        // With pending deletions, the digest of a stub is not that of its samples.
        for stub in shard.blocks().into_iter().filter(|block| block.deletions().is_empty()) {
            let Some((cold, digest)) = stub.meta().cold.zip(stub.meta().digest) else { continue };
            match kept.entry((cold.object.key, digest.0)) {
                Entry::Vacant(entry) => _ = entry.insert(stub),
                Entry::Occupied(entry) => _ = self.remove_stub(shard, &stub, from_ref(entry.get())),
            }
        }
        Ok(())
    }

    /// Returns `false` and changes nothing unless the shard still has the stub and the `needed` blocks.
    fn remove_stub(&self, shard: &ShardStore, stub: &Arc<Reader>, needed: &[Arc<Reader>]) -> bool {
        let _no_deletion = self.deleted.hold_off();
        if !shard.state.lock().has_blocks(&[needed, from_ref(stub)].concat()) {
            return false;
        }

        let differs = Some(stub.meta().span);
        let change = Change { remove: vec![stub.clone()], add: Vec::new(), differs };
        self.blocks.change(shard, change, Disposal::Replace, |_| ()).is_some()
    }
}
