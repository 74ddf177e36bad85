"""The JSON API over WebSocket. The messages of etcd 3.7 are in golden/websocket-3.7.jsonl. KVD_REWRITE=1 records
them again."""

import contextlib
import json
import os
import ssl

import pytest

from kvdtest.certificates import Authority
from kvdtest.environment import TIMEOUT
from kvdtest.grpc_client import connect
from kvdtest.json_client import b64
from kvdtest.printed import assert_generated
from kvdtest.programs import require_program
from kvdtest.users import READ, Client
from kvdtest.websocket import BINARY, CLOSE, CONTINUATION, FINAL, PING, PONG, TEXT, frame, read_frame, upgrade

library = pytest.importorskip("websocket")
CREATE = json.dumps({"create_request": {"key": b64("k")}}).encode()


@pytest.fixture
def open_socket(stack):
    def opened(member, path="watch", scheme="ws", **options):
        os.environ["no_proxy"] = "*"
        url = f"{scheme}://{member.endpoint}/v3/{path}"
        socket = library.create_connection(url, TIMEOUT, skip_utf8_validation=True, **options)
        stack.callback(socket.shutdown)
        return socket

    return opened


@contextlib.contextmanager
def raw(member, data):
    """Sends the data, and yields the socket, the head of the response, and the rest as a file."""
    with connect(member.endpoint, TIMEOUT, None) as socket, socket.makefile("rb") as stream:
        socket.sendall(data)
        head = b""
        while (line := stream.readline()).strip():
            head += line
        yield socket, head.decode(), stream


def test_a_library_gets_the_messages_of_etcd(new_cluster, open_socket):
    cluster, lines, large = new_cluster(1, ["--bcrypt-cost=4"]), [], "x" * 1_000_000
    if os.environ.get("KVD_REWRITE"):
        cluster.program = require_program("etcd", "3.7")
    client = Client(member := cluster.start().members[0])

    def record(socket, request=None, opcode=TEXT):
        if request is not None:
            socket.send(json.dumps(request), opcode)
        got = socket.recv_frame()
        assert got.opcode == TEXT and got.data[-1:] != b"\n"
        while not got.fin:  # Only etcd may do that.
            assert os.environ.get("KVD_REWRITE")
            more = socket.recv_frame()
            got.fin, got.data = more.fin, got.data + more.data
        message = json.loads(got.data.decode().replace(b64(large), "LARGE"))
        for varies in "cluster_id", "member_id", "raft_term":
            message.get("result", {}).get("header", {}).pop(varies, None)
        lines.append(json.dumps(message, sort_keys=True) + "\n")

    watch, create = open_socket(member), {"create_request": {"key": b64("k"), "prev_kv": True}}
    record(watch, create)
    for value in "small", "y" * 200, large:
        client.do("KV/Put", key="k", value=value)
        record(watch)
    record(watch, {"progress_request": {}}, BINARY)
    record(watch, {"cancel_request": {"watch_id": 0}})
    client.do("KV/Compact", revision=4)
    record(watch, {"create_request": {"key": b64("k"), "start_revision": 2}})
    record(watch)

    client.do("Lease/LeaseGrant", ID=7, TTL=1000)
    renewals = open_socket(member, "lease/keepalive")
    for lease in 7, 8, 7:
        record(renewals, {"ID": lease})

    client.enable().add_user("ann", (READ, "k"))
    record(open_socket(member), create)
    as_ann = open_socket(member, header=[f"Sec-WebSocket-Protocol: Bearer, {client.login('ann').token}"])
    record(as_ann, create)
    record(as_ann, {"create_request": {"key": b64("other")}})
    assert_generated("tests/system/e2e/golden/websocket-3.7.jsonl", "".join(lines))


def test_with_tls_a_login_and_methods_that_take_one_request(new_cluster, open_socket):
    cluster = new_cluster(1, ["--bcrypt-cost=4"])
    ca, member = Authority(cluster.folder / "ca"), cluster.members[0]
    pair, cluster.client_scheme = ca.issue("server"), "https"
    member.start(f"--cert-file={pair.cert}", f"--key-file={pair.key}")
    member.await_log("ready to serve")
    root = Client(member, tls=ca.context()).enable()
    options = {
        "scheme": "wss",
        "sslopt": {"ca_certs": ca.cert, "cert_reqs": ssl.CERT_REQUIRED},
        "suppress_origin": True,
    }
    for login, text, code in (root.token, "revision", 1000), ("wrong", "invalid auth token", 1008):
        put = open_socket(member, "kv/put", header=[f"Authorization: {login}"], **options)
        put.send(json.dumps({"key": b64("k")}))
        assert text in put.recv() and put.recv_frame().data == code.to_bytes(2, "big")
    observer = open_socket(member, "election/observe", subprotocols=["Bearer", root.token], **options)
    observer.send(json.dumps({"name": b64("e")}))
    root.do("/v3electionpb.Election/Campaign", name="e", value="winner")
    assert b64("winner") in observer.recv()
    assert member.stop() == 0
    assert "error" in observer.recv() and observer.recv_frame().data == (1001).to_bytes(2, "big")


