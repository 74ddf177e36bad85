"""Tests backups: taken under load, refused when damaged, and restored into a new cluster.

Also takes a backup with etcdctl if it is in PATH.
"""

import base64
import functools
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess

import pytest

from kvdtest.backups import BUMP, restore
from kvdtest.cluster import Holder, await_condition
from kvdtest.load import Load
from kvdtest.members import join
from kvdtest.programs import alias

KEYS = 3000


def put_pair(cluster, number):
    """Writes the same number to two keys in one transaction."""
    txn = f"\nput pair/left {number}\nput pair/right {number}\n\n\n"
    return cluster.kvctl("txn", stdin=txn, check=False).returncode == 0


def fill(cluster):
    def text(value):
        return base64.b64encode(value.encode()).decode()

    lines = "".join(
        json.dumps({"key": text(f"data/{i:06}"), "value": text(f"value {i} " + "x" * (i % 300))}) + "\n"
        for i in range(KEYS)
    )
    path = cluster.folder / "keys.txt"
    path.write_text(lines)
    return path


def content(cluster, endpoint):
    """All keys with value, lease, version and revisions, as JSON."""
    answer = cluster.kvctl("get", "", "--prefix", "-w", "json", endpoints=endpoint)
    return json.loads(answer.stdout)


def save(cluster, path, tool="kvctl"):
    endpoint = cluster.members[1].endpoint
    if tool == "kvctl":
        saved = cluster.kvctl("snapshot", "save", str(path), endpoints=endpoint)
        assert saved.stdout == f"Snapshot saved at {path}\nServer version kvd-1\n"
    else:
        subprocess.run(
            [tool, f"--endpoints={endpoint}", "snapshot", "save", str(path)],
            check=True,
            capture_output=True,
            env={**os.environ, "ETCDCTL_API": "3"},
        )
    assert path.stat().st_size % 512 == 32
    assert not pathlib.Path(f"{path}.part").exists()


@pytest.mark.core
def test_a_lost_cluster_is_restored_from_one_backup(cluster):
    cluster.kvctl("import", str(fill(cluster)))
    lease = re.search(r"lease (\w+)", cluster.kvctl("lease", "grant", "3600").stdout).group(1)
    cluster.kvctl("put", "leased", "value", f"--lease={lease}")
    with Load(functools.partial(put_pair, cluster)) as load:
        load.await_more(6)
        ours = cluster.folder / "ours.db"
        save(cluster, ours)
        files = [ours]
        if etcdctl := shutil.which("etcdctl"):
            files.append(cluster.folder / "theirs.db")
            save(cluster, files[-1], etcdctl)
    status = json.loads(cluster.kvctl("snapshot", "status", str(files[-1]), "-w", "json").stdout)
    assert status["totalKey"] == KEYS + 3
    before = content(cluster, cluster.members[0].endpoint)
    old_id = before["header"]["cluster_id"]

    # There are no writes now, so the last backup has exactly the cluster's data.
    last = cluster.folder / "last.db"
    save(cluster, last)
    for member in cluster.members:
        member.kill()
        shutil.rmtree(member.data_dir)
    for backup in [*files, last]:
        restored(cluster, backup, before if backup == last else None, old_id, lease)


def restored(cluster, backup, before, old_id, lease):
    first = cluster.members[0]
    done = restore(backup, first.data_dir)
    assert done.returncode == 0, done.stderr
    again = restore(backup, first.data_dir)
    assert again.returncode == 1
    assert "is not empty" in again.stderr
    del cluster.members[1:]
    first.start()
    cluster.await_healthy()
    after = content(cluster, first.endpoint)
    assert after["header"]["cluster_id"] != old_id
    values = {pair["key"]: pair["value"] for pair in after["kvs"]}
    assert values["cGFpci9sZWZ0"] == values["cGFpci9yaWdodA=="]  # pair/left, pair/right
    assert after["count"] == KEYS + 3
    if before:
        assert after["kvs"] == before["kvs"]
        assert after["header"]["revision"] > before["header"]["revision"] + BUMP
    left = cluster.kvctl("lease", "timetolive", lease, "--keys", endpoints=first.endpoint).stdout
    assert "attached keys([leased])" in left

    old = after["header"]["revision"] - 1
    refused = cluster.kvctl("get", "leased", f"--rev={old}", check=False)
    assert "required revision has been compacted" in refused.stderr
    watched = cluster.kvctl("watch", "leased", f"--rev={old}", check=False)
    assert "required revision has been compacted" in watched.stdout + watched.stderr
    put = json.loads(cluster.kvctl("put", "new", "value", "-w", "json").stdout)
    assert put["header"]["revision"] == after["header"]["revision"] + 1

    if before:
        joined(cluster)
    for member in cluster.members:
        member.kill()
    for member in cluster.members[1:]:
        shutil.rmtree(member.folder)
    shutil.rmtree(first.data_dir)


