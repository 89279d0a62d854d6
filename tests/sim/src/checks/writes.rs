//! Checks that run when a write is acknowledged.

use crate::checks::Check;
use crate::clients::Answer;
use crate::program::FUTURE_MS;
use crate::values::Row;
use crate::world::Out;
use cluster_core::placement::{self, ReplicaState};
use cluster_core::quorum::Consistency;
use cluster_core::view::View;
use model::{Batch, Rejection, TimeRange};
use std::sync::Arc;

/// One append that has become durable.
pub struct Accepted {
    /// Batch indexes of the appended series.
    pub series: Vec<u32>,
    /// The node's epoch when its local replica appended the rows.
    pub epoch: u64,
    /// The view under which each series of the batch was written.
    pub views: Vec<Option<Arc<View>>>,
    /// Permanently rejected rows.
    pub rejected: Vec<Rejection>,
    /// The node's wall clock time when the write began, in milliseconds.
    pub shown: i64,
}

/// Checks that the rows sent at `since_ms` are durable on enough replicas, and returns the response for the client.
pub fn acknowledge(
    out: &mut Out<'_>,
    (rows, batch): (&[Row], &Batch),
    appends: &[Accepted],
    consistency: Option<Consistency>,
    since_ms: u64,
) -> Answer {
    for Accepted { series, epoch, views, .. } in appends {
        let mut views = series.iter().filter_map(|index| views[*index as usize].as_ref());
        if let Some(older) = views.find(|view| view.epoch() < *epoch) {
            out.violated(
                Check::Acknowledgements,
                format_args!("appends under epoch {epoch} and acknowledges under {}", older.epoch()),
            );
        }
    }
    let (now, values) = (out.now_ms(), &out.env.values);
    let (mut kept, mut rejected) = (Vec::new(), Vec::new());
    for append in appends {
        for &index in &append.series {
            let series = &batch.series[index as usize];
            let Some(view) = &append.views[index as usize] else { continue };
            for row in rows.iter().filter(|row| batch.labels(series) == values.labels(row.series).as_bytes())
            {
                let is_refused =
                    append.rejected.iter().any(|r| r.series == index && (r.rows > 1 || r.timestamp == row.t));
                if is_refused {
                    rejected.push((*row, append.shown))
                } else {
                    kept.push((*row, series.id, view))
                }
            }
        }
    }
    // Record only rows on a majority as acknowledged: `Consistency::One` does not promise that reads see them.
    for (row, id, view) in &kept {
        let env = &mut *out.env;
        if env.ledger.may_be_gone(&env.values, row.series, row.t, since_ms) {
            env.ledger.acknowledged(&env.values, *row, since_ms, now);
            continue;
        }
        let consistency = consistency.unwrap_or(view.namespace().write);
        let value = out.env.values.value(*row);
        let replicas = view.placement.replicas(id.shard(view.shards()));
        let has = |replica: &&placement::Replica| {
            // Count a replica that had the row even if its disk has been lost since.
            out.env.ghost(replica.node).is_some_and(|ghost| ghost.has(*id, row.t, &value))
        };
        // Compute the replica sets before and after the move independently of the code under test.
        let before = |r: &&placement::Replica| {
            !matches!(r.state, ReplicaState::Initializing { .. } | ReplicaState::Arrived)
        };
        let after = |r: &&placement::Replica| r.state != ReplicaState::Leaving;
        let of = |set: &dyn Fn(&&placement::Replica) -> bool| {
            let all: Vec<&placement::Replica> = replicas.iter().filter(|r| set(r)).collect();
            (all.iter().filter(|r| has(r)).count(), all.len())
        };
        let sets = [of(&before), of(&after)];
        let is_enough = |consistency: Consistency| match consistency {
            Consistency::One => sets.iter().any(|(have, _)| *have > 0),
            Consistency::Majority => sets.iter().all(|(have, all)| *have > all / 2),
            Consistency::All => sets.iter().all(|(have, all)| have == all && *all > 0),
        };
        // A replica that knew of this node's removal when the client sent the write must not have accepted it.
        let agrees = |r: &&placement::Replica| {
            let told = out.env.informed.get(&(r.node, view.me));
            told.is_none_or(|told_ms| *told_ms > since_ms)
        };
        let could = |set: &dyn Fn(&&placement::Replica) -> bool| {
            let all: Vec<&placement::Replica> = replicas.iter().filter(|r| set(r)).collect();
            all.iter().filter(|r| agrees(r)).count() > all.len() / 2
        };
        if consistency != Consistency::One && !(could(&before) && could(&after)) {
            let me = out.me;
            out.env.violated(
                Check::Acknowledgements,
                format!("{me} was removed, and acknowledges {row:?}, whose replicas know that"),
            );
        }
        if !is_enough(consistency) {
            let shard = id.shard(view.shards());
            out.env.violated(Check::Acknowledgements, format!(
                "acknowledged at {}: {row:?} of {shard:?} is durable on too few of the old and new replicas: {sets:?} \
                 ({consistency})",
                out.me
            ));
        }
        if !is_enough(Consistency::Majority) {
            continue;
        }
        // The row must be readable even if the placement has since dropped a replica that acknowledged it.
        match super::unreadable(out.env, id.shard(view.shards()), (*id, row.t), &value) {
            None => out.env.ledger.acknowledged(&out.env.values, *row, since_ms, now),
            // No violation: this write promised one replica, and only other writes put the row on an outdated majority.
            Some(_) if consistency == Consistency::One => {}
            Some(why) => out.env.violated(
                Check::Readable,
                format!("acknowledged at {} without a valid majority: {row:?}, {why}", out.me),
            ),
        }
    }
    // By the true time, clients never send expired or future rows, so a rejection is normally a violation.
    let me = out.me;
    // Allow the rejection if the node's clock is behind and old rows from a client made that clock look correct
    // (guarantee W14).
    let is_misled = |row: &Row, shown: i64| {
        let near = TimeRange::new(shown - FUTURE_MS as i64 / 2 - now as i64, shown + FUTURE_MS as i64 / 2);
        row.t > shown + FUTURE_MS as i64 && out.env.ledger.has_sent(near)
    };
    if let Some((row, shown)) = rejected.iter().find(|(row, shown)| !is_misled(row, *shown)) {
        out.env.violated(
            Check::Clocks,
            format!("{me}, whose clock showed {shown}, permanently rejects {row:?}"),
        );
    }
    Answer::Written { rows: kept.len() }
}
