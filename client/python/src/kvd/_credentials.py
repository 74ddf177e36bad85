"""Gets the token that each call carries, and replaces it when it is rejected or rotated."""

import contextlib
import math
import threading
import time
from collections.abc import Callable

import grpc

from kvd._connection import Connection, Metadata
from kvd._errors import InvalidRequest
from kvd._failure import Failure
from kvd._settings import Settings
from kvd.v1 import kv_pb2 as pb

_REREAD_SECONDS = 1.0


class Credentials:
    """Thread-safe. While a file is being replaced and can't be read, its previous content is used."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._password = ""
        self._lock = threading.Lock()
        self._metadata: Metadata = ()
        self._valid_until = -math.inf if settings.user or settings.token_file else math.inf

    def metadata(self, connection: Connection, time_left: Callable[[], float]) -> Metadata:
        if time.monotonic() < self._valid_until:
            return self._metadata
        # Checking a password is expensive, so one thread logs in for all of them.
        if not self._lock.acquire(timeout=max(time_left(), 0)):
            raise Failure(grpc.StatusCode.DEADLINE_EXCEEDED, "timed out while logging in")
        try:
            if time.monotonic() >= self._valid_until:
                if self._settings.token_file:
                    self._reread_token()
                else:
                    self._log_in(connection, time_left())
            return self._metadata
        finally:
            self._lock.release()

    def reject(self, metadata: Metadata | None) -> None:
        """Makes the next call get a new token, unless another thread already has."""
        if metadata is self._metadata and (self._settings.user or self._settings.token_file):
            self._valid_until = -math.inf

    def _reread_token(self) -> None:
        with contextlib.suppress(InvalidRequest) if self._metadata else contextlib.nullcontext():
            self._metadata = (("authorization", f"Bearer {self._settings.read_token()}"),)
        self._valid_until = time.monotonic() + _REREAD_SECONDS

    def _log_in(self, connection: Connection, timeout: float) -> None:
        with contextlib.suppress(InvalidRequest) if self._password else contextlib.nullcontext():
            self._password = self._settings.read_password()
        request = pb.AuthenticateRequest(user=self._settings.user, password=self._password)
        try:
            token = connection.stub.Authenticate(request, timeout=timeout).token
            self._metadata = (("authorization", f"Bearer {token}"),)
        except grpc.RpcError as error:
            if error.code() is not grpc.StatusCode.FAILED_PRECONDITION:
                raise
            self._metadata = ()  # Authentication is disabled.
        self._valid_until = math.inf
