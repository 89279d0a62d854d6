//! The recorded operations of a simulated disk, and the states that a crash can leave it in.

use super::CrashVfs;
use super::image::{Content, Image, Link, Node, NodeId};
use crate::rng::Rng;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// An operation that changes the contents of the disk or makes earlier changes durable.
#[derive(Clone, Debug)]
pub(super) enum Op {
    Write {
        node: NodeId,
        offset: u64,
        bytes: Arc<[u8]>,
    },
    SetLen {
        node: NodeId,
        len: u64,
    },
    SyncFile {
        node: NodeId,
    },
    /// The unsynced writes to this file were discarded, as after a failed fsync.
    Dropped {
        node: NodeId,
    },
    /// Reads of this file fail at `offset` from now on.
    BadSector {
        node: NodeId,
        offset: u64,
    },
    /// An atomic change of directory entries. An entry that points to an unknown node creates an empty file.
    Links(Arc<[Link]>),
    /// The creation of a directory, which is durable immediately.
    Folder(Link),
    SyncFolder {
        node: NodeId,
    },
}

impl Op {
    /// Applies a write or length change to `content`. Ignores all other operations.
    pub fn apply_data(&self, content: &mut Content) {
        match self {
            Op::Write { offset, bytes, .. } => content.write(bytes, *offset),
            Op::SetLen { len, .. } => content.set_len(*len),
            _ => {}
        }
    }

    fn is_data_of(&self, file: NodeId) -> bool {
        matches!(self, Op::Write { node, .. } | Op::SetLen { node, .. } if *node == file)
    }
}

/// All operations performed on a [`CrashVfs`], in order.
#[derive(Clone)]
pub struct Journal {
    base: Image,
    ops: Arc<[Op]>,
}

/// Controls how many disk states are generated for each crash point.
#[derive(Clone, Copy, Debug)]
pub struct Exploration {
    /// Maximum number of subsets of the unsynced operations to try. If there are more subsets, up to 64 prefixes are
    /// tried instead.
    pub subsets_max: u64,
    /// Number of additional random states, which include torn writes.
    pub samples: u64,
    /// Seed for the random states.
    pub seed: u64,
}

impl Default for Exploration {
    fn default() -> Exploration {
        Exploration { subsets_max: 64, samples: 16, seed: 0 }
    }
}

/// Selects the unsynced operations that survive a crash.
///
/// The `Display` form (`prefix:3`) can be parsed to reproduce a crash with [`Journal::crash`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survivors {
    Nothing,
    Everything,
    /// The first n operations.
    Prefix(u32),
    /// The operations whose bit is set. The lowest bit is the oldest operation.
    Subset(u64),
    /// Directory entries and file lengths, but no data.
    NamesOnly,
    /// Data and file lengths, but no directory entries.
    DataOnly,
    /// All operations, but only the first n 512-byte sectors of the last write. Its other sectors keep their old bytes.
    Torn(u32),
    /// Like `Torn`, but lost sectors beyond the file's durable length contain garbage.
    TornGarbage(u32),
    /// A random outcome for every operation, sector, directory entry and length, derived from this seed.
    Random(u64),
}

impl fmt::Display for Survivors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Survivors::Nothing => f.write_str("nothing"),
            Survivors::Everything => f.write_str("everything"),
            Survivors::Prefix(n) => write!(f, "prefix:{n}"),
            Survivors::Subset(bits) => write!(f, "subset:{bits}"),
            Survivors::NamesOnly => f.write_str("names-only"),
            Survivors::DataOnly => f.write_str("data-only"),
            Survivors::Torn(sectors) => write!(f, "torn:{sectors}"),
            Survivors::TornGarbage(sectors) => write!(f, "torn-garbage:{sectors}"),
            Survivors::Random(seed) => write!(f, "random:{seed}"),
        }
    }
}

impl FromStr for Survivors {
    type Err = String;
    fn from_str(text: &str) -> Result<Survivors, String> {
        let (name, number) = text.split_once(':').unwrap_or((text, "0"));
        let wrong = || format!("{text:?} is not a valid crash outcome");
        let number: u64 = number.parse().map_err(|_| wrong())?;
        let small = u32::try_from(number).map_err(|_| wrong());
        Ok(match name {
            "nothing" => Survivors::Nothing,
            "everything" => Survivors::Everything,
            "prefix" => Survivors::Prefix(small?),
            "subset" => Survivors::Subset(number),
            "names-only" => Survivors::NamesOnly,
            "data-only" => Survivors::DataOnly,
            "torn" => Survivors::Torn(small?),
            "torn-garbage" => Survivors::TornGarbage(small?),
            "random" => Survivors::Random(number),
            _ => return Err(wrong()),
        })
    }
}

