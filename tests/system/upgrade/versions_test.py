"""Tests how the cluster version rises, and which data and peers a release refuses because of it."""

import re

import pytest

from kvdtest.backups import flags
from kvdtest.cluster import await_condition
from kvdtest.environment import BIN, KVD
from kvdtest.members import ids_by_name, join, joiners
from kvdtest.releases import (
    AFTER_NEXT,
    NEXT,
    assert_refused,
    await_raised,
    await_restorable,
    restoring,
    start_without_last_founder,
    upgrade_status,
)
from kvdtest.stores import QUICK_ELECTION, Store, run, single

TOO_OLD = r"needs cluster version \d+, but this release is too old"


@pytest.mark.parametrize("program", [KVD, NEXT], ids=["kvd", "with_two_newer_founders"])
def test_a_new_cluster_has_quotas_although_a_founder_never_runs(new_cluster, program):
    cluster = new_cluster(3)
    missing = start_without_last_founder(cluster, program)
    cluster.kvctl("quota", "set", "a/", "--keys=1")
    # The version is no higher than the missing founder supports.
    cluster.program = KVD
    cluster.members.append(missing)
    missing.start()
    assert "a/" in cluster.kvctl("quota", "list", endpoints=Store(missing).endpoint).stdout


def test_a_new_cluster_starts_at_the_newest_version_of_its_founders(new_cluster):
    cluster = new_cluster(3)
    cluster.program = NEXT
    version = await_raised(cluster.start())
    raises = re.findall(r"version (\d+); raising", "".join(member.log() for member in cluster.members))
    assert set(raises) == {str(version)}


def upgrade(cluster, program):
    """Starts the only member with `program`, and waits until the machine version has risen."""
    cluster.program = program
    cluster.start()
    await_raised(cluster)


def test_a_release_that_is_too_old_leaves_the_disk_alone():
    for make in single, lambda: joiners(1, flags=[*QUICK_ELECTION, "--initial-cluster-state=new"]):
        with make() as cluster:
            member = cluster.members[0]
            cluster.start().kvctl("put", "key", "value")
            member.kill()
            upgrade(cluster, NEXT)
            member.kill()
            assert_refused(member, KVD, TOO_OLD)
            upgrade(cluster, AFTER_NEXT)
            assert cluster.kvctl("get", "key").stdout == "value"


def test_a_release_that_is_too_old_or_too_new_cannot_join():
    for running, joining, message in (
        (NEXT, KVD, r"only supports cluster version \d+, but the cluster uses"),
        (KVD, AFTER_NEXT, r"requires cluster version \d+ or later, but the cluster"),
    ):
        with single() as cluster:
            upgrade(cluster, running)
            cluster.program = joining
            member, _ = join(cluster, "m2", "--learner")
            assert member.await_exit() == 1
            assert re.search(message, member.log())


def test_a_member_that_skips_a_release_is_refused_and_can_go_back(cluster):
    version, ids = await_raised(cluster), ids_by_name(cluster)
    skipping = cluster.leader()
    others = [member for member in cluster.members if member is not skipping]
    assert skipping.stop() == 0
    cluster.program = AFTER_NEXT
    skipping.start()
    skipping.await_log(f"versions up to {version}.* stop all members")
    cluster.await_healthy(others)
    cluster.kvctl("put", "key", "value", endpoints=others[0].endpoint)
    local = cluster.kvctl("get", "key", "--count-only", "--consistency=s", endpoints=skipping.endpoint)
    assert local.stdout == "0\n"

    skipping.kill()
    cluster.program = KVD
    skipping.start()
    cluster.await_healthy()
    assert cluster.kvctl("get", "key", endpoints=skipping.endpoint).stdout == "value"
    assert (await_raised(cluster), ids_by_name(cluster)) == (version, ids)


def test_a_backup_that_is_too_new_is_not_restored():
    with single() as cluster:
        member, url = cluster.members[0], f"file://{cluster.folder}/backup"
        cluster.flags += flags(url)
        cluster.start().kvctl("put", "before", "1")
        await_restorable(cluster, 2)
        assert member.stop() == 0
        upgrade(cluster, NEXT)  # The raise is in a segment, after a base that kvd can read.
        cluster.kvctl("put", "after", "2")
        await_restorable(cluster, 3)
        file = Store(member).save(cluster.folder / "snapshot.db")

        for command, source in ("snapshot", file), ("backup", url):
            done = run(
                BIN / "kvctl", command, "restore", source, f"--data-dir={cluster.folder}/to-{command}", check=False
            )
            assert done.returncode == 1
            assert re.search(TOO_OLD, done.stderr)
            with restoring(KVD, source) as restored:
                restored.members[0].await_log(TOO_OLD)
            with restoring(NEXT, source) as restored:
                assert Store(restored.members[0]).revision() == 3


def test_the_removal_of_the_last_old_member_warns_of_the_end_of_the_rollback(cluster):
    version = await_raised(cluster)
    upgraded, *old = cluster.members
    assert upgraded.stop() == 0
    cluster.program = NEXT
    upgraded.start()

    def removal(member):
        done = cluster.kvctl("member", "remove", member.name, endpoints=upgraded.endpoint, check=False)
        return done.returncode == 0 and done

    for member, is_last in zip(old, (False, True)):
        waits_for = [each.name for each in cluster.members[1:]]
        await_condition(
            f"an upgrade that waits for {waits_for}",
            lambda: sorted(upgrade_status(cluster, endpoints=upgraded.endpoint).get("waits_for", [])) == waits_for,
        )
        assert ("cannot roll back" in await_condition("the removal", lambda: removal(member)).stderr) == is_last
        assert member.await_exit() == 0
        cluster.members.remove(member)
    assert await_raised(cluster) == version + 1
