"""Watches, which resume automatically."""

import threading
import weakref
from collections import deque
from collections.abc import Generator, Iterator
from contextlib import closing
from typing import Self

from kvd._call import Call
from kvd._errors import Closed
from kvd._scope import Scope
from kvd._types import Event, Revision, to_key, to_pair
from kvd.v1 import kv_pb2 as pb


def follow(call: Call, request: pb.WatchRequest) -> Generator[tuple[list[Event], Revision], None, None]:
    """Yields the events of whole revisions, with the revision up to which nothing is missing."""
    events: list[Event] = []
    request.allow_fragments = True

    def resume() -> pb.WatchRequest:
        events.clear()
        return request

    with closing(call.stream("Watch", resume, is_endless=True)) as responses:
        for response in responses:
            cluster_id = request.cluster_id = response.cluster_id or request.cluster_id
            for event in response.events:
                pair = to_pair(event.pair, cluster_id) if event.type == pb.Event.TYPE_PUT else None
                key = pair.key if pair else to_key(event.pair.key)
                events.append(Event(key, pair, Revision(event.pair.mod_revision, cluster_id)))
            if not response.fragment:
                request.after_revision = response.revision
                complete, events = events, []
                yield complete, Revision(response.revision, cluster_id)


class Watch(Iterator[Event]):
    """Yields each change once, in revision order, and waits through outages of any length.

    If it can't continue without a gap, it raises Compacted. One thread may iterate, and any thread may close it.
    """

    revision: Revision
    """All changes up to this revision have been yielded, so a later watch can continue after it."""

    def __init__(self, call: Call, scope: Scope, request: pb.WatchRequest) -> None:
        self._scope = scope
        self._batches = follow(call, request)
        self._events: deque[Event] = deque()
        self._error: BaseException | None = None
        _, self.revision = next(self._batches)  # The first response has no events.
        self._complete = self.revision
        self._receiving = threading.Lock()
        # A reference cycle would keep the stream of an abandoned watch open.
        weak = weakref.ref(self)
        scope.on_finish(lambda: watch._end_stream() if (watch := weak()) else None)

    def __next__(self) -> Event:
        if self._scope.is_inherited:
            self._scope.check()
        while self._scope.is_open and not self._events:
            self.revision = self._complete
            self._receive()
        if not self._scope.is_open:
            raise StopIteration
        event = self._events.popleft()
        if not self._events or self._events[0].revision != event.revision:
            self.revision = event.revision
        return event

    def _receive(self) -> None:
        # A generator that has raised looks finished, which would hide the gap from a program that tries again.
        if self._error:
            raise self._error
        try:
            with self._receiving:
                events, self._complete = next(self._batches)
            self._events += events
        except (Closed, StopIteration):
            self._scope.close()
        except BaseException as error:
            self._error = error if isinstance(error, Exception) else Closed("the watch was interrupted")
            raise

    def _end_stream(self) -> None:
        if self._receiving.acquire(blocking=False):  # Otherwise the receiving thread ends it.
            self._batches.close()
            self._receiving.release()

    def close(self) -> None:
        """Ends the iteration, also in a thread that is waiting for an event."""
        self._scope.finish()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()
