"""Tests the TTLs of kvd.v1, and what etcd clients can do with the leases behind them."""

import time

import pytest

from kvdtest.cluster import await_condition
from kvdtest.users import DENIED, READWRITE, Client

GRPC_DEFAULT_MESSAGE_BYTES = 4 << 20
NOT_FOUND = "5"
KEY_NOT_FOUND = 8  # The exit code of kvctl.


def put(client, key, ttl):
    """Puts a key with a TTL, and returns its lease."""
    client.do("/kvd.v1.KV/PutWithTtl", key=key, value="v", ttl_seconds=ttl)
    return client.do("KV/Range", key=key).kvs[0].lease


def test_a_key_expires_after_its_ttl_while_other_puts_continue(new_cluster):
    clients = [Client(member) for member in new_cluster(3).start().members]
    sent = time.monotonic()
    clients[0].do("/kvd.v1.KV/PutWithTtl", key="a", value="v", ttl_seconds=1)

    def expired():
        for client in clients:
            client.do("/kvd.v1.KV/PutWithTtl", key="busy", value="v", ttl_seconds=1)
        return not clients[1].do("KV/Range", key="a").kvs

    await_condition("the key to expire", expired)
    assert time.monotonic() - sent >= 1
    await_condition("the leases to end", lambda: not clients[0].do("Lease/LeaseLeases").leases)


def test_keep_ttl_does_not_bring_back_an_expired_key(new_cluster):
    client = Client(new_cluster(1).start().members[0])
    put(client, "gone", 1)
    lease = put(client, "live", 1000)
    await_condition("the key to expire", lambda: not client.do("KV/Range", key="gone").kvs)
    gone, live = ({"key": key, "keep_ttl": True} for key in ("gone", "live"))
    others = [{"put": {"key": "new"}}], [{"put": {"key": "new", "ttl_seconds": 1000}}]
    batches = [("Batch", {"writes": [*writes, {"put": gone}]}) for writes in others]
    for method, request in ("PutWithTtl", gone), *batches:
        with client.open(f"/kvd.v1.KV/{method}", request) as call:
            assert "ttl_seconds" in str(call.read_answer())
            assert call.headers["grpc-status"] == NOT_FOUND
    assert not client.do("/kvd.v1.KV/BatchGet", keys=["gone", "new"]).pairs
    for writes in others:
        client.do("/kvd.v1.KV/Batch", writes=[*writes, {"put": live}])
        assert client.do("KV/Range", key="live").kvs[0].lease == lease


def test_users_share_a_lease_but_cannot_disturb_each_other(new_cluster):
    nobody = Client(new_cluster(1, ["--bcrypt-cost=4"]).start().members[0])
    for name in "ann", "bob":
        nobody.add_user(name, (READWRITE, f"{name}/", f"{name}0"))
    root = nobody.enable()
    ann, bob = nobody.login("ann"), nobody.login("bob")
    ttl = 2**20  # It needs no rounding, and its lease stays open for hours.
    lease = put(ann, "ann/a", ttl)
    assert put(bob, "bob/a", ttl) == lease
    bob.do("KV/Put", key="bob/a", value="changed", lease=lease)
    bob.do("KV/Put", key="bob/a", value="again", ignore_lease=True)

    for client in root, bob:
        assert "cannot be revoked" in client.ask("Lease/LeaseRevoke", ID=lease)
        assert "reserved" in client.ask("Lease/LeaseGrant", ID=lease + 1, TTL=60)
        assert client.do("Lease/LeaseTimeToLive", ID=lease).TTL == ttl
    assert bob.ask("Lease/LeaseTimeToLive", ID=lease, keys=True) == DENIED
    assert not bob.do("Lease/LeaseLeases").leases
    assert ann.do("/kvd.v1.KV/GetTtl", key="ann/a").ttl_seconds == ttl


def test_keys_with_large_values_expire_in_messages_that_a_watcher_accepts(new_cluster):
    client = Client(new_cluster(1).start().members[0])
    keys = {f"k{n}".encode() for n in range(5)}
    request = {"key": "k", "range_end": "l", "prev_kv": True, "filters": ["NOPUT"]}
    for key in keys:
        client.do("KV/Put", key=key, value="v" * 10**6)
    with client.open("Watch/Watch", {"create_request": request}) as watch:
        assert watch.read_answer().created
        lease = put(client, "short", 2)
        puts = [{"request_put": {"key": key, "lease": lease, "ignore_value": True}} for key in keys]
        client.do("KV/Txn", success=puts)
        while keys:
            response = watch.read_answer()
            assert response.ByteSize() < GRPC_DEFAULT_MESSAGE_BYTES
            keys -= {event.kv.key for event in response.events}


def test_locks_ignore_shared_leases(new_cluster):
    client = Client(new_cluster(1).start().members[0])
    writes = [{"put": {"key": f"k{n}", "ttl_seconds": 2**20}} for n in range(1000)]
    for first in range(0, len(writes), 100):
        client.do("/kvd.v1.KV/Batch", writes=writes[first : first + 100])
    assert not client.do("/kvd.v1.Browse/Locks").incomplete
    # Clients that lock with the same lease would all hold the lock.
    lease = put(client, "a", 2**20)
    for method in "/v3lockpb.Lock/Lock", "/v3electionpb.Election/Campaign":
        assert "grant a lease" in str(client.ask(method, name="lock", lease=lease))


@pytest.mark.parametrize("cause", ["move-leader", "restart"])
def test_a_key_expires_although_the_leader_keeps_changing(cluster, cause):
    sent = time.monotonic()
    cluster.kvctl("put", "a", "v", "--ttl=4")

    def expired_before_next_transfer():
        leader = cluster.leader()
        if cluster.kvctl("get", "a", check=False).returncode == KEY_NOT_FOUND:
            return True
        if cause == "restart":
            leader.stop()
            leader.start()
            cluster.await_healthy()
        else:
            successor = next(member for member in cluster.members if member is not leader)
            cluster.kvctl("move-leader", successor.name, check=False)
        return False

    await_condition("the key to expire", expired_before_next_transfer)
    assert time.monotonic() - sent >= 4
