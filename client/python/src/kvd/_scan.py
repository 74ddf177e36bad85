"""Reads a prefix at one revision, even if the stream breaks."""

from contextlib import closing

from kvd._call import Call
from kvd._errors import Compacted, InvalidRequest
from kvd._types import Pair, Pairs, Revision, to_bytes, to_pair
from kvd.v1 import kv_pb2 as pb


def _end_of(prefix: bytes) -> bytes:
    """The first key after all those with the prefix, or nothing if there is none."""
    stem = prefix.rstrip(b"\xff")
    return stem and stem[:-1] + bytes([stem[-1] + 1])


def scan(call: Call, prefix: bytes, first: bytes = b"", limit: int | None = None) -> Pairs:
    if limit is not None and limit < 1:
        raise InvalidRequest(f"the limit must be at least 1, not {limit}")
    pairs: list[Pair] = []
    revision = Revision(0)

    def request() -> pb.ScanRequest:
        start = to_bytes(pairs[-1].key) + b"\0" if pairs else max(prefix, first)
        return pb.ScanRequest(
            span=pb.Span(first=start, end=_end_of(prefix)),
            limit=limit - len(pairs) if limit else 0,
            revision=revision,
            cluster_id=revision.cluster_id,
        )

    while True:
        try:
            with closing(call.stream("Scan", request)) as responses:
                for response in responses:
                    revision = Revision(response.revision, response.cluster_id)
                    pairs += (to_pair(pair, revision.cluster_id) for pair in response.pairs)
                    # Only the last response has this field. A proxy may also end a stream without an error.
                    if response.HasField("more") or len(pairs) == limit:
                        return Pairs(pairs, revision)
        except Compacted:
            if not revision:
                raise
            pairs, revision = [], Revision(0)
