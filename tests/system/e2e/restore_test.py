"""Tests restores on several members, as etcd's documentation describes them."""

import hashlib
import json
import os
import re
import shutil
import subprocess

import pytest

from kvdtest.backups import BUMP, restore
from kvdtest.cluster import SERVICE_USER, Cluster, as_service_user, await_condition
from kvdtest.members import Joiner, identity, joiners, voters


def without(member, *flags):
    """From now on, the member starts without these flags."""
    arguments = [a for a in member.arguments() if a.split("=")[0] not in flags]
    member.arguments = lambda: arguments


def sha256_of(backup):
    return hashlib.sha256(backup.read_bytes()[:-32]).hexdigest()


@pytest.fixture(scope="module")
def backups(tmp_path_factory):
    """Two snapshot files of one cluster, by the value of the key `day`."""
    files = {day: tmp_path_factory.mktemp("backups") / f"{day}.db" for day in ("monday", "tuesday")}
    with Cluster(1) as cluster:
        cluster.start()
        for day, file in files.items():
            cluster.kvctl("put", "day", day)
            cluster.kvctl("snapshot", "save", str(file))
    return files


def restore_member(member, backup, *flags):
    shutil.rmtree(member.data_dir, ignore_errors=True)
    done = restore(
        backup,
        member.data_dir,
        f"--name={member.name}",
        "--initial-cluster-token=new",
        f"--initial-cluster={member.cluster.initial_cluster()}",
        f"--initial-advertise-peer-urls={member.peer_url}",
        *flags,
    )
    assert (done.returncode, done.stderr) == (0, "")
    assert sha256_of(backup) in done.stdout


def check_one_cluster(cluster):
    """All members vote in one cluster that has Monday's data."""
    cluster.await_healthy()
    names = [m.name for m in cluster.members]
    await_condition(
        "all members to vote",
        lambda: voters(cluster) == names and not any(m.status().get("isLearner") for m in cluster.members),
    )
    put = json.loads(cluster.kvctl("put", "new", "value", "-w", "json").stdout)
    assert put["header"]["revision"] > BUMP
    for member in cluster.members:
        assert member.status()["header"]["cluster_id"] == put["header"]["cluster_id"]
        got = cluster.kvctl("get", "", "--prefix", endpoints=member.endpoint)
        assert got.stdout.split() == ["day", "monday", "new", "value"]


def check_refuses(member, *words):
    """The member serves no data, and `kvctl status` gives the reason."""

    def status():
        result = member.cluster.kvctl("status", endpoints=member.endpoint, check=False, timeout="2s")
        return " ".join((result.stdout + result.stderr).split())

    await_condition(f"the reason of {member.name}", lambda: all(word in status() for word in words))
    for request in (["put", "k", "v"], ["get", "day", "--count-only", "--consistency=s"]):
        done = member.cluster.kvctl(*request, endpoints=member.endpoint, check=False, timeout="1s")
        assert done.returncode != 0


@pytest.mark.parametrize("make", [Cluster, joiners])
def test_one_backup_on_all_disks_makes_one_cluster_once_all_are_up(backups, make):
    with make(3) as cluster:
        for member in cluster.members:
            restore_member(member, backups["monday"])
        for member in cluster.members[:2]:
            member.start()
        check_refuses(cluster.members[0], "m3")
        cluster.members[2].start()
        check_one_cluster(cluster)


@pytest.mark.parametrize("make", [Cluster, joiners])
def test_empty_disks_get_the_data_of_a_restored_one(backups, make):
    with make(3) as cluster:
        restored = cluster.members[1]
        restore_member(restored, backups["monday"])
        check_one_cluster(cluster.start())
        restored.kill()
        await_condition(
            "a write without the restored member",
            lambda: cluster.kvctl("put", "newer", "value", check=False).returncode == 0,
        )


def test_the_list_of_the_restore_counts_if_kvd_has_none(backups, new_cluster):
    cluster = new_cluster(3)
    for member in cluster.members:
        restore_member(member, backups["monday"])
        without(member, "--initial-cluster", "--initial-advertise-peer-urls")
    check_one_cluster(cluster.start())
    for member in cluster.members:
        assert member.stop() == 0
    check_one_cluster(cluster.start())


@pytest.mark.core
def test_restored_disks_found_a_cluster_although_their_settings_say_existing(backups, new_cluster):
    cluster = new_cluster(3, flags=["--initial-cluster-state=existing"])
    for member in cluster.members:
        restore_member(member, backups["monday"])
    check_one_cluster(cluster.start())


def test_a_list_of_one_makes_a_cluster_of_one(backups, new_cluster):
    with joiners(1) as cluster:
        restore_member(cluster.members[0], backups["monday"])
        check_one_cluster(cluster.start())
    cluster = new_cluster(3)
    restore_member(cluster.members[0], backups["monday"])
    del cluster.members[1:]
    check_one_cluster(cluster.start())
    assert "bootstrapping a single-member cluster" in cluster.members[0].log()


