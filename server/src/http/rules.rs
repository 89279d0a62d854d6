//! Prometheus's routes for the state of rules and alerts. They answer for the whole cluster.

use super::endpoint::Context;
use super::error::ApiError;
use super::json::{self, Json, Notes, answer};
use super::params::Params;
use crate::app::App;
use axum::extract::State;
use axum::http::request::Parts;
use axum::response::{Redirect, Response};
use common::time::print_rfc3339;
use database::Scope;
use model::namespace::{TENANT_LABEL, qualify};
use model::{Matcher, SeriesKey};
use rules::report::{AlertReport, GroupReport, RuleReport};
use rules::ruler::status::{GroupStatus, Status};
use rules::{Group, Rule};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

type LabelMap = BTreeMap<String, String>;

fn matches_any(selectors: &[Vec<Matcher>], labels: &LabelMap) -> bool {
    let matches = |matcher: &Matcher| matcher.matches(labels.get(&matcher.name).map_or("", String::as_str));
    selectors.is_empty() || selectors.iter().any(|selector| selector.iter().all(matches))
}

/// Returns whether a request that is restricted to some series may see an alert or a rule with these labels.
fn is_visible(scope: &Scope, labels: &LabelMap) -> bool {
    let has = |(name, value): &(String, String)| labels.get(name).map_or("", String::as_str) == value;
    scope.labels.iter().all(has) && matches_any(&scope.filters, labels)
}

fn status(context: &Context, exclude_alerts: bool) -> Result<Status, ApiError> {
    let (ruler, mut status) = (context.app.ruler()?, Status::default());
    let namespaces: BTreeSet<_> = context.reader.scope().namespace.split('|').collect();
    for &namespace in &namespaces {
        let Status { mut groups, warnings } = ruler.status(namespace, exclude_alerts);
        let reports = groups
            .iter_mut()
            .flat_map(|group| &mut group.evaluated)
            .flat_map(|(_, report)| report.rules.values_mut());
        for alert in reports.flat_map(|rule| &mut rule.alerts).filter(|_| namespaces.len() > 1) {
            alert.labels.insert(TENANT_LABEL.to_owned(), namespace.to_owned());
        }
        status.groups.extend(groups);
        status.warnings.extend(warnings);
    }
    let reports = status.groups.iter().filter_map(|group| group.evaluated.as_ref());
    context
        .account()
        .keep(reports.map(|(_, report)| 8 * prost::Message::encoded_len(report) as u64).sum())?;
    Ok(status)
}

/// Returns the token with which a page of groups begins at `group`.
fn token(namespace: &str, group: &Group) -> String {
    let file = qualify(namespace, &group.file);
    format!("{:032x}", SeriesKey::of_cluster(0).id(format!("{file}\0{}", group.name).as_bytes()).0)
}

/// `/api/v1/rules`
pub fn rules(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let kind = params.get("type").map(str::to_lowercase);
    if let Some(kind) = kind.as_ref().filter(|kind| *kind != "alert" && *kind != "record") {
        return Err(ApiError::parameter("type", format_args!("not supported value {kind:?}")));
    }
    let (exclude_alerts, selectors) = (params.flag("exclude_alerts")?, params.selectors(context.account())?);
    let limit = params.int("group_limit").map_err(|why| {
        ApiError::parameter("group_limit", format_args!("group_limit needs to be a valid number: {why}"))
    })?;
    let first = params.get("group_next_token");
    if limit.is_some_and(|limit| limit <= 0) {
        return Err(ApiError::parameter("group_limit", "group_limit needs to be greater than 0"));
    }
    if limit.is_none() && first.is_some() {
        let text = "group_limit needs to be present in order to paginate over the groups";
        return Err(ApiError::parameter("group_next_token", text));
    }
    let is_restricted = !context.reader.scope().is_everything();
    let Status { groups, warnings } = status(context, exclude_alerts && !is_restricted)?;
    let skipped = first.map_or(Ok(0), |first| {
        let text = format!("invalid group_next_token '{first}'. were rule groups changed?");
        groups
            .iter()
            .position(|one| token(&one.namespace, &one.group) == first)
            .ok_or(ApiError::parameter("group_next_token", text))
    })?;
    let is_listed = |name: &str, value: &str| !params.has(name) || params.all(name).any(|one| one == value);
    let is_wanted = |rule: &&Rule| {
        let is_kind = kind.as_ref().is_none_or(|kind| (kind == "alert") == rule.alerting.is_some());
        is_kind && is_listed("rule_name[]", &rule.name) && matches_any(&selectors, &rule.labels)
    };
    json::success(&Notes { warnings, ..Notes::default() }, |json| {
        let (mut count, mut next) = (0, None);
        json.raw("{\"groups\":[");
        for GroupStatus { namespace, group, evaluated } in groups.into_iter().skip(skipped) {
            if !is_listed("rule_group[]", &group.name) || !is_listed("file[]", &group.file) {
                continue;
            }
            let (node, mut report) = evaluated.unwrap_or_default();
            let describe = |rule: &Rule| {
                let mut own = report.rules.remove(&rule.key).unwrap_or_default();
                if is_restricted {
                    own = restrict(context.reader.scope(), rule, own)?;
                }
                own.alerts.truncate(if exclude_alerts { 0 } else { usize::MAX });
                Some(rule_json(rule, &own, &report))
            };
            let rules: Vec<Value> = group.rules.iter().filter(is_wanted).filter_map(describe).collect();
            if rules.is_empty() {
                continue;
            }
            if limit == Some(count) {
                next = Some(token(&namespace, &group));
                break;
            }
            json.raw(if count > 0 { "," } else { "" }).value(&json!({
                "name": group.name, "file": group.file, "rules": rules, "interval": seconds(group.interval_ms),
                "limit": group.limit, "evaluationTime": seconds(report.took_ms), "lastEvaluation": time(report.turn_ms),
                "namespace": namespace, "node": node, "turnsMissed": report.turns_missed, "delay": seconds(report.delay_ms),
            }));
            context.check_answer(json.0.len())?;
            count += 1;
        }
        json.raw("]");
        if let Some(next) = next {
            json.raw(",\"groupNextToken\":").string(&next);
        }
        json.raw("}");
        Ok(())
    })
}

