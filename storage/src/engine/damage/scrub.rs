//! Scrubbing reads every block from disk once per period and verifies its checksums, so that corruption in rarely read
//! data is found while other replicas are still intact.
//!
//! It bypasses the page cache, so it really reads the disk and evicts nothing. Blocks are visited in (shard, id) order.
//! Progress is saved periodically, so that a round completes despite restarts.

use crate::directory::{Directory, SCRUB_FILE};
use crate::engine::Engine;
use crate::{Error, Result, block};
use model::Timestamp;
use std::sync::Arc;

/// Number of bytes scrubbed between saves of the progress.
const SAVE_BYTES: u64 = 1 << 30;
/// Time whose share of a round [`pace`] returns at most, however far behind the scrub is. It is twice that between calls.
const STEP_MS: u64 = 10_000;
/// Number of bytes that [`pace`] may return in any case.
const STEP_BYTES: u64 = 64 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubProgress {
    /// Start time of this round, or `Timestamp::MIN` before the first round.
    pub started: Timestamp,
    /// Bytes verified in this round.
    pub done_bytes: u64,
    /// Current size of all blocks, which can change during a round.
    pub total_bytes: u64,
    /// Damaged blocks found in this round.
    pub damaged: u64,
    /// Total number of completed rounds.
    pub rounds: u64,
    /// Whether this round has finished.
    pub complete: bool,
}

/// Returns how many bytes to scrub now so that a round takes `period_ms` at an even rate. The next round starts when
/// the period is over.
pub fn pace(now: Timestamp, period_ms: i64, progress: &ScrubProgress) -> u64 {
    let elapsed = now.0.saturating_sub(progress.started.0);
    let step_max =
        (progress.total_bytes / period_ms.max(1).unsigned_abs()).saturating_mul(STEP_MS).max(STEP_BYTES);
    if progress.complete {
        return if elapsed >= period_ms { step_max } else { 0 };
    }
    // If the clock was set back, treat the whole round as due instead of stalling it.
    let elapsed = if elapsed < 0 { period_ms } else { elapsed.min(period_ms) };
    let due = u128::from(progress.total_bytes) * elapsed.unsigned_abs() as u128
        / period_ms.max(1).unsigned_abs() as u128;
    (due as u64).saturating_sub(progress.done_bytes).min(step_max)
}

/// The scrub position and progress.
#[derive(Default)]
pub(in crate::engine) struct Scrub {
    pub progress: ScrubProgress,
    /// Shard and id of the last block completed in this round.
    after: Option<(u16, u128)>,
    /// Id of the partly verified block, and the offset reached in it.
    inside: Option<(u128, usize)>,
    unsaved_bytes: u64,
}

impl Scrub {
    fn render(&self) -> String {
        let ScrubProgress { started, done_bytes, damaged, rounds, complete, .. } = self.progress;
        let after = self.after.map_or("none".to_owned(), |(shard, id)| format!("{shard}/{id:032x}"));
        format!(
            "started = {started}\nafter = {after}\ndone_bytes = {done_bytes}\ndamaged = {damaged}\nrounds = {rounds}\ncomplete = {complete}\n"
        )
    }

    fn parse(body: &str) -> Option<Scrub> {
        let mut fields = body.lines().filter_map(|line| line.split_once(" = "));
        let mut field = |key: &str| fields.next().filter(|(k, _)| *k == key).map(|(_, v)| v);
        let started = Timestamp(field("started")?.parse().ok()?);
        let after = match field("after")? {
            "none" => None,
            place => {
                let (shard, id) = place.split_once('/')?;
                Some((shard.parse().ok()?, u128::from_str_radix(id, 16).ok()?))
            }
        };
        let progress = ScrubProgress {
            started,
            done_bytes: field("done_bytes")?.parse().ok()?,
            total_bytes: 0,
            damaged: field("damaged")?.parse().ok()?,
            rounds: field("rounds")?.parse().ok()?,
            complete: field("complete")?.parse().ok()?,
        };
        Some(Scrub { progress, after, inside: None, unsaved_bytes: 0 })
    }

    /// Loads the saved progress, or starts from scratch if it is missing or corrupt.
    pub fn open(dir: &Directory) -> Result<Scrub> {
        let found = dir.read_note(SCRUB_FILE, Scrub::parse)?.valid();
        let fresh = ScrubProgress { started: Timestamp::MIN, complete: true, ..ScrubProgress::default() };
        Ok(found.unwrap_or(Scrub { progress: fresh, ..Scrub::default() }))
    }
}

impl Engine {
    pub fn scrub_progress(&self) -> ScrubProgress {
        let total_bytes = self.map_blocks(|block| block.meta().bytes).iter().sum();
        ScrubProgress { total_bytes, ..*self.tasks.scrubbed.lock() }
    }

