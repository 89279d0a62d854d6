//! The last known reports of the other nodes, with which any node describes the whole cluster.

use super::credentials::{Comparison, Digests};
use super::refusals::{self, Record, Refusals};
use super::{list, released};
use api::{Notice, Problem, ProblemKind, RefusalCause, Silence};
use database::namespace::Sending;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The part of its status that a node tells the others.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Id of the node. The receiver fills it in.
    #[serde(skip)]
    pub node: String,
    /// `None` from a node of 0.4.0, which has only `notices` and `refusals`.
    pub problems: Option<Vec<Problem>>,
    pub records: Vec<Record>,
    /// `None` if the node asks for no credentials.
    pub credentials: Option<Digests>,
    /// The digest of the node's record of acts.
    pub acts: Option<u64>,
    /// The text of each [`api::Notice`], by its kind.
    pub notices: BTreeMap<String, String>,
    pub refusals: Vec<api::Refusal>,
}

impl Report {
    fn problems(&self) -> Vec<Problem> {
        let nodes = || vec![self.node.clone()];
        match &self.problems {
            Some(problems) => problems.iter().map(|one| Problem { nodes: nodes(), ..one.clone() }).collect(),
            None => self.notices().map(|(kind, text)| Notice { kind, text, nodes: nodes() }.into()).collect(),
        }
    }

    fn notices(&self) -> impl Iterator<Item = (String, String)> {
        self.notices.clone().into_iter()
    }

    fn records(&self) -> Vec<Record> {
        match self.problems {
            Some(_) => self.records.clone(),
            None => self.refusals.iter().cloned().map(Record::of_older_node).collect(),
        }
    }
}

#[derive(Default)]
pub struct Overview {
    /// The refusals of this node.
    pub refusals: Arc<Refusals>,
    /// The reports of the other nodes that answer.
    reports: Mutex<Arc<[Report]>>,
    /// The state of the senders, by namespace.
    pub sending: Mutex<BTreeMap<String, Sending>>,
    credentials: Mutex<Comparison>,
}

impl Overview {
    pub fn own_report(
        &self,
        node: String,
        problems: Vec<Problem>,
        credentials: Option<&BTreeMap<String, u64>>,
    ) -> Report {
        let records = self.refusals.list();
        Report {
            node,
            notices: released::notices(&problems),
            refusals: refusals::losses(records.clone()),
            problems: Some(problems),
            records,
            credentials: credentials.map(|each| self.credentials.lock().digests(each)),
            acts: None,
        }
    }

    /// Replaces the reports of the other nodes.
    pub fn update(&self, own: &Report, others: Vec<Report>) {
        let all = others.iter().chain([own]);
        let digests = all.filter_map(|report| Some((&*report.node, report.credentials.as_ref()?))).collect();
        self.credentials.lock().update(&digests);
        *self.reports.lock() = others.into();
    }

    pub fn reports(&self) -> Arc<[Report]> {
        self.reports.lock().clone()
    }

    pub fn differing_credentials(&self) -> Option<Problem> {
        self.credentials.lock().problem.clone()
    }

    /// Returns the largest refusal on any node after which senders keep dropping whole requests.
    pub fn worst_refusal(&self) -> Option<api::Refusal> {
        let mut records = self.refusals.list();
        records.extend(self.reports().iter().flat_map(Report::records));
        refusals::losses(records).into_iter().find(refusals::drops_requests)
    }

    /// Returns the facts that the namespaces `only` own, or all facts.
    pub fn facts(&self, own: &Report, only: Option<&[String]>) -> Facts {
        let others = self.reports();
        let mut reports = Vec::from_iter(others.iter().chain([own]));
        reports.sort_by_key(|report| &report.node);
        let mut facts = Facts {
            problems: reports.iter().flat_map(|report| report.problems()).collect(),
            records: reports.iter().flat_map(|report| report.records()).collect(),
            silences: Vec::new(),
        };
        for (namespace, state) in &*self.sending.lock() {
            if let Sending::Silent(seconds) = *state {
                facts.silences.push(Silence { namespace: namespace.clone(), seconds });
            }
        }
        facts.silences.sort_by_key(|silence| silence.seconds);

        match only {
            Some(only) => facts.confine(only),
            None => facts.records.iter_mut().for_each(Record::reveal),
        }
        facts
    }

