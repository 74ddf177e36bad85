"""The client, which turns its arguments into requests of kvd.v1."""

import os
import time
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Self, TypeVar

from kvd._cache import Cache
from kvd._call import Call, jitter
from kvd._errors import Closed, ConditionFailed, InvalidRequest, LeaseLost, LockLost, NotFound
from kvd._lease import Lease, whole_seconds
from kvd._lock import Lock
from kvd._scan import scan
from kvd._settings import File, Settings, load_settings
from kvd._transport import Transport
from kvd._types import Pair, Pairs, Revision, cluster_of, to_bytes, to_key, to_key_list, to_pair
from kvd._watch import Watch
from kvd.v1 import kv_pb2 as pb

Key = TypeVar("Key", bound=str | bytes)
ConditionKey = TypeVar("ConditionKey", bound=str | bytes)


def connect(
    endpoints: str | Iterable[str] | None = None,
    *,
    timeout: float | None = None,
    ca_file: File | None = None,
    cert_file: File | None = None,
    key_file: File | None = None,
    user: str | None = None,
    password: str | None = None,
    password_file: File | None = None,
    token_file: File | None = None,
) -> "Client":
    """Returns a client for a list of members, or for a name that leads to them, such as a Service.

    A setting that you don't pass comes from kvctl's variable, such as KVCTL_ENDPOINTS or KVCTL_CACERT. `timeout` is
    the default deadline of each call, 10 seconds unless you set it. The files may be rotated while the client runs.
    This function checks the settings, but the first call opens the connection.
    """
    return Client(
        load_settings(endpoints, timeout, ca_file, cert_file, key_file, user, password, password_file, token_file)
    )


def _expiry(ttl: float | None, keep_ttl: bool, lease: Lease | None) -> dict[str, Any]:
    if (ttl is not None) + keep_ttl + (lease is not None) > 1:
        raise InvalidRequest("pass only one of ttl, keep_ttl and lease")
    if lease is not None:
        return {"lease_id": lease.id}
    if ttl is not None:
        return {"ttl_seconds": whole_seconds(ttl)}
    return {"keep_ttl": True} if keep_ttl else {}


