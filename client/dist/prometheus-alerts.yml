# Prometheus alert rules for the metrics of `kho-agent monitor`, the backup job and kho-s3.
# They expect scrape jobs whose names start with "kho" and "kho-s3". Each runbook_url points into the
# installed documentation; if you publish that on a web server, replace the prefix.
groups:
  - name: kho
    rules:
      - alert: KhoUnavailable
        expr: kho_cluster_health{state="unavailable"} == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Some records cannot be read or cannot be written.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khounavailable

      # These two fire for every finding of `kho status`, so that the alerts cannot disagree with it.
      # The other rules are earlier, more severe, or about trends.
      - alert: KhoDegraded
        expr: kho_cluster_problems > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            kho status reports the problem {{ $labels.code }}{{ with $labels.protection }} of {{ . }}{{ end }}
            {{- with $labels.collection }} for {{ . }} ({{ $labels.kind }}){{ end }}.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khodegraded

      - alert: KhoWarning
        expr: kho_cluster_warnings > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            kho status reports the warning {{ $labels.code }}{{ with $labels.protection }} of {{ . }}{{ end }}
            {{- with $labels.collection }} for {{ . }} ({{ $labels.kind }}){{ end }}.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khowarning

      - alert: KhoNodeDown
        expr: kho_node_up == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} in zone {{ $labels.zone }} does not respond.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khonodedown

      - alert: KhoNoFailureTolerated
        expr: >-
          kho_cluster_tolerated_node_failures == 0 and kho_cluster_short_partitions > 0
          and kho_cluster_unavailable_partitions == 0
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: One more failure would make some records unavailable.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khonofailuretolerated

      - alert: KhoNodeCondition
        expr: kho_node_condition == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} has the condition {{ $labels.condition }}.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khonodecondition

      - alert: KhoProbeFailing
        expr: kho_probe_success == 0 and kho_cluster_unavailable_partitions == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The monitor cannot write and read a record, although the nodes respond.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoprobefailing

      - alert: KhoDiskFilling
        expr: >-
          kho_node_disk_percent >= 90 or kho_node_disk_percent > 60
          and predict_linear(
            (kho_node_disk_free_bytes + kho_node_reclaimable_bytes or kho_node_disk_free_bytes)[6h:1m], 4 * 86400
          ) < kho_node_disk_reserve_bytes
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The disk of node {{ $labels.node }} is over 90 % full, or fills within 4 days.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khodiskfilling

      - alert: KhoMemoryFilling
        expr: kho_node_memory_percent >= 80
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A shard of node {{ $labels.node }} has used 80 % of its memory for keys.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khomemoryfilling

      - alert: KhoCommitsSlow
        expr: histogram_quantile(0.99, rate(kho_node_commit_duration_seconds_bucket[5m])) > 0.25
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Over 1 % of the commits of node {{ $labels.node }} take more than 250 ms.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khocommitsslow

      # The nodes measure the duration, so these two need no `for`. kho's own bulk jobs never count.
      - alert: KhoOverloaded
        expr: kho_overload_duration_seconds{resource!="rate_limit"} >= 300
        labels: {severity: critical}
        annotations:
          summary: >-
            The {{ if eq $labels.resource "cpu" }}CPU{{ else }}disk{{ end }} of a node is overloaded.
            {{ with $labels.service }}Limit the service {{ . }}{{ else }}Reduce the load{{ end }}, or add nodes.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khooverloaded

      - alert: KhoServiceThrottled
        expr: kho_overload_duration_seconds{resource="rate_limit"} >= 600
        labels: {severity: warning}
        annotations:
          summary: The service {{ $labels.service }} keeps waiting for its rate limit. Raise the limit, or reduce the load.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoservicethrottled

      - alert: KhoRequestsDenied
        expr: >-
          sum without (node, zone) (rate(kho_node_requests_denied_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The nodes keep denying requests.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khorequestsdenied

      - alert: KhoAuditBacklog
        expr: kho_node_audit_percent >= 25
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The audit log of node {{ $labels.node }} is not being collected. Once it is full, the node refuses requests.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoauditbacklog

      - alert: KhoErasureOverdue
        expr: kho_node_erasure_overdue_shards > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.node }} has not completed an erasure within 72 hours.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoerasureoverdue

      - alert: KhoMonitorDown
        expr: up{job=~"kho.*", job!~"kho-s3.*"} == 0 or kho_monitor_stale == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The monitor at {{ $labels.instance }} has no current data, so no other alert works.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khomonitordown

      # These five come from the backup job itself, so an admin of the cluster cannot silence them.
      - alert: KhoBackupAlarm
        expr: kho_backup_alarm_info{kind!="gone"}
        labels: {severity: critical}
        annotations:
          summary: >-
            The backup job at {{ $labels.instance }} has noticed a loss of data
            in {{ $labels.collection }} ({{ $labels.kind }}).
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khobackupalarm

      - alert: KhoBackupFinding
        expr: kho_backup_finding_info == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The backup job at {{ $labels.instance }} has a finding about {{ $labels.subject }} ({{ $labels.kind }}).
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khobackupfinding

      - alert: KhoCollectionGone
        expr: kho_backup_alarm_info{kind="gone"}
        labels: {severity: warning}
        annotations:
          summary: The backup job at {{ $labels.instance }} has noticed that {{ $labels.collection }} is gone.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khocollectiongone

      - alert: KhoBackupStalled
        expr: time() - kho_backup_success_timestamp_seconds > 3600
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: The backup job at {{ $labels.instance }} keeps failing, so it may not notice a loss.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khobackupstalled

      - alert: KhoOffsiteOverdue
        expr: (kho_backup_offsite_due_timestamp_seconds > 0) < time()
        labels: {severity: critical}
        annotations:
          summary: The backups at {{ $labels.instance }} have not reached their locked bucket for a day.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khooffsiteoverdue

      - alert: KhoGatewayDown
        expr: up{job=~"kho-s3.*"} == 0 or kho_s3_healthy == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The S3 gateway at {{ $labels.instance }} is down, or cannot reach most nodes.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khogatewaydown

      # Clients probe for features, so the status 501 is no failure.
      - alert: KhoGatewayErrors
        expr: >-
          sum by (instance) (rate(kho_s3_requests_total{status="5xx"}[5m]))
          - sum by (instance) (rate(kho_s3_errors_total{code="NotImplemented"}[5m]))
          > 0.05 * sum by (instance) (rate(kho_s3_requests_total[5m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The S3 gateway at {{ $labels.instance }} fails over 5 % of its requests.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khogatewayerrors
