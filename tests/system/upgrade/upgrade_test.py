"""Upgrades a cluster member by member, and rolls it back.

The members go from the release in last-release.txt to kvd. `./dev test upgrade` builds that release.
"""

import json
import lzma
import re

import pytest

from kvdtest.backups import flags
from kvdtest.cluster import Member, await_condition
from kvdtest.environment import KVD, ROOT
from kvdtest.json_client import b64
from kvdtest.members import await_standbys, ids_by_name, join, joiners, voters
from kvdtest.native import KV, RememberedWrites, acquire, assert_nothing_of_version_5, contents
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
from kvdtest.stores import EVERYTHING, PASSWORD, Store, run, single
from kvdtest.users import Client
from kvdtest.workload import Workload, revision_of

pytestmark = [pytest.mark.long, pytest.mark.upgrade]


VERSION, COMMIT = (ROOT / "tests/system/upgrade/last-release.txt").read_text().split()
OLD, NEW = ROOT / f"build/releases/{VERSION}/build/release/bin/kvd", KVD
OLD_KVCTL = OLD.with_name("kvctl")


@pytest.fixture(autouse=True)
def no_key_choice_for_the_old_release(monkeypatch):
    """The old release reads "none" as a file name, so an operator changes the flag together with the program."""
    arguments = Member.arguments

    def for_program(member):
        return [each for each in arguments(member) if member.cluster.program != OLD or each != "--backup-key-file=none"]

    monkeypatch.setattr(Member, "arguments", for_program)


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
    return any(re.search(f"version {version + 1}[:;] raising the cluster", member.log()) for member in cluster.members)


def assert_tenant_is_limited(cluster, member):
    def put(key):
        return cluster.kvctl(f"--user=tenant:{PASSWORD}", "put", key, "v", endpoints=member.endpoint, check=False)

    assert put("tenant/only").returncode == 0
    assert "quota exceeded" in put("tenant/second").stderr
    assert "permission denied" in put("other").stderr


def add_tenant(cluster, monkeypatch):
    cluster.kvctl("user", "add", f"root:{PASSWORD}")
    cluster.kvctl("auth", "enable")
    monkeypatch.setenv("KVCTL_USER", f"root:{PASSWORD}")
    cluster.kvctl("user", "add", f"tenant:{PASSWORD}", "--prefix=tenant/")


def test_no_client_loses_anything_in_an_upgrade_with_a_rollback(monkeypatch, new_cluster):
    cluster = new_cluster(3, ["--bcrypt-cost=4"])
    backup = f"file://{cluster.folder}/backup"
    cluster.flags += flags(backup)
    cluster.program = OLD
    version = await_raised(cluster.start())
    add_tenant(cluster, monkeypatch)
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
    await_upgrade_status(cluster, machine_version=version + 1, in_progress=False)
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


def test_nothing_that_the_old_release_would_ignore_is_handed_out_during_the_upgrade(new_cluster):
    cluster = new_cluster(3)
    cluster.program = OLD
    version = await_raised(cluster.start())
    m1, m2, old = cluster.members
    for member in m1, m2:
        replace(cluster, member, NEW)
    client = Client(m1)
    for leader in old, m2:
        make_leader(cluster, leader)
        cluster.await_healthy()
        assert_nothing_of_version_5(client)
    for member, advice in (m1, "upgrade all members"), (old, "0.5 or later"):
        refused = cluster.kvctl("incr", "counter", endpoints=member.endpoint, check=False)
        assert refused.returncode == 1 and advice in refused.stderr
    assert contents(Client(old), "") == {}

    replace(cluster, old, NEW)
    await_upgrade_status(cluster, machine_version=version + 1, in_progress=False)
    assert acquire(client, "lock")[1].cluster_id == client.do(KV + "Put", key="k").cluster_id != 0
    RememberedWrites(client, "w/").assert_remembered(Client(old))


def write_as_tenant(cluster, member):
    for command in ("lease", "grant", "3600"), ("put", "tenant/a", "1"), ("del", "tenant/", "--prefix"):
        cluster.kvctl(f"--user=tenant:{PASSWORD}", *command, endpoints=member.endpoint)