    /// Returns the notices of all nodes.
    pub fn notices(&self, own: &Report) -> Vec<Notice> {
        let mut nodes = BTreeMap::<_, Vec<String>>::new();
        for report in self.reports().iter().chain([own]) {
            for notice in report.notices() {
                nodes.entry(notice).or_default().push(report.node.clone());
            }
        }
        nodes.values_mut().for_each(|ids| ids.sort());
        nodes.into_iter().map(|((kind, text), nodes)| Notice { kind, text, nodes }).collect()
    }
}

/// Describes a problem of the administrators that makes valid requests fail, without any of its details. A team would
/// otherwise look for the cause in its own senders or queries.
fn effect_on_teams(problem: &Problem) -> Option<Problem> {
    let cause = match problem.kind {
        ProblemKind::CredentialsDiffer => {
            "the nodes accept different credentials, so a token may work only on some"
        }
        ProblemKind::IssuerUnreachable => {
            "the keys of an issuer cannot be fetched, so its tokens may get 503"
        }
        ProblemKind::ColdObjectLost => "a part of the cold tier is lost, so queries of old data may get 503",
        ProblemKind::ColdFailing => "the cold tier fails, so queries of old data may get 503",
        _ => return None,
    };
    Some(Problem::new(problem.kind, cause, "tell your administrator"))
}

/// The problems, refusals and silences of all nodes that one client may see.
pub struct Facts {
    problems: Vec<Problem>,
    records: Vec<Record>,
    silences: Vec<Silence>,
}

impl Facts {
    fn confine(&mut self, only: &[String]) {
        let visible = |problem: Problem| match &problem.namespace {
            Some(name) => only.contains(name).then_some(problem),
            None => effect_on_teams(&problem),
        };
        self.problems = std::mem::take(&mut self.problems).into_iter().filter_map(visible).collect();
        self.silences.retain(|one| only.contains(&one.namespace));
        self.records.retain_mut(|record| {
            record.owners.retain(|name| only.contains(name));
            !record.owners.is_empty()
        });
    }

    /// Returns one entry for each cause.
    pub fn list(&self) -> Vec<Problem> {
        list::merge(self.problems.clone(), self.records.clone(), &self.silences)
    }

    pub fn senders(&self) -> api::Senders {
        let delays = self.problems.iter().filter(|one| list::delays_writes(one));
        let waiting = self.records.iter().filter(|one| one.refusal.cause == RefusalCause::Throttled);
        let throttled = list::merge(delays.cloned().collect(), waiting.cloned().collect(), &[]);
        let waits = |silence: &Silence| {
            throttled.iter().any(|one| one.namespace.as_ref() == Some(&silence.namespace))
        };
        api::Senders {
            refused: refusals::losses(self.records.clone()),
            silent: self.silences.iter().filter(|one| !waits(one)).cloned().collect(),
            throttled,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn team_is_told_that_the_cold_tier_fails_but_not_where() {
        for kind in [ProblemKind::ColdObjectLost, ProblemKind::ColdFailing] {
            let problem = Problem::new(kind, "cannot read s3://private/a.block", "check s3://private");
            let mut facts = Facts { problems: vec![problem], records: Vec::new(), silences: Vec::new() };
            facts.confine(&["team".to_owned()]);

            let shown = serde_json::to_string(&facts.list()).unwrap();
            assert!(shown.contains(kind.word()) && !shown.contains("private"), "{shown}");
        }
    }
}
