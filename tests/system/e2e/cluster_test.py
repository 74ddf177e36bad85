"""Tests that the cluster of the tests notices a member that ends unexpectedly.

Run: python3 tests/e2e/cluster_test.py (see cluster.py).
"""

import os
import shutil
import signal
import unittest

from cluster import SANITIZED, Cluster, await_condition
from faults_test import Writer


class ClusterTest(unittest.TestCase):
    def failing_cluster(self, *flags):
        cluster = Cluster(1, flags)
        self.addCleanup(shutil.rmtree, cluster.folder)  # Fails if the logs were not kept.
        return cluster

    def test_a_crash_fails_the_test_whatever_it_does_next(self):
        crash = signal.SIGKILL if SANITIZED else signal.SIGSEGV  # A sanitizer would report SIGSEGV.
        for then in (lambda member: None, lambda member: member.kill(), lambda member: member.stop(),
                     lambda member: member.await_exit(), lambda member: await_condition("nothing", bool)):
            with self.assertRaisesRegex(AssertionError, f"exited.* -{crash:d}"), self.failing_cluster() as cluster:
                member = cluster.start().members[0]
                os.kill(member.process.pid, crash)
                member.process.wait()
                then(member)

    def test_a_refused_flag_is_reported_instead_of_a_timeout(self):
        with self.assertRaisesRegex(AssertionError, "(?s)status 2.*no-such-flag"):
            with self.failing_cluster("--no-such-flag") as cluster:
                cluster.start()

    def test_a_writer_ends_with_its_cluster(self):
        with Cluster(1) as cluster:
            writer = Writer(cluster.start())
            writer.start()
        await_condition("the end of the writer", lambda: not writer.is_alive())


if __name__ == "__main__":
    unittest.main()
