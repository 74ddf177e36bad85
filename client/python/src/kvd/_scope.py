"""The lifetime of something that runs until it is closed, such as a watch or the renewals of a lease."""

import os
import threading
from typing import Any

from kvd._errors import Closed


class Scope:
    """Closing it ends its pauses and its stream. It is only valid in the process that created it."""

    def __init__(self, what: str) -> None:
        self._what = what
        self._pid = os.getpid()
        self._closed = threading.Event()
        self._call: Any = None

    @property
    def is_inherited(self) -> bool:
        # Unlike os.register_at_fork, this also works if C code forks, as in uWSGI.
        return self._pid != os.getpid()

    @property
    def is_open(self) -> bool:
        return not (self._closed.is_set() or self.is_inherited)

    def check(self) -> None:
        if self.is_inherited:
            raise Closed(f"this {self._what} belongs to the parent process; create it after the fork")
        if self._closed.is_set():
            raise Closed(f"the {self._what} is closed")

    def wait(self, seconds: float) -> bool:
        """Sleeps, and returns early with True once the scope is closed."""
        return self.is_inherited or self._closed.wait(min(seconds, threading.TIMEOUT_MAX))

    def attach(self, call: Any) -> None:
        self._call = call
        if self._closed.is_set():
            call.cancel()

    def close(self) -> None:
        if self.is_inherited:
            return
        self._closed.set()
        if self._call is not None:
            self._call.cancel()
