"""What all calls of a client share in one process: the current connection, the token, the sessions and the scopes."""

import contextlib
import threading
import weakref
from collections import deque
from dataclasses import dataclass
from typing import TYPE_CHECKING

from kvd._connection import PATIENCE, Connection
from kvd._credentials import Credentials
from kvd._errors import Closed, InvalidRequest
from kvd._scope import Scope
from kvd._settings import Settings

if TYPE_CHECKING:
    from kvd._lease import Lease


@dataclass(slots=True)
class Session:
    token: bytes
    sequence: int = 0


class Transport:
    """Thread-safe."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.credentials = Credentials(settings)
        self.idle_sessions: deque[Session] = deque()
        self.leases: set[Lease] = set()
        self.scope = Scope("client")
        self.is_closing = False
        self._lock = threading.RLock()  # A signal handler may use the client while its thread holds this.
        self._scopes: weakref.WeakSet[Scope] = weakref.WeakSet()
        self._tls = settings.read_tls()
        self._connection: Connection | None = None
        self._position = 0
        self._probe_timeout = PATIENCE

    def check_open(self) -> None:
        if self.is_closing:
            raise Closed("the client is closed")

    def new_scope(self, what: str) -> Scope:
        """Returns a scope that closes with the client."""
        with self._lock:
            self.check_open()
            self._scopes.add(scope := Scope(what))
            return scope

    def connection(self) -> Connection:
        """Returns the current connection, which the caller must release."""
        with self._lock:
            if (connection := self._connection) is None:
                self.scope.check()
                endpoint = self.settings.endpoints[self._position % len(self.settings.endpoints)]
                with contextlib.suppress(InvalidRequest):  # The files may be in the middle of a rotation.
                    self._tls = self.settings.read_tls()
                connection = self._connection = Connection(endpoint, self._tls, self._probe_timeout)
            connection.retain()
            return connection

    def leave(self, connection: Connection | None) -> None:
        """Sends later calls to the next endpoint, unless another thread has already moved on."""
        with self._lock:
            if connection is None or connection is not self._connection:
                return
            self._connection = None
            self._position += 1
            self._probe_timeout = connection.probe_timeout
        connection.retire()

    def close(self) -> None:
        with self._lock:
            self.scope.close()
            scopes, connection = list(self._scopes), self._connection
            self._connection = None
        for scope in scopes:
            scope.finish()
        if connection:
            connection.retire()
