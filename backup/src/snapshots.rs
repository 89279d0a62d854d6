//! Reads a set of snapshots of one cluster. Each is opened as an engine of its own, which applies its own deletions.

use crate::cold;
use crate::control::{Control, shorten};
use crate::location::Access;
use crate::ranges::{self, WINDOW_MS};
use crate::restore::{Filter, Writer};
use crate::{Error, Result};
use cluster_core::backups::Totals;
use cluster_node::Node;
use database::Shards;
use database::namespace::Description;
use disk::RealVfs;
use model::downsample::TIMES;
use model::{
    Digest, Lane, Ledger, Matcher, Metadata, Samples, Shard, ShardSet, Share, Source, TimeRange, Timestamp,
    namespace,
};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use storage::{Engine, Options};

/// Maximum length of a range that is read at once.
const READ_MS_MAX: u64 = 16 * WINDOW_MS as u64;
const CACHE_BYTES: u64 = 8 << 20;

pub(crate) struct Snapshots(Vec<Snapshot>);

struct Snapshot {
    dir: String,
    engine: Arc<Engine>,
    /// The shards that the node did not hold.
    lacks: ShardSet,
    /// Whether `lacks` was recorded, and not inferred.
    is_recorded: bool,
}

impl Snapshots {
    pub fn open(dirs: &[String], ledger: &Ledger) -> Result<Snapshots> {
        let open = |dir: &String| {
            if !Path::new(dir).is_absolute() {
                return Err(Error::Invalid(format!(
                    "the snapshot {dir:?} must be an absolute path on the node's machine"
                )));
            }
            let invalid =
                |error: storage::Error| Error::Invalid(format!("cannot read the snapshot {dir}: {error}"));
            let options = Options {
                ledger: ledger.clone(),
                block_cache_bytes: CACHE_BYTES,
                ..Options::new(dir, database::random)
            };
            let clock = Arc::new(|| Timestamp(common::time::now_ms()));
            let engine =
                Engine::open_read_only(Arc::new(RealVfs), options, clock, &|_| {}).map_err(invalid)?;
            let lacks = storage::coverage::lacking(Arc::new(RealVfs), Path::new(dir)).map_err(invalid)?;
            let is_recorded =
                storage::coverage::is_recorded(Arc::new(RealVfs), Path::new(dir)).map_err(invalid)?;
            Ok(Snapshot { dir: dir.clone(), engine, lacks, is_recorded })
        };
        let all: Vec<Snapshot> = dirs.iter().map(open).collect::<Result<_>>()?;
        let cluster = |one: &Snapshot| (one.engine.identity().cluster, one.engine.identity().shards);
        match all.array_windows().find(|[a, b]| cluster(a) != cluster(b)) {
            Some([a, b]) => Err(Error::Invalid(format!(
                "{} and {} are snapshots of different clusters; restore one cluster at a time",
                a.dir, b.dir
            ))),
            None => Ok(Snapshots(all)),
        }
    }

    /// Lets the snapshots read the objects of their cold blocks.
    pub fn connect(self, access: &Access, node: &Arc<Node>) -> Result<Snapshots> {
        for Snapshot { engine, .. } in &self.0 {
            cold::connect(engine, access, Arc::new(Arc::downgrade(node)))?;
        }
        Ok(self)
    }

    pub fn shards(&self) -> u32 {
        self.0.first().map_or(0, |first| first.engine.identity().shards)
    }

    /// Returns whether any snapshot covers a shard.
    pub fn covers(&self, shard: u32) -> bool {
        self.0.iter().any(|one| !one.lacks.contains(Shard(shard as u16)))
    }

    /// Returns whether all snapshots record their shards. Otherwise [`Snapshots::covers`] may be wrong.
    pub fn record_coverage(&self) -> bool {
        self.0.iter().all(|one| one.is_recorded)
    }

