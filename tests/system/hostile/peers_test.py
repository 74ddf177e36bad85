"""A process that connects to the peer port in the name of a member: what it says must harm nobody.

It knows all ids, because every member tells them to whoever asks. With TLS, it is a removed member
that still has the peer secret.
"""

import contextlib
import json

import pytest

from kvdtest.cluster import await_condition
from kvdtest.grpc_client import (
    ACK,
    ASK,
    DATA,
    END_STREAM,
    EXCHANGE,
    INITIAL_WINDOW_SIZE,
    PING,
    SETTINGS,
    connect_to_peer_port,
    envelope,
    field,
    frame,
    settings,
)
from kvdtest.protos import internal, parse_response, serialized
from kvdtest.siege import MIB, Siege

pytestmark = pytest.mark.usefixtures("plain_and_tls")


HUGE = 1 << 40


class Stream:
    """One bidirectional stream to a peer port."""

    def __init__(self, port, path, first):
        self.connection = connect_to_peer_port(port)
        self.connection.send(self.connection.request(path, first, close=False))
        self.received = b""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.connection.__exit__()

    def send(self, message):
        self.connection.send(frame(DATA, 0, 1, envelope(message)))

    def read(self):
        """Returns the next message, or None at the end."""
        while len(self.received) < 5 or len(self.received) < 5 + int.from_bytes(self.received[1:5], "big"):
            received = self.connection.read_frame()
            if received is None:
                return None
            kind, flags, stream, payload = received
            if kind == SETTINGS and not flags & ACK:
                self.connection.send(frame(SETTINGS, ACK, 0))
            elif kind == PING and not flags & ACK:
                self.connection.send(frame(PING, ACK, 0, payload))
            elif kind == DATA:
                self.received += payload
            elif stream != 0 and flags & END_STREAM:
                return None
        size = 5 + int.from_bytes(self.received[1:5], "big")
        message, self.received = self.received[5:size], self.received[size:]
        return parse_response(self.connection.path, message)


def identity_of(member):
    """The member's own Handshake."""
    with Stream(
        member.peer_port, EXCHANGE, internal.ToPeer(handshake={"protocol_min": 1, "protocol_max": 1})
    ) as stream:
        return stream.read().handshake.self


def handshake(sender, to, more=b""):
    """The first message between the members with these identities. `more` adds or replaces fields."""
    message = internal.ToPeer(handshake=sender)
    message.handshake.to_member_id, message.handshake.to_node_uuid = to.member_id, to.node_uuid
    # The real member goes on acknowledging entries. With its earlier index, this one would look like an old disk.
    message.handshake.last_index = HUGE
    message.handshake.MergeFromString(serialized(more))
    return message


def raft_message(sender, to, term, content):
    return internal.ToPeer(
        batch={"envelopes": [{"from": sender.member_id, "to": to.member_id, "term": term, **content}]}
    )


def call(method, sender, to, body=b""):
    """A call to the member whose identity is `to`."""
    header = {"cluster_id": to.cluster_id, "from_member_id": sender, "to_member_id": to.member_id}
    body = serialized(internal.LeaderCall(header=header)) + serialized(body)
    return internal.Call(id=1, method=method, body=body, deadline_ms=5000)


def forward(sender, to, commands):
    proposals = [{"command": serialized(command), "deadline_ms": 5000} for command in commands]
    return call("propose-in-term", sender, to, internal.ProposeRequest(proposals=proposals))


def pretend(siege, message=None, more=b""):
    """Connects to a follower in the name of every other member. `message`: an envelope's content,
    `more`: other fields of the handshake."""
    cluster = siege.cluster
    leader = cluster.leader()
    victim = next(m for m in cluster.members if m is not leader)
    to = identity_of(victim)
    term = int(leader.status()["raftTerm"])
    for other in cluster.members:
        if other is victim:
            continue
        name = identity_of(other)
        with Stream(victim.peer_port, EXCHANGE, handshake(name, to, more)) as stream:
            answer = stream.read().handshake
            if message:
                assert not answer.refusal, "the handshake was refused, so this tests nothing"
                # At once, because the real member soon connects again and replaces this stream.
                stream.send(raft_message(name, to, term, message))
                cluster.kvctl("put", "k", "v", endpoints=victim.endpoint)
    return victim


def test_somebody_says_that_a_member_was_removed():
    with Siege(members=3) as siege:
        victim = pretend(siege, {"removed": {}})
        await_condition("the message to be checked", lambda: "did not confirm it" in victim.log())


def test_somebody_offers_a_snapshot_without_files():
    with Siege(members=3) as siege:
        voter = (1).to_bytes(4, "little") + (5).to_bytes(8, "little")
        members = b"\1" + voter + bytes(5 * 4)
        pretend(siege, {"snapshot_offer": {"at": {"index": 1000, "term": 1}, "members": members}})


def test_somebody_knows_more_about_a_disk_than_the_disk_itself():
    with Siege(members=3) as siege:
        # Only an answer can make this claim now. These fields of the handshake must stay without effect.
        pretend(siege, more=field(15, HUGE) + field(16, HUGE))