class Client:
    """A client of one cluster. Create one with connect(), and share it among your threads.

    Keys and values are str or bytes. Each call takes a `timeout` in seconds, which includes its retries. A write takes
    effect exactly once if it returns, and not at all if it raises, except that OutcomeUnknown leaves both open. With a
    lock as its `fence`, a write raises LockLost unless that lock is still held.

    A forked child can keep using the client, unless the parent had a call, watch, cache, lease or lock in progress.
    Then its calls raise Closed, because gRPC doesn't survive such a fork.
    """

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._is_closed = False
        # Each process has its own, because processes that share a session would swallow each other's writes.
        self._transports = {os.getpid(): Transport(settings)}

    def get(self, key: str | bytes, *, allow_stale: bool = False, timeout: float | None = None) -> Pair | None:
        """Returns a key, or None if it doesn't exist. `allow_stale` needs no quorum, but may miss recent writes."""
        request = pb.GetRequest(key=to_bytes(key), allow_stale=allow_stale)
        try:
            response = Call(self._transport(), timeout).read("Get", request)
        except NotFound:
            return None
        return to_pair(response.pair, response.cluster_id)

    def get_many(self, keys: Iterable[str | bytes], *, timeout: float | None = None) -> dict[str, Pair]:
        """Returns those of the keys that exist, all at one revision. By default, the cluster allows 128 keys."""
        response = Call(self._transport(), timeout).read("BatchGet", pb.BatchGetRequest(keys=to_key_list(keys)))
        return {pair.key: pair for pair in (to_pair(each, response.cluster_id) for each in response.pairs)}

    def scan(
        self, prefix: str | bytes, *, start: str | bytes = b"", limit: int | None = None, timeout: float | None = None
    ) -> Pairs:
        """Returns the keys under a prefix, from `start` on, at one revision. The timeout applies to each page."""
        return scan(Call(self._transport(), timeout), to_bytes(prefix), to_bytes(start), limit)

    def ttl(self, key: str | bytes, *, timeout: float | None = None) -> int | None:
        """Returns the seconds until a key expires, or None if it doesn't expire. A missing key raises NotFound."""
        response = Call(self._transport(), timeout).read("GetTtl", pb.GetTtlRequest(key=to_bytes(key)))
        return response.ttl_seconds if response.HasField("ttl_seconds") else None

    def put(
        self,
        key: str | bytes,
        value: str | bytes,
        *,
        ttl: float | None = None,
        keep_ttl: bool = False,
        lease: Lease | None = None,
        if_revision: int | None = None,
        fence: Lock | None = None,
        timeout: float | None = None,
    ) -> Revision:
        """Sets a key, and returns its new revision.

        The key expires after `ttl` seconds, at the same time as before with `keep_ttl`, with its `lease`, or else
        never. With `if_revision`, the put raises ConditionFailed unless the key has that revision, where 0 means that
        the key must not exist.
        """
        has_ttl = ttl is not None or keep_ttl
        method, kind = ("PutWithTtl", pb.PutWithTtlRequest) if has_ttl else ("Put", pb.PutRequest)
        request = kind(key=to_bytes(key), value=to_bytes(value), **_expiry(ttl, keep_ttl, lease))
        response = self._write(method, request, timeout, fence, lease, if_revision)
        return Revision(response.revision, response.cluster_id)

    def delete(
        self,
        key: str | bytes,
        *,
        if_revision: int | None = None,
        fence: Lock | None = None,
        timeout: float | None = None,
    ) -> Revision | None:
        """Deletes a key, and returns the deletion's revision, or None if the key didn't exist. See put() for options."""
        response = self._write("Delete", pb.DeleteRequest(key=to_bytes(key)), timeout, fence, if_revision=if_revision)
        return Revision(response.revision, response.cluster_id) if response.deleted else None

    def delete_prefix(self, prefix: str | bytes, *, fence: Lock | None = None, timeout: float | None = None) -> int:
        """Atomically deletes the keys under a prefix, which must not be empty, and returns their number."""
        return int(self._write("DeletePrefix", pb.DeletePrefixRequest(prefix=to_bytes(prefix)), timeout, fence).deleted)

    def increment(
        self, key: str | bytes, delta: int = 1, *, fence: Lock | None = None, timeout: float | None = None
    ) -> int:
        """Adds to a decimal 64-bit value, and returns the sum. A missing key counts as 0, and an expiry is kept."""
        if not -(2**63) <= delta < 2**63:
            raise InvalidRequest(f"the delta {delta} doesn't fit into 64 bits")
        return int(self._write("Increment", pb.IncrementRequest(key=to_bytes(key), delta=delta), timeout, fence).value)

    def batch(
        self,
        puts: Mapping[Key, str | bytes] | None = None,
        *,
        deletes: Iterable[str | bytes] = (),
        ttl: float | None = None,
        lease: Lease | None = None,
        if_revisions: Mapping[ConditionKey, int] | None = None,
        fence: Lock | None = None,
        timeout: float | None = None,
    ) -> Revision:
        """Applies puts and deletes atomically, and returns their revision. The options work as in put().

        `if_revisions` may name keys that the batch doesn't write. By default, the cluster allows 128 writes.
        """
        request, expiry = pb.BatchRequest(), _expiry(ttl, False, lease)
        for key, value in (puts or {}).items():
            request.writes.add(put=pb.BatchRequest.Put(key=to_bytes(key), value=to_bytes(value), **expiry))
        for deleted in to_key_list(deletes):
            request.writes.add(delete=pb.BatchRequest.Delete(key=deleted))
        for compared, revision in (if_revisions or {}).items():
            request.conditions.add(key=to_bytes(compared), mod_revision=revision)
            if request.cluster_id and cluster_of(revision) not in (0, request.cluster_id):
                raise ConditionFailed("the revisions are from different clusters; read the keys again")
            request.cluster_id = request.cluster_id or cluster_of(revision)
        response = self._write("Batch", request, timeout, fence, lease)
        return Revision(response.revision, response.cluster_id)

    def update(
        self,
        key: str | bytes,
        change: Callable[[Pair | None], str | bytes],
        *,
        fence: Lock | None = None,
        timeout: float | None = None,
    ) -> Pair:
        """Atomically replaces a value with `change(pair)`, keeps the key's expiry, and returns the new pair.

        `change` gets None for a missing key, and runs again whenever another client wrote first. If that still happens
        after `timeout`, this raises ConditionFailed. Each read and write in between has the whole timeout.
        """
        deadline = time.monotonic() + (self._settings.timeout if timeout is None else timeout)
        backoff = 0.002
        while True:
            pair = self.get(key, timeout=timeout)
            value = to_bytes(change(pair))
            revision, version, expires = (pair.revision, pair.version, pair.expires) if pair else (0, 0, False)
            try:
                new = self.put(key, value, if_revision=revision, keep_ttl=expires, fence=fence, timeout=timeout)
                return Pair(to_key(key), value, version + 1, expires, int(new), new.cluster_id)
            except ConditionFailed:
                if time.monotonic() >= deadline:
                    raise
            time.sleep(jitter() * backoff)
            backoff = min(2 * backoff, 0.2)

    def watch(self, prefix: str | bytes, *, after: int | None = None, timeout: float | None = None) -> Watch:
        """Watches the keys under a prefix, from now on or `after` a revision. The timeout covers only the start."""
        return self._watch(pb.WatchRequest(prefix=to_bytes(prefix)), after, timeout)

    def watch_key(self, key: str | bytes, *, after: int | None = None, timeout: float | None = None) -> Watch:
        """Like watch(), for one key."""
        return self._watch(pb.WatchRequest(key=to_bytes(key)), after, timeout)

    def cache(self, prefix: str | bytes, *, timeout: float | None = None) -> Cache:
        """Loads the keys under a prefix, and keeps them current until the cache or the client is closed."""
        return Cache(self._transport(), to_bytes(prefix), timeout)

    def lease(self, ttl: float = 10, *, timeout: float | None = None) -> Lease:
        """Grants a lease, whose keys are deleted `ttl` seconds after this process stops renewing it."""
        return Lease(self._transport(), ttl, timeout)

    def lock(self, name: str | bytes, *, ttl: float = 10, wait: float | None = None) -> Lock:
        """Waits for a lock, also through an outage once it has begun.

        After `wait` seconds, which may be 0, it raises LockHeld. The lock is not reentrant, and outlives a dead holder
        by `ttl` seconds. Its queue is the keys under `name/`, so store nothing else there.
        """
        return Lock._acquire(self._transport(), to_bytes(name), ttl, wait)

    def close(self) -> None:
        """Releases this process's leases and locks, and closes its watches, caches and connections."""
        if transport := self._transports.get(os.getpid()):
            transport.is_closing = True
            deadline, leases = time.monotonic() + self._settings.timeout, list(transport.leases)
            for lease in leases:  # Stop all first, so that no waiter gets a lock that is being released.
                lease._give_up()
            for lease in leases:
                lease._abandon(max(deadline - time.monotonic(), 0.001))
            transport.close()
        self._is_closed = True

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def _transport(self) -> Transport:
        if self._is_closed:
            raise Closed("the client is closed")
        pid = os.getpid()
        return self._transports.get(pid) or self._transports.setdefault(pid, Transport(self._settings))

    def _write(
        self,
        method: str,
        request: Any,
        timeout: float | None,
        fence: Lock | None,
        lease: Lease | None = None,
        if_revision: int | None = None,
    ) -> Any:
        if if_revision is not None:
            request.if_mod_revision, request.cluster_id = if_revision, cluster_of(if_revision)
        if fence is not None:
            if not isinstance(fence, Lock):
                raise TypeError(f"the fence must be a Lock, not {type(fence).__name__}")
            if not fence.held:
                raise fence._error()
            request.fence.CopyFrom(fence._fence)
        if lease is not None and not lease.held:
            raise lease._error()
        try:
            return Call(self._transport(), timeout).write(method, request)
        except LeaseLost as error:
            lost = fence if isinstance(error, LockLost) else lease
            assert lost is not None
            lost._lose("has expired or was revoked")
            raise lost._error() from None

    def _watch(self, request: pb.WatchRequest, after: int | None, timeout: float | None) -> Watch:
        if after is not None:
            request.after_revision, request.cluster_id = after, cluster_of(after)
        transport = self._transport()
        scope = transport.new_scope("watch")
        return Watch(Call(transport, timeout, scope), scope, request)
