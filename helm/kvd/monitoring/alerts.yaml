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
          summary: No member of kvd answers.
          description: >-
            All members are down or wait for their cluster, or Prometheus cannot reach them.
          runbook_url: docs/operate/troubleshooting.md#kvdclusterdown

      - alert: KvdNoLeader
        expr: |
          max by (job, namespace) (etcd_server_has_leader{job="kvd"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: kvd has no leader.
          description: >-
            No member knows a leader. Writes and linearizable reads fail.
          runbook_url: docs/operate/troubleshooting.md#kvdnoleader

      # The other members report this, because the target of a deleted pod vanishes.
      - alert: KvdMemberDown
        expr: |
          max by (job, namespace, Remote) (etcd_network_active_peers{job="kvd"}) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A member of kvd is down.
          description: >-
            Member {{ $labels.Remote }}
            {{- with printf "last_over_time(etcd_server_id{server_id='%s'}[1d])" $labels.Remote | query }}
            ({{ . | first | label "instance" }}){{ end }} has no connection to any other member.
          runbook_url: docs/operate/troubleshooting.md#kvdmemberdown

      # Waits longer than a rolling restart, in which one member after the other is down.
      - alert: KvdNoSpareVoter
        expr: |
          max by (job, namespace) (kvd_cluster_failure_tolerance{job="kvd"}) == 0
          and max by (job, namespace) (kvd_cluster_voters{job="kvd"}) > 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: kvd cannot lose another voter.
          description: >-
            Clients are served. If one more voter fails, the cluster loses its quorum.
          runbook_url: docs/operate/troubleshooting.md#kvdnosparevoter

      - alert: KvdMetricsMissing
        expr: |
          max by (job, namespace) (sum without (Remote) (etcd_network_active_peers{job="kvd"})) + 1
          - count by (job, namespace) (etcd_server_has_leader{job="kvd"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Prometheus does not scrape all members of kvd.
          description: >-
            The metrics of {{ $value }} of the running members are missing.
          runbook_url: docs/operate/troubleshooting.md#kvdmetricsmissing

      - alert: KvdAlarm
        expr: |
          max by (job, namespace, type) (kvd_alarm{job="kvd"}) == 1
        labels: {severity: critical}
        annotations:
          summary: kvd has raised an alarm.
          description: >-
            All members refuse writes because of the alarm {{ $labels.type }}.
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
          summary: The data of kvd will soon reach its limit.
          description: >-
            The data of {{ $labels.instance }} takes {{ $value | humanizePercentage }} of its limit.
            It is near the limit, or will reach it within four hours.
          runbook_url: docs/operate/troubleshooting.md#kvdquotafullsoon

      # The metrics of each prefix would not do, because a cluster with users hides them.
      - alert: KvdPrefixNearQuota
        expr: max by (job, namespace) (kvd_quota_max_usage_ratio{job="kvd"}) >= 0.8
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A prefix in kvd is near its quota.
          description: >-
            A prefix uses {{ $value | humanizePercentage }} of its quota. `kvctl quota list` names it.
          runbook_url: docs/operate/troubleshooting.md#kvdprefixnearquota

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
          summary: A disk of kvd will soon be full.
          description: >-
            The disk of {{ $labels.instance }} is nearly full, or will be full within four hours.
          runbook_url: docs/operate/troubleshooting.md#kvddiskfullsoon

      - alert: KvdDiskFull
        expr: |
          kvd_disk_free_bytes{job="kvd"} < kvd_disk_used_bytes{job="kvd"}
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A disk of kvd is full.
          description: >-
            {{ $labels.instance }} is short of space: only {{ $value | humanize1024 }}B of its disk are free.
          runbook_url: docs/operate/troubleshooting.md#kvddiskfull

      # Writes can also pause for a few seconds while RocksDB reclaims space.
      - alert: KvdDiskLimitExceeded
        expr: max by (job, namespace) (kvd_disk_limit_exceeded{job="kvd"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: kvd rejects writes for lack of disk space.
          description: >-
            Too few voters have room for more data. Writes resume automatically once there is space.
          runbook_url: docs/operate/troubleshooting.md#kvddisklimitexceeded

      # The average, because a member near a limit is slow only most of the time.
      - alert: KvdSlowMember
        expr: avg_over_time(kvd_member_slow{job="kvd"}[5m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A member of kvd is slow.
          description: >-
            {{ $labels.instance }} has a slow {{ $labels.cause }}.
          runbook_url: docs/operate/troubleshooting.md#kvdslowmember

      - alert: KvdSlowSync
        expr: |
          histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="kvd"}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A disk of kvd is slow.
          description: >-
            On {{ $labels.instance }}, 1% of the log syncs take more than {{ $value | humanizeDuration }}.
          runbook_url: docs/operate/troubleshooting.md#kvdslowsync

      - alert: KvdSlowApply
        expr: |
          histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket{job="kvd"}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A member of kvd applies writes slowly.
          description: >-
            On {{ $labels.instance }}, 1% of the batches take more than {{ $value | humanizeDuration }}.
          runbook_url: docs/operate/troubleshooting.md#kvdslowapply

      - alert: KvdSlowRequests
        expr: |
          histogram_quantile(0.99, sum without (grpc_service, grpc_type) (
            rate(grpc_server_handling_seconds_bucket{job="kvd",
              grpc_service=~".*[.](KV|Lease)", grpc_method!="Compact"}[5m])
          )) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Requests to kvd are slow.
          description: >-
            On {{ $labels.instance }}, 1% of the {{ $labels.grpc_method }} requests take more than
            {{ $value | humanizeDuration }}.
          runbook_url: docs/operate/troubleshooting.md#kvdslowrequests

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
          summary: Requests to kvd fail.
          description: >-
            On {{ $labels.instance }}, {{ $value | humanizePercentage }} of the {{ $labels.grpc_method }}
            requests fail.
          runbook_url: docs/operate/troubleshooting.md#kvdfailedrequests

      # In a rolling restart, each voter may hand leadership over. A member also counts its first leader.
      - alert: KvdLeaderChanges
        expr: |
          max by (job, namespace) (increase(etcd_server_leader_changes_seen_total{job="kvd"}[15m]))
          > max by (job, namespace) (kvd_cluster_voters{job="kvd"}) + 2
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The leader of kvd changes often.
          description: >-
            The leader has changed about {{ $value | printf "%.0f" }} times in 15 minutes.
          runbook_url: docs/operate/troubleshooting.md#kvdleaderchanges

      - alert: KvdSlowPeer
        expr: |
          histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket{job="kvd"}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The network between members of kvd is slow.
          description: >-
            1% of the round trips from {{ $labels.instance }} to member {{ $labels.To }} take more than
            {{ $value | humanizeDuration }}.
          runbook_url: docs/operate/troubleshooting.md#kvdslowpeer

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
          summary: A member of kvd is behind.
          description: >-
            Member {{ $labels.member }}
            {{- with printf "last_over_time(etcd_server_id{server_id='%s'}[1d])" $labels.member | query }}
            ({{ . | first | label "instance" }}){{ end }} is {{ $value | humanize }} log entries behind.
          runbook_url: docs/operate/troubleshooting.md#kvdfollowerbehind

      - alert: KvdClockSkew
        expr: |
          abs(kvd_clock_skew_seconds{job="kvd"}) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The clock of a kvd member is out of sync.
          description: >-
            The clock of {{ $labels.instance }} differs from the cluster time by {{ $value | humanizeDuration }}.
          runbook_url: docs/operate/troubleshooting.md#kvdclockskew

      - alert: KvdCertificateExpiresSoon
        expr: |
          kvd_tls_certificate_expiry_days{job="kvd"} < 14
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A certificate of kvd expires within 14 days.
          description: >-
            The certificate of the {{ $labels.port }} port of {{ $labels.instance }} has
            {{ $value | printf "%.1f" }} days left.
          runbook_url: docs/operate/troubleshooting.md#kvdcertificateexpiressoon

      - alert: KvdCertificateExpiresToday
        expr: |
          kvd_tls_certificate_expiry_days{job="kvd"} < 1
        labels: {severity: critical}
        annotations:
          summary: A certificate of kvd has less than one day left.
          description: >-
            The certificate of the {{ $labels.port }} port of {{ $labels.instance }} expires within 24 hours,
            or has expired.
          runbook_url: docs/operate/troubleshooting.md#kvdcertificateexpirestoday

      - alert: KvdAuditLinesLost
        expr: |
          increase(kvd_audit_lines_lost_total{job="kvd"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The audit log of kvd is incomplete.
          description: >-
            {{ $labels.instance }} has lost about {{ $value | printf "%.0f" }} audit lines in 15 minutes.
          runbook_url: docs/operate/troubleshooting.md#kvdauditlineslost

      - alert: KvdDiskDamaged
        expr: |
          kvd_disk_corrupt{job="kvd"} == 1 or kvd_disk_damaged{job="kvd"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A member of kvd has a damaged disk.
          description: >-
            {{ $labels.instance }} has found damage, and has not repaired it within five minutes.
          runbook_url: docs/operate/troubleshooting.md#kvddiskdamaged

      - alert: KvdDiskRepaired
        expr: |
          time() - (kvd_disk_last_repair_timestamp_seconds{job="kvd"} > 0) < 3600
        labels: {severity: warning}
        annotations:
          summary: A member of kvd has repaired its disk.
          description: >-
            {{ $labels.instance }} replaced damaged files {{ $value | humanizeDuration }} ago. Its hardware may be failing.
          runbook_url: docs/operate/troubleshooting.md#kvddiskrepaired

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
          summary: The backup of kvd is behind.
          description: >-
            The writes of the last {{ $value | humanizeDuration }} are not in the backup.
          runbook_url: docs/operate/troubleshooting.md#kvdbackupbehind

      - alert: KvdBackupMissing
        expr: |
          max by (job, namespace) (kvd_backup_restorable_timestamp_seconds{job="kvd"}) == 0
          and max by (job, namespace) (kvd_backup_enabled{job="kvd"}) == 1
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: kvd has no backup.
          description: >-
            Continuous backup is on, but no member knows a backup that can be restored.
          runbook_url: docs/operate/troubleshooting.md#kvdbackupmissing

      - alert: KvdBackupNotVerified
        expr: |
          time() - max by (job, namespace) (kvd_backup_verified_timestamp_seconds{job="kvd"})
          > 2 * max by (job, namespace) (kvd_backup_verify_interval_seconds{job="kvd"} > 0)
          and max by (job, namespace) (kvd_backup_restorable_timestamp_seconds{job="kvd"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The backup of kvd is not verified.
          description: >-
            The backup has never passed a verification, or not within twice --backup-verify-interval.
          runbook_url: docs/operate/troubleshooting.md#kvdbackupnotverified

      - alert: KvdBackupHasHole
        expr: max by (job, namespace) (kvd_backup_has_gap{job="kvd"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The backup of kvd has a hole.
          description: >-
            Some states cannot be restored, although their retention has not ended.
          runbook_url: docs/operate/troubleshooting.md#kvdbackuphashole

      - alert: KvdBackupForked
        expr: >-
          max by (job, namespace) (kvd_backup_other_timelines{job="kvd"}) > 0
          or max by (job, namespace) (kvd_backup_other_clusters{job="kvd"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The backup of kvd has forked.
          description: >-
            Another cluster or a copy of this one has uploaded a different history to the same URL.
          runbook_url: docs/operate/troubleshooting.md#kvdbackupforked
