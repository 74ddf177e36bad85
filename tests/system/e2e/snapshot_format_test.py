"""Tests --snapshot-format=etcd. move/move_test.py checks the content of the file."""

import os
import subprocess

import pytest

from kvdtest.backups import status_text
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


def filled_member(new_cluster, value_bytes, megabytes):
    """Returns a cluster with compacted data, and a function that sets the size of its disk."""
    cluster = new_cluster(1, [FLAG])
    member = cluster.members[0]
    member.data_dir.mkdir()
    member.start(prefix=with_mounts(f"mount -t tmpfs -o size=1g tmpfs {member.data_dir}"))
    cluster.await_healthy()
    for batch in range(megabytes * 10**6 // value_bytes // 100):
        puts = [{"request_put": {"key": f"{n}/{batch}", "value": os.urandom(value_bytes)}} for n in range(100)]
        revision = Client(member).do("KV/Txn", success=puts).header.revision
    cluster.kvctl("compaction", str(revision))
    mount = ["nsenter", "-m", "-t", str(member.process.pid), "mount", member.data_dir, "-o"]
    return cluster, lambda size: subprocess.run([*mount, f"remount,size={size}"], check=True)


def test_an_export_copies_no_large_value(new_cluster):
    cluster, resize = filled_member(new_cluster, 10_000, 60)
    resize("220m")
    cluster.kvctl("snapshot", "save", str(cluster.folder / "backup.db"))
    assert ", 6000, " in cluster.kvctl("snapshot", "status", str(cluster.folder / "backup.db")).stdout


def test_an_export_leaves_room_for_writes_and_the_status_warns(new_cluster):
    def warns():
        return "`snapshot save` may fail" in status_text(cluster)

    cluster, resize = filled_member(new_cluster, 1000, 6)
    save = ("snapshot", "save", str(cluster.folder / "backup.db"))
    resize("100m")
    await_condition("the warning", warns)
    assert "not enough disk space" in cluster.kvctl(*save, check=False).stderr
    cluster.kvctl("put", "k", "v")
    resize("1g")
    await_condition("the end of the warning", lambda: not warns())
    cluster.kvctl(*save)
