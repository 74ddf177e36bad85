"""Attacks with HTTP/1 and JSON."""

import contextlib
import json
import random
import socket
import time

import pytest

from kvdtest import websocket
from kvdtest.environment import SANITIZED, STRICT, TIMEOUT
from kvdtest.grpc_client import DATA, END_HEADERS, END_STREAM, HEADERS, Connection, connect, frame, header
from kvdtest.json_client import JsonClient, b64
from kvdtest.siege import LONGEST_WAIT, Siege

LARGE = json.dumps({"key": b64("large")}).encode()


def post(path, body):
    return b"POST /v3/%s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s" % (path.encode(), len(body), body)


def streams(method, path, body=b""):
    """The frames of 1000 requests over HTTP/2."""
    headers = header(":method", method) + header(":scheme", "http") + header(":path", path)
    return b"".join(
        frame(HEADERS, END_HEADERS, stream, headers) + frame(DATA, END_STREAM, stream, body)
        for stream in range(1, 2000, 2)
    )


@pytest.fixture
def attackers(stack):
    """Keeps their connections open until the siege has made its last checks."""
    return stack.enter_context(contextlib.ExitStack())


@pytest.fixture
def cluster(stack, attackers):
    return stack.enter_context(Siege()).cluster


def attack(attackers, cluster, data, connections=1, http2=False):
    """Sends `data` on each of some new connections, and reads no response. The member may close them."""
    for _ in range(connections):
        endpoint = cluster.endpoints
        attacker = Connection(endpoint, 0, timeout=5).socket if http2 else connect(endpoint, 5, None)
        with contextlib.suppress(OSError):
            attackers.enter_context(attacker).sendall(data)
    began = time.monotonic()
    with JsonClient(cluster.endpoints) as client:
        client.call("kv/put", key=b64("other"))
    if STRICT:
        assert time.monotonic() - began < LONGEST_WAIT
    return attacker


def test_unread_responses(attackers, cluster):
    cluster.kvctl("put", "large", stdin="x" * 1_000_000)
    attack(attackers, cluster, post("kv/range", LARGE) * 100, 300)
    attack(attackers, cluster, streams("POST", "/v3/kv/range", LARGE), http2=True)


def test_incomplete_requests(attackers, cluster):
    slow = attack(
        attackers,
        cluster,
        b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\nGET /livez HTTP/1.1\r\nHost: x\r\nX: " + b"x" * 15_000,
        100,
    )
    attack(attackers, cluster, post("kv/put", b'{"value":"' + b"x" * 2_700_000)[:-1], 330)
    slow.settimeout(60)
    with contextlib.suppress(ConnectionError):
        while slow.recv(1000):  # Ends at the time limit for headers.
            pass


def test_refused_requests_that_never_end(attackers, cluster):
    headers = (
        header(":method", "POST")
        + header(":scheme", "http")
        + header(":path", "/v3/kv/put")
        + header("grpc-timeout", "never")
        + header("token", "x" * 16_000)
    )
    attack(
        attackers,
        cluster,
        b"".join(frame(HEADERS, END_HEADERS, stream, headers) for stream in range(1, 2000, 2)),
        70,
        http2=True,
    )


def test_many_small_requests(attackers, cluster):
    attack(attackers, cluster, post("watch", b"{}" * 30_000), 20)
    attack(attackers, cluster, b"GET / HTTP/1.1\r\nHost: x\r\n\r\n" * 3000, 20)
    attack(attackers, cluster, streams("GET", "/metrics"), 5, http2=True)
    attack(attackers, cluster, streams("POST", "/v3/kv/txn", b'{"compare":[' + b"{}," * 300 + b"{}]}"), 10, http2=True)


def test_floods_over_websocket(attackers, cluster):
    def flood(first_byte, payload, frames, connections, **options):
        data = websocket.upgrade() + websocket.frame(first_byte, payload, **options) * frames
        attack(attackers, cluster, data, connections)

    text = websocket.FINAL | websocket.TEXT
    flood(websocket.FINAL | websocket.PING, b"x" * 125, 50_000, 10)
    flood(text, b"", 300_000, 10)
    flood(text, b'{"progress_request":{}}', 3000, 20)
    flood(text, b'{"x":"' + b"x" * 2_000_000, 1, 330, length=2_700_000)
    flood(text, b'{"create_request":%s}' % LARGE, 5, 300)
    # Nobody reads these events. With a sanitizer, each of them takes tens of seconds to encode.
    for _ in range(2 if SANITIZED else 10):
        cluster.kvctl("put", "large", f"--keepalive-timeout={TIMEOUT}s", stdin="x" * 1_000_000, timeout=f"{TIMEOUT}s")


def test_expensive_json(cluster):
    with JsonClient(cluster.endpoints) as client:
        for body in (
            b'{"compare":' + b"[" * 1_000_000 + b"]" * 1_000_000 + b"}",
            b'{"success":[{"request_txn":' * 50_000 + b"{}" + b"}]}" * 50_000,
            b'{"compare":[' + b"{}," * 300_000 + b"{}]}",
            b'{"unknown":[' + b"1," * 50_000 + b"1]}",
            b'{"compare":[{"version":' + b"9" * 2_000_000 + b"}]}",
        ):
            response = client.ask("/v3/kv/txn", body)
            answer = response.read()
            assert response.status == 400, answer


def test_damaged_requests(cluster):
    dice = random.Random(1)
    txn = b'{"compare":[{"key":"YQ==","target":"MOD","mod_revision":1}],"success":[{"request_put":{"key":"YQ"}}]}'
    watch = (
        b"POST /v3/watch HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nTransfer-Encoding: chunked\r\n\r\n"
        b'15\r\n{"create_request":{}}\r\n0\r\nA: b\r\n\r\n'
    )

    def damage(data):
        at, source = dice.randrange(len(data)), dice.randrange(len(data))
        new = dice.choice([data[source : source + dice.randrange(9)], dice.randbytes(1), b"null", b"-1e99"])
        return data[:at] + new + data[at + dice.randrange(9) :]

    with JsonClient(cluster.endpoints) as client:
        for _ in range(1000):
            response = client.ask("/v3/kv/txn", damage(txn))
            answer = json.load(response)
            assert response.status in (200, 400), answer
            with connect(cluster.endpoints, 60, None) as attacker, contextlib.suppress(ConnectionError):
                attacker.sendall(damage(b"GET /livez?a=%41 HTTP/1.1\r\nHost: x\r\n\r\n" + watch))
                attacker.shutdown(socket.SHUT_WR)
                while attacker.recv(1000):
                    pass
