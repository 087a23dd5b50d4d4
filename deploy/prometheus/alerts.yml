# Alert rules for Tenure. `critical`: leases cannot be granted or renewed, or the state is in doubt.
# `warning`: the cluster serves, but needs attention. `tenure doctor` on the node says what to do.
groups:
  - name: tenure
    rules:
      - alert: TenureNodeDown
        expr: up{job="tenure"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer."

      - alert: TenureUnavailable
        expr: >-
          max by (cluster) (tenure_ready) == 0
          or max by (cluster) (up{job="tenure"}) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: No node is ready, so no lease can be granted or renewed.

      - alert: TenureNoLeader
        expr: tenure_has_leader == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader, so its clients cannot renew."

      - alert: TenureNodeNotReady
        expr: tenure_ready == 0 and tenure_has_leader == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} knows the leader but is not caught up."

      - alert: TenureDegraded
        expr: max by (cluster) (tenure_degraded) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A voter is missing or unhealthy, and no standby has replaced it.

      - alert: TenureStateDiffers
        expr: tenure_digest_differs == 1
        labels: {severity: critical}
        annotations:
          summary: "The state of {{ $labels.instance }} differs from that of the majority."

      - alert: TenureWarning
        expr: >-
          label_replace({__name__=~"tenure_warning_.+"},
          "warning", "$1", "__name__", "tenure_warning_(.+)") == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.warning }}."

      - alert: TenureFrequentElections
        expr: max by (cluster) (changes(tenure_raft_term[15m])) > 4
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} elections in 15 minutes. Check the network and the disks."

      - alert: TenureSlowDisk
        expr: histogram_quantile(0.99, rate(tenure_disk_sync_duration_seconds_bucket[5m])) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            One in 100 log writes on {{ $labels.instance }} takes over
            {{ $value | humanizeDuration }}. A node whose write hangs for 2 s stops.

      - alert: TenureSlowRequests
        expr: histogram_quantile(0.99, rate(tenure_request_duration_seconds_bucket[5m])) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            One in 100 calls on {{ $labels.instance }} takes over {{ $value | humanizeDuration }}.

      - alert: TenureCallsFail
        expr: >-
          (rate(tenure_calls_unavailable_total[5m]) + rate(tenure_calls_unknown_total[5m]))
          / rate(tenure_calls_total[5m]) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of the calls on {{ $labels.instance }} end
            UNAVAILABLE or UNKNOWN.

      - alert: TenureTableNearlyFull
        expr: max by (cluster) (sum without (state) (tenure_leases) / tenure_leases_max) > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The table holds {{ $value | humanizePercentage }} of leases_max."

      - alert: TenureCertificateExpires
        expr: 0 < tenure_certificate_left_seconds < 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            The certificate of {{ $labels.instance }} was not renewed, and expires in
            {{ $value | humanizeDuration }}.
