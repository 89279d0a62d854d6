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
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenunreachable
      - alert: SarsenNeverScraped
        expr: 'up{job=~".*sarsen.*"} == 0 unless on (job, instance) last_over_time(sarsen_ready[1d])'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "No scrape of this target has succeeded, so its other alerts cannot fire. Check the job's scheme, CA certificate and token."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenneverscraped
      - alert: SarsenWritesRefused
        expr: 'max by (job, reason, namespace, exported_namespace) (sarsen_problem{kind=~"writes_refused|series_limit|explosion|series_max", severity="critical"}) > 0'
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Senders drop their data, because their writes are refused: {{ $labels.reason }}. `sarsen status` names them and the fix."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenwritesrefused
      - alert: SarsenRefusalsRecur
        expr: 'sum by (job, cause) (increase(sarsen_sender_refusals_total{cause!="handshake"}[70m])) > 0 unless max by (job, cause) (max_over_time(sarsen_sender_refusals_lasting[70m])) > 0'
        for: 180m
        labels:
          severity: warning
        annotations:
          summary: "A sender that writes rarely keeps losing data: {{ $labels.cause }}. The nodes' logs name it."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenrefusalsrecur
      - alert: SarsenHandshakesFailing
        expr: 'max by (job) (sarsen_problem{kind="handshakes_failing", severity="warning"}) > 0'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Clients keep failing to connect with TLS. `sarsen status` names them and the cause."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenhandshakesfailing
      - alert: SarsenSendersStopped
        expr: 'max by (job, namespace, exported_namespace) (sarsen_problem{kind="senders_silent"}) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "No samples arrive in {{ or $labels.exported_namespace $labels.namespace }} any more. Check its senders and the load balancer."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsensendersstopped
      - alert: SarsenNoSenders
        expr: 'sum by (job) (sarsen_sender_namespaces) == 0 and max by (job) (max_over_time(sarsen_sender_namespaces{state="steady"}[6h])) > 0'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "No samples have arrived since all nodes restarted. Check the senders and the load balancer."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsennosenders
      - alert: SarsenNotReady
        expr: 'sarsen_ready == 0'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The node is not ready. /-/ready says why."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsennotready
      - alert: SarsenShardsUnavailable
        expr: 'max by (job) (sarsen_cluster_shards_unavailable) > 0'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Shards lack a majority, so reads and writes fail. Bring the missing nodes back."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenshardsunavailable
      - alert: SarsenCopiesMissing
        expr: 'max by (job) (sarsen_cluster_shards_under_replicated) > 0 and max by (job) (sum without (state) (sarsen_cluster_nodes)) > 1'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Shards have fewer copies than wanted. One more loss can lose data or stop writes."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsencopiesmissing
      - alert: SarsenNodeDown
        expr: 'max by (job) (sarsen_cluster_nodes{state=~"suspect|down|lost"}) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node does not answer the others. `sarsen status` names it."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsennodedown
      - alert: SarsenNodeSick
        expr: 'max by (job, problem) (sarsen_cluster_nodes_impaired{problem=~"unreachable|not_connected|partly_unreachable|isolated|behind|stalled|slow_disk|slow|overloaded"}) > 0 or on (job) label_replace(max by (job) (sarsen_condition{condition="sick"}) > 0, "problem", "sick", "", "")'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node runs, but has the problem {{ $labels.problem }}. `sarsen status` names it."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsennodesick
      - alert: SarsenNoLeader
        expr: 'sarsen_cluster_has_leader == 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The control plane has no leader, so lost nodes are not rebuilt. Restart the voters that are down."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsennoleader
      - alert: SarsenReadOnly
        expr: 'sarsen_condition{condition="read_only"} > 0'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The node refuses writes. Usually its disk is full: free space or shorten the retention."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenreadonly
      - alert: SarsenCondition
        expr: 'sarsen_condition{condition!~"read_only|sick|damage|gap|cold_object_lost|writes_refused|backup_overdue|alerts_undelivered|rules_failing|backup_failing|throttled|rules_postponed|rollups_failing|retention_shortened|metadata_limit"} > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The node reports {{ $labels.condition }}. `sarsen status` shows how to resolve it."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsencondition
      - alert: SarsenNamespaceCondition
        expr: 'max by (job, kind, reason, namespace, exported_namespace) (sarsen_problem{kind=~"throttled|series_max|explosion|rules_postponed|rollups_failing|retention_shortened|metadata_limit", severity="warning"}) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A namespace has the problem {{ $labels.kind }}. `sarsen status` shows how to resolve it, also with the team's token."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsennamespacecondition
      - alert: SarsenDamage
        expr: 'sarsen_storage_damage > 0 or on (job, instance) sarsen_condition{condition="damage"} > 0'
        for: 60m
        labels:
          severity: critical
        annotations:
          summary: "Damaged samples could not be fetched from other copies. Check the disk."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsendamage
      - alert: SarsenGap
        expr: 'sarsen_condition{condition="gap"} > 0'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Acknowledged samples may be lost. `sarsen cluster accept-gaps --dry-run` lists the shards and times."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsengap
      - alert: SarsenColdObjectLost
        expr: 'max by (job) (sarsen_condition{condition="cold_object_lost"}) > 0'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Objects of the cold tier are missing or corrupt, so queries of their time fail. `sarsen cold status` lists them."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsencoldobjectlost
      - alert: SarsenDiskFilling
        expr: 'sarsen_node_disk_free_bytes / sarsen_node_disk_bytes < 0.1'
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Less than 10 % of the disk is free. Add space or nodes, or shorten the retention."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsendiskfilling
      - alert: SarsenMemoryHigh
        expr: 'sarsen_node_memory_bytes / sarsen_node_memory_limit_bytes > 0.9'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The node uses over 90 % of its memory. The Cardinality page shows where series come from."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenmemoryhigh
      - alert: SarsenRequestsFailing
        expr: 'sum by (job, handler) (rate(sarsen_http_requests_total{code=~"5..", handler!="/-/ready"}[5m])) / sum by (job, handler) (rate(sarsen_http_requests_total[5m])) > 0.05'
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "More than 5 % of the requests to {{ $labels.handler }} fail. sarsen_requests_rejected_total has the reasons."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenrequestsfailing
      - alert: SarsenSamplesRefused
        expr: 'max by (job, reason, namespace, exported_namespace) (max_over_time(sarsen_problem{kind="samples_rejected"}[2m])) > 0'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Samples are permanently rejected: {{ $labels.reason }}. `sarsen status` names the sender and a series."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsensamplesrefused
      - alert: SarsenMovesStuck
        expr: 'max by (job) (sarsen_moves_copies_remaining > 0 and changes(sarsen_moves_bytes_remaining[30m]) == 0)'
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Shard moves make no progress. The Jobs page shows the reason."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenmovesstuck
      - alert: SarsenNoHeadroom
        expr: 'max by (job, loss) (sarsen_cluster_copies_without_room) > 0'
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The other nodes have no room to rebuild a lost {{ $labels.loss }}. `sarsen status` says what to add."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsennoheadroom
      - alert: SarsenScalingLimited
        expr: 'sarsen_operator_scaling_limited == 1'
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The operator cannot add the instances that {{ $labels.cluster }} needs: {{ $labels.what }}. `kubectl sarsen plan` says why."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenscalinglimited
      - alert: SarsenAutopilotHeld
        expr: 'max by (job) (sarsen_autopilot_held) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The copies of a lost node are not being rebuilt. `sarsen status` says why."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenautopilotheld
      - alert: SarsenAutopilotPaused
        expr: 'max by (job) (sarsen_autopilot_paused) > 0'
        for: 1440m
        labels:
          severity: warning
        annotations:
          summary: "The autopilot has been paused for a day. Run `sarsen cluster autopilot resume`."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenautopilotpaused
      - alert: SarsenRepairBehind
        expr: 'sarsen_cluster_repair_divergent > 0'
        for: 60m
        labels:
          severity: warning
        annotations:
          summary: "Copies differ, and repair does not catch up. Check disks and network."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenrepairbehind
      - alert: SarsenHintsDropped
        expr: 'rate(sarsen_cluster_hints_dropped_total[5m]) > 0'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Hints for a node that missed writes are dropped ({{ $labels.reason }}). Repair will copy the samples later."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenhintsdropped
      - alert: SarsenConnectionsRefused
        expr: 'rate(sarsen_cluster_connections_refused_total[5m]) > 0'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Connections to the cluster port are refused: {{ $labels.reason }}."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenconnectionsrefused
      - alert: SarsenAlertsUndelivered
        expr: 'rate(sarsen_alertmanager_errors_total[5m]) > 0 or on (job, instance) sarsen_condition{condition="alerts_undelivered"} > 0'
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "No Alertmanager is configured, or one does not take this node's alerts. `sarsen status` has the cause."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenalertsundelivered
      - alert: SarsenRulesFailing
        expr: 'max by (job, namespace, exported_namespace) (max_over_time(sarsen_problem{kind="rules_failing"}[5m])) > 0'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Rules fail in {{ or $labels.exported_namespace $labels.namespace }}. `sarsen rules list` and the node's log have the errors."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenrulesfailing
      - alert: SarsenBackupOverdue
        expr: 'max by (job) (sarsen_condition{condition="backup_overdue"}) > 0'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "No scheduled backup has succeeded for two intervals. `sarsen backup status` says why."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenbackupoverdue
      - alert: SarsenBackupFailed
        expr: 'max by (job, task) (sarsen_backup_failed{task!="restore"}) > 0 or on (job) max by (job) (sarsen_condition{condition="backup_failing"}) > 0'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The last backup job has failed, or cannot continue. `sarsen backup status` says why."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsenbackupfailed
      - alert: SarsenSummariesStuck
        expr: 'sarsen_storage_downsampling_tasks{state="due"} > 0 and changes(sarsen_storage_downsampling_tasks[1h]) == 0'
        for: 180m
        labels:
          severity: warning
        annotations:
          summary: "Summaries make no progress, so expired samples are kept. Check the memory and the disk."
          runbook_url: https://sarsen.dev/docs/operate/alerts.md#sarsensummariesstuck
