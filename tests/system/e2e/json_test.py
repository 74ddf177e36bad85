"""Tests HTTP/1 and JSON on the client port."""

import http.client
import json
import re
import socket
import subprocess

import pytest

from kvdtest.certificates import Authority
from kvdtest.cluster import Cluster, await_condition
from kvdtest.environment import TIMEOUT
from kvdtest.json_client import JsonClient, b64, next_result
from kvdtest.users import DENIED, READWRITE, Client

RANGE = b'POST /v3/kv/range HTTP/1.1\r\nHost: x\r\nContent-Length: 14\r\n\r\n{"key":"YQ=="}'
LAST = b"GET /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"


def chunk(data):
    return b"%x\r\n%s\r\n" % (len(data), data)


class Gateway:
    """Starts a member, and connects to its JSON API."""

    def __init__(self, stack):
        self.stack = stack

    def start(self, *flags):
        self.cluster = self.stack.enter_context(Cluster(1, flags)).start()
        self.member = self.cluster.members[0]
        return self.client()

    def client(self):
        return self.stack.enter_context(JsonClient(self.member.endpoint))

    def connect(self):
        connection = self.stack.enter_context(socket.create_connection(("127.0.0.1", self.member.client_port), TIMEOUT))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection

    def exchange(self, *parts):
        """Returns all bytes that the member sends until it closes the connection."""
        connection = self.connect()
        for part in parts:
            connection.sendall(part)
        with connection.makefile("rb") as file:
            return file.read()

    def codes(self, *parts):
        return [int(code) for code in re.findall(rb"HTTP/1.1 (\d+)", self.exchange(*parts))]


@pytest.fixture
def gateway(stack):
    return Gateway(stack)


@pytest.mark.core
def test_requests_on_one_connection(gateway):
    gateway.start()
    some = (
        RANGE
        + RANGE.replace(b"range", b"other")
        + RANGE.replace(b"{", b"[")
        + b"HEAD /version HTTP/1.1\r\nHost: x\r\n\r\n"
    )
    assert gateway.codes(some * 100 + LAST) == [200, 404, 400, 200] * 100 + [200]
    assert gateway.codes(*(bytes([byte]) for byte in some + LAST)) == [200, 404, 400, 200, 200]
    upgrade = RANGE.replace(b"Content", b"Connection: Upgrade\r\nUpgrade: h2c\r\nEmpty:\r\nContent")
    assert gateway.codes(upgrade + LAST) == [200, 200]
    for ambiguous in b"Content-Length: 3", b"Transfer-Encoding: chunked", b"Transfer-Encoding : chunked":
        assert gateway.codes(RANGE.replace(b"Content", ambiguous + b"\r\nContent") + LAST) == [400]
    old = gateway.exchange(b'POST /v3/lease/keepalive HTTP/1.0\r\nContent-Length: 8\r\n\r\n{"ID":1}')
    assert json.loads(old.split(b"\r\n\r\n")[1])["result"]["ID"] == "1"


@pytest.mark.core
def test_responses_arrive_while_the_request_continues(gateway):
    gateway.start().call("lease/grant", ID=1, TTL=600)
    connection = gateway.connect()
    connection.sendall(
        b"POST /v3/lease/keepalive HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\nExpect: 100-continue\r\n\r\n"
    )
    assert connection.recv(100) == b"HTTP/1.1 100 Continue\r\n\r\n"
    connection.sendall(chunk(b'{"ID":1}{"I'))
    response = http.client.HTTPResponse(connection)
    response.begin()
    assert next_result(response)["TTL"] == "600"
    connection.sendall(chunk(b'D":1}' + b'{"ID":1}' * 500))
    for _ in range(501):
        assert next_result(response)["TTL"] == "600"
    connection.sendall(chunk(b"{x}"))
    assert json.loads(response.read())["error"]["code"] == 3


def test_large_messages(gateway):
    client, value = gateway.start(), b64("x" * 1_500_000)
    watch = gateway.client().watch("a", range_end=b64("z"))
    for key in "abcdef":
        client.call("kv/put", key=b64(key), value=value)
        assert next_result(watch)["events"][0]["kv"]["value"] == value
    found = client.call("kv/range", key=b64("a"), range_end=b64("z"))
    assert [kv["value"] for kv in found["kvs"]] == [value] * 6


def test_400_watches_get_events_and_end_with_their_clients(gateway):
    client = gateway.start()
    watchers = [gateway.client() for _ in range(400)]
    watches = [watcher.watch("k") for watcher in watchers]

    def reports(count):
        return b"mvcc_watcher_total %d\n" % count in client.ask("/metrics", method="GET").read()

    await_condition("400 watchers", lambda: reports(400))
    for value in "1", "2":
        gateway.cluster.kvctl("put", "k", value)
        for watch in watches:
            assert next_result(watch)["events"][0]["kv"]["value"] == b64(value)
    for watcher in watchers[1:]:
        watcher.close()
    await_condition("the watchers to end", lambda: reports(1))
    assert gateway.member.stop() == 0
    assert json.loads(watches[0].read())["error"]["code"] == 14


