"""A member that drains its connections sends GOAWAY in two steps (RFC 9113, section 6.8)."""

import signal

from kvdtest.cluster import assert_if_idle
from kvdtest.grpc_client import ACK, DATA, GOAWAY, PING, Connection, frame
from kvdtest.protos import parse_response, request_for

PUT = "/kvd.v1.KV/Put"
ANY_STREAM = 2**31 - 1


def last_streams(frames):
    """Yields the last stream ID of each GOAWAY."""
    for kind, _, _, payload in frames:
        if kind == GOAWAY:
            assert payload[4:] == bytes(4)  # NO_ERROR
            yield int.from_bytes(payload[:4], "big")


def test_a_put_that_crosses_the_goaway_is_answered_and_a_silent_client_is_not_awaited(new_cluster):
    cluster = new_cluster(1)
    member = cluster.members[0]

    def is_answered():
        cluster.start()
        with Connection(member.endpoint) as writer, Connection(member.endpoint) as silent:
            for connection in writer, silent:
                assert connection.call(PUT, request_for(PUT, key="before"))
            put = writer.request(PUT, request_for(PUT, key="crossing", value="stored"))
            member.signal(signal.SIGTERM)

            frames = iter(writer.read_frame, None)
            assert next(last_streams(frames)) == ANY_STREAM
            kind, _, _, ping = next(frames)
            assert kind == PING
            # To the member, this put was sent before the GOAWAY arrived. The answer to a keepalive ping doesn't count.
            writer.send(frame(PING, ACK, 0, bytes(8)) + put + frame(PING, ACK, 0, ping))
            rest = list(frames)
            assert list(last_streams(iter(silent.read_frame, None))) == [ANY_STREAM, 1]
        member.await_exit()
        body = b"".join(payload for kind, _, stream, payload in rest if (kind, stream) == (DATA, 3))
        return list(last_streams(rest)) == [3] and parse_response(PUT, body[5:]).revision > 0

    assert_if_idle("an answer to the put", is_answered)  # The member waits only a second for it.
    assert cluster.start().kvctl("get", "crossing").stdout == "stored"
