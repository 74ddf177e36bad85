"""Many honest clients arrive at once from one address, as after an outage. They wait, and none is refused."""

import resource
import socket

import pytest

from kvdtest.certificates import client_hello
from kvdtest.cluster import await_condition, fetch
from kvdtest.environment import TIMEOUT
from kvdtest.grpc_client import DATA, END_STREAM, Connection
from kvdtest.protos import etcd
from kvdtest.users import Client


def test_a_crowd_waits_for_its_tls_handshakes(tls, new_cluster, stack):
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if most < 8192:
        pytest.skip(f"the limit of open files is {most}, too low")
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    member = new_cluster(1).start().members[0]
    hello, crowd = client_hello(), []
    for _ in range(1000):
        crowd.append(stack.enter_context(socket.create_connection(("127.0.0.1", member.client_port), TIMEOUT)))
        crowd[-1].sendall(hello)
    for client in crowd:
        assert client.recv(1) == hello[:1], "the member has not answered with a handshake record"
        client.close()  # This frees a place.
    assert "too many pending handshakes" not in member.log()


def test_a_crowd_waits_for_its_logins(new_cluster, stack):
    cluster = new_cluster(1, ["--bcrypt-cost=13"]).start()
    member = cluster.members[0]
    Client(member).enable()
    member.stop()
    member.start()  # The member has forgotten the password, so all logins wait for one hash.
    await_condition("the member to be ready", lambda: fetch(member, "/readyz")[0] == 200)
    login = etcd.AuthenticateRequest(name="root", password="root-password")
    crowd = [stack.enter_context(Connection(member.endpoint)) for _ in range(10)]
    bursts = [b"".join(each.request("/etcdserverpb.Auth/Authenticate", login) for _ in range(500)) for each in crowd]
    for each, burst in zip(crowd, bursts, strict=True):
        each.send(burst)
    for each in crowd:
        tokens, ended = set(), 0
        while ended < 500:
            kind, flags, stream, _ = each.read_frame()
            ended += stream != 0 and flags & END_STREAM
            if kind == DATA:
                tokens.add(stream)
        assert len(tokens) == 500
