"""Updates a cluster member by member, under load, from the release in KVD_OLD_BIN to this one.

Run it as `./dev test upgrade`, which builds the commit that tests/upgrade/since names.
"""

import os
import pathlib
import subprocess
import sys
import threading
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "e2e"))
from certificates import write_secret  # noqa: E402
from cluster import BIN, Cluster, await_condition, kvctl  # noqa: E402
from users import Client  # noqa: E402

OLD = pathlib.Path(os.environ["KVD_OLD_BIN"]).resolve() / "kvd"
NEW = BIN / "kvd"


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
        member.start(*([f"--peer-secret-file={cluster.folder / 'secret'}"] if program == NEW else []))
        cluster.await_healthy()
        for each in cluster.members:  # Also forwards between the releases.
            cluster.kvctl("put", "through", each.name, endpoints=each.endpoint)
            self.assertIn(each.name, cluster.kvctl("get", "through", endpoints=each.endpoint).stdout)

    def test_a_cluster_is_updated_and_gets_a_peer_secret_under_load(self):
        with Cluster(3) as cluster:
            cluster.program = OLD
            cluster.start()
            writer = Writer(cluster)
            writer.start()
            write_secret(cluster.folder / "secret")
            # Members can go back until the last one is updated, which raises the machine version.
            for program, members in (NEW, 2), (OLD, 2), (NEW, 3):
                for member in cluster.members[:members]:
                    self.replace(cluster, member, program)
                    before = len(writer.acknowledged)
                    await_condition("ten writes", lambda: len(writer.acknowledged) >= before + 10)
            for member in cluster.members:
                member.await_log("TLS required: ")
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

    def test_a_member_that_needs_users_serves_strangers_only_if_the_cluster_is_still_old(self):
        with Cluster(3) as cluster:
            cluster.program = OLD
            first, second, _ = cluster.start().members
            cluster.kvctl("lease", "grant", "100")  # Waits until the cluster has its machine version.
            cluster.kvctl("put", "k", "secret", endpoints=first.endpoint)
            cluster.kvctl("snapshot", "save", cluster.folder / "backup", endpoints=first.endpoint)  # Flushes.
            for member in cluster.members:
                member.kill()
            cluster.program = NEW
            first.start(f"--auth-root-password-file={write_secret(cluster.folder / 'password')}")
            first.await_log("waiting for a leader")

            def read():
                return Client(first).ask("KV/Range", "k", f7=True)

            self.assertIn("users are not enabled yet", str(read()))
            cluster.program = OLD
            second.start()
            await_condition("the value", lambda: "secret" in str(read()))


if __name__ == "__main__":
    unittest.main()
