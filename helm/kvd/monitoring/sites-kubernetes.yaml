# A Prometheus alert for a cluster that fails over by restoring its backup; see docs/operate/site-failover.md#on-kubernetes.
#
# Load this file in addition to the standard alerts, and change the namespace if yours isn't `kvd`. A Prometheus server
# in the primary site goes down with it, so either evaluate the rule elsewhere or monitor that server from outside the
# site. The chart doesn't install this rule.
groups:
  - name: kvd-sites
    rules:
      - alert: KvdFailoverWouldLoseWrites
        expr: max(kvd_backup_lag_seconds{namespace="kvd"}) > 30 or absent(kvd_backup_lag_seconds{namespace="kvd"})
        for: 1m
        annotations:
          summary: The backup is more than 30 seconds behind, or no member is reporting.
