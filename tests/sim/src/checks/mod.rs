//! The simulator's checks. This file checks placements and the final state; the submodules check individual steps
//! and responses.

pub mod control;
pub mod queries;
pub mod reads;
pub mod served;
mod violation;
pub mod writes;

pub use violation::{Check, Violation};

use super::operator;
use super::values::rows;
use super::world::{Env, Out, World};
use cluster_core::jobs::Kind;
use cluster_core::placement::{Domain, Node, NodeId, NodeState, Phase, Placement, Policy, compute};
use cluster_core::quorum::{Consistency, blocking, readers};
use cluster_core::view::{Peer, View};
use model::value::Value;
use model::{Digest, Replica, Samples, Selection, SeriesId, Shard, ShardSet, Share, Source, TimeRange};
use std::collections::{BTreeMap, BTreeSet};
use std::num::{NonZeroU8, NonZeroU32};
use std::sync::Arc;

/// Time before their expiry from which samples are no longer repaired (guarantee C1).
const EXPIRING_MS: i64 = 4 * 3_600_000;

/// Returns whether there are gaps, and all are those of nodes that have lost their disks or been removed since.
pub fn has_only_gaps_of_lost_disks(world: &World) -> bool {
    let Some((_, view)) = &world.env.newest else { return false };
    let is_lost = |node| world.env.lost.contains_key(&node) || !view.nodes.contains_key(&node);
    view.gaps().next().is_some() && view.gaps().all(|(_, gap)| is_lost(gap.node()))
}

/// Describes why the cluster has not converged, or returns `None` if all views and replica digests agree.
pub fn unequal(world: &World) -> Option<String> {
    unequal_outside(world, None)
}

