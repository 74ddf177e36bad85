"""Attacks with reads that take long.

Run: python3 tests/hostile/reads_test.py (see siege.py).
"""

import contextlib
import re
import select
import signal
import time
import unittest

from grpc_client import Connection, field
from siege import MIB, SANITIZED, WITH_TLS, Siege, await_condition

from cluster import PATIENCE, fetch  # siege has added its folder to the path.

KEYS = 100_000
KEYS_PER_TXN = 125
GETS = 1000  # Of one connection at a time. It may have 1024 calls.
VALUE_BYTES = 60_000
SLOW_SECONDS = 6
SLOW_BYTES_PER_SECOND = 800_000
LEASE = 5  # Of all keys.
FOREVER = 1 << 60  # A revision that never comes.
# How long an honest read may wait for its turn. With a sanitizer, one read of an attacker can take seconds.
HONEST_READ_TIMEOUT = "60s" if SANITIZED else "5s"


def put(key, value):
    """A RequestOp of a transaction."""
    return field(2, field(1, key) + field(2, value) + field(3, LEASE))


def fill(endpoint, token):
    """Writes many small keys, with all transactions in flight at once."""
    with Connection(endpoint) as client:
        assert client.call("/etcdserverpb.Lease/LeaseGrant", field(1, 3600) + field(2, LEASE), extra=[("token", token)])
        count = KEYS // KEYS_PER_TXN
        for number in range(count):
            keys = range(number * KEYS_PER_TXN, (number + 1) * KEYS_PER_TXN)
            txn = b"".join(field(2, put(f"many/{key:08}", "value")) for key in keys)
            client.send(client.request("/etcdserverpb.KV/Txn", txn, extra=[("token", token)]))
        client.await_ends(count)


def gets_that(member, event):
    """The number of Range calls that the member has "started" or "handled"."""
    counter = rf'^grpc_server_{event}_total\{{[^}}]*grpc_method="Range"[^}}]*\}} (\d+)'
    return sum(map(int, re.findall(counter, fetch(member, "/metrics")[1], re.MULTILINE)))


@contextlib.contextmanager
def released_gets(siege, leader, connections):
    """Yields connections that have each sent GETS gets of the key "large" while the followers were paused."""
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Connection(leader.endpoint)) for _ in range(connections)]
        requests = b"".join(clients[0].request("/etcdserverpb.KV/Range", field(1, "large")) for _ in range(GETS))
        expected = gets_that(leader, "started") + connections * GETS
        followers = [member for member in siege.cluster.members if member is not leader]
        for follower in followers:
            follower.signal(signal.SIGSTOP)
        for client in clients:
            client.send(requests)
        with contextlib.suppress(AssertionError):  # A slow machine releases fewer gets at once.
            await_condition("all gets", lambda: gets_that(leader, "started") >= expected, patience=1)
        for follower in followers:
            follower.signal(signal.SIGCONT)
        yield clients


def read_responses(clients):
    """Reads slowly at first, then at full speed. Fails if the leader closes a connection, unless this
    machine was so busy that the client needed two seconds for a MiB."""
    begin = time.monotonic()
    received = {client.socket: 0 for client in clients}
    mib_times = {socket: [begin] for socket in received}
    while received:
        ready, _, _ = select.select(received, [], [], PATIENCE)
        assert ready, "no more responses arrive"
        slow = time.monotonic() < begin + SLOW_SECONDS
        if slow:
            time.sleep(0.02)  # The pace of the client.
        for socket in ready:
            allowed = int((time.monotonic() - begin) * SLOW_BYTES_PER_SECOND) - received[socket] if slow else MIB
            count, times = 0, mib_times[socket]
            with contextlib.suppress(ConnectionResetError):
                count = len(socket.recv(max(1, min(allowed, MIB))))
            if count == 0 or received[socket] % MIB + count >= MIB:
                times.append(time.monotonic())
            if count == 0:
                stalled = any(later - earlier >= 2 for earlier, later in zip(times, times[1:]))
                assert stalled, "the leader has closed the connection of a client that reads"
            received[socket] += count
            if count == 0 or received[socket] >= GETS * VALUE_BYTES:
                del received[socket]


class ReadsTest(unittest.TestCase):
    def attack(self, path, message):
        """Three connections keep the reading threads busy for half a minute. Another client lists a few
        keys meanwhile."""
        with Siege(users=WITH_TLS) as siege, contextlib.ExitStack() as attackers:
            endpoint = siege.cluster.members[0].endpoint
            fill(endpoint, siege.token)
            siege.cluster.kvctl("put", "few/1", "x")
            for _ in range(3):
                attacker = attackers.enter_context(Connection(endpoint))
                attacker.send(b"".join(attacker.request(path, message) for _ in range(500)))
            for _ in range(5):
                listed = siege.cluster.kvctl("get", "few/", "--prefix", timeout=HONEST_READ_TIMEOUT).stdout
                self.assertEqual(listed, "few/1\nx\n")

    def test_full_scans_that_find_nothing(self):
        everything = field(1, "m") + field(2, "n")
        self.attack("/etcdserverpb.KV/Range", everything + field(10, FOREVER))

    def test_hashes_of_all_keys(self):
        self.attack("/etcdserverpb.Maintenance/HashKV", b"")

    def test_all_keys_of_a_lease(self):
        self.attack("/etcdserverpb.Lease/LeaseTimeToLive", field(1, LEASE) + field(2, True))

    def test_point_reads_of_large_values_do_not_go_first(self):
        with Siege(users=WITH_TLS) as siege, contextlib.ExitStack() as attackers:
            keys = [f"large{number}" for number in range(80)]  # More than the cache of records holds.
            for key in keys:
                siege.cluster.kvctl("put", key, stdin="x" * 1_400_000)
            exists = [field(1, field(1, 1) + field(3, key)) for key in keys]
            txns = [b"".join(exists[first:first + 8]) for first in range(0, len(keys), 8)] * 100
            for _ in range(20):
                attacker = attackers.enter_context(Connection(siege.cluster.endpoints))
                attacker.send(b"".join(attacker.request("/etcdserverpb.KV/Txn", txn) for txn in txns))
            siege.cluster.kvctl("get", keys[0], timeout=HONEST_READ_TIMEOUT)

    def test_many_gets_that_wait_for_the_same_round_of_heartbeats(self):
        """The election timeout is long, so that a slow machine keeps its leader while the followers pause.
        On a fast machine, a leader that builds all responses at once fails by its memory."""
        with Siege(3, ["--election-timeout=5000"]) as siege:
            leader = siege.cluster.leader()
            siege.cluster.kvctl("put", "large", stdin="x" * VALUE_BYTES)
            siege.cluster.kvctl("get", "large", endpoints=leader.endpoint)  # Now it is in the cache.
            term = leader.status()["raftTerm"]

            # Clients that read get all responses, although these exceed the clients' memory.
            with released_gets(siege, leader, connections=20) as clients:
                read_responses(clients)

            with released_gets(siege, leader, connections=60):  # These do not read.
                started = gets_that(leader, "started")
                self.assertGreater(started, 0)
                await_condition("the end of the gets", lambda: gets_that(leader, "handled") >= started)
            self.assertEqual(leader.status()["raftTerm"], term)


if __name__ == "__main__":
    unittest.main()
