//! The state of groups for users, as the messages in which nodes ask each other for it.

use crate::schedule::Wait;
use crate::turn::RuleState;
use prost::Message;
use std::collections::BTreeMap;

/// Asks a node about the groups that it evaluates.
#[derive(Clone, PartialEq, Message)]
pub struct Request {
    #[prost(string, tag = "1")]
    pub namespace: String,
    #[prost(bool, tag = "2")]
    pub exclude_alerts: bool,
}

/// The answer to a [`Request`].
#[derive(Clone, PartialEq, Message)]
pub struct Response {
    #[prost(message, repeated, tag = "1")]
    pub groups: Vec<GroupReport>,
    /// Whether the node has trouble with an Alertmanager.
    #[prost(bool, tag = "2")]
    pub is_undelivered: bool,
    /// The namespaces with a rule that fails on the node, if the request names none.
    #[prost(string, repeated, tag = "3")]
    pub failing: Vec<String>,
    #[prost(bool, tag = "4")]
    pub lacks_alertmanager: bool,
    /// The namespaces with a group that the node has postponed for a while, if the request names none.
    #[prost(string, repeated, tag = "5")]
    pub postponed: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub struct GroupReport {
    #[prost(string, tag = "1")]
    pub file: String,
    #[prost(string, tag = "2")]
    pub name: String,
    /// The last turn, if the node has its state.
    #[prost(int64, optional, tag = "3")]
    pub turn_ms: Option<i64>,
    #[prost(int64, tag = "4")]
    pub took_ms: i64,
    /// Number of turns that wait to be recorded.
    #[prost(uint64, tag = "5")]
    pub turns_missed: u64,
    /// The reason why the group as a whole is impaired, if it is.
    #[prost(string, optional, tag = "6")]
    pub problem: Option<String>,
    /// The rules by [key](crate::Rule::key).
    #[prost(btree_map = "fixed64, message", tag = "7")]
    pub rules: BTreeMap<u64, RuleReport>,
    /// The time by which turns begin late, because of the usual delay of samples.
    #[prost(int64, tag = "8")]
    pub delay_ms: i64,
}

#[derive(Clone, PartialEq, Message)]
pub struct RuleReport {
    /// The last turn in which this node evaluated the rule, if any.
    #[prost(int64, optional, tag = "1")]
    pub turn_ms: Option<i64>,
    #[prost(int64, tag = "2")]
    pub took_ms: i64,
    #[prost(string, optional, tag = "3")]
    pub error: Option<String>,
    #[prost(uint64, tag = "4")]
    pub samples_read: u64,
    /// Number of series in the result.
    #[prost(uint64, tag = "5")]
    pub series: u64,
    #[prost(uint64, tag = "6")]
    pub pending: u64,
    #[prost(uint64, tag = "7")]
    pub firing: u64,
    /// The pending and firing alerts. They may be left out to limit the size.
    #[prost(message, repeated, tag = "8")]
    pub alerts: Vec<AlertReport>,
    /// While the group is postponed: the number of series or alerts of the rule, the start, and the cause.
    #[prost(uint64, tag = "9")]
    pub late_series: u64,
    #[prost(int64, optional, tag = "10")]
    pub late_since_ms: Option<i64>,
    #[prost(string, optional, tag = "11")]
    pub late_cause: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
pub struct AlertReport {
    #[prost(btree_map = "string, string", tag = "1")]
    pub labels: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "2")]
    pub annotations: BTreeMap<String, String>,
    #[prost(bool, tag = "3")]
    pub is_firing: bool,
    #[prost(int64, tag = "4")]
    pub active_ms: i64,
    /// The first turn without the result, while `keep_firing_for` applies.
    #[prost(int64, optional, tag = "5")]
    pub absent_ms: Option<i64>,
    #[prost(double, tag = "6")]
    pub value: f64,
}

impl RuleReport {
    pub(crate) fn new(state: &RuleState, wait: Option<Wait>) -> RuleReport {
        let alerts: Vec<_> = (state.alerts.active())
            .map(|(labels, alert)| AlertReport {
                labels: labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
                annotations: alert.annotations.clone(),
                is_firing: alert.is_firing(),
                active_ms: alert.active_ms,
                absent_ms: alert.absent_ms,
                value: alert.value,
            })
            .collect();
        let (last, firing) =
            (state.last.clone().unwrap_or_default(), alerts.iter().filter(|one| one.is_firing).count());
        let held = match &state.written {
            Some(written) if alerts.is_empty() => written.series.len(),
            _ => alerts.len(),
        };
        RuleReport {
            turn_ms: state.last.as_ref().map(|last| last.turn_ms),
            took_ms: last.took_ms,
            error: last.failure.map(|failure| failure.to_string()),
            samples_read: last.samples_read,
            series: last.series,
            late_series: wait.map_or(0, |_| held as u64),
            late_since_ms: wait.map(|wait| wait.since_ms),
            late_cause: wait.map(|wait| wait.cause.text().to_owned()),
            pending: (alerts.len() - firing) as u64,
            firing: firing as u64,
            alerts,
        }
    }
}

impl GroupReport {
    /// Returns a copy with as many alerts as fit into `bytes`, and subtracts their size from it.
    pub fn within(&self, bytes: &mut usize) -> GroupReport {
        let mut fits = |alert: &&AlertReport| {
            bytes.checked_sub(alert.encoded_len() + 4).map(|left| *bytes = left).is_some()
        };
        let rules = self.rules.iter().map(|(key, rule)| {
            let alerts = rule.alerts.iter().take_while(&mut fits).cloned().collect();
            (
                *key,
                RuleReport {
                    alerts,
                    error: rule.error.clone(),
                    late_cause: rule.late_cause.clone(),
                    ..*rule
                },
            )
        });
        let (file, name, problem) = (self.file.clone(), self.name.clone(), self.problem.clone());
        GroupReport { file, name, problem, rules: rules.collect(), ..*self }
    }

    /// Returns the time since which the group's turns are postponed, if they are.
    pub fn postponed_since_ms(&self) -> Option<i64> {
        self.rules.values().next()?.late_since_ms
    }

    /// Returns a key by which the best of several nodes' reports on one group is the greatest.
    pub fn rank(&self) -> impl Ord + use<> {
        (self.turn_ms, self.problem.is_none(), self.rules.values().filter_map(|rule| rule.turn_ms).max())
    }
}
