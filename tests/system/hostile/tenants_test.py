"""One user attacks, and another one works from the same address."""

import contextlib
import socket

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import SANITIZED
from kvdtest.faults import DiskFaults
from kvdtest.floods import open_streams
from kvdtest.grpc_client import END_STREAM, PING, Connection, field, frame
from kvdtest.metrics import metric
from kvdtest.protos import etcd
from kvdtest.siege import MIB, peak_memory
from kvdtest.users import READWRITE, Client

WATCH = "/etcdserverpb.Watch/Watch"


def tenants(member):
    root = Client(member).enable()
    for name in "noisy", "quiet":
        root.add_user(name, (READWRITE, f"{name}/", f"{name}0"))
    return root.login("noisy"), root.login("quiet")


def survives(connection, data=b""):
    """Returns whether the connection is still open after the member has processed `data`."""
    with contextlib.suppress(ConnectionError):
        connection.send(data + frame(PING, 0, 0, b"the last"))
        while received := connection.read_frame():
            if received[3] == b"the last":
                return True
    return False


@pytest.mark.parametrize(
    "path, request_",
    [(WATCH, None), ("/etcdserverpb.Lease/LeaseKeepAlive", None), ("/v3electionpb.Election/Observe", field(1, "e"))],
    ids=["watch", "keep-alive", "observe"],
)
def test_the_budget_counts_all_memory_of_idle_streams(new_cluster, path, request_):
    (member,) = new_cluster(1).start().members
    before = peak_memory(member)
    with Connection(member.endpoint) as attacker:
        assert survives(attacker, open_streams(path, 15_000, request_))
        if "Lease" not in path:
            await_condition("the streams", lambda: metric(member, "etcd_debugging_mvcc_watch_stream_total") >= 15_000)
        assert SANITIZED or peak_memory(member) - before < metric(member, "kvd_memory_bytes", use="clients")
    await_condition("the end of all streams", lambda: metric(member, "kvd_memory_bytes", use="clients") < MIB)


def test_the_user_with_the_most_memory_loses(new_cluster, stack):
    """The quiet user has the largest connection, and the noisy one has many addresses."""
    (member,) = new_cluster(1, ["--bcrypt-cost=4"]).start().members
    noisy, quiet = tenants(member)

    def hold(user, source, watches):
        """Each watch counts as 3 MB."""
        raw = socket.create_connection(("127.0.0.1", member.client_port), 60, (f"127.0.0.{source}", 0))
        connection = stack.enter_context(Connection(raw))
        key = ("quiet/" if user is quiet else "noisy/").ljust(1_000_000, "x")
        for _ in range(watches):
            request = etcd.WatchRequest(create_request={"key": key})
            connection.send(connection.request(WATCH, request, close=False, extra=[("token", user.token)]))
            connection.read_answer()
        return connection

    largest = hold(quiet, 1, 20)
    for source in range(1, 19):
        hold(noisy, source, 10)
    await_condition("a full budget", lambda: 400 * MIB < metric(member, "kvd_memory_bytes", use="clients") < 513 * MIB)
    largest.send(frame(PING, 0, 0, b"the last"))
    while (received := largest.read_frame())[3] != b"the last":
        assert not (received[2] and received[1] & END_STREAM), "a watch of the quiet user has ended"


def test_a_write_overtakes_the_flood_of_another_user(new_cluster):
    cluster = new_cluster(1, ["--bcrypt-cost=4"])
    (member,) = cluster.members
    disk = DiskFaults(member)
    disk.start_member()
    cluster.await_healthy()
    cluster.kvctl("quota", "set", "noisy/", "--keys=10")
    assert member.stop() == 0  # A running member notices the first quota only within a second.
    disk.start_member()
    cluster.await_healthy()
    noisy, quiet = tenants(member)
    path, count = "/etcdserverpb.KV/Put", 3000

    # Both users share a connection, so the member receives the quiet user's put last.
    with Connection(member.endpoint) as shared:
        flood = open_streams(path, count, etcd.PutRequest(key="noisy/k"), noisy.token)
        shared.next_stream = 2 * count + 1
        put = shared.request(path, etcd.PutRequest(key="quiet/k"), extra=[("token", quiet.token)])
        disk.begin("hang")  # Otherwise a fast member would have no queue.
        assert survives(shared, flood + put)
        disk.end("hang")
        shared.await_ends(count + 1)
    last = noisy.do("KV/Range", key="noisy/k").kvs[0]
    assert last.mod_revision - quiet.do("KV/Range", key="quiet/k").kvs[0].mod_revision > count / 2
