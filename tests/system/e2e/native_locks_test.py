"""Tests KV/Lock and the writes that its fences guard."""

import signal

import pytest

from kvdtest.cluster import Cluster, Holder, await_condition
from kvdtest.grpc_client import Connection
from kvdtest.native import (
    HOUR,
    KV,
    acquire,
    contents,
    final,
    grant,
    new_write_id,
    read_result,
    rejected,
    result_of,
    revision,
)
from kvdtest.protos import request_for
from kvdtest.users import Client

HELD, LOST, NO_LEASE = rejected("LOCK_HELD"), rejected("LOCK_LOST"), rejected("LEASE_NOT_FOUND")
DEADLINE_EXCEEDED = "4"


@pytest.fixture(scope="module")
def clients():
    with Cluster(3) as cluster:
        yield [Client(member) for member in cluster.start().members]


@pytest.fixture
def client(clients):
    return clients[0]


def await_queue(client, name, length):
    await_condition(f"{length} clients in the queue", lambda: len(contents(client, f"{name}/")) == length)


def begin_lock(stack, client, name, lease):
    return stack.enter_context(client.open(KV + "Lock", {"name": name, "lease_id": lease}))


def release(client, lease):
    client.do(KV + "RevokeLease", lease_id=lease)


@pytest.mark.core
def test_clients_get_the_lock_in_the_order_in_which_they_asked(stack, clients, client):
    holder, fence = acquire(client, "fair")
    # Keys are named after their leases, so this order differs from that of the keys.
    leases = sorted((grant(client) for _ in range(3)), key="{:x}".format, reverse=True)
    calls = []
    for waiter, lease in zip(clients, leases):
        calls.append(begin_lock(stack, waiter, "fair", lease))
        await_queue(client, "fair", 1 + len(calls))
    (shown,) = (lock for lock in client.do("/kvd.v1.Browse/Locks").locks if lock.name == b"fair")
    assert [candidate.lease.id for candidate in shown.candidates] == [holder, *leases]
    assert (shown.candidates[0].key, shown.candidates[0].create_revision) == (fence.key, fence.token)

    for lease, call in zip(leases, calls):
        assert result_of(client, "Lock", name="fair", lease_id=lease, no_wait=True) == HELD
        release(client, holder)
        holder, previous, fence = lease, fence, call.read_answer().fence
        assert fence.token > previous.token
        assert result_of(client, "Put", key="guarded", fence=previous) == LOST
        client.do(KV + "Put", key="guarded", fence=fence)


def test_no_wait_writes_nothing_while_the_lock_is_held(client):
    holder, fence = acquire(client, "try")
    attempt = {"name": "try", "lease_id": grant(client), "no_wait": True}
    assert result_of(client, "Lock", **attempt) == HELD
    assert revision(client) == fence.token
    release(client, holder)
    assert client.do(KV + "Lock", **attempt).fence.token > fence.token


def test_a_waiter_leaves_the_queue_at_its_deadline(client):
    _, fence = acquire(client, "deadline")
    request = request_for(KV + "Lock", name="deadline", lease_id=grant(client))
    with Connection(client.member.endpoint) as call:
        call.send(call.request(KV + "Lock", request, extra=[("grpc-timeout", "300m")]))
        assert isinstance(call.read_answer(), str)
        assert call.headers["grpc-status"] == DEADLINE_EXCEEDED
    await_condition("the waiter to leave", lambda: list(contents(client, "deadline/")) == [fence.key.decode()])


def test_attempts_with_one_lease_share_a_place_and_a_fence(stack, clients, client):
    holder, _ = acquire(client, "retry")
    lease = grant(client)
    calls = [begin_lock(stack, each, "retry", lease) for each in clients]
    await_queue(client, "retry", 2)
    release(client, holder)
    fence = calls[0].read_answer().fence
    assert [call.read_answer().fence for call in calls[1:]] == [fence] * 2
    for no_wait in False, True:
        assert clients[1].do(KV + "Lock", name="retry", lease_id=lease, no_wait=no_wait).fence == fence
    assert list(contents(client, "retry/")) == [fence.key.decode()]


def test_an_attempt_that_outlives_its_lease_does_not_take_the_lock(stack, client):
    holder, _ = acquire(client, "late")
    waiter = grant(client)
    waiting = begin_lock(stack, client, "late", waiter)
    await_queue(client, "late", 2)
    release(client, waiter)
    release(client, holder)
    assert read_result(waiting)["reason"] == NO_LEASE["reason"]
    for no_wait in False, True:
        assert result_of(client, "Lock", name="late", lease_id=holder, no_wait=no_wait)["reason"] == NO_LEASE["reason"]
    assert contents(client, "late/") == {}


def test_it_excludes_kvctl_lock_and_the_other_way_around(stack, client):
    holder, _ = acquire(client, "both")
    with Holder(client.member.cluster, "lock", "both") as kvctl:
        await_queue(client, "both", 2)
        assert f"both/{holder:x}" in client.member.cluster.kvctl("lock", "both", "--holder").stdout
        release(client, holder)
        assert [kvctl.line().strip()] == list(contents(client, "both/"))
        lease = grant(client)
        assert result_of(client, "Lock", name="both", lease_id=lease, no_wait=True) == HELD
        waiting = begin_lock(stack, client, "both", lease)
        await_queue(client, "both", 2)
        assert kvctl.end(signal.SIGINT)[0] == 0
    fence = waiting.read_answer().fence
    assert list(contents(client, "both/")) == [fence.key.decode()]


