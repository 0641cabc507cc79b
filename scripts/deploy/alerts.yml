# Alert rules for Prometheus, for a job named `xcron`. Prefix each `runbook_url` with the URL of your copy of the docs.
#
# `increase` needs two samples, so it misses what a node counts before its first scrape, or between two distant ones.
# A rule for single events therefore also fires if its counter is not zero, and either differs from the last sample
# before the window, or belongs to a process that has started since that sample.
groups:
  - name: xcron
    rules:
      - alert: XcronNodeDown
        expr: up{job="xcron"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A node is down
          runbook_url: doc/runbooks/node-down.md
      - alert: XcronGroupsWithoutLeader
        expr: xcron_groups_without_leader > 0
        for: 10s
        labels:
          severity: critical
        annotations:
          summary: Some groups have no leader, so their tasks cannot run
          runbook_url: doc/runbooks/groups-without-leader.md
      - alert: XcronUnderReplicated
        expr: xcron_groups_under_replicated > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Some groups have too few replicas
          runbook_url: doc/runbooks/under-replicated.md
      - alert: XcronOverdue
        expr: xcron_fires_behind_seconds > 5
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A node is more than 5 s behind its schedule
          runbook_url: doc/runbooks/overdue.md
      - alert: XcronWorkOverdue
        expr: xcron_work_overdue > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Runs or periods are unfinished after their deadline
          runbook_url: doc/runbooks/work-overdue.md
      - alert: XcronMissed
        expr: increase(xcron_outcomes_total{verdict=~"skipped_misfire|skipped_unknown"}[10m]) > 0 or (xcron_outcomes_total{verdict=~"skipped_misfire|skipped_unknown"} > 0 unless xcron_outcomes_total{verdict=~"skipped_misfire|skipped_unknown"} == last_over_time(xcron_outcomes_total{verdict=~"skipped_misfire|skipped_unknown"}[1d] offset 10m)) or (xcron_outcomes_total{verdict=~"skipped_misfire|skipped_unknown"} > 0 and on (job, instance) process_start_time_seconds - last_over_time(process_start_time_seconds[1d] offset 10m) > 2)
        labels:
          severity: critical
        annotations:
          summary: Scheduled runs were missed
          runbook_url: doc/runbooks/missed.md
      - alert: XcronLate
        expr: histogram_quantile(0.99, sum by (job, le) (rate(xcron_fire_lateness_seconds_bucket[5m]))) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Callbacks start more than 1 s late (p99)
          runbook_url: doc/runbooks/late.md
      - alert: XcronDiskLow
        expr: xcron_disk_free_bytes / (xcron_disk_free_bytes + xcron_disk_used_bytes) < 0.15
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A data disk has less than 15% free space
          runbook_url: doc/runbooks/disk-low.md
      - alert: XcronDiskReserve
        expr: xcron_disk_in_reserve > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A data disk is full except for its reserve
          runbook_url: doc/runbooks/disk-reserve.md
      - alert: XcronStoreStalled
        expr: xcron_store_stalled > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A node's store is stalled
          runbook_url: doc/runbooks/store-stalled.md
      - alert: XcronLinkDown
        expr: xcron_peers_unreachable > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A node cannot connect to another live node
          runbook_url: doc/runbooks/link-down.md
      - alert: XcronApiErrors
        expr: sum by (job, instance) (rate(xcron_api_answers_total{code=~"5..|1004"}[2m])) / sum by (job, instance) (rate(xcron_api_answers_total[2m])) > 0.01
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: More than 1% of API responses are server errors
          runbook_url: doc/runbooks/api-errors.md
      - alert: XcronReceiversUnreachable
        expr: sum by (job, instance) (rate(xcron_attempt_answers_total{class="connect"}[5m])) / (sum by (job, instance) (rate(xcron_attempts_total[5m])) > 0) - on (job) group_left () min by (job) (sum by (job, instance) (rate(xcron_attempt_answers_total{class="connect"}[5m])) / (sum by (job, instance) (rate(xcron_attempts_total[5m])) > 0)) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A node cannot reach receivers that other nodes can reach
          runbook_url: doc/runbooks/receivers-unreachable.md
      - alert: XcronSlowDisk
        expr: histogram_quantile(0.99, rate(xcron_log_sync_seconds_bucket[5m])) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Log syncs take more than 100 ms (p99)
          runbook_url: doc/runbooks/slow-disk.md
      - alert: XcronClockWrong
        expr: abs(xcron_clock_offset_seconds) > 0.5 or xcron_clock_held > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A node's clock is skewed or has jumped
          runbook_url: doc/runbooks/clock-wrong.md
      - alert: XcronLeadersFlap
        # The second term adds the restarts after which the counter was no lower than before, which `increase` cannot see.
        expr: sum by (job) (increase(xcron_leaderships_total[10m]) + (clamp_min(changes(process_start_time_seconds[10m]) - resets(xcron_leaderships_total[10m]), 0) * min_over_time(xcron_leaderships_total[10m]) or 0 * resets(xcron_leaderships_total[10m]))) / max by (job) (xcron_groups) > 3
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Group leaders are changing frequently
          runbook_url: doc/runbooks/leaders-flap.md
      - alert: XcronBreakerOpen
        expr: max_over_time(xcron_breakers_open[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A circuit breaker is open because a target is not responding
          runbook_url: doc/runbooks/breaker-open.md
      - alert: XcronFiresFail
        expr: increase(xcron_outcomes_total{verdict="failed"}[15m]) > 0 or (xcron_outcomes_total{verdict="failed"} > 0 unless xcron_outcomes_total{verdict="failed"} == last_over_time(xcron_outcomes_total{verdict="failed"}[1d] offset 15m)) or (xcron_outcomes_total{verdict="failed"} > 0 and on (job, instance) process_start_time_seconds - last_over_time(process_start_time_seconds[1d] offset 15m) > 2)
        labels:
          severity: warning
        annotations:
          summary: Runs have failed permanently
          runbook_url: doc/runbooks/fires-fail.md
      - alert: XcronCannotCall
        expr: rate(xcron_attempts_not_tried_total[2m]) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: A node is deferring callbacks because it is out of local resources
          runbook_url: doc/runbooks/cannot-call.md
      - alert: XcronCertificateExpires
        expr: (xcron_api_certificate_expiry_seconds > 0) - time() < 14 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: A certificate expires within 14 days
          runbook_url: doc/runbooks/certificate-expires.md
      - alert: XcronReloadFails
        expr: rate(xcron_reload_failures_total[2m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A node cannot reload a changed file
          runbook_url: doc/runbooks/reload-fails.md
      - alert: XcronBackupOld
        expr: time() - max by (job) (xcron_last_backup_timestamp_seconds) > 26 * 3600
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: No backup was completed in the last 26 hours
          runbook_url: doc/runbooks/backup-old.md
      - alert: XcronBackupLags
        expr: time() - (max by (job) (xcron_continuous_backup_timestamp_seconds) > 0) > 120
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: The continuous backup has saved nothing for five minutes
          runbook_url: doc/runbooks/backup-lags.md
      - alert: XcronTargetBlocked
        expr: max by (job) (xcron_targets_blocked) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A pending task has a target that the nodes will refuse to call
          runbook_url: doc/runbooks/target-blocked.md
      - alert: XcronAlertChannelFailing
        expr: sum by (job) (xcron_alert_channels_failing) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Alert messages are not reaching a channel
          runbook_url: doc/runbooks/alert-channel-failing.md
      - alert: XcronReplicaDamaged
        expr: xcron_replicas_damaged > 0 or increase(xcron_replica_faults_total[1h]) > 0 or (xcron_replica_faults_total > 0 unless xcron_replica_faults_total == last_over_time(xcron_replica_faults_total[1d] offset 1h)) or (xcron_replica_faults_total > 0 and on (job, instance) process_start_time_seconds - last_over_time(process_start_time_seconds[1d] offset 1h) > 2)
        labels:
          severity: critical
        annotations:
          summary: A replica on {{ $labels.instance }} has failed verification
          runbook_url: doc/runbooks/replica-damaged.md
      - alert: XcronVersionsDiffer
        expr: count by (job) (count by (job, version) (xcron_build_info)) > 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: Nodes run different releases
          runbook_url: doc/runbooks/versions-differ.md
      - alert: XcronBug
        expr: increase(xcron_low_water_healed_total[1h]) > 0 or (xcron_low_water_healed_total > 0 unless xcron_low_water_healed_total == last_over_time(xcron_low_water_healed_total[1d] offset 1h)) or (xcron_low_water_healed_total > 0 and on (job, instance) process_start_time_seconds - last_over_time(process_start_time_seconds[1d] offset 1h) > 2) or increase(xcron_unsafe_changes_refused_total[1h]) > 0 or (xcron_unsafe_changes_refused_total > 0 unless xcron_unsafe_changes_refused_total == last_over_time(xcron_unsafe_changes_refused_total[1d] offset 1h)) or (xcron_unsafe_changes_refused_total > 0 and on (job, instance) process_start_time_seconds - last_over_time(process_start_time_seconds[1d] offset 1h) > 2)
        labels:
          severity: warning
        annotations:
          summary: A safety check has caught a bug in xcron
          runbook_url: doc/runbooks/bug.md
