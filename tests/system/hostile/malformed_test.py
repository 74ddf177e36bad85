"""Requests that RFC 9112 (HTTP/1.1) and RFC 9113 (HTTP/2) forbid, and unusual ones that they allow."""

import contextlib
import re

import pytest

from kvdtest.environment import TIMEOUT
from kvdtest.grpc_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    GOAWAY,
    HEADERS,
    RST_STREAM,
    Connection,
    connect,
    envelope,
    frame,
    header,
)
from kvdtest.protos import etcd

LINE, HOST, BODY = b"POST /v3/kv/put HTTP/1.1", b"Host: kvd", b'{"key":"YQ=="}'
LENGTH, CHUNKED = b"Content-Length: 14", b"Transfer-Encoding: chunked"
CHUNKS = b"e\r\n" + BODY + b"\r\n0\r\n\r\n"
LAST = b"GET /livez HTTP/1.1\r\nHost: kvd\r\nConnection: close\r\n\r\n"


def http1(*lines, body=BODY):
    return b"\r\n".join([*lines, b"", body])


def allowed_http1():
    """Yields puts."""
    for line in (
        b"\r\n\r\n" + LINE,
        b"POST http://kvd:1/v3/kv/put HTTP/1.1",
        b"POST /v3/kv/%70ut?a=/?:@ HTTP/1.1",
        b"POST HTTPS://[::1]/v3/kv/put?a HTTP/1.1",
    ):
        yield http1(line, HOST, LENGTH)
    yield http1(b"POST /v3/kv/put HTTP/1.0", b"Connection: Keep-Alive", LENGTH)
    for host in b"", b"kvd:", b"[::1]:2379", b"[fe80::1%25eth0]", b"a_b.example.:0", b"10.0.0.1":
        yield http1(LINE, b"hOST:" + host, LENGTH)
    for other in (
        b"Empty:",
        b"X: \xff\ta ",
        b"!#$%&'*+-.^_`|~: a",
        LENGTH,
        b"Connection: ,Upgrade,\r\nUpgrade: h2c",
        b"X: " + b"x" * 16_000,
    ):
        yield http1(LINE, HOST, other, LENGTH)
    yield http1(LINE, HOST, b"content-length:\t014 ")
    yield http1(LINE, HOST, LENGTH) + b"\r\n"
    yield http1(LINE, HOST, b"transfer-encoding:CHUNKED ", body=CHUNKS)
    for chunks in (
        b"00E\r\n%s\r\n000\r\n\r\n",
        b'e;a;b=c;d="\\" ;"\r\n%s\r\n0;e\r\n\r\n',
        b"e ; a = b\r\n%s\r\n0\r\n\r\n",
        b"2\r\n\r\n\r\ne\r\n%s\r\n1\r\n\n\r\n0\r\n\r\n",
        b"e\r\n%s\r\n0\r\nA: b\r\nConnection: close\r\n\r\n",
    ):
        yield http1(LINE, HOST, CHUNKED, body=chunks % BODY)