/// Like [`unequal`], without the rows in `skipped`.
pub fn unequal_outside(world: &World, skipped: Option<TimeRange>) -> Option<String> {
    if world.coming() > 0 {
        return Some(format!("{} nodes have not started yet", world.coming()));
    }
    if let Some(step) = world.errand_left() {
        return Some(format!("the operator has not finished {step:?}"));
    }
    let nodes = world.serving().count();
    let processes: Vec<_> = world.processes().collect();
    if processes.len() < nodes {
        return Some(format!("{} of {nodes} processes run", processes.len()));
    }
    let (_, first) = processes[0];
    let Some(view) = first.view() else { return Some("the first node has no view".into()) };
    // A node that lost its disk and was never removed stays in the view as `Lost`.
    let there = view.nodes.values().filter(|peer| peer.state != NodeState::Lost).count();
    if there != nodes || view.leader.is_none() {
        let (jobs, outlook) = (&view.jobs, first.node().map(|node| node.status().outlook));
        return Some(format!(
            "{there} nodes of {nodes} and leader {:?}; jobs {jobs:?}, outlook {outlook:?}",
            view.leader
        ));
    }
    if let Some((_, gap)) = view.gaps().next() {
        let damage = Vec::from_iter(
            processes.iter().filter_map(|(_, one)| one.replica()).flat_map(|engine| engine.damage()),
        );
        return Some(format!("a gap stays: {gap:?}; damage: {damage:?}"));
    }
    for (machine, process) in &processes {
        let Some(other) = process.view() else { return Some(format!("{machine} has no view")) };
        let same = other.placement == view.placement
            && other.namespaces == view.namespaces
            && other.leader == view.leader
            && other.nodes.keys().eq(view.nodes.keys());
        if !same {
            return Some(format!(
                "{machine} sees another cluster: epoch {} and {}",
                other.epoch(),
                view.epoch()
            ));
        }
    }
    for (machine, process) in &processes {
        let Some(engine) = process.replica() else { return Some(format!("{machine} has no engine")) };
        let Some(node) = process.node() else { return Some(format!("{machine} does not serve")) };
        if let Some((gone, _)) =
            node.status().hints.waiting.iter().find(|(node, _)| view.gone.contains_key(node))
        {
            return Some(format!("{machine} keeps hints for {gone}, which was removed"));
        }
        let held = view.held_by(process.id());
        let others =
            (0..view.shards()).map(|shard| Shard(shard as u16)).filter(|shard| !held.contains(*shard));
        for shard in others {
            if !matches!(engine.digest(shard, TimeRange::ALL), Ok(digest) if digest == Digest::default()) {
                return Some(format!("{machine} still has data of {shard:?}, which has moved away"));
            }
        }
    }
    // Nodes remove expired samples at different times, and do not repair those that are about to expire.
    let expiring = view.retention_ms().map_or(i64::MIN, |ms| first.clock().now().0 - ms + EXPIRING_MS);
    let visible = TimeRange::new(expiring.min(view.details.held_from().unwrap_or(i64::MAX)), i64::MAX);
    let compared = match skipped {
        Some(skipped) => {
            vec![
                TimeRange::new(visible.min.0, skipped.min.0 - 1),
                TimeRange::new(skipped.max.0 + 1, i64::MAX),
            ]
        }
        None => vec![visible],
    };
    let copies = nodes.min(usize::from(view.replication_factor));
    for (_, process) in &processes {
        let jobs = process.view().into_iter().flat_map(|view| &view.jobs);
        // A replication factor above the node count keeps its job active until more nodes join.
        let waits =
            |kind: &Kind| matches!(kind, Kind::ReplicationFactor { to, .. } if usize::from(*to) > nodes);
        if let Some((id, job)) = { jobs }.find(|(_, job)| job.is_active() && !waits(&job.kind)) {
            return Some(format!("job {id} ({}) should have ended", job.kind));
        }
    }
    for number in 0..view.shards() {
        let shard = Shard(number as u16);
        let replicas = copies_of(view, shard);
        if view.placement.phase(shard) != Phase::Settled || replicas.len() != copies {
            return Some(format!("shard {number} should have {copies} copies and not move: {replicas:?}"));
        }
        let mut first = None;
        for replica in replicas {
            let Some((machine, process)) = processes.iter().find(|(_, process)| process.id() == replica.node)
            else {
                return Some(format!("shard {number} is placed on a node that does not exist"));
            };
            let engine = process.replica()?;
            if engine.damage().iter().any(|damage| damage.shard == shard) {
                return Some(format!("shard {number} is damaged on {machine}"));
            }
            match compared.iter().map(|range| engine.digest(shard, *range)).sum::<Result<Digest, _>>() {
                Err(e) => return Some(format!("shard {number} on {machine}: {e}")),
                Ok(digest) => {
                    let (other, expected) = *first.get_or_insert((*machine, digest));
                    if expected != digest {
                        return Some(format!(
                            "shard {number} is {expected:?} on {other} and {digest:?} on {machine}"
                        ));
                    }
                }
            }
        }
    }
    misplaced(view)
}

/// Describes a node that holds memory for requests, or returns `None` if there is none.
pub fn memory_of_requests(world: &World) -> Option<String> {
    for (machine, process) in world.processes() {
        for share in [Share::Writes, Share::Queries] {
            let bytes = process.ledger().used(share);
            if bytes > 0 {
                return Some(format!("{machine} holds {bytes} bytes for {} that have ended", share.as_str()));
            }
        }
    }
    None
}

/// Returns the replicas that must exist at the end of a run. Excludes lost nodes while there are too few other nodes:
/// the placement then keeps them listed because they may return.
fn copies_of(view: &View, shard: Shard) -> Vec<&cluster_core::placement::Replica> {
    let is_lost = |peer: &Peer| peer.state == NodeState::Lost;
    let is_short = view.nodes.values().filter(|peer| !is_lost(peer)).count() < view.replication_factor.into();
    let is_awaited = |node: &NodeId| is_short && view.nodes.get(node).is_some_and(is_lost);
    view.placement.replicas(shard).iter().filter(|replica| !is_awaited(&replica.node)).collect()
}

