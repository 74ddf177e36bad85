"""Compares the JSON API with etcd's, request by request: status, headers and body.

The responses of etcd 3.7 are in golden/json-3.7.jsonl. KVD_REWRITE=1 records them again.
"""

import json
import os
import pathlib

import pytest

from kvdtest.cluster import Cluster
from kvdtest.json_client import JsonClient, b64
from kvdtest.programs import require_program

GOLDEN = pathlib.Path(__file__).resolve().parent / "golden" / "json-3.7.jsonl"
HEADERS = (
    "Content-Type",
    "Transfer-Encoding",
    "Access-Control-Allow-Origin",
    "Access-Control-Allow-Methods",
    "Access-Control-Allow-Headers",
)
A, B, Z = b64("a"), b64("b"), b64("z")


def row(path, body=None, method="POST", headers=None, lines=0, vary=()):
    """`lines`: how many lines to read of an endless stream. `vary`: the fields and headers whose values
    may differ; "body" is the whole body."""
    return path if path.startswith("/") else "/v3/" + path, body, method, headers, lines, vary


def keys():
    yield row("kv/put", {"key": A, "value": B})
    yield row("kv/put", {"key": A, "value": Z, "prev_kv": True})
    yield row("kv/put", {"key": A, "value": "-_-_", "prevKv": True})
    yield row("kv/put", {"key": "Yg", "value": "+/+/"})
    yield row("kv/put", [b'{"ke', b'y":"Yw', b'=="}'])
    for more in (
        {},
        {"limit": 1},
        {"limit": "1"},
        {"limit": 1.0},
        {"limit": None},
        {"keysOnly": True},
        {"count_only": True},
        {"sort_order": "DESCEND"},
        {"sortOrder": 2},
        {"sort_order": "OTHER"},
        {"sort_order": 9},
        {"other": {"x": [1, '}"\\', None]}},
        {"revision": 99},
        {"revision": 2},
        {"limit": "9223372036854775807"},
    ):
        yield row("kv/range", {"key": A, "range_end": Z, **more})
    for body in "", " \n", "{}", '{"key":"YQ=="} rest', '{"key":"YQ\\u003d="}', '{"key":"YQ==","limit":1e1}':
        yield row("kv/range", body)
    yield row("/v3beta/kv/range?key=Yg==", {"key": A}, headers={"Content-Type": "text/plain"})
    yield row("kv/range", {"key": A}, headers={"Grpc-Metadata-Hasleader": "true"})
    for compare in {"target": "CREATE", "create_revision": 0}, {"target": 2, "result": "GREATER", "modRevision": "1"}:
        yield row(
            "kv/txn",
            {
                "compare": [{"key": A, **compare}],
                "failure": [{"requestRange": {"key": A}}],
                "success": [{"request_put": {"key": A}}, {"request_txn": {}}],
            },
        )
    yield row("kv/deleterange", {"key": B, "prev_kv": True})
    yield row("watch", {"create_request": {"key": B, "start_revision": 1, "prev_kv": True}}, lines=2)
    yield row("watch", '{"create_request":{"key":"YQ=="}}\n{"cancel_request":{}}', lines=2)
    yield row("watch", {"create_request": {"key": A}}, headers={"Grpc-Timeout": "5000m"}, vary=["message"])
    yield row("watch", {}, headers={"Grpc-Timeout": "100m"}, vary=["message"])
    yield row("kv/compaction", {"revision": 3})
    yield row("kv/range", {"key": A, "revision": 2})
    yield row("watch", {"create_request": {"key": A, "start_revision": 1}}, lines=2)