def test_the_handshake_has_the_checks_of_a_post(new_cluster):
    member = new_cluster(1, ["--cors=https://app.example", "--host-whitelist=x"]).start().members[0]
    for request, code in (
        (upgrade(more="Origin: https://app.example\r\n"), 101),
        (upgrade("/v3beta/watch", "Sec-WebSocket-Extensions: permessage-deflate\r\n"), 101),
        (upgrade(more="Origin: https://evil.example\r\n"), 403),
        (upgrade("/v3/watch.js", "Origin: https://evil.example\r\n"), 403),
        (upgrade().replace(b"Host: x", b"Host: evil.example"), 421),
        (upgrade().replace(b"13", b"8"), 426),
        (upgrade().replace(b"dGhl", b""), 400),
        (upgrade(more="Content-Length: 2\r\n") + b"{}", 501),
        (upgrade("/version"), 200),
    ):
        with raw(member, request) as (_, head, _):
            assert head.startswith(f"HTTP/1.1 {code} ") and "Extensions" not in head, request
            assert ("s3pPLMBiTxaQ9kYGzzhZRbK+xOo=" in head) == (code == 101)


def test_bad_frames_close_only_their_connection(new_cluster):
    member = new_cluster(1).start().members[0]
    fragments = frame(TEXT, CREATE[:5]) + frame(FINAL | PING, b"hi") + frame(FINAL | CONTINUATION, CREATE[5:])
    with raw(member, upgrade() + fragments) as (_, _, honest):
        assert read_frame(honest) == (FINAL | PONG, b"hi") and b"created" in read_frame(honest)[1]
        for data, code in (
            (b"\x81\x02{}", 1002),
            (frame(FINAL | 0x40 | TEXT, b"{}"), 1002),
            (frame(FINAL | 3), 1002),
            (frame(FINAL | 11), 1002),
            (frame(PING), 1002),
            (frame(FINAL | PING, bytes(126)), 1002),
            (frame(FINAL | CONTINUATION), 1002),
            (frame(TEXT, b"{") + frame(TEXT, b"}"), 1002),
            (frame(FINAL | CLOSE, b"x"), 1002),
            (frame(FINAL | CLOSE, (1005).to_bytes(2, "big")), 1002),
            (frame(FINAL | CLOSE, b"\x03\xe8\xff"), 1007),
            (frame(FINAL | TEXT, b'{"\xed\xa0\x80'), 1007),
            (frame(FINAL | TEXT, b'{"\xc3'), 1007),
            (frame(FINAL | BINARY, length=1 << 62), 1009),
            (frame(TEXT, b" " * 2_000_000) + frame(CONTINUATION, length=2_000_000), 1009),
            (frame(FINAL | CLOSE, (4000).to_bytes(2, "big")), 4000),
            (frame(FINAL | CLOSE) + b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n", 1000),
        ):
            with raw(member, upgrade() + data) as (_, _, stream):
                kind, payload = read_frame(stream)
                assert (kind, int.from_bytes(payload[:2], "big"), stream.read()) == (FINAL | CLOSE, code, b""), data[
                    :20
                ]
        with raw(member, upgrade() + frame(FINAL | TEXT, CREATE[:-1])) as (_, _, stream):
            assert b"not a valid JSON" in read_frame(stream)[1]
        Client(member).do("KV/Put", key="k")
        assert b"events" in read_frame(honest)[1]


def test_a_pong_and_a_close_wait_for_the_end_of_a_large_event(new_cluster):
    member = new_cluster(1).start().members[0]
    with raw(member, upgrade() + frame(FINAL | TEXT, CREATE)) as (socket, _, stream):
        read_frame(stream)
        Client(member).do("KV/Put", key="k", value="x" * 1_500_000)
        stream.peek()
        socket.sendall(frame(FINAL | PING, b"hi") + frame(FINAL | CLOSE))
        assert json.loads(read_frame(stream)[1])["result"]["events"]
        assert [read_frame(stream)[0] for _ in range(2)] == [FINAL | PONG, FINAL | CLOSE]
