"""A gRPC client over a plain socket, for requests and frames that a well-behaved library never sends.

It speaks just enough of HTTP/2 (RFC 9113) to call any method.
Except in call(), it sends no window updates and does not answer pings.
Requests are messages of protos.py, or raw bytes.
"""

import functools
import os
import pathlib
import socket
import ssl
import subprocess
import threading
import urllib.parse

import hpack

from kvdtest.certificates import call_with_key
from kvdtest.environment import uses_tls
from kvdtest.protos import parse_response, serialized

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = 0, 1, 3, 4, 6, 7, 8, 9
END_STREAM, ACK, END_HEADERS = 1, 1, 4
CANCEL = (8).to_bytes(4, "big")  # An error code.
INITIAL_WINDOW_SIZE = 4  # A setting.
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


def frame(kind, flags, stream, payload=b""):
    return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + payload


def settings(values):
    """A SETTINGS frame. `values`: {identifier: value}."""
    payload = b"".join(name.to_bytes(2, "big") + value.to_bytes(4, "big") for name, value in values.items())
    return frame(SETTINGS, 0, 0, payload)


def header(name, value, indexed=False):
    """A literal header field. `indexed`: it enters the table of the connection."""
    name, value = (text.encode() if isinstance(text, str) else text for text in (name, value))
    first = b"\x40" if indexed else b"\0"
    return first + hpack.hpack.encode_integer(len(name), 7) + name + hpack.hpack.encode_integer(len(value), 7) + value


def request_headers(path, authority="kvd", extra=()):
    fields = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", authority),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
        *extra,
    ]
    return b"".join(header(name, value) for name, value in fields)


def varint(value):
    value &= (1 << 64) - 1
    out = bytearray()
    while value >= 0x80:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes(out) + bytes([value])


def field(number, value):
    """Encodes one protobuf field, for a message that no class can make: one with unknown or very many fields."""
    if isinstance(value, str):
        value = value.encode()
    if isinstance(value, bytes):
        return varint(number << 3 | 2) + varint(len(value)) + value
    return varint(number << 3) + varint(int(value))


def envelope(message, compressed=False):
    message = serialized(message)
    return bytes([compressed]) + len(message).to_bytes(4, "big") + message


@functools.cache
def tls_context(ca, cert, key):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(ca)
    context.load_cert_chain(cert, key)
    return context


def tls_of_kvctl():
    """The TLS settings that kvctl finds in the environment, or None."""
    return tls_context(*(os.environ[f"KVCTL_{name}"] for name in ("CACERT", "CERT", "KEY"))) if uses_tls() else None


def connect(endpoint, timeout, tls):
    host, port = endpoint.rsplit(":", 1)
    raw = socket.create_connection((host, int(port)), timeout=timeout)
    raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return tls.wrap_socket(raw, server_hostname=host) if tls else raw


