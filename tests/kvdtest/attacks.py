"""Attacks by clients without credentials, and a member with users to try them on.

Each attack takes an Attacker and runs one round. Its connections stay open until the member closes them.
"""

import collections
import contextlib
import gzip
import json
import pathlib
import resource
import socket
import ssl
import threading

import pytest

from kvdtest.certificates import client_hello
from kvdtest.environment import TIMEOUT, uses_tls
from kvdtest.floods import indexed_headers, open_streams
from kvdtest.grpc_client import (
    DATA,
    END_HEADERS,
    HEADERS,
    PING,
    Connection,
    envelope,
    field,
    frame,
    header,
    request_headers,
    tls_of_kvctl,
)
from kvdtest.protos import etcd
from kvdtest.users import READWRITE, Client

WATCH = "/etcdserverpb.Watch/Watch"
REFLECTION = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"
ECHO = gzip.compress(field(1, "x" * 200_000) + field(7, ""))  # The response repeats the request's host.
OPEN_MAX = 6000


def allow_open_files(count):
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if most < count:
        pytest.skip(f"the limit of open files is {most}, too low")
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))


class Attacker:
    """Holds the connections of one attacker. With a `token`, the attacker is a user without permissions."""

    def __init__(self, member, addresses, token=None, open_max=OPEN_MAX):
        self.member, self.addresses, self.token = member, collections.deque(addresses), token
        self.sockets, self.open_max = collections.deque(), open_max

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for each in self.sockets:
            each.close()

    def connect(self, port=None, handshake=True):
        self.addresses.rotate()
        raw = socket.socket()
        try:
            raw.settimeout(TIMEOUT)
            raw.setsockopt(socket.IPPROTO_IP, 24, 1)  # IP_BIND_ADDRESS_NO_PORT
            raw.bind((self.addresses[0], 0))
            raw.connect(("127.0.0.1", port or self.member.client_port))
        except OSError:
            raw.close()
            raise
        secure = handshake and port is None and uses_tls()
        self.sockets.append(tls_of_kvctl().wrap_socket(raw, server_hostname="127.0.0.1") if secure else raw)
        if len(self.sockets) > self.open_max:
            self.sockets.popleft().close()
        return self.sockets[-1]

    def send_http2(self, frames):
        """Returns once the member has read the frames. It can't send any response body."""
        connection = Connection(self.connect(), window=0)
        connection.send(frames(connection) + frame(PING, 0, 0, b"the last"))
        while (received := connection.read_frame()) and received[3] != b"the last":
            pass

    def repeat(self, attack, rounds=1):
        for _ in range(rounds):
            with contextlib.suppress(ConnectionError, ssl.SSLError):  # The member may close any connection.
                attack(self)


