//! Uploads and downloads block files.

use crate::Result;
use crate::scratch::Scratch;
use crate::store::{CHUNK_BYTES, Store, TRANSFER_BYTES};
use database::Shards;
use model::{Busy, Digest, Reservation, SealedBlock, SeriesKey, Shard, Share};
use std::path::Path;
use storage::block::{Files, Reader};

/// Memory for the index of a block that is read.
const CACHE_BYTES: u64 = 4 << 20;

/// The properties by which a download is verified.
pub(crate) struct Expected {
    pub bytes: u64,
    pub digest: Option<Digest>,
    pub key: SeriesKey,
}

/// A downloaded and verified block.
pub(crate) struct Fetched {
    pub reader: Reader,
    pub transferred_bytes: u64,
    _held: (Scratch, Reservation),
}

impl Store {
    /// Uploads a block of the local engine. Returns the size of the object.
    pub fn upload_block(
        &self,
        name: &str,
        shards: &Shards,
        shard: Shard,
        block: &SealedBlock,
    ) -> Result<u64> {
        // The engine verifies only whole pages and a whole tail.
        self.upload(name, shards, &[block.tail_at(), block.bytes], |at, chunk| {
            Ok(shards.files().read(shard, block.id, at, chunk)?)
        })
    }

    /// Uploads a file, which is read in chunks up to the first of `ends`, and from there to the second at once. `read`
    /// returns `false` if the file is gone. Returns the size of the object.
    pub fn upload(
        &self,
        name: &str,
        shards: &Shards,
        ends: &[u64],
        read: impl Fn(u64, &mut [u8]) -> Result<bool>,
    ) -> Result<u64> {
        let bounds: Vec<u64> = (0..ends[0]).step_by(CHUNK_BYTES).chain(ends.iter().copied()).collect();
        let _memory = shards.ledger().charge(Share::Maintenance, TRANSFER_BYTES.min(3 * ends[0]));
        let chunks = bounds.array_windows().map(|[from, to]| {
            let mut chunk = vec![0; (to - from) as usize];
            // A merge or a deletion has replaced the block.
            if read(*from, &mut chunk)? {
                Ok(chunk)
            } else {
                Err(model::Error::Busy(Busy::Maintenance).into())
            }
        });
        self.put(name, ends[0], chunks)
    }

    /// Downloads a block to a file in `dir`, and recomputes its digest. Returns `None` if the object does not exist.
    pub fn download(
        &self,
        name: &str,
        expected: Expected,
        dir: &Path,
        shards: &Shards,
    ) -> Result<Option<Fetched>> {
        let ledger = shards.ledger();
        let mut memory = ledger.charge(Share::Maintenance, expected.bytes.min(TRANSFER_BYTES));
        let (scratch, file) =
            Scratch::create(&self.control.node, dir, expected.bytes, shards.disk_reserve_bytes())?;
        let mut at = 0;
        let append = |chunk: &[u8]| {
            file.write_all_at(chunk, at)?;
            at += chunk.len() as u64;
            Ok(())
        };
        let Some(transferred_bytes) = self.get(name, append)? else { return Ok(None) };

        let mut verify = || {
            let files = Files::with_limits(scratch.vfs.clone(), CACHE_BYTES, Files::OPEN_MAX, ledger.clone());
            let reader = Reader::open_as(&files, &scratch.path)?;
            // Verification rebuilds the index.
            memory.set(reader.cursor_bytes() as u64 + 128 * reader.meta().series);
            reader.verify(expected.key).map(|()| reader)
        };
        let reader = match verify() {
            Err(storage::Error::Corrupt { offset, what, .. }) => {
                return Err(self.damage(name, format!("is damaged at byte {offset}: {what}")));
            }
            reader => reader?,
        };

        // The digest of a stub is not recomputed.
        let meta = reader.meta();
        if meta.cold.is_some() || expected.digest.is_some_and(|digest| meta.digest != Some(digest)) {
            return Err(self.damage(name, "is damaged: its samples have another digest"));
        }
        Ok(Some(Fetched { reader, transferred_bytes, _held: (scratch, memory) }))
    }
}
