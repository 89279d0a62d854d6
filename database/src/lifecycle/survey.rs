//! Measures removals on all nodes, and has them free the space. `docs/format/transport.md` has the messages.
//!
//! A copy may have missed writes, so each shard counts with the largest numbers of any copy.

use super::Retention;
use cluster_core::placement::NodeId;
use cluster_node::Subject;
use common::time::print_rfc3339;
use futures_util::future::join_all;
use model::{Deletion, Replica, Shard, ShardSet, namespace};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage::{Loss, Removal};

/// Maximum number of rows that a node reads for one question, before it extrapolates.
pub(super) const ROWS_MAX: u64 = 200_000_000;
/// Maximum number of removals in one question.
const REMOVALS_MAX: usize = 32;
const MEASURE_TIMEOUT_MS: u64 = 10_000;

#[derive(Clone, Message)]
pub(super) struct Question {
    #[prost(message, repeated, tag = "1")]
    pub removals: Vec<EncodedRemoval>,
    /// The number of the last deletion that the node must have applied.
    #[prost(sint64, tag = "2")]
    pub deleted: i64,
    /// Whether the samples above the node's size limit are removed too.
    #[prost(bool, tag = "3")]
    pub has_excess: bool,
    #[prost(message, optional, tag = "4")]
    pub reclaim: Option<super::purge::Reclaim>,
}

/// A [`Removal`] of one namespace.
#[derive(Clone, Message)]
pub(super) struct EncodedRemoval {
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
pub(super) struct Answer {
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
    pub(super) nodes: BTreeMap<NodeId, Loss>,
    pub(super) doubt: Option<String>,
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

pub(super) fn amount(loss: &Loss) -> api::Amount {
    api::Amount { samples: loss.samples, bytes: loss.bytes, oldest: loss.oldest.map(print_rfc3339) }
}

impl Retention {
    pub(super) fn answer_peers(self: &Arc<Self>) {
        let weak = Arc::downgrade(self);
        self.env.cluster.answer_about(Subject::Removals, move |question| {
            Some(weak.upgrade()?.answer(Question::decode(question).ok()?)?.encode_to_vec())
        });
    }

    /// Returns the shards of which a node has a complete copy.
    pub(super) fn shards_of(&self, node: NodeId) -> ShardSet {
        let view = self.env.cluster.view();
        let all = (0..view.shards()).map(|shard| Shard(shard as u16));
        all.filter(|shard| view.placement.holding(*shard).contains(&node)).collect()
    }

    /// Blocks.
    fn answer(&self, Question { removals, deleted, has_excess, reclaim }: Question) -> Option<Answer> {
        let engine = Some(&self.env.engine).filter(|engine| engine.deleted() >= deleted)?;
        let shards = self.shards_of(self.env.cluster.me());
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
            let losses = engine.measure(&removal, &shards, ROWS_MAX / removals.len() as u64);
            Some(Losses {
                by_shard: losses.into_iter().map(|(shard, loss)| (shard.0.into(), loss)).collect(),
            })
        };
        Some(Answer {
            losses: removals.iter().map(measure).collect::<Option<_>>()?,
            doubt: self.env.clock().doubt().map(|doubt| doubt.to_string()),
            failure: reclaim.and_then(|reclaim| self.reclaim(reclaim).err()).map(|error| error.to_string()),
        })
    }

    /// Returns the answers that arrive in time.
    pub(super) async fn ask(
        self: &Arc<Self>,
        nodes: Vec<NodeId>,
        question: &Question,
        timeout_ms: u64,
    ) -> BTreeMap<NodeId, Answer> {
        let ask = async |node: NodeId| {
            let answer = if node == self.env.cluster.me() {
                let retention = self.clone();
                let question = question.clone();
                self.env.blocking("removals", move || retention.answer(question)).await.ok()??
            } else {
                let bytes = question.encode_to_vec();
                Answer::decode(self.env.cluster.ask_about(Subject::Removals, node, &bytes, timeout_ms).await?)
                    .ok()?
            };
            Some((node, answer))
        };
        join_all(nodes.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Measures removals of the named namespaces. See [`Question::has_excess`].
    pub(crate) async fn measure(
        self: &Arc<Self>,
        removals: &[(String, Removal)],
        has_excess: bool,
    ) -> Survey {
        let view = self.env.cluster.view();
        let asked = view.nodes.keys().filter(|node| **node == view.me || view.answers(**node));
        let mut survey =
            Survey { nodes: asked.map(|node| (*node, Loss::default())).collect(), ..Survey::default() };
        for removals in removals.chunks(REMOVALS_MAX) {
            let encode = |(name, one): &(String, Removal)| {
                let lists = [&one.before[..], &one.after, &one.replaced];
                let [before, after, replaced] = lists.map(|list| list.iter().map(Deletion::encode).collect());
                EncodedRemoval { namespace: name.clone(), before, after, horizon: one.horizon, replaced }
            };
            let deleted = self.env.engine.deleted();
            let question = Question {
                removals: removals.iter().map(encode).collect(),
                deleted,
                has_excess,
                reclaim: None,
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
