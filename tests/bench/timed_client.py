"""A client that times single requests to one member, and what faults.py and sites.py do with it."""

import collections
import time

from kvdtest.cluster import await_condition
from kvdtest.persistent_client import DrainingConnection, NotAccepted
from kvdtest.protos import request_for
from kvdtest.releases import await_raised

DEADLINE = 5  # Seconds.

# `sent` is in seconds, and `took` in milliseconds.
Sample = collections.namedtuple("Sample", "sent took ok")


class Client:
    """Stays with one member, and never repeats a request that the member has accepted."""

    def __init__(self, servers, number):
        self.endpoint = f"127.0.0.1:{servers.client[number]}"
        self.tls = servers.tls
        self.headers = [("grpc-timeout", f"{DEADLINE}S")]
        if servers.tokens:
            self.headers.append(("token", servers.tokens["app"]))
        self.connection = None

    def call(self, method, **fields):
        """Returns the response, or None after any error."""
        path = f"/etcdserverpb.{method}"
        try:
            if not self.connection or self.connection.draining:
                self.connection = DrainingConnection(self.endpoint, timeout=DEADLINE + 1, tls=self.tls)
            return self.connection.call(path, request_for(path, **fields), extra=self.headers)
        except NotAccepted:
            return self.call(method, **fields)
        except OSError:
            self.connection = None
            return None

    def timed(self, method, **fields):
        sent = time.monotonic()
        response = self.call(method, **fields)
        return Sample(sent, 1000 * (time.monotonic() - sent), response is not None)

    def put(self, key="key"):
        return self.timed("KV/Put", key=key, value="v" * 256)

    def get(self, key="key"):
        return self.timed("KV/Range", key=key)

    def status(self):
        return self.call("Maintenance/Status")

    def is_at_leader(self):
        status = self.status()
        return status is not None and status.leader == status.header.member_id


def await_leader(servers, among=range(3)):
    """Waits until one of these members is the leader, and returns its number."""
    return await_condition("a leader", lambda: [n for n in among if Client(servers, n).is_at_leader()])[0]


def await_ready(servers):
    if servers.production:
        servers.await_serving()
    await_condition("all members to serve", lambda: all(Client(servers, n).put().ok for n in range(3)))
    if servers.kind == "kvd":
        await_raised(servers)


def milliseconds(value):
    return f"{value:.1f} ms" if value < 10 else f"{value:,.0f} ms"


def print_table(head, rows):
    print("\n| " + " | ".join(head) + " |\n" + "|---" * len(head) + "|")
    for row in rows:
        print("| " + " | ".join(row) + " |")
