//! The stored rows of whole shards, for backups: all namespaces as they are stored, with their summaries.

use cluster_core::quorum::Consistency;
use cluster_node::{Node, ReadOptions};
use model::{
    Account, Digest, Error, LabelQuery, Labels, Ledger, Matcher, Metadata, Replica, Samples, SealedBlocks,
    Selection, SeriesKey, SeriesSet, Shard, ShardSet, Share, Sink, Source, TimeRange, namespace,
};
use std::sync::Arc;
use std::time::Duration;
use storage::Engine;

const MAJORITY: ReadOptions = ReadOptions {
    consistency: Some(Consistency::Majority),
    partial: false,
    timeout: Some(Duration::from_secs(300)),
};

/// Reads a majority of each shard's replicas, or a single engine. Methods block.
pub struct Shards {
    pub(super) engine: Arc<Engine>,
    pub(super) cluster: Option<Arc<Node>>,
}

impl Shards {
    /// Reads an engine that belongs to no running node, such as that of a snapshot.
    pub fn of_engine(engine: Arc<Engine>) -> Shards {
        Shards { engine, cluster: None }
    }

    pub fn key(&self) -> SeriesKey {
        self.engine.key()
    }

    pub fn count(&self) -> u32 {
        self.engine.shards()
    }

    pub fn ledger(&self) -> Ledger {
        self.engine.ledger()
    }

    /// Returns the free space that temporary files must leave, so that the node keeps taking writes.
    pub fn disk_reserve_bytes(&self) -> u64 {
        self.engine.disk_reserve_bytes()
    }

    /// Returns the digest of the rows in `range`, or `None` if the replicas differ.
    pub fn digest(&self, shard: Shard, range: TimeRange) -> Result<Option<Digest>, Error> {
        match self.cluster.as_ref().and_then(|cluster| cluster.cluster_source(MAJORITY)) {
            Some(source) => source.agreed_digest(shard, range),
            None => self.engine.digest(shard, range).map(Some),
        }
    }

    /// Returns the digest of the local rows in `range`.
    pub fn local_digest(&self, shard: Shard, range: TimeRange) -> Result<Digest, Error> {
        self.engine.digest(shard, range)
    }

    /// Selects all series that may have rows in `range`. The set has warnings if rows may be missing.
    pub fn select(
        &self,
        shard: Shard,
        range: TimeRange,
        account: &Account,
    ) -> Result<Box<dyn SeriesSet>, Error> {
        self.select_matching(shard, vec![namespace::any()], range, account)
    }

    /// Like [`Shards::select`], for the series that match.
    pub fn select_matching(
        &self,
        shard: Shard,
        matchers: Vec<Matcher>,
        range: TimeRange,
        account: &Account,
    ) -> Result<Box<dyn SeriesSet>, Error> {
        let source =
            self.cluster.as_ref().map_or(self.engine.clone() as _, |cluster| cluster.source(MAJORITY));
        source.select(&Selection {
            matchers,
            range,
            series_max: usize::MAX,
            shards: Some(ShardSet::from_iter([shard])),
            account: account.clone(),
        })
    }

    /// Returns the stored `rows` of one series.
    pub fn read_series(&self, labels: &Labels, rows: TimeRange) -> Result<Samples, Error> {
        let id = self.key().id(labels.as_bytes());
        let matchers = labels.iter().map(|(name, value)| Matcher::equal(name, value)).collect();
        let account = self.ledger().account(Share::Maintenance);
        let set = self.select_matching(id.shard(self.count()), matchers, rows, &account)?;
        let mut samples = Samples::default();
        if let Some(index) = (0..set.len()).find(|index| set.id(*index) == id) {
            set.read(index, rows, &mut samples)?;
        }
        Ok(samples)
    }

    /// Returns the damage of a shard that no other replica can make up for.
    pub fn damage(&self, shard: Shard) -> Vec<String> {
        let view = self.cluster.as_ref().map(|cluster| cluster.view());
        let is_alone = view.as_ref().is_none_or(|view| view.is_alone());
        let mut own = self.engine.damage();
        own.retain(|damage| is_alone && damage.shard == shard && !damage.is_pending());
        let gap = view.and_then(|view| view.gap_warning(&ShardSet::from_iter([shard]), TimeRange::ALL));
        let gap = gap.filter(|_| own.is_empty()).map(|warning| warning.to_string());
        own.into_iter().map(|damage| damage.what).chain(gap).collect()
    }

    /// Returns the namespaces other than `default` that have local series.
    pub fn namespaces(&self) -> Result<Vec<String>, Error> {
        self.values(namespace::LABEL)
    }

    /// Returns whether any local series belongs to a rollup.
    pub(super) fn has_rollups(&self) -> Result<bool, Error> {
        Ok(!self.values(model::rollup::RULE)?.is_empty())
    }

    fn values(&self, label: &str) -> Result<Vec<String>, Error> {
        let selectors = vec![vec![namespace::any()]];
        let query = LabelQuery {
            selectors,
            range: TimeRange::ALL,
            limit: None,
            shards: None,
            account: Default::default(),
        };
        Ok(self.engine.label_values(label, &query)?.items)
    }

    /// Returns the local engine, for the exchange of its blocks with those of the cold tier.
    pub fn engine(&self) -> &Arc<Engine> {
        &self.engine
    }

    /// Returns the local block files. One may stand in for a majority only if its digest proves that.
    pub fn files(&self) -> &dyn SealedBlocks {
        &*self.engine
    }

    /// Returns the time that the local rows outside of blocks span.
    pub fn head_span(&self, shard: Shard) -> Option<TimeRange> {
        self.engine.head_span(shard)
    }

    /// Returns the metadata of all nodes that respond, with [qualified](namespace::qualify) names.
    pub fn metadata(&self) -> Result<Vec<Metadata>, Error> {
        let mut all = self.engine.metadata(None)?;
        let source = self.cluster.as_ref().and_then(|cluster| cluster.cluster_source(MAJORITY));
        all.extend(source.iter().flat_map(|source| source.metadata_of_others(None)));
        all.sort_by(|a, b| a.family.cmp(&b.family));
        all.dedup_by(|a, b| a.family == b.family);
        Ok(all)
    }
}
