"""A client that behaves: it puts and gets a key of its own, one request at a time, and waits for each
answer. The key has a lease, which the client renews. It runs as a process of its own, so that an
attack in the test's process does not slow it.

python3 -m kvdtest.honest_client ENDPOINT... prints an empty line after its first answer. For each line on its
standard input, it waits for one more answer and prints a report of the time since the last report. That
is a line of JSON: how many requests were answered, how many failed, the 99th percentile of their
latency, and the longest time without an answer, in seconds. It ends with its input.
"""

import json
import os
import select
import sys
import time

from kvdtest.environment import TIMEOUT
from kvdtest.grpc_client import Connection
from kvdtest.protos import etcd, pool

LEASE, TTL = 77, 30


def main():
    pool()  # Loading the messages must not count as a wait.
    endpoints = sys.argv[1:]
    failed = number = 0
    latencies, longest = [], 0.0
    granted = False
    last_answer = time.monotonic()
    login = [("token", os.environ["HONEST_TOKEN"])] if os.environ.get("HONEST_TOKEN") else []
    connection = None
    while True:
        asked = bool(select.select([sys.stdin], [], [], 0.01)[0])
        began = time.monotonic()
        try:
            if connection is None:
                connection = Connection(endpoints[failed % len(endpoints)], timeout=10)
            number += 1
            value = str(number)
            if not granted:
                connection.call(
                    "/etcdserverpb.Lease/LeaseGrant", etcd.LeaseGrantRequest(TTL=TTL, ID=LEASE), extra=login
                )
            connection.call("/etcdserverpb.Lease/LeaseKeepAlive", etcd.LeaseKeepAliveRequest(ID=LEASE), extra=login)
            put = connection.call(
                "/etcdserverpb.KV/Put", etcd.PutRequest(key="honest", value=value, lease=LEASE), extra=login
            )
            got = (
                connection.call("/etcdserverpb.KV/Range", etcd.RangeRequest(key="honest"), extra=login) if put else None
            )
            if not got:
                raise ConnectionError("the request was refused")
            assert got.kvs[0].value == value.encode(), f"put {value}, but got {got}"
        except OSError:
            assert time.monotonic() - last_answer < TIMEOUT, "the honest client is not served any more"
            failed += 1
            if connection is not None:
                connection.socket.close()
            connection = None
            continue
        now = time.monotonic()
        longest = max(longest, now - last_answer)
        last_answer = now
        latencies.append(now - began)
        if not granted:
            granted = True
            print(flush=True)
        if not asked:
            continue
        if not sys.stdin.readline():
            return
        p99 = sorted(latencies)[len(latencies) * 99 // 100]
        print(
            json.dumps(
                {"answered": len(latencies), "failed": failed, "p99": round(p99, 4), "longest_wait": round(longest, 3)}
            ),
            flush=True,
        )
        failed, latencies, longest = 0, [], 0.0


if __name__ == "__main__":
    main()
