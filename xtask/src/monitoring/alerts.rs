//! The alert rules, each with an example on which it must fire.

struct Alert {
    name: &'static str,
    severity: &'static str,
    /// Time for which `expr` must hold before the alert fires.
    minutes: u32,
    expr: &'static str,
    /// The problem and its remedy.
    summary: &'static str,
    /// Input series that trigger the alert. Each value is a constant or `start+increment` per minute.
    example: &'static [(&'static str, &'static str)],
}

const HEADER: &str = "# Written by `cargo xtask monitoring`.";
/// The page of the manual that has a section for each alert.
const RUNBOOK: &str = concat!(env!("CARGO_PKG_REPOSITORY"), "/docs/operate/alerts.md");

const ALERTS: &[Alert] = &[
    Alert {
        name: "SarsenUnreachable",
        severity: "critical",
        minutes: 5,
        expr: "up == 0 and on (job, instance) last_over_time(sarsen_ready[1d])",
        summary: "The node cannot be scraped. Check its process and the network.",
        example: &[("up", "0"), ("sarsen_ready", "1")],
    },
    Alert {
        name: "SarsenNeverScraped",
        severity: "warning",
        minutes: 5,
        expr: r#"up{job=~".*sarsen.*"} == 0 unless on (job, instance) last_over_time(sarsen_ready[1d])"#,
        summary: "No scrape of this target has succeeded, so its other alerts cannot fire. Check the job's scheme, CA certificate and token.",
        example: &[(r#"up{job="sarsen-production"}"#, "0")],
    },
    Alert {
        name: "SarsenWritesRefused",
        severity: "critical",
        minutes: 5,
        expr: r#"max by (job, reason, namespace, exported_namespace) (sarsen_problem{kind=~"writes_refused|series_limit|explosion|series_max", severity="critical"}) > 0"#,
        summary: "Senders drop their data, because their writes are refused: {{ $labels.reason }}. `sarsen status` names them and the fix.",
        example: &[(
            r#"sarsen_problem{kind="writes_refused", severity="critical", reason="role", namespace="a"}"#,
            "1",
        )],
    },
    Alert {
        name: "SarsenRefusalsRecur",
        severity: "warning",
        minutes: 180,
        expr: r#"sum by (job, cause) (increase(sarsen_sender_refusals_total{cause!="handshake"}[70m])) > 0 unless max by (job, cause) (max_over_time(sarsen_sender_refusals_lasting[70m])) > 0"#,
        summary: "A sender that writes rarely keeps losing data: {{ $labels.cause }}. The nodes' logs name it.",
        example: &[(r#"sarsen_sender_refusals_total{cause="credentials"}"#, "0+1")],
    },
    Alert {
        name: "SarsenHandshakesFailing",
        severity: "warning",
        minutes: 10,
        expr: r#"max by (job) (sarsen_problem{kind="handshakes_failing", severity="warning"}) > 0"#,
        summary: "Clients keep failing to connect with TLS. `sarsen status` names them and the cause.",
        example: &[(r#"sarsen_problem{kind="handshakes_failing", severity="warning"}"#, "1")],
    },
    Alert {
        name: "SarsenSendersStopped",
        severity: "warning",
        minutes: 5,
        expr: r#"max by (job, namespace, exported_namespace) (sarsen_problem{kind="senders_silent"}) > 0"#,
        summary: "No samples arrive in {{ or $labels.exported_namespace $labels.namespace }} any more. Check its senders and the load balancer.",
        example: &[(r#"sarsen_problem{kind="senders_silent", namespace="default"}"#, "1")],
    },
    Alert {
        name: "SarsenNoSenders",
        severity: "warning",
        minutes: 10,
        expr: r#"sum by (job) (sarsen_sender_namespaces) == 0 and max by (job) (max_over_time(sarsen_sender_namespaces{state="steady"}[6h])) > 0"#,
        summary: "No samples have arrived since all nodes restarted. Check the senders and the load balancer.",
        example: &[(r#"sarsen_sender_namespaces{state="steady"}"#, "1 0")],
    },
    Alert {
        name: "SarsenNotReady",
        severity: "warning",
        minutes: 15,
        expr: "sarsen_ready == 0",
        summary: "The node is not ready. /-/ready says why.",
        example: &[("sarsen_ready", "0")],
    },
    Alert {
        name: "SarsenShardsUnavailable",
        severity: "critical",
        minutes: 1,
        expr: "max by (job) (sarsen_cluster_shards_unavailable) > 0",
        summary: "Shards lack a majority, so reads and writes fail. Bring the missing nodes back.",
        example: &[("sarsen_cluster_shards_unavailable", "3")],
    },
    Alert {
        name: "SarsenCopiesMissing",
        severity: "warning",
        minutes: 15,
        expr: "max by (job) (sarsen_cluster_shards_under_replicated) > 0 and max by (job) (sum without (state) (sarsen_cluster_nodes)) > 1",
        summary: "Shards have fewer copies than wanted. One more loss can lose data or stop writes.",
        example: &[("sarsen_cluster_shards_under_replicated", "3"), ("sarsen_cluster_nodes", "3")],
    },
    Alert {
        name: "SarsenNodeDown",
        severity: "warning",
        minutes: 5,
        expr: r#"max by (job) (sarsen_cluster_nodes{state=~"suspect|down|lost"}) > 0"#,
        summary: "A node does not answer the others. `sarsen status` names it.",
        example: &[(r#"sarsen_cluster_nodes{state="down"}"#, "1")],
    },
    Alert {
        name: "SarsenNodeSick",
        severity: "warning",
        minutes: 5,
        expr: r#"max by (job, problem) (sarsen_cluster_nodes_impaired{problem=~"unreachable|not_connected|partly_unreachable|isolated|behind|stalled|slow_disk|slow|overloaded"}) > 0 or on (job) label_replace(max by (job) (sarsen_condition{condition="sick"}) > 0, "problem", "sick", "", "")"#,
        summary: "A node runs, but has the problem {{ $labels.problem }}. `sarsen status` names it.",
        example: &[(r#"sarsen_cluster_nodes_impaired{problem="stalled"}"#, "1")],
    },
    Alert {
        name: "SarsenNoLeader",
        severity: "warning",
        minutes: 5,
        expr: "sarsen_cluster_has_leader == 0",
        summary: "The control plane has no leader, so lost nodes are not rebuilt. Restart the voters that are down.",
        example: &[("sarsen_cluster_has_leader", "0")],
    },
    Alert {
        name: "SarsenReadOnly",
        severity: "critical",
        minutes: 1,
        expr: r#"sarsen_condition{condition="read_only"} > 0"#,
        summary: "The node refuses writes. Usually its disk is full: free space or shorten the retention.",
        example: &[(r#"sarsen_condition{condition="read_only"}"#, "1")],
    },
    Alert {
        name: "SarsenCondition",
        severity: "warning",
        minutes: 5,
        expr: r#"sarsen_condition{condition!~"read_only|sick|damage|gap|cold_object_lost|writes_refused|backup_overdue|alerts_undelivered|rules_failing|backup_failing|throttled|rules_postponed|rollups_failing|retention_shortened|metadata_limit"} > 0"#,
        summary: "The node reports {{ $labels.condition }}. `sarsen status` shows how to resolve it.",
        example: &[(r#"sarsen_condition{condition="clock_doubted"}"#, "1")],
    },
    Alert {
        name: "SarsenNamespaceCondition",
        severity: "warning",
        minutes: 5,
        expr: r#"max by (job, kind, reason, namespace, exported_namespace) (sarsen_problem{kind=~"throttled|series_max|explosion|rules_postponed|rollups_failing|retention_shortened|metadata_limit", severity="warning"}) > 0"#,
        summary: "A namespace has the problem {{ $labels.kind }}. `sarsen status` shows how to resolve it, also with the team's token.",
        example: &[(r#"sarsen_problem{kind="throttled", severity="warning", namespace="a"}"#, "1")],
    },
    Alert {
        name: "SarsenDamage",
        severity: "critical",
        minutes: 60,
        expr: r#"sarsen_storage_damage > 0 or on (job, instance) sarsen_condition{condition="damage"} > 0"#,
        summary: "Damaged samples could not be fetched from other copies. Check the disk.",
        example: &[("sarsen_storage_damage", "1")],
    },
    Alert {
        name: "SarsenGap",
        severity: "critical",
        minutes: 1,
        expr: r#"sarsen_condition{condition="gap"} > 0"#,
        summary: "Acknowledged samples may be lost. `sarsen cluster accept-gaps --dry-run` lists the shards and times.",
        example: &[(r#"sarsen_condition{condition="gap"}"#, "1")],
    },
    Alert {
        name: "SarsenColdObjectLost",
        severity: "critical",
        minutes: 1,
        expr: r#"max by (job) (sarsen_condition{condition="cold_object_lost"}) > 0"#,
        summary: "Objects of the cold tier are missing or corrupt, so queries of their time fail. `sarsen cold status` lists them.",
        example: &[(r#"sarsen_condition{condition="cold_object_lost"}"#, "1")],
    },
    Alert {
        name: "SarsenDiskFilling",
        severity: "warning",
        minutes: 30,
        expr: "sarsen_node_disk_free_bytes / sarsen_node_disk_bytes < 0.1",
        summary: "Less than 10 % of the disk is free. Add space or nodes, or shorten the retention.",
        example: &[("sarsen_node_disk_free_bytes", "5"), ("sarsen_node_disk_bytes", "100")],
    },
    Alert {
        name: "SarsenMemoryHigh",
        severity: "warning",
        minutes: 15,
        expr: "sarsen_node_memory_bytes / sarsen_node_memory_limit_bytes > 0.9",
        summary: "The node uses over 90 % of its memory. The Cardinality page shows where series come from.",
        example: &[("sarsen_node_memory_bytes", "95"), ("sarsen_node_memory_limit_bytes", "100")],
    },
    Alert {
        name: "SarsenRequestsFailing",
        severity: "critical",
        minutes: 10,
        expr: r#"sum by (job, handler) (rate(sarsen_http_requests_total{code=~"5..", handler!="/-/ready"}[5m])) / sum by (job, handler) (rate(sarsen_http_requests_total[5m])) > 0.05"#,
        summary: "More than 5 % of the requests to {{ $labels.handler }} fail. sarsen_requests_rejected_total has the reasons.",
        example: &[(r#"sarsen_http_requests_total{code="503"}"#, "0+9")],
    },
    Alert {
        name: "SarsenSamplesRefused",
        severity: "warning",
        minutes: 15,
        expr: r#"max by (job, reason, namespace, exported_namespace) (max_over_time(sarsen_problem{kind="samples_rejected"}[2m])) > 0"#,
        summary: "Samples are permanently rejected: {{ $labels.reason }}. `sarsen status` names the sender and a series.",
        example: &[(r#"sarsen_problem{kind="samples_rejected", reason="too_old", namespace="a"}"#, "1")],
    },
    Alert {
        name: "SarsenMovesStuck",
        severity: "warning",
        minutes: 30,
        expr: "max by (job) (sarsen_moves_copies_remaining > 0 and changes(sarsen_moves_bytes_remaining[30m]) == 0)",
        summary: "Shard moves make no progress. The Jobs page shows the reason.",
        example: &[("sarsen_moves_copies_remaining", "4"), ("sarsen_moves_bytes_remaining", "900")],
    },
    Alert {
        name: "SarsenNoHeadroom",
        severity: "warning",
        minutes: 30,
        expr: "max by (job, loss) (sarsen_cluster_copies_without_room) > 0",
        summary: "The other nodes have no room to rebuild a lost {{ $labels.loss }}. `sarsen status` says what to add.",
        example: &[("sarsen_cluster_copies_without_room", "12")],
    },
    Alert {
        name: "SarsenScalingLimited",
        severity: "warning",
        minutes: 30,
        expr: "sarsen_operator_scaling_limited == 1",
        summary: "The operator cannot add the instances that {{ $labels.cluster }} needs: {{ $labels.what }}. `kubectl sarsen plan` says why.",
        example: &[(r#"sarsen_operator_scaling_limited{cluster="metrics",what="MaximumReached"}"#, "1")],
    },
    Alert {
        name: "SarsenAutopilotHeld",
        severity: "warning",
        minutes: 5,
        expr: "max by (job) (sarsen_autopilot_held) > 0",
        summary: "The copies of a lost node are not being rebuilt. `sarsen status` says why.",
        example: &[("sarsen_autopilot_held", "1")],
    },
    Alert {
        name: "SarsenAutopilotPaused",
        severity: "warning",
        minutes: 1440,
        expr: "max by (job) (sarsen_autopilot_paused) > 0",
        summary: "The autopilot has been paused for a day. Run `sarsen cluster autopilot resume`.",
        example: &[("sarsen_autopilot_paused", "1")],
    },
    Alert {
        name: "SarsenRepairBehind",
        severity: "warning",
        minutes: 60,
        expr: "sarsen_cluster_repair_divergent > 0",
        summary: "Copies differ, and repair does not catch up. Check disks and network.",
        example: &[("sarsen_cluster_repair_divergent", "2")],
    },
    Alert {
        name: "SarsenHintsDropped",
        severity: "warning",
        minutes: 15,
        expr: "rate(sarsen_cluster_hints_dropped_total[5m]) > 0",
        summary: "Hints for a node that missed writes are dropped ({{ $labels.reason }}). Repair will copy the samples later.",
        example: &[("sarsen_cluster_hints_dropped_total", "0+9")],
    },
    Alert {
        name: "SarsenConnectionsRefused",
        severity: "warning",
        minutes: 15,
        expr: "rate(sarsen_cluster_connections_refused_total[5m]) > 0",
        summary: "Connections to the cluster port are refused: {{ $labels.reason }}.",
        example: &[("sarsen_cluster_connections_refused_total", "0+9")],
    },
    Alert {
        name: "SarsenAlertsUndelivered",
        severity: "critical",
        minutes: 10,
        expr: r#"rate(sarsen_alertmanager_errors_total[5m]) > 0 or on (job, instance) sarsen_condition{condition="alerts_undelivered"} > 0"#,
        summary: "No Alertmanager is configured, or one does not take this node's alerts. `sarsen status` has the cause.",
        example: &[("sarsen_alertmanager_errors_total", "0+9")],
    },
    Alert {
        name: "SarsenRulesFailing",
        severity: "warning",
        minutes: 15,
        expr: r#"max by (job, namespace, exported_namespace) (max_over_time(sarsen_problem{kind="rules_failing"}[5m])) > 0"#,
        summary: "Rules fail in {{ or $labels.exported_namespace $labels.namespace }}. `sarsen rules list` and the node's log have the errors.",
        example: &[(r#"sarsen_problem{kind="rules_failing", namespace="a"}"#, "1")],
    },
    Alert {
        name: "SarsenBackupOverdue",
        severity: "warning",
        minutes: 15,
        expr: r#"max by (job) (sarsen_condition{condition="backup_overdue"}) > 0"#,
        summary: "No scheduled backup has succeeded for two intervals. `sarsen backup status` says why.",
        example: &[(r#"sarsen_condition{condition="backup_overdue"}"#, "1")],
    },
    Alert {
        name: "SarsenBackupFailed",
        severity: "warning",
        minutes: 15,
        expr: r#"max by (job, task) (sarsen_backup_failed{task!="restore"}) > 0 or on (job) max by (job) (sarsen_condition{condition="backup_failing"}) > 0"#,
        summary: "The last backup job has failed, or cannot continue. `sarsen backup status` says why.",
        example: &[(r#"sarsen_backup_failed{task="verify"}"#, "1")],
    },
    Alert {
        name: "SarsenSummariesStuck",
        severity: "warning",
        minutes: 180,
        expr: r#"sarsen_storage_downsampling_tasks{state="due"} > 0 and changes(sarsen_storage_downsampling_tasks[1h]) == 0"#,
        summary: "Summaries make no progress, so expired samples are kept. Check the memory and the disk.",
        example: &[(r#"sarsen_storage_downsampling_tasks{state="due"}"#, "64")],
    },
];

/// Returns the Prometheus rule file.
pub fn rules() -> String {
    let mut text = format!("{HEADER}\ngroups:\n  - name: sarsen\n    rules:");
    for Alert { name, severity, minutes, expr, summary, .. } in ALERTS {
        text += &format!(
            "
      - alert: {name}
        expr: '{expr}'
        for: {minutes}m
        labels:
          severity: {severity}
        annotations:
          summary: {summary:?}
          runbook_url: {RUNBOOK}#{}",
            name.to_lowercase()
        );
    }
    text + "\n"
}

/// Returns a file for `promtool test rules` that checks that each example fires its own alert and no other.
pub fn examples() -> String {
    let mut text = format!("{HEADER}\nrule_files: [alerts.yaml]\ntests:");
    for Alert { name, minutes, example, .. } in ALERTS {
        let end = minutes + 2;
        text += "\n  - interval: 1m\n    input_series:";
        for (series, values) in *example {
            text += &format!("\n      - {{ series: '{series}', values: '{values}x{end}' }}");
        }
        text += &format!(
            r#"
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: {end}m
        exp_samples:
          - {{ labels: '{{alertname="{name}", alertstate="firing"}}', value: 1 }}"#
        );
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_alert_has_its_steps_in_the_manual() {
        let page = std::fs::read_to_string(crate::workspace::root().join("docs/operate/alerts.md")).unwrap();
        let sections = Vec::from_iter(page.lines().filter_map(|line| line.strip_prefix("## ")));
        assert_eq!(sections, Vec::from_iter(ALERTS.iter().map(|alert| alert.name)));
    }
}
