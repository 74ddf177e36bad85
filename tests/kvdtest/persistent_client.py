"""A client that keeps its connection between calls, and reacts to GOAWAY as gRPC's libraries do."""

import contextlib
import time

from kvdtest.grpc_client import GOAWAY, Connection
from kvdtest.protos import request_for

PUT = "/kvd.v1.KV/Put"
DEADLINE = 5  # Seconds, as in the example clients.


class NotAccepted(Exception):
    """A GOAWAY has said that the server will not process the current call."""


class DrainingConnection(Connection):
    """Finishes its current call after a GOAWAY, as gRPC's libraries do."""

    draining = False

    def read_frame(self):
        while (received := super().read_frame()) and received[0] == GOAWAY:
            self.draining = True
            if int.from_bytes(received[3][:4], "big") < self.next_stream - 2:
                raise NotAccepted
        return received


class PersistentWriter:
    """Connects to the first of `endpoints` that accepts, and never retries a put that a member has accepted."""

    def __init__(self, *endpoints):
        self.endpoints = endpoints
        self.connection = None
        self.failed = 0
        self.slowest = 0  # Seconds.

    def put(self, number):
        """A step for Load. Returns whether the put was acknowledged."""
        began = time.monotonic()
        acknowledged = self.call(request_for(PUT, key="persistent", value=str(number))) is not None
        self.slowest = max(self.slowest, time.monotonic() - began)
        self.failed += not acknowledged
        return acknowledged

    def call(self, request):
        try:
            if not self.connection or self.connection.draining:
                self.connection = self.connect()
            return self.connection.call(PUT, request, extra=[("grpc-timeout", f"{DEADLINE}S")])
        except NotAccepted:
            return self.call(request)
        except OSError:
            self.connection = None
            return None

    def connect(self):
        for endpoint in self.endpoints:
            with contextlib.suppress(OSError):
                return DrainingConnection(endpoint, timeout=DEADLINE + 1)
        raise ConnectionError(f"cannot connect to {self.endpoints}")

    def move_to(self, endpoint):
        """Uses `endpoint` until it disconnects, as if a Service had picked that pod."""
        self.connection = DrainingConnection(endpoint, timeout=DEADLINE + 1)
        return self
