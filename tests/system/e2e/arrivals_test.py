"""Many honest clients arrive at once from one address, as after an outage. They wait, and none is refused."""

import resource
import socket

import pytest

from kvdtest.certificates import client_hello
from kvdtest.environment import TIMEOUT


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
    assert "handshakes are open" not in member.log()
