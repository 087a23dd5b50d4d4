# Alert rules for Tenure. `critical`: leases cannot be granted or renewed, or the state is in doubt.
# `warning`: the cluster serves, but needs attention. `tenure doctor` on the node says what to do.
# The manual explains each alert in monitoring.md, "Alerts".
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

      # Followers stay ready while nothing commits, so only the leader shows this. A leader that is
      # not scraped proves nothing, unless a disk is full.
      - alert: TenureWritesFail
        expr: >-
          max by (cluster) (tenure_is_leader * tenure_ready) == 0
          and (max by (cluster) (tenure_is_leader) == 1
          or max by (cluster) (tenure_warning_disk_full) == 1)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: >-
            The leader cannot commit, so no lease can be granted or renewed. Check whether the
            voters' disks are full or hang.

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

      - alert: TenureTwoClusters
        expr: tenure_warning_two_clusters == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} sees a second cluster, which may grant the same keys."

      - alert: TenureWarning
        expr: >-
          label_replace({__name__=~"tenure_warning_.+"},
          "warning", "$1", "__name__", "tenure_warning_(.+)") == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.warning }}."

      # Each election raises the term. The cluster's highest term counts, because that of a new or
      # returning node jumps without an election. A recovery skips 16384 terms, which do not count.
      - alert: TenureFrequentElections
        expr: >-
          (max by (cluster) (tenure_raft_term)
          - min_over_time((max by (cluster) (tenure_raft_term) > 0)[15m:15s])) % 16384 > 4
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
            {{ $value | humanizeDuration }}.

      # A stall is often over before the next scrape, which only the counter shows.
      - alert: TenureDiskStalled
        expr: tenure_warning_disk_stalled == 1 or increase(tenure_disk_stalls_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            The disk of {{ $labels.instance }} has not answered for 2 s or more, now or within ten
            minutes. The node does not vote during such a stall.

      - alert: TenureSlowRequests
        expr: >-
          histogram_quantile(0.99, rate(tenure_request_duration_seconds_bucket[5m])) > 0.5
          or histogram_quantile(0.99, rate(tenure_redis_command_duration_seconds_bucket[5m])) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            One in 100 calls on {{ $labels.instance }} takes over {{ $value | humanizeDuration }}.

      # The failures are those of all ports. A node without the Redis port lacks its counter.
      - alert: TenureCallsFail
        expr: >-
          (rate(tenure_calls_unavailable_total[5m]) + rate(tenure_calls_unknown_total[5m]))
          / (rate(tenure_calls_total[5m]) + rate(tenure_redis_commands_total[5m])
          or rate(tenure_calls_total[5m])) > 0.05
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

      # TenureWarning fires from 75 %, and the leader refuses new leases near 90 %. Tombstones give
      # way by themselves, so tenure_memory_used_bytes is no reason for an alert.
      - alert: TenureTableOutgrowsMemory
        expr: max by (cluster) (tenure_memory_held_bytes / tenure_memory_budget_bytes) > 0.85
        labels: {severity: critical}
        annotations:
          summary: >-
            The lease table takes {{ $value | humanizePercentage }} of a node's memory budget.
            Run `tenure doctor`, which names the largest namespace and the way out.

      # The time left is 0 both after the expiry and on a node without a certificate.
      - alert: TenureCertificateExpires
        expr: >-
          tenure_certificate_left_seconds < 7 * 86400
          and (max_over_time(tenure_certificate_left_seconds[1d]) > 0
          or tenure_certificate_expired == 1)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            The certificate of {{ $labels.instance }} was not renewed, and expires in
            {{ $value | humanizeDuration }}.

      - alert: TenureCertificateExpired
        expr: tenure_certificate_expired == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.instance }} has expired."

      # TenureWarning reports these from 21 days before.
      - alert: TenureOwnCertificateExpires
        expr: >-
          label_replace({__name__=~"tenure_.+_certificate_left_seconds"},
          "certificate", "$1", "__name__", "tenure_(.+)_certificate_left_seconds") < 2 * 86400
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} is at its end."
