"""Floods of HTTP/2 frames on both ports of the leader, which must stay the leader.

With TLS, the attacker is a user with a single right on the client port, and has the peer secret on the
peer port.
"""

import contextlib

import pytest

from kvdtest.environment import uses_tls
from kvdtest.grpc_client import (
    ASK,
    CANCEL,
    CONTINUATION,
    DATA,
    END_HEADERS,
    HEADERS,
    INITIAL_WINDOW_SIZE,
    PING,
    RST_STREAM,
    WINDOW_UPDATE,
    Connection,
    connect_to_peer_port,
    envelope,
    field,
    frame,
    header,
    request_headers,
    settings,
)
from kvdtest.siege import Siege

pytestmark = pytest.mark.usefixtures("plain_and_tls")


COUNT = 100_000
PRIORITY = 2
ZERO, ONE = (number.to_bytes(4, "big") for number in (0, 1))


def floods(path):
    """Yields the name of each flood, whether the member must end the connection, and the frames."""
    block = request_headers(path)

    def calls(kind, payload):
        return b"".join(
            frame(HEADERS, END_HEADERS, stream, block) + frame(kind, 0, stream, payload)
            for stream in range(1, COUNT, 2)
        )

    call = frame(HEADERS, END_HEADERS, 1, block)
    begun = frame(HEADERS, 0, 1, block + header("x", "x" * 3700, indexed=True))
    yield "rapid reset", True, calls(RST_STREAM, CANCEL)
    yield "errors that make the server reset", False, calls(WINDOW_UPDATE, ZERO)
    yield "ping", True, call + frame(PING, 0, 0, bytes(8)) * COUNT
    yield "settings", True, call + settings({INITIAL_WINDOW_SIZE: 1}) * COUNT
    yield "priority", True, call + frame(PRIORITY, 0, 1, bytes(5)) * COUNT
    yield "empty data", True, call + frame(DATA, 0, 1) * COUNT
    yield "endless headers", True, begun + frame(CONTINUATION, 0, 1) * COUNT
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
    yield "window updates", False, settings({INITIAL_WINDOW_SIZE: 0}) + call + frame(WINDOW_UPDATE, 0, 1, ONE) * COUNT
    yield (
        "single bytes",
        False,
        call + b"".join(frame(DATA, 0, 1, bytes([byte])) for byte in envelope(field(15, bytes(COUNT)))),
    )


def attack(path, open_connection):
    with Siege(3, users=uses_tls()) as siege:
        leader = siege.cluster.leader()
        term = leader.status()["raftTerm"]
        for name, must_end, frames in floods(path):
            with open_connection(leader) as attacker:
                served = False
                with contextlib.suppress(OSError):
                    attacker.send(frames + frame(PING, 0, 0, b"the last"))
                    while not served and (received := attacker.read_frame()):
                        served = received[3] == b"the last"
                assert not (must_end and served), name
        assert leader.status()["raftTerm"] == term


def test_floods_of_frames_at_the_client_port():
    attack("/etcdserverpb.Watch/Watch", lambda member: Connection(member.endpoint))


def test_floods_of_frames_at_the_peer_port():
    attack(ASK, lambda member: connect_to_peer_port(member.peer_port))
