# For `promtool test rules`. Node a has the fault; b is healthy and c is idle.
rule_files: [../../../../scripts/deploy/alerts.yml]
evaluation_interval: 1m
tests:
  - name: server errors of either API, but no errors of clients
    interval: 1m
    input_series:
      - {series: 'xcron_api_answers_total{job="xcron",instance="a",call="create",code="201"}', values: 0+600x20}
      - {series: 'xcron_api_answers_total{job="xcron",instance="a",call="create",code="507"}', values: 0+60x20}
      - {series: 'xcron_api_answers_total{job="xcron",instance="b",call="create",code="201"}', values: 0+600x20}
      - {series: 'xcron_api_answers_total{job="xcron",instance="b",call="create",code="409"}', values: 0+600x20}
      - {series: 'xcron_api_answers_total{job="xcron",instance="b",call="create",code="503"}', values: 0x9 90x10}
      - {series: 'xcron_api_answers_total{job="xcron",instance="c",call="create",code="503"}', values: 4x20}
      - {series: 'xcron_api_answers_total{job="xcron",instance="d",call="createTask",code="1004"}', values: 0+6x20}
    promql_expr_test:
      - expr: count by (instance) (max_over_time(ALERTS{alertname="XcronApiErrors",alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples: [{labels: '{instance="a"}', value: 1}, {labels: '{instance="d"}', value: 1}]
  - name: the reserve on a disk with a fifth free, a stalled store, a cut link
    interval: 1m
    input_series:
      - {series: 'xcron_disk_free_bytes{job="xcron",instance="a"}', values: 80x20}
      - {series: 'xcron_disk_used_bytes{job="xcron",instance="a"}', values: 320x20}
      - {series: 'xcron_disk_in_reserve{job="xcron",instance="a"}', values: 1x20}
      - {series: 'xcron_disk_in_reserve{job="xcron",instance="b"}', values: 0x20}
      - {series: 'xcron_store_stalled{job="xcron",instance="a"}', values: 1x20}
      - {series: 'xcron_store_stalled{job="xcron",instance="b"}', values: 0x20}
      - {series: 'xcron_peers_unreachable{job="xcron",instance="a"}', values: 1x20}
      - {series: 'xcron_peers_unreachable{job="xcron",instance="b"}', values: 0x20}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="XcronDiskReserve",instance="a"}', value: 1}
          - {labels: '{alertname="XcronStoreStalled",instance="a"}', value: 1}
          - {labels: '{alertname="XcronLinkDown",instance="a"}', value: 1}
  - name: one node cannot connect to receivers; in the job `other` no node can
    interval: 1m
    input_series:
      - {series: 'xcron_attempts_total{job="xcron",instance="a"}', values: 0+60x20}
      - {series: 'xcron_attempt_answers_total{job="xcron",instance="a",class="connect"}', values: 0+40x20}
      - {series: 'xcron_attempts_total{job="xcron",instance="b"}', values: 0+60x20}
      - {series: 'xcron_attempt_answers_total{job="xcron",instance="b",class="connect"}', values: 0+1x20}
      - {series: 'xcron_attempts_total{job="xcron",instance="c"}', values: 0x20}
      - {series: 'xcron_attempt_answers_total{job="xcron",instance="c",class="connect"}', values: 0x20}
      - {series: 'xcron_attempts_total{job="other",instance="d"}', values: 0+60x20}
      - {series: 'xcron_attempt_answers_total{job="other",instance="d",class="connect"}', values: 0+60x20}
      - {series: 'xcron_attempts_total{job="other",instance="e"}', values: 0+60x20}
      - {series: 'xcron_attempt_answers_total{job="other",instance="e",class="connect"}', values: 0+55x20}
      - {series: 'xcron_attempts_total{job="other",instance="f"}', values: 0x20}
      - {series: 'xcron_attempt_answers_total{job="other",instance="f",class="connect"}', values: 0x20}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="XcronReceiversUnreachable",alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{instance="a"}', value: 1}]
  - name: >-
      counts before the first scrape. a returns from an outage, b is new, c restarts and counts as much again, and d was
      not scraped for a while. e has only old counts, and f restarts without any
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="xcron",instance="a"}', values: 10x99 stale _x98 12000x100}
      - {series: 'xcron_outcomes_total{job="xcron",instance="a",verdict="skipped_misfire"}', values: 0x99 stale _x98 3x100}
      - {series: 'process_start_time_seconds{job="xcron",instance="b"}', values: _x199 12000x100}
      - {series: 'xcron_outcomes_total{job="xcron",instance="b",verdict="skipped_misfire"}', values: _x199 3x100}
      - {series: 'process_start_time_seconds{job="xcron",instance="c"}', values: 10x199 12000x100}
      - {series: 'xcron_outcomes_total{job="xcron",instance="c",verdict="skipped_misfire"}', values: 3x300}
      - {series: 'process_start_time_seconds{job="xcron",instance="d"}', values: 10x99 stale _x98 10x100}
      - {series: 'xcron_outcomes_total{job="xcron",instance="d",verdict="skipped_misfire"}', values: 1x99 stale _x98 3x100}
      - {series: 'process_start_time_seconds{job="xcron",instance="e"}', values: 10x99 stale _x98 10x100}
      - {series: 'xcron_outcomes_total{job="xcron",instance="e",verdict="skipped_misfire"}', values: 3x99 stale _x98 3x100}
      - {series: 'process_start_time_seconds{job="xcron",instance="f"}', values: 10x199 12000x100}
      - {series: 'xcron_outcomes_total{job="xcron",instance="f",verdict="skipped_misfire"}', values: 3x199 0x100}
      - {series: 'xcron_outcomes_total{job="xcron",instance="a",verdict="failed"}', values: 0x99 stale _x98 3x100}
      - {series: 'xcron_replica_faults_total{job="xcron",instance="a"}', values: 0x99 stale _x98 3x100}
      - {series: 'xcron_outcomes_total{job="xcron",instance="c",verdict="failed"}', values: 3x300}
      - {series: 'xcron_replica_faults_total{job="xcron",instance="c"}', values: 3x300}
      - {series: 'xcron_low_water_healed_total{job="xcron",instance="a"}', values: 0x99 stale _x98 3x100}
      - {series: 'xcron_unsafe_changes_refused_total{job="xcron",instance="c"}', values: 3x300}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 205m
        exp_samples:
          - {labels: '{alertname="XcronMissed",instance="a"}', value: 1}
          - {labels: '{alertname="XcronMissed",instance="b"}', value: 1}
          - {labels: '{alertname="XcronMissed",instance="c"}', value: 1}
          - {labels: '{alertname="XcronMissed",instance="d"}', value: 1}
          - {labels: '{alertname="XcronFiresFail",instance="a"}', value: 1}
          - {labels: '{alertname="XcronFiresFail",instance="c"}', value: 1}
          - {labels: '{alertname="XcronReplicaDamaged",instance="a"}', value: 1}
          - {labels: '{alertname="XcronReplicaDamaged",instance="c"}', value: 1}
          - {labels: '{alertname="XcronBug",instance="a"}', value: 1}
          - {labels: '{alertname="XcronBug",instance="c"}', value: 1}
      - expr: ALERTS
        eval_time: 270m
        exp_samples: []
  - name: a node in a crash loop wins its groups before each first scrape; in the job `other` a node restarts once
    interval: 1m
    input_series:
      - {series: 'xcron_groups{job="xcron",instance="a"}', values: 8x30}
      - {series: 'xcron_leaderships_total{job="xcron",instance="a"}', values: 8x30}
      - {series: 'process_start_time_seconds{job="xcron",instance="a"}', values: 0+60x30}
      - {series: 'xcron_groups{job="other",instance="b"}', values: 8x30}
      - {series: 'xcron_leaderships_total{job="other",instance="b"}', values: 8x30}
      - {series: 'process_start_time_seconds{job="other",instance="b"}', values: 0x9 600x20}
    promql_expr_test:
      - expr: count by (job) (max_over_time(ALERTS{alertname="XcronLeadersFlap",alertstate="firing"}[30m]))
        eval_time: 30m
        exp_samples: [{labels: '{job="xcron"}', value: 1}]
