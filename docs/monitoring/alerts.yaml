# Written by `cargo xtask monitoring`.
groups:
  - name: sarsen
    rules:
      - alert: SarsenUnreachable
        expr: 'up == 0 and on (job, instance) last_over_time(sarsen_ready[1d])'
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The node cannot be scraped. Check its process and the network."
      - alert: SarsenNotReady
        expr: 'sarsen_ready == 0'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The node is not ready. /-/ready says why."
      - alert: SarsenShardsUnavailable
        expr: 'max by (job) (sarsen_cluster_shards_unavailable) > 0'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Shards lack a majority, so reads and writes fail. Bring the missing nodes back."
      - alert: SarsenCopiesMissing
        expr: 'max by (job) (sarsen_cluster_shards_under_replicated) > 0 and max by (job) (sum without (state) (sarsen_cluster_nodes)) > 1'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Shards have fewer copies than wanted. One more loss can lose data or stop writes."
      - alert: SarsenNodeDown
        expr: 'max by (job) (sarsen_cluster_nodes{state=~"suspect|down|lost"}) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node does not answer the others. `sarsen status` names it."
      - alert: SarsenNodeSick
        expr: 'max by (job, problem) (sarsen_cluster_nodes_impaired{problem=~"unreachable|not_connected|partly_unreachable|isolated|behind|stalled|slow_disk|slow|overloaded"}) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node runs, but has the problem {{ $labels.problem }}. `sarsen status` names it."
      - alert: SarsenNoLeader
        expr: 'sarsen_cluster_has_leader == 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The control plane has no leader, so lost nodes are not rebuilt. Restart the voters that are down."
      - alert: SarsenReadOnly
        expr: 'sarsen_condition{condition="read_only"} > 0'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The node refuses writes. Usually its disk is full: free space or shorten the retention."
      - alert: SarsenCondition
        expr: 'sarsen_condition{condition!~"read_only|sick|damage|gap|retention_shortened|backup_overdue|alerts_undelivered|rules_failing|backup_failing"} > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The node reports {{ $labels.condition }}. `sarsen status` shows how to resolve it."
      - alert: SarsenDamage
        expr: 'sarsen_storage_damage > 0'
        for: 60m
        labels:
          severity: critical
        annotations:
          summary: "Damaged samples could not be fetched from other copies. Check the disk."
      - alert: SarsenGap
        expr: 'sarsen_condition{condition="gap"} > 0'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Acknowledged samples may be lost. `sarsen cluster accept-gaps --dry-run` lists the shards and times."
      - alert: SarsenDiskFilling
        expr: 'sarsen_node_disk_free_bytes / sarsen_node_disk_bytes < 0.1'
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Less than 10 % of the disk is free. Add space or nodes, or shorten the retention."
      - alert: SarsenMemoryHigh
        expr: 'sarsen_node_memory_bytes / sarsen_node_memory_limit_bytes > 0.9'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The node uses over 90 % of its memory. The Cardinality page shows where series come from."
      - alert: SarsenRequestsFailing
        expr: 'sum by (job, handler) (rate(sarsen_http_requests_total{code=~"5..", handler!="/-/ready"}[5m])) / sum by (job, handler) (rate(sarsen_http_requests_total[5m])) > 0.05'
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "More than 5 % of the requests to {{ $labels.handler }} fail. sarsen_requests_rejected_total has the reasons."
      - alert: SarsenSamplesRefused
        expr: 'sum by (job, reason) (rate(sarsen_ingest_rejected_samples_total[5m])) > 0'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Samples are permanently rejected: {{ $labels.reason }}. The sender's log names the series."
      - alert: SarsenMovesStuck
        expr: 'max by (job) (sarsen_moves_copies_remaining > 0 and changes(sarsen_moves_bytes_remaining[30m]) == 0)'
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Shard moves make no progress. The Jobs page shows the reason."
      - alert: SarsenAutopilotHeld
        expr: 'max by (job) (sarsen_autopilot_held) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The copies of a lost node are not being rebuilt. `sarsen status` says why."
      - alert: SarsenAutopilotPaused
        expr: 'max by (job) (sarsen_autopilot_paused) > 0'
        for: 1440m
        labels:
          severity: warning
        annotations:
          summary: "The autopilot has been paused for a day. Run `sarsen cluster autopilot resume`."
      - alert: SarsenRepairBehind
        expr: 'sarsen_cluster_repair_divergent > 0'
        for: 60m
        labels:
          severity: warning
        annotations:
          summary: "Copies differ, and repair does not catch up. Check disks and network."
      - alert: SarsenHintsDropped
        expr: 'rate(sarsen_cluster_hints_dropped_total[5m]) > 0'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Hints for a node that missed writes are dropped ({{ $labels.reason }}). Repair will copy the samples later."
      - alert: SarsenConnectionsRefused
        expr: 'rate(sarsen_cluster_connections_refused_total[5m]) > 0'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Connections to the cluster port are refused: {{ $labels.reason }}."
      - alert: SarsenAlertsUndelivered
        expr: 'rate(sarsen_alertmanager_errors_total[5m]) > 0'
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "The Alertmanager {{ $labels.alertmanager }} does not take this node's alerts. The node's log has the cause."
      - alert: SarsenRulesFailing
        expr: 'rate(sarsen_rule_evaluation_failures_total[5m]) > 0'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Rules fail. `sarsen rules list` and the node's log have the errors."
      - alert: SarsenBackupOverdue
        expr: 'max by (job) (sarsen_condition{condition="backup_overdue"}) > 0'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "No scheduled backup has succeeded for two intervals. `sarsen backup status` says why."
      - alert: SarsenBackupFailed
        expr: 'max by (job, task) (sarsen_backup_failed{task!="restore"}) > 0'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The last backup job to {{ $labels.task }} failed. `sarsen backup status` names the objects."
      - alert: SarsenSummariesStuck
        expr: 'sarsen_storage_downsampling_tasks{state="due"} > 0 and changes(sarsen_storage_downsampling_tasks[1h]) == 0'
        for: 180m
        labels:
          severity: warning
        annotations:
          summary: "Summaries make no progress, so expired samples are kept. Check the memory and the disk."
