"""The C++ client library against kvd and etcd. library_scenarios.cc has the checks, and asks for the faults."""

import os
import signal
import subprocess

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import BIN, KVD, ROOT, TIMEOUT
from kvdtest.programs import require_program
from kvdtest.releases import await_raised
from kvdtest.users import Client


def run(scenario, members, timeout=TIMEOUT, login=None, **actions):
    """Each line of the program names an action, which gets the process. All actions must run."""
    variables = {"KVCTL_ENDPOINTS": ",".join(m.endpoint for m in members), "KVCTL_COMMAND_TIMEOUT": f"{timeout}s"}
    with subprocess.Popen(
        [BIN / "library_scenarios", scenario],
        env=os.environ | variables | (login or {}),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as program:
        try:
            for line in program.stdout:
                actions.pop(line.strip())(program)
                print(file=program.stdin, flush=True)
            assert program.wait() == 0
        finally:
            program.kill()
    assert not actions


def compact(client):
    client.do("KV/Compact", revision=client.do("KV/Range", key="k").header.revision)


def check_api(scenario, cluster, **actions):
    """The user is not root, and its token becomes invalid halfway."""
    root = Client(cluster.members[0]).enable()
    root.add_user("ann", ("READWRITE", "app/", "app0"))
    password = cluster.folder / "password"
    password.write_text("ann-password\n")

    def compact_and_log_out(_):
        compact(root)
        root.do("Auth/UserChangePassword", name="ann", password="ann-password")

    run(
        scenario,
        cluster.members,
        login={"KVCTL_USER": "ann", "KVCTL_PASSWORD_FILE": password},
        compact=compact_and_log_out,
        **actions,
    )


@pytest.mark.core
def test_the_library_works_with_kvd(tls, new_cluster):
    check_api("kvd", new_cluster(1, ["--bcrypt-cost=4"]).start())


def test_the_library_works_with_etcd(new_cluster):
    cluster = new_cluster(1, ["--bcrypt-cost=4"])
    cluster.program = require_program("etcd", "3.7")
    check_api("etcd", cluster.start())


@pytest.mark.long
@pytest.mark.upgrade
def test_the_library_works_with_0_4_0_and_notices_its_upgrade(new_cluster):
    cluster = new_cluster(1, ["--bcrypt-cost=4"])
    cluster.program = ROOT / "build/releases/0.4.0/build/release/bin/kvd"
    if not cluster.program.exists():
        pytest.skip("0.4.0 is not in build/releases")
    await_raised(cluster.start())

    def upgrade(_):
        (member,) = cluster.members
        member.stop()
        cluster.program = KVD
        member.start()
        login = "--user=root:root-password"
        await_condition("version 5", lambda: cluster.kvctl(login, "incr", "n", check=False).returncode == 0)

    check_api("upgrade", cluster, upgrade=upgrade)


def test_a_lock_survives_a_failover_and_a_compaction(cluster):
    leader = cluster.leader()

    def fail_over(program):
        program.send_signal(signal.SIGSTOP)
        leader.kill()
        for _ in range(3):
            await_condition("a put", lambda: cluster.kvctl("put", "k", "v", check=False).returncode == 0)
        compact(Client(cluster.leader()))
        program.send_signal(signal.SIGCONT)

    run("failover", sorted(cluster.members, key=lambda member: member is not leader), fail_over=fail_over)


def test_an_outage_leaves_writes_unknown_and_leases_lost(new_cluster):
    (member,) = new_cluster(1).start().members
    run(
        "outage",
        [member],
        timeout=4,
        pause=lambda _: member.signal(signal.SIGSTOP),
        resume=lambda _: member.signal(signal.SIGCONT),
    )


def test_the_library_waits_for_a_lock_of_etcdctl(new_cluster, stack):
    cluster = new_cluster(1).start()
    command = [require_program("etcdctl", "3.7"), f"--endpoints={cluster.endpoints}", "lock", "lock", "--ttl=600"]
    holder = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
    stack.callback(holder.kill)
    assert holder.stdout.readline()
    run("shared", cluster.members, release=lambda _: holder.terminate())


def test_grpc_outlives_the_last_client_but_a_forked_child_can_connect(new_cluster):
    run("fork", new_cluster(1).start().members)
