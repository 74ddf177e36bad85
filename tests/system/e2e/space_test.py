"""Fills stores to their quota and to the end of their disks. kvd must recover, with an operator who
only deletes and compacts.

Run: python3 tests/e2e/space_test.py (see cluster.py). The tests of small disks need root.
"""

import contextlib
import json
import os
import pathlib
import re
import subprocess
import sys
import unittest
import urllib.request

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "hostile"))

from cluster import Cluster, await_condition  # noqa: E402
from grpc_client import DATA, END_STREAM, HEADERS, RST_STREAM, Connection, field  # noqa: E402

NO_SPACE = "etcdserver: mvcc: database space exceeded"
BYTES_AT_ONCE = 500_000  # Below the server's flow-control window, which the client does not watch.


def fill(member, prefix, value_bytes, keys=None):
    """Puts random values until the member refuses one. `keys`: overwrites so many keys in turn. Returns
    the number of puts."""
    count = 0
    puts_at_once = max(1, min(100, BYTES_AT_ONCE // value_bytes))
    with Connection(member.endpoint) as connection:
        while True:
            calls = []
            for _ in range(puts_at_once):
                key = f"{prefix}{count if keys is None else count % keys:08}"
                value = os.urandom(value_bytes)
                calls.append(connection.request("/etcdserverpb.KV/Put", field(1, key) + field(2, value)))
                count += 1
            connection.send(b"".join(calls))
            waiting, taken = puts_at_once, 0
            while waiting:
                kind, flags, _, payload = connection.read_frame()
                assert kind != RST_STREAM, "the server did not take the request"
                if kind == DATA and payload:
                    taken += 1
                if kind in (DATA, HEADERS) and flags & END_STREAM:
                    waiting -= 1
            if taken < puts_at_once:
                if puts_at_once == 1:
                    return count
                puts_at_once = 1  # Writes on their way count, too. Now fill the rest.


class SpaceTest(unittest.TestCase):
    def delete_and_compact(self, cluster, prefix):
        # A request may time out while the members delete hundreds of megabytes.
        await_condition("the deletion", lambda: cluster.kvctl("del", prefix, "--prefix",
                                                              check=False).returncode == 0)
        status = json.loads(cluster.kvctl("endpoint", "status", "-w", "json").stdout)
        revision = max(entry["Status"]["header"]["revision"] for entry in status)
        cluster.kvctl("compact", str(revision))

    def assert_put_works_again(self, cluster, disarm):
        """Without a quota, the alarm must end by itself."""
        def writable():
            if disarm:
                cluster.kvctl("alarm", "disarm")
            return cluster.kvctl("put", "k", "v", check=False).returncode == 0

        await_condition("a put", writable)

    def test_a_full_quota_is_free_again_after_deletion_and_compaction(self):
        quota = 40_000_000
        for members, value_bytes, rounds in ((1, 10_000, 2), (1, 1000, 1), (1, 1_000_000, 1), (3, 10_000, 1)):
            with self.subTest(members=members, value_bytes=value_bytes), \
                    Cluster(members, flags=[f"--quota-backend-bytes={quota}"]) as cluster:
                cluster.start()
                member = cluster.members[0]
                for _ in range(rounds):
                    self.assertGreater(fill(member, "bulk/", value_bytes), 0.8 * quota / value_bytes)
                    refused = cluster.kvctl("put", "k", "v", check=False)
                    self.assertIn(NO_SPACE, refused.stderr)
                    self.delete_and_compact(cluster, "bulk/")
                    cluster.kvctl("defrag")
                    self.assert_put_works_again(cluster, disarm=True)

    def test_the_quota_counts_data_and_not_buffers(self):
        with Cluster(1, flags=["--quota-backend-bytes=53248"]) as cluster:
            cluster.start()
            cluster.kvctl("put", "k", "x" * 64)
            self.assertLess(fill(cluster.members[0], "small/", 1000), 200)

    def small_disk(self, member, megabytes):
        member.data_dir.mkdir()
        mounted = subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={megabytes}m", "tmpfs",
                                  member.data_dir], capture_output=True, check=False)
        if mounted.returncode != 0:
            self.skipTest("cannot mount a small file system (needs root)")

    def check_small_disks(self, sizes, value_bytes, keys=None, flags=()):
        """Each member has a disk of its own size, in MB."""
        with Cluster(len(sizes), flags) as cluster, contextlib.ExitStack() as mounts:
            for member, size in zip(cluster.members, sizes):
                self.small_disk(member, size)
                mounts.callback(subprocess.run, ["umount", "-l", member.data_dir], check=False)
            cluster.start()
            for member in cluster.members:
                mounts.callback(member.kill)  # It would halt when its disk is unmounted.
            member = cluster.members[0]
            if cluster.leader() is not member:
                cluster.kvctl("move-leader", member.name)
            with urllib.request.urlopen(f"http://127.0.0.1:{member.admin_port}/metrics") as metrics:
                limit = re.search(rb"^etcd_server_quota_backend_bytes (\S+)", metrics.read(), re.M).group(1)
            self.assertAlmostEqual(float(limit) / (sizes[0] << 20), 0.33, delta=0.05)

            def filled():
                # Writes also pause while the database cleans up.
                fill(member, "bulk/", value_bytes, keys)
                return min(each.status()["dbSize"] for each in cluster.members) > min(sizes) * 200_000

            for _ in range(3):
                await_condition("data in a fifth of the smallest disk", filled)
                self.delete_and_compact(cluster, "bulk/")
                self.assert_put_works_again(cluster, disarm=bool(flags))
            for member in cluster.members:
                self.assertIsNone(member.process.poll(), f"{member.name} has ended")

    def test_a_small_disk_is_never_filled(self):
        self.check_small_disks([1000], 1_000_000)

    def test_one_key_cannot_fill_the_disk(self):
        self.check_small_disks([1000], 100_000, keys=1)

    def test_the_smallest_disk_counts(self):
        self.check_small_disks([2000, 1000, 2000], 200_000)

    def test_a_quota_that_is_larger_than_the_disk(self):
        self.check_small_disks([1000], 1_000_000, flags=["--quota-backend-bytes=8000000000"])


if __name__ == "__main__":
    unittest.main()
