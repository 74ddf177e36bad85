"""One gRPC channel to one endpoint, and the detection of a member that hangs."""

import math
import os
import threading
import time
import weakref
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, cast

import grpc

from kvd._errors import Closed
from kvd._settings import Endpoint
from kvd.v1 import kv_pb2 as pb
from kvd.v1.kv_pb2_grpc import KVStub

Metadata = tuple[tuple[str, str], ...]

PATIENCE = 2.0
"""How many seconds a member may stay silent before the client tries another."""
PROBE = pb.BatchGetRequest(allow_stale=True)
"""A member answers this without its disk or its peers."""
_TICK = 0.1

_OPTIONS = [
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 10_000),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.max_receive_message_length", -1),
    ("grpc.enable_http_proxy", 0),
    ("grpc.enable_retries", 0),  # The library retries by itself, and gRPC's layer costs time on every call.
    # Otherwise a new channel would share the connection that the client is trying to leave.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.service_config_disable_resolution", 1),
    ("grpc.service_config", '{"loadBalancingConfig": [{"pick_first": {"shuffleAddressList": true}}]}'),
]


class Stream:
    """A call without a gRPC deadline. Its connection cancels it after `deadline`, or if the member hangs."""

    def __init__(self, call: Any, metadata: Metadata) -> None:
        self.call, self.metadata = call, metadata
        self.deadline = math.inf
        self.timed_out = False

    def time_out(self) -> None:
        self.timed_out = True
        self.call.cancel()


class Connection:
    """Thread-safe. Each attempt retains it, and the channel closes once it is retired and released.

    A forked child ends its copies of the parent's attempts when it drops a watch or exits. That must have no effect,
    because the child shares the parent's socket, and has locks that the parent's threads held during the fork.
    """

    def __init__(self, endpoint: Endpoint, tls: grpc.ChannelCredentials, probe_timeout: float) -> None:
        _check_fork()
        self.target = endpoint.target
        # The explicit scheme keeps gRPC from taking a host called "dns" or "xds" for one.
        address = self.target if self.target.startswith("unix:") else f"dns:///{self.target}"
        if endpoint.tls:
            self._channel = grpc.secure_channel(address, tls, _OPTIONS)
        else:
            self._channel = grpc.insecure_channel(address, _OPTIONS)
        self.stub = cast(Any, KVStub)(self._channel)  # The generated class has no types.
        # Waiting for a lock is a stream with one response, so that it is supervised like the other long calls.
        self.stub.WaitForLock = self._channel.unary_stream(
            "/kvd.v1.KV/Lock", pb.LockRequest.SerializeToString, pb.LockResponse.FromString
        )
        self.last_heard = -math.inf
        self.unanswered_since = math.inf
        self.probe_timeout = probe_timeout
        # Reentrant, because a signal handler or the garbage collector may use the client at any point.
        self._lock = threading.RLock()
        self.attempts = 0
        self._is_retired = False
        self._streams: set[Stream] = set()
        self._is_supervised = False
        self._pid = os.getpid()
        _connections[self] = None

    @property
    def is_inherited(self) -> bool:
        return self._pid != os.getpid()

    def retain(self) -> None:
        with self._lock:
            self.attempts += 1

    def release(self) -> None:
        if self.is_inherited:
            return
        with self._lock:
            self.attempts -= 1
            if self.attempts or not self._is_retired:
                return
        self._channel.close()

    def retire(self) -> None:
        self.retain()
        self._is_retired = True
        self.release()

    def note_answer(self) -> None:
        self.last_heard = time.monotonic()
        self.unanswered_since = math.inf

    @contextmanager
    def open_stream(self, method: str, request: object, metadata: Metadata) -> Iterator[Stream]:
        stream = Stream(getattr(self.stub, method)(request, metadata=metadata), metadata)
        try:
            with self._lock:
                self._streams.add(stream)
                if not self._is_supervised:
                    threading.Thread(target=self._supervise, name="kvd-streams", daemon=True).start()
                    self._is_supervised = True
            yield stream
        finally:
            # An inherited stream must also stay referenced, or gRPC's finalizer would cancel it.
            if not self.is_inherited:
                with self._lock:
                    self._streams.discard(stream)
                stream.call.cancel()

    def _supervise(self) -> None:
        probe, probed_at = None, time.monotonic()
        while True:
            time.sleep(_TICK)
            now = time.monotonic()
            with self._lock:
                streams = list(self._streams)
                if not streams:
                    self._is_supervised = False
                    return
            if probe is None and now - max(self.last_heard, probed_at) >= PATIENCE:
                with suppress(ValueError):  # The channel has just been closed.
                    probe = self.stub.BatchGet.future(PROBE, timeout=self.probe_timeout, metadata=streams[0].metadata)
                probed_at = now
            hangs = False
            if probe is not None and probe.done():
                if probe.code() is not grpc.StatusCode.DEADLINE_EXCEEDED:
                    self.probe_timeout = PATIENCE
                elif hangs := self.last_heard < probed_at:
                    self.probe_timeout = min(2 * self.probe_timeout, 60)
                probe = None
            for stream in streams:
                if hangs or now >= stream.deadline:
                    stream.time_out()


# Unlike a WeakSet in Python 3.11, this can be listed while another thread adds to it.
_connections: weakref.WeakKeyDictionary[Connection, None] = weakref.WeakKeyDictionary()


def _check_fork() -> None:
    """gRPC can abort a child process whose parent had a thread inside a call, even if it uses a new channel."""
    for reference in _connections.keyrefs():
        if (connection := reference()) and connection.attempts and connection.is_inherited:
            raise Closed(
                "gRPC is unusable in this process, because its parent forked during a call or with an open watch, "
                "cache, lease or lock; create those after the fork, or start processes with spawn or forkserver"
            )
