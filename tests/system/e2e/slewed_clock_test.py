"""A time daemon that speeds up the clock must not shorten a TTL."""

import time

from kvdtest.cluster import await_condition
from kvdtest.faults import preload
from kvdtest.users import Client

TTL = 3


def test_a_slewed_clock_expires_no_key_early(new_cluster):
    cluster = new_cluster(1)
    (member,) = cluster.members
    member.start(prefix=preload("clock_slew", member.folder))
    cluster.await_healthy()
    client = Client(member)

    began = time.monotonic()
    client.do("/kvd.v1.KV/PutWithTtl", key="key/with a TTL", ttl_seconds=TTL)
    lease = client.do("Lease/LeaseGrant", TTL=TTL).ID
    client.ask("KV/Put", key="key/with a lease", lease=lease)

    def deletions():
        with client.open(
            "Watch/Watch", {"create_request": {"key": "k", "range_end": "l", "start_revision": 1}}
        ) as watch:
            while True:
                yield from (event for event in watch.read_answer().events if event.type == event.DELETE)

    next(deletions())
    assert time.monotonic() - began >= TTL
    await_condition("both keys to expire", lambda: client.do("KV/Range", key="k", range_end="l").count == 0)