def joined(cluster):
    """Two members with empty disks join. All have the same data, and the first may be lost."""
    first = cluster.members[0]
    for name in ("b", "c"):
        join(cluster, name)
        await_condition(
            f"{name} to be a voter",
            lambda: (
                sum(
                    not m.get("isLearner") and m.get("name", "") != ""
                    for m in json.loads(cluster.kvctl("member", "list", "-w", "json", endpoints=first.endpoint).stdout)[
                        "members"
                    ]
                )
                == len(cluster.members)
            ),
        )
        cluster.await_healthy()
    cluster.await_caught_up()
    assert len(set(cluster.hashes())) == 1
    expected = content(cluster, first.endpoint)["kvs"]
    for member in cluster.members:
        assert content(cluster, member.endpoint)["kvs"] == expected
    # The cluster must not depend on the restored member.
    cluster.leader()
    first.kill()
    rest = ",".join(m.endpoint for m in cluster.members[1:])
    await_condition(
        "a write without the first member",
        lambda: cluster.kvctl("put", "newer", "value", endpoints=rest, check=False).returncode == 0,
    )
    first.start()


@pytest.mark.core
def test_a_damaged_or_foreign_file_is_refused(new_cluster):
    cluster = new_cluster(1).start()
    cluster.kvctl("put", "key", "value")
    good = cluster.folder / "good.db"
    cluster.kvctl("snapshot", "save", str(good))
    bytes_ = good.read_bytes()
    flipped = bytearray(bytes_)
    flipped[len(bytes_) // 2] ^= 4
    bad = {
        "flipped": (bytes(flipped), "is corrupt: its SHA-256 is"),
        "cut": (bytes_[: len(bytes_) - 100], "not a valid backup size"),
        "block": (bytes_[: len(bytes_) - 512], "is corrupt"),
        "empty": (b"", "it is empty"),
        "foreign": (os.urandom(8192 + 32), "not a kvd or etcd backup"),
    }
    for name, (content_, words) in bad.items():
        path = cluster.folder / name
        path.write_bytes(content_)
        target = cluster.folder / f"{name}-data"
        done = restore(path, target)
        assert done.returncode == 1, name
        assert words in done.stderr, name
        assert not target.exists(), name
        status = cluster.kvctl("snapshot", "status", str(path), check=False)
        assert status.returncode == 1, name
        assert words in status.stderr, name
    flagged = restore(good, cluster.folder / "x", "--bump-revision=5", "--mark-compacted=false")
    assert flagged.returncode == 128
    flagged = restore(good, cluster.folder / "x", "--initial-cluster=http://localhost:2380")
    assert flagged.returncode == 128
    assert "must be name=http://host:port" in flagged.stderr
    assert not (cluster.folder / "x").exists()
    plain = restore(
        good, cluster.folder / "plain", "--bump-revision=0", "--initial-cluster=default=http://localhost:2380"
    )
    assert plain.returncode == 0, plain.stderr
    assert oct(good.stat().st_mode & 0o777) == "0o600"


def test_a_watch_ends_if_a_restore_repeats_its_revisions(new_cluster):
    cluster = new_cluster(1).start()
    (member,) = cluster.members
    backup = cluster.folder / "backup.db"
    cluster.kvctl("snapshot", "save", str(backup))
    cluster.kvctl("put", "k", "lost")
    with Holder(cluster, "watch", "k", "--rev=1") as watch:
        assert [watch.line() for _ in range(3)] == ["PUT\n", "k\n", "lost\n"]
        watch.process.send_signal(signal.SIGSTOP)
        member.kill()
        shutil.rmtree(member.data_dir)
        subprocess.run([alias("etcdutl"), "snapshot", "restore", backup, f"--data-dir={member.data_dir}"], check=True)
        member.start()
        cluster.await_healthy()
        for value in ("skipped", "next"):
            cluster.kvctl("put", "k", value)
        watch.process.send_signal(signal.SIGCONT)
        assert watch.line() == ""
        assert watch.process.wait() != 0
        assert "cluster ID" in watch.process.stderr.read()
