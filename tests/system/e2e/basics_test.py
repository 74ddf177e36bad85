"""Tests how members start, found a cluster, serve, stop and restart, and how they refuse to start."""

import ipaddress
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvdtest.certificates import Authority
from kvdtest.cluster import Cluster, await_condition, fetch
from kvdtest.environment import BIN, KVD, ROOT, TIMEOUT
from kvdtest.metrics import metric_in
from kvdtest.ports import free_ports


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
        return True
    except OSError:
        return False


def test_an_empty_store_has_a_size_that_tools_can_divide_by(new_cluster):
    cluster = new_cluster(1).start()
    member = cluster.members[0]
    assert member.status().get("dbSize", 0) > 0
    assert re.search(r"\netcd_mvcc_db_total_size_in_bytes [1-9]", fetch(member, "/metrics")[1])


@pytest.mark.core
def test_a_unix_socket(new_cluster):
    cluster = new_cluster(1)
    member = cluster.members[0]
    url = f"unix://{member.folder}/socket"
    urls = f"--listen-client-urls=http://{member.endpoint},{url}"
    member.start(urls)
    cluster.await_healthy()
    cluster.kvctl("put", "key", "value", endpoints=url)
    member.kill()  # It leaves the file.
    member.start(urls)
    cluster.await_healthy()
    assert cluster.kvctl("get", "key", endpoints=url).stdout == "value"
    second = subprocess.run(
        [*map(str, (KVD, f"--data-dir={member.folder}/other")), f"--listen-client-urls={url}"],
        capture_output=True,
        text=True,
    )
    assert second.returncode == 1
    assert "in use by another process" in second.stderr


@pytest.mark.core
def test_three_members_serve_and_keep_all_data_over_restarts(cluster):
    members = json.loads(cluster.kvctl("member", "list", "-w", "json").stdout)
    ids = [m["ID"] for m in members["members"]]
    assert len(set(ids)) == 3
    for number, member in enumerate(cluster.members):
        put = cluster.kvctl("put", f"key{number}", f"value{number}", endpoints=member.endpoint)
        assert put.stdout == "OK\n"
        for other in cluster.members:
            got = cluster.kvctl("get", f"key{number}", endpoints=other.endpoint)
            assert got.stdout == f"value{number}"

    for member in cluster.members:
        assert member.stop() == 0, member.log()
    for member in cluster.members:
        member.start()
    cluster.await_healthy()
    again = json.loads(cluster.kvctl("member", "list", "-w", "json").stdout)
    assert [m["ID"] for m in again["members"]] == ids
    for member in cluster.members:
        member.kill()
    for member in cluster.members:
        member.start()
    cluster.await_healthy()
    for number in range(3):
        assert cluster.kvctl("get", f"key{number}", "--print-value-only").stdout == f"value{number}\n"
    cluster.await_caught_up()
    assert len(set(cluster.hashes())) == 1


def test_a_stopping_leader_transfers_leadership_and_exits_0(cluster):
    leader = cluster.leader()
    rest = [m for m in cluster.members if m is not leader]
    stopped = threading.Event()

    def write():
        """Puts keys until 20 after the stop, and returns their number. A failed put raises an error."""
        count = after_stop = 0
        while after_stop < 20:
            after_stop += stopped.is_set()
            count += 1
            cluster.kvctl("put", f"k{count}", "v")
        return count

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            await_condition("the first writes", lambda: writer.done() or leader.status()["header"]["revision"] > 20)
            assert leader.stop() == 0, leader.log()
        finally:
            stopped.set()
    assert re.search(f"transferring leadership to m. because {leader.name} is stopping", leader.log())
    cluster.await_healthy(rest)
    count = cluster.kvctl("get", "k", "--prefix", "--count-only", "-w", "fields", endpoints=rest[0].endpoint)
    assert f'"Count" : {writer.result()}\n' in count.stdout


