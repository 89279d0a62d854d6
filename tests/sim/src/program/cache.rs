//! Checks the rule on which the result cache rests: a read stays valid while a quorum reports the same digest.
//!
//! The entries here hold rows instead of steps, so that a reused entry can be checked like a new read. All nodes share
//! them, because digests do not depend on the node that asks.

use super::READ_TIMEOUT;
use crate::checks::queries::Rows;
use crate::checks::reads::{self, Found, Wanted};
use crate::clients::Answer;
use crate::node::{Host, ReadExecutor};
use cluster_node::performer::Performer;
use cluster_node::{Node, ReadOptions};
use cluster_replication::read::{Asker, ClusterSource};
use model::{Error, Selection, SeriesSet, TimeRange};

/// Returns all rows in `range` from an earlier read if their digest is unchanged, and otherwise reads and keeps them.
pub async fn refresh(host: &Host, node: &Node, range: (i64, i64)) -> Answer {
    let (since_ms, view) = (host.now_ms(), node.view());
    if let Err(error) = node.before_read(READ_TIMEOUT).await {
        return Answer::Failed(error.to_string());
    }
    let Some(source) = node.cluster_source(ReadOptions::default()) else { return Answer::Read { rows: 0 } };
    let cell = TimeRange::new(range.0, range.1);
    let before = digest(host, &source, cell).await;
    let key = before.map(|digest| (range, view.deleted, digest));
    let cached = host.with(move |_, out| key.and_then(|key| out.env.cached.get(&key).cloned())).await;
    let is_reused = cached.is_some();
    let rows = match cached {
        Some(rows) => Ok(rows),
        None => read(host, &source, cell).await,
    };
    let is_complete = rows.as_ref().is_ok_and(|rows| rows.warnings().is_empty());
    let is_kept =
        !is_reused && is_complete && before.is_some() && digest(host, &source, cell).await == before;
    host.with(move |_, out| {
        if let (Some(key), Ok(rows)) = (key, &rows) {
            out.env.reused += u64::from(is_reused && !rows.is_empty());
            // Retention may hide samples while a clock is far off.
            if is_kept && since_ms > out.env.clocks_since_ms {
                out.env.cached.insert(key, rows.clone());
            }
        }
        let wanted = Wanted { what: None, which: 0, range, consistency: None, partial: false };
        reads::answer(out, &view, &wanted, since_ms, rows.map(|rows| Found::Samples(Box::new(rows))))
    })
    .await
}

async fn digest(host: &Host, source: &ClusterSource<impl Asker>, cell: TimeRange) -> Option<u64> {
    source.digests_on(ReadExecutor::new(host), &[cell]).await[0]
}

async fn read(host: &Host, source: &ClusterSource<impl Asker>, range: TimeRange) -> Result<Rows, Error> {
    let matchers = host.with(|_, out| out.env.values.matchers(0)).await;
    let selections =
        [Selection { matchers, range, series_max: 100_000, shards: None, account: Default::default() }];
    let sets = source.select_on(ReadExecutor::new(host), &selections).await?;
    Rows::read(&sets[0], range)
}
