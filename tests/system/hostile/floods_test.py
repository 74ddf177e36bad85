"""Floods that last, on both ports of the leader. The honest client must hardly notice them.

With TLS, the resets come from a user with a single right and from somebody with the peer secret, and
the half-open connections from a stranger. Only the strict run has the full size, and checks the
latency and that the leader stays. Run: python3 tests/hostile/floods_test.py (see siege.py).
"""

import concurrent.futures
import contextlib
import itertools
import os
import resource
import socket
import time
import unittest

from frames_test import CANCEL
from grpc_client import END_HEADERS, HEADERS, RST_STREAM, Connection, frame, request_headers
from peers_test import ASK, connect
from siege import STRICT, WITH_TLS, Siege, await_condition

SECONDS = 60 if STRICT else 2
BURSTS_PER_SECOND, RESETS_PER_BURST = 10, 1000
PROCESSES = 5  # For each port, because one process may not open that many files.
HALF_OPEN = 10_000 if STRICT else 500  # Of each process.
SLOWER_MAX = 5  # The 99th percentile of the honest client, compared with the one before the attack.


def pace(count, seconds):
    """Yields `count` times, evenly spread over the time. An attacker that is late does not skip any."""
    began = time.monotonic()
    for number in range(count):
        time.sleep(max(0, began + seconds * number / count - time.monotonic()))
        yield


def reset_streams(open_connection, address, path):
    """The member soon ends such a connection, so each burst has a new one."""
    block = request_headers(path)
    burst = b"".join(frame(HEADERS, END_HEADERS, stream, block) + frame(RST_STREAM, 0, stream, CANCEL)
                     for stream in range(1, 2 * RESETS_PER_BURST, 2))
    bursts, connections = BURSTS_PER_SECOND * SECONDS, 0
    for _ in pace(bursts, SECONDS):
        with contextlib.suppress(OSError), open_connection(address) as attacker:
            connections += 1
            attacker.send(burst)
            attacker.read_frame()
    assert connections > bursts / 2, "most connections were refused, so this tests little"


def hold_connections(source, port):
    """Sends one byte on each. They stay open until the member closes them, or all attackers end."""
    with contextlib.ExitStack() as held:
        for _ in pace(HALF_OPEN, SECONDS / 2):
            attacker = held.enter_context(socket.socket())
            attacker.setsockopt(socket.IPPROTO_IP, 24, 1)  # IP_BIND_ADDRESS_NO_PORT
            attacker.bind((source, 0))
            with contextlib.suppress(ConnectionError):
                attacker.connect(("127.0.0.1", port))
                attacker.send(b"\x16" if WITH_TLS else b"P")
        time.sleep(SECONDS / 2)


class FloodsTest(unittest.TestCase):
    def attack(self, attackers):
        """`attackers` returns, for the leader, a function and its arguments for each process."""
        with Siege(3, users=WITH_TLS) as siege:
            leader = siege.cluster.leader()
            term = await_condition("the status", leader.status)["raftTerm"]
            siege.report()
            time.sleep(SECONDS / 4)  # To measure.
            before = siege.report()
            calls = attackers(leader)
            # Real attackers have processors of their own.
            with concurrent.futures.ProcessPoolExecutor(len(calls), initializer=os.nice, initargs=[19]) as pool:
                for attacker in [pool.submit(*call) for call in calls]:
                    attacker.result()
            during = siege.report()
            if STRICT:
                self.assertEqual(leader.status()["raftTerm"], term)
                self.assertLess(during["p99"], SLOWER_MAX * before["p99"])

    def test_ten_thousand_resets_a_second(self):
        self.attack(lambda leader: [(reset_streams, Connection, leader.endpoint, "/etcdserverpb.Watch/Watch"),
                                    (reset_streams, connect, leader.peer_port, ASK)])

    def test_fifty_thousand_half_open_connections(self):
        most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        if most != resource.RLIM_INFINITY and most < HALF_OPEN + 100:
            self.skipTest(f"a process may only open {most} files")
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
        sources = [f"127.0.0.{2 + number}" for number in range(PROCESSES)]
        self.attack(lambda leader: [(hold_connections, *pair) for pair in itertools.product(
            sources, (leader.client_port, leader.peer_port))])


if __name__ == "__main__":
    unittest.main()
