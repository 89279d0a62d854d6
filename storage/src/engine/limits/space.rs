//! The disk reserve: stops writes while the disk is nearly full, and resumes them. See [`crate::wal::Health`].

use crate::Result;
use crate::engine::Engine;
use crate::engine::blocks::flush;
use crate::engine::snapshots::describe_snapshots;
use crate::shard::ShardStore;

/// Upper bound of [`Engine::free_floor`].
const FLOOR_BYTES_MAX: u64 = 16 << 20;

impl Engine {
    /// Returns the free space in bytes that even the removal of deleted samples must leave, for the small files that
    /// record its progress.
    pub(in crate::engine) fn free_floor(&self) -> u64 {
        (self.options.disk_reserve_bytes / 2).min(FLOOR_BYTES_MAX)
    }

    /// Returns whether a flush of everything would stay above [`Engine::free_floor`].
    pub(in crate::engine) fn has_room_to_flush(&self) -> Result<bool> {
        let of_head = |shard: &ShardStore| {
            let state = shard.state.lock();
            (state.head.rows_bytes() + state.head.index.bytes()) as u64
        };
        // Count only the used bytes of the last WAL segment: its preallocated space is freed before the next is
        // allocated.
        let last = self.wal.log().segments().last().map_or(0, |segment| segment.bytes);
        self.dir.has_room(self.shards.iter().map(of_head).sum::<u64>() + last, self.free_floor())
    }

    /// Returns the free space above the reserve, in bytes.
    pub fn usable_bytes(&self) -> Result<u64> {
        Ok(self.dir.free_bytes()?.saturating_sub(self.options.disk_reserve_bytes))
    }

    /// Returns the message for rejected writes if free space is below the reserve.
    fn shortage(&self) -> Result<Option<String>> {
        let disk::Space { free, total } = self.dir.vfs.space(&self.dir.path)?;
        let reserve = self.options.disk_reserve_bytes;
        let remedy = match reserve < total {
            true => {
                "free some space, or shorten the retention and run `sarsen ns purge`; writes then resume automatically"
            }
            false => "that is more than the whole disk, so lower the setting and restart the node",
        };
        Ok((free < reserve).then(|| {
            let [free, reserve] = [free, reserve].map(crate::directory::print_size);
            let snapshots = describe_snapshots(self.snapshot_totals()).map_or(String::new(), |text| format!("{text}, or "));
            format!(
                "the disk of {} has {free} free, less than the reserve of {reserve} (`limits.disk_free_min`); {snapshots}{remedy}",
                self.dir.path.display()
            )
        }))
    }

    /// Stops accepting writes while free space is below the reserve, and resumes when there is enough again.
    pub(in crate::engine) fn check_free_space(&self, maintenance: &mut flush::Maintenance) -> Result<()> {
        // The reserve must be checked even if this fails.
        let _ = self.release_cold_cache();
        if self.release_catalogs()? {
            // The reserve must be checked even if this fails. The next sweep reports the error.
            let _ = self.sweep(maintenance);
        }

        let shortage = self.shortage()?;
        let has_space = shortage.is_none();
        // Reopen the WAL even below the reserve, because a deletion needs it.
        if self.wal.health.report_shortage(shortage) && (has_space || self.has_room_to_flush()?) {
            self.resume(maintenance)?;
        }
        Ok(())
    }

    /// Reopens the WAL after it hit a full disk, flushes the heads, and resumes writes if there is enough space.
    fn resume(&self, maintenance: &mut flush::Maintenance) -> Result<()> {
        let log = self.wal.reopen()?;
        let deleted_before = self.deleted.read().applied();
        let generation = maintenance.next_generation();
        for shard in &self.shards {
            let mut state = shard.state.lock();
            state.log = log.clone();
            state.logged = None;
            // Series labels may have been lost in the failed WAL write. Starting a new WAL generation logs them again.
            state.generation = generation;
            state.next_number = 0;
        }
        self.flush_everything(maintenance, &mut flush::Maintained::default())?;

        // A replay would apply an unlogged deletion to new rows too, so it must be settled before writes resume.
        let exclusive = self.deleted.exclusive();
        let mut deletion_state = exclusive.write();
        self.settle_unlogged(&mut deletion_state, deleted_before)?;
        if deletion_state.unlogged().is_empty() {
            self.wal.health.resume(self.shortage()?);
        }
        Ok(())
    }
}
