"""When kvd closes a connection, no gRPC library may report an open write as having had no effect."""

import pytest

from kvdtest.cluster import await_condition
from kvdtest.grpc_client import GOAWAY, PING, RST_STREAM, frame, settings
from kvdtest.users import Client

ENHANCE_YOUR_CALM = 11
# The HTTP/2 error codes that a library turns into RESOURCE_EXHAUSTED or PERMISSION_DENIED, or
# retries automatically: FLOW_CONTROL_ERROR, REFUSED_STREAM, ENHANCE_YOUR_CALM and INADEQUATE_SECURITY.
PROMISE_NO_EFFECT = {3, 7, ENHANCE_YOUR_CALM, 12}
PINGS = frame(PING, 0, 0, bytes(8)) * 4


def ends(connection):
    """Reads up to the GOAWAY. Returns the error codes of the resets, and then that of the GOAWAY."""
    codes = []
    for kind, _, _, payload in iter(connection.read_frame, None):
        if kind == RST_STREAM:
            codes.append(int.from_bytes(payload, "big"))
        if kind == GOAWAY:
            return [*codes, int.from_bytes(payload[4:8], "big")]
    pytest.fail("the connection ended without a GOAWAY")


def test_a_write_in_progress_ends_with_an_unknown_outcome(new_cluster):
    client = Client(new_cluster(1).start().members[0])
    client.do("/v3lockpb.Lock/Lock", name="door", lease=client.do("Lease/LeaseGrant", TTL=600).ID)
    for frames in PINGS, frame(0xEE, 0, 0) * 10_000, settings(dict.fromkeys(range(100, 140), 0)):
        # A Lock call writes its key, and then stays open.
        lease = client.do("Lease/LeaseGrant", TTL=600).ID
        with client.open("/v3lockpb.Lock/Lock", {"name": "door", "lease": lease}) as connection:
            await_condition("the write", lambda: client.do("KV/Range", key=f"door/{lease:x}").kvs)
            connection.send(frames)
            assert ends(connection)[0] not in PROMISE_NO_EFFECT


def test_a_watcher_is_still_told_to_ping_less_often(new_cluster):
    client = Client(new_cluster(1).start().members[0])
    with client.open("Watch/Watch", {"create_request": {"key": "k"}}) as watch:
        assert watch.read_answer().created
        watch.send(PINGS)
        assert ends(watch) == [ENHANCE_YOUR_CALM]
