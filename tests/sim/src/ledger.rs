//! The record of all sent and acknowledged rows, against which every response is checked (like Jepsen's *set-full*).

use super::clients::ClientRequest;
use super::values::{Row, VERSIONS, Values};
use cluster_core::placement::NodeId;
use cluster_core::view::View;
use model::value::Value;
use model::{Deletion, TimeRange};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The time of an event that has not happened.
const NEVER: u64 = u64::MAX;

#[derive(Clone, Copy)]
struct Cell {
    /// Bit set of the versions that were sent.
    sent: u8,
    acknowledged_ms: [u64; VERSIONS],
    /// Send time of the acknowledged attempt, per version.
    since_ms: [u64; VERSIONS],
    /// Number of attempts sent and acknowledged.
    tries: (u32, u32),
    /// When any version was last sent or acknowledged.
    last_ms: u64,
}

/// A committed deletion.
struct Made {
    deletion: Arc<Deletion>,
    /// Time at which a client first requested the deletion.
    asked_ms: u64,
    /// Time by which every node had applied the deletion, or [`NEVER`].
    everywhere_ms: u64,
}

/// The history of every row, by series and timestamp.
#[derive(Default)]
pub struct Ledger {
    cells: BTreeMap<(u16, i64), Cell>,
    acknowledged: u64,
    /// Time of the first request for each deletion, keyed by the deleted time range, which identifies the deletion.
    asked: BTreeMap<(i64, i64), u64>,
    made: BTreeMap<i64, Made>,
    /// Number of the last deletion that each node has applied.
    nodes: BTreeMap<NodeId, i64>,
}

impl Ledger {
    /// Records that a client has sent a request.
    pub fn note_request(&mut self, request: &ClientRequest, now_ms: u64) {
        match request {
            ClientRequest::Write { rows, .. } => rows.iter().for_each(|row| self.sent(*row, now_ms)),
            ClientRequest::Delete { range, .. } => self.deleting(*range, now_ms),
            _ => {}
        }
    }

    /// Records an attempt to write a row.
    pub fn sent(&mut self, row: Row, now_ms: u64) {
        let cell = self.cells.entry((row.series, row.t)).or_insert(Cell {
            sent: 0,
            acknowledged_ms: [NEVER; VERSIONS],
            since_ms: [NEVER; VERSIONS],
            tries: (0, 0),
            last_ms: now_ms,
        });
        cell.sent |= 1 << row.version;
        cell.tries.0 += 1;
        cell.last_ms = now_ms;
    }

    /// Records the acknowledgement of an attempt that was sent at `since_ms`.
    pub fn acknowledged(&mut self, values: &Values, row: Row, since_ms: u64, now_ms: u64) {
        let known = self.cells.get(&(row.series, row.t)).map(|cell| cell.since_ms[usize::from(row.version)]);
        let is_gone = known.is_some_and(|known| self.may_be_gone(values, row.series, row.t, known));
        let cell = self.cells.get_mut(&(row.series, row.t)).expect("BUG: acknowledged and never sent");
        let at = &mut cell.acknowledged_ms[usize::from(row.version)];
        self.acknowledged += u64::from(*at == NEVER);
        if *at == NEVER || is_gone {
            (*at, cell.since_ms[usize::from(row.version)]) = (now_ms, since_ms);
        }
        cell.tries.1 += 1;
        cell.last_ms = now_ms;
    }

    /// Returns every acknowledged row, with the time of its acknowledgement.
    pub fn acknowledgements(&self) -> Vec<(Row, u64)> {
        let all = self.cells.iter().flat_map(|(&(series, t), cell)| {
            (0..).zip(cell.acknowledged_ms).map(move |(version, at_ms)| (Row { series, t, version }, at_ms))
        });
        all.filter(|(_, at_ms)| *at_ms != NEVER).collect()
    }

    /// Treats a row as sent, but never acknowledged.
    pub fn withdraw(&mut self, row: Row) {
        let cell = self.cells.get_mut(&(row.series, row.t)).expect("BUG: withdrawn and never sent");
        cell.acknowledged_ms[usize::from(row.version)] = NEVER;
    }

    /// Records a request to delete samples in `range`.
    pub fn deleting(&mut self, range: (i64, i64), now_ms: u64) {
        self.asked.entry(range).or_insert(now_ms);
    }

    /// Records the view's deletions as committed.
    pub fn note_deletions(&mut self, view: &View, now_ms: u64) {
        for deletion in view.deletions.iter() {
            let range = (deletion.range.min.0, deletion.range.max.0);
            let asked_ms = self.asked.get(&range).copied().unwrap_or(now_ms);
            let new = || Made { deletion: deletion.clone(), asked_ms, everywhere_ms: NEVER };
            self.made.entry(deletion.number).or_insert_with(new);
        }
    }

