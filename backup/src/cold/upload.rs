//! Uploads ripe blocks, and verifies the uploads of other nodes.

use super::pass::{Entry, Pass, is_steward, turns};
use crate::Result;
use cluster_core::cold::{Change, Event, Object, Period, Stage};
use cluster_core::placement::NodeId;
use cluster_core::view::{Health, View};
use cluster_core::wire::Id;
use model::{Digest, Shard};
use planted::plant;
use storage::Ripe;

/// Returns the node that reads an upload back: another one than the uploader, unless there is none.
fn verifier(view: &View, shard: Shard, uploader: NodeId) -> Option<NodeId> {
    let members = view.nodes.iter().filter(|(_, peer)| peer.state.has_share()).map(|(node, _)| *node);
    let mut others =
        turns(view, shard).into_iter().chain(members).filter(|node| *node != uploader).peekable();
    if others.peek().is_none() { Some(uploader) } else { others.find(|node| view.answers(*node)) }
}

impl Pass<'_> {
    /// Adds the oldest ripe blocks of a shard to the catalogue, and uploads them.
    pub fn begin_upload(&mut self, shard: Shard) -> Result<()> {
        let view = self.view();
        let Some(cold) = &view.details.cold else { return Ok(()) };
        let Some(store) = cold.setting.and_then(|setting| setting.store) else { return Ok(()) };

        // After a failed verification, the grace period separates the attempts.
        let has_failed = |ripe: &Ripe| {
            cold.periods_of(shard).any(|(_, period)| {
                period.store == store
                    && period.range().overlaps(&ripe.range)
                    && period.objects.iter().any(Object::has_fault)
                    && !cold.is_due(period)
            })
        };
        for ripe in self.tier.engine().ripe_blocks(shard)? {
            if cold.covers(shard, ripe.range) || has_failed(&ripe) {
                continue;
            }
            self.open_for_upload(&cold.stores[store as usize].location)?;
            if self.is_agreed(shard, &ripe)? {
                self.propose(self.beginning(&view, shard, store, &ripe))?;
                self.continue_uploads(shard);
                break;
            }
        }
        Ok(())
    }

    /// Returns whether a majority has exactly the samples of the blocks. Otherwise repair comes first.
    fn is_agreed(&self, shard: Shard, ripe: &Ripe) -> Result<bool> {
        let Some(agreed) = self.tier.shards.digest(shard, ripe.range)? else { return Ok(false) };
        let own = self.tier.shards.local_digest(shard, ripe.range)?;
        Ok(agreed == own && own != Digest::default())
    }

    fn beginning(&self, view: &View, shard: Shard, store: u32, ripe: &Ripe) -> Change {
        let objects = ripe.blocks.iter().map(|block| Object {
            key: Id::new(self.tier.node().random()),
            block: Id::new(block.id),
            bytes: block.bytes,
            digest: Id::new(block.digest.unwrap_or_default().0),
            ..Object::default()
        });
        let period = Period {
            min: ripe.range.min.0,
            max: ripe.range.max.0,
            store,
            uploader: Id::of(&view.me),
            objects: objects.collect(),
            ..Period::default()
        };
        Change { shard: shard.0.into(), deleted: view.deleted, ..Event::Begin(period).into() }
    }

    /// Does this node's part of the unfinished uploads of a shard.
    pub fn continue_uploads(&mut self, shard: Shard) {
        let view = self.view();
        for entry in Entry::all(&view, shard).filter(|entry| entry.period.stage() <= Stage::Uploaded) {
            let uploader = entry.period.uploader.node();
            let is_away = view.nodes.get(&uploader).is_none_or(|peer| peer.health == Health::Down);
            let is_uploading = entry.period.stage() == Stage::Uploading;
            let has_failed = entry.period.objects.iter().any(Object::has_fault);

            if !entry.is_current() || has_failed || is_uploading && is_away {
                if is_steward(&view, shard) {
                    self.attempt(|pass| pass.advance(entry, Stage::Released));
                }
            } else if is_uploading && uploader == view.me {
                self.attempt(|pass| pass.upload(entry));
            } else if !is_uploading && verifier(&view, shard, uploader) == Some(view.me) {
                self.attempt(|pass| pass.verify(entry));
            }
        }
    }

    fn upload(&mut self, entry: Entry) -> Result<()> {
        let listed = self.tier.shards.files().list(entry.shard)?;
        let find = |object: &Object| listed.iter().find(|block| block.id == object.block.get());
        let Some(blocks) = entry.period.objects.iter().map(find).collect::<Option<Vec<_>>>() else {
            // A merge or a deletion has replaced a block.
            return self.advance(entry, Stage::Released);
        };

        let store = self.open_for_upload(&entry.store().location)?;
        let names = Vec::from_iter(entry.period.objects.iter().map(|object| entry.name(object).to_string()));
        for (name, block) in names.iter().zip(blocks) {
            store.adapt(|| store.upload_block(name, &self.tier.shards, entry.shard, block))?;
        }

        tracing::info!(
            shard = entry.shard.0,
            bytes = entry.period.bytes(),
            "uploaded a block to the cold tier"
        );
        let advanced = self.advance(entry, Stage::Uploaded);
        let view = self.view();
        if advanced.is_err()
            && Entry::all(&view, entry.shard)
                .all(|now| now.id != entry.id || now.period.stage() == Stage::Deleting)
        {
            // Another node took this one for dead, and has deleted the objects before they were written.
            store.remove(names.into_iter().map(Into::into).collect())?;
        }
        advanced
    }

    /// Reads the objects back, and recomputes their digests.
    fn verify(&mut self, entry: Entry) -> Result<()> {
        for object in &entry.period.objects {
            plant!(DropBeforeProof, break);
            if let Err(fault) = self.download(entry, object)? {
                return self.set_fault(entry, object, fault);
            }
        }

        self.advance(entry, Stage::Stored)?;
        tracing::info!(
            shard = entry.shard.0,
            bytes = entry.period.bytes(),
            "verified an upload to the cold tier"
        );
        Ok(())
    }
}
