# Written by `cargo xtask monitoring`.
rule_files: [alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - { series: 'up', values: '0x7' }
      - { series: 'sarsen_ready', values: '1x7' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="SarsenUnreachable", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'up{job="sarsen-production"}', values: '0x7' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="SarsenNeverScraped", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_problem{kind="writes_refused", severity="critical", reason="role", namespace="a"}', values: '1x7' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="SarsenWritesRefused", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_sender_refusals_total{cause="credentials"}', values: '0+1x182' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 182m
        exp_samples:
          - { labels: '{alertname="SarsenRefusalsRecur", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_problem{kind="handshakes_failing", severity="warning"}', values: '1x12' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="SarsenHandshakesFailing", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_problem{kind="senders_silent", namespace="default"}', values: '1x7' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="SarsenSendersStopped", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_sender_namespaces{state="steady"}', values: '1 0x12' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="SarsenNoSenders", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_ready', values: '0x17' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 17m
        exp_samples:
          - { labels: '{alertname="SarsenNotReady", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_cluster_shards_unavailable', values: '3x3' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="SarsenShardsUnavailable", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_cluster_shards_under_replicated', values: '3x17' }
      - { series: 'sarsen_cluster_nodes', values: '3x17' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 17m
        exp_samples:
          - { labels: '{alertname="SarsenCopiesMissing", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_cluster_nodes{state="down"}', values: '1x7' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="SarsenNodeDown", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_cluster_nodes_impaired{problem="stalled"}', values: '1x7' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="SarsenNodeSick", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_cluster_has_leader', values: '0x7' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="SarsenNoLeader", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_condition{condition="read_only"}', values: '1x3' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="SarsenReadOnly", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_condition{condition="clock_doubted"}', values: '1x7' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="SarsenCondition", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_problem{kind="throttled", severity="warning", namespace="a"}', values: '1x7' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="SarsenNamespaceCondition", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_storage_damage', values: '1x62' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 62m
        exp_samples:
          - { labels: '{alertname="SarsenDamage", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_condition{condition="gap"}', values: '1x3' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="SarsenGap", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_condition{condition="cold_object_lost"}', values: '1x3' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="SarsenColdObjectLost", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_node_disk_free_bytes', values: '5x32' }
      - { series: 'sarsen_node_disk_bytes', values: '100x32' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 32m
        exp_samples:
          - { labels: '{alertname="SarsenDiskFilling", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_node_memory_bytes', values: '95x17' }
      - { series: 'sarsen_node_memory_limit_bytes', values: '100x17' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 17m
        exp_samples:
          - { labels: '{alertname="SarsenMemoryHigh", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_http_requests_total{code="503"}', values: '0+9x12' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="SarsenRequestsFailing", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_problem{kind="samples_rejected", reason="too_old", namespace="a"}', values: '1x17' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 17m
        exp_samples:
          - { labels: '{alertname="SarsenSamplesRefused", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_moves_copies_remaining', values: '4x32' }
      - { series: 'sarsen_moves_bytes_remaining', values: '900x32' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 32m
        exp_samples:
          - { labels: '{alertname="SarsenMovesStuck", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_cluster_copies_without_room', values: '12x32' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 32m
        exp_samples:
          - { labels: '{alertname="SarsenNoHeadroom", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_operator_scaling_limited{cluster="metrics",what="MaximumReached"}', values: '1x32' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 32m
        exp_samples:
          - { labels: '{alertname="SarsenScalingLimited", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_autopilot_held', values: '1x7' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="SarsenAutopilotHeld", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_autopilot_paused', values: '1x1442' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 1442m
        exp_samples:
          - { labels: '{alertname="SarsenAutopilotPaused", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_cluster_repair_divergent', values: '2x62' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 62m
        exp_samples:
          - { labels: '{alertname="SarsenRepairBehind", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_cluster_hints_dropped_total', values: '0+9x17' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 17m
        exp_samples:
          - { labels: '{alertname="SarsenHintsDropped", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_cluster_connections_refused_total', values: '0+9x17' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 17m
        exp_samples:
          - { labels: '{alertname="SarsenConnectionsRefused", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_alertmanager_errors_total', values: '0+9x12' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="SarsenAlertsUndelivered", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_problem{kind="rules_failing", namespace="a"}', values: '1x17' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 17m
        exp_samples:
          - { labels: '{alertname="SarsenRulesFailing", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_condition{condition="backup_overdue"}', values: '1x17' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 17m
        exp_samples:
          - { labels: '{alertname="SarsenBackupOverdue", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_backup_failed{task="verify"}', values: '1x17' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 17m
        exp_samples:
          - { labels: '{alertname="SarsenBackupFailed", alertstate="firing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'sarsen_storage_downsampling_tasks{state="due"}', values: '64x182' }
    promql_expr_test:
      - expr: count by (alertname, alertstate) (ALERTS)
        eval_time: 182m
        exp_samples:
          - { labels: '{alertname="SarsenSummariesStuck", alertstate="firing"}', value: 1 }