/// Returns the part of a rule's report that a restricted request may see, or `None` if it may not see the rule.
fn restrict(scope: &Scope, rule: &Rule, mut report: RuleReport) -> Option<RuleReport> {
    report.alerts.retain(|alert| is_visible(scope, &alert.labels));
    let firing = report.alerts.iter().filter(|alert| alert.is_firing).count() as u64;
    // An error may quote the labels of other series.
    let error = report.error.map(|_| "the rule failed".to_owned());
    let pending = report.alerts.len() as u64 - firing;
    let report =
        RuleReport { error, samples_read: 0, series: 0, late_since_ms: None, pending, firing, ..report };
    (is_visible(scope, &rule.labels) || !report.alerts.is_empty()).then_some(report)
}

fn seconds(ms: i64) -> Value {
    if ms % 1000 == 0 { (ms / 1000).into() } else { (ms as f64 / 1e3).into() }
}

fn time(ms: Option<i64>) -> String {
    ms.map_or_else(|| "0001-01-01T00:00:00Z".to_owned(), print_rfc3339)
}

fn rule_json(rule: &Rule, report: &RuleReport, group: &GroupReport) -> Value {
    let error = report.error.as_ref().or(group.problem.as_ref());
    let health = if error.is_some() { "err" } else { report.turn_ms.map_or("unknown", |_| "ok") };
    let mut json = json!({
        "type": "recording", "name": rule.name, "query": rule.expr, "labels": rule.labels, "health": health,
        "evaluationTime": seconds(report.took_ms), "lastEvaluation": time(report.turn_ms),
        "samplesRead": report.samples_read, "series": report.series,
    });
    if let Some(error) = error {
        json["lastError"] = json!(error);
    }
    if let Some(since_ms) = report.late_since_ms {
        json["lateSeries"] = report.late_series.into();
        json["lateSince"] = print_rfc3339(since_ms).into();
        json["lateCause"] = report.late_cause.as_deref().unwrap_or("samples are late").into();
    }
    if let Some(alerting) = &rule.alerting {
        json["type"] = "alerting".into();
        json["state"] = json!(match (report.firing, report.pending, report.turn_ms) {
            (1.., ..) => "firing",
            (_, 1.., _) => "pending",
            (.., Some(_)) => "inactive",
            (.., None) => "unknown",
        });
        (json["duration"], json["keepFiringFor"]) =
            (seconds(alerting.hold_ms), seconds(alerting.keep_firing_ms));
        json["annotations"] = json!(alerting.annotations);
        json["alerts"] = report.alerts.iter().map(alert_json).collect();
    }
    json
}

fn alert_json(alert: &AlertReport) -> Value {
    let value = match alert.value {
        0.0 => "0e+00".to_owned(),
        value if value.is_finite() => query::number::scientific(value),
        special => query::number::plain(special),
    };
    let mut json = json!({
        "labels": alert.labels, "annotations": alert.annotations, "activeAt": print_rfc3339(alert.active_ms),
        "state": if alert.is_firing { "firing" } else { "pending" }, "value": value,
    });
    if alert.absent_ms.is_some() {
        json["keepFiringSince"] = time(alert.absent_ms).into();
    }
    json
}

/// `/api/v1/alerts`
pub fn alerts(context: &Context, _: &Params) -> Result<Vec<u8>, ApiError> {
    let Status { groups, warnings } = status(context, false)?;
    let reports = groups.iter().flat_map(|GroupStatus { group, evaluated, .. }| {
        group.rules.iter().filter_map(move |rule| evaluated.as_ref()?.1.rules.get(&rule.key))
    });
    let alerts = reports
        .flat_map(|rule| &rule.alerts)
        .filter(|alert| is_visible(context.reader.scope(), &alert.labels));
    json::success(&Notes { warnings, ..Notes::default() }, |json| {
        let write = |json: &mut Json, alert: &AlertReport| {
            json.value(&alert_json(alert));
        };
        json.raw("{\"alerts\":").list(alerts, write).raw("}");
        Ok(context.check_answer(json.0.len())?)
    })
}

/// `/api/v1/alertmanagers`
pub async fn alertmanagers(State(app): State<Arc<App>>) -> Response {
    let active: Value =
        app.config.alertmanager_urls.endpoints().iter().map(|url| json!({ "url": url })).collect();
    answer(&json!({ "activeAlertmanagers": active, "droppedAlertmanagers": [] }))
}

/// `/graph`: redirects the links in notifications, which have Prometheus's form, to the query page.
pub async fn graph(request: Parts) -> Result<Redirect, ApiError> {
    let params = Params::of_url(&request)?;
    let expr: String =
        form_urlencoded::byte_serialize(params.get("g0.expr").unwrap_or_default().as_bytes()).collect();
    Ok(Redirect::to(&format!("./#/query?expr={expr}")))
}
