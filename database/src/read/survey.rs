//! Asks all nodes about their stored rows, including hidden ones. `docs/format/transport.md` has the messages.
//!
//! A copy may have missed writes, so each shard counts with the largest numbers of any copy.

use crate::Error;
use crate::namespace::Namespace;
use crate::resources::Environment;
use cluster_core::placement::NodeId;
use cluster_core::quorum::{self, Consistency};
use cluster_core::view::View;
use cluster_node::Subject;
use common::time::print_rfc3339;
use model::{Deletion, Matcher, Replica, Shard, ShardSet, TimeRange, namespace};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage::{Loss, Removal};

/// Maximum number of rows that a node reads for one question, before it extrapolates.
pub(crate) const ROWS_MAX: u64 = 200_000_000;
/// Maximum number of removals in one question.
const REMOVALS_MAX: usize = 32;
const MEASURE_TIMEOUT_MS: u64 = 10_000;

#[derive(Clone, Message)]
pub(crate) struct Question {
    #[prost(message, repeated, tag = "1")]
    pub removals: Vec<EncodedRemoval>,
    /// The number of the last deletion that the node must have applied.
    #[prost(sint64, tag = "2")]
    pub deleted: i64,
    /// Whether the samples above the node's size limit are removed too.
    #[prost(bool, tag = "3")]
    pub has_excess: bool,
    #[prost(message, optional, tag = "4")]
    pub reclaim: Option<Reclaim>,
    /// Whether the node only searches for a sample of each removal's first deletion. Earlier releases measure instead.
    #[prost(bool, tag = "5")]
    pub is_search: bool,
}

/// The part of a purge that each node does itself.
#[derive(Clone, Copy, prost::Message)]
pub(crate) struct Reclaim {
    /// If set, the storage ends its grace period for all namespaces, provided that it has this retention.
    #[prost(uint64, optional, tag = "1")]
    pub retention_ms: Option<u64>,
    #[prost(bool, tag = "2")]
    pub trusts_clock: bool,
    /// Whether blocks with deleted rows are rewritten.
    #[prost(bool, tag = "3")]
    pub cleans: bool,
    /// Whether the summaries that are due are written.
    #[prost(bool, tag = "4")]
    pub summarizes: bool,
}

/// A [`Removal`] of one namespace.
#[derive(Clone, Message)]
pub(crate) struct EncodedRemoval {
    #[prost(string, tag = "1")]
    namespace: String,
    #[prost(bytes = "vec", repeated, tag = "2")]
    before: Vec<Vec<u8>>,
    #[prost(bytes = "vec", repeated, tag = "3")]
    after: Vec<Vec<u8>>,
    #[prost(sint64, tag = "4")]
    horizon: i64,
    #[prost(bytes = "vec", repeated, tag = "5")]
    replaced: Vec<Vec<u8>>,
}

#[derive(Message)]
pub(crate) struct Answer {
    /// One for each removal.
    #[prost(message, repeated, tag = "1")]
    losses: Vec<Losses>,
    /// The reason why the node doubts its clock.
    #[prost(string, optional, tag = "2")]
    doubt: Option<String>,
    /// The reason why it has not freed the space.
    #[prost(string, optional, tag = "3")]
    pub failure: Option<String>,
}

#[derive(Message)]
struct Losses {
    #[prost(btree_map = "uint32, message", tag = "1")]
    by_shard: BTreeMap<u32, Loss>,
}

/// The result of measuring removals.
#[derive(Default)]
pub(crate) struct Survey {
    /// For each removal, its effect on one copy of all shards.
    pub losses: Vec<Loss>,
    /// For each node that has answered, the effect of all removals on it.
    pub(crate) nodes: BTreeMap<NodeId, Loss>,
    pub(crate) doubt: Option<String>,
    /// Whether the copies of a shard differ. Together they may then have more than the largest.
    pub is_uneven: bool,
    /// The part of this node.
    pub local: api::Amount,
    /// One for each node that has not answered.
    pub warnings: Vec<String>,
}

pub(crate) fn describe(namespace: &str, loss: &Loss) -> api::Removal {
    let Loss { series, samples, summaries, bytes, is_estimate, .. } = *loss;
    // An interval begins one millisecond after a round time.
    let [lost_from, lost_to] =
        [loss.lost_from, loss.lost_to].map(|ms| Some(print_rfc3339(ms? / 1000 * 1000)));
    let namespace = namespace.to_owned();
    api::Removal {
        namespace,
        series,
        samples,
        summaries,
        bytes,
        lost_samples: loss.lost,
        lost_from,
        lost_to,
        is_estimate,
        undo: None,
    }
}

pub(crate) fn amount(loss: &Loss) -> api::Amount {
    api::Amount { samples: loss.samples, bytes: loss.bytes, oldest: loss.oldest.map(print_rfc3339) }
}

