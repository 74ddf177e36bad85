"""Responses name their cluster, and a revision or a fence from another cluster never matches by accident."""

import pytest

from kvdtest.members import identity
from kvdtest.native import HOUR, KV, contents, grant, read_result, rejected, result_of, revision
from kvdtest.stores import single
from kvdtest.users import Client

FAILED_PRECONDITION, OUT_OF_RANGE = "9", "11"


def id_of(client):
    return int(identity(client.member)[0], 16)


@pytest.mark.core
def test_every_response_names_the_cluster():
    with single() as cluster:
        client = Client(cluster.start().members[0])
        lease = grant(client)
        calls = [
            *((method, {"key": "k"}) for method in ("Increment", "Put", "Get", "GetTtl", "Watch", "Delete")),
            ("PutWithTtl", {"key": "k", "ttl_seconds": HOUR}),
            ("GetTtl", {"key": "k"}),
            ("BatchGet", {}),
            ("Watch", {"key": "k", "send_contents": True}),
            ("Watch", {"key": "missing", "send_contents": True}),
            ("Scan", {"prefix": "missing"}),
            ("Batch", {"writes": [{"put": {"key": "k"}}]}),
            ("DeletePrefix", {"prefix": "k"}),
            ("OpenSession", {}),
            ("GrantLease", {"ttl_seconds": HOUR}),
            ("Lock", {"name": "lock", "lease_id": lease}),
            *((method, {"lease_id": lease}) for method in ("RenewLease", "RevokeLease", "RevokeLease")),
        ]
        for method, fields in calls:
            assert client.do(KV + method, **fields).cluster_id == id_of(client), method


def test_a_rebuilt_cluster_refuses_positions_that_happen_to_match(stack):
    def build(value):
        client = Client(stack.enter_context(single()).start().members[0])
        client.do("Lease/LeaseGrant", ID=7, TTL=HOUR)
        fence = client.do(KV + "Lock", name="lock", lease_id=7).fence
        return client, fence, client.do(KV + "Put", key="k", value=value)

    (_, old_fence, old), (client, fence, new) = build("old"), build("new")
    assert (old.revision, old_fence.key, old_fence.token) == (new.revision, fence.key, fence.token)
    assert old.cluster_id != new.cluster_id

    def calls(at):
        batch = {"conditions": [{"key": "k", "mod_revision": at}], "writes": [{"put": {"key": "k"}}]}
        return [
            ("Get", {"key": "k", "revision": at}, OUT_OF_RANGE),
            ("Get", {"key": "k", "revision": at, "allow_stale": True}, OUT_OF_RANGE),
            ("BatchGet", {"keys": ["k"], "revision": at}, OUT_OF_RANGE),
            ("Scan", {"prefix": "k", "revision": at}, OUT_OF_RANGE),
            ("Watch", {"key": "k", "after_revision": at}, OUT_OF_RANGE),
            ("Put", {"key": "k", "if_mod_revision": at}, FAILED_PRECONDITION),
            ("PutWithTtl", {"key": "k", "if_mod_revision": at, "ttl_seconds": HOUR}, FAILED_PRECONDITION),
            ("Batch", batch, FAILED_PRECONDITION),
            ("Delete", {"key": "k", "if_mod_revision": at}, FAILED_PRECONDITION),
        ]

    for method, fields, code in calls(old.revision):
        with client.open(KV + method, {**fields, "cluster_id": old.cluster_id}) as call:
            assert (read_result(call), call.headers.get("grpc-status")) == (rejected("OTHER_CLUSTER"), code), method
    assert result_of(client, "Put", key="k", fence=old_fence) == rejected("LOCK_LOST")
    assert contents(client, "k") == {"k": "new"}

    for position in range(len(calls(0))):
        method, fields, _ = calls(revision(client))[position]
        client.do(KV + method, **fields, cluster_id=new.cluster_id)
    assert contents(client, "k") == {}