    /// Verifies about `budget_bytes` of block data, starting a new round if the last one is complete. The next
    /// [`Engine::maintain`] records and quarantines any damaged block. Blocks the thread; calls are serialized.
    pub fn scrub_step(&self, budget_bytes: u64) -> Result<ScrubProgress> {
        let mut scrub = self.tasks.scrub.lock();
        let mut blocks = self.map_blocks(Arc::clone);
        let place = |block: &block::Reader| (block.meta().shard.0, block.meta().id);
        blocks.sort_unstable_by_key(|block| place(block));
        scrub.progress.total_bytes = blocks.iter().map(|block| block.meta().bytes).sum();
        if scrub.progress.complete && budget_bytes > 0 {
            let (rounds, total_bytes) = (scrub.progress.rounds, scrub.progress.total_bytes);
            let started = self.clock.now();
            *scrub = Scrub {
                progress: ScrubProgress { started, rounds, total_bytes, ..ScrubProgress::default() },
                ..Scrub::default()
            };
        }
        let mut left = budget_bytes;
        let first = blocks.partition_point(|block| scrub.after.is_some_and(|after| place(block) <= after));
        for block in blocks.get(first..).unwrap_or(&[]) {
            if left == 0 {
                break;
            }
            let id = block.meta().id;
            let from = scrub.inside.filter(|inside| inside.0 == id).map_or(0, |inside| inside.1);
            let (read, whole) = match block.verify_some(from, left) {
                Ok(outcome) => outcome,
                // The block is corrupt, was just deleted, or cannot be read. Maintenance takes it from here.
                Err(error) => {
                    scrub.progress.damaged += u64::from(matches!(error, Error::Corrupt { .. }));
                    (0, true)
                }
            };
            left = left.saturating_sub(read);
            scrub.progress.done_bytes += read;
            scrub.unsaved_bytes += read;
            if !whole {
                scrub.inside = Some((id, from + read as usize));
                break;
            }
            (scrub.after, scrub.inside) = (Some(place(block)), None);
        }
        let last = blocks.last().map(|block| place(block));
        if !scrub.progress.complete && last.is_none_or(|last| scrub.after >= Some(last)) {
            scrub.progress.complete = true;
            scrub.progress.rounds += 1;
            scrub.unsaved_bytes = SAVE_BYTES;
        }
        *self.tasks.scrubbed.lock() = scrub.progress;
        if scrub.unsaved_bytes >= SAVE_BYTES {
            self.dir.write_note(SCRUB_FILE, &scrub.render())?;
            scrub.unsaved_bytes = 0;
        }
        Ok(scrub.progress)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pace_is_even_and_a_round_begins_when_the_period_is_over() {
        let at = |elapsed: i64, done_bytes| {
            let progress = ScrubProgress {
                started: Timestamp(1_000),
                done_bytes,
                total_bytes: 1_000,
                ..Default::default()
            };
            pace(Timestamp(1_000 + elapsed), 100, &progress)
        };
        assert_eq!(at(0, 0), 0);
        assert_eq!(at(50, 100), 400);
        assert_eq!(at(50, 600), 0);
        assert_eq!(at(500, 600), 400);
        assert_eq!(at(-5, 600), 400, "a clock that was set back");
        let done =
            ScrubProgress { started: Timestamp(1_000), done_bytes: 5, complete: true, ..Default::default() };
        assert_eq!(pace(Timestamp(1_099), 100, &done), 0);
        assert!(pace(Timestamp(1_100), 100, &done) > 0);
        let first = ScrubProgress { started: Timestamp::MIN, complete: true, ..Default::default() };
        assert!(pace(Timestamp(0), 100, &first) > 0);
        let large = ScrubProgress { total_bytes: u64::MAX, ..Default::default() };
        assert_eq!(pace(Timestamp(i64::MAX), i64::MAX, &large), STEP_BYTES);
        let disk = ScrubProgress { total_bytes: 20_000_000_000_000, ..Default::default() };
        assert!(pace(Timestamp(i64::MAX), 7 * 86_400_000, &disk) / 5 > disk.total_bytes / (7 * 86_400));
    }

    #[test]
    fn the_format_page_shows_the_text_that_is_written_and_it_is_read_again() {
        let scrub = Scrub {
            progress: ScrubProgress {
                started: Timestamp(1_700_000_000_000),
                done_bytes: 123,
                damaged: 1,
                rounds: 2,
                ..Default::default()
            },
            after: Some((3, 7)),
            ..Scrub::default()
        };
        let body = scrub.render();
        let again = Scrub::parse(&body).unwrap();
        assert_eq!((again.progress, again.after), (scrub.progress, scrub.after));
        let page = include_str!("../../../../docs/format/damage.md");
        assert!(page.contains(&body), "docs/format/damage.md does not show:\n{body}");
    }
}
