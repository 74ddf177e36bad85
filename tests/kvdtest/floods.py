"""Floods for the hostile tests and for the benchmark of tenants."""

import contextlib
import itertools
import socket
import time

from kvdtest.environment import STRICT, uses_tls
from kvdtest.grpc_client import (
    CANCEL,
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    INITIAL_WINDOW_SIZE,
    PING,
    RST_STREAM,
    WINDOW_UPDATE,
    envelope,
    field,
    frame,
    header,
    request_headers,
    settings,
)

SECONDS = 60 if STRICT else 2
BURSTS_PER_SECOND, RESETS_PER_BURST = 10, 1000
HALF_OPEN = 10_000 if STRICT else 500  # Each process opens so many connections.
FRAMES = 100_000
PRIORITY = 2
ZERO, ONE = (number.to_bytes(4, "big") for number in (0, 1))


def pace(count, seconds):
    """Yields `count` times, evenly spread over the time. An attacker that is late does not skip any."""
    began = time.monotonic()
    for number in range(count):
        time.sleep(max(0, began + seconds * number / count - time.monotonic()))
        yield


def pace_while(goes_on):
    while goes_on():
        time.sleep(1 / BURSTS_PER_SECOND)
        yield


def reset_streams(open_connection, address, path, goes_on):
    """The member soon ends such a connection, so each burst has a new one. After SECONDS, `goes_on` decides."""
    block = request_headers(path)
    burst = b"".join(
        frame(HEADERS, END_HEADERS, stream, block) + frame(RST_STREAM, 0, stream, CANCEL)
        for stream in range(1, 2 * RESETS_PER_BURST, 2)
    )
    bursts, connections = BURSTS_PER_SECOND * SECONDS, 0
    for _ in itertools.chain(pace(bursts, SECONDS), pace_while(goes_on)):
        with contextlib.suppress(OSError), open_connection(address) as attacker:
            connections += 1
            attacker.send(burst)
            attacker.read_frame()
    assert connections > bursts / 2, "most connections were refused, so this tests little"


def hold_connections(source, port, goes_on):
    """Sends one byte on each. They stay open until the member closes them, or `goes_on` returns False."""
    with contextlib.ExitStack() as held:
        for _ in pace(HALF_OPEN, SECONDS / 2):
            attacker = held.enter_context(socket.socket())
            attacker.setsockopt(socket.IPPROTO_IP, 24, 1)  # IP_BIND_ADDRESS_NO_PORT
            attacker.bind((source, 0))
            with contextlib.suppress(ConnectionError):
                attacker.connect(("127.0.0.1", port))
                attacker.send(b"\x16" if uses_tls() else b"P")
        time.sleep(SECONDS / 2)
        while goes_on():
            time.sleep(0.1)


def indexed_headers(path, token=None):
    """The headers of a call. They enter the connection's table, so that later calls can refer to them."""
    fields = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "kvd"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
        *([("token", token)] if token else []),
    ]
    return b"".join(header(name, value, indexed=True) for name, value in fields)


def open_streams(path, count, message=None, token=None):
    """The frames of `count` calls with few bytes each. Without a message, they stay open."""
    references = bytes(0x80 | number for number in range(68 if token else 67, 61, -1))
    out = []
    for number in range(count):
        stream = 2 * number + 1
        out.append(frame(HEADERS, END_HEADERS, stream, references if number else indexed_headers(path, token)))
        if message is not None:
            out.append(frame(DATA, END_STREAM, stream, envelope(message)))
    return b"".join(out)


def frame_floods(path):
    """Yields the name of each flood, whether the member must end the connection, and the frames."""
    block = request_headers(path)

    def calls(kind, payload):
        return b"".join(
            frame(HEADERS, END_HEADERS, stream, block) + frame(kind, 0, stream, payload)
            for stream in range(1, FRAMES, 2)
        )

    call = frame(HEADERS, END_HEADERS, 1, block)
    begun = frame(HEADERS, 0, 1, block + header("x", "x" * 3700, indexed=True))
    yield "rapid reset", True, calls(RST_STREAM, CANCEL)
    yield "errors that make the server reset", False, calls(WINDOW_UPDATE, ZERO)
    yield "ping", True, call + frame(PING, 0, 0, bytes(8)) * FRAMES
    yield "settings", True, call + settings({INITIAL_WINDOW_SIZE: 1}) * FRAMES
    yield "priority", True, call + frame(PRIORITY, 0, 1, bytes(5)) * FRAMES
    yield "empty data", True, call + frame(DATA, 0, 1) * FRAMES
    yield "endless headers", True, begun + frame(CONTINUATION, 0, 1) * FRAMES
    yield "references to a header", True, begun + frame(CONTINUATION, 0, 1, b"\xbe" * 16_000) * 100
    yield (
        "invalid headers",
        False,
        frame(
            HEADERS,
            END_HEADERS,
            1,
            request_headers(
                path, extra=[("te", "x"), (":scheme", "x"), ("grpclb_client_stats", "x"), ("x", "x" * 9000)]
            ),
        ),
    )
    yield "window updates", False, settings({INITIAL_WINDOW_SIZE: 0}) + call + frame(WINDOW_UPDATE, 0, 1, ONE) * FRAMES
    yield (
        "single bytes",
        False,
        call + b"".join(frame(DATA, 0, 1, bytes([byte])) for byte in envelope(field(15, bytes(FRAMES)))),
    )
