"""Floods that last, on both ports of the leader. The honest client must hardly notice them.

With TLS, the resets come from a user with a single right and from somebody with the peer secret, and
the half-open connections from a stranger. A flood goes on until the honest client and a new one have been
served during it. Only the strict run has the full size, and checks the latency and that the leader stays.
"""

import concurrent.futures
import functools
import itertools
import math
import multiprocessing
import os
import resource
import time

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import STRICT, uses_tls
from kvdtest.floods import HALF_OPEN, SECONDS, hold_connections, reset_streams
from kvdtest.grpc_client import ASK, Connection, connect_to_peer_port
from kvdtest.siege import Siege

pytestmark = pytest.mark.usefixtures("plain_and_tls")


PROCESSES = 5  # For each port, because one process may not open that many files.
SLOWER_MAX = 5  # The 99th percentile of the honest client, compared with the one before the attack.


def goes_on(arrived, ending):
    """An attacker calls this once its flood has the full size. Two files connect its process with the test."""
    arrived.touch()
    return not ending.exists()


def attack(attackers):
    """`attackers` returns, for the leader, a function and its arguments for each process."""
    with Siege(3, users=uses_tls()) as siege:
        leader = siege.cluster.leader()
        term = await_condition("the status", leader.status)["raftTerm"]
        siege.report()
        time.sleep(SECONDS / 4)  # To measure.
        before = siege.report()
        calls = attackers(leader)
        ending = siege.cluster.folder / "ending"
        arrivals = [siege.cluster.folder / f"attacker-{number}" for number in range(len(calls))]
        # Real attackers have processors of their own.
        with concurrent.futures.ProcessPoolExecutor(
            len(calls), multiprocessing.get_context("spawn"), initializer=os.nice, initargs=[19]
        ) as pool:
            floods = {
                arrived: pool.submit(*call, functools.partial(goes_on, arrived, ending))
                for arrived, call in zip(arrivals, calls)
            }
            try:
                # The attackers have the lowest priority, so only the timeout of the test limits this wait.
                for arrived, flood in floods.items():
                    await_condition("the full flood", lambda: arrived.exists() or flood.done(), timeout=math.inf)
                during = siege.report()
                for _ in range(20):
                    siege.report()  # Each waits for one more answer.
                siege.cluster.kvctl("put", "during", "flood", endpoints=leader.endpoint)
            finally:
                ending.touch()
            for flood in floods.values():
                flood.result()
        if STRICT:
            assert leader.status()["raftTerm"] == term
            assert during["p99"] < SLOWER_MAX * before["p99"]


def test_ten_thousand_resets_a_second():
    attack(
        lambda leader: [
            (reset_streams, Connection, leader.endpoint, "/etcdserverpb.Watch/Watch"),
            (reset_streams, connect_to_peer_port, leader.peer_port, ASK),
        ]
    )


@pytest.mark.costly
def test_half_open_connections():
    """Each port gets 2 500 connections, and 50 000 in the strict run."""
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if most != resource.RLIM_INFINITY and most < HALF_OPEN + 100:
        pytest.skip(f"the limit of open files is {most}, too low")
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    sources = [f"127.0.0.{2 + number}" for number in range(PROCESSES)]
    attack(
        lambda leader: [
            (hold_connections, *pair) for pair in itertools.product(sources, (leader.client_port, leader.peer_port))
        ]
    )
