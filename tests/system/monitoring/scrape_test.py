"""A real Prometheus scrapes three real members. It evaluates the alerts and the queries of the dashboard.

To test etcd's mixin too (contrib/mixin in etcd's sources), render it with its default settings. Then set
KVD_ETCD_RULES to its rules file, and KVD_ETCD_DASHBOARD to its dashboard. Use an idle machine, because with
KVD_ETCD_RULES the alerts about speed must be silent too.
"""

import json
import os
import pathlib
import re
import signal
import unittest

from prometheus import ALERTS, DASHBOARD, Prometheus, groups_of, program, queries_of
from cluster import Cluster, await_condition, fetch, use_tls
from locks_test import Holder
from printed import blocks
from skipping import not_installed, skip_all

ETCD_RULES, ETCD_DASHBOARD = os.environ.get("KVD_ETCD_RULES"), os.environ.get("KVD_ETCD_DASHBOARD")
# On an overloaded machine, these alerts are right to be pending.
ABOUT_SPEED = set() if ETCD_RULES else {
    "KvdSlowSync", "KvdSlowApply", "KvdSlowRequests", "KvdSlowPeer", "KvdLeaderChanges", "KvdFailedRequests"}

# These alerts remember a failed write for five minutes.
AFTER_FAILED_WRITES = {"KvdFailedRequests", "KvdSlowRequests"}

# The series and labels that etcd's alerts and dashboard read, by the event that must change them.
CHANGED_BY_CLIENTS = [
    "etcd_disk_backend_commit_duration_seconds_bucket",
    "etcd_disk_wal_fsync_duration_seconds_bucket",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    'etcd_network_peer_received_bytes_total{From!=""}',
    'etcd_network_peer_round_trip_time_seconds_bucket{To!=""}',
    'etcd_network_peer_sent_bytes_total{To!=""}',
    "etcd_server_proposals_applied_total",
    "etcd_server_proposals_committed_total",
    'grpc_server_handled_total{grpc_type="unary", grpc_method="Put", grpc_code="OK"}',
    'grpc_server_handling_seconds_bucket{grpc_type="unary", grpc_method="Put"}',
    'grpc_server_started_total{grpc_type="unary"}',
    *(f'grpc_server_{event}_total{{grpc_type="bidi_stream", grpc_service="etcdserverpb.{service}"}}'
      for event in ("started", "handled") for service in ("Watch", "Lease")),
    "process_resident_memory_bytes",
]
CHANGED_BY_FAULTS = [
    'etcd_network_peer_sent_failures_total{To!=""}',
    "etcd_server_has_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_server_quota_backend_bytes",
    'grpc_server_handled_total{grpc_type="unary", grpc_code="Unavailable"}',
]


def metrics_in(queries):
    return set(re.findall(r"\b(?:etcd|kvd|grpc_server|process)_\w+", " ".join(queries)))


def dashboard_queries(path):
    """With values for Grafana's variables."""
    values = {"job": "kvd", "namespace": "", "cluster": "etcd", "__rate_interval": "1h"}
    return [re.sub(r"\$(\w+)", lambda match: values[match[1]], query)
            for query in queries_of(json.loads(pathlib.Path(path).read_text()))]