    /// Returns the namespaces other than `default` that have series.
    pub fn namespaces(&self) -> Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        for one in &self.0 {
            names.extend(
                Shards::of_engine(one.engine.clone()).namespaces().map_err(|error| one.damage(error))?,
            );
        }
        Ok(names)
    }

    pub fn have_summaries(&self) -> bool {
        self.0.iter().flat_map(|one| one.engine.blocks()).any(|block| Lane::of(block.span) == Lane::Summaries)
    }

    pub fn metadata(&self) -> Vec<Metadata> {
        self.0.iter().flat_map(|one| one.engine.metadata(None)).flatten().collect()
    }

    /// Restores one shard from all snapshots. Damage in one of them does not stop the others.
    pub fn restore(
        &self,
        shard: Shard,
        filter: &Filter,
        writer: &mut Writer,
        control: &Control,
    ) -> Result<Totals> {
        let (mut totals, mut spans) = (Totals::default(), Vec::new());
        for Snapshot { dir, engine, lacks, .. } in &self.0 {
            let blocks = engine.blocks().into_iter().filter(|block| block.shard == shard);
            spans.extend(blocks.map(|block| block.span).chain(engine.head_span(shard)).map(ranges::windows));
            let damage = Shards::of_engine(engine.clone())
                .damage(shard)
                .into_iter()
                .filter(|_| !lacks.contains(shard));
            damage.for_each(|what| totals.note(&shorten(&format!("{dir}: {what}"))));
        }
        // Returns false if the rows are damaged.
        let mut restore = |one: &Snapshot, selector: &[Matcher], range| match read(
            &Shards::of_engine(one.engine.clone()),
            shard,
            selector,
            range,
            writer,
            control,
        ) {
            Err(Error::Data(error @ model::Error::Corrupt { .. })) => {
                totals.note(&shorten(&one.damage(error)));
                Ok(false)
            }
            result => result.map(|()| true),
        };
        let mut rest = ranges::union(spans);
        while let Some(range) = rest.pop() {
            control.check()?;
            // Replicas are mostly equal, and one of them is enough.
            let mut seen = vec![Some(Digest::default())];
            for one in self.0.iter().filter(|_| filter.may_select(range)) {
                let digest = Shards::of_engine(one.engine.clone()).digest(shard, range).ok().flatten();
                if digest.is_some() && seen.contains(&digest) {
                    continue;
                }
                if range.max.0.abs_diff(range.min.0) >= READ_MS_MAX {
                    rest.extend(ranges::halves(range));
                    break;
                }
                if restore(one, &[], range)? {
                    seen.push(digest);
                }
            }
        }
        // The descriptions of the selected groups may lie after the selection.
        let later = TimeRange::new(filter.end().saturating_add(1), i64::MAX).intersection(TIMES);
        for one in self.0.iter().filter(|_| later.min <= later.max) {
            restore(one, &Description::selector(), later)?;
        }
        Ok(totals)
    }
}

impl Snapshot {
    fn damage(&self, error: model::Error) -> Error {
        Error::Damaged { object: self.dir.clone(), why: format!("is damaged: {error}") }
    }
}

fn read(
    shards: &Shards,
    shard: Shard,
    selector: &[Matcher],
    range: TimeRange,
    writer: &mut Writer,
    control: &Control,
) -> Result<()> {
    let account = shards.ledger().account(Share::Maintenance);
    let matchers = [selector, &[namespace::any()]].concat();
    let select = || match shards.select_matching(shard, matchers.clone(), range, &account) {
        Err(error @ model::Error::Corrupt { .. }) => Ok(Err(error)),
        set => Ok(Ok(set?)),
    };
    let (set, mut samples) = (control.retry(select)??, Samples::default());
    for index in 0..set.len() {
        let labels = set.labels(index);
        if writer.selects(&labels) {
            set.read(index, range, &mut samples)?;
            control.throttle(samples.len())?;
            writer.series(&labels, range, &mut samples)?;
        }
    }
    Ok(())
}
