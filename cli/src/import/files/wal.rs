//! Finds and reads the segments of a folder's logs: the last checkpoint, the write-ahead log, and the log of
//! out-of-order samples.

use super::omissions::Omissions;
use super::record::{self, Row};
use super::segment::Segment;
use super::store::{Reader, Store};
use crate::import::progress::StatusLine;
use anyhow::Result;

/// The logs, in the order of their replay.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Checkpoint,
    InOrder,
    OutOfOrder,
}

pub struct SegmentFile {
    reader: Reader,
    is_last: bool,
    pub origin: Origin,
}

impl SegmentFile {
    /// Returns the name in messages.
    pub fn title(&self) -> String {
        format!("the log segment {}", self.reader.path)
    }

    pub fn is_empty(&self) -> bool {
        self.reader.len == 0
    }
}

pub trait Visitor {
    fn begin_segment(&mut self, _segment: &SegmentFile) {}

    fn row(&mut self, segment: &SegmentFile, id: u64, row: Row);

    fn end_record(&mut self, _bytes: usize) -> Result<()> {
        Ok(())
    }
}

/// The open segments. They stay readable if a running Prometheus deletes them.
#[derive(Default)]
pub struct Segments(Vec<SegmentFile>);

impl Segments {
    /// Opens the logs in the folder `root`, which has the entries `names`.
    pub fn open(store: &Store, root: &str, names: &[String], omissions: &mut Omissions) -> Result<Segments> {
        let has = |folder: &str| names.iter().any(|name| name == folder);
        if has("wbl/") && !has("wal/") {
            omissions.add(&format!("{root}wal/"), "its segments are missing".to_owned());
        }

        let mut all = Segments::default();
        for name in names.iter().filter(|name| ["wal/", "wbl/"].contains(&name.as_str())) {
            let folder = format!("{root}{name}");
            let Some(names) = omissions.tolerate(&folder, store.list(&folder))? else { continue };
            let number =
                |name: &String| name.strip_prefix("checkpoint.")?.strip_suffix('/')?.parse::<u32>().ok();
            let checkpoint = names.iter().filter_map(|name| Some((u64::from(number(name)?), name))).max();
            if let Some((_, name)) = checkpoint {
                all.add(store, &format!("{folder}{name}"), Origin::Checkpoint, Some(0), omissions)?;
            }

            let complete = all.0.len();
            // Without a checkpoint, only the log of out-of-order samples may have been truncated.
            let (origin, first) = match name == "wal/" {
                true => (Origin::InOrder, Some(checkpoint.map_or(0, |(number, _)| number + 1))),
                false => (Origin::OutOfOrder, None),
            };
            all.add(store, &folder, origin, first, omissions)?;
            if checkpoint.is_some() && (complete == 0 || complete == all.0.len()) {
                omissions.add(
                    &folder,
                    "the segments in its checkpoint, or those after it, are missing".to_owned(),
                );
            }
            // A start of Prometheus adds an empty segment before it repairs the previous one.
            if let Some(last) = all.0[complete..].iter_mut().rfind(|file| !file.is_empty()) {
                last.is_last = true;
            }
        }
        Ok(all)
    }

    /// Opens the segments of a folder from the number `first` on.
    fn add(
        &mut self,
        store: &Store,
        folder: &str,
        origin: Origin,
        first: Option<u64>,
        omissions: &mut Omissions,
    ) -> Result<()> {
        let mut expected = first;
        for name in omissions.tolerate(folder, store.list(folder))?.unwrap_or_default() {
            if name.starts_with('0') && name.parse::<u32>().is_err() {
                omissions.add(folder, format!("{name} is not a plain segment, so its samples are missing"));
            }
            let Some(number) =
                name.parse::<u32>().ok().map(u64::from).filter(|number| Some(*number) >= first)
            else {
                continue;
            };
            if let Some(missing) = expected.replace(number + 1).filter(|expected| *expected != number) {
                omissions.add(folder, format!("the segment {missing:08} is missing"));
            }
            if let Some(reader) = omissions.tolerate(folder, store.reader(&format!("{folder}{name}")))? {
                self.0.push(SegmentFile { reader, is_last: false, origin });
            }
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Passes all rows to `visitor`, in the order in which they were logged.
    pub fn scan(&self, omissions: &mut Omissions, visitor: &mut impl Visitor) -> Result<()> {
        let mut status = StatusLine::default();
        for (index, file) in self.0.iter().enumerate() {
            status.show(|| format!("reading the log: {index} of {} segments", self.0.len()));
            let title = file.title();
            visitor.begin_segment(file);
            for record in Segment::new(file.reader.clone(), file.is_last) {
                let Some(record) = omissions.tolerate(&title, record)? else { continue };
                if let Err(cause) = record::decode(&record, &mut |id, row| visitor.row(file, id, row)) {
                    omissions.add(&title, cause);
                }
                visitor.end_record(record.len())?;
            }
        }
        Ok(())
    }
}
