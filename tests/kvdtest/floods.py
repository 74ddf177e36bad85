"""The attackers of floods_test.py. Each runs in a process of its own, which imports this module."""

import contextlib
import socket
import time

from kvdtest.environment import uses_tls
from kvdtest.grpc_client import CANCEL, END_HEADERS, HEADERS, RST_STREAM, frame, request_headers
from kvdtest.siege import STRICT

SECONDS = 60 if STRICT else 2
BURSTS_PER_SECOND, RESETS_PER_BURST = 10, 1000
HALF_OPEN = 10_000 if STRICT else 500  # Each process opens so many connections.


def pace(count, seconds):
    """Yields `count` times, evenly spread over the time. An attacker that is late does not skip any."""
    began = time.monotonic()
    for number in range(count):
        time.sleep(max(0, began + seconds * number / count - time.monotonic()))
        yield


def reset_streams(open_connection, address, path):
    """The member soon ends such a connection, so each burst has a new one."""
    block = request_headers(path)
    burst = b"".join(
        frame(HEADERS, END_HEADERS, stream, block) + frame(RST_STREAM, 0, stream, CANCEL)
        for stream in range(1, 2 * RESETS_PER_BURST, 2)
    )
    bursts, connections = BURSTS_PER_SECOND * SECONDS, 0
    for _ in pace(bursts, SECONDS):
        with contextlib.suppress(OSError), open_connection(address) as attacker:
            connections += 1
            attacker.send(burst)
            attacker.read_frame()
    assert connections > bursts / 2, "most connections were refused, so this tests little"


def hold_connections(source, port):
    """Sends one byte on each. They stay open until the member closes them, or all attackers end."""
    with contextlib.ExitStack() as held:
        for _ in pace(HALF_OPEN, SECONDS / 2):
            attacker = held.enter_context(socket.socket())
            attacker.setsockopt(socket.IPPROTO_IP, 24, 1)  # IP_BIND_ADDRESS_NO_PORT
            attacker.bind((source, 0))
            with contextlib.suppress(ConnectionError):
                attacker.connect(("127.0.0.1", port))
                attacker.send(b"\x16" if uses_tls() else b"P")
        time.sleep(SECONDS / 2)
