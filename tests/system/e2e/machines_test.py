"""Networks and machines that differ from ours: NAT, slow DNS, odd hosts files and simple file systems."""

import os
import pathlib
import socket
import struct


from kvdtest.cluster import await_condition, with_mounts
from kvdtest.grpc_client import Connection
from kvdtest.json_client import JsonClient


def keepalive_timers(port):
    """For each connection that `port` has accepted: the seconds until its keepalive probe, or None."""
    rows = [line.split() for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()[1:]]
    timers = [row[5].split(":") for row in rows if row[1].endswith(f":{port:04X}") and row[3] == "01"]
    return [int(ticks, 16) / os.sysconf("SC_CLK_TCK") if kind == "02" else None for kind, ticks in timers]


def test_quiet_connections_are_probed_before_a_nat_forgets_them(new_cluster, stack):
    member = new_cluster(1).start().members[0]
    stack.enter_context(Connection(member.endpoint))
    stack.enter_context(JsonClient(member.endpoint)).watch("k")

    def probed(port, count):
        return sum(timer is not None and timer <= 30 for timer in keepalive_timers(port)) >= count

    await_condition("timers at the client port", lambda: probed(member.client_port, 2))
    with Connection(f"127.0.0.1:{member.peer_port}"):
        await_condition("a timer at the peer port", lambda: probed(member.peer_port, 1))


def test_localhost_may_be_twice_in_the_hosts_file(new_cluster):
    cluster = new_cluster(1)
    member = cluster.members[0]
    (cluster.folder / "hosts").write_text("127.0.0.1 localhost\n127.0.0.1 localhost other\n")
    (cluster.folder / "host.conf").write_text("multi on\n")
    prefix = with_mounts(f"mount --bind {cluster.folder}/hosts /etc/hosts")
    prefix += ["env", f"RESOLV_HOST_CONF={cluster.folder}/host.conf"]
    member.start(f"--listen-client-urls=http://localhost:{member.client_port}", prefix=prefix)
    cluster.await_healthy()


def test_the_kernel_queues_as_many_connections_as_it_allows(new_cluster):
    member = new_cluster(1).start().members[0]
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 4) as kernel:  # See sock_diag(7).
        listening = struct.pack("BBxxI", socket.AF_INET, socket.IPPROTO_TCP, 1 << 10)
        request = listening + struct.pack("!H46x", member.client_port)
        kernel.send(struct.pack("IHHII", 16 + len(request), 20, 0x301, 0, 0) + request)
        backlog = struct.unpack_from("I", kernel.recv(4096), 76)[0]
    assert backlog == int(pathlib.Path("/proc/sys/net/core/somaxconn").read_text())
