"""Damages the files of real members, and checks that they repair themselves or give advice that works.

Run: python3 tests/e2e/self_repair_test.py (see cluster.py). damage_sweep_test.py tries every file.
"""

import base64
import json
import random
import re
import shlex
import shutil
import subprocess
import unittest

from cluster import Cluster, await_condition, fetch
from faults_test import Writer, assert_acknowledged
from join_test import identity, joiners, voters

# The values cannot be compressed, so a test finds them in the files. The last one goes to a blob file.
VALUES = {f"k{i:03}": random.Random(i).randbytes(4000 if i == 300 else 400) for i in range(301)}


def fill(cluster):
    """Writes VALUES, and gets them into the files of all members."""
    lines = (json.dumps({"key": base64.b64encode(key.encode()).decode(), "value": base64.b64encode(value).decode()})
             for key, value in VALUES.items())
    cluster.kvctl("import", "-", stdin="\n".join(lines) + "\n")
    cluster.await_caught_up()
    for member in cluster.members:
        cluster.kvctl("snapshot", "save", str(member.folder / "saved.db"), endpoints=member.endpoint)


def flip(path, offset):
    with open(path, "r+b") as file:
        file.seek(offset)
        byte, = file.read(1)
        file.seek(offset)
        file.write(bytes([byte ^ 1]))


def flip_value(member, key):
    """Returns the file that has the value."""
    part = VALUES[key][100:116]
    path, = (file for file in member.data_dir.glob("member/state-*/*") if part in file.read_bytes())
    flip(path, path.read_bytes().index(part))
    return path


def values(member):
    """The keys of VALUES as the member returns them, or None."""
    done = member.cluster.kvctl("get", "k", "--prefix", "-w", "json", endpoints=member.endpoint, check=False,
                                timeout="2s")
    if done.returncode != 0:
        return None
    return {base64.b64decode(kv["key"]).decode(): base64.b64decode(kv["value"]) for kv in json.loads(done.stdout)["kvs"]}


def gauge(member, name):
    found = re.search(rf"^kvd_disk_{name} (\S+)", fetch(member, "/metrics")[1], re.M)
    return found and float(found[1])


def await_sound(cluster):
    def sound():
        for member in cluster.members:
            member.check_no_exit()
        return (all(gauge(m, "damaged") == 0 and values(m) == VALUES for m in cluster.members)
                and voters(cluster) == [m.name for m in cluster.members]
                and cluster.kvctl("status", check=False).returncode == 0)

    await_condition("sound members", sound)


def await_advice(cluster, words):
    """Returns the output of `kvctl status` once it has these words."""
    def printed():
        done = cluster.kvctl("status", check=False)
        return done.returncode != 0 and words in done.stdout + done.stderr and done.stdout + done.stderr

    return await_condition(f"kvctl status to say {words!r}", printed)


def advised(text, command):
    return shlex.split(re.search(f"`kvctl ({command}[^`]*)`", text)[1])


def follower_of(cluster):
    leader = cluster.leader()
    return next(member for member in cluster.members if member is not leader)


