//! Collects the state of a namespace's groups from the nodes that evaluate them.

use super::Ruler;
use crate::Group;
use crate::report::{GroupReport, Request, Response};
use bytes::Bytes;
use cluster_core::placement::NodeId;
use futures_util::future::join_all;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Timeout for a peer's answer.
const ASK_MS: u64 = 3_000;
/// Maximum size of the alerts in one node's answer.
const ALERTS_BYTES_MAX: usize = 8 << 20;
/// Time for which a group must be postponed before the status shows it. A retried write takes less.
const POSTPONED_MIN_MS: i64 = 10_000;

/// The warning about alerting rules in a cluster without Alertmanagers.
pub const NO_ALERTMANAGER: &str =
    "alerts are not delivered, because no node has an Alertmanager; set `alertmanager_urls`";

/// The groups of a namespace, ordered by file and name.
#[derive(Default)]
pub struct Status {
    pub groups: Vec<GroupStatus>,
    /// The reasons why the state may be incomplete.
    pub warnings: Vec<String>,
}

#[derive(Clone, Default)]
pub struct Failures {
    /// The namespaces with a failing rule.
    pub namespaces: BTreeSet<String>,
    /// The namespaces with a postponed group.
    pub postponed: BTreeSet<String>,
    /// Whether another node has trouble with an Alertmanager.
    pub is_undelivered: bool,
    /// Whether there are alerting rules, and no node has an Alertmanager.
    pub lacks_alertmanager: bool,
}

pub struct GroupStatus {
    pub namespace: String,
    pub group: Arc<Group>,
    /// The HTTP address of the node that has the newest state, and its report.
    pub evaluated: Option<(String, GroupReport)>,
}

fn all_lack_alertmanager(answers: &[(NodeId, Option<Response>)]) -> bool {
    answers.iter().all(|(_, answer)| answer.as_ref().is_some_and(|answer| answer.lacks_alertmanager))
}

impl Ruler {
    /// Answers a peer's question.
    pub(super) fn answer(&self, question: &[u8]) -> Option<Vec<u8>> {
        Some(self.own_reports(&Request::decode(question).ok()?).encode_to_vec())
    }

    fn own_reports(&self, request: &Request) -> Response {
        let (catalog, mut bytes) =
            (self.catalog.lock(), if request.exclude_alerts { 0 } else { ALERTS_BYTES_MAX });
        let slots =
            catalog.namespaces.get(&request.namespace).into_iter().flat_map(|namespace| &namespace.slots);
        let reports = slots.filter_map(|((file, name), slot)| {
            let report = slot.report.lock().as_ref()?.within(&mut bytes);
            Some(GroupReport { file: file.clone(), name: name.clone(), ..report })
        });
        let fails = |report: &GroupReport| report.rules.values().any(|rule| rule.error.is_some());
        let latest_ms = self.env.clock().now().0 - POSTPONED_MIN_MS;
        let is_postponed =
            |report: &GroupReport| report.postponed_since_ms().is_some_and(|ms| ms <= latest_ms);
        let namespaces_with = |is: &dyn Fn(&GroupReport) -> bool| {
            let all = catalog.namespaces.iter().take_while(|_| request.namespace.is_empty());
            let found = all.filter(|(_, one)| {
                one.slots.values().any(|slot| slot.report.lock().as_ref().is_some_and(is))
            });
            found.map(|(name, _)| name.clone()).collect()
        };
        Response {
            groups: reports.collect(),
            is_undelivered: self.delivery_problem().is_some(),
            lacks_alertmanager: self.parts.config.alertmanager_urls().is_empty(),
            failing: namespaces_with(&fails),
            postponed: namespaces_with(&is_postponed),
        }
    }

    async fn ask_peers(&self, request: &Request) -> Vec<(NodeId, Option<Response>)> {
        let view = self.parts.cluster.view();
        let question = Bytes::from(request.encode_to_vec());
        let peers =
            Vec::from_iter(view.nodes.keys().copied().filter(|node| *node != view.me && view.answers(*node)));
        let answers =
            join_all(peers.iter().map(|node| self.parts.cluster.ask_rules(*node, question.clone(), ASK_MS)))
                .await;
        peers.into_iter().zip(answers.into_iter().map(|answer| Response::decode(answer.ok()?).ok())).collect()
    }

