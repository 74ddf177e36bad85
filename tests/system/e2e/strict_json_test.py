"""kvd.v1's JSON uses all of a request or refuses it, while etcd's JSON stays lenient."""

import gzip
import json
import re
import socket

import pytest

from kvdtest.cluster import Cluster
from kvdtest.environment import ROOT, TIMEOUT
from kvdtest.grpc_client import Connection, field
from kvdtest.json_client import JsonClient, b64, next_result
from kvdtest.websocket import CLOSE, FINAL, TEXT, frame, read_frame, upgrade

pytestmark = pytest.mark.xdist_group("strict_json")

PUT = '{"key": "YQ==", "value": "Yg=="}'
PATHS = re.findall(r'"(kvd/[a-z/]+)", "kvd\.v1\.', (ROOT / "server/api/rpc/json_paths.h").read_text())


@pytest.fixture(scope="module")
def member():
    with Cluster(1).start() as cluster:
        yield cluster.members[0]


@pytest.fixture
def client(member):
    with JsonClient(member.endpoint) as connection:
        yield connection


def revision(client):
    return client.call("kvd/kv/batchget")["revision"]


def refusal(client, path, body):
    """Returns the message, after checking that the request had no effect."""
    before = revision(client)
    response = client.ask(path, body)
    assert response.status == 400, (path, body)
    answer = json.load(response)
    error = answer.get("error", answer)
    assert (error["code"], revision(client)) == (3, before)
    return error["message"]


def test_every_route_names_an_unknown_field_or_query_parameter(client):
    assert {"kvd/kv/put", "kvd/kv/watch", "kvd/status", "kvd/browse/value"} <= set(PATHS)
    for path in PATHS:
        for version in "v3", "v3beta":
            assert 'unknown field "colour"' in refusal(client, f"/{version}/{path}", {"colour": None})
        assert 'query parameter "ttl"' in refusal(client, f"/v3/{path}?ttl=30", "{}")


@pytest.mark.parametrize(
    ("method", "body", "cause"),
    [
        ("put", '{"key": "YQ==", "ttl_seconds": 30}', '"ttl_seconds"; the fields of kvd.v1.PutRequest are: key, value'),
        ("putwithttl", '{"key": "YQ==", "ttl_seconds": "30s"}', "ttl_seconds must be a whole number"),
        ("putwithttl", r'{"key": "YQ==", "ttl_seconds": "3\n0"}', "ttl_seconds must be a whole number"),
        (
            "batch",
            '{"writes": [{"put": {"key": "YQ=="}}, {"put": {"key": "Yg==", "if_mod_revision": 0}}]}',
            '"writes[1].put.if_mod_revision"',
        ),
        ("scan", '{"span": {"first": "YQ==", "last": "Yg=="}}', '"span.last"'),
        ("put", '{"key": "YQ==", "Value": "Yg=="}', '"Value"'),
        ("put", '{"key": "YQ==", "": {"value": "Yg=="}}', 'unknown field ""'),
        ("put", '{"key": "YQ==", "key": "Yg=="}', "key appears more than once"),
        ("put", '{"key": "YQ==", "if_mod_revision": 1, "ifModRevision": null}', "if_mod_revision appears more"),
        ("batch", '{"writes": [{"put": {"key": "YQ=="}}], "writes": []}', "writes appears more"),
        ("putwithttl", '{"key": "YQ==", "ttl_seconds": 9, "keep_ttl": true}', "keep_ttl cannot be combined with ttl_"),
        ("batch", '{"writes": [{"put": {"key": "YQ=="}, "delete": {"key": "Yg=="}}]}', "writes[0].delete cannot be"),
        ("batchget", '{"keys": ["YQ==", null]}', "keys[1] must not be null"),
        ("batchget", '{"keys": ' + "[" * 5000, "keys[0] must not be a list"),
        ("put", '{"key": "YQ==", "if_mod_revision": []}', "if_mod_revision must not be a list"),
        ("put", '{"key": "YQ==", "value": {}}', "value must not be an object"),
        ("scan", '{"span": "YQ=="}', "span must be an object"),
        ("putwithttl", '{"key": "YQ==", "ttl_seconds": 1.5}', "ttl_seconds"),
        ("putwithttl", '{"key": "YQ==", "ttl_seconds": "30s"}', "ttl_seconds"),
        ("put", '{"key": "YQ==", "if_mod_revision": ""}', "if_mod_revision"),
        ("put", '{"key": "YQ==", "value": "hello world"}', "value"),
        ("put", PUT + "\n" + PUT, "after the JSON object, near byte 34"),
        ("put", json.dumps({"key": "YQ==", "value": "AAAA" * 1000}) + "x", "near byte 4029"),
        ("put", json.dumps({"key": "YQ==", "value": "AAAA" * 1000 + "!"}), "value"),
        ("put", PUT + "&ttl=30", "after the JSON object"),
        ("put", PUT + "\0" + PUT, "not a valid JSON object"),
        ("watch", '{"key": "YQ=="} {"key": "Yg=="}', "after the JSON object"),
        ("put", f"[{PUT}]", "must be a JSON object"),
        ("put", "null", "must be a JSON object"),
        ("put", PUT[:-1], "not valid JSON near byte 32"),
        ("put", PUT.encode("utf-16"), "UTF-8"),
        ("put", gzip.compress(PUT.encode(), mtime=0), "uncompressed"),
    ],
    ids=lambda value: ascii(value)[:40],
)
def test_input_that_would_be_dropped_is_refused(client, method, body, cause):
    assert cause in refusal(client, f"/v3/kvd/kv/{method}", body)


