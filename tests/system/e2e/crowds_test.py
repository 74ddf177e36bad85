"""Crowds of honest clients: they wait, and nobody is refused. `./dev bench --crowds` has the full sizes."""

import contextlib
import re
import signal

import pytest

from kvdtest.cluster import await_condition
from kvdtest.floods import open_streams
from kvdtest.grpc_client import DATA, Connection, envelope, frame
from kvdtest.metrics import metric
from kvdtest.protos import Package, etcd
from kvdtest.slow_link import distant_cluster
from kvdtest.users import READ, Client

KV = "/etcdserverpb.KV/"
WATCH = "/etcdserverpb.Watch/Watch"
MEGABYTE = b"x" * 1_000_000


def calls(member, event, method, **labels):
    """The number of calls that the member has "started" or "handled"."""
    return metric(member, f"grpc_server_{event}_total", grpc_method=method, **labels) or 0


def send_all(connection, path, requests):
    connection.send(b"".join(connection.request(path, request) for request in requests))


def assert_all_succeed(member, method, count):
    """`count`: all calls of the method since the member has started."""
    await_condition(f"the end of {count} calls", lambda: calls(member, "handled", method) >= count)
    assert calls(member, "handled", method, grpc_code="OK") == count
    assert "rejected" not in member.cluster.status().stderr


def deletions(count):
    return [etcd.DeleteRangeRequest(key=f"/{n}/", range_end=f"/{n}0") for n in range(count)]


@pytest.mark.core
def test_a_crowd_lists_one_prefix(new_cluster, stack):
    (member,) = new_cluster(1).start().members
    keys, clients = 30_000, 30
    with Connection(member.endpoint) as writer:
        for first in range(0, keys, 120):
            puts = [{"request_put": {"key": f"/{n:05}", "value": b"x" * 50}} for n in range(first, first + 120)]
            assert writer.call(KV + "Txn", etcd.TxnRequest(success=puts))
    crowd = [stack.enter_context(Connection(member.endpoint)) for _ in range(clients)]
    probes = calls(member, "handled", "Range")
    for client in crowd:
        send_all(client, KV + "Range", [etcd.RangeRequest(key="/", range_end="0", sort_target="MOD")])
    assert_all_succeed(member, "Range", probes + clients)
    assert len(crowd[-1].read_answer().kvs) == keys


@pytest.mark.core
def test_a_large_event_for_a_crowd_counts_once(new_cluster, stack):
    (member,) = new_cluster(1).start().members
    create = etcd.WatchRequest(create_request={"key": "config"})
    for _ in range(4):  # These watchers read nothing after the response to their request.
        paused = stack.enter_context(Connection(member.endpoint, window=100))
        requests = (frame(DATA, 0, stream, envelope(create)) for stream in range(1, 400, 2))
        paused.send(open_streams(WATCH, 200) + b"".join(requests))
    await_condition("the watchers", lambda: metric(member, "etcd_debugging_mvcc_watcher_total") == 800)
    with Client(member).open(WATCH, create) as last:
        assert last.read_answer().created
        Client(member).do("KV/Put", key="config", value=MEGABYTE)
        assert last.read_answer().events[0].kv.value == MEGABYTE
    assert metric(member, "kvd_memory_bytes", use="clients") < 100 << 20
    assert metric(member, "kvd_requests_rejected_total", reason="memory") == 0


def test_a_crowd_takes_free_locks_and_deletes_prefixes(cluster):
    member, count = cluster.leader(), 3000
    lease = Client(member).do("Lease/LeaseGrant", TTL=3600).ID
    locks = [Package("v3lockpb").LockRequest(name=f"/{n}".encode(), lease=lease) for n in range(count)]
    with Connection(member.endpoint) as client:
        send_all(client, "/v3lockpb.Lock/Lock", locks)
        client.await_ends(count)
        assert_all_succeed(member, "Lock", count)
        send_all(client, KV + "DeleteRange", deletions(count))
        assert_all_succeed(member, "DeleteRange", count)
    assert Client(member).do("KV/Range", key="/", range_end="0").count == 0


