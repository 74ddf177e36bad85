"""Tests restores on several members, as etcd's documentation describes them.

Run: python3 tests/e2e/restore_test.py (see cluster.py).
"""

import hashlib
import json
import os
import pathlib
import re
import shutil
import subprocess
import tempfile
import unittest

from backup_test import BUMP, restore
from cluster import SERVICE_USER, Cluster, as_service_user, await_condition
from join_test import Joiner, identity, joiners, voters


def without(member, *flags):
    """From now on, the member starts without these flags."""
    arguments = [a for a in member.arguments() if a.split("=")[0] not in flags]
    member.arguments = lambda: arguments


def sha256_of(backup):
    return hashlib.sha256(backup.read_bytes()[:-32]).hexdigest()


class RestoreTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        folder = pathlib.Path(tempfile.mkdtemp(prefix="kvd-backups-"))
        cls.addClassCleanup(shutil.rmtree, folder)
        cls.monday, cls.tuesday = folder / "monday.db", folder / "tuesday.db"
        with Cluster(1) as cluster:
            cluster.start()
            for backup in (cls.monday, cls.tuesday):
                cluster.kvctl("put", "day", backup.stem)
                cluster.kvctl("snapshot", "save", str(backup))

    def restore(self, member, backup, *flags):
        shutil.rmtree(member.data_dir, ignore_errors=True)
        done = restore(backup, member.data_dir, f"--name={member.name}", "--initial-cluster-token=new",
                       f"--initial-cluster={member.cluster.initial_cluster()}",
                       f"--initial-advertise-peer-urls={member.peer_url}", *flags)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        self.assertIn(sha256_of(backup), done.stdout)

    def check_one_cluster(self, cluster):
        """All members vote in one cluster that has Monday's data."""
        cluster.await_healthy()
        names = [m.name for m in cluster.members]
        await_condition("all members to vote", lambda: voters(cluster) == names and not any(
            m.status().get("isLearner") for m in cluster.members))
        put = json.loads(cluster.kvctl("put", "new", "value", "-w", "json").stdout)
        self.assertGreater(put["header"]["revision"], BUMP)
        for member in cluster.members:
            self.assertEqual(member.status()["header"]["cluster_id"], put["header"]["cluster_id"])
            got = cluster.kvctl("get", "", "--prefix", endpoints=member.endpoint)
            self.assertEqual(got.stdout.split(), ["day", "monday", "new", "value"])

    def check_refuses(self, member, *words):
        """The member serves no data, and `kvctl status` gives the reason."""
        def status():
            result = member.cluster.kvctl("status", endpoints=member.endpoint, check=False, timeout="2s")
            return " ".join((result.stdout + result.stderr).split())

        await_condition(f"the reason of {member.name}", lambda: all(word in status() for word in words))
        for request in (["put", "k", "v"], ["get", "day", "--consistency=s"]):
            done = member.cluster.kvctl(*request, endpoints=member.endpoint, check=False, timeout="1s")
            self.assertNotEqual(done.returncode, 0)

    def test_one_backup_on_all_disks_makes_one_cluster_once_all_are_up(self):
        for make in (Cluster, joiners):
            with self.subTest(make.__name__), make(3) as cluster:
                for member in cluster.members:
                    self.restore(member, self.monday)
                for member in cluster.members[:2]:
                    member.start()
                self.check_refuses(cluster.members[0], "m3")
                cluster.members[2].start()
                self.check_one_cluster(cluster)

    def test_empty_disks_get_the_data_of_a_restored_one(self):
        for make in (Cluster, joiners):
            with self.subTest(make.__name__), make(3) as cluster:
                restored = cluster.members[1]
                self.restore(restored, self.monday)
                self.check_one_cluster(cluster.start())
                restored.kill()
                await_condition("a write without the restored member", lambda: cluster.kvctl(
                    "put", "newer", "value", check=False).returncode == 0)

    def test_the_list_of_the_restore_counts_if_kvd_has_none(self):
        with Cluster(3) as cluster:
            for member in cluster.members:
                self.restore(member, self.monday)
                without(member, "--initial-cluster", "--initial-advertise-peer-urls")
            self.check_one_cluster(cluster.start())
            for member in cluster.members:
                self.assertEqual(member.stop(), 0)
            self.check_one_cluster(cluster.start())

    def test_restored_disks_found_a_cluster_although_their_settings_say_existing(self):
        with Cluster(3, flags=["--initial-cluster-state=existing"]) as cluster:
            for member in cluster.members:
                self.restore(member, self.monday)
            self.check_one_cluster(cluster.start())

    def test_kvctl_says_how_a_second_restore_begins_above_the_first(self):
        with Cluster(1) as first, Cluster(1) as second:
            self.restore(first.members[0], self.tuesday)
            advice = re.search(r"--bump-revision=\d+", restore(self.monday, second.members[0].data_dir).stdout)
            self.restore(second.members[0], self.monday, advice[0])
            self.assertLess(*(cluster.start().members[0].status()["header"]["revision"] for cluster in (first, second)))

    def test_a_list_of_one_makes_a_cluster_of_one(self):
        with joiners(1) as cluster:
            self.restore(cluster.members[0], self.monday)
            self.check_one_cluster(cluster.start())
        with Cluster(3) as cluster:
            self.restore(cluster.members[0], self.monday)
            del cluster.members[1:]
            self.check_one_cluster(cluster.start())
            self.assertIn("founds a cluster alone", cluster.members[0].log())

    def test_a_machine_that_joined_later_is_restored_like_the_others(self):
        with joiners(2) as cluster:
            second = cluster.members[1]
            cluster.members.append(late := Joiner(cluster, "m3"))
            self.restore(late, self.monday)
            self.restore(second, self.monday)
            self.check_one_cluster(cluster.start())
            self.assertFalse((late.data_dir / "restore").exists())

    def test_a_member_that_has_not_got_the_data_serves_nobody_and_cannot_go_on_alone(self):
        with Cluster(2) as cluster:
            empty, restored = cluster.members
            self.restore(restored, self.monday)
            # The restored member founds the cluster, and then finds that it cannot make its state.
            restored.start()
            restored.await_log("no cluster yet")
            for file in (restored.data_dir / "restore" / "snapshot").glob("*.sst"):
                file.unlink()
            empty.start()
            self.assertEqual(restored.await_exit(), 1)

            self.check_refuses(empty, "the data of the cluster")
            saved = cluster.kvctl("snapshot", "save", str(cluster.folder / "empty.db"),
                                  endpoints=empty.endpoint, check=False, timeout="1s")
            self.assertNotEqual(saved.returncode, 0)
            plan = cluster.kvctl("recover", "plan", endpoints=empty.endpoint, check=False).stdout
            self.assertIn("restore a backup", plan)
            self.assertNotIn("--force-new-cluster", plan)
            empty.kill()
            empty.start(f"--force-new-cluster={empty.name}={identity(empty)[0]}")
            self.assertEqual(empty.await_exit(), 1)
            self.assertIn("never received any data", empty.log())

    @unittest.skipUnless(os.geteuid() == 0, "needs root")
    def test_root_restores_into_the_directory_of_the_service(self):
        with Cluster(1) as cluster:
            member, service = cluster.members[0], as_service_user(cluster)
            done = restore(self.monday, member.data_dir, f"--initial-cluster={cluster.initial_cluster()}")
            self.assertEqual((done.returncode, done.stderr), (0, ""))
            self.assertEqual({path.stat().st_uid for path in member.data_dir.rglob("*")}, {SERVICE_USER})
            member.start(prefix=service)
            self.check_one_cluster(cluster)

    @unittest.skipUnless(os.geteuid() == 0, "needs root")
    def test_kvd_prints_the_command_that_gives_it_the_files_of_root(self):
        for directory_owner in 0, SERVICE_USER:
            with self.subTest(directory_owner=directory_owner), Cluster(1) as cluster:
                member, service = cluster.members[0], as_service_user(cluster)
                self.restore(member, self.monday)  # Into a new directory.
                os.chown(member.data_dir, directory_owner, -1)
                member.start(prefix=service)
                self.assertEqual(member.await_exit(), 1)
                subprocess.run(re.search("run as root: (chown .*)", member.log())[1], shell=True, check=True)
                member.start(prefix=service)
                self.check_one_cluster(cluster)

    @unittest.skipUnless(os.geteuid() == 0, "needs root")
    def test_root_does_not_run_on_the_data_of_the_service(self):
        with Cluster(1) as cluster:
            member = cluster.members[0]
            member.start(prefix=as_service_user(cluster))
            cluster.await_healthy()
            member.stop()
            member.start()
            self.assertEqual(member.await_exit(), 2)
            self.assertEqual({path.stat().st_uid for path in member.data_dir.rglob("*")}, {SERVICE_USER})
            subprocess.run(re.search("take the data over: (chown .*)", member.log())[1], shell=True, check=True)
            member.start()
            cluster.await_healthy()

    def test_a_restored_disk_refuses_a_second_backup_in_its_settings(self):
        with joiners(1, flags=[f"--restore-from={self.tuesday}"]) as cluster:
            self.restore(cluster.members[0], self.monday)
            cluster.members[0].start()
            self.check_refuses(cluster.members[0], "there are two backups")

    def test_different_backups_are_refused_by_all_and_named(self):
        with Cluster(3) as cluster:
            first, second, _ = cluster.members
            self.restore(first, self.monday)
            self.restore(second, self.tuesday, "--skip-hash-check")
            for member in cluster.members:
                member.start()
            sums = sha256_of(self.monday), sha256_of(self.tuesday)
            for member in cluster.members:
                member.await_log(f"different backups.*({sums[0]}.*{sums[1]}|{sums[1]}.*{sums[0]})")
            self.check_refuses(first, *sums)

            second.kill()
            self.restore(second, self.monday, "--bump-revision=5")
            second.start()
            second.await_log(r"different backups.*bump 5\)")

            second.kill()
            self.restore(second, self.monday)
            second.start()
            self.check_one_cluster(cluster)

    def test_a_restored_disk_does_not_serve_beside_a_running_cluster(self):
        for make in (Cluster, joiners):
            with self.subTest(make.__name__), make(3) as cluster:
                cluster.start()
                first, *others = cluster.members
                first.kill()
                self.restore(first, self.monday)
                first.start()
                first.await_log("refusing to serve: this disk holds a restored backup.* Next: ")
                self.check_refuses(first, "is a member of cluster")
                # The operator follows the advice, one machine after the other.
                for member in others:
                    member.kill()
                    self.restore(member, self.monday)
                    member.start()
                self.check_one_cluster(cluster)


if __name__ == "__main__":
    unittest.main()