/// A disk state after a crash. Its `Display` form contains the arguments that reproduce it.
pub struct Crash {
    /// Number of operations completed before the crash.
    pub after: usize,
    pub survivors: Survivors,
    pub vfs: CrashVfs,
}

impl fmt::Display for Crash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "crash after operation {} with survivors {}", self.after, self.survivors)
    }
}

impl Journal {
    pub(super) fn new(base: Image, ops: Vec<Op>) -> Journal {
        Journal { base, ops: ops.into() }
    }

    /// Returns the number of operations.
    pub fn len(&self) -> usize {
        self.ops.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Lazily generates possible disk states for every crash point, from before the first operation to after the last.
    pub fn states(&self, exploration: &Exploration) -> impl Iterator<Item = Crash> {
        let exploration = *exploration;
        self.points().flat_map(move |point| {
            let point = Arc::new(point);
            point.survivors(&exploration).into_iter().map(move |survivors| Crash {
                after: point.after,
                survivors,
                vfs: point.crash(survivors),
            })
        })
    }

    /// Returns a single crash state, for example to reproduce a test failure.
    pub fn crash(&self, after: usize, survivors: Survivors) -> Crash {
        let vfs = self.point(after).crash(survivors);
        Crash { after, survivors, vfs }
    }

    /// Lists the unsynced operations at a crash point, one per line, for debugging.
    pub fn pending(&self, after: usize) -> String {
        let point = self.point(after);
        let line = |(index, op): &(usize, Op)| match op {
            Op::Write { node, offset, bytes } => {
                format!("{index}: write {} bytes at {offset} of file {node}\n", bytes.len())
            }
            Op::SetLen { node, len } => format!("{index}: set length {len} of file {node}\n"),
            Op::Links(links) => format!("{index}: names {links:?}\n"),
            other => format!("{index}: {other:?}\n"),
        };
        point.pending.iter().map(line).collect()
    }

    /// Returns the contents of the disk if all operations reach it.
    pub(super) fn complete_image(&self) -> Image {
        self.point(self.len()).image(Survivors::Everything)
    }

    pub(super) fn durable_content(&self, node: NodeId) -> Content {
        let point = self.point(self.len());
        point.durable.file(node).map(|content| (**content).clone()).unwrap_or_default()
    }

    fn point(&self, after: usize) -> Point {
        let mut point = Point::new(self.base.clone());
        self.ops.iter().take(after).for_each(|op| point.advance(op));
        point
    }

    fn points(&self) -> impl Iterator<Item = Point> {
        let ops = self.ops.clone();
        let mut next = Some(Point::new(self.base.clone()));
        std::iter::from_fn(move || {
            let point = next.take()?;
            if let Some(op) = ops.get(point.after) {
                let mut following = point.clone();
                following.advance(op);
                next = Some(following);
            }
            Some(point)
        })
    }
}

/// A crash point: the state of the disk after the first `after` operations.
#[derive(Clone)]
struct Point {
    after: usize,
    /// The contents that are guaranteed to survive.
    durable: Image,
    /// Unsynced operations, with their indexes in the journal.
    pending: Vec<(usize, Op)>,
}

impl Point {
    fn new(durable: Image) -> Point {
        Point { after: 0, durable, pending: Vec::new() }
    }

    fn advance(&mut self, op: &Op) {
        let index = self.after;
        self.after += 1;
        match op {
            Op::Write { .. } | Op::SetLen { .. } => self.pending.push((index, op.clone())),
            Op::Links(links) => {
                for (_, _, node) in links.iter() {
                    if let Some(node) = *node
                        && self.durable.file(node).is_none()
                        && self.durable.folder(node).is_none()
                    {
                        self.durable.insert(node, Node::File(Arc::default()));
                    }
                }
                self.pending.push((index, op.clone()));
            }
            Op::Folder(link) => {
                if let (_, _, Some(node)) = link {
                    self.durable.insert(*node, Node::Folder(Arc::default()));
                }
                self.durable.link(link);
                self.sync_folder(link.0);
            }
            Op::SyncFile { node } => {
                let durable = &mut self.durable;
                self.pending.retain(|(_, op)| {
                    let synced = op.is_data_of(*node);
                    if synced {
                        op.apply_data(durable.content(*node));
                    }
                    !synced
                });
            }
            Op::Dropped { node } => {
                // Length changes remain: the length is inode metadata, which is not stored in the dropped pages.
                let mut len = self.durable.file(*node).map_or(0, |content| content.len());
                for (_, op) in &mut self.pending {
                    match op {
                        Op::SetLen { node: of, len: new } if of == node => len = *new,
                        Op::Write { node: of, offset, bytes } if of == node => {
                            len = len.max(*offset + bytes.len() as u64);
                            *op = Op::SetLen { node: *node, len };
                        }
                        _ => {}
                    }
                }
            }
            Op::BadSector { node, offset } => {
                self.durable.content(*node).bad_sectors.insert(*offset);
            }
            Op::SyncFolder { node } => self.sync_folder(*node),
        }
    }

