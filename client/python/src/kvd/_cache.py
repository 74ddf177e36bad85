"""A local copy of a prefix that stays current."""

import math
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import closing
from typing import Self

from kvd._call import Call, jitter, log
from kvd._errors import Closed, Compacted, Error, InvalidRequest, Unavailable
from kvd._scan import scan
from kvd._settings import check_timeout
from kvd._transport import Transport
from kvd._types import Event, Pair, Pairs, Revision, cluster_of, to_bytes, to_key, to_key_list
from kvd._watch import follow
from kvd.v1 import kv_pb2 as pb


class Cache:
    """The keys under a prefix, by their full names. Reads are local and thread-safe.

    It moves from one whole revision to the next. During an outage, and while it reloads after a compaction or a
    restore, it keeps the last contents. Two reads may see different revisions, so use get_many() for related keys.
    """

    revision: Revision
    """The revision of the contents."""
    error: Error | None = None
    """Why the latest update failed, such as an outage or a missing permission. The cache keeps trying."""

    def __init__(self, transport: Transport, prefix: bytes, timeout: float | None) -> None:
        self._transport, self._prefix = transport, prefix
        self._scope = transport.new_scope("cache")
        self._changed = threading.Condition()
        self._changes = 0
        self._replace(scan(Call(transport, timeout, self._scope), prefix))
        self._scope.spawn(self._maintain)

    @property
    def age(self) -> float:
        """Seconds since a member last confirmed the contents. Without changes, that happens about every 5 to 11 s."""
        self._scope.check()
        return time.monotonic() - self._confirmed_at

    def get(self, key: str | bytes) -> Pair | None:
        """Returns a key, or None if it doesn't exist. A key outside the prefix is an InvalidRequest."""
        self._scope.check()
        key = self._checked(to_bytes(key))
        with self._changed:
            return self._pairs.get(key)

    def get_many(self, keys: Iterable[str | bytes]) -> dict[str, Pair]:
        """Returns those of the keys that exist, all at one revision."""
        self._scope.check()
        wanted = [self._checked(key) for key in to_key_list(keys)]
        with self._changed:
            return {key: self._pairs[key] for key in wanted if key in self._pairs}

    def snapshot(self) -> dict[str, Pair]:
        """Returns a copy of all keys at one revision, in no particular order."""
        self._scope.check()
        with self._changed:
            return self._pairs.copy()

    def snapshots(self) -> Iterator[dict[str, Pair]]:
        """Yields a snapshot now and after each change, until the cache is closed. A slow reader skips some."""
        self._scope.check()
        seen = None
        while True:
            with self._changed:
                while self._changes == seen and self._scope.is_open:
                    self._changed.wait()
                if not self._scope.is_open:
                    return
                seen, pairs = self._changes, self._pairs.copy()
            yield pairs
            if self._scope.is_inherited:
                self._scope.check()

    def wait_for(self, revision: int, *, timeout: float | None = None) -> None:
        """Waits until the cache includes a write under its prefix, or raises Unavailable."""
        self._scope.check()
        timeout = self._transport.settings.timeout if timeout is None else check_timeout(timeout)

        def has_arrived() -> bool:
            ids = {cluster_of(revision), self.revision.cluster_id} - {0}
            return not self._scope.is_open or (len(ids) < 2 and self.revision >= revision)

        with self._changed:
            if not self._changed.wait_for(has_arrived, min(timeout, threading.TIMEOUT_MAX)):
                raise Unavailable(f"the cache is at revision {self.revision}, and didn't reach {revision} in time")
        self._scope.check()

    def close(self) -> None:
        """Stops the updates. Reads then raise Closed."""
        self._scope.finish()

    def __getitem__(self, key: str | bytes) -> Pair:
        if pair := self.get(key):
            return pair
        raise KeyError(key)

    def __contains__(self, key: str | bytes) -> bool:
        return self.get(key) is not None

    def __iter__(self) -> Iterator[Pair]:
        return iter(self.snapshot().values())

    def __len__(self) -> int:
        self._scope.check()
        with self._changed:
            return len(self._pairs)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def _checked(self, key: bytes) -> str:
        if not key.startswith(self._prefix):
            raise InvalidRequest(f"the key {to_key(key)!r} is not under the cache's prefix {to_key(self._prefix)!r}")
        return to_key(key)

    def _replace(self, loaded: Pairs) -> None:
        pairs = {pair.key: pair for pair in loaded}
        with self._changed:
            self._pairs = pairs
            self._advance(loaded.revision, has_changed=True)

    def _apply(self, events: list[Event], revision: Revision) -> None:
        with self._changed:
            for event in events:
                if event.pair:
                    self._pairs[event.key] = event.pair
                else:
                    self._pairs.pop(event.key, None)
            self._advance(revision, has_changed=bool(events))

    def _advance(self, revision: Revision, has_changed: bool) -> None:
        self.revision, self.error, self._confirmed_at = revision, None, time.monotonic()
        self._changes += has_changed
        self._changed.notify_all()

    def _endless_call(self) -> Call:
        call = Call(self._transport, math.inf, self._scope)
        call.on_failure = lambda error: setattr(self, "error", error)
        return call

    def _maintain(self) -> None:
        must_reload, warned_at = False, None
        while self._scope.is_open:
            try:
                if must_reload:
                    self._replace(scan(self._endless_call(), self._prefix))
                    must_reload = False
                request = pb.WatchRequest(
                    prefix=self._prefix, after_revision=self.revision, cluster_id=self.revision.cluster_id
                )
                with closing(follow(self._endless_call(), request)) as batches:
                    for events, revision in batches:
                        self._apply(events, revision)
            except Closed:
                break
            except Compacted:
                must_reload = True
                self._scope.wait(0.1 * jitter())
            except Error as error:
                if warned_at != self._confirmed_at:  # Warn once per interruption.
                    warned_at = self._confirmed_at
                    log.warning("the cache of %r is not being updated: %s", to_key(self._prefix), error)
                self.error = error
                self._scope.wait(1 + jitter())
        with self._changed:
            self._changed.notify_all()
