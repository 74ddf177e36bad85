"""Updates a cluster member by member, under load, from kvd to kvd_next.

kvd_next is the same program with one more machine version (server/kv/machine_version.h).
"""

import pathlib
import subprocess
import sys
import threading
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "e2e"))
from cluster import BIN, Cluster, await_condition, kvctl  # noqa: E402

OLD = BIN / "kvd"
NEW = BIN / "kvd_next"
RAISED = "raising the cluster to it"


class Writer(threading.Thread):
    """Puts one key after the other, on any member, and remembers the acknowledged ones."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.cluster, self.acknowledged, self.ends = cluster, [], False

    def run(self):
        number = 0
        while not self.ends:
            number += 1
            key = f"written/{number:06}"
            if kvctl("put", key, str(number), endpoints=self.cluster.endpoints, check=False,
                     timeout="5s").returncode == 0:
                self.acknowledged.append(key)

    def finish(self):
        self.ends = True
        self.join()
        found = set(self.cluster.kvctl("get", "--prefix", "--keys-only", "written/").stdout.split())
        return [key for key in self.acknowledged if key not in found]


def fill(cluster, megabytes, but):
    """Writes more than the log holds, so that a member that is down needs a snapshot."""
    endpoints = ",".join(m.endpoint for m in cluster.members if m is not but)
    subprocess.run([str(BIN / "kvbench"), "put", f"--endpoints={endpoints}", "--conns=4",
                    "--streams=4", "--value-bytes=16000", f"--total={megabytes * 1000 // 16}",
                    "--key-space=3000"], check=True, capture_output=True)


class UpgradeTest(unittest.TestCase):
    def replace(self, cluster, member, program):
        self.assertEqual(member.stop(), 0)
        cluster.program = program
        member.start()
        cluster.await_healthy()
        for each in cluster.members:  # Also forwards between the releases.
            cluster.kvctl("put", "through", each.name, endpoints=each.endpoint)
            self.assertIn(each.name, cluster.kvctl("get", "through", endpoints=each.endpoint).stdout)

    def test_the_version_rises_after_the_last_member_and_then_the_old_release_is_refused(self):
        with Cluster(3) as cluster:
            cluster.start()
            writer = Writer(cluster)
            writer.start()

            def raised():
                return any(RAISED in member.log() for member in cluster.members)

            # Members can go back until the last one is updated.
            for program, members in (NEW, 2), (OLD, 2), (NEW, 3):
                for member in cluster.members[:members]:
                    self.assertFalse(raised())
                    self.replace(cluster, member, program)
                    before = len(writer.acknowledged)
                    await_condition("ten writes", lambda: len(writer.acknowledged) >= before + 10)
            await_condition("the new machine version", raised)

            # The old release stops at its state, or at the entry that raised the version.
            member = cluster.members[0]
            self.assertEqual(member.stop(), 0)
            cluster.program = OLD
            member.start()
            self.assertNotEqual(member.await_exit(), 0)
            self.assertRegex(member.log(), r"needs machine version \d+, .*start the newer release")
            cluster.program = NEW
            member.start()
            cluster.await_healthy()
            self.assertEqual(writer.finish(), [])

    def test_snapshots_pass_between_the_releases(self):
        for sender, receiver in ((OLD, NEW), (NEW, OLD)):
            with self.subTest(sender=str(sender)), Cluster(3) as cluster:
                late = cluster.members[0]
                for member in cluster.members:
                    cluster.program = OLD if member is late else sender
                    member.start()
                cluster.await_healthy()
                self.assertEqual(late.stop(), 0)
                leader = cluster.leader()
                fill(cluster, 200, but=late)
                cluster.program = receiver
                late.start()
                await_condition("a snapshot", lambda: "installed a snapshot" in late.log())
                cluster.await_healthy()
                revision = leader.status()["header"]["revision"]
                await_condition("the late member to have it all",
                                lambda: late.status()["header"]["revision"] >= revision)


if __name__ == "__main__":
    unittest.main()
