"""Floods of HTTP/2 frames on both ports of the leader, which must stay the leader.

With TLS, the attacker is a user with a single right on the client port, and has the peer secret on the
peer port.
"""

import contextlib

import pytest

from kvdtest.environment import uses_tls
from kvdtest.floods import frame_floods
from kvdtest.grpc_client import ASK, PING, Connection, connect_to_peer_port, frame
from kvdtest.siege import Siege

pytestmark = pytest.mark.usefixtures("plain_and_tls")


def attack(path, open_connection):
    with Siege(3, users=uses_tls()) as siege:
        leader = siege.cluster.leader()
        term = leader.status()["raftTerm"]
        for name, must_end, frames in frame_floods(path):
            with open_connection(leader) as attacker:
                served = False
                with contextlib.suppress(OSError):
                    attacker.send(frames + frame(PING, 0, 0, b"the last"))
                    while not served and (received := attacker.read_frame()):
                        served = received[3] == b"the last"
                assert not (must_end and served), name
        assert leader.status()["raftTerm"] == term


def test_floods_of_frames_at_the_client_port():
    attack("/etcdserverpb.Watch/Watch", lambda member: Connection(member.endpoint))


def test_floods_of_frames_at_the_peer_port():
    attack(ASK, lambda member: connect_to_peer_port(member.peer_port))