def leases_by_owner(cluster, member):
    lines = cluster.kvctl("lease", "owners", "-w", "json", endpoints=Store(member).endpoint).stdout.splitlines()
    return {row["owner"]: row["leases"] for row in map(json.loads, lines) if row}


def assert_members_agree(cluster, leases):
    for member in cluster.members:
        assert leases_by_owner(cluster, member) == leases, member.name
    cluster.await_caught_up()
    assert len(set(cluster.hashes())) == 1


@pytest.mark.parametrize("founders", [(NEW, OLD, OLD), (OLD, NEW, NEW)], ids=["new_coordinator", "old_coordinator"])
def test_a_cluster_that_both_releases_have_created_can_be_rolled_back(monkeypatch, new_cluster, founders):
    cluster = new_cluster(3, ["--bcrypt-cost=4"])
    for member, cluster.program in zip(cluster.members, founders):
        member.start()
    await_upgrade_status(cluster, in_progress=True, rollback_possible=True)
    add_tenant(cluster, monkeypatch)
    for member in cluster.members:
        write_as_tenant(cluster, member)
    replace(cluster, cluster.members[founders.index(NEW)], OLD)
    join(cluster, "m4")
    assert_members_agree(cluster, {"tenant": 3})


def test_a_directory_that_the_old_release_has_converted_from_etcd_starts(folder):
    files = ROOT / "tests/system/move/files"
    (folder / "etcd.db").write_bytes(lzma.decompress((files / "etcd-3.7.db.xz").read_bytes()))
    found = []
    for program in OLD, NEW:
        with single(program) as cluster:
            member = cluster.members[0]
            run(OLD_KVCTL, "snapshot", "restore", folder / "etcd.db", f"--data-dir={member.data_dir}")
            member.start()
            found.append(Store(member).call("kv/range", **EVERYTHING)["kvs"])
    assert found[0] == found[1]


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


STANDBY_FLAGS = ["--max-voters=3", "--standby-learners"]


def test_a_cluster_with_a_standby_is_upgraded_and_rolled_back_under_load(monkeypatch):
    with joiners(4, flags=[*STANDBY_FLAGS, "--bcrypt-cost=4"]) as cluster:
        backup = f"file://{cluster.folder}/backup"
        cluster.flags = [*cluster.flags, *flags(backup)]
        cluster.program = OLD
        await_standbys(cluster.start(), 1)
        version, ids = await_raised(cluster), ids_by_name(cluster)
        add_tenant(cluster, monkeypatch)
        cluster.kvctl("quota", "set", "tenant/", "--keys=1")
        names = voters(cluster)
        standby, first, second, third = sorted(cluster.members, key=lambda member: member.name in names)
        load = Workload(cluster, Store(first).token)

        def move(program, *members):
            for member in members:
                replace(cluster, member, program)
                load.await_progress()
                assert_tenant_is_limited(cluster, member)

        move(NEW, standby, first, second)
        move(OLD, second, first, standby)
        move(NEW, first, second, third)
        assert not raised_above(cluster, version)  # The standby still runs the old release.
        move(NEW, standby)
        await_upgrade_status(cluster, machine_version=version + 1, in_progress=False)
        last = load.finish()
        await_standbys(cluster, 1)
        assert ids_by_name(cluster) == ids, "a member was replaced"
        await_restorable(cluster, revision_of(last))
        assert_restores(NEW, backup, last)


def test_a_recovery_can_be_planned_at_each_step_of_an_upgrade(new_cluster):
    def await_plan(*members):
        def plan():
            endpoints = ",".join(member.endpoint for member in members)
            said = cluster.kvctl("recover", "plan", endpoints=endpoints, check=False).stdout
            return "needs no recovery" in said and "could not " not in said and said

        return await_condition("a plan that covers all members", plan)

    cluster = new_cluster(3)
    cluster.program = OLD
    m1, m2, m3 = cluster.start().members
    await_plan(m1, m2, m3)
    replace(cluster, m1, NEW)
    await_plan(m1)
    await_plan(m1, m2, m3)
    assert "needs no recovery" in run(OLD_KVCTL, f"--endpoints={cluster.endpoints}", "recover", "plan").stdout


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
