"""Tests which data a release opens, and which it refuses.

releases/ has a data directory, a snapshot and a continuous backup of each release (record_release.py).
unsupported/ has the same of the releases whose data kvd refuses.
"""

import json
import pathlib
import re
import shutil
import tempfile

import pytest

from kvdtest.backups import flags
from kvdtest.cluster import await_condition
from kvdtest.environment import BIN, KVD
from kvdtest.members import join, joiners
from kvdtest.releases import (
    AFTER_NEXT,
    NEXT,
    RELEASES,
    UNSUPPORTED,
    await_raised,
    await_restorable,
    restoring,
    start_without_last_founder,
    upgrade_status,
)
from kvdtest.stores import QUICK_ELECTION, Store, answers, assert_same, files_below, run, single, snapshot

TOO_OLD = r"needs cluster version \d+, but this release is too old"
TOO_NEW = r"needs cluster version \d+, but this release is too new"


def check(start):
    """`start(program, folder)` returns a started cluster of one, made from the files of a release."""
    files = sorted(RELEASES.glob("*.tar.xz"))
    assert files
    for file in files:
        for program in KVD, NEXT:
            with tempfile.TemporaryDirectory() as name:
                folder = pathlib.Path(name)
                run("tar", "-xf", file, "-C", folder)
                with start(program, folder) as cluster:
                    assert_same(
                        answers(Store(cluster.members[0])), json.loads((folder / "answers.json").read_text()), file.name
                    )


@pytest.mark.core
def test_the_data_directory_opens():
    def start(program, folder):
        cluster = single(program)
        shutil.move(folder / "data", cluster.members[0].data_dir)
        cluster.members[0].start()
        return cluster

    check(start)


@pytest.mark.core
def test_the_snapshot_is_restored():
    check(lambda program, folder: restoring(program, folder / "snapshot.db"))


@pytest.mark.core
def test_the_continuous_backup_is_restored():
    check(lambda program, folder: restoring(program, f"file://{folder}/backup", f"--backup-key-file={folder}/key"))


def assert_refused(member, program, message, status=2):
    before, logged = files_below(member.data_dir), len(member.log())
    member.cluster.program = program
    member.start()
    assert member.await_exit() == status
    assert re.search(message, member.log()[logged:])
    assert files_below(member.data_dir) == before


@pytest.mark.core
@pytest.mark.parametrize("release, status", [("0.1.0", 1), ("0.2.0", 2)])
def test_data_from_before_0_3_0_is_refused_untouched(release, status, folder):
    run("tar", "-xf", UNSUPPORTED / f"{release}.tar.xz", "-C", folder)
    before = files_below(folder)
    with single() as cluster:
        member = cluster.members[0]
        shutil.copytree(folder / "data", member.data_dir)
        assert_refused(member, KVD, "0.3.0 first", status)
        for command, *source in (
            ("snapshot", folder / "snapshot.db"),
            ("backup", f"file://{folder}/backup", f"--key-file={folder}/key"),
        ):
            target = cluster.folder / f"from-{command}"
            done = run(BIN / "kvctl", command, "restore", *source, f"--data-dir={target}", check=False)
            assert done.returncode == 1
            assert "0.3.0 first" in done.stderr
            assert not (target / "restore").exists()
        verified = run(
            BIN / "kvctl", "backup", "verify", f"file://{folder}/backup", f"--key-file={folder}/key", check=False
        )
        assert verified.returncode == 1
        assert "0.3.0 first" in verified.stderr
        listed = run(BIN / "kvctl", "backup", "list", f"file://{folder}/backup", f"--key-file={folder}/key")
        for line in listed.stderr.splitlines():
            assert "no usable base" not in line or re.search("bases/.*0.3.0 first", line)
    assert files_below(folder) == before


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


def test_a_release_that_is_too_old_or_too_new_leaves_the_disk_alone():
    for make in single, lambda: joiners(1, flags=[*QUICK_ELECTION, "--initial-cluster-state=new"]):
        with make() as cluster:
            member = cluster.members[0]
            cluster.start().kvctl("put", "key", "value")
            member.kill()
            assert_refused(member, AFTER_NEXT, TOO_NEW)
            upgrade(cluster, NEXT)
            member.kill()
            assert_refused(member, KVD, TOO_OLD)
            upgrade(cluster, AFTER_NEXT)
            assert cluster.kvctl("get", "key").stdout == "value"


def test_a_release_that_is_too_new_leaves_a_restored_directory_alone():
    with single() as source, single() as target:
        source.start()
        file = Store(source.members[0]).save(source.folder / "snapshot.db")
        snapshot("restore", file, "--data-dir", target.members[0].data_dir)
        assert_refused(target.members[0], AFTER_NEXT, TOO_NEW)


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
