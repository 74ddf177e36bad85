"""Tests a continuous backup to a real S3 server, during load and faults.

Run: python3 tests/e2e/seaweed_test.py (see cluster.py, and ../README.md for SeaweedFS).
"""

import http.client
import itertools
import os
import pathlib
import shutil
import subprocess
import threading
import time
import unittest

from cluster import Cluster, await_condition
from continuous_backup_test import (LARGE_REQUESTS, add_lease_and_user, backup, chains, metric, new_key, put_large,
                                    refusal, restored_state, rfc3339, state, write)
from json_client import JsonClient, b64
from s3_servers import PRIVATE, Seaweed
from skipping import not_installed, skip_all

OUTAGE_SECONDS = 60


def find_weed():
    folder = pathlib.Path("build/seaweedfs").resolve()
    weed = pathlib.Path(os.environ.get("KVD_WEED") or shutil.which("weed") or folder / "bin/weed")
    if folder in weed.parents and not weed.exists() and shutil.which("micromamba"):
        subprocess.run(["micromamba", "create", "-q", "-y", "-p", folder, "-c", "conda-forge", "seaweedfs"])
    if not weed.exists():
        skip_all(not_installed("needs SeaweedFS: weed in KVD_WEED or in PATH, or micromamba to install it"))
    return weed.resolve()


class Load:
    """One writer for each member."""

    def __init__(self, cluster):
        self.written = 0
        self.ended = threading.Event()
        self.threads = [threading.Thread(target=self.run, args=[member]) for member in cluster.members]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.ended.set()
        for thread in self.threads:
            thread.join()

    def run(self, member):
        numbers = itertools.count()
        while not self.ended.wait(0.05):
            try:
                with JsonClient(member.endpoint) as client:
                    for number in itertools.islice(numbers, 100):
                        client.call("kv/put", key=b64(f"{member.name}/{number % 3000}"), value=b64(os.urandom(100).hex()))
                        self.written += 1
                    client.call("kv/deleterange", key=b64(f"{member.name}/{number % 2999}"))
            except (OSError, AssertionError, http.client.HTTPException):
                pass  # The member or its leader was killed.

    def await_writes(self):
        wanted = self.written + 1000
        await_condition("more writes", lambda: self.written >= wanted)


def quiet_second(cluster):
    """Returns a whole second at which nothing was written, and its state."""
    cluster.await_caught_up()
    now, second = state(cluster), int(time.time()) + 1
    await_condition("the next second", lambda: time.time() > second + 0.01)
    return rfc3339(second), now


class SeaweedTest(unittest.TestCase):
    def kill_leader(self, cluster, load):
        load.await_writes()
        leader = cluster.leader()
        leader.kill()
        load.await_writes()
        leader.start()
        cluster.await_healthy()

    def test_a_restore_to_the_second_before_a_wrong_delete(self):
        with Cluster(3) as cluster, Seaweed(WEED, cluster.folder / "weed") as s3:
            s3.start()
            self.assertIn("the signature is wrong", refusal("list", s3.url, AWS_SECRET_ACCESS_KEY="wrong"))
            key = new_key(cluster.folder / "key")
            cluster.flags = [f"--backup-url={s3.url}", f"--backup-key-file={key}", LARGE_REQUESTS]
            write(cluster.start(), "put", "first", "1")
            put_large(cluster)

            with Load(cluster) as load:
                add_lease_and_user(cluster, "alice")
                self.kill_leader(cluster, load)
                write(cluster, "put", "second", "2")
                s3.kill()
                back = time.monotonic() + OUTAGE_SECONDS
                self.kill_leader(cluster, load)
                add_lease_and_user(cluster, "bob")
            in_outage = quiet_second(cluster)
            with Load(cluster) as load:
                await_condition("a report of the outage", lambda: metric(cluster.leader(), "failing") == 1)
                while time.monotonic() < back:
                    load.await_writes()
                s3.start()
                add_lease_and_user(cluster, "carol")
                write(cluster, "put", "third", "3")
            before_delete = quiet_second(cluster)
            cluster.kvctl("del", "--prefix", "")
            add_lease_and_user(cluster, "dave")
            write(cluster, "put", "last", "4")

            source = s3.url, f"--key-file={key}"
            print(backup("list", s3.url), backup("verify", *source), sep="")
            self.assertEqual(len(chains(s3.url)), 1)
            for second, expected in in_outage, before_delete:
                restored = restored_state(*source, f"--to-time={second}")
                print(second, {part: len(items) for part, items in restored.items()})
                self.assertEqual([part for part in expected if restored[part] != expected[part]], [])
            self.assertEqual(restored_state(*source), state(cluster))
            for member in cluster.members:
                self.assertNotIn(PRIVATE, member.log())


if __name__ == "__main__":
    WEED = find_weed()
    unittest.main()
