"""Attacks with HTTP/1 and JSON. Run: python3 tests/hostile/json_test.py (see siege.py)."""

import contextlib
import json
import random
import socket
import time
import unittest

from grpc_client import DATA, END_HEADERS, END_STREAM, HEADERS, Connection, connect, frame, header
from siege import LONGEST_WAIT, STRICT, Siege

from json_client import JsonClient, b64  # siege has added its folder to the path.

LARGE = json.dumps({"key": b64("large")}).encode()


def post(path, body):
    return b"POST /v3/%s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s" % (path.encode(), len(body), body)


def streams(method, path, body=b""):
    """The frames of 1000 requests over HTTP/2."""
    headers = header(":method", method) + header(":scheme", "http") + header(":path", path)
    return b"".join(frame(HEADERS, END_HEADERS, stream, headers) + frame(DATA, END_STREAM, stream, body)
                    for stream in range(1, 2000, 2))


class JsonAttacksTest(unittest.TestCase):
    def setUp(self):
        self.attackers = self.enterContext(contextlib.ExitStack())
        self.cluster = self.enterContext(Siege()).cluster

    def attack(self, data, connections=1, http2=False):
        """Sends `data` on each of some new connections, and reads no response. The member may close them."""
        for _ in range(connections):
            endpoint = self.cluster.endpoints
            attacker = Connection(endpoint, 0, timeout=5).socket if http2 else connect(endpoint, 5, None)
            with contextlib.suppress(OSError):
                self.attackers.enter_context(attacker).sendall(data)
        began = time.monotonic()
        with JsonClient(self.cluster.endpoints) as client:
            client.call("kv/put", key=b64("other"))
        if STRICT:
            self.assertLess(time.monotonic() - began, LONGEST_WAIT)
        return attacker

    def test_unread_responses(self):
        self.cluster.kvctl("put", "large", stdin="x" * 1_000_000)
        self.attack(post("kv/range", LARGE) * 100, 300)
        self.attack(streams("POST", "/v3/kv/range", LARGE), http2=True)

    def test_incomplete_requests(self):
        slow = self.attack(b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n"
                           b"GET /livez HTTP/1.1\r\nHost: x\r\nX: " + b"x" * 15_000, 100)
        self.attack(post("kv/put", b'{"value":"' + b"x" * 2_700_000)[:-1], 330)
        slow.settimeout(60)
        with contextlib.suppress(ConnectionError):
            while slow.recv(1000):  # Ends at the time limit for headers.
                pass

    def test_refused_requests_that_never_end(self):
        headers = (header(":method", "POST") + header(":scheme", "http") + header(":path", "/v3/kv/put") +
                   header("grpc-timeout", "never") + header("token", "x" * 16_000))
        self.attack(b"".join(frame(HEADERS, END_HEADERS, stream, headers) for stream in range(1, 2000, 2)),
                    70, http2=True)

    def test_many_small_requests(self):
        self.attack(post("watch", b"{}" * 30_000), 20)
        self.attack(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n" * 3000, 20)
        self.attack(streams("GET", "/metrics"), 5, http2=True)
        self.attack(streams("POST", "/v3/kv/txn", b'{"compare":[' + b"{}," * 300 + b"{}]}"), 10, http2=True)

    def test_expensive_json(self):
        with JsonClient(self.cluster.endpoints) as client:
            for body in (b'{"compare":' + b"[" * 1_000_000 + b"]" * 1_000_000 + b"}",
                         b'{"success":[{"request_txn":' * 50_000 + b"{}" + b"}]}" * 50_000,
                         b'{"compare":[' + b"{}," * 300_000 + b"{}]}",
                         b'{"unknown":[' + b"1," * 50_000 + b"1]}",
                         b'{"compare":[{"version":' + b"9" * 2_000_000 + b"}]}"):
                response = client.ask("/v3/kv/txn", body)
                self.assertEqual(response.status, 400, response.read())

    def test_damaged_requests(self):
        dice = random.Random(1)
        txn = b'{"compare":[{"key":"YQ==","target":"MOD","mod_revision":1}],"success":[{"request_put":{"key":"YQ"}}]}'
        watch = (b"POST /v3/watch HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nTransfer-Encoding: chunked\r\n\r\n"
                 b'15\r\n{"create_request":{}}\r\n0\r\nA: b\r\n\r\n')

        def damage(data):
            at, source = dice.randrange(len(data)), dice.randrange(len(data))
            new = dice.choice([data[source:source + dice.randrange(9)], dice.randbytes(1), b"null", b"-1e99"])
            return data[:at] + new + data[at + dice.randrange(9):]

        with JsonClient(self.cluster.endpoints) as client:
            for _ in range(1000):
                response = client.ask("/v3/kv/txn", damage(txn))
                self.assertIn(response.status, (200, 400), json.load(response))
                with connect(self.cluster.endpoints, 60, None) as attacker, contextlib.suppress(ConnectionError):
                    attacker.sendall(damage(b"GET /livez?a=%41 HTTP/1.1\r\nHost: x\r\n\r\n" + watch))
                    attacker.shutdown(socket.SHUT_WR)
                    while attacker.recv(1000):
                        pass


if __name__ == "__main__":
    unittest.main()