/// Describes the first shard whose replicas differ from the target placement.
fn misplaced(view: &View) -> Option<String> {
    let nodes: Vec<Node> = view.nodes.iter().filter_map(|(id, peer)| placed(*id, peer)).collect();
    let replication_factor = NonZeroU8::new(view.replication_factor)?;
    let policy = Policy { replication_factor, shards: view.shards() };
    let target = match compute(&view.placement, &nodes, &policy) {
        Ok(target) => target,
        Err(e) => return Some(format!("cannot compute a placement: {e}")),
    };
    let holders = nodes.iter().filter(|node| node.state.has_share());
    let zones: BTreeSet<&Domain> = holders.map(|node| &node.domain).collect();
    for (number, wanted) in target.shards.iter().enumerate() {
        let shard = Shard(number as u16);
        let mut have: Vec<NodeId> = view.placement.replicas(shard).iter().map(|r| r.node).collect();
        // Check the zone spread independently of the placement algorithm.
        let spread: BTreeSet<&Domain> =
            have.iter().filter_map(|id| Some(&view.nodes.get(id)?.zone)).collect();
        if spread.len() < zones.len().min(have.len()) {
            return Some(format!("shard {number} is on {have:?}, in {spread:?} of {zones:?}"));
        }
        have.sort_unstable();
        if have != *wanted {
            return Some(format!("shard {number} is on {have:?} and should be on {wanted:?}"));
        }
    }
    None
}

fn placed(id: NodeId, peer: &Peer) -> Option<Node> {
    let capacity = NonZeroU32::new(peer.capacity)?;
    Some(Node { id, domain: peer.zone.clone(), capacity, state: peer.state })
}

/// Checks a machine's new view against its earlier views, including those from before a restart.
///
/// Epochs must not decrease, an epoch must have the same placement on every node, and no change may drop a required
/// replica.
pub fn follows(out: &mut Out<'_>, before: Option<&View>, view: &Arc<View>) {
    let (me, epoch) = (out.me, view.epoch());
    let known = std::mem::replace(&mut out.env.epochs[me], epoch);
    // A node that has never served has not used any epoch, so its epoch may decrease.
    if epoch < known && out.env.served.contains(&view.me) {
        out.env.violated(Check::ControlPlane, format!("the epoch of {me} goes back from {known} to {epoch}"));
    }
    if *out.env.placements.entry(epoch).or_insert_with(|| view.placement.clone()) != view.placement {
        out.env.violated(
            Check::ControlPlane,
            format!("{me} sees another placement of epoch {epoch} than others"),
        );
    }
    if !view.nodes.contains_key(&view.me) {
        out.env.violated(Check::ControlPlane, format!("{me} knows that it was removed, but keeps running"));
    }
    out.env.ghosts[me].holds(view.held_by(view.me));
    let now_ms = out.now_ms();
    for gone in view.gone.keys() {
        out.env.informed.entry((view.me, *gone)).or_insert(now_ms);
    }
    let Some(before) = before.filter(|before| before.has_data) else { return };
    // A copy may have begun to count as complete.
    out.env.ghosts[me]
        .require_listed(|shard| before.placement.replicas(shard) != view.placement.replicas(shard));

    // Accepting a loss ends moves in any phase.
    if out.env.abandoned.iter().any(|node| view.gone.contains_key(node) && !before.gone.contains_key(node)) {
        return;
    }
    for number in 0..view.shards() {
        let shard = Shard(number as u16);
        let (then, now) = (&before.placement, &view.placement);
        // A move that only drops a replica may be rolled back.
        let is_back = now.old_replicas(shard) == then.old_replicas(shard);
        if then.phase(shard) == Phase::CutOver && now.changed(shard) > then.changed(shard) && !is_back {
            ends(out, before, shard);
        }
        let count = |placement: &Placement, counts: &dyn Fn(&NodeId) -> bool| {
            let (may, _) = readers(placement.replicas(shard), Consistency::Majority);
            may.iter().filter(|node| counts(node)).count()
        };
        // The old count omits nodes removed since (no move dropped them) and lost nodes (a move may drop them).
        let had = count(then, &|node| view.nodes.get(node).is_some_and(|peer| peer.state != NodeState::Lost));
        // The new count includes nodes removed between the two views: the removal may have followed the move.
        let have = count(now, &|node| !before.gone.contains_key(node));
        let wanted = view.replication_factor.min(before.replication_factor);
        // A node that skipped epochs may have missed a lower replication factor, or a move to a node that has since
        // been removed. The other nodes check those steps.
        if have < had.min(usize::from(wanted)) && epoch <= before.epoch() + 1 {
            out.env.violated(
                Check::Moves,
                format!("{me} sees {have} whole copies of shard {number} in epoch {epoch}, and {had} before"),
            );
        }
    }
}

