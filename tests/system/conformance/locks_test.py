"""Leases and locks renew in the background, and their loss is reported."""

import time

from kvdtest.cluster import await_condition
from kvdtest.drivers import every_language, fails_with, result
from kvdtest.native import HOUR


def queue(client):
    return sorted(client.do("scan", prefix="lock/"))


def hold_briefly(client):
    """Takes the lock with a short TTL. On a busy machine, that can expire before the call returns."""
    return await_condition("the lock", lambda: not client.start("lock", name="lock", key="lock", ttl=2).exception())


@every_language
def test_a_lock_has_one_holder(client):
    first = client.do("lock", name="first", key="lock", ttl=HOUR)
    for wait in 0, 0.2:
        with fails_with("LockHeld"):
            client.do("lock", name="impatient", key="lock", ttl=HOUR, wait=wait)
        assert len(queue(client)) == 1
    second = client.start("lock", name="second", key="lock", ttl=HOUR)
    await_condition("the waiter", lambda: len(queue(client)) == 2)
    client.do("put", key="k", value="first", fence="first")
    assert not second.done()
    client.do("release", name="first")
    assert result(second) > first
    assert [client.do("held", name=name) for name in ("first", "second")] == [False, True]
    with fails_with("LockLost"):
        client.do("put", key="k", value="late", fence="first")
    assert client.do("get", key="k") == "first"


@every_language
def test_a_lease_is_renewed_until_it_is_released(client):
    def outlives_its_ttl():  # On a busy machine, it may not.
        if client.start("lease", name="lease", ttl=2, key="k", value="v").exception():
            return False
        end = time.monotonic() + 4
        await_condition("twice the TTL", lambda: time.monotonic() > end)
        return client.do("get", key="k") == "v" and client.do("held", name="lease")

    await_condition("a lease that outlives its TTL", outlives_its_ttl)
    client.do("release", name="lease")
    assert client.do("get", key="k") is None and not client.do("held", name="lease")


@every_language
def test_a_paused_holder_knows_at_once_and_is_fenced(store, proxy, client, connect):
    other = connect(store.endpoints)
    hold_briefly(client)
    with client.paused():
        proxy.route()  # Only its own clock can tell it.
        other.do("lock", name="lock", key="lock", ttl=HOUR)
        other.do("put", key="k", value="new holder", fence="lock")
        held = client.start("held", name="lock")
    assert result(held) is False
    proxy.route(*store.members)
    with fails_with("LockLost"):
        client.do("put", key="k", value="old holder", fence="lock")
    client.do("release", name="lock")
    assert other.do("get", key="k") == "new holder" and other.do("held", name="lock")


@every_language
def test_a_write_that_arrives_after_the_loss_is_fenced(store, proxy, client):
    client.do("lock", name="lock", key="lock", ttl=HOUR)
    (key,) = queue(client)
    proxy.route()
    write = client.start("put", key="k", value="v", fence="lock")
    store.kvctl("del", key)
    proxy.route(*store.members)
    assert write.exception().kind == "LockLost"
    assert client.do("get", key="k") is None


@every_language
def test_a_holder_that_is_cut_off_loses_the_lock(proxy, client):
    hold_briefly(client)
    proxy.route()
    assert client.do("await_loss", name="lock")


@every_language
def test_a_deleted_lock_is_reported_without_waiting_for_a_renewal(store, proxy, client):
    for is_connected in True, False:
        client.do("lock", name="lock", key="lock", ttl=HOUR)
        (key,) = queue(client)
        if not is_connected:
            proxy.route()
        store.kvctl("del", key)
        if not is_connected:
            proxy.route(*store.members)
        assert client.do("await_loss", name="lock")