def invalid_requests():
    """Without the mistakes that only kvd tolerates; docs/migrate/differences.md lists them."""
    for body in (
        "{",
        "}",
        "null",
        "[]",
        "7",
        "key=a",
        '{"key"}',
        '{"key":"YQ==',
        '{"key":"!"}',
        '{"key":"Y"}',
        "{key:'YQ=='}",
        b'{"key":"YQ==","x":"\xff"}',
    ):
        yield row("kv/range", body, vary=["message"])
    for more in (
        {"limit": "x"},
        {"limit": ""},
        {"limit": 1.5},
        {"limit": True},
        {"limit": "9223372036854775808"},
        {"limit": 1 << 63},
        {"keys_only": 1},
        {"range_end": 5},
        {"range_end": {}},
        {"range_end": [Z]},
        {"range_end": "e g=="},
        {"range_end": "eg="},
        {"sort_order": True},
    ):
        yield row("kv/range", {"key": A, **more}, vary=["message"])
    for body in ({"compare": {}}, {"compare": "x"}, {"compare": [{"key": A, "version": 1, "value": A}]}):
        yield row("kv/txn", body, vary=["message"])
    yield row("kv/range", {}, headers={"Grpc-Timeout": "x"}, vary=["message"])
    yield row("kv/put", {"key": A, "value": b64("x" * 1_600_000)})
    yield row("kv/put", {"key": A, "value": b64("x" * 2_100_000)}, vary=["message"])
    for method in "GET", "HEAD", "PUT", "DELETE", "OPTIONS":
        yield row("kv/range", method=method)
    for path in "/v3/", "/v3/other", "/v3/kv/range/", "/v2/keys", "/":
        yield row(path, {})
    yield row("/version", {})


def leases_and_locks():
    yield row("lease/grant", {"TTL": 600, "ID": 7})
    yield row("lease/grant", {"TTL": "600", "ID": "7"})
    yield row("lease/keepalive", '{"ID":7}{"ID":"8"} {"ID":7}')
    yield row("lease/keepalive", "", vary=["Content-Type"])
    yield row("lock/lock", {"name": A, "lease": 7})
    for prefix in "", "kv/":
        yield row(prefix + "lease/timetolive", {"ID": 7, "keys": True}, vary=["TTL"])
        yield row(prefix + "lease/leases")
    yield row("lock/unlock", {"key": b64("a/7")})
    yield row("election/leader", {"name": B})
    yield row("election/campaign", {"name": B, "lease": 7, "value": A})
    leader = {"name": B, "key": b64("b/7"), "lease": 7, "rev": 11}
    yield row("election/proclaim", {"leader": leader, "value": Z})
    yield row("election/leader", {"name": B})
    yield row("election/observe", {"name": B}, lines=1)
    yield row("election/resign", {"leader": leader})
    yield row("lease/revoke", {"ID": 7})
    yield row("kv/lease/revoke", {"ID": 7})


def administration():
    yield row("cluster/member/list", vary=["ID", "peerURLs", "clientURLs"])
    yield row("cluster/member/add", {"peerURLs": ["x"]})
    yield row("cluster/member/update", {"ID": 1, "peerURLs": ["http://a:1"]})
    yield row("cluster/member/remove", {"ID": "18446744073709551615"})
    yield row("cluster/member/promote", {"ID": 1})
    yield row("maintenance/alarm", {"action": "GET"})
    yield row("maintenance/transfer-leadership", {"targetID": 1})
    yield row("maintenance/downgrade", {"version": "x"})
    for name in "status", "hash", "hashkv", "defragment", "snapshot":
        yield row("maintenance/" + name, vary=["body"])
    yield row("auth/status")
    yield row("auth/authenticate", {"name": "root", "password": "x"})
    for name in (
        "enable disable user/add user/get user/list user/delete user/changepw user/grant user/revoke "
        "role/add role/get role/list role/delete role/grant role/revoke"
    ).split():
        yield row("auth/" + name, "{", vary=["message"])  # Shows that the path exists.
    for path in "/health", "/health?serializable=true", "/livez", "/readyz", "/readyz/linearizable_read?verbose":
        yield row(path, method="GET", vary=["Content-Type"])
    yield row("/metrics", method="GET", vary=["Content-Type", "Transfer-Encoding", "body"])