def test_an_error_does_not_quote_a_password(client):
    for body in '{"password": "hunter2', '{"password": hunter2}', '{"pasword": "hunter2"}', '{"password": ["hunter2"]}':
        assert "hunter2" not in refusal(client, "/v3/kvd/kv/authenticate", body)


def test_ordinary_forms_of_a_request_have_the_same_effect(client):
    value = b64("v" * 90)
    clean = json.dumps({"key": b64("form"), "value": value, "ttl_seconds": 600}, indent=2)
    for body in (
        "\ufeff" + clean,
        "\r\n\r\n\t" + clean.replace("\n", "\r\n") + "\r\n\r\n",
        clean.replace("ttl_seconds", "ttlSeconds").replace("600", '"600"'),
        clean.replace(value, value[:76] + "\\n" + value[76:]),  # As base64(1) prints it.
        clean.replace("600", '600, "keep_ttl": null, "if_mod_revision": null'),
    ):
        client.call("kvd/kv/delete", key=b64("form"))
        response = client.ask("/v3/kvd/kv/putwithttl", body.encode())
        assert "revision" in json.load(response), body
        pair = client.call("kvd/kv/get", key=b64("form"))["pair"]
        assert (pair["value"], pair["expires"]) == (value, True)
    for body in "", " \r\n":
        assert "revision" in json.load(client.ask("/v3/kvd/kv/batchget", body))


def test_etcds_json_and_protobuf_stay_lenient(client, member):
    response = client.ask("/v3/kv/put?ttl=30", '{"key": "YQ==", "ttl_seconds": 30} {"second": 1}')
    assert "header" in json.load(response)
    assert next_result(client.ask("/v3/watch", {"create_request": {"key": "YQ==", "colour": 1}}))["created"]
    with Connection(member.endpoint) as connection:
        assert connection.call("/kvd.v1.KV/Put", field(1, "a") + field(99, 30)).revision > 0


def over_websocket(member, method, *messages):
    """Returns the last message and the payload of the close frame."""
    with socket.create_connection(("127.0.0.1", member.client_port), TIMEOUT) as raw, raw.makefile("rb") as stream:
        frames = [frame(FINAL | TEXT, message.encode()) for message in messages]
        raw.sendall(upgrade(f"/v3/kvd/kv/{method}") + b"".join(frames))
        while stream.readline().strip():
            pass
        while (received := read_frame(stream))[0] != FINAL | CLOSE:
            last = json.loads(received[1])
        return last, received[1]


def test_websocket_drops_nothing_either(member):
    policy_violation = (1008).to_bytes(2, "big")
    last, close = over_websocket(member, "put", '{"key": "YQ==", "ttl_seconds": 30}')
    assert ('"ttl_seconds"' in last["message"], close) == (True, policy_violation)
    assert "after the JSON object" in over_websocket(member, "put", PUT + PUT)[0]["message"]
    assert "one request" in over_websocket(member, "watch", '{"key": "YQ=="}', '{"key": "Yg=="}')[0]["error"]["message"]
    # The first put is applied, so it must not get an error.
    last, close = over_websocket(member, "put", PUT, PUT)
    assert "revision" in last and close.startswith(policy_violation) and b"not executed" in close
    assert over_websocket(member, "put", PUT)[1] == (1000).to_bytes(2, "big")
