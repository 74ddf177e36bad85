"""A write with a write_id takes effect once, and each attempt gets its result or says why not."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from kvdtest.cluster import await_condition
from kvdtest.native import (
    KV,
    SESSION_EXPIRED,
    RememberedWrites,
    contents,
    final,
    grant,
    new_write_id,
    rejected,
    result_of,
    revision,
    write_ids,
)
from kvdtest.space import fill
from kvdtest.stores import QUICK_ELECTION, single
from kvdtest.users import Client

SET_QUOTA, REMOVE_QUOTA = "/kvd.v1.Quotas/Set", "/kvd.v1.Quotas/Remove"


@pytest.fixture(scope="module")
def client():
    with single() as cluster:
        yield Client(cluster.start().members[0])


def set_quota(client, prefix, **limits):
    client.do(SET_QUOTA, prefix=prefix, **limits)
    await_condition("the measurement", lambda: not any(q.measuring for q in client.do("/kvd.v1.Quotas/List").quotas))


@pytest.mark.core
def test_every_member_returns_the_first_result(cluster):
    clients = [Client(member) for member in cluster.members]
    writes = RememberedWrites(clients[0], "w/")
    for client in clients:
        writes.assert_remembered(client)

    ids = write_ids(clients[0])
    with ThreadPoolExecutor(6) as pool:
        for expected in range(1, 11):
            fields = {"key": "raced", "write_id": next(ids)}
            attempts = [pool.submit(client.do, KV + "Increment", **fields) for client in clients * 2]
            assert [attempt.result().value for attempt in attempts] == [expected] * 6


def test_an_attempt_after_the_next_write_is_not_applied(client):
    first, never_sent, third = (each for each, _ in zip(write_ids(client), range(3)))
    client.do(KV + "Increment", key="late", write_id=first)
    client.do(KV + "Increment", key="late", write_id=third)
    for late in first, never_sent:
        assert result_of(client, "Increment", key="late", write_id=late) == rejected("SEQUENCE_TOO_OLD")
    assert contents(client, "late") == {"late": "2"}


def test_a_reused_sequence_number_does_not_acknowledge_another_write(client):
    write_id = new_write_id(client)
    first = client.do(KV + "Put", key="reused", value="a", write_id=write_id)
    for method, fields in ("Put", {"value": "b"}), ("Delete", {}), ("Increment", {}):
        assert result_of(client, method, key="reused", write_id=write_id, **fields) == rejected("INVALID_REQUEST")
    assert client.do(KV + "Put", key="reused", value="a", write_id=write_id) == first
    assert revision(client) == first.revision


def test_writes_whose_requests_encode_alike_are_told_apart(client):
    write_id = new_write_id(client)
    client.do(KV + "Put", key="alike", write_id=write_id)
    assert result_of(client, "Delete", key="alike", write_id=write_id) == rejected("INVALID_REQUEST")

    write_id, leased = new_write_id(client), {"put": {"key": "leased", "lease_id": grant(client)}}
    client.do(KV + "Batch", writes=[leased, {"put": {"key": "alike", "ttl_seconds": 4000}}], write_id=write_id)
    longer = [leased, {"put": {"key": "alike", "ttl_seconds": 5000}}]
    assert result_of(client, "Batch", writes=longer, write_id=write_id) == rejected("INVALID_REQUEST")


def test_an_unknown_or_malformed_identity_is_refused(client):
    session = new_write_id(client)["session"]
    before = revision(client)

    def put(**write_id):
        return result_of(client, "Put", key="unknown", write_id=write_id)

    for at in range(len(session)):
        altered = session[:at] + bytes([session[at] ^ 0x80]) + session[at + 1 :]
        assert put(session=altered, sequence=1) in (SESSION_EXPIRED, rejected("INVALID_REQUEST")), at
    assert put(session=session[:-1] + bytes([session[-1] ^ 1]), sequence=1) == SESSION_EXPIRED
    for malformed in b"", session[:-1], session + b"\0":
        assert put(session=malformed, sequence=1) == rejected("INVALID_REQUEST")
    assert put(session=session) == put() == rejected("INVALID_REQUEST")
    assert revision(client) == before
    assert put(session=session, sequence=2**64 - 1).revision == before + 1


def test_a_failure_without_an_identity_is_not_final(client):
    assert result_of(client, "Put", key="plain", if_mod_revision=1) == rejected(
        "CONDITION_FAILED", condition=0, mod_revision="0"
    )


def test_a_rate_limit_turns_only_one_attempt_away(client):
    set_quota(client, "rate/", writes_per_second=1)
    ids, applied = write_ids(client), []

    def next_limited():
        fields = {"key": "rate/counter", "write_id": next(ids)}
        result = result_of(client, "Increment", **fields)
        if isinstance(result, dict):
            assert result == rejected("RATE_LIMITED", limit="1")
            return fields
        applied.append(result.value)

    limited = await_condition("the rate limit", next_limited)
    client.do(REMOVE_QUOTA, prefix="rate/")
    assert [client.do(KV + "Increment", **limited).value for _ in range(2)] == [len(applied) + 1] * 2


@pytest.mark.parametrize(
    "method, target",
    [
        ("Delete", {"key": "free/missing"}),
        ("DeletePrefix", {"prefix": "free/missing/"}),
        ("Batch", {"writes": [{"delete": {"key": "free/missing"}}]}),
    ],
)
def test_deleting_nothing_leaves_the_write_rate_to_puts(new_cluster, method, target):
    client = Client(new_cluster(1).start().members[0])
    set_quota(client, "free/", writes_per_second=1)
    ids = write_ids(client)
    for _ in range(50):
        client.do(KV + method, write_id=next(ids), **target)
    client.do(KV + "Put", key="free/key")


@pytest.mark.parametrize("limit", [{"keys": 1}, {"bytes": 1500}], ids=["keys", "bytes"])
def test_a_retry_of_the_write_that_filled_a_quota_succeeds(client, limit):
    prefix = f"{next(iter(limit))}/"
    set_quota(client, prefix, **limit)
    put = {"key": prefix + "1", "value": "v" * 1000, "write_id": new_write_id(client)}
    first = client.do(KV + "Put", **put)
    other = {**put, "key": prefix + "2", "write_id": new_write_id(client)}
    refusal = result_of(client, "Put", **other)
    assert refusal["reason"] == "REASON_QUOTA_EXCEEDED"
    assert client.do(KV + "Put", **put) == first

    # The refused write may succeed later, unless kvd has called the refusal final.
    client.do(REMOVE_QUOTA, prefix=prefix)
    assert isinstance(result_of(client, "Put", **other), dict) == refusal.get("is_final", False)


def test_results_are_remembered_under_a_quota(client):
    """Under a quota, members answer a write that changes nothing from a dry run, unless it has an identity."""
    set_quota(client, "dry/", keys=100)
    RememberedWrites(client, "dry/").assert_remembered(client)
    delete = {"key": "dry/later", "if_mod_revision": revision(client) + 1, "write_id": new_write_id(client)}
    failure = final("CONDITION_FAILED", condition=0, mod_revision="0")
    assert result_of(client, "Delete", **delete) == failure
    assert client.do(KV + "Put", key="dry/later").revision == delete["if_mod_revision"]
    assert result_of(client, "Delete", **delete) == failure


def test_a_new_client_can_delete_while_the_store_is_full(new_cluster):
    (member,) = new_cluster(1, [*QUICK_ELECTION, "--quota-backend-bytes=53248"]).start().members
    client = Client(member)
    earlier = RememberedWrites(client, "w/")
    fill(member, "bulk/", 1000)
    member.await_log("NOSPACE")

    ids = write_ids(client)
    for method, fields in ("Put", {"key": "k"}), ("Increment", {"key": "k"}), ("GrantLease", {"ttl_seconds": 60}):
        assert result_of(client, method, write_id=next(ids), **fields)["reason"] == "REASON_STORE_FULL", method
    earlier.assert_remembered(client)
    assert client.do(KV + "Delete", key="bulk/00000000", write_id=next(ids)).deleted
    conditions = [{"key": "bulk/00000000"}]
    client.do(KV + "Batch", conditions=conditions, writes=[{"delete": {"key": "bulk/00000001"}}], write_id=next(ids))
    left = len(contents(client, "w/"))
    assert client.do(KV + "DeletePrefix", prefix="w/", write_id=next(ids)).deleted == left > 0