def test_a_fence_guards_each_kind_of_write(client):
    lease, fence = acquire(client, "fence")
    writes = [
        ("Put", {"key": "fenced/put"}),
        ("PutWithTtl", {"key": "fenced/ttl", "ttl_seconds": HOUR}),
        ("Increment", {"key": "fenced/counter"}),
        ("Batch", {"writes": [{"put": {"key": "fenced/tree/1"}}, {"put": {"key": "fenced/tree/2"}}]}),
        ("Delete", {"key": "fenced/put"}),
        ("DeletePrefix", {"prefix": "fenced/tree/"}),
    ]
    responses = [client.do(KV + method, fence=fence, **fields) for method, fields in writes]
    assert (responses[2].value, responses[4].deleted, responses[5].deleted) == (1, True, 2)
    assert contents(client, "fenced/") == {"fenced/counter": "1", "fenced/ttl": ""}
    # The fence doesn't shift the positions of the conditions.
    conditional = {"conditions": [{"key": "fenced/none"}, {"key": "fenced/ttl"}], **writes[3][1]}
    assert result_of(client, "Batch", fence=fence, **conditional) == rejected(
        "CONDITION_FAILED", condition=1, mod_revision=str(responses[1].revision)
    )
    while_held = {"key": "fenced/counter", "fence": fence, "write_id": new_write_id(client)}
    first = client.do(KV + "Increment", **while_held)

    release(client, lease)
    before = acquire(client, "fence")[1].token
    assert client.do(KV + "Increment", **while_held) == first
    for method, fields in [*writes, ("Batch", conditional)]:
        assert result_of(client, method, fence=fence, **fields) == LOST, method
        assert result_of(client, method, fence=fence, write_id=new_write_id(client), **fields) == final("LOCK_LOST")
    assert revision(client) == before


def test_a_former_holder_learns_of_the_loss_whatever_the_key_contains(client):
    lease, fence = acquire(client, "former")
    release(client, lease)
    client.do(KV + "Put", key="not-a-number", value="text")
    assert result_of(client, "PutWithTtl", key="missing", keep_ttl=True, fence=fence) == LOST
    assert result_of(client, "Increment", key="not-a-number", fence=fence) == LOST
    client.do(KV + "Put", key="full/n", value="41")
    client.do("/kvd.v1.Quotas/Set", prefix="full/", keys=1)
    assert result_of(client, "Increment", key="full/n", fence=fence) == LOST


def test_a_waiter_survives_an_abandoned_attempt_with_its_lease(stack, client):
    holder, _ = acquire(client, "twice")
    lease = grant(client)
    waiting = begin_lock(stack, client, "twice", lease)
    await_queue(client, "twice", 2)
    before = revision(client)
    with client.open(KV + "Lock", {"name": "twice", "lease_id": lease}):
        await_condition("the second attempt", lambda: revision(client) > before)
    await_queue(client, "twice", 1)
    release(client, holder)
    client.do(KV + "Put", key="guarded", fence=waiting.read_answer().fence)


def test_a_waiter_whose_key_may_remain_gets_an_unknown_outcome(stack, new_cluster):
    cluster = new_cluster(1).start()
    client = Client(cluster.members[0])
    holder, _ = acquire(client, "kept")
    waiting = begin_lock(stack, client, "kept", grant(client))
    await_queue(client, "kept", 2)
    cluster.kvctl("user", "add", "root:a-long-root-password")
    cluster.kvctl("auth", "enable")
    cluster.kvctl("--user=root:a-long-root-password", "lease", "revoke", f"{holder:x}")
    assert read_result(waiting)["outcome"] == "OUTCOME_UNKNOWN"


def test_names_leases_fences_and_quotas_are_checked(client):
    lease, fence = acquire(client, "checked")
    invalid = rejected("INVALID_REQUEST")
    assert result_of(client, "Lock", lease_id=lease) == result_of(client, "Lock", name="checked") == invalid
    assert result_of(client, "Lock", name="n" * 17_000, lease_id=lease)["reason"] == "REASON_REQUEST_TOO_LARGE"
    parts = {"key": fence.key, "token": fence.token, "cluster_id": fence.cluster_id}
    for missing in parts:
        assert result_of(client, "Put", key="k", fence={k: v for k, v in parts.items() if k != missing}) == invalid
    full = {"conditions": [{"key": "absent"}] * 128, "writes": [{"put": {"key": "k"}}]}
    client.do(KV + "Batch", **full)
    assert result_of(client, "Batch", fence=fence, **full) == rejected("TOO_MANY_OPERATIONS", limit="128")

    client.do("/kvd.v1.Quotas/Set", prefix="quota/", keys=1)
    acquire(client, "quota/first")
    assert result_of(client, "Lock", name="quota/second", lease_id=lease)["reason"] == "REASON_QUOTA_EXCEEDED"