    /// Returns whether a namespace has alerting rules, and every node says that it has no Alertmanager.
    pub async fn lacks_alertmanager(self: &Arc<Self>, namespace: &str) -> bool {
        database::block_if(true, || self.refresh());
        self.parts.config.alertmanager_urls().is_empty()
            && self.has_alerts(namespace)
            && all_lack_alertmanager(&self.ask_peers(&Request::default()).await)
    }

    fn has_alerts(&self, namespace: &str) -> bool {
        self.groups(namespace).iter().any(|group| group.has_alerts())
    }

    /// Asks all nodes about the rules of all namespaces.
    pub async fn failures(&self) -> Failures {
        if self.catalog.lock().namespaces.values().all(|namespace| namespace.slots.is_empty()) {
            return Failures::default();
        }
        let answers = self.ask_peers(&Request::default()).await;
        let names = Vec::from_iter(self.catalog.lock().namespaces.keys().cloned());
        let lacks_alertmanager = self.parts.config.alertmanager_urls().is_empty()
            && all_lack_alertmanager(&answers)
            && names.iter().any(|name| self.has_alerts(name));
        let peers = Vec::from_iter(answers.into_iter().filter_map(|(_, answer)| answer));
        let own = self.own_reports(&Request::default());
        let all = || peers.iter().chain([&own]);
        Failures {
            lacks_alertmanager,
            is_undelivered: peers.iter().any(|peer| peer.is_undelivered),
            namespaces: all().flat_map(|one| one.failing.clone()).collect(),
            postponed: all().flat_map(|one| one.postponed.clone()).collect(),
        }
    }

    /// Returns the state of a namespace's groups in the whole cluster. Blocks.
    pub fn status(self: &Arc<Self>, namespace: &str, exclude_alerts: bool) -> Status {
        self.refresh();
        let groups = self.groups(namespace);
        // Without rules, the peers may be of a release that does not know the question.
        if groups.is_empty() {
            return Status::default();
        }
        let (view, request) =
            (self.parts.cluster.view(), Request { namespace: namespace.to_owned(), exclude_alerts });
        let answers = self.parts.cluster.performer().block_on(self.ask_peers(&request)).into_iter();
        let (mut newest, mut warnings) = (BTreeMap::<_, (String, GroupReport)>::new(), Vec::new());
        for (node, answer) in answers.chain([(view.me, Some(self.own_reports(&request)))]) {
            let address = view.nodes.get(&node).map(|peer| peer.http_address.clone()).unwrap_or_default();
            if answer.is_none() {
                warnings.push(format!("the node at {address} did not report the state of its rules"));
            }
            if answer.as_ref().is_some_and(|answer| answer.is_undelivered) {
                warnings.push(format!("the node at {address} cannot deliver alerts to every Alertmanager; its `sarsen status` says more"));
            }
            for report in answer.into_iter().flat_map(|answer| answer.groups) {
                let key = (report.file.clone(), report.name.clone());
                if newest.get(&key).is_none_or(|(_, known)| known.rank() < report.rank()) {
                    newest.insert(key, (address.clone(), report));
                }
            }
        }
        let rules = newest.values().flat_map(|(_, report)| report.rules.values());
        let omitted: u64 =
            rules.map(|rule| (rule.pending + rule.firing).saturating_sub(rule.alerts.len() as u64)).sum();
        if omitted > 0 && !exclude_alerts {
            warnings.push(format!("{omitted} alerts are not listed; the series `ALERTS` has all of them"));
        }
        let status = |group: Arc<Group>| GroupStatus {
            namespace: namespace.to_owned(),
            evaluated: newest.remove(&(group.file.clone(), group.name.clone())),
            group,
        };
        Status { groups: groups.into_iter().map(status).collect(), warnings }
    }
}
