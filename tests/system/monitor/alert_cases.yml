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
      - {series: 'kho_node_disk_free_bytes{node="a"}', values: 3000-1x60}
      - {series: 'kho_node_disk_size_bytes{node="a"}', values: 10000+0x60}
      - {series: 'kho_node_disk_free_bytes{node="b"}', values: 3000+0x60}
      - {series: 'kho_node_disk_size_bytes{node="b"}', values: 10000+0x60}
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
      - {series: 'kho_node_disk_free_bytes{node="a"}', values: 900+0x60}
      - {series: 'kho_node_disk_size_bytes{node="a"}', values: 10000+0x60}
    alert_rule_test:
      - {alertname: KhoDiskFilling, eval_time: 20m}
      - alertname: KhoDiskFilling
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: The disk of node a is over 90 % full, or fills within 4 days.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khodiskfilling

  - name: KhoMemoryFilling fires above 70 %
    interval: 1m
    input_series:
      - {series: 'kho_node_index_bytes{node="a"}', values: 69+0x39 71+0x40}
      - {series: 'kho_node_memory_limit_bytes{node="a"}', values: 100+0x80}
    alert_rule_test:
      - {alertname: KhoMemoryFilling, eval_time: 39m}
      - alertname: KhoMemoryFilling
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: The index of node a takes over 70 % of its memory.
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

  - name: KhoRebalanceBlocked fires for no other problem
    interval: 1m
    input_series:
      - {series: 'kho_cluster_problems{code="rebalance_blocked"}', values: 1+0x20}
      - {series: 'kho_cluster_problems{code="node_down"}', values: 1+0x20}
    alert_rule_test:
      - {alertname: KhoRebalanceBlocked, eval_time: 14m}
      - alertname: KhoRebalanceBlocked
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, code: rebalance_blocked}
            exp_annotations:
              summary: A rebalance cannot continue.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khorebalanceblocked

  - name: KhoRepairNotRunning fires if the daemon stops reporting
    interval: 1m
    input_series:
      - {series: 'kho_probe_success', values: 1+0x80}
      - {series: 'kho_repair_stale', values: 0+0x39 1+0x40}
    alert_rule_test:
      - {alertname: KhoRepairNotRunning, eval_time: 39m}
      - alertname: KhoRepairNotRunning
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: No repair daemon is reporting, or its repairs fail.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khorepairnotrunning

  - name: KhoRepairNotRunning fires if its repairs fail
    interval: 1m
    input_series:
      - {series: 'kho_repair_stale', values: 0+0x80}
      - {series: 'kho_repair_state{state="failed"}', values: 0+0x39 1+0x40}
    alert_rule_test:
      - {alertname: KhoRepairNotRunning, eval_time: 39m}
      - alertname: KhoRepairNotRunning
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: No repair daemon is reporting, or its repairs fail.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khorepairnotrunning

  - name: KhoRepairNotRunning fires if no daemon has ever reported
    interval: 1m
    input_series:
      - {series: 'kho_probe_success', values: 1+0x40}
    alert_rule_test:
      - {alertname: KhoRepairNotRunning, eval_time: 29m}
      - alertname: KhoRepairNotRunning
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: No repair daemon is reporting, or its repairs fail.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khorepairnotrunning

  - name: KhoScrubOverdue fires for no other warning
    interval: 1m
    input_series:
      - {series: 'kho_cluster_warnings{code="scrub_overdue"}', values: 1+0x360}
      - {series: 'kho_cluster_warnings{code="zones_shared"}', values: 1+0x360}
    alert_rule_test:
      - {alertname: KhoScrubOverdue, eval_time: 5h}
      - alertname: KhoScrubOverdue
        eval_time: 6h
        exp_alerts:
          - exp_labels: {severity: warning, code: scrub_overdue}
            exp_annotations:
              summary: Some data has not been checked for corruption in time.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoscruboverdue

  - name: KhoExpiryFailing fires after the third failure in a row, until a pass succeeds
    interval: 1m
    input_series:
      - {series: kho_expiry_consecutive_failures, values: 2+0x59 3+0x59 0+0x10}
    alert_rule_test:
      - {alertname: KhoExpiryFailing, eval_time: 59m}
      - alertname: KhoExpiryFailing
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: Three or more expiry passes in a row have failed.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoexpiryfailing
      - {alertname: KhoExpiryFailing, eval_time: 125m}

  - name: KhoBackupOld fires only for the collection whose backups have stopped
    interval: 1m
    input_series:
      - {series: 'kho_backup_age_seconds{collection="people"}', values: 93000+60x60}
      - {series: 'kho_backup_age_seconds{collection="orders"}', values: 0+60x60}
    alert_rule_test:
      - {alertname: KhoBackupOld, eval_time: 20m}
      - alertname: KhoBackupOld
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, collection: people}
            exp_annotations:
              summary: The latest backup of people is over 26 hours old.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khobackupold

  - name: KhoMirrorBehind ignores a mirror that catches up
    interval: 1m
    input_series:
      - {series: 'kho_mirror_lag_seconds{collection="people", role="source"}', values: 0+60x30}
      - {series: 'kho_mirror_lag_seconds{collection="orders", role="source"}', values: 0+60x12 1+0x18}
    alert_rule_test:
      - {alertname: KhoMirrorBehind, eval_time: 12m}
      - alertname: KhoMirrorBehind
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: warning, collection: people, role: source}
            exp_annotations:
              summary: The mirror of people is over 5 minutes behind.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khomirrorbehind

  - name: KhoCertificateExpiring
    interval: 1m
    input_series:
      - {series: 'kho_certificate_start_timestamp_seconds{role="node", name="a"}', values: 0+0x100}
      - {series: 'kho_certificate_expiry_timestamp_seconds{role="node", name="a"}', values: 6000+0x100}
      - {series: 'kho_certificate_start_timestamp_seconds{role="signer", name="lan"}', values: 0+0x100}
      - {series: 'kho_certificate_expiry_timestamp_seconds{role="signer", name="lan"}', values: 60000+0x100}
    alert_rule_test:
      - {alertname: KhoCertificateExpiring, eval_time: 79m}
      - alertname: KhoCertificateExpiring
        eval_time: 87m
        exp_alerts:
          - exp_labels: {severity: warning, role: node, name: a}
            exp_annotations:
              summary: The certificate of node a is in the last fifth of its life.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khocertificateexpiring

  - name: KhoCertificateRejected
    interval: 1m
    input_series:
      - {series: 'kho_node_certificate_rejected{node="a"}', values: 0+0x9 1+0x20}
    alert_rule_test:
      - {alertname: KhoCertificateRejected, eval_time: 19m}
      - alertname: KhoCertificateRejected
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: Node a has rejected its new certificate files.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khocertificaterejected

  - name: KhoGrantEnding
    interval: 1m
    input_series:
      - {series: 'kho_grant_end_timestamp_seconds', values: 1210200+0x80}
    alert_rule_test:
      - {alertname: KhoGrantEnding, eval_time: 69m}
      - alertname: KhoGrantEnding
        eval_time: 72m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A grant ends within 14 days.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khograntending

  - name: KhoQuotaFilling
    interval: 1m
    input_series:
      - {series: 'kho_collection_size_bytes{collection="people"}', values: 89+0x19 90+0x20}
      - {series: 'kho_collection_quota_bytes{collection="people"}', values: 100+0x40}
    alert_rule_test:
      - {alertname: KhoQuotaFilling, eval_time: 34m}
      - alertname: KhoQuotaFilling
        eval_time: 36m
        exp_alerts:
          - exp_labels: {severity: warning, collection: people}
            exp_annotations:
              summary: Collection people has used 90 % of its quota.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoquotafilling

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
      - {series: 'kho_node_audit_backlog_bytes{node="a", instance="m"}', values: 24+0x9 25+0x10}
      - {series: 'kho_node_audit_limit_bytes{node="a", instance="m"}', values: 100+0x20}
      - {series: 'kho_node_audit_backlog_bytes{node="a", instance="insecure"}', values: 0+0x20}
      - {series: 'kho_node_audit_limit_bytes{node="a", instance="insecure"}', values: 0+0x20}
    alert_rule_test:
      - {alertname: KhoAuditBacklog, eval_time: 14m}
      - alertname: KhoAuditBacklog
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, node: a, instance: m}
            exp_annotations:
              summary: The audit log of node a is not being collected. Once it is full, the node refuses requests.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoauditbacklog

  - name: KhoNoAuditor
    interval: 1m
    input_series:
      - {series: 'kho_cluster_auditors', values: 1+0x9 0+0x1500}
    alert_rule_test:
      - {alertname: KhoNoAuditor, eval_time: 1441m}
      - alertname: KhoNoAuditor
        eval_time: 1451m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: No auditor is listed, so the nodes drop their oldest audit entries.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khonoauditor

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

  - name: KhoDirectoryLost
    interval: 1m
    input_series:
      - {series: 'kho_cluster_lost_directories', values: 0+0x9 1+0x1500}
    alert_rule_test:
      - {alertname: KhoDirectoryLost, eval_time: 1441m}
      - alertname: KhoDirectoryLost
        eval_time: 1451m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A data directory has left the cluster without being erased, so all receipts stay open.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khodirectorylost

  - name: KhoHoldIncomplete
    interval: 1m
    input_series:
      - {series: 'kho_cluster_incomplete_holds', values: 0+0x9 1+0x400}
    alert_rule_test:
      - {alertname: KhoHoldIncomplete, eval_time: 361m}
      - alertname: KhoHoldIncomplete
        eval_time: 371m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A legal hold is incomplete, so it does not protect its records yet.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khoholdincomplete

  - name: KhoKeyRotationStuck
    interval: 1m
    input_series:
      - {series: 'kho_node_old_key_files{node="a"}', values: 0+0x9 1+0x20}
    alert_rule_test:
      - {alertname: KhoKeyRotationStuck, eval_time: 24m}
      - alertname: KhoKeyRotationStuck
        eval_time: 26m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: Node a still needs an old master key.
              runbook_url: file:///usr/share/doc/kho-tools/node/doc/runbook.md#khokeyrotationstuck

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
