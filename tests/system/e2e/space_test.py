"""Fills stores to their quota and to the end of their disks. kvd must recover, with an operator who
only deletes and compacts.

The tests of small disks need root.
"""

import contextlib
import json
import os
import re
import shutil
import subprocess
import tempfile

import pytest

from kvdtest.cluster import Cluster, await_condition, fetch
from kvdtest.metrics import metric
from kvdtest.space import NO_SPACE, fill, shrink_disk, small_disk
from kvdtest.users import Client


def delete_and_compact(cluster, prefix):
    # A request may time out while the members delete hundreds of megabytes.
    await_condition("the deletion", lambda: cluster.kvctl("del", prefix, "--prefix", check=False).returncode == 0)
    status = json.loads(cluster.kvctl("endpoint", "status", "-w", "json").stdout)
    revision = max(entry["Status"]["header"]["revision"] for entry in status)
    cluster.kvctl("compact", str(revision))


def assert_put_works_again(cluster, disarm):
    def writable():
        if disarm:
            cluster.kvctl("alarm", "disarm")
        return cluster.kvctl("put", "k", "v", check=False).returncode == 0

    await_condition("a put", writable)


def test_a_full_quota_is_free_again_after_deletion_and_compaction():
    quota = 40_000_000
    for members, value_bytes, rounds in ((1, 10_000, 2), (1, 1000, 1), (1, 1_000_000, 1), (3, 10_000, 1)):
        with Cluster(members, flags=[f"--quota-backend-bytes={quota}"]) as cluster:
            cluster.start()
            member = cluster.members[0]
            for _ in range(rounds):
                assert fill(member, "bulk/", value_bytes) > 0.8 * quota / value_bytes, (members, value_bytes)
                refused = cluster.kvctl("put", "k", "v", check=False)
                assert NO_SPACE in refused.stderr, (members, value_bytes)
                delete_and_compact(cluster, "bulk/")
                cluster.kvctl("defrag")
                assert_put_works_again(cluster, disarm=True)


def test_the_quota_counts_data_and_not_buffers(new_cluster):
    cluster = new_cluster(1, flags=["--quota-backend-bytes=53248"]).start()
    cluster.kvctl("put", "k", "x" * 64)
    assert fill(cluster.members[0], "small/", 1000) < 200
    cluster.members[0].await_log("NOSPACE.*53248.*alarm disarm")


def check_small_disks(sizes, value_bytes, keys=None, flags=()):
    """Each member has a disk of its own size, in MB."""
    with Cluster(len(sizes), flags) as cluster, contextlib.ExitStack() as mounts:
        for member, size in zip(cluster.members, sizes):
            small_disk(member, size)
            mounts.callback(subprocess.run, ["umount", "-l", member.data_dir], check=False)
        cluster.start()
        for member in cluster.members:
            mounts.callback(member.kill)  # It would halt when its disk is unmounted.
        member = cluster.members[0]
        if cluster.leader() is not member:
            cluster.kvctl("move-leader", member.name)
        limit = metric(member, "etcd_server_quota_backend_bytes")
        assert limit / (sizes[0] << 20) == pytest.approx(0.33, abs=0.05)

        def filled():
            # Writes also pause while the database cleans up.
            fill(member, "bulk/", value_bytes, keys)
            return min(each.status()["dbSize"] for each in cluster.members) > min(sizes) * 200_000

        for _ in range(3):
            await_condition("data in a fifth of the smallest disk", filled)
            delete_and_compact(cluster, "bulk/")
            assert_put_works_again(cluster, disarm=False)
        for member in cluster.members:
            assert member.process.poll() is None, f"{member.name} has ended"


def test_a_small_disk_is_never_filled():
    check_small_disks([1000], 1_000_000)


def test_one_key_cannot_fill_the_disk():
    check_small_disks([1000], 100_000, keys=1)


def test_the_disks_of_a_quorum_count():
    check_small_disks([1000, 1000, 2000], 200_000)


def test_a_quota_that_is_larger_than_the_disk():
    check_small_disks([1000], 1_000_000, flags=["--quota-backend-bytes=8000000000"])


def test_a_file_system_without_a_size_is_not_full(folder):
    with Cluster(3) as cluster, contextlib.ExitStack() as stack:
        for member in cluster.members:
            small_disk(member, 0)
            stack.callback(subprocess.run, ["umount", "-l", member.data_dir], check=False)
        cluster.start()
        for member in cluster.members:
            stack.callback(member.kill)
        first, _, last = cluster.members
        used = metric(first, "kvd_disk_used_bytes")
        cluster.kvctl("put", "k", stdin=os.urandom(500_000).hex())
        cluster.kvctl("snapshot", "save", str(folder / "saved.db"), endpoints=first.endpoint)
        await_condition("the used space to grow", lambda: metric(first, "kvd_disk_used_bytes") > used + 400_000)
        assert cluster.status().returncode == 0
        cluster.kvctl("snapshot", "restore", str(folder / "saved.db"), f"--data-dir={first.data_dir}/restored")
        last.stop()  # Without its state, this member needs room for a snapshot.
        next(last.data_dir.glob("member/state-*/CURRENT")).unlink()
        last.start()
        last.await_log("replaced the corrupt files")