class ScrapeTest(unittest.TestCase):
    def test_from_a_healthy_cluster_to_no_cluster(self):
        self.cluster = self.enterContext(Cluster(3, ["--audit-log=stdout"]))
        self.settings = self.cluster.folder / "runtime.yaml"
        self.settings.write_text("quota-backend-bytes: 0\n")
        self.cluster.flags.append(f"--runtime-config-file={self.settings}")
        self.start_members()
        targets = [{"targets": [f"127.0.0.1:{member.admin_port}"], "labels": {"instance": member.name}}
                   for member in self.cluster.members]
        jobs = [{"job_name": job, "static_configs": targets}
                for job in (["kvd", "etcd"] if ETCD_RULES or ETCD_DASHBOARD else ["kvd"])]
        self.groups = groups_of(ALERTS) + (groups_of(ETCD_RULES) if ETCD_RULES else [])
        self.prometheus = self.enterContext(Prometheus(jobs, self.groups))

        self.clients_work()
        self.a_lock_waits()
        self.all_queries_return_data()
        self.await_alerts(prefix="")
        self.the_commands_of_the_page_work()
        self.the_quota_is_reached()
        self.members_die()
        self.the_cluster_returns_with_a_broken_audit_log()

    def start_members(self):
        """Cluster.start would send reads, which are slow because they wait for the first election."""
        for member in self.cluster.members:
            member.start()
        await_condition("ready members", lambda: all(fetch(each, "/readyz")[0] == 200 for each in self.cluster.members))

    def await_scrapes(self):
        """Waits until Prometheus has newer samples of all members."""
        now = self.prometheus.get("query", query="time()")["result"][1]
        self.prometheus.await_data(f'count(timestamp(etcd_server_id{{job="kvd"}}) > {now}) == 3')

    def await_changes(self, selectors):
        for selector in selectors:
            self.prometheus.await_data(f"changes({selector}[1h]) > 0")

    def await_alerts(self, *wanted, prefix="Kvd", ignored=frozenset()):
        """Waits until exactly these alerts are pending or firing, and returns their descriptions."""
        for _ in range(2):  # The first evaluation may have begun before this call.
            before = {rule["lastEvaluation"] for rule in self.prometheus.rules()}
            await_condition("an evaluation of all rules", lambda: before.isdisjoint(
                rule["lastEvaluation"] for rule in self.prometheus.rules()))
        active = None

        def as_wanted():
            nonlocal active
            active = {name: alert["annotations"]["description"] for name, alert in self.prometheus.alerts().items()
                      if name.startswith(prefix) and name not in ABOUT_SPEED | ignored}
            return set(active) == set(wanted)
        try:
            await_condition(f"the alerts {wanted}", as_wanted)
        except AssertionError as error:
            self.fail(f"{error}; active: {active}")
        self.assertNotRegex(str(active), "error expanding|no value")
        return active

    def clients_work(self):
        first = self.cluster.members[0].endpoint
        for _ in range(2):  # Some series begin with their first event, and a rate needs two samples.
            self.await_scrapes()
            self.cluster.kvctl("put", "key", "value", endpoints=first)
            self.cluster.kvctl("get", "key", endpoints=first)
            lease = self.cluster.kvctl("lease", "grant", "600", endpoints=first).stdout.split()[1]
            self.cluster.kvctl("lease", "keep-alive", "--once", lease, endpoints=first)
            with Holder(self.cluster, "watch", "key", "--rev=1", endpoints=first) as watcher:
                self.assertEqual(watcher.line(), "PUT\n")
        self.await_changes(CHANGED_BY_CLIENTS)

    def a_lock_waits(self):
        with Holder(self.cluster, "lock", "job") as holder:
            self.assertTrue(holder.line())
            with Holder(self.cluster, "lock", "job") as waiter:
                # Two seconds are above the thresholds of all alerts.
                self.prometheus.await_data('sum(grpc_server_started_total{job="kvd", grpc_method="Lock"} offset 2s) >= 2')
                holder.end(signal.SIGTERM)
                self.assertTrue(waiter.line())
                waiter.end(signal.SIGTERM)
        self.await_scrapes()
        for labels in 'grpc_method="Lock"', 'grpc_type!="unary"':
            self.assertEqual(self.prometheus.query(f"grpc_server_handling_seconds_count{{{labels}}} > 0"), [])

    def all_queries_return_data(self):
        ours = dashboard_queries(DASHBOARD)
        theirs = dashboard_queries(ETCD_DASHBOARD) if ETCD_DASHBOARD else []
        self.assertGreater(len(ours), 30)
        for query in (*ours, *theirs, *metrics_in(queries_of(self.groups)), *CHANGED_BY_FAULTS):
            self.prometheus.await_data(query)
        theirs += queries_of(groups_of(ETCD_RULES)) if ETCD_RULES else []
        self.assertLessEqual(metrics_in(theirs), metrics_in(CHANGED_BY_CLIENTS + CHANGED_BY_FAULTS))

    def the_commands_of_the_page_work(self):
        page = "".join([*blocks("docs/alerts.md", "Alerts"), *blocks("docs/repair.md", "The store is full"),
                        *blocks("docs/repair.md", "Members have different data")]).replace("<revision>", "2")
        for command in sorted(set(re.findall(r"^kvctl ([^<\n]+)$", page, re.M))):
            self.cluster.kvctl(*command.split(), *(["--count=1"] if command.startswith("top") else []))

    def set_quota(self, size):
        self.settings.write_text(f"quota-backend-bytes: {size}\n")
        for member in self.cluster.members:
            member.signal(signal.SIGHUP)

    def the_quota_is_reached(self):
        self.cluster.kvctl("put", "large", stdin="x" * 200_000)
        self.set_quota(100_000)
        self.assertIn("NOSPACE", self.await_alerts("KvdAlarm", "KvdQuotaFullSoon")["KvdAlarm"])
        self.set_quota(0)
        self.await_alerts()

    def members_die(self):
        first = self.cluster.leader()
        first.kill()
        self.assertIn(f"({first.name})", self.await_alerts("KvdMemberDown", "KvdNoSpareVoter")["KvdMemberDown"])

        second = self.cluster.leader()
        (last,) = set(self.cluster.members) - {first, second}
        second.kill()
        with Holder(self.cluster, "put", "key", "lost", "--command-timeout=120s", endpoints=last.endpoint):
            self.await_alerts("KvdMemberDown", "KvdNoLeader", ignored=AFTER_FAILED_WRITES)
            self.await_changes(CHANGED_BY_FAULTS)

        last.kill()
        self.await_alerts("KvdClusterDown", ignored=AFTER_FAILED_WRITES)

    def the_cluster_returns_with_a_broken_audit_log(self):
        self.cluster.flags[0] = "--audit-log=/dev/full"
        self.start_members()
        self.cluster.kvctl("put", "key", "value")
        self.await_alerts("KvdAuditLinesLost", ignored=AFTER_FAILED_WRITES)


if __name__ == "__main__":
    if not program("prometheus"):
        skip_all(not_installed("prometheus not found; ./dev test unpacks it"))
    use_tls()  # For the metric of the certificates.
    unittest.main()
