//! The last known status of the other nodes, with which any node describes the whole cluster.

use crate::refusals::{self, Refusals};
use database::namespace::Sending;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The part of its status that a node tells the others.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The text of each [`api::Notice`], by its kind.
    pub notices: BTreeMap<String, String>,
    pub refusals: Vec<api::Refusal>,
}

#[derive(Default)]
pub struct Overview {
    /// The refusals of this node.
    pub refusals: Arc<Refusals>,
    /// The reports of the other nodes, by their ids.
    pub reports: Mutex<BTreeMap<String, Report>>,
    /// The state of the senders, by namespace.
    pub sending: Mutex<BTreeMap<String, Sending>>,
}

impl Overview {
    /// Returns the refusals of all nodes.
    pub fn refused(&self) -> Vec<api::Refusal> {
        let mut parts = self.refusals.list();
        parts.extend(self.reports.lock().values().flat_map(|report| report.refusals.clone()));
        refusals::combine(parts)
    }

    /// Returns the problems of the senders of the namespaces `only`, or of all senders.
    pub fn senders(&self, only: Option<&[String]>) -> api::Senders {
        let mut senders = api::Senders { refused: self.refused(), silent: Vec::new() };
        for (namespace, state) in &*self.sending.lock() {
            if let Sending::Silent(seconds) = *state {
                senders.silent.push(api::Silence { namespace: namespace.clone(), seconds });
            }
        }
        senders.silent.sort_by_key(|silence| silence.seconds);

        if let Some(only) = only {
            senders.refused.retain(|one| one.namespace.as_ref().is_some_and(|name| only.contains(name)));
            senders.silent.retain(|one| only.contains(&one.namespace));
            // A valid token that was refused here may be that of another tenant.
            for refusal in
                senders.refused.iter_mut().filter(|one| one.cause == api::RefusalCause::Credentials)
            {
                for sender in refusal.senders.iter_mut().filter(|sender| sender.user.is_some()) {
                    *sender =
                        api::Client { address: "a hidden address".to_owned(), ..api::Client::default() };
                }
            }
        }
        senders
    }

    /// Returns the notices of all nodes, given the id and the report of this one.
    pub fn notices(&self, me: &String, own: &Report) -> Vec<api::Notice> {
        let reports = self.reports.lock();
        let mut nodes = BTreeMap::<_, Vec<String>>::new();
        for (node, report) in BTreeMap::from_iter(reports.iter().chain([(me, own)])) {
            for notice in &report.notices {
                nodes.entry(notice).or_default().push(node.clone());
            }
        }
        let all = nodes.into_iter();
        all.map(|((kind, text), nodes)| api::Notice { kind: kind.clone(), text: text.clone(), nodes })
            .collect()
    }

    /// Returns the text of the condition `writes_refused`, if it applies.
    pub fn condition(&self) -> Option<String> {
        let worst = self.refused().into_iter().find(refusals::drops_requests)?;
        let is_blocked = worst.senders.iter().any(|sender| sender.blocked);
        let effect = if is_blocked { "a sender is blocked" } else { "their samples are lost" };
        Some(format!("writes are refused, and {effect}: {worst}"))
    }
}
