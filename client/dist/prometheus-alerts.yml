# Prometheus alert rules for the metrics of `kho monitor`. They expect a scrape job whose name starts
# with "kho". Each runbook_url points into the installed documentation; if you publish that on a web
# server, replace the prefix.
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
          kho_node_disk_free_bytes / kho_node_disk_size_bytes < 0.1
          or kho_node_disk_free_bytes / kho_node_disk_size_bytes < 0.4
          and predict_linear(kho_node_disk_free_bytes[6h], 4 * 86400) < 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The disk of node {{ $labels.node }} is over 90 % full, or fills within 4 days.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khodiskfilling

      - alert: KhoMemoryFilling
        expr: kho_node_index_bytes / kho_node_memory_limit_bytes > 0.7
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The index of node {{ $labels.node }} takes over 70 % of its memory.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khomemoryfilling

      - alert: KhoCommitsSlow
        expr: histogram_quantile(0.99, rate(kho_node_commit_duration_seconds_bucket[5m])) > 0.25
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Over 1 % of the commits of node {{ $labels.node }} take more than 250 ms.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khocommitsslow

      - alert: KhoRebalanceBlocked
        expr: kho_cluster_problems{code="rebalance_blocked"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A rebalance cannot continue.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khorebalanceblocked

      - alert: KhoRepairNotRunning
        expr: >-
          kho_repair_stale == 1
          or max without (state) (kho_repair_state{state="failed"}) == 1
          or kho_probe_success == 1 unless kho_repair_stale
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: No repair daemon is reporting, or its repairs fail.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khorepairnotrunning

      - alert: KhoExpiryFailing
        expr: kho_expiry_consecutive_failures >= 3
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Three or more expiry passes in a row have failed.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoexpiryfailing

      - alert: KhoScrubOverdue
        expr: kho_cluster_warnings{code="scrub_overdue"} > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: Some data has not been checked for corruption in time.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoscruboverdue

      - alert: KhoBackupOld
        expr: kho_backup_age_seconds > 26 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The latest backup of {{ $labels.collection }} is over 26 hours old.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khobackupold

      - alert: KhoMirrorBehind
        expr: kho_mirror_lag_seconds > 300
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The mirror of {{ $labels.collection }} is over 5 minutes behind.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khomirrorbehind

      - alert: KhoCertificateExpiring
        expr: >-
          5 * (kho_certificate_expiry_timestamp_seconds - time())
          < kho_certificate_expiry_timestamp_seconds - kho_certificate_start_timestamp_seconds
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The certificate of {{ $labels.role }} {{ $labels.name }} is in the last fifth of its life.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khocertificateexpiring

      - alert: KhoCertificateRejected
        expr: kho_node_certificate_rejected > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} has rejected its new certificate files.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khocertificaterejected

      - alert: KhoGrantEnding
        expr: kho_grant_end_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: A grant ends within 14 days.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khograntending

      - alert: KhoQuotaFilling
        expr: kho_collection_size_bytes / kho_collection_quota_bytes >= 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Collection {{ $labels.collection }} has used 90 % of its quota.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoquotafilling

      - alert: KhoRequestsDenied
        expr: >-
          sum without (node, zone) (rate(kho_node_requests_denied_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The nodes keep denying requests.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khorequestsdenied

      - alert: KhoAuditBacklog
        expr: kho_node_audit_backlog_bytes / kho_node_audit_limit_bytes >= 0.25
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The audit log of node {{ $labels.node }} is not being collected. Once it is full, the node refuses requests.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoauditbacklog

      - alert: KhoNoAuditor
        expr: kho_cluster_auditors == 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: No auditor is listed, so the nodes drop their oldest audit entries.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khonoauditor

      - alert: KhoErasureOverdue
        expr: kho_node_erasure_overdue_shards > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.node }} has not completed an erasure within 72 hours.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoerasureoverdue

      - alert: KhoDirectoryLost
        expr: kho_cluster_lost_directories > 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: A data directory has left the cluster without being erased, so all receipts stay open.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khodirectorylost

      - alert: KhoHoldIncomplete
        expr: kho_cluster_incomplete_holds > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: A legal hold is incomplete, so it does not protect its records yet.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoholdincomplete

      - alert: KhoKeyRotationStuck
        expr: kho_node_old_key_files > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} still needs an old master key.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khokeyrotationstuck

      - alert: KhoMonitorDown
        expr: up{job=~"kho.*"} == 0 or kho_monitor_stale == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The monitor at {{ $labels.instance }} has no current data, so no other alert works.
          runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khomonitordown
