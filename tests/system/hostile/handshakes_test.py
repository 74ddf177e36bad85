"""Attacks on the TLS handshakes of both ports, by a stranger without certificate and secret."""

import collections
import contextlib
import os
import pathlib
import resource
import socket
import subprocess
import time

import pytest

from kvdtest.certificates import call_with_key, client_hello
from kvdtest.grpc_client import PREFACE, Connection
from kvdtest.protos import etcd
from kvdtest.siege import Siege

pytestmark = pytest.mark.usefixtures("tls")


def attack(first_bytes, count):
    """Opens `count` connections to each port of the leader, and keeps the newest ones open."""
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    began = time.monotonic()
    with Siege(3) as siege:
        leader = siege.cluster.leader()
        held = collections.deque()
        for number in range(count):
            for port in leader.client_port, leader.peer_port:
                held.append(socket.socket())
                held[-1].setsockopt(socket.IPPROTO_IP, 24, 1)  # IP_BIND_ADDRESS_NO_PORT
                held[-1].bind(("127.0.0.2", 0))
                with contextlib.suppress(ConnectionError):
                    held[-1].connect(("127.0.0.1", port))
                    held[-1].sendall(first_bytes)
                if len(held) > min(4000, most - 200):
                    held.popleft().close()
            if number % 200 == 0:  # New clients from other addresses are served at once.
                with Connection(leader.endpoint) as other:
                    assert other.call("/etcdserverpb.KV/Range", etcd.RangeRequest(key="k", serializable=True))
        for connection in held:
            connection.close()
        assert "lost the connection" not in leader.log()
        lines = collections.Counter(line.partition("TLS handshake")[2] for line in leader.log().splitlines())
        del lines[""]
        assert max(lines.values()) <= 1 + (time.monotonic() - began) / 10


@pytest.mark.costly
def test_ten_thousand_handshakes_that_never_end():
    attack(client_hello(), 10_000)


def test_handshakes_that_announce_a_large_message():
    attack(b"\x16\x03\x01\x40\x00\x01\x02\x00\x00" + bytes(16380), 3000)


def test_connections_that_stay_silent():
    attack(b"", 3000)


def test_connections_without_tls():
    attack(PREFACE, 3000)


def test_a_flood_of_key_updates_ends_the_connection():
    with Siege() as siege:
        key = pathlib.Path(os.environ["KVD_PEER_SECRET_FILE"]).read_text().strip()
        command = call_with_key(f"127.0.0.1:{siege.cluster.members[0].peer_port}", key)
        command.remove("-nocommands")
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)  # Each read is one command.
        with subprocess.Popen(command, stdin=theirs, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL), ours:
            theirs.close()
            with pytest.raises(ConnectionError):
                for sent in range(20_000):
                    ours.send(b"k\n")
        assert sent > 100
