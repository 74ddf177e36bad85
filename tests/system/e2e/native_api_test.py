"""Tests kvd.v1.KV with real processes: credentials, logs, JSON, watches and a lost leader."""

import json
import signal

from kvdtest.certificates import Authority, write_secret
from kvdtest.cluster import await_condition
from kvdtest.grpc_client import WINDOW_UPDATE, Connection, frame
from kvdtest.json_client import JsonClient, b64, next_result
from kvdtest.members import await_standbys, join, joiners
from kvdtest.metrics import metric
from kvdtest.native import KV, final, grant
from kvdtest.protos import request_for
from kvdtest.users import READWRITE, WRITE, Client

OK, INVALID_ARGUMENT, DEADLINE_EXCEEDED, PERMISSION_DENIED, RESOURCE_EXHAUSTED = 0, 3, 4, 7, 8
OUT_OF_RANGE, UNAVAILABLE, UNAUTHENTICATED = 11, 14, 16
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
        assert "ttl_seconds" not in http.call("kvd/kv/getttl", key=key)
        assert not http.call("kvd/kv/batchget", keys=[key])["pairs"][0]["expires"]
        watch = watcher.ask("/v3/kvd/kv/watch", {"key": key, "send_contents": True})
        assert next_result(watch)["contents"][0]["key"] == key
        assert http.call("kvd/kv/delete", key=key)["deleted"]
        assert await_condition("the event", lambda: next_result(watch).get("events"))[0]["type"] == "TYPE_DELETE"
        assert "deleted" not in http.call("kvd/kv/deleteprefix", prefix=key)
        assert json.load(http.ask("/v3/kvd/kv/authenticate", {}))["message"] == "authentication is not enabled"

        write_id = {"session": http.call("kvd/kv/opensession")["session"], "sequence": 1}
        lease = http.call("kvd/kv/grantlease", ttl_seconds=1000)["lease_id"]
        assert http.call("kvd/kv/renewlease", lease_id=lease)["ttl_seconds"] == "1000"
        fence = http.call("kvd/kv/lock", name=b64("lock"), lease_id=lease)["fence"]
        for _ in range(2):
            assert http.call("kvd/kv/increment", key=key, delta=-3, fence=fence, write_id=write_id)["value"] == "-3"
        assert http.call("kvd/kv/revokelease", lease_id=lease)["cluster_id"] == fence["cluster_id"]
        late = http.ask("/v3/kvd/kv/increment", {"key": key, "fence": fence, "write_id": {**write_id, "sequence": 2}})
        assert json.load(late)["details"] == final("LOCK_LOST")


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


def test_a_write_that_reached_the_log_is_never_reported_as_not_applied(cluster):
    leader = cluster.leader()
    followers = [member for member in cluster.members if member is not leader]
    with Connection(leader.endpoint) as connection:
        put = connection.request(KV + "Put", request_for(KV + "Put", key="k"), extra=[("grpc-timeout", "1S")])
        for member in followers:
            member.signal(signal.SIGSTOP)
        connection.send(put)
        error = connection.read_answer()
    for member in followers:
        member.signal(signal.SIGCONT)
    # On a slow machine, the leader may step down before the put arrives.
    if error == NO_LEADER:
        cluster.await_healthy()
        assert "not found" in Client(leader).ask(KV + "Get", key="k")
    else:
        assert int(connection.headers["grpc-status"]) == DEADLINE_EXCEEDED
        assert error.endswith("it may have been applied")


def test_ranges_of_keys_with_the_smallest_and_largest_bytes(new_cluster):
    client = Client(new_cluster(1).start().members[0])
    keys = [b"\0", b"\0\0", b"a", b"a\0", b"a\xff", b"b", b"\xff", b"\xff\xff"]
    revision = client.do(KV + "Batch", writes=[{"put": {"key": key}} for key in keys]).revision

    def scan_one_at_a_time(**selection):
        page = client.do(KV + "Scan", limit=1, revision=revision, **selection)
        rest = scan_one_at_a_time(span=page.remaining) if page.more else []
        return [pair.key for pair in page.pairs] + rest

    for prefix in b"\xff\xff", b"\xff", b"a\xff", b"\0", b"a":
        assert client.do(KV + "DeletePrefix", prefix=prefix).deleted == (2 if prefix in (b"\0", b"a") else 1)
    for prefix in b"", *keys:
        assert scan_one_at_a_time(prefix=prefix) == [key for key in keys if key.startswith(prefix)]
    for first in b"", b"b":
        for end in keys:
            assert scan_one_at_a_time(span={"first": first, "end": end}) == [key for key in keys if first <= key < end]


def test_not_found_names_the_revision_that_was_read(new_cluster):
    client = Client(new_cluster(1).start().members[0])
    client.do(KV + "Put", key="k")
    assert client.ask(KV + "Get", key="k", revision=1) == "key not found at revision 1"
    assert client.ask(KV + "Get", key="other") == "key not found at revision 2"


