"""A gRPC client over a plain socket, for requests and frames that a well-behaved library never sends.

It speaks just enough of HTTP/2 (RFC 9113) and HPACK (RFC 7541, literals only) to call any method.
Except in call(), it sends no window updates and does not answer pings.
Protobuf messages are built by hand with field().
"""

import ctypes
import functools
import os
import socket
import ssl
import urllib.parse

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = 0, 1, 3, 4, 6, 7, 8, 9
END_STREAM, ACK, END_HEADERS = 1, 1, 4
INITIAL_WINDOW_SIZE = 4  # A setting.
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


def frame(kind, flags, stream, payload=b""):
    return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + payload


def settings(values):
    """A SETTINGS frame. `values`: {identifier: value}."""
    payload = b"".join(name.to_bytes(2, "big") + value.to_bytes(4, "big") for name, value in values.items())
    return frame(SETTINGS, 0, 0, payload)


def hpack_integer(value, prefix_bits, first=0):
    limit = (1 << prefix_bits) - 1
    if value < limit:
        return bytes([first | value])
    out = bytearray([first | limit])
    value -= limit
    while value >= 0x80:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes(out) + bytes([value])


def header(name, value, indexed=False):
    """A literal header field. `indexed`: it enters the table of the connection."""
    name, value = (text.encode() if isinstance(text, str) else text for text in (name, value))
    first = b"\x40" if indexed else b"\0"
    return first + hpack_integer(len(name), 7) + name + hpack_integer(len(value), 7) + value


def request_headers(path, authority="kvd", extra=()):
    fields = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", authority),
              ("content-type", "application/grpc"), ("te", "trailers"), *extra]
    return b"".join(header(name, value) for name, value in fields)


def varint(value):
    value &= (1 << 64) - 1
    out = bytearray()
    while value >= 0x80:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes(out) + bytes([value])


def field(number, value):
    """A protobuf field: bytes and text are length-delimited, integers and booleans are varints."""
    if isinstance(value, str):
        value = value.encode()
    if isinstance(value, bytes):
        return varint(number << 3 | 2) + varint(len(value)) + value
    return varint(number << 3) + varint(int(value))


def fields_of(message):
    """Yields (number, value) of each protobuf field: an integer or bytes."""
    at = 0

    def take_varint():
        nonlocal at
        value = shift = 0
        while True:
            byte = message[at]
            at += 1
            value |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return value

    while at < len(message):
        tag = take_varint()
        if tag & 7 == 0:
            yield tag >> 3, take_varint()
        else:
            assert tag & 7 == 2, "no other kind of field is in use"
            size = take_varint()
            yield tag >> 3, message[at:at + size]
            at += size


def envelope(message, compressed=False):
    return bytes([compressed]) + len(message).to_bytes(4, "big") + message


class HeaderDecoder:
    """Decodes the header blocks of one connection, with the libnghttp2 that kvd needs anyway."""

    def __init__(self):
        self.library, self.state = ctypes.CDLL("libnghttp2.so.14"), ctypes.c_void_p()
        self.library.nghttp2_hd_inflate_new(ctypes.byref(self.state))

    def decode(self, block):
        final, emitted = 1, 2
        headers, flags = {}, ctypes.c_int()
        found = (ctypes.c_size_t * 5)()  # nghttp2_nv: name, value, and their sizes.
        while not flags.value & final:
            used = self.library.nghttp2_hd_inflate_hd2(self.state, found, ctypes.byref(flags), block,
                                                       ctypes.c_size_t(len(block)), 1)
            assert used >= 0, "malformed headers"
            block = block[used:]
            if flags.value & emitted:
                headers[ctypes.string_at(found[0], found[2]).decode()] = ctypes.string_at(found[1], found[3]).decode()
        self.library.nghttp2_hd_inflate_end_headers(self.state)
        return headers


@functools.cache
def tls_of_kvctl():
    """The TLS settings that kvctl finds in the environment, or None."""
    if "KVCTL_CACERT" not in os.environ:
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(os.environ["KVCTL_CACERT"])
    context.load_cert_chain(os.environ["KVCTL_CERT"], os.environ["KVCTL_KEY"])
    return context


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
        self.decoder, self.headers, self.body = None, {}, b""  # Of read_answer().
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
        out = [frame(HEADERS, END_HEADERS, stream, request_headers(path, **options))]
        body = envelope(message, compressed)
        parts = [body[at:at + 16384] for at in range(0, len(body), 16384)]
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
                    payload = self.received[9:9 + size]
                    self.received = self.received[9 + size:]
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
        self.decoder = self.decoder or HeaderDecoder()
        while len(self.body) < (size := 5 + int.from_bytes(self.body[1:5], "big")):
            kind, flags, _, payload = self.read_frame()
            if kind == DATA:
                self.body += payload
            elif kind == HEADERS:
                self.headers |= self.decoder.decode(payload)
                if flags & END_STREAM:
                    return urllib.parse.unquote(self.headers.get("grpc-message", ""))
        message, self.body = self.body[5:size], self.body[size:]
        return message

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
                    return body[5:] if len(body) >= 5 else None