/// Returns whether the answers to a search have a sample. The error is a shard for which they prove neither.
fn has_any(view: &View, consistency: Consistency, answers: &BTreeMap<NodeId, Answer>) -> Result<bool, Shard> {
    let by_shard = |node: &NodeId| Some(&answers.get(node)?.losses.first()?.by_shard);
    if answers.keys().filter_map(by_shard).flat_map(BTreeMap::values).any(|loss| loss.series > 0) {
        return Ok(true);
    }
    let is_unknown = |shard: &Shard| {
        let (readers, need) = quorum::readers(view.placement.replicas(*shard), consistency);
        let losses = readers.iter().filter_map(|node| by_shard(node)?.get(&shard.0.into()));
        losses.filter(|loss| !loss.is_estimate).count() < need
            || view.open_gaps().any(|gap| gap.shard() == *shard)
    };
    ShardSet::all(view.shards()).iter().find(is_unknown).map_or(Ok(false), Err)
}

impl Environment {
    /// Returns the shards of which a node has a complete copy.
    pub(crate) fn shards_of(&self, node: NodeId) -> ShardSet {
        let view = self.cluster.view();
        let all = (0..view.shards()).map(|shard| Shard(shard as u16));
        all.filter(|shard| view.placement.holding(*shard).contains(&node)).collect()
    }

    /// Answers all but [`Question::reclaim`]. Blocks.
    pub(crate) fn answer(&self, question: &Question) -> Option<Answer> {
        let &Question { ref removals, deleted, has_excess, is_search, .. } = question;
        let engine = Some(&self.engine).filter(|engine| engine.deleted() >= deleted)?;
        let shards = self.shards_of(self.cluster.me());
        let excess = engine.oldest_within_size().filter(|_| has_excess);
        let measure = |one: &EncodedRemoval| {
            let decode = |all: &[Vec<u8>]| {
                all.iter().map(|bytes| Deletion::decode(0, bytes)).collect::<Option<Vec<_>>>()
            };
            let mut after = decode(&one.after)?;
            after.extend(
                excess.map(|end| Deletion::expiry(vec![vec![namespace::matcher(&one.namespace)]], end)),
            );
            let removal = Removal {
                before: decode(&one.before)?,
                after,
                horizon: one.horizon,
                replaced: decode(&one.replaced)?,
            };
            let losses = if is_search {
                let Deletion { selectors, range, .. } = removal.after.first()?;
                let found = engine.has_samples(selectors, *range, &shards).into_iter();
                found
                    .map(|(shard, is_found)| (shard, Loss { series: is_found.into(), ..Loss::default() }))
                    .collect()
            } else {
                engine.measure(&removal, &shards, ROWS_MAX / removals.len() as u64)
            };
            Some(Losses {
                by_shard: losses.into_iter().map(|(shard, loss)| (shard.0.into(), loss)).collect(),
            })
        };
        Some(Answer {
            losses: removals.iter().map(measure).collect::<Option<_>>()?,
            doubt: self.clock().doubt().map(|doubt| doubt.to_string()),
            failure: None,
        })
    }

    /// Returns the answers that arrive in time.
    pub(crate) async fn ask(
        self: &Arc<Self>,
        nodes: Vec<NodeId>,
        question: &Question,
        timeout_ms: u64,
    ) -> BTreeMap<NodeId, Answer> {
        let questions = nodes.into_iter().map(|node| (node, question.clone())).collect();
        let env = self.clone();
        self.ask_nodes("removals", Subject::Removals, questions, timeout_ms, move |question| {
            env.answer(&question)
        })
        .await
    }

    /// Returns the nodes that are worth asking.
    fn reachable_nodes(&self) -> Vec<NodeId> {
        let view = self.cluster.view();
        view.nodes.keys().copied().filter(|node| *node == view.me || view.answers(*node)).collect()
    }

    /// Returns whether any copy has a sample of a client's `selectors` in `times`, even a hidden one.
    ///
    /// # Errors
    /// Fails if none was found, but the undamaged copies that have answered may lack an acknowledged sample.
    pub(crate) async fn has_stored_samples(
        self: &Arc<Self>,
        namespace: &Namespace,
        selectors: &[Vec<Matcher>],
        times: TimeRange,
    ) -> Result<bool, Error> {
        let view = self.cluster.view();
        let selectors = selectors.iter().map(|one| namespace::confine(namespace.name(), one)).collect();
        let removal = EncodedRemoval {
            namespace: namespace.name().to_owned(),
            after: vec![Deletion { number: 0, selectors, range: times }.encode()],
            horizon: i64::MAX,
            ..EncodedRemoval::default()
        };
        let question = Question {
            removals: vec![removal],
            deleted: self.engine.deleted(),
            is_search: true,
            ..Question::default()
        };
        let answers = self.ask(self.reachable_nodes(), &question, MEASURE_TIMEOUT_MS).await;
        has_any(&view, namespace.config.complete_consistency(), &answers).map_err(|shard| Error::Overloaded {
            message: format!(
                "it is unknown whether `{}` has such samples, because too few undamaged copies of shard {} answer; see `sarsen status`",
                namespace.name(),
                shard.0
            ),
            key: "busy",
            retry_after_s: 5,
        })
    }