def test_low_disk_space_rejects_writes_only_while_it_lasts():
    with Cluster(1, ["--quota-backend-bytes=1000000000"]) as cluster, contextlib.ExitStack() as stack:
        (member,) = cluster.members
        small_disk(member, 300)
        stack.callback(subprocess.run, ["umount", "-l", member.data_dir], check=False)
        cluster.start()
        stack.callback(member.kill)
        for number in range(55):
            Client(member).do("KV/Put", key=f"bulk/{number:02}", value=os.urandom(1_000_000))

        with tempfile.TemporaryFile(dir=member.data_dir) as other_program:
            shrink_disk(member, other_program, 160)  # That is enough for 50 MB of data.
            await_condition("the disk limit", lambda: metric(member, "kvd_disk_limit_exceeded") == 1)
            for _ in range(50):
                assert NO_SPACE in Client(member).ask("KV/Put", key="k")
            member.await_log("database space exceeded.*disk")
            assert member.log().count("database space exceeded") < 25
            assert cluster.kvctl("alarm", "list").stdout == ""
            status = cluster.kvctl("status", check=False)
            assert status.returncode != 0 and "writes that add data fail" in status.stderr
            delete_and_compact(cluster, "bulk/00")
            await_condition("the limit to still apply", lambda: metric(member, "kvd_disk_limit_exceeded") == 1)

        assert_put_works_again(cluster, disarm=False)
        await_condition("the end of the alert", lambda: metric(member, "kvd_disk_limit_exceeded") == 0)


def test_locks_work_while_one_disk_is_short_and_another_voter_is_down():
    with Cluster(3) as cluster, contextlib.ExitStack() as stack:
        healthy, stopped, short = cluster.members
        small_disk(short, 600)
        stack.callback(subprocess.run, ["umount", "-l", short.data_dir], check=False)
        cluster.start()
        stack.callback(short.kill)
        for number in range(80):
            Client(healthy).do("KV/Put", key=f"bulk/{number}", value=os.urandom(500_000))
        other_program = stack.enter_context(tempfile.TemporaryFile(dir=short.data_dir))
        os.posix_fallocate(other_program.fileno(), 0, shutil.disk_usage(short.data_dir).free - (40 << 20))
        short.await_log("low disk space: kvd uses")

        stopped.stop()
        await_condition(
            "the warning", lambda: "quorum depends on a disk" in cluster.kvctl("status", check=False).stderr
        )
        # The limit can follow a second after the warning, once the stopped voter's last disk report has expired.
        await_condition("the lower limit", lambda: metric(healthy, "etcd_server_quota_backend_bytes") < 600 << 20)
        for member in (healthy, short):
            cluster.kvctl("lock", "door", "true", endpoints=member.endpoint)
        # Bulk writes are rejected before they fill the disk that the quorum depends on.
        fill(healthy, "more/", 500_000)
        assert Client(short).do("KV/Range", key="bulk/0").count == 1
        stopped.start()
        await_condition("a put", lambda: cluster.kvctl("put", "k", "v", check=False).returncode == 0)
        assert "of free space" not in short.log()


def test_one_full_disk_stops_no_write_and_its_member_returns():
    with Cluster(3) as cluster, contextlib.ExitStack() as stack:
        healthy, _, full = cluster.members
        small_disk(full, 600)
        stack.callback(subprocess.run, ["umount", "-l", full.data_dir], check=False)
        cluster.start()
        stack.callback(full.kill)
        other_program = stack.enter_context(tempfile.TemporaryFile(dir=full.data_dir))

        def leave_free(size):
            taken = os.fstat(other_program.fileno()).st_size + shutil.disk_usage(full.data_dir).free - size
            os.posix_fallocate(other_program.fileno(), 0, taken)

        def put(member):
            Client(member).do("KV/Put", key="k", value=os.urandom(500_000))

        def await_problem(pattern):
            def status():
                return cluster.kvctl("status", endpoints=healthy.endpoint, check=False).stderr

            found = await_condition(pattern, lambda: re.search(pattern, status()))
            assert "If one more voter fails, writes stop" in found.string
            assert "delete keys" not in found.string
            return found

        for _ in range(80):
            put(healthy)
        leave_free(50 << 20)
        await_problem("the disk of member m3 is low on space")
        for member in cluster.members:
            Client(member).do("KV/Put", key="small")

        await_condition("the disk to fill up", lambda: put(healthy) or "of free space" in full.log())
        wanted = await_problem(
            r"the disk of member m3 is full: the member starts automatically once (\d+) MiB are free"
        )
        put(healthy)
        assert [fetch(full, path)[0] for path in ("/livez", "/startupz", "/readyz")] == [200, 200, 503]
        assert full.log().count("name=m3 data-dir=") == 2, "it restarts only once"

        other_program.truncate(os.fstat(other_program.fileno()).st_size - (int(wanted[1]) << 20))
        full.await_log("the disk has free space again")
        other_program.close()
        cluster.await_caught_up()
        assert len(set(cluster.hashes())) == 1
        assert cluster.kvctl("alarm", "list").stdout == ""
