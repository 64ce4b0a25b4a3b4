# The cases of `promtool test rules`, which monitor_test.py runs. Each alert must be silent at one
# time, and fire at a later one. A series has one value per minute.
rule_files: [../../../client/dist/prometheus-alerts.yml]
tests:
  - name: KhoUnavailable fires only for the state unavailable
    interval: 1m
    input_series:
      - {series: 'kho_cluster_health{state="unavailable"}', values: 0+0x9 1+0x20}
      - {series: 'kho_cluster_health{state="degraded"}', values: 1+0x9 0+0x20}
    alert_rule_test:
      - {alertname: KhoUnavailable, eval_time: 10m}
      - alertname: KhoUnavailable
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, state: unavailable}
            exp_annotations:
              summary: Some records cannot be read or cannot be written.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khounavailable

  - name: KhoDegraded fires for each problem that lasts
    interval: 1m
    input_series:
      - {series: 'kho_cluster_problems{code="backup_lapsed", protection="backup/people"}', values: 1+0x20}
      - {series: 'kho_cluster_problems{code="rebalance_blocked"}', values: 1+0x20}
    alert_rule_test:
      - {alertname: KhoDegraded, eval_time: 14m}
      - alertname: KhoDegraded
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, code: backup_lapsed, protection: backup/people}
            exp_annotations:
              summary: kho status reports the problem backup_lapsed of backup/people.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khodegraded
          - exp_labels: {severity: warning, code: rebalance_blocked}
            exp_annotations:
              summary: kho status reports the problem rebalance_blocked.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khodegraded

  - name: KhoWarning fires for each warning that lasts
    interval: 1m
    input_series:
      - {series: 'kho_cluster_warnings{code="grant_ending"}', values: 1+0x70}
    alert_rule_test:
      - {alertname: KhoWarning, eval_time: 59m}
      - alertname: KhoWarning
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, code: grant_ending}
            exp_annotations:
              summary: kho status reports the warning grant_ending.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khowarning

  - name: KhoNodeDown does not fire for a quick restart
    interval: 1m
    input_series:
      - {series: 'kho_node_up{node="a", zone="z"}', values: 1 0 1+0x7 0+0x20}
    alert_rule_test:
      - {alertname: KhoNodeDown, eval_time: 3m}
      - alertname: KhoNodeDown
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, node: a, zone: z}
            exp_annotations:
              summary: Node a in zone z does not respond.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khonodedown

  - name: KhoNoFailureTolerated does not fire for a healthy cluster with a single replica
    interval: 1m
    input_series:
      - {series: 'kho_cluster_tolerated_node_failures', values: 0+0x200}
      - {series: 'kho_cluster_short_partitions', values: 0+0x59 9+0x140}
      - {series: 'kho_cluster_unavailable_partitions', values: 0+0x200}
    alert_rule_test:
      - {alertname: KhoNoFailureTolerated, eval_time: 59m}
      - alertname: KhoNoFailureTolerated
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: One more failure would make some records unavailable.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khonofailuretolerated

  - name: KhoNodeCondition fires for each condition that lasts
    interval: 1m
    input_series:
      - {series: 'kho_node_condition{node="a", condition="disk_low"}', values: 1+0x20}
      - {series: 'kho_node_condition{node="a", condition="damaged"}', values: 0+0x20}
    alert_rule_test:
      - {alertname: KhoNodeCondition, eval_time: 4m}
      - alertname: KhoNodeCondition
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, node: a, condition: disk_low}
            exp_annotations:
              summary: Node a has the condition disk_low.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khonodecondition

  - name: KhoProbeFailing fires unless the cluster is known to be unavailable
    interval: 1m
    input_series:
      - {series: 'kho_probe_success', values: 0+0x20}
      - {series: 'kho_cluster_unavailable_partitions', values: 9+0x9 0+0x10}
    alert_rule_test:
      - {alertname: KhoProbeFailing, eval_time: 9m}
      - alertname: KhoProbeFailing
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The monitor cannot write and read a record, although the nodes respond.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoprobefailing

  - name: KhoDiskFilling fires for a disk that fills, not for one that is as full but steady
    interval: 1m
    input_series:
      - {series: 'kho_node_disk_percent{node="a"}', values: 70+0x60}
      - {series: 'kho_node_disk_free_bytes{node="a"}', values: 7000-1x60}
      - {series: 'kho_node_disk_reserve_bytes{node="a"}', values: 4000+0x60}
      - {series: 'kho_node_disk_percent{node="b"}', values: 70+0x60}
      - {series: 'kho_node_disk_free_bytes{node="b"}', values: 7000+0x60}
      - {series: 'kho_node_disk_reserve_bytes{node="b"}', values: 4000+0x60}
      # The free space of this node only turns into dead data.
      - {series: 'kho_node_disk_percent{node="c"}', values: 70+0x60}
      - {series: 'kho_node_disk_free_bytes{node="c"}', values: 7000-1x60}
      - {series: 'kho_node_reclaimable_bytes{node="c"}', values: 0+1x60}
      - {series: 'kho_node_disk_reserve_bytes{node="c"}', values: 4000+0x60}
    alert_rule_test:
      - {alertname: KhoDiskFilling, eval_time: 20m}
      - alertname: KhoDiskFilling
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: The disk of node a is over 90 % full, or fills within 4 days.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khodiskfilling

  - name: KhoDiskFilling fires for a steady disk that is nearly full
    interval: 1m
    input_series:
      - {series: 'kho_node_disk_percent{node="a"}', values: 90+0x60}
    alert_rule_test:
      - {alertname: KhoDiskFilling, eval_time: 20m}
      - alertname: KhoDiskFilling
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: The disk of node a is over 90 % full, or fills within 4 days.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khodiskfilling

  - name: KhoMemoryFilling fires from 80 %
    interval: 1m
    input_series:
      - {series: 'kho_node_memory_percent{node="a"}', values: 79+0x39 80+0x40}
    alert_rule_test:
      - {alertname: KhoMemoryFilling, eval_time: 39m}
      - alertname: KhoMemoryFilling
        eval_time: 46m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: A shard of node a has used 80 % of its memory for keys.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khomemoryfilling

  - name: KhoCommitsSlow fires once a tenth of the commits are slow
    interval: 1m
    input_series:
      - {series: 'kho_node_commit_duration_seconds_bucket{node="a", le="0.131072"}', values: 0+100x30 3090+90x30}
      - {series: 'kho_node_commit_duration_seconds_bucket{node="a", le="0.524288"}', values: 0+100x61}
      - {series: 'kho_node_commit_duration_seconds_bucket{node="a", le="+Inf"}', values: 0+100x61}
    alert_rule_test:
      - {alertname: KhoCommitsSlow, eval_time: 30m}
      - alertname: KhoCommitsSlow
        eval_time: 55m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: Over 1 % of the commits of node a take more than 250 ms.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khocommitsslow

  - name: KhoOverloaded names the resource and the service, and ignores a surge and a rate limit
    interval: 1m
    input_series:
      - {series: 'kho_overload_duration_seconds{resource="cpu", service="tax"}', values: 60+60x3 stale _x5 60+60x20}
      - {series: 'kho_overload_duration_seconds{resource="disk"}', values: _x10 60+60x20}
      - {series: 'kho_overload_duration_seconds{resource="rate_limit", service="tax"}', values: 60+60x30}
    alert_rule_test:
      - {alertname: KhoOverloaded, eval_time: 3m}
      - {alertname: KhoOverloaded, eval_time: 13m}
      - alertname: KhoOverloaded
        eval_time: 14m
        exp_alerts:
          - exp_labels: {severity: critical, resource: cpu, service: tax}
            exp_annotations:
              summary: The CPU of a node is overloaded. Limit the service tax, or add nodes.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khooverloaded
          - exp_labels: {severity: critical, resource: disk}
            exp_annotations:
              summary: The disk of a node is overloaded. Reduce the load, or add nodes.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khooverloaded

  - name: KhoServiceThrottled fires only for a rate limit
    interval: 1m
    input_series:
      - {series: 'kho_overload_duration_seconds{resource="rate_limit", service="tax"}', values: 60+60x30}
      - {series: 'kho_overload_duration_seconds{resource="cpu", service="portal"}', values: 60+60x30}
    alert_rule_test:
      - {alertname: KhoServiceThrottled, eval_time: 8m}
      - alertname: KhoServiceThrottled
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: warning, resource: rate_limit, service: tax}
            exp_annotations:
              summary: The service tax keeps waiting for its rate limit. Raise the limit, or reduce the load.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoservicethrottled

  - name: KhoRequestsDenied
    interval: 1m
    input_series:
      - {series: 'kho_node_requests_denied_total{node="a", instance="m"}', values: 0+0x9 1+0x19 2+5x20}
    alert_rule_test:
      - {alertname: KhoRequestsDenied, eval_time: 29m}
      - alertname: KhoRequestsDenied
        eval_time: 47m
        exp_alerts:
          - exp_labels: {severity: warning, instance: m}
            exp_annotations:
              summary: The nodes keep denying requests.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khorequestsdenied

  - name: KhoAuditBacklog
    interval: 1m
    input_series:
      - {series: 'kho_node_audit_percent{node="a", instance="m"}', values: 24+0x9 25+0x10}
      - {series: 'kho_node_audit_percent{node="a", instance="insecure"}', values: 0+0x20}
    alert_rule_test:
      - {alertname: KhoAuditBacklog, eval_time: 14m}
      - alertname: KhoAuditBacklog
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, node: a, instance: m}
            exp_annotations:
              summary: The audit log of node a is not being collected. Once it is full, the node refuses requests.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoauditbacklog

  - name: KhoErasureOverdue
    interval: 1m
    input_series:
      - {series: 'kho_node_erasure_overdue_shards{node="a"}', values: 0+0x9 1+0x10}
    alert_rule_test:
      - {alertname: KhoErasureOverdue, eval_time: 14m}
      - alertname: KhoErasureOverdue
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, node: a}
            exp_annotations:
              summary: Node a has not completed an erasure within 72 hours.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoerasureoverdue

  - name: KhoMonitorDown fires if the scrape fails
    interval: 1m
    input_series:
      - {series: 'up{job="kho", instance="m"}', values: 1+0x9 0+0x10}
      - {series: 'up{job="other", instance="o"}', values: 0+0x20}
    alert_rule_test:
      - {alertname: KhoMonitorDown, eval_time: 9m}
      - alertname: KhoMonitorDown
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: kho, instance: m}
            exp_annotations:
              summary: The monitor at m has no current data, so no other alert works.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khomonitordown

  - name: KhoMonitorDown fires if the data is stale
    interval: 1m
    input_series:
      - {series: 'kho_monitor_stale{instance="m"}', values: 0+0x9 1+0x10}
    alert_rule_test:
      - {alertname: KhoMonitorDown, eval_time: 9m}
      - alertname: KhoMonitorDown
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, instance: m}
            exp_annotations:
              summary: The monitor at m has no current data, so no other alert works.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khomonitordown

  - name: KhoGatewayDown fires for a gateway that is down or cannot reach most nodes, and KhoMonitorDown does not
    interval: 1m
    input_series:
      - {series: 'up{job="kho-s3", instance="g"}', values: 1+0x9 0+0x10}
      - {series: 'kho_s3_healthy{instance="h"}', values: 1+0x9 0+0x10}
    alert_rule_test:
      - {alertname: KhoGatewayDown, eval_time: 9m}
      - {alertname: KhoMonitorDown, eval_time: 12m}
      - alertname: KhoGatewayDown
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: kho-s3, instance: g}
            exp_annotations:
              summary: The S3 gateway at g is down, or cannot reach most nodes.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khogatewaydown
          - exp_labels: {severity: critical, instance: h}
            exp_annotations:
              summary: The S3 gateway at h is down, or cannot reach most nodes.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khogatewaydown

  - name: KhoGatewayErrors fires for failures, but not for unsupported features
    interval: 1m
    input_series:
      - {series: 'kho_s3_requests_total{instance="g", status="2xx"}', values: 0+90x20}
      - {series: 'kho_s3_requests_total{instance="g", status="5xx"}', values: 0+10x20}
      - {series: 'kho_s3_errors_total{instance="g", code="NotImplemented"}', values: 0+0x20}
      - {series: 'kho_s3_requests_total{instance="h", status="5xx"}', values: 0+10x20}
      - {series: 'kho_s3_errors_total{instance="h", code="NotImplemented"}', values: 0+10x20}
    alert_rule_test:
      - {alertname: KhoGatewayErrors, eval_time: 9m}
      - alertname: KhoGatewayErrors
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, instance: g}
            exp_annotations:
              summary: The S3 gateway at g fails over 5 % of its requests.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khogatewayerrors

  - name: Each further loss is a new alert, and a drop is only a warning
    interval: 1m
    input_series:
      - {series: 'kho_backup_alarms{instance="b", kind="shrunk"}', values: 0 1 2}
      - {series: 'kho_backup_alarms{instance="b", kind="gone"}', values: 1 1 1}
      - {series: 'kho_backup_alarm_info{instance="b", collection="drafts", kind="gone", last_point="3"}', values: 1 1 1}
      - {series: 'kho_backup_alarm_info{instance="b", collection="queue", kind="shrunk", last_point="4"}', values: _ 1 1}
      - {series: 'kho_backup_alarm_info{instance="b", collection="people", kind="shrunk", last_point="5"}', values: _ _ 1}
      - series: 'kho_cluster_problems{code="backup_alarm", protection="backup/alarm:1", collection="people", kind="shrunk"}'
        values: 1+0x20
    alert_rule_test:
      - {alertname: KhoBackupAlarm, eval_time: 0m}
      - alertname: KhoCollectionGone
        eval_time: 0m
        exp_alerts:
          - exp_labels: {severity: warning, instance: b, collection: drafts, kind: gone, last_point: 3}
            exp_annotations:
              summary: The backup job at b has noticed that drafts is gone.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khocollectiongone
      - alertname: KhoBackupAlarm
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, instance: b, collection: queue, kind: shrunk, last_point: 4}
            exp_annotations:
              summary: The backup job at b has noticed a loss of data in queue (shrunk).
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khobackupalarm
          - exp_labels: {severity: critical, instance: b, collection: people, kind: shrunk, last_point: 5}
            exp_annotations:
              summary: The backup job at b has noticed a loss of data in people (shrunk).
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khobackupalarm
      - alertname: KhoDegraded
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, code: backup_alarm, protection: "backup/alarm:1", collection: people, kind: shrunk}
            exp_annotations:
              summary: kho status reports the problem backup_alarm of backup/alarm:1 for people (shrunk).
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khodegraded

  - name: KhoBackupAlarm fires at once, and KhoBackupStalled after two hours without a success
    interval: 1m
    input_series:
      - {series: 'kho_backup_alarm_info{instance="b", collection="people", kind="vanished", last_point="2"}', values: _ _ 1}
      - {series: 'kho_backup_success_timestamp_seconds{instance="b"}', values: 0+0x130}
      - {series: 'kho_backup_success_timestamp_seconds{instance="c"}', values: 0+60x130}
    alert_rule_test:
      - {alertname: KhoBackupAlarm, eval_time: 1m}
      - alertname: KhoBackupAlarm
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, instance: b, collection: people, kind: vanished, last_point: 2}
            exp_annotations:
              summary: The backup job at b has noticed a loss of data in people (vanished).
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khobackupalarm
      - {alertname: KhoBackupStalled, eval_time: 110m}
      - alertname: KhoBackupStalled
        eval_time: 125m
        exp_alerts:
          - exp_labels: {severity: critical, instance: b}
            exp_annotations:
              summary: The backup job at b keeps failing, so it may not notice a loss.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khobackupstalled

  - name: KhoBackupFinding ignores a short outage of the storage
    interval: 1m
    input_series:
      - {series: 'kho_backup_finding_info{instance="b", kind="damage", subject="a.000001.full"}', values: 1+0x15}
      - {series: 'kho_backup_finding_info{instance="b", kind="incomplete", subject="check"}', values: 1 1 stale}
    alert_rule_test:
      - {alertname: KhoBackupFinding, eval_time: 1m}
      - alertname: KhoBackupFinding
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, instance: b, kind: damage, subject: a.000001.full}
            exp_annotations:
              summary: The backup job at b has a finding about a.000001.full (damage).
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khobackupfinding

  - name: KhoOffsiteOverdue fires only if a copy is set up
    interval: 1m
    input_series:
      - {series: 'kho_backup_offsite_due_timestamp_seconds{instance="b"}', values: 300+0x10}
      - {series: 'kho_backup_offsite_due_timestamp_seconds{instance="c"}', values: 0+0x10}
    alert_rule_test:
      - {alertname: KhoOffsiteOverdue, eval_time: 4m}
      - alertname: KhoOffsiteOverdue
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, instance: b}
            exp_annotations:
              summary: The backups at b have not reached their locked bucket for a day.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khooffsiteoverdue