def idle_watches(attacker, count=20):
    """A few bytes make the member count 60 kB for each stream, because HPACK repeats the token."""
    token = attacker.token or "x" * 3600
    block = bytes(0x80 | index for index in range(68, 62, -1)) + b"\xbe" * (60_000 // (len(token) + 40))
    frames = [frame(HEADERS, END_HEADERS, 1, indexed_headers(WATCH, token))]
    frames += [frame(HEADERS, END_HEADERS, 2 * number + 1, block) for number in range(1, count)]
    attacker.send_http2(lambda _: b"".join(frames))


def unread_echoes(attacker):
    """Compressed, each request has 300 bytes. Its response has 400 kB."""

    def frames(connection):
        # A first call with the token makes the connection count for that user.
        login = (
            connection.request(WATCH, b"", close=False, extra=[("token", attacker.token)]) if attacker.token else b""
        )
        options = {"compressed": True, "extra": [("grpc-encoding", "gzip")]}
        return login + b"".join(connection.request(REFLECTION, ECHO, **options) for _ in range(2))

    attacker.send_http2(frames)


def tiny_compressed_messages(attacker):
    block = request_headers(REFLECTION, extra=[("grpc-encoding", "gzip")])
    messages = envelope(gzip.compress(b""), compressed=True) * 240
    streams = (frame(HEADERS, END_HEADERS, n, block) + frame(DATA, 0, n, messages) for n in range(1, 20, 2))
    attacker.send_http2(lambda _: b"".join(streams))


def long_invalid_headers(attacker):
    fields = [(":method", "POST"), (":scheme", "http"), (":path", "/"), (":authority", "kvd"), ("origin", "x")]
    block = b"".join(header(name, value) for name, value in [*fields, ("grpc-timeout", "x" * 16_000)])
    attacker.send_http2(lambda _: b"".join(frame(HEADERS, END_HEADERS, n, block) for n in range(1, 300, 2)))


def reflection_requests(attacker):
    attacker.send_http2(lambda _: open_streams(REFLECTION, 1000, field(4, "kvd.v1.Admin")))


def post(path, body, length=None, token=""):
    head = f"POST {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: {token}\r\n"
    return f"{head}Content-Length: {length or len(body)}\r\n\r\n{body}".encode()


def wrong_json_login(attacker):
    login = json.dumps({"name": "guest", "password": "wrong"})
    attacker.connect().sendall(post("/v3/auth/authenticate", login, token="x" * 60_000))


def wrong_logins(attacker):
    login = etcd.AuthenticateRequest(name="nobody", password="wrong")
    attacker.send_http2(lambda _: open_streams("/etcdserverpb.Auth/Authenticate", 200, login))


def half_sent_admin_post(attacker):
    attacker.connect(attacker.member.admin_port).sendall(post("/metrics", '{"a":"' + "x" * 2_000_000, 2_500_000))


def half_sent_json_put(attacker):
    attacker.connect().sendall(post("/v3/kv/put", '{"key":"' + "x" * 1_000_000, 2_500_000))


def unread_scrapes(attacker):
    for port in attacker.member.admin_port, None:
        attacker.connect(port).sendall(b"GET /metrics HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n" * 10)


def first_byte_of_a_handshake(attacker):
    attacker.connect(handshake=False).sendall(b"\x16")


def stalled_handshake(attacker, hello=client_hello()):
    attacker.connect(handshake=False).sendall(hello)


@contextlib.contextmanager
def in_background(step, pause=0.05):
    """Calls `step` again and again until the block ends."""
    ending, errors = threading.Event(), []

    def run():
        try:
            while not ending.wait(pause):
                step()
        except Exception as error:
            errors.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        ending.set()
        thread.join()
    assert not errors, "the attack has stopped early"


def add_users(member):
    """Adds the user "app" with a large value, and "guest" without permissions. Returns both, logged in."""
    root = Client(member).enable()
    root.add_user("app", (READWRITE, "app/", "app0"))
    root.add_user("guest")
    root.do("KV/Put", key="app/large", value=b"x" * 200_000)
    return root.login("app"), root.login("guest")


def use_the_store(member):
    """Logs in on a new connection, and expects small and large reads, writes and events to succeed."""
    app = Client(member).login("app")
    with app.open(WATCH, etcd.WatchRequest(create_request={"key": "app/event"})) as watch:
        assert watch.read_answer().created
        for size in 10, 100_000:
            app.do("KV/Put", key="app/event", value=b"x" * size)
            assert len(watch.read_answer().events[0].kv.value) == size
    assert len(app.do("KV/Range", key="app/large").kvs[0].value) == 200_000


def memory_cgroup_path(name):
    lines = [line.split(":", 2) for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines()]
    version1 = [path for _, controllers, path in lines if controllers == "memory"]
    # In version 2, a group with processes can't have limited children, so this one goes to the top.
    return pathlib.Path(f"/sys/fs/cgroup/memory{version1[0]}" if version1 else "/sys/fs/cgroup") / name


@contextlib.contextmanager
def memory_cgroup(name, limit):
    """Yields the prefix for a command that the kernel kills if it exceeds `limit` bytes."""
    group = memory_cgroup_path(name)
    try:
        group.mkdir()
    except OSError:
        pytest.skip("cannot create a cgroup (needs root)")
    try:
        version1 = group / "memory.limit_in_bytes"
        (version1 if version1.exists() else group / "memory.max").write_text(str(limit))
        yield ["sh", "-ec", f'echo $$ > {group}/cgroup.procs; exec "$@"', "-"]
    finally:
        group.rmdir()
