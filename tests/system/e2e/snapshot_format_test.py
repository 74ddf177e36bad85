"""Tests --snapshot-format=etcd. move/move_test.py checks the content of the file."""

import subprocess

import pytest

from kvdtest.cluster import await_condition, with_mounts
from kvdtest.faults import DiskFaults
from kvdtest.programs import alias
from kvdtest.users import Client

FLAG = "--snapshot-format=etcd"


def copies(data_dir):
    return list(data_dir.glob("member/outgoing/backup-*"))


@pytest.mark.parametrize("flags, version", [([], "3.6.0"), (["--snapshot-format=kvd"], "kvd-1")])
def test_the_name_etcd_changes_the_default(new_cluster, flags, version):
    cluster = new_cluster(1, flags)
    cluster.program = alias("etcd")
    assert Client(cluster.start().members[0]).do("Maintenance/Snapshot").version == version


@pytest.mark.parametrize("end", ["client", "crash"])
def test_an_interrupted_export_leaves_no_files(new_cluster, end):
    cluster = new_cluster(1, [FLAG])
    member = cluster.members[0]
    disk = DiskFaults(member)
    disk.start_member()
    cluster.await_healthy()
    cluster.kvctl("put", "k", "v")
    disk.begin("hang")
    with Client(member).open("Maintenance/Snapshot", {}):
        await_condition("the export", lambda: copies(member.data_dir))
        if end == "crash":
            member.kill()
            member.start()
    disk.end("hang")
    await_condition("the removal", lambda: not copies(member.data_dir))
    cluster.await_healthy()
    cluster.kvctl("snapshot", "save", str(cluster.folder / "backup.db"))


def test_an_export_leaves_room_for_writes(new_cluster):
    cluster = new_cluster(1, [FLAG])
    member = cluster.members[0]
    member.data_dir.mkdir()
    member.start(prefix=with_mounts(f"mount -t tmpfs -o size=100m tmpfs {member.data_dir}"))
    cluster.await_healthy()
    save = ("snapshot", "save", str(cluster.folder / "backup.db"))
    assert "Enlarge the disk" in cluster.kvctl(*save, check=False).stderr
    cluster.kvctl("put", "k", "v")
    subprocess.run(
        ["nsenter", "-m", "-t", str(member.process.pid), "mount", "-o", "remount,size=1g", member.data_dir], check=True
    )
    cluster.kvctl(*save)
