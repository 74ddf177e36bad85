"""A write takes effect exactly once, and its error says whether it may have."""

import pytest

from kvdtest.cluster import await_condition
from kvdtest.drivers import Failed, every_language, fails_with, go_and_python, result
from kvdtest.metrics import metric
from kvdtest.native import HOUR, KV, contents
from kvdtest.users import Client


def stored(store, prefix):
    return contents(Client(store.members[0]), prefix)


@every_language
def test_the_operations_and_their_errors(store, client):
    assert client.do("get", key="a") is None
    first = client.do("put", key="a", value="é")
    assert client.do("put", key="b", value="", ttl=HOUR) == first + 1
    assert HOUR - 200 < Client(store.members[0]).do(KV + "GetTtl", key="b").ttl_seconds
    assert [client.do("increment", key="c") for _ in range(2)] == [1, 2]
    with fails_with("ConditionFailed"):
        client.do("create", key="a", value="again")
    with fails_with("InvalidRequest"):
        client.do("increment", key="a")
    with fails_with("InvalidRequest"):
        client.do("put", key="a", value="x" * 3_000_000)
    assert client.do("scan", prefix="") == {"a": "é", "b": "", "c": "2"}
    assert [client.do("delete", key="a") for _ in range(2)] == [True, False]


@every_language
def test_a_reader_writes_nothing(store, client):
    store.kvctl("put", "k", "v")

    def is_silent():  # A new member also writes a few entries of its own.
        before = store.members[0].status()["raftIndex"]
        client.do("watch", name=f"after {before}", prefix="k")
        assert (client.do("get", key="k"), client.do("scan", prefix="k")) == ("v", {"k": "v"})
        return store.members[0].status()["raftIndex"] == before

    await_condition("reads that add no log entry", is_silent)
    assert calls(store, "OpenSession") == 0
    for _ in range(3):
        client.do("increment", key="n")
    assert calls(store, "OpenSession") == 1


def calls(store, method):
    return metric(store.members[0], "grpc_server_handled_total", grpc_method=method) or 0


@every_language
def test_a_write_whose_response_is_lost_has_its_first_result(store, proxy, client):
    def lose_response(op, key, is_applied, **fields):
        proxy.mute_at = key.encode()
        future = client.start(op, key=key, **fields)
        await_condition(f"the {op} to be applied", lambda: is_applied(stored(store, key)))
        revision = Client(store.members[0]).do(KV + "Put", key=key, value="41").revision
        proxy.mute_at = None
        proxy.cut()
        answer = result(future)
        assert stored(store, key) == {key: "41"}
        return answer, revision

    store.kvctl("put", "/doomed", "v")
    assert lose_response("increment", "/counter", bool)[0] == 1
    assert lose_response("create", "/created", bool, value="v")[0] is True
    assert lose_response("delete", "/doomed", lambda found: not found)[0] is True
    for key, options in ("/plain", {}), ("/expiring", {"ttl": HOUR}):
        revision, overwritten_at = lose_response("put", key, bool, value="v", **options)
        assert revision == overwritten_at - 1


@every_language
def test_a_delayed_attempt_does_not_overwrite_a_later_write(store, proxy, client):
    client.do("put", key="k", value="")  # With a connection and a session, the next request is the put itself.
    proxy.delay(until=b"the first value")
    client.do("put", key="k", value="the first value")
    client.do("put", key="k", value="the second value")
    before = calls(store, "Put")
    proxy.deliver()
    await_condition("the delayed attempt", lambda: calls(store, "Put") > before)
    assert stored(store, "k") == {"k": "the second value"}


@every_language
def test_the_outcome_is_unknown_if_every_response_is_lost(store, proxy, connect):
    client = connect(proxy.endpoint, command_timeout="3s")
    proxy.mute_at = b"/counter"

    def error():
        with pytest.raises(Failed) as raised:
            client.do("increment", key="/counter")
        return raised.value.kind if any(link.muted for link in proxy.links) else None

    assert await_condition("an attempt to be sent", error) == "OutcomeUnknown"
    assert await_condition("the increment", lambda: stored(store, "/counter")) == {"/counter": "1"}


@every_language
def test_a_write_that_was_never_sent_is_not_in_doubt(store, connect):
    (member,) = store.members
    client = connect(member.endpoint, command_timeout="1s")
    await_condition("a session", lambda: not client.start("increment", key="n").exception())
    member.kill()
    with fails_with("Unavailable"):
        client.do("get", key="n")
    with fails_with("Unavailable", member.endpoint):
        client.do("increment", key="n")


@every_language
def test_a_write_in_doubt_never_gets_a_new_identity(store, proxy, connect):
    """Enabling authentication ends all sessions, so the cluster forgets the result."""
    store.kvctl("user", "add", "root:secret")
    client = connect(proxy.endpoint, user="root:secret")
    idle = connect(store.endpoints, user="root:secret")
    idle.do("increment", key="idle")
    proxy.mute_at = b"/counter"
    future = client.start("increment", key="/counter")
    await_condition("the increment", lambda: stored(store, "/counter"))
    store.kvctl("auth", "enable")
    proxy.mute_at = None
    proxy.cut()
    with fails_with("OutcomeUnknown"):
        result(future)
    assert client.do("increment", key="/counter") == 2
    assert idle.do("increment", key="idle") == 2


@go_and_python
def test_concurrent_updates_are_each_applied_once(proxy, client):
    letters = "abcdefghijklmnopqrstuvwxyz"
    futures = [client.start("append", key="k", value=letter) for letter in letters]
    for future in futures[::5]:
        result(future)
        proxy.cut()
    assert all(map(result, futures))
    assert "".join(sorted(client.do("get", key="k"))) == letters
