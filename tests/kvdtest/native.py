"""Sessions, leases and locks of kvd.v1.KV, on top of the Client in users.py."""

import base64
import itertools

from google.protobuf.json_format import MessageToDict

from kvdtest.protos import message_class
from kvdtest.users import TRAILER

KV = "/kvd.v1.KV/"
HOUR = 3600


def rejected(reason, **facts):
    """The details of an attempt that changed nothing."""
    return {"reason": f"REASON_{reason}", "outcome": "OUTCOME_NOT_APPLIED", **facts}


def final(reason, **facts):
    """The details of a failure that every attempt of the write gets."""
    return rejected(reason, **facts, is_final=True)


SESSION_EXPIRED = rejected("SESSION_EXPIRED")


def read_result(connection):
    """Returns the call's next message, or the details of its error."""
    answer = connection.read_answer()
    if not isinstance(answer, str):
        return answer
    details = message_class("kvd.v1.ErrorDetails").FromString(base64.b64decode(connection.headers[TRAILER]))
    return MessageToDict(details, preserving_proto_field_name=True)


def result_of(client, method, /, **fields):
    with client.open(KV + method, fields) as connection:
        return read_result(connection)


def write_ids(client):
    """Opens a session, and returns an iterator over its identities."""
    session = client.do(KV + "OpenSession").session
    return ({"session": session, "sequence": number} for number in itertools.count(1))


def new_write_id(client):
    return next(write_ids(client))


def grant(client, ttl=HOUR):
    return client.do(KV + "GrantLease", ttl_seconds=ttl).lease_id


def acquire(client, name):
    """Takes a lock with a lease of its own. Returns the lease and the fence."""
    lease = grant(client)
    return lease, client.do(KV + "Lock", name=name, lease_id=lease).fence


def contents(client, prefix):
    """The values under a prefix by key, as text. They must fit into one response."""
    return {pair.key.decode(): pair.value.decode() for pair in client.do(KV + "Scan", prefix=prefix).pairs}


def revision(client):
    return client.do(KV + "BatchGet").revision


def read_events(watch, count):
    """Returns the next `count` events of a watch, or more if the last response has more."""
    events = []
    while len(events) < count:
        events += watch.read_answer().events
    return events


def assert_nothing_of_version_5(client):
    """The member hands out no session, lease, fence or cluster ID, because 0.4.0 would ignore them in a request."""
    lease = client.do("Lease/LeaseGrant", TTL=HOUR).ID
    too_new = {
        "OpenSession": {},
        "Increment": {"key": "counter"},
        "GrantLease": {"ttl_seconds": HOUR},
        "Lock": {"name": "lock", "lease_id": lease},
        "Batch": {"writes": [{"put": {"key": "a", "lease_id": lease}}, {"put": {"key": "b", "ttl_seconds": HOUR}}]},
    }
    before = revision(client)
    for method, fields in too_new.items():
        assert result_of(client, method, **fields) == rejected("CLUSTER_VERSION_TOO_LOW"), method
    assert revision(client) == before
    for method in "Put", "Get", "GetTtl", "Watch", "Delete":
        assert client.do(KV + method, key="k").cluster_id == 0, method
    assert client.do(KV + "Scan", prefix="k").cluster_id == 0


class RememberedWrites:
    """Sends one write of each kind and several that fail, each in a session of its own. It then changes the keys so
    that a write that ran again would have another result."""

    def __init__(self, client, prefix):
        def batch(*operations):
            return [{kind: {"key": prefix + key}} for kind, key in operations]

        client.do(KV + "Batch", writes=batch(*(("put", key) for key in ("delete", "old", "tree/1", "tree/2"))))
        taken = client.do(KV + "Put", key=prefix + "taken", value="text").revision
        blocked = {"conditions": [{"key": prefix + "free"}, {"key": prefix + "taken"}], "writes": batch(("put", "no"))}
        succeeding = [
            ("Put", {"key": prefix + "put", "value": "first"}),
            ("Put", {"key": prefix + "created", "if_mod_revision": 0}),
            ("PutWithTtl", {"key": prefix + "ttl", "ttl_seconds": HOUR}),
            ("Delete", {"key": prefix + "delete"}),
            ("Delete", {"key": prefix + "missing"}),
            ("DeletePrefix", {"prefix": prefix + "tree/"}),
            ("Batch", {"writes": batch(("put", "new"), ("delete", "old"))}),
            ("Increment", {"key": prefix + "counter", "delta": 7}),
            ("GrantLease", {"ttl_seconds": HOUR}),
        ]
        failing = [
            ("Put", {"key": prefix + "taken", "if_mod_revision": 0}),
            ("Batch", blocked),
            ("PutWithTtl", {"key": prefix + "missing", "keep_ttl": True}),
            ("Increment", {"key": prefix + "taken"}),
        ]
        self.writes = [
            (method, {**fields, "write_id": new_write_id(client)}) for method, fields in succeeding + failing
        ]
        self.results = self.send(client)
        assert [result for result in self.results if isinstance(result, dict)] == [
            final("CONDITION_FAILED", condition=0, mod_revision=str(taken)),
            final("CONDITION_FAILED", condition=1, mod_revision=str(taken)),
            final("KEY_NOT_FOUND"),
            final("NOT_A_NUMBER"),
        ]
        recreated = (("put", key) for key in ("delete", "missing", "old", "put", "tree/3"))
        client.do(KV + "Batch", writes=batch(("delete", "taken"), *recreated))

    def send(self, client):
        return [result_of(client, method, **fields) for method, fields in self.writes]

    def assert_retries_get(self, client, expected):
        """The retries must also change no key and grant no lease."""

        def state():
            return revision(client), sorted(lease.ID for lease in client.do("Lease/LeaseLeases").leases)

        before = state()
        assert self.send(client) == expected
        assert state() == before

    def assert_remembered(self, client):
        self.assert_retries_get(client, self.results)

    def assert_refused(self, client):
        self.assert_retries_get(client, [SESSION_EXPIRED] * len(self.writes))
