"""The lifetime of something that runs until it is closed, such as a watch or the renewals of a lease."""

import os
import threading
from collections.abc import Callable

from kvd._errors import Closed


class Scope:
    """Closing it ends its pauses and its stream. It is only valid in the process that created it."""

    def __init__(self, what: str) -> None:
        self._what = what
        self._pid = os.getpid()
        self._closed = threading.Event()
        self._cancel: Callable[[], object] = lambda: None
        self._finishers: list[Callable[[], None]] = []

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

    def on_close(self, cancel: Callable[[], object]) -> None:
        """Sets the function that ends the current wait, in place of the previous one."""
        self._cancel = cancel
        if self._closed.is_set():
            cancel()

    def spawn(self, work: Callable[[], None]) -> None:
        """Starts a thread, which must end soon after the scope is closed."""
        thread = threading.Thread(target=work, name=f"kvd-{self._what}", daemon=True)
        thread.start()
        # The wait is limited, because a signal handler may close the scope while its thread holds a lock.
        self.on_finish(lambda: thread.join(5))

    def on_finish(self, finisher: Callable[[], None]) -> None:
        self._finishers.append(finisher)

    def finish(self) -> None:
        """Closes the scope, and waits until it has no call in progress, so that the process can safely fork."""
        self.close()
        for finisher in () if self.is_inherited else self._finishers:
            finisher()

    def close(self) -> None:
        if self.is_inherited:
            return
        self._closed.set()
        self._cancel()
