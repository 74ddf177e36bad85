"""Watches resume without a gap or fail, and caches move from one whole revision to the next."""

from kvdtest.cluster import await_condition
from kvdtest.drivers import every_language, go_and_python
from kvdtest.native import KV, revision
from kvdtest.users import Client


def write(store, **values):
    """Applies one batch, in which None deletes a key."""
    writes = [{"delete": {"key": k}} if v is None else {"put": {"key": k, "value": v}} for k, v in values.items()]
    Client(store.members[0]).do(KV + "Batch", writes=writes)


def compact(store):
    store.kvctl("compact", str(revision(Client(store.members[0]))))


@every_language
def test_a_watch_misses_nothing_behind_a_proxy_that_cuts_streams(store, proxy, client):
    client.do("watch", name="watch", prefix="k")
    proxy.route()  # The watch has had no event yet, but must still resume where it began.
    write(store, k="first")
    proxy.route(*store.members)
    expected = [("k", "first")]
    for number in range(20):
        write(store, k1=str(number), k2=str(number), other="")
        write(store, k1=None)
        expected += [("k1", str(number)), ("k2", str(number)), ("k1", None)]
        if number % 3 == 0:
            client.await_event("watch", "k2", str(number))
        proxy.cut()
    write(store, k="last")
    client.await_event("watch", "k", "last")
    assert client.events("watch") == [*expected, ("k", "last")]


@every_language
def test_a_revision_larger_than_a_grpc_message_arrives_once(store, proxy, client):
    keys = [f"k{number:03}{'x' * 15_000}" for number in range(400)]
    for start in range(0, len(keys), 80):
        write(store, **dict.fromkeys(keys[start : start + 80], ""))
    client.do("watch", name="watch", prefix="k")
    proxy.response_bytes_max = 3_000_000
    Client(store.members[0]).do(KV + "DeletePrefix", prefix="k")
    await_condition("a cut in the middle of the revision", lambda: proxy.cuts)
    assert client.events("watch") == []
    proxy.response_bytes_max = float("inf")
    write(store, k="last")
    client.await_event("watch", "k", "last")
    assert client.events("watch") == [*((key, None) for key in keys), ("k", "last")]


@every_language
def test_a_scan_continues_after_a_cut(store, proxy, client):
    values = {f"k{number:03}": "x" * 100_000 for number in range(120)}
    for key, value in values.items():
        write(store, **{key: value})
    proxy.response_bytes_max = 5_000_000
    assert client.do("scan", prefix="k") == values
    assert proxy.cuts


@every_language
def test_a_watch_fails_instead_of_skipping_compacted_changes(store, proxy, client):
    client.do("watch", name="watch", prefix="k")
    proxy.route()
    for key in "k1", "k2", "k3":
        write(store, **{key: "v"})
    compact(store)
    proxy.route(*store.members)
    assert client.await_watch_error("watch") == ("Compacted", [])


@go_and_python
def test_a_cache_shows_only_whole_revisions_and_reloads_after_a_compaction(store, proxy, client):
    states = []

    def change(**values):
        write(store, **values)
        states.append({key: value for key, value in ((states[-1] if states else {}) | values).items() if value})

    def is_current():
        assert (found := client.do("snapshot", name="cache")) in states
        return found == states[-1]

    change(k_old="1", k_kept="1")
    client.do("cache", name="cache", prefix="k")
    assert is_current()
    for number in range(20):
        change(**dict.fromkeys((f"k{each}" for each in range(100)), f"v{number}"))
        while not is_current():
            pass

    proxy.route()
    change(k_old=None)
    change(k_new="1")
    compact(store)
    # The reload can't finish, because its response is larger than the error about the compaction.
    proxy.response_bytes_max = 1500
    proxy.route(*store.members)
    await_condition("a reload to be cut", lambda: proxy.cuts > 1)
    assert client.do("snapshot", name="cache") == states[-3]
    proxy.response_bytes_max = float("inf")
    await_condition("the reload", is_current)
    change(k_new="2")
    await_condition("the next change", is_current)