def test_somebody_says_that_a_member_has_started_again():
    with Siege(members=3) as siege:
        victim = pretend(siege, more=internal.Handshake(boot_epoch=HUGE, process=1))
        for member in siege.cluster.members:
            if member is victim:
                continue
            assert member.stop() == 0  # It must connect to the victim again.
            member.start()
            siege.cluster.await_healthy()


def test_malformed_commands():
    with Siege(members=3) as siege:
        cluster = siege.cluster
        leader = cluster.leader()
        to = identity_of(leader)
        commands = [
            b"\xff",
            b"",
            internal.Command(kind=77),
            internal.Command(kind="PUT", min_version=1000),
            internal.Command(
                kind="CLUSTER_VERSION", min_version=1, body=serialized(internal.ClusterVersion(version=1000))
            ),
        ]
        with Stream(leader.peer_port, ASK, forward(1, to, commands)) as stream:
            answers = internal.parse("ProposeResponse", stream.read().body).answers
        assert [answer.status_code for answer in answers] == [3] * len(commands)  # INVALID_ARGUMENT
        for member in cluster.members:
            assert member.stop() == 0
            member.start()
        cluster.await_healthy()
        assert len(json.loads(cluster.kvctl("member", "list", "-w", "json").stdout)["members"]) == 3


def test_a_removed_member_is_no_longer_heard():
    with Siege(members=3) as siege:
        cluster = siege.cluster
        removed = next(m for m in reversed(cluster.members) if m is not cluster.leader())
        name = identity_of(removed)
        cluster.members.remove(removed)
        removed.kill()
        await_condition(
            "the removal", lambda: cluster.kvctl("member", "remove", f"{name.member_id:x}", check=False).returncode == 0
        )
        leader = cluster.leader()
        to = identity_of(leader)
        with Stream(leader.peer_port, EXCHANGE, handshake(name, to)) as stream:
            stream.read()
            for term, kind in (
                (leader.status()["raftTerm"], "heartbeat"),
                (1000, "heartbeat"),
                (1000, "pre_vote_request"),
            ):
                stream.send(raft_message(name, to, term, {kind: {}}))
            assert stream.read().batch.envelopes[-1].HasField("removed")
        assert leader.status()["raftTerm"] < 1000
        with Stream(leader.peer_port, ASK, forward(name.member_id, to, [b""])) as stream:
            assert stream.read().code == 14  # UNAVAILABLE
        for method in "lease", "admit", "permit":
            with Stream(leader.peer_port, ASK, call(method, name.member_id, to)) as stream:
                assert stream.read().code == 7, method  # PERMISSION_DENIED
        with Stream(
            leader.peer_port, ASK, internal.Call(method="removed", deadline_ms=5000)
        ) as stream:  # Names no member.
            assert stream.read().code == 3  # INVALID_ARGUMENT


def test_messages_with_millions_of_fields():
    with Siege(members=3, flags=[f"--memory-bytes={64 * MIB}"], memory_max=400 * MIB) as siege:
        leader = siege.cluster.leader()
        count = 10_000_000
        for path, message in (
            (EXCHANGE, field(2, field(1, b"") * count)),
            (ASK, field(15, 1) * count),
            (ASK, call("propose-in-term", 1, identity_of(leader), field(2, b"") * count)),
            (ASK, internal.Call(method="join", body=field(6, b"") * count)),
        ):
            with contextlib.suppress(OSError), Stream(leader.peer_port, path, message) as stream:
                stream.read()


def test_commands_with_millions_of_fields():
    with Siege(members=3, flags=[f"--memory-bytes={64 * MIB}"], memory_max=400 * MIB) as siege:
        leader = siege.cluster.leader()
        count = 5_000_000
        nested_txn = field(2, field(4, field(2, b"") * count))
        for kind, body in (
            ("TXN", nested_txn),
            ("LEASE_EXPIRE", field(2, b"") * count),
            ("DELETE_RANGE", field(15, 1) * count),
        ):
            command = internal.Command(kind=kind, min_version=1, body=body)
            with Stream(leader.peer_port, ASK, forward(1, identity_of(leader), [command])) as stream:
                assert b"more than 250000 fields" in stream.read().body


def test_answers_that_are_never_read_and_messages_that_never_end():
    with Siege(members=3) as siege, contextlib.ExitStack() as attackers:
        port = siege.cluster.leader().peer_port
        echo = frame(DATA, 0, 1, envelope(internal.Call(id=1, method="probe", body=bytes(16_000))))
        unfinished = frame(DATA, 0, 1, b"\0" + (60_000_000).to_bytes(4, "big"))
        for first in [b"", unfinished] * 10:
            stream = attackers.enter_context(Stream(port, ASK, b""))
            with contextlib.suppress(OSError):
                stream.connection.send(settings({INITIAL_WINDOW_SIZE: 0}) + first + echo * 3000)