    /// Measures removals of the named namespaces. See [`Question::has_excess`].
    pub(crate) async fn measure(
        self: &Arc<Self>,
        removals: &[(String, Removal)],
        has_excess: bool,
    ) -> Survey {
        let view = self.cluster.view();
        let asked = self.reachable_nodes().into_iter();
        let mut survey =
            Survey { nodes: asked.map(|node| (node, Loss::default())).collect(), ..Survey::default() };
        for removals in removals.chunks(REMOVALS_MAX) {
            let encode = |(name, one): &(String, Removal)| {
                let lists = [&one.before[..], &one.after, &one.replaced];
                let [before, after, replaced] = lists.map(|list| list.iter().map(Deletion::encode).collect());
                EncodedRemoval { namespace: name.clone(), before, after, horizon: one.horizon, replaced }
            };
            let deleted = self.engine.deleted();
            let question = Question {
                removals: removals.iter().map(encode).collect(),
                deleted,
                has_excess,
                ..Question::default()
            };
            let mut answers =
                self.ask(survey.nodes.keys().copied().collect(), &question, MEASURE_TIMEOUT_MS).await;
            let mut largest = vec![BTreeMap::<u32, Loss>::new(); removals.len()];
            survey.nodes.retain(|node, total| {
                let Some(Answer { losses, doubt, .. }) = answers.remove(node) else { return false };
                survey.doubt = survey
                    .doubt
                    .take()
                    .or(doubt.map(|doubt| format!("node {}: {doubt}", view.address_of(*node))));
                for (Losses { by_shard }, largest) in losses.into_iter().zip(&mut largest) {
                    let own = Loss::of_parts(by_shard.values().copied(), self.shards_of(*node).len());
                    *total = total.join(own, u64::saturating_add);
                    for (shard, loss) in by_shard {
                        survey.is_uneven |= largest.get(&shard).is_some_and(|known| {
                            (known.lost, known.lost_from, known.lost_to)
                                != (loss.lost, loss.lost_from, loss.lost_to)
                        });
                        largest
                            .entry(shard)
                            .and_modify(|known| *known = known.join(loss, u64::max))
                            .or_insert(loss);
                    }
                }
                true
            });
            survey.losses.extend(
                largest.into_iter().map(|one| Loss::of_parts(one.into_values(), view.shards() as usize)),
            );
        }
        let silent =
            view.nodes.keys().filter(|node| !removals.is_empty() && !survey.nodes.contains_key(node));
        let warn = |node: &NodeId| {
            format!(
                "node {} is not counted: it does not answer, or has an earlier release",
                view.address_of(*node)
            )
        };
        Survey {
            warnings: silent.map(warn).collect(),
            local: survey.nodes.get(&view.me).map(amount).unwrap_or_default(),
            ..survey
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_core::placement::{Domain, Node, NodeState, Placement, Policy, compute};
    use std::num::{NonZeroU8, NonZeroU32};

    #[test]
    fn only_enough_exact_answers_prove_that_there_is_no_sample() {
        let node = |id| Node {
            id: NodeId(id),
            domain: Domain::default(),
            capacity: NonZeroU32::MIN,
            state: NodeState::Up,
        };
        let nodes = [1, 2, 3].map(node);
        let empty = Placement::empty(1).unwrap();
        let policy = Policy { replication_factor: NonZeroU8::new(3).unwrap(), shards: 1 };
        let view =
            View::at_rest(1, NodeId(1), &nodes, 3, empty.adopt(&compute(&empty, &nodes, &policy).unwrap()));
        let check = |consistency, losses: &[Option<Loss>]| {
            let answer = |loss: &Option<Loss>| Answer {
                losses: vec![Losses { by_shard: loss.map(|loss| (0, loss)).into_iter().collect() }],
                ..Answer::default()
            };
            has_any(&view, consistency, &(1..).map(NodeId).zip(losses.iter().map(answer)).collect()).ok()
        };
        let none = Some(Loss::default());
        let estimate = Some(Loss { is_estimate: true, ..Loss::default() });
        let found = Some(Loss { series: 1, ..Loss::default() });
        assert_eq!(check(Consistency::Majority, &[none, None, none]), Some(false));
        assert_eq!(check(Consistency::Majority, &[none, none, found]), Some(true));
        assert_eq!(check(Consistency::Majority, &[none, None, estimate]), None);
        assert_eq!(check(Consistency::Majority, &[none]), None);
        assert_eq!(check(Consistency::All, &[none, none]), None);
    }
}
