"""Asks for one key, linearizably, fifty times a second over a connection of its own, and measures the
gaps between answers. A process for each request (kvctl) would be too slow to see them."""

import socket
import struct
import threading
import time

from kvdtest.grpc_client import (
    ACK,
    DATA,
    END_HEADERS,
    END_STREAM,
    GOAWAY,
    HEADERS,
    PING,
    PREFACE,
    RST_STREAM,
    SETTINGS,
    WINDOW_UPDATE,
    envelope,
    frame,
    request_headers,
)
from kvdtest.protos import etcd, pool

INTERVAL = 0.02  # Seconds between two questions.
PROBE_TIMEOUT = 1.0  # After which a question counts as lost; the next goes over a new connection.
ALLOWED = 0.1  # A gap up to this is none.


class Broken(Exception):
    pass


class Connection:
    def __init__(self, endpoint):
        host, port = endpoint.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), timeout=PROBE_TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.rest = b""
        self.stream = -1
        self.headers = request_headers("/etcdserverpb.KV/Range", endpoint)
        self.socket.sendall(PREFACE + frame(SETTINGS, 0, 0, b""))

    def close(self):
        self.socket.close()

    def ask(self):
        """Broken: there was no answer, or an error."""
        self.stream += 2
        message = envelope(etcd.RangeRequest(key="probe"))
        self.socket.sendall(
            frame(HEADERS, END_HEADERS, self.stream, self.headers) + frame(DATA, END_STREAM, self.stream, message)
        )
        deadline = time.monotonic() + PROBE_TIMEOUT
        answered = leaving = False
        while True:
            kind, flags, stream, payload = self.read(deadline)
            if kind == SETTINGS and not flags & ACK:
                self.socket.sendall(frame(SETTINGS, ACK, 0, b""))
            elif kind == PING and not flags & ACK:
                self.socket.sendall(frame(PING, ACK, 0, payload))
            elif kind == GOAWAY:
                leaving = True
            elif stream == self.stream:
                if kind == DATA and payload:
                    answered = True
                    self.socket.sendall(frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", len(payload))))
                if kind == RST_STREAM or (flags & END_STREAM and not answered):
                    raise Broken("refused")  # Trailers without a message are an error.
                if kind in (DATA, HEADERS) and flags & END_STREAM:
                    return leaving

    def read(self, deadline):
        head = self.take(9, deadline)
        length = int.from_bytes(head[:3], "big")
        kind, flags, stream = struct.unpack(">BBI", head[3:])
        return kind, flags, stream & 0x7FFFFFFF, self.take(length, deadline)

    def take(self, count, deadline):
        while len(self.rest) < count:
            left = deadline - time.monotonic()
            if left <= 0:
                raise Broken("no answer in time")
            self.socket.settimeout(left)
            got = self.socket.recv(65536)
            if not got:
                raise Broken("the connection ended")
            self.rest += got
        taken, self.rest = self.rest[:count], self.rest[count:]
        return taken


class Prober:
    """As a context: asks until the block ends."""

    def __init__(self, endpoint):
        self.endpoint = endpoint
        self.answers = 0
        self.errors = {}
        self.gaps = []  # Seconds.
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)

    def __enter__(self):
        pool()  # Loading the messages must not count as a gap.
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        self.thread.join()

    def run(self):
        connection = None
        last = time.monotonic()
        while not self.stopping.is_set():
            began = time.monotonic()
            try:
                connection = connection or Connection(self.endpoint)
                leaving = connection.ask()
                last = self.note_gap(last)
                self.answers += 1
            except (Broken, OSError) as error:
                self.errors[str(error)] = self.errors.get(str(error), 0) + 1
                leaving = True
            if leaving and connection:
                connection.close()
                connection = None
            self.stopping.wait(max(0.0, began + INTERVAL - time.monotonic()))
        # Silence that lasts to the end is a gap too; else one that hears nothing would see none.
        self.note_gap(last)

    def note_gap(self, last):
        now = time.monotonic()
        if now - last > ALLOWED:
            self.gaps.append(now - last)
        return now

    def silence(self):
        """Seconds in gaps, each counted whole."""
        return sum(self.gaps)

    def report(self):
        told = "; ".join(f"{count}x {text}" for text, count in sorted(self.errors.items()))
        return (
            f"{self.answers} probes answered, gaps {self.silence():.2f} s in all (longest "
            f"{max(self.gaps, default=0):.2f} s), errors: {told or 'none'}"
        )