    fn sync_folder(&mut self, node: NodeId) {
        let durable = &mut self.durable;
        self.pending.retain(|(_, op)| match op {
            Op::Links(links) if links.iter().any(|(folder, ..)| *folder == node) => {
                links.iter().for_each(|link| durable.link(link));
                false
            }
            _ => true,
        });
        // Pending changes to unreachable files cannot affect any crash state.
        let names = self.pending.iter().filter_map(|(_, op)| match op {
            Op::Links(links) => Some(links.iter().filter_map(|(.., node)| *node)),
            _ => None,
        });
        let reachable = self.durable.reachable(names.flatten());
        self.pending.retain(|(_, op)| match op {
            Op::Write { node, .. } | Op::SetLen { node, .. } => reachable.contains(node),
            _ => true,
        });
    }

    /// Returns the outcomes to try at this crash point.
    fn survivors(&self, exploration: &Exploration) -> Vec<Survivors> {
        let pending = self.pending.len();
        let mut all = vec![Survivors::Nothing];
        if pending == 0 {
            return all;
        }
        all.push(Survivors::Everything);
        let subsets = 1u64.checked_shl(pending as u32).unwrap_or(u64::MAX);
        if subsets <= exploration.subsets_max {
            all.extend((1..subsets - 1).map(Survivors::Subset));
        } else {
            let step = pending.div_ceil(64);
            all.extend((1..pending as u32).step_by(step).map(Survivors::Prefix));
        }
        let names = self.pending.iter().filter(|(_, op)| matches!(op, Op::Links(_))).count();
        let writes = self.pending.iter().filter(|(_, op)| matches!(op, Op::Write { .. })).count();
        if writes > 0 {
            all.push(Survivors::NamesOnly);
        }
        if names > 0 && writes > 0 {
            all.push(Survivors::DataOnly);
        }
        if let Some((_, Op::Write { offset, bytes, .. })) =
            self.pending.iter().rev().find(|(_, op)| matches!(op, Op::Write { .. }))
        {
            let sectors = sectors(*offset, bytes.len(), SECTOR_BYTES).count();
            // Tear a long write at no more than 16 evenly spaced sectors.
            let step = sectors.div_ceil(16).max(1);
            for cut in (1..sectors).step_by(step) {
                all.extend([Survivors::Torn(cut as u32), Survivors::TornGarbage(cut as u32)]);
            }
        }
        let mut rng = Rng(exploration.seed ^ (self.after as u64).wrapping_mul(0x9e37_79b9));
        all.extend((0..exploration.samples).map(|_| Survivors::Random(rng.next_u64())));
        all
    }

    fn crash(&self, survivors: Survivors) -> CrashVfs {
        CrashVfs::from_image(self.image(survivors))
    }

    /// Returns the contents of the disk after a crash at this point.
    fn image(&self, survivors: Survivors) -> Image {
        let mut image = self.durable.clone();
        let survivals = self.survivals(survivors);
        let mut files: BTreeMap<NodeId, Vec<(&Op, Survival)>> = BTreeMap::new();
        for ((_, op), fate) in self.pending.iter().zip(survivals) {
            match op {
                Op::Write { node, .. } | Op::SetLen { node, .. } => {
                    files.entry(*node).or_default().push((op, fate));
                }
                Op::Links(links) if fate.data != Data::Lost => links.iter().for_each(|link| image.link(link)),
                _ => {}
            }
        }
        for (node, ops) in files {
            settle(image.content(node), &ops);
        }
        image.sweep();
        image
    }

