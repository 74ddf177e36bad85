"""Upgrades a cluster member by member, and rolls it back.

The members go from the release in last-release.txt to kvd. `./dev test upgrade` builds that release.
"""

import json

import pytest

from kvdtest.backups import flags
from kvdtest.cluster import await_condition
from kvdtest.environment import KVD, ROOT
from kvdtest.json_client import b64
from kvdtest.members import ids_by_name, join
from kvdtest.releases import (
    NEXT,
    assert_restores,
    await_raised,
    await_restorable,
    make_leader,
    overflow_log,
    restoring,
    upgrade_status,
)
from kvdtest.stores import PASSWORD, Store, run
from kvdtest.workload import Workload, revision_of

pytestmark = [pytest.mark.long, pytest.mark.upgrade]


VERSION, COMMIT = (ROOT / "tests/system/upgrade/last-release.txt").read_text().split()
OLD, NEW = ROOT / f"build/releases/{VERSION}/build/release/bin/kvd", KVD


def test_the_old_program_is_the_last_release():
    printed = run(OLD, "--version").stdout.split()
    assert VERSION in printed and COMMIT[:12] in printed


def replace(cluster, member, program):
    assert member.stop() == 0
    cluster.program = program
    member.start()
    Store(member)  # Waits until it serves.


def await_upgrade_status(cluster, **expected):
    await_condition(f"the status {expected}", lambda: expected.items() <= upgrade_status(cluster).items())


def await_status_line(cluster, text):
    await_condition(f"the status {text!r}", lambda: text in cluster.kvctl("status", check=False).stdout)


def raised_above(cluster, version):
    return any(f"version {version + 1}: raising the cluster to it" in member.log() for member in cluster.members)


def assert_tenant_is_limited(cluster, member):
    def put(key):
        return cluster.kvctl(f"--user=tenant:{PASSWORD}", "put", key, "v", endpoints=member.endpoint, check=False)

    assert put("tenant/only").returncode == 0
    assert "quota exceeded" in put("tenant/second").stderr
    assert "permission denied" in put("other").stderr


def test_no_client_loses_anything_in_an_upgrade_with_a_rollback(monkeypatch, new_cluster):
    cluster = new_cluster(3, ["--bcrypt-cost=4"])
    backup = f"file://{cluster.folder}/backup"
    cluster.flags += flags(backup)
    cluster.program = OLD
    cluster.start().kvctl("user", "add", f"root:{PASSWORD}")
    version = await_raised(cluster)
    cluster.kvctl("auth", "enable")
    monkeypatch.setenv("KVCTL_USER", f"root:{PASSWORD}")
    cluster.kvctl("user", "add", f"tenant:{PASSWORD}", "--prefix=tenant/")
    cluster.kvctl("quota", "set", "tenant/", "--keys=1")
    cluster.kvctl("quota", "set", "moved/", "--keys=1000000")  # Both releases must count the load's keys alike.
    m1, m2, m3 = cluster.members
    load = Workload(cluster, Store(m1).token)
    load.await_progress()
    assert_tenant_is_limited(cluster, m1)
    old_snapshot = Store(m1).save(cluster.folder / "old.db")

    def step(member, program):
        replace(cluster, member, program)
        make_leader(cluster, member)  # So that each release leads the other one.
        load.await_progress()
        assert_tenant_is_limited(cluster, member)

    step(m1, NEW)
    step(m2, NEW)
    # The old release reads all that the new one has written so far.
    await_restorable(cluster, Store(m2).revision())
    for source in Store(m2).save(cluster.folder / "mixed.db"), backup:
        with restoring(OLD, source) as restored:
            assert "kvs" in Store(restored.members[0]).call("kv/range", key=b64("kept"))
    step(m2, OLD)
    step(m1, OLD)

    step(m1, NEW)
    cluster.program = OLD
    learner, _ = join(cluster, "m4", "--learner")
    learner.await_log("ready to serve")
    step(m2, NEW)
    step(m3, NEW)
    assert not raised_above(cluster, version)  # The learner still runs the old release.
    assert learner.stop() == 0
    cluster.program = NEW
    learner.start()
    await_upgrade_status(cluster, in_progress=False)
    load.await_progress()
    for change in "promote", "remove":
        await_condition(
            f"member {change}",
            lambda: (
                cluster.kvctl(
                    "member", change, f"{ids_by_name(cluster)['m4']:x}", endpoints=m1.endpoint, check=False
                ).returncode
                == 0
            ),
        )
    cluster.members.remove(learner)
    assert learner.await_exit() == 0
    load.await_progress()

    last = load.finish()
    assert cluster.kvctl("alarm", "list").stdout == ""
    moved = int(Store(m1).call("kv/range", key=b64("moved/"), range_end=b64("moved0"), count_only=True)["count"])
    for member in cluster.members:
        quotas = json.loads(cluster.kvctl("quota", "list", "-w", "json", endpoints=member.endpoint).stdout)
        assert [int(quota["keys"]) for quota in quotas["quotas"]] == [moved, 1], quotas
    await_restorable(cluster, revision_of(last))
    assert_restores(NEW, backup, last)
    assert_restores(NEW, Store(m1).save(cluster.folder / "last.db"), last)
    with restoring(NEW, old_snapshot) as restored:
        restored.await_healthy()
        assert_tenant_is_limited(restored, restored.members[0])


