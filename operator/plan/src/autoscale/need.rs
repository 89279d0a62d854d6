//! Decides from the database's figures whether another instance would give a node room that it needs.

use crate::draft::Draft;
use crate::instances::Instance;
use crate::observed::{Claim, Database, Explosion, Node};
use crate::storage;
use operator_resources::Span;

/// Share of a limit from which a node is short of room. From about there, six nodes could not rebuild a lost one.
const SHARE_MAX: f64 = 0.7;
/// Share of a disk that must not be reached before a move has relieved it.
const PROJECTED_SHARE_MAX: f64 = 0.95;
/// Size of a sample in new blocks, with a margin.
const SAMPLE_BYTES: f64 = 2.0;
/// Assumed rate of a move without a throttle. It is an eighth of the default, because a busy node slows down.
const MOVE_BYTES_PER_SECOND: u64 = 32 << 20;
/// Time after which a node has deleted the replicas that have moved away, with a margin.
const RELIEF: Span = Span::minutes(12);

pub enum Reading {
    Room,
    Short(Need),
    /// The node is away, or reports no figures.
    Unknown,
}

/// A lack of room, with its figure.
pub enum Need {
    Series {
        share: f64,
    },
    Disk {
        share: f64,
    },
    /// The disk has room now, but is filling too fast for a later move.
    Filling {
        share: f64,
        projected: f64,
    },
    /// Replicas of the cluster wait for room.
    Replicas {
        count: u64,
    },
}

impl Need {
    /// Returns the time for which the need must last. After a step, the disks still have the moved replicas.
    pub fn delay(&self, usual: Span, has_grown: bool) -> Span {
        match self {
            Need::Disk { .. } | Need::Filling { .. } if has_grown => Span(usual.0.max(RELIEF.0)),
            _ => usual,
        }
    }

    pub fn describe(&self, instance: &str) -> String {
        let percent = |share: &f64| format!("{:.0} %", 100.0 * share);
        match self {
            Need::Series { share } => format!("{instance} uses {} of its series limit", percent(share)),
            Need::Disk { share } => format!("{instance} uses {} of its disk", percent(share)),
            Need::Filling { share, projected } => format!(
                "{instance} uses {} of its disk, and would use {} by the end of a move",
                percent(share),
                percent(projected)
            ),
            Need::Replicas { count } => {
                format!("the nodes have no room for {count} of the copies that must be rebuilt or moved")
            }
        }
    }
}

/// Returns the rate at which the average node's disk fills, in bytes per second.
pub fn fill_rate(database: &Database) -> f64 {
    let written: u64 = database.nodes.values().map(|node| node.samples_per_second).sum();
    SAMPLE_BYTES * written as f64 * database.factor as f64 / database.nodes.len() as f64
}

pub fn read(draft: &Draft, database: &Database, instance: &Instance, fill_rate: f64) -> Reading {
    let Some((_, node)) = instance.node.filter(|_| instance.is_up()) else { return Reading::Unknown };
    // More nodes would only give an explosion more room.
    let is_growth = database.explosion == Explosion::None;
    if database.copies_without_room > 0 && is_growth {
        return Reading::Short(Need::Replicas { count: database.copies_without_room });
    }

    let series = node.series_share.filter(|share| *share >= SHARE_MAX && is_growth);
    let is_relieved = instance.claim.is_some_and(|claim| moves_with_shards(claim, node));
    let disk = || {
        disk(draft, database, node, fill_rate).filter(|_| is_relieved && !storage::can_grow(draft, instance))
    };
    match series.map(|share| Need::Series { share }).or_else(disk) {
        Some(need) => Reading::Short(need),
        None if node.series_share.is_some() && node.disk_share.is_some() => Reading::Room,
        None => Reading::Unknown,
    }
}

/// Returns whether much of the used space would move. Snapshots do not, nor the files of others on a shared disk.
fn moves_with_shards(claim: &Claim, node: &Node) -> bool {
    // Catalogs can be as large as the samples, and move too.
    let is_own = storage::has_own_file_system(claim, node) || node.bytes_data >= node.bytes_used / 4;
    is_own && node.bytes_snapshots <= node.bytes_used / 2
}

fn disk(draft: &Draft, database: &Database, node: &Node, fill_rate: f64) -> Option<Need> {
    let share = node.disk_share?;
    if share >= SHARE_MAX {
        return Some(Need::Disk { share });
    }

    let move_s = node.bytes_data / database.throttle.unwrap_or(MOVE_BYTES_PER_SECOND).max(1);
    let until_relief_s = move_s + (super::delay(draft.spec).0 + RELIEF.0) / 1_000;
    let usable = node.bytes_total.saturating_sub(node.bytes_reserved).max(1);
    let projected = share + fill_rate * until_relief_s as f64 / usable as f64;
    (projected >= PROJECTED_SHARE_MAX).then_some(Need::Filling { share, projected })
}