class Connection:
    """One HTTP/2 connection to host:port, or on a socket. `window`: the bytes that each stream may
    send to this client."""

    def __init__(self, endpoint, window=(1 << 31) - 1, timeout=60, tls=None):
        self.socket = connect(endpoint, timeout, tls or tls_of_kvctl()) if isinstance(endpoint, str) else endpoint
        self.next_stream = 1
        self.received = b""
        self.decoder, self.headers, self.body = hpack.Decoder(), {}, b""
        self.path = None  # The path of the last request determines the type of the responses.
        first = PREFACE + settings({INITIAL_WINDOW_SIZE: window})
        if window > 0:  # The connection has a window of its own.
            first += frame(WINDOW_UPDATE, 0, 0, ((1 << 31) - 1 - 65535).to_bytes(4, "big"))
        self.send(first)
        # Until the server has this answer, it takes no more than 64 KiB for a call.
        if self.read_frame() is None:
            raise ConnectionError("the server closed the connection")
        self.send(frame(SETTINGS, ACK, 0))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.close()

    def send(self, data):
        self.socket.sendall(data)

    def request(self, path, message, close=True, compressed=False, **options):
        """The frames of a new call with one message. They are returned, not sent, so that a test can
        send many calls at once."""
        stream = self.next_stream
        self.next_stream += 2
        self.path = path
        out = [frame(HEADERS, END_HEADERS, stream, request_headers(path, **options))]
        body = envelope(message, compressed)
        parts = [body[at : at + 16384] for at in range(0, len(body), 16384)]
        for number, part in enumerate(parts, 1):
            last = close and number == len(parts)
            out.append(frame(DATA, END_STREAM if last else 0, stream, part))
        return b"".join(out)

    def read_frame(self):
        """Returns (kind, flags, stream, payload), or None at the end of the connection."""
        while True:
            if len(self.received) >= 9:
                size = int.from_bytes(self.received[:3], "big")
                if len(self.received) >= 9 + size:
                    kind, flags = self.received[3:5]
                    stream = int.from_bytes(self.received[5:9], "big") & 0x7FFFFFFF
                    payload = self.received[9 : 9 + size]
                    self.received = self.received[9 + size :]
                    return kind, flags, stream, payload
            more = self.socket.recv(1 << 20)
            if not more:
                return None
            self.received += more

    def await_ends(self, calls):
        """Waits until the server has answered this many calls, well or not."""
        while calls > 0:
            _, flags, stream, _ = self.read_frame()
            calls -= stream != 0 and flags & END_STREAM

    def read_answer(self):
        """For a connection with one call: returns its next message, or at its end the text of its status."""
        while len(self.body) < (size := 5 + int.from_bytes(self.body[1:5], "big")):
            kind, flags, _, payload = self.read_frame()
            if kind == DATA:
                self.body += payload
            elif kind == HEADERS:
                self.headers |= self.decoder.decode(payload)
                if flags & END_STREAM:
                    return urllib.parse.unquote(self.headers.get("grpc-message", ""))
        message, self.body = self.body[5:size], self.body[size:]
        return parse_response(self.path, message)

    def call(self, path, message, **options):
        """Makes a call and returns its response message, or None if the call failed."""
        stream = self.next_stream
        self.send(self.request(path, message, **options))
        body = b""
        while True:
            received = self.read_frame()
            if received is None:
                raise ConnectionError("the server closed the connection")
            kind, flags, where, payload = received
            if kind == SETTINGS and not flags & ACK:
                self.send(frame(SETTINGS, ACK, 0))
            elif kind == PING and not flags & ACK:
                self.send(frame(PING, ACK, 0, payload))
            elif kind == GOAWAY:
                raise ConnectionError(f"the server ended the connection: {payload[8:]!r}")
            elif where == stream:
                if kind == DATA:
                    body += payload
                    if payload:
                        self.send(frame(WINDOW_UPDATE, 0, 0, len(payload).to_bytes(4, "big")))
                if kind == RST_STREAM or flags & END_STREAM:
                    return parse_response(path, body[5:]) if len(body) >= 5 else None


EXCHANGE, ASK = "/kvd.internal.Peer/Exchange", "/kvd.internal.Peer/Ask"


def connect_to_peer_port(port):
    endpoint = f"127.0.0.1:{port}"
    if "KVD_PEER_SECRET_FILE" not in os.environ:
        return Connection(endpoint)
    key = pathlib.Path(os.environ["KVD_PEER_SECRET_FILE"]).read_text().strip()
    ours, theirs = socket.socketpair()
    ours.settimeout(60)
    with theirs:  # The program ends with its input.
        program = subprocess.Popen(
            [*call_with_key(endpoint, key), "-quiet", "-no_ign_eof"],
            stdin=theirs,
            stdout=theirs,
            stderr=subprocess.DEVNULL,
        )
    threading.Thread(target=program.wait, daemon=True).start()
    return Connection(ours)
