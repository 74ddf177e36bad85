"""Keys, values, revisions and events."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Self

from kvd.v1 import kv_pb2 as pb


def to_bytes(data: str | bytes) -> bytes:
    if isinstance(data, str):
        return data.encode("utf-8", "surrogateescape")
    if isinstance(data, bytes):
        return data
    raise TypeError(f"keys and values must be str or bytes, not {type(data).__name__}")


def to_key_list(keys: Iterable[str | bytes]) -> list[bytes]:
    if isinstance(keys, str | bytes):  # Each of its characters would count as a key.
        raise TypeError(f"pass a list of keys, such as [{keys!r}]")
    return [to_bytes(key) for key in keys]


def to_key(data: str | bytes) -> str:
    """Keys are text, but bytes that aren't UTF-8 survive a round trip, as they do in file names."""
    return to_bytes(data).decode("utf-8", "surrogateescape")


class Revision(int):
    """A point in the history of one cluster. Unlike a plain int, it can't match a revision of a restored cluster."""

    cluster_id: int

    def __new__(cls, number: int, cluster_id: int = 0) -> Self:
        revision = int.__new__(cls, number)
        revision.cluster_id = cluster_id
        return revision


def cluster_of(revision: int) -> int:
    return revision.cluster_id if isinstance(revision, Revision) else 0


@dataclass(frozen=True, slots=True)
class Pair:
    """A key with its value."""

    key: str
    value: bytes
    version: int
    """The number of puts since the key was created."""
    expires: bool
    """Whether the key has a TTL or a lease."""
    _revision: int
    _cluster_id: int

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode()

    @property
    def revision(self) -> Revision:
        """The revision of the latest put, which kv.proto calls mod_revision."""
        return Revision(self._revision, self._cluster_id)

    def __repr__(self) -> str:
        return f"Pair(key={self.key!r}, value={self.value!r}, revision={self._revision})"


def to_pair(pair: pb.Pair, cluster_id: int) -> Pair:
    key = pair.key.decode("utf-8", "surrogateescape")
    return Pair(key, pair.value, pair.version, pair.expires, pair.mod_revision, cluster_id)


class Pairs(list[Pair]):
    """The result of a scan, in key order."""

    def __init__(self, pairs: Iterable[Pair], revision: Revision) -> None:
        super().__init__(pairs)
        self.revision = revision
        """All pairs were read at this revision. Watch after it to get every later change."""


@dataclass(frozen=True, slots=True)
class Event:
    """A change to one key."""

    key: str
    pair: Pair | None
    """The key after the change, or None if it was deleted or has expired."""
    revision: Revision
    """The changes of one batch share their revision."""
