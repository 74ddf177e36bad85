"""Tests a cluster with killed and paused processes, corrupt files and full disks.

Run: python3 tests/e2e/faults_test.py (see cluster.py). The test of a full disk needs root.
"""

import os
import pathlib
import re
import signal
import subprocess
import threading
import unittest

from cluster import Cluster, await_condition, fetch, kvctl


class Writer(threading.Thread):
    """A thread that keeps writing new keys and remembers the acknowledged ones."""

    def __init__(self, cluster):
        super().__init__()
        self.cluster = cluster
        self.acknowledged = []
        self.stopping = threading.Event()

    def run(self):
        number = 0
        while not self.stopping.is_set() and not self.cluster.closed.is_set():
            number += 1
            result = self.cluster.kvctl("put", f"w/{number:06}", str(number), check=False, timeout="5s")
            if result.returncode == 0:
                self.acknowledged.append(number)

    def finish(self):
        self.stopping.set()
        self.join()
        return self.acknowledged


def assert_acknowledged(test, cluster, acknowledged):
    got = cluster.kvctl("get", "w/", "--prefix", "--keys-only").stdout.split()
    missing = {f"w/{number:06}" for number in acknowledged} - set(got)
    test.assertEqual(missing, set(), "acknowledged writes are missing")


class DiskFaults:
    """Makes the disk of one member hang or fail, with a library that its process loads."""

    def __init__(self, member):
        self.member = member
        self.folder = member.folder / "faults"
        self.folder.mkdir()
        self.library = member.folder / "disk_faults.so"
        source = pathlib.Path(__file__).with_name("disk_faults.c")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", self.library, source], check=True)

    def start_member(self):
        self.member.start(
            prefix=["env", f"LD_PRELOAD={self.library}", f"DISK_FAULTS={self.folder}"])

    def begin(self, fault):
        (self.folder / fault).touch()

    def end(self, fault):
        (self.folder / fault).unlink()


