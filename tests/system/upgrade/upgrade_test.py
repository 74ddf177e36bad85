"""Upgrades a cluster member by member, and rolls it back.

The members go from kvd to kvd_next. If KVD_BASELINE names the kvd of an older release, they go from that
to kvd.

Run: python3 tests/upgrade/upgrade_test.py (see ../e2e/cluster.py).
"""

import os
import pathlib
import subprocess
import unittest
import unittest.mock

from programs import NEXT, await_restorable, restoring, upgrade_status

from cluster import BIN, KVD, Cluster, await_condition
from continuous_backup_test import flags
from load import Load, revision_of
from members_test import ids_by_name, join
from stores import EVERYTHING, PASSWORD, Store, b64

BASELINE = os.environ.get("KVD_BASELINE")
OLD, NEW = (pathlib.Path(BASELINE).resolve(), KVD) if BASELINE else (KVD, NEXT)


def fill(cluster, megabytes, but):
    """Writes more than the log holds, so that a member that is down needs a snapshot."""
    endpoints = ",".join(m.endpoint for m in cluster.members if m is not but)
    subprocess.run([str(BIN / "kvbench"), "put", f"--endpoints={endpoints}", "--conns=4",
                    "--streams=4", "--value-bytes=16000", f"--total={megabytes * 1000 // 16}",
                    "--key-space=3000"], check=True, capture_output=True)


def replace(cluster, member, program):
    assert member.stop() == 0
    cluster.program = program
    member.start()
    Store(member)  # Waits until it serves.


def make_leader(cluster, member):
    def leads():
        cluster.kvctl("move-leader", f"{ids_by_name(cluster)[member.name]:x}", endpoints=cluster.leader().endpoint,
                      check=False)
        return cluster.leader() is member

    await_condition(f"{member.name} to lead", leads)


def await_upgrade_status(cluster, **expected):
    await_condition(f"the status {expected}", lambda: expected.items() <= upgrade_status(cluster).items())


def await_status_line(cluster, text):
    await_condition(f"the status {text!r}", lambda: text in cluster.kvctl("status", check=False).stdout)


def raised(cluster):
    return any("raising the cluster to it" in member.log() for member in cluster.members)


class UpgradeTest(unittest.TestCase):
    def assert_restores(self, program, source, expected):
        with restoring(program, source) as restored:
            found = Store(restored.members[0]).call("kv/range", **EVERYTHING, revision=revision_of(expected))
            self.assertEqual(found["kvs"], expected["kvs"])

    def test_no_client_loses_anything_in_an_upgrade_with_a_rollback(self):
        with Cluster(3, ["--bcrypt-cost=4"]) as cluster:
            backup = f"file://{cluster.folder}/backup"
            cluster.flags += flags(backup)
            cluster.program = OLD
            cluster.start().kvctl("user", "add", f"root:{PASSWORD}")
            cluster.kvctl("auth", "enable")
            self.enterContext(unittest.mock.patch.dict(os.environ, KVCTL_USER=f"root:{PASSWORD}"))
            m1, m2, m3 = cluster.members
            load = Load(cluster, Store(m1).token)
            self.addCleanup(load.stop)
            load.await_progress()

            def step(member, program):
                replace(cluster, member, program)
                make_leader(cluster, member)  # So that each release leads the other one.
                load.await_progress()

            step(m1, NEW)
            step(m2, NEW)
            # The old release reads all that the new one has written so far.
            await_restorable(cluster, Store(m2).revision())
            for source in Store(m2).save(cluster.folder / "mixed.db"), backup:
                with restoring(OLD, source) as restored:
                    self.assertIn("kvs", Store(restored.members[0]).call("kv/range", key=b64("kept")))
            step(m2, OLD)
            step(m1, OLD)

            step(m1, NEW)
            cluster.program = OLD
            learner, _ = join(cluster, "m4", "--learner")
            learner.await_log("ready to serve")
            step(m2, NEW)
            step(m3, NEW)
            self.assertFalse(raised(cluster))  # The learner still runs the old release.
            self.assertEqual(learner.stop(), 0)
            cluster.program = NEW
            learner.start()
            await_upgrade_status(cluster, in_progress=False)
            load.await_progress()
            for change in "promote", "remove":
                await_condition(f"member {change}", lambda: cluster.kvctl(
                    "member", change, f"{ids_by_name(cluster)['m4']:x}", endpoints=m1.endpoint, check=False).returncode == 0)
            cluster.members.remove(learner)
            self.assertEqual(learner.await_exit(), 0)
            load.await_progress()

            last = load.finish()
            self.assertEqual(cluster.kvctl("alarm", "list").stdout, "")
            await_restorable(cluster, revision_of(last))
            self.assert_restores(NEW, backup, last)
            self.assert_restores(NEW, Store(m1).save(cluster.folder / "last.db"), last)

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


class MachineVersionTest(unittest.TestCase):
    """Needs two machine versions, so it always goes from kvd to kvd_next."""

    def test_the_version_rises_only_while_all_members_run_the_new_release(self):
        with Cluster(3) as cluster:
            m1, m2, m3 = cluster.start().members
            version = upgrade_status(cluster)["machine_version"]
            replace(cluster, m1, NEXT)
            replace(cluster, m2, NEXT)
            await_upgrade_status(cluster, in_progress=True, waits_for=["m3"], rollback_possible=True)
            await_status_line(cluster, "waiting for m3; a rollback is still possible")

            # The leader has seen m1 with the new release, but m1 comes back with the old one.
            self.assertEqual(m1.stop(), 0)
            replace(cluster, m3, NEXT)
            make_leader(cluster, m2)
            await_upgrade_status(cluster, in_progress=True, waits_for=["m1"], rollback_possible=False)
            cluster.program = KVD
            m1.start()
            await_upgrade_status(cluster, in_progress=True, waits_for=["m1"], rollback_possible=True)
            self.assertFalse(raised(cluster))

            replace(cluster, m1, NEXT)
            await_upgrade_status(cluster, machine_version=version + 1, in_progress=False, rollback_possible=False)
            await_status_line(cluster, "there is no way back")

    def test_a_member_without_a_quorum_promises_no_rollback(self):
        # It cannot know whether the others have raised the version.
        with Cluster(5) as cluster:
            m1, _, *others = cluster.start().members
            replace(cluster, m1, NEXT)
            await_upgrade_status(cluster, rollback_possible=True)
            for member in others:
                member.kill()
            await_upgrade_status(cluster, in_progress=True, rollback_possible=False)
            await_status_line(cluster, "it may be too late for a rollback")


if __name__ == "__main__":
    unittest.main()
