"""Tests `kvctl lock` and `kvctl elect` as scripts use them, also when the leader dies.

Run: python3 tests/e2e/locks_test.py (see cluster.py).
"""

import signal
import subprocess
import unittest

from cluster import BIN, PATIENCE, Cluster, await_condition
from terminal import Terminal


class Holder:
    """A kvctl process that runs until it gets a signal."""

    def __init__(self, cluster, *arguments, endpoints=None):
        self.process = subprocess.Popen(
            [str(BIN / "kvctl"), f"--endpoints={endpoints or cluster.endpoints}", *arguments],
            stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
        )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.communicate()

    def line(self):
        return self.process.stdout.readline()

    def end(self, number):
        """Sends a signal and returns the exit status and standard error."""
        self.process.send_signal(number)
        _, complaint = self.process.communicate(timeout=PATIENCE)
        return self.process.returncode, complaint


def keys(cluster, prefix):
    return cluster.kvctl("get", prefix, "--prefix", "--keys-only", "--sort-by=CREATE").stdout.split()


class LocksTest(unittest.TestCase):
    def test_locks_and_elections(self):
        with Cluster(3) as cluster:
            cluster.start()
            self.a_program_runs_under_the_lock(cluster)
            self.a_released_lock_goes_to_the_next_client(cluster)
            self.a_killed_client_loses_the_lock(cluster)
            self.an_election_is_observed(cluster)

    def test_a_lost_lock_is_reported(self):
        with Cluster(1).start() as cluster:
            command = [str(BIN / "kvctl"), f"--endpoints={cluster.endpoints}"]
            for loss in "lease revoke ${ETCD_LOCK_KEY#job/}", "del $ETCD_LOCK_KEY":
                script = f"{' '.join(command)} {loss}"
                done = cluster.kvctl("lock", "job", "--", "sh", "-c", script, check=False)
                self.assertEqual(done.returncode, 1)
                self.assertIn("was lost while the program ran", done.stderr)
                with Terminal([*command, "lock", "job", "--", "sh", "-c", f"{script}; read line; exit 7"]) as running:
                    running.expect("the program still runs")
                    running.type("\n")
                    self.assertEqual(running.finish().code, 7)
            for arguments in ["lock", "door"], ["elect", "boss", "me"]:
                with Holder(cluster, *arguments) as holder:
                    cluster.kvctl("del", holder.line().strip())
                    self.assertEqual(holder.process.wait(PATIENCE), 1)

    def test_a_key_that_is_created_again_is_not_the_lock(self):
        with Cluster(1).start() as cluster:
            kvctl = f"{BIN}/kvctl --endpoints={cluster.endpoints}"
            put = kvctl + " put $ETCD_LOCK_KEY x --lease ${ETCD_LOCK_KEY#job/}"
            for script, code in (put, 0), (f"{kvctl} del $ETCD_LOCK_KEY; {put}", 1):
                self.assertEqual(cluster.kvctl("lock", "job", "--", "sh", "-c", script, check=False).returncode, code)

    def test_a_hangup_does_not_free_the_lock_of_a_program(self):
        with Cluster(1).start() as cluster:
            kvctl = [str(BIN / "kvctl"), f"--endpoints={cluster.endpoints}"]
            # Under nohup, the program ignores the signal too.
            for mode, targets in ("default", "$PPID"), ("ignore", "$PPID $$"):
                subprocess.run(["env", f"--{mode}-signal=HUP", *kvctl, "lock", "job", "--", "sh", "-c",
                                f"kill -HUP {targets}; {' '.join(kvctl)} get $ETCD_LOCK_KEY | grep -q job/"], check=True)
                self.assertEqual(keys(cluster, "job/"), [])

    def a_program_runs_under_the_lock(self, cluster):
        done = cluster.kvctl("lock", "job", "--", "sh", "-c",
                             "echo $ETCD_LOCK_KEY at $ETCD_LOCK_REV; exit 7", check=False)
        self.assertEqual(done.returncode, 7)
        self.assertRegex(done.stdout, r"^job/[0-9a-f]+ at [0-9]+\n$")
        self.assertEqual(done.stderr, "Error: exit status 7\n")
        self.assertEqual(cluster.kvctl("lock", "job", "true").stdout, "")
        self.assertEqual(keys(cluster, "job/"), [])
        missing = cluster.kvctl("lock", "job", "no-such-program", check=False)
        self.assertEqual(missing.returncode, 1)
        self.assertEqual(keys(cluster, "job/"), [])
        self.assertEqual(cluster.kvctl("lock", check=False).returncode, 128)

    def a_released_lock_goes_to_the_next_client(self, cluster):
        with Holder(cluster, "lock", "door") as first:
            key = first.line().strip()
            self.assertTrue(key.startswith("door/"), key)
            self.assertEqual(first.line(), "\n")  # The value of the key.
            with Holder(cluster, "lock", "door") as leaves, Holder(cluster, "lock", "door") as second:
                await_condition("three clients in line", lambda: len(keys(cluster, "door/")) == 3)
                self.assertEqual(leaves.end(signal.SIGINT), (1, "Error: context canceled\n"))
                self.assertEqual(len(keys(cluster, "door/")), 2)
                self.assertEqual(first.end(signal.SIGTERM), (0, ""))
                self.assertEqual([second.line().strip()], keys(cluster, "door/"))
                self.assertEqual(second.end(signal.SIGINT), (0, ""))
        self.assertEqual(keys(cluster, "door/"), [])

    def a_killed_client_loses_the_lock(self, cluster):
        with Holder(cluster, "lock", "gate", "--ttl=2") as first:
            lost = first.line().strip()
            with Holder(cluster, "lock", "gate") as second:
                await_condition("two clients in line", lambda: len(keys(cluster, "gate/")) == 2)
                first.end(signal.SIGKILL)
                self.assertNotEqual(second.line().strip(), lost)
                # The lock survives the death of the leader.
                leader = cluster.leader()
                leader.kill()
                cluster.leader()
                self.assertEqual(len(keys(cluster, "gate/")), 1)
                self.assertEqual(second.end(signal.SIGTERM), (0, ""))
                leader.start()
                cluster.await_healthy()

    def an_election_is_observed(self, cluster):
        self.assertEqual(cluster.kvctl("elect", "boss", check=False).returncode, 128)
        self.assertEqual(cluster.kvctl("elect", "boss", "x", "-l", check=False).returncode, 128)
        with Holder(cluster, "elect", "-l", "boss") as listener:
            with Holder(cluster, "elect", "boss", "one") as first:
                key = first.line()
                self.assertEqual(first.line(), "one\n")
                self.assertEqual([listener.line(), listener.line()], [key, "one\n"])
                # Do not use the member that is killed: a campaign that begins without a leader may
                # end with an unknown outcome.
                leader = cluster.leader()
                rest = ",".join(m.endpoint for m in cluster.members if m is not leader)
                with Holder(cluster, "elect", "boss", "two", endpoints=rest) as second:
                    await_condition("two candidates", lambda: len(keys(cluster, "boss/")) == 2)
                    leader.kill()
                    cluster.leader()
                    self.assertEqual(first.end(signal.SIGINT), (0, ""))
                    key = second.line()
                    self.assertEqual(second.line(), "two\n")
                    self.assertEqual([listener.line(), listener.line()], [key, "two\n"])
                    self.assertEqual(second.end(signal.SIGTERM), (0, ""))
                    leader.start()
            self.assertEqual(listener.end(signal.SIGTERM), (0, ""))


if __name__ == "__main__":
    unittest.main()
