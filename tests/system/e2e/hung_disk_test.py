"""A member whose disk hangs must neither fool its clients nor count as a working voter."""

import json
import signal
import time

import pytest
from google.protobuf.message import Message

from kvdtest import websocket
from kvdtest.cluster import Holder, await_condition, fetch
from kvdtest.environment import REPORT_SLOW_MEMBERS, TIMEOUT
from kvdtest.faults import start_with_disk_faults, start_with_values_in_files
from kvdtest.grpc_client import connect
from kvdtest.json_client import JsonClient, b64
from kvdtest.protos import etcd
from kvdtest.users import Client, ask_again

UNAVAILABLE = "14"
STALE = "this member has fallen behind"
WATCH = {"create_request": {"key": "k"}}
GUARD = "--shutdown-guard-max-wait=10m"
READY = "/readyz?verbose"


def is_slow(member):
    members = Client(member).do("/kvd.v1.Admin/ClusterStatus").members
    return any(each.name == member.name and each.vitals.slow_cause for each in members)


def assert_ends_as_stale(stream):
    """Allows progress messages before the end, but not forever."""
    await_condition("the end of the stream", lambda: not isinstance(stream.read_answer(), Message))
    assert stream.headers["grpc-status"] == UNAVAILABLE and STALE in stream.headers["grpc-message"]


def test_a_member_whose_disk_hangs_ends_the_calls_that_wait_for_changes(new_cluster, stack):
    cluster = new_cluster(3, [REPORT_SLOW_MEMBERS])
    disks = start_with_values_in_files(cluster, 1)
    leader = cluster.leader()
    degraded = next(member for member in cluster.members if member is not leader)
    client, healthy = Client(degraded), Client(leader)
    first, second = (healthy.do("Lease/LeaseGrant", TTL=1000).ID for _ in range(2))
    healthy.do("/v3electionpb.Election/Campaign", name="election", lease=first)
    healthy.do("/v3lockpb.Lock/Lock", name="lock", lease=first)

    def opened(client, method, request, **options):
        stream = stack.enter_context(client.open(method, request, **options))
        assert isinstance(stream.read_answer(), Message)
        return stream

    elsewhere = opened(healthy, "Watch/Watch", WATCH)
    renewals = opened(client, "Lease/LeaseKeepAlive", {"ID": second}, close=False)
    streams = [
        opened(client, "Watch/Watch", WATCH),
        opened(client, "/kvd.v1.KV/Watch", {"key": "k", "send_contents": True}),
        opened(client, "/v3electionpb.Election/Observe", {"name": "election"}),
        stack.enter_context(client.open("/v3lockpb.Lock/Lock", {"name": "lock", "lease": second})),
    ]
    await_condition("the lock's queue", lambda: client.do("KV/Range", key="lock/", range_end="lock0").count == 2)
    over_json = stack.enter_context(JsonClient(degraded.endpoint)).watch("k")
    socket = stack.enter_context(connect(degraded.endpoint, TIMEOUT, None))
    create = json.dumps({"create_request": {"key": b64("k")}}).encode()
    socket.sendall(websocket.upgrade() + websocket.frame(websocket.FINAL | websocket.TEXT, create))
    frames = stack.enter_context(socket.makefile("rb"))
    while frames.readline().strip():
        pass
    assert b"created" in websocket.read_frame(frames)[1]
    since = f"--rev={healthy.do('KV/Range', key='k').header.revision}"
    both = f"{degraded.endpoint},{leader.endpoint}"
    moving = stack.enter_context(Holder(cluster, "watch", "k", since, endpoints=both))

    for fault in "hang", "hanging-reads":
        disks[degraded].begin(fault)
    healthy.do("KV/Put", key="0", ignore_value=True)  # Applying this reads the disk.
    healthy.do("KV/Put", key="k", value="missed")

    for stream in streams:
        assert_ends_as_stale(stream)
    assert STALE in over_json.readline().decode()
    assert STALE in websocket.read_frame(frames)[1].decode()
    assert moving.line() == "PUT\n"
    assert_ends_as_stale(opened(client, "Watch/Watch", WATCH))
    assert elsewhere.read_answer().events[0].kv.value == b"missed"
    assert ask_again(renewals, etcd.LeaseKeepAliveRequest(ID=second)).TTL == 1000

    for fault in "hang", "hanging-reads":
        disks[degraded].end(fault)
    cluster.await_caught_up()
    recovered = opened(client, "Watch/Watch", WATCH)
    healthy.do("KV/Put", key="k", value="seen")
    assert recovered.read_answer().events[0].kv.value == b"seen"


@pytest.mark.parametrize("trouble", ["one member cannot sync", "no member can apply"])
def test_a_watch_stays_if_no_other_member_would_serve_it_better(new_cluster, trouble):
    cluster = new_cluster(3, [REPORT_SLOW_MEMBERS])
    disks = start_with_values_in_files(cluster, 1)
    leader = cluster.leader()
    member = next(member for member in cluster.members if member is not leader)
    alone = trouble == "one member cannot sync"
    degraded, fault = ([member], "hang") if alone else (cluster.members, "hanging-values")
    with Client(member).open("Watch/Watch", WATCH) as watch:
        assert watch.read_answer().created
        for each in degraded:
            disks[each].begin(fault)
        with Client(leader).open("KV/Put", {"key": "0", "ignore_value": True}):
            await_condition("the member to be slow", lambda: is_slow(member))
            time.sleep(5)  # A stale watch would end within this time.
            for each in degraded:
                disks[each].end(fault)
        Client(leader).do("KV/Put", key="k")
        assert watch.read_answer().events


@pytest.mark.parametrize("role", ["follower", "leader"])
def test_the_shutdown_guard_does_not_count_on_a_voter_whose_disk_hangs(new_cluster, role):
    cluster = new_cluster(3, [GUARD, REPORT_SLOW_MEMBERS])
    disks = start_with_disk_faults(cluster)
    leader = cluster.leader()
    stopping, follower = (member for member in cluster.members if member is not leader)
    degraded = leader if role == "leader" else follower
    disks[degraded].begin("hang")  # The cluster is idle, so nothing shows it yet.
    stopping.signal(signal.SIGTERM)
    # A leader with a hung disk soon hands over, and its successor may see only that it doesn't replicate.
    reason = "only 1 of 3 voters would be active" if role == "leader" else f"disk of {degraded.name}"
    await_condition("a reason", lambda: stopping.check_no_exit() or reason in fetch(stopping, READY)[1])
    cluster.kvctl("put", "k", "v", endpoints=stopping.endpoint)
    disks[degraded].end("hang")
    assert stopping.await_exit() == 0
    assert "restart lock acquired" in stopping.log()


def test_the_shutdown_guard_does_not_count_on_a_voter_that_cannot_apply(new_cluster):
    cluster = new_cluster(3, [GUARD, REPORT_SLOW_MEMBERS])
    disks = start_with_values_in_files(cluster, 1)
    leader = cluster.leader()
    stopping, degraded = (member for member in cluster.members if member is not leader)
    disks[degraded].begin("hanging-values")
    Client(leader).do("KV/Put", key="0", ignore_value=True)
    await_condition("the member to be slow", lambda: is_slow(degraded))
    stopping.signal(signal.SIGTERM)
    stopping.await_log(f"the disk of {degraded.name}")
    # The degraded member may go, although it asks second.
    degraded.signal(signal.SIGTERM)
    degraded.await_log("restart lock acquired")
    disks[degraded].end("hanging-values")
    assert degraded.await_exit() == 0
