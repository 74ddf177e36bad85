"""Tests requests beyond the limits: kvd returns etcd's errors, bounds its memory and keeps serving."""

import base64
import contextlib
import os
import pathlib
import re
import resource
import socket
import urllib.error
import urllib.request

import pytest

from kvdtest.cluster import await_condition, kvctl
from kvdtest.grpc_client import DATA, END_HEADERS, END_STREAM, HEADERS, envelope, frame, request_headers
from kvdtest.metrics import metric
from kvdtest.protos import etcd

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\0\0\0\x04\0\0\0\0\0"  # With empty SETTINGS.


def range_request(key, range_end):
    """Returns the bytes of a complete gRPC call of KV.Range on stream 1."""
    headers = frame(HEADERS, END_HEADERS, 1, request_headers("/etcdserverpb.KV/Range"))
    return PREFACE + headers + frame(DATA, END_STREAM, 1, envelope(etcd.RangeRequest(key=key, range_end=range_end)))


def rss_bytes(member):
    status = pathlib.Path(f"/proc/{member.process.pid}/status").read_text()
    return int(re.search(r"VmRSS:\s+(\d+)", status).group(1)) * 1024


def ranges_begun(member):
    return metric(member, "grpc_server_started_total", grpc_method="Range") or 0


def assert_serves(cluster, member):
    await_condition(
        "a put", lambda: kvctl("put", "alive", "yes", endpoints=member.endpoint, check=False).returncode == 0
    )
    assert cluster.kvctl("get", "alive", endpoints=member.endpoint).stdout == "yes"


@pytest.mark.core
def test_too_large_requests_get_the_errors_of_etcd(new_cluster):
    cluster = new_cluster(1).start()
    ends = cluster.endpoints
    below = "x" * (1572864 - 1024)
    assert kvctl("put", "big", stdin=below, endpoints=ends).stdout == "OK\n"
    got = kvctl("get", "big", "--print-value-only", endpoints=ends).stdout
    assert len(got.rstrip("\n")) == len(below)
    above = kvctl("put", "big", stdin="x" * 1572900, endpoints=ends, check=False)
    assert above.returncode != 0
    assert "etcdserver: request is too large" in above.stderr
    far = kvctl("put", "big", stdin="x" * (3 << 20), endpoints=ends, check=False)
    assert far.returncode != 0
    ops = "".join(f"put k{n} v\n" for n in range(129))
    many = kvctl("txn", stdin=f"\n{ops}\n\n", endpoints=ends, check=False)
    assert "etcdserver: too many operations in txn request" in many.stderr
    assert_serves(cluster, cluster.members[0])


def test_a_deletion_with_too_many_previous_values_changes_nothing_and_works_in_parts(new_cluster):
    cluster = new_cluster(3)
    leader = cluster.start().leader()
    follower = next(member for member in cluster.members if member is not leader)
    for number in range(40):
        cluster.kvctl("put", f"big/{number}", stdin="x" * (1 << 20))
    deletion = ("del", "big/", "--prefix", "--prev-kv")
    for member in leader, follower:
        refused = kvctl(*deletion, endpoints=member.endpoint, check=False)
        assert "nothing was changed" in refused.stderr
    lines = kvctl(*deletion, "--in-parts", endpoints=follower.endpoint).stdout.splitlines()
    assert (lines[0], len(lines)) == ("40", 1 + 2 * 40)


def test_ten_thousand_idle_connections_do_no_harm(new_cluster, stack):
    wanted = 10_000
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < wanted + 1000:
        pytest.skip(f"the limit of open files is {hard}, too low")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
    cluster = new_cluster(1).start()
    member = cluster.members[0]
    before = rss_bytes(member)
    connections = []
    try:
        for _ in range(wanted):
            connection = socket.create_connection(("127.0.0.1", member.client_port), timeout=60)
            connection.sendall(PREFACE)
            connections.append(connection)
        assert_serves(cluster, member)
        grown = rss_bytes(member) - before
        print(f"{wanted} connections use {grown >> 20} MiB")
        assert grown < 1 << 30
    finally:
        for connection in connections:
            connection.close()
    assert_serves(cluster, member)


def test_clients_that_stop_reading_use_bounded_memory(new_cluster):
    cluster = new_cluster(1).start()
    member = cluster.members[0]
    value = os.urandom(512 * 1024).hex()
    for number in range(40):  # 40 MiB in total.
        cluster.kvctl("put", f"bulk/{number}", stdin=value)
    before = rss_bytes(member)
    begun = ranges_begun(member)
    with contextlib.ExitStack() as stack:
        for _ in range(60):  # Together they request 2.4 GiB and read nothing.
            reader = stack.enter_context(socket.create_connection(("127.0.0.1", member.client_port), timeout=60))
            reader.sendall(range_request(b"bulk/", b"bulk0"))
        await_condition("60 range requests", lambda: ranges_begun(member) >= begun + 60)
        assert_serves(cluster, member)
        grown = rss_bytes(member) - before
        print(f"60 clients that read nothing of 40 MiB each use {grown >> 20} MiB")
        assert grown < 1 << 30
    assert_serves(cluster, member)


def test_an_exceeded_quota_stops_puts_on_all_members_and_its_alarm_can_be_disarmed(new_cluster):
    cluster = new_cluster(3, flags=["--quota-backend-bytes=33554432"]).start()
    refused = None
    for number in range(120):
        value = base64.b64encode(os.urandom(750_000)).decode()  # Incompressible.
        put = cluster.kvctl("put", f"bulk/{number}", stdin=value, check=False)
        if put.returncode != 0:
            refused = put
            break
    assert "etcdserver: mvcc: database space exceeded" in refused.stderr
    alarms = cluster.kvctl("alarm", "list").stdout
    assert re.search(r"^(memberID:\d+  alarm:NOSPACE\n)+$", alarms)
    for member in cluster.members:
        put = cluster.kvctl("put", "small", "x", endpoints=member.endpoint, check=False)
        assert "etcdserver: mvcc: database space exceeded" in put.stderr
        cluster.kvctl("get", "bulk/0", "--count-only", endpoints=member.endpoint)
        health = urllib.request.Request(f"http://127.0.0.1:{member.admin_port}/health")
        with pytest.raises(urllib.error.HTTPError) as answer:
            urllib.request.urlopen(health, timeout=60)
        assert answer.value.read().decode() == '{"health":"false","reason":"ALARM NOSPACE"}\n'
    assert cluster.kvctl("del", "bulk/0").stdout == "1\n"
    # Another member may have raised an alarm of its own meanwhile.
    disarmed = cluster.kvctl("alarm", "disarm").stdout
    assert set(alarms.splitlines()) <= set(disarmed.splitlines())
    assert cluster.kvctl("alarm", "list").stdout == ""


@pytest.mark.core
def test_a_member_still_serves_after_invalid_bytes_on_each_port(new_cluster):
    cluster = new_cluster(1).start()
    member = cluster.members[0]
    for junk in (
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
        os.urandom(4096),
        PREFACE + os.urandom(4096),
        b"\x16\x03\x01\x02\x00\x01\x00",
        PREFACE[:10],
    ):
        for port in (member.client_port, member.peer_port, member.admin_port):
            with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
                connection.sendall(junk)
    assert_serves(cluster, member)
    assert member.process.poll() is None
