"""Networks and machines that differ from ours: NAT, slow DNS, odd hosts files and simple file systems."""

import os
import pathlib


from kvdtest.cluster import await_condition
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
