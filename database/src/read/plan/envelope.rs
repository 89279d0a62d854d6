//! Carries a plan to the nodes that run the fragments of its query.

use super::confined::Expired;
use super::{Part, ReadPlan};
use crate::namespace::NamespaceId;
use crate::resources::{Resources, Scope};
use cluster_core::quorum::Consistency;
use cluster_node::RunFragment;
use model::downsample::{Resolution, TIMES, Tiers};
use model::fragment::Fragment;
use model::{Deletion, Error, namespace};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The program of a fragment, as it is sent: `docs/format/read.md`.
#[derive(Message)]
struct Envelope {
    #[prost(string, tag = "1")]
    namespace: String,
    #[prost(sint64, optional, tag = "2")]
    oldest: Option<i64>,
    #[prost(bytes = "vec", repeated, tag = "3")]
    rules: Vec<Vec<u8>>,
    #[prost(bytes = "vec", tag = "4")]
    program: Vec<u8>,
    #[prost(sint64, optional, tag = "5")]
    horizon: Option<i64>,
    /// [`Tiers::resolutions`], by their length in milliseconds.
    #[prost(btree_map = "int64, sint64", tag = "6")]
    resolutions: BTreeMap<i64, i64>,
    #[prost(int64, optional, tag = "7")]
    dedup_ms: Option<i64>,
    /// Replaces `namespace` if there is a `dedup_ms`, so that a release that would ignore it refuses the fragment.
    #[prost(string, tag = "8")]
    dedup_namespace: String,
}

impl ReadPlan {
    /// Adds the plan to a fragment.
    pub(super) fn enclose(&self, fragment: &Fragment) -> Result<Fragment, Error> {
        let [Part { namespace, expired, dedup_ms, .. }] = &self.parts[..] else {
            unreachable!("BUG: a federated read is delegated");
        };
        let name_if = |is_used| if is_used { namespace.name.to_string() } else { String::new() };
        let envelope = Envelope {
            namespace: name_if(dedup_ms.is_none()),
            dedup_namespace: name_if(dedup_ms.is_some()),
            dedup_ms: *dedup_ms,
            oldest: expired.oldest,
            rules: expired.rules.iter().map(Deletion::encode).collect(),
            program: fragment.program.clone(),
            horizon: self.summarized_until(),
            resolutions: expired.tiers.resolutions.iter().map(|(one, after)| (one.ms(), *after)).collect(),
        };
        let unrestricted = [Vec::new()];
        let filters = if fragment.filters.is_empty() { &unrestricted[..] } else { &fragment.filters };
        Ok(Fragment {
            filters: self.scope.narrow(filters)?,
            program: envelope.encode_to_vec(),
            ..fragment.clone()
        })
    }

    /// Undoes [`ReadPlan::enclose`]. Returns `None` if the fragment is malformed.
    fn extract(fragment: &Fragment) -> Option<(ReadPlan, Fragment)> {
        let Envelope { namespace, oldest, rules, program, horizon, resolutions, dedup_ms, dedup_namespace } =
            Envelope::decode(&fragment.program[..]).ok()?;
        let namespace = match dedup_ms {
            None => namespace,
            Some(1..) => dedup_namespace,
            Some(_) => return None,
        };
        namespace::check_name(&namespace).ok()?;
        let rules = rules.iter().map(|rule| Deletion::decode(0, rule)).collect::<Option<_>>()?;
        let resolutions = resolutions.into_iter().map(|(ms, after)| Some((Resolution::from_ms(ms)?, after)));
        let horizon = horizon.map_or(i64::MIN, |horizon| horizon.min(TIMES.max.0));
        let tiers = Tiers { horizon, resolutions: resolutions.collect::<Option<_>>()? };

        let part = Part {
            namespace: NamespaceId { name: namespace.into(), generation: 0 },
            expired: Expired { oldest, rules, tiers, sampled: None },
            dedup_ms,
            consistency: Consistency::Majority,
            // The asking node reads the groups itself.
            rolled_up: Arc::default(),
        };
        let scope = Scope {
            filters: fragment.filters.clone(),
            account: fragment.account.clone(),
            ..Scope::default()
        };
        Some((ReadPlan { scope, parts: vec![part] }, Fragment { program, ..fragment.clone() }))
    }
}

/// Returns the callback for [`cluster_node::Options::run_fragment`]. A fragment bypasses the query gate, because its
/// query has passed the gate of another node, and waiting in two gates could deadlock.
pub fn fragment_runner(resources: Arc<Resources>) -> RunFragment {
    Arc::new(move |source, fragment, shards| {
        let (plan, fragment) = ReadPlan::extract(fragment).ok_or("the fragment is malformed")?;
        let source = plan.open(|_| source.clone());
        let threads = (resources.settings)().query.threads;
        query::run_fragment(&source, &fragment, shards, threads).map_err(|error| error.to_string())
    })
}
