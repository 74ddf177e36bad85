"""The continuous backup does not trust a missing key, a wrong clock, or a store that it cannot see."""

import re
import shutil
import subprocess
import time

import pytest

from kvdtest.backups import backup_metric, exported, flags, new_key, rfc3339, status_text, write
from kvdtest.cluster import await_condition
from kvdtest.environment import BIN
from kvdtest.faults import with_clock_step
from kvdtest.members import identity
from kvdtest.stores import QUICK_ELECTION


def test_a_backup_needs_a_key_or_the_choice_of_none(new_cluster, folder):
    url = f"file://{folder}"
    for no_choice in [], ["--backup-key-file="]:
        command = [BIN / "kvd", "--dry-run", f"--data-dir={folder}/data", f"--backup-url={url}", *no_choice]
        done = subprocess.run(command, capture_output=True, text=True)
        assert done.returncode == 2 and "--backup-key-file=none" in done.stderr
    write(new_cluster(1, [*QUICK_ELECTION, *flags(url, "none")]).start(), "put", "k", "v")
    assert exported(url) == exported(url, "--key-file=none") == {"k": b"v"}


def test_a_leader_with_a_slow_clock_records_the_cluster_time(new_cluster, folder):
    url, key = f"file://{folder}/backup", new_key(folder / "key")
    cluster = new_cluster(3, flags(url, key))
    slow, *others = cluster.members
    (folder / "behind").touch()
    slow.start(prefix=with_clock_step(folder / "behind", 3600))
    for member in others:
        member.start()
    cluster.await_healthy()
    await_condition("the cluster time", lambda: "behind the cluster time" in status_text(cluster))
    cluster.kvctl("move-leader", identity(slow)[1])
    cluster.kvctl("put", "k", "v")
    between = time.time() + 0.5  # Leaves room for the error of the cluster time.
    await_condition("a later time", lambda: time.time() > between + 0.5)
    write(cluster, "del", "k")
    assert exported(url, f"--key-file={key}", f"--to-time={rfc3339(between)}") == {"k": b"v"}


@pytest.mark.parametrize("left", ["nothing", "an empty directory", "an old copy"])
def test_uploads_pause_if_the_share_is_not_mounted_at_startup(new_cluster, folder, left):
    path, share, key = folder / "mount", folder / "share", new_key(folder / "key")
    cluster = new_cluster(1, [*QUICK_ELECTION, *flags(f"file://{path}", key)])
    (member,) = cluster.members
    write(cluster.start(), "put", "a", "1")
    member.stop()
    shutil.copytree(path, folder / "an old copy")
    (folder / "an empty directory").mkdir()
    write(cluster.start(), "put", "b", "2")
    cluster.makes_backup_folder = False

    def start_unmounted():
        member.stop()
        path.rename(share)
        if left != "nothing":
            shutil.copytree(folder / left, path)
        before = sorted(path.rglob("*"))
        cluster.start().kvctl("put", "c", "3")
        status = await_condition("the reason", lambda: re.search("backup on .*[Mm]ount.*", status_text(cluster)))
        assert "all writes" not in status.string and sorted(path.rglob("*")) == before
        return status[0]

    start_unmounted()
    if left != "nothing":
        path.rename(folder / "aside")  # Deleting its files would make the old copy look recent.
    share.rename(path)
    write(cluster, "put", "d", "4")
    assert list(exported(f"file://{path}", f"--key-file={key}")) == ["a", "b", "c", "d"]
    if left == "an empty directory":
        subprocess.run(["rm", re.search(r"delete (\S+),", start_unmounted())[1]], check=True)
        write(cluster, "put", "e", "5")


@pytest.mark.parametrize("backup", ["is unmounted", "needs another key", "has only a cluster with another key"])
def test_forced_recovery_needs_to_read_its_backup(new_cluster, folder, backup):
    path, other_key = folder / "mount", new_key(folder / "other")
    settings = flags(f"file://{path}", new_key(folder / "key"))
    cluster = new_cluster(2, QUICK_ELECTION)
    last = cluster.members[0]
    unrelated = backup == "has only a cluster with another key"
    if unrelated:
        write(new_cluster(1, [*QUICK_ELECTION, *settings]).start(), "put", "k", "other")
        cluster.start().kvctl("put", "k", "v")
    else:
        cluster.flags += settings
        write(cluster.start(), "put", "k", "v")
        await_condition("the member to see the backup", lambda: backup_metric(last, "restorable_revision") > 0)
    force = f"--force-new-cluster={last.name}={identity(last)[0]}"
    for member in cluster.members:
        member.kill()
    if backup == "is unmounted":
        path.rename(folder / "share")
    else:
        cluster.flags += flags(f"file://{path}", other_key)
    last.start(force)
    if unrelated:
        cluster.await_healthy([last])
    else:
        assert last.await_exit() == 1
        assert re.search(f"cannot be read.*{force}:discard-newer", last.log())
