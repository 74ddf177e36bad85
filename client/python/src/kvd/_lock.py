"""Locks with fencing."""

import math
import time
from contextlib import closing, suppress
from typing import Self, cast

from kvd._call import Call, jitter
from kvd._errors import Closed, Error, InvalidRequest, LeaseLost, LockLost, Unavailable
from kvd._lease import Lease
from kvd._scope import Scope
from kvd._transport import Transport
from kvd.v1 import kv_pb2 as pb

_POLL_SECONDS = 5.0


class Lock(Lease):
    """One acquisition of a lock. It is also a lease, for keys that should disappear with it.

    The process can be paused right after it has checked `held`, so only fencing is safe: pass the lock to each write
    as `fence`, or send `token` to a system that rejects tokens below the highest that it has seen.
    """

    _WHAT = "lock"
    _ERROR = LockLost
    _fence: pb.Fence

    @property
    def token(self) -> int:
        """The fencing token, which is higher for each later holder."""
        return self._fence.token

    @classmethod
    def _acquire(cls, transport: Transport, name: bytes, ttl: float, wait: float | None) -> Self:
        if wait is not None and not wait >= 0:
            raise InvalidRequest(f"the wait must be a number of seconds, not {wait}")
        deadline = math.inf if wait is None else time.monotonic() + wait
        timeout = transport.settings.timeout  # So a wrong address is an error, and not an endless wait.
        while True:
            lock = cls(transport, ttl, timeout)
            try:
                lock._fence = lock._wait(name, deadline)
                if lock._time_left():
                    lock._scope.spawn(lock._watch_key)
                    return lock
            except (LeaseLost, Closed):
                transport.check_open()
            except BaseException:
                lock._abandon(min(transport.settings.timeout, lock.ttl))
                raise
            # The lease was lost while waiting. Nothing has depended on it yet, so start over with another.
            lock._abandon(lock.ttl)
            if time.monotonic() >= deadline:
                raise Unavailable("the lock's lease was lost while waiting, and the wait is over")
            timeout = max(deadline - time.monotonic(), transport.settings.timeout)

    def _wait(self, name: bytes, deadline: float) -> pb.Fence:
        if (left := deadline - time.monotonic()) > 0:
            waiting = Scope("wait")
            self._scope.on_close(waiting.close)
            waiting.spawn(lambda: self._poll(name, waiting))
            request = pb.LockRequest(name=name, lease_id=self.id)
            responses = Call(self._transport, left, waiting).stream("WaitForLock", lambda: request)
            try:
                with suppress(Unavailable, Closed), closing(responses):
                    return cast(pb.Fence, next(responses).fence)
            finally:
                waiting.finish()
            self._scope.check()
        # The end of the wait doesn't show whether it is our turn, the lock is held or the cluster is down, so ask.
        return self._try(name, self._scope)

    def _try(self, name: bytes, scope: Scope) -> pb.Fence:
        request = pb.LockRequest(name=name, lease_id=self.id, no_wait=True)
        return cast(pb.Fence, Call(self._transport, None, scope).read("Lock", request).fence)

    def _poll(self, name: bytes, waiting: Scope) -> None:
        """Ends the wait once it is this client's turn, in case the member that should say so hangs behind a proxy."""
        while not waiting.wait(_POLL_SECONDS):
            with suppress(Error):
                self._try(name, waiting)
                waiting.close()

    def _watch_key(self) -> None:
        request = pb.WatchRequest(key=self._fence.key, send_contents=True)
        while self._scope.is_open:
            responses = Call(self._transport, math.inf, self._scope).stream("Watch", lambda: request, is_endless=True)
            with suppress(Error), closing(responses):
                for response in responses:
                    # Only the contents, which each new stream begins with, have a cluster ID.
                    if response.cluster_id not in (0, self._cluster_id):
                        return self._lose("belongs to a cluster that has been replaced")
                    tokens = [pair.create_revision for pair in response.contents]
                    is_missing = response.cluster_id and self.token not in tokens
                    if is_missing or any(event.type == pb.Event.TYPE_DELETE for event in response.events):
                        return self._lose("has expired, or its key was deleted")
            self._scope.wait(jitter())
