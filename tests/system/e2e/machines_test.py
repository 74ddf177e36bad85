"""Networks and machines that differ from ours: NAT, slow DNS, odd hosts files and simple file systems."""

import base64
import os
import pathlib
import socket
import socketserver
import struct
import subprocess
import threading

import pytest

from kvdtest.cluster import assert_if_idle, await_condition, with_mounts
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.faults import DiskFaults
from kvdtest.grpc_client import Connection
from kvdtest.json_client import JsonClient, b64
from kvdtest.members import join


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


class Names(socketserver.BaseRequestHandler):
    """A name server that knows only db.second.test."""

    def handle(self):
        question, sock = self.request
        end = question.index(0, 12) + 1
        known, wants_ipv4 = question[12:end] == b"\2db\6second\4test\0", question[end + 1] == 1
        if self.server.fault == "drops AAAA" and not wants_ipv4:
            return
        record = struct.pack("!HHHIH4B", 0xC00C, 1, 1, 0, 4, 127, 0, 0, 1) if known and wants_ipv4 else b""
        head = struct.pack("!HHHHH", 0x8180 if known else 0x8183, 1, bool(record), 0, 0)
        if not self.server.ended.wait(2.3 if self.server.fault == "slow" else 0):
            sock.sendto(question[:2] + head + question[12 : end + 4] + record, self.client_address)


def with_dns(cluster, stack, fault):
    """The prefix for a command whose DNS has this fault. The name `db` is 127.0.0.1."""
    port = cluster.members[0].client_port
    alive, dead = (f"127.{net}.{port >> 8}.{port & 255}" for net in (53, 54))
    settings = {
        "first server dead": f"nameserver {dead}\nnameserver {alive}\nsearch first.test second.test\n",
        "dead": f"nameserver {dead}\n",
    }.get(fault, f"nameserver {alive}\nsearch second.test\n")
    (cluster.folder / "resolv.conf").write_text(settings + "options timeout:1\n")
    prefix = with_mounts(f"mount --bind {cluster.folder}/resolv.conf /etc/resolv.conf")
    stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind((dead, 53))
    server = stack.enter_context(socketserver.ThreadingUDPServer((alive, 53), Names))
    server.fault, server.ended = fault, threading.Event()
    threading.Thread(target=server.serve_forever, args=[0.05]).start()
    stack.callback(server.shutdown)
    stack.callback(server.ended.set)
    return prefix


@pytest.mark.parametrize("fault", ["slow", "drops AAAA", "first server dead"])
def test_members_find_each_other_with_bad_dns(new_cluster, stack, fault):
    cluster = new_cluster(2)
    prefix = with_dns(cluster, stack, fault)
    listed = cluster.initial_cluster().replace("127.0.0.1", "db")
    for member in cluster.members:
        own = f"--initial-advertise-peer-urls=http://db:{member.peer_port}"
        member.start(own, f"--initial-cluster={listed}", prefix=prefix)
    cluster.await_healthy()


def put_by_name(cluster, prefix, timeout):
    endpoint = f"--endpoints=db:{cluster.members[0].client_port}"
    command = [*prefix, BIN / "kvctl", endpoint, f"--command-timeout={timeout}", "put", "k", "v"]
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT)


@pytest.mark.parametrize("fault", ["drops AAAA", "first server dead"])
@pytest.mark.hostile  # That run has an idle machine.
def test_kvctl_finds_a_member_with_bad_dns(new_cluster, stack, fault):
    cluster = new_cluster(1).start()
    prefix = with_dns(cluster, stack, fault)
    assert_if_idle("a put within the default timeout", lambda: put_by_name(cluster, prefix, "5s").returncode == 0)


@pytest.mark.hostile  # That run has an idle machine.
def test_kvctl_names_dns_if_it_does_not_answer(new_cluster, stack):
    cluster = new_cluster(1)
    prefix = with_dns(cluster, stack, "dead")
    assert_if_idle("an error that names DNS", lambda: "DNS" in put_by_name(cluster, prefix, "1s").stderr)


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


def test_snapshots_need_no_hard_links(new_cluster):
    cluster = new_cluster(1)
    disk = DiskFaults(cluster.members[0])
    disk.begin("no-links")
    disk.start_member()
    cluster.await_healthy()
    cluster.kvctl("put", "k", "v")
    cluster.kvctl("snapshot", "save", str(cluster.folder / "backup"))
    second, _ = join(cluster, "m2")
    cluster.await_healthy()
    assert cluster.kvctl("get", "k", endpoints=second.endpoint).stdout == "v"


def test_endpoints_may_be_in_double_quotes(new_cluster):
    cluster = new_cluster(1).start()
    for quoted in '"{0}"', '"http://{0}","{0}"', '"{0},{0}"':
        variables = os.environ | {"KVCTL_ENDPOINTS": quoted.format(cluster.endpoints)}
        subprocess.run([BIN / "kvctl", "put", "k", "v"], env=variables, check=True, timeout=TIMEOUT)
    cluster.kvctl("put", "k", "v", endpoints=f'"{cluster.endpoints}"')


def test_json_takes_every_kind_of_base64(new_cluster):
    value = b"\xfb\xff" * 50
    wrapped = base64.encodebytes(value).decode()
    with JsonClient(new_cluster(1).start().endpoints) as client:
        for text in base64.urlsafe_b64encode(value).decode(), b64(value).rstrip("="), wrapped:
            put = {"key": b64("k") + "\r\n", "value": text}
            client.call("kv/txn", success=[{"request_put": put}])
            assert client.call("kv/range", key=b64("k"))["kvs"][0]["value"] == b64(value)
        role = 'two\nlines "\\n'  # A text keeps its line break.
        client.call("auth/role/add", name=role)
        assert client.call("auth/role/list")["roles"] == [role]