def test_cheap_deletions_share_a_round_trip_between_distant_members(stack):
    member = stack.enter_context(distant_cluster(delay=0.1)).start().leader()
    client = stack.enter_context(Connection(member.endpoint))

    def many_are_under_way():
        if calls(member, "started", "DeleteRange") - calls(member, "handled", "DeleteRange") < 500:
            send_all(client, KV + "DeleteRange", deletions(500))
        return metric(member, "etcd_server_proposals_pending") > 20

    await_condition("many deletions in one round trip", many_are_under_way)


def test_large_puts_wait_for_the_log(new_cluster):
    """The election timeout is long, so that the leader stays while its followers pause."""
    cluster = new_cluster(3, ["--election-timeout=10000"]).start()
    leader, count = cluster.leader(), 80
    followers = [member for member in cluster.members if member is not leader]
    with Connection(leader.endpoint) as client:
        for follower in followers:
            follower.signal(signal.SIGSTOP)
        send_all(client, KV + "Put", [etcd.PutRequest(key="large", value=MEGABYTE)] * count)
        await_condition("the arrival of all puts", lambda: calls(leader, "started", "Put") == count)
        for follower in followers:
            follower.signal(signal.SIGCONT)
        assert_all_succeed(leader, "Put", count)


def test_slow_readers_are_evicted_for_others_and_the_status_names_them(new_cluster, stack):
    cluster = new_cluster(1).start()
    root = Client(cluster.members[0]).enable()
    root.add_user("app", (READ, "large", ""))
    root.do("KV/Put", key="large", value=MEGABYTE)
    app = root.login("app")
    for _ in range(30):
        slow = stack.enter_context(Connection(cluster.endpoints, window=0))
        slow.send(open_streams(KV + "Range", 8, etcd.RangeRequest(key="large"), app.token))
    assert app.do("KV/Range", key="large").kvs[0].value == MEGABYTE

    def status(user):
        return cluster.status(f"--user={user}:{user}-password").stderr

    await_condition("the eviction", lambda: "because of its limit for slow readers" in status("root"))
    assert 'the last client was 127.0.0.1, user "app"' in status("root")
    assert "slow readers" in status("app")
    assert "the last client" not in status("app")


def test_a_client_cannot_keep_large_responses_by_reading_small_ones(new_cluster, stack):
    (member,) = new_cluster(1).start().members
    Client(member).do("KV/Put", key="large", value=MEGABYTE)
    Client(member).do("KV/Put", key="small", value=b"x" * 3900)
    holders = [stack.enter_context(Connection(member.endpoint, window=4000)) for _ in range(8)]
    for holder in holders:
        send_all(holder, KV + "Range", [etcd.RangeRequest(key="large")] * 30)

    def is_evicted():
        for holder in holders:
            with contextlib.suppress(ConnectionError, TypeError):  # The member has closed the connection.
                send_all(holder, KV + "Range", [etcd.RangeRequest(key="small")] * 100)
                holder.await_ends(100)
        return metric(member, "kvd_requests_rejected_total", reason="memory") > 0

    await_condition("the eviction", is_evicted, timeout=50)  # After a minute, any response is stalled.
    assert Client(member).do("KV/Range", key="large").kvs[0].value == MEGABYTE


def test_transactions_with_large_responses_wait_for_room(new_cluster, stack):
    """The member cannot know these sizes in advance. Together, they exceed the clients' memory."""
    (member,) = new_cluster(1).start().members
    Client(member).do("KV/Put", key="large", value=MEGABYTE)
    txn = etcd.TxnRequest(success=[{"request_range": {"key": "large"}}] * 100)
    for _ in range(8):
        send_all(stack.enter_context(Connection(member.endpoint, window=0)), KV + "Txn", [txn])
    await_condition("all responses", lambda: calls(member, "handled", "Txn") == 8)
    assert not re.search("rejected .* client memory", member.cluster.status().stderr)
    assert "slow readers" in member.cluster.status().stderr


def test_a_client_that_connects_to_a_starting_member_waits(new_cluster):
    """After a refused connection, gRPC would pause for seconds."""
    member = new_cluster(3).members[0]
    member.start()
    member.await_log("no cluster yet")
    Connection(member.endpoint).socket.close()
