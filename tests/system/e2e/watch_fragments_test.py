"""A native watch can ask for large revisions in parts."""

import pytest

from kvdtest.native import KV, revision
from kvdtest.stores import single
from kvdtest.users import Client

GRPC_LIMIT = 4 << 20  # The largest message that gRPC clients accept by default.
KEYS = [b"big/%04d" % number + b"-" * 1000 for number in range(5000)]


def read_revision(watch):
    """Returns the responses with the next events, up to the first one that isn't a fragment."""
    responses = []
    while not responses or responses[-1].fragment:
        response = watch.read_answer()
        responses += [response] * bool(responses or response.events)
    return responses


def keys_in(responses):
    return [event.pair.key for response in responses for event in response.events]


@pytest.mark.core
def test_a_large_deletion_arrives_in_parts_only_for_watches_that_allow_it(stack):
    client = Client(stack.enter_context(single()).start().members[0])
    for first in range(0, len(KEYS), 125):
        client.do(KV + "Batch", writes=[{"put": {"key": key}} for key in KEYS[first : first + 125]])
    before = revision(client)

    def watch(after=before, **fields):
        stream = stack.enter_context(client.open(KV + "Watch", {"prefix": "big/", "after_revision": after, **fields}))
        assert stream.read_answer().revision == after
        return stream

    live = watch(allow_fragments=True), watch()
    deleted = client.do(KV + "DeletePrefix", prefix="big/").revision
    resumed = watch(allow_fragments=True), watch()
    for in_parts, whole in live, resumed:
        *fragments, last = parts = read_revision(in_parts)
        assert keys_in(parts) == KEYS
        assert max(part.ByteSize() for part in parts) < GRPC_LIMIT
        # A client that resumes from a fragment's revision gets the whole deletion again.
        assert ({fragment.revision for fragment in fragments}, last.revision) == ({before}, deleted)

        (response,) = read_revision(whole)
        assert (keys_in([response]), response.revision) == (KEYS, deleted)
        assert response.ByteSize() > GRPC_LIMIT

    small = client.do(KV + "Put", key="big/small").revision
    assert [(part.revision, keys_in([part])) for part in read_revision(live[0])] == [(small, [b"big/small"])]

    # A watch that catches up gets many revisions at once. Its position never passes an event that is still to come.
    catching_up, position, count = watch(after=1, allow_fragments=True), 1, 0
    while position < small:
        response = catching_up.read_answer()
        assert response.ByteSize() < GRPC_LIMIT
        assert all(event.pair.mod_revision > position for event in response.events)
        assert response.revision == position if response.fragment else response.revision >= position
        position, count = response.revision, count + len(response.events)
    assert count == 2 * len(KEYS) + 1
