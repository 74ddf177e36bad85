"""Tests the founding of a cluster with crashes. At each failpoint in the code every pod dies once,
and exactly one cluster must result.

Run: python3 tests/e2e/founding_test.py (see statefulset.py). Failpoints (base/failpoint.h)
exist only in a special build of kvd, the CMake target kvd_failpoints.
"""

import pathlib
import re
import unittest

import statefulset
from cluster import KVD

PROGRAM = KVD.parent.parent / "failpoints" / "kvd"
DIED = 137


def points():
    found = set()
    for folder in ("server", "storage"):
        for path in pathlib.Path(folder).rglob("*.cc"):
            found |= set(re.findall(r'\bFAILPOINT\("([^"]+)"', path.read_text()))
    return sorted(found)


class FoundingTest(unittest.TestCase):
    def test_the_shipped_programs_contain_no_failpoints(self):
        names = [name.encode() for name in (*points(), "FAILPOINT")]
        self.assertGreater(len(names), 8)
        for name in names:
            self.assertIn(name, PROGRAM.read_bytes())
            for product in ("kvd", "kvctl"):
                self.assertNotIn(name, (statefulset.BIN / product).read_bytes())

    def test_one_cluster_is_founded_whichever_step_crashes(self):
        for point in points():
            with self.subTest(point=point), statefulset.Pods(program=PROGRAM, environment=lambda pod: {
                    "FAILPOINT": point, "FAILPOINT_ONCE": pod.folder / "died"}) as pods:
                pods.await_members()
                pods.kvctl("put", "k", "v")
                self.assertEqual(len(pods.cluster_ids()), 1)
                marker = pods.marker["data"]
                self.assertEqual(marker["phase"], "formed")
                died = {pod.name: pod.exits for pod in pods.members if pod.exits}
                self.assertTrue(died, f"no process reached the failpoint {point}")
                self.assertEqual({status for exits in died.values() for status in exits}, {DIED})
                print(f"{point}: crashed there: {' '.join(died)}", flush=True)


if __name__ == "__main__":
    statefulset.enter()
    unittest.main()