@pytest.mark.core
def test_a_single_member_needs_no_initial_cluster(stack):
    folder = tempfile.mkdtemp(prefix="kvd-e2e-")
    stack.callback(shutil.rmtree, folder)
    client, peer = free_ports(2)
    urls = [
        f"--listen-client-urls=http://127.0.0.1:{client}",
        f"--advertise-client-urls=http://127.0.0.1:{client}",
        f"--listen-peer-urls=http://127.0.0.1:{peer}",
        f"--initial-advertise-peer-urls=http://127.0.0.1:{peer}",
    ]
    process = subprocess.Popen([KVD, *urls], cwd=folder, stderr=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True)
    stack.callback(process.kill)
    put = ["--command-timeout=5s", f"--endpoints=127.0.0.1:{client}", "put", "a", "b"]
    await_condition(
        "a successful put", lambda: subprocess.run([BIN / "kvctl", *put], capture_output=True).returncode == 0
    )
    process.send_signal(signal.SIGTERM)
    _, log = process.communicate(timeout=TIMEOUT)
    assert process.returncode == 0, log
    assert "ready to serve client requests" in log


@pytest.mark.skipif(not has_ipv6(), reason="no IPv6")
def test_ipv4_and_ipv6_addresses_are_served(new_cluster):
    cluster = new_cluster(1)
    member = cluster.members[0]
    # 0.0.0.0 must also accept IPv6, and [::] must also accept IPv4.
    member.start(
        f"--listen-client-urls=http://0.0.0.0:{member.client_port}",
        f"--listen-metrics-urls=http://[::]:{member.admin_port}",
        f"--listen-peer-urls=http://0.0.0.0:{member.peer_port}",
        f"--initial-advertise-peer-urls=http://[::1]:{member.peer_port}",
        f"--initial-cluster=m1=http://[::1]:{member.peer_port}",
    )
    cluster.await_healthy()
    six = f"[::1]:{member.client_port}"
    cluster.kvctl("put", "k", "v", endpoints=six)
    assert cluster.kvctl("get", "k", "--print-value-only").stdout == "v\n"
    assert fetch(member, "/livez")[0] == 200
    with urllib.request.urlopen(f"http://[::1]:{member.admin_port}/livez") as answer:
        assert answer.status == 200
    for host in ("127.0.0.1", "::1"):
        socket.create_connection((host, member.peer_port), timeout=10).close()


@pytest.mark.skipif(not has_ipv6(), reason="no IPv6")
@pytest.mark.parametrize("zone", [False, True], ids=["loopback", "zone"])
def test_three_members_on_ipv6_only(new_cluster, zone):
    cluster = new_cluster(3)
    address, host, scheme = "::1", "[::1]", "http"
    if zone:  # Only a link-local address needs its zone, but not every machine has one.
        rows = [line.split() for line in pathlib.Path("/proc/net/if_inet6").read_text().splitlines()]
        local = [(ipaddress.ip_address(int(row[0], 16)), row[5]) for row in rows if row[3:5] == ["20", "80"]]
        address, interface = local[0] if local else (address, 1)
        host, scheme = f"[{address}%25{interface}]", "https"
        ca = Authority(cluster.folder / "ca")
        own = ca.issue("member", f"IP:{address}")
        for port in "", "peer-":
            cluster.flags += [f"--{port}cert-file={own.cert}", f"--{port}key-file={own.key}"]
        cluster.flags.append(f"--peer-trusted-ca-file={ca.cert}")
        os.environ["KVCTL_CACERT"] = str(ca.cert)

    def start(member, *flags):
        listed = ",".join(f"{m.name}={scheme}://{host}:{m.peer_port}" for m in cluster.members)
        member.start(
            f"--listen-client-urls={scheme}://{host}:{member.client_port}",
            f"--advertise-client-urls={scheme}://{host}:{member.client_port}",
            f"--listen-peer-urls={scheme}://{host}:{member.peer_port}",
            f"--initial-advertise-peer-urls={scheme}://{host}:{member.peer_port}",
            f"--initial-cluster={listed}",
            *flags,
        )

    third = cluster.members.pop()
    for member in cluster.members:
        start(member)
    endpoints = ",".join(f"{host}:{m.client_port}" for m in cluster.members)
    add = ["member", "add", third.name, f"--peer-urls={scheme}://{host}:{third.peer_port}"]
    await_condition("the new member", lambda: cluster.kvctl(*add, endpoints=endpoints, check=False).returncode == 0)
    cluster.members.append(third)
    start(third, "--initial-cluster-state=existing")
    endpoints += f",{scheme}://{host}:{third.client_port}"
    await_condition(
        "all members to be healthy",
        lambda: cluster.kvctl("endpoint", "health", endpoints=endpoints, check=False).returncode == 0,
    )
    cluster.kvctl("put", "k", "v", endpoints=endpoints)
    got = cluster.kvctl("endpoint", "status", "--cluster", endpoints=endpoints)
    assert len(got.stdout.splitlines()) == 3


