//! The damage list: records where samples may be missing, until they are verified to be back.
//!
//! ```text
//! a read of a block fails ─▶ pending: the block stays, and is retried
//! it is corrupt, or stays unreadable ─▶ salvage to a new block ─▶ record ─▶ move the file to quarantine/
//! a block cannot open ─▶ record ─▶ move the file to quarantine/
//! the WAL has a hole ─▶ record for all shards and all time
//! the samples are back ─▶ close the entry ─▶ delete the file in quarantine/
//! ```
//!
//! Invariants:
//! * Damage is recorded durably in the file `damage` before the damaged file is moved, so after any crash either the
//!   corrupt bytes or the record is found.
//! * Every file in `quarantine/` that is still needed has an entry.
//! * A repaired WAL entry is kept while the WAL still has the hole, so that a restart does not report it again.
//! * A block gets a new entry in the step that takes it out of use. Otherwise a repair that compared the block's stored
//!   digests, which predate the corruption, could close the entry.
//! * A torn WAL tail is not damage.
//!
//! Lock order: shard ▸ list.

use super::quarantine::{self, Quarantined};
use crate::Result;
use crate::block::{self, Problem};
use crate::directory::{DAMAGE_FILE, Directory};
use crate::note::Note;
use crate::shard::ShardStore;
use model::{Damage, Digest, ShardSet, TimeRange, Warning};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

/// The source of the entry for the shards that a snapshot lacks.
pub(crate) const SNAPSHOT: &str = "snapshot";
/// Maximum number of entries without a quarantined file. Beyond it, the unrepaired ones collapse into one for all shards
/// and all time.
const ENTRIES_MAX: usize = 4096;
/// Exclusive upper bound of entry numbers. A 64-bit damage id consists of an entry number and a 16-bit shard number.
const NUMBERS_MAX: u64 = 1 << 48;
/// Maximum length of an entry's description in bytes.
const WHAT_MAX: usize = 512;

/// The shards that an entry still affects.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Shards {
    All,
    Only(ShardSet),
}

/// One damaged location. It is *open* until it is repaired for all of its shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::engine) struct Entry {
    number: u64,
    shards: Shards,
    range: TimeRange,
    /// Deduplication key without spaces, such as `block/<shard>/<file>` or `log/<segment>/<from>-<to>`.
    source: String,
    what: String,
    /// See [`Finding::digest`].
    pub digest: Option<(TimeRange, Digest)>,
    /// Digest of the samples that this process last salvaged from the quarantined file.
    pub salvaged: Digest,
}

/// All unrepaired damage, plus repaired holes that are still in the WAL.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct DamageList {
    entries: Vec<Entry>,
    next: u64,
    /// Whether there are unsaved changes.
    dirty: bool,
}

/// Newly detected damage, to be added to the list.
pub(crate) struct Finding {
    /// The affected shard, or `None` if any shard may be affected.
    pub shard: Option<model::Shard>,
    pub range: TimeRange,
    pub source: String,
    pub what: String,
    /// A time range of the shard, and the digest that it has when the lost samples are back, if known.
    pub digest: Option<(TimeRange, Digest)>,
}

impl Finding {
    /// Returns damage that may affect any shard and time.
    pub fn anywhere(source: String, what: String) -> Finding {
        Finding { shard: None, range: TimeRange::ALL, source, what, digest: None }
    }

    /// Returns the damage of a block file that is taken out of use because of `error`.
    pub fn of_block(
        shard: model::Shard,
        file: &str,
        error: &str,
        digest: Option<(TimeRange, Digest)>,
    ) -> Finding {
        Finding {
            shard: Some(shard),
            range: block::Header::range_of_file_name(file).unwrap_or(TimeRange::ALL),
            source: block_source(shard, file),
            what: format!(
                "{error}; the file stays in `quarantine/` until it is repaired, or restored from a backup"
            ),
            digest,
        }
    }
}

/// Returns the key of a damaged block.
pub(in crate::engine) fn block_source(shard: model::Shard, file: &str) -> String {
    format!("block/{}/{file}", shard.0)
}

/// Returns the shard in a [`Damage::number`].
pub(in crate::engine) fn shard_of(number: u64) -> model::Shard {
    model::Shard(number as u16)
}

/// Formats a time range and its digest for a state file.
pub(in crate::engine) fn render_digest((range, digest): &(TimeRange, Digest)) -> String {
    format!("{} {} {:032x}", range.min, range.max, digest.0)
}

