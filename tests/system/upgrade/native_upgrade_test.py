"""Calls the methods that kvd.v1.KV gained in 0.4.0 while some members still run 0.3.0."""

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import KVD, ROOT
from kvdtest.users import Client

pytestmark = [pytest.mark.long, pytest.mark.upgrade]

OLD = ROOT / "build/releases/0.3.0/build/release/bin/kvd"
KV = "/kvd.v1.KV/"
FAILED_PRECONDITION, UNIMPLEMENTED = "9", "12"


def upgrade(member):
    member.stop()
    member.cluster.program = KVD
    member.start()
    member.cluster.await_healthy()


def code_of(client, method, **fields):
    with client.open(KV + method, fields) as connection:
        connection.read_answer()
        return connection.headers.get("grpc-status")


def test_new_methods_work_or_fail_cleanly_in_a_mixed_cluster(new_cluster):
    cluster = new_cluster(3)
    cluster.program = OLD
    first, *others = cluster.start().members
    upgrade(first)
    new, old = Client(first), Client(others[0])
    expiring = {"key": "expiring", "ttl_seconds": 1000}
    assert code_of(old, "PutWithTtl", **expiring) == UNIMPLEMENTED
    assert code_of(new, "PutWithTtl", **expiring) == FAILED_PRECONDITION
    assert code_of(new, "Batch", writes=[{"put": {"key": "a"}}, {"put": expiring}]) == FAILED_PRECONDITION
    assert not new.do(KV + "BatchGet", keys=["a", "expiring"]).pairs

    revision = new.do(KV + "Batch", conditions=[{"key": "a"}], writes=[{"put": {"key": "a"}}]).revision
    pair = old.do(KV + "Get", key="a").pair
    assert pair.mod_revision == revision and not pair.HasField("expires")
    assert not old.do(KV + "Scan", prefix="").HasField("more")
    assert new.do(KV + "Watch", key="a", send_contents=True).contents[0].mod_revision == revision
    assert not new.do(KV + "GetTtl", key="a").HasField("ttl_seconds")
    assert new.do(KV + "DeletePrefix", prefix="a").deleted == 1

    for member in others:
        upgrade(member)
    await_condition("a put with a TTL", lambda: not isinstance(new.ask(KV + "PutWithTtl", **expiring), str))
    assert Client(others[0]).do(KV + "Get", key="expiring").pair.expires
