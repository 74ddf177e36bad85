"""A process that connects to the peer port in the name of a member: what it says must harm nobody.

It knows all ids, because every member tells them to whoever asks. With TLS, it is a removed member
that still has the peer secret.

Run: python3 tests/hostile/peers_test.py (see siege.py).
"""

import contextlib
import json
import os
import pathlib
import socket
import subprocess
import threading
import unittest

from grpc_client import (ACK, DATA, END_STREAM, INITIAL_WINDOW_SIZE, PING, SETTINGS, Connection, envelope, field,
                         fields_of, frame, settings)
from siege import MIB, Siege, await_condition
from certificates import call_with_key  # After siege, which sets the path.

EXCHANGE, ASK = "/kvd.internal.Peer/Exchange", "/kvd.internal.Peer/Ask"
BATCH, REMOVED, SNAPSHOT_OFFER, HEARTBEAT, PRE_VOTE = 2, 16, 12, 10, 4  # Fields of proto/internal/peer.proto.
HUGE = 1 << 40


def connect(port):
    endpoint = f"127.0.0.1:{port}"
    if "KVD_PEER_SECRET_FILE" not in os.environ:
        return Connection(endpoint)
    key = pathlib.Path(os.environ["KVD_PEER_SECRET_FILE"]).read_text().strip()
    ours, theirs = socket.socketpair()
    ours.settimeout(60)
    with theirs:  # The program ends with its input.
        program = subprocess.Popen([*call_with_key(endpoint, key), "-quiet", "-no_ign_eof"], stdin=theirs,
                                   stdout=theirs, stderr=subprocess.DEVNULL)
    threading.Thread(target=program.wait, daemon=True).start()
    return Connection(ours)


class Stream:
    """One bidirectional stream to a peer port."""

    def __init__(self, port, path, first):
        self.connection = connect(port)
        self.connection.send(self.connection.request(path, first, close=False))
        self.received = b""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.connection.__exit__()

    def send(self, message):
        self.connection.send(frame(DATA, 0, 1, envelope(message)))

    def read(self):
        """Returns the next message as {field: value}, or None at the end."""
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
        return dict(fields_of(message))


def handshake(fields):
    """A Handshake. `fields`: {number: value}."""
    return field(1, b"".join(field(number, value) for number, value in fields.items()))


def identity_of(member):
    """What the member's own handshake says, as {field: value}."""
    with Stream(member.peer_port, EXCHANGE, handshake({1: 1, 2: 1})) as stream:
        return dict(fields_of(dict(fields_of(stream.read()[1]))[1]))


def call(method, sender, to, body=b""):
    """A call to the member whose identity is `to`."""
    header = field(1, to[4]) + field(2, sender) + field(3, to[5])
    return field(1, 1) + field(2, method) + field(3, field(1, header) + body) + field(4, 5000)


def forward(sender, to, commands):
    return call("propose", sender, to, b"".join(field(2, field(1, command) + field(2, 5000)) for command in commands))