def forbidden_http1():
    """Yields a status code and a put."""
    for old, new in (
        (b"POST ", b" POST "),
        (b"POST ", b"POST  "),
        (b"POST ", b"POST\t"),
        (b"POST", b"PO(ST"),
        (b"POST", b"\nPOST"),
        (b"POST", b"\rPOST"),
        (b"POST", b"CONNECT"),
        (b"/v3", b"v3"),
        (b"/v3/kv/put", b"*"),
        (b"/v3", b"http:///v3"),
        (b"/v3", b"http://user@kvd/v3"),
        (b"put", b"put#a"),
        (b"put", b"put?%zz"),
        (b"put", b"put?\xff"),
        (b"put", b"put?\0"),
        (b"put", b"put?a b"),
        (b" HTTP", b"  HTTP"),
        (b"HTTP", b"http"),
        (b" HTTP/1.1", b""),
        (b"1.1", b"1.1 "),
        (b"1.1", b"1.10"),
        (b"1.1", b"2.0"),
        (b"1.1", b"0.9"),
        (b"1.1", b"1"),
    ):
        yield 400, http1(LINE.replace(old, new), HOST, LENGTH)
    yield 400, http1(LINE, LENGTH)
    yield 400, http1(b"POST http://kvd/v3/kv/put HTTP/1.1", LENGTH)
    yield 400, http1(LINE, b" " + HOST, LENGTH)
    for host in b"a b", b"a/b", b"user@kvd", b"kvd:x", b"kvd:1:2", b"[::1", b"[]", b"[::1,]", b"\xff":
        yield 400, http1(LINE, b"Host: " + host, LENGTH)
    for other in (
        HOST,
        b"Host: other",
        b"X : a",
        b": a",
        b"X",
        b"X\xff: a",
        b"X: a\0",
        b"X: a\rb",
        b"X: a\nY: b",
        b"X: a\x7f",
        b"X: a\r\n b",
        b"X: a\r",
        b"Content-Length: 3",
        CHUNKED,
    ):
        yield 400, http1(LINE, HOST, other, LENGTH)
    for length in b" : 14", b"\t: 14", b":", b": +14", b": -14", b": 0xe", b": 1 4", b": 14, 14", b": " + b"9" * 20:
        yield 400, http1(LINE, HOST, b"Content-Length" + length)
    for end in b"\n\n", b"\r\n\n", b"\n\r\n", b"\r\r\n\r\n", b"\r\n\rX":
        yield 400, http1(LINE, HOST, LENGTH).replace(b"\r\n\r\n", end)
    yield 400, http1(b"POST /v3/kv/put HTTP/1.0", HOST, CHUNKED, body=CHUNKS)
    yield 400, http1(LINE, HOST, LENGTH, CHUNKED, body=CHUNKS)
    yield 400, http1(LINE, HOST, CHUNKED, CHUNKED, body=CHUNKS)
    for coding in b"", b"identity", b"gzip", b"chunked, gzip", b"xchunked", b'"chunked"', b"chunked, chunked":
        yield 400, http1(LINE, HOST, b"Transfer-Encoding: " + coding, body=CHUNKS)
        yield 400, http1(LINE, HOST, b"Transfer-Encoding: " + coding, LENGTH)
    yield 501, http1(LINE, HOST, b"Transfer-Encoding: gzip, chunked", body=CHUNKS)
    for size in (
        b"",
        b" e",
        b"e ",
        b"+e",
        b"0xe",
        b"d",
        b"f",
        b"1" + b"0" * 15 + b"e",
        b"e;",
        b"e;a\nb",
        b"e;a\rb",
        b'e;a="\n"',
        b'e;a="\0"',
        b'e;a="',
        b"e;a=b c",
        b"e;" + b"a" * 5000,
    ):
        yield 400, http1(LINE, HOST, CHUNKED, body=size + CHUNKS[1:])
    for first in b"e\n", b"e\rX":
        yield 400, http1(LINE, HOST, CHUNKED, body=first + CHUNKS[3:])
    for end in (
        b"XX0\r\n\r\n",
        b"\n0\r\n\r\n",
        b"\rX0\r\n\r\n",
        b"0\r\n\r\n",
        b"\r\n\r\n0\r\n\r\n",
        b"\r\n0\n\r\n",
        b"\r\n0\r\n\n",
        b"\r\n0\r\nXX",
        b'\r\n0;a="\r\n\r\n',
        b'\r\n0;a="\0"\r\n\r\n',
        b"\r\n0\r\nA : b\r\n\r\n",
        b"\r\n0\r\n" + b"A: b\r\n" * 1000 + b"\r\n",
    ):
        yield 400, http1(LINE, HOST, CHUNKED, body=b"e\r\n" + BODY + end)
    yield 431, http1(LINE, HOST, *[b"A:"] * 20_000, LENGTH)
    yield 431, b"\r\n" * 40_000 + http1(LINE, HOST, LENGTH)


def codes(port, parts):
    """Returns the status codes of all responses until the member closes the connection."""
    received = b""
    with connect(f"127.0.0.1:{port}", TIMEOUT, None) as connection:
        with contextlib.suppress(ConnectionError):
            for part in parts:
                connection.sendall(part)
        with contextlib.suppress(ConnectionError):
            while more := connection.recv(1 << 16):
                received += more
    return [int(code) for code in re.findall(rb"HTTP/1\.[01] (\d{3}) ", received)]


def single_bytes(data):
    return (data[at : at + 1] for at in range(len(data)))


PUT = envelope(etcd.PutRequest(key="a"))
SIZE = ("content-length", str(len(PUT)))


def call_headers(path):
    return [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "kvd"),
        ("content-type", "application/grpc"),
    ]


def replaced(fields, name, value):
    return [(key, value if key == name else old) for key, old in fields]


def malformed_headers(path):
    good = call_headers(path)
    for at in range(3):
        yield good[:at] + good[at + 1 :]
        yield replaced(good, good[at][0], "")
    for at in range(4):
        yield [good[at], *good]
        yield [*good[:at], *good[at + 1 :], good[at]]
    for name, value in (
        (":method", "PO ST"),
        (":method", "CONNECT"),
        (":scheme", "1"),
        (":path", path[1:]),
        (":path", "*"),
        (":path", path + " a"),
        (":authority", "a\r\nb"),
    ):
        yield replaced(good, name, value)
    for name in ":status", ":protocol", ":other":
        yield [(name, "200"), *good]
    for name in "", "X", "a b", "a:b", "connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade":
        yield [*good, (name, "a")]
    for value in "a\0", "a\nb", "a\rb":
        yield [*good, ("x", value)]
    for value in "", "-1", "+8", "8 8", "9" * 20:
        yield [*good, ("content-length", value)]
    yield [*good, SIZE, SIZE]
    yield [*good, ("te", "trailers, deflate")]
    yield [*good, ("host", "kvd"), ("host", "other")]


def headers_frame(fields, flags=0):
    return frame(HEADERS, END_HEADERS | flags, 1, b"".join(header(*each) for each in fields))


