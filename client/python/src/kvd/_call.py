"""One call with all its attempts. client/LIBRARIES.md explains the rules."""

import logging
import math
import random
import time
from collections.abc import Callable, Generator
from types import TracebackType
from typing import Any

import grpc

from kvd._connection import PATIENCE, PROBE, Connection, Metadata
from kvd._errors import Closed, Error, LimitExceeded, OutcomeUnknown, Unavailable
from kvd._failure import Failure
from kvd._scope import Scope
from kvd._settings import check_timeout
from kvd._transport import Session, Transport
from kvd.v1 import kv_pb2 as pb

log = logging.getLogger("kvd")

_BACKOFF_MIN, _BACKOFF_MAX = 0.02, 1.0
# An attempt's time limit, as a multiple of the patience, by the number of attempts that have timed out.
_LIMITS = 1, 1, 4, 8, 16, 32
_WATCH_SILENCE = 15.0
# Forked workers would share the state of a seeded generator, and the program's own must not be disturbed.
jitter = random.SystemRandom().random


class Call:
    """Each `with call:` block is one attempt. It swallows a failure that is worth retrying, after a pause."""

    _connection: Connection
    _began: float
    _metadata: Metadata | None = None
    _backoff = _BACKOFF_MIN
    _timeouts = _unsupported = 0
    _renewed_token = False
    _failures: dict[str, str] | None = None
    _session: Session | None = None
    _is_writing = False
    _is_in_doubt = False
    on_failure: Callable[[Error], None] | None = None
    """Is told of each failed attempt that will be retried."""

    def __init__(
        self, transport: Transport, timeout: float | None, scope: Scope | None = None, patience: float = PATIENCE
    ) -> None:
        self._transport = transport
        self._scope = scope or transport.scope
        self._patience = patience
        self._timeout = transport.settings.timeout if timeout is None else check_timeout(timeout)
        self._deadline = time.monotonic() + self._timeout

    def read(self, method: str, request: object) -> Any:
        """Sends a request that is safe to repeat."""
        while True:
            with self:
                return self.send(method, request)

    def write(self, method: str, request: Any) -> Any:
        """Sends a request under one identity, until it has a final result."""
        try:
            while True:
                with self:
                    if self._session is None:
                        self._session = session = self._take_session()
                        session.sequence += 1
                        identity = request.write_id
                        identity.session, identity.sequence = session.token, session.sequence
                    if self._connection.last_heard == -math.inf:
                        # A write that times out while connecting would be in doubt, although it was never sent.
                        self.send("BatchGet", PROBE)
                    return self.send(method, request, is_write=True)
        finally:
            if self._session:
                self._transport.idle_sessions.append(self._session)

    def stream(
        self, method: str, request: Callable[[], object], is_endless: bool = False
    ) -> Generator[Any, None, None]:
        """Yields responses until the caller has had enough, and continues with a new `request()` after a failure.

        The timeout restarts at each response. After its first response, an endless stream is retried forever.
        """
        while True:
            with self as connection, connection.open_stream(method, request(), self._authenticate()) as stream:
                self._scope.on_close(stream.call.cancel)
                waits_for_lock = method == "WaitForLock"
                stream.deadline = self._deadline if waits_for_lock else time.monotonic() + self._attempt_timeout()
                try:
                    for count, response in enumerate(stream.call):
                        stream.deadline = math.inf
                        connection.last_heard = time.monotonic()
                        yield response
                        self._restart(math.inf if is_endless else self._timeout)
                        if is_endless:
                            self._timeouts = 0 if count else self._timeouts
                            stream.deadline = self._began + _WATCH_SILENCE * (1 << min(self._timeouts, 6))
                        else:
                            stream.deadline = self._began + self._attempt_timeout()
                except grpc.RpcError:
                    if stream.timed_out:
                        raise Failure(grpc.StatusCode.DEADLINE_EXCEEDED, "no response in time") from None
                    raise
                raise Failure(grpc.StatusCode.UNAVAILABLE, "the stream ended early")

    def send(self, method: str, request: object, is_write: bool = False) -> Any:
        """Sends one request, inside an attempt."""
        metadata = self._authenticate()
        self._is_writing = is_write
        response = getattr(self._connection.stub, method)(request, self._attempt_timeout(), metadata)
        self._connection.note_answer()
        return response

    def __enter__(self) -> Connection:
        try:
            self._connection = self._transport.connection()
        except Closed as error:
            if self._is_in_doubt:
                raise OutcomeUnknown(f"the write may have been applied, but {error}") from None
            raise
        self._began = time.monotonic()
        self._is_writing, self._metadata = False, None
        return self._connection

    def __exit__(self, kind: object, error: BaseException | None, traceback: TracebackType | None) -> bool:
        self._connection.release()
        if error is None or not isinstance(error, grpc.RpcError | Failure):
            return False
        self._recover(error if isinstance(error, Failure) else Failure.of(error))
        return True

    def _recover(self, failure: Failure) -> None:
        """Prepares the next attempt, or raises the call's error."""
        if failure.details.is_final:
            raise failure.to_error() from None
        self._is_in_doubt |= self._is_writing and failure.may_have_applied
        if not self._is_in_doubt:
            self._scope.check()
        is_stale_token = failure.code is grpc.StatusCode.UNAUTHENTICATED
        if is_stale_token:
            self._transport.credentials.reject(self._metadata)
        may_pass = failure.is_temporary or failure.ends_session or (is_stale_token and not self._renewed_token)
        self._renewed_token = is_stale_token
        if failure.code is grpc.StatusCode.UNIMPLEMENTED:
            self._unsupported += 1
            if self._unsupported < len(self._transport.settings.endpoints):
                may_pass = True
                self._transport.leave(self._connection)
        if not (may_pass or self._is_in_doubt):
            raise failure.to_error() from None
        if failure.ends_session:
            self._session = None
            self._transport.idle_sessions.clear()  # They were used less recently, so they are gone too.
            if self._is_in_doubt:
                raise failure.to_error(OutcomeUnknown, f"the write may have been applied: {failure.text}") from None
        if failure.blames_member:
            self._consider_leaving(failure)
        self._pause(failure)

    def _consider_leaving(self, failure: Failure) -> None:
        connection = self._connection
        if failure.code is grpc.StatusCode.DEADLINE_EXCEEDED:
            self._timeouts += 1
            connection.unanswered_since = min(connection.unanswered_since, self._began)
            # gRPC's timers run on another clock, so they can fire slightly early.
            if time.monotonic() - connection.unanswered_since < 0.9 * self._patience:
                return
        self._transport.leave(connection)

    def _pause(self, failure: Failure) -> None:
        target = self._connection.target
        log.debug("an attempt at %s failed: %s", target, failure.text)
        if self.on_failure:
            self.on_failure(failure.to_error(Unavailable, f"{target}: {failure.text}"))
        self._failures = self._failures or {}
        if failure.code is not grpc.StatusCode.DEADLINE_EXCEEDED or target not in self._failures:
            self._failures[target] = failure.text
        # An attempt with almost no time would only put a write in doubt.
        spare = self._deadline - time.monotonic() - min(0.1, self._timeout / 4)
        if spare <= 0:
            causes = "; ".join(f"{each}: {text}" for each, text in self._failures.items())
            text = f"no member served the call within {self._timeout:.3g} s ({causes})"
            if self._is_in_doubt:
                raise failure.to_error(
                    OutcomeUnknown, f"an attempt of the write may have been applied, and then {text}"
                ) from None
            is_limited = failure.code is grpc.StatusCode.RESOURCE_EXHAUSTED
            raise failure.to_error(LimitExceeded if is_limited else Unavailable, text) from None
        self._scope.wait(min(spare, jitter() * self._backoff))
        self._backoff = min(2 * self._backoff, _BACKOFF_MAX)
        if not self._is_in_doubt:
            self._scope.check()

    def _restart(self, timeout: float) -> None:
        self._began = time.monotonic()
        self._deadline = self._began + timeout
        self._backoff, self._renewed_token = _BACKOFF_MIN, False

    def _attempt_timeout(self) -> float:
        return min(self._patience * _LIMITS[min(self._timeouts, len(_LIMITS) - 1)], self._deadline - time.monotonic())

    def _authenticate(self) -> Metadata:
        self._metadata = self._transport.credentials.metadata(self._connection, self._attempt_timeout)
        return self._metadata

    def _take_session(self) -> Session:
        try:
            return self._transport.idle_sessions.pop()
        except IndexError:
            return Session(self.send("OpenSession", pb.OpenSessionRequest()).session)