def test_a_slow_watcher_gets_whole_revisions_without_a_gap_until_compaction_overtakes_it(new_cluster):
    (member,) = new_cluster(1).start().members
    client = Client(member)
    client.do(KV + "Put", key="a")
    with Connection(member.endpoint, window=100) as watch:
        watch.send(watch.request(KV + "Watch", request_for(KV + "Watch", prefix="", send_contents=True)))
        assert watch.read_answer().revision == 2
        for _ in range(40):
            last = client.do(KV + "Batch", writes=[{"put": {"key": key, "value": "v" * 50_000}} for key in "ab"])
        client.do("KV/Compact", revision=last.revision, physical=True)
        watch.send(frame(WINDOW_UPDATE, 0, 1, (1 << 30).to_bytes(4, "big")))
        received = 2
        while received < last.revision and not isinstance(response := watch.read_answer(), str):
            expected = [(revision, key) for revision in range(received + 1, response.revision + 1) for key in b"ab"]
            assert [(event.pair.mod_revision, event.pair.key[0]) for event in response.events] == expected
            received = response.revision
        assert received == last.revision or int(watch.headers["grpc-status"]) == OUT_OF_RANGE


def test_a_certificate_names_a_user_and_an_expired_jwt_ends_its_watch(new_cluster):
    cluster = new_cluster(1, ["--bcrypt-cost=4", "--watch-progress-notify-interval=1s"])
    ca = Authority(cluster.folder / "ca")
    server = ca.issue("server")
    (member,) = cluster.members
    member.start(
        f"--auth-token=jwt,sign-method=HS256,priv-key={write_secret(cluster.folder / 'key')},ttl=4s",
        f"--cert-file={server.cert}",
        f"--key-file={server.key}",
        "--client-cert-auth",
        f"--trusted-ca-file={ca.cert}",
        f"--listen-client-urls=http://{member.endpoint},https://{member.endpoint}",
    )
    cluster.await_healthy()
    stranger = Client(member)
    stranger.add_user("ann", (READWRITE, "a/", "a0"))
    stranger.enable()
    certified = Client(member, tls=ca.context(ca.issue("ann")))
    assert code_of(certified, "Batch", writes=[{"put": {"key": "a/1"}}]) == OK
    assert code_of(certified, "Scan", prefix="a") == PERMISSION_DENIED
    assert code_of(Client(member, tls=ca.context(ca.issue("nobody"))), "Get", key="a/1") == PERMISSION_DENIED

    ann = Client(member, stranger.do(KV + "Authenticate", user="ann", password="ann-password").token)
    assert code_of(ann, "Watch", prefix="a/") == UNAUTHENTICATED
    assert ann.ask(KV + "Get", key="a/1") == "the token is invalid or has expired; authenticate again"


def test_quotas_cover_every_kind_of_put(new_cluster):
    client = Client(new_cluster(1).start().members[0])
    client.do("/kvd.v1.Quotas/Set", prefix="q/", keys=1)
    client.do(KV + "Put", key="q/1")
    assert code_of(client, "Put", key="q/2") == RESOURCE_EXHAUSTED
    assert code_of(client, "Put", key="q/2", if_mod_revision=0) == RESOURCE_EXHAUSTED
    assert code_of(client, "PutWithTtl", key="q/2", ttl_seconds=60) == RESOURCE_EXHAUSTED
    assert code_of(client, "Batch", writes=[{"put": {"key": "free"}}, {"put": {"key": "q/2"}}]) == RESOURCE_EXHAUSTED
    assert [pair.key for pair in client.do(KV + "Scan", prefix="").pairs] == [b"q/1"]
    client.do(KV + "Batch", writes=[{"delete": {"key": "q/1"}}, {"put": {"key": "q/2"}}])


def test_a_standby_serves_every_method_and_a_learner_only_stale_reads(stack):
    cluster = stack.enter_context(joiners(4, flags=["--max-voters=3", "--standby-learners"]))
    await_standbys(cluster.start(), 1)
    reads = {"Get": {"key": "k"}, "BatchGet": {"keys": ["k"]}, "Scan": {"prefix": "k"}}
    lease = {"lease_id": grant(Client(cluster.members[3]))}
    others = {
        "OpenSession": {},
        "Increment": {"key": "x"},
        "GrantLease": {"ttl_seconds": 1000},
        "RenewLease": lease,
        "Lock": {"name": "lock", **lease},
        "RevokeLease": lease,
        "Put": {"key": "k"},
        "PutWithTtl": {"key": "k", "ttl_seconds": 1000},
        "GetTtl": {"key": "k"},
        "Batch": {"writes": [{"put": {"key": "x"}}]},
        "Delete": {"key": "x"},
        "DeletePrefix": {"prefix": "x"},
        "Watch": {"key": "k"},
    }
    for method, fields in (others | reads).items():
        Client(cluster.members[3]).do(KV + method, **fields)

    added, _ = join(cluster, "added", "--learner")
    added.await_log("ready to serve")
    learner = Client(added)
    for method, fields in (others | reads).items():
        assert code_of(learner, method, **fields) == UNAVAILABLE, method
    await_condition("the key", lambda: code_of(learner, "Get", key="k", allow_stale=True) == OK)
    for method, fields in reads.items():
        assert code_of(learner, method, allow_stale=True, **fields) == OK
