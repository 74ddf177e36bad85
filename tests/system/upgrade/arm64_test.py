"""Mixes the programs of KVD_BIN with those of tests/build-arm64."""

import pytest

from kvdtest.backups import flags, new_key
from kvdtest.environment import KVD, ROOT
from kvdtest.releases import assert_restores, await_restorable, make_leader, overflow_log
from kvdtest.stores import PASSWORD, Store, run
from kvdtest.workload import Workload, revision_of

# An emulated member is always slow.
pytestmark = [pytest.mark.long, pytest.mark.arm64, pytest.mark.usefixtures("tolerate_slow_members")]

ARM_KVD = ROOT / "build/arm64/bin/kvd"
ARM_KVCTL = ROOT / "build/arm64/bin/kvctl"


def start(cluster, *programs):
    for member, cluster.program in zip(cluster.members, programs):
        member.start()
    cluster.await_healthy()
    return cluster.members


def test_a_member_follows_and_leads_under_load(monkeypatch, new_cluster):
    assert "arm64" in run(ARM_KVD, "--version").stdout
    cluster = new_cluster(3, ["--bcrypt-cost=4"])
    backup, key = f"file://{cluster.folder}/backup", new_key(cluster.folder / "key")
    cluster.flags += flags(backup, key)
    other, _, arm = start(cluster, KVD, KVD, ARM_KVD)
    for command in ("user", "add", f"root:{PASSWORD}"), ("auth", "enable"):
        run(ARM_KVCTL, f"--endpoints={arm.endpoint}", "--dial-timeout=1m", "--command-timeout=1m", *command)
    monkeypatch.setenv("KVCTL_USER", f"root:{PASSWORD}")
    load = Workload(cluster, Store(arm).token)
    for leader in other, arm:
        make_leader(cluster, leader)
        load.await_progress()
        arm.kill()
        arm.start()
        load.await_progress()
    last = load.finish()

    await_restorable(cluster, revision_of(last))
    for program in KVD, ARM_KVD:
        assert_restores(program, backup, last, f"--backup-key-file={key}")


@pytest.mark.parametrize("sender, receiver", [(KVD, ARM_KVD), (ARM_KVD, KVD)], ids=["to_arm64", "from_arm64"])
def test_snapshots_and_directories_pass_between_the_architectures(new_cluster, sender, receiver):
    cluster = new_cluster(3, ["--memory-bytes=67108864"])
    *_, late = start(cluster, sender, sender, receiver)
    assert late.stop() == 0
    overflow_log(cluster, 100, but=late)
    late.start()
    late.await_log("installed a snapshot")
    for cluster.program in receiver, sender:
        for key in "a", "é", "aé", "az":  # The type char has a sign only on amd64.
            cluster.kvctl("put", key, key)
        late.kill()
        late.start()
        cluster.await_healthy()
        cluster.await_caught_up()
        assert len(set(cluster.hashes())) == 1


def test_a_member_uses_tls(tls, new_cluster):
    cluster = new_cluster(3)
    other, _, arm = start(cluster, KVD, KVD, ARM_KVD)
    cluster.kvctl("put", "key", "value", endpoints=arm.endpoint)
    assert cluster.kvctl("get", "key", endpoints=other.endpoint).stdout == "value"
