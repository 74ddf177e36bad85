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

import pytest

from kvdtest.cluster import Holder, await_condition, fetch
from kvdtest.printed import blocks
from kvdtest.prometheus import ALERTS, DASHBOARD, Prometheus, groups_of, queries_of
from kvdtest.users import Client

pytestmark = [pytest.mark.needs("prometheus"), pytest.mark.usefixtures("tls")]


ETCD_RULES, ETCD_DASHBOARD = os.environ.get("KVD_ETCD_RULES"), os.environ.get("KVD_ETCD_DASHBOARD")
# On an overloaded machine, these alerts are right to be pending.
ABOUT_SPEED = (
    set()
    if ETCD_RULES
    else {"KvdSlowSync", "KvdSlowApply", "KvdSlowRequests", "KvdSlowPeer", "KvdLeaderChanges", "KvdFailedRequests"}
)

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
    *(
        f'grpc_server_{event}_total{{grpc_type="bidi_stream", grpc_service="etcdserverpb.{service}"}}'
        for event in ("started", "handled")
        for service in ("Watch", "Lease")
    ),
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
    return [
        re.sub(r"\$(\w+)", lambda match: values[match[1]], query)
        for query in queries_of(json.loads(pathlib.Path(path).read_text()))
    ]


@pytest.mark.usefixtures("tolerate_slow_members")  # The page of alerts has `kvctl status`.
def test_from_a_healthy_cluster_to_no_cluster(new_cluster, stack):
    cluster = new_cluster(3, ["--audit-log=stdout"])
    settings = cluster.folder / "runtime.yaml"
    settings.write_text("quota-backend-bytes: 0\n")
    cluster.flags.append(f"--runtime-config-file={settings}")
    start_members(cluster)
    targets = [
        {"targets": [f"127.0.0.1:{member.admin_port}"], "labels": {"instance": member.name}}
        for member in cluster.members
    ]
    jobs = [
        {"job_name": job, "static_configs": targets}
        for job in (["kvd", "etcd"] if ETCD_RULES or ETCD_DASHBOARD else ["kvd"])
    ]
    groups = groups_of(ALERTS) + (groups_of(ETCD_RULES) if ETCD_RULES else [])
    prometheus = stack.enter_context(Prometheus(jobs, groups))

    clients_work(cluster, prometheus)
    a_prefix_is_full(cluster, prometheus)
    a_lock_waits(cluster, prometheus)
    all_queries_return_data(groups, prometheus)
    await_alerts(prometheus, prefix="")
    the_commands_of_the_page_work(cluster)
    the_quota_is_reached(cluster, prometheus, settings)
    members_die(cluster, prometheus)
    the_cluster_returns_with_a_broken_audit_log(cluster, prometheus)


def start_members(cluster):
    """Cluster.start would send reads, which are slow because they wait for the first election."""
    for member in cluster.members:
        member.start()
    await_condition("ready members", lambda: all(fetch(each, "/readyz")[0] == 200 for each in cluster.members))


def await_scrapes(prometheus):
    """Waits until Prometheus has newer samples of all members."""
    now = prometheus.get("query", query="time()")["result"][1]
    prometheus.await_data(f'count(timestamp(etcd_server_id{{job="kvd"}}) > {now}) == 3')


def await_changes(prometheus, selectors):
    for selector in selectors:
        prometheus.await_data(f"changes({selector}[1h]) > 0")


def await_alerts(prometheus, *wanted, prefix="Kvd", ignored=frozenset()):
    """Waits until exactly these alerts are pending or firing, and returns their descriptions."""
    for _ in range(2):  # The first evaluation may have begun before this call.
        before = {rule["lastEvaluation"] for rule in prometheus.rules()}
        await_condition(
            "an evaluation of all rules",
            lambda: before.isdisjoint(rule["lastEvaluation"] for rule in prometheus.rules()),
        )
    active = None

    def as_wanted():
        nonlocal active
        active = {
            name: alert["annotations"]["description"]
            for name, alert in prometheus.alerts().items()
            if name.startswith(prefix) and name not in ABOUT_SPEED | ignored
        }
        return set(active) == set(wanted)

    try:
        await_condition(f"the alerts {wanted}", as_wanted)
    except AssertionError as error:
        pytest.fail(f"{error}; active: {active}")
    assert not re.search("error expanding|no value", str(active))
    return active


