"""Tests kvd.v1.KV with real processes: credentials, logs, JSON, watches and a lost leader."""

import json

from kvdtest.cluster import await_condition
from kvdtest.json_client import JsonClient, b64, next_result
from kvdtest.metrics import metric
from kvdtest.users import READWRITE, WRITE, Client

KV = "/kvd.v1.KV/"
INVALID_ARGUMENT, PERMISSION_DENIED, OUT_OF_RANGE, UNAVAILABLE, UNAUTHENTICATED = 3, 7, 11, 14, 16
NO_LEADER = "this member has no leader; the request was not applied"


def final_code(connection):
    while not isinstance(connection.read_answer(), str):
        pass
    return int(connection.headers["grpc-status"])


def code_of(client, method, **fields):
    with client.open(KV + method, fields) as connection:
        return final_code(connection)


def test_every_method_checks_permissions_and_is_counted_and_audited(new_cluster):
    cluster = new_cluster(1, ["--bcrypt-cost=4"])
    audit_log = cluster.folder / "audit.log"
    cluster.flags += [f"--audit-log={audit_log}", "--audit-prefix=secret"]
    (member,) = cluster.start().members
    stranger = Client(member)
    stranger.add_user("ann", (READWRITE, "a/", "a0"), (WRITE, "drop", ""))
    root = stranger.enable()
    assert code_of(stranger, "Authenticate", user="ann", password="wrong-password") == UNAUTHENTICATED
    ann = Client(member, stranger.do(KV + "Authenticate", user="ann", password="ann-password").token)
    calls = {
        "PutWithTtl": {"key": "secret", "ttl_seconds": 60},
        "BatchGet": {"keys": ["a/1", "secret"]},
        "GetTtl": {"key": "secret"},
        "DeletePrefix": {"prefix": "secret"},
        "Batch": {"writes": [{"put": {"key": "a/1"}}, {"delete": {"key": "secret"}}]},
        "Watch": {"key": "secret"},
    }
    for method, fields in calls.items():
        assert code_of(stranger, method, **fields) == UNAUTHENTICATED
        assert code_of(ann, method, **fields) == PERMISSION_DENIED
        assert metric(member, "grpc_server_started_total", grpc_service="kvd.v1.KV", grpc_method=method) == 2
    # A failed condition would reveal the revision of a key that ann may only write.
    assert code_of(ann, "Put", key="drop", if_mod_revision=1) == PERMISSION_DENIED
    with JsonClient(member.endpoint) as http:
        bearer = {"Authorization": f"Bearer {ann.token}"}
        assert http.ask("/v3/kvd/kv/put", {"key": b64("a/1")}, headers=bearer).status == 200
    with ann.open(KV + "Watch", {"prefix": "a/"}) as watch:
        assert watch.read_answer().revision == 2
        root.do("Auth/UserRevokeRole", name="ann", role="ann")
        assert final_code(watch) == PERMISSION_DENIED

    assert member.stop() == 0
    lines = [json.loads(line) for line in audit_log.read_text().splitlines()]
    assert {line["method"] for line in lines if line["user"] == "ann"} >= {f"KV/{method}" for method in calls}
    assert "-password" not in audit_log.read_text()


def test_json_serves_every_method(new_cluster):
    (member,) = new_cluster(1).start().members
    key = b64("k")
    with JsonClient(member.endpoint) as http, JsonClient(member.endpoint) as watcher:
        http.call("kvd/kv/putwithttl", key=key, ttl_seconds=1000)
        http.call("kvd/kv/batch", writes=[{"put": {"key": key, "keep_ttl": True}}])
        assert 0 < int(http.call("kvd/kv/getttl", key=key)["ttl_seconds"]) <= 1050
        assert http.call("kvd/kv/get", key=key)["pair"]["expires"]
        assert http.call("kvd/kv/scan", prefix=key, keys_only=True)["result"]["pairs"][0]["expires"]
        http.call("kvd/kv/put", key=key)
        assert http.call("kvd/kv/getttl", key=key) == {}
        assert not http.call("kvd/kv/batchget", keys=[key])["pairs"][0]["expires"]
        watch = watcher.ask("/v3/kvd/kv/watch", {"key": key, "send_contents": True})
        assert next_result(watch)["contents"][0]["key"] == key
        assert http.call("kvd/kv/delete", key=key)["deleted"]
        assert await_condition("the event", lambda: next_result(watch).get("events"))[0]["type"] == "TYPE_DELETE"
        assert "deleted" not in http.call("kvd/kv/deleteprefix", prefix=key)
        assert json.load(http.ask("/v3/kvd/kv/authenticate", {}))["message"] == "authentication is not enabled"


def test_a_watch_resumes_from_any_revision_that_the_store_has(new_cluster):
    (member,) = new_cluster(1).start().members
    client = Client(member)
    for _ in range(3):
        client.do(KV + "Batch", writes=[{"put": {"key": "a"}}, {"put": {"key": "b"}}])
    client.do("KV/Compact", revision=3)
    assert "compacted" in client.ask(KV + "Watch", prefix="", after_revision=1)
    assert code_of(client, "Watch", prefix="", after_revision=5) == OUT_OF_RANGE
    assert code_of(client, "Watch") == INVALID_ARGUMENT
    with client.open(KV + "Watch", {"prefix": "", "after_revision": 3}) as watch:
        assert watch.read_answer().revision == 3
        assert [(event.pair.key, event.pair.mod_revision) for event in watch.read_answer().events] == [
            (b"a", 4),
            (b"b", 4),
        ]
        assert member.stop() == 0
        assert final_code(watch) == UNAVAILABLE


def test_a_member_without_a_leader_ends_watches_and_applies_nothing(cluster):
    survivor, *others = cluster.members
    client = Client(survivor)
    client.do(KV + "Put", key="k", value="v")
    with client.open(KV + "Watch", {"key": "k"}) as watch:
        assert watch.read_answer().revision == 2
        for member in others:
            member.kill()
        assert final_code(watch) == UNAVAILABLE
    assert client.ask(KV + "Put", key="k") == client.ask(KV + "Get", key="k") == NO_LEADER
    assert client.do(KV + "Get", key="k", allow_stale=True).pair.value == b"v"
