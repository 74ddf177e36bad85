# Prometheus alerts for one kvd cluster. docs/operate/troubleshooting.md explains them, and tests/system/monitoring tests them.
#
# Prometheus can load this file as it is. The chart replaces the job matcher and the page of the links, so
# spell them alike in all rules.
groups:
  - name: kvd
    rules:
      # `up` would miss targets that have vanished, and processes that wait to become members.
      - alert: KvdClusterDown
        expr: |
          absent(etcd_server_has_leader{job="kvd"})
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: The kvd cluster is down.
          description: >-
            All members are down, still waiting to join the cluster, or unreachable from Prometheus.
          runbook_url: docs/operate/troubleshooting.md#a-member-is-down

      - alert: KvdNoLeader
        expr: |
          max by (job, namespace) (etcd_server_has_leader{job="kvd"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The kvd cluster has no leader.
          description: >-
            No member has a leader, so writes and linearizable reads are failing.
          runbook_url: docs/operate/troubleshooting.md#no-leader

      # The other members report this, because the target of a deleted pod vanishes.
      - alert: KvdMemberDown
        expr: |
          max by (job, namespace, Remote) (etcd_network_active_peers{job="kvd"}) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A kvd member is down.
          description: >-
            Member {{ $labels.Remote }}
            {{- with printf "last_over_time(etcd_server_id{server_id='%s'}[1d])" $labels.Remote | query }}
            ({{ . | first | label "instance" }}){{ end }} is unreachable from all other members.
          runbook_url: docs/operate/troubleshooting.md#a-member-is-down

      # Waits longer than a rolling restart, in which one member after the other is down.
      - alert: KvdNoSpareVoter
        expr: |
          max by (job, namespace) (kvd_cluster_failure_tolerance{job="kvd"}) == 0
          and max by (job, namespace) (kvd_cluster_voters{job="kvd"}) > 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: The kvd cluster is one failure away from losing quorum.
          description: >-
            The cluster is still serving requests, but will stop if one more voter fails.
          runbook_url: docs/operate/troubleshooting.md#a-member-is-down

      - alert: KvdMetricsMissing
        expr: |
          max by (job, namespace) (sum without (Remote) (etcd_network_active_peers{job="kvd"})) + 1
          - count by (job, namespace) (etcd_server_has_leader{job="kvd"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Prometheus is not scraping every kvd member.
          description: >-
            Metrics are missing for {{ $value }} of the running members.
          runbook_url: docs/operate/troubleshooting.md#metrics-or-audit-lines-are-missing

      - alert: KvdAlarm
        expr: |
          max by (job, namespace, type) (kvd_alarm{job="kvd"}) == 1
        labels: {severity: critical}
        annotations:
          summary: kvd has raised an alarm.
          description: >-
            The {{ $labels.type }} alarm is active, so all members are rejecting writes.
          runbook_url: docs/operate/troubleshooting.md#kvdalarm

      # A forecast needs an hour of samples, because a new member grows fast.
      - alert: KvdQuotaFullSoon
        expr: |
          etcd_mvcc_db_total_size_in_bytes{job="kvd"} / (etcd_server_quota_backend_bytes{job="kvd"} > 0)
          and (
            etcd_mvcc_db_total_size_in_bytes{job="kvd"} > 0.9 * etcd_server_quota_backend_bytes{job="kvd"}
            or (
              predict_linear(etcd_mvcc_db_total_size_in_bytes{job="kvd"}[1h], 4 * 3600)
              > etcd_server_quota_backend_bytes{job="kvd"}
              and etcd_mvcc_db_total_size_in_bytes{job="kvd"} offset 1h
            )
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The kvd store is approaching its size limit.
          description: >-
            {{ $labels.instance }} is at {{ $value | humanizePercentage }} of its size limit.
            It is nearly full, or will be within four hours.
          runbook_url: docs/operate/troubleshooting.md#store-is-full-database-space-exceeded

      # The metrics of each prefix would not do, because a cluster with users hides them.
      - alert: KvdPrefixNearQuota
        expr: max by (job, namespace) (kvd_quota_max_usage_ratio{job="kvd"}) >= 0.8
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A kvd prefix is approaching its quota.
          description: >-
            A prefix has used {{ $value | humanizePercentage }} of its quota. Run `kvctl quota list` to see which.
          runbook_url: docs/operate/troubleshooting.md#quota-exceeded

      # For kvd, a disk is full when less is free than kvd uses.
      - alert: KvdDiskFullSoon
        expr: |
          kvd_disk_free_bytes{job="kvd"} < 1.2 * kvd_disk_used_bytes{job="kvd"}
          or (
            predict_linear(kvd_disk_free_bytes{job="kvd"}[1h], 4 * 3600)
            < predict_linear(kvd_disk_used_bytes{job="kvd"}[1h], 4 * 3600)
            and kvd_disk_used_bytes{job="kvd"} offset 1h
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A kvd member is running out of disk space.
          description: >-
            The disk on {{ $labels.instance }} is nearly full, or will be within four hours.
          runbook_url: docs/operate/troubleshooting.md#disk-is-full

      - alert: KvdDiskFull
        expr: |
          kvd_disk_free_bytes{job="kvd"} < kvd_disk_used_bytes{job="kvd"}
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A kvd member is critically low on disk space.
          description: >-
            {{ $labels.instance }} has only {{ $value | humanize1024 }}B free, which is less than its files occupy.
          runbook_url: docs/operate/troubleshooting.md#disk-is-full

      # Writes can also pause for a few seconds while RocksDB reclaims space.
      - alert: KvdDiskLimitExceeded
        expr: max by (job, namespace) (kvd_disk_limit_exceeded{job="kvd"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: kvd is rejecting writes because its disks are full.
          description: >-
            Too few voters have room for more data. Writes resume automatically once there is space.
          runbook_url: docs/operate/troubleshooting.md#disk-is-full

      # The average, because a member near a limit is slow only most of the time.
      - alert: KvdSlowMember
        expr: avg_over_time(kvd_member_slow{job="kvd"}[5m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A kvd member is slow.
          description: >-
            {{ $labels.instance }} is responding slowly (cause: {{ $labels.cause }}).
          runbook_url: docs/operate/troubleshooting.md#a-member-is-slow

      - alert: KvdSlowSync
        expr: |
          histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="kvd"}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A kvd member has a slow disk.
          description: >-
            The p99 log sync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}.
          runbook_url: docs/operate/troubleshooting.md#a-member-is-slow

      - alert: KvdSlowApply
        expr: |
          histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket{job="kvd"}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A kvd member is slow to apply writes.
          description: >-
            The p99 apply latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}.
          runbook_url: docs/operate/troubleshooting.md#a-member-is-slow

      - alert: KvdSlowRequests
        expr: |
          histogram_quantile(0.99, sum without (grpc_service, grpc_type) (
            rate(grpc_server_handling_seconds_bucket{job="kvd",
              grpc_service=~".*[.](KV|Lease)", grpc_method!="Compact"}[5m])
          )) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: kvd requests are slow.
          description: >-
            The p99 latency of {{ $labels.grpc_method }} requests on {{ $labels.instance }} is
            {{ $value | humanizeDuration }}.
          runbook_url: docs/operate/troubleshooting.md#request-timed-out

      - alert: KvdFailedRequests
        expr: |
          sum without (grpc_service, grpc_type, grpc_code) (
            rate(grpc_server_handled_total{job="kvd", grpc_service=~".*[.](KV|Lease)", grpc_type="unary",
              grpc_code=~"Unavailable|DeadlineExceeded|ResourceExhausted|Internal|Unknown|DataLoss"}[5m])
          ) / sum without (grpc_service, grpc_type, grpc_code) (
            rate(grpc_server_handled_total{job="kvd", grpc_service=~".*[.](KV|Lease)", grpc_type="unary"}[5m])
          ) > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: kvd requests are failing.
          description: >-
            {{ $value | humanizePercentage }} of {{ $labels.grpc_method }} requests on {{ $labels.instance }}
            are failing.
          runbook_url: docs/operate/troubleshooting.md#other-errors

      # In a rolling restart, each voter may hand leadership over. A member also counts its first leader.
      - alert: KvdLeaderChanges
        expr: |
          max by (job, namespace) (increase(etcd_server_leader_changes_seen_total{job="kvd"}[15m]))
          > max by (job, namespace) (kvd_cluster_voters{job="kvd"}) + 2
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The kvd leader is changing frequently.
          description: >-
            The leader has changed about {{ $value | printf "%.0f" }} times in the last 15 minutes.
          runbook_url: docs/operate/troubleshooting.md#the-leader-keeps-changing

      - alert: KvdSlowPeer
        expr: |
          histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket{job="kvd"}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Network latency between kvd members is high.
          description: >-
            The p99 round-trip time from {{ $labels.instance }} to member {{ $labels.To }} is
            {{ $value | humanizeDuration }}.
          runbook_url: docs/operate/troubleshooting.md#a-member-is-slow

      # Entries that the member has not acknowledged, or not applied. KvdMemberDown covers a member that is down.
      - alert: KvdFollowerBehind
        expr: |
          max by (job, namespace, member) (
            kvd_raft_follower_lag_entries{job="kvd"}
            or label_replace(
              (etcd_server_proposals_committed_total{job="kvd"} - etcd_server_proposals_applied_total{job="kvd"})
              * ignoring (server_id) group_right etcd_server_id{job="kvd"},
              "member", "$1", "server_id", "(.*)")
          ) > 5000
          and on (member) label_replace(etcd_network_active_peers{job="kvd"} == 1, "member", "$1", "Remote", "(.*)")
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A kvd member is lagging behind the leader.
          description: >-
            Member {{ $labels.member }}
            {{- with printf "last_over_time(etcd_server_id{server_id='%s'}[1d])" $labels.member | query }}
            ({{ . | first | label "instance" }}){{ end }} is {{ $value | humanize }} log entries behind.
          runbook_url: docs/operate/troubleshooting.md#a-member-is-slow

      - alert: KvdClockSkew
        expr: |
          abs(kvd_clock_skew_seconds{job="kvd"}) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A kvd member's clock is out of sync.
          description: >-
            The clock on {{ $labels.instance }} differs from the cluster time by {{ $value | humanizeDuration }}.
          runbook_url: docs/operate/troubleshooting.md#a-clock-is-wrong

      - alert: KvdCertificateExpiresSoon
        expr: |
          kvd_tls_certificate_expiry_days{job="kvd"} < 14
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A kvd certificate expires within 14 days.
          description: >-
            The {{ $labels.port }} certificate on {{ $labels.instance }} expires in {{ $value | printf "%.1f" }} days.
          runbook_url: docs/operate/troubleshooting.md#certificate-errors

      - alert: KvdCertificateExpiresToday
        expr: |
          kvd_tls_certificate_expiry_days{job="kvd"} < 1
        labels: {severity: critical}
        annotations:
          summary: A kvd certificate is about to expire or has expired.
          description: >-
            The {{ $labels.port }} certificate on {{ $labels.instance }} expires within 24 hours or has already expired.
          runbook_url: docs/operate/troubleshooting.md#certificate-errors

      - alert: KvdAuditLinesLost
        expr: |
          increase(kvd_audit_lines_lost_total{job="kvd"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: kvd is dropping audit log lines.
          description: >-
            {{ $labels.instance }} has dropped about {{ $value | printf "%.0f" }} audit lines in the last 15 minutes.
          runbook_url: docs/operate/troubleshooting.md#metrics-or-audit-lines-are-missing

      - alert: KvdDiskDamaged
        expr: |
          kvd_disk_corrupt{job="kvd"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A kvd member has disk corruption.
          description: >-
            {{ $labels.instance }} has detected corruption and has not repaired it within five minutes.
          runbook_url: docs/operate/troubleshooting.md#disk-corruption

      - alert: KvdDiskRepaired
        expr: |
          time() - (kvd_disk_last_repair_timestamp_seconds{job="kvd"} > 0) < 3600
        labels: {severity: warning}
        annotations:
          summary: A kvd member has repaired disk corruption.
          description: >-
            {{ $labels.instance }} replaced corrupt files {{ $value | humanizeDuration }} ago. Its hardware may be failing.
          runbook_url: docs/operate/troubleshooting.md#disk-corruption

      # Only the members that know the newest backup count, because another one may be cut off from the store.
      - alert: KvdBackupBehind
        expr: |
          max by (job, namespace) (
            kvd_backup_lag_seconds{job="kvd"} > 3 * kvd_backup_interval_seconds{job="kvd"} + 60
            and kvd_backup_restorable_timestamp_seconds{job="kvd"} == on (job, namespace) group_left
              max by (job, namespace) (kvd_backup_restorable_timestamp_seconds{job="kvd"} > 0)
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The kvd backup is falling behind.
          description: >-
            Writes from the last {{ $value | humanizeDuration }} have not been backed up.
          runbook_url: docs/operate/troubleshooting.md#the-backup-is-behind-or-missing

      - alert: KvdBackupMissing
        expr: |
          max by (job, namespace) (kvd_backup_restorable_timestamp_seconds{job="kvd"}) == 0
          and max by (job, namespace) (kvd_backup_enabled{job="kvd"}) == 1
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: The kvd cluster has no backup.
          description: >-
            Continuous backup is enabled, but no member can find a restorable backup.
          runbook_url: docs/operate/troubleshooting.md#the-backup-is-behind-or-missing

      - alert: KvdBackupNotVerified
        expr: |
          time() - max by (job, namespace) (kvd_backup_verified_timestamp_seconds{job="kvd"})
          > 2 * max by (job, namespace) (kvd_backup_verify_interval_seconds{job="kvd"} > 0)
          and max by (job, namespace) (kvd_backup_restorable_timestamp_seconds{job="kvd"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The kvd backup has not been verified recently.
          description: >-
            No verification has succeeded within twice the --backup-verify-interval.
          runbook_url: docs/operate/troubleshooting.md#the-backup-is-unverified-or-has-a-gap

      - alert: KvdBackupHasHole
        expr: max by (job, namespace) (kvd_backup_has_gap{job="kvd"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The kvd backup has a gap.
          description: >-
            Part of the retention period cannot be restored.
          runbook_url: docs/operate/troubleshooting.md#the-backup-is-unverified-or-has-a-gap

      - alert: KvdBackupForked
        expr: >-
          max by (job, namespace) (kvd_backup_other_timelines{job="kvd"}) > 0
          or max by (job, namespace) (kvd_backup_other_clusters{job="kvd"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The kvd backup has forked.
          description: >-
            Another cluster, or a copy of this one, has uploaded a different history to the same backup URL.
          runbook_url: docs/operate/troubleshooting.md#the-backup-has-forked