pub(in crate::engine) fn parse_digest(text: &str) -> Option<(TimeRange, Digest)> {
    let mut fields = text.splitn(3, ' ');
    let range = TimeRange::new(fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    let digest = Digest(u128::from_str_radix(fields.next()?, 16).ok()?);
    (range.min <= range.max).then_some((range, digest))
}

impl Shards {
    fn contains(&self, shard: model::Shard) -> bool {
        match self {
            Shards::All => true,
            Shards::Only(set) => set.contains(shard),
        }
    }

    fn render(&self) -> String {
        match self {
            Shards::All => "*".to_owned(),
            Shards::Only(set) if set.is_empty() => "-".to_owned(),
            Shards::Only(set) => set.iter().map(|s| s.0.to_string()).collect::<Vec<_>>().join(","),
        }
    }

    fn parse(text: &str) -> Option<Shards> {
        match text {
            "*" => Some(Shards::All),
            "-" => Some(Shards::Only(ShardSet::default())),
            list => list
                .split(',')
                .map(|s| s.parse().ok().map(model::Shard))
                .collect::<Option<_>>()
                .map(Shards::Only),
        }
    }
}

impl Entry {
    fn is_open(&self) -> bool {
        !matches!(&self.shards, Shards::Only(set) if set.is_empty())
    }

    fn parse(line: &str) -> Option<Entry> {
        let mut fields = line.splitn(6, ' ');
        let mut field = || fields.next();
        let (number, shards) = (field()?.parse().ok()?, Shards::parse(field()?)?);
        let (min, max): (i64, i64) = (field()?.parse().ok()?, field()?.parse().ok()?);
        Some(Entry {
            number,
            shards,
            range: (min <= max).then(|| TimeRange::new(min, max))?,
            source: field()?.to_owned(),
            what: field()?.to_owned(),
            digest: None,
            salvaged: Digest::default(),
        })
    }
}

impl DamageList {
    fn render(&self) -> String {
        let mut body = format!("next = {}\n", self.next);
        for Entry { number, shards, range, source, what, digest, .. } in &self.entries {
            let shards = shards.render();
            body += &format!("{number} {shards} {} {} {source} {what}\n", range.min, range.max);
            body.extend(digest.iter().map(|digest| format!("digest {}\n", render_digest(digest))));
        }
        body
    }

    fn parse(body: &str) -> Option<DamageList> {
        let (first, rest) = body.split_once('\n')?;
        let next = first.strip_prefix("next = ")?.parse().ok()?;
        let mut entries: Vec<Entry> = Vec::new();
        for line in rest.lines() {
            match line.strip_prefix("digest ") {
                Some(digest) => entries.last_mut()?.digest = Some(parse_digest(digest)?),
                None => entries.push(Entry::parse(line)?),
            }
        }
        // Numbers must be unique: of two entries with the same number, only one could be closed.
        let numbered = entries.is_sorted_by(|a, b| a.number < b.number)
            && entries.last().is_none_or(|last| last.number < next)
            && next < NUMBERS_MAX;
        let list = DamageList { entries, next, dirty: false };
        (numbered && list.render() == body).then_some(list)
    }

    /// Loads the list of `dir`. If the file and its copy are corrupt, all data is reported as possibly damaged.
    pub fn open(dir: &Directory) -> Result<DamageList> {
        let mut list = DamageList::default();
        match dir.read_mirrored(DAMAGE_FILE, DamageList::parse)? {
            Note::Valid(found) => list = found,
            Note::Missing => {}
            Note::Corrupt => {
                let what =
                    format!("{} (the list of known damage) is corrupt", dir.path.join(DAMAGE_FILE).display());
                list.add(Finding::anywhere(
                    DAMAGE_FILE.to_owned(),
                    format!("{what}, so any data may be incomplete"),
                ));
                for (file, _) in quarantine::list(dir)? {
                    list.add(Finding::of_block(file.shard, &file.name, &what, None));
                }
            }
        }
        if !dir.has(DAMAGE_FILE)? {
            // The warning about a partial snapshot says that removing the file accepts it.
            list.remove(SNAPSHOT);
        }
        Ok(list)
    }

    /// Writes the list if it has unsaved changes.
    pub fn save(&mut self, dir: &Directory) -> Result<()> {
        if self.dirty {
            dir.write_mirrored(DAMAGE_FILE, &self.render())?;
            self.dirty = false;
        }
        Ok(())
    }

    /// Returns whether there is an entry for `source`, repaired or not.
    pub fn has_entry(&self, source: &str) -> bool {
        self.entries.iter().any(|entry| entry.source == source)
    }

    /// Adds an entry, unless one with the same source exists.
    pub fn add(&mut self, finding: Finding) {
        if self.has_entry(&finding.source) {
            return;
        }
        self.dirty = true;
        let has_file = |entry: &Entry| quarantined(&entry.source).is_some();
        let is_full = || self.entries.iter().filter(|entry| !has_file(entry)).count() >= ENTRIES_MAX;
        if quarantined(&finding.source).is_none() && is_full() {
            // Collapse the entries into one for all shards and all time. Repair then compares all data with the peers.
            let mut room = 0..ENTRIES_MAX / 2;
            self.entries.retain(|entry| has_file(entry) || !entry.is_open() && room.next().is_some());
            let what = format!("more than {ENTRIES_MAX} damaged locations; the latest: {}", finding.what);
            return self.add(Finding::anywhere(format!("many/{}", self.next), what));
        }
        let mut what: String = finding.what.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
        while what.len() > WHAT_MAX {
            what.pop();
        }
        let shards =
            finding.shard.map_or(Shards::All, |shard| Shards::Only(std::iter::once(shard).collect()));
        self.entries.push(Entry {
            number: self.next,
            shards,
            range: finding.range,
            source: finding.source,
            what,
            digest: finding.digest,
            salvaged: Digest::default(),
        });
        self.next += 1;
    }

    /// Adds one entry for all time of several shards, unless one with the same source exists.
    pub fn add_shards(&mut self, shards: ShardSet, source: &str, what: String) {
        self.add(Finding::anywhere(source.to_owned(), what));
        if let Some(entry) = self.entries.iter_mut().find(|entry| entry.source == source) {
            entry.shards = Shards::Only(shards);
        }
    }

    /// Removes an entry with the same source but a different description, so that `finding` counts as new.
    pub fn remove_if_changed(&mut self, finding: &Finding) {
        if self.entries.iter().any(|entry| entry.source == finding.source && entry.what != finding.what) {
            self.remove(&finding.source);
        }
    }

    /// Drops the repaired WAL entries whose damage was not found again at startup.
    pub fn drop_repaired(&mut self, found: &[String]) {
        let before = self.entries.len();
        self.entries.retain(|entry| entry.is_open() || found.contains(&entry.source));
        self.dirty |= self.entries.len() < before;
    }

    /// Removes the entry for `source`, for example because a block file was restored.
    pub fn remove(&mut self, source: &str) {
        let before = self.entries.len();
        self.entries.retain(|entry| entry.source != source);
        self.dirty |= self.entries.len() < before;
    }

    /// Returns a query warning for each unrepaired entry that affects the range `visible` in the shards `asked`.
    fn warnings(&self, visible: TimeRange, asked: Option<&ShardSet>) -> Vec<Warning> {
        let concerns = |entry: &&Entry| {
            let shard = match (&entry.shards, asked) {
                (Shards::Only(set), Some(asked)) => set.iter().any(|shard| asked.contains(shard)),
                _ => true,
            };
            entry.is_open() && shard && entry.range.overlaps(&visible)
        };
        self.entries.iter().filter(concerns).map(|entry| Warning::missing(&entry.what)).collect()
    }

    /// Returns one [`Damage`] per unrepaired entry and affected shard.
    fn damages(&self, shards: u32) -> Vec<Damage> {
        let mut all = Vec::new();
        for entry in self.entries.iter().filter(|entry| entry.is_open()) {
            let concerned =
                (0..shards).map(|shard| model::Shard(shard as u16)).filter(|s| entry.shards.contains(*s));
            all.extend(concerned.map(|shard| Damage {
                number: entry.number << 16 | u64::from(shard.0),
                shard,
                range: entry.range,
                what: entry.what.clone(),
            }));
        }
        all
    }

    /// Returns the quarantined files of all entries. A file may be missing, or not moved yet.
    fn files(&self) -> Vec<Quarantined> {
        self.entries.iter().filter_map(|entry| quarantined(&entry.source)).collect()
    }

    /// Deletes the quarantined files that have no entry. A crash during repair can leave them behind, and so does an
    /// administrator who removes the list and its copy to accept the loss.
    pub fn sweep_quarantine(&self, dir: &Directory) -> Result<()> {
        let wanted = self.files();
        for (file, _) in quarantine::list(dir)?.iter().filter(|(file, _)| !wanted.contains(file)) {
            dir.vfs.remove(&file.path(dir))?;
        }
        Ok(())
    }

    /// Returns the position of the entry that is open for the [`Damage::number`] `number`.
    fn position(&self, number: u64) -> Option<usize> {
        self.entries
            .iter()
            .position(|entry| entry.number == number >> 16 && entry.shards.contains(shard_of(number)))
    }

    /// Marks the entry and shard encoded in `number` as repaired. Returns the quarantined file if it can now be deleted.
    fn mark_repaired(&mut self, number: u64, shards: u32) -> Option<Quarantined> {
        let at = self.position(number)?;
        let entry = &mut self.entries[at];
        let all = ShardSet::all(shards);
        let left = all.iter().filter(|shard| *shard != shard_of(number) && entry.shards.contains(*shard));
        entry.shards = Shards::Only(left.collect());
        self.dirty = true;
        // Keep the entry for WAL damage even after repair, because the corrupt range may remain in the WAL for some
        // time.
        if entry.is_open() || entry.source.starts_with("log/") {
            return None;
        }
        quarantined(&self.entries.remove(at).source)
    }
}

/// Returns the file in quarantine if `source` is a block.
fn quarantined(source: &str) -> Option<Quarantined> {
    let (shard, name) = source.strip_prefix("block/")?.split_once('/')?;
    Quarantined::parse(shard, name)
}

/// The list of an open engine, together with the pending damage of its blocks.
pub(in crate::engine) struct DamageLog {
    dir: Directory,
    shards: u32,
    list: Mutex<DamageList>,
    /// Held while the file is written. Readers of `list` must not wait for the disk.
    saving: Mutex<()>,
    /// Value of [`block::failed_reads`] at the last scan that found no block with a problem.
    clean_at: AtomicU64,
}

impl DamageLog {
    pub fn new(dir: &Directory, shards: u32, list: DamageList) -> DamageLog {
        DamageLog {
            dir: dir.clone(),
            shards,
            list: Mutex::new(list),
            saving: Mutex::new(()),
            clean_at: u64::MAX.into(),
        }
    }

    /// See [`model::Replica::damage`].
    pub fn list(&self, shards: &[ShardStore]) -> Vec<Damage> {
        // Pending damage becomes an entry, so reading them in that order cannot miss any.
        let mut all = self.pending(shards);
        all.extend(self.list.lock().damages(self.shards));
        all
    }

    /// Returns the damage of the blocks that are still in use. Every read calls this, so it scans the shards only after
    /// a read has failed.
    fn pending(&self, shards: &[ShardStore]) -> Vec<Damage> {
        let failed = block::failed_reads();
        if self.clean_at.load(SeqCst) == failed {
            return Vec::new();
        }
        let damage = |(shard, block, problem): (&ShardStore, Arc<block::Reader>, Problem)| Damage {
            number: Damage::PENDING,
            shard: shard.number,
            range: block.meta().span,
            what: match problem {
                Problem::Unreadable(error) => {
                    format!("{error}; the block is unchanged, and the read will be retried")
                }
                Problem::Corrupt(error) => error,
            },
        };
        let pending: Vec<Damage> = failing_blocks(shards).into_iter().map(damage).collect();
        if pending.is_empty() {
            self.clean_at.store(failed, SeqCst);
        }
        pending
    }

    /// Returns the description of all pending damage, and of each unrepaired entry.
    pub fn descriptions(&self, shards: &[ShardStore]) -> Vec<String> {
        let mut all: Vec<String> = self.pending(shards).into_iter().map(|damage| damage.what).collect();
        all.extend(self.list.lock().entries.iter().filter(|e| e.is_open()).map(|e| e.what.clone()));
        all
    }

    /// See [`DamageList::warnings`].
    pub fn warnings(&self, visible: TimeRange, asked: Option<&ShardSet>) -> Vec<Warning> {
        self.list.lock().warnings(visible, asked)
    }

    /// See [`DamageList::files`].
    pub fn files(&self) -> Vec<Quarantined> {
        self.list.lock().files()
    }

    /// Returns the open entry of a [`Damage::number`], and its quarantined file if it has one.
    pub fn get(&self, number: u64) -> Option<(Entry, Option<Quarantined>)> {
        let list = self.list.lock();
        let entry = &list.entries[list.position(number)?];
        Some((entry.clone(), quarantined(&entry.source)))
    }

    /// Adds the entry of a block under a new number, in place of any earlier one. For `salvaged`, see [`Entry`].
    pub fn replace(&self, finding: Finding, salvaged: Digest) {
        let mut list = self.list.lock();
        list.remove(&finding.source);
        list.add(finding);
        list.entries.last_mut().expect("BUG: an entry was not added").salvaged = salvaged;
    }

    /// Sets [`Entry::salvaged`].
    pub fn note_salvaged(&self, number: u64, salvaged: Digest) {
        let mut list = self.list.lock();
        if let Some(at) = list.position(number) {
            list.entries[at].salvaged = salvaged;
        }
    }

    pub fn save(&self) -> Result<()> {
        self.save_through(&self.dir)
    }

    /// Like [`DamageLog::save`], through another handle of the same directory.
    pub fn save_through(&self, dir: &Directory) -> Result<()> {
        let _saving = self.saving.lock();
        let mut list = self.list.lock();
        if std::mem::take(&mut list.dirty) {
            let text = list.render();
            drop(list);
            dir.write_mirrored(DAMAGE_FILE, &text).inspect_err(|_| self.list.lock().dirty = true)?;
        }
        Ok(())
    }

    /// Writes the list into a snapshot.
    pub fn copy_to(&self, dir: &Directory) -> Result<()> {
        let list = self.list.lock();
        let text = (!list.entries.is_empty()).then(|| list.render());
        drop(list);
        text.map_or(Ok(()), |text| dir.write_mirrored(DAMAGE_FILE, &text))
    }

    /// See [`model::Replica::mark_repaired`].
    pub fn mark_repaired(&self, number: u64) -> Result<()> {
        let file = self.list.lock().mark_repaired(number, self.shards);
        self.save()?;
        file.map_or(Ok(()), |file| quarantine::remove(&self.dir, &file.path(&self.dir)))
    }

    /// Treats the entries whose time range ends before the retention `cut_off` as repaired.
    pub fn expire(&self, cut_off: i64) -> Result<()> {
        let list = self.list.lock();
        if !list.entries.iter().any(|entry| entry.is_open() && entry.range.max.0 < cut_off) {
            return Ok(());
        }
        let all = list.damages(self.shards);
        drop(list);
        all.iter().filter(|one| one.range.max.0 < cut_off).try_for_each(|one| self.mark_repaired(one.number))
    }
}

/// Returns the blocks in use that have a problem.
pub(in crate::engine) fn failing_blocks(
    shards: &[ShardStore],
) -> Vec<(&ShardStore, Arc<block::Reader>, Problem)> {
    let mut failing = Vec::new();
    for shard in shards {
        let state = shard.state.lock();
        failing.extend(
            state.blocks.iter().filter_map(|b| b.problem().map(|problem| (shard, b.clone(), problem))),
        );
    }
    failing
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::QUARANTINE_FOLDER;
    use disk::OpenMode;

    fn finding(shard: Option<u16>, source: &str) -> Finding {
        let range = TimeRange::new(-1_000, 999);
        Finding {
            shard: shard.map(model::Shard),
            range,
            source: source.to_owned(),
            what: "it is\ndamaged".to_owned(),
            digest: None,
        }
    }

    #[test]
    fn what_is_written_down_is_found_again_and_each_place_once() {
        let dir = Directory::in_memory();
        let mut list = DamageList::open(&dir).unwrap();
        list.add(finding(Some(3), "block/3/a.block"));
        list.add(finding(None, "log/1/20"));
        list.add(finding(Some(3), "block/3/a.block"));
        list.save(&dir).unwrap();
        let mut again = DamageList::open(&dir).unwrap();
        assert_eq!(again, list);
        let damages = again.damages(2);
        assert_eq!(
            damages.iter().map(|d| (d.number, d.shard.0)).collect::<Vec<_>>(),
            [(1 << 16, 0), (1 << 16 | 1, 1)]
        );
        assert_eq!(again.damages(4).len(), 5);
        // A repaired block's entry is removed. A repaired WAL entry stays while the WAL has the hole.
        assert_eq!(again.mark_repaired(3, 4), Quarantined::parse("3", "a.block"));
        assert_eq!(again.mark_repaired(3, 4), None);
        for damage in again.damages(4) {
            again.mark_repaired(damage.number, 4);
        }
        assert_eq!(again.damages(4), []);
        assert!(again.has_entry("log/1/20") && !again.has_entry("block/3/a.block"));
        again.drop_repaired(&["log/1/20".to_owned()]);
        again.add(finding(None, "log/1/20"));
        assert_eq!(again.damages(4), []);
        again.drop_repaired(&[]);
        again.add(finding(None, "log/1/20"));
        assert_eq!(again.damages(4).len(), 4);
        assert_eq!(again.damages(1)[0].number, 2 << 16, "numbers are never given again");
    }

    #[test]
    fn a_list_that_is_damaged_itself_says_that_everything_may_be() {
        let dir = Directory::in_memory();
        let file = dir.vfs.open(&dir.path.join(DAMAGE_FILE), OpenMode::Create).unwrap();
        file.write_all_at(b"sarsen damage\nnext = 1\n", 0).unwrap();
        let list = DamageList::open(&dir).unwrap();
        assert_eq!(list.damages(8).len(), 8);
        assert_eq!(list.warnings(TimeRange::new(5, 5), None).len(), 1);

        // A quarantined file gets its entry back.
        let file = Quarantined::parse("3", "a.block").unwrap();
        dir.vfs.create_dir_all(&dir.path.join(QUARANTINE_FOLDER)).unwrap();
        dir.vfs.open(&file.path(&dir), OpenMode::Create).unwrap();
        assert_eq!(DamageList::open(&dir).unwrap().files(), [file]);
    }

    #[test]
    fn a_list_that_no_engine_has_written_is_damaged_itself() {
        let whole = "next = 4\n1 0,1 -5 5 log/1/20-30 a hole\n3 - 0 9 log/2/0-9 mended\n";
        assert!(DamageList::parse(whole).is_some());
        for (from, to) in [
            ("3 -", "1 -"),
            ("next = 4", "next = 3"),
            ("next = 4", "next = 281474976710656"),
            ("next = 4", "next = +4"),
            ("-5 5", "5 -5"),
            ("0,1", "1,0"),
            ("hole\n", "hole\r\n"),
        ] {
            let spoilt = whole.replace(from, to);
            assert_ne!(spoilt, whole);
            assert_eq!(DamageList::parse(&spoilt), None, "{from} becomes {to}");
        }
    }

    #[test]
    fn too_many_entries_collapse_except_those_of_quarantined_files() {
        let mut list = DamageList::default();
        list.add(finding(Some(1), "block/1/a.block"));
        for i in 0..=ENTRIES_MAX {
            list.add(finding(Some(1), &format!("log/1/{i}")));
        }
        assert_eq!(
            list.damages(2).iter().map(|d| (d.shard.0, d.range)).collect::<Vec<_>>(),
            [(1, TimeRange::new(-1_000, 999)), (0, TimeRange::ALL), (1, TimeRange::ALL)]
        );
    }

    #[test]
    fn asking_for_damage_does_not_wait_for_shards_that_are_busy() {
        let (vfs, drawn) = (Arc::new(disk::CrashVfs::new()), AtomicU64::new(1));
        let random = move || u128::from(drawn.fetch_add(1, SeqCst));
        let options = crate::Options { shards: 4, ..crate::Options::new("/data", random) };
        let engine = crate::Engine::open(vfs, options, Arc::new(|| model::Timestamp(1)), &|_| ()).unwrap();
        // Retry, because concurrent tests in this process also find damaged blocks, which forces a rescan.
        let answered = (0..10).any(|_| {
            engine.damage.list(&engine.shards);
            let busy: Vec<_> = engine.shards.iter().map(|shard| shard.state.lock()).collect();
            std::thread::scope(|scope| {
                let (tell, told) = std::sync::mpsc::channel();
                let engine = &engine;
                scope.spawn(move || tell.send(engine.damage.list(&engine.shards)));
                let answer = told.recv_timeout(std::time::Duration::from_secs(1));
                drop(busy);
                answer.is_ok()
            })
        });
        assert!(answered);
    }

    #[test]
    fn the_format_page_shows_the_text_that_is_written() {
        let dir = Directory::in_memory();
        let mut list = DamageList::default();
        let page_3 = "-1000-999-0-00000000000000000000000000000007.block";
        let mut block = finding(Some(3), &block_source(model::Shard(3), page_3));
        block.what = "the page fails its checksum".to_owned();
        block.digest = Some((TimeRange::new(-990, 985), Digest(0x5f0c)));
        list.add(block);
        let mut log = finding(None, "log/12/4096-8192");
        log.range = TimeRange::ALL;
        log.what = "log segment 12, bytes 4096 to 8192: damaged".to_owned();
        list.add(log);
        list.save(&dir).unwrap();
        let text = dir.text_of(DAMAGE_FILE);
        let page = include_str!("../../../../docs/format/damage.md");
        assert!(page.contains(&text), "docs/format/damage.md does not show:\n{text}");
    }
}