def clients_work(cluster, prometheus):
    first = cluster.members[0].endpoint
    for _ in range(2):  # Some series begin with their first event, and a rate needs two samples.
        await_scrapes(prometheus)
        cluster.kvctl("put", "key", "value", endpoints=first)
        cluster.kvctl("get", "key", endpoints=first)
        lease = cluster.kvctl("lease", "grant", "600", endpoints=first).stdout.split()[1]
        cluster.kvctl("lease", "keep-alive", "--once", lease, endpoints=first)
        with Holder(cluster, "watch", "key", "--rev=1", endpoints=first) as watcher:
            assert watcher.line() == "PUT\n"
    await_changes(prometheus, CHANGED_BY_CLIENTS)


def a_prefix_is_full(cluster, prometheus):
    await_condition("a quota", lambda: cluster.kvctl("quota", "set", "key", "--keys=1", check=False).stdout)
    assert "quota exceeded" in cluster.kvctl("put", "key2", "value", check=False).stderr
    assert "100%" in await_alerts(prometheus, "KvdPrefixNearQuota")["KvdPrefixNearQuota"]
    cluster.kvctl("quota", "set", "key", "--keys=100", "--bytes=1MB")


def a_lock_waits(cluster, prometheus):
    with Holder(cluster, "lock", "job") as holder:
        assert holder.line()
        with Client(cluster.members[0]).open("/v3lockpb.Lock/Lock", {"name": "job"}) as waiter:
            # Two seconds are above the thresholds of all alerts.
            prometheus.await_data('sum(grpc_server_started_total{job="kvd", grpc_method="Lock"} offset 2s) >= 1')
            holder.end(signal.SIGTERM)
            cluster.kvctl("lease", "revoke", waiter.read_answer().key.decode().removeprefix("job/"))
    await_scrapes(prometheus)
    for labels in 'grpc_method="Lock"', 'grpc_type!="unary"':
        assert prometheus.query(f"grpc_server_handling_seconds_count{{{labels}}} > 0") == []


def all_queries_return_data(groups, prometheus):
    ours = dashboard_queries(DASHBOARD)
    theirs = dashboard_queries(ETCD_DASHBOARD) if ETCD_DASHBOARD else []
    assert len(ours) > 30
    in_alerts = metrics_in(queries_of(groups))
    for query in (*ours, *theirs, *in_alerts, *CHANGED_BY_FAULTS):
        prometheus.await_data(query)
    theirs += queries_of(groups_of(ETCD_RULES)) if ETCD_RULES else []
    assert metrics_in(theirs) <= metrics_in(CHANGED_BY_CLIENTS + CHANGED_BY_FAULTS)


def the_commands_of_the_page_work(cluster):
    page = "".join(
        [
            *blocks("docs/operate/troubleshooting.md", "Troubleshooting"),
            *blocks("docs/operate/recovery.md", "Members have different data"),
        ]
    ).replace("<revision>", "2")
    for command in sorted(set(re.findall(r"^kvctl ([^<\n]+)$", page, re.M))):
        cluster.kvctl(*command.split(), *(["--count=1"] if command.startswith("top") else []))


def set_quota(cluster, settings, size):
    settings.write_text(f"quota-backend-bytes: {size}\n")
    for member in cluster.members:
        member.signal(signal.SIGHUP)


def the_quota_is_reached(cluster, prometheus, settings):
    cluster.kvctl("put", "large", stdin="x" * 200_000)
    set_quota(cluster, settings, 100_000)
    assert "NOSPACE" in await_alerts(prometheus, "KvdAlarm", "KvdQuotaFullSoon")["KvdAlarm"]
    set_quota(cluster, settings, 0)
    await_alerts(prometheus)


def members_die(cluster, prometheus):
    first = cluster.leader()
    first.kill()
    assert f"({first.name})" in await_alerts(prometheus, "KvdMemberDown", "KvdNoSpareVoter")["KvdMemberDown"]

    second = cluster.leader()
    (last,) = set(cluster.members) - {first, second}
    second.kill()
    with Holder(cluster, "put", "key", "lost", "--command-timeout=120s", endpoints=last.endpoint):
        await_alerts(prometheus, "KvdMemberDown", "KvdNoLeader", ignored=AFTER_FAILED_WRITES)
        await_changes(prometheus, CHANGED_BY_FAULTS)

    last.kill()
    await_alerts(prometheus, "KvdClusterDown", ignored=AFTER_FAILED_WRITES)


def the_cluster_returns_with_a_broken_audit_log(cluster, prometheus):
    cluster.flags[0] = "--audit-log=/dev/full"
    start_members(cluster)
    cluster.kvctl("put", "key", "value")
    await_alerts(prometheus, "KvdAuditLinesLost", ignored=AFTER_FAILED_WRITES)