def test_a_client_that_disconnects_leaves_the_queue_of_a_lock(gateway):
    client, waiter = gateway.start(), gateway.client()
    for lease in 1, 2:
        client.call("lease/grant", ID=lease, TTL=600)
    client.call("lock/lock", name=b64("l"), lease=1)
    waiter.request("POST", "/v3/lock/lock", json.dumps({"name": b64("l"), "lease": 2}))
    await_condition("the waiter's key", lambda: "kvs" in client.call("kv/range", key=b64("l/2")))
    waiter.close()
    await_condition("its deletion", lambda: "kvs" not in client.call("kv/range", key=b64("l/2")))


def test_errors_do_not_repeat_the_request(gateway):
    client = gateway.start()
    for path, body in (
        ("auth/authenticate", '{"password":"canary"x}'),
        ("auth/authenticate", '{"password":canary}'),
        ("auth/authenticate", '{"password":"canary'),
        ("kv/put", '{"value":"canary!"}'),
        ("kv/put", '{"lease":"canary"}'),
        ("watch", '{"create_request":"canary"}'),
    ):
        response = client.ask("/v3/" + path, body)
        assert response.status == 400
        assert b"canary" not in response.read()
    assert "canary" not in gateway.member.log()


def test_flags(gateway):
    gateway.start(
        "--cors=https://a.example,https://b.example",
        "--host-whitelist=127.0.0.1,kvd.example,::1",
        "--enable-grpc-gateway=false",
    )
    for host, status in ("KVD.example:1", 200), ("[::1]:1", 200), ("kvd.example.org", 421), ("", 421):
        assert gateway.client().ask("/health", None, "GET", {"Host": host}).status == status
    for origin, allowed in ("https://b.example", "https://b.example"), ("https://c.example", None):
        response = gateway.client().ask("/health", None, "OPTIONS", {"Origin": origin})
        assert response.getheader("Access-Control-Allow-Origin") == allowed
    assert gateway.client().ask("/v3/kv/range", {}).status == 404
    gateway.cluster.kvctl("put", "k", "v", endpoints=f"localhost:{gateway.member.client_port}")


def test_a_process_that_is_no_member_says_so(gateway, new_cluster):
    gateway.member = new_cluster(3).members[0]
    gateway.member.start()

    def status():
        try:
            return gateway.client().ask("/health", method="GET").status
        except ConnectionError:
            return None

    assert await_condition("a response", status) == 503
    assert json.load(gateway.client().ask("/v3/kv/range", {}))["code"] == 14


def test_curl_over_tls(new_cluster):
    cluster = new_cluster(1)
    cluster.client_scheme = "https"
    ca, member = Authority(cluster.folder / "ca"), cluster.members[0]
    pair = ca.issue("server")
    member.start(
        f"--cert-file={pair.cert}",
        f"--key-file={pair.key}",
        "--host-whitelist=other.example",
        f"--trusted-ca-file={ca.cert}",
        "--cors=https://good.example",
        "--client-cert-auth",
    )
    member.await_log("ready to serve")
    Client(member, tls=ca.context(pair)).enable().add_user("server", (READWRITE, "k"))  # The common name.
    for version in "2", "1.1":

        def curl(status, path, body=None, *flags):
            output = subprocess.run(
                [
                    "curl",
                    "-sS",
                    "--noproxy",
                    "*",
                    f"--http{version}",
                    "--cacert",
                    ca.cert,
                    *flags,
                    "--cert",
                    pair.cert,
                    "--key",
                    pair.key,
                    "-w",
                    "|%{http_version} %{http_code}",
                    *([] if body is None else ["-d", "@-"]),
                    f"https://{member.endpoint}{path}",
                ],
                input=json.dumps(body),
                stdout=subprocess.PIPE,
                text=True,
                check=True,
                timeout=TIMEOUT,
            ).stdout
            text, _, result = output.rpartition("|")
            assert result == f"{version} {status}"
            return text

        key, value = {"key": b64("k")}, b64(version * 500_000)
        curl(200, "/v3/kv/put", {**key, "value": value})
        assert json.loads(curl(200, "/v3/kv/range", key))["kvs"][0]["value"] == value
        assert json.loads(curl(400, "/v3/kv/put", {}))["code"] == 3
        assert "result" in json.loads(curl(200, "/v3/lease/keepalive", {"ID": 1}))
        lines = curl(200, "/v3/watch", {"create_request": key}, "-H", "Grpc-Timeout: 1S").splitlines()
        assert [list(json.loads(line)) for line in lines] == [["result"], ["error"]]
        assert curl(200, "/readyz") == "ok\n"
        assert "etcd_server_has_leader 1" in curl(200, "/metrics")
        curl(200, "/version", None, "--head")
        curl(404, "/other")
        assert DENIED in curl(403, "/v3/kv/range", {"key": b64("other")})
        curl(200, "/v3/kv/range", key, "-H", "Origin: https://good.example")
        curl(403, "/v3/kv/range", key, "-H", "Origin: https://evil.example")
        # These are refused while curl is still sending.
        large = {**key, "value": b64("x" * 5_000_000)}
        curl(403, "/v3/kv/put", large, "-H", "Origin: https://evil.example")
        assert "larger than" in curl(429, "/v3/kv/put", large)
