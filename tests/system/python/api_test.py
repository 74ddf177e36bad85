"""What the Python library offers beyond the conformance suite."""

import concurrent.futures
import pickle

import pytest

import kvd
from kvdtest.cluster import await_condition
from kvdtest.environment import TIMEOUT
from kvdtest.native import HOUR

pytestmark = pytest.mark.core


def test_keys_are_text_and_values_are_bytes(kv):
    keys = [b"a\xff", b"a\xff\xff", "aé".encode(), b"b"]
    kv.batch(dict.fromkeys(keys, b"\xfe"))
    found = kv.scan(b"a\xff")
    assert [kv.get(pair.key).value for pair in found] == [b"\xfe"] * 2
    assert [pair.key for pair in kv.scan("", start="aé", limit=1)] == ["aé"]
    assert list(kv.get_many(["b", "missing"])) == ["b"]
    assert kv.delete_prefix("a") == 3
    with pytest.raises(TypeError, match="str or bytes"):
        kv.put("k", 5)


def test_arguments_are_never_ignored(kv):
    kv.put("a", "kept")
    with kv.lease(HOUR) as lease:
        for options in (
            {"ttl": 0},
            {"ttl": -1},
            {"ttl": 5, "lease": lease},
            {"ttl": 5, "keep_ttl": True},
            {"timeout": 0},
        ):
            with pytest.raises(kvd.InvalidRequest):
                kv.put("a", "v", **options)
    with pytest.raises(TypeError, match="list of keys"):
        kv.batch(deletes="abc")
    with pytest.raises(kvd.InvalidRequest, match="prefix"):
        kv.cache("/flags/").get("dark")
    with pytest.raises(TypeError):
        kv.update("a", lambda pair: None)
    assert kv.get("a").text == "kept"


def test_conditions_and_expiries(kv):
    first = kv.put("k", "1", ttl=HOUR, if_revision=0)
    assert kv.update("k", lambda pair: pair.text + "2") == kv.get("k") and kv.get("k").text == "12"
    assert kv.ttl("k") > 0 and kv.get("k").expires
    for write in (
        lambda: kv.put("k", "stale", if_revision=first),
        lambda: kv.delete("k", if_revision=first),
        lambda: kv.batch({"other": "v"}, if_revisions={"k": first}),
    ):
        with pytest.raises(kvd.ConditionFailed) as raised:
            write()
        assert raised.value.reason == "REASON_CONDITION_FAILED"
    kv.batch({"other": "v"}, deletes=["k"], if_revisions={"k": kv.get("k").revision})
    assert kv.ttl("other") is None
    with pytest.raises(kvd.NotFound):
        kv.put("k", "v", keep_ttl=True)


def test_a_revision_matches_only_in_its_cluster(kv):
    own = pickle.loads(pickle.dumps(kv.put("k", "v")))
    foreign = kvd.Revision(own, own.cluster_id ^ 1)
    with pytest.raises(kvd.ConditionFailed):
        kv.put("k", "wrong", if_revision=foreign)
    with pytest.raises(kvd.ConditionFailed):
        kv.batch({"k": "wrong"}, if_revisions={"k": foreign})
    with pytest.raises(kvd.Compacted):
        kv.watch("k", after=foreign)
    assert kv.put("k", "right", if_revision=own) == own + 1


def test_a_watch_says_where_to_continue(kv):
    start = kv.scan("k").revision
    batch = kv.batch({"k1": "v", "k2": "v"})
    with kv.watch("k", after=start) as watch:
        assert [(next(watch).key, watch.revision) for _ in range(2)] == [("k1", start), ("k2", batch)]
    kv.delete("k1")
    event = next(kv.watch_key("k1", after=watch.revision))
    assert (event.key, event.pair, event.revision) == ("k1", None, batch + 1)


def test_a_failed_watch_stays_failed(store, proxy, kv):
    watch = kv.watch("k")
    proxy.route()
    for _ in range(3):
        store.kvctl("put", "k", "v")
    store.kvctl("compact", str(watch.revision + 3))
    proxy.route(*store.members)
    for _ in range(2):
        with pytest.raises(kvd.Compacted):
            next(watch)


def test_a_cache_reports_its_age_and_its_changes(store, proxy, kv):
    cache = kv.cache("k")
    snapshots = cache.snapshots()
    assert next(snapshots) == {}
    cache.wait_for(revision := kv.put("k", "v"))
    assert (cache["k"].text, len(cache), cache.revision, list(next(snapshots))) == ("v", 1, revision, ["k"])
    proxy.route()
    await_condition("the cache to age", lambda: cache.age > 1 and isinstance(cache.error, kvd.Unavailable))
    with pytest.raises(kvd.Unavailable):
        cache.wait_for(revision + 1, timeout=0.01)
    assert "k" in cache
    proxy.route(*store.members)
    cache.wait_for(kv.delete("k"))
    assert "k" not in cache and next(snapshots) == {} and kv.delete("k") is None


def test_a_cache_keeps_its_contents_without_permission(store, stack):
    def as_root(*command):
        store.kvctl("--user=root:secret", *command)

    store.kvctl("put", "k", "old")
    store.kvctl("user", "add", "root:secret")
    store.kvctl("user", "add", "app:secret", "--prefix", "k")
    store.kvctl("auth", "enable")
    cache = stack.enter_context(kvd.connect(store.endpoints, user="app", password="secret", timeout=TIMEOUT)).cache("k")
    as_root("user", "revoke-role", "app", "app")
    as_root("put", "k", "new")
    await_condition("the error", lambda: isinstance(cache.error, kvd.PermissionDenied))
    assert cache["k"].text == "old"
    as_root("user", "grant-role", "app", "app")
    await_condition("the update", lambda: cache["k"].text == "new")
    assert cache.error is None


def test_a_loss_is_raised_at_the_end_unless_the_program_was_told(store, kv):
    with pytest.raises(kvd.LockLost), kv.lock("lock", ttl=HOUR) as lock:
        kv.delete_prefix("lock/")
        await_condition("the loss", lambda: not lock._scope.is_open)
    with kv.lock("lock", ttl=HOUR) as lock:
        kv.delete_prefix("lock/")
        assert lock.wait_lost()


def test_a_waiter_that_loses_its_lease_starts_over(store, kv):
    holder = kv.lock("lock", ttl=HOUR)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        waiter = pool.submit(kv.lock, "lock", ttl=HOUR)
        (key,) = await_condition("the waiter", lambda: [p.key for p in kv.scan("lock/") if p.revision > holder.token])
        store.kvctl("lease", "revoke", key.removeprefix("lock/"))
        holder.release()
        assert waiter.result(TIMEOUT).held


def test_closing_the_client_ends_everything(store, kv):
    watch, cache, lock = kv.watch("k"), kv.cache("k"), kv.lock("lock", ttl=HOUR)
    snapshots = cache.snapshots()
    next(snapshots)
    with concurrent.futures.ThreadPoolExecutor(10) as pool:
        readers = pool.submit(list, watch), pool.submit(list, snapshots)
        waiters = [pool.submit(kv.lock, "lock", ttl=HOUR) for _ in range(8)]
        await_condition("the waiters", lambda: len(kv.scan("lock/")) == 9)
        kv.close()
        assert [reader.result(TIMEOUT) for reader in readers] == [[], []]
        assert all(isinstance(waiter.exception(TIMEOUT), kvd.Closed) for waiter in waiters)
    assert not lock.held and store.kvctl("get", "lock/", "--prefix", "--keys-only").stdout == ""
    for call in lambda: kv.get("k"), lambda: cache.get("k"):
        with pytest.raises(kvd.Closed):
            call()