class PeersTest(unittest.TestCase):
    def pretend(self, siege, message=b"", more=()):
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
            name = {**identity_of(other), 10: to[5], 11: to[7], **dict(more)}
            with Stream(victim.peer_port, EXCHANGE, handshake(name)) as stream:
                answer = dict(fields_of(stream.read()[1]))
                if message:
                    self.assertNotIn(3, answer, "the handshake was refused, so this tests nothing")
                    about = field(1, name[5]) + field(2, to[5]) + field(3, term)
                    # At once, because the real member soon connects again and replaces this stream.
                    stream.send(field(BATCH, field(1, about + message)))
                    cluster.kvctl("put", "k", "v", endpoints=victim.endpoint)
        return victim

    def test_somebody_says_that_a_member_was_removed(self):
        with Siege(members=3) as siege:
            victim = self.pretend(siege, field(REMOVED, b""))
            await_condition("the message to be checked", lambda: "does not confirm it" in victim.log())

    def test_somebody_offers_a_snapshot_without_files(self):
        with Siege(members=3) as siege:
            voter = (1).to_bytes(4, "little") + (5).to_bytes(8, "little")
            members = b"\1" + voter + bytes(5 * 4)
            position = field(1, 1000) + field(2, 1)
            self.pretend(siege, field(SNAPSHOT_OFFER, field(1, position) + field(2, members)))

    def test_somebody_knows_more_about_a_disk_than_the_disk_itself(self):
        with Siege(members=3) as siege:
            self.pretend(siege, more={15: HUGE, 16: HUGE}.items())

    def test_somebody_says_that_a_member_has_started_again(self):
        with Siege(members=3) as siege:
            victim = self.pretend(siege, more={8: HUGE, 18: 1}.items())
            for member in siege.cluster.members:
                if member is victim:
                    continue
                self.assertEqual(member.stop(), 0)  # It must connect to the victim again.
                member.start()
                siege.cluster.await_healthy()

    def test_malformed_commands(self):
        with Siege(members=3) as siege:
            cluster = siege.cluster
            leader = cluster.leader()
            to = identity_of(leader)
            commands = [b"\xff", b"", field(1, 77), field(1, 1) + field(2, 1000),
                        field(1, 5) + field(2, 1) + field(4, field(1, 1000))]
            with Stream(leader.peer_port, ASK, forward(1, to, commands)) as stream:
                answers = [dict(fields_of(value)) for _, value in fields_of(stream.read()[4])]
            self.assertEqual([answer.get(2) for answer in answers], [3] * len(commands))  # INVALID_ARGUMENT
            for member in cluster.members:
                self.assertEqual(member.stop(), 0)
                member.start()
            cluster.await_healthy()
            self.assertEqual(len(json.loads(cluster.kvctl("member", "list", "-w", "json").stdout)["members"]), 3)

    def test_a_removed_member_is_no_longer_heard(self):
        with Siege(members=3) as siege:
            cluster = siege.cluster
            removed = next(m for m in reversed(cluster.members) if m is not cluster.leader())
            name = identity_of(removed)
            cluster.members.remove(removed)
            removed.kill()
            await_condition("the removal", lambda: cluster.kvctl(
                "member", "remove", f"{name[5]:x}", check=False).returncode == 0)
            leader = cluster.leader()
            to = identity_of(leader)
            with Stream(leader.peer_port, EXCHANGE, handshake({**name, 10: to[5], 11: to[7]})) as stream:
                stream.read()
                for term, kind in (leader.status()["raftTerm"], HEARTBEAT), (1000, HEARTBEAT), (1000, PRE_VOTE):
                    about = field(1, name[5]) + field(2, to[5]) + field(3, term)
                    stream.send(field(BATCH, field(1, about + field(kind, b""))))
                answer = dict(fields_of(dict(fields_of(stream.read()[BATCH]))[1]))
                self.assertIn(REMOVED, answer)
            self.assertLess(leader.status()["raftTerm"], 1000)
            with Stream(leader.peer_port, ASK, forward(name[5], to, [b""])) as stream:
                self.assertEqual(stream.read().get(2), 14)  # UNAVAILABLE
            for method in "lease", "admit", "permit":
                with Stream(leader.peer_port, ASK, call(method, name[5], to)) as stream:
                    self.assertEqual(stream.read().get(2), 7, method)  # PERMISSION_DENIED
            with Stream(leader.peer_port, ASK, field(2, "removed") + field(4, 5000)) as stream:  # Names no member.
                self.assertEqual(stream.read().get(2), 3)  # INVALID_ARGUMENT

    def test_messages_with_millions_of_fields(self):
        with Siege(members=3, flags=[f"--memory-bytes={64 * MIB}"], memory_max=400 * MIB) as siege:
            leader = siege.cluster.leader()
            count = 10_000_000
            for path, message in ((EXCHANGE, field(BATCH, field(1, b"") * count)), (ASK, field(15, 1) * count),
                                  (ASK, call("propose", 1, identity_of(leader), field(2, b"") * count)),
                                  (ASK, field(2, "join") + field(3, field(6, b"") * count))):
                with contextlib.suppress(OSError), Stream(leader.peer_port, path, message) as stream:
                    stream.read()

    def test_commands_with_millions_of_fields(self):
        with Siege(members=3, flags=[f"--memory-bytes={64 * MIB}"], memory_max=400 * MIB) as siege:
            leader = siege.cluster.leader()
            count = 5_000_000
            nested_txn = field(2, field(4, field(2, b"") * count))
            for kind, body in (3, nested_txn), (8, field(2, b"") * count), (2, field(15, 1) * count):
                command = field(1, kind) + field(2, 1) + field(4, body)
                with Stream(leader.peer_port, ASK, forward(1, identity_of(leader), [command])) as stream:
                    self.assertIn(b"more than 250000 fields", stream.read()[4])

    def test_answers_that_are_never_read_and_messages_that_never_end(self):
        with Siege(members=3) as siege, contextlib.ExitStack() as attackers:
            port = siege.cluster.leader().peer_port
            echo = frame(DATA, 0, 1, envelope(field(1, 1) + field(2, "probe") + field(3, bytes(16_000))))
            unfinished = frame(DATA, 0, 1, b"\0" + (60_000_000).to_bytes(4, "big"))
            for first in [b"", unfinished] * 10:
                stream = attackers.enter_context(Stream(port, ASK, b""))
                with contextlib.suppress(OSError):
                    stream.connection.send(settings({INITIAL_WINDOW_SIZE: 0}) + first + echo * 3000)


if __name__ == "__main__":
    unittest.main()
