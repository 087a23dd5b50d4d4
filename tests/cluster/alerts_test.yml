# For `promtool test rules`: each rule of deploy/prometheus/alerts.yml fires on its own cause.
rule_files: [../../deploy/prometheus/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="tenure",cluster="dead",instance="a"}', values: 0x70}
      - {series: 'tenure_ready{cluster="lost",instance="b"}', values: 0x70}
      - {series: 'tenure_has_leader{cluster="lost",instance="b"}', values: 0x70}
      - {series: 'tenure_ready{instance="c"}', values: 0x70}
      - {series: 'tenure_has_leader{instance="c"}', values: 1x70}
      - {series: 'tenure_ready{instance="d"}', values: 1x70}
      - {series: 'tenure_degraded{instance="d"}', values: 1x70}
      - {series: 'tenure_digest_differs{instance="d"}', values: 1x70}
      - {series: 'tenure_warning_twin{instance="d"}', values: 1x70}
      - {series: 'tenure_warning_disk_full{instance="d"}', values: 1x70}
      - {series: 'tenure_warning_socket_lost{instance="d"}', values: 0x70}
      - {series: 'tenure_raft_term{instance="d"}', values: 1+1x70}
      - {series: 'tenure_disk_sync_duration_seconds_bucket{le="1"}', values: 0+9x70}
      - {series: 'tenure_disk_sync_duration_seconds_bucket{le="+Inf"}', values: 0+9x70}
      - {series: 'tenure_request_duration_seconds_bucket{le="1"}', values: 0+9x70}
      - {series: 'tenure_request_duration_seconds_bucket{le="+Inf"}', values: 0+9x70}
      - {series: 'tenure_calls_total{instance="d"}', values: 0+100x70}
      - {series: 'tenure_calls_unknown_total{instance="d"}', values: 0+3x70}
      - {series: 'tenure_calls_unavailable_total{instance="d"}', values: 0+3x70}
      - {series: 'tenure_leases{instance="d",state="own"}', values: 80x70}
      - {series: 'tenure_leases{instance="d",state="del"}', values: 11x70}
      - {series: 'tenure_leases_max{instance="d"}', values: 100x70}
      - {series: 'tenure_certificate_left_seconds{instance="d"}', values: 86400x70}
      - {series: 'tenure_certificate_left_seconds{instance="without_tls"}', values: 0x70}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="TenureNodeDown"}', value: 1}
          - {labels: '{alertname="TenureUnavailable"}', value: 2}
          - {labels: '{alertname="TenureNoLeader"}', value: 1}
          - {labels: '{alertname="TenureNodeNotReady"}', value: 1}
          - {labels: '{alertname="TenureDegraded"}', value: 1}
          - {labels: '{alertname="TenureStateDiffers"}', value: 1}
          - {labels: '{alertname="TenureWarning"}', value: 2}
          - {labels: '{alertname="TenureFrequentElections"}', value: 1}
          - {labels: '{alertname="TenureSlowDisk"}', value: 1}
          - {labels: '{alertname="TenureSlowRequests"}', value: 1}
          - {labels: '{alertname="TenureCallsFail"}', value: 1}
          - {labels: '{alertname="TenureTableNearlyFull"}', value: 1}
          - {labels: '{alertname="TenureCertificateExpires"}', value: 1}