@pytest.mark.core
def test_the_admin_port_reports_health_and_metrics(new_cluster):
    cluster = new_cluster(3)
    first = cluster.members[0]
    first.start()
    await_condition("the admin port", lambda: fetch(first, "/livez")[0] == 200)
    assert fetch(first, "/readyz")[0] == 503  # The other two members are missing.
    for member in cluster.members[1:]:
        member.start()
    cluster.await_healthy()
    for member in cluster.members:
        await_condition("readiness", lambda m=member: fetch(m, "/readyz")[0] == 200)
        assert fetch(member, "/startupz")[0] == 200
        assert json.loads(fetch(member, "/health")[1])["health"] == "true"
        assert "etcdserver" in json.loads(fetch(member, "/version")[1])
    cluster.kvctl("put", "a", "b")
    text = fetch(cluster.leader(), "/metrics")[1]
    for name in (
        "etcd_server_has_leader 1",
        "etcd_server_is_leader 1",
        "etcd_server_proposals_committed_total",
        "etcd_mvcc_put_total",
        "etcd_disk_wal_fsync_duration_seconds_bucket",
        "etcd_mvcc_db_total_size_in_bytes",
        "process_resident_memory_bytes",
        "grpc_server_handled_total",
    ):
        assert name in text


def test_the_failures_that_alerts_count_start_at_zero(new_cluster):
    (member,) = new_cluster(1).start().members
    page = fetch(member, "/metrics")[1]
    (codes,) = re.findall(r'grpc_code=~"(.*?)"', (ROOT / "helm/kvd/monitoring/alerts.yaml").read_text())
    for service, method in ("kvd.v1.KV", "Put"), ("etcdserverpb.KV", "Txn"), ("etcdserverpb.Lease", "LeaseGrant"):
        for code in *codes.split("|"), "QuotaExceeded":
            labels = {"grpc_service": service, "grpc_method": method, "grpc_code": code}
            assert metric_in(page, "grpc_server_handled_total", **labels) == 0, labels


def test_two_of_three_members_wait_for_the_third_and_name_it(new_cluster):
    cluster = new_cluster(3)
    for member in cluster.members[:2]:
        member.start()
    await_condition(
        "the log to name the missing member",
        lambda: any(re.search(r"waiting for: .*m3", m.log()) for m in cluster.members[:2]),
    )
    assert not (cluster.members[0].status() or {}).get("leader")
    cluster.members[2].start()
    cluster.await_healthy()


@pytest.mark.core
def test_a_member_with_an_emptied_disk_neither_rejoins_nor_founds_a_cluster(cluster):
    cluster.kvctl("put", "a", "b")
    lost = cluster.members[0]
    lost.kill()
    shutil.rmtree(lost.data_dir)
    lost.start()
    assert lost.await_exit() != 0
    assert "member remove" in lost.log()
    rest = cluster.members[1:]
    cluster.await_healthy(rest)
    assert cluster.kvctl("get", "a", endpoints=rest[0].endpoint).stdout == "b"


@pytest.mark.core
def test_a_data_directory_of_another_cluster_is_refused(new_cluster):
    ours = new_cluster(3)
    theirs = new_cluster(3)
    ours.start()
    theirs.start()
    theirs.kvctl("put", "foreign", "x")
    for cluster in (ours, theirs):
        assert cluster.members[0].stop() == 0
    shutil.rmtree(ours.members[0].data_dir)
    shutil.copytree(theirs.members[0].data_dir, ours.members[0].data_dir)
    ours.members[0].start()
    # The other members refuse it, so it never serves, and the cluster continues without it.
    ours.await_healthy(ours.members[1:])
    ours.kvctl("put", "a", "b", endpoints=ours.members[1].endpoint)
    await_condition(
        "a refusal in the log", lambda: any(re.search(r"belongs to cluster \w+, but", m.log()) for m in ours.members)
    )
    got = ours.kvctl("get", "foreign", "--count-only", endpoints=ours.members[1].endpoint)
    assert got.stdout == "0\n"