    /// Records that `node` has accepted `view` and therefore applied its deletions.
    pub fn sees(&mut self, node: NodeId, view: &View, now_ms: u64) {
        self.nodes.insert(node, view.deleted);
        for (number, made) in self.made.iter_mut().filter(|(_, made)| made.everywhere_ms == NEVER) {
            let has_made = |node: &NodeId| self.nodes.get(node).is_some_and(|made| made >= number);
            if view.nodes.keys().all(has_made) {
                made.everywhere_ms = now_ms;
            }
        }
    }

    /// Returns whether a row sent at `since_ms` may have been deleted.
    pub fn may_be_gone(&self, values: &Values, series: u16, t: i64, since_ms: u64) -> bool {
        self.made
            .values()
            .any(|made| made.everywhere_ms >= since_ms && concerns(&made.deletion, values, series, t))
    }

    /// Returns the winning value among the acknowledged versions of a row.
    pub fn winner_at(&self, values: &Values, series: u16, t: i64) -> Option<Value> {
        let versions = (0..).zip(self.cells.get(&(series, t))?.acknowledged_ms);
        values.winner(series, t, versions.filter(|(_, at)| *at != NEVER).map(|(version, _)| version))
    }

    /// Returns the timestamp and winning value of each acknowledged row of a series that cannot have been deleted.
    pub fn acknowledged_of(&self, values: &Values, series: u16) -> impl Iterator<Item = (i64, Value)> {
        self.cells.range((series, i64::MIN)..=(series, i64::MAX)).filter_map(move |(&(_, t), cell)| {
            let known = (0..VERSIONS as u8).filter(|version| {
                let version = usize::from(*version);
                cell.acknowledged_ms[version] != NEVER
                    && !self.may_be_gone(values, series, t, cell.since_ms[version])
            });
            Some((t, values.winner(series, t, known)?))
        })
    }

    /// Returns whether any client has sent a row with a timestamp in `range`.
    pub fn has_sent(&self, range: TimeRange) -> bool {
        self.cells.keys().any(|(_, t)| range.contains(*t))
    }

    pub fn acknowledged_count(&self) -> u64 {
        self.acknowledged
    }

    /// Returns the newest timestamp sent for a series. Clients reuse it to create conflicts.
    pub fn some_of(&self, series: u16) -> Option<i64> {
        let (&(_, t), _) = self.cells.range((series, i64::MIN)..=(series, i64::MAX)).next_back()?;
        Some(t)
    }

    /// Checks the rows read from a series in the inclusive range `min..=max`.
    ///
    /// Every row acknowledged before `since_ms` must be present, with the acknowledged value or a value that wins over
    /// it. Every row read must have been sent. A row must be absent if all its writes completed before a matching
    /// deletion was requested, and that deletion is at most `deleted`, the last deletion in the read's view.
    ///
    /// # Errors
    /// Describes the first missing, wrong or invented row.
    pub fn check(
        &self,
        values: &Values,
        series: u16,
        (min, max): (i64, i64),
        (since_ms, deleted): (u64, i64),
        read: impl IntoIterator<Item = (i64, Value)>,
    ) -> Result<(), String> {
        let mut known = self.cells.range((series, min)..=(series, max)).peekable();
        let due = |t: i64, cell: &Cell| {
            let cell = *cell;
            (0..VERSIONS as u8).filter(move |version| {
                let version = usize::from(*version);
                cell.acknowledged_ms[version] < since_ms
                    && !self.may_be_gone(values, series, t, cell.since_ms[version])
            })
        };
        let missing = |t: i64, cell: &Cell| match due(t, cell).next() {
            None => Ok(()),
            Some(version) => Err(format!(
                "lost: series {series} at {t}, version {version}, acknowledged at {} ms and not there for a read that began at {since_ms} ms",
                cell.acknowledged_ms[usize::from(version)]
            )),
        };
        let mut last = i64::MIN;
        for (t, value) in read {
            if t < min || t > max || t <= last && last != i64::MIN {
                return Err(format!(
                    "out of order or range: series {series} at {t}, asked for {min} to {max}"
                ));
            }
            last = t;
            while let Some((&(_, at), cell)) = known.next_if(|((_, at), _)| *at < t) {
                missing(at, cell)?;
            }
            let Some((_, cell)) = known.next_if(|((_, at), _)| *at == t) else {
                return Err(format!("invented: series {series} has a row at {t} that no client sent"));
            };
            let of = |version: u8| values.value(Row { series, t, version });
            let mut sent = (0..VERSIONS as u8).filter(|v| cell.sent >> v & 1 == 1);
            let Some(found) = sent.find(|version| of(*version).cmp_conflict(&value).is_eq()) else {
                return Err(format!("wrong: series {series} at {t} is {value:?}, which no client sent"));
            };
            let is_over = |made: &Made| cell.tries.0 == cell.tries.1 && cell.last_ms < made.asked_ms;
            if let Some((number, made)) = self
                .made
                .range(..=deleted)
                .find(|(_, made)| is_over(made) && concerns(&made.deletion, values, series, t))
            {
                return Err(format!(
                    "not deleted: series {series} at {t}, written until {} ms, is there after deletion {number}, asked for at {} ms",
                    cell.last_ms, made.asked_ms
                ));
            }
            if let Some(least) = values.winner(series, t, due(t, cell).filter(|version| *version != found))
                && value.cmp_conflict(&least).is_lt()
            {
                return Err(format!(
                    "stale: series {series} at {t} is {value:?} although {least:?} was acknowledged"
                ));
            }
        }
        known.try_for_each(|(&(_, at), cell)| missing(at, cell))
    }

