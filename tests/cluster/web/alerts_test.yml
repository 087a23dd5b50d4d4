# For `promtool test rules`. Each rule of deploy/prometheus/alerts.yml needs a case named "RULE fires"
# and one named "RULE is silent"; test_prometheus.py checks that. Samples are a minute apart.
rule_files: [../../../deploy/prometheus/alerts.yml]
tests:
  - name: TenureNodeDown fires (a node is down)
    interval: 1m
    input_series:
      - {series: 'up{job="tenure",instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureNodeDown",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureNodeDown is silent (a restart)
    interval: 1m
    input_series:
      - {series: 'up{job="tenure",instance="a"}', values: 1x9 0 1x10}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureNodeDown",alertstate="firing"})
        eval_time: 10m
        exp_samples: []

  - name: TenureUnavailable fires (no node is ready)
    interval: 1m
    input_series:
      - {series: 'tenure_ready{instance="a"}', values: 0x20}
      - {series: 'tenure_ready{instance="b"}', values: 0x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureUnavailable",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureUnavailable fires (no node answers)
    interval: 1m
    input_series:
      - {series: 'up{job="tenure",instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureUnavailable",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureUnavailable is silent (one node is ready)
    interval: 1m
    input_series:
      - {series: 'tenure_ready{instance="a"}', values: 0x20}
      - {series: 'tenure_ready{instance="b"}', values: 1x20}
      - {series: 'up{job="tenure",instance="a"}', values: 0x20}
      - {series: 'up{job="tenure",instance="b"}', values: 1x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureUnavailable",alertstate="firing"})
        eval_time: 10m
        exp_samples: []

  - name: TenureWritesFail fires (the leader is not ready)
    interval: 1m
    input_series:
      - {series: 'tenure_is_leader{instance="a"}', values: 1x20}
      - {series: 'tenure_ready{instance="a"}', values: 0x20}
      - {series: 'tenure_is_leader{instance="b"}', values: 0x20}
      - {series: 'tenure_ready{instance="b"}', values: 1x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureWritesFail",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureWritesFail fires (full disks, and no leader is scraped)
    interval: 1m
    input_series:
      - {series: 'tenure_is_leader{instance="a"}', values: 0x20}
      - {series: 'tenure_ready{instance="a"}', values: 1x20}
      - {series: 'tenure_warning_disk_full{instance="a"}', values: 1x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureWritesFail",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureWritesFail is silent (a follower's disk is full)
    interval: 1m
    input_series:
      - {series: 'tenure_is_leader{instance="a"}', values: 1x20}
      - {series: 'tenure_ready{instance="a"}', values: 1x20}
      - {series: 'tenure_is_leader{instance="b"}', values: 0x20}
      - {series: 'tenure_ready{instance="b"}', values: 0x20}
      - {series: 'tenure_warning_disk_full{instance="b"}', values: 1x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureWritesFail",alertstate="firing"})
        eval_time: 10m
        exp_samples: []

  - name: TenureWritesFail is silent (the leader is not scraped)
    interval: 1m
    input_series:
      - {series: 'tenure_is_leader{instance="a"}', values: 0x20}
      - {series: 'tenure_ready{instance="a"}', values: 1x20}
      - {series: 'tenure_warning_disk_full{instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureWritesFail",alertstate="firing"})
        eval_time: 10m
        exp_samples: []

  - name: TenureNoLeader fires (no leader)
    interval: 1m
    input_series:
      - {series: 'tenure_has_leader{instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureNoLeader",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureNoLeader is silent (an election)
    interval: 1m
    input_series:
      - {series: 'tenure_has_leader{instance="a"}', values: 1x9 0 1x10}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureNoLeader",alertstate="firing"})
        eval_time: 10m
        exp_samples: []

  - name: TenureNodeNotReady fires (a node lags)
    interval: 1m
    input_series:
      - {series: 'tenure_ready{instance="a"}', values: 0x20}
      - {series: 'tenure_has_leader{instance="a"}', values: 1x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureNodeNotReady",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureNodeNotReady is silent (no leader)
    interval: 1m
    input_series:
      - {series: 'tenure_ready{instance="a"}', values: 0x20}
      - {series: 'tenure_has_leader{instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureNodeNotReady",alertstate="firing"})
        eval_time: 10m
        exp_samples: []

  - name: TenureDegraded fires (a voter is missing)
    interval: 1m
    input_series:
      - {series: 'tenure_degraded{instance="a"}', values: 1x20}
      - {series: 'tenure_degraded{instance="b"}', values: 0x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureDegraded",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureDegraded is silent (a voter restarts)
    interval: 1m
    input_series:
      - {series: 'tenure_degraded{instance="a"}', values: 0x8 1 1 0x10}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureDegraded",alertstate="firing"})
        eval_time: 10m
        exp_samples: []

  - name: TenureStateDiffers fires (another digest)
    interval: 1m
    input_series:
      - {series: 'tenure_digest_differs{instance="a"}', values: 1x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureStateDiffers",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureStateDiffers is silent (the same digest)
    interval: 1m
    input_series:
      - {series: 'tenure_digest_differs{instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureStateDiffers",alertstate="firing"})
        eval_time: 10m
        exp_samples: []

  - name: TenureTwoClusters fires (a second cluster)
    interval: 1m
    input_series:
      - {series: 'tenure_warning_two_clusters{instance="a"}', values: 1x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureTwoClusters",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureTwoClusters is silent (one cluster)
    interval: 1m
    input_series:
      - {series: 'tenure_warning_two_clusters{instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureTwoClusters",alertstate="firing"})
        eval_time: 10m
        exp_samples: []

  - name: TenureWarning fires (one warning of two)
    interval: 1m
    input_series:
      - {series: 'tenure_warning_twin{instance="a"}', values: 1x20}
      - {series: 'tenure_warning_disk_full{instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureWarning",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureWarning is silent (no warning)
    interval: 1m
    input_series:
      - {series: 'tenure_warning_twin{instance="a"}', values: 0x20}
      - {series: 'tenure_warning_disk_full{instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureWarning",alertstate="firing"})
        eval_time: 10m
        exp_samples: []

  - name: TenureFrequentElections fires (30 terms between two scrapes)
    interval: 1m
    input_series:
      - {series: 'tenure_raft_term{instance="a"}', values: 2x7 32x12}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureFrequentElections",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureFrequentElections is silent (a recovery)
    interval: 1m
    input_series:
      - {series: 'tenure_raft_term{instance="a"}', values: 2x4 _x2 16387x12}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureFrequentElections",alertstate="firing"})
        eval_time: 10m
        exp_samples: []

  - name: TenureFrequentElections fires (four more elections after a recovery)
    interval: 1m
    input_series:
      - {series: 'tenure_raft_term{instance="a"}', values: 2x4 16387 16388 16389 16390 16391x10}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureFrequentElections",alertstate="firing"})
        eval_time: 8m30s
        exp_samples: []
      - expr: count(ALERTS{alertname="TenureFrequentElections",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureFrequentElections is silent (four elections)
    interval: 1m
    input_series:
      - {series: 'tenure_raft_term{instance="a"}', values: 2 3 4 5 6x16}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureFrequentElections",alertstate="firing"})
        eval_time: 10m
        exp_samples: []

  - name: TenureFrequentElections is silent (a new node, and one that returns)
    interval: 1m
    input_series:
      - {series: 'tenure_raft_term{instance="a"}', values: 40x20}
      - {series: 'tenure_raft_term{instance="b"}', values: 0x4 40x15}
      - {series: 'tenure_raft_term{instance="c"}', values: 3x4 40x15}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureFrequentElections",alertstate="firing"})
        eval_time: 10m
        exp_samples: []

  - name: TenureSlowDisk fires (slow writes)
    interval: 1m
    input_series:
      - {series: 'tenure_disk_sync_duration_seconds_bucket{le="0.1"}', values: 0x20}
      - {series: 'tenure_disk_sync_duration_seconds_bucket{le="1"}', values: 0+9x20}
      - {series: 'tenure_disk_sync_duration_seconds_bucket{le="+Inf"}', values: 0+9x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureSlowDisk",alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureSlowDisk is silent (fast writes)
    interval: 1m
    input_series:
      - {series: 'tenure_disk_sync_duration_seconds_bucket{le="0.1"}', values: 0+9x20}
      - {series: 'tenure_disk_sync_duration_seconds_bucket{le="1"}', values: 0+9x20}
      - {series: 'tenure_disk_sync_duration_seconds_bucket{le="+Inf"}', values: 0+9x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureSlowDisk",alertstate="firing"})
        eval_time: 15m
        exp_samples: []

  - name: TenureSlowRequests fires (slow calls)
    interval: 1m
    input_series:
      - {series: 'tenure_request_duration_seconds_bucket{le="0.1"}', values: 0x20}
      - {series: 'tenure_request_duration_seconds_bucket{le="1"}', values: 0+9x20}
      - {series: 'tenure_request_duration_seconds_bucket{le="+Inf"}', values: 0+9x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureSlowRequests",alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureSlowRequests fires (slow Redis commands)
    interval: 1m
    input_series:
      - {series: 'tenure_request_duration_seconds_bucket{le="0.1"}', values: 0+9x20}
      - {series: 'tenure_request_duration_seconds_bucket{le="1"}', values: 0+9x20}
      - {series: 'tenure_request_duration_seconds_bucket{le="+Inf"}', values: 0+9x20}
      - {series: 'tenure_redis_command_duration_seconds_bucket{le="0.1"}', values: 0x20}
      - {series: 'tenure_redis_command_duration_seconds_bucket{le="1"}', values: 0+9x20}
      - {series: 'tenure_redis_command_duration_seconds_bucket{le="+Inf"}', values: 0+9x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureSlowRequests",alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureSlowRequests is silent (both ports are fast)
    interval: 1m
    input_series:
      - {series: 'tenure_request_duration_seconds_bucket{le="0.1"}', values: 0+9x20}
      - {series: 'tenure_request_duration_seconds_bucket{le="1"}', values: 0+9x20}
      - {series: 'tenure_request_duration_seconds_bucket{le="+Inf"}', values: 0+9x20}
      - {series: 'tenure_redis_command_duration_seconds_bucket{le="0.1"}', values: 0+9x20}
      - {series: 'tenure_redis_command_duration_seconds_bucket{le="1"}', values: 0+9x20}
      - {series: 'tenure_redis_command_duration_seconds_bucket{le="+Inf"}', values: 0+9x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureSlowRequests",alertstate="firing"})
        eval_time: 15m
        exp_samples: []

  - name: TenureCallsFail fires (6 of 100 calls)
    interval: 1m
    input_series:
      - {series: 'tenure_calls_total{instance="a"}', values: 0+100x20}
      - {series: 'tenure_calls_unavailable_total{instance="a"}', values: 0+6x20}
      - {series: 'tenure_calls_unknown_total{instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureCallsFail",alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureCallsFail fires (40 of 400 Redis commands)
    interval: 1m
    input_series:
      - {series: 'tenure_calls_total{instance="a"}', values: 0+0x20}
      - {series: 'tenure_calls_unavailable_total{instance="a"}', values: 0+40x20}
      - {series: 'tenure_calls_unknown_total{instance="a"}', values: 0x20}
      - {series: 'tenure_redis_commands_total{instance="a"}', values: 0+400x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureCallsFail",alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureCallsFail is silent (4 of 100 calls)
    interval: 1m
    input_series:
      - {series: 'tenure_calls_total{instance="a"}', values: 0+100x20}
      - {series: 'tenure_calls_unavailable_total{instance="a"}', values: 0+4x20}
      - {series: 'tenure_calls_unknown_total{instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureCallsFail",alertstate="firing"})
        eval_time: 15m
        exp_samples: []

  - name: TenureCallsFail is silent (1 of 400 Redis commands)
    interval: 1m
    input_series:
      - {series: 'tenure_calls_total{instance="a"}', values: 0+0x20}
      - {series: 'tenure_calls_unavailable_total{instance="a"}', values: 0+1x20}
      - {series: 'tenure_calls_unknown_total{instance="a"}', values: 0x20}
      - {series: 'tenure_redis_commands_total{instance="a"}', values: 0+400x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureCallsFail",alertstate="firing"})
        eval_time: 15m
        exp_samples: []

  - name: TenureTableNearlyFull fires (91 of 100)
    interval: 1m
    input_series:
      - {series: 'tenure_leases{instance="a",state="own"}', values: 80x20}
      - {series: 'tenure_leases{instance="a",state="del"}', values: 11x20}
      - {series: 'tenure_leases_max{instance="a"}', values: 100x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureTableNearlyFull",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureTableNearlyFull is silent (90 of 100)
    interval: 1m
    input_series:
      - {series: 'tenure_leases{instance="a",state="own"}', values: 79x20}
      - {series: 'tenure_leases{instance="a",state="del"}', values: 11x20}
      - {series: 'tenure_leases_max{instance="a"}', values: 100x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureTableNearlyFull",alertstate="firing"})
        eval_time: 10m
        exp_samples: []

  - name: TenureTableOutgrowsMemory fires (86 of 100)
    interval: 1m
    input_series:
      - {series: 'tenure_memory_held_bytes{instance="a"}', values: 86x20}
      - {series: 'tenure_memory_budget_bytes{instance="a"}', values: 100x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureTableOutgrowsMemory",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureTableOutgrowsMemory fires (one node is smaller)
    interval: 1m
    input_series:
      - {series: 'tenure_memory_held_bytes{instance="a"}', values: 86x20}
      - {series: 'tenure_memory_budget_bytes{instance="a"}', values: 1000x20}
      - {series: 'tenure_memory_held_bytes{instance="b"}', values: 86x20}
      - {series: 'tenure_memory_budget_bytes{instance="b"}', values: 100x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureTableOutgrowsMemory",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureTableOutgrowsMemory is silent (85 of 100)
    interval: 1m
    input_series:
      - {series: 'tenure_memory_held_bytes{instance="a"}', values: 85x20}
      - {series: 'tenure_memory_budget_bytes{instance="a"}', values: 100x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureTableOutgrowsMemory",alertstate="firing"})
        eval_time: 10m
        exp_samples: []

  - name: TenureTableOutgrowsMemory is silent (tombstones fill the budget)
    interval: 1m
    input_series:
      - {series: 'tenure_memory_held_bytes{instance="a"}', values: 1x20}
      - {series: 'tenure_memory_used_bytes{instance="a"}', values: 88x20}
      - {series: 'tenure_memory_budget_bytes{instance="a"}', values: 100x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureTableOutgrowsMemory",alertstate="firing"})
        eval_time: 10m
        exp_samples: []

  - name: TenureCertificateExpires fires (a day is left)
    interval: 1m
    input_series:
      - {series: 'tenure_certificate_left_seconds{instance="a"}', values: 86400x70}
      - {series: 'tenure_certificate_expired{instance="a"}', values: 0x70}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureCertificateExpires",alertstate="firing"})
        eval_time: 65m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureCertificateExpires fires (it expired before the first scrape)
    interval: 1m
    input_series:
      - {series: 'tenure_certificate_left_seconds{instance="a"}', values: 0x70}
      - {series: 'tenure_certificate_expired{instance="a"}', values: 1x70}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureCertificateExpires",alertstate="firing"})
        eval_time: 65m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureCertificateExpires fires (no time is left)
    interval: 1m
    input_series:
      - {series: 'tenure_certificate_left_seconds{instance="a"}', values: 600-60x10 0x60}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureCertificateExpires",alertstate="firing"})
        eval_time: 65m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureDiskStalled fires (a stall between two scrapes)
    interval: 1m
    input_series:
      - {series: 'tenure_warning_disk_stalled{instance="a"}', values: 0x20}
      - {series: 'tenure_disk_stalls_total{instance="a"}', values: 0x4 1x15}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureDiskStalled",alertstate="firing"})
        eval_time: 7m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureDiskStalled is silent (the last stall is long ago)
    interval: 1m
    input_series:
      - {series: 'tenure_warning_disk_stalled{instance="a"}', values: 0x20}
      - {series: 'tenure_disk_stalls_total{instance="a"}', values: 0x4 1x15}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureDiskStalled",alertstate="firing"})
        eval_time: 18m
        exp_samples: []

  - name: TenureCertificateExpires is silent (a month is left)
    interval: 1m
    input_series:
      - {series: 'tenure_certificate_left_seconds{instance="a"}', values: 2592000x70}
      - {series: 'tenure_certificate_expired{instance="a"}', values: 0x70}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureCertificateExpires",alertstate="firing"})
        eval_time: 65m
        exp_samples: []

  - name: TenureCertificateExpires is silent (no TLS)
    interval: 1m
    input_series:
      - {series: 'tenure_certificate_left_seconds{instance="a"}', values: 0x70}
      - {series: 'tenure_certificate_expired{instance="a"}', values: 0x70}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureCertificateExpires",alertstate="firing"})
        eval_time: 65m
        exp_samples: []

  - name: TenureCertificateExpired fires (it has expired)
    interval: 1m
    input_series:
      - {series: 'tenure_certificate_left_seconds{instance="a"}', values: 0x20}
      - {series: 'tenure_certificate_expired{instance="a"}', values: 1x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureCertificateExpired",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]

  - name: TenureCertificateExpired is silent (no TLS)
    interval: 1m
    input_series:
      - {series: 'tenure_certificate_left_seconds{instance="a"}', values: 0x20}
      - {series: 'tenure_certificate_expired{instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureCertificateExpired",alertstate="firing"})
        eval_time: 10m
        exp_samples: []

  - name: TenureOwnCertificateExpires fires (for the CA and for a port)
    interval: 1m
    input_series:
      - {series: 'tenure_ca_certificate_left_seconds{instance="a"}', values: 86400x20}
      - {series: 'tenure_redis_certificate_left_seconds{instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureOwnCertificateExpires",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 2}]

  - name: TenureOwnCertificateExpires is silent (three days are left, and no TLS between nodes)
    interval: 1m
    input_series:
      - {series: 'tenure_http_certificate_left_seconds{instance="a"}', values: 259200x20}
      - {series: 'tenure_certificate_left_seconds{instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TenureOwnCertificateExpires",alertstate="firing"})
        eval_time: 10m
        exp_samples: []