/// If `view` is newer than any seen so far (by `applied` state changes), records it and checks that the change keeps
/// all acknowledged rows readable.
fn is_news(env: &mut Env, view: &Arc<View>, applied: u64) {
    if env.newest.as_ref().is_some_and(|(known, _)| *known >= applied) {
        return;
    }
    let before = env.newest.replace((applied, view.clone()));
    if let Some((_, before)) = &before {
        operator::follows(env, before, view);
    }
    if let Some(gap) = view.open_gaps().next().filter(|_| !env.swarm.exceeds_tolerance) {
        return env.violated(Check::Gaps, format!("the cluster tolerates its faults, but records {gap:?}"));
    }
    let is_new = |shard: Shard| {
        let known = before.as_ref().map(|(_, known)| &known.placement);
        known.is_none_or(|known| known.changed(shard) < view.placement.changed(shard))
    };
    let shards = (0..view.shards()).map(|shard| Shard(shard as u16));
    for shard in shards.filter(|shard| is_new(*shard)) {
        let replicas = view.placement.replicas(shard).iter();
        let all: Vec<_> = replicas.map(|r| (env.home(r.node), r.state)).collect();
        env.note(format_args!("epoch {}: {shard:?} is at {all:?}", view.epoch()));
    }
    if !view.has_data {
        return;
    }
    for number in 0..view.shards() {
        let holding = view.placement.holding(Shard(number as u16));
        let left = holding.iter().filter(|node| view.nodes.contains_key(node)).count();
        if left < blocking(holding.len()) {
            let epoch = view.epoch();
            return env.violated(
                Check::Moves,
                format!(
                    "epoch {epoch}: too many of the holders of shard {number}, {holding:?}, were removed"
                ),
            );
        }
    }
    for number in 0..env.values.len() {
        let id = view.key.id(env.values.labels(number).as_bytes());
        let shard = id.shard(view.shards());
        if !is_new(shard) {
            continue;
        }
        let mut rows = env.ledger.acknowledged_of(&env.values, number);
        if let Some(why) = rows.find_map(|(t, value)| unreadable(env, shard, (id, t), &value)) {
            drop(rows);
            return env.violated(Check::Readable, format!("epoch {}: series {number}, {why}", view.epoch()));
        }
    }
}

/// Explains how a majority read under the newest placement could miss an acknowledged row. Returns `None` if every read
/// majority includes a replica with the row.
pub fn unreadable(env: &Env, shard: Shard, (id, t): (SeriesId, i64), value: &Value) -> Option<String> {
    let (_, view) = env.newest.as_ref()?;
    let (may, need) = readers(view.placement.replicas(shard), Consistency::Majority);
    // A node that lost its disk no longer answers reads.
    let answers = may.iter().filter(|node| !env.lost.contains_key(node));
    // An abandoned node that stays listed only makes reads and new copies need all remaining replicas.
    let lacks = |node: &&NodeId| {
        !env.abandoned.contains(node) && !env.ghost(**node).is_some_and(|ghost| ghost.has(id, t, value))
    };
    let lacking: Vec<&NodeId> = answers.filter(lacks).collect();
    let epoch = view.epoch();
    // A new replica is copied from a set that intersects every majority, so a majority must have held the row. Replicas
    // that were lost since count too.
    let without = may.iter().filter(lacks).count();
    if view.placement.phase(shard) == Phase::Settled
        && may.len() - without < Consistency::Majority.need(may.len())
    {
        return Some(format!(
            "in epoch {epoch} {without} of {may:?} never had what was acknowledged at {t} of {shard:?}"
        ));
    }
    (lacking.len() >= need)
        .then(|| format!("{shard:?} is read from {may:?} in epoch {epoch}, and {lacking:?} lack what was acknowledged at {t}"))
}