def outcome(port, frames):
    """Sends the frames of a call. Returns "reset" after PROTOCOL_ERROR, or "response"."""
    with Connection(f"127.0.0.1:{port}", timeout=TIMEOUT) as connection:
        connection.send(frames)
        while received := connection.read_frame():
            kind, _, stream, payload = received
            if stream == 1:
                return "reset" if (kind, payload) == (RST_STREAM, b"\0\0\0\1") else "response"
    return "closed"


@pytest.fixture
def member(new_cluster):
    return new_cluster(1).start().members[0]


@contextlib.contextmanager
def expect_puts(member, count):
    def revision():
        return member.status()["header"]["revision"]

    before = revision()
    yield
    assert revision() - before == count


def test_allowed_http1_is_served(member):
    port, requests = member.client_port, list(allowed_http1())
    with expect_puts(member, 2 * len(requests)):
        for data in requests:
            assert codes(port, single_bytes(data + LAST)) == [200, 200], data[:200]
            assert codes(member.admin_port, [data]) == [404], data[:200]
        assert codes(port, [b"".join(requests) + LAST]) == [200] * (len(requests) + 1)
    for line, code in (b"OPTIONS *", 200), (b"BREW /livez", 405), (b"GET http://kvd", 302):
        assert codes(port, [http1(line + b" HTTP/1.1", HOST, body=LAST)]) == [code, 200]


def test_forbidden_http1_is_refused_and_ends_the_connection(member):
    port, first = member.client_port, http1(b"GET /livez HTTP/1.1", HOST, body=b"")
    with expect_puts(member, 0):
        for code, data in forbidden_http1():
            assert codes(port, [first + data + LAST]) == [200, code], data[:200]
            assert codes(port, single_bytes(data + LAST)) == [code], data[:200]
            assert codes(member.admin_port, [data + LAST]) == [code], data[:200]


def test_allowed_http2_is_served(member):
    good, body = call_headers("/etcdserverpb.KV/Put"), frame(DATA, END_STREAM, 1, PUT)
    calls = [
        headers_frame(fields) + body
        for fields in (
            replaced(good, ":authority", "#initially=[127.0.0.1:2379;127.0.0.1:22379]"),  # Go's etcd client 3.5.0.
            [*good[:3], good[4]],
            [*good[3::-1], good[4]],
            [*good, SIZE, ("te", "Trailers"), ("host", "kvd")],
            [*good, ("x", ""), ("x", b"a \xff"), ("x", " a ")],
        )
    ]
    calls.append(headers_frame([*good, SIZE]) + frame(DATA, 0, 1, PUT) + headers_frame([("x", "a")], END_STREAM))
    with expect_puts(member, len(calls)):
        for frames in calls:
            assert outcome(member.client_port, frames) == "response"


def test_malformed_http2_headers_reset_the_stream(member):
    with expect_puts(member, 0):
        for port, path in (
            (member.client_port, "/etcdserverpb.KV/Put"),
            (member.client_port, "/version"),
            (member.peer_port, "/kvd.internal.Peer/Ask"),
        ):
            for fields in malformed_headers(path):
                frames = headers_frame(fields) + frame(DATA, END_STREAM, 1, PUT)
                assert outcome(port, frames) == "reset", fields


def test_malformed_http2_bodies_reset_the_stream(member):
    good, data = call_headers("/etcdserverpb.KV/Put"), frame(DATA, 0, 1, PUT)
    short, long = ([*good, ("content-length", str(len(PUT) + more))] for more in (-1, 1))
    with expect_puts(member, 0):
        for frames in (
            headers_frame(short) + frame(DATA, END_STREAM, 1, PUT),
            headers_frame(long) + frame(DATA, END_STREAM, 1, PUT),
            headers_frame(long, END_STREAM),
            headers_frame(long) + data + headers_frame([("x", "a")], END_STREAM),
            headers_frame(good) + data + headers_frame([("x", "a")]) + frame(DATA, END_STREAM, 1),
            headers_frame(good) + data + headers_frame([("X", "a")], END_STREAM),
            headers_frame(good) + data + headers_frame([good[0]], END_STREAM),
        ):
            assert outcome(member.client_port, frames) == "reset", frames


def test_a_malformed_http2_request_does_not_end_the_connection(member):
    with Connection(member.endpoint, timeout=TIMEOUT) as connection:
        assert connection.call("/etcdserverpb.KV/Put", etcd.PutRequest(key="a"), extra=[("upgrade", "a")]) is None
        assert connection.call("/etcdserverpb.KV/Put", etcd.PutRequest(key="a"))


def test_a_frame_after_the_end_of_an_answered_request_ends_the_connection(member):
    for late in frame(DATA, 0, 1, PUT), headers_frame([("x", "a")], END_STREAM):
        with Connection(member.endpoint, timeout=TIMEOUT) as connection:
            for _ in range(3):
                assert connection.call("/etcdserverpb.KV/Put", etcd.PutRequest(key="a"))
            connection.send(late)
            kind, _, _, payload = list(iter(connection.read_frame, None))[-1]
            assert (kind, payload[4:8]) == (GOAWAY, b"\0\0\0\5")  # STREAM_CLOSED.
