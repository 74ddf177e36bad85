# Prometheus alerts for a cluster with voters in one site and standbys in another; see docs/operate/site-failover.md#on-hosts.
#
# Load this file in addition to alerts.yaml, and give each target a `site` label. Run Prometheus in the standbys' site,
# so that it survives the loss of the voters. The chart doesn't install these rules.
groups:
  - name: kvd-sites
    rules:
      # Looks at the most up-to-date standby, because that is the one to fail over to.
      - alert: KvdStandbysBehind
        expr: |
          max(etcd_debugging_mvcc_current_revision{job="kvd"} and kvd_member_is_standby == 1)
            < max(etcd_debugging_mvcc_current_revision{job="kvd"} offset 30s)
        for: 1m
        annotations:
          summary: A failover would lose more than 30 seconds of writes.

      # While the link between the sites is down, Prometheus can't see the voters' revision, so the rule above can't
      # detect lag. This rule covers that case. It also fires after a failover, until the old site has rejoined.
      - alert: KvdNoStandbyConnected
        expr: absent(etcd_server_has_leader{job="kvd"} == 1 and kvd_member_is_standby == 1)
        for: 1m
        annotations:
          summary: No standby is replicating from a leader.

      - alert: KvdVotersInBothSites
        expr: count(count by (site) (kvd_member_is_standby{job="kvd"} == 0)) > 1
        for: 15m
        annotations:
          summary: The voters are spread over both sites.