def apisix():
    """Requests in the form of APISIX, whose Lua client also sends default values."""
    folder = {"key": b64("/apisix/routes/"), "range_end": b64("/apisix/routes0")}
    route = {"key": b64("/apisix/routes/1"), "value": b64('{"uri":"/a?b"}')}
    yield row("/version", method="GET", vary=["etcdserver", "storage"])
    yield row("kv/put", {"key": folder["key"], "value": b64("init_dir")})
    yield row("kv/put", {**route, "lease": 0, "prev_kv": True, "ignore_value": False, "ignore_lease": False})
    yield row("kv/range", {**folder, "limit": 0, "revision": 0, "sort_order": 0, "sort_target": 0})
    yield row(
        "kv/txn",
        {
            "compare": [{"key": route["key"], "target": "MOD", "result": "EQUAL", "mod_revision": "15"}],
            "success": [{"requestPut": route}],
        },
    )
    yield row("kv/deleterange", {"key": route["key"]})
    yield row("watch", {"create_request": {**folder, "start_revision": 15, "progress_notify": True}}, lines=2)


def users():
    yield row("auth/user/add", {"name": "root", "password": "x"})
    yield row("auth/user/add", {"name": "ann", "options": {"no_password": True}})
    for name in "root", "reader":
        yield row("auth/role/add", {"name": name})
        yield row("auth/user/grant", {"user": "root", "role": name})
    yield row("auth/role/grant", {"name": "reader", "perm": {"permType": "READWRITE", "key": b64("k")}})
    for path in "user/get", "role/get", "user/list", "role/list", "role/revoke", "user/revoke", "role/delete":
        yield row("auth/" + path, {"name": "root", "role": "reader", "key": b64("k")})
    yield row("auth/user/changepw", {"name": "root", "password": "y"})
    yield row("auth/user/delete", {"name": "ann"})
    yield row("auth/enable")
    for password in "xy":
        yield row("auth/authenticate", {"name": "root", "password": password}, vary=["token"])
    yield row("auth/disable")


def exchange(endpoint, path, body, method, headers, lines, vary):
    def mask(fields):
        return {
            name: "*" if name in ("cluster_id", "member_id", "raft_term", *vary) else value
            for name, value in fields.items()
            if value is not None or name in vary
        }

    with JsonClient(endpoint) as client:
        response = client.ask(path, body, method, headers)
        texts = [response.readline() for _ in range(lines)] or response.read().splitlines()
    return mask(
        {
            "request": f"{method} {path} {body}"[:160],
            "status": response.status,
            "headers": list(mask({name: response.getheader(name) for name in HEADERS}).values()),
            "body": [json.loads(text, object_hook=mask) if text[:1] == b"{" else text.decode() for text in texts],
        }
    )


def responses(program=None):
    with Cluster(1, ["--cors=*"]) as cluster:  # That is the default of etcd.
        cluster.program = program or cluster.program
        cluster.start()
        return [
            exchange(cluster.endpoints, *request)
            for part in (keys, invalid_requests, leases_and_locks, administration, apisix, users)
            for request in part()
        ]


@pytest.mark.core
def test_responses_are_those_of_etcd():
    if os.environ.get("KVD_REWRITE"):
        recorded = responses(require_program("etcd", "3.7"))
        GOLDEN.write_text("".join(json.dumps(response) + "\n" for response in recorded))
    expected = [json.loads(line) for line in GOLDEN.read_text().splitlines()]
    differences = [
        f"\n{etcd['request']}\n  etcd: {etcd[part]}\n  kvd:  {kvd[part]}"
        for etcd, kvd in zip(expected, responses(), strict=True)
        for part in etcd
        if etcd[part] != kvd[part]
    ]
    if differences:
        pytest.fail("".join(differences))