class FaultsTest(unittest.TestCase):
    def test_a_disk_that_hangs_is_reported_while_it_hangs(self):
        with Cluster(3) as cluster:
            slow, *rest = cluster.members
            disk = DiskFaults(slow)
            disk.start_member()
            for member in rest:
                member.start()
            cluster.await_healthy()
            disk.begin("hang")
            # If the member with this disk is the leader, it first hands over the leadership.
            cluster.kvctl("put", "k", "v", endpoints=rest[0].endpoint, check=False, timeout="2s")
            hangs = r"syncing the log has taken \d+ s so far"
            await_condition("a log line about the disk",
                            lambda: re.search(f"slow disk: {hangs}", slow.log()))
            self.assertRegex(cluster.kvctl("status", check=False).stdout, f"slow disk: {hangs}")
            self.assertRegex(fetch(slow, "/readyz?verbose")[1], rf"\[ \]disk is slow: {hangs}")
            slow.signal(signal.SIGTERM)
            await_condition("a log line about the shutdown",
                            lambda: re.search(f"{hangs}; the shutdown waits for it", slow.log()))
            disk.end("hang")
            self.assertEqual(slow.await_exit(), 0)

    def test_a_disk_that_cannot_be_read_fails_requests_but_clients_see_no_paths(self):
        with Cluster(1) as cluster:
            member = cluster.members[0]
            disk = DiskFaults(member)
            disk.start_member()
            cluster.await_healthy()
            for number in range(20):
                value = os.urandom(50_000).hex()
                cluster.kvctl("put", f"k{number:02}", value)
            backup = str(member.folder / "backup")
            cluster.kvctl("snapshot", "save", backup)  # Writes the values into files.
            self.assertEqual(member.stop(), 0)
            disk.start_member()
            cluster.await_healthy()
            disk.begin("eio")
            for command in (["get", "k10"], ["get", "k", "--prefix"], ["get", "k10", "--stream"],
                            ["get", "k10", "--rev=12"]):
                result = cluster.kvctl(*command, check=False, timeout="2s")
                self.assertNotEqual(result.returncode, 0, command)
                self.assertRegex(result.stderr + result.stdout, "data (of this member )?is damaged")
                self.assertNotIn(str(member.data_dir), result.stderr + result.stdout)
            self.assertRegex(member.log(), "disk error 1 in requests of clients: .*Input/output error")
            self.assertIsNone(member.process.poll())
            # The member cannot apply a write that needs the value.
            put = cluster.kvctl("put", "k19", "--ignore-value", check=False, timeout="2s")
            self.assertNotIn(str(member.data_dir), put.stderr)
            self.assertNotEqual(put.returncode, 0)
            self.assertRegex(member.log(), "damaged disk: .*Input/output error")
            member.kill()
            disk.end("eio")
            disk.start_member()
            cluster.await_healthy()
            self.assertEqual(cluster.kvctl("get", "k19", "--print-value-only").stdout, value + "\n")

    def test_killed_leaders_lose_no_acknowledged_write(self):
        with Cluster(3) as cluster:
            cluster.start()
            writer = Writer(cluster)
            writer.start()
            for _ in range(4):
                target = len(writer.acknowledged) + 20
                await_condition("20 more writes", lambda t=target: len(writer.acknowledged) >= t)
                leader = cluster.leader()
                leader.kill()
                leader.start()
            acknowledged = writer.finish()
            cluster.await_healthy()
            assert_acknowledged(self, cluster, acknowledged)

    def test_killing_all_members_at_once_loses_no_acknowledged_write(self):
        with Cluster(3) as cluster:
            cluster.start()
            writer = Writer(cluster)
            writer.start()
            for _ in range(3):
                target = len(writer.acknowledged) + 20
                await_condition("20 more writes", lambda t=target: len(writer.acknowledged) >= t)
                for member in cluster.members:
                    member.signal(signal.SIGKILL)
                for member in cluster.members:
                    member.await_exit()
                for member in cluster.members:
                    member.start()
                cluster.await_healthy()
            assert_acknowledged(self, cluster, writer.finish())

    def test_a_paused_leader_does_not_trust_its_old_lease(self):
        self.test_a_paused_leader_returns_no_stale_data(["--lease-reads"])

    def test_a_paused_leader_returns_no_stale_data(self, flags=()):
        with Cluster(3, flags) as cluster:
            cluster.start()
            cluster.kvctl("put", "x", "old")
            paused = cluster.leader()
            paused.signal(signal.SIGSTOP)
            rest = [m for m in cluster.members if m is not paused]
            cluster.leader(but=[paused])
            await_condition("a put without the old leader", lambda: kvctl(
                "put", "x", "new", endpoints=rest[0].endpoint, check=False).returncode == 0)
            paused.signal(signal.SIGCONT)
            self.assertEqual(
                cluster.kvctl("get", "x", "--print-value-only", endpoints=paused.endpoint).stdout,
                "new\n")

    def test_a_member_far_behind_gets_a_snapshot(self):
        with Cluster(3) as cluster:
            cluster.start()
            behind = next(m for m in cluster.members if m is not cluster.leader())
            behind.kill()
            rest = [m for m in cluster.members if m is not behind]
            value = os.urandom(384 * 1024).hex()  # 768 KiB.
            for number in range(120):
                cluster.kvctl("put", f"big/{number}", stdin=value, endpoints=rest[0].endpoint)
            behind.start()
            cluster.await_caught_up()
            self.assertEqual(len(set(cluster.hashes())), 1)
            self.assertRegex(behind.log(), r"snapshot")
            behind.kill()  # The adopted snapshot must be durable.
            behind.start()
            cluster.await_caught_up()
            self.assertEqual(len(set(cluster.hashes())), 1)

    def test_a_corrupt_log_is_reported_with_its_file_and_a_remedy(self):
        with Cluster(3) as cluster:
            cluster.start()
            for number in range(50):
                cluster.kvctl("put", f"k{number}", "v" * 1000)
            victim = cluster.members[1]
            self.assertEqual(victim.stop(), 0)
            logs = sorted(victim.data_dir.glob("**/log/*.log"), key=lambda p: p.stat().st_size)
            self.assertTrue(logs, "no write-ahead log found in the data directory")
            data = bytearray(logs[-1].read_bytes())
            data[len(data) // 3] ^= 0x40
            logs[-1].write_bytes(data)
            victim.start()
            victim.await_log("kvctl member remove")
            self.assertRegex(victim.log(), r"damaged disk: .*/log")
            cluster.await_healthy([m for m in cluster.members if m is not victim])

    def test_a_member_stops_on_a_full_disk_and_restarts_with_free_space(self):
        mount = None
        with Cluster(3) as cluster:
            full = cluster.members[2]
            full.data_dir.mkdir()
            mounted = subprocess.run(
                ["mount", "-t", "tmpfs", "-o", "size=256m", "tmpfs", full.data_dir],
                capture_output=True)
            if mounted.returncode != 0:
                self.skipTest("cannot mount a small file system (needs root)")
            mount = full.data_dir
            try:
                cluster.start()
                filler = mount / "filler"
                free = os.statvfs(mount)
                filler.write_bytes(b"x" * (free.f_bavail * free.f_bsize - (4 << 20)))
                value = os.urandom(256 * 1024).hex()
                rest = [m for m in cluster.members if m is not full]
                ends = ",".join(m.endpoint for m in rest)

                def put_until_it_stops():
                    # If the full disk is the leader's, this put may get no response.
                    cluster.kvctl("put", f"fill/{put_until_it_stops.count}", stdin=value,
                                  endpoints=ends, check=False)
                    put_until_it_stops.count += 1
                    return full.process.poll() is not None

                put_until_it_stops.count = 0
                await_condition("the member with the full disk to stop", put_until_it_stops)
                self.assertNotEqual(full.await_exit(), 0)
                self.assertRegex(full.log(), r"(?i)no space|disk")
                cluster.await_healthy(rest)
                filler.unlink()
                full.start()
                await_condition("its restart", lambda: full.process.poll() is not None or full.status())
                cluster.await_caught_up()
                self.assertEqual(len(set(cluster.hashes())), 1)
            finally:
                if full.process is not None:
                    full.kill()
                subprocess.run(["umount", mount], check=True)


if __name__ == "__main__":
    unittest.main()