    /// Returns the outcome of each pending operation.
    fn survivals(&self, survivors: Survivors) -> Vec<Survival> {
        let last_write = self.pending.iter().rposition(|(_, op)| matches!(op, Op::Write { .. }));
        let mut rng = Rng(match survivors {
            Survivors::Random(seed) => seed,
            _ => self.after as u64,
        });
        // Choose the probabilities per crash, so that the random crashes differ widely.
        let keep = [10, 50, 90][rng.below(3) as usize];
        let tear = [0, 20, 60][rng.below(3) as usize];
        let sector = [SECTOR_BYTES, 4096][rng.below(2) as usize];
        let garbage_share = [0, 50][rng.below(2) as usize];
        let fate = |(n, (_, op)): (usize, &(usize, Op))| {
            let whole = |kept| match kept {
                true => Survival { data: Data::Whole, length: true, garbage: None },
                false => Survival { data: Data::Lost, length: false, garbage: None },
            };
            let is_name = matches!(op, Op::Links(_));
            let torn = |sectors, garbage| match last_write == Some(n) {
                true => Survival { data: Data::First(sectors), length: true, garbage },
                false => whole(true),
            };
            match survivors {
                Survivors::Nothing => whole(false),
                Survivors::Everything => whole(true),
                Survivors::Prefix(kept) => whole(n < kept as usize),
                Survivors::Subset(bits) => whole(n < 64 && bits >> n & 1 == 1),
                Survivors::NamesOnly if is_name => whole(true),
                Survivors::NamesOnly => Survival { data: Data::Lost, length: true, garbage: None },
                Survivors::DataOnly => whole(!is_name),
                Survivors::Torn(sectors) => torn(sectors, None),
                Survivors::TornGarbage(sectors) => torn(sectors, Some(self.after as u64)),
                Survivors::Random(_) => {
                    let data = match (rng.percent(tear), rng.percent(keep)) {
                        (true, _) if !is_name => Data::Some { seed: rng.next_u64(), sector },
                        (_, true) => Data::Whole,
                        (_, false) => Data::Lost,
                    };
                    let garbage = rng.percent(garbage_share).then(|| rng.next_u64());
                    Survival { data, length: rng.percent(keep), garbage }
                }
            }
        };
        self.pending.iter().enumerate().map(fate).collect()
    }
}

const SECTOR_BYTES: u64 = 512;

#[derive(Clone, Copy)]
struct Survival {
    data: Data,
    /// Whether the file length set by this operation, or a later length, survives.
    length: bool,
    /// Seed for garbage that replaces lost bytes beyond the durable length. `None` leaves zeros.
    garbage: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Data {
    Lost,
    Whole,
    /// Only the first n sectors survive.
    First(u32),
    /// Each sector survives with a probability of 50 %.
    Some {
        seed: u64,
        sector: u64,
    },
}

/// Applies the surviving parts of `ops` to a file's durable content.
fn settle(content: &mut Content, ops: &[(&Op, Survival)]) {
    let durable_len = content.len();
    // The last operation whose length survives determines the file length. Later truncations are lost.
    let lengths = ops.iter().rposition(|(_, fate)| fate.length).map_or(0, |last| last + 1);
    let mut len = durable_len;
    for (n, (op, fate)) in ops.iter().enumerate() {
        match op {
            Op::SetLen { len: new, .. } if n < lengths => {
                content.set_len(*new);
                len = *new;
            }
            Op::Write { offset, bytes, .. } => {
                write_survivors(content, *offset, bytes, *fate, durable_len);
                if n < lengths {
                    len = len.max(offset + bytes.len() as u64);
                }
            }
            _ => {}
        }
    }
    content.set_len(len);
}

fn write_survivors(content: &mut Content, offset: u64, bytes: &[u8], fate: Survival, durable_len: u64) {
    let mut rng = Rng(fate.garbage.unwrap_or_default());
    let (sector, mut chosen) = match fate.data {
        Data::Some { seed, sector } => (sector, Rng(seed)),
        _ => (SECTOR_BYTES, Rng(0)),
    };
    for (n, (from, to)) in sectors(offset, bytes.len(), sector).enumerate() {
        let kept = match fate.data {
            Data::Lost => false,
            Data::Whole => true,
            Data::First(sectors) => n < sectors as usize,
            Data::Some { .. } => chosen.percent(50),
        };
        let part = &bytes[(from - offset) as usize..(to - offset) as usize];
        if kept {
            content.write(part, from);
        } else if fate.garbage.is_some() && from >= durable_len {
            let garbage: Vec<u8> = part.iter().map(|_| rng.next_u64() as u8).collect();
            content.write(&garbage, from);
        }
    }
}

/// Splits a write at sector boundaries into `(start, end)` file offsets.
fn sectors(offset: u64, len: usize, sector: u64) -> impl Iterator<Item = (u64, u64)> {
    let end = offset + len as u64;
    let mut from = offset;
    std::iter::from_fn(move || {
        let start = from;
        from = (start / sector + 1).saturating_mul(sector).min(end);
        (start < end).then_some((start, from))
    })
}
