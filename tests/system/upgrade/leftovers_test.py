"""Upgrades clusters that rely on automation which only 0.3.0 has: disk alarms, and reinitializing."""

import contextlib
import os
import shutil
import subprocess
import tempfile

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import KVD, ROOT
from kvdtest.space import small_disk
from kvdtest.statefulset import Pods
from kvdtest.users import Client

pytestmark = [pytest.mark.long, pytest.mark.upgrade]

OLD = ROOT / "build/releases/0.3.0/build/release/bin/kvd"


def start_on_small_disks(cluster, stack):
    cluster.program = OLD
    for member in cluster.members:
        small_disk(member, 300)
        stack.callback(subprocess.run, ["umount", "-l", member.data_dir])
        stack.callback(lambda member=member: member.process and member.kill())
    cluster.start()
    for number in range(20):
        Client(cluster.members[0]).do("KV/Put", key=f"bulk/{number}", value=os.urandom(1_000_000))


def run_low_on_space(cluster, alarms):
    """Keeps the disks nearly full until there are that many alarms, and then frees the space."""
    with contextlib.ExitStack() as files:

        def fill_and_count():
            for member in cluster.members:  # Again each time, because kvd frees space by compacting.
                if (excess := shutil.disk_usage(member.data_dir).free - 5_000_000) > 0:
                    file = files.enter_context(tempfile.TemporaryFile(dir=member.data_dir))
                    os.posix_fallocate(file.fileno(), 0, excess)
            return cluster.kvctl("alarm", "list").stdout.count("NOSPACE")

        await_condition("the alarms of the old members", lambda: fill_and_count() == alarms)


def upgrade(member):
    member.stop()
    member.cluster.program = KVD
    member.start()
    member.cluster.await_healthy([member])


def await_writable(cluster):
    await_condition("a put", lambda: cluster.kvctl("put", "k", "v", check=False).returncode == 0)


@pytest.mark.parametrize("quota", [0, 10**9])
def test_disk_alarms_of_the_old_release_clear_in_a_mixed_cluster(new_cluster, stack, quota):
    cluster = new_cluster(3, [f"--quota-backend-bytes={quota}"])
    start_on_small_disks(cluster, stack)
    run_low_on_space(cluster, alarms=3)
    upgrade(cluster.members[0])
    await_writable(cluster)
    run_low_on_space(cluster, alarms=2)
    await_writable(cluster)


def test_a_disk_alarm_clears_although_the_upgrade_ends_at_once(new_cluster, stack):
    cluster = new_cluster(1, [f"--quota-backend-bytes={10**9}"])
    start_on_small_disks(cluster, stack)
    run_low_on_space(cluster, alarms=1)
    upgrade(cluster.members[0])
    await_writable(cluster)


@pytest.mark.namespaces
def test_pods_without_persistence_start_empty_during_an_upgrade_and_its_rollback():
    old = OLD, ["--bootstrap-on-total-loss=reinitialize"]
    new = KVD, []
    # The first pod coordinates the bootstrap, so each release takes that role beside the other one.
    steps = [(old, old, old), (old, new, new), (new, new, new), (new, old, old), (old, old, old)]
    with Pods(3) as pods:
        pods.persistent = False
        for step in steps:
            for slot, (pods.program, pods.flags) in enumerate(step):
                pods.run(pods.pod(slot))
            pods.await_members()
            assert pods.kvctl("get", "k", "--count-only").stdout == "0\n"
            pods.kvctl("put", "k", "v")
            for pod in pods.members:
                pod.kill()
                shutil.rmtree(pod.data_dir)
        assert len(pods.cluster_ids()) == len(steps)
        assert not any(pod.exits for pod in pods.members)
