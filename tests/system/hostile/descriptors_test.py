"""Attacks on the file descriptors of a member: more connections than the process may open."""

import contextlib
import os
import resource
import socket

import pytest

from kvdtest.cluster import readiness
from kvdtest.grpc_client import Connection
from kvdtest.metrics import metric
from kvdtest.protos import etcd
from kvdtest.siege import Siege

pytestmark = pytest.mark.usefixtures("plain_and_tls")


DESCRIPTORS = 1024  # The default of many systems.
CONNECTIONS = 1500


def test_idle_connections_do_not_take_the_descriptors_of_the_store():
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if most != resource.RLIM_INFINITY and most < CONNECTIONS + 100:
        pytest.skip(f"the limit of open files is {most}, too low")
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with Siege() as siege:
        member = siege.cluster.members[0]
        member.stop()
        member.start(prefix=["prlimit", f"--nofile={DESCRIPTORS}:{DESCRIPTORS}"])
        siege.cluster.await_healthy()
        with Connection(member.endpoint) as older:
            # The first answer brings the settings that allow large requests.
            assert older.call("/etcdserverpb.KV/Put", etcd.PutRequest(key="k", value="v"))
            for port in (member.peer_port, member.client_port):
                with contextlib.ExitStack() as attack:
                    for _ in range(CONNECTIONS):
                        attack.enter_context(socket.create_connection(("127.0.0.1", port)))
                    for number in range(26):  # Enough for new files of the log and of the state.
                        put = etcd.PutRequest(key=f"large/{number}", value=os.urandom(500_000))
                        assert older.call("/etcdserverpb.KV/Put", put)
                    if port == member.client_port:  # New clients are served, too.
                        siege.cluster.kvctl("snapshot", "save", str(member.folder / "backup"))
        if siege.cluster.client_scheme == "https":  # The connections never got past the handshake.
            assert "too many pending handshakes" in member.log()
            return
        status, checks = readiness(member)
        assert status == 200 and "[ ]connections: too many" in checks
        assert metric(member, "kvd_fd_exhaustions_total") > 0
        assert "too many connections on http://" in member.log()
        check_that_the_largest_address_loses_its_oldest(member)


def check_that_the_largest_address_loses_its_oldest(member):
    with contextlib.ExitStack() as held:
        bystander, oldest, *_, newest = [
            held.enter_context(Connection(socket.create_connection(("127.0.0.1", member.client_port), 60, (source, 0))))
            for source in ["127.0.0.2"] + CONNECTIONS * ["127.0.0.3"]
        ]
        for kept in bystander, newest:
            assert kept.call("/etcdserverpb.KV/Range", etcd.RangeRequest(key="k"))
        with pytest.raises(ConnectionError):
            oldest.call("/etcdserverpb.KV/Range", etcd.RangeRequest(key="k"))
