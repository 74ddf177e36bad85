"""Tests a cluster of one whose settings later name other members, as after the package's first start.

Run: python3 tests/e2e/cluster_of_one_test.py (see cluster.py).
"""

import os
import re
import subprocess
import unittest

from backup_test import restore
from certificates import write_secret
from cluster import BIN, Cluster, as_service_user, await_condition
from join_test import identity, joiners, voters

GIVES_UP = "giving up the cluster of one"


def start_alone(member, *flags, **options):
    """Starts the member as the package does: without a name and without other members."""
    alone = [a for a in member.arguments() if a.split("=")[0] not in ("--name", "--join", "--initial-cluster")]
    member.arguments = lambda: alone
    member.start(*flags, **options)
    del member.arguments
    member.cluster.await_healthy([member])


def run_alone(member, *commands, **options):
    """Runs these commands of kvctl on a cluster of one, and stops it."""
    start_alone(member, **options)
    for command in commands:
        member.cluster.kvctl(*command, endpoints=member.endpoint)
    assert member.stop() == 0


def shell(command):
    subprocess.run(["sh", "-c", command], check=True, stdout=subprocess.DEVNULL,
                   env={**os.environ, "PATH": f"{BIN}:{os.environ['PATH']}"})


class ClusterOfOneTest(unittest.TestCase):
    def check_one_cluster(self, cluster):
        cluster.await_healthy()
        await_condition("all members to vote", lambda: voters(cluster) == [m.name for m in cluster.members])
        self.assertEqual(len({m.status()["header"]["cluster_id"] for m in cluster.members}), 1)

    def refusal(self, member, *flags, **options):
        """Starts a member that must refuse its settings, and returns the commands that it prints."""
        logged = len(member.log())
        member.start(*flags, **options)
        self.assertEqual(member.await_exit(), 2)
        self.assertNotIn(GIVES_UP, member.log())
        return re.findall(r"^    (.*)$", member.log()[logged:], re.M)

    def test_three_clusters_of_one_without_data_become_one_cluster(self):
        for make in joiners, Cluster:
            with self.subTest(make=make.__name__), make() as cluster:
                for member in cluster.members:
                    start_alone(member)
                    cluster.kvctl("get", "k", endpoints=member.endpoint)
                cluster.members[0].kill()
                for member in cluster.members[1:]:
                    self.assertEqual(member.stop(), 0)
                self.check_one_cluster(cluster.start())
                for member in cluster.members:
                    self.assertEqual(member.log().count(GIVES_UP), 1)
                    await_condition("the old files to be deleted", lambda: not any(member.data_dir.glob("removed-*")))

    def test_the_three_lines_give_a_secured_cluster(self):
        with joiners() as cluster:
            for member in cluster.members:
                run_alone(member)
            (password := cluster.folder / "password").write_text("a long password")
            secret = write_secret(cluster.folder / "secret")
            for member in cluster.members:
                member.start(f"--peer-secret-file={secret}", f"--auth-root-password-file={password}")
            await_condition("a put of root", lambda: cluster.kvctl(
                "put", "k", "v", "--user=root:a long password", check=False, timeout="2s").returncode == 0)
            for member in cluster.members:
                member.await_log("ready to serve", times=2)
                self.assertTrue((member.data_dir / "tls-required").exists())
            self.assertEqual(len({identity(m)[0] for m in cluster.members}), 1)

    def test_each_kind_of_data_is_refused_and_comes_back_with_the_earlier_settings(self):
        for write, read in [(["put", "k", "v"], ["get", "k"]), (["lease", "grant", "9999"], ["lease", "list"]),
                            (["user", "add", "u:password"], ["user", "list"]), (["role", "add", "r"], ["role", "list"])]:
            with self.subTest(write=write), joiners() as cluster:
                member = cluster.members[0]
                start_alone(member)
                cluster.kvctl(*write, endpoints=member.endpoint)
                before = identity(member), cluster.kvctl(*read, endpoints=member.endpoint).stdout
                # At first the write is only in the log. Taking a snapshot makes it durable in the state.
                for flushed in False, True:
                    if flushed:
                        cluster.kvctl("snapshot", "save", str(cluster.folder / "db"), endpoints=member.endpoint)
                    member.kill()
                    self.assertTrue(self.refusal(member))
                    start_alone(member)
                    self.assertEqual((identity(member), cluster.kvctl(*read, endpoints=member.endpoint).stdout), before)

    def test_the_printed_steps_keep_the_data_of_one_machine_and_discard_that_of_another(self):
        for make in joiners, Cluster:
            with self.subTest(make=make.__name__), make() as cluster:
                empty, kept, discarded = cluster.members
                service = as_service_user(cluster)
                run_alone(empty, prefix=service)
                run_alone(kept, ["put", "k", "kept"], prefix=service)
                run_alone(discarded, ["put", "other", "discarded"], prefix=service)
                empty.start(prefix=service)
                shell(self.refusal(discarded, prefix=service)[-1])
                discarded.start(prefix=service)

                save, move, restore_it, _ = self.refusal(kept, prefix=service)
                start_alone(kept, prefix=service)
                shell(save)
                self.assertEqual(kept.stop(), 0)
                shell(move)
                shell(restore_it)
                kept.start(prefix=service)
                self.check_one_cluster(cluster)
                for member in cluster.members:
                    self.assertEqual(cluster.kvctl("get", "", "--prefix", endpoints=member.endpoint).stdout, "k\nkept\n")
                    self.assertEqual(member.status()["header"]["revision"], 2)

    def test_an_added_member_gives_up_its_cluster_and_the_first_one_keeps_its_own(self):
        with Cluster(2) as cluster:
            first, added = cluster.members
            run_alone(added)
            start_alone(first, "--name=m1")
            before = identity(first)
            cluster.kvctl("member", "add", "m2", f"--peer-urls={added.peer_url}", endpoints=first.endpoint)
            first.kill()
            first.start()
            added.start("--initial-cluster-state=existing")
            self.check_one_cluster(cluster)
            self.assertEqual(first.log().count("log and state are open"), 2)  # Once for each start.
            # The cluster shrinks to one, and the list is stale.
            cluster.kvctl("member", "remove", identity(added)[1], endpoints=first.endpoint)
            self.assertEqual(added.await_exit(), 0)
            self.assertEqual(first.stop(), 0)
            first.start()
            cluster.await_healthy([first])
            self.assertEqual(identity(first), before)

    def test_a_list_of_only_this_member_changes_nothing(self):
        with Cluster(1) as cluster:
            member = cluster.members[0]
            run_alone(member)
            before = identity(member)
            member.start("--initial-cluster-state=existing")
            cluster.await_healthy()
            self.assertEqual(identity(member), before)

    def test_a_list_that_does_not_fit_this_member_is_refused(self):
        with Cluster(3) as cluster:
            member = cluster.members[0]
            run_alone(member)
            self.refusal(member, "--name=default")
            self.assertIn("cannot start: --name=default is not in --initial-cluster", member.log())

    def test_a_restored_backup_is_data_and_may_wait_for_the_other_listed_members(self):
        with Cluster(2) as cluster:
            member, other = cluster.members
            run_alone(other, ["snapshot", "save", str(cluster.folder / "empty.db")])
            self.assertEqual(restore(cluster.folder / "empty.db", member.data_dir, "--bump-revision=0").returncode, 0)
            start_alone(member, "--name=m1")
            before = identity(member)
            self.assertEqual(member.stop(), 0)
            self.assertTrue(self.refusal(member, "--name=new", f"--initial-cluster=new={member.peer_url},m2={other.peer_url}"))
            member.start()
            cluster.await_healthy([member])
            self.assertEqual(identity(member), before)


if __name__ == "__main__":
    unittest.main()