@pytest.mark.parametrize("sender, receiver", [(OLD, NEW), (NEW, OLD)])
def test_snapshots_pass_between_the_releases(new_cluster, sender, receiver):
    cluster = new_cluster(3)
    late = cluster.members[0]
    for member in cluster.members:
        cluster.program = OLD if member is late else sender
        member.start()
    cluster.await_healthy()
    assert late.stop() == 0
    leader = cluster.leader()
    overflow_log(cluster, 200, but=late)
    cluster.program = receiver
    late.start()
    await_condition("a snapshot", lambda: "installed a snapshot" in late.log())
    cluster.await_healthy()
    revision = leader.status()["header"]["revision"]
    await_condition("the late member to have it all", lambda: late.status()["header"]["revision"] >= revision)


# Needs two machine versions, so it always goes from kvd to kvd_next.


def test_the_version_rises_only_while_all_members_run_the_new_release(new_cluster):
    cluster = new_cluster(3)
    m1, m2, m3 = cluster.start().members
    version = await_raised(cluster)
    replace(cluster, m1, NEXT)
    replace(cluster, m2, NEXT)
    await_upgrade_status(cluster, in_progress=True, waits_for=["m3"], rollback_possible=True)
    await_status_line(cluster, "waiting for m3; a rollback is still possible")

    # The leader has seen m1 with the new release, but m1 comes back with the old one.
    assert m1.stop() == 0
    replace(cluster, m3, NEXT)
    make_leader(cluster, m2)
    await_upgrade_status(cluster, in_progress=True, waits_for=["m1"], rollback_possible=False)
    cluster.program = KVD
    m1.start()
    await_upgrade_status(cluster, in_progress=True, waits_for=["m1"], rollback_possible=True)
    assert not raised_above(cluster, version)

    replace(cluster, m1, NEXT)
    await_upgrade_status(cluster, machine_version=version + 1, in_progress=False, rollback_possible=False)
    assert "Upgrade:" not in cluster.status().stdout


def test_a_member_without_a_quorum_promises_no_rollback(new_cluster):
    # It cannot know whether the others have raised the version.
    cluster = new_cluster(5)
    m1, _, *others = cluster.start().members
    await_raised(cluster)
    replace(cluster, m1, NEXT)
    await_upgrade_status(cluster, rollback_possible=True)
    for member in others:
        member.kill()
    await_upgrade_status(cluster, in_progress=True, rollback_possible=False)
    await_status_line(cluster, "it may be too late for a rollback")
