"""Tests kvctl behind a port-forward or a load balancer, where the members' own client URLs are unreachable."""

import io
import itertools
import json
import re
import signal
import tarfile

import pytest

from kvdtest.cluster import assert_if_idle, await_condition
from kvdtest.environment import BIN
from kvdtest.ports import free_ports
from kvdtest.programs import require_program
from kvdtest.slow_link import SlowLink
from kvdtest.terminal import Terminal
from kvdtest.users import Client

pytestmark = pytest.mark.usefixtures("tolerate_slow_members")

HIDDEN = "--advertise-client-urls=http://127.0.0.1:1"


class Balancer(SlowLink):
    """Passes each connection to the next member."""

    def __init__(self, members):
        self.ports = itertools.cycle(member.client_port for member in members)
        (port,) = free_ports(1)
        self.endpoint = f"127.0.0.1:{port}"
        super().__init__(port, None)

    def next_target(self):
        return next(self.ports)


@pytest.fixture
def cluster(new_cluster):
    return new_cluster(3, [HIDDEN, "--bcrypt-cost=4"]).start()


def followers(cluster):
    leader = cluster.leader()
    return [member for member in cluster.members if member is not leader]


@pytest.mark.core
@pytest.mark.parametrize("behind", [1, 2], ids=["port-forward", "load-balancer"])
def test_commands_work_through_one_address(cluster, behind):
    members = followers(cluster)
    address = Balancer(members[:behind]).endpoint
    Client(members[0]).enable()

    def run(line, **options):
        return cluster.kvctl("--user=root:root-password", *line.split(), endpoints=address, **options).stdout

    rows = json.loads(run("status -w json"))["members"]
    assert sorted(row["role"] for row in rows) == ["follower", "follower", "leader"]
    assert sorted(row["endpoint"] for row in rows) == ["", "", address]
    assert run("top --count=1 --interval=100ms").count("follower") == 2
    checked = run("check cluster --members=3")
    assert (checked.count("PASS: read it at"), checked.count("has applied the write")) == (1, 2)
    for line in (
        "events",
        "top --by=client --count=1 --interval=100ms",
        "member list",
        "alarm disarm",
        "defrag",
        "endpoint health",
        "endpoint hashkv",
        "recover plan",
        "snapshot save -",
    ):
        run(line, text=False)

    with tarfile.open(fileobj=io.BytesIO(run("debug bundle -", text=False))) as tar:
        files = {file.name.removeprefix("kvd-bundle/"): tar.extractfile(file).read() for file in tar}
    assert len(json.loads(files["status.json"])["members"]) == 3
    assert re.search(rb"Missing: the settings and metrics of m\d, m\d", files["about.txt"])
    (folder,) = {path.split("/")[0] for path in files if "/" in path}
    for file in "process.json", "settings.json":
        assert folder.endswith(json.loads(files[f"{folder}/{file}"])["name"])

    run(f"move-leader {members[1].name}")
    await_condition("the new leader", lambda: re.search(rf"{members[1].name} +\w+ +leader", run("status", check=False)))


@pytest.mark.hostile  # That run has an idle machine.
def test_faults_of_other_members_show_through_one_address(cluster):
    leader = cluster.leader()
    asked, killed = followers(cluster)

    def run(line, **options):
        return cluster.kvctl(*line.split(), endpoints=asked.endpoint, check=False, **options)

    killed.kill()
    status = run("status")
    assert (status.returncode, re.findall(r"(m\d) +[0-9a-f]+ +down", status.stdout)) == (5, [killed.name])
    assert re.findall(r"FAIL: no status from member (m\d)", run("check cluster").stdout) == [killed.name]
    assert run("debug bundle -", text=False).returncode == 7
    leader.signal(signal.SIGSTOP)
    await_condition("no leader", lambda: not asked.status().get("leader"))
    assert_if_idle("the cause", lambda: "1 of 3 members reachable" in run("get k", timeout="1s").stderr)


def test_other_members_of_etcd_are_unknown_and_not_down(new_cluster):
    cluster = new_cluster(3, [HIDDEN])
    cluster.program = require_program("etcd", "3.7")
    asked = followers(cluster.start())[0]
    rows = json.loads(cluster.status("-w=json", endpoints=asked.endpoint).stdout)["members"]
    assert sorted(row["role"] for row in rows) == ["follower", "unknown", "unknown"]
    assert cluster.kvctl("check", "cluster", endpoints=asked.endpoint).stdout.count("NOTE: no status from") == 2
    assert "unknown" not in cluster.status().stdout
    refused = cluster.kvctl("move-leader", asked.name, endpoints=asked.endpoint, check=False)
    assert "no leader endpoint given" in refused.stderr
    cluster.kvctl("move-leader", asked.name)


def test_a_bundle_is_not_written_to_a_terminal():
    with Terminal([BIN / "kvctl", "debug", "bundle", "-"]) as terminal:
        terminal.expect("standard output is a terminal")