@pytest.mark.core
def test_a_wrong_flag_is_reported_before_any_file_is_written(stack):
    folder = tempfile.mkdtemp(prefix="kvd-e2e-")
    stack.callback(shutil.rmtree, folder)
    for flags, words in (
        (["--election-timeout=1"], ["election-timeout", "1"]),
        (["--listen-client-urls=nonsense"], ["listen-client-urls", "nonsense"]),
        (["--no-such-flag=1"], ["no-such-flag"]),
        (["--max-txn-ops=-1"], ["max-txn-ops"]),
        (["--name=a", "--initial-cluster=b=http://127.0.0.1:1"], ["initial-cluster", "a"]),
    ):
        result = subprocess.run(
            [KVD, f"--data-dir={folder}/data", *flags], capture_output=True, text=True, timeout=TIMEOUT
        )
        assert result.returncode == 2, f"{flags}: {result.stderr}"
        for word in words:
            assert word in result.stderr
        assert subprocess.run(["ls", "-A", folder], capture_output=True, text=True).stdout == ""


@pytest.mark.core
def test_a_port_in_use_is_reported():
    with Cluster(1) as cluster, socket.socket() as taken:
        member = cluster.members[0]
        taken.bind(("127.0.0.1", member.client_port))
        taken.listen()
        member.start()
        assert member.await_exit() == 1, member.log()
        assert str(member.client_port) in member.log()
        assert "member of the cluster" not in member.log()  # It founded nothing.


@pytest.mark.core
def test_quota_and_log_level_can_change_at_runtime(new_cluster):
    cluster = new_cluster(1)
    member = cluster.members[0]
    settings = member.folder / "runtime.yaml"
    settings.write_text("log-level: info\n")
    member.start(f"--runtime-config-file={settings}")
    cluster.await_healthy()

    def told(text):
        settings.write_text(text)
        member.signal(signal.SIGHUP)

    def quota():
        status = json.loads(cluster.kvctl("endpoint", "status", "-w", "json").stdout)
        return status[0]["Status"].get("dbSizeQuota", 0)

    told("quota-backend-bytes: 1\nlog-level: debug\n")
    await_condition("the new quota", lambda: quota() == 1)
    put = cluster.kvctl("put", "k", "v", check=False)
    assert "etcdserver: mvcc: database space exceeded" in put.stderr
    # A wrong value changes nothing and is reported.
    told("quota-backend-bytes: many\n")
    await_condition(
        "an error in the log",
        lambda: re.search(r'not reloaded: .*runtime.yaml:1: quota-backend-bytes="many": .*bytes', member.log()),
    )
    assert quota() == 1
    # Without SIGHUP the file is read again after some seconds.
    settings.write_text("")
    await_condition("the disk to be the limit", lambda: quota() > 1)
    assert "log-level changed from info to debug" in member.log()
    await_condition("the alarm to end by itself", lambda: cluster.kvctl("put", "k", "v", check=False).returncode == 0)
    assert member.stop() == 0


def test_a_second_signal_ends_a_shutdown_that_waits(new_cluster):
    # The followers are paused, so the leader waits up to ten seconds to transfer its
    # leadership.
    cluster = new_cluster(3, flags=["--heartbeat-interval=1000", "--election-timeout=10000"]).start()
    leader = cluster.leader()
    for member in cluster.members:
        if member is not leader:
            member.signal(signal.SIGSTOP)
    leader.signal(signal.SIGTERM)
    await_condition("the shutdown to begin", lambda: "stopping:" in leader.log())
    time.sleep(1.1)  # Signals within one second count as one.
    leader.signal(signal.SIGTERM)
    assert leader.await_exit() == 0
    assert "second signal" in leader.log()
    assert "info stopped" not in leader.log()
