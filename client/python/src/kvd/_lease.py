"""Leases that renew in the background."""

import math
import sys
import threading
import time
from typing import Any, Self

from kvd._call import Call, jitter, log
from kvd._connection import PATIENCE
from kvd._errors import Error, InvalidRequest, LeaseLost
from kvd._transport import Transport
from kvd.v1 import kv_pb2 as pb


def _now() -> float:
    """A clock that a time daemon can't slow down, and that includes the time in which the machine was suspended."""
    if sys.platform == "linux":
        # In this order, a pause between the readings can't put the result before the call or after its end.
        return time.clock_gettime(time.CLOCK_MONOTONIC_RAW) - time.monotonic() + time.clock_gettime(time.CLOCK_BOOTTIME)
    return time.monotonic()


def _send(call: Call, method: str, request: object) -> tuple[Any, float]:
    """Returns the response, and the earliest time at which the lease can expire."""
    while True:
        with call:
            sent = _now()
            response = call.send(method, request)
            return response, sent + response.ttl_seconds


def whole_seconds(ttl: float) -> int:
    if not 0 < ttl < 2**62:
        raise InvalidRequest(f"the TTL must be a positive number of seconds, not {ttl}")
    return math.ceil(ttl)


class Lease:
    """Keeps the keys that are put with it alive while this process renews it. It is thread-safe.

    A `with` block releases it at the end, and raises if it was lost without the program having been told.
    """

    _WHAT = "lease"
    _ERROR = LeaseLost

    id: int
    ttl: int
    """In seconds. The cluster raises a TTL that is too short to survive a failover."""

    def __init__(self, transport: Transport, ttl: float, timeout: float | None) -> None:
        self._transport = transport
        self._scope = transport.new_scope(self._WHAT)
        self._lock = threading.RLock()
        self._loss = ""
        self._is_loss_reported = self._is_released = False
        # A grant needs no identity, because the lease of a repeated attempt has no keys and just expires.
        request = pb.GrantLeaseRequest(ttl_seconds=whole_seconds(ttl))
        response, self._expiry = _send(Call(transport, timeout), "GrantLease", request)
        self.id, self.ttl, self._cluster_id = response.lease_id, response.ttl_seconds, response.cluster_id
        transport.leases.add(self)
        transport.check_open()  # Otherwise close() may have missed this lease.
        self._scope.spawn(self._renew)

    @property
    def held(self) -> bool:
        """Permanently False once it is released, revoked or may have expired. A forked child never holds it."""
        is_held = self._time_left() > 0
        self._is_loss_reported |= not is_held
        return is_held

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Blocks until it is no longer held or the timeout has passed, and returns whether it is no longer held."""
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        while self.held and (left := deadline - time.monotonic()) > 0:
            self._scope.wait(min(left, self._time_left(), 1))  # The sleep doesn't count a suspend.
        return not self.held

    def release(self, *, timeout: float | None = None) -> None:
        """Revokes the lease, which deletes its keys. If that fails, it expires. In a forked child, this does nothing."""
        if self._scope.is_inherited or self._is_released:
            return
        call = Call(self._transport, timeout)
        self._give_up()
        call.read("RevokeLease", pb.RevokeLeaseRequest(lease_id=self.id))
        self._is_released = True
        self._scope.finish()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *exception: object) -> None:
        if self._scope.is_inherited:
            return
        is_unnoticed = not self._is_loss_reported and not self._time_left()
        self._abandon(None)
        if is_unnoticed and kind is None:
            raise self._error()

    def _give_up(self) -> None:
        self._loss, self._is_loss_reported = self._loss or "was released", True
        self._stop()

    def _abandon(self, timeout: float | None) -> None:
        try:
            self.release(timeout=timeout)
        except Error as error:
            log.warning("the %s could not be released, so it expires within %d s: %s", self._WHAT, self.ttl, error)

    def _error(self) -> LeaseLost:
        self._is_loss_reported = True
        loss = "belongs to the parent process" if self._scope.is_inherited else self._loss or "was closed"
        return self._ERROR(f"the {self._WHAT} {loss}")

    def _time_left(self) -> float:
        if not self._scope.is_open:
            return 0
        with self._lock:
            if (left := self._expiry - _now()) > 0:
                return left
        self._lose(f"was not renewed within its TTL of {self.ttl} s")
        return 0

    def _lose(self, why: str) -> None:
        self._loss = self._loss or f"is lost, because it {why}"
        self._stop()

    def _stop(self) -> None:
        self._scope.close()
        self._transport.leases.discard(self)

    def _renew(self) -> None:
        request = pb.RenewLeaseRequest(lease_id=self.id)
        while not self._scope.wait(self._time_left() - self.ttl * 2 / 3) and (left := self._time_left()):
            try:
                call = Call(self._transport, left, self._scope, min(PATIENCE, self.ttl / 4))
                response, expiry = _send(call, "RenewLease", request)
            except LeaseLost:
                return self._lose("has expired or was revoked")
            except Error as error:
                log.debug("the %s could not be renewed: %s", self._WHAT, error)
                self._scope.wait(min(self._time_left(), jitter()))
                continue
            if response.cluster_id != self._cluster_id:
                return self._lose("belongs to a cluster that has been replaced")
            with self._lock:
                if _now() < self._expiry:  # Otherwise another thread may already have seen it as lost.
                    self._expiry = expiry
