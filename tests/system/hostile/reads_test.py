"""Attacks with reads that take long."""

import contextlib
import select
import signal
import time

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import STRICT, TIMEOUT, uses_tls
from kvdtest.grpc_client import Connection
from kvdtest.metrics import metric
from kvdtest.protos import etcd, method_at
from kvdtest.siege import MIB, Siege

pytestmark = pytest.mark.usefixtures("plain_and_tls")


KEYS = 100_000
KEYS_PER_TXN = 125
GETS = 1000  # Of one connection at a time. It may have 1024 calls.
VALUE_BYTES = 60_000
SLOW_SECONDS = 6
SLOW_BYTES_PER_SECOND = 800_000
LEASE = 5  # All keys have this lease.
FOREVER = 1 << 60  # A revision that never comes.
HONEST_READ_TIMEOUT = "5s" if STRICT else f"{TIMEOUT:.0f}s"


def fill(endpoint, token):
    """Writes many small keys. A backlog of them could outlast the honest client's lease on a slow machine."""
    with Connection(endpoint) as client:
        assert client.call(
            "/etcdserverpb.Lease/LeaseGrant", etcd.LeaseGrantRequest(TTL=3600, ID=LEASE), extra=[("token", token)]
        )
        for number in range(KEYS // KEYS_PER_TXN):
            keys = range(number * KEYS_PER_TXN, (number + 1) * KEYS_PER_TXN)
            txn = etcd.TxnRequest(
                success=[{"request_put": {"key": f"many/{key:08}", "value": "value", "lease": LEASE}} for key in keys]
            )
            assert client.call("/etcdserverpb.KV/Txn", txn, extra=[("token", token)])


def gets_that(member, event):
    """The number of Range calls that the member has "started" or "handled"."""
    return metric(member, f"grpc_server_{event}_total", grpc_method="Range") or 0


def honest_get(siege, method, queued, *arguments):
    """Returns the output of a get, which must overtake most of the `queued` calls of the attackers.

    The wait is measured in their finished calls, because that number does not depend on the speed of the machine.
    """

    def finished():
        return metric(siege.cluster.members[0], "grpc_server_handled_total", grpc_method=method, grpc_code="OK") or 0

    before = finished()
    output = siege.cluster.kvctl("get", *arguments, timeout=HONEST_READ_TIMEOUT).stdout
    waited_for = finished() - before
    print(f"the get has waited for {waited_for:.0f} of {queued} calls")
    assert waited_for < queued / 4
    return output


@contextlib.contextmanager
def released_gets(siege, leader, connections):
    """Yields connections that have each sent GETS gets of the key "large" while the followers were paused."""
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Connection(leader.endpoint)) for _ in range(connections)]
        requests = b"".join(
            clients[0].request("/etcdserverpb.KV/Range", etcd.RangeRequest(key="large")) for _ in range(GETS)
        )
        expected = gets_that(leader, "started") + connections * GETS
        followers = [member for member in siege.cluster.members if member is not leader]
        for follower in followers:
            follower.signal(signal.SIGSTOP)
        for client in clients:
            client.send(requests)
        with contextlib.suppress(AssertionError):  # A slow machine releases fewer gets at once.
            await_condition("all gets", lambda: gets_that(leader, "started") >= expected, timeout=1)
        for follower in followers:
            follower.signal(signal.SIGCONT)
        yield clients


def read_responses(clients):
    """Reads slowly at first, then at full speed. Fails if the leader closes the connection of a client that reads."""
    begin = time.monotonic()
    received = {client.socket: 0 for client in clients}
    while received:
        ready, _, _ = select.select(received, [], [], TIMEOUT)
        assert ready, "no more responses arrive"
        slow = time.monotonic() < begin + SLOW_SECONDS
        if slow:
            time.sleep(0.02)  # The pace of the client.
        for socket in ready:
            allowed = int((time.monotonic() - begin) * SLOW_BYTES_PER_SECOND) - received[socket] if slow else MIB
            count = 0
            with contextlib.suppress(ConnectionResetError):
                count = len(socket.recv(max(1, min(allowed, MIB))))
            assert count > 0, "the leader has closed the connection of a client that reads"
            received[socket] += count
            if received[socket] >= GETS * VALUE_BYTES:
                del received[socket]


def attack(path, message):
    """Three connections keep the reading threads busy for half a minute. Another client lists a few
    keys meanwhile."""
    with Siege(users=uses_tls()) as siege, contextlib.ExitStack() as attackers:
        endpoint = siege.cluster.members[0].endpoint
        fill(endpoint, siege.token)
        siege.cluster.kvctl("put", "few/1", "x")
        for _ in range(3):
            attacker = attackers.enter_context(Connection(endpoint))
            attacker.send(b"".join(attacker.request(path, message) for _ in range(500)))
        for _ in range(5):
            listed = honest_get(siege, method_at(path).name, 3 * 500, "few/", "--prefix")
            assert listed == "few/1\nx\n"


def test_full_scans_that_find_nothing():
    attack("/etcdserverpb.KV/Range", etcd.RangeRequest(key="m", range_end="n", min_mod_revision=FOREVER))


def test_hashes_of_all_keys():
    attack("/etcdserverpb.Maintenance/HashKV", etcd.HashKVRequest())


def test_all_keys_of_a_lease():
    attack("/etcdserverpb.Lease/LeaseTimeToLive", etcd.LeaseTimeToLiveRequest(ID=LEASE, keys=True))


@pytest.mark.costly
def test_point_reads_of_large_values_do_not_go_first():
    with Siege(users=uses_tls()) as siege, contextlib.ExitStack() as attackers:
        keys = [f"large{number}" for number in range(80)]  # More than the cache of records holds.
        for key in keys:
            siege.cluster.kvctl("put", key, stdin="x" * 1_400_000)
        exists = [etcd.Compare(result="GREATER", target="VERSION", key=key) for key in keys]
        txns = [etcd.TxnRequest(compare=exists[first : first + 8]) for first in range(0, len(keys), 8)] * 100
        for _ in range(20):
            attacker = attackers.enter_context(Connection(siege.cluster.endpoints))
            attacker.send(b"".join(attacker.request("/etcdserverpb.KV/Txn", txn) for txn in txns))
        honest_get(siege, "Txn", 20 * len(txns), keys[0])


@contextlib.contextmanager
def leader_with_a_large_value():
    """Yields a siege and its leader, which must stay. The election timeout is long, because the followers pause."""
    with Siege(3, ["--election-timeout=5000"]) as siege:
        leader = siege.cluster.leader()
        siege.cluster.kvctl("put", "large", stdin="x" * VALUE_BYTES)
        siege.cluster.kvctl("get", "large", endpoints=leader.endpoint)  # Now it is in the cache.
        term = leader.status()["raftTerm"]
        yield siege, leader
        assert leader.status()["raftTerm"] == term


def test_many_unread_gets_that_wait_for_the_same_round_of_heartbeats():
    """A leader that builds all responses at once exceeds the siege's limit of memory."""
    with leader_with_a_large_value() as (siege, leader), released_gets(siege, leader, connections=60):
        started = gets_that(leader, "started")
        assert started > 0
        await_condition("the end of the gets", lambda: gets_that(leader, "handled") >= started)


@pytest.mark.long
@pytest.mark.hostile  # It needs an idle machine: if the test stalls for two seconds, the leader rightly evicts it.
def test_clients_that_read_get_all_responses_although_these_exceed_the_memory():
    with leader_with_a_large_value() as (siege, leader), released_gets(siege, leader, connections=20) as clients:
        read_responses(clients)