    /// Checks whether a lookup in the inclusive range `min..=max` was right to find or omit a series.
    ///
    /// The series must be found if it has a row in the range that was acknowledged before `since_ms`, and must not be
    /// found if it was never written. Rows outside the range may also match, since lookups treat a block as a whole.
    ///
    /// # Errors
    /// Describes the missing or invented series.
    pub fn check_found(
        &self,
        values: &Values,
        series: u16,
        (min, max): (i64, i64),
        since_ms: u64,
        found: bool,
    ) -> Result<(), String> {
        let mut between = self.cells.range((series, min)..=(series, max));
        let due = between.find(|((_, t), cell)| {
            let mut versions = cell.acknowledged_ms.iter().zip(cell.since_ms);
            versions.any(|(at, since)| *at < since_ms && !self.may_be_gone(values, series, *t, since))
        });
        let sent = self.some_of(series).is_some();
        match (found, due) {
            (false, Some(((_, t), _))) => {
                Err(format!("lost: series {series} is not found, which has a row at {t}"))
            }
            (true, _) if !sent => {
                Err(format!("invented: series {series} is found, of which no client sent a row"))
            }
            _ => Ok(()),
        }
    }
}

fn concerns(deletion: &Deletion, values: &Values, series: u16, t: i64) -> bool {
    deletion.range.contains(t) && deletion.concerns(values.labels(series))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: (i64, i64) = (i64::MIN, i64::MAX);

    fn row(t: i64, version: u8) -> Row {
        Row { series: 1, t, version }
    }

    #[test]
    fn what_is_lost_wrong_stale_or_invented_is_told() {
        let values = Values::new(7, 3, 1, 40);
        let mut ledger = Ledger::default();
        for r in [row(10, 0), row(20, 0), row(30, 0), row(30, 1)] {
            ledger.sent(r, 1);
        }
        ledger.acknowledged(&values, row(10, 0), 1, 5);
        ledger.acknowledged(&values, row(30, 0), 1, 6);
        ledger.acknowledged(&values, row(30, 1), 1, 9);
        let value = |t, version| (t, values.value(row(t, version)));
        let best = values.winner(1, 30, 0..2).unwrap();
        let worst =
            [0, 1].map(|v| value(30, v)).into_iter().find(|(_, v)| v.cmp_conflict(&best).is_ne()).unwrap();
        let best = (30, best);
        let check = |range, since, read: &[(i64, Value)]| {
            ledger.check(&values, 1, range, (since, 0), read.iter().cloned())
        };
        assert_eq!(check(ALL, 100, &[value(10, 0), best.clone()]), Ok(()));
        assert_eq!(
            check(ALL, 100, &[value(10, 0), value(20, 0), best.clone()]),
            Ok(()),
            "not acknowledged, and there"
        );
        assert_eq!(check(ALL, 5, &[]), Ok(()), "acknowledged while the read was under way");
        assert_eq!(check((11, 29), 100, &[]), Ok(()));
        assert!(check(ALL, 100, &[best]).unwrap_err().starts_with("lost"));
        assert!(check(ALL, 100, &[value(10, 0)]).unwrap_err().starts_with("lost"));
        assert!(check(ALL, 100, &[value(10, 0), worst]).unwrap_err().starts_with("stale"));
        assert!(check(ALL, 1, &[value(10, 1)]).unwrap_err().starts_with("wrong"));
        assert!(check(ALL, 1, &[(15, Value::Float(1.0))]).unwrap_err().starts_with("invented"));
        assert!(check(ALL, 1, &[value(20, 0), value(10, 0)]).unwrap_err().starts_with("out of order"));
        let found = |series, range, since, found| ledger.check_found(&values, series, range, since, found);
        assert_eq!((found(1, ALL, 100, true), found(2, ALL, 100, false)), (Ok(()), Ok(())));
        assert_eq!(found(1, (11, 29), 100, true), Ok(()), "of another time");
        assert_eq!((found(1, (11, 29), 100, false), found(1, ALL, 5, false)), (Ok(()), Ok(())));
        assert!(found(1, ALL, 100, false).unwrap_err().starts_with("lost"));
        assert!(found(2, ALL, 1, true).unwrap_err().starts_with("invented"));
    }
}
