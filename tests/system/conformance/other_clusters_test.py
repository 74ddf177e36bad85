"""A restored cluster at the same address, and a cluster of 0.4.0."""

import pytest

from kvdtest.cluster import await_condition
from kvdtest.drivers import every_language, fails_with, go_and_python
from kvdtest.environment import KVD, ROOT
from kvdtest.native import HOUR
from kvdtest.releases import await_raised, restoring


def restore(store, stack):
    """Returns a new cluster with the store's contents. Its revisions don't jump, so only its ID tells them apart."""
    store.kvctl("snapshot", "save", store.folder / "snapshot")
    restored = stack.enter_context(restoring(KVD, store.folder / "snapshot"))
    restored.await_healthy()
    return restored


@every_language
def test_a_restore_ends_watches_and_locks_but_not_the_client(store, proxy, client, stack):
    client.do("lock", name="lock", key="lock", ttl=HOUR)
    client.do("watch", name="watch", prefix="k")
    restored = restore(store, stack)
    client.do("put", key="k_lost", value="v")
    client.await_event("watch", "k_lost", "v")
    for key in "k_skipped", "k_next":
        restored.kvctl("put", key, "v")
    proxy.route(*restored.members)
    assert client.await_watch_error("watch") == ("Compacted", ["k_lost"])
    assert client.do("await_loss", name="lock")
    with fails_with("LockLost"):
        client.do("put", key="fenced", value="v", fence="lock")
    assert client.do("increment", key="n") == 1


@go_and_python
def test_a_cache_reloads_after_a_restore(store, proxy, client, stack):
    store.kvctl("put", "k_kept", "v")
    restored = restore(store, stack)
    store.kvctl("put", "k_lost", "v")
    restored.kvctl("put", "k_new", "v")
    client.do("cache", name="cache", prefix="k")
    proxy.route(*restored.members)
    await_condition("the reload", lambda: client.do("snapshot", name="cache") == {"k_kept": "v", "k_new": "v"})


@pytest.mark.long
@pytest.mark.conformance
@every_language
def test_a_cluster_of_0_4_0_serves_reads_and_then_is_upgraded(new_cluster, connect, language):
    cluster = new_cluster(3)
    cluster.program = ROOT / "build/releases/0.4.0/build/release/bin/kvd"
    cluster.start().kvctl("user", "add", "root:secret")
    cluster.kvctl("put", "k", "old")
    client = connect(cluster.endpoints, user="root:secret")
    client.do("watch", name="watch", prefix="k")
    cluster.program = KVD
    for member in cluster.members:
        assert (client.do("get", key="missing"), client.do("scan", prefix="k")) == (None, {"k": "old"})
        with fails_with("Unsupported", "all members"):
            client.do("increment", key="n")
        if language == "cpp":  # It also works with etcd, so it falls back to single attempts.
            client.do("put", key="plain", value="v")
        else:
            with fails_with("Unsupported", "all members"):
                client.do("put", key="plain", value="v")
            assert client.do("get", key="plain") is None
        assert member.stop() == 0
        member.start()
        cluster.await_healthy()
    await_raised(cluster)
    assert client.do("increment", key="n") == 1
    client.do("put", key="k", value="new")
    client.await_event("watch", "k", "new")
    assert client.events("watch") == [("k", "new")]
