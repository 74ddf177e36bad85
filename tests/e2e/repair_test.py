"""Causes the faults of docs/repair.md, and repairs them with the commands that the page and kvd print.

Run: python3 tests/e2e/repair_test.py (see cluster.py). The tests with a small disk need root.
"""

import json
import os
import re
import subprocess
import unittest

from cluster import BIN, Cluster, await_condition
from printed import blocks
from space_test import NO_SPACE, fill

PAGE = "docs/repair.md"


def writable(cluster, **options):
    return cluster.kvctl("put", "probe", "x", check=False, **options).returncode == 0


def await_problem(cluster, pattern):
    return await_condition(pattern, lambda: re.search(pattern, cluster.kvctl("status", check=False).stderr))


class RepairTest(unittest.TestCase):
    def shell(self, script, endpoints="127.0.0.1:1", code=0):
        """Returns the output of the script. Without `endpoints`, its commands must name the cluster."""
        env = {"PATH": f"{BIN}:{os.environ['PATH']}", "KVCTL_ENDPOINTS": endpoints, "KVCTL_COMMAND_TIMEOUT": "30s"}
        done = subprocess.run(["sh", "-ec", script], env=os.environ | env, capture_output=True, text=True)
        self.assertEqual(done.returncode, code, f"{script}\n{done.stdout}{done.stderr}")
        return done.stdout

    def test_the_advice_of_status_frees_a_store_that_is_full_of_history(self):
        with Cluster(1, ["--quota-backend-bytes=4000000"]).start() as cluster:
            member = cluster.members[0]
            cluster.kvctl("put", "large", stdin="x" * 1_000_000)
            fill(member, "small/", 500, keys=2000)
            advice = await_problem(cluster, r"store is full.*\n  History takes (\d+) % .*")
            before = member.status()["dbSize"]
            for command in re.findall(r"`(kvctl (?:compaction|alarm) .*?)`", advice[0]):
                self.shell(command)
            self.assertAlmostEqual(int(advice[1]), 100 - 100 * member.status()["dbSize"] / before, delta=1.5)
            self.assertTrue(writable(cluster))

    def test_a_store_that_is_full_of_keys(self):
        look, compact, disarm = blocks(PAGE, "The store is full")
        with Cluster(3, ["--quota-backend-bytes=2000000"]).start() as cluster:
            def compact_as_printed():
                shown = self.shell(look, cluster.endpoints, code=5)
                self.assertIn("alarm:NOSPACE", shown)
                revision = re.search(r"^Revision: (\d+)$", shown, re.M)[1]
                self.assertEqual(json.loads(cluster.kvctl("status", "-w=json", check=False).stdout)["revision"],
                                 int(revision))
                self.shell(compact.replace("<revision>", revision), cluster.endpoints)

            fill(cluster.members[0], "bulk/", 50_000)
            for member in cluster.members:
                self.assertIn(NO_SPACE, cluster.kvctl("put", "k", "v", endpoints=member.endpoint, check=False).stderr)
            self.assertIn("bulk/", cluster.kvctl("get", "bulk/", "--prefix", "--keys-only").stdout)
            compact_as_printed()
            await_problem(cluster, "The history is compacted already. To free more")
            cluster.kvctl("del", "bulk/", "--prefix")
            await_problem(cluster, "History takes 100 %")
            compact_as_printed()
            await_condition("all compactions", lambda: all(m.status()["dbSize"] < 100_000 for m in cluster.members))
            self.assertFalse(writable(cluster))
            self.shell(disarm, cluster.endpoints)
            self.assertTrue(writable(cluster))


if __name__ == "__main__":
    unittest.main()