def test_a_machine_that_joined_later_is_restored_like_the_others(backups):
    with joiners(2) as cluster:
        second = cluster.members[1]
        cluster.members.append(late := Joiner(cluster, "m3"))
        restore_member(late, backups["monday"])
        restore_member(second, backups["monday"])
        check_one_cluster(cluster.start())
        assert not (late.data_dir / "restore").exists()


def test_a_member_that_has_not_got_the_data_serves_nobody_and_cannot_go_on_alone(backups, new_cluster):
    cluster = new_cluster(2)
    empty, restored = cluster.members
    restore_member(restored, backups["monday"])
    # The restored member founds the cluster, and then finds that it cannot make its state.
    restored.start()
    restored.await_log("no cluster yet")
    for file in (restored.data_dir / "restore" / "snapshot").glob("*.sst"):
        file.unlink()
    empty.start()
    assert restored.await_exit() == 1

    check_refuses(empty, "the cluster's data")
    saved = cluster.kvctl(
        "snapshot", "save", str(cluster.folder / "empty.db"), endpoints=empty.endpoint, check=False, timeout="1s"
    )
    assert saved.returncode != 0
    plan = cluster.kvctl("recover", "plan", endpoints=empty.endpoint, check=False).stdout
    assert "restore a backup" in plan
    assert "--force-new-cluster" not in plan
    empty.kill()
    empty.start(f"--force-new-cluster={empty.name}={identity(empty)[0]}")
    assert empty.await_exit() == 1
    assert "never received any data" in empty.log()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_root_restores_into_the_directory_of_the_service(backups, new_cluster):
    cluster = new_cluster(1)
    member, service = cluster.members[0], as_service_user(cluster)
    done = restore(backups["monday"], member.data_dir, f"--initial-cluster={cluster.initial_cluster()}")
    assert (done.returncode, done.stderr) == (0, "")
    assert {path.stat().st_uid for path in member.data_dir.rglob("*")} == {SERVICE_USER}
    member.start(prefix=service)
    check_one_cluster(cluster)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
@pytest.mark.parametrize("directory_owner", [0, SERVICE_USER])
def test_kvd_prints_the_command_that_gives_it_the_files_of_root(backups, new_cluster, directory_owner):
    cluster = new_cluster(1)
    member, service = cluster.members[0], as_service_user(cluster)
    restore_member(member, backups["monday"])  # Into a new directory.
    os.chown(member.data_dir, directory_owner, -1)
    member.start(prefix=service)
    assert member.await_exit() == 1
    subprocess.run(re.search("run as root: (chown .*)", member.log())[1], shell=True, check=True)
    member.start(prefix=service)
    check_one_cluster(cluster)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_root_does_not_run_on_the_data_of_the_service(new_cluster):
    cluster = new_cluster(1)
    member = cluster.members[0]
    member.start(prefix=as_service_user(cluster))
    cluster.await_healthy()
    member.stop()
    member.start()
    assert member.await_exit() == 2
    assert {path.stat().st_uid for path in member.data_dir.rglob("*")} == {SERVICE_USER}
    subprocess.run(re.search("change the owner: (chown .*)", member.log())[1], shell=True, check=True)
    member.start()
    cluster.await_healthy()


def test_a_restored_disk_refuses_a_second_backup_in_its_settings(backups):
    with joiners(1, flags=[f"--restore-from={backups['tuesday']}"]) as cluster:
        restore_member(cluster.members[0], backups["monday"])
        cluster.members[0].start()
        check_refuses(cluster.members[0], "there are two backups")


def test_different_backups_are_refused_by_all_and_named(backups, new_cluster):
    cluster = new_cluster(3)
    first, second, _ = cluster.members
    restore_member(first, backups["monday"])
    restore_member(second, backups["tuesday"], "--skip-hash-check")
    for member in cluster.members:
        member.start()
    sums = sha256_of(backups["monday"]), sha256_of(backups["tuesday"])
    for member in cluster.members:
        member.await_log(f"different backups.*({sums[0]}.*{sums[1]}|{sums[1]}.*{sums[0]})")
    check_refuses(first, *sums)

    second.kill()
    restore_member(second, backups["monday"], "--bump-revision=5")
    second.start()
    second.await_log(r"different backups.*bump 5\)")

    second.kill()
    restore_member(second, backups["monday"])
    second.start()
    check_one_cluster(cluster)


@pytest.mark.parametrize("make", [Cluster, joiners])
def test_a_restored_disk_does_not_serve_beside_a_running_cluster(backups, make):
    with make(3) as cluster:
        cluster.start()
        first, *others = cluster.members
        first.kill()
        restore_member(first, backups["monday"])
        first.start()
        first.await_log("refusing to serve: the data directory contains a restored backup.* Next: ")
        check_refuses(first, "is a member of cluster")
        # The operator follows the advice, one machine after the other.
        for member in others:
            member.kill()
            restore_member(member, backups["monday"])
            member.start()
        check_one_cluster(cluster)