/// Checks that no majority of the old replicas can still serve reads under the pre-cut-over placement when a move ends.
/// This includes removed nodes, which may not know of their removal.
fn ends(out: &mut Out<'_>, before: &View, shard: Shard) {
    let (old, since) = (before.placement.old_replicas(shard), before.placement.changed(shard));
    // A node that lost its disk no longer answers reads.
    let may = |node: &&NodeId| out.env.home(**node).is_some_and(|machine| out.env.epochs[machine] < since);
    let behind = old.iter().filter(may).count();
    if behind > old.len() / 2 {
        let (me, all) = (out.me, old.len());
        out.env.violated(Check::Moves, format!(
            "{me} sees the end of the move of {shard:?}, and {behind} of {all} old replicas have not accepted its cut-over of epoch {since}"
        ));
    }
}

/// Checks sample by sample, without trusting digests, that all replicas are equal, have every acknowledged row, and
/// have no row that was never sent.
///
/// # Errors
/// Describes the first difference.
pub fn content(world: &World) -> Result<(), String> {
    let env = world.env_ref();
    let processes: Vec<_> = world.processes().collect();
    let Some(view) = processes.first().and_then(|(_, process)| process.view()) else { return Ok(()) };
    let key = view.key;
    for number in 0..view.shards() {
        let shard = Shard(number as u16);
        let mut first: Option<(usize, BTreeMap<u16, Samples>)> = None;
        for replica in copies_of(view, shard) {
            let there = processes.iter().find(|(_, process)| process.id() == replica.node);
            let Some((machine, engine)) =
                there.and_then(|(machine, process)| Some((*machine, process.replica()?)))
            else {
                return Err(format!("shard {number} has a replica that does not run"));
            };
            let shards: ShardSet = [shard].into_iter().collect();
            let matchers = env.values.matchers(0);
            let selection = Selection {
                matchers,
                range: TimeRange::ALL,
                series_max: usize::MAX,
                shards: Some(shards),
                account: Default::default(),
            };
            let set = engine.select(&selection).map_err(|e| e.to_string())?;
            let mut all = BTreeMap::new();
            for index in 0..set.len() {
                let mut samples = Samples::default();
                set.read(index, TimeRange::ALL, &mut samples).map_err(|e| e.to_string())?;
                let series =
                    env.values.number_of(&set.labels(index)).ok_or("a series that no client wrote")?;
                if !samples.is_empty() {
                    all.insert(series, samples);
                }
            }
            let none = Samples::default();
            for series in 0..env.values.len() {
                if key.id(env.values.labels(series).as_bytes()).shard(view.shards()) != shard {
                    if all.contains_key(&series) {
                        return Err(format!("series {series} is not of shard {number}"));
                    }
                    continue;
                }
                let samples = all.get(&series).unwrap_or(&none);
                let rows = rows(samples);
                let everything = (i64::MIN, i64::MAX);
                let now = (env.schedule.now_ms(), view.deleted);
                let checked = env.ledger.check(&env.values, series, everything, now, rows);
                checked.map_err(|what| format!("replica of shard {number} at {machine}: {what}"))?;
            }
            match &first {
                None => first = Some((machine, all)),
                Some((other, known)) => {
                    if let Some(what) = different(known, &all) {
                        return Err(format!(
                            "shard {number} has equal digests and is different on {other} and {machine}: {what}"
                        ));
                    }
                }
            }
        }
    }
    Ok(())
}

fn different(a: &BTreeMap<u16, Samples>, b: &BTreeMap<u16, Samples>) -> Option<String> {
    if !a.keys().eq(b.keys()) {
        return Some(format!("series {:?} and {:?}", a.keys(), b.keys()));
    }
    for ((series, a), b) in a.iter().zip(b.values()) {
        let (a, b) = (rows(a), rows(b));
        let equal = |(x, y): (&(i64, Value), &(i64, Value))| x.0 == y.0 && x.1.cmp_conflict(&y.1).is_eq();
        if a.len() != b.len() || !a.iter().zip(&b).all(equal) {
            return Some(format!("series {series}: {a:?} and {b:?}"));
        }
    }
    None
}