class SelfRepairTest(unittest.TestCase):
    def test_a_leader_repairs_its_state_twice_and_then_stays_out(self):
        with Cluster(flags=["--scrub-interval=1s"]).start() as cluster:
            fill(cluster)
            member = cluster.leader()
            before = identity(member)
            writer = Writer(cluster)
            writer.start()
            for repairs, key in enumerate(["k150", "k300"], start=1):
                path = flip_value(member, key)
                member.await_log("repair: the damaged files are replaced", times=repairs)
                self.assertRegex(member.log(), f"damaged disk: .*{path.name}")
                self.assertEqual([kept.name for kept in (member.data_dir / "damaged").iterdir()], [path.parent.name])
                await_sound(cluster)
            self.assertEqual(identity(member), before)
            self.assertIn(f"Repair: {member.name} replaced", cluster.kvctl("status").stdout)
            self.assertGreater(gauge(member, "last_repair_timestamp_seconds"), 0)

            path = flip_value(member, "k150")
            self.assertIn(path.name, await_advice(cluster, "the hardware is suspect"))
            self.assertEqual(gauge(member, "damaged"), 1)
            await_condition("the member to step aside", lambda: fetch(member, "/readyz")[0] == 503)
            self.assertEqual(fetch(member, "/livez")[0], 200)
            self.assertNotEqual(cluster.kvctl("endpoint", "health", check=False, timeout="2s").returncode, 0)
            cluster.kvctl("put", "a", "b", endpoints=f"{member.endpoint},{cluster.endpoints}")
            member.stop()
            (member.data_dir / "repairs").unlink()
            member.start()
            await_sound(cluster)
            assert_acknowledged(self, cluster, writer.finish())

    def test_a_state_that_cannot_be_opened_serves_nobody_until_it_is_replaced(self):
        with Cluster().start() as cluster:
            fill(cluster)
            for member in cluster.members:
                member.stop()
            damaged, *others = cluster.members
            before = identity(damaged)
            next(damaged.data_dir.glob("member/state-*/CURRENT")).unlink()
            damaged.start()
            self.assertIn("CURRENT", await_advice(cluster, "Start the members that are down"))
            read = cluster.kvctl("get", "k000", "--consistency=s", endpoints=damaged.endpoint, check=False, timeout="1s")
            self.assertNotEqual(read.returncode, 0)
            self.assertEqual(gauge(damaged, "damaged"), 1)
            for member in others:
                member.start()
            await_sound(cluster)
            self.assertEqual(identity(damaged), before)

    def test_a_member_asks_for_the_space_that_its_repair_needs(self):
        cluster = self.enterContext(Cluster(flags=["--scrub-interval=1s"]))
        member = cluster.members[0]
        member.data_dir.mkdir()
        if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=60m", "tmpfs", member.data_dir]).returncode != 0:
            self.skipTest("cannot mount a small file system (needs root)")
        self.addCleanup(subprocess.run, ["umount", "-l", member.data_dir])
        self.addCleanup(lambda: member.process and member.kill())
        fill(cluster.start())
        flip_value(member, "k150")
        more = int(re.search(r"free (\d+) MiB", await_advice(cluster, "too full for a repair"))[1])
        subprocess.run(["mount", "-o", f"remount,size={60 + more}m", member.data_dir], check=True)
        await_sound(cluster)

    def test_a_running_member_that_loses_its_log_joins_again(self):
        with joiners().start() as cluster:
            fill(cluster)
            member = cluster.leader()
            before = identity(member)
            writer = Writer(cluster)
            writer.start()
            max(member.data_dir.glob("member/log/*.log")).unlink()
            member.await_log("repair: the damaged files are replaced")
            await_sound(cluster)
            self.assertNotEqual(identity(member), before)
            self.assertTrue((member.data_dir / "damaged/log").is_dir())
            self.assertNotIn("forked", member.log())
            assert_acknowledged(self, cluster, writer.finish())

    def test_a_damaged_disk_does_not_join_the_successor_of_its_cluster(self):
        with joiners().start() as cluster:
            damaged, lost, forced = cluster.members
            forced.stop()
            await_condition("a write", lambda: cluster.kvctl("put", "ack", "x", check=False).returncode == 0)
            damaged.kill()
            lost.kill()
            flip(damaged.data_dir / "identity", 40)
            forced.start(f"--force-new-cluster={forced.name}={identity(forced)[0]}")
            cluster.await_healthy([forced])
            damaged.start()
            await_advice(cluster, "The history may have forked")
            await_advice(cluster, "is a member of another cluster")
            self.assertEqual(voters(cluster), [forced.name])
            self.assertIn("different clusters", cluster.kvctl("recover", "plan", check=False).stdout)

    def test_a_listed_member_that_loses_its_identity_prints_the_commands(self):
        with Cluster().start() as cluster:
            fill(cluster)
            member = follower_of(cluster)
            (member.data_dir / "identity").unlink()
            advice = await_advice(cluster, "must not vote again")
            self.assertIn("identity is missing", advice)
            self.assertEqual(member.stop(), 0)
            shutil.move(member.data_dir, member.folder / "away")
            for command in "member remove", "member add":
                await_condition(command, lambda: cluster.kvctl(*advised(advice, command), check=False).returncode == 0)
            member.start("--initial-cluster-state=existing")
            await_sound(cluster)

    def test_a_single_member_serves_what_it_can_and_names_its_backup(self):
        with Cluster(1) as cluster:
            cluster.flags = [f"--backup-url=file://{cluster.folder}/backup", "--backup-interval=100ms"]
            member, = cluster.start().members
            member.await_log("the base is complete")
            fill(cluster)
            member.stop()
            path = flip_value(member, "k150")
            member.start()
            advice = await_advice(cluster, "No other member has a sound copy")
            self.assertIn(path.name, advice)
            self.assertIn("damaged", cluster.kvctl("put", "k150", "x", check=False, timeout="2s").stderr)
            cluster.kvctl("put", "later", "x")
            self.assertEqual(cluster.kvctl("get", "later").stdout, "later\nx\n")
            self.assertEqual(fetch(member, "/readyz")[0], 200)
            self.assertIn("kvctl backup restore", cluster.kvctl("recover", "plan", check=False).stdout)
            member.stop()
            self.assertTrue(path.exists())
            shutil.move(member.data_dir, member.folder / "away")
            cluster.kvctl(*advised(advice.replace("NEW", str(member.data_dir)), "backup restore"))
            member.start()
            await_sound(cluster)
            self.assertEqual(cluster.kvctl("get", "later").stdout, "later\nx\n")

    def test_the_plan_collects_the_keys_of_members_that_are_all_damaged(self):
        with Cluster(flags=["--scrub-interval=1s"]).start() as cluster:
            fill(cluster)
            for member in cluster.members:
                member.stop()
            for member, key in zip(cluster.members, ["k050", "k150", "k300"]):
                flip_value(member, key)
                member.start()
            await_advice(cluster, "No other member has a sound copy")
            plan = cluster.kvctl("recover", "plan", check=False).stdout
            exports = [cluster.kvctl("export", "--skip-unreadable", endpoints=endpoint, check=False)
                       for endpoint in re.findall(r"kvctl --endpoints (\S+) export --skip-unreadable", plan)]
            self.assertEqual([export.returncode for export in exports], [7, 7, 7])
            for member in cluster.members:
                member.stop()
                shutil.move(member.data_dir, member.folder / "away")
            cluster.start()
            for export in exports:
                cluster.kvctl("import", "-", stdin=export.stdout)
            await_sound(cluster)

    def test_a_single_member_without_its_directory_still_exports(self):
        with Cluster(1, flags=["--scrub-interval=1s"]).start() as cluster:
            fill(cluster)
            cluster.kvctl("put", "later", "x")
            shutil.rmtree(cluster.members[0].data_dir)
            await_advice(cluster, "kvctl export --skip-unreadable")
            export = cluster.kvctl("export", "--skip-unreadable", check=False)
            self.assertGreaterEqual(len(export.stdout.splitlines()), len(VALUES))

    def test_a_single_member_that_cannot_replay_its_log_says_what_is_missing(self):
        with Cluster(1).start() as cluster:
            fill(cluster)
            member, = cluster.members
            for key in "before", "k150", "after":
                cluster.kvctl("put", key, "x")
            member.stop()
            flip_value(member, "k150")
            member.start()
            await_advice(cluster, "cannot apply any write after revision")
            self.assertIn("damaged", cluster.kvctl("get", "after", check=False, timeout="2s").stderr)
            export = cluster.kvctl("export", "a", "c", "--skip-unreadable", check=False)
            self.assertEqual((export.returncode, len(export.stdout.splitlines())), (7, 1))
            self.assertIn("skipped the writes after revision", export.stderr)

    def test_a_single_member_is_sound_again_when_its_files_are_put_back(self):
        with Cluster(1).start() as cluster:
            fill(cluster)
            member, = cluster.members
            for name in "identity", "member/STATE", "member/log/FLOOR", "member/state-*/*.blob":
                member.stop()
                path = next(member.data_dir.glob(name))
                path.rename(member.folder / "away")
                member.start()
                await_advice(cluster, path.name)
                member.stop()
                (member.folder / "away").rename(path)
                member.start()
                await_sound(cluster)

    def test_a_single_member_with_a_damaged_log_continues_as_the_plan_says(self):
        with Cluster(1).start() as cluster:
            fill(cluster)
            member, = cluster.members
            member.stop()
            flip(max(member.data_dir.glob("member/log/*.log"), key=lambda path: path.stat().st_size), 2000)
            member.start()
            await_advice(cluster, "kvctl recover plan")
            flag = re.search(r"--force-new-cluster=\S+", cluster.kvctl("recover", "plan", check=False).stdout)[0]
            member.stop()
            member.start(flag)
            await_sound(cluster)


if __name__ == "__main__":
    unittest.main()
