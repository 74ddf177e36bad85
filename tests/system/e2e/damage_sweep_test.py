"""Flips a bit of each file of a stopped follower, cuts it, or deletes it. The members run with --join and default
settings, under load. Each case must end with three sound members, without an operator and without an exit.

Run: python3 tests/e2e/damage_sweep_test.py (see cluster.py). It takes about ten minutes.
"""

import os
import re
import time
import unittest

from cluster import await_condition
from faults_test import Writer, assert_acknowledged
from join_test import identity, joiners
from self_repair_test import await_sound, fill, flip, follower_of, gauge


def middle(path):
    return len(path.read_bytes().rstrip(b"\0")) // 2  # The write-ahead log ends with unused zeros.


FAULTS = {"flip": lambda path: flip(path, middle(path)),
          "cut": lambda path: os.truncate(path, middle(path)),
          "delete": os.unlink}


def files(member):
    return sorted(path for path in member.data_dir.rglob("*") if path.is_file() and path.stat().st_size > 0)


class DamageSweepTest(unittest.TestCase):
    def try_case(self, number, fault):
        """Returns the number of files."""
        with joiners().start() as cluster:
            fill(cluster)
            member = follower_of(cluster)
            before = identity(member)
            writer = Writer(cluster)
            writer.start()
            member.stop()
            paths = files(member)
            name = str(paths[number].relative_to(member.data_dir))
            FAULTS[fault](paths[number])
            began = time.monotonic()
            member.start()
            await_condition(f"a check of {name} after a {fault}", lambda: gauge(member, "last_scrub_timestamp_seconds")
                            or gauge(member, "last_repair_timestamp_seconds"))
            await_sound(cluster)
            assert_acknowledged(self, cluster, writer.finish())
            kept_id = identity(member) == before
            self.assertTrue(kept_id or re.match("identity|member/log/", name), name)
            repaired = gauge(member, "last_repair_timestamp_seconds")
            print(fault, name, "new id" if not kept_id else "new state" if repaired else "harmless",
                  f"{time.monotonic() - began:.0f} s", flush=True)
            return len(paths)

    def sweep(self, fault):
        for number in range(1, self.try_case(0, fault)):
            self.try_case(number, fault)

    def test_flip(self):
        self.sweep("flip")

    def test_cut(self):
        self.sweep("cut")

    def test_delete(self):
        self.sweep("delete")


if __name__ == "__main__":
    unittest.main()
